//! The relay's guards, between a real console and a mock router.

use super::*;
use crate::Console;
use evenkeel_client_core::ClientConfig;
use evenkeel_http::Connection;
use evenkeel_process::{AccessDenied, Guard, RequestHead, Site, WebServer};
use http_body_util::Full;
use hyper::{Request, Response};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener};
use std::sync::{Arc, mpsc};

const ANY_PORT: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0));
const DENIAL: &str = r#"{"__type":"AccessDeniedException"}"#;
/// `ann:sesame`
const PASSWORD: (&str, &str) = ("authorization", "Basic YW5uOnNlc2FtZQ==");

type Changes<'a> = &'a [(&'static str, &'a str)];

/// Records requests and denies them. Its response to a Query is oversized.
struct MockRouter(mpsc::Sender<HeaderMap>);

impl Site for MockRouter {
    async fn answer(&self, request: RequestHead) -> Response<Full<Bytes>> {
        let is_query = request.headers["x-amz-target"] == "DynamoDB_20120810.Query";
        self.0.send(request.headers).unwrap();
        let body = if is_query { vec![0; RESPONSE_BYTES_MAX + 1].into() } else { DENIAL.into() };
        Response::builder().status(400).header("access-control-allow-origin", "*").body(body).unwrap()
    }
}

struct Fixture {
    console: WebServer,
    _router: WebServer,
    relayed: mpsc::Receiver<HeaderMap>,
}

impl Fixture {
    fn new(guard: Option<Guard>) -> Fixture {
        let (sender, relayed) = mpsc::channel();
        let router =
            WebServer::open("router", ANY_PORT, MockRouter(sender), None, None, RESPONSE_TIMEOUT).unwrap();
        let tls =
            rustls::ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_root_certificates(rustls::RootCertStore::empty())
                .with_no_client_auth();
        let config = ClientConfig::new(Vec::new(), Arc::new(tls));
        let endpoint = Some(Endpoint::plain(router.address()));
        let console = Console::open(Arc::default(), config, ANY_PORT, guard, None, endpoint).unwrap();
        Fixture { console, _router: router, relayed }
    }

    async fn send(&self, line: &str, changes: Changes<'_>) -> Response<Bytes> {
        let (method, path) = line.split_once(' ').unwrap();
        let mut request = Request::builder().method(method).uri(path).body(Full::default()).unwrap();
        *request.headers_mut() = headers(changes);
        let mut connection = Connection::open(&self.console.address().to_string(), None).await.unwrap();
        let response = connection.send(request, usize::MAX).await.unwrap();
        assert!(!response.headers().contains_key("access-control-allow-origin"));
        response
    }
}

/// The headers that the page sends, with changes. An empty value removes a header.
fn headers(changes: Changes<'_>) -> HeaderMap {
    let usual = [("host", "localhost:8080"), ("origin", "http://localhost:8080"), (REQUEST, "%7B%7D")];
    let mut headers = HeaderMap::new();
    for &(name, value) in usual.iter().chain(changes) {
        match value {
            "" => headers.remove(name),
            _ => headers.insert(name, value.parse().unwrap()),
        };
    }
    headers
}

#[tokio::test]
async fn rejected_requests_never_reach_the_router() {
    let fixture = Fixture::new(None);
    let oversized = "x".repeat(REQUEST_BYTES_MAX + 1);
    let cases: &[(&str, Changes<'_>, u16)] = &[
        ("POST /api/Scan", &[("origin", "http://other.example")], 403),
        ("POST /api/Scan", &[("origin", "http://localhost:3000")], 403),
        ("POST /api/Scan", &[("origin", "null")], 403),
        ("POST /api/Scan", &[("origin", "")], 403),
        ("POST /api/Scan", &[("sec-fetch-site", "same-site")], 403),
        ("POST /api/Scan", &[("host", "rebound.example"), ("sec-fetch-site", "same-origin")], 403),
        ("POST /api/Scan", &[(REQUEST, "")], 400),
        ("POST /api/Scan", &[(REQUEST, &oversized)], 431),
        ("POST /api/Scan", &[(CREDENTIALS, "ANN")], 400),
        ("POST /api/Scan", &[(CREDENTIALS, "ANN%0D%0Ax:secret:")], 502),
        ("POST /api/DeleteTable", &[], 403),
        ("OPTIONS /api/Scan", &[], 405),
        ("GET /api/Scan", &[], 404),
    ];
    for (index, (line, changes, status)) in cases.iter().enumerate() {
        assert_eq!(fixture.send(line, changes).await.status(), *status, "case {index}");
        assert!(fixture.relayed.try_recv().is_err(), "case {index}");
    }
    let page = fixture.send("GET /browse", &[]).await;
    assert!(header(page.headers(), "content-security-policy").unwrap().contains("frame-ancestors 'none'"));
}

#[tokio::test]
async fn only_the_access_key_of_the_request_signs_it() {
    let guard: Guard = Arc::new(|visit| visit.credentials.map(drop).ok_or(AccessDenied::Unknown));
    let fixture = Fixture::new(Some(guard));
    let key = (CREDENTIALS, "BOB:secret:to%3Aken");
    assert_eq!(fixture.send("POST /api/Scan", &[key]).await.status(), 401);

    let response = fixture.send("POST /api/Scan", &[PASSWORD, key, ("x-amz-target", "DeleteTable")]).await;
    assert_eq!((response.status().as_u16(), &response.body()[..]), (400, DENIAL.as_bytes()));
    assert_eq!(response.headers()["cache-control"], "no-store");
    let relayed = fixture.relayed.try_recv().unwrap();
    assert!(header(&relayed, "authorization").unwrap().contains("Credential=BOB/"));
    assert_eq!(relayed["x-amz-security-token"], "to:ken");
    assert_eq!(relayed["x-amz-target"], "DynamoDB_20120810.Scan");
    assert!(!relayed.contains_key(CREDENTIALS));

    fixture.send("POST /api/Scan", &[PASSWORD]).await;
    assert!(!fixture.relayed.try_recv().unwrap().contains_key("authorization"));
}

#[tokio::test]
async fn the_browser_is_off_without_a_router() {
    assert_eq!(TableBrowser::new(None).respond("Scan", &headers(&[])).await.0, 404);
}

#[tokio::test]
async fn response_size_duration_and_concurrency_are_bounded() {
    assert_eq!(Fixture::new(None).send("POST /api/Query", &[]).await.status(), 502);

    let unresponsive = TcpListener::bind(ANY_PORT).unwrap();
    let router = Some(Endpoint::plain(unresponsive.local_addr().unwrap()));
    let browser = TableBrowser { router, in_flight: Semaphore::new(1), timeout: Duration::from_millis(5) };
    let scan = async || browser.respond("Scan", &headers(&[])).await.0.as_u16();
    assert_eq!(tokio::join!(scan(), scan()), (504, 429));
    assert_eq!(scan().await, 504, "a timeout releases its permit");
}
