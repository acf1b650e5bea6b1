//! For each rule in `docs/internals/regions.md`, a mutant that breaks it and a schedule that shows the damage.
//!
//! A schedule must pass the ordinary checks without its mutant, and fail them with it.

use super::client::Action::{Delete, Lease, Put, PutAgain, PutIf};
use super::simulation::{Schedule, Simulation, run};
use super::wan::Cut;
use super::{Checked, KEYS, Setup};
use evenkeel_control::mutants as control;
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::Timestamp;
use evenkeel_model::global::Version;
use evenkeel_partition::{RemoteBatch, RemoteRow, mutants as partition};
use evenkeel_regions::mutants as regions;
use std::rc::Rc;

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;
/// It is in the right child of every split.
const KEY: usize = KEYS - 1;

const LOST_WRITE: &str = "the last writer does not win";
const RESURRECTION: &str = "a deleted item has returned";
const ALARM: &str = "verification reports a difference";

/// A mutant, and the schedule that catches it.
#[derive(Debug)]
pub struct Rule {
    /// The rule's number, with a letter if it has several mutants.
    pub name: &'static str,
    pub mutant: [Mutant; 1],
    /// The start of the message of the violation that it must cause.
    pub violation: &'static str,
    schedule: Schedule,
}

const fn rule(name: &'static str, mutant: Mutant, violation: &'static str, schedule: Schedule) -> Rule {
    Rule { name, mutant: [mutant], violation, schedule }
}

/// All mutants of global tables.
pub static RULES: [Rule; 18] = [
    rule("1", partition::VERSION_TIE_KEPT, "the replicas differ", |sim| Box::pin(tie(sim))),
    rule("2", partition::LOCAL_WRITE_BLIND, LOST_WRITE, |sim| Box::pin(overwrite_with_slow_clock(sim))),
    rule("3", partition::NOOP_WRITE_NOT_REPLICATED, LOST_WRITE, |sim| Box::pin(writes_without_effect(sim))),
    rule("4", partition::MERGE_IGNORES_LOCK, "a write is not atomic", |sim| {
        Box::pin(merge_during_transaction(sim))
    }),
    rule("5a", control::HORIZON_BY_AGE, ALARM, |sim| Box::pin(delete_in_dropped_backlog(sim))),
    rule("5b", control::HORIZON_INBOUND_ONLY, ALARM, |sim| Box::pin(delete_in_dropped_backlog(sim))),
    rule("6a", partition::FLOOR_IGNORED, RESURRECTION, |sim| Box::pin(replay_after_purge(sim))),
    rule("6b", partition::FLOOR_LOST_IN_SPLIT, RESURRECTION, |sim| Box::pin(replay_after_purge(sim))),
    rule("7a", partition::TTL_IGNORES_FLOOR, "a renewed item has expired", |sim| {
        Box::pin(renewal_during_outage(sim))
    }),
    rule("7b", partition::EXPIRY_BEATS_LATER_WRITE, LOST_WRITE, |sim| Box::pin(rewrite_after_expiry(sim))),
    rule("8a", partition::NO_RESYNC_ON_REMOVAL, LOST_WRITE, |sim| Box::pin(half_replicated_write(sim))),
    rule("8b", regions::RESYNC_SKIPS_TOMBSTONES, LOST_WRITE, |sim| Box::pin(delete_in_dropped_backlog(sim))),
    rule("9", partition::EPOCH_IGNORED, LOST_WRITE, |sim| Box::pin(batch_of_removed_replica(sim))),
    rule("10a", partition::SERVES_BEFORE_WATERMARKS, ALARM, |sim| Box::pin(join_with_slow_clock(sim))),
    rule("10b", control::FIRST_WATERMARK_NOT_CLOSED, ALARM, |sim| Box::pin(join_with_slow_clock(sim))),
    rule("11", regions::BACKLOG_DROPPED_WITHOUT_ROUND, LOST_WRITE, |sim| Box::pin(overflow_after_split(sim))),
    rule("12", regions::VERIFY_INCLUDES_NEWER, ALARM, |sim| Box::pin(verification(sim))),
    rule("rollback", control::ROLLBACK_COUNTER_IGNORED, "a replica that has lost writes is ACTIVE", |sim| {
        Box::pin(rollback(sim))
    }),
];

