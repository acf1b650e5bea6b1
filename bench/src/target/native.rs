//! The native client as a load target, with pre-encoded keys and items.

use super::Address;
use super::access::{AccessArguments, CREATE_TIMEOUT, part_of};
use super::items::{self, Template, Templates};
use super::ownership::{self, Page, TAG};
use crate::error::BenchError;
use evenkeel_client_core::{
    Blame, Change, Client, ClientConfig, Consistency, CreateTable, EncodedWrite, Error, Quota, RangeRequest,
    ReasonCode, Transact, TransactKind, TransactOutcome, WriteOptions,
};
use evenkeel_expression::{Action, Condition, Path, SetOperand, Test, Update};
use evenkeel_load::{Dataset, Fault, FaultKind, Operation, Session, Target, ThreadIndex};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::key::{collection_prefix, encode_key, successor};
use evenkeel_model::limits::PAGE_BYTES_MAX;
use evenkeel_model::{AttributeValue, Attributes, KeyType, KeyValue, NodeStatus, compact};
use futures_util::future::join_all;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Timeout of the table lookup, independent of the operation timeout.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// A cluster, and how to reach it.
#[derive(Clone)]
pub struct Native {
    config: ClientConfig,
    clients: Option<u32>,
    may_overwrite: bool,
}

impl Native {
    /// The cluster of the client's configuration, or the one that a shard at this address belongs to.
    ///
    /// # Errors
    /// If the configuration cannot be used.
    pub fn new(address: &Address, access: &AccessArguments, timeout: Duration) -> Result<Native, BenchError> {
        let mut config = crate::native::config(&access.cluster)?;
        if let Some(shard) = &address.authority {
            config.seeds = vec![shard.clone()];
        }
        config.zone.clone_from(&access.zone);
        config.timeout = timeout;
        // The file may be an application's; do not report this load as its availability.
        config.tells_as = None;
        Ok(Native { config, clients: access.connections, may_overwrite: access.overwrite })
    }

    /// Connects a client.
    ///
    /// # Errors
    /// If the cluster cannot be reached.
    pub async fn client(&self) -> Result<Client, Fault> {
        Client::connect(self.config.clone()).await.map_err(fault)
    }

    /// Checks that a load may write to this table, if it exists.
    ///
    /// # Errors
    /// It may be an application's.
    pub async fn check_table(&self, table: &str) -> Result<(), Fault> {
        let client = self.client().await?;
        let checked = self.check_owner(&client, table).await;
        client.close().await;
        checked
    }

    async fn check_owner(&self, client: &Client, table: &str) -> Result<(), Fault> {
        let client = client.within(LOOKUP_TIMEOUT);
        let row = match client.describe_table(table).await {
            Err(Error::TableNotFound { .. }) => return Ok(()),
            described => described.map_err(fault)?,
        };
        if self.may_overwrite || row.tags.get(TAG.0).is_some_and(|value| value == TAG.1) {
            return Ok(());
        }
        let is_own = |item: &Attributes| {
            ownership::is_own(|name| match item.get(name)? {
                AttributeValue::S(text) => Some(text.as_str()),
                _ => None,
            })
        };
        let mut after = None;
        let next_page = async |limit| {
            let page = client.scan(table, limit, after.as_ref()).await.map_err(fault)?;
            after = page.after;
            Ok(Page::new(page.items.iter().all(is_own), after.is_some()))
        };
        ownership::check_items(table, next_page).await
    }

    /// Describes the cluster's nodes and the durability of a put.
    ///
    /// # Errors
    /// If the cluster does not answer.
    pub async fn about(&self) -> Result<Vec<String>, Fault> {
        let client = self.client().await?;
        let (state, versions) = (client.admin().cluster_state().await, client.admin().node_versions().await);
        client.close().await;
        let (state, versions) = (state.map_err(fault)?, versions.map_err(fault)?);
        let nodes = state.nodes.iter().filter(|node| node.life != NodeStatus::Gone);
        let zones: BTreeSet<&str> = nodes.map(|node| &*node.address.zone).collect_by_insert();
        let programs = versions.iter().filter_map(|node| node.versions.as_ref().ok());
        let programs: BTreeSet<&str> = programs.map(|versions| &*versions.program).collect_by_insert();
        let mut about = vec![format!("Evenkeel, {} nodes in {} zones", versions.len(), zones.len())];
        about.extend(programs.iter().map(|program| format!("version {program}")));
        let copies = state.copies_wanted;
        about
            .push(format!("{copies} copies, of which {} are on disk when a put is answered", copies / 2 + 1));
        Ok(about)
    }

