//! Scripted replica tests for what the model checker does not check: limits, idleness, rejections.

use evenkeel_model::{Ballot, Generation, Slot};
use evenkeel_paxos::{
    Action, Anchor, Configuration, DurableState, ElectionCause, EntryKind, Environment, Grant, Input, Member,
    MemberId, MemberKind, Message, Mutation, Output, ProposeError, ROUND_MAX, Record, Replica, ReplicaRole,
    Settings, Time, Token, Vote,
};
use std::cell::Cell;

mod slow_drives;

/// An environment in which all running members have support, or none.
struct TestEnvironment {
    settings: Settings,
    live: Cell<bool>,
    damaged: Cell<Option<MemberId>>,
    /// A member without support, even if the others have it.
    down: Option<MemberId>,
}

impl TestEnvironment {
    fn new(trap: Option<Mutation>) -> TestEnvironment {
        TestEnvironment {
            settings: Settings { trap, batch_wait_ns: 0, ..Settings::default() },
            live: Cell::new(true),
            damaged: Cell::default(),
            down: None,
        }
    }

    fn grant(&self, member: MemberId) -> Grant {
        let is_live = self.live.get() && self.down != Some(member);
        if is_live { Grant { epoch: 1, until: Time(u64::MAX) } } else { Grant::default() }
    }
}

impl Environment for TestEnvironment {
    fn settings(&self) -> &Settings {
        &self.settings
    }

    fn received(&self, member: MemberId) -> Grant {
        self.grant(member)
    }

    fn given(&self, member: MemberId) -> Grant {
        self.grant(member)
    }

    fn is_damaged(&self, member: MemberId) -> bool {
        self.damaged.get() == Some(member)
    }

    fn seal(&self, previous: Anchor, _kind: &EntryKind) -> u128 {
        previous.checksum * 31 + u128::from(previous.slot.0) + 1
    }
}

fn storage(id: u32) -> Member {
    Member { id: MemberId(id), kind: MemberKind::Storage }
}

fn initial() -> Configuration {
    Configuration::first(&[1, 2, 3].map(storage))
}

/// Replicas whose disks and links are instant.
struct Group {
    replicas: Vec<Replica>,
    env: TestEnvironment,
    now: Time,
    /// The cause and former leader of each election won.
    elections: Vec<(ElectionCause, Option<MemberId>)>,
}

impl Group {
    fn new() -> Group {
        Group::bootstrapped(initial())
    }

    /// A group in which replica 0 has won the election.
    fn with_leader() -> Group {
        let mut group = Group::new();
        group.input(0, Input::Campaign);
        group
    }

    /// Three replicas. Those that are not initial members may join.
    fn bootstrapped(initial: Configuration) -> Group {
        let replica = |member: Member| {
            if initial.contains(member.id) {
                Replica::first(member.id, Generation(1), initial)
            } else {
                Replica::joining(member, Generation(1), initial)
            }
        };
        let replicas = (1..=3).map(|id| replica(storage(id))).collect();
        Group { replicas, env: TestEnvironment::new(None), now: Time(1), elections: Vec::new() }
    }

    fn input(&mut self, at: usize, input: Input<'_>) -> usize {
        let mut out = Output::default();
        self.replicas[at].step(self.now, input, &self.env, &mut out);
        self.settle(at, out)
    }

    /// Carries out all actions; returns how many messages were sent.
    fn settle(&mut self, at: usize, out: Output) -> usize {
        let from = MemberId(at as u32 + 1);
        let mut sent = 0;
        for action in &out.actions {
            match action {
                Action::Persist { token, .. } => sent += self.input(at, Input::Persisted { token: *token }),
                Action::Send { to, message, entries, .. } => {
                    let entries = out.span(entries).to_vec();
                    let input = Input::Message { from, message: *message, entries: &entries };
                    sent += 1 + self.input(to.0 as usize - 1, input);
                }
                Action::Elected { cause, former } => self.elections.push((*cause, *former)),
                _ => {}
            }
        }
        sent
    }

    fn propose(&mut self, at: usize) -> Result<Slot, ProposeError> {
        let mut out = Output::default();
        let checksum = u128::from(self.replicas[at].end().slot.0) * 1000 + 7;
        let taken = self.replicas[at].propose(self.now, &[checksum], &self.env, &mut out);
        self.replicas[at].send_proposed(self.now, &self.env, &mut out);
        self.settle(at, out);
        taken
    }

