//! Route look-ups. Every item request sends one to a metadata server, even on a cache hit.
//!
//! Look-ups to one server are batched until the endpoint's next turn. A request with a cached route does not wait, but
//! the response still refreshes the cache. Server load is therefore independent of cache hit rates.
//!
//! If a request's shard is a metadata server, its look-up usually joins it: both share a datagram, as do the responses,
//! and the client wakes once. For a write, or if that shard is not a server, the look-up is marked non-urgent, and the
//! server piggybacks the response on a later one.

use crate::limits::{LOOKUPS_AT_ONCE_MAX, LOOKUPS_WAITING_MAX};
use crate::routing::metadata_servers::Servers;
use crate::transport::exchange::{connected, microseconds_until};
use crate::transport::links::{Link, Links};
use crate::transport::pending::{InlineRequest, NoResponse};
use bytes::BytesMut;
use evenkeel_caller::{
    Cause, Counters, Effect, Failure, LookupMode, LookupOutcome, Outcome, RequestWriter, RouteCache, lock,
    refusal,
};
use evenkeel_wire::message::{LOOKUPS_BACKGROUND_US, LookUps, Lookup, LookupResponse, LookupTarget};
use evenkeel_wire::node_times::is_stale;
use evenkeel_wire::{Frame, decode};
use std::fmt::Display;
use std::pin::pin;
use std::ptr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// Maximum query buffers kept for reuse, and the key capacity above which one is freed instead.
const SPARE_BUFFERS_MAX: usize = 64;
const SPARE_KEY_BYTES_MAX: usize = 16 * 1024;

/// Cached look-up results and in-flight look-ups.
pub(crate) struct Lookups {
    pub(crate) cache: Mutex<RouteCache>,
    pub(crate) servers: Servers,
    links: Arc<Links>,
    counters: Arc<Counters>,
    /// Unsent batches and their queries.
    unsent: Mutex<Vec<(Arc<Batch>, LookupQueries)>>,
    /// The buffers of finished batches.
    spare: Mutex<Vec<LookupQueries>>,
    /// The number of pending queries.
    waiting: AtomicUsize,
}

/// The queries of one batch.
struct LookupQueries {
    each: Vec<LookupQuery>,
    /// Their table names, concatenated.
    tables: String,
    /// All their keys.
    keys: Vec<u8>,
    /// Whether to respond immediately: a caller is waiting, or the response accompanies a read's.
    is_urgent: bool,
    /// Whether a caller needs more than a confirmation of its cached route.
    needs_results: bool,
    /// The latest deadline of any query.
    deadline: Instant,
}

/// A query's other fields, and the end offsets of its name and key.
struct LookupQuery {
    sought: LookupTarget,
    table_end: usize,
    key_end: usize,
}

/// One look-up message and its result.
struct Batch {
    lookups: Arc<Lookups>,
    /// The destination server, if any is known.
    server: Option<Arc<Link>>,
    is_sure: bool,
    /// Set when the batch is closed to new queries.
    queries: OnceLock<LookupQueries>,
    answers: OnceLock<Result<Vec<LookupOutcome>, Failure>>,
    ready: Notify,
}

/// A handle to a submitted query.
pub(crate) struct PendingLookup {
    batch: Arc<Batch>,
    place: usize,
}

/// A failure to retry on another server.
fn unanswered(reason: impl Display) -> Failure {
    Failure::lost(reason, false)
}

impl Lookups {
    pub(crate) fn new(links: Arc<Links>, counters: Arc<Counters>, routes_max: usize, random: u64) -> Lookups {
        Lookups {
            cache: Mutex::new(RouteCache::new(routes_max)),
            servers: Servers::new(links.clone(), random),
            links,
            counters,
            unsent: Default::default(),
            spare: Default::default(),
            waiting: AtomicUsize::new(0),
        }
    }

    /// Adds a query to a server's next batch. The response refreshes the cache even if it is not awaited.
    pub(crate) fn ask(
        self: &Arc<Self>,
        mode: LookupMode<&Arc<Link>>,
        look_up: Lookup<'_>,
        deadline: Instant,
    ) -> PendingLookup {
        self.counters.lookups.add(1);
        if self.waiting.load(Ordering::Relaxed) >= LOOKUPS_WAITING_MAX {
            return self.refused();
        }
        let server = self.servers.pick(mode);
        let is_sure = mode.is_consistent();
        let is_urgent = match mode {
            LookupMode::Piggyback(link, effect) => {
                effect == Effect::Read && server.as_ref().is_some_and(|server| Arc::ptr_eq(server, link))
            }
            LookupMode::Usual | LookupMode::Consistent | LookupMode::OtherThan(_) => true,
        };
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let mut unsent = lock(&self.unsent);
        let open = unsent.iter().rposition(|(batch, queries)| {
            batch.is_for(server.as_ref(), is_sure) && queries.each.len() < LOOKUPS_AT_ONCE_MAX
        });
        let at = open.unwrap_or_else(|| {
            unsent.push((self.batch(server, is_sure), self.empty_queries(deadline)));
            unsent.len() - 1
        });
        let (batch, queries) = &mut unsent[at];
        let asked = PendingLookup { batch: batch.clone(), place: queries.add(look_up, deadline) };
        queries.is_urgent |= is_urgent;
        queries.needs_results |= !matches!(mode, LookupMode::Piggyback(..));
        drop(unsent);
        if open.is_none() {
            self.send(asked.batch.clone());
        }
        asked
    }

