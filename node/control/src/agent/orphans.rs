//! Members that their groups do not count: those that were replaced, and those that were made in vain.
//!
//! One that was replaced keeps its copy as long as its group lacks one. So when its node is back, the group needs only
//! what was written meanwhile. Each asks the leader of its group what becomes of it, again and again, and is dropped
//! once nobody needs it. This also removes what is left of a deleted table on a node that was away: then the members
//! that it knew are gone, and the catalogue has no row of the partition.
//!
//! Some have missed that they do not count, and ask all the same: members without a leader, and log replicas, whom
//! nobody tells.
//!
//! A copy may miss it too, and still believe in its leader: that one says it once, and then forgets the copy. No other
//! member could ever come to its shard. So copies make sure now and then, and at once if they have turned one away. One
//! that finds neither a leader nor a row then is as forlorn as one that knows of no leader.
//!
//! A partition also has no row once it is split, and its halves have none until then. Their members stay.

use crate::agent::missing::Laggards;
use crate::agent::reconfiguration::Succession;
use crate::limits::{
    FORLORN_AFTER, FORLORN_ROUNDS, MEMBER_ANSWERS_WITHIN, MEMBERS_IN_TURN, STRANGERS_ASK_EVERY,
    STRANGERS_AT_ONCE,
};
use crate::mistakes;
use crate::orders::partition_row;
use evenkeel_host::together::at_most;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{Generation, MemberKind, PartitionId, Seat};
use evenkeel_partition::{CreateError, Job, Partition, Redirect, Shard};
use evenkeel_wire::message::{PartitionState, TakeBack};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::rc::Rc;

/// What the members of a group say about another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    /// The leader needs nothing of it.
    Needless,
    /// The leader has it stay for now.
    Needed,
    /// None of them leads.
    NoLeader {
        /// Whether no leader can be among those that did not answer: all have answered, except on nodes that never come
        /// back, or most have no replica. A replica that answers without leading proves nothing: it may be an orphan too.
        is_gone: bool,
    },
}

/// Why a member asks what becomes of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Doubt {
    /// It knows that its group does not count it.
    Stranger,
    /// It has had no leader for a while, or is a log replica.
    Forlorn,
    /// It believes in a leader whose core is alive, but has found neither that leader nor a row for a while.
    Deserted,
}

/// Sees to the members of a shard that their groups do not count, for as long as it is polled. Also has the groups that
/// are led here do what makes such members needless, and replace those that are missing (`agent/missing.rs`).
pub async fn see_to_strangers<D: Disk, R: Runtime>(succession: &Rc<Succession<D, R>>) {
    let (mut turn, mut refused, mut forlorn) = (None, Vec::new(), Forlorn::default());
    let mut laggards = Laggards::default();
    for round in 0_u64.. {
        succession.runtime.until_round(STRANGERS_ASK_EVERY).await;
        if succession.is_closing() {
            continue;
        }
        succession.settle();
        refused = drop_all(succession, refused).await;
        let next = succession.shard.in_turn(turn, MEMBERS_IN_TURN);
        turn = next.last().filter(|_| next.len() == MEMBERS_IN_TURN).map(|last| last.row().id);
        next.iter().for_each(|partition| laggards.look_at(partition, succession.runtime.now_ns()));
        let believers = unsure(&succession.shard, next);
        let looks = believers.iter().map(|partition| make_sure(succession, partition));
        for (partition, is_deserted) in believers.iter().zip(at_most(STRANGERS_AT_ONCE, looks).await) {
            forlorn.note(partition.row(), is_deserted);
        }
        let strangers = succession.shard.strangers().into_iter();
        let mut doubting: Vec<_> = strangers.map(|partition| (partition, Doubt::Stranger)).collect();
        if round.is_multiple_of(FORLORN_ROUNDS) {
            doubting.extend(forlorn.take_due(&succession.shard, succession.runtime.now_ns()));
        }
        let mut seen = HashSet::new();
        doubting.retain(|(partition, _)| seen.insert(partition.row().id));
        let looks = doubting.into_iter().map(|(partition, doubt)| see_to(succession, partition, doubt));
        refused.extend(at_most(STRANGERS_AT_ONCE, looks).await.into_iter().flatten());
        laggards.replace_missing(succession).await;
    }
}

/// The members of a shard that may have missed the end of their table, or that they were replaced. They believe that they
/// are members, and would wait for a leader for ever.
#[derive(Default)]
struct Forlorn {
    /// Since when each has been so.
    since_ns: HashMap<PartitionId, u64>,
    /// Those that the shard does not know of.
    deserted: BTreeMap<PartitionId, Generation>,
}

