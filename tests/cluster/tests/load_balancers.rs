//! What load balancers rely on at the API port: health checks, HTTP rules, the idle timeout and draining.

use evenkeel_cluster_tests::processes::signal;
use evenkeel_cluster_tests::{Dev, Http, Router, block_until, data_directory};
use hyper::Request;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

/// Below the default idle timeout.
const TIMEOUT: Duration = Duration::from_secs(60);
const HOST: &str = "host: it\r\n";
/// The end of a request for the fast path, and of one for hyper.
const BODIES: [&str; 2] =
    ["content-length: 2\r\n\r\n{}", "transfer-encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n"];
const NO_TABLES: &str = r#"{"TableNames":[]}"#;

fn list_tables(hosts: &str, body: &str) -> String {
    let headers = "content-type: application/json\r\nx-amz-target: DynamoDB_20120810.ListTables\r\n";
    format!("POST / HTTP/1.1\r\n{hosts}{headers}{body}")
}

fn send(address: &str, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).expect("the router listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("the timeout is not zero");
    stream.write_all(request.as_bytes()).expect("the router reads");
    stream
}

/// Reads until the router closes the connection; returns the status and the body.
fn last_response(mut stream: TcpStream) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("the router closes the connection");
    let (head, body) = text.split_once("\r\n\r\n").expect("a response");
    format!("{} {body}", &head[9..12])
}

/// Sends a request followed by a half-close.
fn exchange(address: &str, request: &str) -> String {
    let stream = send(address, request);
    stream.shutdown(Shutdown::Write).expect("it is connected");
    last_response(stream)
}

fn check(address: &str, line: &str) -> String {
    exchange(address, &format!("{line} HTTP/1.1\r\n{HOST}\r\n"))
}

/// A connection that has completed one request.
fn kept_alive(address: &str, body: &str) -> TcpStream {
    let (mut stream, mut text, mut byte) = (send(address, &list_tables(HOST, body)), Vec::new(), [0]);
    while !text.ends_with(NO_TABLES.as_bytes()) {
        stream.read_exact(&mut byte).expect("a response");
        text.extend(byte);
    }
    stream
}

#[tokio::test]
async fn the_api_port_reports_readiness_and_follows_the_http_rules() {
    let directory = data_directory();
    let dev = Dev::start(directory.path());
    let lines = ["GET /readyz", "GET /", "HEAD /readyz", "HEAD /"];
    block_until!(response = check(dev.address(), "HEAD /"), response == "200 ");
    assert_eq!(
        lines.map(|line| check(dev.address(), line)),
        ["200 ready\n", "200 healthy: it ", "200 ", "200 "]
    );
    assert_eq!(exchange(dev.address(), "GET /readyz HTTP/1.0\r\n\r\n"), "200 ready\n");
    let head = Request::head("http://it/readyz").body(Default::default()).unwrap();
    let answer = Http::connect_http2(dev.address()).await.unwrap().request(head).await.unwrap();
    assert_eq!((answer.status.as_u16(), answer.body.len()), (200, 0));

    let router = Router::start_with(directory.path(), &[("EVENKEEL__HTTP__IDLE_TIMEOUT_SECONDS", "3")]);
    let idle = BODIES.map(|body| kept_alive(router.address(), body));
    for body in BODIES {
        assert_eq!(exchange(dev.address(), &list_tables(HOST, body)), format!("200 {NO_TABLES}"));
        for count in [0, 2] {
            let response = last_response(send(dev.address(), &list_tables(&HOST.repeat(count), body)));
            assert_eq!(response, "400 a request must have exactly one Host header\n");
        }
    }

    dev.kill();
    block_until!(response = check(router.address(), "HEAD /"), response == "503 ");
    assert_eq!(
        lines.map(|line| check(router.address(), line)),
        ["503 not ready\n", "503 not ready\n", "503 ", "503 "]
    );
    assert_eq!(check(router.address(), "HEAD /livez"), "200 ");
    for mut stream in idle {
        assert_eq!(stream.read(&mut [0]).unwrap(), 0);
    }
}

#[test]
fn a_stopping_router_fails_health_checks_and_finishes_its_requests() {
    let directory = data_directory();
    let _dev = Dev::start(directory.path());
    let mut router =
        Router::start_with(directory.path(), &[("EVENKEEL__HTTP__SHUTDOWN_DELAY_SECONDS", "3600")]);
    let (address, pid, served) = (router.address(), router.child.id(), format!("200 {NO_TABLES}"));
    block_until!(response = check(address, "HEAD /readyz"), response == "200 ");
    let idle = BODIES.map(|body| kept_alive(address, body));
    let mut unfinished = Vec::new();
    for body in BODIES {
        let request = list_tables(HOST, body);
        // Within the head, and within the body.
        for sent in [20, request.len() - 1] {
            let mut stream = kept_alive(address, body);
            stream.write_all(&request.as_bytes()[..sent]).unwrap();
            unfinished.push((stream, request[sent..].to_owned()));
        }
    }

    signal("TERM", pid);
    block_until!(response = check(address, "HEAD /readyz"), response == "503 ");
    for body in BODIES {
        assert_eq!(last_response(send(address, &list_tables(HOST, body))), served);
    }

    signal("TERM", pid);
    for mut stream in idle {
        assert_eq!(stream.read(&mut [0]).unwrap(), 0);
    }
    for (mut stream, rest) in unfinished {
        stream.write_all(rest.as_bytes()).unwrap();
        assert_eq!(last_response(stream), served);
    }
    let began = Instant::now();
    assert!(router.child.until_exit().success() && began.elapsed() < TIMEOUT);
}
