//! The request that changes a table.

use super::indexes::keys::{Definition, check_definitions};
use super::indexes::{Changed, IndexChanges, IndexUpdate, IndexUpdateJson, check_updates, read_updates};
use super::replicas::{
    ReplicaAction, ReplicaUpdate, ReplicaUpdateJson, check_eventual, read_replica_updates,
};
use super::settings::{EncryptionJson, OnDemandThroughput, SseSpecification, WarmThroughput};
use super::tables::{BILLING_MODES, StreamJson, ThroughputJson, check_units, table_class, units};
use crate::constraint::Constraints;
use crate::decode::decode;
use crate::error::ApiError;
use crate::table_name::TableName;
use evenkeel_model::catalogue::features::StreamView;
use evenkeel_model::catalogue::{SettingsChange, TableClass, TableRow, Throughput};
use serde::Deserialize;
use serde::de::IgnoredAny;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct UpdateJson {
    table_name: Option<String>,
    billing_mode: Option<String>,
    provisioned_throughput: Option<ThroughputJson>,
    deletion_protection_enabled: Option<bool>,
    attribute_definitions: Option<Vec<Definition>>,
    global_secondary_index_updates: Option<Vec<IndexUpdateJson>>,
    stream_specification: Option<StreamJson>,
    replica_updates: Option<Vec<ReplicaUpdateJson>>,
    disassociation_protection_enabled: Option<bool>,
    table_class: Option<String>,
    on_demand_throughput: Option<OnDemandThroughput>,
    warm_throughput: Option<WarmThroughput>,
    #[serde(rename = "SSESpecification")]
    encryption: Option<EncryptionJson>,
    multi_region_consistency: Option<String>,
    global_table_settings_replication_mode: Option<IgnoredAny>,
    global_table_witness_updates: Option<Vec<ReplicaUpdateJson>>,
    vector_index_updates: Option<Vec<IndexUpdateJson>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateTable {
    pub table: TableName,
    /// Whether its throughput is to be provisioned rather than on demand, if the request says so.
    pub provisioned: Option<bool>,
    pub throughput: Option<Throughput>,
    pub deletion_protection: Option<bool>,
    pub class: Option<TableClass>,
    pub on_demand: OnDemandThroughput,
    pub warm: WarmThroughput,
    pub indexes: Vec<IndexUpdate>,
    /// The view type of a new stream, or `Some(None)` to disable the stream.
    pub stream: Option<Option<StreamView>>,
    pub encryption: Option<SseSpecification>,
    pub replicas: Vec<ReplicaUpdate>,
    pub witnesses: Vec<ReplicaUpdate>,
    /// Whether `MultiRegionConsistency` is `STRONG`.
    pub is_strong: bool,
    /// Whether the local replica rejects Disassociate.
    pub disassociation_protection: Option<bool>,
}

const NOTHING_TO_CHANGE: &str = "At least one of ProvisionedThroughput, BillingMode, UpdateStreamEnabled, GlobalSecondaryIndexUpdates or SSESpecification or ReplicaUpdates is required";
const NOT_STRONG: &str = "The parameter MultiRegionConsistency is not supported yet with the value STRONG; omit it, or use EVENTUAL. That applies to this kind of cluster; STRONG works on one cluster that is stretched over three regions: see docs/regions.md and docs/regions.md#stretched-clusters";
const ON_DEMAND_HAS_NO_UNITS: &str =
    "Neither ReadCapacityUnits nor WriteCapacityUnits can be specified when BillingMode is PAY_PER_REQUEST";

impl UpdateTable {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`]; the messages are DynamoDB's.
    pub fn parse(body: &[u8]) -> Result<UpdateTable, ApiError> {
        let json: UpdateJson = decode(body)?;
        let mut constraints = Constraints::default();
        let table = constraints.name_of_table(json.table_name.clone())?;
        constraints.one_of("billingMode", json.billing_mode.as_deref(), &BILLING_MODES);
        let class = table_class(&mut constraints, json.table_class.as_deref());
        check_units(&mut constraints, "", json.provisioned_throughput.as_ref());
        let definitions = json.attribute_definitions.as_deref();
        check_definitions(&mut constraints, definitions.unwrap_or_default());
        let index_updates = json.global_secondary_index_updates.unwrap_or_default();
        let vector_updates = json.vector_index_updates.unwrap_or_default();
        check_updates(&mut constraints, &index_updates, &vector_updates);
        let stream = json.stream_specification.as_ref().map(|stream| stream.check(&mut constraints));
        let consistency = json.multi_region_consistency.as_deref();
        constraints.one_of("multiRegionConsistency", consistency, &["EVENTUAL", "STRONG"]);
        constraints.check()?;
        let provisioned = json.billing_mode.as_deref().map(|mode| mode == "PROVISIONED");
        if provisioned == Some(false) && json.provisioned_throughput.is_some() {
            return Err(ApiError::invalid_values(ON_DEMAND_HAS_NO_UNITS));
        }
        let throughput = json.provisioned_throughput.as_ref().map(units).transpose()?;

        ApiError::reject(&[(
            "GlobalTableSettingsReplicationMode",
            json.global_table_settings_replication_mode.is_some(),
        )])?;
        let deletion_protection = json.deletion_protection_enabled;
        let on_demand = json.on_demand_throughput.unwrap_or_default();
        let warm = json.warm_throughput.unwrap_or_default();
        let encryption = SseSpecification::parse(json.encryption.as_ref())?;
        let request = UpdateTable {
            table,
            provisioned,
            throughput,
            deletion_protection,
            class,
            on_demand,
            warm,
            indexes: read_updates(index_updates, vector_updates, definitions)?,
            stream: stream.map(new_view).transpose()?,
            encryption,
            replicas: read_replica_updates(json.replica_updates.unwrap_or_default(), "replicaUpdates")?,
            witnesses: read_replica_updates(
                json.global_table_witness_updates.unwrap_or_default(),
                "globalTableWitnessUpdates",
            )?,
            is_strong: consistency == Some("STRONG"),
            disassociation_protection: json.disassociation_protection_enabled,
        };
        request.check_combination(consistency == Some("EVENTUAL"))?;
        Ok(request)
    }

    /// Checks the replica updates of a table that is replicated between paired clusters.
    ///
    /// # Errors
    /// What only a stretched cluster accepts.
    pub fn check_eventual(&self) -> Result<(), ApiError> {
        if self.is_strong {
            return Err(ApiError::validation(NOT_STRONG));
        }
        ApiError::reject(&[("GlobalTableWitnessUpdates", !self.witnesses.is_empty())])?;
        check_eventual(&self.replicas)
    }

    /// Whether it has replica or witness updates, or asks for strong consistency.
    pub fn changes_regions(&self) -> bool {
        !self.replicas.is_empty() || !self.witnesses.is_empty() || self.is_strong
    }

    fn check_combination(&self, has_consistency: bool) -> Result<(), ApiError> {
        let alone = |what| {
            Err(ApiError::invalid_values(format_args!("{what} must be the only operation in the request")))
        };
        if has_consistency && !self.has(ReplicaAction::Create) {
            return Err(ApiError::invalid_values(
                "MultiRegionConsistency requires a Create action in ReplicaUpdates",
            ));
        }
        match (self.changes_table(), self.changes_regions(), self.disassociation_protection.is_some()) {
            (false, false, false) => Err(ApiError::validation(NOTHING_TO_CHANGE)),
            (true, _, true) | (_, true, true) => alone("DisassociationProtectionEnabled"),
            (true, true, _) if !self.has(ReplicaAction::Update) => alone("Replica modification"),
            _ => Ok(()),
        }
    }

    /// Whether it has a replica update of this kind.
    pub fn has(&self, action: ReplicaAction) -> bool {
        self.replicas.iter().any(|update| update.action == action)
    }

    /// Whether it changes anything besides replicas and their disassociation protection.
    pub fn changes_table(&self) -> bool {
        self.deletion_protection.is_some() || self.changes_shared_settings()
    }

    /// Whether it changes a setting that all replicas of a global table share.
    pub fn changes_shared_settings(&self) -> bool {
        self.provisioned.is_some()
            || self.throughput.is_some()
            || self.stream.is_some()
            || !self.indexes.is_empty()
            || self.class.is_some()
            || self.on_demand != OnDemandThroughput::default()
            || self.warm != WarmThroughput::default()
            || self.encryption.is_some()
    }

    /// The settings that the request changes.
    ///
    /// # Errors
    /// If they conflict with the billing mode, or decrease the warm throughput.
    pub fn settings_of(&self, row: &TableRow) -> Result<SettingsChange, ApiError> {
        let will_be_provisioned = self.provisioned.unwrap_or(row.throughput.is_some());
        Ok(SettingsChange {
            class: self.class,
            on_demand_max: self.on_demand.for_update(will_be_provisioned)?,
            warm: self.warm.for_update(row)?,
        })
    }

    /// What the request changes about global indexes. `hidden` has their current tables, in their order.
    ///
    /// # Errors
    /// Updates that do not match the table.
    pub fn indexes_of(&self, row: &TableRow, hidden: &[Option<TableRow>]) -> Result<IndexChanges, ApiError> {
        let will_be_provisioned = self.provisioned.unwrap_or(row.throughput.is_some());
        Changed { row, hidden, will_be_provisioned }.changes(&self.indexes)
    }

    /// Checks that the request changes whether the table has a stream.
    ///
    /// # Errors
    /// DynamoDB's messages for a table that is already as the request wants it.
    pub fn check_stream(&self, row: &TableRow) -> Result<(), ApiError> {
        let is_on = row.features.stream.is_some_and(|stream| stream.is_on);
        let text = match (is_on, self.stream) {
            (true, Some(Some(_))) => "Table already has an enabled stream",
            (false, Some(None)) => "Table has no stream to disable",
            _ => return Ok(()),
        };
        Err(ApiError::validation(format!("{text}: TableName: {}", row.name)))
    }

    /// The table's new throughput, if the request changes it.
    ///
    /// # Errors
    /// If it conflicts with the billing mode or is unchanged.
    pub fn throughput_of(&self, row: &TableRow) -> Result<Option<Option<Throughput>>, ApiError> {
        match (self.provisioned, self.throughput) {
            (None, None) => Ok(None),
            (Some(false), _) => Ok(Some(None)),
            (Some(true), None) => Err(ApiError::invalid_values(
                "ProvisionedThroughput must be specified when BillingMode is PROVISIONED",
            )),
            (None, Some(_)) if row.throughput.is_none() => {
                Err(ApiError::invalid_values(ON_DEMAND_HAS_NO_UNITS))
            }
            (_, Some(wanted)) if row.throughput == Some(wanted) => Err(unchanged("table", "table", wanted)),
            (_, Some(wanted)) => Ok(Some(Some(wanted))),
        }
    }
}

/// The view type of the stream to enable; `None` to disable it.
fn new_view(spec: (bool, Option<StreamView>)) -> Result<Option<StreamView>, ApiError> {
    match spec {
        (true, None) => {
            Err(ApiError::invalid_values("If stream is being enabled then UpdateViewType is required"))
        }
        (false, Some(_)) => Err(ApiError::invalid_values(
            "If stream is being disabled, then UpdateViewType must not be specified",
        )),
        (_, view) => Ok(view),
    }
}

/// The error for unchanged provisioned throughput. `what` names the resource, and `kind` its type.
pub(super) fn unchanged(what: &str, kind: &str, units: Throughput) -> ApiError {
    let Throughput { read_units, write_units } = units;
    ApiError::validation(format!(
        "The provisioned throughput for the {what} will not change. The requested value equals the current value. Current ReadCapacityUnits provisioned for the {kind}: {read_units}. Requested ReadCapacityUnits: {read_units}. Current WriteCapacityUnits provisioned for the {kind}: {write_units}. Requested WriteCapacityUnits: {write_units}. Refer to the Amazon DynamoDB Developer Guide for current limits and how to request higher limits."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::indexed_table;

    fn table(throughput: Option<Throughput>) -> TableRow {
        TableRow { throughput, ..indexed_table() }
    }

    #[test]
    fn update_is_validated_against_the_table() {
        let five = Some(Throughput { read_units: 5, write_units: 6 });
        let units = r#""ProvisionedThroughput":{"ReadCapacityUnits":5,"WriteCapacityUnits":6}"#;
        let mode = |mode: &str| format!(r#""BillingMode":"{mode}""#);
        let both = format!("{},{units}", mode("PROVISIONED"));
        let cases = [
            (units.to_owned(), table(None), Err("One or more parameter values were invalid: Neither")),
            (units.to_owned(), table(five), Err("The provisioned throughput for the table will not change.")),
            (both.clone(), table(None), Ok(Some(five))),
            (mode("PAY_PER_REQUEST"), table(five), Ok(Some(None))),
            (mode("PROVISIONED"), table(None), Err("One or more parameter values were invalid: Provisioned")),
            (r#""DeletionProtectionEnabled":true"#.to_owned(), table(five), Ok(None)),
        ];
        for (members, row, expected) in cases {
            let request =
                UpdateTable::parse(format!(r#"{{"TableName":"abc",{members}}}"#).as_bytes()).unwrap();
            match (request.throughput_of(&row), expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{members}"),
                (Err(error), Err(start)) => assert!(error.message.starts_with(start), "{members}: {error}"),
                (found, expected) => panic!("{members}: {found:?}, expected {expected:?}"),
            }
        }
    }

    #[test]
    fn a_request_without_a_change_is_refused() {
        let error = UpdateTable::parse(br#"{"TableName":"abc"}"#).unwrap_err();
        assert_eq!(error.message, NOTHING_TO_CHANGE);
        let nothing = br#"{"TableName":"abc","GlobalSecondaryIndexUpdates":[]}"#;
        assert_eq!(UpdateTable::parse(nothing).unwrap_err().message, NOTHING_TO_CHANGE);
    }

    #[test]
    fn witnesses_and_multi_account_tables_are_refused_by_name() {
        for (name, value) in [
            ("GlobalTableWitnessUpdates", r#"[{"Delete":{"RegionName":"r"}}]"#),
            ("GlobalTableSettingsReplicationMode", r#""ENABLED""#),
        ] {
            let body = format!(r#"{{"TableName":"abc","{name}":{value}}}"#);
            let refused = UpdateTable::parse(body.as_bytes())
                .and_then(|request| request.check_eventual())
                .unwrap_err()
                .message;
            assert_eq!(refused, format!("The parameter {name} is not supported yet"));
        }
    }
}
