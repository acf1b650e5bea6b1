//! `machines.toml`: the machines, and the command for each action.

use crate::action::Action;
use crate::run::{self, quoted};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::former_keys;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::{HashMap, HashSet};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The service of a router.
const ROUTER: &str = "evenkeel-router";
/// Where routers serve the API.
const HTTP_PORT: u16 = 8000;
/// Where the package's node keeps its data.
const DATA: &str = "/var/lib/evenkeel";
/// The default remote shell. Fails instead of prompting for a password. Gives up on an unreachable machine after 10 s,
/// or 30 s once connected; a command itself may take minutes.
const REACH: [&str; 5] =
    ["ssh", "-oBatchMode=yes", "-oConnectTimeout=10", "-oServerAliveInterval=10", "root@{host}"];
/// How long a fault may take to begin or to end.
const FAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// The machines of a cluster, and how commands are run there.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fleet {
    /// The remote shell's command line, to which the command is appended.
    #[serde(default = "reach_default")]
    reach: Vec<String>,
    #[serde(default = "data_default")]
    data: String,
    #[serde(default)]
    commands: HashMap<Action, String>,
    machines: Vec<Machine>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Machine {
    /// The name or address under which others reach it.
    #[serde(deserialize_with = "plain")]
    pub host: String,
    pub zone: String,
    /// The number of its node, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u32>,
    /// Its services, in the order in which they are restarted.
    #[serde(deserialize_with = "plain_list")]
    pub units: Vec<String>,
}

/// An active fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningFault {
    pub machine: Machine,
    /// The shell command that undoes it there.
    pub undo: String,
    /// The remote marker file that exists while the fault is active.
    pub mark: String,
}

#[derive(Debug, thiserror::Error)]
pub enum FleetError {
    #[error("{}: {source}; `evenkeel init` writes the list of machines", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{}: {reason}", path.display())]
    Malformed {
        path: PathBuf,
        /// What is wrong with it, and where.
        reason: String,
    },
    #[error("the machine list has no `{name}` in [commands]")]
    NoCommand { name: &'static str },
    /// A value cannot be part of a command.
    #[error("{host}: a command uses {name}, which is {value:?}; only {PLAIN} are allowed")]
    Value {
        host: String,
        /// The placeholder's name.
        name: &'static str,
        /// The value; empty if there is none.
        value: String,
    },
    #[error("{host}: `{command}` {reason}")]
    Failed {
        host: String,
        command: String,
        /// The exit status and last output lines.
        reason: String,
    },
}

/// Describes the shell-safe characters.
const PLAIN: &str = "letters, digits and ._:/@-";

fn is_plain(text: &str) -> bool {
    let is_one = |byte: u8| byte.is_ascii_alphanumeric() || b"._:/@-".contains(&byte);
    !text.is_empty() && !text.starts_with('-') && text.bytes().all(is_one)
}

fn plain<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let text = String::deserialize(from)?;
    if !is_plain(&text) {
        return Err(D::Error::custom(format!("{text:?} is used in commands and may contain only {PLAIN}")));
    }
    Ok(text)
}

fn plain_list<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let texts = Vec::<String>::deserialize(from)?;
    match texts.iter().find(|text| !is_plain(text)) {
        Some(text) => {
            Err(D::Error::custom(format!("{text:?} is used in commands and may contain only {PLAIN}")))
        }
        None if texts.is_empty() => Err(D::Error::custom("must name a service")),
        None => Ok(texts),
    }
}

fn reach_default() -> Vec<String> {
    REACH.map(str::to_owned).to_vec()
}

fn data_default() -> String {
    DATA.to_owned()
}

impl Machine {
    pub fn has_router(&self) -> bool {
        self.units.iter().any(|unit| unit == ROUTER)
    }
}

impl Fleet {
    /// Reads `machines.toml`.
    ///
    /// # Errors
    /// If the file is invalid (with line and key), or a value is not shell-safe.
    pub fn read(path: &Path) -> Result<Fleet, FleetError> {
        let text = std::fs::read_to_string(path)
            .map_err(|source| FleetError::Read { path: path.to_owned(), source })?;
        Fleet::parse(&text).map_err(|reason| FleetError::Malformed { path: path.to_owned(), reason })
    }

    pub(crate) fn parse(text: &str) -> Result<Fleet, String> {
        let fleet: Fleet =
            former_keys::from_toml(text).map_err(|error| error.to_string().trim_end().to_owned())?;
        match fleet.fault() {
            Some(reason) => Err(reason),
            None => Ok(fleet),
        }
    }

    /// What is wrong with the file as a whole.
    fn fault(&self) -> Option<String> {
        let mut hosts = HashSet::new();
        match self.machines.iter().find(|machine| !hosts.insert(&machine.host)) {
            _ if self.reach.is_empty() => Some("reach must name a program".to_owned()),
            _ if self.machines.is_empty() => Some("no machines are listed".to_owned()),
            Some(Machine { host, .. }) => Some(format!("{host} is listed twice")),
            None => None,
        }
    }

    /// All machines, in the order of the file.
    pub fn machines(&self) -> &[Machine] {
        &self.machines
    }

    /// Leaves machines out, as if the file did not name them.
    pub fn retain(&mut self, is_kept: impl FnMut(&Machine) -> bool) {
        self.machines.retain(is_kept);
    }

    /// The zones in which there are machines, in their order.
    pub fn zones(&self) -> Vec<&str> {
        let mut zones: Vec<&str> = self.machines.iter().map(|machine| machine.zone.as_str()).collect();
        zones.sort_indirect();
        zones.dedup();
        zones
    }