    fn reserve(&mut self, at: usize) -> Result<MemberId, ProposeError> {
        let mut out = Output::default();
        let reserved = self.replicas[at].reserve(self.now, &self.env, &mut out);
        self.settle(at, out);
        reserved
    }

    fn grow(&mut self, add: [u32; 2]) -> Result<(), ProposeError> {
        let mut out = Output::default();
        let grown = self.replicas[0].grow(self.now, add.map(storage), &self.env, &mut out);
        self.settle(0, out);
        grown
    }
}

fn message(replica: &mut Replica, now: u64, env: &TestEnvironment, from: u32, message: Message) -> Output {
    let mut out = Output::default();
    let input = Input::Message { from: MemberId(from), message, entries: &[] };
    replica.step(Time(now), input, env, &mut out);
    out
}

#[test]
fn a_write_is_chosen_by_three_and_an_idle_group_sends_nothing_and_stays_small() {
    let mut group = Group::with_leader();
    assert_eq!(group.replicas[0].role(), ReplicaRole::Leader);
    for slot in 2..100 {
        assert_eq!(group.propose(0), Ok(Slot(slot)));
    }
    assert_eq!(group.replicas[0].chosen().slot, Slot(99));
    assert!(group.replicas[0].may_read(group.now, &group.env));
    let announcement = group.replicas[0].announcement().unwrap();
    for at in 1..3 {
        group.input(at, Input::Message { from: MemberId(1), message: announcement, entries: &[] });
        assert_eq!(group.replicas[at].chosen(), group.replicas[0].chosen());
    }
    for _ in 0..10 {
        group.now = group.now.after(1_000_000_000);
        for at in 0..3 {
            assert_eq!(group.input(at, Input::Tick), 0, "an idle group sends nothing");
        }
    }
    for replica in &mut group.replicas {
        replica.shrink();
        assert_eq!(replica.wake(), None, "an idle group needs no timer");
        assert!(replica.memory_bytes() < 1024, "{} bytes", replica.memory_bytes());
        println!("idle {:?}: {} bytes", replica.role(), replica.memory_bytes());
    }
}

/// How many entries the second member is sent in each message.
fn sent_to_second(out: &Output) -> Vec<usize> {
    let of = |action: &Action| match action {
        Action::Send { to: MemberId(2), entries, .. } => Some(entries.len()),
        _ => None,
    };
    out.actions.iter().filter_map(of).collect()
}

#[test]
fn proposals_of_one_turn_share_one_message_per_member() {
    let mut group = Group::with_leader();
    let mut out = Output::default();
    for checksum in 1..=5 {
        group.replicas[0].propose(group.now, &[checksum], &group.env, &mut out).unwrap();
    }
    assert!(sent_to_second(&out).is_empty());
    group.replicas[0].send_proposed(group.now, &group.env, &mut out);
    assert_eq!(sent_to_second(&out), [5]);
    group.settle(0, out);
    assert_eq!(group.replicas[0].chosen().slot, Slot(6));
}

/// Proposes one entry; returns what the second member is sent.
fn propose_and_send(group: &mut Group, now: u64) -> Vec<usize> {
    let leader = &mut group.replicas[0];
    let mut out = Output::default();
    leader.propose(Time(now), &[now.into()], &group.env, &mut out).expect("it leads");
    leader.send_proposed(Time(now), &group.env, &mut out);
    sent_to_second(&out)
}

#[test]
fn entries_are_batched_after_two_unacknowledged_accepts() {
    let mut group = Group::new();
    group.env.settings.batch_wait_ns = 10;
    group.input(0, Input::Campaign);
    assert_eq!(propose_and_send(&mut group, 1), [1]);
    assert_eq!(propose_and_send(&mut group, 2), [1]);
    assert!(propose_and_send(&mut group, 3).is_empty());
    let accepted = Message::Accepted { ballot: group.replicas[0].promised(), upto: Slot(2), epoch: 1 };
    let out = message(&mut group.replicas[0], 4, &group.env, 2, accepted);
    assert_eq!(sent_to_second(&out), [1]);
    assert!(propose_and_send(&mut group, 5).is_empty());
    assert!(propose_and_send(&mut group, 13).is_empty());
    assert_eq!(propose_and_send(&mut group, 14), [3]);
}

