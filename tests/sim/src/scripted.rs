//! A scripted three-node cluster with an archive and no random faults.

pub mod maintenance;
pub mod orphans;
pub mod pauses;
pub mod progress;

use crate::archives::{Archive, wanted};
use crate::client::operation::Operation;
use crate::client::{ClientEvent, image};
use crate::cluster::{CLIENTS_TABLE, Command, Core, CoreAddr, REPLICAS, RESTORED_TABLE, ReplicaState, Shape};
use crate::machine::Crash;
use crate::names::partition_id;
use crate::network::End;
use crate::operator::{OPERATOR_EVERY_NS, Operator};
use crate::replicas::Replicas;
use crate::routes::Part;
use crate::swarm::Swarm;
use crate::world::{Occurrence, World};
use evenkeel_archive::{RebuildLimit, RebuildRequest};
use evenkeel_history::{Consistency, Image, Request};
use evenkeel_host::memory::{Random, StoreFaults};
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::system_rows::is_item;
use evenkeel_model::{Generation, Slot};
use evenkeel_storage::{KeyAndImage, item_hash};
use evenkeel_wire::message::{Attempt, Delete, Get, GetResponse, Put, WriteOptions, WriteToken};
use evenkeel_wire::{Frame, Kind, decode, encode, frame};
use std::time::Duration;

/// Keys of each of the first partitions. Keys are numbered through all of them.
pub const KEYS: usize = 6;

/// Timeout for a condition.
const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_PERIOD: Duration = Duration::from_millis(10);
/// How long a client waits for a response before it asks again.
const ANSWERED_WITHIN: Duration = Duration::from_millis(50);
/// Pause between orders that are repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Maximum attempts per request.
const ATTEMPTS_MAX: u32 = 2_000;

/// The cluster, and its only client.
pub struct ScriptedCluster {
    world: World<Replicas>,
    operator: Operator,
    archive: Archive,
    sequence: u64,
    answer: Option<Frame>,
}

fn shape(nodes: usize) -> Shape {
    Shape {
        nodes,
        cores: 1,
        partitions: nodes,
        keys: KEYS,
        segments: (64 * 1024, 128),
        cache_bytes: 64 * 1024,
        padding_bytes: 0,
        items: None,
        is_encrypted: false,
        hides_pauses: false,
        round_trips_ms: None,
        link_bytes_per_second: None,
        region: None,
        throttle: crate::cluster::Throttle::None,
    }
}

impl ScriptedCluster {
    /// A cluster with these mutants, and a table with one partition per node.
    pub fn new(mutants: &'static [Mutant]) -> ScriptedCluster {
        ScriptedCluster::with_nodes(REPLICAS, true, mutants)
    }

    fn with_nodes(nodes: usize, archives: bool, mutants: &'static [Mutant]) -> ScriptedCluster {
        ScriptedCluster::with_shape(shape(nodes), 1, archives, mutants)
    }

    fn with_shape(shape: Shape, seed: u64, archives: bool, mutants: &'static [Mutant]) -> ScriptedCluster {
        ScriptedCluster::with_archive(shape, seed, archives.then(|| Archive::new(1, mutants)), mutants)
    }

    fn with_archive(
        shape: Shape,
        seed: u64,
        kept: Option<Archive>,
        mutants: &'static [Mutant],
    ) -> ScriptedCluster {
        let archive = kept.clone().unwrap_or_else(|| Archive::new(1, mutants));
        ScriptedCluster::of(World::new(shape, kept, Swarm::calm(), Random(seed), mutants, false), archive)
    }

    fn of(mut world: World<Replicas>, archive: Archive) -> ScriptedCluster {
        world.after(OPERATOR_EVERY_NS, Occurrence::Operator);
        let (sequence, answer) = Default::default();
        let mut scene = ScriptedCluster { world, operator: Operator::new(0), archive, sequence, answer };
        scene.until("that clients have a table", |scene| scene.operator.has_clients_table());
        scene
    }

    pub fn archive(&self) -> &Archive {
        &self.archive
    }

