//! The plan as text and as JSON.

use super::plan::{Plan, TablePlan};
use super::ranges::{KeyRange, Source};
use super::transactions::{ItemKey, Outcome, Transaction};
use crate::archive::exact_moment;
use crate::output::{columns, size};
use evenkeel_model::catalogue::NodeRow;
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::hex::Hex;
use evenkeel_model::key::decode_key;
use evenkeel_model::{KeyValue, NodeStatus};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fmt;

/// The text lists this many transactions; JSON lists all.
const TRANSACTIONS_MAX: usize = 100;

pub fn text(plan: &Plan) -> String {
    let node =
        |node: &NodeRow| [node.id.to_string(), node.zone.clone(), node.host.clone(), node_state(plan, node)];
    let nodes: Vec<_> = plan.nodes.iter().map(node).collect();
    let tables: Vec<_> = plan.tables.iter().chain(&plan.unnamed).map(table_line).collect();
    let mut lines = vec![
        format!("Recovery plan for cluster {}\n", plan.cluster),
        columns(["NODE", "ZONE", "HOST", "STATE"], &nodes),
        columns(["TABLE", "~ITEMS", "~SIZE", "PARTITIONS", "SOURCE", "LAST ENTRY PER PARTITION"], &tables),
    ];
    if let Some(source) = plan.catalogue_range.sources.first() {
        let (users, time) = (plan.catalogue.users.len(), exact_moment(source.time));
        lines.push(format!("Catalogue: {users} users, from {}, last entry {time}.", origin(source)));
    }
    let is_archived = plan.catalogue_range.sources.iter().any(|source| source.replica.is_none());
    lines.push(match &plan.scanner.archive {
        Some(archive) if is_archived => format!("Archive: {}; its backups are kept.", archive.section.url),
        Some(archive) => format!("Archive: {} has no catalogue of this cluster.", archive.section.url),
        None => "Archive: none. If the cluster had one, --config carries its backups over.".to_owned(),
    });
    let adopted: usize =
        plan.tables.iter().flat_map(TablePlan::sources).map(|source| source.adopted.len()).sum();
    lines.push(format!("Kept: {adopted} log entries that are accepted but not known to be committed."));
    lines.push("Rebuilt: all indexes. Not recovered: stream records and request tokens.".to_owned());
    lines.push(
        "May be lost: writes after a partition's last entry, which only the lost nodes had.".to_owned(),
    );
    lines.extend(plan.losses().iter().map(|loss| format!("LOST: {loss}")));
    lines.extend(plan.notes.iter().map(|note| format!("NOTE: {note}")));
    lines.push(format!("Open transactions: {}", plan.transactions.len()));
    lines.extend(
        plan.transactions.iter().take(TRANSACTIONS_MAX).map(|transaction| format!("  {transaction}")),
    );
    if plan.transactions.len() > TRANSACTIONS_MAX {
        lines.push("  --output json lists the others".to_owned());
    }
    lines.join("\n") + "\n"
}

fn table_line(table: &TablePlan) -> [String; 6] {
    let origins: BTreeSet<String> = table.sources().map(origin).collect_by_insert();
    let times = || table.ranges.iter().filter_map(KeyRange::time);
    let span = times().min().zip(times().max());
    // Only replicas have counts.
    let is_counted = table.sources().all(|source| source.replica.is_some());
    let estimate = |text| if is_counted { text } else { "unknown".to_owned() };
    [
        table.row.name.clone(),
        estimate(table.counts().items.to_string()),
        estimate(size(table.counts().bytes)),
        format!("{} of {}", table.sources().count(), table.ranges.len()),
        Vec::from_iter(origins).join(", "),
        span.map(|(first, last)| format!("{} to {}", exact_moment(first), exact_moment(last)))
            .unwrap_or_default(),
    ]
}

pub fn json(plan: &Plan) -> Value {
    let range = |range: &KeyRange| {
        let source = range.sources.first();
        json!({
            "partition": source.map(|source| source.row.id.0),
            "source": source.map(origin),
            "slot": source.map(|source| source.end.slot.0),
            "last_entry": range.time().map(exact_moment),
            "adopted_entries": source.map(|source| source.adopted.len()),
            "loss": range.loss,
        })
    };
    let table = |table: &TablePlan| {
        let ranges: Value = table.ranges.iter().map(range).collect();
        json!({ "name": table.row.name, "estimated_items": table.counts().items, "ranges": ranges })
    };
    let node =
        |node: &NodeRow| json!({ "id": node.id.0, "host": node.host, "state": node_state(plan, node) });
    let transaction = |transaction: &Transaction| {
        json!({
            "id": format!("{:032x}", transaction.id),
            "outcome": describe(transaction.outcome).0,
            "items": Value::from_iter(transaction.items.iter().map(item_name)),
            "missing": Value::from_iter(transaction.missing.iter().map(item_name)),
        })
    };
    json!({
        "cluster": plan.cluster.to_string(),
        "nodes": Value::from_iter(plan.nodes.iter().map(node)),
        "catalogue": range(&plan.catalogue_range),
        "users": plan.catalogue.users.len(),
        "tables": Value::from_iter(plan.tables.iter().map(table)),
        "losses": plan.losses(),
        "notes": plan.notes,
        "transactions": Value::from_iter(plan.transactions.iter().map(transaction)),
    })
}

fn origin(source: &Source) -> String {
    source.replica.as_ref().map_or("archive".to_owned(), |replica| format!("node {}", replica.place.node))
}

fn node_state(plan: &Plan, node: &NodeRow) -> String {
    match plan.scanner.shards.iter().filter(|shard| shard.files.addr.node == node.id).count() {
        0 if node.life == NodeStatus::Gone => "removed".to_owned(),
        0 => "lost".to_owned(),
        found if found < node.shards.into() => format!("survivor, only {found} of {} shards", node.shards),
        _ => "survivor".to_owned(),
    }
}

/// An item as in `orders("ann", 7)`.
pub fn item_name((table, key): &ItemKey) -> String {
    let Some((partition, sort)) = decode_key(key) else { return format!("{table}(encoded {})", Hex(key)) };
    let show = |value| match value {
        KeyValue::S(text) => format!("{text:?}"),
        KeyValue::N(number) => number.to_string(),
        KeyValue::B(bytes) => format!("0x{}", Hex(&bytes)),
    };
    format!("{table}({})", Vec::from_iter([partition].into_iter().chain(sort).map(show)).join(", "))
}

/// An outcome's name, and what recovery does.
fn describe(outcome: Outcome) -> (&'static str, &'static str) {
    match outcome {
        Outcome::Incomplete => ("incomplete", "APPLIED IN PART"),
        Outcome::Unverified => ("unverified", "applied, possibly in part, participants unknown"),
        Outcome::Undecided => ("undecided", "rolled back"),
        Outcome::Committed => ("committed", "applied"),
        Outcome::Cancelled => ("cancelled", "rolled back"),
    }
}

impl fmt::Display for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, action) = describe(self.outcome);
        write!(f, "{:032x} {name}, {action}", self.id)?;
        self.items.iter().try_for_each(|item| {
            let note = if self.missing.contains(item) { " is missing" } else { "" };
            write!(f, "; {}{note}", item_name(item))
        })
    }
}