#[test]
fn leadership_goes_to_the_intact_member_with_the_longest_log() {
    let mut group = Group::new();
    let successor = |group: &Group| group.replicas[0].successor(group.now, &group.env);
    assert_eq!(successor(&group), None, "who does not lead has nothing to hand over");
    group.input(0, Input::Campaign);
    group.propose(0).unwrap();
    let any = successor(&group).unwrap();
    group.env.damaged.set(Some(any));
    let intact = MemberId(5 - any.0);
    assert_eq!(successor(&group), Some(intact));
    group.env.live.set(false);
    assert_eq!(successor(&group), None, "no unreachable member");
}

#[test]
fn leadership_skips_a_member_that_is_catching_up() {
    let mut group = Group::with_leader();
    let mut out = Output::default();
    assert_eq!(group.replicas[0].propose(group.now, &[7], &group.env, &mut out), Ok(Slot(2)));
    group.replicas[0].send_proposed(group.now, &group.env, &mut out);
    out.actions.retain(|action| !matches!(action, Action::Send { to: MemberId(3), .. }));
    group.settle(0, out);
    let message = Message::Behind { ballot: group.replicas[0].promised(), chosen: Slot(1) };
    group.input(0, Input::Message { from: MemberId(3), message, entries: &[] });
    group.env.damaged.set(Some(MemberId(2)));
    assert_eq!(group.replicas[0].successor(group.now, &group.env), Some(MemberId(2)));
}

#[test]
fn a_member_with_the_whole_log_gets_an_answer_to_every_poll() {
    let mut group = Group::with_leader();
    let mut out = Output::default();
    assert_eq!(group.replicas[0].propose(group.now, &[7], &group.env, &mut out), Ok(Slot(2)));
    group.replicas[0].send_proposed(group.now, &group.env, &mut out);
    group.settle(0, out);
    let message = Message::Behind { ballot: group.replicas[0].promised(), chosen: Slot(1) };
    // Each answer is lost.
    for poll in 0..3 {
        let mut out = Output::default();
        let input = Input::Message { from: MemberId(3), message, entries: &[] };
        group.replicas[0].step(group.now, input, &group.env, &mut out);
        let is_answer = |action: &Action| matches!(action, Action::Send { to: MemberId(3), .. });
        assert!(out.actions.iter().any(is_answer), "poll {poll}: {out:?}");
    }
}

#[test]
fn a_damaged_member_campaigns_only_if_no_other_does() {
    let mut group = Group::new();
    let ns = 1_000_000;
    group.input(0, Input::Campaign);
    group.env.damaged.set(Some(MemberId(2)));
    group.env.live.set(false);
    let wake = |group: &mut Group, at: usize| {
        group.input(at, Input::Liveness);
        group.replicas[at].wake().unwrap().0 - group.now.0
    };
    let damaged = wake(&mut group, 1);
    let intact = wake(&mut group, 2);
    assert!(intact < 300 * ns && damaged > 2 * intact && damaged < 1_500 * ns, "{damaged}, {intact}");
}

#[test]
fn a_relinquished_group_is_led_by_the_one_it_was_handed_to() {
    let mut group = Group::with_leader();
    group.propose(0).unwrap();
    group.input(0, Input::Transfer { to: Some(MemberId(3)) });
    assert_eq!(group.replicas[2].role(), ReplicaRole::Leader);
    assert_eq!(group.replicas[0].role(), ReplicaRole::Follower(Some(MemberId(3))));
    assert_eq!(group.propose(0), Err(ProposeError::NotLeader(Some(MemberId(3)))));
    assert_eq!(group.propose(2), Ok(Slot(4)));
    assert!(group.replicas[2].may_read(group.now, &group.env));
}

#[test]
fn a_leader_without_a_quorums_support_steps_down() {
    let mut group = Group::with_leader();
    group.env.live.set(false);
    group.input(0, Input::Liveness);
    assert_eq!(group.replicas[0].role(), ReplicaRole::Leader);
    assert!(!group.replicas[0].may_read(group.now, &group.env));
    group.now = group.now.after(Settings::default().quorum_wait_ns);
    group.input(0, Input::Tick);
    assert_ne!(group.replicas[0].role(), ReplicaRole::Leader);
}

