//! Clients: the workload, and the history of what they saw.
//!
//! A client runs one operation at a time. Routing, retries, hedging and transactions are the production code of
//! `evenkeel-caller`, on an executor that follows true time. Each client has its own route cache, so many are stale.

pub(crate) mod backups;
pub(crate) mod operation;
pub(crate) mod streams;
pub(crate) mod transactions;
pub(crate) mod transport;

pub use operation::image;
pub use transport::OLDER_ANSWER_TAKEN;

use crate::cluster::{Core, Throttle};
use crate::convergence;
use crate::names::{core_of, partition_number};
use crate::run::OPERATIONS_MIN;
use crate::transactions::{HistoryEvent, OTHER_WRITERS};
use crate::world::{Occurrence, World};
use evenkeel_caller::Route;
use evenkeel_history::{Consistency, History, Image, Outcome, Request};
use evenkeel_host::Runtime;
use evenkeel_host::memory::{Random, TestRuntime};
use evenkeel_wire::Frame;
use operation::Operation;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;
use transport::{Environment, Faults, SimTransport};

/// A connection counts as lost when a reply takes this long.
const REPLY_TIMEOUT: Duration = Duration::from_millis(150);
/// The same for coordinators. It exceeds the network's delays, so that no retry overtakes its original.
const COORDINATOR_TIMEOUT: Duration = Duration::from_millis(600);
/// Clients of transactions are numbered from here on, one for each.
const OF_TRANSACTIONS: u64 = 1_000;
/// Longest pause before a client without work checks for some.
const IDLE_NS_MAX: u64 = 20_000_000;

/// What wakes the clients.
#[derive(Clone, Debug)]
pub enum ClientEvent {
    /// It is time for this client's next operation.
    Next(u64),
    /// A reply arrives at this client.
    Reply(u64, Frame),
    /// A timer of their executor may be due.
    Timer,
}

/// The client workload of a seed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Workload {
    pub clients: u64,
    /// Minimum total operations; the maximum is 1.5 times this.
    pub operations: u64,
    /// How long a client thinks at most between two operations.
    pub think_ns_max: u64,
    /// One in this many operations is on one of the first two keys.
    pub hot_once_in: u64,
    /// One in this many attempts is repeated before it can have been answered.
    pub early_retry_once_in: u64,
    /// All attempts are retried early, at any core, so new leaders see in-flight and completed operations again.
    pub eager_retry: bool,
    /// Out of sixteen: reads, of which every fourth is eventual.
    pub reads: u64,
    /// Out of sixteen: conditional puts.
    pub conditional: u64,
    /// Out of sixteen: increments.
    pub increments: u64,
    /// Out of sixteen: deletes. The rest are puts.
    pub deletes: u64,
}

impl Workload {
    pub fn draw(random: &mut Random) -> Workload {
        let eager_retry = random.once_in(3);
        Workload {
            eager_retry,
            deletes: 1,
            clients: 8 + random.below(8),
            operations: OPERATIONS_MIN,
            think_ns_max: 10_000_000 << random.below(4),
            hot_once_in: 2 + random.below(6),
            early_retry_once_in: 4 << random.below(4),
            reads: 4 + random.below(4),
            conditional: random.below(4),
            increments: if eager_retry { 5 } else { random.below(4) },
        }
    }
}

/// All clients, and what they saw.
pub struct Clients {
    workload: Workload,
    env: Rc<Environment>,
    /// By id: the clients of the workload, then the transaction coordinators.
    clients: Vec<Rc<SimTransport>>,
    running: BTreeMap<u64, Running>,
    /// Operations that have ended and are not in the history yet, by client.
    ended: Rc<RefCell<Vec<(u64, Outcome)>>>,
    /// The times for which a [`ClientEvent::Timer`] is queued.
    timers_ns: BTreeSet<u64>,
    /// How often all caches have been dropped.
    cache_drops: u64,
    history: History,
    /// Operations that are retried until they succeed.
    required_operations: VecDeque<RequiredOperation>,
    stopped: bool,
    begun: u64,
    /// What was last seen under each key, to expect it in conditions.
    last_seen: Vec<Image>,
    /// The per-key operations of each transaction with an unknown outcome.
    transactions: BTreeMap<u64, Vec<u64>>,
}

/// An operation that must succeed.
#[derive(Clone, Copy, Debug)]
struct RequiredOperation {
    key: usize,
    request: Request,
    /// The client that must do it; `None` if any may.
    by: Option<u64>,
}

