//! The client workload during faults, and its recorded history.
//!
//! Each client runs one operation at a time on one partition, so an unavailable partition blocks only its own clients.
//! Keys rotate every few seconds, to keep each history short enough for an exhaustive search. Native clients put,
//! delete and read (eventually and strongly consistent); HTTP clients also run conditional puts and increments. An
//! operation includes its client library's retries and is not retried otherwise.
//!
//! An item is a number (see `evenkeel_history::event`) plus padding. Every put writes a new number.

use crate::http_transport::HttpTransport;
use crate::{Clock, Random};
use evenkeel_client_core::{Client, ClientConfig, Consistency as Reads, Error, PartitionDescription};
use evenkeel_history::{Consistency, Image, Outcome, Request};
use evenkeel_load::history::{Chooser, Failure, Mix, NUMBER, Recorder};
use evenkeel_model::catalogue::{PartitionRow, TableRow};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::compact;
use evenkeel_model::key::encode_key;
use evenkeel_model::{AttributeValue, Attributes, KeyValue, Number, TableId};
use evenkeel_tasks::Task;
use evenkeel_tasks::spawn_local;
use std::cell::{Cell, RefCell};
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The attribute that is its key.
pub const KEY: &str = "k";
/// The padding attribute.
pub const PADDING: &str = "f";
const PADDING_BYTES_MAX: u64 = 2048;
/// Clients of each partition.
pub const CLIENTS: usize = 4;
/// How long the same keys are used.
const KEY_LIFETIME: Duration = Duration::from_secs(10);

/// The clients' load settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LoadProfile {
    /// Active keys per partition. More operations per key lengthen the checker's search.
    pub keys: usize,
    /// Maximum think time in milliseconds.
    pub think_time_ms_max: u64,
}

impl Default for LoadProfile {
    /// About 30 operations per second per client.
    fn default() -> LoadProfile {
        LoadProfile { keys: 4, think_time_ms_max: 60 }
    }
}

/// The component that sends requests to nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ClientKind {
    /// The client itself.
    Client,
    /// A router, for a client over HTTP.
    Router,
}

/// A client-observed operation, including automatic retries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObservedOperation {
    /// Its id in the history.
    pub id: u64,
    /// The partition, counted from 0.
    pub partition: usize,
    /// The component that contacted the nodes.
    pub asker: ClientKind,
    pub began: Duration,
    /// When it returned.
    pub ended: Duration,
    pub error: Option<String>,
}

impl ObservedOperation {
    pub fn took(&self) -> Duration {
        self.ended.saturating_sub(self.began)
    }
}

/// A write that succeeded, and how long it took.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Success {
    /// When, since the run began.
    pub at: Duration,
    /// The partition, counted from 0.
    pub partition: usize,
    /// Latency.
    pub took: Duration,
}

/// The table's partitions, by lower bound.
pub struct Ranges(Vec<Vec<u8>>);

impl Ranges {
    /// The partitions of this table.
    pub fn of(partitions: &[PartitionDescription], table: &str) -> Ranges {
        let mut lowers: Vec<Vec<u8>> =
            partitions.iter().filter(|one| one.table == table).map(|one| one.lower.clone()).collect();
        lowers.sort_indirect();
        Ranges(lowers)
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// The one that owns a key.
    pub fn of_key(&self, key: &str) -> usize {
        let encoded = encode_key(&KeyValue::S(key.to_owned()), None);
        self.0.partition_point(|lower| *lower <= encoded).saturating_sub(1)
    }

    /// Whether a row lists the partition, or a part of it after a split.
    pub fn is_listed(&self, partition: usize, row: &PartitionRow) -> bool {
        let (lower, upper) = (&self.0[partition], self.0.get(partition + 1));
        let begins_before = upper.is_none_or(|upper| row.lower < *upper);
        row.table != TableId::CATALOGUE && begins_before && row.upper.as_ref().is_none_or(|end| end > lower)
    }
}

/// What all clients share.
pub struct Record {
    recorder: Recorder,
    /// Writes that succeeded.
    pub successes: RefCell<Vec<Success>>,
    /// All client-observed operations.
    pub observed: RefCell<Vec<ObservedOperation>>,
    /// Where keys belong.
    pub ranges: Ranges,
    pub load_profile: Cell<LoadProfile>,
    /// When the clients were stopped, if they were.
    stopped: Cell<Option<Duration>>,
}

impl Deref for Record {
    type Target = Recorder;

    fn deref(&self) -> &Recorder {
        &self.recorder
    }
}

impl Record {
    pub fn new(ranges: Ranges, load_profile: LoadProfile, clock: Clock) -> Rc<Record> {
        Rc::new(Record {
            recorder: Recorder::new(clock),
            successes: RefCell::default(),
            observed: RefCell::default(),
            ranges,
            load_profile: Cell::new(load_profile),
            stopped: Cell::new(None),
        })
    }

    /// Stops clients from starting new operations.
    pub fn stop(&self) {
        self.stopped.set(Some(self.lasted()));
    }

    /// How long the clients have run.
    pub fn lasted(&self) -> Duration {
        self.stopped.get().unwrap_or_else(|| self.clock.now())
    }

