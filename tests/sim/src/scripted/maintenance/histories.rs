//! Several histories under one cluster id: all disks are rolled back or copied, or the cluster is formed again. The store
//! also loses objects.
//!
//! Each time that a cluster has called restorable restores exactly, or fails with its cause.

use super::{Content, Maintenance, Moment, NS_PER_MS, POLL_PERIOD, padded_shape};
use crate::archives::CLUSTER;
use crate::client::image;
use crate::cluster::CLIENTS_TABLE;
use crate::names::table_name;
use crate::scripted::ScriptedCluster;
use crate::swarm::Swarm;
use crate::world::{ClusterImage, World};
use evenkeel_archive::format::Log;
use evenkeel_archive::names::{Folder, LogName, claim, tables, timeline_in};
use evenkeel_archive::{RebuildError, RebuildRequest, StoreProxy};
use evenkeel_history::Image;
use evenkeel_host::memory::{Random, StoreFaults};
use evenkeel_model::system_rows::is_item;
use evenkeel_model::{ClusterId, Part, Timestamp};
use evenkeel_wire::message::{ChangeRecovery, CutTable, TableRestorePoint};
use evenkeel_wire::{Cause, Refusal, decode};
use std::collections::BTreeMap;
use std::time::Duration;

/// How many of the earlier moments a check restores.
const SAMPLES: usize = 4;

/// What earlier histories, and backups, leave to be checked.
#[derive(Clone, Default)]
pub(super) struct Past {
    /// The moments of earlier histories that were called restorable then.
    moments: Vec<Moment>,
    backups: Vec<Backup>,
    has_lost_objects: bool,
}

#[derive(Clone)]
struct Backup {
    point: TableRestorePoint,
    content: Content,
    /// Whether the cluster's disks know of its timeline, so that its time is restorable too.
    is_in_lineage: bool,
}

/// All disks, and the table on them.
pub struct Disks {
    image: ClusterImage,
    timeline: Option<ClusterId>,
    backup_count: usize,
    content: Content,
}

impl Maintenance {
    /// Snapshots all running nodes at one moment.
    pub fn copy_disks(&mut self) -> Disks {
        self.wait_for_replicas();
        Disks {
            image: self.scene.world.image(),
            timeline: self.timeline(),
            backup_count: self.past.backups.len(),
            content: self.content.clone(),
        }
    }

    /// Starts another cluster on the same archive, from a snapshot or from empty disks. It always has the same random
    /// state. This one keeps running for as long as the caller lets its time pass.
    pub fn start_copy(&mut self, disks: Option<&Disks>) -> Maintenance {
        let mut past = self.past.clone();
        let latest_ms = self.restorable(false).tables.first().map_or(0, |table| table.latest_ms);
        past.moments
            .extend(self.history.iter().filter(|moment| moment.time.0 <= latest_ms * NS_PER_MS).cloned());
        for backup in &mut past.backups[disks.map_or(0, |disks| disks.backup_count)..] {
            let timeline = backup.point.parts[0].source.cluster;
            backup.is_in_lineage &= disks.is_some_and(|disks| disks.timeline == Some(timeline));
        }
        // No clock of the new cluster is before a time of this one.
        self.pass(Duration::from_secs(2));
        let archive = self.scene.archive.clone();
        let mutants = self.scene.world.mutants;
        let mut world =
            World::new(padded_shape(), Some(archive.clone()), Swarm::calm(), Random(0), mutants, false);
        world.continue_from(&self.scene.world, disks.map(|disks| &disks.image));
        let mut copy = Maintenance::of(ScriptedCluster::of(world, archive), self.random.bits());
        // The nodes remember the tokens of writes.
        copy.scene.sequence = self.scene.sequence;
        copy.store_faults = self.store_faults;
        copy.past = past;
        match disks {
            Some(disks) => copy.content.clone_from(&disks.content),
            None => copy.enable_recovery(),
        }
        copy
    }

    /// Replaces this history by another one, or loses an object, and checks what is restorable then.
    pub fn change_history(&mut self) {
        let disks = self.copy_disks();
        match self.random.below(3) {
            // As after a snapshot of stopped nodes.
            0 => *self = self.start_copy(Some(&disks)),
            1 => self.step(),
            _ => {}
        }
        self.write(2);
        if self.random.once_in(2) {
            self.back_up();
        } else {
            self.upload_writes();
        }
        self.write(1);
        let is_away = self.random.once_in(3);
        self.set_store(StoreFaults { is_away, ..StoreFaults::default() });
        let is_formed_again = self.random.once_in(4);
        *self = self.start_copy((!is_formed_again).then_some(&disks));
        self.write(8);
        self.check_claim();
        self.back_up();
        self.write(2);
        self.check_claim();
        self.check_histories();
    }

    /// Has the partitions with new writes uploaded, and no others.
    pub fn upload_writes(&mut self) {
        self.set_store(StoreFaults::default());
        self.pass(Duration::from_secs(2));
        self.call(&ChangeRecovery { table: table_name(CLIENTS_TABLE), change: None });
    }

    pub fn back_up(&mut self) {
        self.set_store(StoreFaults::default());
        let point = self.restore_point(None).expect("the present is restorable");
        self.past.backups.push(Backup { point, content: self.content.clone(), is_in_lineage: true });
    }

