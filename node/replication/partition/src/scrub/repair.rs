//! Repairs a replica with damaged data: it transfers leadership and rebuilds from a snapshot.
//!
//! Its log and promises are intact, so it keeps its id and its vote. While damaged it periodically notifies its peers,
//! which then neither transfer leadership to it nor fetch snapshots from it. During the rebuild it applies nothing
//! (`snapshot/receiver.rs`) and leaves reads to the others.
//!
//! If only I/O errors have marked it, it first repeats those reads. When they succeed, it is intact without a rebuild.
//!
//! If no other replica is intact, as in a single-member group, it keeps running: it serves what it can read and returns
//! a specific error for the rest.

use crate::error::ReadError;
use crate::health::Job;
use crate::message::Body;
use crate::mutants::FAILED_READS_NOT_REPEATED;
use crate::partition::{Partition, component};
use crate::replication::Group;
use crate::scrub::verifier::VERIFIER_TIMEOUT;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use evenkeel_model::backoff::Backoff;
use evenkeel_paxos::{Environment, Member, MemberId, MemberKind, Time};
use evenkeel_storage::{self as storage, Damage, Engine};
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;

/// The longest pause between attempts to repeat failed reads, in rounds of the repair loop.
const REREAD_ROUNDS_MAX: u32 = 16;

component! {
    /// Rebuilds this replica when its content is corrupt.
    pub(crate) struct Repair { group: RefCell<Group> }
}

impl<D: Disk, R: Runtime> Repair<'_, D, R> {
    /// Marks the local data as damaged and starts repairing it.
    fn start_repair(self) {
        let is_known = {
            let mut group = self.group.borrow_mut();
            let own = group.replica.member().id;
            let is_known = group.addresses.is_damaged(own, self.hub().now());
            group.addresses.mark_damaged(own, Time(u64::MAX));
            self.partition.replication().publish_status(&mut group);
            is_known
        };
        if !is_known {
            let pause = Duration::from_nanos(self.hub().config.support.period_ns);
            self.partition.spawn(repair(self.partition.weak(), self.hub().runtime.clone(), pause));
        }
    }

    /// Ends the repair of data that has turned out to be intact.
    fn cancel_repair(self) {
        let mut group = self.group.borrow_mut();
        let own = group.replica.member().id;
        group.addresses.mark_damaged(own, Time::default());
        self.partition.replication().publish_status(&mut group);
    }

    /// Whether only I/O errors have marked the replica. Reports the last one.
    fn report_read_error(self) -> bool {
        let damage = self.engine().damage().damage(self.id());
        let Some(error) = damage.as_ref().and_then(Damage::read_error) else { return false };
        self.hub().health.record(Job::Reread, self.id(), &Err::<(), _>(error));
        !self.partition.mutant_enabled(FAILED_READS_NOT_REPEATED)
    }

    /// One round of the periodic repair loop.
    fn run_repair_round(self, may_copy: bool) {
        self.announce_damage();
        self.step_down();
        if may_copy {
            self.partition.receiver().start_rebuild();
        }
    }

    /// If the local data merely differs from the others', has the verifier save it, in case it was right. The returned
    /// flag is set on completion.
    fn preserve(self) -> Rc<Cell<bool>> {
        let verifier = self.hub().config.verifier.clone();
        let differs = self.engine().damage().damage(self.id()) == Some(Damage::Differs);
        let verifier = match verifier {
            Some(verifier) if differs => verifier,
            _ => return Rc::new(Cell::new(true)),
        };
        let row = self.partition.row.clone();
        let runtime = self.hub().runtime.clone();
        let is_done = Rc::new(Cell::new(false));
        let sender = is_done.clone();
        self.hub().runtime.spawn(async move {
            runtime.within(VERIFIER_TIMEOUT, verifier.preserve(&row)).await;
            sender.set(true);
        });
        is_done
    }

    fn announce_damage(self) {
        let group = self.group.borrow();
        let own = group.replica.member().id;
        let others = group.replica.configuration().ids().iter().filter(|&&id| id != own);
        for &id in others {
            self.partition.replication().send_body(&group, id, Body::Damaged);
        }
    }

    /// Handles a member's damage report, which is valid until the next one is due.
    pub(crate) fn handle_damage_report(self, from: MemberId) {
        let until = self.hub().now().after(self.hub().config.support.lease_ns);
        self.group.borrow_mut().addresses.mark_damaged(from, until);
        if !self.intact_members(&self.group.borrow()).is_empty() {
            self.partition.receiver().abort_from(from);
        }
    }

    /// Transfers leadership to an intact member, if this one leads and there is one.
    pub(crate) fn step_down(self) {
        let successor = {
            let group = self.group.borrow();
            let environment = self.partition.environment(&group.addresses);
            let successor = group.replica.successor(self.hub().now(), &environment);
            successor
                .filter(|&successor| !environment.is_damaged(successor))
                .or_else(|| self.lagging_successor(&group))
        };
        if successor.is_some() {
            self.partition.transfer(successor);
        }
    }

    /// An intact member that may lead although it awaits a snapshot, which this damaged leader cannot supply. As a
    /// candidate it fetches the missing entries from the log replica.
    fn lagging_successor(self, group: &Group) -> Option<MemberId> {
        let has_log = group.replica.configuration().members().any(|member| member.kind == MemberKind::Log);
        if !group.leads()
            || !has_log
            || !self.partition.is_damaged()
            || self.partition.mutant_enabled(crate::mutants::LAGGING_SUCCESSOR_IGNORED)
        {
            return None;
        }
        self.intact_members(group).first().copied()
    }

    /// The reachable peers not known to be damaged.
    pub(crate) fn intact_members(self, group: &Group) -> Vec<MemberId> {
        let environment = self.partition.environment(&group.addresses);
        let now = self.hub().now();
        let own = group.replica.member().id;
        let is_intact = |&Member { id, kind }: &Member| {
            id != own
                && kind == MemberKind::Storage
                && environment.received(id).live(now)
                && !environment.is_damaged(id)
        };
        group.replica.configuration().members().filter(is_intact).map(|member| member.id).collect()
    }

    /// The snapshot source: the leader, or another member if the leader is damaged or a log replica responded in its
    /// place. The leader may not be a known member yet.
    pub(crate) fn source(self, group: &Group, leader: Option<MemberId>) -> Option<MemberId> {
        let now = self.hub().now();
        let may_give =
            |&leader: &MemberId| !group.addresses.is_damaged(leader, now) && group.may_have_tree(leader);
        leader.filter(may_give).or_else(|| {
            let members = self.intact_members(group);
            // A removed member never responds, so choose randomly and let the next attempt try another.
            let any = self.hub().runtime.random().checked_rem(members.len() as u64)?;
            members.get(usize::try_from(any).ok()?).copied()
        })
    }

    /// The error for a failed local read. On damage, transfers leadership and has the client redirect or retry.
    pub(crate) fn read_error(self, error: storage::ReadError) -> ReadError {
        if self.partition.is_split() {
            // Its children have the requested data.
            return self.partition.redirect().into();
        }
        if !matches!(error, storage::ReadError::Tree(_)) || self.engine().damage().damage(self.id()).is_none()
        {
            return error.into();
        }
        self.start_repair();
        self.step_down();
        if !self.may_be_read_elsewhere() {
            return error.into();
        }
        let mut redirect = self.partition.redirect();
        redirect.leader = redirect.leader.filter(|&leader| leader != self.partition.member());
        redirect.into()
    }

    /// Whether another member may be intact. A leader knows which are reachable; a follower may have just started.
    fn may_be_read_elsewhere(self) -> bool {
        let group = self.group.borrow();
        let own = group.replica.member().id;
        let now = self.hub().now();
        let is_intact = |&id: &MemberId| id != own && !group.addresses.is_damaged(id, now);
        if group.leads() {
            !self.intact_members(&group).is_empty()
        } else {
            group.replica.configuration().ids().iter().any(is_intact)
        }
    }
}

