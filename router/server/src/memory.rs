//! The router's memory budget for requests and responses in flight, shared by all workers.
//!
//! Each use has its own pool. A request waits for them only in the order of the fields of [`MemoryBudget`], and the
//! oldest permit of a pool may always grow, so requests cannot deadlock. Small requests never come here: they
//! are charged only to their connection's [account](crate::account).
//!
//! A connection may fill a pool. But while another one waits, it gets nothing beyond its share.

use crate::account::BufferPool;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

/// A smaller budget would serialize ordinary pages.
const BUDGET_BYTES_MIN: usize = 64 << 20;
/// The least memory for connections: a few hundred of HTTP/2, or a few thousand of HTTP/1.
const CONNECTIONS_BYTES_MIN: usize = 64 << 20;
/// One HTTP/2 connection can use the windows of all its streams.
const STREAMS_BYTES_MIN: usize = 48 << 20;
/// Permits up to this size overtake larger ones, which leave them a quarter of the pool.
const SMALL_PERMIT_BYTES_MAX: usize = 2 << 20;
pub const NO_CONNECTION: u64 = 0;

#[derive(Clone)]
pub struct MemoryBudget {
    /// The tasks and buffers of connections.
    pub connections: BufferPool,
    /// The heads, flow-control windows, small bodies and small responses of requests.
    pub streams: BufferPool,
    /// Request bodies, from their first byte until the response.
    pub bodies: MemoryPool,
    /// The same after decompression.
    pub decompressed: MemoryPool,
    /// Responses, from the admission of their request until the client has read them.
    pub responses: MemoryPool,
    /// Parsed requests, and the items that responses are made of.
    pub work: MemoryPool,
}

#[derive(Clone)]
pub struct MemoryPool(Arc<Mutex<State>>);

/// Memory of a pool, returned on drop.
pub struct MemoryPermit {
    pool: MemoryPool,
    id: u64,
}

#[derive(Default)]
struct State {
    capacity_bytes: usize,
    used_bytes: usize,
    next_id: u64,
    /// By ID, so the oldest is first.
    holders: BTreeMap<u64, Holder>,
    waiters: BTreeMap<u64, Waiter>,
    /// The connections that have permits, by their IDs.
    owners: BTreeMap<u64, Owner>,
}

#[derive(Default)]
struct Owner {
    bytes: usize,
    permits: usize,
    waiters: usize,
}

struct Holder {
    owner: u64,
    bytes: usize,
    expected_bytes: usize,
}

#[derive(Default)]
struct Waiter {
    total_bytes: usize,
    /// The items of a batch wait for one permit together.
    wakers: Vec<Waker>,
}

struct ChargedBytes {
    bytes: Bytes,
    _permit: MemoryPermit,
}

impl MemoryBudget {
    /// The pools that can be waited for divide `bytes`. Connections and streams come on top of that.
    pub fn new(bytes: usize, response_bytes_max: usize) -> MemoryBudget {
        let eighth = bytes.max(BUDGET_BYTES_MIN) / 8;
        MemoryBudget {
            connections: BufferPool::new(CONNECTIONS_BYTES_MIN.max(4 * eighth)),
            streams: BufferPool::new(STREAMS_BYTES_MIN.max(2 * eighth)),
            bodies: MemoryPool::new(2 * eighth),
            decompressed: MemoryPool::new(eighth),
            responses: MemoryPool::new(response_bytes_max.min(2 * eighth)),
            work: MemoryPool::new(3 * eighth),
        }
    }

    /// By the name of the pool.
    pub fn used_bytes(&self) -> [(&'static str, usize); 6] {
        [
            ("connections", self.connections.used_bytes()),
            ("streams", self.streams.used_bytes()),
            ("bodies", self.bodies.used_bytes()),
            ("decompressed", self.decompressed.used_bytes()),
            ("responses", self.responses.used_bytes()),
            ("work", self.work.used_bytes()),
        ]
    }
}

impl MemoryPool {
    pub fn new(capacity_bytes: usize) -> MemoryPool {
        MemoryPool(Arc::new(Mutex::new(State { capacity_bytes, ..State::default() })))
    }

    /// An empty permit, which will probably grow to this size. It is for memory that no client can hold on to.
    pub fn permit(&self, expected_bytes: usize) -> MemoryPermit {
        self.permit_for(NO_CONNECTION, expected_bytes)
    }

