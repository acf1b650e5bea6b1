//! Anti-entropy between two maps.
//!
//! The requester sends the hash of a range. The responder skips equal ranges, returns small ones in full and subdivides
//! large ones. Finding a single difference takes one request per level of subdivision.

use crate::map::{Map, is_same, route_key, to_location};
use crate::route::{self, PARTITION_HASH, ROUTE_HASH};
use crate::tree::Tree;
use evenkeel_model::Slot;
use evenkeel_model::key::successor;
use evenkeel_model::limits::{ENCODED_KEY_BYTES_MAX, STORED_ITEM_BYTES_MAX};
use evenkeel_wire::BODY_BYTES_MAX;
use evenkeel_wire::message::{
    CompareMaps, HashedRange, MapPart, MapRange, MapRow, MapsCompared, PartitionLocation,
};
use std::collections::HashSet;

const REQUEST_RANGES_MAX: usize = 32;
/// Subranges per subdivision.
const PARTS: usize = 12;
/// A range with up to this many entries is returned in full, if it fits.
const FULL_RANGE_ENTRIES_MAX: usize = 64;
const RESPONSE_ENTRIES_MAX: usize = 1024;
/// A response adds no entries beyond this size.
const RESPONSE_BYTES_MAX: usize = 1024 * 1024;

const _: () = assert!(
    RESPONSE_BYTES_MAX + STORED_ITEM_BYTES_MAX + 2 * REQUEST_RANGES_MAX * (PARTS + 1) * ENCODED_KEY_BYTES_MAX
        < BODY_BYTES_MAX,
    "an answer fits into a frame, however long its keys are and its last row is"
);

/// Syncs a part of a map with a remote one. Alternate [`question`](Comparison::question) and [`take`](Comparison::take)
/// until no request is left. An unanswered request is repeated.
#[derive(Clone, Debug)]
pub struct Comparison {
    part: MapPart,
    /// Ranges that may differ, each with its end.
    pending: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Comparison {
    /// Compares all of a part.
    pub fn new(part: MapPart) -> Comparison {
        Comparison::within(part, Vec::new(), None)
    }

    /// Compares a range: of keys in the catalogue if the part is [`MapPart::Rows`].
    pub fn within(part: MapPart, lower: Vec<u8>, upper: Option<Vec<u8>>) -> Comparison {
        Comparison { part, pending: vec![(lower, upper)] }
    }

    /// Compares the catalogue rows with these key prefixes.
    pub fn of_rows(prefixes: &[Vec<u8>]) -> Comparison {
        let pending = prefixes.iter().map(|prefix| (prefix.clone(), successor(prefix))).collect();
        Comparison { part: MapPart::Rows, pending }
    }

    /// The next request, if any. With `waits` it is a long poll that may block until something differs.
    pub fn question(&self, map: &Map, waits: bool) -> Option<CompareMaps> {
        let hashed =
            |(lower, upper): &(Vec<u8>, Option<Vec<u8>>)| map.hashed(self.part, lower.clone(), upper.clone());
        let ranges: Vec<HashedRange> = self.pending[self.unsent()..].iter().map(hashed).collect();
        (!ranges.is_empty()).then_some(CompareMaps { part: self.part, waits, ranges })
    }

    /// Applies a response and queues the ranges it leaves open. Returns the number of entries changed.
    pub fn take(&mut self, map: &mut Map, reply: &MapsCompared) -> usize {
        self.pending.truncate(self.unsent());
        let changed = reply.told.iter().map(|listed| map.overwrite(self.part, listed)).sum();
        for HashedRange { lower, upper, hash } in &reply.differing {
            if map.hashed(self.part, lower.clone(), upper.clone()).hash != *hash {
                self.pending.push((lower.clone(), upper.clone()));
            }
        }
        changed
    }

    /// The number of ranges not in the current request.
    fn unsent(&self) -> usize {
        self.pending.len().saturating_sub(REQUEST_RANGES_MAX)
    }
}

struct RangeDigest {
    entries: usize,
    hash: u64,
}

/// The remaining size budget of a response.
struct ResponseBudget {
    entries: usize,
    bytes: usize,
}

impl ResponseBudget {
    /// Whether one more entry fits. The first always does.
    fn take(&mut self, bytes: usize) -> bool {
        let is_left = self.entries > 0 && self.bytes > 0;
        self.entries = self.entries.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
        is_left
    }
}

impl Map {
    /// The differences between this map and the requester's. `slot` is the catalogue slot that this map reflects.
    pub fn compare(&self, request: &CompareMaps, slot: Slot) -> MapsCompared {
        let mut reply = MapsCompared { slot, ..MapsCompared::default() };
        let mut room = ResponseBudget { entries: RESPONSE_ENTRIES_MAX, bytes: RESPONSE_BYTES_MAX };
        for range in request.ranges.iter().take(REQUEST_RANGES_MAX) {
            let sum = self.sum(request.part, &range.lower, range.upper.as_deref());
            if sum.hash == range.hash {
                continue;
            }
            // A requester with an empty range needs all of it.
            if sum.entries > FULL_RANGE_ENTRIES_MAX && range.hash != 0 {
                reply.differing.extend(self.parts(request.part, range, sum.entries));
                continue;
            }
            let listed = self.first_entries(request.part, range, &mut room);
            if let Some(rest) = listed.upper.clone().filter(|_| listed.upper != range.upper) {
                reply.differing.push(self.hashed(request.part, rest, range.upper.clone()));
            }
            reply.told.push(listed);
        }
        reply
    }