#[test]
fn a_leader_that_is_elected_again_reports_why_its_term_ended() {
    let mut group = Group::with_leader();
    group.env.live.set(false);
    group.input(0, Input::Liveness);
    group.now = group.now.after(Settings::default().quorum_wait_ns);
    group.input(0, Input::Tick);
    group.env.live.set(true);
    group.input(0, Input::Campaign);
    let nack =
        Message::Nack { ballot: group.replicas[0].promised(), promised: Ballot { round: 9, replica: 2 } };
    group.input(0, Input::Message { from: MemberId(2), message: nack, entries: &[] });
    group.input(0, Input::Campaign);
    let own = Some(MemberId(1));
    let expected =
        [(ElectionCause::Created, None), (ElectionCause::Failure, own), (ElectionCause::StepDown, own)];
    assert_eq!(group.elections, expected);
}

#[test]
fn late_messages_of_the_former_leader_do_not_change_the_cause_of_a_transfer() {
    let mut group = Group::with_leader();
    let ballot = group.replicas[0].promised();
    let after = group.replicas[0].end();
    // The successor misses the notice.
    group.replicas[0].step(
        group.now,
        Input::Transfer { to: Some(MemberId(3)) },
        &group.env,
        &mut Output::default(),
    );
    for late in [
        Message::Relinquish { ballot, to: Some(MemberId(3)) },
        Message::Accept { ballot, generation: Generation(1), after, chosen: after.slot },
        Message::Relinquish { ballot, to: None },
    ] {
        message(&mut group.replicas[1], 1, &group.env, 1, late);
    }
    group.input(1, Input::Campaign);
    assert_eq!(group.elections[1..], [(ElectionCause::Transfer, Some(MemberId(1)))]);
}

#[test]
fn a_new_group_whose_first_leader_never_had_support_reports_no_failure() {
    let mut group = Group::new();
    group.env.live.set(false);
    group.input(0, Input::Campaign);
    group.input(1, Input::Campaign);
    assert_eq!(group.elections, [(ElectionCause::Created, None); 2]);
}

/// A group led by its first member, whose third is a log replica.
fn with_log_replica() -> Group {
    let kinds = [MemberKind::Storage, MemberKind::Storage, MemberKind::Log];
    let members: Vec<Member> = (1..).zip(kinds).map(|(id, kind)| Member { id: MemberId(id), kind }).collect();
    let configuration = Configuration::first(&members);
    let first = |member: &Member| Replica::first(member.id, Generation(1), configuration);
    let mut group = Group { replicas: members.iter().map(first).collect(), ..Group::new() };
    group.input(0, Input::Campaign);
    group
}

#[test]
fn a_leader_tracks_the_slot_durable_on_two_storage_replicas() {
    let mut group = with_log_replica();
    group.propose(0).unwrap();
    let held = |group: &Group| group.replicas[0].durable_on_storage_replicas();
    assert_eq!((held(&group), group.replicas[1].durable_on_storage_replicas()), (Some(Slot(2)), None));
    assert!(group.replicas[0].leads_log_replica(MemberId(3)));

    let mut out = Output::default();
    assert_eq!(group.replicas[0].propose(group.now, &[7], &group.env, &mut out), Ok(Slot(3)));
    group.replicas[0].send_proposed(group.now, &group.env, &mut out);
    out.actions.retain(|action| !matches!(action, Action::Send { to: MemberId(2), .. }));
    group.settle(0, out);
    assert_eq!((group.replicas[0].chosen().slot, held(&group)), (Slot(3), Some(Slot(2))));

    let full = Group::with_leader();
    assert_eq!(full.replicas[0].durable_on_storage_replicas(), None, "no request without a log replica");
}

#[test]
fn a_log_replica_may_skip_chosen_entries_except_during_a_swap() {
    let mut group = with_log_replica();
    let may_skip = |group: &Group| [2, 3].map(|id| group.replicas[0].may_skip(MemberId(id)));
    assert_eq!(may_skip(&group), [false, true]);
    let mut unheard = Output::default();
    assert!(group.replicas[0].reserve(group.now, &group.env, &mut unheard).is_ok());
    assert_eq!(may_skip(&group), [false, false]);
    group.settle(0, unheard);
    assert_eq!(may_skip(&group), [false, true]);
}

#[test]
fn a_member_with_the_base_entry_needs_no_snapshot() {
    let mut group = Group::with_leader();
    group.propose(0).unwrap();
    let follower = &mut group.replicas[1];
    let env = &group.env;
    let base = follower.end();
    let ballot = follower.promised();
    let configuration = initial();
    assert!(follower.chosen().slot < base.slot, "it has not heard yet");
    let out = message(follower, 1, env, 3, Message::Begin { ballot, base, configuration });
    assert!(!out.actions.iter().any(|action| matches!(action, Action::NeedSnapshot { .. })), "{out:?}");
    assert_eq!(follower.chosen(), base);
}

