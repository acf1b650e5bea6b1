//! Garbage collection of archive objects.
//!
//! | objects | retained |
//! |---|---|
//! | logs and snapshots | while a restorable time needs them (`retained.rs`) |
//! | a split partition | until its children no longer need it (`lineage.rs`) |
//! | a deleted table | while a recovery window or backup covers it |
//! | parts without a manifest | for two days |
//! | content replaced by a repair | for a week |
//! | backups | until they expire |
//!
//! A pass lists the archive once, in name order. After an error it resumes at the partition where it stopped. It also
//! saves a cursor in the store, from which another node resumes.

mod lineage;
mod retained;

use crate::format::Item;
use crate::names::{Folder, GapName, LogName, backups, retention_cursor, table_folder, tables};
use crate::plan::Archive;
use crate::request::{RebuildError, RebuildLimit, RebuildRequest};
use crate::walk::{Group, Walk};
use evenkeel_host::objects::NAMES_MAX;
use evenkeel_host::{ObjectError, ObjectInfo, Objects};
use evenkeel_model::catalogue::{SequenceRow, TableRow, sequence_key, tables_prefix};
use evenkeel_model::cold::{SortedMap, SortedSet};
use evenkeel_model::{Backup, ClusterId, ItemView, PartitionId, TableId, Timestamp};
use lineage::{Lineage, Times};
use retained::RetainedObjects;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// The cursor is saved whenever this many objects have been listed.
const CURSOR_EVERY_OBJECTS: usize = 10_000;
/// Grace period after expiry: a restore may still be reading the objects.
const LATE_MS: u64 = 24 * 3600 * 1000;

/// The start of a table's point-in-time recovery window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    pub table: TableId,
    /// The time, in milliseconds since the Unix epoch.
    pub from_ms: u64,
}

/// Totals of deleted objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GcCounts {
    pub objects: u64,
    pub bytes: u64,
}

/// Deletes objects that no recovery window or backup needs. Tables without a window get one from `others_from_ms`.
/// Lists the entire archive; the caller must rate-limit the store.
///
/// # Errors
/// See [`RebuildError`]. What was deleted by then was not needed.
pub async fn collect_garbage(
    store: &impl Objects,
    cluster: ClusterId,
    windows: &[Window],
    others_from_ms: u64,
    now_ms: u64,
) -> Result<GcCounts, RebuildError> {
    Retention::new(cluster).run(store, windows, others_from_ms, now_ms).await
}

/// The progress of a pass over one timeline of a cluster.
pub struct Retention {
    cluster: ClusterId,
    timeline: ClusterId,
    /// Everything up to this name is done; `None` between passes.
    cursor: Option<String>,
    /// Objects that are done since the cursor was saved.
    unsaved: usize,
    /// The table of the cursor.
    table: Option<Table>,
    outcome: Outcome,
}

#[derive(Default)]
struct Outcome {
    collected: GcCounts,
    /// The first deletion that the store refused. A locked object must not block the rest of the archive.
    refusal: Option<ObjectError>,
}

/// The cluster's tables as of the last archived catalogue.
struct CatalogueSnapshot {
    tables: BTreeSet<TableId>,
    /// The highest id allocated by then.
    last_id: u64,
}

/// The table being scanned.
struct Table {
    id: TableId,
    times: Times,
    lineage: Lineage,
    /// Whether the table was deleted before its listing began.
    is_deleted: bool,
    /// Whether `lineage` covers the table from its first partition. It does not if another node began the table.
    is_complete: bool,
}

impl CatalogueSnapshot {
    /// Whether a table existed and was deleted. A newer one may just not be archived yet.
    fn was_deleted(&self, table: TableId) -> bool {
        table != TableId::CATALOGUE && table.0 <= self.last_id && !self.tables.contains(&table)
    }
}

impl Table {
    /// Divides a group into the objects that are needed and those that have expired.
    fn classify<'o>(&self, group: &'o Group, now_ms: u64) -> (Vec<&'o ObjectInfo>, Vec<&'o ObjectInfo>) {
        if group.folder.is_none() {
            let is_needed = |gap: GapName| gap.to >= self.times.from;
            return group
                .objects
                .iter()
                .partition(|object| GapName::parse(&object.name).is_none_or(is_needed));
        }
        let needs = RetainedObjects::new(&group.objects, &self.times, now_ms);
        group.objects.iter().partition(|object| needs.has(object))
    }
}

fn folder_of(object: &ObjectInfo) -> &str {
    object.name.rsplit_once('/').map_or("", |(folder, _)| folder)
}

impl Outcome {
    /// Records a refusal, and passes other errors on.
    fn tolerate(&mut self, result: Result<(), ObjectError>) -> Result<(), ObjectError> {
        let Err(refusal @ (ObjectError::Refused(_) | ObjectError::NoBucket(_))) = result else {
            return result;
        };
        self.refusal.get_or_insert(refusal);
        Ok(())
    }
}

