//! Starts the servers of tests and benchmarks as processes, each from any build of `evenkeel`.
//!
//! Unlike [`LocalCluster`](crate::LocalCluster), it restarts nothing: the caller decides when each server starts and
//! ends. The configuration files come from [`ClusterFiles`], or from `evenkeel dev` or `init`. Placement is part of the
//! [`Command`] that the caller passes: a wrapper such as `ip netns exec`, a cgroup, or environment variables.

mod files;
mod process;

pub use crate::ports::free_ports;
pub use evenkeel_node::config::NodeEntry;
pub use files::{ClusterFiles, loopback_nodes};
pub use process::{Process, signal};

use crate::error::LocalError;
use evenkeel_model::cold::SortedMap;
use evenkeel_process::overrides::is_override;
use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// Running servers by name, killed on drop. By default they log to this process's standard error.
#[derive(Default)]
pub struct Launcher {
    logs: Option<PathBuf>,
    running: SortedMap<String, Process>,
}

impl Launcher {
    /// Each server appends to `NAME.log` in this directory, and errors quote the end of that file.
    pub fn logging_to(directory: &Path) -> Launcher {
        Launcher { logs: Some(directory.to_owned()), running: SortedMap::new() }
    }

    /// Starts the subcommand `role` of `program`, without waiting until it is ready. Kills a server of the same name first.
    ///
    /// # Errors
    /// If the log cannot be opened, or the program cannot be run.
    pub fn spawn(
        &mut self,
        name: &str,
        mut program: Command,
        role: &str,
        config: &Path,
    ) -> Result<&Process, LocalError> {
        self.kill(name);
        let log = self.log(name);
        if let Some(path) = &log {
            let file = File::options().create(true).append(true).open(path);
            program.stderr(file.map_err(crate::layout::file_error(path))?);
        }
        let process = Process::spawn(attached(&mut program, role, config))?.named(name, log);
        Ok(self.running.entry(name.to_owned()).or_insert(process))
    }

    pub fn get(&self, name: &str) -> Option<&Process> {
        self.running.get(name)
    }

    /// Hands a server over to the caller, to stop it or wait for it.
    pub fn take(&mut self, name: &str) -> Option<Process> {
        self.running.remove(name)
    }

    /// Kills a server, if it runs, and waits until it is gone.
    pub fn kill(&mut self, name: &str) {
        self.running.remove(name);
    }

    /// The servers, ordered by name.
    pub fn processes(&self) -> impl Iterator<Item = &Process> {
        self.running.values()
    }

    /// Removes a server if it has exited. Returns its name, its status and the end of its log.
    pub fn reap(&mut self, name: &str) -> Option<String> {
        let status = self.running.get_mut(name)?.try_wait()?;
        Some(format!("{name} ended with {status}{}", self.take(name)?.log_tail()))
    }

    /// Waits until all servers are ready. Nodes wait for each other, so start all of them first.
    ///
    /// # Errors
    /// As for [`Process::ready`].
    pub fn ready(&self, timeout: Duration) -> Result<(), LocalError> {
        self.processes().try_for_each(|process| process.ready(timeout).map(drop))
    }

    /// The file to which a server logs.
    pub fn log(&self, name: &str) -> Option<PathBuf> {
        Some(self.logs.as_ref()?.join(format!("{name}.log")))
    }
}

/// Makes `program` run a server that stops when its standard input closes, so also if this process is killed.
pub(crate) fn attached<'a>(program: &'a mut Command, role: &str, config: &Path) -> &'a mut Command {
    // Inherited overrides are meant for a single process, and would give all nodes the same id.
    for (variable, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_override)) {
        if program.get_envs().all(|(chosen, _)| chosen != variable) {
            program.env_remove(variable);
        }
    }
    program.args([role, "--config"]).arg(config).arg("--attached");
    // In a process group of its own, it does not get the terminal's Ctrl-C while its clients still drain.
    program.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0)
}

/// The command that runs `PROGRAM dev` on this directory and a free port, for [`Process::spawn`].
pub fn dev(program: &Path, data: &Path) -> Command {
    let mut command = Command::new(program);
    command.args(["dev", "--port", "0", "--data"]).arg(data);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(240);

    fn spawn<'a>(launcher: &'a mut Launcher, name: &str, script: &str) -> &'a Process {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]);
        launcher.spawn(name, shell, "node", Path::new("a.toml")).unwrap()
    }

    #[test]
    fn each_server_runs_its_own_program_until_its_input_closes() {
        let mut launcher = Launcher::default();
        for name in ["old", "new"] {
            spawn(&mut launcher, name, &format!("echo ready: {name} $0 $@; cat"));
        }
        launcher.ready(TIMEOUT).unwrap();
        for name in ["old", "new"] {
            assert_eq!(launcher.reap(name), None);
            let mut server = launcher.take(name).unwrap();
            assert_eq!(server.ready(TIMEOUT).unwrap(), format!("{name} node --config a.toml --attached"));
            server.close_input();
            assert!(server.wait(TIMEOUT).unwrap().success());
        }
    }

    #[test]
    fn a_server_that_fails_to_start_is_named_with_its_log() {
        let directory = tempfile::tempdir().unwrap();
        let mut launcher = Launcher::logging_to(directory.path());
        spawn(&mut launcher, "node-1", "echo no space >&2; exit 1");
        let error = launcher.ready(TIMEOUT).unwrap_err().to_string();
        assert_eq!(error, "node-1 exited before it was ready\n  node-1: no space");
    }

    #[test]
    fn a_restart_kills_the_previous_process() {
        let mut launcher = Launcher::default();
        let [first, second] = [(); 2].map(|()| spawn(&mut launcher, "router", "exec sleep 600").id());
        assert!(signal("CONT", first).is_err() && signal("CONT", second).is_ok());
        drop(launcher);
        assert!(signal("CONT", second).is_err());
    }
}