#[test]
fn a_swap_that_breaks_a_rule_is_refused() {
    let mut group = Group::with_leader();
    assert_eq!(group.reserve(0), Ok(MemberId(4)));
    let mut out = Output::default();
    let mut swap = |remove: u32, id: u32| {
        let add = Member { id: MemberId(id), kind: MemberKind::Log };
        group.replicas[0].swap(group.now, MemberId(remove), add, &group.env, &mut out)
    };
    assert_eq!(swap(1, 4), Err(ProposeError::BadSwap), "the leader hands over before it goes");
    assert_eq!(swap(3, 2), Err(ProposeError::BadSwap), "a number is used once");
    assert_eq!(swap(9, 4), Err(ProposeError::BadSwap), "only a member is replaced");
    assert_eq!(swap(3, 5), Err(ProposeError::BadSwap), "this number is not reserved");
    assert_eq!(swap(3, 4), Ok(()));
}

#[test]
fn a_reserved_number_is_not_reused_by_any_leader() {
    let mut group = Group::with_leader();
    assert_eq!([group.reserve(0), group.reserve(0)], [Ok(MemberId(4)), Ok(MemberId(5))]);
    group.input(0, Input::Transfer { to: Some(MemberId(3)) });
    assert_eq!(group.reserve(0), Err(ProposeError::NotLeader(Some(MemberId(3)))));
    assert_eq!(group.reserve(2), Ok(MemberId(6)));
}

#[test]
fn only_a_group_of_one_grows_and_then_it_needs_others() {
    let mut three = Group::with_leader();
    assert_eq!([three.reserve(0), three.reserve(0)], [Ok(MemberId(4)), Ok(MemberId(5))]);
    assert_eq!(three.grow([4, 5]), Err(ProposeError::BadSwap));

    let mut one = Group::bootstrapped(Configuration::first(&[storage(1)]));
    one.input(0, Input::Campaign);
    assert_eq!(one.grow([2, 3]), Err(ProposeError::BadSwap), "these numbers are not reserved");
    assert_eq!([one.reserve(0), one.reserve(0)], [Ok(MemberId(2)), Ok(MemberId(3))]);
    assert!(one.replicas[0].is_sole());
    assert_eq!(one.grow([2, 3]), Ok(()));
    assert!(!one.replicas[0].is_sole());
}

fn may_seal(group: &Group, at: usize) -> Result<Configuration, ProposeError> {
    group.replicas[at].may_seal(group.now, &group.env)
}

#[test]
fn a_log_ends_only_when_all_members_can_follow() {
    let mut group = Group::with_leader();
    assert_eq!(may_seal(&group, 1), Err(ProposeError::NotLeader(Some(MemberId(1)))));
    assert_eq!(may_seal(&with_log_replica(), 0), Err(ProposeError::SwapPending), "one has no tree");
    group.env.damaged.set(Some(MemberId(3)));
    assert_eq!(may_seal(&group, 0), Err(ProposeError::SwapPending), "one is damaged");
    group.env.damaged.set(None);
    group.env.live.set(false);
    assert_eq!(may_seal(&group, 0), Err(ProposeError::SwapPending), "no member is reachable");
    group.env.live.set(true);
    assert_eq!(may_seal(&group, 0).ok(), initial().last());

    let is_ready = |group: &mut Group| {
        let mut out = Output::default();
        group.replicas[0].propose(group.now, &[7], &group.env, &mut out).expect("it leads");
        group.replicas[0].send_proposed(group.now, &group.env, &mut out);
        out.actions.retain(|action| !matches!(action, Action::Send { to: MemberId(3), .. }));
        group.settle(0, out);
        may_seal(group, 0).is_ok()
    };
    assert_eq!((0..2000).take_while(|_| is_ready(&mut group)).count(), 1000, "one lacks too much");
}

