//! Active faults and their reversal.
//!
//! Each machine gets the undo command up front and runs it itself after a timeout, unless it was powered off.

use crate::steps::Step;
use evenkeel_machines::{Fleet, FleetError, Machine, RunningFault};
use evenkeel_model::text::date::date;
use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::task::spawn_local;
use tokio::time::sleep;

/// Machines on which commands run at the same time.
const AT_ONCE: usize = 16;
/// How long a command may take.
const DONE_WITHIN: Duration = Duration::from_secs(60);
/// Undo attempts, and the pause between them.
const TRIES: usize = 3;
const AGAIN_AFTER: Duration = Duration::from_secs(2);

/// All active faults.
pub struct Faults {
    fleet: Rc<Fleet>,
    /// In the order in which they began.
    lasting: Vec<ActiveFault>,
}

/// An active fault on one machine.
struct ActiveFault {
    /// The number of its fault.
    fault: usize,
    method: Rc<UndoMethod>,
    /// When the machine undoes it by itself, in milliseconds since 1970.
    until_unix_ms: u64,
}

/// How a fault is reverted.
enum UndoMethod {
    /// The machine has an undo timer.
    Marked(RunningFault),
    /// On the machine, in case the failed injection command took effect.
    There(Machine, String),
    /// By a local command.
    Here(Machine, String),
}

impl Faults {
    /// Creates an empty set.
    pub fn new(fleet: Rc<Fleet>) -> Faults {
        Faults { fleet, lasting: Vec::new() }
    }

