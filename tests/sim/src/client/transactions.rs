//! Clients that run transactions with the real coordinator, read snapshots, and write items that expire.
//!
//! Coordinators pause and crash between steps, and some of their requests are replayed later.

use super::transport::SimTransport;
use crate::cluster::CLIENTS_TABLE;
use crate::focus::{EventRates, Focus};
use crate::items::{self, Items, MARK, UNTIL, VALUE, writer_of};
use crate::names::table_name;
use crate::transactions::{ClientMode, TransactionPlan, draw};
use evenkeel_caller::{
    Caller, Cause, Change, Error, Options, Step, Transact, TransactCall, TransactGetOutcome, TransactKind,
    TransactName, TransactOutcome, TransactionHost, Transport, Verdict, WriteItem, delete_ledger_row,
    open_spare_row, transact,
};
use evenkeel_expression::{Action, Condition, Path, Update};
use evenkeel_host::Runtime;
use evenkeel_host::memory::Random;
use evenkeel_model::catalogue::features::LEDGER;
use evenkeel_model::catalogue::{TableRow, TableStatus};
use evenkeel_model::{AttributeValue, Attributes, compact};
use evenkeel_wire::message::WriteOptions;
use std::cell::Cell;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// The timeout of an operation, without pauses of its coordinator.
const TIMEOUT: Duration = Duration::from_secs(4);
/// Longest short pause of a coordinator.
const SHORT_PAUSE_NS_MAX: u64 = 1_000_000_000;
/// After this time partitions abort a transaction. A long pause exceeds it by up to [`LATE_NS_MAX`].
const ABANDONED_NS: u64 = 5_000_000_000;
const LATE_NS_MAX: u64 = 2_500_000_000;
/// How many items expire, and their longest lifetime.
const SESSIONS: u64 = 3;
const SESSION_S_MAX: u64 = 4;
/// Marks of items that expire are greater than all others.
const SESSION_MARK: u64 = 1 << 63;

/// What happens to a coordinator. Steps are numbered from 0.
#[derive(Clone, Copy)]
pub enum Fault {
    None,
    Crash {
        step: u64,
    },
    Pause {
        step: u64,
        pause: Duration,
    },
    /// It pauses until the transaction may have been aborted, and may then lose all attempts at the decision.
    LateDecision {
        pause: Duration,
        outage: bool,
    },
    /// It crashes after only the first partition has committed.
    PartialCommit,
}

impl Fault {
    fn draw(txn: &TransactionPlan, focus: Focus, is_retry: bool, random: &mut Random) -> Fault {
        // Each partition prepares and finishes; the ledger row is created, decided and deleted.
        let step = random.below(2 * txn.adds.len() as u64 + 3);
        let kind = match focus {
            // A retry overtakes its first attempt, and meets the locks of a transaction that is not retried.
            Focus::Retries => {
                let pause = Duration::from_nanos(SHORT_PAUSE_NS_MAX / 2 + random.below(SHORT_PAUSE_NS_MAX));
                if !txn.is_retried() {
                    return Fault::LateDecision { pause, outage: false };
                }
                return if is_retry { Fault::None } else { Fault::Pause { step: 0, pause } };
            }
            Focus::LateDecisions => 1,
            _ => random.below(4),
        };
        match kind {
            0 => Fault::Pause { step, pause: Duration::from_nanos(random.below(SHORT_PAUSE_NS_MAX)) },
            1 => Fault::LateDecision {
                pause: Duration::from_nanos(ABANDONED_NS + random.below(LATE_NS_MAX)),
                outage: !random.once_in(4),
            },
            _ => Fault::Crash { step },
        }
    }
}

/// The host of one transaction.
struct Host {
    client: Rc<SimTransport>,
    fault: Cell<Fault>,
    steps: Cell<u64>,
    has_crashed: Cell<bool>,
}

impl Host {
    fn new(client: &Rc<SimTransport>, fault: Fault) -> Host {
        Host { client: Rc::clone(client), fault: fault.into(), steps: 0.into(), has_crashed: false.into() }
    }

    /// Pauses. If the workload has ended meanwhile, the coordinator does not resume.
    async fn pause(&self, pause: Duration) {
        self.fault.set(Fault::None);
        self.client.env.seen.note("coordinator stood still");
        self.client.sleep(pause).await;
        self.has_crashed.set(self.client.env.watch.transactions().mode() != ClientMode::Busy);
    }
}

