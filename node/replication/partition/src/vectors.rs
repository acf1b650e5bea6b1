//! A replica of a vector index: one-bit codes of its rows, and searches over them.
//!
//! Codes are derived state in memory. They cover a prefix of the key range in *segments*, and a search reads the rows
//! beyond. Results always come from rows, so outdated codes can hide a new row but never return a deleted one.

mod cost;
mod items;
mod search;
mod worker;

pub use cost::SearchCost;
pub use items::{HitItems, ItemOverflow};
pub use search::{Nearest, VectorQuery};

use crate::Activity;
use crate::format::features::FeatureState;
use crate::partition::{Partition, component};
use crate::shard::Shard;
use evenkeel_host::{Disk, Histogram, Runtime, Semaphore};
use evenkeel_model::Slot;
use evenkeel_model::vector::{Distance, VectorIndex};
use evenkeel_vectors::{Block, Metric};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Included, Unbounded};
use std::rc::Rc;

/// If more writes than this await their codes, all codes are rebuilt.
const PENDING_KEYS_MAX: usize = 64 * 1024;
/// The limits of one range read, which bound the work between two chances to yield.
const PAGE_ROWS: usize = 64;
const PAGE_BYTES: usize = 128 * 1024;

/// The codes and searches of a shard.
pub struct VectorLoad {
    /// Codes in memory.
    pub codes: Cell<u64>,
    /// Their memory, with keys and filter attributes.
    pub code_bytes: Cell<u64>,
    pub codes_scanned: Cell<u64>,
    pub rows_read: Cell<u64>,
    /// The time that each search has spent on codes, without waits, filters and row reads.
    pub scan_time: Histogram,
    /// Each search holds its items and the rows that it is reading.
    searches: Semaphore,
    /// After a restart, all replicas want to read their rows at once.
    builds: Semaphore,
}

impl Default for VectorLoad {
    fn default() -> VectorLoad {
        VectorLoad {
            codes: Cell::default(),
            code_bytes: Cell::default(),
            codes_scanned: Cell::default(),
            rows_read: Cell::default(),
            scan_time: Histogram::default(),
            searches: Semaphore::new(8),
            builds: Semaphore::new(2),
        }
    }
}

/// The state of one replica.
pub(crate) struct Codes {
    index: VectorIndex,
    metric: Metric,
    /// By lower bound, without gaps. After a split, the outer ones may reach beyond the partition.
    segments: RefCell<BTreeMap<Rc<[u8]>, Segment>>,
    /// Batches of written keys that await their codes, each with the slot at which it ends.
    pending: RefCell<VecDeque<(Slot, Keys)>>,
    /// The segments reflect all writes up to here.
    applied: Cell<Slot>,
    is_building: Cell<bool>,
}

type Keys = Rc<Vec<Vec<u8>>>;

/// The codes of all rows in a key range.
#[derive(Clone)]
struct Segment {
    upper: Option<Rc<[u8]>>,
    /// Copied on write, so that a search can yield in the middle of it.
    block: Rc<Block>,
    /// Its rows were read at this slot or later.
    built_at: Slot,
    /// Writes until it is rebuilt.
    writes_left: usize,
    /// The size of all rows that were put, and their number.
    put_bytes: usize,
    put_count: usize,
    charge: Charge,
}

/// A segment's part of the shard's totals.
struct Charge {
    load: Rc<VectorLoad>,
    codes: u64,
    bytes: u64,
}

impl Charge {
    fn new(load: &Rc<VectorLoad>, codes: u64, bytes: u64) -> Charge {
        load.codes.update(|all| all + codes);
        load.code_bytes.update(|all| all + bytes);
        Charge { load: Rc::clone(load), codes, bytes }
    }
}

impl Clone for Charge {
    fn clone(&self) -> Charge {
        Charge::new(&self.load, self.codes, self.bytes)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.load.codes.update(|all| all - self.codes);
        self.load.code_bytes.update(|all| all - self.bytes);
    }
}

impl Codes {
    /// The segment that covers a key, with its lower bound.
    fn segment(&self, key: &[u8]) -> Option<(Rc<[u8]>, Segment)> {
        let segments = self.segments.borrow();
        let (lower, segment) = segments.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        is_below(key, segment.upper.as_deref()).then(|| (Rc::clone(lower), segment.clone()))
    }
}

fn is_below(key: &[u8], upper: Option<&[u8]>) -> bool {
    upper.is_none_or(|upper| key < upper)
}

/// The smaller of two upper bounds.
fn least<'a>(one: Option<&'a [u8]>, other: Option<&'a [u8]>) -> Option<&'a [u8]> {
    one.into_iter().chain(other).min()
}

/// Where a range continues after a page.
fn continuation(page: &crate::Page) -> Option<Rc<[u8]>> {
    if !page.more {
        return None;
    }
    page.last.as_ref().map(|last| [last, &[0][..]].concat().into())
}

component! {
    /// Searches a partition of a vector index.
    pub struct Vectors { codes: OnceCell<Rc<Codes>> }
}

impl<'a, D: Disk, R: Runtime> Vectors<'a, D, R> {
    /// The definition, if this is a storage replica of a vector index and has applied its table's features.
    pub fn index(self) -> Option<&'a VectorIndex> {
        self.codes.get().map(|codes| &codes.index)
    }

    /// Whether codes are missing that will soon exist.
    pub fn is_building(self) -> bool {
        self.codes.get().is_none_or(|codes| codes.is_building.get())
    }

    /// Starts to keep codes, if these are the features of a vector index. Only for storage replicas.
    pub(crate) fn start(self, features: &FeatureState) {
        if self.codes.get().is_some() {
            return;
        }
        let table = features.table.as_ref();
        let Some(index) = table.and_then(|table| table.row.stored_vector_index()) else { return };
        let metric = match index.distance {
            Distance::Cosine => Metric::Cosine,
            Distance::Euclidean => Metric::Euclidean,
            Distance::DotProduct => Metric::DotProduct,
            other => unreachable!("{other:?} has no metric"),
        };
        let codes = Codes {
            index,
            metric,
            segments: RefCell::default(),
            pending: RefCell::default(),
            applied: Cell::default(),
            is_building: Cell::new(true),
        };
        let codes = Rc::clone(self.codes.get_or_init(|| Rc::new(codes)));
        self.partition.watch_keys(PENDING_KEYS_MAX);
        self.partition.spawn_as(Activity::Vectors, worker::run(self.partition.this(), codes));
    }

    /// Divides the codes between the children of a split. All replicas split at once, so none could serve for another
    /// that rebuilds them.
    pub(crate) fn hand_down(self, left: &Partition<D, R>, right: &Partition<D, R>) {
        let [Some(own), Some(below), Some(above)] =
            [self, left.vectors(), right.vectors()].map(|of| of.codes.get())
        else {
            return;
        };
        let (slot, Some(keys)) = self.partition.take_keys() else { return };
        own.pending.borrow_mut().push_back((slot, Rc::new(keys)));
        let shared = own.segment(&right.row.lower);
        let mut segments = own.segments.take();
        above.segments.replace(segments.split_off(&right.row.lower[..]));
        above.segments.borrow_mut().extend(shared);
        below.segments.replace(segments);
        for child in [below, above] {
            child.pending.replace(own.pending.borrow().clone());
        }
    }
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    pub fn vector_load(&self) -> &VectorLoad {
        &self.core.hub.vectors
    }
}
