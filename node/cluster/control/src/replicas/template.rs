//! A global table's shared settings: taken from a table, edited by requests, and applied to each replica. No I/O.

use crate::error::ControlError;
use crate::table_spec::features::{change_expiry, change_indexes, change_stream};
use crate::table_spec::has_index_in_flight;
use crate::table_spec::index_capacity::IndexCapacity;
use crate::table_spec::validation::features::check_features;
use crate::table_spec::validation::throughput;
use evenkeel_model::TableId;
use evenkeel_model::catalogue::features::{GlobalIndex, IndexStatus, Stream, StreamView};
use evenkeel_model::catalogue::global::{
    Capacity, Descriptor, GlobalTableRow, HISTORY_MAX, Member, Overrides,
};
use evenkeel_model::catalogue::pairing::check_region_name;
use evenkeel_model::catalogue::{
    FIRST_VERSION, Rates, SettingsChange, TableFeatures, TableRow, TableSettings, Throughput,
};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_wire::message::{ArchivedUpdateFullTable, ArchivedUpdateTable};
use std::collections::BTreeSet;

/// The number of replicas of a global table. Every write is sent to each.
const REPLICAS_MAX: usize = 16;
const SSE_KEY_BYTES_MAX: usize = 2048;
/// The key of an SSESpecification that names none.
const DEFAULT_SSE_KEY: &str = "alias/aws/dynamodb";

/// An UpdateTable request.
pub(crate) struct SharedChange<'a> {
    pub table: &'a ArchivedUpdateTable,
    pub settings: SettingsChange,
    pub features: Option<&'a ArchivedUpdateFullTable>,
    pub indexes: &'a IndexCapacity,
}

impl SharedChange<'_> {
    /// Whether it changes only regional settings.
    pub fn is_empty(&self) -> bool {
        self.table.billing.is_none()
            && self.settings == SettingsChange::default()
            && self
                .features
                .is_none_or(|full| full.index.is_none() && full.stream.is_none() && full.expiry.is_none())
            && self.indexes.throughputs.is_empty()
            && self.indexes.settings.is_empty()
    }

    /// Edits a copy of the row's descriptor. `local` is the replica's table.
    pub(super) fn apply(
        &self,
        row: &GlobalTableRow,
        mut local: TableRow,
        next: &mut Descriptor,
        now_ms: u64,
    ) -> Result<(), ControlError> {
        if let Some(change) = self.features.and_then(|full| full.stream.as_ref()) {
            change_stream(&mut local, change, now_ms)?;
            return invalid(format!(
                "Cannot disable the stream of global table {}; remove its replicas first",
                local.name
            ));
        }
        if let Some(change) = self.features.and_then(|full| full.expiry.as_ref()) {
            change_expiry(&mut next.template, change)?;
        }
        if let Some(change) = self.features.and_then(|full| full.index.as_ref()) {
            if shared_indexes(&local) != next.template.features.global {
                return Err(ControlError::IndexInProgress(local.name));
            }
            let blocks_deletions = has_index_in_flight(&local);
            change_indexes(&mut local, change, blocks_deletions, now_ms)?;
            next.template.features.global = shared_indexes(&local);
        }
        self.indexes.check(&next.template)?;
        self.apply_capacity(row.own, next, now_ms);
        prune_overrides(next);
        Ok(())
    }

    /// A setting that the calling replica overrides changes only there.
    fn apply_capacity(&self, own: u64, next: &mut Descriptor, now_ms: u64) {
        let Descriptor { members, template, indexes, .. } = next;
        let Some(Member { overrides, .. }) = members.iter_mut().find(|member| member.id == own) else {
            return;
        };
        if let Some(billing) = self.table.billing.as_ref() {
            let shared =
                divert_reads(throughput(billing), template.throughput, overrides.read_units.as_mut());
            template.pay_by(shared, now_ms);
        }
        let mut settings = self.settings;
        divert(&mut settings.class, &mut overrides.class);
        divert(&mut settings.on_demand_max.read_units, &mut overrides.on_demand_read_units_max);
        template.settings.change(settings, now_ms);
        let mut change = |name: &String| {
            let old = indexes
                .iter()
                .find(|(known, _)| known == name)
                .map(|(_, old)| old.clone())
                .unwrap_or_default();
            let is_named = self.indexes.throughputs.get(name).is_some_and(Option::is_some);
            let reads = overrides.index_read_units.iter_mut().find(|(known, _)| is_named && known == name);
            let requested = self.indexes.throughput_of(template, name, old.throughput);
            let throughput = divert_reads(requested, old.throughput, reads.map(|(_, units)| units));
            let mut settings = TableSettings::new(settings_of(&old));
            settings.change(self.indexes.settings.get(name).copied().unwrap_or_default(), now_ms);
            let on_demand_max = if throughput.is_none() { settings.on_demand_max } else { Rates::default() };
            (name.clone(), Capacity { throughput, on_demand_max, warm: settings.warm })
        };
        *indexes = template.features.global.iter().map(|index| change(&index.name)).collect();
    }
}

