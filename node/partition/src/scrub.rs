//! Members compare what they hold; one that differs from most of them copies its content again.
//!
//! ```text
//! at each mark       own merge ends there ── the others' sums are asked for ── equal: done
//! if they differ,    trees of marks are kept ── a mark is made ── sums ── the ranges that differ
//! or when asked to                                                    └── who differs from most copies again
//! ```
//!
//! A mark is the same slot for all members, so the content that their merges left there must have the same sum. If sums
//! differ, another mark is made, whose trees are kept. The leader goes through them by key ranges and asks the other
//! member only for the pages it needs. All members keep those trees until the leader is done, or has not been heard for
//! too long. Then a [referee](crate::scrub::referee) may know who is right; otherwise it is what most of them hold.
//!
//! Members that are away or known to be damaged are left out.

pub(crate) mod marks;
pub(crate) mod referee;
pub(crate) mod repair;

use crate::message::{Body, Marked};
use crate::partition::{Partition, component};
use crate::replication::Group;
use crate::scrub::referee::{Agreed, REFEREE_PATIENCE};
use crate::shard::Shard;
use evenkeel_host::{Disk, DiskError, FileId, Runtime};
use evenkeel_model::{PartitionId, Slot};
use evenkeel_paxos::MemberId;
use evenkeel_storage::space::{self, PageKind, PageReference};
use evenkeel_storage::tree::compare::{KeyRange, PageSource, Side, differences};
use evenkeel_storage::{Mark, MarkedTree, TreeError};
use std::cell::{Cell, RefCell};
use std::io;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// Polling interval while members end their merges.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Polling interval while a page is on its way.
const PAGE_LOOK_EVERY: Duration = Duration::from_millis(2);
/// Interval at which a page is asked for again.
const ASK_EVERY: Duration = Duration::from_millis(250);
/// How long a member may take to end a merge at a mark; then another mark is made.
const MARK_PATIENCE: Duration = Duration::from_secs(60);
/// How many marks are made for one comparison at most: a member that is still merging at an earlier mark passes the
/// next one over.
const MARKS_MAX: u32 = 5;
/// How long a page is waited for.
const PAGE_PATIENCE: Duration = Duration::from_secs(5);
/// How long trees are kept for a leader that says nothing.
const KEPT_NS: u64 = 90_000_000_000;
/// Most differences that are kept until they are reported.
const DIFFERENCES_MAX: usize = 100;

/// A member whose content is not that of another one at the same mark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The partition.
    pub partition: PartitionId,
    /// The mark.
    pub mark: Slot,
    /// The members that were compared, the leader first.
    pub members: [MemberId; 2],
    /// The ranges of keys that hold all that differs.
    pub ranges: Vec<KeyRange>,
}

/// A comparison of all members, under way or over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// Counts the comparisons that this member has begun.
    pub number: u64,
    /// Whether it is over.
    pub is_over: bool,
    /// The mark at which members are compared, once there is one.
    pub mark: Slot,
    /// The members that have said what they hold there, and the sums of it.
    pub sums: Vec<(MemberId, u128)>,
    /// How many members there are to compare.
    pub member_count: usize,
    /// What differs.
    pub differences: Vec<Difference>,
    /// The members that are to copy their content again.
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
    agreed: referee::Agreements,
    mended: Cell<u64>,
}

impl ScrubResults {
    pub fn record_repair(&self) {
        self.mended.update(|count| count + 1);
    }
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// How often damaged content was replaced by a whole copy, since the start.
    pub fn mended_count(&self) -> u64 {
        self.core.hub.scrub.mended.get()
    }

    /// How often members led from here were compared with the others, and how many were found to differ.
    pub fn comparison_counts(&self) -> (u64, u64) {
        self.core.hub.scrub.compared.get()
    }

    /// The differences between members that were found since this was last asked.
    pub fn take_differences(&self) -> Vec<Difference> {
        self.core.hub.scrub.differences.take()
    }
}

/// What a member knows of comparing.
#[derive(Default)]
pub(crate) struct Comparing {
    last: Comparison,
    is_under_way: bool,
    /// What others have said since this was last read.
    marked: Vec<(MemberId, Marked)>,
    /// The page of another member's tree that arrived last.
    page: Option<Rc<[u8]>>,
    /// Until when trees are kept for a leader; 0 if none are.
    kept_until_ns: u64,
    /// Whether a task is waiting for that time.
    is_timed: bool,
}