struct Running {
    id: u64,
    required_operation: Option<RequiredOperation>,
    key: usize,
    request: Request,
}

impl Drop for Clients {
    /// Breaks a cycle: tasks hold the environment, which holds their executor.
    fn drop(&mut self) {
        self.env.runtime.stop();
    }
}

impl Clients {
    pub fn new<C: Core>(workload: Workload, world: &mut World<C>) -> Clients {
        let runtime = TestRuntime::new(world.random.bits());
        runtime.set_mutants(world.mutants);
        let (shape, seen, watch) = (Rc::clone(&world.shape), world.seen.clone(), world.watch.clone());
        let env = Rc::new(Environment { runtime, shape, seen, watch, outgoing: RefCell::default() });
        let faults = Faults {
            silence: REPLY_TIMEOUT,
            reset_once_in: workload.early_retry_once_in,
            misroute_once_in: if workload.eager_retry { 2 } else { 4 },
            detour_once_in: 4,
            ..Faults::default()
        };
        Clients {
            clients: (0..workload.clients).map(|id| SimTransport::new(id, &env, faults)).collect(),
            env,
            running: BTreeMap::new(),
            ended: Rc::default(),
            timers_ns: BTreeSet::new(),
            cache_drops: 0,
            last_seen: vec![Image::Absent; world.shape.key_count()],
            workload,
            history: History::new(),
            required_operations: VecDeque::new(),
            stopped: false,
            begun: 0,
            transactions: BTreeMap::new(),
        }
    }

    /// Starts the workload.
    pub fn begin_all<C: Core>(&mut self, world: &mut World<C>) {
        for client in 0..self.workload.clients {
            let delay_ns = world.random.below(IDLE_NS_MAX);
            world.after(delay_ns, Occurrence::Client(ClientEvent::Next(client)));
        }
        let Some(items) = &world.shape.items else { return };
        let replay_once_in = world.watch.transactions().rates().copied_once_in;
        let faults = Faults { silence: COORDINATOR_TIMEOUT, replay_once_in, ..Faults::default() };
        for _ in world.shape.places() {
            let coordinator = SimTransport::new(self.clients.len() as u64, &self.env, faults);
            self.env.runtime.spawn(transactions::run(Rc::clone(&coordinator), Rc::clone(items)));
            self.clients.push(coordinator);
        }
    }

    /// Starts a stream consumer.
    pub(crate) fn begin_stream(&mut self) -> Rc<streams::Consumer> {
        let faults = Faults { silence: REPLY_TIMEOUT, misroute_once_in: 16, ..Faults::default() };
        let ids = (self.clients.len() as u64..).take(streams::ROUTERS);
        let routers: Vec<_> = ids.map(|id| SimTransport::new(id, &self.env, faults)).collect();
        self.clients.extend_from_slice(&routers);
        let consumer = Rc::new(streams::Consumer::new(routers));
        self.env.runtime.spawn(Rc::clone(&consumer).run());
        consumer
    }

    /// Starts the workload of a disaster run.
    pub(crate) fn begin_backups(&mut self, archive: &crate::archives::Archive) -> Rc<backups::Journal> {
        let journal = Rc::<backups::Journal>::default();
        for table in backups::TABLES {
            let [writer, admin] = [COORDINATOR_TIMEOUT, backups::ADMIN_TIMEOUT].map(|silence| {
                let faults = Faults { silence, ..Faults::default() };
                let client = SimTransport::new(self.clients.len() as u64, &self.env, faults);
                self.clients.push(Rc::clone(&client));
                client
            });
            self.env.runtime.spawn(backups::insert(writer, Rc::clone(&journal)));
            self.env.runtime.spawn(backups::administer(admin, Rc::clone(&journal), archive.clone(), table));
        }
        journal
    }

    /// What they saw so far.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Records a transaction as increments of its keys, with unknown results.
    fn note<C: Core>(&mut self, world: &World<C>, note: &HistoryEvent) {
        let now_ns = world.now_ns();
        match note {
            HistoryEvent::Begun(txn) => {
                let (client, request) = (OF_TRANSACTIONS + txn.number, Request::Increment { by: 1 });
                let begin =
                    |key: &usize| self.history.invoke(now_ns, client, &world.shape.key(*key), request);
                let operations = txn.adds.iter().map(begin).collect();
                self.transactions.insert(txn.number, operations);
            }
            HistoryEvent::Ended { number, is_written } => self.end_transaction(now_ns, *number, *is_written),
        }
    }

