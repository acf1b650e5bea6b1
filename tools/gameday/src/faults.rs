//! Active faults and their reversal.
//!
//! Each machine gets the undo command up front and runs it itself after a timeout, unless it was powered off.

use crate::steps::Step;
use evenkeel_machines::{Fleet, FleetError, Machine, RunningFault};
use evenkeel_model::text::date::date;
use evenkeel_tasks::spawn_local;
use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::sleep;

/// Machines on which commands run at the same time.
const CONCURRENCY: usize = 16;
/// How long a command may take.
const RUN_TIMEOUT: Duration = Duration::from_secs(60);
/// Undo attempts, and the pause between them.
const TRIES: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

pub struct Faults {
    fleet: Rc<Fleet>,
    /// In the order in which they began.
    active: Vec<ActiveFault>,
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
    Timer(RunningFault),
    /// On the machine, in case the failed injection command took effect.
    Remote(Machine, String),
    /// By a local command.
    Local(Machine, String),
}

impl Faults {
    pub fn new(fleet: Rc<Fleet>) -> Faults {
        Faults { fleet, active: Vec::new() }
    }

    /// Injects a fault, which reverts itself after `at_most`.
    ///
    /// # Errors
    /// If a command fails. Its effects, like the others', remain until reverted.
    pub async fn begin(&mut self, fault: usize, steps: &[Step], at_most: Duration) -> Result<(), FleetError> {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let until_unix_ms = (since_1970 + at_most).as_millis() as u64;
        for some in steps.chunks(CONCURRENCY) {
            let start = |step: &Step| spawn_local(begin(Rc::clone(&self.fleet), step.clone(), at_most));
            let running: Vec<_> = some.iter().map(start).collect();
            let mut failed = None;
            for one in running {
                let (method, result) = one.await.expect("it does not panic");
                self.active.push(ActiveFault { fault, method: Rc::new(method), until_unix_ms });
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
        let own = self.active.iter().filter(|active| active.fault == fault);
        let methods: Vec<Rc<UndoMethod>> = own.map(|active| Rc::clone(&active.method)).collect();
        let mut failed = None;
        for some in methods.chunks(CONCURRENCY) {
            let start =
                |method: &Rc<UndoMethod>| spawn_local(undo(Rc::clone(&self.fleet), Rc::clone(method)));
            let running: Vec<_> = some.iter().map(start).collect();
            for (method, one) in some.iter().zip(running) {
                match one.await.expect("it does not panic") {
                    Ok(()) => self.active.retain(|active| !Rc::ptr_eq(&active.method, method)),
                    Err(error) => failed = Some(error),
                }
            }
        }
        failed.map_or(Ok(()), Err)
    }

    /// Reverts all faults in reverse order. [`Faults::remaining`] lists what remains.
    pub async fn end_all(&mut self) {
        let mut numbers: Vec<usize> = self.active.iter().rev().map(|active| active.fault).collect();
        numbers.dedup();
        for fault in numbers {
            // On failure the fault stays active and is reported.
            let _ = self.end(fault).await;
        }
    }

    /// One line per affected machine: the fault's expiry and its undo command.
    pub fn remaining(&self) -> Vec<String> {
        let line = |ActiveFault { method, until_unix_ms, .. }: &ActiveFault| match &**method {
            UndoMethod::Timer(RunningFault { machine, undo, .. }) | UndoMethod::Remote(machine, undo) => {
                // Round up, because dates omit seconds.
                let until = date(until_unix_ms + 59_999);
                let now = self.fleet.line(machine, undo, None).unwrap_or_else(|_| undo.clone());
                format!("{} until {until}; to undo it now: {now}", machine.host)
            }
            UndoMethod::Local(machine, undo) => {
                format!("{} until you run this locally: {undo}", machine.host)
            }
        };
        self.active.iter().map(line).collect()
    }
}

async fn begin(fleet: Rc<Fleet>, step: Step, at_most: Duration) -> (UndoMethod, Result<(), FleetError>) {
    let Step { machine, command, undo, is_off } = step;
    if is_off {
        let result = fleet.run(&machine, &command, None, RUN_TIMEOUT).await;
        return (UndoMethod::Local(machine, undo), result.map(drop));
    }
    match fleet.run_for(&machine, &command, &undo, at_most).await {
        Ok(begun) => (UndoMethod::Timer(begun), Ok(())),
        Err(error) => (UndoMethod::Remote(machine, undo), Err(error)),
    }
}

async fn undo(fleet: Rc<Fleet>, method: Rc<UndoMethod>) -> Result<(), FleetError> {
    let once = async || match &*method {
        UndoMethod::Timer(begun) => fleet.end(begun).await,
        UndoMethod::Remote(machine, undo) => fleet.run(machine, undo, None, RUN_TIMEOUT).await.map(drop),
        UndoMethod::Local(machine, undo) => fleet.run_here(machine, undo, RUN_TIMEOUT).await.map(drop),
    };
    for _ in 1..TRIES {
        if once().await.is_ok() {
            return Ok(());
        }
        sleep(RETRY_PAUSE).await;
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
    async fn an_abort_undoes_faults_in_reverse() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        let say = |what: &str, fault: usize| format!("echo {what} {fault} >> {}", log.display());
        let all = async {
            let mut faults = Faults::new(fleet(directory.path()));
            for fault in 0..3 {
                let steps = [step(say("begin", fault), say("end", fault))];
                faults.begin(fault, &steps, Duration::from_secs(60)).await.unwrap();
            }
            assert_eq!(faults.remaining().len(), 3);
            faults.end(1).await.unwrap();
            faults.end_all().await;
            assert_eq!(faults.remaining(), [""; 0]);
        };
        LocalSet::new().run_until(all).await;
        let logged = fs::read_to_string(&log).unwrap();
        let expected = ["begin 0", "begin 1", "begin 2", "end 1", "end 2", "end 0"];
        assert_eq!(logged.lines().collect::<Vec<_>>(), expected);
    }

    #[tokio::test]
    async fn abandoned_faults_expire_on_the_machine() {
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
    fn active_faults_are_listed_with_undo_commands() {
        let directory = tempfile::tempdir().unwrap();
        let mut faults = Faults::new(fleet(directory.path()));
        let begun = RunningFault { machine: machine(), undo: "heal".to_owned(), mark: String::new() };
        for method in [UndoMethod::Timer(begun), UndoMethod::Local(machine(), "wake db1".to_owned())] {
            faults.active.push(ActiveFault { fault: 0, method: Rc::new(method), until_unix_ms: 60_001 });
        }
        let remaining = [
            "db1 until 1970-01-01 00:02 UTC; to undo it now: sh -c heal",
            "db1 until you run this locally: wake db1",
        ];
        assert_eq!(faults.remaining(), remaining);
    }
}
