//! A node's copy of the users, table names and security settings. One shard publishes snapshots, and all read them.

use evenkeel_audit::Selection;
use evenkeel_host::Runtime;
use evenkeel_metadata::Map;
use evenkeel_model::catalogue::features::LEDGER;
use evenkeel_model::catalogue::pairing::Pairings;
use evenkeel_model::catalogue::{
    Permissions, SecurityRow, SecurityRows, TableRow, UserRow, removed_nodes, security_prefix, tables_prefix,
    users_prefix,
};
use evenkeel_model::{ItemView, KeySchema, NodeId, TableId};
use evenkeel_policy::{Policies, generation_setting};
use rustc_hash::FxHashMap;
use std::cell::{Ref, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::{Notify, watch};
use xxhash_rust::xxh3::xxh3_128;

/// What authorization needs from the catalogue.
#[derive(Default)]
pub struct Snapshot {
    pub security: Arc<SecurityRows>,
    /// The pairings among them.
    pub pairings: Arc<Pairings>,
    pub(crate) is_enforced: bool,
    pub(crate) audited: Selection,
    pub(crate) policies: Arc<Policies>,
    /// By their [ids](crate::session::Session::user_id).
    pub(crate) users: FxHashMap<String, Permissions>,
    pub(crate) tables: FxHashMap<TableId, Arc<KnownTable>>,
    pub(crate) ledger: Option<TableId>,
    pub(crate) removed_nodes: BTreeSet<NodeId>,
    /// The tables by the hashes of their rows, so that the next snapshot decodes only changed ones.
    decoded: FxHashMap<u128, Arc<KnownTable>>,
}

/// The names by which permissions and policies refer to a table.
pub(crate) struct KnownTable {
    pub id: TableId,
    pub name: Arc<str>,
    pub schema: KeySchema,
    /// Local indexes, with their ids.
    pub indexes: Vec<(u8, String)>,
    /// The label of its stream.
    pub stream_ms: u64,
    /// The row version that enabled that stream.
    pub stream_since: u64,
}

impl KnownTable {
    fn decode(row: &[u8]) -> Option<Arc<KnownTable>> {
        let TableRow { id, name, schema, features, .. } =
            TableRow::from_attributes(&ItemView::parse(row).ok()?.to_attributes()).ok()?;
        let indexes = features.local.into_iter().map(|index| (index.id, index.name)).collect();
        let (stream_ms, stream_since) =
            features.stream.map_or((0, 0), |stream| (stream.made_ms, stream.since));
        Some(Arc::new(KnownTable { id, name: name.into(), schema, indexes, stream_ms, stream_since }))
    }
}

impl Snapshot {
    /// The snapshot of a map. An unreadable user or table is left out, and so denied.
    pub(super) async fn updated(&self, map: &Map, runtime: &impl Runtime) -> Snapshot {
        let mut next = Snapshot::default();
        let mut settings = Vec::new();
        for (_, row) in map.rows(&tables_prefix()) {
            let hash = xxh3_128(row);
            if let Some(table) = self.decoded.get(&hash).cloned().or_else(|| KnownTable::decode(row)) {
                next.ledger = next.ledger.or((&*table.name == LEDGER).then_some(table.id));
                next.tables.insert(table.id, table.clone());
                next.decoded.insert(hash, table);
            }
            runtime.yield_if_due().await;
        }
        for (_, row) in map.rows(&security_prefix()) {
            settings.extend(SecurityRow::from_item(row));
            runtime.yield_if_due().await;
        }
        let security = SecurityRows::from_iter(settings);
        for (_, row) in map.rows(&users_prefix()) {
            let user =
                ItemView::parse(row).ok().and_then(|row| UserRow::from_attributes(&row.to_attributes()).ok());
            next.users.extend(user.map(|user| (user_id(&security, user.name), user.rights)));
            runtime.yield_if_due().await;
        }
        next.removed_nodes = removed_nodes(map.nodes());
        next.audited = Selection::new(&security);
        next.pairings = security.pairings().clone();
        next.is_enforced = security.is_enforced();
        (next.policies, next.security) = if security == *self.security {
            (self.policies.clone(), self.security.clone())
        } else {
            (Arc::new(self.policies.updated(&security)), Arc::new(security))
        };
        next
    }
}

/// What the certificates of a user must name.
fn user_id(security: &SecurityRows, name: String) -> String {
    match security.get(&generation_setting(&name)).filter(|row| !row.value.is_empty()) {
        Some(generation) => format!("{name}/{}", String::from_utf8_lossy(&generation.value)),
        None => name,
    }
}

/// The latest snapshot of a node, and requests for a newer one.
#[derive(Default)]
pub struct Directory {
    pub(super) latest: watch::Sender<Option<Arc<Snapshot>>>,
    pub(super) wanted: Notify,
    /// The numbers of refreshes that have begun and ended.
    pub(super) begun: AtomicU64,
    pub(super) ended: watch::Sender<u64>,
    pub(super) age_s: AtomicU64,
    /// Whether a leader has confirmed the directory since the node started.
    pub(super) is_confirmed: AtomicBool,
    is_fixed: bool,
}

impl Directory {
    pub(crate) fn empty() -> Directory {
        Directory { latest: watch::Sender::new(Some(Arc::default())), is_fixed: true, ..Directory::default() }
    }

    /// For simulations: sets the pairings of a node without users.
    ///
    /// # Panics
    /// If the directory follows the catalogue.
    pub fn set_pairings(&self, pairings: Pairings) {
        assert!(self.is_fixed, "the pairings come from the catalogue");
        self.latest
            .send_replace(Some(Arc::new(Snapshot { pairings: Arc::new(pairings), ..Snapshot::default() })));
    }

    /// Whether it follows the catalogue.
    pub(crate) fn is_followed(&self) -> bool {
        !self.is_fixed
    }

    /// Subscribes to snapshots. There is none until the first load.
    pub fn subscribe(&self) -> watch::Receiver<Option<Arc<Snapshot>>> {
        self.latest.subscribe()
    }

    /// For how many seconds refreshes from the catalogue's leader have been failing.
    pub fn age_s(&self) -> u64 {
        self.age_s.load(Ordering::Relaxed)
    }

    /// The same, but `None` until a leader has responded: the snapshot may be far older than the process.
    pub fn confirmed_age_s(&self) -> Option<u64> {
        self.is_confirmed.load(Ordering::Relaxed).then(|| self.age_s())
    }

    /// Waits for a refresh that begins after this call. Concurrent callers share it.
    pub(crate) async fn refresh(&self) {
        let begun = self.begun.load(Ordering::SeqCst);
        self.wanted.notify_one();
        // The sender outlives this call.
        let _ = self.ended.subscribe().wait_for(|ended| *ended > begun).await;
    }
}

/// A shard's reference to the latest snapshot. Reading it costs one atomic load.
pub(crate) struct DirectoryCache {
    changes: RefCell<watch::Receiver<Option<Arc<Snapshot>>>>,
    snapshot: RefCell<Option<Arc<Snapshot>>>,
}

impl DirectoryCache {
    pub(crate) fn new(directory: &Directory) -> DirectoryCache {
        let mut changes = directory.subscribe();
        changes.mark_changed();
        DirectoryCache { changes: RefCell::new(changes), snapshot: RefCell::default() }
    }

    /// The snapshot, which must not be held across an await.
    pub(crate) fn get(&self) -> Option<Ref<'_, Snapshot>> {
        let mut changes = self.changes.borrow_mut();
        if changes.has_changed().unwrap_or(false)
            && let Ok(mut snapshot) = self.snapshot.try_borrow_mut()
        {
            snapshot.clone_from(&changes.borrow_and_update());
        }
        Ref::filter_map(self.snapshot.borrow(), Option::as_deref).ok()
    }
}