    /// Records a transaction's outcome, unless already known.
    pub fn end_transaction(&mut self, now_ns: u64, number: u64, is_written: bool) {
        let outcome = if is_written { Outcome::Ok { returned: None } } else { Outcome::Failed };
        for operation in self.transactions.remove(&number).into_iter().flatten() {
            let recorded = self.history.respond(now_ns, operation, outcome);
            recorded.expect("it ends once, as an increment can");
        }
    }

    /// Operations begun so far.
    pub fn begun(&self) -> u64 {
        self.begun
    }

    /// Whether they have done as many operations as the workload asks for.
    pub fn reached_target(&self) -> bool {
        self.begun >= self.workload.operations
    }

    /// Stops the workload, except for operations that must succeed.
    pub fn rest(&mut self) {
        self.stopped = true;
    }

    /// Makes them do an operation, and repeat it until it succeeds.
    pub fn require_operation(&mut self, key: usize, request: Request) {
        self.required_operations.push_back(RequiredOperation { key, request, by: None });
    }

    /// Whether no operation is in progress.
    pub fn are_idle(&self) -> bool {
        self.required_operations.is_empty() && self.running.is_empty()
    }

    /// A value that was never written.
    pub fn fresh_value(&self) -> i64 {
        i64::try_from(self.begun + 1).expect("runs are short") * 1_000
    }

    /// Runs the clients until all of them wait, sends their requests, and records what has ended.
    pub fn handle<C: Core>(&mut self, world: &mut World<C>, event: ClientEvent) {
        let now_ns = world.now_ns();
        self.follow_faults(world);
        self.env.runtime.advance_to(now_ns);
        match event {
            ClientEvent::Next(client) => self.begin(world, client),
            ClientEvent::Reply(client, reply) => {
                if let Some(client) = self.clients.get(client as usize) {
                    client.receive(reply);
                }
            }
            ClientEvent::Timer => self.timers_ns.retain(|at_ns| *at_ns > now_ns),
        }
        self.env.runtime.run_ready();
        for (client, to, request) in self.env.outgoing.take() {
            world.call(client, to, request);
        }
        for (client, outcome) in self.ended.take() {
            self.end(world, client, outcome);
        }
        for note in world.watch.transactions().notes() {
            self.note(world, &note);
        }
        if let Some(at_ns) = self.env.runtime.next_timer_ns()
            && self.timers_ns.first().is_none_or(|first_ns| at_ns < *first_ns)
        {
            self.timers_ns.insert(at_ns);
            world.after(at_ns - now_ns, Occurrence::Client(ClientEvent::Timer));
        }
    }

    /// Applies cache drops, and gives each coordinator the wall clock of one node.
    fn follow_faults<C: Core>(&mut self, world: &World<C>) {
        if std::mem::replace(&mut self.cache_drops, world.cache_drops) != world.cache_drops {
            self.clients.iter().for_each(|client| client.drop_cache());
        }
        for (coordinator, place) in
            self.clients[self.workload.clients as usize..].iter().zip(world.shape.places())
        {
            coordinator.wall_ahead_ns.set(world.wall_error_ns(place.node));
        }
    }

    /// Has each key read by the client with the oldest route that still leads to the partition or one of its children.
    pub fn try_old_routes<C: Core>(&mut self, world: &World<C>) {
        self.follow_faults(world);
        let mut copies = convergence::copies(world);
        // A replica that missed a split knows nothing of the children, and is dropped after a while.
        copies.retain(|(_, copy)| world.routes.partitions().contains(&copy.partition));
        for key in 0..world.shape.key_count() {
            let encoded = world.shape.encoded(key);
            let leads_on = |route: &Route| {
                let partition = partition_number(route.partition);
                copies.iter().any(|(place, copy)| {
                    (copy.partition == partition || copy.part.parent == Some(partition))
                        && copy.part.owns(&encoded)
                        && route.replicas.targets().iter().any(|target| core_of(target.place) == *place)
                })
            };
            let routes = (0..self.workload.clients)
                .zip(&self.clients)
                .filter_map(|(id, client)| Some((id, client.cached_route(&encoded)?)));
            let oldest =
                routes.filter(|(_, route)| leads_on(route)).min_by_key(|(_, route)| route.route_version());
            let request = Request::Get { consistency: Consistency::Strong };
            self.required_operations.extend(oldest.map(|(client, _)| RequiredOperation {
                key,
                request,
                by: Some(client),
            }));
        }
    }

