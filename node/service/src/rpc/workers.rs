//! The RPC client of the index, TTL and transaction workers.

use crate::context::ShardContext;
use crate::limits::PEER_CALL_TIMEOUT;
use evenkeel_changes::{Owner, Reply, TableRef, Transport, WorkerReply, WorkerRequest};
use evenkeel_control::Nodes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::ShardAddr;
use evenkeel_wire::message::{
    ArchivedLookupResponse, AskClock, ChangesAck, Clock, ConditionFailed, FeedState, GetResponse, LookUps,
    Lookup, LookupResponse, LookupTarget, PartitionLocation, Written,
};
use evenkeel_wire::{DecodeError, Frame, Kind, Refusal, RefusalCode, decode};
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

    fn ask<'a>(&'a self, at: ShardAddr, asked: WorkerRequest<'a>) -> Reply<'a, WorkerReply> {
        Box::pin(async move {
            let Some(context) = self.0.upgrade() else { return WorkerReply::Silent };
            let asking = async {
                match &asked {
                    WorkerRequest::Take(batch) => context.ask_shard(at, batch).await,
                    WorkerRequest::Feed(question) => context.ask_shard(at, question).await,
                    WorkerRequest::Finish(order) => context.ask_shard(at, order).await,
                    WorkerRequest::Get(get) => context.ask_shard(at, get).await,
                    WorkerRequest::Update(update) => context.ask_shard(at, update).await,
                    WorkerRequest::Delete(delete) => context.ask_shard(at, delete).await,
                    WorkerRequest::Clock => context.ask_shard(at, &AskClock {}).await,
                }
            };
            let answer = context.runtime.within(PEER_CALL_TIMEOUT, asking).await.flatten();
            let told = answer.map(|answer| decode_reply(&answer, &context.identity.nodes));
            told.map_or(WorkerReply::Silent, |told| {
                told.unwrap_or(WorkerReply::Refused(RefusalCode::Invalid))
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
    let question = Lookup { table: table.name, sought: LookupTarget::Owner, key };
    let question = LookUps { is_sure, asked: vec![question] };
    let mut holders = context.catalogue();
    holders.sort_by_key(|holder| *holder != context.identity.place);
    for holder in holders {
        let answer = context.ask_shard(holder, &question).await;
        if let Some(found) = answer.as_ref().and_then(|answer| decode::<LookupResponse>(answer).ok()) {
            return owner_in(found, table, &context.identity.nodes);
        }
    }
    Owner::Unknown
}

/// The partition in a look-up response. A recreated table of the same name does not match.
fn owner_in(found: &ArchivedLookupResponse<'_>, table: TableRef<'_>, nodes: &Nodes) -> Owner {
    let Some(answer) = found.answers.first() else { return Owner::Unknown };
    match route_in(found, nodes) {
        Some(route) if table.id.is_none_or(|id| id == route.table) => Owner::At(Rc::new(route)),
        Some(_) => Owner::NoTable,
        None if answer.table.is_none() => Owner::NoTable,
        None => Owner::Unknown,
    }
}

/// The route in a response, if any. Records its nodes' addresses.
fn route_in(found: &ArchivedLookupResponse<'_>, nodes: &Nodes) -> Option<PartitionLocation> {
    found.nodes.iter().for_each(|node| nodes.hear_of(node.into()));
    found.answers.first()?.route.as_ref().map(PartitionLocation::from)
}

/// Decodes a core's response.
pub(super) fn decode_reply(answer: &Frame, nodes: &Nodes) -> Result<WorkerReply, DecodeError> {
    let item = |item: Option<&[u8]>| item.map(<[u8]>::to_vec);
    Ok(match Kind::from_number(answer.header.kind) {
        Some(Kind::ChangesAck) => WorkerReply::Taken((&decode::<ChangesAck>(answer)?.upto).into()),
        Some(Kind::FeedState) => WorkerReply::Feed(decode::<FeedState>(answer)?.into()),
        Some(Kind::Done) => WorkerReply::Done,
        Some(Kind::GetResponse) => WorkerReply::Found(item(decode::<GetResponse>(answer)?.item.as_deref())),
        Some(Kind::Written) => WorkerReply::Written { old: item(decode::<Written>(answer)?.old.as_deref()) },
        Some(Kind::ConditionFailed) => {
            WorkerReply::ConditionFailed { old: item(decode::<ConditionFailed>(answer)?.old.as_deref()) }
        }
        Some(Kind::Clock) => WorkerReply::Clock(decode::<Clock>(answer)?.wall_ns.into()),
        Some(Kind::Redirect) => WorkerReply::Elsewhere(None),
        Some(Kind::LookupResponse) => {
            WorkerReply::Elsewhere(route_in(decode::<LookupResponse>(answer)?, nodes).map(Box::new))
        }
        _ => {
            let code = RefusalCode::from_number(decode::<Refusal>(answer)?.code.into());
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
        let (zone, host) = ("a".to_owned(), "db2".to_owned());
        let node = NodeAddress { id: NodeId(2), zone, host, port_base: 7101, shards: 1 };
        let (tables, nodes) = (vec![Table { row: b"row" }], vec![Cow::Owned(node)]);
        LookupResponse { tables, nodes, answers: vec![LookupResult { table, route }] }
    }

    #[test]
    fn a_later_table_of_the_same_name_is_not_the_one_that_was_looked_for() {
        let nodes = Nodes::new(Vec::new(), Vec::new());
        let owner = |answer: LookupResponse<'_>, id: u64| {
            let frame = sent(&answer);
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
    fn answers_say_what_is_there_or_who_is_to_be_asked() {
        let nodes = Nodes::new(Vec::new(), Vec::new());
        let told = |frame: Frame| decode_reply(&frame, &nodes).unwrap();
        assert!(matches!(told(sent(&ChangesAck { upto: Slot(5) })), WorkerReply::Taken(Slot(5))));
        let old = WorkerReply::Written { old: Some(b"old".to_vec()) };
        let written = told(sent(&Written { slot: Slot(1), old: Some(b"old"), new: None }));
        assert_eq!(format!("{written:?}"), format!("{old:?}"));
        let elsewhere = told(sent(&looked_up(None, Some(route()))));
        assert!(matches!(elsewhere, WorkerReply::Elsewhere(Some(at)) if *at == route()));
        let members = Members { version: 0, id_max: 1, descriptors: Vec::new() };
        assert!(matches!(told(sent(&Redirect { leader: None, members })), WorkerReply::Elsewhere(None)));
        let refusal = Refusal::new(RefusalCode::Overloaded, "busy");
        assert!(matches!(told(sent(&refusal)), WorkerReply::Refused(RefusalCode::Overloaded)));
    }
}
