//! The documented decommissioning procedure: drain, shut down, remove.

use super::ChaosError;
use super::machines::Machines;
use std::io;
use std::process::{Command, Output};
use std::thread::{self, JoinHandle};
use std::time::Duration;

const RETRY_AFTER: Duration = Duration::from_secs(1);

pub struct Decommission {
    node: String,
    step: Step,
}

enum Step {
    Drain(RetriedCommand),
    /// It holds nothing that is needed, and may be switched off at any time.
    ShutDown,
    /// It is off, and the cluster is told that it never comes back.
    Remove(RetriedCommand),
}

impl Decommission {
    pub fn new(node: u32) -> Decommission {
        Decommission { node: node.to_string(), step: Step::Drain(RetriedCommand::default()) }
    }

    /// Advances the procedure and returns whether the node has left. Shuts it down only if `can_stop`.
    ///
    /// # Errors
    /// If the node does not stop as it should.
    pub fn advance(
        &mut self,
        at: usize,
        can_stop: bool,
        machines: &mut Machines,
        now: Duration,
    ) -> Result<bool, ChaosError> {
        match &mut self.step {
            Step::Drain(command) => {
                if command.is_done(now, || machines.command(&["node", "drain", &self.node, "--wait"])) {
                    println!("{:>8.2} s  node {} is drained", now.as_secs_f64(), self.node);
                    self.step = Step::ShutDown;
                }
                Ok(false)
            }
            Step::ShutDown => {
                if can_stop {
                    machines.shut_down(at)?;
                    self.step = Step::Remove(RetriedCommand::default());
                }
                Ok(false)
            }
            Step::Remove(command) => {
                Ok(command.is_done(now, || machines.command(&["node", "remove", &self.node])))
            }
        }
    }
}

/// A command that is retried until it succeeds, since other faults may make the cluster unavailable.
#[derive(Default)]
struct RetriedCommand {
    running: Option<JoinHandle<io::Result<Output>>>,
    retry_at: Duration,
}

impl RetriedCommand {
    fn is_done(&mut self, now: Duration, command: impl FnOnce() -> Command) -> bool {
        if self.running.is_none() && now >= self.retry_at {
            let mut command = command();
            self.running = Some(thread::spawn(move || command.output()));
        }
        let Some(ended) = self.running.take_if(|running| running.is_finished()) else { return false };
        self.retry_at = now + RETRY_AFTER;
        ended.join().ok().and_then(Result::ok).is_some_and(|output| output.status.success())
    }
}
