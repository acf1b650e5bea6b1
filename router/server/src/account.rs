//! What one connection holds of the router's memory, and whether it is in use.
//!
//! Any client can open connections and streams before a signature is checked, so each is charged, however small. These
//! charges are too frequent for a lock, and never wait: what does not fit is refused. A refusal marks the pool as
//! contended, which cuts off the [lagging](crate::lag) streams that fill it.

use crate::memory::MemoryBudget;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a pool counts as contended after a refusal. The streams that have filled it need a second to lag.
const CONTENTION: Duration = Duration::from_secs(2);
/// While memory for connections is short, one that has had no request for this long is closed.
const CROWDED_IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Memory that is charged without waiting. All workers share it.
#[derive(Clone)]
pub struct BufferPool(Arc<Usage>);

struct Usage {
    capacity_bytes: usize,
    used_bytes: AtomicUsize,
    /// How many connections hold some of it.
    holders: AtomicUsize,
    created: Instant,
    contended_until_ms: AtomicU64,
}

#[derive(Clone, Copy)]
pub enum Purpose {
    Connection,
    Stream,
}

pub struct Account {
    /// Identifies the connection as the owner of permits.
    pub id: u64,
    pub memory: MemoryBudget,
    /// How many of its responses the client reads too slowly.
    pub lagging_responses: Cell<u32>,
    /// By [`Purpose`].
    held_bytes: [Cell<usize>; 2],
    requests: Cell<usize>,
    idle_since: Cell<Instant>,
}

/// Memory of a [`BufferPool`], returned on drop.
pub struct Charge {
    account: Rc<Account>,
    purpose: Purpose,
    bytes: usize,
}

/// Keeps a connection from counting as idle.
pub struct ActiveRequest {
    account: Rc<Account>,
    ended: Option<Instant>,
}

impl BufferPool {
    pub fn new(capacity_bytes: usize) -> BufferPool {
        BufferPool(Arc::new(Usage {
            capacity_bytes,
            used_bytes: 0.into(),
            holders: 0.into(),
            created: Instant::now(),
            contended_until_ms: 0.into(),
        }))
    }

    pub fn used_bytes(&self) -> usize {
        self.0.used_bytes.load(Relaxed)
    }

    pub fn is_crowded(&self) -> bool {
        self.used_bytes() > self.eighths(7)
    }

    fn eighths(&self, count: usize) -> usize {
        self.0.capacity_bytes / 8 * count
    }

    /// The shares add up to half of the pool, so some connection exceeds its share whenever the pool is short.
    fn share_bytes(&self) -> usize {
        self.eighths(4) / self.0.holders.load(Relaxed).max(1)
    }

    fn age_ms(&self) -> u64 {
        self.0.created.elapsed().as_millis() as u64
    }

    fn record_shortage(&self) {
        self.0.contended_until_ms.store(self.age_ms() + CONTENTION.as_millis() as u64, Relaxed);
    }

    fn is_contended(&self) -> bool {
        self.age_ms() < self.0.contended_until_ms.load(Relaxed)
    }
}

impl Account {
    pub fn new(id: u64, memory: MemoryBudget) -> Rc<Account> {
        Rc::new(Account {
            id,
            memory,
            lagging_responses: Cell::new(0),
            held_bytes: Default::default(),
            requests: Cell::new(0),
            idle_since: Cell::new(Instant::now()),
        })
    }

    /// An empty charge.
    pub fn charge(self: &Rc<Self>, purpose: Purpose) -> Charge {
        Charge { account: self.clone(), purpose, bytes: 0 }
    }

    /// Charges these bytes, if there is room.
    pub fn try_charge(self: &Rc<Self>, purpose: Purpose, bytes: usize) -> Option<Charge> {
        let mut charge = self.charge(purpose);
        charge.try_resize(bytes).then_some(charge)
    }

    /// Whether its lagging streams must make room for other streams, or for other connections.
    pub fn must_yield(&self) -> bool {
        let streams = &self.memory.streams;
        let exceeds_share = self.held(Purpose::Stream).get() > streams.share_bytes();
        exceeds_share && streams.is_contended() || self.memory.connections.is_contended()
    }

    pub fn begin_request(self: &Rc<Self>) -> ActiveRequest {
        self.requests.update(|count| count + 1);
        ActiveRequest { account: self.clone(), ended: None }
    }

    pub fn requests(&self) -> usize {
        self.requests.get()
    }

    /// Resolves when the connection has had no request for `timeout`, which counts from now at the earliest.
    pub async fn idle_for(&self, timeout: Duration) {
        let mut remaining = timeout;
        while !remaining.is_zero() {
            sleep(remaining).await;
            remaining = timeout.saturating_sub(self.idle_time());
        }
    }

