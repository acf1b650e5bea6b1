//! The admin endpoint: `/metrics` in Prometheus' text form, `/livez`, `/readyz`, and `/status` as JSON.

use crate::guard::Guard;
use crate::https::Https;
use crate::readiness::Readiness;
use crate::renewal::Renewal;
use crate::status::Status;
use crate::usage;
use crate::web::{RequestHead, Site, WebServer};
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Method, Response, StatusCode};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// How long a connection stays open without a complete request. Prometheus scrapes once per minute by default.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);

/// Content type of plain responses and metrics.
const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Renders all metrics of the process as Prometheus text.
pub type MetricsRenderer = Arc<dyn Fn() -> String + Send + Sync>;

/// What the admin endpoint shows.
pub struct Admin {
    /// Renders the metrics of the process.
    pub metrics: MetricsRenderer,
    pub readiness: Arc<Readiness>,
    /// The process's identity and liveness.
    pub status: Arc<Status>,
    /// Access control; `None` allows all requests.
    pub guard: Option<Guard>,
    /// The certificate and its reloader; `None` serves plain HTTP.
    pub https: Option<(Https, Renewal)>,
}

/// The admin endpoint of a process. It has a thread of its own, so it also answers while the process starts and stops.
/// It ends when this is dropped.
pub struct AdminEndpoint(WebServer);

impl AdminEndpoint {
    /// Listens at an address.
    ///
    /// # Errors
    /// If it cannot listen at the address, or cannot start its thread.
    pub fn open(address: SocketAddr, admin: Admin) -> io::Result<AdminEndpoint> {
        AdminEndpoint::open_with(address, admin, REQUEST_TIMEOUT)
    }

    fn open_with(address: SocketAddr, admin: Admin, max_wait: Duration) -> io::Result<AdminEndpoint> {
        let guard = admin.guard.clone();
        if let Some((_, renewal)) = &admin.https {
            admin.readiness.show(renewal.warning());
        }
        let https = admin.https.as_ref().map(|(https, _)| https.clone());
        WebServer::open("admin", address, admin, guard, https, max_wait).map(AdminEndpoint)
    }

    /// Its URL, without a path.
    pub fn url(&self) -> String {
        self.0.url()
    }

    pub fn address(&self) -> SocketAddr {
        self.0.address()
    }
}

impl Site for Admin {
    async fn answer(&self, request: RequestHead) -> Response<Full<Bytes>> {
        page(self, &request)
    }

    fn is_probe_path(&self, path: &str) -> bool {
        ["/livez", "/readyz"].contains(&path)
    }
}

