//! Compares a global table with its other regions on request. The partitions' leaders do the work; this polls them.

use crate::admin::Admin;
use crate::admin::control::{Control, control_requests};
use crate::client::Client;
use evenkeel_caller::Error;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::key::{KeySchema, decode_key};
use evenkeel_model::{Attributes, Timestamp};
use evenkeel_wire::decode;
use evenkeel_wire::message::{DifferingKey, PeerVerification, VerifyProgress, VerifyReplicas};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum partitions compared concurrently.
const PARTITIONS_MAX: usize = 256;
/// Maximum keys returned per region.
const KEYS_MAX: usize = 100;
/// Bounds of the polling interval, which grows with the time that a partition has taken.
const POLL_MIN: Duration = Duration::from_millis(100);
const POLL_MAX: Duration = Duration::from_secs(5);

/// Options of [`Admin::verify_replicas`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct VerifyOptions {
    /// The region whose items are correct. It writes each differing key again, which replaces it in all regions.
    pub repair_from: Option<String>,
    /// How long to wait while the comparison with a region makes no progress.
    pub timeout: Duration,
}

impl Default for VerifyOptions {
    fn default() -> VerifyOptions {
        VerifyOptions { repair_from: None, timeout: Duration::from_secs(60) }
    }
}

/// The result of comparing the local replica with one other.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct RegionComparison {
    /// The other region.
    pub region: String,
    /// Why part of the table was not compared, if so.
    pub incomplete: Option<String>,
    /// Local items compared.
    pub items: u64,
    /// Keys left out because they were written during the comparison and that write was still in flight.
    pub skipped: u64,
    /// Keys that differed.
    pub differences: u64,
    /// Keys written again.
    pub repaired: u64,
    /// Up to 100 of the keys that differed.
    pub keys: Vec<KeyDifference>,
}

impl RegionComparison {
    /// Whether the whole table was compared and no key differed.
    pub fn is_equal(&self) -> bool {
        self.incomplete.is_none() && self.differences == 0
    }

    fn add(&mut self, schema: &KeySchema, part: &PeerVerification) {
        self.items += part.result.items;
        self.skipped += part.result.skipped;
        self.differences += part.result.differences;
        self.repaired += part.repaired;
        let free = KEYS_MAX - self.keys.len();
        self.keys.extend(part.keys.iter().filter_map(|one| KeyDifference::new(schema, one)).take(free));
    }
}

/// A key whose items differ between two regions.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct KeyDifference {
    /// The key attributes.
    pub key: Attributes,
    /// When the local item was written; `None` if there is none.
    #[doc(hidden)]
    pub local: Option<Timestamp>,
    /// The same for the other region.
    #[doc(hidden)]
    pub remote: Option<Timestamp>,
}

impl KeyDifference {
    fn new(schema: &KeySchema, difference: &DifferingKey) -> Option<KeyDifference> {
        let (partition, sort) = decode_key(&difference.key)?;
        let parts = [(&schema.partition, partition)].into_iter().chain(schema.sort.as_ref().zip(sort));
        let key = parts.map(|(attribute, value)| (attribute.name.as_str(), value.to_attribute())).collect();
        Some(KeyDifference { key, local: difference.local, remote: difference.remote })
    }
}

/// A key range that is not compared yet. It shrinks to one partition when that responds.
struct Segment {
    from: Vec<u8>,
    end: Option<Vec<u8>>,
    started: Instant,
    due: Instant,
    last: Vec<PeerVerification>,
}

impl Segment {
    fn new(from: Vec<u8>, end: Option<Vec<u8>>) -> Segment {
        Segment { from, end, started: Instant::now(), due: Instant::now(), last: Vec::new() }
    }
}

/// The total for one region.
struct Tally {
    result: RegionComparison,
    advanced: Instant,
    partitions: usize,
}

impl Tally {
    fn new(region: &str) -> Tally {
        let result = RegionComparison { region: region.to_owned(), ..RegionComparison::default() };
        Tally { result, advanced: Instant::now(), partitions: 0 }
    }