    /// Injects a fault, which reverts itself after `at_most`.
    ///
    /// # Errors
    /// If a command fails. Its effects, like the others', remain until reverted.
    pub async fn begin(&mut self, fault: usize, steps: &[Step], at_most: Duration) -> Result<(), FleetError> {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let until_unix_ms = (since_1970 + at_most).as_millis() as u64;
        for some in steps.chunks(AT_ONCE) {
            let start = |step: &Step| spawn_local(begin(Rc::clone(&self.fleet), step.clone(), at_most));
            let running: Vec<_> = some.iter().map(start).collect();
            let mut failed = None;
            for one in running {
                let (method, result) = one.await.expect("it does not panic");
                self.lasting.push(ActiveFault { fault, method: Rc::new(method), until_unix_ms });
                failed = failed.or(result.err());
            }
            if let Some(error) = failed {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Reverts a fault.
    ///
    /// # Errors
    /// If part of it remains active.
    pub async fn end(&mut self, fault: usize) -> Result<(), FleetError> {
        let own = self.lasting.iter().filter(|lasting| lasting.fault == fault);
        let methods: Vec<Rc<UndoMethod>> = own.map(|lasting| Rc::clone(&lasting.method)).collect();
        let mut failed = None;
        for some in methods.chunks(AT_ONCE) {
            let start =
                |method: &Rc<UndoMethod>| spawn_local(undo(Rc::clone(&self.fleet), Rc::clone(method)));
            let running: Vec<_> = some.iter().map(start).collect();
            for (method, one) in some.iter().zip(running) {
                match one.await.expect("it does not panic") {
                    Ok(()) => self.lasting.retain(|lasting| !Rc::ptr_eq(&lasting.method, method)),
                    Err(error) => failed = Some(error),
                }
            }
        }
        failed.map_or(Ok(()), Err)
    }

    /// Reverts all faults in reverse order. [`Faults::still`] lists what remains.
    pub async fn end_all(&mut self) {
        let mut numbers: Vec<usize> = self.lasting.iter().rev().map(|lasting| lasting.fault).collect();
        numbers.dedup();
        for fault in numbers {
            // On failure the fault stays active and is reported.
            let _ = self.end(fault).await;
        }
    }

    /// One line per affected machine: the fault's expiry and its undo command.
    pub fn still(&self) -> Vec<String> {
        let line = |ActiveFault { method, until_unix_ms, .. }: &ActiveFault| match &**method {
            UndoMethod::Marked(RunningFault { machine, undo, .. }) | UndoMethod::There(machine, undo) => {
                // Round up, because dates omit seconds.
                let until = date(until_unix_ms + 59_999);
                let now = self.fleet.line(machine, undo, None).unwrap_or_else(|_| undo.clone());
                format!("{} until {until}; to undo it now: {now}", machine.host)
            }
            UndoMethod::Here(machine, undo) => format!("{} until you run this locally: {undo}", machine.host),
        };
        self.lasting.iter().map(line).collect()
    }
}

async fn begin(fleet: Rc<Fleet>, step: Step, at_most: Duration) -> (UndoMethod, Result<(), FleetError>) {
    let Step { machine, command, undo, is_off } = step;
    if is_off {
        let result = fleet.run(&machine, &command, None, DONE_WITHIN).await;
        return (UndoMethod::Here(machine, undo), result.map(drop));
    }
    match fleet.run_for(&machine, &command, &undo, at_most).await {
        Ok(begun) => (UndoMethod::Marked(begun), Ok(())),
        Err(error) => (UndoMethod::There(machine, undo), Err(error)),
    }
}

async fn undo(fleet: Rc<Fleet>, method: Rc<UndoMethod>) -> Result<(), FleetError> {
    let once = async || match &*method {
        UndoMethod::Marked(begun) => fleet.end(begun).await,
        UndoMethod::There(machine, undo) => fleet.run(machine, undo, None, DONE_WITHIN).await.map(drop),
        UndoMethod::Here(machine, undo) => fleet.run_here(machine, undo, DONE_WITHIN).await.map(drop),
    };
    for _ in 1..TRIES {
        if once().await.is_ok() {
            return Ok(());
        }
        sleep(AGAIN_AFTER).await;
    }
    once().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::path::Path;
    use tokio::task::LocalSet;

    fn machine() -> Machine {
        let units = vec!["evenkeel-node".to_owned()];
        Machine { host: "db1".to_owned(), zone: "a".to_owned(), node: Some(1), units }
    }

    /// A machine simulated by a local shell.
    fn fleet(directory: &Path) -> Rc<Fleet> {
        let file = directory.join("machines.toml");
        let text = "reach = [\"sh\", \"-c\"]\ndata = \"/nowhere\"\n\n[[machines]]\nhost = \"db1\"\nzone = \"a\"\n\
                    node = 1\nunits = [\"evenkeel-node\"]\n";
        fs::write(&file, text).unwrap();
        Rc::new(Fleet::read(&file).unwrap())
    }

    fn step(command: String, undo: String) -> Step {
        Step { machine: machine(), command, undo, is_off: false }
    }

    #[tokio::test]
    async fn the_brake_undoes_everything_in_reverse() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        let say = |what: &str, fault: usize| format!("echo {what} {fault} >> {}", log.display());
        let all = async {
            let mut faults = Faults::new(fleet(directory.path()));
            for fault in 0..3 {
                let steps = [step(say("begin", fault), say("end", fault))];
                faults.begin(fault, &steps, Duration::from_secs(60)).await.unwrap();
            }
            assert_eq!(faults.still().len(), 3);
            faults.end(1).await.unwrap();
            faults.end_all().await;
            assert_eq!(faults.still(), [""; 0]);
        };
        LocalSet::new().run_until(all).await;
        let said = fs::read_to_string(&log).unwrap();
        let expected = ["begin 0", "begin 1", "begin 2", "end 1", "end 2", "end 0"];
        assert_eq!(said.lines().collect::<Vec<_>>(), expected);
    }

    #[tokio::test]
    async fn faults_end_on_the_machine_if_nobody_comes_back() {
        let directory = tempfile::tempdir().unwrap();
        let fault = directory.path().join("fault");
        let begun = async {
            let steps = [step(format!("touch {}", fault.display()), format!("rm -f {}", fault.display()))];
            let mut faults = Faults::new(fleet(directory.path()));
            faults.begin(0, &steps, Duration::from_secs(1)).await.unwrap();
        };
        LocalSet::new().run_until(begun).await;
        // The injector is gone.
        while fault.exists() {
            sleep(Duration::from_millis(20)).await;
        }
    }

    #[test]
    fn what_still_lasts_is_told_with_the_command_that_undoes_it() {
        let directory = tempfile::tempdir().unwrap();
        let mut faults = Faults::new(fleet(directory.path()));
        let begun = RunningFault { machine: machine(), undo: "heal".to_owned(), mark: String::new() };
        for method in [UndoMethod::Marked(begun), UndoMethod::Here(machine(), "wake db1".to_owned())] {
            faults.lasting.push(ActiveFault { fault: 0, method: Rc::new(method), until_unix_ms: 60_001 });
        }
        let still = [
            "db1 until 1970-01-01 00:02 UTC; to undo it now: sh -c heal",
            "db1 until you run this locally: wake db1",
        ];
        assert_eq!(faults.still(), still);
    }
}
