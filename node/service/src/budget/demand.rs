//! What each kind of request may need. The matches are exhaustive, so a new kind does not compile without a decision.

use crate::access::is_allowed;
use crate::admission::Admission;
use crate::limits::SEARCH_ITEMS_BYTES_MAX;
use crate::session::Session;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::item::ReturnContent;
use evenkeel_model::limits::{ITEM_BYTES_MAX, PAGE_BYTES_MAX, TRANSACTION_ITEMS_MAX};
use evenkeel_model::{Generation, PartitionId, Shortage, TableId};
use evenkeel_wire::frame::open_exact;
use evenkeel_wire::kinds::{AuxiliaryKind, Class, ItemKind, RoutingKind, StreamKind};
use evenkeel_wire::message::{self as wire, ArchivedRange, ArchivedWriteOptions};
use evenkeel_wire::{BODY_BYTES_MAX, Frame, Kind, decode};

/// A handler holds an item twice: as it was read, and as it is written or encoded.
pub(super) const COPIES: usize = 2;
/// The least that a request reserves per item that it reads. It limits how many run on an estimate that is too low.
const READ_BYTES_MIN: usize = 32 * 1024;
/// The least that a search reserves, for its candidates.
const SEARCH_BYTES_MIN: usize = 256 * 1024;
/// A page ends with the item that reaches its limit.
const FULL_PAGE_BYTES: usize = PAGE_BYTES_MAX + ITEM_BYTES_MAX;

/// The requests that share a queue and an estimate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct FlowId {
    /// `None` if the partition is not here, or the sender may not access it.
    pub table: Option<TableId>,
    pub kind: u16,
    /// Requests that wait for an election or at the write gate must not hold up the table's other partitions.
    pub is_blocked: bool,
}

/// The memory that a request needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    pub(super) flow: FlowId,
    pub(super) body_bytes: usize,
    /// The bounds of what its handler holds. Items count by DynamoDB's sizes here.
    pub(super) working_bytes_min: usize,
    pub(super) working_bytes_max: usize,
    /// What the writes before it are waiting for.
    pub(super) shortage: Option<Shortage>,
}

/// What a request's message says about its needs.
struct Shape {
    partition: Option<(PartitionId, Generation)>,
    bytes_min: usize,
    item_bytes_max: usize,
}

macro_rules! shape {
    ($request:expr, $bytes_min:expr, $item_bytes_max:expr) => {
        Shape {
            partition: Some(((&$request.partition).into(), (&$request.generation).into())),
            bytes_min: $bytes_min,
            item_bytes_max: $item_bytes_max,
        }
    };
}

impl Demand {
    /// `None` for requests that keep the cluster alive or free resources, and for malformed ones, which fail at once.
    pub(crate) fn of<D: Disk, R: Runtime>(
        admission: &Admission<D, R>,
        session: &Session,
        frame: &Frame,
    ) -> Option<Demand> {
        if session.principal.is_node {
            return None;
        }
        let kind = Kind::from_number(frame.header.kind)?;
        let shape = match kind.class()? {
            Class::Item(kind) => item_shape(kind, frame)?,
            Class::Stream(kind) => stream_shape(kind, frame)?,
            Class::Auxiliary(AuxiliaryKind::WeighCollection) => {
                let request = decode::<wire::WeighCollection>(frame).ok()?;
                shape!(request, READ_BYTES_MIN, READ_BYTES_MIN)
            }
            Class::Auxiliary(AuxiliaryKind::Traced) => {
                let traced = decode::<wire::Traced>(frame).ok()?;
                let inner = open_exact(frame.body.slice_ref(&traced.frame)).ok()?;
                let Class::Item(_) = Kind::from_number(inner.header.kind)?.class()? else { return None };
                let demand = Demand::of(admission, session, &inner)?;
                return Some(Demand { body_bytes: frame.body.len(), ..demand });
            }
            Class::Routing(RoutingKind::Detour) => {
                Shape { partition: None, bytes_min: 0, item_bytes_max: FULL_PAGE_BYTES }
            }
            // The requests within a `Detoured` or a `WriteBatch` get permits of their own.
            Class::Routing(
                RoutingKind::LookUps
                | RoutingKind::TakeChanges
                | RoutingKind::ToPartition
                | RoutingKind::Detoured
                | RoutingKind::WriteBatch,
            )
            | Class::Auxiliary(
                AuxiliaryKind::PartitionStatistics
                | AuxiliaryKind::KeepTrace
                | AuxiliaryKind::CancelWrite
                | AuxiliaryKind::FindWrite
                | AuxiliaryKind::FindTransaction,
            )
            | Class::Command(_)
            | Class::Table(_)
            | Class::Admin(_)
            | Class::Control(_)
            | Class::Cluster(_) => return None,
        };
        let context = &admission.context;
        let mut flow = FlowId { table: None, kind: kind as u16, is_blocked: false };
        let mut shortage = None;
        if let Some((id, generation)) = shape.partition {
            if id == PartitionId::CATALOGUE && kind == Kind::Get {
                return None;
            }
            // A user without permission must not fill the table's queue.
            let is_denied = session.user().is_some() && !is_allowed(context, session, kind, frame);
            let replica = context.shard.serving(id, generation).or_else(|| context.shard.children(id).pop());
            if !is_denied && let Some(replica) = replica {
                flow.table = Some(replica.row().table);
                if matches!(kind, Kind::Put | Kind::Update | Kind::Delete | Kind::Prepare) {
                    shortage = admission.writes.shortage_of(replica.row().table, replica.row().id);
                }
                flow.is_blocked = !replica.is_led() || shortage.is_some();
            }
        }
        let working_bytes_max = (COPIES * shape.item_bytes_max).max(shape.bytes_min);
        Some(Demand {
            flow,
            body_bytes: frame.body.len(),
            working_bytes_min: shape.bytes_min,
            working_bytes_max,
            shortage,
        })
    }
}

