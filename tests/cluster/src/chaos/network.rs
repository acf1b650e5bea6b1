//! The test network: one namespace per machine, joined by a bridge.
//!
//! A cut is one-way and silent: the sender maps the receiver's IP to an unused MAC address. No firewall is needed, and
//! the sender gets no error.
//!
//! The namespaces end with `tests/cluster/chaos/run.sh`, so no cleanup is needed.

use super::ChaosError;
use evenkeel_gameday::workload::ClientKind;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

/// An unused, locally administered MAC address.
const NOWHERE: &str = "02:00:00:00:00:01";
const BRIDGE: &str = "hub";
const PORT: &str = "eth0";

/// One end of a link that can be cut.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum End {
    /// A machine with a node, counted from 0.
    Machine(usize),
    Router,
    /// The clients, which are in this process.
    Clients,
}

impl End {
    /// Its address, of the range for tests of networks (RFC 2544).
    pub fn address(self) -> Ipv4Addr {
        match self {
            End::Machine(at) => Ipv4Addr::new(198, 18, 0, u8::try_from(at + 1).expect("there are few")),
            End::Router => Ipv4Addr::new(198, 18, 0, 100),
            End::Clients => Ipv4Addr::new(198, 18, 0, 200),
        }
    }

    /// The namespace; none for the one of this process.
    fn namespace(self) -> Option<String> {
        match self {
            End::Machine(at) => Some(format!("machine-{}", at + 1)),
            End::Router => Some("router".to_owned()),
            End::Clients => None,
        }
    }
}

impl From<ClientKind> for End {
    fn from(asker: ClientKind) -> End {
        match asker {
            ClientKind::Client => End::Clients,
            ClientKind::Router => End::Router,
        }
    }
}

impl std::fmt::Display for End {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            End::Machine(at) => write!(f, "machine {}", at + 1),
            End::Router => f.write_str("the router"),
            End::Clients => f.write_str("the clients"),
        }
    }
}

/// Makes the namespaces of this many machines and of the router, if this process is alone in its own.
///
/// # Errors
/// If it is not, or they cannot be made.
pub fn create(machines: usize) -> Result<(), ChaosError> {
    let up = ip(None, &["-o", "link", "show", "up"])?;
    if !up.is_empty() {
        let reason = "this is a network that others use; start it by `cargo xtask long chaos`".to_owned();
        return Err(ChaosError::NotRun(reason));
    }
    ip(None, &["link", "set", "lo", "up"])?;
    ip(None, &["link", "add", BRIDGE, "type", "bridge"])?;
    ip(None, &["addr", "add", &format!("{}/24", End::Clients.address()), "dev", BRIDGE])?;
    ip(None, &["link", "set", BRIDGE, "up"])?;
    let ends = (0..machines).map(End::Machine).chain([End::Router]);
    for (at, end) in ends.enumerate() {
        let namespace = end.namespace().expect("only that of the clients is not made");
        let (port, inside) = (format!("port-{at}"), Some(namespace.as_str()));
        ip(None, &["netns", "add", &namespace])?;
        ip(None, &["link", "add", &port, "type", "veth", "peer", "name", PORT, "netns", &namespace])?;
        ip(None, &["link", "set", &port, "master", BRIDGE, "up"])?;
        ip(inside, &["link", "set", "lo", "up"])?;
        ip(inside, &["addr", "add", &format!("{}/24", end.address()), "dev", PORT])?;
        ip(inside, &["link", "set", PORT, "up"])?;
    }
    Ok(())
}

/// A command that runs a program on a machine; its process is the program itself.
pub fn on(end: End, program: &Path) -> Command {
    match end.namespace() {
        Some(namespace) => {
            let mut command = Command::new("ip");
            command.args(["netns", "exec", &namespace]).arg(program);
            command
        }
        None => Command::new(program),
    }
}

/// From now on nothing that `from` sends reaches `to`.
///
/// # Errors
/// On an OS error.
pub fn cut(from: End, to: End) -> Result<(), ChaosError> {
    let address = to.address().to_string();
    let words = ["neigh", "replace", &address, "lladdr", NOWHERE, "nud", "permanent", "dev", device(from)];
    ip(from.namespace().as_deref(), &words).map(|_| ())
}

/// Heals a cut.
///
/// # Errors
/// If the system refuses.
pub fn heal(from: End, to: End) -> Result<(), ChaosError> {
    let address = to.address().to_string();
    ip(from.namespace().as_deref(), &["neigh", "del", &address, "dev", device(from)]).map(|_| ())
}

fn device(end: End) -> &'static str {
    if end == End::Clients { BRIDGE } else { PORT }
}

fn ip(namespace: Option<&str>, words: &[&str]) -> Result<String, ChaosError> {
    let mut command = Command::new("ip");
    if let Some(namespace) = namespace {
        command.args(["-n", namespace]);
    }
    let fault = |reason: String| ChaosError::System { what: format!("ip {}", words.join(" ")), reason };
    let output = command.args(words).output().map_err(|error| fault(error.to_string()))?;
    if !output.status.success() {
        return Err(fault(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