component! {
    /// Compares the content of the replicas.
    pub struct Scrub { comparing: RefCell<Comparing> }
}

impl<D: Disk, R: Runtime> Scrub<'_, D, R> {
    /// Begins to compare all members, if this one leads and no comparison is under way; yields the comparison's number.
    pub fn compare(self) -> Option<u64> {
        if !self.partition.group.borrow().leads() {
            return None;
        }
        self.begin_comparing(None);
        Some(self.comparison().number)
    }

    /// The last comparison that this member has begun.
    pub fn comparison(self) -> Comparison {
        self.comparing.borrow().last.clone()
    }

    /// A merge will end at this mark, which the leader has reached: sums are compared there.
    fn compare_at(self, group: &Group, mark: Slot) {
        if self.compared_members(group).len() > 1 || self.hub().config.referee.is_some() {
            self.begin_comparing(Some(mark));
        }
    }

    fn begin_comparing(self, mark: Option<Slot>) {
        let mut comparing = self.comparing.borrow_mut();
        if !std::mem::replace(&mut comparing.is_under_way, true) {
            comparing.last = Comparison { number: comparing.last.number + 1, ..Comparison::default() };
            let comparer = Comparer { partition: self.partition.weak(), runtime: self.hub().runtime.clone() };
            self.partition.spawn(async move { comparer.run(mark).await });
        }
    }

    /// This member, and the others that it hears of and does not know to be damaged.
    fn compared_members(self, group: &Group) -> Vec<MemberId> {
        let mut members = self.partition.repair().whole_members(group);
        members.push(group.replica.member().id);
        members
    }

    /// What this member held at its last mark; the tree too, if it is kept.
    fn last_marked(self) -> Marked {
        let id = self.id();
        let mark = self.engine().last_mark(id).unwrap_or_default();
        let kept = self.engine().marked_tree(id).filter(|tree| tree.mark == mark);
        let passed = if self.engine().may_reach_mark(id) { mark.slot } else { self.partition.applied() };
        Marked { mark, root: kept.and_then(|tree| tree.root), passed }
    }

    /// Tells the comparing leader what this member held at its last mark.
    pub(crate) fn tell_mark(self, to: MemberId, keep: bool) {
        if keep {
            self.keep_marks();
        } else {
            self.let_go_of_marks();
        }
        self.partition.replication().send_body(
            &self.partition.group.borrow(),
            to,
            Body::Marked(self.last_marked()),
        );
    }

    /// A member says what it held at its last mark.
    pub(crate) fn hear_of_mark(self, from: MemberId, marked: Marked) {
        let mut comparing = self.comparing.borrow_mut();
        if comparing.is_under_way {
            comparing.marked.retain(|(member, _)| *member != from);
            comparing.marked.push((from, marked));
        }
    }

    /// A page of another member's tree has come.
    pub(crate) fn take_page(self, bytes: Rc<[u8]>) {
        let mut comparing = self.comparing.borrow_mut();
        if comparing.is_under_way {
            comparing.page = Some(bytes);
        }
    }

    /// Keeps the trees of marks for a while from now on.
    fn keep_marks(self) {
        self.engine().keep_marks(self.id());
        let mut comparing = self.comparing.borrow_mut();
        comparing.kept_until_ns = self.hub().runtime.now_ns().saturating_add(KEPT_NS);
        if !std::mem::replace(&mut comparing.is_timed, true) {
            let (this, runtime) = (self.partition.weak(), self.hub().runtime.clone());
            self.hub().runtime.spawn(let_go_in_time(this, runtime));
        }
    }

    fn let_go_of_marks(self) {
        self.comparing.borrow_mut().kept_until_ns = 0;
        self.engine().let_go_of_marks(self.id());
    }

    /// Sends a page of a tree that is kept.
    pub(crate) fn send_page(self, to: MemberId, page: PageReference, kind: PageKind) {
        let Some(tree) = self.engine().marked_tree(self.id()) else { return };
        self.keep_marks();
        let this = self.partition.this();
        self.partition.spawn(async move {
            // The leader will ask again, and then give up.
            let Ok(page) = tree.page(page, kind).await else { return };
            this.replication().send_body(&this.group.borrow(), to, Body::Page(Rc::from(&page[..])));
        });
    }

    /// A leader has found that the content here is wrong. If its own is wrong too, it hands over leadership at once, and
    /// that may be heard of before this.
    pub(crate) fn hear_of_difference(self, from: MemberId) {
        let is_member = self.partition.group.borrow().replica.configuration().contains(from);
        if is_member {
            self.engine().found_different(self.id());
        }
    }
}