fn page(admin: &Admin, request: &RequestHead) -> Response<Full<Bytes>> {
    let mut content_type = TEXT;
    let (status, body) = match (&request.method, request.uri.path()) {
        (&Method::GET, "/metrics") => {
            (StatusCode::OK, usage::render(admin.readiness.get().is_ok()) + &(admin.metrics)())
        }
        (&Method::GET, "/livez") => match admin.status.check_live() {
            Ok(()) => (StatusCode::OK, "alive\n".to_owned()),
            Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("stuck: {reason}\n")),
        },
        (&Method::GET, "/readyz") => {
            let (status, state) = match admin.readiness.get() {
                Ok(()) => (StatusCode::OK, "ready".to_owned()),
                Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}")),
            };
            let lines = [vec![state], admin.readiness.warnings()].concat();
            (status, lines.join("\n") + "\n")
        }
        (&Method::GET, "/status") => {
            content_type = "application/json";
            (StatusCode::OK, admin.status.render(&admin.readiness))
        }
        _ => (StatusCode::NOT_FOUND, "not found; use /metrics, /livez, /readyz or /status\n".to_owned()),
    };
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::liveness::Liveness;
    use crate::readiness::Warning;
    use std::io::{Read, Write};
    use std::net::TcpStream;
    use std::time::Instant;

    fn get(address: SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(address).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    #[test]
    fn operators_see_metrics_and_whether_the_process_is_ready() {
        let readiness = Arc::<Readiness>::default();
        let metrics: MetricsRenderer = Arc::new(|| "evenkeel_partitions 3\n".to_owned());
        let status = Arc::new(Status::new("node"));
        let admin = || Admin {
            metrics: metrics.clone(),
            readiness: readiness.clone(),
            status: status.clone(),
            guard: None,
            https: None,
        };
        let endpoint = AdminEndpoint::open(SocketAddr::from(([127, 0, 0, 1], 0)), admin()).unwrap();
        let address = endpoint.address();
        assert!(get(address, "/livez").starts_with("HTTP/1.1 200"));
        assert!(get(address, "/readyz").starts_with("HTTP/1.1 503"));
        readiness.set(Ok(()));
        assert!(get(address, "/readyz").starts_with("HTTP/1.1 200"));
        let warning = Warning::default();
        readiness.show(warning.clone());
        assert!(get(address, "/readyz").ends_with("\r\n\r\nready\n"));
        warning.set(Some("the certificate ends soon".to_owned()));
        let answer = get(address, "/readyz");
        assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("ready\nthe certificate ends soon\n"));
        assert!(get(address, "/metrics").ends_with("evenkeel_partitions 3\n"));
        assert!(get(address, "/nothing").ends_with("not found; use /metrics, /livez, /readyz or /status\n"));
        let taken = AdminEndpoint::open(address, admin()).err().unwrap();
        assert_eq!(taken.kind(), io::ErrorKind::AddrInUse);
        drop(endpoint);
        assert!(TcpStream::connect(address).is_err());
    }

    #[test]
    fn an_incomplete_request_times_out() {
        let admin = Admin {
            metrics: Arc::new(String::new),
            readiness: Arc::default(),
            status: Arc::new(Status::new("node")),
            guard: None,
            https: None,
        };
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let endpoint = AdminEndpoint::open_with(any, admin, Duration::from_millis(50)).unwrap();
        for sent in ["", "GET /livez HTTP/1.1\r\nHost: node\r\n"] {
            let mut stream = TcpStream::connect(endpoint.address()).unwrap();
            stream.write_all(sent.as_bytes()).unwrap();
            let mut answer = String::new();
            stream.read_to_string(&mut answer).unwrap();
            assert_eq!(answer, "", "{sent:?}");
        }
    }

    #[test]
    fn the_status_reports_identity_and_liveness() {
        let readiness = Arc::<Readiness>::default();
        let status = Arc::new(Status::new("node"));
        let metrics: MetricsRenderer = Arc::new(String::new);
        let admin =
            Admin { metrics, readiness: readiness.clone(), status: status.clone(), guard: None, https: None };
        let endpoint = AdminEndpoint::open(SocketAddr::from(([127, 0, 0, 1], 0)), admin).unwrap();
        status.set("zone", "a");
        let answer = get(endpoint.address(), "/status");
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        assert!(head.contains("content-type: application/json"), "{head}");
        let shown: serde_json::Value = serde_json::from_str(body).unwrap();
        assert_eq!(shown["process"], "node");
        assert_eq!(shown["zone"], "a");
        assert_eq!(shown["ready"], false);
        assert_eq!(shown["not_ready_because"], "it is starting");
        readiness.set(Ok(()));
        assert!(get(endpoint.address(), "/status").contains("\"ready\": true"));
        let long_ago = Instant::now().checked_sub(Duration::from_secs(40)).unwrap();
        let pulse = Arc::new(Liveness::new("shard", 1, long_ago));
        status.watch(pulse.clone());
        let answer = get(endpoint.address(), "/livez");
        assert!(
            answer.starts_with("HTTP/1.1 503") && answer.contains("stuck: shard 0 has been stalled for 4"),
            "{answer}"
        );
        pulse.beat(0, Instant::now());
        assert!(get(endpoint.address(), "/livez").starts_with("HTTP/1.1 200"));
    }
}
