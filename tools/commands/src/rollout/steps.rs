//! The rollout state machine, without I/O or clocks.

use evenkeel_machines::Machine;
use evenkeel_model::cold::IndirectSort;
use std::collections::VecDeque;
use std::time::Duration;

/// How long the cluster is watched after each machine; after a zone at least as long.
pub const MACHINE_WATCH: Duration = Duration::from_secs(10);

/// Which version a machine gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Package {
    Next,
    Former,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepOutcome {
    Succeeded,
    /// The step failed, or applications would notice.
    Failed(String),
    /// The step succeeded, but the operator interrupted the rollout.
    Interrupted,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Install a version on these machines of one zone, concurrently.
    Replace(Vec<Machine>, Package),
    /// Monitor the cluster for this duration.
    Watch(Duration),
    /// All machines have the next version.
    Done,
    /// Interrupted; can resume from this machine.
    Stopped(String),
    /// Rolled back for this reason.
    RolledBack(String),
    /// The rollback failed on these machines.
    Stuck(String, Vec<Machine>),
}

pub struct Steps {
    pending: VecDeque<Step>,
    /// Machines that are upgraded or being upgraded.
    begun: Vec<Machine>,
    /// The machines of the step under way.
    in_flight: Vec<Machine>,
    at_once: usize,
    /// The one-line reason, if rolling back.
    reason: Option<String>,
}

impl Steps {
    /// Plans a zone-by-zone rollout of `at_once` machines at a time, monitoring for `watch` after each zone. Machines
    /// before `from` are already upgraded. Returns `None` if `from` is unknown.
    pub fn new(machines: &[Machine], from: Option<&str>, at_once: usize, watch: Duration) -> Option<Steps> {
        let mut machines = machines.to_vec();
        // The stable sort keeps the order within a zone.
        machines.sort_indirect_by(|one, other| one.zone.cmp(&other.zone));
        let first = match from {
            Some(host) => machines.iter().position(|machine| machine.host == host)?,
            None => 0,
        };
        let left = machines.split_off(first);
        let mut pending = VecDeque::new();
        for zone in left.chunk_by(|one, other| one.zone == other.zone) {
            for some in zone.chunks(at_once) {
                pending.push_back(Step::Replace(some.to_vec(), Package::Next));
                pending.push_back(Step::Watch(MACHINE_WATCH));
            }
            pending.pop_back();
            pending.push_back(Step::Watch(watch.max(MACHINE_WATCH)));
        }
        Some(Steps { pending, begun: machines, in_flight: Vec::new(), at_once, reason: None })
    }

    /// Returns the next step, given the last one's outcome. Pass [`StepOutcome::Succeeded`] for the first.
    pub fn next(&mut self, seen: StepOutcome) -> Step {
        match (seen, self.reason.take()) {
            (StepOutcome::Succeeded, reason) => self.reason = reason,
            (StepOutcome::Failed(reason), None) => self.start_rollback(&reason),
            (StepOutcome::Failed(again), Some(first)) => {
                let left = self.in_flight.iter().cloned().chain(self.machines_left()).collect();
                return Step::Stuck(format!("{first}\nand during the rollback: {again}"), left);
            }
            (StepOutcome::Interrupted, None) => {
                if let Some(next) = self.machines_left().next() {
                    return Step::Stopped(next.host);
                }
            }
            (StepOutcome::Interrupted, Some(reason)) => {
                let left: Vec<Machine> = self.machines_left().collect();
                if !left.is_empty() {
                    return Step::Stuck(reason, left);
                }
                self.reason = Some(reason);
            }
        }
        let step = self.pending.pop_front();
        if let Some(Step::Replace(machines, package)) = &step {
            self.in_flight = machines.clone();
            if *package == Package::Next {
                self.begun.extend_from_slice(machines);
            }
        }
        step.unwrap_or_else(|| self.reason.take().map_or(Step::Done, Step::RolledBack))
    }

    /// Starts rolling back all touched machines in reverse order. The full reason is printed at that point, so only its
    /// first line is kept.
    fn start_rollback(&mut self, reason: &str) {
        let touched: Vec<Machine> = self.begun.iter().rev().cloned().collect();
        let zones = touched.chunk_by(|one, other| one.zone == other.zone);
        let some = zones.flat_map(|zone| zone.chunks(self.at_once));
        self.pending = some.map(|some| Step::Replace(some.to_vec(), Package::Former)).collect();
        self.reason = Some(reason.lines().next().unwrap_or_default().to_owned());
    }

