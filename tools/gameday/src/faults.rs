//! The faults that last, and how they end.
//!
//! Every machine knows from the beginning how to undo what is done to it, and does so by itself if nobody comes back. The
//! exception is one that was turned off.

use crate::steps::Step;
use evenkeel_machines::{Begun, Fleet, FleetError, Machine};
use evenkeel_units::date::date;
use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::task::spawn_local;
use tokio::time::sleep;

/// Machines on which commands run at the same time.
const AT_ONCE: usize = 16;
/// How long a command may take.
const DONE_WITHIN: Duration = Duration::from_secs(60);
/// How often it is tried to undo something, and the pauses between.
const TRIES: usize = 3;
const AGAIN_AFTER: Duration = Duration::from_secs(2);

/// All faults that last.
pub struct Faults {
    fleet: Rc<Fleet>,
    /// In the order in which they began.
    lasting: Vec<Lasting>,
}

/// Something that lasts on one machine.
struct Lasting {
    /// The number of its fault.
    fault: usize,
    way: Rc<Way>,
    /// When the machine undoes it by itself, in milliseconds since 1970.
    until_unix_ms: u64,
}

/// How something is undone.
enum Way {
    /// The machine is about to undo it by itself.
    Marked(Begun),
    /// It may be: the command that should have begun it has failed.
    There(Machine, String),
    /// From here.
    Here(Machine, String),
}

impl Faults {
    /// None lasts yet.
    pub fn new(fleet: Rc<Fleet>) -> Faults {
        Faults { fleet, lasting: Vec::new() }
    }

    /// Begins the fault of this number. After `at_most` it ends by itself.
    ///
    /// # Errors
    /// A command has failed. What it has done lasts until it is undone, as does the rest.
    pub async fn begin(&mut self, fault: usize, steps: &[Step], at_most: Duration) -> Result<(), FleetError> {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let until_unix_ms = (since_1970 + at_most).as_millis() as u64;
        for some in steps.chunks(AT_ONCE) {
            let start = |step: &Step| spawn_local(begin(Rc::clone(&self.fleet), step.clone(), at_most));
            let running: Vec<_> = some.iter().map(start).collect();
            let mut failed = None;
            for one in running {
                let (way, result) = one.await.expect("it does not panic");
                self.lasting.push(Lasting { fault, way: Rc::new(way), until_unix_ms });
                failed = failed.or(result.err());
            }
            if let Some(error) = failed {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Ends the fault of this number.
    ///
    /// # Errors
    /// Something could not be undone; it still lasts.
    pub async fn end(&mut self, fault: usize) -> Result<(), FleetError> {
        let own = self.lasting.iter().filter(|lasting| lasting.fault == fault);
        let ways: Vec<Rc<Way>> = own.map(|lasting| Rc::clone(&lasting.way)).collect();
        let mut failed = None;
        for some in ways.chunks(AT_ONCE) {
            let start = |way: &Rc<Way>| spawn_local(undo(Rc::clone(&self.fleet), Rc::clone(way)));
            let running: Vec<_> = some.iter().map(start).collect();
            for (way, one) in some.iter().zip(running) {
                match one.await.expect("it does not panic") {
                    Ok(()) => self.lasting.retain(|lasting| !Rc::ptr_eq(&lasting.way, way)),
                    Err(error) => failed = Some(error),
                }
            }
        }
        failed.map_or(Ok(()), Err)
    }

    /// Ends all of them, the last one first. [`Faults::still`] tells what could not be undone.
    pub async fn end_all(&mut self) {
        let mut numbers: Vec<usize> = self.lasting.iter().rev().map(|lasting| lasting.fault).collect();
        numbers.dedup();
        for fault in numbers {
            // It still lasts then, and is told.
            let _ = self.end(fault).await;
        }
    }

    /// What lasts, a line for each machine: until when, and the command that undoes it.
    pub fn still(&self) -> Vec<String> {
        let line = |Lasting { way, until_unix_ms, .. }: &Lasting| match &**way {
            Way::Marked(Begun { machine, undo, .. }) | Way::There(machine, undo) => {
                // Dates have no seconds.
                let until = date(until_unix_ms + 59_999);
                let now = self.fleet.line(machine, undo, None).unwrap_or_else(|_| undo.clone());
                format!("{} until {until}; to undo it now: {now}", machine.host)
            }
            Way::Here(machine, undo) => format!("{} until you run this locally: {undo}", machine.host),
        };
        self.lasting.iter().map(line).collect()
    }
}

async fn begin(fleet: Rc<Fleet>, step: Step, at_most: Duration) -> (Way, Result<(), FleetError>) {
    let Step { machine, command, undo, is_off } = step;
    if is_off {
        let result = fleet.run(&machine, &command, None, DONE_WITHIN).await;
        return (Way::Here(machine, undo), result.map(drop));
    }
    match fleet.run_for(&machine, &command, &undo, at_most).await {
        Ok(begun) => (Way::Marked(begun), Ok(())),
        Err(error) => (Way::There(machine, undo), Err(error)),
    }
}

async fn undo(fleet: Rc<Fleet>, way: Rc<Way>) -> Result<(), FleetError> {
    let once = async || match &*way {
        Way::Marked(begun) => fleet.end(begun).await,
        Way::There(machine, undo) => fleet.run(machine, undo, None, DONE_WITHIN).await.map(drop),
        Way::Here(machine, undo) => fleet.run_here(machine, undo, DONE_WITHIN).await.map(drop),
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

    /// A machine that is a shell here.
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
        // Whoever began it is gone.
        while fault.exists() {
            sleep(Duration::from_millis(20)).await;
        }
    }

    #[test]
    fn what_still_lasts_is_told_with_the_command_that_undoes_it() {
        let directory = tempfile::tempdir().unwrap();
        let mut faults = Faults::new(fleet(directory.path()));
        let begun = Begun { machine: machine(), undo: "heal".to_owned(), mark: String::new() };
        for way in [Way::Marked(begun), Way::Here(machine(), "wake db1".to_owned())] {
            faults.lasting.push(Lasting { fault: 0, way: Rc::new(way), until_unix_ms: 60_001 });
        }
        let still = [
            "db1 until 1970-01-01 00:02 UTC; to undo it now: sh -c heal",
            "db1 until you run this locally: wake db1",
        ];
        assert_eq!(faults.still(), still);
    }
}