    fn begin<C: Core>(&mut self, world: &mut World<C>, client: u64) {
        let next = self
            .required_operations
            .iter()
            .position(|required_operation| required_operation.by.is_none_or(|by| by == client));
        let required_operation = next.and_then(|next| self.required_operations.remove(next));
        let asked =
            required_operation.map(|required_operation| (required_operation.key, required_operation.request));
        let Some((key, request)) = asked.or_else(|| self.draw(world)) else {
            world.after(IDLE_NS_MAX, Occurrence::Client(ClientEvent::Next(client)));
            return;
        };
        self.begun += 1;
        let now_ns = world.now_ns();
        let id = self.history.invoke(now_ns, client, &world.shape.key(key), request);
        world.trace(|| format!("client {client} begins {request} of key {key}"));
        self.running.insert(client, Running { id, required_operation, key, request });
        let operation = Operation::new(&world.shape, key, request, OTHER_WRITERS * (client + 1) + self.begun);
        let (transport, ended) = (Rc::clone(&self.clients[client as usize]), Rc::clone(&self.ended));
        // At a table's limit each admitted write first waits for its tokens, longer than a restless client would.
        let is_throttled = matches!(world.shape.throttle, Throttle::Table(_));
        // So does a commit across regions, and the retry cannot get the response if its item is too large to be kept.
        let loses_responses = world.shape.round_trips_ms.is_some() && world.shape.padding_bytes > 0;
        let must_wait = required_operation.is_some() && (is_throttled || loses_responses);
        let is_restless = self.workload.eager_retry && !must_wait;
        self.env.runtime.spawn(async move {
            let outcome = operation.run(&transport, is_restless).await;
            ended.borrow_mut().push((client, outcome));
        });
    }

    /// The next operation of the workload.
    fn draw<C: Core>(&self, world: &mut World<C>) -> Option<(usize, Request)> {
        if self.stopped || self.begun >= self.workload.operations * 3 / 2 {
            return None;
        }
        let random = &mut world.random;
        let keys = self.last_seen.len() as u64;
        let keys = if random.once_in(self.workload.hot_once_in) { 2 } else { keys };
        let key = usize::try_from(random.below(keys)).expect("there are few keys");
        let value = self.fresh_value();
        let Workload { reads, conditional, increments, .. } = self.workload;
        let request = match random.below(16) {
            drawn if drawn < reads && random.once_in(4) => {
                Request::Get { consistency: Consistency::Eventual }
            }
            drawn if drawn < reads => Request::Get { consistency: Consistency::Strong },
            drawn if drawn < reads + conditional => Request::PutIf { expected: self.last_seen[key], value },
            drawn if drawn < reads + conditional + increments => Request::Increment { by: 1 },
            drawn if drawn >= 16 - self.workload.deletes => Request::Delete,
            _ => Request::Put { value },
        };
        Some((key, request))
    }

    fn end<C: Core>(&mut self, world: &mut World<C>, client: u64, outcome: Outcome) {
        let running = self.running.remove(&client).expect("an operation ends once");
        world.trace(|| format!("client {client} ends {}: {outcome}", running.request));
        let recorded = self.history.respond(world.now_ns(), running.id, outcome);
        recorded.expect("an operation ends once, as its answer was made for it");
        world.seen.note(match outcome {
            Outcome::Ok { .. } => "operation done",
            Outcome::ConditionFailed { .. } => "operation whose condition failed",
            Outcome::Failed => "operation refused",
            Outcome::Unknown => "operation of unknown outcome",
        });
        if let Some(image) = shown(running.request, outcome) {
            self.last_seen[running.key] = image;
        }
        self.required_operations
            .extend(running.required_operation.filter(|_| !matches!(outcome, Outcome::Ok { .. })));
        let most_ns = if self.stopped { IDLE_NS_MAX } else { self.workload.think_ns_max };
        let think_ns = world.random.below(most_ns);
        world.after(think_ns, Occurrence::Client(ClientEvent::Next(client)));
    }
}

/// What the client now knows about the key.
fn shown(request: Request, outcome: Outcome) -> Option<Image> {
    match (request, outcome) {
        (Request::Put { value } | Request::PutIf { value, .. }, Outcome::Ok { .. }) => {
            Some(Image::Value(value))
        }
        (Request::Delete, Outcome::Ok { .. }) => Some(Image::Absent),
        (_, Outcome::Ok { returned: image } | Outcome::ConditionFailed { found: image }) => image,
        (_, Outcome::Failed | Outcome::Unknown) => None,
    }
}