    /// Like [`MemoryPool::permit`], but it counts towards the share of the connection `owner`.
    pub fn permit_for(&self, owner: u64, expected_bytes: usize) -> MemoryPermit {
        let mut state = self.lock();
        let id = state.next_id;
        state.next_id += 1;
        state.holders.insert(id, Holder { owner, bytes: 0, expected_bytes });
        state.owners.entry(owner).or_default().permits += 1;
        MemoryPermit { pool: self.clone(), id }
    }

    pub fn used_bytes(&self) -> usize {
        self.lock().used_bytes
    }

    pub fn has_waiters(&self) -> bool {
        !self.lock().waiters.is_empty()
    }

    pub fn exceeds_share(&self, owner: u64) -> bool {
        self.lock().exceeds_share(owner)
    }

    /// Whether a connection exceeds its share while one that does not is waiting.
    pub fn must_yield(&self, owner: u64) -> bool {
        self.lock().must_yield(owner)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl MemoryPermit {
    /// Grows to at least this size, if that needs no waiting.
    pub fn try_grow_to(&self, total_bytes: usize) -> bool {
        self.pool.lock().try_grow(self.id, total_bytes)
    }

    /// Grows to at least this size.
    pub async fn grow_to(&self, total_bytes: usize) {
        poll_fn(|context| {
            let mut state = self.pool.lock();
            if state.try_grow(self.id, total_bytes) {
                return Poll::Ready(());
            }
            if !state.waiters.contains_key(&self.id) {
                state.owner_of(self.id).waiters += 1;
            }
            let waiter = state.waiters.entry(self.id).or_default();
            waiter.total_bytes = waiter.total_bytes.max(total_bytes);
            if !waiter.wakers.iter().any(|waker| waker.will_wake(context.waker())) {
                waiter.wakers.push(context.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }

    /// Resizes the permit to these bytes, even beyond the limit, and keeps it until they are freed.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        {
            let mut state = self.pool.lock();
            state.remove_waiter(self.id);
            state.resize(self.id, bytes.len());
            state.grant();
        }
        Bytes::from_owner(ChargedBytes { bytes, _permit: self })
    }
}

impl Drop for MemoryPermit {
    fn drop(&mut self) {
        let mut state = self.pool.lock();
        state.remove(self.id);
        state.grant();
    }
}

impl AsRef<[u8]> for ChargedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl State {
    fn try_grow(&mut self, id: u64, total_bytes: usize) -> bool {
        let holder = &self.holders[&id];
        if total_bytes <= holder.bytes {
            return true;
        }
        let needed_bytes = self.used_bytes + total_bytes - holder.bytes;
        let fits = if total_bytes.max(holder.expected_bytes) <= SMALL_PERMIT_BYTES_MAX {
            needed_bytes <= self.capacity_bytes
        } else {
            needed_bytes <= self.capacity_bytes / 4 * 3 && self.is_next(id)
        };
        let may_grow = fits && !self.must_yield(holder.owner) || self.holders.keys().next() == Some(&id);
        if may_grow {
            self.resize(id, total_bytes);
        }
        may_grow
    }

    /// Whether no older permit waits, apart from those that must yield to this one.
    fn is_next(&self, id: u64) -> bool {
        let exceeds_share = |id: &u64| self.exceeds_share(self.holders[id].owner);
        self.waiters.range(..id).all(|(older, _)| exceeds_share(older) && !exceeds_share(&id))
    }

    /// The shares add up to half of the pool, so some connection exceeds its share whenever the pool is short.
    fn share_bytes(&self) -> usize {
        self.capacity_bytes / 2 / self.owners.len().max(1)
    }

    fn exceeds_share(&self, owner: u64) -> bool {
        self.owners.get(&owner).is_some_and(|owner| owner.bytes > self.share_bytes())
    }

    fn must_yield(&self, owner: u64) -> bool {
        let share_bytes = self.share_bytes();
        !self.waiters.is_empty()
            && self.exceeds_share(owner)
            && self.owners.values().any(|other| other.waiters > 0 && other.bytes <= share_bytes)
    }

    fn owner_of(&mut self, id: u64) -> &mut Owner {
        self.owners.get_mut(&self.holders[&id].owner).expect("an owner is listed while it has a permit")
    }

    fn resize(&mut self, id: u64, bytes: usize) {
        let holder = self.holders.get_mut(&id).expect("a permit is listed until it is dropped");
        let old_bytes = std::mem::replace(&mut holder.bytes, bytes);
        self.used_bytes = self.used_bytes - old_bytes + bytes;
        let owner = self.owner_of(id);
        owner.bytes = owner.bytes - old_bytes + bytes;
    }

    fn remove_waiter(&mut self, id: u64) -> Option<Waiter> {
        let waiter = self.waiters.remove(&id)?;
        self.owner_of(id).waiters -= 1;
        Some(waiter)
    }

    fn remove(&mut self, id: u64) {
        self.resize(id, 0);
        self.remove_waiter(id);
        let owner = self.owner_of(id);
        owner.permits -= 1;
        if owner.permits == 0 {
            self.owners.remove(&self.holders[&id].owner);
        }
        self.holders.remove(&id);
    }

    /// Serves the waiters that fit, oldest first.
    fn grant(&mut self) {
        let mut after = Bound::Unbounded;
        while let Some((&id, waiter)) = self.waiters.range((after, Bound::Unbounded)).next() {
            let total_bytes = waiter.total_bytes;
            after = Bound::Excluded(id);
            if self.try_grow(id, total_bytes)
                && let Some(waiter) = self.remove_waiter(id)
            {
                for waker in waiter.wakers {
                    waker.wake();
                }
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::Context;

    const MIB: usize = 1 << 20;

    /// Polls once.
    pub(crate) fn poll_now<T>(future: impl Future<Output = T>) -> Option<T> {
        match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }

    #[test]
    fn growing_permits_all_finish_and_only_the_oldest_exceeds_the_limit() {
        let pool = MemoryPool::new(32 * MIB);
        let mut growing: Vec<_> = (0..64).map(|_| (pool.permit(9 * MIB), 0)).collect();
        let mut rounds = 0;
        while !growing.is_empty() {
            rounds += 1;
            assert!(rounds <= 64 * 9, "{} permits are stuck", growing.len());
            for (permit, bytes) in growing.iter_mut().rev() {
                if poll_now(permit.grow_to(*bytes + MIB)).is_some() {
                    *bytes += MIB;
                }
                assert!(pool.used_bytes() <= (24 + 9) * MIB);
            }
            growing.retain(|(_, bytes)| *bytes < 9 * MIB);
        }
        assert_eq!(pool.used_bytes(), 0);
    }

    #[test]
    fn small_permits_overtake_large_ones_and_large_ones_keep_their_order() {
        let pool = MemoryPool::new(32 * MIB);
        let [first, second, third, small] = [20, 20, 3, 1].map(|size| pool.permit(size * MIB));
        assert!(first.try_grow_to(20 * MIB));
        assert_eq!(poll_now(second.grow_to(20 * MIB)), None);
        assert!(!third.try_grow_to(3 * MIB) && small.try_grow_to(MIB));
        drop(first);
        assert_eq!((pool.used_bytes(), pool.has_waiters()), (21 * MIB, false));
    }

    #[test]
    fn a_connection_fills_the_pool_alone_but_gets_no_more_than_its_share_while_another_waits() {
        for (count, bytes) in [(32, MIB), (8, 3 * MIB)] {
            let pool = MemoryPool::new(32 * MIB);
            let mut held = Vec::from_iter((0..count).map(|_| pool.permit_for(1, bytes)));
            assert!(held.iter().all(|permit| permit.try_grow_to(bytes)));
            let older = pool.permit_for(1, bytes);
            assert_eq!(poll_now(older.grow_to(bytes)), None);
            assert!(!pool.must_yield(1), "only its own request waits");
            let other = pool.permit_for(2, bytes);
            assert_eq!(poll_now(other.grow_to(bytes)), None);
            assert!(pool.must_yield(1) && !pool.must_yield(2));
            held.pop();
            assert!(other.try_grow_to(bytes) && !older.try_grow_to(bytes) && !pool.must_yield(1));
            drop((held, older, other));
            assert!(pool.lock().owners.is_empty());
        }
    }

    #[test]
    fn attached_memory_is_held_until_the_last_byte_is_freed() {
        let pool = MemoryPool::new(MIB);
        let bytes = pool.permit(0).attach(vec![0; 100].into());
        let last = bytes.slice(99..);
        drop(bytes);
        assert_eq!(pool.used_bytes(), 100);
        drop(last);
        assert_eq!(pool.used_bytes(), 0);
    }
}
