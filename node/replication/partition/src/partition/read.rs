//! The read path: strongly consistent under the lease, eventually consistent from the applied state.
//!
//! Whether this replica may serve the read is checked before reading the data and again just before responding.
//!
//! Every response that rests on the lease passes [`Partition::readable`] after its request has arrived. On a machine that
//! cannot detect pauses, that waits until a quorum has confirmed the lease.

use super::{Image, Partition};
use crate::error::ReadError;
use crate::hub::steps::Cost;
use crate::hub::waits::Wait;
use crate::mutants;
use evenkeel_expression::ConditionView;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::key::INDEX_TABLE;
use evenkeel_model::{Generation, Slot};
use evenkeel_paxos::{MemberKind, Time};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

/// How long a read waits for the leader to obtain its lease.
const LEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// A range of encoded keys to be read.
#[derive(Clone)]
pub struct RangeRequest<'a> {
    /// The inclusive lower bound.
    pub lower: &'a [u8],
    /// The exclusive upper bound, if any.
    pub upper: Option<&'a [u8]>,
    pub reverse: bool,
    pub items_max: usize,
    /// Maximum data by DynamoDB's item sizes. The item that reaches it is the last.
    pub bytes_max: usize,
    /// The condition for an item to be in the page. Items that do not meet it count towards the limits all the same.
    pub filter: Option<ConditionView<'a>>,
}

impl RangeRequest<'_> {
    /// All keys in ascending order, without limits or a filter.
    pub fn all() -> Self {
        RangeRequest {
            lower: &[],
            upper: None,
            reverse: false,
            items_max: usize::MAX,
            bytes_max: usize::MAX,
            filter: None,
        }
    }
}

/// Consecutive items of a range.
#[derive(Clone, Debug)]
pub struct Page {
    /// The slot up to which the log was applied when the page was read.
    pub applied: Slot,
    /// Keys and stored items, in the requested order.
    pub items: Vec<(Rc<[u8]>, Image)>,
    /// Whether the range continues after the last examined item.
    pub more: bool,
    /// How many items were examined, whether they are in the page or not.
    pub scanned: usize,
    /// Their size by DynamoDB's rules.
    pub scanned_bytes: u64,
    /// The last examined key, or a resume position if nothing was found up to there and the range continues.
    pub last: Option<Rc<[u8]>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub items: u64,
    /// Their size by DynamoDB's rules, in bytes.
    pub bytes: u64,
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Whether this member holds the lease by its own clock. After a hidden pause that may be wrong, so a response that
    /// must be current needs [`confirm_lease`](Self::confirm_lease).
    pub fn serves(&self) -> bool {
        self.may_read().is_some()
    }

    /// Succeeds if the applied state has every write that was acknowledged before this call.
    ///
    /// # Errors
    /// [`ReadError::NotLeader`]; at once if this member does not hold the lease.
    pub async fn confirm_lease(&self) -> Result<(), ReadError> {
        if self.serves() { self.readable().await.map(drop) } else { Err(self.redirect().into()) }
    }

    /// Whether its table was deleted. It then serves only stream records.
    pub fn is_deleted(&self) -> bool {
        self.group.borrow().meta.features.table.as_ref().is_some_and(|table| table.is_deleted)
    }

    /// Whether requests for this item belong here.
    pub(crate) fn serves_key(&self, key: &[u8]) -> bool {
        self.row.owns(key) && !self.is_deleted()
    }

    /// Whether an eventually consistent read would be answered at this moment.
    pub fn serves_eventual(&self) -> bool {
        !self.is_closed() && self.has_content().is_ok()
    }

    /// The current tenure, if this member holds the lease by its own clock.
    pub(crate) fn may_read(&self) -> Option<u64> {
        // The children accept writes from now on, whatever is left of the parent's lease.
        if self.is_split() {
            return None;
        }
        let group = self.group.borrow();
        // A sole member cannot be replaced, so it saves the clock reading.
        let now = if group.replica.is_sole() { Time(0) } else { self.hub.peers.now_for_lease() };
        let environment = self.environment(&group.addresses);
        group.replica.may_read(now, &environment).then(|| self.lifecycle.tenure())
    }

