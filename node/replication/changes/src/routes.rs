//! Routes requests to the leader of the partition that owns a key. Routes are cached until a response invalidates them.

use crate::transport::{Owner, TableRef, Transport, WorkerReply, WorkerRequest};
use evenkeel_model::ShardAddr;
use evenkeel_wire::RefusalCode;
use evenkeel_wire::message::PartitionLocation;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// Maximum cached routes. On overflow the cache is cleared.
const ROUTES_MAX: usize = 16 * 1024;
const REDIRECTS_MAX: usize = 4;

/// The name of a table, and the lower bound of a partition.
type Start = (String, Vec<u8>);

/// A routing client for the partitions of all tables.
pub struct Routes<W> {
    client: Rc<W>,
    cache: RefCell<BTreeMap<Start, Rc<PartitionLocation>>>,
}

/// Whether a partition owns an encoded key.
pub(crate) fn owns(at: &PartitionLocation, key: &[u8]) -> bool {
    at.lower.as_slice() <= key && at.upper.as_deref().is_none_or(|upper| key < upper)
}

impl<W: Transport> Routes<W> {
    pub fn new(client: Rc<W>) -> Routes<W> {
        Routes { client, cache: RefCell::default() }
    }

    /// Sends a request to the leader of the partition that owns a key. `asked` builds the request for that partition.
    pub async fn ask<'a>(
        &self,
        table: TableRef<'_>,
        key: &[u8],
        asked: impl Fn(&PartitionLocation) -> WorkerRequest<'a>,
    ) -> WorkerReply {
        let mut reply = WorkerReply::Silent;
        for _ in 0..REDIRECTS_MAX {
            let at = match self.owner(table, key).await {
                Owner::At(at) => at,
                Owner::NoTable => return WorkerReply::NoTable,
                Owner::Unknown => return WorkerReply::Silent,
            };
            reply = self.ask_at(table, &at, asked(&at)).await;
            if !matches!(reply, WorkerReply::Elsewhere(_) | WorkerReply::Refused(RefusalCode::WrongPartition))
            {
                break;
            }
        }
        reply
    }

    /// Sends a request to a partition's leader, once. A redirect is cached for the next request.
    pub async fn ask_at(
        &self,
        table: TableRef<'_>,
        at: &PartitionLocation,
        request: WorkerRequest<'_>,
    ) -> WorkerReply {
        let reply = match at.copies.first() {
            Some(&leader) => self.client.ask(leader, request).await,
            None => WorkerReply::Silent,
        };
        self.observe(table, at, &reply);
        reply
    }

    /// Corrects a cached route by the response of its leader.
    pub fn observe(&self, table: TableRef<'_>, at: &PartitionLocation, reply: &WorkerReply) {
        match reply {
            WorkerReply::Elsewhere(Some(next)) => self.cache_route(table, Rc::new((**next).clone())),
            WorkerReply::Elsewhere(None) => {
                // Another replica may know the leader.
                let mut next = at.clone();
                next.copies.rotate_left(1);
                self.cache_route(table, Rc::new(next));
            }
            WorkerReply::Silent
            | WorkerReply::NoTable
            | WorkerReply::Refused(RefusalCode::WrongPartition) => {
                self.cache.borrow_mut().remove(&(table.name.to_owned(), at.lower.clone()));
            }
            _ => {}
        }
    }

    /// Drops all routes of a table that may have been recreated. Dropping one is not enough: the cached route of its
    /// parent would redirect to it again.
    pub fn forget_table(&self, name: &str) {
        let routes = (name.to_owned(), Vec::new())..(format!("{name}\0"), Vec::new());
        self.cache.borrow_mut().extract_if(routes, |_, _| true).for_each(drop);
    }

    /// Looks up the partition that owns a key.
    pub async fn owner(&self, table: TableRef<'_>, key: &[u8]) -> Owner {
        if let Some(at) = self.cached(table, key) {
            return Owner::At(at);
        }
        let owner = self.client.find(table, key).await;
        if let Owner::At(at) = &owner {
            self.cache_route(table, at.clone());
        }
        owner
    }

    /// The wall clock of a core, in nanoseconds since the Unix epoch, if it answers.
    pub async fn clock(&self, at: ShardAddr) -> Option<u64> {
        match self.client.ask(at, WorkerRequest::Clock).await {
            WorkerReply::Clock(wall_ns) => Some(wall_ns),
            _ => None,
        }
    }

    fn cached(&self, table: TableRef<'_>, key: &[u8]) -> Option<Rc<PartitionLocation>> {
        let cache = self.cache.borrow();
        let ((name, _), at) = cache.range(..=(table.name.to_owned(), key.to_vec())).next_back()?;
        let is_meant = name == table.name && table.id.is_none_or(|id| id == at.table);
        (is_meant && owns(at, key)).then(|| at.clone())
    }

    fn cache_route(&self, table: TableRef<'_>, at: Rc<PartitionLocation>) {
        let mut cache = self.cache.borrow_mut();
        if cache.len() >= ROUTES_MAX {
            cache.clear();
        }
        cache.insert((table.name.to_owned(), at.lower.clone()), at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Reply;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};
    use evenkeel_model::{NodeId, PartitionId, ShardId, TableId};
    use evenkeel_wire::message::RouteVersion;

    /// Scripted responses, and the requests received.
    #[derive(Default)]
    struct Script {
        replies: RefCell<Vec<WorkerReply>>,
        asked: RefCell<Vec<u32>>,
        found: RefCell<Vec<Vec<u8>>>,
    }

    fn place(node: u32) -> ShardAddr {
        ShardAddr { node: NodeId(node), shard: ShardId(0) }
    }

    /// A partition of the keys from `lower` on up to the next ten, led by a node.
    fn partition(lower: u8, node: u32) -> PartitionLocation {
        PartitionLocation {
            table: TableId(3),
            lower: vec![lower],
            upper: Some(vec![lower + 10]),
            word: RouteVersion { partition: PartitionId(lower.into()), ..RouteVersion::default() },
            copies: vec![place(node), place(node + 1)],
            logs: Vec::new(),
        }
    }

    impl Transport for Script {
        fn find<'a>(&'a self, _table: TableRef<'a>, key: &'a [u8]) -> Reply<'a, Owner> {
            self.found.borrow_mut().push(key.to_vec());
            Box::pin(async move { Owner::At(Rc::new(partition(key[0] / 10 * 10, 1))) })
        }

        fn ask<'a>(&'a self, at: ShardAddr, _asked: WorkerRequest<'a>) -> Reply<'a, WorkerReply> {
            self.asked.borrow_mut().push(at.node.0);
            let reply = self.replies.borrow_mut().remove(0);
            Box::pin(async move { reply })
        }
    }

    /// Requests these keys against scripted responses. Returns the last response, the nodes contacted and the keys
    /// looked up.
    fn ask(keys: &[u8], replies: Vec<WorkerReply>) -> (WorkerReply, Vec<u32>, Vec<Vec<u8>>) {
        let client = Rc::new(Script { replies: RefCell::new(replies), ..Script::default() });
        let routes = Routes::new(client.clone());
        let runtime = TestRuntime::new(1);
        let table = TableRef { name: "t", id: Some(TableId(3)) };
        let mut reply = WorkerReply::Silent;
        for key in keys {
            let asking = routes.ask(table, std::slice::from_ref(key), |_| WorkerRequest::Clock);
            reply = runtime.block_on(&MemoryDisk::automatic(), asking);
        }
        (reply, client.asked.take(), client.found.take())
    }

    #[test]
    fn a_route_is_looked_up_once_and_follows_the_leader() {
        let elsewhere = WorkerReply::Elsewhere(Some(Box::new(partition(10, 7))));
        let (reply, asked, found) =
            ask(&[11, 12, 25], vec![elsewhere, WorkerReply::Done, WorkerReply::Done, WorkerReply::Done]);
        assert!(matches!(reply, WorkerReply::Done));
        assert_eq!((asked, found), (vec![1, 7, 7, 1], vec![vec![11], vec![25]]));
    }

    #[test]
    fn all_replicas_are_tried_in_turn_while_the_leader_is_unknown() {
        let nobody = || WorkerReply::Elsewhere(None);
        let (reply, asked, _) = ask(&[11], vec![nobody(), nobody(), nobody(), nobody()]);
        assert!(matches!(reply, WorkerReply::Elsewhere(None)));
        assert_eq!(asked, [1, 2, 1, 2], "then the caller decides");
    }

    #[test]
    fn a_timeout_or_missing_partition_refreshes_the_route() {
        let moved = WorkerReply::Refused(RefusalCode::WrongPartition);
        let (_, asked, found) = ask(&[11, 11], vec![moved, WorkerReply::Silent, WorkerReply::Done]);
        assert_eq!((asked.len(), found.len()), (3, 3));
    }

    #[test]
    fn forgetting_a_table_also_drops_the_route_of_a_split_parent() {
        let routes = Routes::new(Rc::new(Script::default()));
        let runtime = TestRuntime::new(1);
        let [table, other] = ["t", "t2"].map(|name| TableRef { name, id: None });
        let owner = |table| match runtime.block_on(&MemoryDisk::automatic(), routes.owner(table, &[17])) {
            Owner::At(at) => at,
            _ => panic!("every key has an owner"),
        };
        owner(other);
        let parent = owner(table);
        let child = partition(15, 7);
        let redirect = WorkerReply::Elsewhere(Some(Box::new(child.clone())));
        routes.observe(table, &parent, &redirect);
        routes.observe(table, &child, &WorkerReply::NoTable);
        assert!(Rc::ptr_eq(&owner(table), &parent), "dropping one route uncovers the parent's");

        routes.observe(table, &parent, &redirect);
        routes.forget_table("t");
        assert!(routes.cached(table, &[17]).is_none());
        assert!(routes.cached(other, &[17]).is_some());
    }

    #[test]
    fn a_recreated_table_is_a_different_table() {
        let client = Rc::new(Script::default());
        let routes = Routes::new(client.clone());
        let runtime = TestRuntime::new(1);
        for id in [Some(TableId(3)), None, Some(TableId(4))] {
            let finding = routes.owner(TableRef { name: "t", id }, &[11]);
            runtime.block_on(&MemoryDisk::automatic(), finding);
        }
        assert_eq!(client.found.borrow().len(), 2);
    }
}