    /// Subdivides a range into parts with about equal entry counts.
    fn parts(&self, part: MapPart, range: &HashedRange, count: usize) -> Vec<HashedRange> {
        let (tree, _) = self.tree(part);
        let first = tree.rank(&range.lower);
        let size = count.div_ceil(PARTS);
        let ends = (first + size..first + count).step_by(size);
        let ends = ends.filter_map(|at| Some(tree.from(at).next()?.key_suffix(0)));
        let mut lower = range.lower.clone();
        let mut parts = Vec::with_capacity(PARTS);
        for end in ends.map(Some).chain([range.upper.clone()]) {
            let next = end.clone().unwrap_or_default();
            parts.push(self.hashed(part, std::mem::replace(&mut lower, next), end));
        }
        parts
    }

    /// The first entries of a range, up to the budget.
    fn first_entries(&self, part: MapPart, range: &HashedRange, room: &mut ResponseBudget) -> MapRange {
        let HashedRange { lower, upper, .. } = range.clone();
        let mut remote = MapRange { lower, upper, ..MapRange::default() };
        let (tree, _) = self.tree(part);
        let mut entries = tree.from(tree.rank(&range.lower)).peekable();
        while let Some(entry) = entries.next() {
            let key = entry.key_suffix(0);
            if range.upper.as_ref().is_some_and(|upper| key >= *upper) {
                break;
            }
            let row = (part == MapPart::Rows).then(|| &self.rows[&key]);
            let bytes =
                row.map_or(2 * key.len() + size_of::<PartitionLocation>(), |row| key.len() + row.len());
            if !room.take(bytes) {
                remote.upper = Some(key);
                break;
            }
            match row {
                Some(row) => remote.rows.push(MapRow { key, row: row.to_vec() }),
                None => remote.routes.push(to_location(entry, entries.peek().copied())),
            }
        }
        remote
    }

    /// A range with the hash of its entries.
    fn hashed(&self, part: MapPart, lower: Vec<u8>, upper: Option<Vec<u8>>) -> HashedRange {
        let hash = self.sum(part, &lower, upper.as_deref()).hash;
        HashedRange { lower, upper, hash }
    }

    /// How many entries there are in a range, and the sum of their hashes.
    fn sum(&self, part: MapPart, lower: &[u8], upper: Option<&[u8]>) -> RangeDigest {
        let (tree, which) = self.tree(part);
        let sum = tree.sum(lower, upper);
        RangeDigest { entries: sum.entries, hash: sum.hashes[which] }
    }

    /// The tree that holds a part's hashes, and which hash to use.
    fn tree(&self, part: MapPart) -> (&Tree, usize) {
        match part {
            MapPart::Rows => (&self.row_hashes, 0),
            MapPart::Routes => (&self.routes, PARTITION_HASH),
            MapPart::Words => (&self.routes, ROUTE_HASH),
        }
    }

    /// Overwrites a range with the remote entries, taking membership only if newer. Returns the number of entries
    /// changed.
    fn overwrite(&mut self, part: MapPart, listed: &MapRange) -> usize {
        match part {
            MapPart::Rows => {
                let gone =
                    self.missing(part, listed, listed.rows.iter().map(|row| row.key.clone()).collect());
                for key in &gone {
                    self.remove(key);
                }
                let is_new = |MapRow { key, row }: &&MapRow| {
                    let is_new = self.rows.get(key).is_none_or(|known| **known != **row);
                    if is_new {
                        // Keep a row that only newer releases can read: other maps can use it, and it need not be
                        // resent.
                        let _ = self.put_row(key, row);
                    }
                    is_new
                };
                gone.len() + listed.rows.iter().filter(is_new).count()
            }
            MapPart::Routes => {
                let key = |route: &PartitionLocation| route_key(route.table, &route.lower);
                let gone = self.missing(part, listed, listed.routes.iter().map(key).collect());
                for key in &gone {
                    self.routes.remove(key);
                }
                let is_new = |route: &&PartitionLocation| {
                    let known = self.routes.get(&key(route)).map(route::word);
                    let is_new = known.is_none_or(|known| !is_same(known, route.word));
                    if is_new {
                        self.place(route);
                    }
                    is_new
                };
                gone.len() + listed.routes.iter().filter(is_new).count()
            }
            MapPart::Words => listed.routes.iter().filter(|route| self.merge_route(route)).count(),
        }
    }

    /// The local entries that are absent from the remote range.
    fn missing(&self, part: MapPart, remote: &MapRange, there: HashSet<Vec<u8>>) -> Vec<Vec<u8>> {
        let (tree, _) = self.tree(part);
        let own = tree.from(tree.rank(&remote.lower)).map(|entry| entry.key_suffix(0));
        let own = own.take_while(|key| remote.upper.as_ref().is_none_or(|upper| key < upper));
        own.filter(|key| !there.contains(key)).collect()
    }
}