impl Retention {
    pub fn new(cluster: ClusterId) -> Retention {
        Retention::of_timeline(cluster, cluster)
    }

    fn of_timeline(cluster: ClusterId, timeline: ClusterId) -> Retention {
        Retention { cluster, timeline, cursor: None, unsaved: 0, table: None, outcome: Outcome::default() }
    }

    /// Continues on this timeline, with a new pass if it is another one.
    pub fn follow(&mut self, timeline: ClusterId) {
        if timeline != self.timeline {
            *self = Retention::of_timeline(self.cluster, timeline);
        }
    }

    /// As [`collect_garbage()`], but resumes the pass that the last call left unfinished.
    ///
    /// # Errors
    /// See [`collect_garbage()`].
    pub async fn run(
        &mut self,
        store: &impl Objects,
        windows: &[Window],
        others_from_ms: u64,
        now_ms: u64,
    ) -> Result<GcCounts, RebuildError> {
        self.run_on(&Archive::of(store), windows, others_from_ms, now_ms).await
    }

    /// As [`Retention::run`], on an archive that may have mutants.
    pub async fn run_on(
        &mut self,
        archive: &Archive<'_, impl Objects>,
        windows: &[Window],
        others_from_ms: u64,
        now_ms: u64,
    ) -> Result<GcCounts, RebuildError> {
        let timeline = self.timeline;
        let store = archive.store;
        let mut moments = archive.moments(self.cluster, timeline, now_ms, &mut self.outcome).await?;
        let known = archive.known(timeline).await;
        let windows: SortedMap<_, _> = windows.iter().map(|window| (window.table, window.from_ms)).collect();
        let mut times = |table: TableId| {
            let from_ms = windows.get(&table).unwrap_or(&others_from_ms).saturating_sub(LATE_MS);
            let moments = moments.remove(&table).unwrap_or_default();
            Times { from: Timestamp(from_ms.saturating_mul(1_000_000)), moments }
        };
        if let Some(table) = &mut self.table {
            // The family was listed earlier, so it must not be judged by a later window.
            let Times { from, moments } = times(table.id);
            table.times = Times { from: from.min(table.times.from), moments };
        }
        let start = self.start(store).await?;
        self.cursor = Some(start.clone());
        let mut walk = Walk::after(store, tables(timeline), start.clone());
        loop {
            let group = walk.next().await?;
            let next = group.as_ref().map(|group| group.table);
            if self.table.as_ref().map(|table| table.id) != next {
                if let Some(done) = self.table.as_ref().filter(|table| table.is_complete) {
                    let result = archive.collect_table(timeline, done, &mut self.outcome.collected).await;
                    self.outcome.tolerate(result)?;
                }
                self.table = next.map(|id| Table {
                    id,
                    times: times(id),
                    lineage: Lineage::default(),
                    is_deleted: known.as_ref().is_some_and(|known| known.was_deleted(id)),
                    is_complete: !start.starts_with(&table_folder(timeline, id)),
                });
            }
            let (Some(group), Some(table)) = (group, &mut self.table) else { break };
            let (kept, expired) = table.classify(&group, now_ms);
            let result = archive.delete(expired, &mut self.outcome.collected).await;
            self.outcome.tolerate(result)?;
            if let Some(folder) = group.folder {
                table.lineage.add(folder.partition, &kept);
            }
            self.advance(store, &group).await;
        }
        self.outcome.tolerate(store.delete(&retention_cursor(timeline)).await)?;
        let next = Retention::of_timeline(self.cluster, timeline);
        let Outcome { collected, refusal } = std::mem::replace(self, next).outcome;
        refusal.map_or(Ok(collected), |refusal| Err(refusal.into()))
    }

    /// The name after which the pass continues.
    async fn start(&self, store: &impl Objects) -> Result<String, ObjectError> {
        if let Some(cursor) = &self.cursor {
            return Ok(cursor.clone());
        }
        let saved = match store.get(&retention_cursor(self.timeline)).await {
            Err(ObjectError::Absent(_)) => return Ok(String::new()),
            saved => saved?,
        };
        // Whatever the object holds, a pass starts between two partitions.
        let folder = str::from_utf8(&saved).ok().and_then(Folder::of);
        Ok(folder.map_or_else(String::new, |(folder, _)| end_of(folder)))
    }

    /// Moves the cursor past a partition.
    async fn advance(&mut self, store: &impl Objects, group: &Group) {
        let Some(folder) = group.folder else { return };
        self.cursor = Some(end_of(folder));
        self.unsaved += group.objects.len();
        if self.unsaved >= CURSOR_EVERY_OBJECTS {
            self.unsaved = 0;
            // A full store rejects this, and needs the deletions most.
            if let Err(error) = store.put(&retention_cursor(self.timeline), end_of(folder).into()).await {
                tracing::warn!("cannot save the retention cursor: {error}");
            }
        }
    }
}

