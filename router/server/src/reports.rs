//! The settings that routers report to the cluster, for commands that must know how a policy would be enforced.

use crate::config::{AuthenticationMode, RouterConfig};
use evenkeel_client_core::{Client, Error};
use evenkeel_policy::Routers;
use evenkeel_trust::{Credentials, RouterSettings};
use std::net::SocketAddr;

/// The reports of the routers that run. Those of earlier releases have no settings.
#[derive(Default)]
pub struct RunningRouters(Vec<Credentials>);

pub(crate) fn settings_of(config: &RouterConfig, listen: SocketAddr, started_ms: u64) -> RouterSettings {
    RouterSettings {
        listen: listen.to_string(),
        started_ms,
        region: config.http.region.clone(),
        declares_proxies: config.http.trusted_proxies.is_some(),
        enforces_signatures: config.authentication.mode == AuthenticationMode::Enforce,
    }
}

impl RunningRouters {
    /// # Errors
    /// No node responds, or the client's certificate is not an administrator's.
    pub async fn read(client: &Client) -> Result<RunningRouters, Error> {
        client.loaded_credentials().await.map(RunningRouters::among)
    }

    fn among(reports: Vec<Credentials>) -> RunningRouters {
        // A report outlives its process by seconds, and a router is restarted to change these settings.
        let has_successor = |report: &Credentials| {
            let same_name = reports.iter().filter(|other| other.process == report.process);
            same_name.filter_map(|other| other.router.as_ref()).any(|other| {
                report
                    .router
                    .as_ref()
                    .is_none_or(|own| own.listen == other.listen && own.started_ms < other.started_ms)
            })
        };
        let routers = reports.iter().filter(|report| report.is_router() && !has_successor(report));
        RunningRouters(routers.cloned().collect())
    }

    fn settings(&self) -> impl Iterator<Item = Option<&RouterSettings>> {
        self.0.iter().map(|report| report.router.as_ref())
    }

    /// What policies can rely on. Without any report, those are the defaults.
    pub fn for_policies(&self) -> Routers {
        let mut regions: Vec<String> = Vec::new();
        for RouterSettings { region, .. } in self.settings().flatten() {
            if !regions.contains(region) {
                regions.push(region.clone());
            }
        }
        if regions.is_empty() {
            return Routers::default();
        }
        let declare_proxies =
            self.settings().all(|settings| settings.is_some_and(|own| own.declares_proxies));
        Routers { regions, declare_proxies }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The routers that serve requests whatever policies say, because they do not enforce signatures.
    pub fn unenforcing(&self) -> impl Iterator<Item = &str> {
        let is_open =
            |report: &&Credentials| report.router.as_ref().is_some_and(|own| !own.enforces_signatures);
        self.0.iter().filter(is_open).map(|report| report.process.as_str())
    }

    /// Whether every router enforces policies; `None` if that is not known.
    pub fn enforce_policies(&self) -> Option<bool> {
        if self.unenforcing().next().is_some() {
            return Some(false);
        }
        (!self.is_empty() && self.settings().all(|settings| settings.is_some())).then_some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(host: &str, started_ms: u64, is_strict: bool) -> Credentials {
        let mut report = Credentials::default();
        report.process = format!("the router at 0.0.0.0:8000 on {host}");
        report.is_server = true;
        report.router = Some(RouterSettings {
            listen: "0.0.0.0:8000".to_owned(),
            started_ms,
            region: "eu-west-1".to_owned(),
            declares_proxies: is_strict,
            enforces_signatures: is_strict,
        });
        report
    }

    #[test]
    fn every_router_counts_until_it_is_restarted() {
        let verdict = |reports| {
            let routers = RunningRouters::among(reports);
            (routers.for_policies().declare_proxies, routers.enforce_policies())
        };
        let mut previous_release = report("b", 0, false);
        previous_release.router = None;
        assert_eq!(verdict(Vec::new()), (false, None));
        assert_eq!(verdict(vec![report("a", 1, true)]), (true, Some(true)));
        assert_eq!(verdict(vec![report("a", 2, true), report("b", 1, false)]), (false, Some(false)));
        assert_eq!(verdict(vec![report("a", 2, true), report("a", 1, false)]), (true, Some(true)));
        assert_eq!(verdict(vec![report("a", 2, true), previous_release]), (false, None));
    }
}
