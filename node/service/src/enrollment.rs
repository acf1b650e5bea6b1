//! How nodes without configured ids find each other: an empty node ([`Applicant`]), the operator's [`Bootstrap`], and a
//! restarting member ([`discover`]).
//!
//! A cluster forms at one commit point: its first member stores the list of initial members. The others find their nonces
//! in that list. A wiped node has a new nonce, so it can only get a new id from the catalogue.

mod applicant;
mod bootstrap;
pub(crate) mod member;

pub use applicant::{Applicant, Assignment};
pub use bootstrap::Bootstrap;

use crate::transport::{Encoder, encoder, refusal_text};
use evenkeel_control::Nodes;
use evenkeel_host::Runtime;
use evenkeel_host::join::all;
use evenkeel_model::{ClusterId, NodeId};
use evenkeel_wire::message::{AskMembership, Membership};
use evenkeel_wire::{Frame, decode};
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

/// The pause between attempts.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// A node contacts this many random seeds per attempt.
const SAMPLE_COUNT: usize = 8;

/// The result of a call to a seed, or a readable error.
pub type SeedReply<'a, T> = Pin<Box<dyn Future<Output = Result<T, String>> + 'a>>;

/// The result of [`Seeds::resolve`].
pub type Resolving<'a> = Pin<Box<dyn Future<Output = Vec<Result<SocketAddr, String>>> + 'a>>;

/// Reaches nodes by their addresses alone.
pub trait Seeds {
    /// The cluster.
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
    response.and_then(read).map(|found| (address, found)).map_err(|reason| format!("{address}: {reason}"))
}

async fn sample(runtime: &impl Runtime, seeds: &dyn Seeds) -> Vec<Result<SocketAddr, String>> {
    let mut resolved = seeds.resolve().await;
    resolved.sort_by_cached_key(|_| runtime.random());
    resolved.truncate(SAMPLE_COUNT);
    resolved
}

/// Learns the nodes' addresses from the seeds, until the catalogue's leader has sent the cluster map.
pub async fn discover(runtime: &impl Runtime, seeds: &dyn Seeds, own: NodeId, nodes: &Nodes) {
    let learn = |seed| async move {
        let Ok((_, found)) = membership(seeds, seed).await else { return };
        if found.own.is_member() && nodes.map().version == 0 {
            if found.own.address.id != own {
                nodes.learn(found.own.address);
            }
            found.nodes.into_iter().for_each(|node| nodes.hear_of(node));
            found.catalogue.into_iter().for_each(|holder| nodes.record_holder(holder));
        }
    };
    while nodes.map().version == 0 {
        all(sample(runtime, seeds).await.into_iter().map(learn)).await;
        runtime.sleep(RETRY_INTERVAL).await;
    }
}