impl Forlorn {
    /// A member has made sure.
    fn note(&mut self, row: &PartitionRow, is_deserted: bool) {
        match is_deserted {
            true => self.deserted.insert(row.id, row.generation),
            false => self.deserted.remove(&row.id),
        };
    }

    /// Those that have been so for long enough.
    fn take_due<D: Disk, R: Runtime>(
        &mut self,
        shard: &Shard<D, R>,
        now_ns: u64,
    ) -> Vec<(Rc<Partition<D, R>>, Doubt)> {
        let mut all = shard.forlorn();
        self.deserted.retain(|&id, &mut generation| {
            let follower = shard.serving(id, generation).filter(|here| here.reign().is_none());
            follower.map(|follower| all.push(follower)).is_some()
        });
        let present: HashSet<PartitionId> = all.iter().map(|partition| partition.row().id).collect();
        self.since_ns.retain(|id, _| present.contains(id));
        let due = all.into_iter().filter_map(|partition| {
            let id = partition.row().id;
            let is_due =
                now_ns - *self.since_ns.entry(id).or_insert(now_ns) >= FORLORN_AFTER.as_nanos() as u64;
            is_due.then(|| (partition, self.deserted.remove(&id).map_or(Doubt::Forlorn, |_| Doubt::Deserted)))
        });
        due.collect()
    }
}

/// The members that make sure now that they count: those that have turned away new ones, and those that are `next` in
/// turn.
fn unsure<D: Disk, R: Runtime>(
    shard: &Shard<D, R>,
    next: Vec<Rc<Partition<D, R>>>,
) -> Vec<Rc<Partition<D, R>>> {
    let mut unsure = shard.doubted();
    unsure.extend(next);
    // A leader that was replaced has lost its lease, and learns why when it stands again.
    unsure.retain(|partition| partition.reign().is_none() && !partition.is_removed());
    unsure
}

/// Has a member hear who the members of its group are. If it is none of them, it asks from now on what becomes of it.
/// Yields whether it has found neither a leader nor a row.
async fn make_sure<D: Disk, R: Runtime>(succession: &Succession<D, R>, partition: &Partition<D, R>) -> bool {
    if hear_members(succession, partition, &known(partition)).await {
        return false;
    }
    // All those that it knows may be gone.
    let row = succession.members.partition_row(partition.row().id).await;
    if let Ok(Some(stored)) = &row {
        hear_members(succession, partition, &listed(partition, stored)).await;
    }
    matches!(row, Ok(None))
}

/// Asks these members of a group, one after the other, who all its members are; yields whether one was sure.
async fn hear_members<D: Disk, R: Runtime>(
    succession: &Succession<D, R>,
    partition: &Partition<D, R>,
    others: &[Seat],
) -> bool {
    let question = PartitionState { partition: partition.row().id, generation: partition.row().generation };
    for at in others.iter().map(|seat| seat.place) {
        if at == succession.own || succession.shard.is_silent(at.node) {
            continue;
        }
        let asking = succession.members.ask_member(at, &question);
        let found = succession.runtime.within(MEMBER_ANSWERS_WITHIN, asking).await;
        if let Some(Ok(Some(state))) = found {
            partition.membership().hear_members(state.members.configuration);
            if state.leased || partition.is_removed() {
                return true;
            }
        }
    }
    false
}

/// The members of its group that one here knows. If the one that led last still leads, nobody else has to be asked.
fn known<D: Disk, R: Runtime>(partition: &Partition<D, R>) -> Vec<Seat> {
    let Redirect { leader, members } = partition.redirect();
    let mut known: Vec<Seat> = members.seats().collect();
    known.sort_by_key(|seat| Some(seat.member) != leader);
    known
}

/// The members of a partition's group that its stored row lists, if that is of the same generation.
fn listed<D: Disk, R: Runtime>(partition: &Partition<D, R>, stored: &[u8]) -> Vec<Seat> {
    let row = partition_row(partition.row().id, stored).ok();
    let row = row.filter(|row| row.generation == partition.row().generation);
    row.map_or(Vec::new(), |row| row.replicas)
}

/// Drops members whose end the log has refused; yields those for which it still does. They answer nobody any more, so
/// they would not come up again.
async fn drop_all<D: Disk, R: Runtime>(
    succession: &Succession<D, R>,
    mut refused: Vec<Rc<Partition<D, R>>>,
) -> Vec<Rc<Partition<D, R>>> {
    let drops = refused.iter().map(|partition| drop_member(succession, partition));
    let mut dropped = at_most(STRANGERS_AT_ONCE, drops).await.into_iter();
    refused.retain(|_| dropped.next().is_some_and(|dropped| dropped.is_err()));
    refused
}