#[test]
fn no_leader_appends_after_the_end_of_a_log() {
    let mut group = Group::with_leader();
    let last = may_seal(&group, 0).expect("all are ready");
    let mut out = Output::default();
    let other = group.replicas[0].seal_with(group.now, initial(), 77, &group.env, &mut out);
    assert_eq!((other, out.actions.len()), (Err(ProposeError::BadSwap), 0));
    let ended = group.replicas[0].seal_with(group.now, last, 77, &group.env, &mut out);
    assert_eq!(ended, Ok(Slot(2)));
    assert_eq!(may_seal(&group, 0), Err(ProposeError::SwapPending), "once is enough");
    group.replicas[0].send_proposed(group.now, &group.env, &mut out);
    group.settle(0, out);
    assert!(group.replicas[..2].iter().all(|replica| *replica.configuration() == last));
    assert_eq!(
        (group.propose(0), group.reserve(0)),
        (Err(ProposeError::SwapPending), Err(ProposeError::SwapPending))
    );

    group.input(0, Input::Transfer { to: Some(MemberId(3)) });
    assert_eq!(group.replicas[2].role(), ReplicaRole::Leader);
    assert_eq!((group.propose(2), group.replicas[2].end().slot), (Err(ProposeError::SwapPending), Slot(2)));
}

#[test]
fn abandoned_learners_are_sent_nothing() {
    let mut one = Group::bootstrapped(Configuration::first(&[storage(1)]));
    one.input(0, Input::Campaign);
    assert_eq!([one.reserve(0), one.reserve(0)], [Ok(MemberId(2)), Ok(MemberId(3))]);
    // Both are unreachable.
    let mut unheard = Output::default();
    assert_eq!(one.replicas[0].grow(one.now, [2, 3].map(storage), &one.env, &mut unheard), Ok(()));
    one.replicas[0].abandon(&[4, 5].map(MemberId));
    assert!(!one.replicas[0].is_sole(), "others were given up");
    one.replicas[0].abandon(&[2, 3].map(MemberId));
    assert!(one.replicas[0].is_sole());
    for _ in 0..3 {
        one.now = one.now.after(1_000_000_000);
        assert_eq!(one.input(0, Input::Tick), 0);
    }
}

#[test]
fn the_only_member_of_a_group_promises_nothing_and_does_not_stop_leading() {
    let mut one = Group::bootstrapped(Configuration::first(&[storage(1)]));
    let ballot = Ballot { round: 9, replica: 2 };
    let prepare = Message::Prepare { ballot, generation: Generation(1), chosen: Anchor::default() };
    one.input(0, Input::Message { from: MemberId(2), message: prepare, entries: &[] });
    assert_eq!(one.replicas[0].promised(), Ballot::default());
    one.input(0, Input::Campaign);
    one.input(0, Input::Transfer { to: None });
    assert_eq!(one.replicas[0].role(), ReplicaRole::Leader);
}

/// A follower that is told "I reach the leader" again and again.
fn blocked(trap: Option<Mutation>) -> (usize, bool) {
    let env = TestEnvironment::new(trap);
    env.live.set(false);
    let mut replica = Replica::first(MemberId(2), Generation(1), initial());
    let ballot = Ballot { round: 1, replica: 1 };
    let accept =
        Message::Accept { ballot, generation: Generation(1), after: Anchor::default(), chosen: Slot(0) };
    message(&mut replica, 1, &env, 1, accept);
    replica.step(Time(1), Input::Persisted { token: Token(1) }, &env, &mut Output::default());
    let mut reports = 0;
    for probe in 0..40u64 {
        let now = 2 + (probe + 1) * 10_000_000_000;
        replica.step(Time(now), Input::Tick, &env, &mut Output::default());
        let reply = Message::ProbeReply { ballot, leader: ballot };
        let out = message(&mut replica, now, &env, 3, reply);
        reports += out.actions.iter().filter(|action| matches!(action, Action::Blocked { .. })).count();
        if replica.role() == ReplicaRole::Candidate {
            return (reports, true);
        }
    }
    (reports, false)
}

#[test]
fn a_blocked_probe_is_reported_and_does_not_block_for_ever() {
    assert_eq!(blocked(None), (1, true));
    assert_eq!(blocked(Some(Mutation::ProbeBlocksForEver)), (1, false), "the mutant would be caught");
}

