//! `evenkeel bench verify`: checks a store for linearizability under key contention.
//!
//! All requests and responses are recorded. `evenkeel_history` then searches for an order, consistent with real time,
//! in which a plain map would give the same responses.

mod clients;
mod transport;

use crate::error::BenchError;
use crate::harness::block_on;
use crate::results::report::printable;
use crate::target::http::Http;
use crate::target::native::Native;
use crate::target::{Protocol, TargetArguments, stop_on_signal};
use clap::Args;
use clients::{Observations, Plan};
use evenkeel_history::{History, Limits, Outcome, Verdict, check, lines, reads};
use evenkeel_model::text::duration;
use std::fs::File;
use std::io::{BufReader, BufWriter};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use transport::{HttpTransport, QuicTransport};

const PHASE: &str = "verify";
/// How long one operation by the native client may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `evenkeel bench verify`.
#[derive(Args, Clone, Debug)]
pub struct VerifyArguments {
    #[command(flatten)]
    target: TargetArguments,
    /// Test duration. The test stops early after a million operations.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration::parse)]
    duration: Duration,
    /// Number of clients, each with one operation in flight.
    #[arg(long, value_name = "NUMBER", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1000))]
    clients: u32,
    /// Number of shared keys. Fewer keys mean more contention and a slower check.
    #[arg(long, value_name = "NUMBER", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..))]
    keys: u32,
    /// Write the client history to this file, one event per line.
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// Check a recorded history instead of running clients.
    #[arg(long, value_name = "FILE", conflicts_with = "history")]
    check: Option<PathBuf>,
}

/// Runs it and prints the verdict.
///
/// # Errors
/// See [`BenchError`]; [`BenchError::Check`] if the answers are wrong, or if that is not known.
pub fn run(arguments: &VerifyArguments) -> Result<(), BenchError> {
    if let Some(file) = &arguments.check {
        return check_history(&read(file)?);
    }
    let file = arguments.history.as_deref().map(create).transpose()?;
    let stop = stop_on_signal()?;
    let plan = Plan { clients: arguments.clients, keys: arguments.keys, lasts: arguments.duration };
    let seen = watch(&arguments.target, plan, stop)?;
    println!("{}", summary(&seen));
    if let (Some(file), Some(path)) = (file, &arguments.history) {
        let written = lines::write(&seen.history, BufWriter::new(file));
        written.map_err(|source| BenchError::File { path: path.clone(), source })?;
    }
    if !seen.wrong.is_empty() {
        return Err(BenchError::Check { faults: seen.wrong.iter().map(|wrong| printable(wrong)).collect() });
    }
    check_history(&seen.history)
}

fn create(path: &Path) -> Result<File, BenchError> {
    File::create(path).map_err(|source| BenchError::File { path: path.to_owned(), source })
}

fn read(path: &Path) -> Result<History, BenchError> {
    let file = File::open(path).map_err(|source| BenchError::File { path: path.to_owned(), source })?;
    let history = lines::read(BufReader::new(file));
    history.map_err(|error| BenchError::Argument {
        flag: "--check",
        reason: format!("{}, {error}", path.display()),
    })
}

/// Runs the clients against the target.
fn watch(arguments: &TargetArguments, plan: Plan, stop: Arc<AtomicBool>) -> Result<Observations, BenchError> {
    let TargetArguments { target, access } = arguments;
    block_on(async {
        match target.protocol {
            Protocol::Quic => {
                let transport = QuicTransport::connect(&Native::new(target, access, TIMEOUT)?).await;
                Ok(clients::run(transport.map_err(BenchError::of_target(PHASE))?, plan, stop).await)
            }
            Protocol::Http | Protocol::Https => {
                let transport = HttpTransport::connect(&Http::new(target, access)?, plan.clients).await;
                Ok(clients::run(transport.map_err(BenchError::of_target(PHASE))?, plan, stop).await)
            }
            Protocol::Redis | Protocol::Etcd => Err(BenchError::Argument {
                flag: "--target",
                reason: format!("{target} does not support conditional writes; use quic:// or http://"),
            }),
        }
    })
}

fn summary(seen: &Observations) -> String {
    let operations = seen.history.operations();
    let count = |outcome: Outcome| operations.iter().filter(|one| one.outcome() == outcome).count();
    format!(
        "{} operations on {} keys in {:.1} s; {} failed, {} may have failed",
        operations.len(),
        seen.history.keys().len(),
        seen.took.as_secs_f64(),
        count(Outcome::Failed),
        count(Outcome::Unknown),
    )
}

