//! Reports of the credentials that running processes have loaded. They guard against outages and authorize nothing.

use crate::{Fingerprint, lock};
use evenkeel_model::cold::{SortedMap, SortedSet};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Mutex;

/// A process that has not reported for this long is presumed to have exited.
const REPORT_LIFETIME_MS: u64 = 15_000;
/// Dropping expired reports visits all of them, which is too slow for every poll.
const SWEEP_INTERVAL_MS: u64 = 1000;
/// Reports kept per node, of servers and of applications each. Together they must fit in a frame of 16 MiB.
const REPORTS_MAX: usize = 2000;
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
    /// Always true. Commands of release 0.4.0 require it before policies may compare regions and accounts.
    pub compares_arns: bool,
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
    /// Present for a router, from release 0.6.0 on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub router: Option<RouterSettings>,
    /// On a node: the certificates that it has served only because enforcement is off.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unenforced: Vec<UnenforcedUse>,
    #[serde(skip)]
    pub(crate) authority_keys: Vec<Fingerprint>,
}

/// The settings of a router that decide how it enforces policies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouterSettings {
    /// The address that it has bound, which tells the routers of one host apart.
    pub listen: String,
    /// When it started, in Unix milliseconds.
    pub started_ms: u64,
    pub region: String,
    pub declares_proxies: bool,
    pub enforces_signatures: bool,
}

/// The use of a certificate from one address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UnenforcedUse {
    pub key: Fingerprint,
    /// The certificate's role.
    pub caller: String,
    pub address: IpAddr,
}

impl Credentials {
    /// Whether it is a router's. One of release 0.5.0 says so only in its name.
    pub fn is_router(&self) -> bool {
        self.router.is_some() || self.is_server && self.process.starts_with("the router at ")
    }

    /// The report, in JSON.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("plain data")
    }

    pub fn decode(report: &[u8]) -> Option<Credentials> {
        evenkeel_json::from_slice(report).ok()
    }
}

/// The latest report that a node has from each process. Servers have their own limit, so applications cannot hide them.
#[derive(Default)]
pub struct Registry {
    servers: Mutex<Reports>,
    applications: Mutex<Reports>,
    unenforced: Mutex<SortedSet<UnenforcedUse>>,
}

#[derive(Default)]
struct Reports {
    /// The time and the report, by process.
    latest: SortedMap<u64, (u64, Vec<u8>)>,
    swept_ms: u64,
}

impl Registry {
    /// Keeps a report, unless it is empty or exceeds a limit. `is_server` must come from the sender's certificate.
    pub fn record(&self, process: u64, is_server: bool, report: &[u8], now_ms: u64) {
        let mut reports = lock(if is_server { &self.servers } else { &self.applications });
        if now_ms.abs_diff(reports.swept_ms) >= SWEEP_INTERVAL_MS {
            reports.swept_ms = now_ms;
            reports.latest.retain(|_, (at_ms, _)| now_ms.abs_diff(*at_ms) < REPORT_LIFETIME_MS);
        }
        reports.latest.remove(&process);
        if reports.latest.len() < REPORTS_MAX && (1..=REPORT_BYTES_MAX).contains(&report.len()) {
            reports.latest.insert(process, (now_ms, report.to_vec()));
        }
    }

    /// Keeps a use that enforcement would deny. In a long list, only a new certificate gets another entry.
    pub fn record_unenforced(&self, used: UnenforcedUse) {
        let mut all = lock(&self.unenforced);
        let has_room = all.len() < REPORTS_MAX / 2
            || all.len() < REPORTS_MAX && all.iter().all(|known| known.key != used.key);
        if has_room {
            all.insert(used);
        }
    }

    /// Those uses, since the node started.
    pub fn unenforced(&self) -> Vec<UnenforcedUse> {
        lock(&self.unenforced).iter().cloned().collect()
    }

    /// The id, the age in milliseconds and the report of each running process.
    pub fn list(&self, now_ms: u64) -> Vec<(u64, u64, Vec<u8>)> {
        let servers = lock(&self.servers);
        let applications = lock(&self.applications);
        let all = servers.latest.iter().chain(&applications.latest);
        let all = all.map(|(id, (at_ms, report))| (*id, now_ms.abs_diff(*at_ms), report.clone()));
        all.filter(|(_, age_ms, _)| *age_ms < REPORT_LIFETIME_MS).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_bounded_and_expire() {
        let registry = Registry::default();
        for process in 0..=REPORTS_MAX as u64 {
            registry.record(process, false, b"old", 0);
        }
        assert_eq!(registry.list(0).len(), REPORTS_MAX);
        registry.record(7, false, b"new", REPORT_LIFETIME_MS - 1);
        registry.record(8, false, &[0; REPORT_BYTES_MAX + 1], REPORT_LIFETIME_MS);
        assert_eq!(registry.list(REPORT_LIFETIME_MS), [(7, 1, b"new".to_vec())]);
        let later_ms = 2 * REPORT_LIFETIME_MS;
        for process in 10_000..10_003 {
            registry.record(process, false, b"new", later_ms);
        }
        assert_eq!(registry.list(later_ms).len(), 3, "expired reports free their space");
    }

    #[test]
    fn many_applications_do_not_hide_a_router() {
        let registry = Registry::default();
        for process in 0..10_000 {
            registry.record(process, false, b"application", 0);
        }
        registry.record(10_000, true, b"router", 0);
        assert!(registry.list(0).contains(&(10_000, 0, b"router".to_vec())));
    }
}
