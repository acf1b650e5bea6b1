//! Compares replicas whose blind runs leave the content hash unknown.
//!
//! ```text
//! wait for the shard's turn ── choose the next range ── consistency point ── all members hash it ── equal: go on
//!                                                                                                └─ the minority is rebuilt
//! ```
//!
//! Each member must read the range from its tree at the point, and that tree holds all pages that are released meanwhile. A
//! *pass* therefore takes one short range per point, until it has gone once around the key space. A shard leads one periodic pass
//! at a time, at the pace of its scrub. Every member remembers where the last range ended, so a new leader goes on from there.

use super::verifier::Agreement;
use super::{
    Comparer, Difference, POINT_TIMEOUT, POINTS_MAX, POLL_INTERVAL, RETRY_INTERVAL, Scrub, ScrubError,
};
use crate::Activity;
use crate::message::Body;
use crate::partition::Partition;
use crate::shard::Shard;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, Slot};
use evenkeel_paxos::MemberId;
use evenkeel_storage::tree::DividedRange;
use evenkeel_storage::tree::compare::{KeyRange, coalesce};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// Polling interval of a pass that waits for its turn.
const TURN_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Polling interval of a member that waits for its flush. The tree is pinned meanwhile.
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The hash of each part of a range; `None` if a member has none.
type Hashes = Option<Rc<[u128]>>;

/// The last request for hashes.
#[derive(Clone)]
struct Request {
    point: Slot,
    range: Rc<DividedRange>,
    /// This member's answer, once it has one.
    answer: Option<Hashes>,
}

/// A replica's part in passes.
#[derive(Default)]
pub(super) struct RangeState {
    /// Where the last requested range ended.
    next_key: Vec<u8>,
    request: Option<Request>,
    /// As the leader: the answers to that request.
    answers: Vec<(MemberId, Hashes)>,
    /// As the leader: since when a pass is due.
    due_since_ns: Option<u64>,
}

/// The periodic passes that a shard leads.
#[derive(Default)]
pub(super) struct Passes {
    /// Each with the time since which it is due. The first has the turn.
    queue: RefCell<VecDeque<(PartitionId, u64)>>,
    /// When the next range may be read.
    next_range_ns: Cell<u64>,
}

/// A place in that queue.
struct Ticket {
    passes: Rc<Passes>,
    id: PartitionId,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.passes.queue.borrow_mut().retain(|(id, _)| *id != self.id);
    }
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// The longest time for which a partition led from here has been waiting for a complete comparison.
    pub fn comparison_age(&self) -> Duration {
        let hub = &self.core.hub;
        let oldest_ns = hub.scrub.passes.queue.borrow().iter().map(|(_, since_ns)| *since_ns).min();
        Duration::from_nanos(oldest_ns.map_or(0, |since_ns| hub.runtime.now_ns() - since_ns))
    }
}

impl<D: Disk, R: Runtime> Scrub<'_, D, R> {
    /// Starts to hash a range at a point, or repeats the answer.
    pub(crate) fn hash_range(self, leader: MemberId, point: Slot, range: Rc<DividedRange>) {
        let last = self.comparing.borrow().ranges.request.clone();
        // Another leader may have proposed the same slot, for another range.
        if let Some(last) =
            last.filter(|last| last.point > point || last.point == point && last.range == range)
        {
            if let Some(hashes) = last.answer.filter(|_| last.point == point) {
                self.send_hashes(leader, point, hashes);
            }
            return;
        }
        self.pin_trees();
        {
            let state = &mut self.comparing.borrow_mut().ranges;
            state.next_key = range.range.upper.clone().unwrap_or_default();
            state.request = Some(Request { point, range: Rc::clone(&range), answer: None });
        }
        let this = self.partition.weak();
        let runtime = self.hub().runtime.clone();
        self.partition.spawn_as(Activity::Scrubs, async move {
            let hashes = hash_at(&this, &runtime, point, &range).await;
            let Some(this) = this.upgrade().filter(|this| this.scrub().is_current(&range, point)) else {
                return;
            };
            let answer = Some(hashes.clone());
            this.scrub().comparing.borrow_mut().ranges.request = Some(Request { point, range, answer });
            this.scrub().send_hashes(leader, point, hashes);
        });
    }

    /// Whether this is the last request.
    fn is_current(self, range: &Rc<DividedRange>, point: Slot) -> bool {
        let is_same = |last: &Request| last.point == point && Rc::ptr_eq(&last.range, range);
        self.comparing.borrow().ranges.request.as_ref().is_some_and(is_same)
    }

    fn send_hashes(self, to: MemberId, point: Slot, hashes: Hashes) {
        if to == self.partition.member() {
            self.handle_hashes(to, point, hashes);
        } else {
            self.partition.replication().send_body(
                &self.partition.group.borrow(),
                to,
                Body::Hashes { point, hashes },
            );
        }
    }

    pub(crate) fn handle_hashes(self, from: MemberId, point: Slot, hashes: Hashes) {
        let RangeState { request, answers, .. } = &mut self.comparing.borrow_mut().ranges;
        if request.as_ref().is_some_and(|request| request.point == point) {
            answers.retain(|(member, _)| *member != from);
            answers.push((from, hashes));
        }
    }
}

