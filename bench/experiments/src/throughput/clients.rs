//! Clients of the DynamoDB API. Each has connections of its own and sends one request at a time.
//!
//! They run on a thread of their own, so that clients of different tenants do not wait for each other.

use super::answers::Responses;
use super::keys::Keys;
use crate::error::{BenchError, InPhase};
use crate::harness::Background;
use crate::http;
use crate::items::{self, Template};
use crate::load;
use crate::native::Access;
use crate::pace::Success;
use crate::random::Random;
use crate::templates::{KEY_NAME, NUMBER_MARK};
use evenkeel_load::Span;
use std::cell::RefCell;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::task::LocalSet;
use tokio::time::{sleep, timeout};

const PHASE: &str = "clients";
const SEED: u64 = 27;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Backoff of an unpaced client after a rejection, similar to an SDK's first.
const REJECTION_BACKOFF: Duration = Duration::from_millis(20);
/// Stands for all routers.
const ALL: usize = usize::MAX;

/// When clients send.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Pace {
    /// Requests per second across all clients.
    PerSecond(f64),
    /// A closed loop.
    ClosedLoop,
}

/// The workload of a group of clients.
#[derive(Clone, Debug)]
pub struct ClientPlan {
    /// The routers to use.
    pub routers: Vec<SocketAddr>,
    pub table: &'static str,
    pub access: Access,
    /// The key distribution.
    pub keys: Keys,
    pub pace: Pace,
    pub clients: u32,
}

/// Running clients, stopped on drop.
pub struct Clients {
    control: Arc<ControlState>,
    thread: Background<Responses>,
}

/// What is shared with the clients.
struct ControlState {
    /// The only router to use, or [`ALL`].
    router: AtomicUsize,
    done: AtomicU64,
}

impl Clients {
    /// Starts the clients. Times are relative to `began`.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn start(plan: ClientPlan, began: Instant) -> Result<Clients, BenchError> {
        let runtime = load::runtime().phase(PHASE)?;
        let control = Arc::new(ControlState { router: AtomicUsize::new(ALL), done: AtomicU64::new(0) });
        let shared = Arc::clone(&control);
        let run = move |stop| runtime.block_on(work(plan, shared, stop, began));
        Ok(Clients { control, thread: Background::start("bench-clients", run)? })
    }

    /// Directs all clients to one router.
    pub fn use_router(&self, router: usize) {
        self.control.router.store(router, Ordering::Relaxed);
    }

    /// Successful requests so far.
    pub fn done(&self) -> u64 {
        self.control.done.load(Ordering::Relaxed)
    }

    /// Drains outstanding requests and returns all responses. Every client has sent at least one.
    pub fn end(self) -> Responses {
        self.thread.end()
    }
}

async fn work(
    plan: ClientPlan,
    control: Arc<ControlState>,
    stop: Arc<AtomicBool>,
    began: Instant,
) -> Responses {
    let (plan, answers) = (Rc::new(plan), Rc::new(RefCell::new(Responses::default())));
    let (span, tasks) = (Span::endless().stopped_by(stop).at_least(1), LocalSet::new());
    let client = |number| Client {
        began,
        number,
        connections: plan.routers.iter().map(|_| None).collect(),
        request: plan.request(),
        answer: Vec::new(),
        random: Random(SEED + u64::from(number)),
        plan: Rc::clone(&plan),
        control: Arc::clone(&control),
        answers: Rc::clone(&answers),
    };
    for number in 0..plan.clients {
        tasks.spawn_local(client(number).run(span.clone()));
    }
    tasks.await;
    answers.take()
}

impl ClientPlan {
    /// The request, with a placeholder for the item number.
    fn request(&self) -> Template {
        let (table, router) = (self.table, self.routers[0]);
        if self.access != Access::Put {
            return http::post(router, "GetItem", &items::get_body(table));
        }
        // An item that costs one unit.
        let body = format!(r#"{{"TableName":"{table}","Item":{{"{KEY_NAME}":{{"S":"{NUMBER_MARK}"}}}}}}"#);
        http::post(router, "PutItem", &body)
    }

    fn per_second(&self) -> Option<f64> {
        match self.pace {
            Pace::PerSecond(rate) => Some(rate),
            Pace::ClosedLoop => None,
        }
    }
}

struct Client {
    number: u32,
    began: Instant,
    /// One per router, opened on first use.
    connections: Vec<Option<TcpStream>>,
    request: Template,
    answer: Vec<u8>,
    random: Random,
    plan: Rc<ClientPlan>,
    control: Arc<ControlState>,
    answers: Rc<RefCell<Responses>>,
}

impl Client {
    async fn run(mut self, span: Span) {
        let per_second = self.plan.per_second();
        let span = span.paced_in_turn(per_second, self.number, self.plan.clients);
        let request = async |since: Instant| {
            if self.send().await {
                self.answers.borrow_mut().add(Success { at: self.began.elapsed(), took: since.elapsed() });
                self.control.done.fetch_add(1, Ordering::Relaxed);
            } else if per_second.is_none() {
                sleep(REJECTION_BACKOFF).await;
            }
            Ok::<(), Infallible>(())
        };
        let Ok(_) = span.repeat(sleep, request).await;
    }

