//! GetItem load across many tables.
//!
//! The tables are empty, since routing does not depend on whether an item exists.

use super::PHASE;
use crate::error::BenchError;
use crate::generator::{Completion, Fault, Workload};
use crate::http;
use crate::items::Template;
use crate::load::{self, RunLength};
use crate::random::Random;
use crate::tables;
use crate::templates::{KEY_NAME, NUMBER_MARK};
use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

const SEED: u64 = 28;
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// Concurrency and duration for measuring peak throughput.
const SATURATING: usize = 64;
const SATURATED_FOR: Duration = Duration::from_secs(5);

/// Request templates and idle connections.
pub struct Gets {
    router: SocketAddr,
    /// One per table, with a key placeholder.
    requests: RefCell<Vec<Template>>,
    random: RefCell<Random>,
    idle: RefCell<Vec<TcpStream>>,
}

impl Gets {
    /// Creates a workload over `tables` tables with this name prefix.
    pub fn new(router: SocketAddr, prefix: &str, tables: u32) -> Gets {
        let request = |number: u32| {
            let name = tables::name(prefix, number);
            let body = format!(
                r#"{{"TableName":"{name}","Key":{{"{KEY_NAME}":{{"S":"{NUMBER_MARK}"}}}},"ConsistentRead":true}}"#
            );
            http::post(router, "GetItem", &body)
        };
        Gets {
            router,
            requests: RefCell::new((0..tables).map(request).collect()),
            random: RefCell::new(Random(SEED)),
            idle: RefCell::default(),
        }
    }

    /// Gets a random item.
    ///
    /// # Errors
    /// If the request fails or is rejected.
    pub async fn get(&self) -> Result<(), Fault> {
        let request = {
            let (mut requests, mut random) = (self.requests.borrow_mut(), self.random.borrow_mut());
            let table = random.below(requests.len() as u64) as usize;
            requests[table].fill(random.below(u32::MAX.into()) as u32, 0).to_vec()
        };
        let (idle, mut answer) = (self.idle.borrow_mut().pop(), Vec::new());
        let exchange = async {
            if let Some(mut stream) = idle {
                match ask(&mut stream, &request, &mut answer).await {
                    Err(error) if was_ended(&error) => {}
                    asked => return asked.map(|is_ok| (stream, is_ok)),
                }
            }
            let mut stream = TcpStream::connect(self.router).await?;
            stream.set_nodelay(true)?;
            let is_ok = ask(&mut stream, &request, &mut answer).await?;
            Ok((stream, is_ok))
        };
        match timeout(ANSWER_WITHIN, exchange).await {
            Ok(Ok((stream, is_ok))) => {
                self.idle.borrow_mut().push(stream);
                let message = || String::from_utf8_lossy(&answer).into_owned();
                if is_ok { Ok(()) } else { Err(Fault { code: "refused", message: message() }) }
            }
            Ok(Err(error)) => Err(Fault { code: "connection", message: error.to_string() }),
            Err(_) => Err(Fault { code: "no answer", message: format!("after {ANSWER_WITHIN:?}") }),
        }
    }

    /// Drops all connections after a router restart.
    pub fn forget_connections(&self) {
        self.idle.borrow_mut().clear();
    }

    /// Measures peak gets per second.
    ///
    /// # Errors
    /// If one of them fails.
    pub async fn saturate(self: &Rc<Gets>) -> Result<f64, BenchError> {
        let slots = vec![Rc::clone(self); SATURATING];
        let measured = load::run(slots, RunLength::Time(SATURATED_FOR)).await;
        match measured.faults().into_iter().next() {
            Some(reason) => Err(BenchError::Phase { phase: PHASE, reason }),
            None => Ok(measured.per_second),
        }
    }
}

/// Sends a request and reads the response into `answer`. Returns whether it succeeded.
async fn ask(stream: &mut TcpStream, request: &[u8], answer: &mut Vec<u8>) -> io::Result<bool> {
    stream.write_all(request).await?;
    Ok(http::read_answer(stream, answer).await?.is_ok)
}

/// Whether the router closed an idle connection. The caller then uses another, like any client.
fn was_ended(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe)
}

impl Workload for Gets {
    const KINDS: &'static [&'static str] = &["get"];

    async fn operate(&self) -> Completion {
        Completion { kind: 0, result: self.get().await }
    }
}
