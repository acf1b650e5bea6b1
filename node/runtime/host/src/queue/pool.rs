//! A semaphore across cores, whose uncontended use writes only to the caller's own cache line.
//!
//! Released slots stay in the shard's [`Lease`] for its next operations. A shard that lacks slots takes them from the
//! others' leases without their help, so an idle shard hoards nothing. While any operation waits, all slots pass through
//! the lock, and go to the waiters in turn.

use super::Flow;
use super::waiters::{Place, Stage, Waiters};
use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
    },
    task::Waker,
};

/// The unused slots that one shard keeps. Aligned to a pair of cache lines, which CPUs fetch together.
#[derive(Debug)]
#[repr(align(128))]
pub(super) struct Lease {
    shard: usize,
    idle: AtomicU32,
}

#[derive(Debug)]
pub(super) struct Pool {
    capacity: u32,
    /// Whether an operation waits. It changes only under the lock.
    is_contended: AtomicBool,
    state: Padded<Mutex<State>>,
}

/// Keeps the lock's traffic off the cache line that every operation reads.
#[derive(Debug)]
#[repr(align(128))]
struct Padded<T>(T);

#[derive(Debug, Default)]
struct State {
    /// Slots that are neither leased nor in use.
    free: u32,
    leases: Vec<Arc<Lease>>,
    /// The lease that is reclaimed from next.
    next_lease: usize,
    waiters: Waiters,
}

impl Pool {
    pub(super) fn new(capacity: u32) -> Self {
        let state = Padded(Mutex::new(State { free: capacity, ..State::default() }));
        Pool { capacity, is_contended: AtomicBool::new(false), state }
    }

    pub(super) fn capacity(&self) -> u32 {
        self.capacity
    }

    /// Adds a shard.
    pub(super) fn join(&self) -> Arc<Lease> {
        let mut state = self.lock();
        let lease = Arc::new(Lease { shard: state.leases.len(), idle: AtomicU32::new(0) });
        state.leases.push(Arc::clone(&lease));
        lease
    }

    /// Takes slots from the shard's own lease, unless that would overtake a waiter.
    #[inline]
    pub(super) fn take_leased(&self, lease: &Lease, weight: u32) -> bool {
        let idle = lease.idle.load(SeqCst);
        idle >= weight
            && !self.is_contended.load(SeqCst)
            && lease.idle.compare_exchange(idle, idle - weight, SeqCst, SeqCst).is_ok()
    }

    /// Takes slots wherever they are unused, or else returns the operation's place in the queue.
    pub(super) fn take_or_queue(
        &self,
        lease: &Lease,
        flow: Flow,
        stage: Stage,
        weight: u32,
        waker: &Waker,
    ) -> Option<Place> {
        let mut state = self.lock();
        if state.waiters.is_empty() {
            state.free += lease.idle.swap(0, SeqCst);
            if !state.reclaim(weight) {
                // `release` adds to its lease and then reads the flag. So either this second search finds its slots,
                // or it sees the flag and returns them itself.
                self.is_contended.store(true, SeqCst);
                if state.reclaim(weight) {
                    self.is_contended.store(false, SeqCst);
                }
            }
            if state.free >= weight {
                state.free -= weight;
                return None;
            }
        }
        let place = state.waiters.push(flow, lease.shard, stage, weight, waker.clone());
        // Slots may be free that were too few for the operation whose turn it was.
        self.grant(state);
        Some(place)
    }

    /// Whether a queued operation has received its slots. If not, `waker` is woken when it does.
    pub(super) fn is_granted(&self, place: Place, waker: &Waker) -> bool {
        !self.lock().waiters.set_waker(place, waker)
    }

    /// Removes a queued operation, and passes on its slots if it has received them.
    pub(super) fn cancel(&self, place: Place, weight: u32) {
        let mut state = self.lock();
        let waiter = state.waiters.remove(place);
        if waiter.is_none() {
            state.free += weight;
        }
        self.grant(state);
    }

    #[inline]
    pub(super) fn release(&self, lease: &Lease, weight: u32) {
        lease.idle.fetch_add(weight, SeqCst);
        if self.is_contended.load(SeqCst) {
            let mut state = self.lock();
            state.free += lease.idle.swap(0, SeqCst);
            self.grant(state);
        }
    }

    /// Gives free slots to the waiters in turn, and wakes them after unlocking.
    fn grant(&self, mut state: MutexGuard<'_, State>) {
        let mut granted = Vec::new();
        loop {
            let free = state.free;
            let Some(waiter) = state.waiters.pop_within(free) else { break };
            state.free -= waiter.weight;
            granted.push(waiter.waker);
        }
        assert!(state.free <= self.capacity, "a slot was released twice");
        if state.waiters.is_empty() {
            self.is_contended.store(false, SeqCst);
        }
        drop(state);
        for waker in granted {
            waker.wake();
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Takes slots from the leases until `wanted` are free, and returns whether they are. Each lease keeps the rest,
    /// which its shard will probably need again.
    fn reclaim(&mut self, wanted: u32) -> bool {
        for _ in 0..self.leases.len() {
            if self.free >= wanted {
                break;
            }
            self.next_lease = (self.next_lease + 1) % self.leases.len();
            let idle = &self.leases[self.next_lease].idle;
            let mut found = idle.load(SeqCst);
            while found > 0 {
                let taken = found.min(wanted - self.free);
                match idle.compare_exchange(found, found - taken, SeqCst, SeqCst) {
                    Ok(_) => {
                        self.free += taken;
                        break;
                    }
                    Err(changed) => found = changed,
                }
            }
        }
        self.free >= wanted
    }
}
