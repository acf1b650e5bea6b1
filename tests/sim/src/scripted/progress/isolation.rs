//! Scenes with one lasting client in a region of a stretched cluster.

use super::Scene;
use crate::client::operation::Operation;
use crate::client::transport::{SimTransport, target};
use crate::cluster::{CoreAddr, REPLICAS, Shape};
use evenkeel_caller::{Caller, Target, Transport};
use evenkeel_history::{Outcome, Request};
use evenkeel_host::{Mutant, Runtime};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// A stretched cluster, and a client that detects isolation and does not hedge.
pub struct RegionScene {
    pub scene: Scene,
    client: Rc<SimTransport>,
}

/// How an operation went.
#[derive(Clone, Copy, Debug)]
pub struct Observation {
    pub outcome: Outcome,
    pub latency: Duration,
    /// Its attempts after the first, including redirects.
    pub retries: u64,
}

impl RegionScene {
    /// The region is also the seed.
    pub fn new(region: usize, mutants: &'static [Mutant]) -> RegionScene {
        let shape = Shape { round_trips_ms: Some([40; REPLICAS]), ..super::large_shape() };
        let mut scene = Scene::without_clients(shape, region as u64, mutants);
        scene.env.runtime.set_mutants(mutants);
        let client = std::iter::repeat_with(|| scene.new_client())
            .find(|client| client.id % 3 == region as u64 && client.id % 2 == 1)
            .expect("ids rise by one");
        let detector = client.clone();
        scene.env.runtime.spawn(async move {
            let shard =
                |node: usize| Target { zone: node.to_string().into(), ..target(CoreAddr { node, core: 0 }) };
            let targets: Vec<Target> = (0..REPLICAS).map(shard).collect();
            loop {
                Caller(&*detector).detect_isolation(&targets).await;
            }
        });
        scene.run(1);
        RegionScene { scene, client }
    }

    /// Whether the client takes itself for isolated.
    pub fn is_isolated(&self) -> bool {
        self.client.state().isolation.is_isolated()
    }

    /// Restores the connections that the client has given up on.
    pub fn reconnect(&self) {
        self.client.suspected.borrow_mut().clear();
    }

    /// Runs one operation.
    pub fn perform(&mut self, key: usize, request: Request) -> Observation {
        let operation = Operation::new(&self.client.env.shape, key, request, 0);
        self.scene.observe(&self.client, operation)
    }
}

impl Scene {
    /// Runs one operation on a client.
    pub(super) fn observe(&mut self, client: &Rc<SimTransport>, operation: Operation) -> Observation {
        let (client, observation) = (client.clone(), Rc::new(Cell::new(None)));
        let result = observation.clone();
        self.env.runtime.spawn(async move {
            let retries = || client.state().counters.snapshot().retries;
            let (began, before) = (client.now(), retries());
            let outcome = operation.run(&client, false).await;
            result.set(Some(Observation {
                outcome,
                latency: client.now() - began,
                retries: retries() - before,
            }));
        });
        loop {
            self.step();
            if let Some(observation) = observation.get() {
                return observation;
            }
        }
    }
}