/// Waits for the local flush at a point, and hashes a range of its tree.
async fn hash_at<D: Disk, R: Runtime>(
    partition: &Weak<Partition<D, R>>,
    runtime: &R,
    point: Slot,
    range: &Rc<DividedRange>,
) -> Hashes {
    let end_ns = runtime.now_ns() + POINT_TIMEOUT.as_nanos() as u64;
    loop {
        let this = partition.upgrade().filter(|this| this.scrub().is_current(range, point))?;
        let engine = this.engine.clone();
        let tree = engine.trees().consistency_tree(this.row.id).filter(|tree| tree.point.slot == point);
        let is_over =
            tree.is_some() || this.scrub().last_digest().passed >= point || runtime.now_ns() >= end_ns;
        if is_over {
            this.scrub().unpin_trees();
            drop(this);
            return Some(engine.trees().hash_parts(&*tree?, range).await.ok()??.into());
        }
        drop(this);
        runtime.sleep(FLUSH_POLL_INTERVAL).await;
    }
}

impl<D: Disk, R: Runtime> Comparer<D, R> {
    /// Makes a pass.
    pub(super) async fn compare_ranges(&self) -> Result<(), ScrubError> {
        let ticket = self.join_queue()?;
        while self.pass(&ticket).await?.is_continue() {}
        Ok(())
    }

    fn is_requested(&self) -> Result<bool, ScrubError> {
        Ok(self.leader()?.scrub().comparing.borrow().is_requested)
    }

    /// A pass ends at the first range that differs, because the rebuild replaces all of a replica. It must start again if
    /// an operator requests a comparison meanwhile, because its first ranges may be hours old.
    async fn pass(&self, ticket: &Ticket) -> Result<ControlFlow<()>, ScrubError> {
        let was_requested = self.is_requested()?;
        let first_key = self.leader()?.scrub().comparing.borrow().ranges.next_key.clone();
        let before_first = KeyRange { lower: Vec::new(), upper: Some(first_key.clone()) };
        let mut rest = VecDeque::from([KeyRange { lower: first_key, upper: None }]);
        rest.extend(Some(before_first).filter(|range| range.upper.as_deref() != Some(&[])));
        let mut agreement = self.leader()?.scrub().agreement(Slot(0), 0, usize::MAX);
        while let Some(wanted) = rest.pop_front() {
            self.await_turn(ticket).await?;
            let range = self.next_range(wanted.clone(), ticket).await?;
            if range.range.upper != wanted.upper {
                let lower = range.range.upper.clone().expect("it ends before the wanted range");
                rest.push_front(KeyRange { lower, upper: wanted.upper });
            }
            let (point, answers) = self.hashes_of(&range).await?;
            let total = |hashes: &[u128]| hashes.iter().fold(0, |sum: u128, hash| sum.wrapping_add(*hash));
            let sums: Vec<_> = answers.iter().map(|(member, hashes)| (*member, total(hashes))).collect();
            self.leader()?.scrub().comparing.borrow_mut().last.sums.clone_from(&sums);
            if sums.iter().any(|(_, sum)| *sum != sums[0].1) {
                self.report_parts(point, &range, &answers)?;
                return self.rebuild_wrong(point, &range.range, &sums).await.map(ControlFlow::Break);
            }
            if self.is_requested()? != was_requested {
                return Ok(ControlFlow::Continue(()));
            }
            agreement.add_range(range.range.lower.clone(), point, sums[0].1, sums.len());
        }
        let this = self.leader()?;
        this.scrub().comparing.borrow_mut().ranges.due_since_ns = None;
        if agreement.ranges.len() > 1 {
            // The first ranges may have been written since.
            this.scrub().want_point();
        }
        this.scrub().record_agreement(agreement);
        Ok(ControlFlow::Break(()))
    }

    fn join_queue(&self) -> Result<Ticket, ScrubError> {
        let this = self.leader()?;
        let id = this.row.id;
        let since_ns =
            *this.scrub().comparing.borrow_mut().ranges.due_since_ns.get_or_insert(self.runtime.now_ns());
        let passes = Rc::clone(&this.hub.scrub.passes);
        passes.queue.borrow_mut().push_back((id, since_ns));
        Ok(Ticket { passes, id })
    }