impl Rule {
    /// Runs the schedule without and with the mutant. Returns the violation that the mutant causes.
    ///
    /// # Errors
    /// The schedule fails without the mutant, or the mutant does not cause its violation.
    pub fn check(&'static self, seed: u64, tracing: bool) -> Result<String, String> {
        let name = self.name;
        let run = |mutants| run(seed, setup(), mutants, tracing, self.schedule);
        run(&[]).map_err(|violation| format!("rule {name} fails without its mutant: {violation}"))?;
        match run(&self.mutant) {
            Ok(_) => Err(format!("the mutant of rule {name} is not caught")),
            Err(violation) if violation.starts_with(self.violation) => Ok(violation),
            Err(other) => {
                Err(format!("the mutant of rule {name} must cause `{}`, not: {other}", self.violation))
            }
        }
    }
}

/// Three regions of one node each.
pub fn setup() -> Setup {
    Setup {
        sizes: vec![(1, 1); 3],
        keys: KEYS,
        partitions: 1,
        has_indexes: false,
        has_stream: true,
        has_ledger: true,
        interval_ms: 300,
        backlog_bytes_max: 4 << 10,
        backlog_ms_max: 86_400_000,
        batch_rows_max: 4,
        verifies_continuously: true,
        resync_bytes_per_second: 1 << 20,
        disks: None,
    }
}

/// Creates a table in A with an item at [`KEY`], and adds replicas. Returns the item's mark.
pub async fn start(sim: &Simulation, others: &[usize]) -> Checked<u64> {
    sim.wan.borrow_mut().delay_ms = 10;
    sim.create_table().await?;
    let mark = sim.write(A, KEY, Put).await?;
    for &region in others {
        sim.add(A, region).await?;
    }
    sim.settle().await.map(|()| mark)
}

async fn split(sim: &Simulation, region: usize) -> Checked {
    sim.until("a split", async || sim.split(region, KEYS / 2).await).await
}

/// Writes past A's backlog limit. None of these writes may be throttled.
async fn overflow(sim: &Simulation) -> Checked {
    for count in 0..80 {
        sim.write(A, count % 4, Put).await?;
    }
    sim.sleep(3_000).await;
    Ok(())
}

/// A and B overwrite an item from their future, so both take its time plus one.
async fn tie(sim: &Simulation) -> Checked {
    sim.skew(C, 2_000);
    start(sim, &[B, C]).await?;
    let mark = sim.write(C, KEY, Put).await?;
    sim.until_visible(A, KEY, mark).await?;
    sim.until_visible(B, KEY, mark).await?;
    sim.isolate(A);
    sim.write(A, KEY, Put).await?;
    sim.write(B, KEY, Put).await.map(drop)
}

async fn overwrite_with_slow_clock(sim: &Simulation) -> Checked {
    sim.skew(A, 2_000);
    start(sim, &[B]).await?;
    let mark = sim.write(A, KEY, Put).await?;
    sim.until_visible(B, KEY, mark).await?;
    sim.write(B, KEY, Put).await.map(drop)
}

/// A's writes change nothing there, but must win over B's earlier ones.
async fn writes_without_effect(sim: &Simulation) -> Checked {
    let mark = start(sim, &[B]).await?;
    sim.isolate(A);
    sim.write(B, KEY, Put).await?;
    sim.write(B, 0, Put).await?;
    sim.sleep(100).await;
    sim.write(A, KEY, PutAgain(mark)).await?;
    sim.write(A, 0, Delete).await.map(drop)
}

/// B's write reaches A between a transaction's condition and its commit.
async fn merge_during_transaction(sim: &Rc<Simulation>) -> Checked {
    let mark = start(sim, &[B]).await?;
    split(sim, A).await?;
    sim.sleep(1_000).await;
    sim.regions[A].application.drop_cache();
    let other = sim.clone();
    sim.runtime.spawn(async move {
        other.sleep(300).await;
        other.write(B, KEY, Put).await.expect("B has no fault");
    });
    sim.transact(A, &[(0, Put), (KEY, PutIf(mark))], 1_000).await
}

