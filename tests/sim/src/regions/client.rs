//! The applications: requests through the production client, journalled for the oracle.
//!
//! A region has one application, which sends one request at a time.

use super::oracle::{NEVER, Read, Value, Write};
use super::simulation::Simulation;
use super::{Checked, MS, SECOND, TABLE};
use crate::client::transactions::{Fault, run_with_fault};
use crate::client::transport::SimTransport;
use crate::items::{self, MARK, UNTIL, VALUE, writer_of};
use evenkeel_caller::{
    Caller, Change, Consistency, Error, GetItem, Options, Transact, TransactKind, TransactOutcome, Transport,
    WriteItem,
};
use evenkeel_expression::{Condition, Update};
use evenkeel_host::Runtime;
use evenkeel_host::memory::Random;
use evenkeel_model::catalogue::{TableRow, TableStatus};
use evenkeel_model::{AttributeValue, compact};
use evenkeel_wire::Cause;
use evenkeel_wire::message::WriteOptions;
use std::sync::Arc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);

/// A write of one item.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    Put,
    /// Puts the item with this mark again, with equal content.
    PutAgain(u64),
    /// Puts an item if the present one has this mark.
    PutIf(u64),
    /// Puts an item that expires within this many seconds.
    Lease(u64),
    /// Only for keys without leases, because it would keep the TTL.
    Update,
    Delete,
}

/// A journalled write, encoded.
struct Request {
    index: usize,
    kind: TransactKind,
    condition: Option<Vec<u8>>,
}

fn options(client: &SimTransport) -> Options<'static, SimTransport> {
    Options::until(client.now() + TIMEOUT)
}

impl Simulation {
    /// The item with this mark.
    pub fn item(&self, key: usize, mark: u64, until_s: Option<u64>) -> Vec<u8> {
        let numbers = [(MARK, mark), (VALUE, mark)].into_iter().chain(until_s.map(|until| (UNTIL, until)));
        let numbers = numbers.map(|(name, number)| (name, AttributeValue::N(number.into())));
        let group = items::group(mark.cast_signed() * 1_000);
        let padding = self.setup.disks.as_ref().map(|disks| {
            let mut random = Random(mark);
            let bytes = (0..disks.padding_bytes / 8).flat_map(|_| random.bits().to_le_bytes());
            ("padding", AttributeValue::B(bytes.collect()))
        });
        let attributes = self.items.key_attributes(key).into_iter().chain(numbers).chain(group);
        compact::encode(&attributes.chain(padding).collect())
    }

    /// A region's table, and the number of that replica.
    async fn open(&self, region: usize) -> Checked<(Arc<TableRow>, usize)> {
        let (client, replica) = (&self.regions[region].application, &self.regions[region].replica);
        let number = replica.get().ok_or("the region has no replica")?;
        let opened = client.open_table(TABLE, b"", options(client).deadline).await;
        let (table, _) = opened.map_err(|error| self.failed(region, &error))?;
        if table.status != TableStatus::Active || replica.get() != Some(number) {
            client.drop_cache();
            return Err("the table is not active".to_owned());
        }
        Ok((table, number))
    }

    /// Describes an error, and ends the run if no fault can explain it.
    fn failed(&self, region: usize, error: &Error) -> String {
        if matches!(
            error,
            Error::Invalid { .. }
                | Error::Unsupported { .. }
                | Error::Internal { .. }
                | Error::Forbidden { .. }
        ) {
            self.end(Err(format!("an application gets an unexpected error: {error}")));
        }
        self.regions[region].last_cause.set(error.cause());
        self.regions[region].application.drop_cache();
        self.trace(region, format_args!("request failed: {error}"));
        error.to_string()
    }

    fn begin(&self, region: usize, replica: usize, key: usize, action: Action) -> Request {
        let (mut oracle, wall_ns) = (self.oracle.borrow_mut(), self.runtime.wall_ns());
        let index = oracle.writes.len();
        let mark = if let Action::PutAgain(mark) = action { mark } else { index as u64 };
        let replaced = if let Action::PutIf(mark) = action { Some(mark) } else { None };
        let until_s =
            if let Action::Lease(seconds) = action { Some(wall_ns / SECOND + seconds) } else { None };
        self.trace(region, format_args!("write {index}: {action:?} of key {key}"));
        oracle.writes.push(Write {
            replica,
            key,
            value: (!matches!(action, Action::Delete)).then_some(mark),
            start_ns: self.now_ns(),
            end_ns: NEVER,
            wall_ns: (wall_ns.saturating_add_signed(self.regions[region].slowest_ns.get()) - MS, NEVER),
            replaced,
            expires_ns: until_s.map(|until| until * SECOND),
        });
        let kind = match action {
            Action::Delete => TransactKind::Delete,
            Action::Update => TransactKind::Update {
                program: Update::set(MARK, items::mark(mark).1).encode(),
                key_item: compact::encode(&self.items.key_attributes(key).into_iter().collect()),
            },
            _ => TransactKind::Put(self.item(key, mark, until_s)),
        };
        Request {
            index,
            kind,
            condition: replaced.map(|mark| Condition::equals(MARK, items::mark(mark).1).encode()),
        }
    }

