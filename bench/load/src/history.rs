//! The workload of linearizability checks, for `bench verify`, game days and chaos tests.
//!
//! Each key is an item that holds a number, and every put writes a new one. Callers choose the keys and the pace, and
//! which errors are legitimate.

use evenkeel_history::{Consistency, History, Image, Outcome, Request};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

/// The attribute that holds the number.
pub const NUMBER: &str = "n";
/// Distance between the numbers of successive puts; all increments together add less.
const PUT_STEP: i64 = 10_000_000;
/// Maximum number of invalid responses kept.
const WRONG_MAX: usize = 1_000;

/// A shared clock, relative to the start of a run.
#[derive(Clone, Copy, Debug)]
pub struct Clock(Instant);

impl Clock {
    pub fn start() -> Clock {
        Clock(Instant::now())
    }

    /// Time since the start.
    pub fn now(&self) -> Duration {
        self.0.elapsed()
    }
}

/// Why an operation did not succeed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Failure {
    /// Retries were exhausted, which is legitimate during a fault.
    Seen {
        /// What the application knows.
        outcome: Outcome,
        error: String,
    },
    /// A response that no fault explains.
    Wrong(String),
}

/// The outcome of an operation without a valid response.
pub fn unanswered(request: Request) -> Outcome {
    if request.writes() { Outcome::Unknown } else { Outcome::Failed }
}

/// How many of 16 requests are of each kind. One is a delete, and the rest are puts.
#[derive(Clone, Copy, Debug)]
pub struct Mix {
    /// Of the six reads, those that are strongly consistent.
    pub strong_reads: u64,
    pub increments: u64,
    pub conditional_puts: u64,
}

/// Chooses a client's requests. Remembers the last value it saw, so that conditions sometimes hold.
#[derive(Debug, Default)]
pub struct Chooser(Option<(String, Image)>);

impl Chooser {
    /// The request for a random number below 16.
    pub fn request(&self, recorder: &Recorder, mix: Mix, key: &str, roll: u64) -> Request {
        let expected = self.0.as_ref().filter(|(of, _)| of == key).map_or(Image::Absent, |(_, image)| *image);
        match roll {
            _ if roll < mix.strong_reads => Request::Get { consistency: Consistency::Strong },
            0..6 => Request::Get { consistency: Consistency::Eventual },
            6 => Request::Delete,
            _ if roll < 7 + mix.increments => Request::Increment { by: 1 },
            _ if roll < 7 + mix.increments + mix.conditional_puts => {
                Request::PutIf { expected, value: recorder.fresh() }
            }
            _ => Request::Put { value: recorder.fresh() },
        }
    }

    /// Notes what an operation has shown of its key.
    pub fn observe(&mut self, key: &str, request: Request, outcome: Outcome) {
        let image = match (request, outcome) {
            (Request::Put { value } | Request::PutIf { value, .. }, Outcome::Ok { .. }) => {
                Image::Value(value)
            }
            (_, Outcome::Ok { returned: Some(image) }) => image,
            _ => return,
        };
        self.0 = Some((key.to_owned(), image));
    }
}

/// Records the operations of all clients.
#[derive(Debug)]
pub struct Recorder {
    pub history: RefCell<History>,
    /// Invalid responses, which no fault explains.
    pub wrong: RefCell<BTreeSet<String>>,
    pub clock: Clock,
    put_last: Cell<i64>,
}

impl Recorder {
    pub fn new(clock: Clock) -> Recorder {
        Recorder { history: RefCell::default(), wrong: RefCell::default(), clock, put_last: Cell::new(0) }
    }

    /// A number not written before.
    pub fn fresh(&self) -> i64 {
        self.put_last.set(self.put_last.get() + PUT_STEP);
        self.put_last.get()
    }

    /// Records an operation, which must not start before `response` is polled. Returns its id, period and outcome, and
    /// the error that the application saw.
    pub async fn record(
        &self,
        client: u64,
        key: &str,
        request: Request,
        response: impl Future<Output = Result<Outcome, Failure>>,
    ) -> (u64, Range<Duration>, Outcome, Option<String>) {
        let micros = |at: Duration| u64::try_from(at.as_micros()).expect("runs are short");
        let began = self.clock.now();
        let id = self.history.borrow_mut().invoke(micros(began), client, key, request);
        let (outcome, error) = match response.await {
            Ok(outcome) => (outcome, None),
            Err(Failure::Seen { outcome, error }) => (outcome, Some(error)),
            Err(Failure::Wrong(reason)) => {
                self.note_wrong(format!("key {key:?}, {request}: {reason}"));
                (unanswered(request), None)
            }
        };
        let ended = self.clock.now();
        if let Err(fault) = self.history.borrow_mut().respond(micros(ended), id, outcome) {
            self.note_wrong(format!("key {key:?}: {fault}"));
        }
        (id, began..ended, outcome, error)
    }

    fn note_wrong(&self, reason: String) {
        let mut wrong = self.wrong.borrow_mut();
        if wrong.len() < WRONG_MAX {
            wrong.insert(reason);
        }
    }
}

/// The DynamoDB operation and body of a request. `key` holds the key attributes, of which `key_name` is one.
pub fn dynamodb_request(table: &str, key_name: &str, key: Value, request: Request) -> (&'static str, Value) {
    let number = |value: i64| json!({ "N": value.to_string() });
    let mut body = json!({ "TableName": table });
    if let Request::Put { value } | Request::PutIf { value, .. } = request {
        body["Item"] = key;
        body["Item"][NUMBER] = number(value);
    } else {
        body["Key"] = key;
    }
    let operation = match request {
        Request::Get { consistency } => {
            body["ConsistentRead"] = (consistency == Consistency::Strong).into();
            "GetItem"
        }
        Request::Put { .. } => "PutItem",
        Request::Delete => "DeleteItem",
        Request::PutIf { expected: Image::Absent, .. } => {
            body["ConditionExpression"] = format!("attribute_not_exists({key_name})").into();
            "PutItem"
        }
        Request::PutIf { expected: Image::Value(expected), .. } => {
            body["ConditionExpression"] = format!("{NUMBER} = :expected").into();
            body["ExpressionAttributeValues"] = json!({ ":expected": number(expected) });
            "PutItem"
        }
        Request::Increment { by } => {
            body["UpdateExpression"] = format!("ADD {NUMBER} :by").into();
            body["ExpressionAttributeValues"] = json!({ ":by": number(by) });
            body["ReturnValues"] = "UPDATED_NEW".into();
            "UpdateItem"
        }
    };
    (operation, body)
}

/// The outcome of a successful DynamoDB response; an error if its item was not written by this workload.
pub fn dynamodb_outcome(request: Request, body: &Value) -> Result<Outcome, String> {
    let value = |item: &Value| {
        let number = item[NUMBER]["N"].as_str().and_then(|number| number.parse().ok());
        number.map(Image::Value).ok_or_else(|| format!("such an item was never written: {item}"))
    };
    let returned = match request {
        Request::Get { .. } if body["Item"].is_null() => Some(Image::Absent),
        Request::Get { .. } => Some(value(&body["Item"])?),
        Request::Increment { .. } => Some(value(&body["Attributes"])?),
        Request::Put { .. } | Request::Delete | Request::PutIf { .. } => None,
    };
    Ok(Outcome::Ok { returned })
}
