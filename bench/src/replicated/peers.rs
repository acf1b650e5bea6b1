//! Peer systems, each run by a `bench/replicated-peers` process and measured alternately with ours.
//!
//! A system that fails to start, or fails later, is skipped from then on, and the report gives the reason.

use super::exchange::{Load, Ready, System};
use super::process::{MANIFEST, Process};
use crate::error::BenchError;
use crate::tally::PhaseResult;
use evenkeel_load::open_loop::RateResult;
use serde::de::DeserializeOwned;
use std::path::Path;
use std::process::Command;

/// Each peer system, or the reason it is not running.
pub(super) struct Peers(Vec<(System, Result<Peer, String>)>);

impl Peers {
    /// Starts those of the systems that can be started, in directories of their names.
    pub(super) fn start(program: &Path, directory: &Path, systems: &[System]) -> Peers {
        Peers::of(systems, |system| {
            if !program.is_file() {
                return Err(BenchError::build(program, MANIFEST));
            }
            Peer::start(Command::new(program).arg(system.to_string()).arg(directory.join(system.to_string())))
        })
    }

    fn of(systems: &[System], start: impl Fn(System) -> Result<Peer, String>) -> Peers {
        Peers(systems.iter().map(|&system| (system, start(system))).collect())
    }

    /// Measures puts; `None` if the system is not running.
    pub(super) fn measure(&mut self, system: System, load: Load) -> Option<PhaseResult> {
        self.with(system, |peer| peer.request::<PhaseResult>(load)?.checked())
    }

    /// Likewise, for a load that has a rate.
    pub(super) fn offer(&mut self, system: System, load: Load) -> Option<RateResult> {
        self.with(system, |peer| peer.request(load))
    }

    fn with<T>(&mut self, system: System, work: impl FnOnce(&mut Peer) -> Result<T, String>) -> Option<T> {
        let (_, peer) = self.0.iter_mut().find(|(other, _)| *other == system)?;
        match work(peer.as_mut().ok()?) {
            Ok(measured) => Some(measured),
            Err(reason) => {
                *peer = Err(reason);
                None
            }
        }
    }

    /// Stops all systems. Returns each one's configuration, or why it was skipped.
    pub(super) fn stop(self) -> Vec<(System, Result<String, String>)> {
        let about =
            |(system, peer): (System, Result<Peer, String>)| (system, peer.map(|peer| peer.about.clone()));
        self.0.into_iter().map(about).collect()
    }
}

/// A running system, stopped on drop.
struct Peer {
    about: String,
    process: Process,
}

impl Peer {
    fn start(command: &mut Command) -> Result<Peer, String> {
        let mut process = Process::start(command)?;
        let Ready { about } = process.receive()?;
        Ok(Peer { about, process })
    }

    fn request<T: DeserializeOwned>(&mut self, load: Load) -> Result<T, String> {
        self.process.send(&load)?;
        self.process.receive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tally::Tally;
    use std::time::{Duration, Instant};

    fn shell(script: &str) -> Result<Peer, String> {
        Peer::start(Command::new("sh").args(["-c", script]))
    }

    fn measured() -> String {
        let mut tally = Tally::default();
        tally.attempt();
        tally.success(Instant::now());
        serde_json::to_string(&tally.measure(Duration::from_secs(1), None)).unwrap()
    }

    #[test]
    fn a_system_answers_each_load_and_ends_with_its_input() {
        let script = format!(
            r#"echo '{{"about":"one"}}'; while read load; do case "$load" in *'"in_flight":7,'*) echo '{}';; esac; done"#,
            measured()
        );
        let mut peers = Peers::of(&System::ALL, |_| shell(&script));
        for _ in 0..2 {
            let measured =
                peers.measure(System::Redis, Load { in_flight: 7, seconds: 0.5, per_second: None }).unwrap();
            assert_eq!((measured.successes, measured.per_second), (1, 1.0));
        }
        let about = peers.stop();
        assert_eq!(about[0], (System::Etcd, Ok("one".to_owned())));
    }

    #[test]
    fn a_system_that_fails_is_left_out_and_says_why() {
        let load = Load { in_flight: 1, seconds: 0.1, per_second: None };
        let mut peers = Peers::of(&System::ALL, |system| match system {
            System::Etcd => shell("echo no such program >&2; exit 1"),
            System::Redis => shell(r#"echo '{"about":""}'; read load; echo the disk is full >&2; exit 1"#),
            System::Postgresql => shell(r#"echo '{"about":""}'; read load; echo nonsense; read load"#),
        });
        for system in System::ALL {
            assert!(peers.measure(system, load).is_none());
            assert!(peers.measure(system, load).is_none());
        }
        let reasons: Vec<String> = peers.stop().into_iter().map(|(_, peer)| peer.unwrap_err()).collect();
        assert_eq!(reasons[..2], ["no such program", "the disk is full"]);
        assert!(reasons[2].starts_with("nonsense: "), "{reasons:?}");
    }

    #[test]
    fn without_the_program_all_say_how_to_build_it() {
        let peers = Peers::start(Path::new("not-built"), Path::new("unused"), &System::ALL);
        for (_, peer) in peers.stop() {
            let reason = peer.unwrap_err();
            assert!(reason.contains("not-built") && reason.contains(MANIFEST), "{reason}");
        }
    }
}