    /// The same if the lease needs no confirmation.
    #[inline]
    fn may_read_at_once(&self) -> Option<u64> {
        self.may_read().filter(|_| self.hub.peers.trusts_lease() || self.group.borrow().replica.is_sole())
    }

    /// If this member leads, waits briefly for the lease, and for its confirmation if it needs one. From then on the
    /// applied state has every write that was acknowledged before this call.
    pub(crate) async fn readable(&self) -> Result<u64, ReadError> {
        if let Some(tenure) = self.may_read_at_once() {
            return Ok(tenure);
        }
        let peers = &self.hub.peers;
        self.await_lease((!peers.trusts_lease()).then(|| peers.next_request())).await
    }

    /// Whether a quorum has answered requests of `since` or later. If not, asks the members that have not.
    fn poll_confirmation(&self, since: Time, waker: &Waker) -> bool {
        let group = self.group.borrow();
        let peers = &self.hub.peers;
        let environment = self.environment(&group.addresses);
        let confirmed_at = peers.supports().confirmed_at(since);
        if group.replica.may_read(confirmed_at, &environment) {
            return true;
        }
        let supporters = group.replica.supporters(self.hub.now(), &environment);
        for core in supporters.filter_map(|member| group.addresses.core(member)) {
            peers.await_confirmation(core, since, waker);
        }
        false
    }

    /// Waits for the lease. With `since`, only support that was requested from then on counts.
    async fn await_lease(&self, since: Option<Time>) -> Result<u64, ReadError> {
        let sure = poll_fn(|context| {
            let tenure = self.may_read();
            if tenure.is_some() && since.is_some_and(|since| !self.poll_confirmation(since, context.waker()))
            {
                return Poll::Pending;
            }
            let group = self.group.borrow();
            let may_be = !self.lifecycle.is_stopped() && (group.leads() || group.replica.is_sole());
            if tenure.is_some() || !may_be {
                return Poll::Ready(tenure);
            }
            self.lifecycle.await_leader(context.waker());
            Poll::Pending
        });
        let tenure =
            self.hub.runtime.within(LEASE_TIMEOUT, self.hub.waits.during(Wait::Leader, sure)).await.flatten();
        tenure.ok_or_else(|| self.redirect().into())
    }

    /// Whether a read that began in `tenure` may be answered, now that the data is read; waits briefly for the lease.
    /// The confirmation in [`readable`](Self::readable) covers the whole read.
    pub(crate) async fn still_readable(&self, tenure: u64) -> Result<(), ReadError> {
        if self.mutant_enabled(mutants::LEASE_NOT_CHECKED_AGAIN) {
            return Ok(());
        }
        let current = match self.may_read() {
            Some(current) => current,
            None => self.await_lease(None).await?,
        };
        // Holding a lease again is not enough: another member may have led in between.
        if current == tenure { Ok(()) } else { Err(self.redirect().into()) }
    }

    /// Whether this member has content from which to answer eventually consistent reads.
    pub(crate) fn has_content(&self) -> Result<(), ReadError> {
        let group = self.group.borrow();
        let kind = group.replica.configuration().kind(group.replica.member().id);
        let has_tree = kind == Some(MemberKind::Storage) || self.mutant_enabled(mutants::LOG_REPLICA_READ);
        // An initial member that was down during the restore still needs a snapshot.
        let has_begun = self.row.generation != Generation::WITH_CONTENT || self.applied() > Slot(0);
        // A replaced replica keeps its data for a while but receives no more writes.
        if has_tree
            && has_begun
            && !self.lifecycle.is_suspended()
            && !self.lifecycle.is_removed()
            && !self.is_split()
        {
            return Ok(());
        }
        drop(group);
        Err(self.redirect().into())
    }

    /// The stored item of a key, strongly consistent.
    pub async fn get(&self, key: &[u8]) -> Result<Option<Image>, ReadError> {
        self.count_request();
        let tenure = self.readable().await?;
        let image = self.read(key).await?;
        // The read may have waited for the disk beyond the end of the lease.
        self.still_readable(tenure).await?;
        Ok(image)
    }

