//! `evenkeel dev --regions`: supervises one `evenkeel dev` process per region, so that each has its own metrics.
//!
//! ```text
//! DIR/REGION/, DIR/REGION.pid    a region's cluster and its process id
//! DIR/client.toml                connection settings for the first region
//! DIR/regions.lock, links.sock   the supervisor's lock, and the socket of `evenkeel dev link`
//! ```

use super::{catch_hangup, link, pairing};
use crate::error::{CommandError, Context, SETUP, failure};
use crate::output::{announce, eprint};
use crate::signals::StopSignals;
use clap::Args;
use clap::error::ErrorKind;
use evenkeel_client_core::ClientFile;
use evenkeel_local::{EphemeralDirectory, LocalConfig, LocalError};
use evenkeel_model::catalogue::pairing::check_region_name;
use evenkeel_model::cold::IndirectSort;
use evenkeel_tasks::TaskSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{ChildStdin, ChildStdout, Command};

pub const LOCK_FILE: &str = "regions.lock";
const REGIONS_MAX: usize = 8;
/// A handshake between gateways must fit in their connect timeout.
const DELAY_MAX: Duration = Duration::from_millis(500);
/// Half the longest round trip of a stretched cluster.
const STRETCHED_DELAY_MAX: Duration = Duration::from_millis(100);
const LOSS_PERCENT_MAX: f64 = 20.0;
const PAIRING_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A region's first line of output: its nodes run, and its router waits for a line from the supervisor.
const UNPAIRED: &str = "unpaired";
/// A region's last line of output, which the supervisor does not print.
pub const END_OF_OUTPUT: &str = "--";

#[derive(Args)]
pub struct RegionArguments {
    /// Run one cluster per region, paired for global tables, such as us-east-1,eu-west-1. They listen on consecutive
    /// ports from --port and store their data in DIR/REGION. The other flags apply to each.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = region_name, conflicts_with = "demo")]
    pub regions: Vec<String>,
    /// Instead run one cluster over three regions, for MultiRegionConsistency=STRONG. Each region has a router, and nodes
    /// are assigned round-robin. Fixed when the directory is created.
    #[arg(long, requires = "regions", conflicts_with_all = ["zone", "zones", "metadata_servers"])]
    pub stretched: bool,
    /// One-way delay between regions, such as 40ms for a round trip of 80 ms.
    #[arg(long, value_name = "DURATION", default_value = "0", value_parser = delay, requires = "regions")]
    pub region_delay: Duration,
    /// Packet loss between regions, in percent per direction.
    #[arg(long, value_name = "PERCENT", default_value = "0", value_parser = loss, requires = "regions")]
    pub region_loss: f64,
    /// Run only the region with this data directory, until standard input closes.
    #[arg(long, value_name = "DIR", hide = true, requires = "regions")]
    supervised_region: Option<PathBuf>,
}

fn region_name(text: &str) -> Result<String, String> {
    check_region_name(text).map(|()| text.to_owned())
}

fn delay(text: &str) -> Result<Duration, String> {
    let delay = if matches!(text, "0" | "0ms" | "0s") {
        Duration::ZERO
    } else {
        evenkeel_model::text::duration::parse(text)?
    };
    (delay <= DELAY_MAX)
        .then_some(delay)
        .ok_or_else(|| format!("expected at most {DELAY_MAX:?}, such as 40ms"))
}

fn loss(text: &str) -> Result<f64, String> {
    let percent =
        text.trim_end_matches('%').parse().ok().filter(|percent| (0.0..=LOSS_PERCENT_MAX).contains(percent));
    percent.ok_or_else(|| format!("expected a percentage from 0 to {LOSS_PERCENT_MAX}, such as 0.1"))
}