async fn drop_member<D: Disk, R: Runtime>(
    succession: &Succession<D, R>,
    partition: &Partition<D, R>,
) -> Result<(), CreateError> {
    let row = partition.row();
    succession.shard.drop_partition(row.id, row.generation, Some(partition.member())).await
}

/// Drops a member if nobody needs it; yields it if the log refuses that.
async fn see_to<D: Disk, R: Runtime>(
    succession: &Succession<D, R>,
    partition: Rc<Partition<D, R>>,
    doubt: Doubt,
) -> Option<Rc<Partition<D, R>>> {
    let id = partition.row().id;
    let is_needless = match ask(succession, &partition, &known(&partition)).await {
        Answer::Needless => true,
        Answer::Needed => false,
        // The group may have moved on without a word to this member, or its table may be gone.
        Answer::NoLeader { is_gone } => match succession.members.partition_row(id).await {
            Ok(None) if id == PartitionId::CATALOGUE => false,
            Ok(None) => (doubt == Doubt::Stranger || is_gone) && !lives_on(succession, &partition).await,
            Ok(Some(stored)) => {
                ask(succession, &partition, &listed(&partition, &stored)).await == Answer::Needless
            }
            Err(_) => false,
        },
    };
    // A group that has found a leader meanwhile is alive. But a log replica names its last one for ever.
    let is_alone = doubt != Doubt::Forlorn || partition.kind() == MemberKind::Log || !partition.is_led();
    if !is_needless || !is_alone || succession.is_closing() {
        return None;
    }
    tracing::debug!(partition = id.0, member = partition.member().0, "dropping an orphaned replica");
    let dropped = drop_member(succession, &partition).await;
    let dropped = dropped.map_err(|error| format!("dropping an orphaned replica: {error}"));
    partition.health().record(Job::Membership, id, &dropped);
    dropped.is_err().then_some(partition)
}

/// Whether the catalogue has no row of a partition because of a split, and not because its table is gone. If that cannot
/// be found out now, it may be so.
async fn lives_on<D: Disk, R: Runtime>(succession: &Succession<D, R>, partition: &Partition<D, R>) -> bool {
    let members = &succession.members;
    // The halves of a partition get rows when it loses its own.
    if let Some(whole) = partition.row().parent {
        // That may have happened just now, so the half's row is asked for once more.
        for id in [whole, partition.row().id] {
            if !matches!(members.partition_row(id).await, Ok(None)) {
                return true;
            }
        }
    }
    // It may be split itself and not know it yet. Either child may have been split again.
    for (child, generation) in partition.halves_in_log().into_iter().flatten() {
        let Ok(stored) = members.partition_row(child).await else { return true };
        if stored
            .is_some_and(|stored| partition_row(child, &stored).is_ok_and(|row| row.generation == generation))
        {
            // The row proves that the split was chosen, and looking the child up applies it. Children that have replaced
            // this replica would never contact it.
            if !succession.runtime.errs(mistakes::LOGGED_SPLIT_NOT_APPLIED) {
                succession.shard.serving(child, generation);
            }
            return true;
        }
    }
    false
}

/// Asks these members of its group what becomes of a member.
async fn ask<D: Disk, R: Runtime>(
    succession: &Succession<D, R>,
    partition: &Partition<D, R>,
    others: &[Seat],
) -> Answer {
    let (row, own) = (partition.row(), succession.own);
    let (id, generation, member) = (row.id, row.generation, partition.member());
    let question = PartitionState { partition: id, generation };
    let (mut absent, mut present, mut unheard) = (0, 0, 0);
    for at in others.iter().map(|seat| seat.place).filter(|place| *place != own) {
        match succession.members.ask_member(at, &question).await {
            Ok(Some(state)) if state.leased => {
                let members = state.members.configuration;
                let is_needless = if members.contains(member) {
                    false
                } else if partition.kind() == MemberKind::Log && members.has_removed(member) {
                    // It has no copy that its group could lack.
                    members.is_settled()
                } else {
                    // One that finds no room for the content has as little to give as a log replica.
                    let kind = if partition.lacks_room() { MemberKind::Log } else { partition.kind() };
                    let asked = TakeBack { partition: id, generation, member, kind, at: own };
                    succession.members.take_back(at, &asked).await.is_ok()
                };
                return if is_needless { Answer::Needless } else { Answer::Needed };
            }
            Ok(None) => absent += 1,
            // What it held is gone with it.
            Err(_) if succession.nodes.is_gone(at.node) => {}
            Ok(Some(_)) => present += 1,
            Err(_) => unheard += 1,
        }
    }
    let is_kept = present > 0 && succession.runtime.errs(mistakes::ORPHAN_KEEPS_ORPHAN);
    Answer::NoLeader { is_gone: !is_kept && (unheard == 0 || 2 * absent > others.len()) }
}
