//! Polls canary results, router counters and replication state during a game day.

use crate::Clock;
use crate::intervals::{BUCKET, Counts, Intervals, Observer};
use evenkeel_canary::{CanaryHandle, Samples};
use evenkeel_client_core::{Client, ClusterState};
use evenkeel_machines::{Action, Fleet, Machine};
use evenkeel_model::cold::SortedMap;
use evenkeel_tasks::spawn_local;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

/// Timeout for scraping a router.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The observations so far.
pub struct Watch {
    clock: Clock,
    /// Canary and router results.
    pub buckets: RefCell<Intervals>,
    /// Transitions into and out of full replication.
    copies: RefCell<Vec<(Duration, bool)>>,
}

/// Whether all partitions have three in-sync replicas.
pub fn is_replicated(state: &ClusterState) -> bool {
    let [none, one, two, three] = state.partitions;
    none + one + two == 0 && three > 0
}

impl Watch {
    /// Starts in the fully replicated state.
    pub fn new(clock: Clock) -> Rc<Watch> {
        Rc::new(Watch { clock, buckets: RefCell::default(), copies: RefCell::new(vec![(clock.now(), true)]) })
    }

    /// Whether the cluster was fully replicated at the last poll.
    pub fn is_replicated(&self) -> bool {
        self.copies.borrow().last().is_some_and(|(_, is_replicated)| *is_replicated)
    }

    /// The first time of full replication at or after `at`.
    pub fn healthy_since(&self, at: Duration) -> Option<Duration> {
        let copies = self.copies.borrow();
        let next = copies.partition_point(|(since, _)| *since <= at);
        let found = copies[next.saturating_sub(1)..].iter().find(|(_, is_replicated)| *is_replicated);
        found.map(|(since, _)| at.max(*since))
    }

    /// Polls the replication state. An unreachable cluster counts as under-replicated.
    pub async fn follow_replication(self: Rc<Self>, client: Client) {
        loop {
            let is_full = client.admin().cluster_state().await.is_ok_and(|state| is_replicated(&state));
            if self.is_replicated() != is_full {
                self.copies.borrow_mut().push((self.clock.now(), is_full));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Records the canary's results at the end of each bucket.
    pub async fn follow_canary(self: Rc<Self>, canary: Rc<CanaryHandle>) {
        loop {
            let bucket = self.end_of_bucket().await;
            let noticed = canary.noticed(BUCKET);
            let done = noticed.asked.saturating_sub(noticed.lost);
            let share = Counts { done, failed: noticed.lost, slowest: noticed.slowest };
            self.buckets.borrow_mut().add(Observer::Canary, bucket, share);
        }
    }

    /// Records router counters per bucket. An unreachable router is retried in the next.
    pub async fn follow_routers(self: Rc<Self>, fleet: Rc<Fleet>) {
        let with_router = fleet.machines().iter().filter(|machine| machine.has_router());
        let routers: Vec<Machine> = with_router.cloned().collect();
        let mut counted: SortedMap<String, RouterCounts> = SortedMap::new();
        loop {
            let bucket = self.end_of_bucket().await;
            let ask = |machine: &Machine| spawn_local(counts(Rc::clone(&fleet), machine.clone()));
            let asked: Vec<_> = routers.iter().map(ask).collect();
            for (machine, one) in routers.iter().zip(asked) {
                let Some(now) = one.await.expect("it does not panic") else { continue };
                if let Some(before) = counted.insert(machine.host.clone(), now) {
                    self.buckets.borrow_mut().add(Observer::Routers, bucket, now.since(before));
                }
            }
        }
    }

    /// Waits for the end of the current bucket and returns its start.
    async fn end_of_bucket(&self) -> Duration {
        let now = self.clock.now();
        let began = BUCKET * u32::try_from(now.as_secs() / BUCKET.as_secs()).expect("days are short");
        sleep(began + BUCKET - now).await;
        began
    }
}

/// A router's counters since startup.
#[derive(Clone, Copy, PartialEq, Debug)]
struct RouterCounts {
    done: f64,
    failed: f64,
}

impl RouterCounts {
    /// Returns `None` if the router lacks these metrics.
    fn of(samples: &Samples) -> Option<RouterCounts> {
        const REQUESTS: &str = "evenkeel_router_table_requests_total";
        let sum = |outcome| samples.sum(REQUESTS, &[("outcome", outcome)]);
        samples.has(REQUESTS).then(|| RouterCounts { done: sum("done"), failed: sum("failed") })
    }

    /// The increase since `before`. A restart resets the counters.
    fn since(self, before: RouterCounts) -> Counts {
        let before = if self.done < before.done || self.failed < before.failed {
            RouterCounts { done: 0.0, failed: 0.0 }
        } else {
            before
        };
        let (done, failed) = ((self.done - before.done) as u64, (self.failed - before.failed) as u64);
        Counts { done, failed, slowest: Duration::ZERO }
    }
}

async fn counts(fleet: Rc<Fleet>, machine: Machine) -> Option<RouterCounts> {
    let command = fleet.command(Action::RouterMetrics, &machine, &[]).ok()?;
    let output = fleet.run(&machine, &command, None, RESPONSE_TIMEOUT).await.ok()?;
    RouterCounts::of(&Samples::parse(&output))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn router_counts_are_deltas_between_polls() {
        let counted = |text: &str| RouterCounts::of(&Samples::parse(text)).unwrap();
        let requests = |table: &str, outcome: &str, count: u32| {
            format!(
                "evenkeel_router_table_requests_total{{table=\"{table}\",way=\"read\",outcome=\"{outcome}\"}} {count}\n"
            )
        };
        let before = counted(&(requests("a", "done", 7) + &requests("b", "done", 5)));
        let after =
            counted(&(requests("a", "done", 9) + &requests("b", "done", 5) + &requests("b", "failed", 1)));
        let share = |done, failed| Counts { done, failed, slowest: Duration::ZERO };
        assert_eq!(after.since(before), share(2, 1));
        assert_eq!(before.since(after), share(12, 0), "it was restarted");
        assert_eq!(RouterCounts::of(&Samples::parse("up 1\n")), None);
    }

    #[test]
    fn recovery_counts_from_when_it_is_observed() {
        let watch = Watch::new(Clock::start());
        let seconds = Duration::from_secs;
        *watch.copies.borrow_mut() =
            [(0, true), (10, false), (30, true), (40, false)].map(|(at, is)| (seconds(at), is)).to_vec();
        for (at, since) in [(5, Some(5)), (10, Some(30)), (29, Some(30)), (33, Some(33)), (40, None)] {
            assert_eq!(watch.healthy_since(seconds(at)), since.map(seconds), "{at}");
        }
        assert!(!watch.is_replicated());
    }
}