impl RegionArguments {
    /// Checks the list of regions, and that each gets its own ports.
    pub fn check(&self, first_ports: [u16; 3], nodes: Option<u16>) -> Result<(), clap::Error> {
        let invalid =
            |reason: String| Err(clap::Error::raw(ErrorKind::InvalidValue, format!("--regions: {reason}\n")));
        let (regions, count) = (&self.regions, self.regions.len());
        if self.stretched && (count != 3 || nodes.is_some_and(|nodes| nodes < 3)) {
            return invalid(
                "--stretched needs exactly three regions, and at least three --nodes in all".to_owned(),
            );
        }
        if self.stretched && self.region_delay > STRETCHED_DELAY_MAX {
            return invalid(format!(
                "--stretched supports a --region-delay of at most {STRETCHED_DELAY_MAX:?}"
            ));
        }
        if count == 1 || count > REGIONS_MAX {
            return invalid(format!("expected 2 to {REGIONS_MAX} names, such as us-east-1,eu-west-1"));
        }
        if let Some(index) = (0..count).find(|&index| regions[..index].contains(&regions[index])) {
            return invalid(format!("{} is listed twice", regions[index]));
        }
        let mut ports: Vec<usize> =
            first_ports.into_iter().filter(|port| *port != 0).map(usize::from).collect();
        ports.push(usize::from(u16::MAX) + 1);
        ports.sort_indirect();
        match ports.windows(2).find(|pair| pair[0] + count > pair[1]) {
            Some(pair) => invalid(format!(
                "{count} consecutive ports from {} are needed; change --port, --admin-port or --console-port",
                pair[0]
            )),
            None => Ok(()),
        }
    }

    /// If this process is one supervised region, adapts the configuration and returns the region's index.
    pub fn select(&self, config: &mut LocalConfig) -> Option<u16> {
        let data = self.supervised_region.as_ref()?;
        let (index, name) = (0..).zip(&self.regions).find(|(_, name)| data.ends_with(name))?;
        config.data.clone_from(data);
        config.region.clone_from(name);
        for address in [&mut config.http, &mut config.admin] {
            address.set_port(nth_port(address.port(), index));
        }
        Some(index)
    }
}

/// A region's port. 0 stands for any free one.
pub fn nth_port(first: u16, index: u16) -> u16 {
    if first == 0 { 0 } else { first + index }
}

/// Blocks a region's startup until the supervisor has paired it, so that its port opens only when global tables work.
pub fn await_pairing(is_paired: &AtomicBool, cancel: &AtomicBool) -> Result<(), LocalError> {
    announce(UNPAIRED);
    while !is_paired.load(Ordering::Relaxed) {
        if cancel.load(Ordering::Relaxed) {
            return Err(LocalError::Cancelled);
        }
        std::thread::sleep(PAIRING_POLL_INTERVAL);
    }
    Ok(())
}

#[derive(Default)]
struct Processes {
    /// Dropped to stop them.
    inputs: Vec<ChildStdin>,
    /// Each ends with its region's name, and whether it exited successfully.
    exits: TaskSet<(String, bool)>,
}

impl Processes {
    fn spawn(&mut self, data: &Path, name: &str) -> std::io::Result<Lines<BufReader<ChildStdout>>> {
        let mut child = Command::new(std::env::current_exe()?)
            .args(std::env::args_os().skip(1))
            .arg("--supervised-region")
            .arg(data.join(name))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // The terminal's signals reach only the supervisor.
            .process_group(0)
            .spawn()?;
        let (name, pid_file) = (name.to_owned(), data.join(format!("{name}.pid")));
        fs::write(&pid_file, format!("{}\n", child.id().unwrap_or_default()))?;
        self.inputs.extend(child.stdin.take());
        let output = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        self.exits.spawn(async move {
            let status = child.wait().await;
            let _ = fs::remove_file(pid_file);
            (name, status.is_ok_and(|status| status.success()))
        });
        Ok(output)
    }

    async fn stop(self) -> Result<(), CommandError> {
        drop(self.inputs);
        match self.exits.join_all().await.into_iter().find(|(_, is_success)| !is_success) {
            Some((name, _)) => Err(failure!("region {name} did not stop cleanly")),
            None => Ok(()),
        }
    }
}

/// Runs the regions until a stop signal.
pub async fn supervise(
    arguments: &RegionArguments,
    data: PathBuf,
    is_ephemeral: bool,
) -> Result<(), CommandError> {
    let mut signals = StopSignals::catch().context(SETUP)?;
    let mut hangup = if is_ephemeral { catch_hangup().context(SETUP)? } else { None };
    let ephemeral = is_ephemeral.then(|| EphemeralDirectory::create_in(&std::env::temp_dir())).transpose()?;
    let data = ephemeral.as_ref().map_or(data, EphemeralDirectory::data);
    let _lock = lock(&data, &arguments.regions)?;
    let mut processes = Processes::default();
    let result = tokio::select! {
        () = signals.received() => Ok(()),
        Some(()) = async { hangup.as_mut()?.recv().await } => Ok(()),
        result = serve(arguments, &data, &mut processes) => result,
    };
    if result.is_ok() {
        eprint("stopping");
    }
    result.and(processes.stop().await)
}

