//! How nodes without configured ids find each other: an empty node ([`Applicant`]), the operator's [`Bootstrap`], and a
//! member that is out of contact ([`discover`]).
//!
//! A cluster forms at one commit point: its first member stores the list of initial members. The others find their nonces
//! in that list. A wiped node has a new nonce, so it can only get a new id from the catalogue.

mod applicant;
mod bootstrap;
pub(crate) mod member;

pub use applicant::{Applicant, Assignment, Obstacle};
pub use bootstrap::Bootstrap;

use crate::heartbeat::Heartbeats;
use crate::transport::{Encoder, encoder, refusal_text};
use evenkeel_host::join::all;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::ClusterId;
use evenkeel_model::backoff::Backoff;
use evenkeel_wire::message::{AskMembership, Membership, NodeAddress};
use evenkeel_wire::{Frame, decode};
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

pub const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// A shard turns to the seeds after this time without a heartbeat response. It is longer than an election.
const LOST_AFTER: Duration = Duration::from_secs(3);
/// A node contacts this many random seeds per attempt.
const SAMPLE_COUNT: usize = 8;

/// The result of a call to a seed, or a readable error.
pub type SeedReply<'a, T> = Pin<Box<dyn Future<Output = Result<T, String>> + 'a>>;

/// The result of [`Seeds::resolve`].
pub type Resolving<'a> = Pin<Box<dyn Future<Output = Vec<Result<SocketAddr, String>>> + 'a>>;

/// Reaches nodes by their addresses alone.
pub trait Seeds {
    fn cluster(&self) -> ClusterId;

    /// The addresses of all seeds, and an error for each name that has none.
    fn resolve(&self) -> Resolving<'_>;

    /// Sends a request, and waits a limited time for the response.
    fn request<'a>(&'a self, to: SocketAddr, request: Encoder<'a>) -> SeedReply<'a, Frame>;
}

/// Requests the state of a resolved seed.
///
/// # Errors
/// Why it is unknown.
pub async fn membership(
    seeds: &dyn Seeds,
    seed: Result<SocketAddr, String>,
) -> Result<(SocketAddr, Membership), String> {
    let address = seed?;
    let response = seeds.request(address, &encoder(&AskMembership { cluster: seeds.cluster() })).await;
    let read =
        |frame: Frame| decode::<Membership>(&frame).map(Membership::from).map_err(|_| refusal_text(&frame));
    let shown = SocketAddr::new(address.ip().to_canonical(), address.port());
    response.and_then(read).map(|found| (address, found)).map_err(|reason| format!("{shown}: {reason}"))
}

async fn sample(runtime: &impl Runtime, seeds: &dyn Seeds) -> Vec<Result<SocketAddr, String>> {
    let mut resolved = seeds.resolve().await;
    resolved.sort_by_cached_key(|_| runtime.random());
    resolved.truncate(SAMPLE_COUNT);
    resolved
}

/// Learns addresses from the seeds whenever heartbeats get no response, since the catalogue's leader may have moved. Never
/// returns.
pub async fn discover<D: Disk, R: Runtime>(heartbeats: &Heartbeats<D, R>, seeds: &dyn Seeds) {
    let runtime = &heartbeats.context.runtime;
    let own = heartbeats.context.identity.place.node;
    let nodes = &heartbeats.context.identity.nodes;
    let is_lost = || {
        heartbeats
            .acknowledged_ns
            .get()
            .is_none_or(|at_ns| runtime.now_ns() > at_ns + LOST_AFTER.as_nanos() as u64)
    };
    let learn = |node: NodeAddress| {
        if node.id != own {
            nodes.learn(node);
        }
    };
    let call = |seed| async move {
        let Ok((_, found)) = membership(seeds, seed).await else { return };
        if found.own.is_member() && is_lost() {
            learn(found.own.address);
            for node in found.nodes {
                nodes.add_hint(node);
            }
            for holder in found.catalogue {
                nodes.record_holder(holder);
            }
        }
    };
    // Without a quorum every shard does this. A node's rate of handshakes must not grow with its shards.
    let pause_max = RETRY_INTERVAL * 2 * heartbeats.context.node.inboxes.len() as u32;
    let mut backoff = Backoff::new(RETRY_INTERVAL, pause_max);
    let jittered = |pause: Duration| Duration::from_micros(runtime.random() % pause.as_micros() as u64);
    loop {
        while is_lost() {
            all(sample(runtime, seeds).await.into_iter().map(call)).await;
            runtime.sleep(jittered(backoff.next_delay())).await;
        }
        // A seed may have moved again before the map arrived.
        nodes.prefer_map(own);
        while !is_lost() {
            runtime.until_round(LOST_AFTER).await;
        }
        backoff = Backoff::new(pause_max, pause_max);
        runtime.sleep(jittered(pause_max)).await;
    }
}