/// Moves a requested value to an existing override.
fn divert<T>(requested: &mut Option<T>, overridden: &mut Option<T>) {
    if requested.is_some() && overridden.is_some() {
        *overridden = requested.take();
    }
}

/// Moves requested read units to an existing override. Returns the new shared throughput.
fn divert_reads(
    requested: Option<Throughput>,
    shared: Option<Throughput>,
    overridden: Option<&mut u64>,
) -> Option<Throughput> {
    let (Some(new), Some(old), Some(overridden)) = (requested, shared, overridden) else { return requested };
    *overridden = new.read_units;
    with_reads(requested, Some(old.read_units))
}

fn with_reads(throughput: Option<Throughput>, read_units: Option<u64>) -> Option<Throughput> {
    throughput.map(|shared| Throughput { read_units: read_units.unwrap_or(shared.read_units), ..shared })
}

fn invalid(text: String) -> Result<(), ControlError> {
    Err(ControlError::Invalid(text))
}

/// Checks a descriptor of the named table, which may come from another region.
pub(super) fn validate(descriptor: &Descriptor, name: &str) -> Result<(), ControlError> {
    let Descriptor { members, template, .. } = descriptor;
    if members.len() > REPLICAS_MAX {
        return invalid(format!("a global table can have at most {REPLICAS_MAX} replicas"));
    }
    if members
        .iter()
        .filter_map(|member| member.overrides.sse_key.as_ref())
        .any(|key| key.len() > SSE_KEY_BYTES_MAX)
    {
        return invalid(format!("KMSMasterKeyId can have at most {SSE_KEY_BYTES_MAX} bytes"));
    }
    let regions: BTreeSet<_> = members.iter().map(|member| member.region.as_str()).collect_by_insert();
    let ids = [0].into_iter().chain(members.iter().map(|member| member.id)).chain([descriptor.next_id]);
    let is_valid = template.name == name
        && template.features.stream.is_some()
        && ids.is_sorted_by(|a, b| a < b)
        && regions.len() == members.len()
        && regions.into_iter().all(|region| check_region_name(region).is_ok())
        && descriptor.history.len() <= HISTORY_MAX
        && descriptor.revision.max(descriptor.epoch).max(descriptor.next_id) < u64::MAX / 2;
    if is_valid {
        check_features(template)
    } else {
        invalid(format!("the descriptor of table {name} is malformed"))
    }
}

/// Marks an edited descriptor if existing replicas must change their tables.
pub(super) fn count_change(old: &Descriptor, next: &mut Descriptor) {
    let is_overridden =
        |member: &Member| old.member(member.id).is_some_and(|old| old.overrides != member.overrides);
    if (&old.template, &old.indexes, old.has_sse) != (&next.template, &next.indexes, next.has_sse)
        || next.members.iter().any(is_overridden)
    {
        next.settings_version += 1;
    }
}

/// The shared settings of a table, with the stream that it has or will get.
pub(super) fn of_table(table: &TableRow) -> TableRow {
    let view = table
        .features
        .stream
        .filter(|stream| stream.is_on)
        .map_or(StreamView::NewAndOldImages, |stream| stream.view);
    let features = TableFeatures {
        version: FIRST_VERSION,
        local: table.features.local.clone(),
        global: shared_indexes(table),
        stream: Some(Stream { view, since: FIRST_VERSION, made_ms: 0, is_on: true }),
        expiry: table.features.expiry.clone(),
        ..TableFeatures::default()
    };
    TableRow {
        throughput: table.throughput,
        on_demand_since_ms: table.on_demand_since_ms,
        settings: TableSettings { restored: None, import: None, class_changed_ms: None, ..table.settings },
        features,
        ..TableRow::new(TableId::default(), table.name.clone(), table.schema.clone())
    }
}

pub(super) fn capacity_of(table: &TableRow) -> Capacity {
    Capacity {
        throughput: table.throughput,
        on_demand_max: table.settings.on_demand_max,
        warm: table.settings.warm,
    }
}

/// An index without its regional state, as it is before its creation.
fn shared_index(index: &GlobalIndex) -> GlobalIndex {
    GlobalIndex { table: TableId::default(), status: IndexStatus::Creating, ..index.clone() }
}

pub(super) fn shared_indexes(table: &TableRow) -> Vec<GlobalIndex> {
    table
        .features
        .global
        .iter()
        .filter(|index| index.status != IndexStatus::Deleting)
        .map(shared_index)
        .collect()
}

