//! `evenkeel dev` in a process of its own: started, waited for, stopped or killed.
//!
//! The process is killed when its handle is dropped, so no test leaves one behind. `EVENKEEL_TEST_ENCRYPT=1` adds
//! `--encrypt`.

use crate::http::{Answer, Http};
use crate::processes::ChildGuard;
use crate::{HANG_TIMEOUT, binary, until};
use evenkeel_local::{LocalError, launcher};
use http_body_util::Full;
use hyper::Request;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The command that a node recommends when its catalogue replica has lost data. If no other is intact, the cluster does
/// not become ready. Seeing it only shortens the wait: the start would otherwise fail at [`HANG_TIMEOUT`].
const ACCEPT_LOSS: &str = "recover 0 --accept-loss";
const LOSS_NOTICED_WITHIN: Duration = Duration::from_secs(2);
const ADMIN: &str = "admin:       http://";

pub struct Dev {
    child: ChildGuard,
    data: PathBuf,
    address: String,
    ready_after: Duration,
    /// Deleted after the process has ended.
    _directory: Option<TempDir>,
}

/// How a process ended, and everything that it had printed.
#[derive(Debug)]
pub struct Exit {
    pub status: ExitStatus,
    /// Standard output and standard error.
    pub logged: String,
}

/// A new directory for the data of a cluster, beside the build: direct IO needs a real file system.
pub fn data_directory() -> TempDir {
    let test = std::env::current_exe().expect("the running test has a path");
    let target = test.ancestors().nth(3).expect("target/<profile>/deps/<test>");
    let parent = target.join("tmp");
    std::fs::create_dir_all(&parent).expect("cargo wrote here before");
    tempfile::Builder::new().prefix("evenkeel-").tempdir_in(parent).expect("cargo wrote here before")
}

/// The directory of a cluster that is stopped, with a user.
pub fn stopped_cluster() -> TempDir {
    let directory = data_directory();
    let exit = Dev::start(directory.path()).stop();
    assert!(exit.status.success(), "{exit:?}");
    crate::ports::reserve_node_ports(directory.path());
    directory
}

impl Dev {
    /// Starts on a new data directory, which is deleted when this is dropped.
    pub fn temporary(arguments: &[&str]) -> Dev {
        let directory = data_directory();
        let mut dev = Dev::start_with(directory.path(), arguments);
        dev._directory = Some(directory);
        dev
    }

    /// Starts on this data directory and a free port, and waits until it is ready.
    pub fn start(data: &Path) -> Dev {
        Dev::start_with(data, &[])
    }

    pub fn start_with(data: &Path, arguments: &[&str]) -> Dev {
        Dev::launch(data, arguments, &[], false).unwrap_or_else(|exit| panic!("dev ended: {exit:?}"))
    }

    /// Like [`Dev::start_with`], for a process that may end at once.
    ///
    /// # Errors
    /// How it ended, if it did so before it was ready. It is killed if it waits for an operator to accept data loss.
    pub fn try_start(data: &Path, arguments: &[&str]) -> Result<Dev, Exit> {
        Dev::launch(data, arguments, &[], true)
    }

    /// The same with fault injection enabled.
    ///
    /// # Errors
    /// As for [`Dev::try_start`].
    pub fn try_start_with_faults(data: &Path, arguments: &[&str]) -> Result<Dev, Exit> {
        Dev::launch(data, arguments, &[("EVENKEEL_FAULT_INJECTION", "1")], true)
    }

    fn launch(
        data: &Path,
        arguments: &[&str],
        environment: &[(&str, &str)],
        stops_at_loss: bool,
    ) -> Result<Dev, Exit> {
        let started = Instant::now();
        let mut command = launcher::dev(binary::evenkeel(), data);
        command.args(arguments).envs(environment.iter().copied());
        if std::env::var_os("EVENKEEL_TEST_ENCRYPT").is_some_and(|value| value == "1")
            && !arguments.contains(&"--encrypt")
        {
            command.arg("--encrypt");
        }
        let (child, data) = (ChildGuard::spawn(&mut command), data.to_owned());
        let mut dev =
            Dev { child, data, address: String::new(), ready_after: Duration::ZERO, _directory: None };
        loop {
            match dev.child.ready(LOSS_NOTICED_WITHIN) {
                Ok(url) => {
                    dev.address = url.trim_start_matches("http://").to_owned();
                    dev.ready_after = started.elapsed();
                    return Ok(dev);
                }
                Err(LocalError::NotReady { .. }) => return Err(dev.wait()),
                Err(_) if stops_at_loss && dev.logged().contains(ACCEPT_LOSS) => return Err(dev.kill()),
                Err(_) => assert!(started.elapsed() < HANG_TIMEOUT, "not ready after {HANG_TIMEOUT:?}"),
            }
        }
    }

    /// `host:port` of the HTTP endpoint.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// From the start of the process to its line `ready:`.
    pub fn ready_after(&self) -> Duration {
        self.ready_after
    }

    pub fn client_file(&self) -> PathBuf {
        self.data.join("client.toml")
    }

    /// A command of the binary for this cluster, with no input and piped output.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = binary::command(arguments);
        command.arg("--cluster").arg(self.client_file());
        command
    }

    /// Runs a command of the binary on this cluster.
    pub fn run(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().expect("the binary starts")
    }

    /// The output of a command that must succeed.
    pub fn text_of(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    }

    /// What it prints as JSON.
    pub fn json_of(&self, arguments: &[&str]) -> Value {
        let printed = self.text_of(&[arguments, &["-o", "json"]].concat());
        serde_json::from_str(&printed).unwrap_or_else(|error| panic!("{error}: {printed}"))
    }

    pub fn logged(&self) -> String {
        self.child.logged()
    }

    pub async fn http(&self) -> Http {
        Http::connect(&self.address).await.expect("the endpoint takes connections")
    }

    pub async fn admin_address(&self) -> String {
        self.printed_after(ADMIN).await.split('/').next().expect("an address").to_owned()
    }

    /// Waits until it has printed this text; returns the rest of that line.
    pub async fn printed_after(&self, text: &str) -> String {
        let logged = until!(logged = self.logged(), logged.contains(text));
        logged.lines().find_map(|line| line.split_once(text)).expect("it is on one line").1.to_owned()
    }

    pub async fn admin(&self, path: &str) -> Answer {
        let address = self.admin_address().await;
        let mut http = Http::connect(&address).await.expect("the admin endpoint takes connections");
        let request = Request::get(path).header("host", &address).body(Full::default());
        http.request(request.expect("a well-formed request")).await.expect("an answer")
    }

    /// Kills it without warning and waits until it is gone.
    pub fn kill(self) -> Exit {
        self.signal("KILL")
    }

    /// Asks it to stop and waits until it has.
    pub fn stop(self) -> Exit {
        self.signal("TERM")
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal that ends it, and waits.
    pub fn signal(mut self, name: &str) -> Exit {
        self.child.signal(name);
        self.wait()
    }

    pub fn wait(&mut self) -> Exit {
        Exit { status: self.child.until_exit(), logged: self.logged() }
    }
}