    /// Sends a request and returns whether it succeeded.
    async fn send(&mut self) -> bool {
        let router = match self.control.router.load(Ordering::Relaxed) {
            ALL => self.number as usize % self.connections.len(),
            only => only,
        };
        let number = self.plan.keys.draw(&mut self.random);
        let exchange = async {
            let connection = match &mut self.connections[router] {
                Some(connection) => connection,
                closed => closed.insert(http::connect(self.plan.routers[router]).await?),
            };
            http::exchange(connection, self.request.fill(number, 0), &mut self.answer).await
        };
        let answered = timeout(RESPONSE_TIMEOUT, exchange).await;
        let mut answers = self.answers.borrow_mut();
        let reason = match answered {
            Ok(Ok(answer)) if answer.is_ok => return true,
            Ok(Ok(answer)) if is_throttle(&self.answer[answer.body_at..]) => {
                answers.throttle();
                return false;
            }
            Ok(Ok(answer)) => {
                let (head, body) = self.answer.split_at(answer.body_at);
                let status = head.split(|byte| *byte == b'\r').next().unwrap_or_default();
                let [status, body] = [status, body].map(String::from_utf8_lossy);
                answers.fail(format!("{status} {body}"));
                return false;
            }
            Ok(Err(error)) => format!("connection: {error}"),
            Err(_) => format!("no answer within {RESPONSE_TIMEOUT:?}"),
        };
        // A late response would be mistaken for the next request's.
        self.connections[router] = None;
        answers.fail(reason);
        false
    }
}

/// Whether an error body indicates throttling.
fn is_throttle(body: &[u8]) -> bool {
    let has = |word: &[u8]| body.windows(word.len()).any(|window| window == word);
    has(b"ProvisionedThroughputExceededException") || has(b"ThrottlingException")
}

#[cfg(test)]
mod tests {
    use super::super::rejecting_port::RejectingPort;
    use super::*;
    use std::net::{Ipv4Addr, TcpListener};
    use std::thread;

    const CLIENTS: u32 = 4;

    fn plan(router: SocketAddr, pace: Pace) -> ClientPlan {
        let (access, keys) = (Access::Put, Keys::uniform(vec![7]));
        ClientPlan { routers: vec![router], table: "t", access, keys, pace, clients: CLIENTS }
    }

    #[test]
    fn quota_rejections_are_not_failures() {
        let port = RejectingPort::open().unwrap();
        for pace in [Pace::ClosedLoop, Pace::PerSecond(100.0)] {
            let answers = Clients::start(plan(port.address(), pace), Instant::now()).unwrap().end();
            assert_eq!(answers.failures(), "");
            assert!(answers.throttled() >= u64::from(CLIENTS), "{answers:?}");
        }
    }

    #[test]
    fn a_lost_connection_is_a_failure() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let router = listener.local_addr().unwrap();
        thread::spawn(move || listener.incoming().for_each(drop));
        let answers = Clients::start(plan(router, Pace::ClosedLoop), Instant::now()).unwrap().end();
        assert!(answers.failures().contains("first: connection: "), "{answers:?}");
        assert_eq!(answers.throttled(), 0);
    }

    #[test]
    fn requests_name_their_table_and_item() {
        let router = SocketAddr::from(([127, 0, 0, 1], 8000));
        for (access, expected) in [
            (Access::Put, r#"{"TableName":"t","Item":{"pk":{"S":"0000000042"}}}"#),
            (Access::Get, r#"{"TableName":"t","Key":{"pk":{"S":"0000000042"}},"ConsistentRead":true}"#),
        ] {
            let mut request = ClientPlan { access, ..plan(router, Pace::ClosedLoop) }.request();
            let request = String::from_utf8(request.fill(42, 0).to_vec()).unwrap();
            assert!(request.ends_with(expected), "{request}");
        }
    }
}
