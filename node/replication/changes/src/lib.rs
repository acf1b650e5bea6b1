//! Background workers for locally led partitions: global index propagation, backfill, TTL and recovery of abandoned
//! transactions.
//!
//! - [`run_workers`] runs the workers of each partition that needs them, while it is led here.
//! - [`handlers`] and [`transactions`] handle requests from other cores.
//! - [`routes`] sends requests to partitions of other tables.
//!
//! Only the clock monitor is periodic: other tasks wait for changes or for a known deadline.
//!
//! Remote calls go through the [`Transport`] trait. This crate knows nothing of sockets, glommio or serialization.

mod backfill;
mod cadence;
mod feed_trim;
mod full_indexes;
pub mod handlers;
mod index_lag;
mod index_propagation;
pub mod ledger;
pub mod mutants;
mod progress;
mod rate_limit;
mod remnant;
pub mod routes;
mod shared;
mod stream_shards;
mod supervisor;
pub mod transactions;
mod transport;
mod ttl;
mod ttl_backfill;

use evenkeel_host::join::unless;
use evenkeel_host::{Disk, Runtime};
use evenkeel_partition::{Activity, Partition, Shard};
use routes::Routes;
use shared::Shared;
pub use shared::{Counts, RateLimits};
use std::cell::RefCell;
use std::collections::HashSet;
use std::rc::Rc;
use supervisor::supervise;
pub use transport::{Owner, Reply, TableRef, Transport, WorkerReply, WorkerRequest};

/// Runs the workers of all locally led partitions that need them, for as long as it is polled. `on_global` is
/// called at least once per tenure with each partition of a global table.
pub async fn run_workers<D: Disk, R: Runtime, W: Transport>(
    shard: Rc<Shard<D, R>>,
    client: Rc<W>,
    runtime: R,
    limits: Rc<RateLimits>,
    counts: Rc<Counts>,
    on_global: impl Fn(&Rc<Partition<D, R>>) + Clone + 'static,
) {
    let shared = Shared::new(Routes::new(client), runtime.clone(), limits, counts);
    let shared = Rc::new(shared);
    let in_flight = Rc::new(RefCell::new(HashSet::new()));
    let mut clock = std::pin::pin!(async {
        shard.monitor_clock(async |peer| shared.routes.clock(peer).await).await;
        std::future::pending().await
    });
    loop {
        runtime.yield_if_due().await;
        let Some(partition) = unless(&mut clock, shard.next_work_item()).await else { return };
        let Some(tenure) = partition.tenure() else { continue };
        let version = partition.table().map_or(0, |task| task.table.version);
        // A partition may be queued twice, and its replica may have been replaced by another member.
        let errand = (Rc::as_ptr(&partition), tenure, version);
        if !in_flight.borrow_mut().insert(errand) {
            continue;
        }
        let shared = Rc::clone(&shared);
        let in_flight = Rc::clone(&in_flight);
        let on_global = on_global.clone();
        runtime.spawn(evenkeel_partition::attributed(partition.row().id, Activity::Workers, async move {
            let announce = async {
                progress::until(|| partition.global().state().is_some()).await;
                on_global(&partition);
                std::future::pending().await
            };
            unless(announce, supervise(&partition, tenure, version, &shared)).await;
            let was_running = in_flight.borrow_mut().remove(&errand);
            assert!(was_running, "one worker runs per tenure and table version");
        }));
    }
}
