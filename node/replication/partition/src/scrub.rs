//! Consistency checks between replicas. One that differs from the majority is rebuilt from a snapshot.
//!
//! ```text
//! at each consistency point   local flush ends there ── request the others' hashes ── equal: done
//! on a mismatch or request    retain trees ── new consistency point ── hashes ── differing ranges
//!                                                                      └── the minority is rebuilt
//! ```
//!
//! A consistency point is the same slot on all members, so their flushed data must have the same hash there. On a
//! mismatch the leader writes another point, whose trees are retained. It compares them by key range, fetching only the
//! pages it needs. Members retain the trees until the leader finishes or times out. A verifier may then decide which
//! replica is right; otherwise the majority wins.
//!
//! A tree with blind runs has no such hash, and is [compared by reading it](ranges).
//!
//! Unreachable and known-damaged members are skipped.

pub(crate) mod consistency_points;
mod ranges;
pub(crate) mod repair;
pub(crate) mod verifier;

use crate::Activity;
use crate::message::{Body, ConsistencyDigest};
use crate::partition::{Partition, component};
use crate::replication::Group;
use crate::scrub::verifier::{Agreement, VERIFIER_TIMEOUT};
use crate::shard::Shard;
use evenkeel_host::{Disk, DiskError, FileId, Runtime};
use evenkeel_model::{PartitionId, Slot};
use evenkeel_paxos::MemberId;
use evenkeel_storage::space::{self, PageKind, PageReference};
use evenkeel_storage::tree::compare::{KeyRange, PageSource, Side, differences};
use evenkeel_storage::{ConsistencyPoint, ConsistencyTree, TreeError};
use std::cell::{Cell, RefCell};
use std::io;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// Polling interval while members finish their flushes.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Polling interval while a page is on its way.
const PAGE_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Retry interval of a page request.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for a member's flush at a consistency point, after which a new point is written.
const POINT_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum consistency points per comparison. A member still flushing at an earlier point skips the next.
const POINTS_MAX: u32 = 5;
const PAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long trees are retained without contact from the leader.
const PIN_TIMEOUT_NS: u64 = 90_000_000_000;
/// Maximum unreported differences kept.
const DIFFERENCES_MAX: usize = 100;

/// Stands for the last consistency point of a member that has none.
const NO_POINT: ConsistencyPoint = ConsistencyPoint { slot: Slot(0), content_hash: Some(0) };

/// A mismatch between two members at a consistency point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    pub partition: PartitionId,
    /// The consistency point.
    pub point: Slot,
    /// The members that were compared, the leader first.
    pub members: [MemberId; 2],
    /// Key ranges that cover all differences.
    pub ranges: Vec<KeyRange>,
}

/// A running or finished comparison of all members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// Counts the comparisons that this member has begun.
    pub number: u64,
    pub is_over: bool,
    /// The consistency point being compared, once there is one.
    pub point: Slot,
    /// The content hashes reported so far.
    pub sums: Vec<(MemberId, u128)>,
    pub member_count: usize,
    pub differences: Vec<Difference>,
    /// The members that must be rebuilt.
    pub copying: Vec<MemberId>,
    /// Why it could not be finished, if so.
    pub failure: Option<String>,
}

/// What the consistency checks of a core have found, and how many replicas were repaired.
#[derive(Default)]
pub(crate) struct ScrubResults {
    /// Completed comparisons, and the differences that they found.
    compared: Cell<(u64, u64)>,
    /// Differences that have not been reported yet.
    differences: RefCell<Vec<Difference>>,
    agreed: verifier::Agreements,
    repaired: Cell<u64>,
    passes: Rc<ranges::Passes>,
}

impl ScrubResults {
    pub fn record_repair(&self) {
        self.repaired.update(|count| count + 1);
    }
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// Damaged replicas rebuilt since startup.
    pub fn repaired_count(&self) -> u64 {
        self.core.hub.scrub.repaired.get()
    }

    /// How often members led from here were compared with the others, and how many were found to differ.
    pub fn comparison_counts(&self) -> (u64, u64) {
        self.core.hub.scrub.compared.get()
    }

    /// Takes the differences found since the last call.
    pub fn take_differences(&self) -> Vec<Difference> {
        self.core.hub.scrub.differences.take()
    }
}

/// A replica's consistency check state.
#[derive(Default)]
pub(crate) struct ScrubState {
    last: Comparison,
    is_in_flight: bool,
    /// Whether an operator waits for the comparison in flight.
    is_requested: bool,
    ranges: ranges::RangeState,
    /// Digests received since this was last read.
    digests: Vec<(MemberId, ConsistencyDigest)>,
    /// The page of another member's tree that arrived last.
    page: Option<Rc<[u8]>>,
    /// Until when trees are kept for a leader; 0 if none are.
    kept_until_ns: u64,
    /// Whether a task is waiting for that time.
    is_timed: bool,
}

