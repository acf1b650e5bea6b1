//! Measures the cost of a step of the state machine, and checks that it allocates nothing in steady state.
//!
//! Three replicas run in one thread, with disks and links that cost nothing. A write is its proposal, two
//! accepts, three completed writes and two answers. Run with `cargo bench -p evenkeel-paxos`.

use evenkeel_host::memory::{CountingAllocator, allocations};
use evenkeel_model::{Generation, Slot};
use evenkeel_paxos::{
    Action, Anchor, Configuration, EntryKind, Environment, Grant, Input, Member, MemberId, MemberKind,
    Output, Replica, ReplicaRole, Settings, Time, Vote,
};
use std::hint::black_box;
use std::time::Instant;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

struct TestEnvironment(Settings);

impl Environment for TestEnvironment {
    fn settings(&self) -> &Settings {
        &self.0
    }

    fn received(&self, _member: MemberId) -> Grant {
        Grant { epoch: 1, until: Time(u64::MAX) }
    }

    fn given(&self, _member: MemberId) -> Grant {
        Grant { epoch: 1, until: Time(u64::MAX) }
    }

    fn is_damaged(&self, _member: MemberId) -> bool {
        false
    }

    fn seal(&self, previous: Anchor, _kind: &EntryKind) -> u128 {
        previous.checksum.wrapping_mul(31) + 1
    }
}

/// Three replicas, and one buffer for each place in the loop that fills one.
struct Group {
    replicas: Vec<Replica>,
    env: TestEnvironment,
    proposed: Output,
    answered: Output,
    rest: Output,
    steps: u64,
}

impl Group {
    fn new() -> Group {
        let members = [1, 2, 3].map(|id| Member { id: MemberId(id), kind: MemberKind::Storage });
        let initial = Configuration::first(&members);
        let replicas =
            members.iter().map(|member| Replica::first(member.id, Generation(1), initial)).collect();
        Group {
            replicas,
            env: TestEnvironment(Settings::default()),
            proposed: Output::default(),
            answered: Output::default(),
            rest: Output::default(),
            steps: 0,
        }
    }

    fn step(&mut self, at: usize, input: Input<'_>) -> Output {
        let mut out = std::mem::take(&mut self.answered);
        out.clear();
        self.replicas[at].step(Time(1), input, &self.env, &mut out);
        self.steps += 1;
        out
    }

    /// Carries out all actions, for the election.
    fn settle(&mut self, at: usize, out: &Output) {
        for action in &out.actions {
            let (to, input) = match action {
                Action::Persist { token, .. } => (at, Input::Persisted { token: *token }),
                Action::Send { to, message, entries, .. } => {
                    let from = MemberId(at as u32 + 1);
                    let entries = out.span(entries);
                    (to.0 as usize - 1, Input::Message { from, message: *message, entries })
                }
                _ => continue,
            };
            let mut out = Output::default();
            self.replicas[to].step(Time(1), input, &self.env, &mut out);
            self.settle(to, &out);
        }
    }

    /// One write, from proposal to chosen, on all three.
    fn write(&mut self, checksum: u128) {
        let mut proposed = std::mem::take(&mut self.proposed);
        proposed.clear();
        self.replicas[0]
            .propose(Time(1), &[checksum], &self.env, &mut proposed)
            .expect("the first replica leads");
        self.replicas[0].send_proposed(Time(1), &self.env, &mut proposed);
        self.steps += 1;
        for action in &proposed.actions {
            match action {
                Action::Persist { token, .. } => {
                    self.answered = self.step(0, Input::Persisted { token: *token });
                }
                Action::Send { to, message, entries, .. } => {
                    let input = Input::Message {
                        from: MemberId(1),
                        message: *message,
                        entries: proposed.span(entries),
                    };
                    self.follow(to.0 as usize - 1, input);
                }
                _ => {}
            }
        }
        self.proposed = proposed;
    }

    fn follow(&mut self, at: usize, input: Input<'_>) {
        let answered = self.step(at, input);
        for action in &answered.actions {
            let (to, input) = match action {
                Action::Persist { token, .. } => (at, Input::Persisted { token: *token }),
                Action::Send { message, .. } => {
                    let from = MemberId(at as u32 + 1);
                    (0, Input::Message { from, message: *message, entries: &[] })
                }
                _ => continue,
            };
            self.rest.clear();
            self.replicas[to].step(Time(1), input, &self.env, &mut self.rest);
            self.steps += 1;
        }
        self.answered = answered;
    }
}

fn main() {
    let mut group = Group::new();
    let mut out = Output::default();
    group.replicas[0].step(Time(1), Input::Campaign, &group.env, &mut out);
    group.settle(0, &out);
    assert_eq!(group.replicas[0].role(), ReplicaRole::Leader);
    for checksum in 1..10_000u128 {
        group.write(checksum);
    }

    const WRITES: u64 = 1_000_000;
    let mut best_ns = f64::MAX;
    for round in 0..5u64 {
        let allocated = allocations();
        let steps = group.steps;
        let start = Instant::now();
        for write in 0..WRITES {
            group.write(black_box(u128::from(round * WRITES + write) + (1 << 64)));
        }
        let spent_ns = start.elapsed().as_nanos() as f64;
        let steps = (group.steps - steps) as f64;
        let allocated = allocations() - allocated;
        assert_eq!(allocated, 0, "a step in steady state allocates nothing");
        best_ns = best_ns.min(spent_ns / steps);
        println!(
            "write: {:.0} ns for {:.1} steps on three replicas, {:.1} ns a step, {allocated} allocations",
            spent_ns / WRITES as f64,
            steps / WRITES as f64,
            spent_ns / steps
        );
    }
    assert_eq!(group.replicas[0].chosen().slot, Slot(5 * WRITES + 10_000));

    let start = Instant::now();
    for _ in 0..WRITES {
        black_box(group.replicas[0].may_read(black_box(Time(1)), &group.env));
    }
    println!("may_read: {:.1} ns", start.elapsed().as_nanos() as f64 / WRITES as f64);

    for replica in &mut group.replicas {
        replica.shrink();
        println!("idle: {} bytes, {:?}", replica.memory_bytes(), replica.role());
        assert!(replica.memory_bytes() < 1024, "an idle group is under 1 KiB");
    }
    println!("entry: {} bytes, replica: {} bytes", size_of::<Vote>(), size_of::<Replica>());
    println!("best: {best_ns:.1} ns a step");
}
