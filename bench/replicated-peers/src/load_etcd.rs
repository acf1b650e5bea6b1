//! An existing etcd member as a load target. Each thread has one HTTP/2 connection.

use crate::records::{self, Records};
use etcd_client::{Client, Compare, CompareOp, Error, GetOptions, KvClient, Txn, TxnOp, TxnOpResponse};
use evenkeel_load::{Dataset, Fault, FaultKind, Operation, Session, Target, ThreadIndex};

#[derive(Clone)]
pub struct Etcd {
    endpoint: String,
}

impl Etcd {
    pub fn new(address: &str) -> Etcd {
        Etcd { endpoint: format!("http://{address}") }
    }

    /// Its version, and how many members there are.
    pub async fn about(&self) -> Result<Vec<String>, crate::Fault> {
        let mut client = Client::connect([&self.endpoint], None).await?;
        let version = client.status().await?.version().to_owned();
        let members = client.member_list().await?.members().len();
        Ok(vec![format!("etcd {version}, {members} members, each flushes its log before it answers")])
    }
}

impl Target for Etcd {
    type Session = EtcdSession;

    async fn connect(&self, dataset: &Dataset, _: ThreadIndex) -> Result<EtcdSession, Fault> {
        let mut client = Client::connect([&self.endpoint], None).await.map_err(|error| fault(&error))?;
        // Only a request shows whether the server is reachable.
        client.status().await.map_err(|error| fault(&error))?;
        Ok(EtcdSession { client: client.kv_client(), records: Records::new(dataset) })
    }
}

pub struct EtcdSession {
    client: KvClient,
    records: Records,
}

impl Session for EtcdSession {
    async fn execute(&self, operation: &Operation) -> Result<(), Fault> {
        let executed = match *operation {
            Operation::Get { item, is_consistent } => self.get(item, is_consistent).await,
            Operation::Put { item, version, bytes } => self.put(item, version, bytes).await,
            Operation::Update { item, version } => self.update(item, version).await,
            Operation::ReadModifyWrite { item, version, bytes } => match self.get(item, true).await {
                Ok(Ok(())) => self.put(item, version, bytes).await,
                missing => missing,
            },
            Operation::Query { item, items_max } => {
                let found = self.range(self.records.key(item), self.records.partition_end(item), items_max);
                found.await.map(|found| if found == 0 { self.records.missing(item) } else { Ok(()) })
            }
            Operation::Scan { item, items_max } => {
                // The next key in order.
                let from = [&self.records.key(item)[..], &[0]].concat();
                self.range(from, self.records.table_end(), items_max).await.map(|_| Ok(()))
            }
            Operation::BatchGet { ref items } => self.get_all(items).await,
            Operation::BatchPut { ref items, version, bytes }
            | Operation::Transaction { ref items, version, bytes } => {
                let put = |item: &u64| {
                    TxnOp::put(self.records.key(*item), self.records.value(*item, version, bytes), None)
                };
                let puts: Vec<TxnOp> = items.iter().map(put).collect();
                self.client.clone().txn(Txn::new().and_then(puts)).await.map(|_| Ok(()))
            }
        };
        executed.map_err(|error| fault(&error))?
    }
}

/// A response, and the result of checking it for missing items.
type Response = Result<Result<(), Fault>, Error>;

impl EtcdSession {
    async fn get(&self, item: u64, is_consistent: bool) -> Response {
        // Any member can serve these from local state.
        let options = (!is_consistent).then(|| GetOptions::new().with_serializable());
        let found = self.client.clone().get(self.records.key(item), options).await?;
        Ok(if found.kvs().is_empty() { self.records.missing(item) } else { Ok(()) })
    }

    async fn put(&self, item: u64, version: u32, bytes: u32) -> Response {
        let value = self.records.value(item, version, bytes);
        self.client.clone().put(self.records.key(item), value, None).await?;
        Ok(Ok(()))
    }

    /// Values cannot be patched, so this is a read and a compare-and-swap.
    async fn update(&self, item: u64, version: u32) -> Response {
        let (mut client, key) = (self.client.clone(), self.records.key(item));
        loop {
            let found = client.get(key.clone(), None).await?;
            let Some(found) = found.kvs().first() else { return Ok(self.records.missing(item)) };
            let is_unchanged = Compare::mod_revision(key.clone(), CompareOp::Equal, found.mod_revision());
            let put = TxnOp::put(key.clone(), records::changed(found.value(), version), None);
            if client.txn(Txn::new().when([is_unchanged]).and_then([put])).await?.succeeded() {
                return Ok(Ok(()));
            }
        }
    }

    /// Reads a range and returns its item count.
    async fn range(&self, from: Vec<u8>, end: Vec<u8>, items_max: u32) -> Result<usize, Error> {
        let options = GetOptions::new().with_range(end).with_limit(i64::from(items_max));
        Ok(self.client.clone().get(from, Some(options)).await?.kvs().len())
    }

    async fn get_all(&self, items: &[u64]) -> Response {
        let gets: Vec<TxnOp> = items.iter().map(|item| TxnOp::get(self.records.key(*item), None)).collect();
        let answers = self.client.clone().txn(Txn::new().and_then(gets)).await?.op_responses();
        let is_missing =
            |answer: &TxnOpResponse| matches!(answer, TxnOpResponse::Get(get) if get.kvs().is_empty());
        let missing = items.iter().zip(&answers).filter(|(_, answer)| is_missing(answer));
        Ok(missing.map(|(item, _)| self.records.missing(*item)).collect())
    }
}

fn fault(error: &Error) -> Fault {
    let (kind, code) = match error {
        Error::GRpcStatus(status) => {
            let code = format!("{:?}", status.code());
            let kind = match &*code {
                // The client also generates these when it gets no response.
                "Unavailable" | "DeadlineExceeded" | "Cancelled" | "Unknown" => FaultKind::Unanswered,
                // The request is too large, or not allowed.
                "InvalidArgument" | "PermissionDenied" => FaultKind::Final,
                _ => FaultKind::Refused,
            };
            (kind, code)
        }
        Error::IoError(_) | Error::TransportError(_) => (FaultKind::Unanswered, "connection lost".to_owned()),
        _ => (FaultKind::Refused, "client".to_owned()),
    };
    Fault { kind, code, message: error.to_string() }
}