fn item_shape(kind: ItemKind, frame: &Frame) -> Option<Shape> {
    let shape = match kind {
        ItemKind::Get => {
            let get = decode::<wire::Get>(frame).ok()?;
            shape!(get, reads(1), items(1))
        }
        ItemKind::Put => {
            let put = decode::<wire::Put>(frame).ok()?;
            let count = old_item_count(&put.options);
            shape!(put, reads(count), items(count))
        }
        ItemKind::Delete => {
            let delete = decode::<wire::Delete>(frame).ok()?;
            let count = old_item_count(&delete.options);
            shape!(delete, reads(count), items(count))
        }
        ItemKind::Update => {
            let update = decode::<wire::Update>(frame).ok()?;
            shape!(update, reads(1), items(2))
        }
        ItemKind::Range => range_shape(decode::<wire::Range>(frame).ok()?),
        ItemKind::RangeOfIndex => range_shape(&decode::<wire::RangeOfIndex>(frame).ok()?.range),
        ItemKind::SearchVectors => {
            let search = decode::<wire::SearchVectors>(frame).ok()?;
            let limit = search.items_bytes_max(frame).unwrap_or(usize::MAX).min(SEARCH_ITEMS_BYTES_MAX);
            shape!(
                search,
                SEARCH_BYTES_MIN,
                items(u32::from(search.top_k) as usize).min(limit + ITEM_BYTES_MAX)
            )
        }
        ItemKind::Prepare => {
            let prepare = decode::<wire::Prepare>(frame).ok()?;
            let count = prepare.actions.len();
            shape!(prepare, frame.body.len() + reads(count), items(count))
        }
        ItemKind::GetTogether => {
            let read = decode::<wire::GetTogether>(frame).ok()?;
            shape!(read, reads(read.keys.len()), items(read.keys.len()))
        }
        // It releases locks.
        ItemKind::Finish => return None,
    };
    Some(shape)
}

fn stream_shape(kind: StreamKind, frame: &Frame) -> Option<Shape> {
    match kind {
        StreamKind::ReadChanges => {
            let read = decode::<wire::ReadChanges>(frame).ok()?;
            Some(shape!(read, COPIES * PAGE_BYTES_MAX, FULL_PAGE_BYTES))
        }
        StreamKind::SeekStream => {
            let seek = decode::<wire::SeekStream>(frame).ok()?;
            Some(shape!(seek, READ_BYTES_MIN, ITEM_BYTES_MAX))
        }
        // These read no item.
        StreamKind::AskFeed | StreamKind::ListStreamShards => None,
    }
}

fn range_shape(range: &ArchivedRange<'_>) -> Shape {
    let by_bytes = u32::from(range.bytes_max) as usize + ITEM_BYTES_MAX;
    let by_count = (u32::from(range.items_max) as usize).saturating_mul(ITEM_BYTES_MAX);
    shape!(range, READ_BYTES_MIN, by_bytes.min(by_count).min(FULL_PAGE_BYTES))
}

/// An old item that only indexes or a stream need is left to the estimate.
fn old_item_count(options: &ArchivedWriteOptions<'_>) -> usize {
    let returns_old = ReturnContent::from(options.return_old) != ReturnContent::Nothing;
    usize::from(returns_old || options.condition.is_some())
}

fn reads(count: usize) -> usize {
    count.min(TRANSACTION_ITEMS_MAX) * READ_BYTES_MIN
}

fn items(count: usize) -> usize {
    count.saturating_mul(ITEM_BYTES_MAX).min(BODY_BYTES_MAX)
}