/// Drops the trees kept for a leader that has not been heard for too long.
async fn let_go_in_time<D: Disk, R: Runtime>(partition: Weak<Partition<D, R>>, runtime: R) {
    loop {
        let Some(this) = partition.upgrade() else { return };
        let (until_ns, now_ns) = (this.scrub().comparing.borrow().kept_until_ns, runtime.now_ns());
        if until_ns <= now_ns {
            this.scrub().comparing.borrow_mut().is_timed = false;
            return this.scrub().let_go_of_marks();
        }
        drop(this);
        runtime.sleep(Duration::from_nanos(until_ns - now_ns).min(Duration::from_secs(1))).await;
    }
}

/// Why a comparison could not be finished.
type Unfinished = String;

/// One comparison, made by the leader.
struct Comparer<D: Disk, R: Runtime> {
    partition: Weak<Partition<D, R>>,
    runtime: R,
}

impl<D: Disk, R: Runtime> Comparer<D, R> {
    /// With a mark that exists already, compares sums there and goes on only if they differ. Without one, makes a mark
    /// and compares everything.
    async fn run(&self, mark: Option<Slot>) {
        let compared = self.compare(mark).await;
        let Some(this) = self.partition.upgrade() else { return };
        let mut comparing = this.scrub().comparing.borrow_mut();
        assert!(comparing.is_under_way, "one comparison runs at a time");
        (comparing.is_under_way, comparing.last.is_over) = (false, true);
        (comparing.marked, comparing.page) = (Vec::new(), None);
        if compared.is_ok() {
            let found = comparing.last.differences.len() as u64;
            let (compared, differences) = this.hub.scrub.compared.get();
            this.hub.scrub.compared.set((compared + 1, differences + found));
        }
        comparing.last.failure = compared.err();
    }

    async fn compare(&self, mark: Option<Slot>) -> Result<(), Unfinished> {
        if let Some(mark) = mark {
            let sums = self.sums_at(mark).await?;
            if self.agree(&sums.ok_or("not all replicas have flushed at the consistency point")?) {
                return Ok(());
            }
        }
        self.find_differences().await
    }

    /// The partition, as long as this member leads.
    fn led(&self) -> Result<Rc<Partition<D, R>>, Unfinished> {
        let this = self.partition.upgrade().filter(|this| !this.life.is_over());
        let this = this.ok_or("the partition has been closed")?;
        let leads = this.group.borrow().leads() && !this.is_damaged();
        if leads { Ok(this) } else { Err("leadership is being transferred; retry shortly".to_owned()) }
    }

    async fn find_differences(&self) -> Result<(), Unfinished> {
        let found = self.find_differences_in_kept_trees().await;
        if let Some(this) = self.partition.upgrade() {
            let group = this.group.borrow();
            let members = group.replica.configuration().ids().iter();
            let own = group.replica.member().id;
            members.filter(|&&id| id != own).for_each(|&id| {
                this.replication().send_body(&group, id, Body::MarkWanted { keep: false });
            });
            drop(group);
            this.scrub().let_go_of_marks();
        }
        found
    }

    async fn find_differences_in_kept_trees(&self) -> Result<(), Unfinished> {
        for _ in 0..MARKS_MAX {
            self.have_marks_kept().await?;
            let Some(mark) = self.led()?.scrub().mark_now() else {
                self.runtime.sleep(ASK_EVERY).await;
                continue;
            };
            if let Some(sums) = self.sums_at(mark).await? {
                return if self.agree(&sums) { Ok(()) } else { self.narrow(mark, &sums).await };
            }
        }
        Err(format!("the replicas did not all flush at any of {MARKS_MAX} consistency points"))
    }

