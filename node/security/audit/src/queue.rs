//! The bounded queue of events on their way to the catalogue's leader. Each core or worker has its own.
//!
//! Under load, a repeated request only raises the count of a queued event, which allocates nothing. Events are dropped
//! only if too many different ones wait, and their number becomes an event itself. A sender may hold as many slots as are
//! still free, so a flood leaves room for the others.

use crate::event::EVENT_BYTES_MAX;
use crate::{Event, Identity, Trail};
use evenkeel_model::cold::SortedMap;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, Hash};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// Events per message to the leader.
pub const BATCH_EVENTS_MAX: usize = 128;
/// Bytes per message to the leader.
pub const BATCH_BYTES_MAX: usize = 2 * EVENT_BYTES_MAX;
/// Waiting events of a lone sender in one trail. All senders have twice that, and as many again may be in delivery.
const EVENTS_MAX: usize = 1024;
/// Repeated requests are merged once this many events wait.
const MERGE_FROM: usize = EVENTS_MAX / 2;
/// The pause after a delivery, which grows with the leader's backlog.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A cluster stores 200 events per second individually, after a burst of 10,000.
const EVENT_COST_MS: u64 = 5;
const BURST_MS: u64 = 10_000 * EVENT_COST_MS;
const BACKLOG_MS_MAX: u64 = 600_000;

/// The leader's measure of the event rate, by which it slows all queues down to protect the catalogue.
#[derive(Debug, Default)]
pub struct Budget {
    paid_at_ms: u64,
}

impl Budget {
    /// Charges stored events. Returns the backlog: by how many milliseconds the cluster is ahead of its rate.
    pub fn charge(&mut self, now_ms: u64, events: usize) -> u64 {
        let owed_ms = self.paid_at_ms.saturating_sub(now_ms) + events as u64 * EVENT_COST_MS;
        self.paid_at_ms = now_ms + owed_ms.min(BACKLOG_MS_MAX);
        owed_ms.saturating_sub(BURST_MS)
    }
}

/// Events that are not stored yet.
#[derive(Default)]
pub struct Queue {
    state: Mutex<State>,
    filled: Notify,
}

#[derive(Default)]
struct State {
    waiting: [Waiting; Trail::ALL.len()],
    /// The events of the current delivery.
    outbox: VecDeque<Event>,
    /// A batch that was not acknowledged.
    failed: Vec<Vec<String>>,
    backlog_ms: u64,
}

#[derive(Default)]
struct Waiting {
    events: Vec<Event>,
    /// The latest event for each hash of a key.
    latest: HashMap<u64, usize>,
    /// By verified name; the empty one stands for all other senders.
    senders: SortedMap<String, Share>,
}

struct Share {
    identity: Identity,
    waiting: usize,
    dropped: u64,
}

impl Queue {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues an event. Requests with the same `key` may be merged, except in the management trail.
    /// `sender` is the event's [`Identity::verified_name`].
    pub fn record(&self, trail: Trail, sender: Option<&str>, key: impl Hash, event: impl FnOnce() -> Event) {
        let state = &mut *self.state();
        let Waiting { events, latest, senders } = &mut state.waiting[trail as usize];
        let merges = trail != Trail::Management && (state.backlog_ms > 0 || events.len() >= MERGE_FROM);
        let key = latest.hasher().hash_one(key);
        if let Some(&index) = latest.get(&key).filter(|_| merges) {
            events[index].event_count += 1;
            return;
        }
        let sender = sender.unwrap_or_default();
        let free = 2 * EVENTS_MAX - events.len();
        if let Some(share) = senders.get_mut(sender).filter(|share| share.waiting >= free) {
            share.dropped += 1;
            return;
        }
        let mut event = event();
        event.shrink();
        let new_share = || Share { identity: event.user_identity.clone(), waiting: 0, dropped: 0 };
        let share = senders.entry(sender.to_owned()).or_insert_with(new_share);
        if free == 0 {
            share.dropped += 1;
            return;
        }
        share.waiting += 1;
        latest.insert(key, events.len());
        events.push(event);
        self.filled.notify_one();
    }

    /// Queues an event that is already built.
    pub fn push(&self, mut event: Event) {
        event.shrink();
        let key = Event { event_time: String::new(), request_id: None, ..event.clone() }.encode();
        let sender = event.user_identity.verified_name().map(str::to_owned);
        self.record(event.trail(), sender.as_deref(), key, || event);
    }

    /// Waits until there may be something to deliver.
    pub async fn filled(&self) {
        self.filled.notified().await;
    }

