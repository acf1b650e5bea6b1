//! Scenes that measure the writes of one client on real nodes.

use super::Scene;
use crate::client::operation::Operation;
use crate::client::transactions::{Fault, options, run_with_fault};
use crate::client::transport::{Faults, SimTransport};
use crate::cluster::{CLIENTS_TABLE, Command, Core, REPLICAS, Shape};
use crate::names::table_name;
use crate::scripted::{KEYS, shape};
use evenkeel_caller::{
    Caller, Transact, TransactCall, TransactKind, TransactName, TransactOutcome, Transport,
};
use evenkeel_history::{Consistency, Image, Outcome, Request};
use evenkeel_host::Runtime;
use evenkeel_wire::message::{Attempt, WriteOptions};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The round trip between nodes, which each durable round needs. It is far above all other delays.
const ROUND_TRIP_MS: u64 = 40;

/// How a client writes items.
#[derive(Clone, Copy, Debug)]
pub enum Method {
    /// One such request per key, in turn.
    Single(Request),
    Batch,
    /// With a request token.
    Transaction,
}

/// An idle cluster with a ledger and distant nodes, and one client.
pub struct WriteScene {
    scene: Scene,
    client: Rc<SimTransport>,
    /// The value of the last write, which is also its token.
    value: i64,
}

impl WriteScene {
    /// The keys of each of the three partitions.
    pub const KEYS: usize = KEYS;

    /// With `has_faults`, the client loses connections, and its requests are misrouted and replayed.
    pub fn new(seed: u64, has_faults: bool) -> WriteScene {
        let shape = Shape { round_trips_ms: Some([ROUND_TRIP_MS; REPLICAS]), ..shape(REPLICAS) };
        let mut scene = Scene::without_clients(shape, seed, &[]);
        scene.cluster.world.order(Command::MakeLedger);
        scene.cluster.pass(Duration::from_secs(15));
        // The session of client 0 has filled the table.
        scene.new_client();
        let once_in = if has_faults { 4 } else { 0 };
        let faults = Faults {
            silence: Duration::from_secs(1),
            reset_once_in: once_in,
            misroute_once_in: once_in,
            replay_once_in: once_in,
            ..Faults::default()
        };
        let client = SimTransport::new(1, &scene.env, faults);
        // The client must act as in one region.
        client.state().is_stretched.store(false, Ordering::Relaxed);
        scene.clients.push(client.clone());
        WriteScene { scene, client, value: 1000 }
    }

    /// Writes these keys, with a new value unless the method has one. Returns how long that takes, and the entries that all partitions log for it.
    ///
    /// # Panics
    /// If a write fails.
    pub fn put(&mut self, method: Method, keys: &[usize]) -> (Duration, u64) {
        self.value += 1;
        let (began_ns, entries) = (self.scene.cluster.world.now_ns(), self.entries());
        let running = Rc::new(());
        let writing = put(self.client.clone(), method, keys.to_vec(), self.value);
        let guard = running.clone();
        self.scene.env.runtime.advance_to(began_ns);
        self.scene.env.runtime.spawn(async move {
            writing.await;
            drop(guard);
        });
        self.scene.env.runtime.run_ready();
        for (client, to, request) in self.scene.env.outgoing.take() {
            self.scene.cluster.world.call(client, to, request);
        }
        while Rc::strong_count(&running) > 1 {
            self.scene.step();
        }
        let took = Duration::from_nanos(self.scene.cluster.world.now_ns() - began_ns);
        self.scene.run(3);
        (took, self.entries() - entries)
    }

    /// The entries of all partitions so far, without consistency points.
    fn entries(&self) -> u64 {
        let mut on_all_replicas = 0;
        for (_, core) in self.scene.cluster.world.cores() {
            let counts = core.shard().expect("no node fails").checkpoints();
            on_all_replicas += core.replicas().iter().map(|replica| replica.applied).sum::<u64>();
            on_all_replicas -= counts.consistency_points + counts.consistency_points_skipped;
        }
        on_all_replicas / REPLICAS as u64
    }

    /// Whether a key has the value of the last write.
    pub fn has_last_value(&mut self, key: usize) -> bool {
        let get = Request::Get { consistency: Consistency::Strong };
        let returned = Some(Image::Value(self.value));
        self.scene.perform(0, key, get) == Outcome::Ok { returned }
    }
}

async fn put(client: Rc<SimTransport>, method: Method, keys: Vec<usize>, value: i64) {
    let opened = client.open_table(&table_name(CLIENTS_TABLE), b"", options(&client).deadline).await;
    let (table, _) = opened.expect("the table exists");
    let request = if let Method::Single(request) = method { request } else { Request::Put { value } };
    let puts = Vec::from_iter(keys.iter().map(|key| Operation::new(&client.env.shape, *key, request, 0)));
    match method {
        Method::Single(_) => {
            for operation in &puts {
                let result = Caller(&*client)
                    .write(operation.as_write(&table, Attempt::Unnamed), options(&client))
                    .await;
                assert!(result.is_ok(), "{result:?}");
            }
        }
        Method::Batch => {
            let mut writes = Vec::from_iter(puts.iter().map(|put| put.as_write(&table, Attempt::Unnamed)));
            writes.iter_mut().for_each(|write| write.options = WriteOptions::default());
            let results = Caller(&*client).write_all(writes, options(&client)).await;
            assert!(results.len() == keys.len() && results.iter().all(Result::is_ok), "{results:?}");
        }
        Method::Transaction => {
            let action = |Operation { key, item, .. }| Transact {
                table: table.clone(),
                key,
                kind: TransactKind::Put(item),
                condition: None,
                return_old_on_failure: false,
            };
            let actions = Vec::from_iter(puts.into_iter().map(action));
            let call = (TransactName::new(value.unsigned_abs().into(), &actions), TransactCall::default());
            let outcome = run_with_fault(&client, &actions, Some(call), Fault::None).await;
            assert!(matches!(outcome, Ok(TransactOutcome::Done { .. })), "{outcome:?}");
        }
    }
}
