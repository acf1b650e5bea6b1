//! Decides when a partition needs a new snapshot.
//!
//! A child's restore reads its parent's whole log, but only the child's share counts against its thresholds. A split
//! halves the content, and would otherwise make both children stale at once.

use crate::limits::{
    CHILD_SNAPSHOT_AGE, SNAPSHOT_LOG_BYTES, SNAPSHOT_LOG_OBJECTS, SNAPSHOT_OVERDUE_FACTOR,
    SNAPSHOT_SPREAD_PART,
};
use crate::names::Folder;
use crate::plan::Plan;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{PartitionId, Timestamp};
use std::cell::RefCell;

/// 2^64 divided by the golden ratio. Its multiples are evenly spread, and far apart for consecutive ids.
const GOLDEN_STEP: u64 = 0x9E37_79B9_7F4A_7C15;

/// Each partition's logs since its last snapshot.
#[derive(Default)]
pub(crate) struct LogsToReplay(RefCell<SortedMap<PartitionId, RestoreLogs>>);

/// A partition's share of the logs that its restores read.
#[derive(Clone, Copy, Debug, Default)]
struct RestoreLogs {
    bytes: u64,
    objects: u64,
    /// Whether any is the partition's own, which a snapshot requires.
    has_own: bool,
    /// The greatest timestamp in the parent's logs, if restores read them too.
    parent_until: Option<Timestamp>,
}

impl LogsToReplay {
    /// Records the plan that restores the entire partition.
    pub(crate) fn note(&self, id: PartitionId, plan: &Plan) {
        let is_own = |folder: &Folder| folder.partition == id;
        let of_parent = plan.chain.iter().filter(|(folder, _)| !is_own(folder));
        let mut objects = 0;
        for logs in plan.chain.chunk_by(|(one, _), (next, _)| one == next) {
            objects += logs.len() as u64;
            if !is_own(&logs[0].0) {
                objects /= 2;
            }
        }
        let chain = RestoreLogs {
            bytes: plan.log_share_bytes,
            objects,
            has_own: plan.chain.last().is_some_and(|(folder, _)| is_own(folder)),
            parent_until: of_parent.map(|(_, log)| log.time).max(),
        };
        self.0.borrow_mut().insert(id, chain);
    }

    /// Records an uploaded log.
    pub(crate) fn add_log(&self, id: PartitionId, log_bytes: u64) {
        if let Some(chain) = self.0.borrow_mut().get_mut(&id) {
            chain.bytes += log_bytes;
            chain.objects += 1;
            chain.has_own = true;
        }
    }

    /// Records a snapshot that no log follows yet.
    pub(crate) fn clear(&self, id: PartitionId) {
        self.0.borrow_mut().insert(id, RestoreLogs::default());
    }

    /// Whether the log size since the last snapshot is known.
    pub(crate) fn are_known(&self, id: PartitionId) -> bool {
        self.0.borrow().contains_key(&id)
    }

    pub(crate) fn forget(&self, id: PartitionId) {
        self.0.borrow_mut().remove(&id);
    }

    /// Whether restores read more log than content, or depend on an old parent.
    pub(crate) fn are_stale(&self, id: PartitionId, content_bytes: u64, wall_ns: u64) -> bool {
        let chain = self.0.borrow().get(&id).copied().unwrap_or_default();
        let is_late = |until: Timestamp| until.0 + CHILD_SNAPSHOT_AGE.as_nanos() as u64 <= wall_ns;
        let is_old = chain.bytes >= stale_bytes(id, content_bytes)
            || chain.objects >= spread(id, SNAPSHOT_LOG_OBJECTS)
            || chain.parent_until.is_some_and(is_late);
        chain.has_own && is_old
    }
}

fn stale_bytes(id: PartitionId, content_bytes: u64) -> u64 {
    spread(id, content_bytes.max(SNAPSHOT_LOG_BYTES))
}

/// The log size at which a partition's snapshot is overdue.
pub(crate) fn overdue_bytes(id: PartitionId, content_bytes: u64) -> u64 {
    SNAPSHOT_OVERDUE_FACTOR * stale_bytes(id, content_bytes)
}

