//! Reports of the credentials that running processes have loaded. They guard against outages and authorize nothing.

use crate::{Fingerprint, lock};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Mutex;

/// A process that has not reported for this long is presumed to have exited.
const REPORT_LIFETIME_MS: u64 = 15_000;
/// Reports kept per node.
const REPORTS_MAX: usize = 2048;
const REPORT_BYTES_MAX: usize = 4096;

/// What one process has loaded. Contains no secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Credentials {
    /// Its role and host.
    pub process: String,
    /// Whether it is part of the cluster, and not an application.
    pub is_server: bool,
    /// Its id, if it is a node.
    pub node: Option<u32>,
    /// Whether this node serves routers or canaries of a release that does not report.
    pub has_old_routers: bool,
    /// The key of its certificate.
    pub key: Option<Fingerprint>,
    /// The name of the CA that issued that certificate.
    pub issuer: Option<Fingerprint>,
    /// The name of the CA that issued a router's HTTPS certificate.
    pub https_issuer: Option<Fingerprint>,
    /// The names of the CAs that it trusts.
    pub authorities: Vec<Fingerprint>,
    /// The ids of the keys in its `users.key`.
    pub sealing_keys: Vec<u32>,
    #[serde(skip)]
    pub(crate) authority_keys: Vec<Fingerprint>,
}

impl Credentials {
    /// The report, in JSON.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("plain data")
    }

    /// Reads a report.
    pub fn decode(report: &[u8]) -> Option<Credentials> {
        serde_json::from_slice(report).ok()
    }
}

/// The latest report that a node has from each process, with its time.
#[derive(Default)]
pub struct Registry(Mutex<BTreeMap<u64, (u64, Vec<u8>)>>);

impl Registry {
    /// Keeps a report, unless it is empty or exceeds a limit.
    pub fn record(&self, process: u64, report: &[u8], now_ms: u64) {
        let mut reports = lock(&self.0);
        if reports.remove(&process).is_none() {
            reports.retain(|_, (at_ms, _)| now_ms.abs_diff(*at_ms) < REPORT_LIFETIME_MS);
        }
        if reports.len() < REPORTS_MAX && (1..=REPORT_BYTES_MAX).contains(&report.len()) {
            reports.insert(process, (now_ms, report.to_vec()));
        }
    }

    /// The id, the age in milliseconds and the report of each running process.
    pub fn list(&self, now_ms: u64) -> Vec<(u64, u64, Vec<u8>)> {
        let reports = lock(&self.0);
        let all = reports.iter().map(|(id, (at_ms, report))| (*id, now_ms.abs_diff(*at_ms), report.clone()));
        all.filter(|(_, age_ms, _)| *age_ms < REPORT_LIFETIME_MS).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_bounded_and_expire() {
        let registry = Registry::default();
        (0..=REPORTS_MAX as u64).for_each(|process| registry.record(process, b"old", 0));
        assert_eq!(registry.list(0).len(), REPORTS_MAX);
        registry.record(7, b"new", REPORT_LIFETIME_MS - 1);
        registry.record(8, &[0; REPORT_BYTES_MAX + 1], REPORT_LIFETIME_MS);
        assert_eq!(registry.list(REPORT_LIFETIME_MS), [(7, 1, b"new".to_vec())]);
    }
}