    /// The cluster's slowest requests since a time, if this client may read them.
    pub(super) async fn slowest_since(
        &self,
        since: std::time::SystemTime,
    ) -> Option<Vec<evenkeel_client_core::SlowRequest>> {
        let client = self.client().await.ok()?;
        let slowest = client.slowest_since(super::slowest::SLOWEST_MAX as u32, since).await;
        client.close().await;
        slowest.ok()
    }
}

impl From<ClientConfig> for Native {
    fn from(config: ClientConfig) -> Native {
        Native { config, clients: None, may_overwrite: false }
    }
}

impl Target for Native {
    type Session = NativeSession;

    async fn prepare(&self, dataset: &Dataset) -> Result<(), Fault> {
        let client = self.client().await?;
        let keys = ((items::PARTITION, KeyType::S), Some((items::SORT, KeyType::S)));
        let table = CreateTable::with_keys(&dataset.table, keys.0, keys.1);
        let tagged = CreateTable { tags: vec![(TAG.0.to_owned(), TAG.1.to_owned())], ..table.clone() };
        let prepare = async {
            let creator = client.within(CREATE_TIMEOUT);
            match creator.create_table_if_missing(tagged).await {
                // A policy may allow creating tables, but not tagging them.
                Err(Error::Forbidden { .. }) => {
                    creator.create_table_if_missing(table).await.map_err(fault)?
                }
                created => created.map_err(fault)?,
            }
            self.check_owner(&client, &dataset.table).await
        };
        let prepared = prepare.await;
        client.close().await;
        prepared
    }

    async fn connect(&self, dataset: &Dataset, share: ThreadIndex) -> Result<NativeSession, Fault> {
        let mut clients = Vec::new();
        for _ in 0..self.clients.map_or(1, |all| part_of(all, share)) {
            clients.push(self.client().await?);
        }
        let table = clients[0].within(LOOKUP_TIMEOUT).table(&dataset.table).await.map_err(fault)?;
        let shape = dataset.shape;
        Ok(NativeSession {
            clients,
            next: Cell::new(0),
            table,
            dataset: dataset.clone(),
            put: Templates::new(move |variant| compact::encode(&items::attributes(shape, variant))),
            update: Template::new(set_version()),
            key_item: Template::new(compact::encode(&items::key())),
            exists: exists(),
            key_values: RefCell::new([key_value(0), key_value(0)]),
        })
    }
}

/// One or more clients of a thread.
pub struct NativeSession {
    clients: Vec<Client>,
    next: Cell<usize>,
    table: Arc<TableRow>,
    dataset: Dataset,
    /// Encoded items.
    put: Templates,
    /// The program that sets the version.
    update: Template,
    /// The encoded key attributes.
    key_item: Template,
    /// The condition that the item exists.
    exists: Vec<u8>,
    /// Reused for the partition and sort key of each request.
    key_values: RefCell<[KeyValue; 2]>,
}

/// `SET version = …`.
fn set_version() -> Vec<u8> {
    let mut update = Update::default();
    let version = update.operand(SetOperand::Value(AttributeValue::S(items::VERSION_MARK.to_owned())));
    update.actions.push(Action::Set(Path::attribute(items::VERSION), version));
    update.encode()
}

fn exists() -> Vec<u8> {
    let mut condition = Condition::default();
    condition.test(Test::Exists(Path::attribute(items::PARTITION)));
    condition.encode()
}

fn key_value(number: u64) -> KeyValue {
    KeyValue::S(items::digits(number))
}

impl Session for NativeSession {
    async fn execute(&self, operation: &Operation) -> Result<(), Fault> {
        // Large futures are boxed, so that gets and puts do not allocate and move space for them.
        match *operation {
            Operation::Get { item, is_consistent: true } => self.get(item, Consistency::Strong).await,
            Operation::Get { item, is_consistent: false } => self.get(item, Consistency::Eventual).await,
            Operation::Put { item, version, bytes } => self.put(item, version, bytes).await,
            Operation::Update { item, version } => self.update(item, version).await,
            Operation::ReadModifyWrite { item, version, bytes } => {
                self.get(item, Consistency::Strong).await?;
                self.put(item, version, bytes).await
            }
            Operation::Query { item, items_max } => {
                let (partition, _) = self.dataset.place(item);
                let behind = successor(&collection_prefix(&key_value(partition)));
                match Box::pin(self.range(self.key(item), behind, items_max)).await? {
                    0 => items::missing(&self.dataset, item),
                    _ => Ok(()),
                }
            }
            Operation::Scan { item, items_max } => {
                // The next key in order.
                let lower = [&self.key(item)[..], &[0]].concat();
                Box::pin(self.range(lower, None, items_max)).await.map(drop)
            }
            Operation::BatchGet { ref items } => {
                concurrently(items.iter().map(|item| self.get(*item, Consistency::Strong))).await
            }
            Operation::BatchPut { ref items, version, bytes } => {
                Box::pin(self.put_batch(items, version, bytes)).await
            }
            Operation::Transaction { ref items, version, bytes } => {
                Box::pin(self.put_atomically(items, version, bytes)).await
            }
        }
    }

