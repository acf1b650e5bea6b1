//! Counters of a shard's service, in plain cells: the request path only adds.

use evenkeel_host::Histogram;
use evenkeel_model::PartitionId;
use evenkeel_wire::Kind;
use evenkeel_wire::kinds::{Class, ItemKind};
use std::cell::Cell;

/// Requests received and rejected, by kind, and requests in flight.
pub struct RequestCounts {
    seen: [Cell<u64>; Kind::COUNTED.len()],
    refused: [Cell<u64>; Kind::COUNTED.len()],
    unknown: Cell<u64>,
    in_flight: Cell<u64>,
    connections: Cell<u64>,
    items: Cell<u64>,
    /// Latencies, in the order of [`Kind::TIMED`].
    pub latencies: [Histogram; Kind::TIMED.len()],
    /// Look-ups served.
    pub look_ups: Cell<u64>,
    /// Requests dropped in a queue after their deadline.
    pub expired: Cell<u64>,
    /// Eventually consistent reads of stale replicas.
    pub stale_reads: Cell<u64>,
    /// Native clients' reads and writes that have failed since the last sample.
    pub native_failures: [Cell<u64>; 2],
    /// Requests denied for lack of a role or permission.
    pub denied: Cell<u64>,
    /// Requests that enforcement would have denied.
    pub unenforced: Cell<u64>,
    /// Requests of the whole cluster that the audit log has only counted, while this shard led the catalogue.
    pub audit_dropped: Cell<u64>,
}

impl Default for RequestCounts {
    fn default() -> Self {
        RequestCounts {
            seen: std::array::from_fn(|_| Cell::default()),
            refused: std::array::from_fn(|_| Cell::default()),
            unknown: Cell::default(),
            in_flight: Cell::default(),
            connections: Cell::default(),
            items: Cell::default(),
            latencies: Default::default(),
            look_ups: Cell::default(),
            expired: Cell::default(),
            stale_reads: Cell::default(),
            native_failures: Default::default(),
            denied: Cell::default(),
            unenforced: Cell::default(),
            audit_dropped: Cell::default(),
        }
    }
}

#[inline]
fn add(cell: &Cell<u64>) {
    cell.set(cell.get() + 1);
}

#[inline]
fn index(kind: Kind) -> Option<usize> {
    Kind::COUNTED.iter().position(|counted| *counted == kind)
}

/// The index of a kind in [`Kind::TIMED`].
#[inline]
pub(crate) fn timed_index(kind: Option<Kind>) -> Option<usize> {
    Kind::TIMED.iter().position(|timed| Some(*timed) == kind)
}

impl RequestCounts {
    /// Records a request's latency, if its kind is timed.
    #[inline]
    pub(crate) fn record_latency(&self, kind: Option<Kind>, latency_ns: u64) {
        if let Some(index) = timed_index(kind) {
            self.latencies[index].record(latency_ns);
        }
    }

    /// A request begins.
    #[inline]
    pub fn begin(&self, kind: Option<Kind>) {
        add(&self.in_flight);
        match kind.and_then(index) {
            Some(index) => add(&self.seen[index]),
            None => add(&self.unknown),
        }
    }

    /// A part of a request begins, and ends like a request.
    #[inline]
    pub(crate) fn begin_uncounted(&self) {
        add(&self.in_flight);
    }

    #[inline]
    pub fn end(&self) {
        self.in_flight.set(self.in_flight.get() - 1);
    }

    pub fn refused(&self, kind: Option<Kind>) {
        if let Some(index) = kind.and_then(index) {
            add(&self.refused[index]);
        }
    }

    /// Counts a native client's item request that the cluster could not serve. Routers count their own, after retries.
    pub(crate) fn count_native_failure(&self, kind: Option<Kind>) {
        let Some(Class::Item(kind)) = kind.and_then(Kind::class) else { return };
        let is_write = matches!(
            kind,
            ItemKind::Put | ItemKind::Delete | ItemKind::Update | ItemKind::Prepare | ItemKind::Finish
        );
        add(&self.native_failures[usize::from(is_write)]);
    }

    pub fn opened(&self) {
        add(&self.connections);
    }

    pub fn closed(&self) {
        self.connections.set(self.connections.get() - 1);
    }

    /// A request for items of this partition has arrived, whether it is here or not.
    #[inline]
    pub fn count_access(&self, partition: PartitionId) {
        if partition != PartitionId::CATALOGUE {
            add(&self.items);
        }
    }

    /// Requests for items of tables.
    pub fn items(&self) -> u64 {
        self.items.get()
    }

    /// Kind, received count and rejected count of every counted kind.
    pub fn by_kind(&self) -> impl Iterator<Item = (Kind, u64, u64)> + '_ {
        Kind::COUNTED
            .iter()
            .enumerate()
            .map(|(index, kind)| (*kind, self.seen[index].get(), self.refused[index].get()))
    }

    /// Requests of kinds unknown here.
    pub fn unknown(&self) -> u64 {
        self.unknown.get()
    }

    pub fn in_flight(&self) -> u64 {
        self.in_flight.get()
    }

    /// Connections open now.
    pub fn connections(&self) -> u64 {
        self.connections.get()
    }
}
