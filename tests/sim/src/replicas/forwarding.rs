//! Checks split forwarding: reads that name a split partition must agree with its children on the same core.
//!
//! A scan may be rejected, but one that completes returns every key of both children once, in order. Requests
//! about the partition's own feed or cursors must be rejected.

use super::node::Node;
use super::observers::refusal_code;
use super::replica_reader::all_items;
use evenkeel_host::Runtime;
use evenkeel_model::Slot;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_wire::message::{AskFeed, Get, ListStreamShards, Page, Range, SeekStream, TakeChanges};
use evenkeel_wire::{RefusalCode, decode};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// Per start of a core, which bounds the cost in long runs.
const PROBES_MAX: usize = 100;

impl Node {
    /// Repeatedly reads a partition that has been split here, like a client with a stale route.
    pub async fn probe_forwarding(self: Rc<Self>) {
        let mut known = BTreeMap::new();
        for _ in 0..PROBES_MAX {
            let replicas = self.shard.partitions();
            for replica in &replicas {
                known.entry(replica.row().id).or_insert_with(|| replica.row().clone());
            }
            let parents = replicas.into_iter().filter_map(|replica| known.get(&replica.row().parent?));
            let parents = parents.filter(|parent| self.shard.serving(parent.id, parent.generation).is_none());
            if let Some(parent) = parents.min_by_key(|_| self.runtime.random()) {
                let state = || -> Vec<_> {
                    let children = self.shard.children(parent.id).into_iter();
                    children
                        .map(|child| (child.row().id, child.member(), child.applied(), child.is_split()))
                        .collect()
                };
                let before = state();
                // Only a probe during which the children did not change is conclusive.
                match self.probe(parent).await.filter(|_| state() == before) {
                    Some(Ok(())) => self.outbox.note("scan forwarded to child partitions"),
                    Some(Err(error)) => {
                        self.outbox.watch().report(format!("split partition {}: {error}", parent.id))
                    }
                    None => {}
                }
            }
            self.runtime.sleep(PROBE_INTERVAL).await;
        }
    }

    /// Returns `None` if a child cannot be read now.
    async fn probe(&self, parent: &PartitionRow) -> Option<Result<(), String>> {
        if let Err(error) = self.probe_own_state(parent).await {
            return Some(Err(error));
        }
        let (children, mut expected) = (self.shard.children(parent.id), Vec::new());
        for child in &children {
            let items = all_items(Rc::clone(child)).await.ok().filter(|_| !child.is_split())?.items;
            expected.extend(items.iter().map(|(key, _)| key.to_vec()));
            let Some((key, _)) = items.first() else { continue };
            let get = Get { partition: parent.id, generation: parent.generation, consistent: false, key };
            if refusal_code(&self.request(&get).await) == Some(RefusalCode::WrongPartition) {
                return Some(Err(format!("a get does not reach child {}", child.row().id)));
            }
        }
        let (found, count) = (self.scan(parent).await?, children.len());
        Some(if count == 2 && found == expected {
            Ok(())
        } else {
            Err(format!("a scan returns {found:x?}; {count} of its children are here, with {expected:x?}"))
        })
    }

    /// No child may answer for the state of its parent. The stream consumer checks that for `ReadChanges`.
    async fn probe_own_state(&self, parent: &PartitionRow) -> Result<(), String> {
        let (partition, generation) = (parent.id, parent.generation);
        // It would change nothing, since it advances no cursor.
        let batch =
            TakeChanges { partition, generation, feed: 0, after: Slot(0), upto: Slot(0), rows: Vec::new() };
        let responses = [
            ("an index batch", self.request(&batch).await),
            ("a feed query", self.request(&AskFeed { partition, generation }).await),
            ("a shard listing", self.request(&ListStreamShards { partition, generation, stream: 0 }).await),
            ("a stream seek", self.request(&SeekStream { partition, generation, stream: 0, at_ms: 0 }).await),
        ];
        responses.iter().try_for_each(|(request, response)| match refusal_code(response) {
            Some(RefusalCode::WrongPartition | RefusalCode::Damaged) => Ok(()),
            _ => Err(format!("{request} reaches a child")),
        })
    }

    /// The keys of a partition in ascending order, read in small pages in a random direction.
    async fn scan(&self, row: &PartitionRow) -> Option<Vec<Vec<u8>>> {
        let (reverse, mut keys) = (self.runtime.random().is_multiple_of(2), Vec::new());
        let (mut lower, mut upper) = (row.lower.clone(), row.upper.clone());
        loop {
            let range = Range {
                partition: row.id,
                generation: row.generation,
                consistent: false,
                reverse,
                items_max: 1 + (self.runtime.random() % 4) as u32,
                bytes_max: u32::MAX,
                lower: &lower,
                upper: upper.as_deref(),
                filter: None,
            };
            let response = self.request(&range).await;
            let page = decode::<Page>(&response).ok()?;
            keys.extend(page.rows.iter().map(|row| row.key.to_vec()));
            match (page.more, reverse) {
                (true, true) => upper = Some(page.last.as_deref()?.to_vec()),
                (true, false) => lower = [page.last.as_deref()?, &[0]].concat(),
                (false, true) => return Some(keys.into_iter().rev().collect()),
                (false, false) => return Some(keys),
            }
        }
    }
}