/// Adds to the overrides of a region's replica.
pub(super) fn override_settings(
    next: &mut Descriptor,
    region: &str,
    change: &Overrides,
) -> Result<(), ControlError> {
    let Descriptor { members, template: TableRow { name, throughput, .. }, indexes, .. } = next;
    let member = members.iter_mut().find(|member| member.region == region);
    let overrides = &mut member.ok_or_else(|| not_a_member(name, region))?.overrides;
    let mut provisioned =
        change.read_units.iter().chain(change.index_read_units.iter().map(|(_, units)| units));
    if throughput.is_none() && provisioned.any(|&units| units > 0) {
        return invalid(format!("ProvisionedThroughputOverride requires that table {name} is PROVISIONED"));
    }
    if throughput.is_some() && change.on_demand_read_units_max > Some(0) {
        return invalid(format!("OnDemandThroughputOverride requires that table {name} is PAY_PER_REQUEST"));
    }
    for (index, units) in &change.index_read_units {
        if indexes.iter().all(|(known, _)| known != index) {
            return invalid(format!("table {name} has no global index {index:.255}"));
        }
        overrides.index_read_units.retain(|(known, _)| known != index);
        overrides.index_read_units.push((index.clone(), *units));
    }
    overrides.read_units = change.read_units.or(overrides.read_units);
    overrides.on_demand_read_units_max =
        change.on_demand_read_units_max.or(overrides.on_demand_read_units_max);
    overrides.class = change.class.or(overrides.class);
    if let Some(key) = &change.sse_key {
        if !next.has_sse {
            return invalid(format!("KMSMasterKeyId requires that table {name} has an SSESpecification"));
        }
        overrides.sse_key = sse_override(key.as_bytes());
    }
    prune_overrides(next);
    Ok(())
}

/// Drops the overrides that were removed, or belong to another billing mode or a deleted index.
pub(super) fn prune_overrides(next: &mut Descriptor) {
    let is_provisioned = next.template.throughput.is_some();
    for Member { overrides, .. } in &mut next.members {
        overrides.read_units.take_if(|units| *units == 0 || !is_provisioned);
        overrides.on_demand_read_units_max.take_if(|units| *units == 0 || is_provisioned);
        let exists = |name: &String| next.indexes.iter().any(|(known, _)| known == name);
        overrides.index_read_units.retain(|(name, units)| *units > 0 && is_provisioned && exists(name));
    }
}

/// The override that gives a replica this key.
pub(super) fn sse_override(key: &[u8]) -> Option<String> {
    (key != DEFAULT_SSE_KEY.as_bytes()).then(|| String::from_utf8_lossy(key).into_owned())
}

/// The key of the local replica's SSESpecification.
pub(super) fn sse_key(row: &GlobalTableRow) -> Option<&str> {
    row.descriptor.has_sse.then(|| row.local().overrides.sse_key.as_deref().unwrap_or(DEFAULT_SSE_KEY))
}

/// The change that sets a capacity's limits and removes all others.
fn settings_of(capacity: &Capacity) -> SettingsChange {
    let Rates { read_units, write_units } = capacity.on_demand_max;
    let on_demand_max = Rates { read_units: read_units.or(Some(0)), write_units: write_units.or(Some(0)) };
    SettingsChange { on_demand_max, warm: capacity.warm, ..SettingsChange::default() }
}

/// The throughput and the settings of the local replica.
pub(super) fn local_settings(row: &GlobalTableRow) -> (Option<Throughput>, SettingsChange) {
    let template = &row.descriptor.template;
    let overrides = &row.local().overrides;
    let mut settings = settings_of(&capacity_of(template));
    settings.class = overrides.class.or(template.settings.class);
    settings.on_demand_max.read_units =
        overrides.on_demand_read_units_max.or(settings.on_demand_max.read_units);
    (with_reads(template.throughput, overrides.read_units), settings)
}

/// The capacity of the local replica's indexes.
pub(super) fn index_capacity(row: &GlobalTableRow) -> IndexCapacity {
    let mut local = IndexCapacity::default();
    for (name, shared) in &row.descriptor.indexes {
        let reads = row.local().overrides.index_read_units.iter().find(|(known, _)| known == name);
        local.throughputs.insert(name.clone(), with_reads(shared.throughput, reads.map(|(_, units)| *units)));
        local.settings.insert(name.clone(), settings_of(shared));
    }
    local
}

/// Gives a replica's table its settings, and starts at most one index change. Returns whether no other is needed.
pub(super) fn follow(row: &GlobalTableRow, table: &mut TableRow, now_ms: u64) -> bool {
    let template = &row.descriptor.template;
    let (throughput, settings) = local_settings(row);
    if table.throughput != throughput {
        table.pay_by(throughput, now_ms);
    }
    table.settings.change(settings, now_ms);
    table.features.expiry.clone_from(&template.features.expiry);
    let wanted = shared_indexes(template);
    let present = shared_indexes(table);
    let is_idle = !has_index_in_flight(table);
    let mut deletable =
        table.features.global.iter_mut().filter(|index| is_idle || index.status == IndexStatus::Backfilling);
    if let Some(obsolete) = deletable.find(|index| !wanted.contains(&shared_index(index))) {
        obsolete.status = IndexStatus::Deleting;
    } else if is_idle {
        table.features.global.extend(wanted.iter().find(|index| !present.contains(index)).cloned());
    }
    shared_indexes(table) == wanted
}

/// Terraform matches DynamoDB's wording.
pub(super) fn not_a_member(table: &str, region: &str) -> ControlError {
    ControlError::Invalid(format!(
        "Replica specified in the Replica Update or Replica Delete action of the request was not found: {region:.64} is \
         not part of the global table {table}"
    ))
}