/// Creates and locks the directory, unless it holds anything but regions.
fn lock(data: &Path, regions: &[String]) -> Result<File, CommandError> {
    let unusable = |source| LocalError::Directory { data: data.to_owned(), source };
    evenkeel_driver::create_dir(data).map_err(unusable)?;
    let is_region = |entry: &fs::DirEntry| regions.iter().any(|name| entry.file_name() == name.as_str());
    let is_expected =
        |entry: fs::DirEntry| is_region(&entry) || entry.file_name() == evenkeel_local::LOST_AND_FOUND;
    if fs::read_to_string(data.join("local.toml")).is_ok_and(|settings| settings.contains("\nregions = ")) {
        return Err(
            LocalError::Regions { data: data.to_owned(), flags: "with --stretched".to_owned() }.into()
        );
    }
    if !data.join(LOCK_FILE).exists() && !fs::read_dir(data).map_err(unusable)?.flatten().all(is_expected) {
        return Err(failure!(
            "{} is not empty and was not created with --regions; choose another directory with --data. To \
             use an existing cluster as a region, move its directory to DIR/REGION",
            data.display()
        ));
    }
    evenkeel_driver::make_private(data);
    let file = File::create(data.join(LOCK_FILE)).map_err(unusable)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(fs::TryLockError::WouldBlock) => Err(LocalError::InUse { data: data.to_owned() }.into()),
        Err(fs::TryLockError::Error(source)) => Err(unusable(source).into()),
    }
}

/// Starts and pairs the regions, and fails once none is left.
async fn serve(
    arguments: &RegionArguments,
    data: &Path,
    processes: &mut Processes,
) -> Result<(), CommandError> {
    let names = &arguments.regions;
    let mut outputs: Vec<_> =
        names.iter().map(|name| processes.spawn(data, name)).collect::<Result<_, _>>().context(SETUP)?;
    let failed = |name| failure!("region {name} did not start; the reason is above");
    for (name, output) in names.iter().zip(&mut outputs) {
        output
            .next_line()
            .await
            .context(SETUP)?
            .filter(|line| line == UNPAIRED)
            .ok_or_else(|| failed(name))?;
    }
    link::serve(data, pairing::pair_all(arguments, data).await?);
    let first =
        ClientFile::read(&std::path::absolute(data).context(SETUP)?.join(&names[0]).join("client.toml"))?;
    fs::write(data.join("client.toml"), toml::to_string(&first).context(SETUP)?).context(SETUP)?;
    // The first region's port opens last, so a client that waits for it can call every region.
    let mut started = Vec::new();
    for ((name, output), input) in names.iter().zip(outputs).zip(&mut processes.inputs).rev() {
        input.write_all(b"paired\n").await.map_err(|_| failed(name))?;
        started.insert(0, read_announcement(output).await.ok_or_else(|| failed(name))?);
    }
    announce(format_args!("ready: {}", started[0].0));
    announce_endpoints(names, started.iter().map(|(endpoint, _)| endpoint.clone()), data);
    for (name, (_, lines)) in names.iter().zip(&started) {
        announce(format_args!("{name}: {}", lines.join("\n")));
    }
    while let Some(Ok((name, _))) = processes.exits.join_next().await {
        eprint(format_args!("region {name} has exited"));
    }
    Err(failure!("all regions have exited"))
}

/// Prints each region's endpoint, and how to cut one off.
pub fn announce_endpoints(names: &[String], endpoints: impl Iterator<Item = String>, data: &Path) {
    for (name, endpoint) in names.iter().zip(endpoints) {
        announce(format_args!("region:      {name} {endpoint}"));
    }
    announce(format_args!("cut a link:  evenkeel dev link cut {} --data {}\n", names[1], data.display()));
}

/// A region's endpoint and its further lines of output, unless it exits first.
async fn read_announcement(mut output: Lines<BufReader<ChildStdout>>) -> Option<(String, Vec<String>)> {
    let endpoint = output.next_line().await.ok()??.strip_prefix("ready: ")?.to_owned();
    let mut lines = Vec::new();
    loop {
        match output.next_line().await.ok()?? {
            line if line == END_OF_OUTPUT => return Some((endpoint, lines)),
            line => lines.push(line),
        }
    }
}
