//! The RPC client of the index, TTL and transaction workers.

use crate::context::ShardContext;
use crate::limits::PEER_CALL_TIMEOUT;
use evenkeel_changes::{Owner, Reply, TableRef, Transport, WorkerReply, WorkerRequest};
use evenkeel_control::Nodes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::ShardAddr;
use evenkeel_model::cold::IndirectSort;
use evenkeel_wire::message::{
    ArchivedLookupResponse, AskClock, ChangesAck, Clock, ConditionFailed, FeedState, GetResponse, LookUps,
    Lookup, LookupResponse, LookupTarget, PartitionLocation, Written,
};
use evenkeel_wire::{Cause, DecodeError, Frame, Kind, Refusal, RefusalCode, decode};
use std::rc::{Rc, Weak};

/// One core's client for the others, valid while its service runs.
pub struct WorkerClient<D: Disk, R: Runtime>(pub Weak<ShardContext<D, R>>);

impl<D: Disk, R: Runtime> Transport for WorkerClient<D, R> {
    fn find<'a>(&'a self, table: TableRef<'a>, key: &'a [u8]) -> Reply<'a, Owner> {
        Box::pin(async move {
            let Some(context) = self.0.upgrade() else { return Owner::Unknown };
            match look_up(&context, false, table, key).await {
                // A newly created table may not be in the map yet.
                Owner::NoTable => look_up(&context, true, table, key).await,
                found => found,
            }
        })
    }

    fn ask<'a>(&'a self, at: ShardAddr, request: WorkerRequest<'a>) -> Reply<'a, WorkerReply> {
        Box::pin(async move {
            let Some(context) = self.0.upgrade() else { return WorkerReply::Silent };
            let call = async {
                match &request {
                    WorkerRequest::Take(batch) => context.call_shard(at, batch).await,
                    WorkerRequest::Feed(query) => context.call_shard(at, query).await,
                    WorkerRequest::Finish(order) => context.call_shard(at, order).await,
                    WorkerRequest::Get(get) => context.call_shard(at, get).await,
                    WorkerRequest::Update(update) => context.call_shard(at, update).await,
                    WorkerRequest::Delete(delete) => context.call_shard(at, delete).await,
                    WorkerRequest::Clock => context.call_shard(at, &AskClock {}).await,
                }
            };
            let answer = context.runtime.within(PEER_CALL_TIMEOUT, call).await.flatten();
            if matches!(request, WorkerRequest::Take(_)) && answer.as_ref().is_some_and(lacks_space) {
                return WorkerReply::NoSpace;
            }
            let reply = answer.map(|answer| decode_reply(&answer, &context.identity.nodes));
            reply.map_or(WorkerReply::Silent, |reply| {
                reply.unwrap_or(WorkerReply::Refused(RefusalCode::Invalid))
            })
        })
    }
}

/// Asks the cores that hold the catalogue, which know all tables, until one answers.
async fn look_up<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    is_sure: bool,
    table: TableRef<'_>,
    key: &[u8],
) -> Owner {
    let query = Lookup { table: table.name, sought: LookupTarget::Owner, key };
    let query = LookUps { is_sure, asked: vec![query] };
    let mut holders = context.catalogue();
    holders.sort_indirect_by_key(|holder| *holder != context.identity.place);
    for holder in holders {
        let reply = context.call_shard(holder, &query).await;
        if let Some(found) = reply.as_ref().and_then(|reply| decode::<LookupResponse>(reply).ok()) {
            return owner_in(found, table, &context.identity.nodes);
        }
    }
    Owner::Unknown
}

/// The partition in a look-up response. A recreated table of the same name does not match.
fn owner_in(found: &ArchivedLookupResponse<'_>, table: TableRef<'_>, nodes: &Nodes) -> Owner {
    let Some(reply) = found.answers.first() else { return Owner::Unknown };
    match route_in(found, nodes) {
        Some(route) if table.id.is_none_or(|id| id == route.table) => Owner::At(Rc::new(route)),
        Some(_) => Owner::NoTable,
        None if reply.table.is_none() => Owner::NoTable,
        None => Owner::Unknown,
    }
}

/// The route in a response, if any. Records its nodes' addresses.
fn route_in(found: &ArchivedLookupResponse<'_>, nodes: &Nodes) -> Option<PartitionLocation> {
    for node in found.nodes.iter() {
        nodes.add_hint(node.into());
    }
    found.answers.first()?.route.as_ref().map(PartitionLocation::from)
}

/// Whether a response is a rejection for lack of disk space. Its code alone could also mean a full WAL, which passes.
pub(super) fn lacks_space(reply: &Frame) -> bool {
    let cause = Refusal::read(reply).ok().and_then(|refusal| refusal.cause());
    matches!(cause, Some(Cause::DiskFull | Cause::QuorumFull | Cause::IndexFull | Cause::StreamFull))
}