component! {
    /// Compares the content of the replicas.
    pub struct Scrub { comparing: RefCell<ScrubState> }
}

impl<D: Disk, R: Runtime> Scrub<'_, D, R> {
    /// Starts a comparison if this member leads and none is running. Returns its number.
    pub fn compare(self) -> Option<u64> {
        if !self.partition.group.borrow().leads() {
            return None;
        }
        self.begin_comparing(None);
        self.comparing.borrow_mut().is_requested = true;
        Some(self.comparison().number)
    }

    /// The last comparison that this member has begun.
    pub fn comparison(self) -> Comparison {
        self.comparing.borrow().last.clone()
    }

    /// Compares hashes at a consistency point that the leader has reached and will flush at.
    fn compare_at(self, group: &Group, point: Slot) {
        if self.compared_members(group).len() > 1 || self.hub().config.verifier.is_some() {
            self.begin_comparing(Some(point));
        }
    }

    fn begin_comparing(self, point: Option<Slot>) {
        let mut comparing = self.comparing.borrow_mut();
        if !comparing.is_in_flight {
            comparing.is_in_flight = true;
            comparing.last = Comparison { number: comparing.last.number + 1, ..Comparison::default() };
            let comparer = Comparer { partition: self.partition.weak(), runtime: self.hub().runtime.clone() };
            self.partition.spawn_as(Activity::Scrubs, async move { comparer.run(point).await });
        }
    }

    /// This member and the reachable ones not known to be damaged.
    fn compared_members(self, group: &Group) -> Vec<MemberId> {
        let mut members = self.partition.repair().intact_members(group);
        members.push(group.replica.member().id);
        members
    }

    fn report(self, difference: Difference) {
        let mut reported = self.hub().scrub.differences.borrow_mut();
        if reported.len() < DIFFERENCES_MAX {
            reported.push(difference.clone());
        }
        self.comparing.borrow_mut().last.differences.push(difference);
    }

    /// An agreement of `copies` replicas on all keys at one point.
    fn agreement(self, point: Slot, content_hash: u128, copies: usize) -> Agreement {
        let generation = self.partition.row.generation;
        Agreement { partition: self.id(), generation, point, ranges: Vec::new(), content_hash, copies }
    }

    fn record_agreement(self, agreement: Agreement) {
        if self.hub().config.verifier.is_some() {
            self.hub().scrub.agreed.add(agreement);
        }
    }

    /// This member's digest at its last consistency point, with the tree if retained.
    fn last_digest(self) -> ConsistencyDigest {
        let id = self.id();
        let point = self.engine().trees().last_consistency_point(id).unwrap_or(NO_POINT);
        let kept = self.engine().trees().consistency_tree(id).filter(|tree| tree.point == point);
        let passed = if self.engine().trees().may_reach_consistency_point(id) {
            point.slot
        } else {
            self.partition.applied()
        };
        ConsistencyDigest { point, root: kept.and_then(|tree| tree.root), passed }
    }

    /// Sends that digest to the comparing leader.
    pub(crate) fn send_digest(self, to: MemberId, keep: bool) {
        if keep {
            self.pin_trees();
        } else {
            self.unpin_trees();
        }
        let digest = self.last_digest();
        self.partition.replication().send_body(&self.partition.group.borrow(), to, Body::Digest(digest));
    }

    pub(crate) fn handle_digest(self, from: MemberId, digest: ConsistencyDigest) {
        let mut comparing = self.comparing.borrow_mut();
        if comparing.is_in_flight {
            comparing.digests.retain(|(member, _)| *member != from);
            comparing.digests.push((from, digest));
        }
    }

    pub(crate) fn handle_page(self, bytes: Rc<[u8]>) {
        let mut comparing = self.comparing.borrow_mut();
        if comparing.is_in_flight {
            comparing.page = Some(bytes);
        }
    }

    /// Retains the trees of consistency points for a limited time.
    fn pin_trees(self) {
        self.engine().trees().pin_consistency_trees(self.id());
        let mut comparing = self.comparing.borrow_mut();
        comparing.kept_until_ns = self.hub().runtime.now_ns().saturating_add(PIN_TIMEOUT_NS);
        if !std::mem::replace(&mut comparing.is_timed, true) {
            let this = self.partition.weak();
            let runtime = self.hub().runtime.clone();
            self.hub().runtime.spawn(release_after_timeout(this, runtime));
        }
    }

    fn unpin_trees(self) {
        self.comparing.borrow_mut().kept_until_ns = 0;
        self.engine().trees().unpin_consistency_trees(self.id());
    }

    /// Sends a page of a tree that is kept.
    pub(crate) fn send_page(self, to: MemberId, page: PageReference, kind: PageKind) {
        let Some(tree) = self.engine().trees().consistency_tree(self.id()) else { return };
        self.pin_trees();
        let this = self.partition.this();
        self.partition.spawn_as(Activity::Scrubs, async move {
            // The leader will ask again, and then give up.
            let Ok(bytes) = tree.page(page, kind).await else { return };
            this.replication().send_body(&this.group.borrow(), to, Body::Page(page.to_message(&bytes)));
        });
    }

    /// Handles a leader's verdict that the local data is wrong. A leader whose own data is wrong transfers leadership
    /// immediately, which may be observed before this message.
    pub(crate) fn handle_divergence(self, from: MemberId) {
        let is_member = self.partition.group.borrow().replica.configuration().contains(from);
        if is_member {
            self.engine().damage().mark_diverged(self.id());
        }
    }
}