    fn empty_queries(&self, deadline: Instant) -> LookupQueries {
        let Some(mut spare) = lock(&self.spare).pop() else { return LookupQueries::new(deadline) };
        spare.each.clear();
        spare.tables.clear();
        spare.keys.clear();
        LookupQueries { is_urgent: false, needs_results: false, deadline, ..spare }
    }

    fn batch(self: &Arc<Self>, server: Option<Arc<Link>>, is_sure: bool) -> Arc<Batch> {
        let (queries, answers, ready) = Default::default();
        Arc::new(Batch { lookups: self.clone(), server, is_sure, queries, answers, ready })
    }

    /// A query that fails without being sent.
    fn refused(self: &Arc<Self>) -> PendingLookup {
        let message = format!("{LOOKUPS_WAITING_MAX} metadata lookups are already pending");
        let batch = self.batch(None, false);
        batch.publish(Err(Failure::refused(Some(Cause::TooManyRequests), message)));
        PendingLookup { batch, place: 0 }
    }

    /// Sends a batch on the endpoint's next turn, or once connected.
    fn send(&self, batch: Arc<Batch>) {
        let Some(server) = &batch.server else {
            self.servers.request_refresh();
            return batch.end(Err(unanswered("no metadata server address is known yet")));
        };
        if let Some(connection) = server.up() {
            return connection.run(batch);
        }
        let server = server.clone();
        self.links.spawn(async move {
            // Close the batch, so that later queries get a full connect timeout.
            batch.queries();
            match connected(&server).await {
                Ok(connection) => connection.run(batch),
                Err(reason) => batch.fail(unanswered(reason)),
            }
        });
    }

    /// Applies a response to the cache. Returns no outcomes if the cached ones are current.
    fn read(&self, frame: &Frame, asked: &LookupQueries) -> Result<Vec<LookupOutcome>, Failure> {
        if frame.header.kind == evenkeel_wire::Kind::RoutesUnchanged as u16 {
            return Ok(Vec::new());
        }
        if let Some((_, message)) = refusal(frame) {
            // The server is still loading, or no longer serves metadata. Try another.
            return Err(unanswered(message));
        }
        let answer = decode::<LookupResponse>(frame).map_err(unanswered)?;
        if answer.answers.len() != asked.each.len() {
            return Err(unanswered(format_args!(
                "{} responses for {} lookups",
                answer.answers.len(),
                asked.each.len()
            )));
        }
        Ok(lock(&self.cache).take(asked.look_ups().map(|look_up| look_up.table), answer))
    }
}

fn timed_out() -> Failure {
    let message = "the metadata server did not respond".to_owned();
    Failure { outcome: Outcome::Timeout { sent: false }, cause: None, message }
}

impl Batch {
    /// Whether this batch is for this server and consistency.
    fn is_for(&self, server: Option<&Arc<Link>>, is_sure: bool) -> bool {
        self.is_sure == is_sure && self.server.as_ref().map(Arc::as_ptr) == server.map(Arc::as_ptr)
    }

    /// Closes the batch and returns its queries.
    fn queries(&self) -> &LookupQueries {
        self.queries.get_or_init(|| {
            let mut unsent = lock(&self.lookups.unsent);
            let at = unsent.iter().position(|(batch, _)| ptr::eq(&**batch, self));
            unsent.swap_remove(at.expect("only this task removes the batch")).1
        })
    }

    /// Handles a server failure.
    fn fail(&self, failure: Failure) {
        if let Some(server) = &self.server {
            self.lookups.servers.leave(server);
        }
        self.end(Err(failure));
    }

    fn end(&self, answers: Result<Vec<LookupOutcome>, Failure>) {
        self.lookups.waiting.fetch_sub(self.queries().each.len(), Ordering::Relaxed);
        self.publish(answers);
    }

    fn publish(&self, answers: Result<Vec<LookupOutcome>, Failure>) {
        assert!(self.answers.set(answers).is_ok(), "a message ends once");
        self.ready.notify_waiters();
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        let queries = self.queries.take().filter(|queries| queries.keys.capacity() <= SPARE_KEY_BYTES_MAX);
        let mut spare = lock(&self.lookups.spare);
        if spare.len() < SPARE_BUFFERS_MAX {
            spare.extend(queries);
        }
    }
}