/// Decodes a core's response.
pub(super) fn decode_reply(reply: &Frame, nodes: &Nodes) -> Result<WorkerReply, DecodeError> {
    let item = |item: Option<&[u8]>| item.map(<[u8]>::to_vec);
    Ok(match Kind::from_number(reply.header.kind) {
        Some(Kind::ChangesAck) => {
            let ack = decode::<ChangesAck>(reply)?;
            let cursor = (&ack.upto).into();
            if ack.is_full(reply) { WorkerReply::TakenButFull(cursor) } else { WorkerReply::Taken(cursor) }
        }
        Some(Kind::FeedState) => WorkerReply::Feed(decode::<FeedState>(reply)?.into()),
        Some(Kind::Done) => WorkerReply::Done,
        Some(Kind::GetResponse) => WorkerReply::Found(item(decode::<GetResponse>(reply)?.item.as_deref())),
        Some(Kind::Written) => WorkerReply::Written { old: item(decode::<Written>(reply)?.old.as_deref()) },
        Some(Kind::ConditionFailed) => {
            WorkerReply::ConditionFailed { old: item(decode::<ConditionFailed>(reply)?.old.as_deref()) }
        }
        Some(Kind::Clock) => WorkerReply::Clock(decode::<Clock>(reply)?.wall_ns.into()),
        Some(Kind::Redirect) => WorkerReply::Elsewhere(None),
        Some(Kind::LookupResponse) => {
            WorkerReply::Elsewhere(route_in(decode::<LookupResponse>(reply)?, nodes).map(Box::new))
        }
        _ => {
            let code = RefusalCode::from_number(decode::<Refusal>(reply)?.code.into());
            WorkerReply::Refused(code.unwrap_or(RefusalCode::Failed))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{NodeId, PartitionId, ShardId, Slot, TableId};
    use evenkeel_wire::message::{LookupResult, Members, NodeAddress, Redirect, RouteVersion, Table};
    use evenkeel_wire::{Message, encode, frame};
    use std::borrow::Cow;

    fn sent<M: Message>(message: &M) -> Frame {
        frame::open(encode(message, 1, 0)).unwrap()
    }

    fn route() -> PartitionLocation {
        PartitionLocation {
            table: TableId(9),
            lower: vec![10],
            upper: None,
            word: RouteVersion { partition: PartitionId(7), ..RouteVersion::default() },
            copies: vec![ShardAddr { node: NodeId(2), shard: ShardId(0) }],
            logs: Vec::new(),
        }
    }

    /// The response to a look-up, with the address of node 2.
    fn looked_up(table: Option<u32>, route: Option<PartitionLocation>) -> LookupResponse<'static> {
        let zone = "a".to_owned();
        let host = "db2".to_owned();
        let node = NodeAddress { id: NodeId(2), zone, host, port_base: 7101, shards: 1 };
        let tables = vec![Table { row: b"row" }];
        let nodes = vec![Cow::Owned(node)];
        LookupResponse { tables, nodes, answers: vec![LookupResult { table, route }] }
    }

    #[test]
    fn a_lookup_does_not_match_a_recreated_table() {
        let nodes = Nodes::new(Vec::new(), Vec::new());
        let owner = |reply: LookupResponse<'_>, id: u64| {
            let frame = sent(&reply);
            let found = decode::<LookupResponse>(&frame).unwrap();
            owner_in(found, TableRef { name: "orders:byGroup", id: Some(TableId(id)) }, &nodes)
        };
        assert!(matches!(owner(looked_up(Some(0), Some(route())), 9), Owner::At(at) if *at == route()));
        assert!(nodes.get(NodeId(2)).is_some(), "it can be asked");
        assert!(matches!(owner(looked_up(Some(0), Some(route())), 8), Owner::NoTable));
        assert!(matches!(owner(looked_up(None, None), 9), Owner::NoTable));
        assert!(matches!(owner(looked_up(Some(0), None), 9), Owner::Unknown), "it has no partitions yet");
    }

    #[test]
    fn responses_decode_to_results_or_redirects() {
        let nodes = Nodes::new(Vec::new(), Vec::new());
        let reply = |frame: Frame| decode_reply(&frame, &nodes).unwrap();
        assert!(matches!(reply(sent(&ChangesAck { upto: Slot(5) })), WorkerReply::Taken(Slot(5))));
        let ack = |is_full| {
            let request = sent(&AskClock {});
            reply(frame::open(ChangesAck { upto: Slot(5) }.reply(&request.header, is_full)).unwrap())
        };
        assert!(matches!(ack(false), WorkerReply::Taken(Slot(5))));
        assert!(matches!(ack(true), WorkerReply::TakenButFull(Slot(5))));
        let old = WorkerReply::Written { old: Some(b"old".to_vec()) };
        let written = reply(sent(&Written { slot: Slot(1), old: Some(b"old"), new: None }));
        assert_eq!(format!("{written:?}"), format!("{old:?}"));
        let elsewhere = reply(sent(&looked_up(None, Some(route()))));
        assert!(matches!(elsewhere, WorkerReply::Elsewhere(Some(at)) if *at == route()));
        let members = Members { version: 0, id_max: 1, descriptors: Vec::new() };
        assert!(matches!(reply(sent(&Redirect { leader: None, members })), WorkerReply::Elsewhere(None)));
        let refusal = Refusal::new(Cause::Overloaded, "busy");
        assert!(matches!(reply(sent(&refusal)), WorkerReply::Refused(RefusalCode::Overloaded)));
    }
}