    /// Delivers the events queued so far, and returns how long to pause. `send` stores a batch and returns the leader's
    /// backlog; if it fails, the next call repeats the batch.
    pub async fn deliver<F>(&self, now_ms: u64, send: impl Fn(Vec<String>) -> F) -> Duration
    where
        F: Future<Output = Option<u64>>,
    {
        // The rest of an earlier delivery goes first, so that the outbox stays bounded.
        for is_new in [false, true] {
            if is_new {
                self.state().fill_outbox(now_ms);
            }
            while let Some(batch) = self.next_batch() {
                let Some(backlog_ms) = send(batch.clone()).await else {
                    self.state().failed.push(batch);
                    self.filled.notify_one();
                    return RETRY_PAUSE;
                };
                self.state().backlog_ms = backlog_ms;
            }
        }
        Duration::from_millis(self.state().backlog_ms).clamp(PAUSE_MIN, PAUSE_MAX)
    }

    fn next_batch(&self) -> Option<Vec<String>> {
        let mut state = self.state();
        let mut batch = Vec::new();
        let mut bytes = 0;
        if let Some(failed) = state.failed.pop() {
            return Some(failed);
        }
        while batch.len() < BATCH_EVENTS_MAX
            && bytes + EVENT_BYTES_MAX <= BATCH_BYTES_MAX
            && let Some(line) = state.outbox.pop_front().map(Event::encode)
        {
            bytes += line.len();
            batch.push(line);
        }
        (!batch.is_empty()).then_some(batch)
    }
}

impl State {
    fn fill_outbox(&mut self, now_ms: u64) {
        for (trail, waiting) in Trail::ALL.into_iter().zip(std::mem::take(&mut self.waiting)) {
            self.outbox.extend(waiting.events);
            for Share { identity, dropped, .. } in
                waiting.senders.into_values().filter(|share| share.dropped > 0)
            {
                let message = format!("the queue of the {trail} trail was full");
                self.outbox.push_back(Event::dropped(
                    now_ms,
                    trail,
                    &identity,
                    dropped,
                    ("QueueFull", &message),
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Source;
    use std::cell::RefCell;
    use std::task::{Context, Waker};

    /// The events that a leader with this response receives.
    fn deliver(queue: &Queue, response: Option<u64>) -> Vec<Event> {
        let received = RefCell::new(Vec::new());
        let send = |batch: Vec<String>| {
            received.borrow_mut().extend(batch.iter().map(|line| Event::decode(line).unwrap()));
            std::future::ready(response)
        };
        assert!(
            std::pin::pin!(queue.deliver(0, send)).poll(&mut Context::from_waker(Waker::noop())).is_ready()
        );
        received.take()
    }

    fn event() -> Event {
        Event::new(0, Source::Http, "GetItem", Identity::user("ann"), None)
    }

    fn counts(events: &[Event]) -> (usize, u64) {
        (events.len(), events.iter().map(|event| event.event_count).sum())
    }

    #[test]
    fn an_outage_bounds_the_queue_and_every_drop_is_counted() {
        let queue = Queue::default();
        for _ in 0..5 {
            for key in 0..3000 {
                queue.record(Trail::Data, Some("ann"), key, event);
            }
            deliver(&queue, None);
        }
        queue.push(Event { event_name: "CreateBackup".to_owned(), ..event() });
        let events = deliver(&queue, Some(0));
        assert_eq!(counts(&events), (2 * EVENTS_MAX + 3, 15_001));
        let named = |name: &str| events.iter().filter(|event| event.event_name == name).count();
        assert_eq!((named("AuditEventsDropped"), named("CreateBackup")), (2, 1));
        assert_eq!(deliver(&queue, Some(0)), []);
    }

    #[test]
    fn floods_leave_room_for_other_senders() {
        let queue = Queue::default();
        for (user, requests) in [("eve", 5000), ("mal", 5000), ("ann", 200)] {
            let event = || Event { user_identity: Identity::user(user), ..event() };
            for key in 0..requests {
                queue.record(Trail::Rejected, Some(user), (user, key), event);
            }
        }
        let events = deliver(&queue, Some(0));
        let drops = events.iter().filter(|event| event.event_source == Source::Audit);
        assert!(drops.map(|event| event.user_identity.verified_name()).eq([Some("eve"), Some("mal")]));
        assert_eq!(counts(&events).1, 10_200);
    }

    #[test]
    fn repeated_requests_are_merged_in_a_long_queue_or_while_the_leader_has_a_backlog() {
        let queue = Queue::default();
        for (backlog_ms, stored) in [(1, MERGE_FROM), (0, 2), (0, MERGE_FROM)] {
            for request in 0..5000 {
                queue.record(Trail::Data, Some("ann"), request % 2, event);
            }
            assert_eq!(counts(&deliver(&queue, Some(backlog_ms))), (stored, 5000));
        }
        let mut budget = Budget::default();
        let charges = [(0, 10_000), (0, 200), (1000, 0)];
        assert_eq!(charges.map(|(now_ms, events)| budget.charge(now_ms, events)), [0, 1000, 0]);
    }
}
