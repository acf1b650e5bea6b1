//! `evenkeel doctor`: checks that this machine can run a server or `evenkeel dev`.
//!
//! The checks and messages are in `evenkeel_driver::diagnostics`. Exit status 1 means a fatal finding; performance
//! warnings do not count.

mod key_file;

use crate::config::{Kind, kind_of};
use crate::dev::{DATA_DEFAULT, default_backend};
use crate::error::{CommandError, failure};
use crate::output::{self, Output};
use clap::Args;
use evenkeel_driver::diagnostics::Finding;
use evenkeel_driver::{Requirements, diagnose, probe_core, raise_limits};
use evenkeel_local::LocalConfig;
use evenkeel_node::NodeConfig;
use evenkeel_node::metadata::MetadataConfig;
use evenkeel_process::Overrides;
use evenkeel_router::RouterConfig;
use evenkeel_router::config::ROUTER_FILES;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

#[derive(Args, Clone, Debug)]
pub struct DoctorArguments {
    /// Configuration of the server that will run here [default: check for `evenkeel dev`].
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

pub fn run(arguments: &DoctorArguments) -> Result<(), CommandError> {
    let (needs, data, drives) = match &arguments.config {
        Some(file) => match server_needs(file)? {
            (needs, Some(node)) => (needs, node.node.data.to_vec(), evenkeel_node::check_drives(&node)),
            (needs, None) => (needs, Vec::new(), Vec::new()),
        },
        None => {
            let io_backend = default_backend()?;
            let dev = LocalConfig { io_backend, ..LocalConfig::measured(DATA_DEFAULT.into()) };
            (dev.needs(), vec![dev.data], Vec::new())
        }
    };
    raise_limits();
    let mut findings = diagnose(&needs);
    let tried = data.iter().enumerate().try_for_each(|(index, data)| {
        // The first finding is about the kernel, and the same for all drives.
        probe_core(data, needs.backend).map(|found| findings.extend(found.into_iter().skip(index.min(1))))
    });
    findings.extend(drives);
    findings.push(crate::build_info::finding());
    findings.extend(arguments.config.as_deref().and_then(key_file::check));
    match arguments.output {
        Output::Table => output::print(&findings.iter().map(as_text).collect::<String>())?,
        Output::Json => output::print_json(&findings.iter().map(as_json).collect())?,
    }
    let subjects: Vec<_> = findings.iter().filter(|one| one.is_fatal()).map(|one| one.subject).collect();
    match tried.err() {
        // Fatal findings prevent cores from starting, and were already printed.
        _ if !subjects.is_empty() => {
            Err(failure!("this machine does not meet the requirements: see {}", subjects.join(", ")))
        }
        Some(error) => Err(error.into()),
        None => Ok(()),
    }
}

/// Logs the findings that `is_logged` selects.
pub fn warn(needs: &Requirements, is_logged: impl Fn(&Finding) -> bool) {
    for finding in diagnose(needs).iter().filter(|finding| finding.fault.is_some() && is_logged(finding)) {
        tracing::warn!("{finding}");
    }
}

pub fn router_needs(config: &RouterConfig) -> Requirements {
    Requirements {
        files_min: ROUTER_FILES,
        files: ROUTER_FILES.saturating_add(config.http.connections_max as u64),
        memory_bytes: config.http.response_bytes_max as u64,
        memory_settings: "http.response_bytes_max",
        ..Requirements::default()
    }
}

/// The requirements of the configured process, and its configuration if it is a node.
fn server_needs(file: &Path) -> Result<(Requirements, Option<NodeConfig>), CommandError> {
    let overrides = Overrides::among(std::env::vars_os());
    match kind_of(file, &overrides)? {
        Kind::Node => {
            let node = NodeConfig::load_with(file, &overrides)?;
            Ok((node.needs(), Some(node)))
        }
        Kind::Metadata => Ok((MetadataConfig::load_with(file, &overrides)?.needs(), None)),
        Kind::Router => Ok((router_needs(&RouterConfig::load_with(file, &overrides)?), None)),
        Kind::Canary => Ok((Requirements::default(), None)),
        Kind::Client => Err(failure!(
            "{}: clients have no machine requirements; give a server's configuration file",
            file.display()
        )),
    }
}

fn state(finding: &Finding) -> &'static str {
    match &finding.fault {
        None => "good",
        Some(fault) if fault.is_fatal => "fatal",
        Some(_) => "poor",
    }
}

/// Formats a finding: the measurement, then its impact and remedy.
fn as_text(finding: &Finding) -> String {
    let mut text = format!("{:<7}{:<16}{}\n", state(finding), finding.subject, finding.measured);
    if let Some(fault) = &finding.fault {
        text += &format!("{0:7}{1}.\n{0:7}{2}.\n", "", fault.consequence, fault.remedy);
    }
    text
}

fn as_json(finding: &Finding) -> Value {
    let fault = finding.fault.as_ref();
    json!({
        "subject": finding.subject,
        "state": state(finding),
        "measured": finding.measured,
        "consequence": fault.map(|fault| fault.consequence),
        "remedy": fault.map(|fault| &fault.remedy),
    })
}