    /// Tells all members to keep trees from now on, and waits until they must have heard.
    async fn have_marks_kept(&self) -> Result<(), Unfinished> {
        let this = self.led()?;
        this.scrub().keep_marks();
        {
            let group = this.group.borrow();
            let own = group.replica.member().id;
            for id in this.scrub().compared_members(&group).into_iter().filter(|&id| id != own) {
                this.replication().send_body(&group, id, Body::MarkWanted { keep: true });
            }
        }
        drop(this);
        self.runtime.sleep(ASK_EVERY).await;
        Ok(())
    }

    /// What all members held at a mark; nothing if one of them passed it over or takes too long.
    async fn sums_at(&self, mark: Slot) -> Result<Option<Vec<(MemberId, Marked)>>, Unfinished> {
        let end_ns = self.runtime.now_ns() + MARK_PATIENCE.as_nanos() as u64;
        let (mut sums, mut ask_at_ns): (Vec<(MemberId, Marked)>, u64) = (Vec::new(), 0);
        while self.runtime.now_ns() < end_ns {
            let this = self.led()?;
            let own = this.member();
            let members = this.scrub().compared_members(&this.group.borrow());
            let mut said = std::mem::take(&mut this.scrub().comparing.borrow_mut().marked);
            said.push((own, this.scrub().last_marked()));
            if said.iter().any(|(_, marked)| marked.mark.slot != mark && marked.passed >= mark) {
                return Ok(None);
            }
            for (member, marked) in said.into_iter().filter(|(_, marked)| marked.mark.slot == mark) {
                sums.retain(|(known, _)| *known != member);
                sums.push((member, marked));
            }
            sums.retain(|(member, _)| members.contains(member));
            {
                let last = &mut this.scrub().comparing.borrow_mut().last;
                (last.mark, last.member_count) = (mark, members.len());
                last.sums = sums.iter().map(|(id, marked)| (*id, marked.mark.content_hash)).collect();
            }
            if sums.len() == members.len() {
                return Ok(Some(sums));
            }
            // Before its own merge has ended, the leader has nothing to compare with.
            let is_merged = sums.iter().any(|(member, _)| *member == own);
            if is_merged && self.runtime.now_ns() >= ask_at_ns {
                ask_at_ns = self.runtime.now_ns() + ASK_EVERY.as_nanos() as u64;
                let keep = this.scrub().comparing.borrow().kept_until_ns > 0;
                let group = this.group.borrow();
                for id in members.iter().filter(|id| sums.iter().all(|(known, _)| known != *id)) {
                    this.replication().send_body(&group, *id, Body::MarkWanted { keep });
                }
            }
            drop(this);
            self.runtime.sleep(LOOK_EVERY).await;
        }
        Ok(None)
    }

    /// Finds where members differ from the leader. Those that hold something wrong are told to copy again.
    async fn narrow(&self, mark: Slot, sums: &[(MemberId, Marked)]) -> Result<(), Unfinished> {
        let this = self.led()?;
        let (own, partition) = (this.member(), this.row.id);
        let tree = this.engine.marked_tree(partition).filter(|tree| tree.mark.slot == mark);
        let tree = tree.ok_or("the snapshot at the consistency point is no longer available")?;
        drop(this);
        for (member, marked) in sums.iter().filter(|(_, marked)| marked.mark != tree.mark) {
            let ranges = self.ranges(&tree, *member, marked).await?;
            let difference = Difference { partition, mark, members: [own, *member], ranges };
            let this = self.led()?;
            let mut told = this.hub.scrub.differences.borrow_mut();
            if told.len() < DIFFERENCES_MAX {
                told.push(difference.clone());
            }
            this.scrub().comparing.borrow_mut().last.differences.push(difference);
        }
        let right = match self.judged(mark, sums).await {
            Some(right) => right,
            None => self.held_by_most(sums)?,
        };
        let this = self.led()?;
        let wrong = sums.iter().filter(|(_, marked)| marked.mark != right).map(|(member, _)| *member);
        let wrong: Vec<MemberId> = wrong.collect();
        this.scrub().comparing.borrow_mut().last.copying.clone_from(&wrong);
        for &member in wrong.iter().filter(|&&member| member != own) {
            if wrong.contains(&own) {
                // Leadership must not go there.
                this.repair().hear_of_damage(member);
            }
            this.replication().send_body(&this.group.borrow(), member, Body::Differs);
        }
        if wrong.contains(&own) {
            this.engine.found_different(partition);
        }
        Ok(())
    }