/// Starts a member whose log ends in a pending swap. Its leader is gone and only one peer responds. Returns the members
/// it probes and whether it campaigns.
fn started_after_swap(answers: Option<u32>) -> (Vec<MemberId>, bool) {
    let reserved = initial().reserved().expect("numbers do not run out");
    let swapped = reserved
        .swapped(MemberId(3), Member { id: MemberId(4), kind: MemberKind::Log })
        .expect("the number is reserved");
    let ballot = Ballot { round: 1, replica: 1 };
    let vote = |checksum, members| Vote { ballot, checksum, kind: EntryKind::Swap(members) };
    let mut durable = DurableState::new(initial());
    let record = Record::Accept { ballot, after: Anchor::default(), chosen: Slot(1) };
    durable.apply(&record, &[vote(7, reserved), vote(8, swapped)]);
    let mut replica = Replica::recover(storage(2), Generation(1), &durable, Time::default());
    assert_eq!(replica.configuration(), &reserved, "it does not know that the swap is chosen");

    let env = TestEnvironment::new(None);
    env.live.set(false);
    let mut now = 0;
    let mut out = Output::default();
    let mut tick = |replica: &mut Replica| {
        now += 10_000_000_000;
        replica.step(Time(now), Input::Tick, &env, &mut out);
        now
    };
    tick(&mut replica);
    let asked_at = tick(&mut replica);
    if let Some(from) = answers {
        let reply = Message::ProbeReply { ballot, leader: Ballot::default() };
        message(&mut replica, asked_at, &env, from, reply);
    }
    tick(&mut replica);
    let is_asked = |action: &Action| match action {
        Action::Send { to, message: Message::Probe { .. }, .. } => Some(*to),
        _ => None,
    };
    (out.actions.iter().filter_map(is_asked).take(3).collect(), replica.role() == ReplicaRole::Candidate)
}

#[test]
fn a_member_whose_log_ends_with_a_swap_does_not_wait_for_members_that_may_be_gone() {
    let all = [1, 3, 4].map(MemberId).to_vec();
    for (answers, stands) in [(Some(4), true), (Some(3), true), (None, false)] {
        assert_eq!(started_after_swap(answers), (all.clone(), stands), "{answers:?} answers");
    }
}

/// A follower hears of an impossibly high round.
fn absurd_round(trap: Option<Mutation>) -> u64 {
    let env = TestEnvironment::new(trap);
    let mut replica = Replica::first(MemberId(2), Generation(1), initial());
    let promised = Ballot { round: u64::MAX, replica: 3 };
    message(&mut replica, 1, &env, 3, Message::Nack { ballot: Ballot::default(), promised });
    let prepare = Message::Prepare { ballot: promised, generation: Generation(1), chosen: Anchor::default() };
    message(&mut replica, 1, &env, 3, prepare);
    replica.step(Time(1), Input::Campaign, &env, &mut Output::default());
    replica.promised().round
}

#[test]
fn an_absurd_round_neither_ends_elections_nor_overflows() {
    assert_eq!(absurd_round(None), 1);
    assert!(std::panic::catch_unwind(|| absurd_round(Some(Mutation::RoundUnbounded))).is_err());
    const { assert!(ROUND_MAX < u64::MAX - 1) };
}

#[test]
fn a_message_of_another_generation_is_ignored() {
    let env = TestEnvironment::new(None);
    let mut replica = Replica::first(MemberId(2), Generation(2), initial());
    let ballot = Ballot { round: 1, replica: 1 };
    let prepare = Message::Prepare { ballot, generation: Generation(1), chosen: Anchor::default() };
    assert_eq!(message(&mut replica, 1, &env, 1, prepare).actions, []);
    assert_eq!(replica.promised(), Ballot::default());
}

#[test]
fn accept_below_the_promised_ballot_is_refused() {
    let env = TestEnvironment::new(None);
    let mut replica = Replica::first(MemberId(2), Generation(1), initial());
    let promised = Ballot { round: 2, replica: 3 };
    let prepare = Message::Prepare { ballot: promised, generation: Generation(1), chosen: Anchor::default() };
    message(&mut replica, 1, &env, 3, prepare);
    let ballot = Ballot { round: 1, replica: 1 };
    let accept =
        Message::Accept { ballot, generation: Generation(1), after: Anchor::default(), chosen: Slot(0) };
    let out = message(&mut replica, 1, &env, 1, accept);
    let nacked = |action: &Action| matches!(action, Action::Send { message, .. } if *message == Message::Nack { ballot, promised });
    assert!(out.actions.iter().any(nacked), "{:?}", out.actions);
}