impl TransactionHost for Host {
    type Transport = SimTransport;

    fn caller(&self) -> Caller<'_, SimTransport> {
        Caller(&self.client)
    }

    async fn ledger(&self, options: Options<'_, SimTransport>) -> Result<Arc<TableRow>, Error> {
        match self.client.open_table(LEDGER, b"", options.deadline).await {
            Ok((table, _)) if table.status == TableStatus::Active => Ok(table),
            // The operator creates it.
            _ => Err(Error::unavailable("the ledger is not available")),
        }
    }

    fn spawn_cleanup(&self, transaction: u128) {
        let (host, options) = (Host::new(&self.client, Fault::None), options(&self.client));
        self.client.env.runtime.spawn(async move { delete_ledger_row(&host, transaction, options).await });
    }

    fn spawn_spare_row(&self, zone: Option<String>) {
        let (host, options) = (Host::new(&self.client, Fault::None), options(&self.client));
        self.client.env.runtime.spawn(async move { open_spare_row(&host, zone, options).await });
    }

    async fn before_step(&self, next: Step) {
        let number = self.steps.replace(self.steps.get() + 1);
        match (self.fault.get(), next) {
            (Fault::Crash { step }, _) if step == number => self.has_crashed.set(true),
            (Fault::Pause { step, pause }, _) if step == number => self.pause(pause).await,
            (Fault::LateDecision { pause, outage }, Step::Decide) => {
                self.pause(pause).await;
                if outage && !self.has_crashed.get() {
                    self.client.outage.set(self.client.state().retry.attempts_max);
                }
            }
            (Fault::PartialCommit, Step::Finish(1.., true)) => {
                self.client.sleep(Duration::from_nanos(SHORT_PAUSE_NS_MAX)).await;
                self.has_crashed.set(true);
            }
            _ => {}
        }
        if self.has_crashed.get() {
            pending::<()>().await;
        }
    }
}

pub fn options(client: &SimTransport) -> Options<'static, SimTransport> {
    Options::until(client.now() + TIMEOUT)
}

/// Runs one operation after the other, until the end of the run.
pub async fn run(client: Rc<SimTransport>, items: Rc<Items>) {
    let mut random = Random(client.random());
    let (transactions, shape) = (client.env.watch.transactions(), &client.env.shape);
    let EventRates { pause_ns_max, sessions, reads, .. } = transactions.rates();
    loop {
        client.sleep(Duration::from_nanos(random.below(pause_ns_max))).await;
        let opened = client.open_table(&table_name(CLIENTS_TABLE), b"", client.now() + TIMEOUT).await;
        let Ok((table, _)) = opened else { continue };
        match (transactions.mode(), random.below(8)) {
            (ClientMode::Busy, drawn) if drawn < sessions => {
                renew_session(&client, &table, &mut random).await
            }
            (ClientMode::Busy, drawn) if drawn < sessions + reads => {
                read_snapshot(&client, &table, &items, &mut random).await
            }
            _ => {
                if let Some(txn) =
                    transactions.take(shape.partitions, items.count() / shape.partitions, &mut random)
                {
                    coordinate(&client, &txn, &actions(&table, &items, &txn), &mut random).await;
                }
            }
        }
    }
}

fn actions(table: &Arc<TableRow>, items: &Items, txn: &TransactionPlan) -> Vec<Transact> {
    let action = |key, kind, condition| Transact {
        table: Arc::clone(table),
        key: items.encoded(key),
        kind,
        condition,
        return_old_on_failure: false,
    };
    let mut increment = Update::set(MARK, items::mark(txn.number).1);
    increment.actions.push(Action::Add(Path::attribute(VALUE), AttributeValue::N(1.into())));
    let update = |&key: &usize| {
        let key_item = compact::encode(&Attributes::from_iter(items.key_attributes(key)));
        action(key, TransactKind::Update { program: increment.encode(), key_item }, None)
    };
    let check = |(key, mark)| {
        action(key, TransactKind::Check, Some(Condition::equals(MARK, items::mark(mark).1).encode()))
    };
    txn.adds.iter().map(update).chain(txn.condition.map(check)).collect()
}