/// Starts repairs of partitions found to be damaged, until the shard is gone.
pub(crate) async fn run_repairs<D: Disk, R: Runtime>(
    engine: Engine<D, R>,
    partition: impl Fn(PartitionId) -> Option<Rc<Partition<D, R>>>,
) {
    while let Some(damaged) = engine.damage().damaged().await {
        damaged.into_iter().filter_map(&partition).for_each(|partition| partition.repair().start_repair());
    }
}

/// Repairs a partition until it is intact or gone.
async fn repair<D: Disk, R: Runtime>(partition: Weak<Partition<D, R>>, runtime: R, pause: Duration) {
    let Some(is_put_away) = partition.upgrade().map(|this| this.repair().preserve()) else { return };
    let mut backoff = Backoff::new(1, REREAD_ROUNDS_MAX);
    let mut rounds_left = 0u32;
    loop {
        let Some(this) = partition.upgrade() else { return };
        if !this.is_damaged() || this.lifecycle.is_stopped() {
            return;
        }
        let may_be_intact = this.repair().report_read_error();
        let mut may_copy = !may_be_intact;
        rounds_left = rounds_left.saturating_sub(1);
        if may_be_intact && rounds_left == 0 {
            let failed_before = this.engine.damage().failed_read_count(this.row.id);
            // The limit keeps a slow read from holding up the reports to the other members.
            if runtime.within(pause, this.engine.scrubber().reread(this.row.id)).await == Some(true) {
                return this.repair().cancel_repair();
            }
            let has_failed_again = this.engine.damage().failed_read_count(this.row.id) >= failed_before;
            rounds_left = if has_failed_again { backoff.next_delay() } else { 0 };
            // A rebuild copies the whole replica, so it starts only once the errors have outlasted the backoff.
            may_copy = rounds_left == REREAD_ROUNDS_MAX;
        }
        if this.is_damaged() && !this.lifecycle.is_stopped() {
            this.repair().run_repair_round(may_copy && is_put_away.get());
        }
        drop(this);
        runtime.sleep(pause).await;
    }
}
