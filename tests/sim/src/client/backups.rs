//! The workload of disaster runs: clients insert items that never change, while an administrator takes backups and
//! repeatedly deletes one of the two tables. The [`Journal`] records what each of them was told.

use super::transactions::{Fault, options, run_with_fault};
use super::transport::{SimTransport, target};
use crate::archives::Archive;
use crate::cluster::{CoreAddr, RESTORED_TABLE};
use crate::items;
use crate::names::table_name;
use evenkeel_caller::{Error, Transact, TransactKind, TransactOutcome, Transport};
use evenkeel_host::Runtime;
use evenkeel_host::join::{all, unless};
use evenkeel_host::memory::Random;
use evenkeel_model::catalogue::TableStatus;
use evenkeel_model::{TableId, Timestamp, encode_item};
use evenkeel_wire::message::{
    Billing, ChangeRecovery, CreateTable, CutTable, DeleteTable, MakeLedger, Recovery, RecoveryChange,
    TableRestorePoint,
};
use evenkeel_wire::{Frame, Kind, Message, decode};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// The table that stays, and the one that is deleted and created again.
pub const TABLES: [u32; 2] = [RESTORED_TABLE + 1, RESTORED_TABLE + 2];
/// The timeout of a request to the control plane.
pub const ADMIN_TIMEOUT: Duration = Duration::from_secs(8);

/// One transaction. Times are true time.
#[derive(Debug)]
pub struct Insert {
    pub items: Vec<(TableId, Vec<u8>)>,
    pub sent_ns: u64,
    pub acknowledged_ns: Option<u64>,
    pub is_rejected: bool,
}

/// A restore point that the cluster has confirmed.
pub struct Backup {
    pub cut: TableRestorePoint,
    /// From request to response; `None` if a past time was requested.
    pub taken_ns: Option<Range<u64>>,
}

/// The history of the workload.
#[derive(Default)]
pub struct Journal {
    pub inserts: RefCell<Vec<Insert>>,
    pub backups: RefCell<Vec<Backup>>,
    /// The start of each advertised recovery window.
    pub windows: RefCell<BTreeMap<TableId, Timestamp>>,
}

/// Inserts one or three new items at a time. Some coordinators crash halfway.
pub async fn insert(client: Rc<SimTransport>, journal: Rc<Journal>) {
    let (mut random, runtime) = (Random(client.random()), &client.env.runtime);
    loop {
        client.sleep(Duration::from_millis(random.below(300))).await;
        let mut actions = Vec::new();
        client.drop_cache();
        for _ in 0..1 + 2 * random.below(2) {
            let name = table_name(TABLES[usize::from(random.once_in(2))]);
            let opened = client.open_table(&name, b"", options(&client).deadline).await;
            let table =
                opened.ok().map(|(table, _)| table).filter(|table| table.status == TableStatus::Active);
            let id = random.bits().to_string();
            actions.extend(table.map(|table| Transact {
                table,
                key: items::encode_id(&id),
                kind: TransactKind::Put(encode_item(&items::identity(&id).into_iter().collect())),
                condition: None,
                return_old_on_failure: false,
            }));
        }
        if actions.is_empty() {
            continue;
        }
        let items = actions.iter().map(|action| (action.table.id, action.key.clone())).collect();
        let (index, sent_ns) = (journal.inserts.borrow().len(), runtime.now_ns());
        journal.inserts.borrow_mut().push(Insert {
            items,
            sent_ns,
            acknowledged_ns: None,
            is_rejected: false,
        });
        let fault = match random.below(40) {
            0 => Fault::PartialCommit,
            1 => Fault::Crash { step: random.below(9) },
            _ => Fault::None,
        };
        let result = run_with_fault(&client, &actions, None, fault).await;
        let insert = &mut journal.inserts.borrow_mut()[index];
        match result {
            Ok(TransactOutcome::Done { .. }) => insert.acknowledged_ns = Some(runtime.now_ns()),
            Ok(TransactOutcome::InProgress) | Err(Error::OutcomeUnknown { .. }) => {}
            // An attempt whose response was lost may have committed before the table was deleted.
            Err(Error::TableNotFound { .. }) => {}
            _ => insert.is_rejected = true,
        }
    }
}

/// Sends a request to all cores. Returns the first response that accepts it.
async fn request(client: &SimTransport, message: &impl Message) -> Option<Frame> {
    let (timeout_us, places) =
        (ADMIN_TIMEOUT.as_micros() as u64, Vec::<CoreAddr>::from_iter(client.env.shape.places()));
    let attempt = async |place: CoreAddr| {
        let reply = client.round_trip(&target(place), |out| out.write(message), timeout_us).await.ok()?;
        let is_rejected =
            [Kind::Refusal, Kind::Redirect].map(|kind| kind as u16).contains(&reply.header.kind);
        (!is_rejected).then_some(reply)
    };
    let accepted = RefCell::new(None);
    let found = tokio::sync::Notify::new();
    let attempts = places.into_iter().map(async |place| {
        if let Some(reply) = attempt(place).await {
            accepted.replace(Some(reply));
            found.notify_one();
        }
    });
    unless(found.notified(), all(attempts)).await;
    accepted.take()
}

/// Creates a table with point-in-time recovery, and takes restore points of it, by the same requests as a router.
pub async fn administer(client: Rc<SimTransport>, journal: Rc<Journal>, archive: Archive, number: u32) {
    let (mut random, runtime, name) = (Random(client.random()), &client.env.runtime, table_name(number));
    let create = CreateTable {
        name: name.clone(),
        schema: items::schema(),
        billing: Billing::OnDemand,
        deletion_protection: false,
        tags: Vec::new(),
    };
    let enable = ChangeRecovery { table: name.clone(), change: Some(RecoveryChange::On(None)) };
    while request(&client, &MakeLedger {}).await.is_none() {}
    loop {
        client.sleep(Duration::from_millis(random.below(1500))).await;
        let reply = request(&client, &enable).await;
        let Some(recovery) = reply.and_then(|reply| Some(Recovery::from(decode::<Recovery>(&reply).ok()?)))
        else {
            request(&client, &create).await;
            continue;
        };
        let Some((earliest_ms, latest_ms)) = recovery.earliest_ms.zip(recovery.latest_ms) else { continue };
        let at = |ms: u64| Timestamp(ms * 1_000_000);
        journal.windows.borrow_mut().insert(recovery.table, at(earliest_ms));
        let time = random.once_in(3).then(|| at(earliest_ms + random.below(latest_ms - earliest_ms + 1)));
        let sent_ns = runtime.now_ns();
        let reply = request(&client, &CutTable { table: name.clone(), time }).await;
        let Some(cut) =
            reply.and_then(|reply| Some(TableRestorePoint::from(decode::<TableRestorePoint>(&reply).ok()?)))
        else {
            continue;
        };
        let taken_ns = time.is_none().then(|| sent_ns..runtime.now_ns());
        if !archive.has_chains(&cut.parts, runtime).await {
            continue;
        }
        journal.backups.borrow_mut().push(Backup { cut, taken_ns });
        if number == TABLES[1] && time.is_none() && random.once_in(2) {
            request(&client, &DeleteTable { name: name.clone() }).await;
        }
    }
}
