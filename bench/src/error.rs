//! Benchmark errors.

use crate::results::report::printable;
use evenkeel_local::LocalError;
use evenkeel_local::certificates::CertificateError;
use std::io;
use std::path::{Path, PathBuf};

/// The manifest of the program that runs the other engines.
pub(crate) const PEERS_MANIFEST: &str = "bench/peers/Cargo.toml";

#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    #[error("{flag}: {reason}")]
    Argument { flag: &'static str, reason: String },
    #[error("temporary directory under {}: {source}", path.display())]
    Directory { path: PathBuf, source: io::Error },
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    /// The cluster did not start or stop.
    #[error(transparent)]
    Cluster(#[from] LocalError),
    #[error(transparent)]
    Certificates(#[from] CertificateError),
    /// The HTTP target is misconfigured.
    #[error(transparent)]
    Endpoint(#[from] evenkeel_http::EndpointError),
    #[error(transparent)]
    Plot(#[from] crate::plot::PlotError),
    /// A phase could not be run at all.
    #[error("{phase}: {reason}")]
    Phase { phase: &'static str, reason: String },
    /// A step of an engine's bench could not be run.
    #[error("{engine}, step {step}: {reason}")]
    Engine { engine: String, step: String, reason: String },
    /// The binary for the requested peer engines is missing.
    #[error("NOT RUN: {}: {}, or exclude them with --engines", engines.join(", "), BenchError::build(file, PEERS_MANIFEST))]
    PeersMissing {
        engines: Vec<String>,
        /// The binary's expected path.
        file: PathBuf,
    },
    /// The results failed validation.
    #[error("check failed: {}", faults.join("; "))]
    Check {
        /// All failed checks.
        faults: Vec<String>,
    },
}

impl BenchError {
    /// Build instructions for a missing binary from outside the workspace.
    pub(crate) fn build(file: &Path, manifest: &str) -> String {
        let file = file.display();
        format!("{file} not found; build it with `cargo build --release --manifest-path {manifest}`")
    }

    /// Fails if any check has.
    pub fn check(faults: Vec<String>) -> Result<(), BenchError> {
        if faults.is_empty() { Ok(()) } else { Err(BenchError::Check { faults }) }
    }

    /// Like [`InPhase::phase`], for errors that contain untrusted text from a target.
    pub(crate) fn of_target<E: std::fmt::Display>(phase: &'static str) -> impl Fn(E) -> BenchError {
        move |error| BenchError::Phase { phase, reason: printable(&error.to_string()) }
    }
}

/// Context for errors.
pub trait InPhase<T> {
    /// Tags the error with the phase in which it occurred.
    fn phase(self, phase: &'static str) -> Result<T, BenchError>;
}

impl<T, E: std::fmt::Display> InPhase<T> for Result<T, E> {
    fn phase(self, phase: &'static str) -> Result<T, BenchError> {
        self.map_err(|error| BenchError::Phase { phase, reason: error.to_string() })
    }
}