    /// Deletes a random log or snapshot object of the table.
    pub fn lose_object(&mut self) {
        let store = self.scene.archive.store();
        let mut names = store.names();
        names.retain(|name| Folder::of(name).is_some_and(|(folder, _)| folder.table.0 > 0));
        store.lose(&names[self.random.below(names.len() as u64) as usize]);
        self.past.has_lost_objects = true;
    }

    /// Adds the claim that another cluster with this id has made when it was formed.
    pub fn add_rival_claim(&mut self) {
        let name = claim(CLUSTER, CLUSTER, 1, 0);
        let stored =
            self.scene.archive.ask(async |store: StoreProxy| store.put(name, Default::default()).await);
        stored.expect("the store has no faults");
    }

    /// The timeline that the cluster writes, if any.
    pub fn timeline(&self) -> Option<ClusterId> {
        self.scene.world.cores().find_map(|(_, core)| core.timeline())
    }

    pub fn timeline_count(&self) -> usize {
        1 + self.scene.archive.store().names().iter().filter_map(|name| timeline_in(name)).count()
    }

    /// The names of the first timeline's logs and snapshots.
    pub fn first_timeline(&self) -> Vec<String> {
        let mut names = self.scene.archive.store().names();
        names.retain(|name| name.starts_with(&tables(CLUSTER)));
        names
    }

    /// Whether no timeline has two entries for one slot.
    pub fn are_histories_apart(&self) -> bool {
        let archive = &self.scene.archive;
        archive.heal();
        let mut checksums = BTreeMap::new();
        let mut are_apart = true;
        archive.ask(async |store: StoreProxy| {
            for name in archive.store().names() {
                let Some(((folder, _), log)) = Folder::of(&name).zip(LogName::parse(&name)) else { continue };
                let object = store.get(name).await.expect("it was just listed");
                for record in
                    Log::open(&log, folder, &object).expect("no object is damaged").records().flatten()
                {
                    let first = checksums.entry((folder, record.header.slot)).or_insert(record.checksum);
                    are_apart &= *first == record.checksum;
                }
            }
        });
        archive.store().set_faults(self.store_faults);
        are_apart
    }

    /// Restores all backups, and some moments of every history.
    pub fn check_histories(&mut self) {
        self.set_store(StoreFaults::default());
        let Past { moments, backups, has_lost_objects } = self.past.clone();
        for (index, Backup { point, content, is_in_lineage }) in backups.iter().enumerate() {
            match self.try_rebuild(&point.parts) {
                Ok(found) => assert_eq!(found, *content, "backup {index}"),
                Err(error) => assert!(has_lost_objects, "backup {index}: {error}"),
            }
            let result = self.check_time(point.time, content);
            assert!(result.is_ok() || has_lost_objects || !is_in_lineage, "time {index}: {result:?}");
        }
        for moments in [moments, self.history.clone()] {
            let step = moments.len().div_ceil(SAMPLES).max(1);
            let newest = moments.iter().rev().take(2);
            for moment in moments.iter().step_by(step).chain(newest) {
                if let Err(cause) = self.check_time(moment.time, &moment.content) {
                    assert!(
                        has_lost_objects || cause.contains("timeline") || cause.contains("gap"),
                        "{cause}"
                    );
                }
            }
        }
        assert!(self.are_histories_apart());
        assert_eq!(self.scene.world.watch.wrong(), None);
    }

    /// Restores a time exactly, or returns why that fails.
    fn check_time(&mut self, time: Timestamp, content: &Content) -> Result<(), String> {
        let point = self.restore_point(Some(time))?;
        let found = self.try_rebuild(&point.parts).map_err(|error| error.to_string())?;
        assert_eq!(found, *content, "at {time:?}, from {:?}", point.parts[0].source);
        Ok(())
    }

    fn restore_point(&mut self, time: Option<Timestamp>) -> Result<TableRestorePoint, String> {
        let request = CutTable { table: table_name(CLIENTS_TABLE), time };
        let mut result = Err(String::new());
        self.wait_for("a restore point", |cluster| {
            let reply = cluster.call(&request);
            if let Ok(point) = decode::<TableRestorePoint>(&reply) {
                result = Ok(point.into());
                return true;
            }
            cluster.pass(POLL_PERIOD);
            let rejection =
                Refusal::read(&reply).ok().filter(|refusal| refusal.cause() == Some(Cause::Invalid));
            rejection.map(|refusal| result = Err(refusal.message)).is_some()
        });
        result
    }

    /// Reads parts as a restore does.
    fn try_rebuild(&self, parts: &[Part]) -> Result<Content, RebuildError> {
        let mut content = Content::new();
        for part in parts {
            let wanted = RebuildRequest::of(&part.source, &part.lower, part.upper.as_deref());
            for item in self.scene.archive.rebuild(&wanted)?.1.iter().filter(|item| is_item(&item.key)) {
                let Image::Value(value) = image(Some(&item.image)) else { unreachable!("it has an image") };
                content.insert(item.key.to_vec(), value);
            }
        }
        Ok(content)
    }
}