impl InlineRequest for Batch {
    fn encode(&self, buffer: &mut BytesMut, request_id: u64, now: Instant) {
        let queries = self.queries();
        let out = RequestWriter { buffer, request_id, timeout_us: queries.left_us(now) };
        let digest =
            if queries.needs_results { None } else { lock(&self.lookups.cache).digest(queries.look_ups()) };
        let hint = digest.map(|digest| digest.to_bytes());
        out.write_with_hint(
            hint.as_slice().as_flattened(),
            &LookUps { is_sure: self.is_sure, asked: queries.look_ups().collect() },
        );
    }

    fn deadline(&self) -> Instant {
        self.queries().deadline
    }

    fn settle(&self, outcome: Result<Frame, NoResponse>) {
        if let Some(server) = &self.server
            && outcome.as_ref().is_ok_and(|frame| is_stale(&frame.header))
        {
            self.lookups.servers.leave_stale(server);
        }
        match outcome.map(|frame| self.lookups.read(&frame, self.queries())) {
            Ok(Ok(answers)) => self.end(Ok(answers)),
            Ok(Err(failure)) => self.fail(failure),
            Err(NoResponse::Lost(lost)) => self.fail(unanswered(lost)),
            // The liveness check closes connections to unresponsive servers. A timeout never causes a resend.
            Err(NoResponse::Late) => self.end(Err(timed_out())),
        }
    }
}

impl LookupQueries {
    fn new(deadline: Instant) -> LookupQueries {
        LookupQueries {
            each: Vec::new(),
            tables: String::new(),
            keys: Vec::new(),
            is_urgent: false,
            needs_results: false,
            deadline,
        }
    }

    /// The remaining time, as sent to the server.
    fn left_us(&self, now: Instant) -> u64 {
        if self.is_urgent { microseconds_until(self.deadline, now) } else { LOOKUPS_BACKGROUND_US }
    }

    /// Adds a query and returns its index.
    fn add(&mut self, Lookup { table, sought, key }: Lookup<'_>, deadline: Instant) -> usize {
        self.tables.push_str(table);
        self.keys.extend_from_slice(key);
        self.each.push(LookupQuery { sought, table_end: self.tables.len(), key_end: self.keys.len() });
        self.deadline = self.deadline.max(deadline);
        self.each.len() - 1
    }

    fn look_ups(&self) -> impl Iterator<Item = Lookup<'_>> {
        let mut table_at = 0;
        let mut key_at = 0;
        let look_up = move |&LookupQuery { sought, table_end, key_end }: &LookupQuery| {
            let table = &self.tables[table_at..table_end];
            let key = &self.keys[key_at..key_end];
            (table_at, key_at) = (table_end, key_end);
            Lookup { table, sought, key }
        };
        self.each.iter().map(look_up)
    }
}

impl PendingLookup {
    /// The destination server, if any was known.
    pub(crate) fn server(&self) -> Option<&Arc<Link>> {
        self.batch.server.as_ref()
    }

    /// Waits for the result until the deadline.
    pub(crate) async fn answer(&self, deadline: Instant) -> Result<LookupOutcome, Failure> {
        timeout_at(deadline, self.settled()).await.unwrap_or_else(|_| Err(timed_out()))
    }

    async fn settled(&self) -> Result<LookupOutcome, Failure> {
        loop {
            let mut ready = pin!(self.batch.ready.notified());
            ready.as_mut().enable();
            if let Some(answers) = self.batch.answers.get() {
                let Batch { lookups, queries, .. } = &*self.batch;
                let cached = || lock(&lookups.cache).outcome(queries.get()?.look_ups().nth(self.place)?);
                let received = answers.as_ref().map_err(Failure::clone)?.get(self.place).cloned();
                return received.or_else(cached).ok_or_else(|| unanswered("the confirmed route was evicted"));
            }
            ready.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn lookups_are_batched_and_use_the_latest_deadline() {
        let now = Instant::now();
        let asked: [Lookup<'_>; 3] = [
            Lookup { table: "berths", sought: LookupTarget::Owner, key: b"Hull" },
            Lookup { table: "ships", sought: LookupTarget::Nothing, key: b"" },
            Lookup { table: "berths", sought: LookupTarget::Below, key: b"z" },
        ];
        let mut gathered = LookupQueries::new(now);
        let places = [3, 9, 5]
            .into_iter()
            .zip(asked)
            .map(|(seconds, look_up)| gathered.add(look_up, now + Duration::from_secs(seconds)));
        assert_eq!(places.collect::<Vec<_>>(), [0, 1, 2]);
        assert_eq!(gathered.deadline, now + Duration::from_secs(9));
        assert_eq!(gathered.left_us(now), LOOKUPS_BACKGROUND_US);
        gathered.is_urgent = true;
        assert_eq!(gathered.left_us(now), 9_000_000);
        let parts = |look_up: &Lookup<'_>| (look_up.table.to_owned(), look_up.sought, look_up.key.to_vec());
        let found: Vec<_> = gathered.look_ups().map(|look_up| parts(&look_up)).collect();
        assert_eq!(found, asked.iter().map(parts).collect::<Vec<_>>());
    }
}