/// Drops the retained trees once the leader has timed out.
async fn release_after_timeout<D: Disk, R: Runtime>(partition: Weak<Partition<D, R>>, runtime: R) {
    loop {
        let Some(this) = partition.upgrade() else { return };
        let until_ns = this.scrub().comparing.borrow().kept_until_ns;
        let now_ns = runtime.now_ns();
        if until_ns <= now_ns {
            this.scrub().comparing.borrow_mut().is_timed = false;
            return this.scrub().unpin_trees();
        }
        drop(this);
        runtime.sleep(Duration::from_nanos(until_ns - now_ns).min(Duration::from_secs(1))).await;
    }
}

/// Why a comparison could not be finished.
type ScrubError = String;

/// One comparison, made by the leader.
struct Comparer<D: Disk, R: Runtime> {
    partition: Weak<Partition<D, R>>,
    runtime: R,
}

impl<D: Disk, R: Runtime> Comparer<D, R> {
    /// Given an existing consistency point, compares hashes there and continues only on a mismatch. Otherwise writes a
    /// new point and compares everything.
    async fn run(&self, point: Option<Slot>) {
        let compared = self.compare(point).await;
        let Some(this) = self.partition.upgrade() else { return };
        let mut comparing = this.scrub().comparing.borrow_mut();
        assert!(comparing.is_in_flight, "one comparison runs at a time");
        comparing.is_in_flight = false;
        comparing.is_requested = false;
        comparing.last.is_over = true;
        comparing.digests = Vec::new();
        comparing.page = None;
        if compared.is_ok() {
            let found = comparing.last.differences.len() as u64;
            let (compared, differences) = this.hub.scrub.compared.get();
            this.hub.scrub.compared.set((compared + 1, differences + found));
        }
        comparing.last.failure = compared.err();
    }

    async fn compare(&self, point: Option<Slot>) -> Result<(), ScrubError> {
        if let Some(point) = point {
            let digests = self.digests_at(point).await?;
            match sums_of(&digests.ok_or("not all replicas have flushed at the consistency point")?) {
                Some(sums) if self.agree(point, &sums) => return Ok(()),
                Some(_) => {}
                None => return self.compare_ranges().await,
            }
        }
        if self.find_differences().await? { Ok(()) } else { self.compare_ranges().await }
    }

    /// The partition, as long as this member leads.
    fn leader(&self) -> Result<Rc<Partition<D, R>>, ScrubError> {
        let this = self.partition.upgrade().filter(|this| !this.lifecycle.is_stopped());
        let this = this.ok_or("the partition has been closed")?;
        let leads = this.group.borrow().leads() && !this.is_damaged();
        if leads { Ok(this) } else { Err("leadership is being transferred; retry shortly".to_owned()) }
    }

    /// Compares the trees by their sums. Returns whether it could, which takes trees without blind runs.
    async fn find_differences(&self) -> Result<bool, ScrubError> {
        let found = self.find_differences_in_kept_trees().await;
        if let Some(this) = self.partition.upgrade() {
            let group = this.group.borrow();
            let members = group.replica.configuration().ids().iter();
            let own = group.replica.member().id;
            members.filter(|&&id| id != own).for_each(|&id| {
                this.replication().send_body(&group, id, Body::DigestRequest { keep: false });
            });
            drop(group);
            this.scrub().unpin_trees();
        }
        found
    }