/// Only a resync can deliver A's delete, so its tombstone must still exist and be sent.
async fn delete_in_dropped_backlog(sim: &Simulation) -> Checked {
    start(sim, &[B]).await?;
    sim.cut(A, B, Cut::Rows);
    sim.write(A, KEY, Delete).await?;
    sim.sleep(5_000).await;
    overflow(sim).await
}

/// A put arrives again after B has deleted the item, purged the tombstone and split the partition.
async fn replay_after_purge(sim: &Rc<Simulation>) -> Checked {
    start(sim, &[B]).await?;
    let mark = sim.write(A, KEY, Put).await?;
    sim.until_visible(B, KEY, mark).await?;
    sim.write(B, KEY, Delete).await?;
    sim.settle().await?;
    sim.until_purged().await?;
    // The control plane soon sends the horizon to the children, so the put must arrive before that.
    sim.isolate(B);
    sim.sleep(2_000).await;
    let replayer = sim.clone();
    sim.runtime.spawn(async move {
        for _ in 0..50 {
            replayer.replay(A, B);
            replayer.sleep(5).await;
        }
    });
    split(sim, B).await?;
    sim.sleep(500).await;
    sim.read(B, KEY).await?.map_or(Ok(()), |_| Err(RESURRECTION.to_owned()))
}

/// B renews a lease in time, which A does not learn until after its expiry.
async fn renewal_during_outage(sim: &Simulation) -> Checked {
    start(sim, &[B]).await?;
    let mark = sim.write(A, KEY, Lease(2)).await?;
    sim.until_visible(B, KEY, mark).await?;
    sim.isolate(A);
    sim.write(B, KEY, Put).await?;
    sim.sleep(5_000).await;
    sim.read(A, KEY).await?.map(drop).ok_or_else(|| "a renewed item has expired".to_owned())
}

/// A rewrites an expired item without a TTL. The write is still queued when the floor passes the expiry time in B.
async fn rewrite_after_expiry(sim: &Simulation) -> Checked {
    start(sim, &[B]).await?;
    let mark = sim.write(A, KEY, Lease(2)).await?;
    sim.until_visible(B, KEY, mark).await?;
    sim.sleep(200).await;
    sim.isolate(A);
    sim.sleep(3_000).await;
    sim.write(A, KEY, Put).await?;
    sim.reconnect(A);
    sim.cut(A, B, Cut::Rows);
    sim.until("the expiry in B", async || match sim.read(B, KEY).await? {
        None => Ok(()),
        Some(mark) => Err(format!("B has item {mark}")),
    })
    .await
}

/// C's write reaches A but not B before C is lost.
async fn half_replicated_write(sim: &Simulation) -> Checked {
    start(sim, &[B, C]).await?;
    sim.cut(C, B, Cut::All);
    let mark = sim.write(C, KEY, Put).await?;
    sim.until_visible(A, KEY, mark).await?;
    sim.replace_disks(C, Vec::new());
    sim.expel(B, C).await
}

/// A batch of C reaches A after C's removal and the resync. C's fast clock keeps it above the floor.
async fn batch_of_removed_replica(sim: &Rc<Simulation>) -> Checked {
    start(sim, &[B, C]).await?;
    sim.isolate(C);
    sim.skew(C, 30_000);
    sim.sleep(4_000).await;
    sim.write(C, KEY, Put).await?;
    sim.sleep(1_000).await;
    sim.replace_disks(C, Vec::new());
    sim.expel(A, C).await?;
    sim.until_status(A, "the resync", |row| row.links.iter().all(|link| link.outbound.is_some())).await?;
    sim.replay(C, A);
    sim.sleep(500).await;
    Ok(())
}

