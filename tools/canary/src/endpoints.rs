//! The admin endpoints of the processes on this machine.

use crate::alarms::is_looked_at;
use crate::cluster;
use crate::config::AlarmsSection;
use crate::legacy;
use crate::scrape::Samples;
use crate::web;
use evenkeel_http::AdminClient;
use http::StatusCode;
use std::collections::{BTreeMap, HashSet};
use std::mem;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

const ANSWERED_WITHIN: Duration = Duration::from_secs(5);
/// A metric that all nodes, and only nodes, export.
const OF_NODES: &str = "evenkeel_partitions";

/// Scrape state of the endpoints.
#[derive(Debug, Default)]
pub struct Endpoints {
    /// Endpoints that belong to nodes.
    nodes: HashSet<String>,
    /// Errors of the last scrape, by endpoint.
    silent: BTreeMap<String, String>,
}

impl Endpoints {
    /// Scrapes all endpoints concurrently and adds Prometheus target labels. `own` is this machine's name. A reachable
    /// cluster reports node liveness itself.
    pub async fn ask(
        &mut self,
        settings: &AlarmsSection,
        authorities: &[PathBuf],
        own: &str,
        is_cluster_there: bool,
    ) -> Vec<Samples> {
        let ask = |place: &String| {
            let (place, settings, authorities) = (place.clone(), settings.clone(), authorities.to_vec());
            tokio::spawn(async move { scrape(&place, &settings, authorities).await })
        };
        let asked: Vec<_> = settings.watch.iter().map(ask).collect();
        let (mut seen, were_silent) = (Vec::new(), mem::take(&mut self.silent));
        for (place, found) in settings.watch.iter().zip(asked) {
            let found = found.await.unwrap_or_else(|error| Err(error.to_string()));
            if let Ok(samples) = &found
                && samples.has(OF_NODES)
            {
                self.nodes.insert(place.clone());
            }
            let instance = instance(place, own);
            let labels = [("job", "evenkeel"), ("instance", &*instance)];
            if !(is_cluster_there && self.nodes.contains(place)) {
                let mut up = Samples::default();
                up.add("up", &labels, f64::from(u8::from(found.is_ok())));
                seen.push(up);
            }
            match found {
                Ok(samples) => seen.push(samples.labelled(&labels)),
                Err(reason) => {
                    if were_silent.get(place) != Some(&reason) {
                        tracing::warn!("cannot scrape metrics from {place}: {reason}");
                    }
                    self.silent.insert(place.clone(), reason);
                }
            }
        }
        seen
    }

    /// Whether the last scrape of the endpoint with this `instance` label failed.
    pub fn is_unreachable(&self, label: &str, own: &str) -> bool {
        self.silent.keys().any(|place| instance(place, own) == label)
    }

    /// The endpoints whose last scrape failed, with reasons.
    pub fn silent(&self) -> impl Iterator<Item = String> {
        self.silent.iter().map(|(place, reason)| format!("cannot scrape metrics from {place}: {reason}"))
    }
}

/// Whether a metric of an endpoint is of any use. Most are not.
fn is_wanted(metric: &str) -> bool {
    metric == OF_NODES || is_looked_at(metric) && !cluster::tells(metric)
}

async fn scrape(place: &str, settings: &AlarmsSection, authorities: Vec<PathBuf>) -> Result<Samples, String> {
    let mut client = AdminClient { credentials: None, authorities, bytes_max: web::ANSWER_BYTES_MAX };
    if let Some(file) = &settings.pass_file {
        let pass = std::fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))?;
        client.credentials = Some(pass.trim().to_owned());
    }
    match web::response(client.get(place, "/metrics"), ANSWERED_WITHIN).await? {
        (status, text) if status.is_success() => {
            Ok(legacy::parse(&String::from_utf8_lossy(&text), is_wanted))
        }
        (status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN), said) => {
            let refusal = web::refusal(status, &said);
            Err(format!(
                "{refusal}; `alarms.password_file` must name a file with `name:password` of a user with read \
                 permission on all tables"
            ))
        }
        (status, said) => Err(web::refusal(status, &said)),
    }
}

