//! Scenes in which the links between regions are the bottleneck.

use super::Scene;
use crate::client::operation::Operation;
use crate::client::transport::{Faults, SimTransport};
use crate::cluster::{CLIENTS_TABLE, Command, REPLICAS, Shape};
use crate::links::{ENTRY_RESENT, ENTRY_SENT};
use crate::names::table_name;
use crate::scripted::{KEYS, shape};
use evenkeel_caller::{Caller, Error, Options, Transport};
use evenkeel_history::Request;
use evenkeel_host::{Mutant, Runtime};
use evenkeel_wire::message::Attempt;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// The size of a bulk writer's items, which just fit the simulator's WAL frames.
pub const ITEM_BYTES: usize = 20_000;
const QUIET_TABLE: u32 = CLIENTS_TABLE + 1;
/// A router's default.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The outcomes of one table's puts.
#[derive(Debug, Default)]
pub struct Puts {
    /// Of those that succeeded.
    pub latencies: Vec<Duration>,
    /// Failures that have written nothing.
    pub rejected: usize,
    /// Failures that may have been applied.
    pub unknown: usize,
}

/// What happened in a period.
#[derive(Debug)]
pub struct Traffic {
    /// The bulk writers' puts.
    pub bulk: Puts,
    /// The quiet table's puts.
    pub quiet: Puts,
    /// The share of large entries that their link had already been given.
    pub duplicate_percent: u64,
}

/// Three regions that are 40 ms apart, and a quiet table with one writer.
pub struct NarrowScene {
    pub scene: Scene,
    bulk: Rc<RefCell<Puts>>,
    quiet: Rc<RefCell<Puts>>,
}

impl NarrowScene {
    /// A link has the bandwidth of its slower node.
    pub fn new(bytes_per_second: [usize; REPLICAS], seed: u64, mutants: &'static [Mutant]) -> NarrowScene {
        let (round_trips_ms, link_bytes_per_second) = (Some([40; REPLICAS]), Some(bytes_per_second));
        let shape = Shape { round_trips_ms, link_bytes_per_second, ..shape(REPLICAS) };
        let mut scene = Scene::without_clients(shape, seed, mutants);
        scene.cluster.world.order(Command::MakeTable { table: QUIET_TABLE });
        scene.run(4);
        // The session of client 0 has filled the table.
        scene.new_client();
        let mut narrow = NarrowScene { scene, bulk: Rc::default(), quiet: Rc::default() };
        narrow.add_writer(QUIET_TABLE, 0);
        narrow
    }

    /// Adds writers in a closed loop to each partition that one of these nodes leads.
    pub fn add_bulk_writers(&mut self, leaders: &[usize], count: usize) {
        for key in (0..REPLICAS).map(|partition| partition * KEYS) {
            if self.scene.leader(key).is_some_and(|node| leaders.contains(&node)) {
                (0..count).for_each(|_| self.add_writer(CLIENTS_TABLE, key));
            }
        }
    }

    /// Lets this many seconds pass.
    pub fn run(&mut self, seconds: u64) -> Traffic {
        let before = self.scene.env.seen.counts();
        self.scene.run(seconds);
        let after = self.scene.env.seen.counts();
        let [sent, resent] = [ENTRY_SENT, ENTRY_RESENT].map(|event| after.of(event) - before.of(event));
        let duplicate_percent = 100 * resent / (sent + resent).max(1);
        Traffic { bulk: self.bulk.take(), quiet: self.quiet.take(), duplicate_percent }
    }

    fn add_writer(&mut self, table: u32, key: usize) {
        let (puts, padding_bytes, pause_ms_max) = match table {
            QUIET_TABLE => (self.quiet.clone(), 0, 200),
            _ => (self.bulk.clone(), ITEM_BYTES, 1),
        };
        let Scene { env, clients, .. } = &mut self.scene;
        let client =
            SimTransport::new(clients.len() as u64, env, Faults { silence: TIMEOUT, ..Faults::default() });
        clients.push(client.clone());
        let shape = Shape { padding_bytes, ..Shape::clone(&env.shape) };
        let put = Operation::new(&shape, key, Request::Put { value: 1 }, 0);
        env.runtime.spawn(async move {
            let opened = client.open_table(&table_name(table), &put.key, client.now() + TIMEOUT).await;
            let ((row, _), runtime) = (opened.expect("the table exists"), &client.env.runtime);
            loop {
                let (began, mut write) = (client.now(), put.as_write(&row, Attempt::Unnamed));
                write.options.return_old = false.into();
                match Caller(&*client).write(write, Options::until(began + TIMEOUT)).await {
                    Ok(_) => puts.borrow_mut().latencies.push(client.now() - began),
                    Err(Error::OutcomeUnknown { .. }) => puts.borrow_mut().unknown += 1,
                    Err(_) => puts.borrow_mut().rejected += 1,
                }
                runtime.sleep(Duration::from_millis(1 + runtime.random() % pause_ms_max)).await;
            }
        });
    }
}