    /// What members held at a mark, if that is what a referee knows.
    async fn judged(&self, mark: Slot, sums: &[(MemberId, Marked)]) -> Option<Mark> {
        let (referee, row) = {
            let this = self.partition.upgrade()?;
            (this.hub.config.referee.clone()?, this.row.clone())
        };
        let known = self.runtime.within(REFEREE_PATIENCE, referee.hash_at(&row, mark)).await.flatten()?;
        sums.iter().map(|(_, marked)| marked.mark).find(|mark| mark.content_hash == known)
    }

    /// What more than half of all members held, also of those that were not compared.
    fn held_by_most(&self, sums: &[(MemberId, Marked)]) -> Result<Mark, Unfinished> {
        let total = self.led()?.group.borrow().replica.configuration().ids().len();
        let count = |mark: &Mark| sums.iter().filter(|(_, marked)| marked.mark == *mark).count();
        let most = sums.iter().map(|(_, marked)| marked.mark).find(|mark| count(mark) > total / 2);
        Ok(most.ok_or("no majority of replicas agrees on the data: automatic repair skipped")?)
    }

    /// Whether all members held the same at a mark. A referee may want to know that.
    fn agree(&self, sums: &[(MemberId, Marked)]) -> bool {
        let is_one = sums.windows(2).all(|pair| pair[0].1.mark == pair[1].1.mark);
        if is_one
            && let (Some(this), Some((_, marked))) = (self.partition.upgrade(), sums.first())
            && this.hub.config.referee.is_some()
        {
            let (partition, generation) = (this.row.id, this.row.generation);
            this.hub.scrub.agreed.add(Agreed {
                partition,
                generation,
                mark: marked.mark,
                copies: sums.len(),
            });
        }
        is_one
    }

    async fn ranges(
        &self,
        tree: &MarkedTree<D, R>,
        member: MemberId,
        marked: &Marked,
    ) -> Result<Vec<KeyRange>, Unfinished> {
        if marked.root.is_none() && marked.mark.content_hash != 0 {
            return Err(format!("replica {member} no longer has its snapshot"));
        }
        let other = Side { pages: &PagesOf { comparer: self, member }, root: marked.root };
        differences(&tree.side(), &other).await.map_err(|error| error.to_string())
    }
}

/// The pages of the tree that another member keeps.
struct PagesOf<'a, D: Disk, R: Runtime> {
    comparer: &'a Comparer<D, R>,
    member: MemberId,
}

impl<D: Disk, R: Runtime> PageSource for PagesOf<'_, D, R> {
    type Page = Rc<[u8]>;

    async fn page(&self, page: PageReference, kind: PageKind) -> Result<Rc<[u8]>, TreeError> {
        let Comparer { partition, runtime } = self.comparer;
        let end_ns = runtime.now_ns() + PAGE_PATIENCE.as_nanos() as u64;
        let mut ask_at_ns = 0;
        while let Some(this) = partition.upgrade().filter(|_| runtime.now_ns() < end_ns) {
            // A late answer may belong to another page.
            let came = this.scrub().comparing.borrow_mut().page.take();
            if let Some(bytes) = came.filter(|bytes| space::checksum(bytes) == page.checksum) {
                return Ok(bytes);
            }
            if runtime.now_ns() >= ask_at_ns {
                ask_at_ns = runtime.now_ns() + ASK_EVERY.as_nanos() as u64;
                this.replication().send_body(
                    &this.group.borrow(),
                    self.member,
                    Body::PageWanted { page, kind },
                );
            }
            drop(this);
            runtime.sleep(PAGE_LOOK_EVERY).await;
        }
        let late = io::Error::new(io::ErrorKind::TimedOut, format!("replica {} sent no page", self.member));
        let error = DiskError::new("read", Some(FileId::Pages), page.extent.offset(), &late);
        Err(space::PageError::from(error).into())
    }
}