    /// Takes the object store away, or brings it back.
    pub fn set_down(&self, is_away: bool) {
        self.archive.store().set_faults(StoreFaults { is_away, ..StoreFaults::default() });
    }

    /// Lets time pass.
    pub fn pass(&mut self, duration: Duration) {
        let end_ns = self.world.now_ns() + duration.as_nanos() as u64;
        while self.world.now_ns() < end_ns {
            match self.world.step().expect("the operator looks again and again") {
                Occurrence::Operator => {
                    self.operator.poll(&mut self.world);
                    self.world.after(OPERATOR_EVERY_NS, Occurrence::Operator);
                }
                Occurrence::Client(ClientEvent::Reply(0, reply)) => self.answer = Some(reply),
                _ => {}
            }
        }
    }

    /// Whether something comes true within some time.
    pub fn reaches(&mut self, within: Duration, holds: impl Fn(&ScriptedCluster) -> bool) -> bool {
        let end_ns = self.world.now_ns() + within.as_nanos() as u64;
        while !holds(self) {
            if self.world.now_ns() > end_ns {
                return false;
            }
            self.pass(POLL_PERIOD);
        }
        true
    }

    /// Lets time pass until something holds.
    ///
    /// # Panics
    /// If that takes too long.
    #[track_caller]
    pub fn until(&mut self, what: &str, holds: impl Fn(&ScriptedCluster) -> bool) {
        assert!(self.reaches(TIMEOUT, holds), "{what} does not come true");
    }

    /// The wall clock of the first node, in nanoseconds since the Unix epoch.
    pub fn wall_ns(&mut self) -> u64 {
        self.world.slot_mut(CoreAddr { node: 0, core: 0 }).runtime.wall_ns()
    }

    /// The partition that owns a key.
    ///
    /// # Panics
    /// If the clients' table is gone.
    pub fn partition(&self, key: usize) -> (usize, Part) {
        let (catalogue, key) = (self.operator.catalogue(), self.world.shape.encoded(key));
        let table = catalogue.tables[&CLIENTS_TABLE].id;
        let owns = |part: &Part| part.table == table && part.owns(&key);
        // A parent may be listed with its children, whose ids are greater.
        let mut owners = catalogue.partitions.iter().filter(|(_, listed)| owns(&listed.part));
        let (partition, listed) = owners.next_back().expect("every key has an owner");
        (*partition, listed.part.clone())
    }

    /// The replicas of a key's partition, leader first.
    pub fn copies(&self, key: usize) -> Vec<(CoreAddr, ReplicaState)> {
        self.replicas_of(self.partition(key).0)
    }

    fn replicas_of(&self, partition: usize) -> Vec<(CoreAddr, ReplicaState)> {
        let of_core =
            |(place, core): (CoreAddr, &Replicas)| core.replicas().into_iter().map(move |copy| (place, copy));
        let mut copies: Vec<_> = self.world.cores().flat_map(of_core).collect();
        copies.retain(|(_, copy)| copy.partition == partition);
        copies.sort_by_key(|(_, copy)| !copy.serves);
        copies
    }

    /// The node that leads the partition which owns a key.
    pub fn leader(&self, key: usize) -> Option<CoreAddr> {
        self.copies(key).first().filter(|(_, copy)| copy.serves).map(|(place, _)| *place)
    }

    /// Whether three replicas are in sync and equal.
    pub fn is_synced(&self, key: usize) -> bool {
        let copies = self.copies(key);
        let is_same = |(_, copy): &(CoreAddr, ReplicaState)| {
            copy.content.is_some_and(|(slot, _)| slot == copy.applied)
                && (copy.applied, copy.content) == (copies[0].1.applied, copies[0].1.content)
                && !copy.damaged
        };
        copies.len() == REPLICAS && copies.iter().all(is_same)
    }

    /// Sends a request to a node, and does not wait for the response.
    pub fn submit(&mut self, to: CoreAddr, key: usize, request: Request) {
        self.sequence += 1;
        self.send(to, 1, key, request);
    }