    fn acknowledge(&self, index: usize) {
        let write = &mut self.oracle.borrow_mut().writes[index];
        (write.end_ns, write.wall_ns.1) = (self.now_ns(), self.latest_ns());
        self.seen.note("write acknowledged");
    }

    fn observe(&self, region: usize, replica: usize, key: usize, value: Value, start_ns: u64) {
        // A request that spans a rollback is answered from other disks than those of the journal's replica.
        if start_ns <= self.regions[region].replaced_ns.get() {
            return;
        }
        let read = Read { replica, key, value, start_ns, end_ns: self.now_ns(), is_final: false };
        self.oracle.borrow_mut().reads.push(read);
    }

    /// Writes an item. Returns the mark of a new one.
    pub async fn write(&self, region: usize, key: usize, action: Action) -> Checked<u64> {
        let (client, (table, replica)) = (&*self.regions[region].application, self.open(region).await?);
        let (start_ns, Request { index, kind, condition }) =
            (self.now_ns(), self.begin(region, replica, key, action));
        let change = match &kind {
            TransactKind::Put(item) => Change::Put(item),
            TransactKind::Update { program, key_item } => Change::Update { program, key_item },
            _ => Change::Delete,
        };
        // Without the old item, a put takes another path through the partition.
        let returns_old = self.once_in(2) || !self.regions[region].is_active.get();
        let write_options = WriteOptions {
            return_old: returns_old.into(),
            condition: condition.as_deref(),
            ..WriteOptions::default()
        };
        client.unresolved.take();
        let write = WriteItem {
            table: &table,
            key: &self.items.encoded(key),
            change,
            options: write_options,
            hint: None,
        };
        let written = Caller(client).write(write, options(client)).await.map_err(|error| {
            if client.unresolved.borrow().is_empty() || error.cause().is_some_and(Cause::is_disk_full) {
                self.oracle.borrow_mut().writes[index].start_ns = NEVER;
            }
            self.failed(region, &error)
        })?;
        self.acknowledge(index);
        if returns_old {
            let old = written.old.as_deref().and_then(writer_of);
            self.oracle.borrow_mut().writes[index].replaced = old;
            self.observe(region, replica, key, old, start_ns);
        }
        Ok(index as u64)
    }

    /// Runs a transaction whose coordinator pauses before its decision.
    pub async fn transact(&self, region: usize, actions: &[(usize, Action)], pause_ms: u64) -> Checked {
        let (table, replica) = self.open(region).await?;
        let begin = |&(key, action): &(usize, Action)| {
            let Request { index, kind, condition } = self.begin(region, replica, key, action);
            let (table, key) = (table.clone(), self.items.encoded(key));
            (index, Transact { table, key, kind, condition, return_old_on_failure: false })
        };
        let (indexes, actions): (Vec<_>, Vec<_>) = actions.iter().map(begin).unzip();
        let fault = Fault::LateDecision { pause: Duration::from_millis(pause_ms), outage: false };
        let outcome = run_with_fault(&self.regions[region].application, &actions, None, fault).await;
        if outcome.as_ref().is_err_and(|error| error.cause().is_some_and(Cause::is_disk_full)) {
            indexes.iter().for_each(|&index| self.oracle.borrow_mut().writes[index].start_ns = NEVER);
        }
        match outcome.map_err(|error| self.failed(region, &error))? {
            TransactOutcome::Done { .. } => {
                self.note(region, "transaction committed");
                indexes.into_iter().for_each(|index| self.acknowledge(index));
                Ok(())
            }
            other => Err(format!("the transaction did not commit: {other:?}")),
        }
    }

    /// Reads an item consistently.
    pub async fn read(&self, region: usize, key: usize) -> Checked<Value> {
        let (client, (table, replica)) = (&*self.regions[region].application, self.open(region).await?);
        let get = GetItem {
            table: &table,
            key: &self.items.encoded(key),
            consistency: Consistency::Strong,
            selection: &[],
        };
        let start_ns = self.now_ns();
        let item =
            Caller(client).get(get, options(client)).await.map_err(|error| self.failed(region, &error))?;
        let value = item.as_deref().and_then(writer_of);
        self.observe(region, replica, key, value, start_ns);
        Ok(value)
    }

    /// Waits until a region has the item with this mark.
    pub async fn until_visible(&self, region: usize, key: usize, mark: u64) -> Checked {
        self.until("a write to be replicated", async || {
            let found = self.read(region, key).await?;
            if found == Some(mark) { Ok(()) } else { Err(format!("key {key} has {found:?}, not {mark}")) }
        })
        .await
    }
}
