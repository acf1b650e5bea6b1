//! `evenkeel status --check`: the reasons for which the next node must not be restarted.

use evenkeel_console::findings::Finding;
use serde::Serialize;
use serde_json::{Value, json};

#[derive(Debug, Serialize)]
pub struct Reason {
    /// A stable name for scripts, listed in `docs/health.md`.
    pub kind: &'static str,
    pub message: String,
}

pub fn as_json(reasons: &[Reason]) -> Value {
    json!({ "healthy": reasons.is_empty(), "reasons": reasons })
}

pub fn reasons(findings: &[Finding]) -> Vec<Reason> {
    let blocking = findings.iter().filter(|finding| finding.blocks_restart);
    blocking.map(|finding| Reason { kind: finding.kind, message: finding.evidence.clone() }).collect()
}