    /// Resolves when the connection is idle and must make room for new ones.
    pub async fn evicted(&self) {
        loop {
            self.idle_for(CROWDED_IDLE_TIMEOUT).await;
            if self.memory.connections.is_crowded() {
                return;
            }
        }
    }

    fn idle_time(&self) -> Duration {
        let is_busy = self.requests.get() > 0 || self.held(Purpose::Stream).get() > 0;
        if is_busy { Duration::ZERO } else { self.idle_since.get().elapsed() }
    }

    fn held(&self, purpose: Purpose) -> &Cell<usize> {
        &self.held_bytes[purpose as usize]
    }
}

impl Charge {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the size, unless it would grow beyond the connection's limit.
    pub fn try_resize(&mut self, bytes: usize) -> bool {
        let fits = self.has_room_for(bytes);
        if fits {
            self.set(bytes);
        }
        fits
    }

    /// Changes the size to that of memory which is in use already. Returns whether it is within the connection's limit.
    pub fn resize(&mut self, bytes: usize) -> bool {
        let fits = self.has_room_for(bytes);
        self.set(bytes);
        fits
    }

    /// Moves some of its bytes to a charge of their own.
    pub fn split_off(&mut self, bytes: usize) -> Charge {
        self.bytes -= bytes;
        Charge { account: self.account.clone(), purpose: self.purpose, bytes }
    }

    /// Workers that check at the same time may exceed the limit by one charge each.
    fn has_room_for(&self, bytes: usize) -> bool {
        let pool = self.pool();
        let fits = bytes <= self.bytes || pool.used_bytes() + (bytes - self.bytes) <= self.limit_bytes(bytes);
        if !fits {
            pool.record_shortage();
        }
        fits
    }

    /// How far this charge may fill its pool. The last part is kept for connections that hold little.
    fn limit_bytes(&self, bytes: usize) -> usize {
        let pool = self.pool();
        let other_bytes = self.account.held(self.purpose).get() - self.bytes;
        pool.eighths(match self.purpose {
            Purpose::Connection => 8,
            Purpose::Stream if other_bytes == 0 => 8,
            Purpose::Stream if other_bytes + bytes <= pool.share_bytes() => 7,
            Purpose::Stream => 6,
        })
    }

    fn set(&mut self, bytes: usize) {
        if bytes == self.bytes {
            return;
        }
        let usage = &self.pool().0;
        if bytes > self.bytes {
            usage.used_bytes.fetch_add(bytes - self.bytes, Relaxed);
        } else {
            usage.used_bytes.fetch_sub(self.bytes - bytes, Relaxed);
        }
        let held = self.account.held(self.purpose);
        let held_before = held.replace(held.get() - self.bytes + bytes);
        if held_before == 0 {
            usage.holders.fetch_add(1, Relaxed);
        } else if held.get() == 0 {
            usage.holders.fetch_sub(1, Relaxed);
        }
        self.bytes = bytes;
    }

    fn pool(&self) -> &BufferPool {
        match self.purpose {
            Purpose::Connection => &self.account.memory.connections,
            Purpose::Stream => &self.account.memory.streams,
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl ActiveRequest {
    /// Ends the request without reading the clock again.
    pub fn end_at(mut self, now: Instant) {
        self.ended = Some(now);
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        self.account.requests.update(|count| count - 1);
        self.account.idle_since.set(self.ended.unwrap_or_else(Instant::now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::iter::from_fn;

    fn fill(account: &Rc<Account>) -> Vec<Charge> {
        from_fn(|| account.try_charge(Purpose::Stream, 10)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn full_connections_leave_room_for_the_first_stream_of_others_and_yield_for_a_while() {
        let memory = MemoryBudget { streams: BufferPool::new(800), ..MemoryBudget::new(0, 0) };
        let accounts = Vec::from_iter((0..8).map(|id| Account::new(id, memory.clone())));
        let early = accounts[0].try_charge(Purpose::Stream, 500).unwrap();
        assert!(!accounts[0].must_yield(), "nothing has been refused");
        let charges = Vec::from_iter(accounts.iter().map(fill));
        assert_eq!(Vec::from_iter(charges.iter().map(Vec::len)), [10, 10, 1, 1, 1, 1, 1, 1]);
        assert!(accounts[0].must_yield() && !accounts[7].must_yield());
        sleep(CONTENTION).await;
        assert!(!accounts[0].must_yield());
        drop((early, charges));
        assert_eq!((memory.streams.used_bytes(), memory.streams.0.holders.load(Relaxed)), (0, 0));
    }
}
