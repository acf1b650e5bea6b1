//! Scenes in which clones of one client's machine write at the same time.

use super::Scene;
use crate::client::operation::Operation;
use crate::client::transactions::{Fault, options, run_with_fault};
use crate::client::transport::SimTransport;
use crate::cluster::{CLIENTS_TABLE, Command, REPLICAS};
use crate::names::table_name;
use crate::scripted::{KEYS, shape};
use evenkeel_caller::{Caller, Change, Transact, TransactKind, TransactOutcome};
use evenkeel_history::{Consistency, Image, Outcome, Request};
use evenkeel_host::{Mutant, Runtime};
use evenkeel_wire::message::Attempt;
use std::rc::Rc;
use std::time::Duration;

const CLONES: usize = 4;
const INCREMENT: i64 = 100;

/// How a client increments two items in different partitions.
#[derive(Clone, Copy, Debug)]
pub enum Method {
    /// With two updates at once.
    Updates,
    /// With a batch of puts.
    Batch,
    Transaction,
}

/// Restores clones of a client that has written before, and has each increment its own items. Returns the keys that were
/// not incremented exactly once.
///
/// # Panics
/// If a write fails.
pub fn wrong_keys(method: Method, seed: u64, mutants: &'static [Mutant]) -> Vec<usize> {
    let mut scene = Scene::without_clients(shape(REPLICAS), seed, mutants);
    scene.env.runtime.set_mutants(mutants);
    if let Method::Transaction = method {
        scene.cluster.world.order(Command::MakeLedger);
        scene.cluster.pass(Duration::from_secs(15));
    }
    // The session of client 0 has filled the table.
    scene.new_client();
    let original = scene.new_client();
    scene.env.runtime.advance_to(scene.cluster.world.now_ns());
    scene.env.runtime.spawn(increment(original.clone(), method, CLONES));
    scene.run(2);
    for number in 0..CLONES {
        let clone = original.restore(scene.clients.len() as u64);
        scene.clients.push(clone.clone());
        scene.env.runtime.spawn(increment(clone, method, number));
    }
    scene.run(5);
    let get = Request::Get { consistency: Consistency::Strong };
    let is_wrong = |key: &usize| {
        scene.perform(0, *key, get) != Outcome::Ok { returned: Some(Image::Value(incremented(*key))) }
    };
    (0..=CLONES).flat_map(keys_of).filter(is_wrong).collect()
}

fn keys_of(client: usize) -> [usize; 2] {
    [client, KEYS + client]
}

/// Each key starts with its number as its value.
fn incremented(key: usize) -> i64 {
    key as i64 + INCREMENT
}

async fn increment(client: Rc<SimTransport>, method: Method, number: usize) {
    let opened = client.open_table(&table_name(CLIENTS_TABLE), b"", options(&client).deadline).await;
    let (table, _) = opened.expect("the table exists");
    let operations = keys_of(number).map(|key| {
        let request = match method {
            Method::Batch => Request::Put { value: incremented(key) },
            Method::Updates | Method::Transaction => Request::Increment { by: INCREMENT },
        };
        Operation::new(&client.env.shape, key, request, 0)
    });
    let writes = operations.iter().map(|operation| operation.as_write(&table, Attempt::Unnamed));
    if let Method::Transaction = method {
        let actions = Vec::from_iter(writes.map(|write| {
            let Change::Update { program, key_item } = write.change else { unreachable!("it increments") };
            Transact {
                table: table.clone(),
                key: write.key.to_vec(),
                kind: TransactKind::Update { program: program.to_vec(), key_item: key_item.to_vec() },
                condition: None,
                return_old_on_failure: false,
            }
        }));
        let outcome = run_with_fault(&client, &actions, None, Fault::None).await;
        assert!(matches!(outcome, Ok(TransactOutcome::Done { .. })), "{outcome:?}");
    } else {
        let results = Caller(&*client).write_all(writes.collect(), options(&client)).await;
        assert!(results.iter().all(Result::is_ok), "{results:?}");
    }
}