    /// Records a partition's state. Returns whether to keep waiting for it.
    fn observe(&mut self, state: &PeerVerification, last: &[PeerVerification], timeout: Duration) -> bool {
        if !last.iter().any(|last| last.region == state.region && last.result == state.result) {
            self.advanced = Instant::now();
        } else if !state.is_done && self.advanced.elapsed() >= timeout {
            let stalled = || format!("no progress for {} s", timeout.as_secs());
            self.result.incomplete.get_or_insert_with(|| state.blocked.clone().unwrap_or_else(stalled));
        }
        !state.is_done && self.result.incomplete.is_none()
    }
}

impl Admin<'_> {
    /// Compares a global table with each of its other regions, while all take writes. Writes from before the call are
    /// included, so it waits for them to replicate. Requires an administrator's certificate.
    ///
    /// # Errors
    /// The table is not global, `repair_from` is not one of its regions, or a local partition is unavailable. An
    /// unreachable region is reported in [`RegionComparison::incomplete`].
    pub async fn verify_replicas(
        self,
        table: &str,
        options: &VerifyOptions,
    ) -> Result<Vec<RegionComparison>, Error> {
        let schema = self.client.describe_table(table).await?.schema;
        let repair_from = options.repair_from.clone();
        let run = self.client.inner().unique_id() as u64;
        let mut request = VerifyReplicas { table: table.to_owned(), run, from: Vec::new(), repair_from };
        let mut active = Vec::<Segment>::new();
        let mut waiting = VecDeque::from([(Vec::new(), None)]);
        let mut tallies = SortedMap::<String, Tally>::new();
        let mut partitions = 0;
        loop {
            let free = waiting.len().min(PARTITIONS_MAX - active.len());
            active.extend(waiting.drain(..free).map(|(from, end)| Segment::new(from, end)));
            let Some(index) = (0..active.len()).min_by_key(|&index| active[index].due) else { break };
            let segment = &mut active[index];
            sleep(segment.due.saturating_duration_since(Instant::now())).await;
            request.from.clone_from(&segment.from);
            let progress = self.client.poll_verification(&request, options.timeout).await?;
            if let Some(next) = progress.next.filter(|next| segment.end.as_ref().is_none_or(|end| next < end))
            {
                waiting.push_back((next.clone(), segment.end.replace(next)));
            }
            let mut is_running = false;
            for state in &progress.peers {
                let tally = tallies.entry(state.region.clone()).or_insert_with(|| Tally::new(&state.region));
                is_running |= tally.observe(state, &segment.last, options.timeout);
            }
            segment.last = progress.peers;
            segment.due = Instant::now() + (segment.started.elapsed() / 4).clamp(POLL_MIN, POLL_MAX);
            if !is_running {
                partitions += 1;
                for state in active.swap_remove(index).last {
                    let tally = tallies.get_mut(&state.region).expect("inserted above");
                    tally.result.add(&schema, &state);
                    tally.partitions += 1;
                }
            }
        }
        for tally in tallies.values_mut().filter(|tally| tally.partitions < partitions) {
            tally.result.incomplete =
                Some("the replica was added or removed during the comparison".to_owned());
        }
        Ok(tallies.into_values().map(|tally| tally.result).collect())
    }
}

impl Client {
    /// Outlasts elections and splits, which a comparison of hours will meet.
    async fn poll_verification(
        &self,
        request: &VerifyReplicas,
        timeout: Duration,
    ) -> Result<VerifyProgress, Error> {
        let started = Instant::now();
        loop {
            match self.inner().call(&Control(request), self.deadline()).await {
                Err(error) if error.is_retry_safe() && started.elapsed() < timeout => sleep(POLL_MIN).await,
                result => return result,
            }
        }
    }
}

control_requests!(as Read:
    VerifyReplicas => VerifyProgress, |frame| decode::<VerifyProgress>(frame).map(VerifyProgress::from);
);
