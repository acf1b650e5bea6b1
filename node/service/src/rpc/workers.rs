//! The RPC client of the index, TTL and transaction workers.

use crate::limits::PEER_CALL_TIMEOUT;
use crate::service::Service;
use evenkeel_changes::{Asked, Named, Owner, Reply, Told, Way};
use evenkeel_control::Nodes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Place;
use evenkeel_wire::message::{
    ArchivedLookedUp, AskClock, ChangesTaken, Clock, ConditionFailed, FeedState, Found, LookUp, LookUps,
    LookedUp, Sought, Whereabouts, Written,
};
use evenkeel_wire::{DecodeError, Frame, Kind, Refusal, RefusalCode, decode};
use std::rc::{Rc, Weak};

/// One core's client for the others, valid while its service runs.
pub struct WorkerClient<D: Disk, R: Runtime>(pub Weak<Service<D, R>>);

impl<D: Disk, R: Runtime> Way for WorkerClient<D, R> {
    fn find<'a>(&'a self, table: Named<'a>, key: &'a [u8]) -> Reply<'a, Owner> {
        Box::pin(async move {
            let Some(service) = self.0.upgrade() else { return Owner::Unknown };
            match look_up(&service, false, table, key).await {
                // A newly created table may not be in the map yet.
                Owner::NoTable => look_up(&service, true, table, key).await,
                found => found,
            }
        })
    }

    fn ask<'a>(&'a self, at: Place, asked: Asked<'a>) -> Reply<'a, Told> {
        Box::pin(async move {
            let Some(service) = self.0.upgrade() else { return Told::Silent };
            let asking = async {
                match &asked {
                    Asked::Take(batch) => service.ask_shard(at, batch).await,
                    Asked::Feed(question) => service.ask_shard(at, question).await,
                    Asked::Finish(order) => service.ask_shard(at, order).await,
                    Asked::Get(get) => service.ask_shard(at, get).await,
                    Asked::Update(update) => service.ask_shard(at, update).await,
                    Asked::Delete(delete) => service.ask_shard(at, delete).await,
                    Asked::Clock => service.ask_shard(at, &AskClock {}).await,
                }
            };
            let answer = service.runtime.within(PEER_CALL_TIMEOUT, asking).await.flatten();
            let told = answer.map(|answer| told_by(&answer, &service.identity.nodes));
            told.map_or(Told::Silent, |told| told.unwrap_or(Told::Refused(RefusalCode::Invalid)))
        })
    }
}

/// Asks the cores that hold the catalogue, which know all tables, until one answers.
async fn look_up<D: Disk, R: Runtime>(
    service: &Rc<Service<D, R>>,
    is_sure: bool,
    table: Named<'_>,
    key: &[u8],
) -> Owner {
    let question = LookUp { table: table.name, sought: Sought::Owner, key };
    let question = LookUps { is_sure, asked: vec![question] };
    let mut holders = service.catalogue();
    holders.sort_by_key(|holder| *holder != service.identity.place);
    for holder in holders {
        let answer = service.ask_shard(holder, &question).await;
        if let Some(found) = answer.as_ref().and_then(|answer| decode::<LookedUp>(answer).ok()) {
            return owner_in(found, table, &service.identity.nodes);
        }
    }
    Owner::Unknown
}

/// The partition in a look-up response. A recreated table of the same name does not match.
fn owner_in(found: &ArchivedLookedUp<'_>, table: Named<'_>, nodes: &Nodes) -> Owner {
    let Some(answer) = found.answers.first() else { return Owner::Unknown };
    match route_in(found, nodes) {
        Some(route) if table.id.is_none_or(|id| id == route.table) => Owner::At(Rc::new(route)),
        Some(_) => Owner::NoTable,
        None if answer.table.is_none() => Owner::NoTable,
        None => Owner::Unknown,
    }
}

/// The route in a response, if any. Records its nodes' addresses.
fn route_in(found: &ArchivedLookedUp<'_>, nodes: &Nodes) -> Option<Whereabouts> {
    found.nodes.iter().for_each(|node| nodes.hear_of(node.into()));
    found.answers.first()?.route.as_ref().map(Whereabouts::from)
}