    fn machines_left(&self) -> impl Iterator<Item = Machine> {
        let machines = self.pending.iter().filter_map(|step| match step {
            Step::Replace(machines, _) => Some(machines),
            _ => None,
        });
        machines.flatten().cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ZONE_WATCH: Duration = Duration::from_secs(60);

    fn steps(from: Option<&str>, at_once: usize) -> Option<Steps> {
        let machines = [("db1", "a"), ("db2", "b"), ("db3", "c"), ("db4", "a")].map(|(host, zone)| {
            let (host, zone, units) = (host.to_owned(), zone.to_owned(), vec!["evenkeel-node".to_owned()]);
            Machine { host, zone, node: None, units }
        });
        Steps::new(&machines, from, at_once, ZONE_WATCH)
    }

    fn hosts(machines: &[Machine]) -> String {
        machines.iter().map(|machine| machine.host.as_str()).collect::<Vec<_>>().join(" ")
    }

    fn label(step: &Step) -> String {
        match step {
            Step::Replace(machines, Package::Next) => format!("next {}", hosts(machines)),
            Step::Replace(machines, Package::Former) => format!("former {}", hosts(machines)),
            Step::Watch(lasts) => format!("watch {}", lasts.as_secs()),
            Step::Done => "done".to_owned(),
            Step::Stopped(host) => format!("stopped before {host}"),
            Step::RolledBack(reason) => format!("beaten: {reason}"),
            Step::Stuck(reason, left) => format!("stuck: {reason}: {}", hosts(left)),
        }
    }

    /// All steps to the end, if some of them go wrong or are interrupted.
    fn all(mut steps: Steps, seen: &[(usize, StepOutcome)]) -> Vec<String> {
        let mut all = vec![steps.next(StepOutcome::Succeeded)];
        while let Some(Step::Replace(..) | Step::Watch(_)) = all.last() {
            let at = all.len() - 1;
            let seen = seen
                .iter()
                .find(|(step, _)| *step == at)
                .map_or(StepOutcome::Succeeded, |(_, seen)| seen.clone());
            all.push(steps.next(seen));
        }
        all.iter().map(label).collect()
    }

    fn failure(reason: &str) -> StepOutcome {
        StepOutcome::Failed(reason.to_owned())
    }

    #[test]
    fn a_rollout_goes_zone_by_zone_and_checks_each_machine() {
        let good = [
            "next db1", "watch 10", "next db4", "watch 60", "next db2", "watch 60", "next db3", "watch 60",
            "done",
        ];
        assert_eq!(all(steps(None, 1).unwrap(), &[]), good);
        let pairs = ["next db1 db4", "watch 60", "next db2", "watch 60", "next db3", "watch 60", "done"];
        assert_eq!(all(steps(None, 2).unwrap(), &[]), pairs);
    }

    #[test]
    fn a_failure_rolls_back_exactly_the_touched_machines() {
        let order = ["db1", "db4", "db2", "db3"];
        for at in 0..8 {
            let all = all(steps(None, 1).unwrap(), &[(at, failure("it fails\nits status: ..."))]);
            let touched = order[..=at / 2].iter().rev().map(|host| format!("former {host}"));
            let expected: Vec<String> = touched.chain(["beaten: it fails".to_owned()]).collect();
            assert_eq!(all[at + 1..], expected, "step {at}");
        }
    }

    #[test]
    fn a_failed_rollback_stops_and_lists_remaining_machines() {
        let all = all(steps(None, 1).unwrap(), &[(4, failure("one")), (6, failure("two"))]);
        assert_eq!(
            all[5..],
            ["former db2", "former db4", "stuck: one\nand during the rollback: two: db4 db1"]
        );
    }

    #[test]
    fn an_interruption_prints_where_to_resume() {
        let stopped = all(steps(None, 1).unwrap(), &[(2, StepOutcome::Interrupted)]);
        assert_eq!(stopped, ["next db1", "watch 10", "next db4", "stopped before db2"]);
        let on = all(steps(Some("db2"), 1).unwrap(), &[(0, failure("it fails"))]);
        assert_eq!(on, ["next db2", "former db2", "former db4", "former db1", "beaten: it fails"]);
        let back = all(steps(None, 1).unwrap(), &[(2, failure("it fails")), (3, StepOutcome::Interrupted)]);
        assert_eq!(back[3..], ["former db4", "stuck: it fails: db1"]);
        let last = all(
            steps(Some("db3"), 1).unwrap(),
            &[(0, StepOutcome::Interrupted), (1, StepOutcome::Interrupted)],
        );
        assert_eq!(last, ["next db3", "watch 60", "done"]);
        assert!(steps(Some("db9"), 1).is_none());
    }
}