    /// Executes and records an operation.
    pub async fn run<W: Transport>(
        &self,
        client: u64,
        key: &str,
        request: Request,
        transport: &mut W,
    ) -> Outcome {
        let (id, period, outcome, error) =
            self.record(client, key, request, transport.ask(key, request)).await;
        let (began, ended, partition) = (period.start, period.end, self.ranges.of_key(key));
        let has_succeeded = matches!(outcome, Outcome::Ok { .. } | Outcome::ConditionFailed { .. });
        if request.writes() && has_succeeded {
            let took = ended.saturating_sub(began);
            self.successes.borrow_mut().push(Success { at: ended, partition, took });
        }
        let observed = ObservedOperation { id, partition, asker: W::KIND, began, ended, error };
        self.observed.borrow_mut().push(observed);
        outcome
    }

    /// The keys of a partition that are in use.
    fn keys(&self, partition: usize) -> Vec<String> {
        let era = self.clock.now().as_secs() / KEY_LIFETIME.as_secs();
        let names = (0..).map(|number| format!("{era}-{number}"));
        names
            .filter(|name| self.ranges.of_key(name) == partition)
            .take(self.load_profile.get().keys)
            .collect()
    }
}

/// A transport to the cluster.
pub trait Transport {
    /// The component that contacts the nodes.
    const KIND: ClientKind;
    /// The requests of its clients.
    const MIX: Mix;

    /// Does an operation, with the retries that applications get.
    fn ask(&mut self, key: &str, request: Request) -> impl Future<Output = Result<Outcome, Failure>>;
}

/// Runs one partition's client until stopped.
async fn run_client<W: Transport>(
    record: Rc<Record>,
    number: u64,
    partition: usize,
    mut random: Random,
    mut transport: W,
) {
    let mut chooser = Chooser::default();
    while record.stopped.get().is_none() {
        let keys = record.keys(partition);
        let key = &keys[random.below(keys.len() as u64) as usize];
        let request = chooser.request(&record, W::MIX, key, random.below(16));
        chooser.observe(key, request, record.run(number, key, request, &mut transport).await);
        sleep(Duration::from_millis(random.below(record.load_profile.get().think_time_ms_max))).await;
    }
}

/// Starts two native and two HTTP clients per partition.
pub fn start_clients(
    record: &Rc<Record>,
    natives: &[Native],
    over_http: impl Fn(Random) -> HttpTransport,
    seed: u64,
) -> Vec<Task<()>> {
    let mut random = Random(seed);
    let mut clients = Vec::new();
    for partition in 0..record.ranges.count() {
        for at in 0..CLIENTS {
            let (number, mut random) = (clients.len(), Random(random.bits()));
            let record = Rc::clone(record);
            clients.push(if at < CLIENTS / 2 {
                let transport = natives[number % natives.len()].clone();
                spawn_local(run_client(record, number as u64, partition, random, transport))
            } else {
                let transport = over_http(Random(random.bits()));
                spawn_local(run_client(record, number as u64, partition, random, transport))
            });
        }
    }
    clients
}

/// The native transport.
#[derive(Clone)]
pub struct Native {
    pub client: Client,
    pub table: Arc<TableRow>,
}

impl Native {
    /// Creates a transport for this table.
    ///
    /// # Errors
    /// If it is not found.
    pub async fn new(client: Client, table: &str) -> Result<Native, Error> {
        let table = client.table(table).await?;
        Ok(Native { client, table })
    }
}

impl Transport for Native {
    const KIND: ClientKind = ClientKind::Client;
    const MIX: Mix = Mix { strong_reads: 3, increments: 0, conditional_puts: 0 };

