//! The admin endpoints of the processes on this machine.

use crate::alarms::is_used;
use crate::config::AlarmsSection;
use crate::scrape::Samples;
use crate::{cluster, web};
use evenkeel_http::AdminClient;
use evenkeel_http::plain_http::is_loopback;
use http::StatusCode;
use std::collections::{BTreeMap, HashSet};
use std::mem;
use std::path::PathBuf;
use std::time::Duration;

const SCRAPE_TIMEOUT: Duration = Duration::from_secs(5);
/// A metric that all nodes, and only nodes, export.
const NODE_METRIC: &str = "evenkeel_partitions";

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
        let ask = |target: &String| {
            let (target, settings, authorities) = (target.clone(), settings.clone(), authorities.to_vec());
            evenkeel_tasks::spawn(async move { scrape(&target, &settings, authorities).await })
        };
        let scrapes: Vec<_> = settings.watch.iter().map(ask).collect();
        let (mut seen, old_errors) = (Vec::new(), mem::take(&mut self.silent));
        for (target, found) in settings.watch.iter().zip(scrapes) {
            let found = found.await.unwrap_or_else(|error| Err(error.to_string()));
            if let Ok(samples) = &found
                && samples.has(NODE_METRIC)
            {
                self.nodes.insert(target.clone());
            }
            let instance = instance(target, own);
            let labels = [("job", "evenkeel"), ("instance", &*instance)];
            if !(is_cluster_there && self.nodes.contains(target)) {
                let mut up = Samples::default();
                up.add("up", &labels, f64::from(u8::from(found.is_ok())));
                seen.push(up);
            }
            match found {
                Ok(samples) => seen.push(samples.labelled(&labels)),
                Err(reason) => {
                    if old_errors.get(target) != Some(&reason) {
                        tracing::warn!("cannot scrape metrics from {target}: {reason}");
                    }
                    self.silent.insert(target.clone(), reason);
                }
            }
        }
        seen
    }

    /// Whether the last scrape of the endpoint with this `instance` label failed.
    pub fn is_unreachable(&self, label: &str, own: &str) -> bool {
        self.silent.keys().any(|target| instance(target, own) == label)
    }

    /// The endpoints whose last scrape failed, with reasons.
    pub fn silent(&self) -> impl Iterator<Item = String> {
        self.silent.iter().map(|(target, reason)| format!("cannot scrape metrics from {target}: {reason}"))
    }
}

/// Whether a metric of an endpoint is of any use. Most are not.
fn is_wanted(metric: &str) -> bool {
    metric == NODE_METRIC || is_used(metric) && !cluster::provides(metric)
}

async fn scrape(
    target: &str,
    settings: &AlarmsSection,
    authorities: Vec<PathBuf>,
) -> Result<Samples, String> {
    let allows_plain_http = settings.allows_plain_http();
    let mut client =
        AdminClient { credentials: None, authorities, allows_plain_http, bytes_max: web::ANSWER_BYTES_MAX };
    if let Some(file) = &settings.password_file {
        let pass = std::fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))?;
        client.credentials = Some(pass.trim().to_owned());
    }
    match web::response(client.get(target, "/metrics"), SCRAPE_TIMEOUT).await? {
        (status, text) if status.is_success() => {
            Ok(Samples::parse_some(&String::from_utf8_lossy(&text), is_wanted))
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
fn instance(target: &str, own: &str) -> String {
    let target = target.trim_start_matches("https://");
    let (host, port) = target.rsplit_once(':').unwrap_or((target, ""));
    if is_loopback(host) { format!("{own}:{port}") } else { target.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn up_comes_from_scrapes_and_for_nodes_from_the_cluster() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let directory = tempfile::tempdir().unwrap();
        let password_file = directory.path().join("pass");
        std::fs::write(&password_file, "ann:open\n").unwrap();
        let watch = vec![format!("127.0.0.1:{port}")];
        let settings =
            AlarmsSection { watch, password_file: Some(password_file), ..AlarmsSection::default() };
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
    async fn endpoints_are_scraped_concurrently() {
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
    async fn a_denied_scrape_is_reported_until_it_succeeds() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = listener.local_addr().unwrap().to_string();
        let settings = AlarmsSection { watch: vec![target.clone()], ..AlarmsSection::default() };
        let refused = format!(
            "cannot scrape metrics from {target}: HTTP status 401 Unauthorized: who are you?; `alarms.password_file` must name \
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
    fn local_endpoints_use_the_host_name() {
        let called = ["127.0.0.1:9101", "[::1]:9101", "localhost:9101", "db2:9101"];
        assert_eq!(
            called.map(|target| instance(target, "db1")),
            ["db1:9101", "db1:9101", "db1:9101", "db2:9101"]
        );
    }

    #[tokio::test]
    async fn a_remote_port_without_tls_gets_the_password_only_by_choice() {
        let (listener, file) =
            (TcpListener::bind("127.0.0.1:0").await.unwrap(), tempfile::NamedTempFile::new().unwrap());
        std::fs::write(&file, "ann:open").unwrap();
        // The wildcard address is not a loopback address, but leads to this listener.
        let target = format!("0.0.0.0:{}", listener.local_addr().unwrap().port());
        for (allow_plain_http, requests) in [(None, 1), (Some(true), 2)] {
            let settings = AlarmsSection {
                password_file: Some(file.path().to_owned()),
                allow_plain_http,
                ..AlarmsSection::default()
            };
            let serve = async {
                for request in 0..requests {
                    let (mut stream, _) = listener.accept().await.unwrap();
                    assert_eq!(testing::head(&mut stream).await.contains("Basic"), request == 1);
                    testing::answer(&mut stream, 200, "").await;
                }
            };
            let ((), scraped) = tokio::join!(serve, scrape(&target, &settings, Vec::new()));
            let is_refused = scraped.err().map(|error| error.contains("over plain HTTP"));
            assert_eq!(is_refused, allow_plain_http.is_none().then_some(true));
        }
    }
}