    /// The stored item of a key, eventually consistent.
    pub async fn get_eventual(&self, key: &[u8]) -> Result<Option<Image>, ReadError> {
        self.count_request();
        self.has_content()?;
        if self.mutant_enabled(mutants::EVENTUAL_READ_OF_ACCEPTED) {
            return Ok(self.newest(&Rc::from(key)).await?.image);
        }
        self.read(key).await
    }

    /// Passes the stored item of a key to `read`, unless [`get`](Self::get) or [`get_eventual`](Self::get_eventual)
    /// would wait or fail. Nothing changes during the call, so one lease check covers it.
    #[inline]
    pub fn try_get<T>(
        &self,
        key: &[u8],
        is_consistent: bool,
        read: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<T> {
        let may_serve = if is_consistent {
            self.may_read_at_once().is_some()
        } else {
            self.has_content().is_ok() && !self.mutant_enabled(mutants::EVENTUAL_READ_OF_ACCEPTED)
        };
        if !may_serve || self.check_read(key).is_err() {
            return None;
        }
        let read_cheap = |item: Option<&[u8]>| (!Cost::of_read(item).needs_turn()).then(|| read(item));
        self.engine.reader().try_get(self.row.id, key, read_cheap)?
    }

    pub(crate) async fn read(&self, key: &[u8]) -> Result<Option<Image>, ReadError> {
        self.check_read(key)?;
        self.applied_image(key).await
    }

    /// The preconditions of every read of a key, inline or not, at either consistency.
    #[inline]
    fn check_read(&self, key: &[u8]) -> Result<(), ReadError> {
        self.global().check_readable()?;
        if !self.serves_key(key) {
            return Err(ReadError::NotOwned(self.row.id));
        }
        Ok(())
    }

    /// Runs a read of the engine on behalf of this partition's table.
    #[inline]
    pub(crate) fn read_pages<F: Future>(&self, read: F) -> impl Future<Output = F::Output> {
        self.hub.waits.during_read(self.engine.pages().drive_queue(), self.row.table, read)
    }

    /// The applied image of a key, without any check.
    pub(crate) async fn applied_image(&self, key: &[u8]) -> Result<Option<Image>, ReadError> {
        let stored = self.read_pages(self.engine.reader().stored_get(self.row.id, key)).await;
        let stored = stored.map_err(|error| self.repair().read_error(error))?;
        Ok(self.hub.unpack_in_turn(stored).await)
    }

    /// A page of a range, strongly consistent. The range may reach beyond the partition's own. Other partitions answer
    /// for that part, and `more` does not count it.
    pub async fn range(&self, request: RangeRequest<'_>) -> Result<Page, ReadError> {
        self.count_request();
        let tenure = self.readable().await?;
        let page = self.page(request, INDEX_TABLE).await?;
        self.still_readable(tenure).await?;
        Ok(page)
    }

    /// A page of a range, eventually consistent.
    pub async fn range_eventual(&self, request: RangeRequest<'_>) -> Result<Page, ReadError> {
        self.count_request();
        self.has_content()?;
        self.page(request, INDEX_TABLE).await
    }

    /// Waits until a slot beyond `after` is applied, `max_wait` expires, or the partition closes. Returns the applied
    /// slot.
    pub async fn changed(&self, after: Slot, max_wait: Duration) -> Slot {
        // The answer is the same whether time ran out or not.
        let _ = self.hub.runtime.within(max_wait, self.until_changed(after)).await;
        self.applied()
    }

    /// Waits until more than `after` is applied, or the partition closes.
    pub async fn until_changed(&self, after: Slot) {
        self.lifecycle.until(|| self.is_closed() || self.applied() > after).await;
    }

    /// The number of this replica's sorted runs.
    ///
    /// # Errors
    /// If its root page cannot be read.
    pub async fn run_count(&self) -> Result<usize, ReadError> {
        Ok(self.engine.reader().run_count(self.row.id).await?)
    }

    /// The estimated number of items, which is 0 only if the replica is known to have none.
    pub fn items_unless_empty(&self) -> u64 {
        self.counts().items.max(u64::from(!self.engine.is_empty(self.row.id)))
    }

    pub fn counts(&self) -> Counts {
        let counts = self.engine.counts(self.row.id);
        Counts { items: counts.items, bytes: counts.bytes }
    }
}