    async fn ask(&mut self, key: &str, request: Request) -> Result<Outcome, Failure> {
        let encoded = encode_key(&KeyValue::S(key.to_owned()), None);
        let done = |result: Result<(), Error>| native_outcome(request, result.map(|()| None));
        match request {
            Request::Put { value } => {
                let item = compact::encode(&item(key, value));
                done(self.client.put_encoded(&self.table, &encoded, &item, false).await.map(|_| ()))
            }
            Request::Delete => {
                done(self.client.delete_encoded(&self.table, &encoded, false).await.map(|_| ()))
            }
            Request::Get { consistency } => {
                let reads = match consistency {
                    Consistency::Strong => Reads::Strong,
                    Consistency::Session | Consistency::Eventual => Reads::Eventual,
                };
                let found = self.client.get_encoded(&self.table, &encoded, reads).await;
                match found {
                    Ok(Some(item)) => {
                        let item = item.attributes().map_err(|error| Failure::Wrong(error.to_string()))?;
                        let value = number(&item).map_err(Failure::Wrong)?;
                        Ok(Outcome::Ok { returned: Some(Image::Value(value)) })
                    }
                    Ok(None) => Ok(Outcome::Ok { returned: Some(Image::Absent) }),
                    Err(error) => native_outcome(request, Err(error)),
                }
            }
            Request::PutIf { .. } | Request::Increment { .. } => {
                Err(Failure::Wrong("native clients do not support this request".to_owned()))
            }
        }
    }
}

fn native_outcome(request: Request, result: Result<Option<Image>, Error>) -> Result<Outcome, Failure> {
    let error = match result {
        Ok(returned) => return Ok(Outcome::Ok { returned }),
        Err(error) => error,
    };
    let outcome = match error {
        Error::OutcomeUnknown { .. } if request.writes() => Outcome::Unknown,
        Error::Unavailable { .. }
        | Error::Expired { .. }
        | Error::Overloaded { .. }
        | Error::Damaged { .. } => Outcome::Failed,
        _ => return Err(Failure::Wrong(error.to_string())),
    };
    Err(Failure::Seen { outcome, error: error.to_string() })
}

fn item(key: &str, value: i64) -> Attributes {
    Attributes::from_iter([
        (KEY, AttributeValue::S(key.to_owned())),
        (NUMBER, AttributeValue::N(Number::from(value.unsigned_abs()))),
        (PADDING, AttributeValue::S(padding(value))),
    ])
}

/// Padding whose length depends on the number.
pub fn padding(value: i64) -> String {
    let bytes = Random(value.unsigned_abs()).below(PADDING_BYTES_MAX);
    "x".repeat(bytes as usize)
}

fn number(attributes: &Attributes) -> Result<i64, String> {
    let found = attributes.iter().find(|attribute| attribute.name == NUMBER);
    match found.map(|attribute| &attribute.value) {
        Some(AttributeValue::N(number)) => {
            number.to_string().parse().map_err(|_| format!("{number} was never written"))
        }
        other => Err(format!("an item without a number was never written: {other:?}")),
    }
}

/// The native clients of a run: one without a zone, and one in each.
///
/// # Errors
/// If the cluster cannot be reached before anything goes wrong.
pub async fn natives(config: &ClientConfig, zones: &[&str]) -> Result<Vec<Client>, Error> {
    let mut clients = Vec::new();
    for zone in [None].into_iter().chain(zones.iter().map(|zone| Some((*zone).to_owned()))) {
        let mut config = config.clone();
        config.zone = zone;
        clients.push(Client::connect(config).await?);
    }
    Ok(clients)
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_client_core::Cause;

    const PUT: Request = Request::Put { value: 5 };
    const GET: Request = Request::Get { consistency: Consistency::Strong };

    #[test]
    fn only_a_write_of_unknown_outcome_may_have_happened() {
        let text = String::new;
        let seen = |request, error| match native_outcome(request, Err(error)) {
            Err(Failure::Seen { outcome, .. }) => Some(outcome),
            _ => None,
        };
        assert_eq!(
            seen(PUT, Error::OutcomeUnknown { cause: Cause::OutcomeUnknown, message: text() }),
            Some(Outcome::Unknown)
        );
        assert_eq!(seen(GET, Error::OutcomeUnknown { cause: Cause::OutcomeUnknown, message: text() }), None);
        assert_eq!(seen(PUT, Error::unavailable(text())), Some(Outcome::Failed));
        assert_eq!(
            seen(GET, Error::Damaged { cause: Cause::Damaged, message: text() }),
            Some(Outcome::Failed)
        );
        assert_eq!(seen(PUT, Error::Internal { message: text() }), None);
        assert_eq!(seen(PUT, Error::TableNotFound { table: text() }), None);
    }

    #[test]
    fn time_after_clients_stop_is_not_a_write_gap() {
        let record = Record::new(Ranges(vec![vec![]]), LoadProfile::default(), Clock::start());
        record.stop();
        let lasted = record.lasted();
        while record.clock.now() <= lasted {}
        record.stop();
        assert_eq!(record.lasted(), lasted);
    }

    #[test]
    fn a_partition_is_listed_by_its_own_or_child_rows() {
        let ranges = Ranges(vec![vec![], vec![5], vec![9]]);
        let listed = |lower: &[u8], upper: Option<&[u8]>| {
            let (lower, upper) = (lower.to_vec(), upper.map(<[u8]>::to_vec));
            let row = PartitionRow { table: TableId(3), lower, upper, ..PartitionRow::catalogue(Vec::new()) };
            (0..3).filter(|&partition| ranges.is_listed(partition, &row)).collect::<Vec<_>>()
        };
        assert_eq!((listed(&[], Some(&[5])), listed(&[9], None)), (vec![0], vec![2]));
        for (lower, upper) in [(5, 9), (5, 7), (7, 9)] {
            assert_eq!(listed(&[lower], Some(&[upper])), [1], "{lower} to {upper}");
        }
        assert!(!ranges.is_listed(0, &PartitionRow::catalogue(Vec::new())));
    }

    #[test]
    fn keys_belong_to_the_range_that_they_are_in() {
        let bounds = evenkeel_model::key::even_bounds(5);
        let ranges = Ranges(bounds.clone());
        for key in ["0-0", "0-1", "7-3", "x"] {
            let encoded = encode_key(&KeyValue::S(key.to_owned()), None);
            let at = ranges.of_key(key);
            assert!(
                bounds[at] <= encoded && bounds.get(at + 1).is_none_or(|upper| encoded < *upper),
                "{key}"
            );
        }
    }
}