    /// The URLs of the API on all machines that have a router.
    pub fn endpoints(&self) -> Vec<String> {
        let url = |machine: &Machine| {
            if machine.host.contains(':') {
                format!("https://[{}]:{HTTP_PORT}", machine.host)
            } else {
                format!("https://{}:{HTTP_PORT}", machine.host)
            }
        };
        self.machines.iter().filter(|machine| machine.has_router()).map(url).collect()
    }

    /// An action's shell command, with placeholders expanded. `peers` are the addresses for [`Action::Cut`] and
    /// [`Action::Heal`].
    ///
    /// # Errors
    /// If the command is not configured, or a value is not shell-safe.
    pub fn command(&self, action: Action, machine: &Machine, peers: &[IpAddr]) -> Result<String, FleetError> {
        let (name, default) = action.defaults();
        let template = self.commands.get(&action).map(String::as_str).or(default);
        let template = template.ok_or(FleetError::NoCommand { name })?;
        if !template.contains("{unit}") {
            return self.expand(template, machine, "", peers);
        }
        let each = machine.units.iter().map(|unit| self.expand(template, machine, unit, peers));
        let each: Vec<String> = each.collect::<Result<_, _>>()?;
        Ok(match &each[..] {
            [one] => one.clone(),
            several => several.iter().map(|one| format!("( {one} )")).collect::<Vec<_>>().join(" && "),
        })
    }

    /// Expands a template's placeholders for a machine.
    fn expand(
        &self,
        template: &str,
        machine: &Machine,
        unit: &str,
        peers: &[IpAddr],
    ) -> Result<String, FleetError> {
        let node = machine.node.map(|node| node.to_string()).unwrap_or_default();
        let peers: Vec<String> = peers.iter().map(IpAddr::to_string).collect();
        let values: [(&'static str, Vec<&str>); 7] = [
            ("{host}", vec![machine.host.as_str()]),
            ("{zone}", vec![machine.zone.as_str()]),
            ("{node}", vec![node.as_str()]),
            ("{unit}", vec![unit]),
            ("{units}", machine.units.iter().map(String::as_str).collect()),
            ("{data}", vec![self.data.as_str()]),
            ("{peers}", peers.iter().map(String::as_str).collect()),
        ];
        let mut text = template.to_owned();
        for (name, values) in values.into_iter().filter(|(name, _)| template.contains(name)) {
            if let Some(value) = values.iter().find(|value| !is_plain(value)) {
                let (host, value) = (machine.host.clone(), (*value).to_owned());
                return Err(FleetError::Value { host, name, value });
            }
            text = text.replace(name, &values.join(" "));
        }
        Ok(text)
    }

    /// The program that runs a shell command on a machine, and its arguments.
    fn words(&self, machine: &Machine, command: &str) -> Result<Vec<String>, FleetError> {
        let reach = self.reach.iter().map(|word| self.expand(word, machine, "", &[]));
        reach.chain([Ok(command.to_owned())]).collect()
    }

    /// A local shell line that runs a command on a machine.
    ///
    /// # Errors
    /// As [`Fleet::command`].
    pub fn line(&self, machine: &Machine, command: &str, input: Option<&Path>) -> Result<String, FleetError> {
        let words: Vec<String> = self.words(machine, command)?.iter().map(|word| quoted(word)).collect();
        let input = input.map(|path| format!(" < {}", quoted(&path.display().to_string())));
        Ok(words.join(" ") + &input.unwrap_or_default())
    }

    /// Runs a shell command on a machine, optionally with a file as stdin, and returns its output.
    ///
    /// # Errors
    /// If it cannot start, fails or times out. The error includes its last output.
    pub async fn run(
        &self,
        machine: &Machine,
        command: &str,
        input: Option<&Path>,
        within: Duration,
    ) -> Result<String, FleetError> {
        let words = self.words(machine, command)?;
        run::capture(&words, input, within).await.map_err(|reason| failed(machine, command, reason))
    }

    /// Runs a shell command here, for a machine that is off: [`Action::PowerOn`].
    ///
    /// # Errors
    /// As [`Fleet::run`].
    pub async fn run_here(
        &self,
        machine: &Machine,
        command: &str,
        within: Duration,
    ) -> Result<String, FleetError> {
        let words = ["sh", "-c", command].map(str::to_owned);
        run::capture(&words, None, within).await.map_err(|reason| failed(machine, command, reason))
    }

    /// Schedules `undo` on the machine, then runs `command`, so that the machine recovers even if the caller dies. A
    /// failed command is undone immediately.
    ///
    /// # Errors
    /// As [`Fleet::run`].
    pub async fn run_for(
        &self,
        machine: &Machine,
        command: &str,
        undo: &str,
        at_most: Duration,
    ) -> Result<RunningFault, FleetError> {
        let words = self.words(machine, &run::with_undo(command, undo, at_most))?;
        let capture = run::capture(&words, None, FAULT_TIMEOUT).await;
        let mark = capture.map_err(|reason| failed(machine, command, reason))?.trim().to_owned();
        Ok(RunningFault { machine: machine.clone(), undo: undo.to_owned(), mark })
    }

    /// Reverts the fault now. Idempotent.
    ///
    /// # Errors
    /// As [`Fleet::run`].
    pub async fn end(&self, begun: &RunningFault) -> Result<(), FleetError> {
        let RunningFault { machine, undo, mark } = begun;
        let words = self.words(machine, &run::undo_now(undo, mark))?;
        let capture = run::capture(&words, None, FAULT_TIMEOUT).await;
        capture.map(drop).map_err(|reason| failed(machine, undo, reason))
    }
}

fn failed(machine: &Machine, command: &str, reason: String) -> FleetError {
    FleetError::Failed { host: machine.host.clone(), command: command.to_owned(), reason }
}