fn check_history(history: &History) -> Result<(), BenchError> {
    let refuse = |fault: &str| Err(BenchError::Check { faults: vec![fault.to_owned()] });
    let has_succeeded = |outcome| matches!(outcome, Outcome::Ok { .. } | Outcome::ConditionFailed { .. });
    if !history.operations().iter().any(|operation| has_succeeded(operation.outcome())) {
        return refuse("no operation succeeded, so nothing was verified");
    }
    if let Some(read) = reads::unwritten(history).first() {
        return refuse(&read.to_string());
    }
    if let Some(read) = reads::non_monotonic(history).first() {
        return refuse(&read.to_string());
    }
    match check(history, Limits::default()) {
        Verdict::Linearizable { keys, operations } => {
            println!("linearizable: {keys} keys, {operations} operations");
            Ok(())
        }
        Verdict::Violation(explanation) => {
            print!("{explanation}");
            refuse("the history is not linearizable")
        }
        Verdict::Undecided { keys } => refuse(&format!(
            "undecided for {} keys, because the linearizability search takes too long; try more --keys or \
             fewer --clients",
            keys.len()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::transport::Transport;
    use super::*;
    use crate::harness::temporary_directory;
    use crate::load;
    use clap::Parser;
    use evenkeel_history::{Image, Request};
    use evenkeel_local::{LocalCluster, LocalConfig};
    use std::cell::{Cell, RefCell};
    use std::collections::HashMap;
    use std::sync::atomic::Ordering;
    use tokio::task::yield_now;

    const PLAN: Plan = Plan { clients: 8, keys: 4, lasts: Duration::from_millis(300) };

    /// A map that optionally loses every n-th acknowledged write.
    struct Store {
        images: RefCell<HashMap<String, Image>>,
        loses_every: Option<u32>,
        writes: Cell<u32>,
        stop: Arc<AtomicBool>,
    }

    impl Transport for Store {
        async fn send(&self, key: &str, request: Request) -> Result<Outcome, String> {
            // Meanwhile other clients begin.
            yield_now().await;
            let before = self.images.borrow().get(key).copied().unwrap_or(Image::Absent);
            let (after, returned) = match request {
                Request::Get { .. } => return Ok(Outcome::Ok { returned: Some(before) }),
                Request::PutIf { expected, .. } if expected != before => {
                    return Ok(Outcome::ConditionFailed { found: None });
                }
                Request::Put { value } | Request::PutIf { value, .. } => (Image::Value(value), None),
                Request::Delete => (Image::Absent, None),
                Request::Increment { by } => {
                    let after = match before {
                        Image::Absent => Image::Value(by),
                        Image::Value(value) => Image::Value(value + by),
                    };
                    (after, Some(after))
                }
            };
            let writes = self.writes.get() + 1;
            self.writes.set(writes);
            self.stop.store(writes >= WRITES, Ordering::Relaxed);
            if !self.loses_every.is_some_and(|every| writes.is_multiple_of(every)) {
                self.images.borrow_mut().insert(key.to_owned(), after);
            }
            Ok(Outcome::Ok { returned })
        }

        async fn close(&self) {}
    }

    /// Writes of a test without a cluster.
    const WRITES: u32 = 300;

    fn check_store(loses_every: Option<u32>) -> Result<(), BenchError> {
        let stop: Arc<AtomicBool> = Arc::default();
        let (images, writes) = Default::default();
        let store = Store { images, loses_every, writes, stop: Arc::clone(&stop) };
        let plan = Plan { clients: 4, keys: 2, lasts: Duration::from_secs(3600) };
        let clients = clients::run(store, plan, stop);
        let seen = load::runtime().unwrap().block_on(clients);
        assert!(seen.wrong.is_empty(), "{:?}", seen.wrong);
        check_history(&seen.history)
    }

    #[test]
    fn lost_writes_are_detected() {
        check_store(None).unwrap();
        let refused = check_store(Some(5)).unwrap_err();
        assert!(matches!(refused, BenchError::Check { .. }), "{refused}");
    }

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        verify: VerifyArguments,
    }

    fn arguments(given: &[&str]) -> VerifyArguments {
        Command::try_parse_from([&["verify"][..], given].concat()).unwrap().verify
    }

    #[test]
    fn a_cluster_passes_over_both_protocols() {
        let directory = temporary_directory(None).unwrap();
        let cluster = LocalCluster::start(LocalConfig::measured(directory.path().join("cluster"))).unwrap();
        let client_file = cluster.client_file().display().to_string();
        let (quic, http) = ("quic://".to_owned(), format!("http://{}", cluster.endpoint()));
        for target in [quic, http] {
            let arguments = arguments(&["--target", &target, "--cluster", &client_file]);
            let seen = watch(&arguments.target, PLAN, Arc::default()).unwrap();
            assert!(seen.wrong.is_empty(), "{target}: {:?}", seen.wrong);
            let file = directory.path().join("history.jsonl");
            lines::write(&seen.history, create(&file).unwrap()).unwrap();
            check_history(&read(&file).unwrap())
                .unwrap_or_else(|fault| panic!("{target}: {fault}; {}", summary(&seen)));
        }
        cluster.stop().unwrap();
    }

    #[test]
    fn what_cannot_be_verified_is_refused() {
        let arguments = arguments(&["--target", "redis://localhost"]);
        let refused = watch(&arguments.target, PLAN, Arc::default()).unwrap_err().to_string();
        assert!(refused.contains("redis://localhost:6379 does not support conditional"), "{refused}");
        let nothing = check_history(&History::new()).unwrap_err().to_string();
        assert!(nothing.contains("no operation succeeded"), "{nothing}");
    }
}