/// A leader whose log begins later than the third member needs. Returns the messages that it sent to that
/// member at each input.
fn sent_during_snapshot(inputs: &[Input<'_>]) -> Vec<Vec<Message>> {
    let mut group = Group::with_leader();
    for slot in 2..5 {
        assert_eq!(group.propose(0), Ok(Slot(slot)));
    }
    let leader = &mut group.replicas[0];
    let base = leader.chosen();
    let configuration = *leader.configuration();
    let trimmed = Input::Trimmed { to: MemberId(3), after: base.slot, base, configuration };
    let each = |input: &Input<'_>| {
        let mut out = Output::default();
        leader.step(group.now, *input, &group.env, &mut out);
        let checksum = u128::from(leader.end().slot.0) * 1000 + 7;
        leader.propose(group.now, &[checksum], &group.env, &mut out).expect("it leads");
        leader.send_proposed(group.now, &group.env, &mut out);
        let to_third = |action: &Action| match action {
            Action::Send { to: MemberId(3), message, .. } => Some(*message),
            _ => None,
        };
        out.actions.iter().filter_map(to_third).collect()
    };
    [trimmed].iter().chain(inputs).map(each).collect()
}

#[test]
fn a_resetting_member_is_sent_nothing_until_it_acknowledges() {
    let ballot = Ballot { round: 1, replica: 1 };
    let suffix = |chosen| Input::Message {
        from: MemberId(3),
        message: Message::Behind { ballot, chosen: Slot(chosen) },
        entries: &[],
    };
    let sent = sent_during_snapshot(&[Input::Tick, suffix(5), Input::Tick]);
    assert!(matches!(sent[0][..], [Message::Begin { .. }]), "{sent:?}");
    assert!(sent[1].is_empty(), "writes go on without it: {sent:?}");
    let after = |message: &Message| match message {
        Message::Accept { after, .. } => Some(after.slot),
        _ => None,
    };
    assert_eq!(sent[2].iter().filter_map(after).next(), Some(Slot(5)), "{sent:?}");
    assert_eq!(sent[3].len(), 1, "{sent:?}");
}

#[test]
fn a_member_that_advanced_during_a_log_read_is_not_reset() {
    let mut group = Group::with_leader();
    for slot in 2..5 {
        assert_eq!(group.propose(0), Ok(Slot(slot)));
    }
    let base = group.replicas[0].chosen();
    let configuration = *group.replicas[0].configuration();
    let trimmed = Input::Trimmed { to: MemberId(3), after: Slot(2), base, configuration };
    assert_eq!(group.input(0, trimmed), 0, "it lacks nothing any more");
    assert_eq!(group.propose(0), Ok(Slot(5)));
    assert_eq!(group.replicas[2].end().slot, Slot(5), "it is sent what comes next");
}

#[test]
fn a_snapshot_is_acknowledged_to_a_leader_before_binding() {
    let env = TestEnvironment::new(None);
    let mut replica = Replica::first(MemberId(3), Generation(1), initial());
    let ballot = Ballot { round: 7, replica: 1 };
    let base = Anchor { slot: Slot(50), checksum: 9 };
    let configuration = initial();
    let out = message(&mut replica, 1, &env, 1, Message::Begin { ballot, base, configuration });
    assert!(matches!(out.actions[..], [Action::NeedSnapshot { .. }]), "{out:?}");
    let mut out = Output::default();
    replica.step(Time(2), Input::Installed { base, configuration }, &env, &mut out);
    let notified = out.actions.iter().any(|action| {
        let to = MemberId(1);
        let message = Message::Behind { ballot, chosen: Slot(50) };
        matches!(action, Action::Send { to: t, message: m, after, .. }
            if *t == to && *m == message && after.0 > 0)
    });
    assert!(notified, "once it is durable: {out:?}");
}

#[test]
fn a_member_in_contact_with_the_leader_does_not_campaign() {
    let env = TestEnvironment::new(None);
    env.live.set(false);
    let mut replica = Replica::first(MemberId(3), Generation(1), initial());
    let ballot = Ballot { round: 7, replica: 1 };
    let base = Anchor { slot: Slot(50), checksum: 9 };
    let configuration = initial();
    let accept =
        Message::Accept { ballot, generation: Generation(1), after: Anchor::default(), chosen: Slot(0) };
    message(&mut replica, 1, &env, 1, accept);
    let mut now = 1;
    for _ in 0..4 * env.settings.blocked_probes_max {
        message(&mut replica, now, &env, 1, Message::Begin { ballot, base, configuration });
        now += 1_000_000_000;
        replica.step(Time(now), Input::Tick, &env, &mut Output::default());
        let reply = Message::ProbeReply { ballot: replica.promised(), leader: ballot };
        message(&mut replica, now, &env, 2, reply);
    }
    assert_eq!(replica.role(), ReplicaRole::Follower(Some(MemberId(1))));
}
