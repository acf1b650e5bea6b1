//! Checks admission control in runs with low limits: a core acknowledges no more writes than the limit allows.
//!
//! Each write costs at least one unit. The history checker finds a throttled write that was applied.

use super::RETRY;
use super::node::Node;
use super::observers::Observer;
use crate::cluster::Throttle;
use evenkeel_host::Runtime;
use evenkeel_model::{PartitionId, Slot};
use evenkeel_wire::message::{Delete, Put, Update, Written};
use evenkeel_wire::{Frame, decode};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A full bucket holds one second; the other is for retries of writes that an earlier leader has charged.
const BURST_SECONDS: f64 = 2.0;
/// Shares of a table add up to 1.1 times its limit, and usage reports may be lost.
const SHARE_TOLERANCE: f64 = 1.5;

/// The writes that a core has acknowledged since it started.
#[derive(Default)]
pub struct Throughput {
    /// When the clients' table appeared, if this core has run since. From then on it saves unused capacity.
    table_since_ns: Option<u64>,
    /// By partition: when its first write arrived, and the slots of the acknowledged ones.
    writes: BTreeMap<PartitionId, (u64, BTreeSet<Slot>)>,
}

impl Node {
    /// Records when the first table is created.
    pub async fn await_table(self: Rc<Self>) {
        while self.shard.partitions().iter().all(|replica| replica.row().id == PartitionId::CATALOGUE) {
            self.runtime.sleep(RETRY).await;
        }
        self.throughput.borrow_mut().table_since_ns = Some(self.runtime.now_ns());
    }

    /// Inspects a write that arrives here.
    pub fn observe_write(self: Rc<Self>, request: &Frame) -> Option<Observer> {
        let (rate, is_of_table) = match self.start.shape.throttle {
            Throttle::None => return None,
            Throttle::Partition(units) => (f64::from(units), false),
            Throttle::Table(units) => (f64::from(units) * SHARE_TOLERANCE, true),
        };
        let (partition, generation, key) = decode::<Put>(request)
            .map(|put| (&put.partition, &put.generation, &put.key))
            .or_else(|_| {
                decode::<Update>(request).map(|update| (&update.partition, &update.generation, &update.key))
            })
            .or_else(|_| {
                decode::<Delete>(request).map(|delete| (&delete.partition, &delete.generation, &delete.key))
            })
            .ok()?;
        let id = self.shard.owner(partition.into(), generation.into(), key)?.row().id;
        self.throughput.borrow_mut().writes.entry(id).or_insert((self.runtime.now_ns(), BTreeSet::new()));
        Some(Box::new(move |response| {
            let Ok(written) = decode::<Written>(response) else { return };
            let Throughput { table_since_ns, writes } = &mut *self.throughput.borrow_mut();
            let (since_ns, slots) = writes.get_mut(&id).expect("inserted at the arrival");
            slots.insert((&written.slot).into());
            let (since_ns, count) = match (is_of_table, *table_since_ns) {
                (false, _) => (*since_ns, slots.len()),
                (true, Some(since_ns)) => (since_ns, writes.values().map(|(_, slots)| slots.len()).sum()),
                (true, None) => return,
            };
            let seconds = (self.runtime.now_ns() - since_ns) as f64 / 1e9;
            if count as f64 > rate * (seconds + BURST_SECONDS) {
                let (at, limit) = (self.start.place, self.start.shape.throttle);
                self.outbox.watch().report(format!(
                    "{at} admitted {count} writes in {seconds:.1} s at a limit of {limit:?}"
                ));
            }
        }))
    }
}
