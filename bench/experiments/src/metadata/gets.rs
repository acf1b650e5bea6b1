//! GetItem load across many tables.
//!
//! The tables are empty, since routing does not depend on whether an item exists.

use super::PHASE;
use crate::error::{BenchError, InPhase};
use crate::items::{self, Template};
use crate::{http, tables};
use evenkeel_load::experiment::Experiment;
use evenkeel_load::{Fault, FaultKind, Kind, Operation, Session};
use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Concurrency and duration for measuring peak throughput.
const SATURATING: u32 = 64;
const SATURATION_TIME: Duration = Duration::from_secs(5);
/// The size of the connection pool. A connection costs both sides more than a request, so opening one for every waiting
/// request would turn a short stall into overload. The wait for a connection counts as latency.
const CONNECTIONS_MAX: usize = 2 * SATURATING as usize;

/// Request templates and idle connections.
pub struct Gets {
    router: SocketAddr,
    /// One per table, with a key placeholder.
    requests: Vec<Template>,
    idle: RefCell<Vec<TcpStream>>,
    /// One permit per connection that may be in use.
    permits: Semaphore,
}

impl Gets {
    /// Creates a workload over `tables` tables with this name prefix.
    pub fn new(router: SocketAddr, prefix: &str, tables: u32) -> Gets {
        let request = |number| http::post(router, "GetItem", &items::get_body(&tables::name(prefix, number)));
        Gets {
            router,
            requests: (0..tables).map(request).collect(),
            idle: RefCell::default(),
            permits: Semaphore::new(CONNECTIONS_MAX),
        }
    }

    /// Gets of random keys in all tables.
    pub fn experiment(self: &Rc<Gets>) -> Experiment<Gets> {
        Experiment { session: Rc::clone(self), kinds: &[Kind::Get], items: u32::MAX.into() }
    }

    /// Gets an item, whose number also selects the table.
    ///
    /// # Errors
    /// If the request fails or is rejected.
    pub async fn get(&self, item: u64) -> Result<(), Fault> {
        let _permit = self.permits.acquire().await.expect("it is never closed");
        let request = self.requests[item as usize % self.requests.len()].filled((item, 0), 0);
        let fault = |kind, code: &str, message| Err(Fault { kind, code: code.to_owned(), message });
        let idle = self.idle.borrow_mut().pop();
        let mut answer = Vec::new();
        let exchange = async {
            if let Some(mut stream) = idle {
                match http::exchange(&mut stream, &request, &mut answer).await {
                    Err(error) if was_closed(&error) => {}
                    asked => return asked.map(|answer| (stream, answer.is_ok)),
                }
            }
            let mut stream = http::connect(self.router).await?;
            let is_ok = http::exchange(&mut stream, &request, &mut answer).await?.is_ok;
            Ok((stream, is_ok))
        };
        match timeout(RESPONSE_TIMEOUT, exchange).await {
            Ok(Ok((stream, is_ok))) => {
                self.idle.borrow_mut().push(stream);
                let message = || String::from_utf8_lossy(&answer).into_owned();
                if is_ok { Ok(()) } else { fault(FaultKind::Refused, "refused", message()) }
            }
            Ok(Err(error)) => fault(FaultKind::Unanswered, "connection", error.to_string()),
            Err(_) => fault(FaultKind::Unanswered, "no answer", format!("after {RESPONSE_TIMEOUT:?}")),
        }
    }

    /// Drops all connections after a router restart.
    pub fn drop_connections(&self) {
        self.idle.borrow_mut().clear();
    }

    /// Measures peak gets per second.
    ///
    /// # Errors
    /// If one of them fails.
    pub async fn saturate(self: &Rc<Gets>) -> Result<f64, BenchError> {
        let (per_second, recording) =
            self.experiment().saturate(SATURATING, SATURATION_TIME).await.phase(PHASE)?;
        match recording.faults().values().next() {
            Some(faults) => Err(format!("{} errors, first: {}", faults.count, faults.first)).phase(PHASE),
            None => Ok(per_second),
        }
    }
}

/// Whether the router closed an idle connection. The caller then uses another, like any client.
fn was_closed(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe)
}

impl Session for Gets {
    async fn execute(&self, operation: &Operation) -> Result<(), Fault> {
        let Operation::Get { item, .. } = *operation else { unreachable!("the experiment has only gets") };
        self.get(item).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    async fn respond(mut stream: TcpStream) {
        let mut request = Vec::new();
        while stream.read_buf(&mut request).await.is_ok_and(|bytes| bytes > 0) {
            if request.ends_with(b"true}") {
                request.clear();
                stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
            }
        }
    }

    #[tokio::test]
    async fn a_backlog_of_requests_waits_for_the_pool_instead_of_connecting() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let gets = Gets::new(listener.local_addr().unwrap(), "table", 1);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(respond(stream));
            }
        });
        let results = join_all((0..3 * CONNECTIONS_MAX as u64).map(|item| gets.get(item))).await;
        assert_eq!(results.into_iter().find_map(Result::err), None);
        let connections = gets.idle.borrow().len();
        assert!((1..=CONNECTIONS_MAX).contains(&connections), "{connections}");
    }
}
