//! Clients that run random operations on a few keys and record the history.
//!
//! Keys rotate every second, so that each key's history stays short enough for an exhaustive search on any target. Runs
//! never share keys, because a history must start from an absent item.

use super::transport::{Transport, unheard};
use crate::random::Random;
use evenkeel_history::{Consistency, History, Image, Outcome, Request, final_state::FINAL_CLIENT};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// How long the same keys are used.
const KEYS_LAST: Duration = Duration::from_secs(1);
/// Maximum history length; a few hundred MB of memory.
const OPERATIONS_MAX: usize = 1_000_000;
/// Backoff after a failed operation.
const FAILED_PAUSE: Duration = Duration::from_millis(100);
/// Distance between the numbers of successive puts; all increments together add less.
const PUT_STEP: i64 = 10_000_000;
/// Maximum number of invalid responses kept for the report.
const WRONG_MAX: usize = 10;

/// The workload's parameters.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Clients, each with one operation at a time.
    pub clients: u32,
    /// Keys that they share.
    pub keys: u32,
    /// Duration.
    pub lasts: Duration,
}

/// The clients' observations.
#[derive(Debug)]
pub struct Observations {
    /// Every operation, and how it ended.
    pub history: History,
    /// Invalid responses, which no failure explains.
    pub wrong: BTreeSet<String>,
    /// How long it took.
    pub took: Duration,
}

struct Run<W> {
    way: W,
    plan: Plan,
    stop: Arc<AtomicBool>,
    /// This run's key prefix.
    name: String,
    began: Instant,
    history: RefCell<History>,
    wrong: RefCell<BTreeSet<String>>,
    put_last: Cell<i64>,
}

/// Runs the clients until the time is up, `stop` is set or the history is full. Then reads every key to detect lost
/// writes, and deletes the items. Must run in a [`LocalSet`](tokio::task::LocalSet).
pub async fn run<W: Transport>(way: W, plan: Plan, stop: Arc<AtomicBool>) -> Observations {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let run = Rc::new(Run {
        way,
        plan,
        stop,
        name: format!("{:x}", since_1970.as_micros()),
        began: Instant::now(),
        history: RefCell::default(),
        wrong: RefCell::default(),
        put_last: Cell::new(0),
    });
    let mut clients = JoinSet::new();
    for client in 0..u64::from(plan.clients) {
        clients.spawn_local(Rc::clone(&run).client(client));
    }
    while let Some(ended) = clients.join_next().await {
        ended.expect("a client writes down what goes wrong and does not panic");
    }
    let took = run.began.elapsed();
    run.end().await;
    Observations { history: run.history.take(), wrong: run.wrong.take(), took }
}

impl<W: Transport> Run<W> {
    async fn client(self: Rc<Self>, number: u64) {
        let mut random = Random(number);
        // The last observed value, so that conditions sometimes succeed.
        let mut seen: Option<(String, Image)> = None;
        loop {
            let key = self.key(random.below(u64::from(self.plan.keys)));
            let known = seen.as_ref().filter(|(of, _)| *of == key).map_or(Image::Absent, |(_, image)| *image);
            let request = self.draw(&mut random, known);
            let outcome = self.ask(number, &key, request).await;
            match (request, outcome) {
                (Request::Put { value } | Request::PutIf { value, .. }, Outcome::Ok { .. }) => {
                    seen = Some((key, Image::Value(value)));
                }
                (_, Outcome::Ok { returned: Some(image) }) => seen = Some((key, image)),
                (_, Outcome::Failed | Outcome::Unknown) => sleep(FAILED_PAUSE).await,
                _ => {}
            }
            if self.is_over() {
                return;
            }
        }
    }

    fn is_over(&self) -> bool {
        self.began.elapsed() >= self.plan.lasts
            || self.stop.load(Ordering::Relaxed)
            || self.history.borrow().operations().len() >= OPERATIONS_MAX
    }

    fn key(&self, number: u64) -> String {
        let era = self.began.elapsed().as_secs() / KEYS_LAST.as_secs();
        format!("{}-{era}-{number}", self.name)
    }

    /// A number not written before.
    fn fresh(&self) -> i64 {
        self.put_last.set(self.put_last.get() + PUT_STEP);
        self.put_last.get()
    }

    fn draw(&self, random: &mut Random, known: Image) -> Request {
        match random.below(16) {
            0..5 => Request::Get { consistency: Consistency::Strong },
            5 => Request::Get { consistency: Consistency::Eventual },
            6 => Request::Delete,
            7..10 => Request::Increment { by: 1 },
            10..13 => Request::PutIf { expected: known, value: self.fresh() },
            _ => Request::Put { value: self.fresh() },
        }
    }

    /// Executes and records an operation.
    async fn ask(&self, client: u64, key: &str, request: Request) -> Outcome {
        let now = || u64::try_from(self.began.elapsed().as_micros()).expect("a run is shorter than an age");
        let id = self.history.borrow_mut().invoke(now(), client, key, request);
        let asked = self.way.ask(key, request).await;
        let outcome = asked.unwrap_or_else(|reason| {
            self.note_wrong(format!("{request}: {reason}"));
            // An invalid response leaves the outcome unknown.
            unheard(request)
        });
        let recorded = self.history.borrow_mut().respond(now(), id, outcome);
        recorded.expect("it began just now, and each way answers as such an operation can end");
        outcome
    }

    fn note_wrong(&self, reason: String) {
        let mut wrong = self.wrong.borrow_mut();
        if wrong.len() < WRONG_MAX {
            wrong.insert(reason);
        }
    }

    /// Reads and deletes every key. Stops at the first failure, since an unreachable target would time out on each.
    async fn end(&self) {
        let keys = self.history.borrow().keys();
        for key in &keys {
            let read = self.ask(FINAL_CLIENT, key, Request::Get { consistency: Consistency::Strong }).await;
            // The deletion is not part of the history, and a failure leaves an item of a few bytes.
            if read == Outcome::Failed || self.way.ask(key, Request::Delete).await.is_err() {
                break;
            }
        }
        self.way.close().await;
    }
}
