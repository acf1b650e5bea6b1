//! One operation of the workload: its encoding, its execution by the real client code, and its outcome.

use super::REPLY_TIMEOUT;
use super::transport::SimTransport;
use crate::cluster::{CLIENTS_TABLE, Shape};
use crate::items::{self, VALUE};
use crate::names::table_name;
use evenkeel_caller::{self as caller, Caller, Change, Error, GetItem, Options, Transport, WriteItem};
use evenkeel_expression::{Action, Condition, Path, SetOperand, Update};
use evenkeel_history::{Consistency, Image, Outcome, Request};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::{AttributeValue, compact};
use evenkeel_wire::hint::AttemptHint;
use evenkeel_wire::message::{Attempt, WriteOptions};
use std::time::Duration;

/// The timeout of an operation.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The same for restless applications.
const EAGER_TIMEOUT: Duration = Duration::from_secs(6);

/// A request of the workload, encoded.
pub struct Operation {
    request: Request,
    pub key: Vec<u8>,
    /// The item of a put, or the key attributes of an update.
    pub item: Vec<u8>,
    program: Vec<u8>,
    condition: Option<Vec<u8>>,
}

fn number(value: i64) -> AttributeValue {
    AttributeValue::N(u64::try_from(value).expect("workloads count upwards").into())
}

/// The value of a stored item of the workload.
pub fn image(stored: Option<&[u8]>) -> Image {
    let value = |stored| items::number_in(stored, VALUE).expect("every item has a value").cast_signed();
    stored.map_or(Image::Absent, |stored| Image::Value(value(stored)))
}

impl Operation {
    /// `mark` identifies the writer in the item.
    pub fn new(shape: &Shape, key: usize, request: Request, mark: u64) -> Operation {
        let padding =
            (shape.padding_bytes > 0).then(|| ("padding", AttributeValue::B(vec![0; shape.padding_bytes])));
        let extra = padding.into_iter().chain(shape.items.is_some().then(|| items::mark(mark)));
        let mut item =
            shape.items.as_ref().map_or_else(|| vec![("pk", number(11))], |items| items.key_attributes(key));
        let mut update = Update::default();
        match request {
            Request::Put { value } | Request::PutIf { value, .. } => {
                item.extend(extra.chain([(VALUE, number(value))]));
                item.extend(items::group(value).filter(|_| shape.items.is_some()));
            }
            Request::Increment { by } => {
                update.actions.push(Action::Add(Path::attribute(VALUE), number(by)));
                for (name, value) in extra {
                    let value = update.operand(SetOperand::Value(value));
                    update.actions.push(Action::Set(Path::attribute(name), value));
                }
            }
            Request::Get { .. } | Request::Delete => {}
        }
        let condition = match request {
            Request::PutIf { expected: Image::Absent, .. } => Some(Condition::absent(VALUE).encode()),
            Request::PutIf { expected: Image::Value(value), .. } => {
                Some(Condition::equals(VALUE, number(value)).encode())
            }
            _ => None,
        };
        let item = compact::encode(&item.into_iter().collect());
        Operation { request, key: shape.encoded(key), item, program: update.encode(), condition }
    }

    /// Runs it to its end.
    pub async fn run(&self, client: &SimTransport, is_restless: bool) -> Outcome {
        client.unresolved.take();
        let may_write = || self.request.writes() && !client.unresolved.borrow().is_empty();
        let result = if is_restless {
            self.invoke_eagerly(client).await
        } else {
            self.invoke(client, Attempt::Unnamed, client.now() + TIMEOUT.max(client.faults.patience)).await
        };
        match result.inspect_err(|error| client.check_error(error)) {
            Ok(returned) => Outcome::Ok { returned },
            Err(Error::ConditionFailed { old, .. }) => {
                // Only the failed condition of a retry is logged, so another attempt in flight may still pass.
                if may_write() {
                    client.sleep(REPLY_TIMEOUT).await;
                }
                if may_write() {
                    Outcome::Unknown
                } else {
                    Outcome::ConditionFailed { found: Some(image(old.as_deref())) }
                }
            }
            Err(Error::OutcomeUnknown { .. }) if self.request.writes() => Outcome::Unknown,
            // SDKs do not retry this, so it holds for all attempts.
            Err(Error::Conflict { .. }) => Outcome::Failed,
            Err(_) if is_restless && may_write() => Outcome::Unknown,
            Err(_) => Outcome::Failed,
        }
    }

