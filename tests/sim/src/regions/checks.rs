//! The end of every run: all faults stop, and what the replicas then store is checked.

use super::oracle::Read;
use super::simulation::Simulation;
use super::{Checked, MS, NAMES};
use crate::cluster::REPLICAS;
use crate::items::{UNTIL, body, number_in, writer_of};
use crate::names::{core_of, part};
use crate::replicas::contents::{all_rows, stored_rows};
use crate::tables::Tables;
use evenkeel_model::global::Version;
use evenkeel_model::{MemberKind, PartitionId};
use std::collections::BTreeSet;

impl Simulation {
    /// Ends all faults, and runs all checks.
    pub async fn finish(&self) -> Checked {
        self.heal();
        self.until_content("expiry and transactions", |tables| {
            let has_leases = tables.items().values().any(|item| number_in(item, UNTIL).is_some());
            if has_leases || !tables.are_free() { Err("an item is due or locked".to_owned()) } else { Ok(()) }
        })
        .await?;
        self.settle().await?;
        // The horizon claims that the replicas are equal, so this comparison is not retried.
        self.compare().await?;
        self.until_content("indexes and streams", Tables::check_derived).await?;
        self.until_purged().await?;
        let members = self.members();
        if members.len() > 1 {
            self.verify_equal(self.pick(&members)).await?;
        }
        self.compare().await
    }

    /// Ends all faults. Clocks move up to the fastest, so that the horizon can pass every write.
    pub fn heal(&self) {
        self.wan.borrow_mut().loss_once_in = 0;
        for region in 0..self.regions.len() {
            self.reconnect(region);
            self.world(region).heal();
            self.skew(region, self.fastest_ns.get() / MS.cast_signed());
        }
    }

    /// Waits until all replicas report that every write so far is everywhere.
    pub async fn settle(&self) -> Checked {
        if self.regions.len() == 1 {
            return Ok(());
        }
        let (members, now_ns) = (self.members(), self.latest_ns());
        for &region in &members {
            self.until_status(region, "the horizon", |row| {
                row.descriptor.members.len() == members.len()
                    && row.descriptor.members.iter().all(|member| row.status(member) == "ACTIVE")
                    && (row.horizon.0 >= now_ns || members.len() == 1)
            })
            .await?;
        }
        Ok(())
    }

    /// Waits until no replica has tombstones.
    pub async fn until_purged(&self) -> Checked {
        self.until_content("the purge", |tables| match tables.tombstones() {
            0 => Ok(()),
            count => Err(format!("{count} tombstones are left")),
        })
        .await
    }

    /// Runs a verification that must find nothing.
    pub async fn verify_equal(&self, region: usize) -> Checked {
        match self.verify(region, None).await?.len() {
            0 => Ok(()),
            count => Err(format!("verification reports a difference in {count} keys")),
        }
    }

    /// Waits until the tables of all regions pass a check.
    pub async fn until_content(&self, what: &str, check: impl Fn(&Tables) -> Checked) -> Checked {
        for region in self.members() {
            self.until(&format!("{what} in {}", NAMES[region]), async || check(&self.content(region).await?))
                .await?;
        }
        Ok(())
    }

    /// Reads a region's table and indexes from the storage engines of their leaders.
    async fn content(&self, region: usize) -> Checked<Tables> {
        let mut table = self.table(region).await?.ok_or("there is no table")?;
        let mut partitions = Vec::new();
        for id in table.features.global.iter().map(|index| index.table).chain([table.id]) {
            let mut next = Some(Vec::new());
            while let Some(lower) = next {
                let leader = self
                    .leaders(region)
                    .into_iter()
                    .find(|(_, led)| led.row().table == id && led.row().lower == lower);
                let (place, partition) = leader.ok_or("a partition has no leader")?;
                let part = part(partition.row());
                let rows = self.on_core(region, place, |core| all_rows(partition, core.engine)).await;
                next = part.upper.clone();
                partitions.push((part, rows.flatten().ok_or("a leader has changed")?));
            }
        }
        // A stream that began after the first writes is incomplete.
        let began_late = !self.setup.has_stream && self.regions[region].replica.get() == Some(0);
        if began_late || self.has_discarded.get() {
            table.features.stream = None;
        }
        Ok(Tables::of(table.id, table.features, &partitions))
    }

    /// Checks that every partition of a region has a leader and three current replicas with the same rows.
    pub async fn compare_replicas(&self, region: usize) -> Checked {
        let mut unled: BTreeSet<PartitionId> = BTreeSet::new();
        for core in self.world(region).cores().filter_map(|(_, core)| core.running()) {
            unled.extend(core.service.context.shard.partitions().iter().map(|replica| replica.row().id));
        }
        let leaders = self.leaders(region);
        for (_, leader) in &leaders {
            unled.remove(&leader.row().id);
        }
        if leaders.is_empty() || !unled.is_empty() {
            return Err(format!("there is no leader for {unled:?}"));
        }
        for (_, leader) in leaders {
            let (id, applied, members) = (leader.row().id, leader.applied(), leader.redirect().members);
            let replicas: Vec<_> =
                members.descriptors().filter(|member| member.kind == MemberKind::Storage).collect();
            if replicas.len() != REPLICAS || !members.configuration.is_settled() {
                return Err(format!("partition {id} has {members:?}"));
            }
            let mut contents = Vec::new();
            for place in replicas.iter().map(|replica| core_of(replica.place)) {
                let read = self.on_core(region, place, |core| async move {
                    let partitions = core.service.context.shard.partitions();
                    let replica = partitions.iter().find(|replica| replica.row().id == id)?;
                    if replica.applied() < applied || replica.is_damaged() {
                        return None;
                    }
                    stored_rows(id, &core.engine).await
                });
                let rows = read.await.flatten();
                contents.push(rows.ok_or_else(|| format!("partition {id} is behind on core {place}"))?);
            }
            if contents.iter().any(|rows| *rows != contents[0]) {
                let counts: Vec<usize> = contents.iter().map(Vec::len).collect();
                return Err(format!("the replicas of partition {id} differ; they have {counts:?} rows"));
            }
        }
        Ok(())
    }

    /// Compares the replicas with the oracle and with each other.
    async fn compare(&self) -> Checked {
        let (start_ns, mut contents) = (self.now_ns(), Vec::new());
        for region in self.members() {
            let replica = self.regions[region].replica.get().expect("it is a member");
            contents.push((replica, self.until("leaders", async || self.content(region).await).await?));
        }
        let mut oracle = self.oracle.borrow_mut();
        for key in 0..self.items.count() {
            let (encoded, mut found) = (self.items.encoded(key), Vec::new());
            for &(replica, ref tables) in &contents {
                let item = tables.items().get(&encoded[..]);
                let value = item.and_then(|item| writer_of(item));
                oracle.reads.push(Read {
                    replica,
                    key,
                    value,
                    start_ns,
                    end_ns: self.now_ns(),
                    is_final: true,
                });
                oracle.check_stream(replica, key, &tables.history(&encoded))?;
                found.push(item.map(|item| ((value, Version::of(item)), body(item))));
            }
            oracle.check_reads(key)?;
            if found.iter().any(|item| *item != found[0]) {
                let versions: Vec<_> =
                    found.into_iter().map(|item| item.map(|(version, _)| version)).collect();
                return Err(format!("the replicas differ in key {key}: {versions:?}"));
            }
        }
        Ok(())
    }
}