/// Runs a transaction whose coordinator suffers a fault.
pub async fn run_with_fault(
    client: &Rc<SimTransport>,
    actions: &[Transact],
    call: Option<(TransactName, TransactCall)>,
    fault: Fault,
) -> Result<TransactOutcome, Error> {
    let (host, mut options) = (Host::new(client, fault), options(client));
    if let Fault::Pause { pause, .. } | Fault::LateDecision { pause, .. } = fault {
        options.deadline += pause;
    }
    let (name, call) = call.unzip();
    let mut running = pin!(transact(&host, actions, name, call.unwrap_or_default(), options));
    let result = poll_fn(|context| match running.as_mut().poll(context) {
        Poll::Pending if host.has_crashed.get() => {
            client.env.seen.note("coordinator stopped");
            Poll::Ready(Err(Error::OutcomeUnknown {
                cause: Cause::OutcomeUnknown,
                message: "the coordinator has crashed".to_owned(),
            }))
        }
        polled => polled,
    });
    result.await
}

async fn coordinate(
    client: &Rc<SimTransport>,
    txn: &TransactionPlan,
    actions: &[Transact],
    random: &mut Random,
) {
    let transactions = client.env.watch.transactions();
    let is_retry = transactions.is_retry(txn.number);
    let fault = if txn.is_abandoned {
        Fault::PartialCommit
    } else if random.once_in(transactions.rates().halts_once_in) {
        Fault::draw(txn, transactions.focus(), is_retry, random)
    } else {
        Fault::None
    };
    let call = txn.is_retried().then(|| {
        // Real tokens are random. Here two small numbers would equal the session and sequence of a client's write.
        (TransactName::new(txn.number.into(), actions), TransactCall::attempt(!txn.number, is_retry))
    });
    let result = run_with_fault(client, actions, call, fault).await;
    if is_retry && matches!(result, Ok(TransactOutcome::Cancelled(_))) {
        client.env.seen.note("retried transaction cancelled");
        transactions.record_final_rejection(txn.number);
    }
    let verdict = match result.inspect_err(|error| client.check_error(error)) {
        Ok(TransactOutcome::Done { .. } | TransactOutcome::Before) => Verdict::Committed,
        Ok(TransactOutcome::InProgress) | Err(Error::OutcomeUnknown { .. }) => Verdict::Unknown,
        Ok(TransactOutcome::Cancelled(_)) | Err(_) => Verdict::Refused,
        Ok(TransactOutcome::OtherRequest) => {
            return client.env.watch.report(format!("transaction {} is taken for another one", txn.number));
        }
    };
    tracing::debug!(transaction = txn.number, ?verdict, "transaction ended");
    transactions.record(txn.number, verdict);
    if txn.is_abandoned {
        transactions.leave();
    }
}

/// Writes an item that expires soon.
async fn renew_session(client: &SimTransport, table: &TableRow, random: &mut Random) {
    let (id, value) = (format!("session-{}", random.below(SESSIONS)), random.below(1 << 20));
    let until = client.wall_ns() / 1_000_000_000 + random.below(SESSION_S_MAX);
    let numbers = [(VALUE, value), (UNTIL, until)];
    let numbers = numbers.map(|(name, number)| (name, AttributeValue::N(number.into())));
    let own = items::identity(&id).into_iter().chain([items::mark(random.bits() | SESSION_MARK)]);
    let item = compact::encode(&own.chain(numbers).chain(items::group(value.cast_signed())).collect());
    let write = WriteItem {
        table,
        key: &items::encode_id(&id),
        change: Change::Put(&item),
        options: WriteOptions::default(),
        hint: None,
    };
    if let Err(error) = Caller(client).write(write, options(client)).await {
        client.check_error(&error);
    }
}

/// Reads some items as of one moment, often those of the latest transaction.
async fn read_snapshot(client: &SimTransport, table: &Arc<TableRow>, items: &Items, random: &mut Random) {
    let transactions = client.env.watch.transactions();
    let keys =
        transactions.last().filter(|_| random.once_in(2)).unwrap_or_else(|| draw(items.count(), random));
    let encoded: Vec<_> = keys.iter().map(|key| (Arc::clone(table), items.encoded(*key))).collect();
    match Caller(client).get_together(&encoded, options(client)).await {
        Ok(TransactGetOutcome::Items(found)) => {
            client.env.seen.note("items read together");
            transactions.record_read(
                keys.into_iter()
                    .zip(found)
                    .filter_map(|(key, item)| Some((key, writer_of(&item?)?)))
                    .collect(),
            );
        }
        Ok(TransactGetOutcome::Conflict(_)) => {}
        Err(error) => client.check_error(&error),
    }
}