/// A partition's own value of a threshold. It depends only on the id, so it survives a change of leader.
fn spread(id: PartitionId, threshold: u64) -> u64 {
    let deviation = threshold / SNAPSHOT_SPREAD_PART;
    let offset = (u128::from(2 * deviation) * u128::from(id.0.wrapping_mul(GOLDEN_STEP))) >> u64::BITS;
    threshold - deviation + offset as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::LogName;
    use bytes::Bytes;
    use evenkeel_host::Objects;
    use evenkeel_host::memory::{MemoryDisk, MemoryObjects, TestRuntime};
    use evenkeel_model::{ClusterId, Slot, TableId};
    use evenkeel_storage::Position;

    const PARENT: PartitionId = PartitionId(1);
    const MIB: u64 = 1 << 20;

    fn link(partition: PartitionId, slot: u64, time: u64) -> (Folder, LogName) {
        let folder = Folder { cluster: ClusterId(1), table: TableId(1), partition };
        let slot = Slot(slot);
        let time = Timestamp(time);
        (folder, LogName { last: slot, first: slot, time, before: 0, after: 0, is_end: false, key: None })
    }

    fn plan_of(chain: &[(Folder, LogName)], log_share_bytes: u64) -> Plan {
        Plan {
            base: None,
            chain: chain.to_vec(),
            log_bytes: 2 * log_share_bytes,
            log_share_bytes,
            end: Position::default(),
            time: Timestamp(9),
            is_verified: true,
        }
    }

    #[test]
    fn a_child_gets_its_own_snapshot_a_day_after_the_split() {
        const CHILD: PartitionId = PartitionId(2);
        let of_parent = link(PARENT, 1, 5);
        let own = link(CHILD, 2, 9);
        let day_ns = CHILD_SNAPSHOT_AGE.as_nanos() as u64;
        let logs = LogsToReplay::default();
        let are_stale = |chain: &[(Folder, LogName)], wall_ns| {
            logs.note(CHILD, &plan_of(chain, 1));
            logs.are_stale(CHILD, 0, wall_ns)
        };
        assert!(!are_stale(&[of_parent, own], day_ns + 4));
        assert!(are_stale(&[of_parent, own], day_ns + 5));
        assert!(!are_stale(&[own], u64::MAX), "it no longer depends on its parent");
        let many = vec![of_parent; 4 * SNAPSHOT_LOG_OBJECTS as usize];
        assert!(!are_stale(&many, 0), "a snapshot needs a log of its own");
        assert!(!are_stale(&[of_parent], u64::MAX), "nor later");
        logs.add_log(CHILD, 1);
        assert!(logs.are_stale(CHILD, 0, u64::MAX));
    }

    #[test]
    fn each_split_halves_the_share_of_earlier_logs() {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let store = MemoryObjects::new(runtime.clone(), 1);
        let shares = runtime.block_on(&disk, async {
            let mut shares = Vec::new();
            for id in 1..=3 {
                let (folder, log) = link(PartitionId(id), id, id);
                if id > 1 {
                    store.put(&folder.parent(PartitionId(id - 1)), Bytes::new()).await.unwrap();
                }
                let name = LogName { is_end: true, ..log }.in_folder(folder);
                store.put(&name, vec![0; 400].into()).await.unwrap();
                let wanted = crate::RebuildRequest::all(folder, crate::RebuildLimit::End);
                let plan = crate::plan(&store, &wanted).await.unwrap();
                shares.push((plan.log_bytes, plan.log_share_bytes));
            }
            shares
        });
        assert_eq!(shares, [(400, 400), (800, 600), (1200, 700)]);
    }

    /// Parents whose logs are at 70 % of a threshold split together, and their children are written evenly.
    #[test]
    fn children_become_stale_at_different_times() {
        // By bytes, and by objects.
        for (content_bytes, parent_logs) in [(200 * MIB, 280), (5000 * MIB, 700)] {
            let logs = LogsToReplay::default();
            let chain = vec![link(PARENT, 1, 5); parent_logs as usize];
            let uploads_until_stale = |id| {
                logs.note(id, &plan_of(&chain, parent_logs * MIB / 2));
                let mut uploads = 0;
                while !logs.are_stale(id, content_bytes, 0) {
                    logs.add_log(id, MIB);
                    uploads += 1;
                }
                uploads
            };
            let mut uploads: Vec<u64> = (2..8).map(PartitionId).map(uploads_until_stale).collect();
            uploads.sort_unstable();
            assert!(uploads[0] >= 10, "none is stale after the split: {uploads:?}");
            assert!(uploads.windows(2).all(|pair| pair[1] - pair[0] >= 5), "{uploads:?}");
            let threshold = SNAPSHOT_LOG_OBJECTS.min(content_bytes / MIB);
            assert!(parent_logs / 2 + uploads[5] <= threshold * 5 / 4, "{uploads:?}");
        }
    }
}
