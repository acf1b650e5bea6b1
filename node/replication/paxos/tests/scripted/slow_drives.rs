//! Failovers in which the two remaining members have slow drives.

use super::Group;
use evenkeel_model::Slot;
use evenkeel_paxos::{
    Action, Anchor, EntryKind, Input, MemberId, Message, Mutation, Output, Time, Token, Vote,
};
use std::collections::BTreeMap;

const MS: u64 = 1_000_000;
const SURVIVORS: [usize; 2] = [1, 2];
const GIVE_UP_MS: u64 = 60_000;

enum Event {
    Persisted(Token),
    Message { from: MemberId, message: Message, entries: Vec<Vote> },
    Loaded { to: MemberId, after: Anchor, entries: Vec<Vote> },
}

/// A group whose leader has failed. Links take a millisecond.
struct Failover {
    group: Group,
    /// The failed leader's log, by slot. All of it is chosen.
    log: [Anchor; 3],
    /// How long each member's drive takes for a read or a write.
    latency_ms: [u64; 3],
    /// When each member's latest write is durable.
    durable_at: [Time; 3],
    /// The events of each instant, with the member that receives them.
    events: BTreeMap<Time, Vec<(usize, Event)>>,
}

impl Failover {
    /// With `lags`, the second member lacks the leader's last entry, and must fetch it if it wins.
    fn new(latency_ms: [u64; 2], lags: bool, trap: Option<Mutation>) -> Failover {
        let mut group = Group::with_leader();
        let noop = group.replicas[0].end();
        let mut out = Output::default();
        group.replicas[0].propose(group.now, &[7], &group.env, &mut out).expect("it leads");
        group.replicas[0].send_proposed(group.now, &group.env, &mut out);
        out.actions.retain(|action| !(lags && matches!(action, Action::Send { to: MemberId(2), .. })));
        group.settle(0, out);
        group.env.down = Some(MemberId(1));
        group.env.settings.trap = trap;
        Failover {
            log: [Anchor::default(), noop, group.replicas[0].chosen()],
            group,
            latency_ms: [0, latency_ms[0], latency_ms[1]],
            durable_at: [Time(0); 3],
            events: BTreeMap::new(),
        }
    }

    /// The milliseconds until a new leader serves reads; `None` if none does within a minute.
    fn run(mut self) -> Option<u64> {
        for at in SURVIVORS {
            self.input(at, Input::Liveness);
        }
        for elapsed_ms in 1..GIVE_UP_MS {
            self.group.now = self.group.now.after(MS);
            let now = self.group.now;
            for (at, event) in self.events.remove(&now).unwrap_or_default() {
                self.deliver(at, event);
            }
            for at in SURVIVORS {
                if self.group.replicas[at].wake().is_some_and(|wake| wake <= now) {
                    self.input(at, Input::Tick);
                }
                if self.group.replicas[at].may_read(now, &self.group.env) {
                    assert!(self.group.replicas[at].chosen().slot > self.log[2].slot, "the log is kept");
                    return Some(elapsed_ms);
                }
            }
        }
        None
    }

    fn deliver(&mut self, at: usize, event: Event) {
        match event {
            Event::Persisted(token) => self.input(at, Input::Persisted { token }),
            Event::Message { from, message, entries } => {
                self.input(at, Input::Message { from, message, entries: &entries });
            }
            Event::Loaded { to, after, entries } => {
                self.input(at, Input::Loaded { to, after, entries: &entries });
            }
        }
    }

    fn input(&mut self, at: usize, input: Input<'_>) {
        let now = self.group.now;
        let drive_done = now.after(self.latency_ms[at] * MS);
        let mut out = Output::default();
        self.group.replicas[at].step(now, input, &self.group.env, &mut out);
        for action in &out.actions {
            let (due, receiver, event) = match *action {
                Action::Persist { token, .. } => {
                    self.durable_at[at] = drive_done;
                    (drive_done, at, Event::Persisted(token))
                }
                Action::Send { to, message, ref entries, after } if to != MemberId(1) => {
                    let leaves = if after == Token(0) { now } else { self.durable_at[at].max(now) };
                    let from = self.group.replicas[at].member().id;
                    let event = Event::Message { from, message, entries: out.span(entries).to_vec() };
                    (leaves.after(MS), to.0 as usize - 1, event)
                }
                Action::Load { to, after, upto } => (drive_done, at, self.load(at, to, after, upto)),
                _ => continue,
            };
            self.events.entry(due).or_default().push((receiver, event));
        }
    }

    fn load(&self, at: usize, to: MemberId, after: Slot, upto: Slot) -> Event {
        let ballot = self.group.replicas[at].promised();
        let vote = |entry: &Anchor| Vote { ballot, checksum: entry.checksum, kind: EntryKind::Command };
        let entries = self.log[after.0 as usize + 1..=upto.0 as usize].iter().map(vote).collect();
        Event::Loaded { to, after: self.log[after.0 as usize], entries }
    }
}

#[test]
fn a_leader_is_elected_although_writes_outlast_an_election_round() {
    let latencies_ms = [1, 90, 150, 250, 500, 900];
    for lags in [false, true] {
        for second in latencies_ms {
            for third in latencies_ms {
                let took_ms = Failover::new([second, third], lags, None).run();
                println!("drives of {second} and {third} ms, lags={lags}: {took_ms:?} ms");
                // Each member may campaign once, and waits for two promises, a fetch and its no-op.
                let bound_ms = 500 + 2 * 4 * second.max(third);
                assert!(took_ms.is_some_and(|took_ms| took_ms <= bound_ms));
            }
        }
    }
}

#[test]
fn one_slow_drive_prevents_elections_if_either_member_is_impatient() {
    for trap in [Mutation::RoundNotRepeated, Mutation::SlowVoterCampaigns] {
        assert_eq!(Failover::new([1, 900], false, Some(trap)).run(), None, "{trap:?}");
    }
}