    async fn find_differences_in_kept_trees(&self) -> Result<bool, ScrubError> {
        for _ in 0..POINTS_MAX {
            self.request_pins().await?;
            let Some(point) = self.leader()?.scrub().propose_point() else {
                self.runtime.sleep(RETRY_INTERVAL).await;
                continue;
            };
            if let Some(digests) = self.digests_at(point).await? {
                let Some(sums) = sums_of(&digests) else { return Ok(false) };
                if !self.agree(point, &sums) {
                    self.narrow(point, &digests).await?;
                    self.rebuild_wrong(point, &KeyRange { lower: Vec::new(), upper: None }, &sums).await?;
                }
                return Ok(true);
            }
        }
        Err(format!("the replicas did not all flush at any of {POINTS_MAX} consistency points"))
    }

    /// Requests that all members retain trees, and waits until they must have received the request.
    async fn request_pins(&self) -> Result<(), ScrubError> {
        let this = self.leader()?;
        this.scrub().pin_trees();
        {
            let group = this.group.borrow();
            let own = group.replica.member().id;
            for id in this.scrub().compared_members(&group).into_iter().filter(|&id| id != own) {
                this.replication().send_body(&group, id, Body::DigestRequest { keep: true });
            }
        }
        drop(this);
        self.runtime.sleep(RETRY_INTERVAL).await;
        Ok(())
    }

    /// All members' digests at a consistency point. `None` if one skipped it or timed out.
    async fn digests_at(
        &self,
        point: Slot,
    ) -> Result<Option<Vec<(MemberId, ConsistencyDigest)>>, ScrubError> {
        let end_ns = self.runtime.now_ns() + POINT_TIMEOUT.as_nanos() as u64;
        let mut sums: Vec<(MemberId, ConsistencyDigest)> = Vec::new();
        let mut request_at_ns = 0;
        while self.runtime.now_ns() < end_ns {
            let this = self.leader()?;
            let own = this.member();
            let members = this.scrub().compared_members(&this.group.borrow());
            let mut digests = std::mem::take(&mut this.scrub().comparing.borrow_mut().digests);
            digests.push((own, this.scrub().last_digest()));
            if digests.iter().any(|(_, digest)| digest.point.slot != point && digest.passed >= point) {
                return Ok(None);
            }
            for (member, digest) in digests.into_iter().filter(|(_, digest)| digest.point.slot == point) {
                sums.retain(|(known, _)| *known != member);
                sums.push((member, digest));
            }
            sums.retain(|(member, _)| members.contains(member));
            {
                let last = &mut this.scrub().comparing.borrow_mut().last;
                last.point = point;
                last.member_count = members.len();
                last.sums = sums_of(&sums).unwrap_or_default();
            }
            if sums.len() == members.len() {
                return Ok(Some(sums));
            }
            // The leader has nothing to compare until its own flush ends.
            let is_merged = sums.iter().any(|(member, _)| *member == own);
            if is_merged && self.runtime.now_ns() >= request_at_ns {
                request_at_ns = self.runtime.now_ns() + RETRY_INTERVAL.as_nanos() as u64;
                let keep = this.scrub().comparing.borrow().kept_until_ns > 0;
                let group = this.group.borrow();
                for id in members.iter().filter(|id| sums.iter().all(|(known, _)| known != *id)) {
                    this.replication().send_body(&group, *id, Body::DigestRequest { keep });
                }
            }
            drop(this);
            self.runtime.sleep(POLL_INTERVAL).await;
        }
        Ok(None)
    }

    /// Finds the ranges in which members differ from the leader.
    async fn narrow(&self, point: Slot, sums: &[(MemberId, ConsistencyDigest)]) -> Result<(), ScrubError> {
        let this = self.leader()?;
        let own = this.member();
        let partition = this.row.id;
        let tree = this.engine.trees().consistency_tree(partition).filter(|tree| tree.point.slot == point);
        let tree = tree.ok_or("the snapshot at the consistency point is no longer available")?;
        drop(this);
        for (member, digest) in sums.iter().filter(|(_, digest)| digest.point != tree.point) {
            let ranges = self.ranges(&tree, *member, digest).await?;
            self.leader()?.scrub().report(Difference { partition, point, members: [own, *member], ranges });
        }
        Ok(())
    }