    async fn close(&self) {
        for client in &self.clients {
            client.close().await;
        }
    }
}

impl NativeSession {
    /// The next client, round-robin.
    fn client(&self) -> &Client {
        let at = self.next.get();
        self.next.set((at + 1) % self.clients.len());
        &self.clients[at]
    }

    /// The encoded key of an item.
    pub fn key(&self, item: u64) -> Vec<u8> {
        let (partition, place) = self.dataset.place(item);
        let mut values = self.key_values.borrow_mut();
        for (value, number) in values.iter_mut().zip([partition, place]) {
            let KeyValue::S(text) = value else { unreachable!("both keys are strings") };
            items::set_digits(text, number);
        }
        encode_key(&values[0], Some(&values[1]))
    }

    async fn get(&self, item: u64, consistency: Consistency) -> Result<(), Fault> {
        let found = self.client().get_encoded(&self.table, &self.key(item), consistency).await;
        match found.map_err(fault)? {
            Some(_) => Ok(()),
            None => items::missing(&self.dataset, item),
        }
    }

    async fn put(&self, item: u64, version: u32, bytes: u32) -> Result<(), Fault> {
        let image = self.put.write(&self.dataset, item, version, bytes);
        let put = self.client().put_encoded(&self.table, &self.key(item), &image, false).await;
        put.map(drop).map_err(fault)
    }

    /// Puts all items with one message per partition, as BatchWriteItem does.
    async fn put_batch(&self, items: &[u64], version: u32, bytes: u32) -> Result<(), Fault> {
        let encode = |&item: &u64| (self.key(item), self.put.write(&self.dataset, item, version, bytes));
        let rows = Vec::from_iter(items.iter().map(encode));
        let writes = rows.iter().map(|(key, item)| EncodedWrite {
            key,
            item: Some(item),
            options: WriteOptions::default(),
        });
        let results = self.client().write_all(&self.table, &Vec::from_iter(writes), None).await;
        results.into_iter().try_for_each(|result| result.map(drop).map_err(fault))
    }

    /// Puts all items in one transaction.
    async fn put_atomically(&self, items: &[u64], version: u32, bytes: u32) -> Result<(), Fault> {
        let image = |item: u64| self.put.write(&self.dataset, item, version, bytes);
        let put = |&item: &u64| Transact {
            table: self.table.clone(),
            key: self.key(item),
            kind: TransactKind::Put(image(item)),
            condition: None,
            return_old_on_failure: false,
        };
        let actions: Vec<Transact> = items.iter().map(put).collect();
        match self.client().transact(&actions, None).await.map_err(fault)? {
            TransactOutcome::Cancelled(reasons) => {
                let reason = reasons.into_iter().find(|reason| reason.code != ReasonCode::None);
                let message = reason.map_or_else(String::new, |reason| reason.message);
                Err(Fault { kind: FaultKind::Refused, code: "transaction cancelled".to_owned(), message })
            }
            _ => Ok(()),
        }
    }

    async fn update(&self, item: u64, version: u32) -> Result<(), Fault> {
        let place = self.dataset.place(item);
        let (program, key_item) = (self.update.filled(place, version), self.key_item.filled(place, version));
        let change = Change::Update { program: &program, key_item: &key_item };
        let options = WriteOptions { condition: Some(&self.exists), ..WriteOptions::default() };
        match self.client().write_encoded(&self.table, &self.key(item), change, options).await {
            Ok(_) => Ok(()),
            Err(Error::ConditionFailed { .. }) => items::missing(&self.dataset, item),
            Err(error) => Err(fault(error)),
        }
    }

    /// Reads a page and returns its item count.
    async fn range(&self, lower: Vec<u8>, upper: Option<Vec<u8>>, items_max: u32) -> Result<usize, Fault> {
        let request = RangeRequest {
            lower,
            upper,
            consistency: Consistency::Strong,
            reverse: false,
            items_max,
            bytes_max: PAGE_BYTES_MAX as u32,
            filter: None,
        };
        let page = self.client().range_encoded(&self.table, &request).await.map_err(fault)?;
        Ok(page.len())
    }
}