    fn send(&mut self, to: CoreAddr, attempt: u32, key: usize, request: Request) {
        let ((partition, part), sequence) = (self.partition(key), self.sequence);
        let (partition, generation) = (partition_id(partition), Generation(part.generation));
        let token = WriteToken { session: 1, sequence, lowest: sequence };
        let attempt = if attempt == 1 { Attempt::First(token) } else { Attempt::Again(token) };
        let Operation { key, item, .. } = &Operation::new(&self.world.shape, key, request, 0);
        let (options, timeout_us) =
            (WriteOptions { attempt, ..WriteOptions::default() }, ANSWERED_WITHIN.as_micros() as u64);
        let request = match request {
            Request::Get { .. } => {
                encode(&Get { partition, generation, consistent: true, key }, sequence, timeout_us)
            }
            Request::Put { .. } => {
                encode(&Put { partition, generation, options, key, item }, sequence, timeout_us)
            }
            Request::Delete => encode(&Delete { partition, generation, options, key }, sequence, timeout_us),
            _ => panic!("scenes only get, put and delete"),
        };
        self.world.call(0, to, frame::open(request).expect("it was just encoded"));
    }

    /// Retries a request until the leader responds.
    fn ask(&mut self, key: usize, request: Request, expected: Kind) -> Frame {
        self.sequence += 1;
        for attempt in 1..=ATTEMPTS_MAX {
            if let Some(leader) = self.leader(key) {
                self.send(leader, attempt, key, request);
            }
            self.pass(ANSWERED_WITHIN);
            if let Some(reply) = self.answer.take()
                && (reply.header.request_id, reply.header.kind) == (self.sequence, expected as u16)
            {
                return reply;
            }
        }
        panic!("{request} of key {key} is not answered");
    }

    pub fn write(&mut self, key: usize, value: i64) {
        self.ask(key, Request::Put { value }, Kind::Written);
    }

    /// Writes each key's number plus `more`.
    pub fn write_all(&mut self, more: i64) {
        for (key, value) in (0..self.world.shape.key_count()).zip(more..) {
            self.write(key, value);
        }
    }

    /// Reads a value.
    ///
    /// # Panics
    /// If there is none.
    pub fn read(&mut self, key: usize) -> i64 {
        let reply = self.ask(key, Request::Get { consistency: Consistency::Strong }, Kind::GetResponse);
        match image(decode::<GetResponse>(&reply).expect("replies are valid").item.as_deref()) {
            Image::Value(value) => value,
            other => panic!("key {key}: {other:?}"),
        }
    }

    /// Splits a partition at a key that it owns.
    pub fn split(&mut self, key: usize) {
        let (whole, part) = self.partition(key);
        while self.partition(key).0 == whole {
            self.world.order(Command::Split { partition: whole, generation: part.generation, key });
            self.pass(Duration::from_millis(200));
        }
        self.until("that halves are there", |scene| scene.operator.settled().is_some());
    }

    /// Transfers the leadership of a key's partition.
    pub fn hand_over(&mut self, key: usize) {
        let ((partition, _), before) = (self.partition(key), self.leader(key));
        while self.leader(key).is_none_or(|now| Some(now) == before) {
            if self.leader(key).is_some() {
                self.world.order(Command::Transfer { partition });
            }
            self.pass(Duration::from_secs(1));
        }
    }

    /// Restores the clients' table into a new one.
    pub fn restore(&mut self) {
        let time_ns = self.wall_ns();
        while self.archive.cut().is_none() {
            self.world.order(Command::CutTable { time_ns });
            self.pass(RETRY_PAUSE);
        }
        while !self.operator.catalogue().tables.contains_key(&RESTORED_TABLE) {
            self.world.order(Command::RestoreTable);
            self.pass(RETRY_PAUSE);
        }
    }

    /// Whether that table can be used and holds the same as the clients' table.
    pub fn is_restored(&self) -> bool {
        let table = self.operator.catalogue().tables.get(&RESTORED_TABLE);
        let items = table.filter(|table| table.is_ready).and_then(|_| self.items(RESTORED_TABLE));
        items.is_some() && items == self.items(CLIENTS_TABLE)
    }

