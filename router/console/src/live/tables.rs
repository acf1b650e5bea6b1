//! Tables with their rates and sizes, and running jobs. What the catalogue last said is kept while it is unavailable.

use super::lock;
use super::series::rounded;
use evenkeel_availability::is_own;
use evenkeel_client_core::health;
use evenkeel_client_core::{Client, TableRow, TableStatus};
use evenkeel_model::TableId;
use evenkeel_model::catalogue::features::{IndexStatus, is_hidden};
use evenkeel_model::cold::{IndirectSort, SortedMap};
use evenkeel_process::samples::{Detail, Rates};
use evenkeel_tasks::TaskSet;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Tables measured per refresh, in rotation. Each takes one request per partition.
const MEASURED_MAX: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Catalogue {
    tables: SortedMap<TableId, Table>,
    /// The age of each archived table's newest restorable time, in milliseconds.
    restorable_age_ms: SortedMap<TableId, u64>,
    /// Whether the last attempt to list them succeeded.
    is_current: bool,
}

struct Table {
    row: TableRow,
    size: Size,
}

#[derive(Clone, Copy, Default)]
struct Size {
    requested_at: Option<Instant>,
    /// Items and bytes.
    counts: Option<(u64, u64)>,
    /// The progress of a restore, from 0 to 1.
    restored: Option<f64>,
}

/// Lists the tables, and measures those that have waited longest.
pub async fn refresh(client: Client, catalogue: Arc<Mutex<Catalogue>>) {
    let client = client.within(TIMEOUT);
    let Ok(rows) = client.tables().await else {
        lock(&catalogue).is_current = false;
        return;
    };
    let due = lock(&catalogue).update(rows);
    let tasks: TaskSet<()> =
        due.into_iter().map(|table| measure(client.clone(), table, catalogue.clone())).collect();
    let (_, restorable) = tokio::join!(tasks.join_all(), health::restorable(&client, false));
    let tables = restorable.unwrap_or_default().tables;
    lock(&catalogue).restorable_age_ms =
        tables.iter().filter_map(|table| Some((table.id, table.known_age_ms()?))).collect();
}

async fn measure(client: Client, Table { row, mut size }: Table, catalogue: Arc<Mutex<Catalogue>>) {
    size.requested_at = Some(Instant::now());
    if row.status == TableStatus::Active {
        size.counts = client.table_counts(&row).await.ok().or(size.counts);
    } else if row.settings.restored.is_some()
        && let Ok(restore) = client.restoring(&row.name).await
    {
        size.restored = Some((restore.bytes_done as f64 / restore.bytes.max(1) as f64).min(1.0));
    }
    lock(&catalogue).tables.entry(row.id).and_modify(|table| table.size = size);
}

impl Catalogue {
    /// Replaces the rows, and returns the tables to measure.
    fn update(&mut self, mut rows: Vec<TableRow>) -> Vec<Table> {
        rows.retain(|row| !is_hidden(&row.name));
        let size = |id| self.tables.get(&id).map(|table| table.size).unwrap_or_default();
        self.tables = rows.into_iter().map(|row| (row.id, Table { size: size(row.id), row })).collect();
        self.is_current = true;
        let mut due: Vec<&Table> = self.tables.values().collect();
        due.sort_indirect_by_key(|table| table.size.requested_at);
        due.iter()
            .take(MEASURED_MAX)
            .map(|table| Table { row: table.row.clone(), size: table.size })
            .collect()
    }

    /// The tables and jobs as JSON. Without `activity`, rates are unknown.
    pub fn view(&self, activity: Option<Detail>) -> Value {
        let has_rates = activity.is_some();
        let Detail { tables: mut routed, table_ids, jobs, .. } = activity.unwrap_or_default();
        let mut jobs: Vec<Value> = jobs.iter().map(|text| json!({ "text": text })).collect();
        let mut tables = Vec::new();
        for table @ Table { row, size } in self.tables.values() {
            let mut served = Rates::default();
            for id in row.features.global.iter().map(|index| index.table).chain([row.id]) {
                served.add(table_ids.get(&id.0).copied().unwrap_or_default(), 1.0);
            }
            let rates = has_rates.then(|| rates(routed.remove(&row.name).unwrap_or_default(), served));
            tables.push(json!({
                "name": row.name,
                "status": row.status.name(),
                "is_own": is_own(&row.name),
                "units": row.throughput.map(|units| [units.read_units, units.write_units]),
                "items": size.counts.map(|(items, _)| items),
                "bytes": size.counts.map(|(_, bytes)| bytes),
                "rates": rates,
                "restorable_age_ms": self.restorable_age_ms.get(&row.id),
            }));
            jobs.extend(table.jobs());
        }
        // Routers name their busy tables even if the catalogue cannot be read.
        for (name, routed) in routed {
            tables.push(
                json!({ "is_own": is_own(&name), "name": name, "rates": rates(routed, Rates::default()) }),
            );
        }
        json!({ "is_current": self.is_current, "tables": tables, "jobs": jobs })
    }
}

/// Combines two partial views: routers miss native clients, and nodes miss requests that fail before they are served.
fn rates(routed: Rates, served: Rates) -> Value {
    json!({
        "reads": rounded(routed.reads.max(served.reads)),
        "writes": rounded(routed.writes.max(served.writes)),
        "failed": rounded(routed.failed),
        "throttled": rounded(routed.throttled + served.throttled),
    })
}

impl Table {
    fn jobs(&self) -> impl Iterator<Item = Value> {
        let name = &self.row.name;
        let own = match self.row.status {
            TableStatus::Active => None,
            TableStatus::Creating if self.row.settings.restored.is_some() => {
                Some(json!({ "text": format!("Restore of {name}"), "progress": self.size.restored }))
            }
            TableStatus::Creating => Some(json!({ "text": format!("Creation of {name}") })),
            TableStatus::Deleting => Some(json!({ "text": format!("Deletion of {name}") })),
        };
        own.into_iter().chain(self.row.features.global.iter().filter_map(move |index| {
            let kind = match index.status {
                IndexStatus::Active => return None,
                IndexStatus::Creating | IndexStatus::Backfilling => "Backfill",
                IndexStatus::Deleting => "Deletion",
            };
            Some(json!({ "text": format!("{kind} of index {} of {name}", index.name) }))
        }))
    }
}