    /// Triggers a rebuild of the members whose hash of a range is wrong.
    async fn rebuild_wrong(
        &self,
        point: Slot,
        range: &KeyRange,
        sums: &[(MemberId, u128)],
    ) -> Result<(), ScrubError> {
        let right = match self.verified(point, range, sums).await {
            Some(right) => right,
            None => self.majority_hash(sums)?,
        };
        let this = self.leader()?;
        let own = this.member();
        let wrong = sums.iter().filter(|(_, hash)| *hash != right).map(|(member, _)| *member);
        let wrong: Vec<MemberId> = wrong.collect();
        this.scrub().comparing.borrow_mut().last.copying.clone_from(&wrong);
        for &member in wrong.iter().filter(|&&member| member != own) {
            if wrong.contains(&own) {
                // Leadership must not go there.
                this.repair().handle_damage_report(member);
            }
            this.replication().send_body(&this.group.borrow(), member, Body::Differs);
        }
        if wrong.contains(&own) {
            this.engine.damage().mark_diverged(this.row.id);
        }
        Ok(())
    }

    /// The members' hash that the verifier confirms, if any.
    async fn verified(&self, point: Slot, range: &KeyRange, sums: &[(MemberId, u128)]) -> Option<u128> {
        let (verifier, row) = {
            let this = self.partition.upgrade()?;
            (this.hub.config.verifier.clone()?, this.row.clone())
        };
        let known =
            self.runtime.within(VERIFIER_TIMEOUT, verifier.hash_at(&row, point, range)).await.flatten();
        known.filter(|known| sums.iter().any(|(_, hash)| hash == known))
    }

    /// The hash shared by a majority of all members, counting those not compared.
    fn majority_hash(&self, sums: &[(MemberId, u128)]) -> Result<u128, ScrubError> {
        let total = self.leader()?.group.borrow().replica.configuration().ids().len();
        let count = |hash: &u128| sums.iter().filter(|(_, other)| other == hash).count();
        let most = sums.iter().map(|(_, hash)| *hash).find(|hash| count(hash) > total / 2);
        Ok(most.ok_or("no majority of replicas agrees on the data: automatic repair skipped")?)
    }

    /// Whether all hashes are equal. Records an agreement for the verifier.
    fn agree(&self, point: Slot, sums: &[(MemberId, u128)]) -> bool {
        let is_one = sums.windows(2).all(|pair| pair[0].1 == pair[1].1);
        if is_one && let (Some(this), Some(&(_, hash))) = (self.partition.upgrade(), sums.first()) {
            this.scrub().record_agreement(this.scrub().agreement(point, hash, sums.len()));
        }
        is_one
    }

    async fn ranges(
        &self,
        tree: &ConsistencyTree<D, R>,
        member: MemberId,
        digest: &ConsistencyDigest,
    ) -> Result<Vec<KeyRange>, ScrubError> {
        if digest.root.is_none() && digest.point.content_hash != Some(0) {
            return Err(format!("replica {member} no longer has its snapshot"));
        }
        let other = Side { pages: &RemotePages { comparer: self, member }, root: digest.root };
        differences(&tree.side(), &other).await.map_err(|error| error.to_string())
    }
}

/// The members' content hashes, if all have one.
fn sums_of(digests: &[(MemberId, ConsistencyDigest)]) -> Option<Vec<(MemberId, u128)>> {
    digests.iter().map(|(member, digest)| Some((*member, digest.point.content_hash?))).collect()
}

/// The pages of the tree that another member keeps.
struct RemotePages<'a, D: Disk, R: Runtime> {
    comparer: &'a Comparer<D, R>,
    member: MemberId,
}

impl<D: Disk, R: Runtime> PageSource for RemotePages<'_, D, R> {
    type Page = Rc<[u8]>;

    async fn page(&self, page: PageReference, kind: PageKind) -> Result<Rc<[u8]>, TreeError> {
        let Comparer { partition, runtime } = self.comparer;
        let end_ns = runtime.now_ns() + PAGE_TIMEOUT.as_nanos() as u64;
        let mut request_at_ns = 0;
        while let Some(this) = partition.upgrade()
            && runtime.now_ns() < end_ns
        {
            // A late answer may belong to another page.
            let came = this.scrub().comparing.borrow_mut().page.take();
            if let Some(bytes) = came.filter(|bytes| page.matches_message(bytes)) {
                return Ok(bytes);
            }
            if runtime.now_ns() >= request_at_ns {
                request_at_ns = runtime.now_ns() + RETRY_INTERVAL.as_nanos() as u64;
                this.replication().send_body(
                    &this.group.borrow(),
                    self.member,
                    Body::PageWanted { page, kind },
                );
            }
            drop(this);
            runtime.sleep(PAGE_POLL_INTERVAL).await;
        }
        let late = io::Error::new(io::ErrorKind::TimedOut, format!("replica {} sent no page", self.member));
        let error = DiskError::new("read", Some(FileId::Pages), page.extent.offset(), &late);
        Err(space::PageError::from(error).into())
    }
}