/// The externally meaningful name of a local address.
fn instance(place: &str, own: &str) -> String {
    let place = place.trim_start_matches("https://");
    let (host, port) = place.rsplit_once(':').unwrap_or((place, ""));
    let address = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
    match host == "localhost" || address.is_ok_and(|address| address.is_loopback()) {
        true => format!("{own}:{port}"),
        false => place.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn an_endpoint_is_up_while_it_answers_and_the_cluster_tells_of_nodes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let directory = tempfile::tempdir().unwrap();
        let pass_file = directory.path().join("pass");
        std::fs::write(&pass_file, "ann:open\n").unwrap();
        let watch = vec![format!("127.0.0.1:{port}")];
        let settings = AlarmsSection { watch, pass_file: Some(pass_file), ..AlarmsSection::default() };
        let mut watched = Endpoints::default();
        let text =
            "evenkeel_partitions 3\nevenkeel_ready 1\nevenkeel_cluster_nodes{life=\"up\"} 0\nother 1\n";
        let serve = async {
            let (mut probe, _) = listener.accept().await.unwrap();
            assert!(!testing::head(&mut probe).await.contains("Basic"), "the port might need TLS");
            testing::answer(&mut probe, 200, "alive").await;
            let (mut stream, _) = listener.accept().await.unwrap();
            let head = testing::head(&mut stream).await;
            testing::answer(&mut stream, 200, text).await;
            head
        };
        let (head, seen) = tokio::join!(serve, watched.ask(&settings, &[], "db1", false));
        assert!(head.starts_with("GET /metrics HTTP/1.1") && head.contains("Basic YW5uOm9wZW4="), "{head}");
        let instance = format!("db1:{port}");
        let labels = [("job", "evenkeel"), ("instance", &*instance)];
        assert_eq!(
            (seen.len(), seen[0].sum("up", &labels), seen[1].sum("evenkeel_ready", &labels)),
            (2, 1.0, 1.0)
        );
        assert!(!seen[1].has("evenkeel_cluster_nodes"), "that is for the cluster to say");
        assert!(!seen[1].has("other"), "no alarm looks at it");
        drop(listener);
        let seen = watched.ask(&settings, &[], "db1", false).await;
        assert!(seen.len() == 1 && seen[0].has("up") && seen[0].sum("up", &labels) == 0.0);
        assert!(watched.ask(&settings, &[], "db1", true).await.is_empty());
    }

    #[tokio::test]
    async fn nobody_waits_for_one_endpoint_before_the_next_is_asked() {
        let bind = || TcpListener::bind("127.0.0.1:0");
        let listeners = [bind().await.unwrap(), bind().await.unwrap()];
        let watch = listeners.iter().map(|listener| listener.local_addr().unwrap().to_string()).collect();
        let settings = AlarmsSection { watch, ..AlarmsSection::default() };
        let serve = async {
            let mut streams = Vec::new();
            for listener in &listeners {
                streams.push(listener.accept().await.unwrap().0);
            }
            for stream in &mut streams {
                testing::head(stream).await;
                testing::answer(stream, 200, "evenkeel_ready 1\n").await;
            }
        };
        let mut watched = Endpoints::default();
        let ((), seen) = tokio::join!(serve, watched.ask(&settings, &[], "db1", false));
        assert_eq!(seen.iter().map(|samples| samples.sum("evenkeel_ready", &[])).sum::<f64>(), 2.0);
    }

    #[tokio::test]
    async fn an_endpoint_that_lets_nobody_look_is_told_with_the_reason_until_it_does() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let place = listener.local_addr().unwrap().to_string();
        let settings = AlarmsSection { watch: vec![place.clone()], ..AlarmsSection::default() };
        let refused = format!(
            "cannot scrape metrics from {place}: HTTP status 401 Unauthorized: who are you?; `alarms.password_file` must name \
             a file with `name:password` of a user with read permission on all tables"
        );
        let mut watched = Endpoints::default();
        for (status, text, expected) in
            [(401, "who are you?\n", Some(refused)), (200, "evenkeel_ready 1\n", None)]
        {
            let serve = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                testing::head(&mut stream).await;
                testing::answer(&mut stream, status, text).await;
            };
            tokio::join!(serve, watched.ask(&settings, &[], "db1", false));
            assert_eq!(watched.silent().next(), expected);
        }
    }

    #[test]
    fn this_machine_is_called_by_its_name() {
        let called = ["127.0.0.1:9101", "[::1]:9101", "localhost:9101", "db2:9101"];
        assert_eq!(
            called.map(|place| instance(place, "db1")),
            ["db1:9101", "db1:9101", "db1:9101", "db2:9101"]
        );
    }
}