/// C's clock is behind the others' floors, and its application writes as early as it can.
async fn join_with_slow_clock(sim: &Simulation) -> Checked {
    sim.skew(C, -30_000);
    start(sim, &[B]).await?;
    sim.cut(A, C, Cut::Rows);
    // This holds the horizon back, whose delivery would also advance C's clock.
    sim.cut(A, B, Cut::Rows);
    sim.write(A, 2, Put).await?;
    sim.begin_add(A, C).await?;
    sim.sleep(2_000).await;
    // It must be either rejected or replicated.
    let _ = sim.write(C, 0, Put).await;
    sim.reconnect(C);
    sim.until("the first write", async || sim.write(C, 1, Put).await).await.map(drop)
}

/// The left child overflows, and its backlog has a change to a key of the right child.
async fn overflow_after_split(sim: &Simulation) -> Checked {
    start(sim, &[B]).await?;
    sim.isolate(A);
    sim.write(A, KEY, Put).await?;
    split(sim, A).await?;
    overflow(sim).await
}

/// Writes in flight are no difference, but a planted item is. The operator repairs it.
async fn verification(sim: &Simulation) -> Checked {
    start(sim, &[B]).await?;
    split(sim, B).await?;
    for key in 0..KEYS {
        sim.write(key % 2, key, Put).await?;
    }
    sim.settle().await?;
    sim.cut(A, B, Cut::Rows);
    sim.cut(B, A, Cut::Rows);
    for (region, key, action) in [(A, 1, Put), (A, 2, Delete), (B, 3, Put), (B, 20, Delete)] {
        sim.write(region, key, action).await?;
    }
    // The result leaves out these keys, so it must be dated before their writes.
    let written_ms = sim.runtime.wall_ns() / super::MS;
    sim.sleep(3_000).await;
    sim.until_status(A, "continuous verification", |row| {
        row.links[0]
            .verification
            .as_ref()
            .is_some_and(|found| found.items == KEYS as u64 - 4 && found.finished_ms <= written_ms)
    })
    .await?;
    sim.reconnect(A);
    sim.settle().await?;

    plant(sim, B, 20).await?;
    sim.until_status(A, "an alarm", |row| {
        row.links[0].verification.as_ref().is_some_and(|found| found.differences == 1)
    })
    .await?;
    let found = sim.verify(A, Some(A)).await?;
    if found == [sim.items.encoded(20)].into() {
        Ok(())
    } else {
        Err(format!("verification finds {found:?}"))
    }
}

/// Stores an item in one region only, as if a peer had sent it.
async fn plant(sim: &Simulation, region: usize, key: usize) -> Checked {
    sim.has_planted.set(true);
    let (place, partition) = sim.owner(region, key).await?;
    let config = partition.global().state().ok_or("the table is not global")?.config.clone();
    let (item, key, sender) = (sim.item(key, 1 << 20, None), sim.items.encoded(key), config.peers[0].replica);
    let version = Version { time: Timestamp(sim.latest_ns()), replica: sender };
    let merged = sim.on_core(region, place, |_| async move {
        let rows = vec![RemoteRow { key: &key, version, item: Some(&item) }];
        let batch = RemoteBatch { global_table: config.global_table, epoch: config.epoch, sender, rows };
        partition.global().merge(&batch).await.map(drop).map_err(|error| format!("{error:?}"))
    });
    merged.await.ok_or("the core is down")?
}

/// B returns on old disks, without a write that it had acknowledged to A. It must not pass for a replica.
async fn rollback(sim: &Simulation) -> Checked {
    start(sim, &[B]).await?;
    let disks = sim.copy_disks(B);
    sim.write(A, KEY, Put).await?;
    sim.settle().await?;
    sim.sleep(2_000).await;
    sim.replace_disks(B, disks);
    sim.sleep(5_000).await;
    let row = sim.status(A).await?;
    if row.peers().any(|peer| row.status(peer) == "ACTIVE") {
        return Err("a replica that has lost writes is ACTIVE".to_owned());
    }
    sim.expel(A, B).await?;
    sim.drop_table(B).await?;
    sim.add(A, B).await
}