/// Decodes a core's response.
fn told_by(answer: &Frame, nodes: &Nodes) -> Result<Told, DecodeError> {
    let item = |item: Option<&[u8]>| item.map(<[u8]>::to_vec);
    Ok(match Kind::from_number(answer.header.kind) {
        Some(Kind::ChangesTaken) => Told::Taken((&decode::<ChangesTaken>(answer)?.upto).into()),
        Some(Kind::FeedState) => Told::Feed(decode::<FeedState>(answer)?.into()),
        Some(Kind::Done) => Told::Done,
        Some(Kind::Found) => Told::Found(item(decode::<Found>(answer)?.item.as_deref())),
        Some(Kind::Written) => Told::Written { old: item(decode::<Written>(answer)?.old.as_deref()) },
        Some(Kind::ConditionFailed) => {
            Told::ConditionFailed { old: item(decode::<ConditionFailed>(answer)?.old.as_deref()) }
        }
        Some(Kind::Clock) => Told::Clock(decode::<Clock>(answer)?.wall_ns.into()),
        Some(Kind::Redirect) => Told::Elsewhere(None),
        Some(Kind::LookedUp) => Told::Elsewhere(route_in(decode::<LookedUp>(answer)?, nodes).map(Box::new)),
        _ => {
            let code = RefusalCode::from_number(decode::<Refusal>(answer)?.code.into());
            Told::Refused(code.unwrap_or(RefusalCode::Failed))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{NodeId, PartitionId, ShardId, Slot, TableId};
    use evenkeel_wire::message::{LookUpAnswer, Members, NodeAddress, Redirect, Table, Word};
    use evenkeel_wire::{Message, encode, frame};
    use std::borrow::Cow;

    fn sent<M: Message>(message: &M) -> Frame {
        frame::open(encode(message, 1, 0)).unwrap()
    }

    fn route() -> Whereabouts {
        Whereabouts {
            table: TableId(9),
            lower: vec![10],
            upper: None,
            word: Word { partition: PartitionId(7), ..Word::default() },
            copies: vec![Place { node: NodeId(2), shard: ShardId(0) }],
            logs: Vec::new(),
        }
    }

    /// The response to a look-up, with the address of node 2.
    fn looked_up(table: Option<u32>, route: Option<Whereabouts>) -> LookedUp<'static> {
        let (zone, host) = ("a".to_owned(), "db2".to_owned());
        let node = NodeAddress { id: NodeId(2), zone, host, port_base: 7101, shards: 1 };
        let (tables, nodes) = (vec![Table { row: b"row" }], vec![Cow::Owned(node)]);
        LookedUp { tables, nodes, answers: vec![LookUpAnswer { table, route }] }
    }

    #[test]
    fn a_later_table_of_the_same_name_is_not_the_one_that_was_looked_for() {
        let nodes = Nodes::new(Vec::new(), Vec::new());
        let owner = |answer: LookedUp<'_>, id: u64| {
            let frame = sent(&answer);
            let found = decode::<LookedUp>(&frame).unwrap();
            owner_in(found, Named { name: "orders:byGroup", id: Some(TableId(id)) }, &nodes)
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
        let told = |frame: Frame| told_by(&frame, &nodes).unwrap();
        assert!(matches!(told(sent(&ChangesTaken { upto: Slot(5) })), Told::Taken(Slot(5))));
        let old = Told::Written { old: Some(b"old".to_vec()) };
        let written = told(sent(&Written { slot: Slot(1), old: Some(b"old"), new: None }));
        assert_eq!(format!("{written:?}"), format!("{old:?}"));
        let elsewhere = told(sent(&looked_up(None, Some(route()))));
        assert!(matches!(elsewhere, Told::Elsewhere(Some(at)) if *at == route()));
        let members = Members { version: 0, id_max: 1, seats: Vec::new() };
        assert!(matches!(told(sent(&Redirect { leader: None, members })), Told::Elsewhere(None)));
        let refusal = Refusal::new(RefusalCode::Overloaded, "busy");
        assert!(matches!(told(sent(&refusal)), Told::Refused(RefusalCode::Overloaded)));
    }
}