/// Awaits all futures concurrently and returns the first error.
async fn concurrently<F: Future<Output = Result<(), Fault>>>(
    operations: impl Iterator<Item = F>,
) -> Result<(), Fault> {
    join_all(operations).await.into_iter().collect()
}

/// Classifies a client error. Overload rejections hit all tenants, so they do not count as throttling.
pub fn fault(error: Error) -> Fault {
    let kind = match (&error, error.blame()) {
        (Error::Throttled { .. }, _) => FaultKind::Throttled,
        (Error::Closed, _) | (_, Blame::Network) => FaultKind::Unanswered,
        (_, Blame::Application) if !error.is_retry_safe() => FaultKind::Final,
        (_, Blame::Application | Blame::Cluster) => FaultKind::Refused,
    };
    let code = match &error {
        Error::TableNotFound { .. } => "table not found",
        Error::TableExists { .. } => "table exists",
        Error::TableInUse { .. } => "table in use",
        Error::Protected { .. } => "protected",
        Error::UserExists { .. } => "user exists",
        Error::UserNotFound { .. } => "user not found",
        Error::NodeNotFound { .. } => "node not found",
        Error::NodeInUse { .. } => "node in use",
        Error::Invalid { .. } => "invalid",
        Error::ConditionFailed { .. } => "condition failed",
        Error::Conflict { .. } => "transaction conflict",
        Error::CollectionFull { .. } => "collection full",
        Error::IndexKey { .. } => "key of an index",
        Error::Forbidden { .. } => "forbidden",
        Error::Mismatch { .. } => "mismatch",
        Error::Throttled { quota: Quota::KeyRange, .. } => "key range throughput",
        Error::Throttled { quota: Quota::Table, .. } => "table throughput",
        Error::Throttled { quota: Quota::OnDemand, .. } => "on-demand throughput",
        Error::Overloaded { .. } => "overloaded",
        Error::Damaged { .. } => "damaged",
        Error::Expired { .. } => "expired",
        Error::OutcomeUnknown { .. } => "outcome unknown",
        Error::Unavailable { .. } => "unavailable",
        Error::Seeds { .. } => "seeds",
        Error::Closed => "closed",
        _ => "internal",
    };
    Fault { kind, code: code.to_owned(), message: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::smoke_tests::access;
    use evenkeel_client_core::Cause;
    use evenkeel_client_core::{ClientFile, TlsFiles};
    use evenkeel_local::certificates::{self, IdentityFiles};

    #[test]
    fn a_load_does_not_report_availability_as_the_application() {
        let directory = tempfile::tempdir().unwrap();
        certificates::create(directory.path(), 1).unwrap();
        let IdentityFiles { ca, certificate, key } = certificates::files(directory.path(), "client");
        let file = ClientFile {
            seeds: vec!["127.0.0.1:7101".to_owned()],
            cluster: None,
            key_file: None,
            report_as: Some("orders".to_owned()),
            tls: TlsFiles { ca, certificate, key },
        };
        let path = directory.path().join("client.toml");
        std::fs::write(&path, toml::to_string(&file).unwrap()).unwrap();
        assert_eq!(ClientConfig::from_file(&path).unwrap().tells_as, file.report_as);
        let native = Native::new(&"quic://".parse().unwrap(), &access(path), Duration::from_secs(1)).unwrap();
        assert_eq!((native.config.seeds, native.config.tells_as), (file.seeds, None));
    }

    #[test]
    fn permanent_and_transient_errors_are_distinguished() {
        let message = String::new;
        let cases = [
            (Error::Forbidden { cause: Cause::Forbidden, message: message() }, FaultKind::Final),
            (Error::TableNotFound { table: message() }, FaultKind::Final),
            (Error::invalid(message()), FaultKind::Final),
            (Error::TableInUse { cause: Cause::TableInUse, message: message() }, FaultKind::Refused),
            (Error::Overloaded { cause: Cause::Overloaded, message: message() }, FaultKind::Refused),
            (
                Error::Throttled { cause: Cause::TableThroughput, quota: Quota::Table, message: message() },
                FaultKind::Throttled,
            ),
            (
                Error::OutcomeUnknown { cause: Cause::OutcomeUnknown, message: message() },
                FaultKind::Unanswered,
            ),
            (Error::Closed, FaultKind::Unanswered),
        ];
        for (error, kind) in cases {
            assert_eq!(fault(error.clone()).kind, kind, "{error}");
        }
    }
}
