//! The order in which gateways are tried.
//!
//! Each caller has a preferred gateway, which spreads the load. One that has failed goes last until it responds again.
//! Pings find that out, so that no request waits for a dead gateway while a live one is known.

use super::call::{Attempt, CallResult};
use evenkeel_host::Runtime;
use evenkeel_model::cold::{IndirectSort, SortedMap};
use evenkeel_wire::message::RegionError;
use std::cell::RefCell;
use tokio::sync::oneshot;

/// Minimum interval between pings through a failed gateway.
const PROBE_INTERVAL_NS: u64 = 5_000_000_000;

/// Ordered by preference.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Failure {
    /// Otherwise it is only isolated.
    is_unreachable: bool,
    failed_ns: u64,
    probed_ns: u64,
}

/// The gateways that have failed, by destination region.
#[derive(Default)]
pub(super) struct Failover<G>(RefCell<SortedMap<String, SortedMap<G, Failure>>>);

impl<G: Clone + Ord> Failover<G> {
    /// Sorts gateways by preference, and returns those that are due for a ping.
    pub fn rank(&self, region: &str, gateways: &mut [G], preferred: usize, now_ns: u64) -> Vec<G> {
        gateways.rotate_left(preferred % gateways.len().max(1));
        let mut regions = self.0.borrow_mut();
        let Some(failures) = regions.get_mut(region) else { return Vec::new() };
        failures.retain(|gateway, _| gateways.contains(gateway));
        gateways.sort_indirect_by_key(|gateway| failures.get(gateway).copied());
        let due = failures.iter_mut().filter(|(_, failure)| now_ns >= failure.probed_ns + PROBE_INTERVAL_NS);
        due.map(|(gateway, failure)| {
            failure.probed_ns = now_ns;
            gateway.clone()
        })
        .collect()
    }

    /// Tries gateways in turn until one reaches the region, or the receiver of the result has gone.
    pub async fn try_each<F: Future<Output = Attempt>>(
        &self,
        runtime: &impl Runtime,
        region: &str,
        gateways: Vec<G>,
        attempt: impl Fn(G) -> F,
        sender: oneshot::Sender<CallResult>,
    ) {
        let mut first_error = None;
        for gateway in gateways {
            let Attempt { result, is_isolated } = attempt(gateway.clone()).await;
            let is_unreachable = matches!(result, Err(RegionError::Unreachable(_)));
            let now_ns = runtime.now_ns();
            let mut regions = self.0.borrow_mut();
            if is_unreachable || is_isolated {
                let failure = Failure { is_unreachable, failed_ns: now_ns, probed_ns: now_ns };
                regions.entry(region.to_owned()).or_default().insert(gateway, failure);
            } else if let Some(failures) = regions.get_mut(region) {
                failures.remove(&gateway);
            }
            if !is_unreachable || sender.is_closed() {
                return drop(sender.send(result));
            }
            first_error = first_error.or(result.err());
        }
        let none = || RegionError::Unreachable(format!("there is no gateway to region {region}"));
        drop(sender.send(Err(first_error.unwrap_or_else(none))));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};

    #[test]
    fn a_failed_gateway_goes_last_until_a_probe_succeeds() {
        let runtime = TestRuntime::new(1);
        let failover = Failover::<u8>::default();
        let call = |gateways: &[u8], dead: u8, isolated: u8| {
            let attempt = |gateway: u8| async move {
                if gateway == dead {
                    Attempt::failed(RegionError::Unreachable("dead".to_owned()))
                } else {
                    Attempt { result: Ok(Bytes::from(vec![gateway])), is_isolated: gateway == isolated }
                }
            };
            let (sender, mut result) = oneshot::channel();
            let call = failover.try_each(&runtime, "eu", gateways.to_vec(), attempt, sender);
            runtime.block_on(&MemoryDisk::automatic(), call);
            result.try_recv().unwrap().unwrap()[0]
        };
        let rank = |region, after_ns| {
            let mut gateways = [1, 2, 3];
            let due = failover.rank(region, &mut gateways, 4, runtime.now_ns() + after_ns);
            (gateways, due)
        };
        assert_eq!(call(&[2, 3, 1], 2, 3), 3);
        assert_eq!(rank("eu", 0), ([1, 3, 2], vec![]));
        assert_eq!(rank("ap", 0), ([2, 3, 1], vec![]));
        assert_eq!(rank("eu", PROBE_INTERVAL_NS), ([1, 3, 2], vec![2, 3]));
        assert_eq!(call(&[2], 0, 0), 2);
        assert_eq!(rank("eu", PROBE_INTERVAL_NS), ([2, 1, 3], vec![]));
    }
}