    /// Waits until a periodic pass may read its next range. One that was requested does not wait.
    async fn await_turn(&self, ticket: &Ticket) -> Result<(), ScrubError> {
        let Passes { queue, next_range_ns } = &*ticket.passes;
        while !self.is_requested()? {
            let is_first = queue.borrow().front().is_some_and(|(id, _)| *id == ticket.id);
            if is_first && self.runtime.now_ns() >= next_range_ns.get() {
                break;
            }
            self.runtime.sleep(TURN_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// The start of `wanted` that one point covers. Its cost delays the shard's next periodic range.
    async fn next_range(&self, wanted: KeyRange, ticket: &Ticket) -> Result<Rc<DividedRange>, ScrubError> {
        let engine = self.leader()?.engine.clone();
        let (range, bytes) =
            engine.trees().divide(ticket.id, wanted).await.map_err(|error| error.to_string())?;
        // Every shard also reads for the leaders of its other replicas.
        let members = self.leader()?.group.borrow().replica.configuration().ids().len() as u64;
        let pause =
            Duration::from_secs_f64((bytes * members) as f64 / engine.scrubber().bytes_per_second() as f64);
        ticket.passes.next_range_ns.set(self.runtime.now_ns() + pause.as_nanos() as u64);
        Ok(Rc::new(range))
    }

    /// Writes consistency points until all members have hashed the range at one.
    async fn hashes_of(
        &self,
        range: &Rc<DividedRange>,
    ) -> Result<(Slot, Vec<(MemberId, Rc<[u128]>)>), ScrubError> {
        for _ in 0..POINTS_MAX {
            let this = self.leader()?;
            this.scrub().pin_trees();
            let point = this.scrub().propose_point();
            drop(this);
            if let Some(point) = point
                && let Some(answers) = self.hashes_at(point, range).await?
            {
                return Ok((point, answers));
            }
            self.runtime.sleep(RETRY_INTERVAL).await;
        }
        Err(format!(
            "the replicas did not all read their items at any of {POINTS_MAX} consistency points; are their disks full?"
        ))
    }

    /// All members' hashes at a point. `None` if one has none, or has timed out.
    async fn hashes_at(
        &self,
        point: Slot,
        range: &Rc<DividedRange>,
    ) -> Result<Option<Vec<(MemberId, Rc<[u128]>)>>, ScrubError> {
        let this = self.leader()?;
        this.scrub().comparing.borrow_mut().ranges.answers.clear();
        this.scrub().hash_range(this.member(), point, Rc::clone(range));
        drop(this);
        // The flush and the reading may each take that long.
        let end_ns = self.runtime.now_ns() + 2 * POINT_TIMEOUT.as_nanos() as u64;
        let mut request_at_ns = 0;
        while self.runtime.now_ns() < end_ns {
            let this = self.leader()?;
            let members = this.scrub().compared_members(&this.group.borrow());
            let mut answers = this.scrub().comparing.borrow().ranges.answers.clone();
            answers.retain(|(member, _)| members.contains(member));
            {
                let last = &mut this.scrub().comparing.borrow_mut().last;
                last.point = point;
                last.member_count = members.len();
            }
            let is_complete = |hashes: &Rc<[u128]>| hashes.len() == range.cuts.len() + 1;
            let answers =
                answers.into_iter().map(|(member, hashes)| Some((member, hashes.filter(is_complete)?)));
            let Some(answers) = answers.collect::<Option<Vec<_>>>() else { return Ok(None) };
            if answers.len() == members.len() {
                return Ok(Some(answers));
            }
            if self.runtime.now_ns() >= request_at_ns {
                request_at_ns = self.runtime.now_ns() + RETRY_INTERVAL.as_nanos() as u64;
                let is_awaited =
                    |id: &MemberId| *id != this.member() && answers.iter().all(|(member, _)| member != id);
                for id in members.into_iter().filter(is_awaited) {
                    let request = Body::HashRequest { point, range: Rc::clone(range) };
                    this.replication().send_body(&this.group.borrow(), id, request);
                }
            }
            drop(this);
            self.runtime.sleep(POLL_INTERVAL).await;
        }
        Ok(None)
    }

    /// Reports the parts in which members differ from the leader.
    fn report_parts(
        &self,
        point: Slot,
        range: &DividedRange,
        answers: &[(MemberId, Rc<[u128]>)],
    ) -> Result<(), ScrubError> {
        let this = self.leader()?;
        let own = this.member();
        let (_, own_hashes) =
            answers.iter().find(|(member, _)| *member == own).expect("the leader is compared");
        for (member, hashes) in answers.iter().filter(|(_, hashes)| hashes != own_hashes) {
            let mut ranges = Vec::new();
            for (index, part) in range.parts().enumerate() {
                if hashes[index] != own_hashes[index] {
                    coalesce(&mut ranges, part);
                }
            }
            this.scrub().report(Difference {
                partition: this.row.id,
                point,
                members: [own, *member],
                ranges,
            });
        }
        Ok(())
    }
}

impl Agreement {
    /// Adds a range that begins at `lower`, and that `copies` replicas had with this hash at a point.
    fn add_range(&mut self, lower: Vec<u8>, point: Slot, hash: u128, copies: usize) {
        let at = self.ranges.partition_point(|(other, _)| *other < lower);
        self.ranges.insert(at, (lower, point));
        self.point = point;
        self.content_hash = self.content_hash.wrapping_add(hash);
        self.copies = self.copies.min(copies);
    }
}