    /// Acts like an SDK with a very short timeout: cancels the call and invokes it again with the same token.
    async fn invoke_eagerly(&self, client: &SimTransport) -> Result<Option<Image>, Error> {
        let (guard, deadline) = (client.state().tokens.begin(), client.now() + EAGER_TIMEOUT);
        let (mut attempt, mut timeout) = (Attempt::First(guard.token()), Duration::from_millis(1));
        loop {
            if let Ok(result) =
                client.timeout_at(client.now() + timeout, self.invoke(client, attempt, deadline)).await
            {
                return result;
            }
            (attempt, timeout) = (attempt.again(), timeout + timeout / 8);
        }
    }

    /// One call of the client. It must send exactly one look-up, besides those that follow an unhelpful one.
    async fn invoke(
        &self,
        client: &SimTransport,
        attempt: Attempt,
        deadline: Duration,
    ) -> Result<Option<Image>, Error> {
        let counters = &client.state().counters;
        let before = counters.snapshot();
        let (table, route) = client.open_table(&table_name(CLIENTS_TABLE), &self.key, deadline).await?;
        client.first_lookups.set(u64::from(route.is_some()));
        client.lookup_failed.set(false);
        let options = Options { prefetched: route.as_ref(), ..Options::until(deadline) };
        let result = match self.request {
            Request::Get { .. } => Caller(client)
                .get(self.as_get(&table), options)
                .await
                .map(|item| Some(image(item.as_deref()))),
            request => Caller(client).write(self.as_write(&table, attempt), options).await.map(|written| {
                match request {
                    Request::Put { .. } => Some(image(written.old.as_deref())),
                    Request::Increment { .. } => Some(image(written.new.as_deref())),
                    _ => None,
                }
            }),
        };
        let after = counters.snapshot();
        let (lookups, requests) = (client.first_lookups.get(), after.requests - before.requests);
        if lookups != requests {
            client.env.watch.report(format!("an operation has sent {lookups} look-ups, not {requests}"));
        }
        let events = [
            (after.lookup_misses > before.lookup_misses, "look-up missed"),
            (after.routes_mended > before.routes_mended, "route repaired by a node"),
            (after.hedges_won > before.hedges_won, "hedged read won"),
        ];
        events.iter().filter(|(happened, _)| *happened).for_each(|(_, event)| client.env.seen.note(event));
        result
    }

    /// The request, if it is a read.
    fn as_get<'a>(&'a self, table: &'a TableRow) -> GetItem<'a> {
        let consistency = match self.request {
            Request::Get { consistency: Consistency::Strong } => caller::Consistency::Strong,
            _ => caller::Consistency::Eventual,
        };
        GetItem { table, key: &self.key, consistency, selection: &[] }
    }

    /// The request, if it is a write.
    pub fn as_write<'a>(&'a self, table: &'a TableRow, attempt: Attempt) -> WriteItem<'a> {
        let change = match self.request {
            Request::Delete => Change::Delete,
            Request::Increment { .. } => Change::Update { program: &self.program, key_item: &self.item },
            _ => Change::Put(&self.item),
        };
        let options = WriteOptions {
            return_old: matches!(self.request, Request::Put { .. }).into(),
            return_new: matches!(self.request, Request::Increment { .. }).into(),
            return_old_on_failure: true,
            attempt,
            condition: self.condition.as_deref(),
        };
        // Only its retry's marker stops the first attempt of an SDK's call.
        let hint = matches!(attempt, Attempt::First(_)).then_some(AttemptHint::First);
        WriteItem { table, key: &self.key, change, options, hint }
    }
}