    /// The minimum number of equal replicas among its partitions.
    pub fn restored_replicas(&self) -> usize {
        let same = |partition| {
            let copies = self.replicas_of(partition);
            let is_same = |copy: &ReplicaState| copy.content.is_some() && copy.content == copies[0].1.content;
            copies.iter().filter(|(_, copy)| is_same(copy)).count()
        };
        self.partitions_of(RESTORED_TABLE).into_iter().map(same).min().unwrap_or(0)
    }

    fn partitions_of(&self, table: u32) -> Vec<usize> {
        let catalogue = self.operator.catalogue();
        let Some(table) = catalogue.tables.get(&table) else { return Vec::new() };
        let own = catalogue.partitions.iter().filter(|(_, listed)| listed.part.table == table.id);
        own.map(|(partition, _)| *partition).collect()
    }

    /// The items of a table; `None` if some of them cannot be read at the moment.
    fn items(&self, table: u32) -> Option<Vec<KeyAndImage>> {
        let mut items = Vec::new();
        for partition in self.partitions_of(table) {
            let held = self.world.cores().find_map(|(_, core)| core.rows(partition, None))?;
            items.extend(held.rows.iter().filter(|(key, _)| is_item(key)).cloned());
        }
        items.sort();
        Some(items)
    }

    /// Crashes a node for this long.
    pub fn crash(&mut self, node: usize, away: Duration) {
        self.world.crash(node, Crash::Kill, away.as_nanos() as u64);
    }

    /// Cuts a node off from all others, but not from clients.
    pub fn cut_off(&mut self, node: usize) {
        for other in (0..REPLICAS).filter(|other| *other != node) {
            self.world.network.cut(End::Node(node), End::Node(other));
            self.world.network.cut(End::Node(other), End::Node(node));
        }
    }

    /// Heals all links.
    pub fn join(&mut self) {
        self.world.network.heal();
    }

    /// Silently changes an item in one replica.
    ///
    /// # Panics
    /// If the node is down.
    pub fn tamper(&mut self, at: CoreAddr, key: usize) {
        let ((partition, _), encoded) = (self.partition(key), self.world.shape.encoded(key));
        self.world.core(at).expect("the node is up").tamper(partition, encoded);
        self.pass(Duration::from_secs(1));
    }

    /// The members of a partition found to diverge.
    pub fn divergent(&self, key: usize) -> Vec<u32> {
        let (partition, _) = self.partition(key);
        self.world.cores().flat_map(|(_, core)| core.divergent(partition)).collect()
    }

    /// The number of divergent replicas repaired on a node.
    pub fn repaired(&self, at: CoreAddr) -> u64 {
        self.world.core(at).map_or(0, Replicas::repaired)
    }

    /// What the partition that owns a key held.
    pub fn wanted(&self, key: usize, until: RebuildLimit) -> RebuildRequest {
        let (partition, part) = self.partition(key);
        wanted(partition, &part, until)
    }

    /// Whether the archive alone gives what the leader of a partition holds.
    pub fn is_archived(&self, key: usize) -> bool {
        let (partition, _) = self.partition(key);
        let held = self.world.cores().find_map(|(_, core)| core.rows(partition, None));
        held.is_some_and(|held| {
            let hashes = held.rows.iter().map(|(key, image)| item_hash(key, image));
            let rebuilt = self.archive.rebuild(&self.wanted(key, RebuildLimit::Slot(Slot(held.applied))));
            rebuilt.is_ok_and(|(rebuilt, _)| rebuilt.hash == hashes.fold(0, u128::wrapping_add))
        })
    }

    /// Waits until all partitions are in the archive as they are.
    #[track_caller]
    pub fn until_archived(&mut self) {
        for key in 0..self.world.shape.key_count() {
            self.until("that all is archived", |scene| scene.is_archived(key));
        }
    }
}