/// A name after all objects of a partition, including future ones. Evaluating only some of them would delete the parts
/// of unlisted snapshots.
fn end_of(folder: Folder) -> String {
    format!("{folder}z")
}

impl<O: Objects> Archive<'_, O> {
    /// The times of a timeline's backups, by table. The cluster's backups that have expired are deleted.
    async fn moments(
        &self,
        cluster: ClusterId,
        timeline: ClusterId,
        now_ms: u64,
        outcome: &mut Outcome,
    ) -> Result<SortedMap<TableId, SortedSet<Timestamp>>, RebuildError> {
        let mut moments: SortedMap<TableId, SortedSet<Timestamp>> = SortedMap::new();
        for object in self.list(&backups(cluster), "").await? {
            let content = match self.store.get(&object.name).await {
                Err(ObjectError::Absent(_)) => continue,
                content => content?,
            };
            let backup = Backup::decode(&content).map_err(|error| RebuildError::Corrupt {
                name: object.name.clone(),
                reason: error.to_string(),
            })?;
            if backup.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms) {
                let result = self.delete(vec![&object], &mut outcome.collected).await;
                outcome.tolerate(result)?;
                continue;
            }
            let sources = backup.parts.iter().map(|part| part.source);
            for source in sources.filter(|source| source.cluster == timeline) {
                moments.entry(source.table).or_default().insert(source.time);
            }
        }
        Ok(moments)
    }

    /// The existing tables. `None` if the archive cannot provide them; no table then counts as deleted.
    async fn known(&self, cluster: ClusterId) -> Option<CatalogueSnapshot> {
        let table = TableId::CATALOGUE;
        let partition = PartitionId::CATALOGUE;
        let wanted = RebuildRequest::all(Folder { cluster, table, partition }, RebuildLimit::End);
        let mut known = BTreeSet::new();
        let mut last_id = None;
        let mut is_read = true;
        let take = async |items: Vec<Item>| {
            for item in items {
                let attributes = || Some(ItemView::parse(&item.image).ok()?.to_attributes());
                if *item.key == sequence_key()[..] {
                    last_id =
                        attributes().and_then(|row| Some(SequenceRow::from_attributes(&row).ok()?.last));
                } else if item.key.starts_with(&tables_prefix()) {
                    let row = attributes().and_then(|row| TableRow::from_attributes(&row).ok());
                    is_read &= row.is_some();
                    known.extend(row.map(|row| row.id));
                }
            }
            ControlFlow::<()>::Continue(())
        };
        // The catalogue fits in memory, so nothing spills.
        self.rebuild(self.store, &wanted, usize::MAX, take).await.ok()?;
        last_id.filter(|_| is_read).map(|last_id| CatalogueSnapshot { tables: known, last_id })
    }

    /// Deletes the garbage that can only be identified once the entire table is listed.
    async fn collect_table(
        &self,
        cluster: ClusterId,
        table: &Table,
        collected: &mut GcCounts,
    ) -> Result<(), ObjectError> {
        if table.is_deleted && table.times.moments.is_empty() && table.lineage.last_time() < table.times.from
        {
            let mut walk = Walk::new(self.store, table_folder(cluster, table.id));
            while let Some(group) = walk.next().await? {
                self.delete(group.objects.iter().collect(), collected).await?;
            }
            return Ok(());
        }
        for (partition, stays_known) in table.lineage.obsolete(&table.times, self.mutant_enabled) {
            let folder = Folder { cluster, table: table.id, partition };
            let objects = self.list(&folder.to_string(), "").await?;
            let is_end = |object: &&ObjectInfo| LogName::parse(&object.name).is_some_and(|log| log.is_end);
            let is_parent = |object: &&ObjectInfo| object.name.starts_with(&folder.parents());
            // Delete the final log last, so that a retry finds the rest.
            let (end, rest): (Vec<_>, Vec<_>) = objects.iter().partition(is_end);
            let rest = rest.into_iter().filter(|object| !stays_known || !is_parent(object)).collect();
            self.delete(rest, collected).await?;
            if !stays_known {
                self.delete(end, collected).await?;
            }
        }
        Ok(())
    }

    /// Deletes objects, one folder after another.
    async fn delete(&self, objects: Vec<&ObjectInfo>, collected: &mut GcCounts) -> Result<(), ObjectError> {
        for together in objects.chunk_by(|one, next| folder_of(one) == folder_of(next)) {
            for batch in together.chunks(NAMES_MAX) {
                let names: Vec<&str> = batch.iter().map(|object| object.name.as_str()).collect();
                self.store.delete_batch(&names).await?;
                collected.objects += batch.len() as u64;
                collected.bytes += batch.iter().map(|object| object.bytes).sum::<u64>();
            }
        }
        Ok(())
    }
}
