//! Restore requests, from a point in time or a backup.

use super::indexes::{
    IndexSettings, NewIndexes, RequestedIndex, check_compatible, check_kept, check_vectors, kept_global,
    kept_local, kept_vectors,
};
use super::settings::{EncryptionJson, OnDemandThroughput, SseSpecification};
use super::tables::{BILLING_MODES, ThroughputJson, check_units_at, units};
use super::{Outcome, TableAccess};
use crate::constraint::Constraints;
use crate::decode::{decode, flag, time};
use crate::error::ApiError;
use crate::job_arn::JobArn;
use crate::table_name::TableName;
use evenkeel_model::catalogue::{Rates, SettingsChange, TableFeatures, TableRow, Throughput};
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RestoreJson {
    source_table_arn: Option<String>,
    source_table_name: Option<String>,
    backup_arn: Option<String>,
    target_table_name: Option<String>,
    #[serde(default, deserialize_with = "flag")]
    use_latest_restorable_time: Option<bool>,
    #[serde(default, deserialize_with = "time")]
    restore_date_time: Option<i64>,
    billing_mode_override: Option<String>,
    provisioned_throughput_override: Option<ThroughputJson>,
    on_demand_throughput_override: Option<OnDemandThroughput>,
    local_secondary_index_override: Option<Vec<RequestedIndex>>,
    global_secondary_index_override: Option<Vec<RequestedIndex>>,
    vector_index_override: Option<Vec<RequestedIndex>>,
    #[serde(rename = "SSESpecificationOverride")]
    encryption_override: Option<EncryptionJson>,
}

/// Restores a table to a point in time, as a new table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreTableToPointInTime {
    pub source: TableName,
    pub target: TableName,
    /// The time in Unix milliseconds; `None` for the latest restorable time.
    pub at_ms: Option<i64>,
    pub overrides: Overrides,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreTableFromBackup {
    pub backup: JobArn,
    pub target: TableName,
    pub overrides: Overrides,
}

/// Settings in which a restored table differs from its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overrides {
    is_on_demand: Option<bool>,
    throughput: Option<Throughput>,
    on_demand: OnDemandThroughput,
    local: Option<Vec<RequestedIndex>>,
    global: Option<Vec<RequestedIndex>>,
    vector: Option<Vec<RequestedIndex>>,
    pub encryption: Option<SseSpecification>,
}

/// A restored table's configuration, apart from its key schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredTable {
    /// Provisioned throughput, or `None` for on demand.
    pub throughput: Option<Throughput>,
    pub settings: SettingsChange,
    pub features: TableFeatures,
    /// The provisioned throughput of global indexes that differ from the table.
    pub throughputs: Vec<(String, Option<Throughput>)>,
    pub index_settings: IndexSettings,
}

impl RestoreTableToPointInTime {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`]; the messages are DynamoDB's.
    pub fn parse(body: &[u8]) -> Outcome<RestoreTableToPointInTime> {
        let json: RestoreJson = decode(body)?;
        let mut constraints = Constraints::default();
        let name = json.source_table_name.clone();
        let arn = json.source_table_arn.clone();
        let is_named_twice = name.is_some() && arn.is_some();
        let source = constraints.name_of_table_at("sourceTableName", name.or(arn))?;
        let target = json.check(&mut constraints)?;
        constraints.check()?;
        let invalid = |text: &str| Err(ApiError::validation(format!("Invalid Request: {text}")));
        if is_named_twice {
            return invalid("Must provide exactly one of: sourceTableArn, sourceTableName");
        }
        match (json.restore_date_time, json.use_latest_restorable_time == Some(true)) {
            (Some(_), true) => invalid(
                "Both RestoreDateTime and UseLatestRestorableTime cannot be set for point-in-time restore request. \
                 Please specify either RestoreDateTime time or UseLatestRestorableTime",
            ),
            (None, false) => invalid(
                "Either one of RestoreDateTime or UseLatestRestorableTime must be specified, but not both",
            ),
            (at_ms, _) => {
                Ok(RestoreTableToPointInTime { source, target, at_ms, overrides: json.overrides()? })
            }
        }
    }
}

impl RestoreTableFromBackup {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`]; the messages are DynamoDB's.
    pub fn parse(body: &[u8]) -> Outcome<RestoreTableFromBackup> {
        let json: RestoreJson = decode(body)?;
        let backup = JobArn::of_backup(json.backup_arn.as_deref())?;
        let mut constraints = Constraints::default();
        let target = json.check(&mut constraints)?;
        constraints.check()?;
        Ok(RestoreTableFromBackup { backup, target, overrides: json.overrides()? })
    }
}

impl RestoreJson {
    /// Records violations in the members common to both requests, and returns the target table.
    fn check(&self, constraints: &mut Constraints) -> Outcome<TableName> {
        let throughput = self.provisioned_throughput_override.as_ref();
        check_units_at(constraints, "provisionedThroughputOverride", throughput);
        constraints.one_of("billingModeOverride", self.billing_mode_override.as_deref(), &BILLING_MODES);
        let target = constraints.name_of_table_at("targetTableName", self.target_table_name.clone())?;
        let global = self.global_secondary_index_override.as_deref();
        let local = self.local_secondary_index_override.as_deref();
        check_kept(constraints, global, local);
        check_vectors(
            constraints,
            "vectorIndexOverride",
            self.vector_index_override.as_deref().unwrap_or_default(),
        );
        Ok(target)
    }

    fn overrides(self) -> Outcome<Overrides> {
        Ok(Overrides {
            is_on_demand: self.billing_mode_override.map(|mode| mode == "PAY_PER_REQUEST"),
            throughput: self.provisioned_throughput_override.as_ref().map(units).transpose()?,
            on_demand: self.on_demand_throughput_override.unwrap_or_default(),
            local: self.local_secondary_index_override,
            global: self.global_secondary_index_override,
            vector: self.vector_index_override,
            encryption: SseSpecification::parse(self.encryption_override.as_ref())?,
        })
    }
}

impl Overrides {
    /// Applies the overrides to a source table, whose global indexes have these `hidden` tables.
    ///
    /// # Errors
    /// Overrides that do not fit it, or each other; the messages are DynamoDB's.
    pub fn apply(&self, source: &TableRow, hidden: &[TableRow]) -> Outcome<RestoredTable> {
        let throughput = self.throughput_of(source)?;
        let mut on_demand_max = self.on_demand.for_create(throughput)?;
        if throughput.is_none() {
            let Rates { read_units, write_units } = source.settings.on_demand_max;
            on_demand_max.read_units = on_demand_max.read_units.or(read_units);
            on_demand_max.write_units = on_demand_max.write_units.or(write_units);
        }
        let settings =
            SettingsChange { class: source.settings.class, on_demand_max, ..SettingsChange::default() };
        let local = kept_local(self.local.as_deref(), source)?;
        let NewIndexes { mut global, throughputs, settings: index_settings, .. } =
            kept_global(self.global.as_deref(), source, hidden, throughput)?;
        global.extend(kept_vectors(self.vector.as_deref(), source)?);
        check_compatible(&global, throughput.is_some())?;
        let features = TableFeatures { local, global, ..TableFeatures::default() };
        Ok(RestoredTable { throughput, settings, features, throughputs, index_settings })
    }

    fn throughput_of(&self, source: &TableRow) -> Outcome<Option<Throughput>> {
        let is_on_demand = self.is_on_demand.unwrap_or(source.throughput.is_none());
        let invalid = |text: &str| Err(ApiError::validation(format!("Invalid Request: {text}")));
        match (is_on_demand, self.throughput) {
            (true, None) => Ok(None),
            (true, Some(_)) if self.is_on_demand.is_some() => invalid(
                "Cannot override ProvisionedThroughput if BillingMode is overridden to PAY_PER_REQUEST",
            ),
            (true, Some(_)) => {
                invalid("Cannot override ProvisionedThroughput unless BillingMode is PROVISIONED")
            }
            (false, None) if source.throughput.is_none() => {
                invalid("Must override ProvisionedThroughput if BillingMode is overridden to PROVISIONED")
            }
            (false, throughput) => Ok(throughput.or(source.throughput)),
        }
    }
}

impl TableAccess for RestoreTableToPointInTime {
    fn tables(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&*self.target)
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        [self.source.as_given(), self.target.as_given()].into_iter()
    }

    fn source(&self) -> Option<&str> {
        Some(&self.source)
    }
}

impl TableAccess for RestoreTableFromBackup {
    fn tables(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&*self.target)
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        [self.backup.full.as_str(), self.target.as_given()].into_iter()
    }

    fn source(&self) -> Option<&str> {
        Some(&self.backup.table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::indexed_table;
    use evenkeel_model::catalogue::TableClass;

    const FIVE: Throughput = Throughput { read_units: 5, write_units: 5 };

    fn parse(members: &str) -> Result<RestoreTableToPointInTime, String> {
        let body = format!(r#"{{"TargetTableName":"again",{members}}}"#);
        RestoreTableToPointInTime::parse(body.as_bytes()).map_err(|error| error.message)
    }

    fn apply(source: &TableRow, members: &str) -> Result<RestoredTable, String> {
        let members = format!(r#""SourceTableName":"abc","UseLatestRestorableTime":true{members}"#);
        parse(&members)?.overrides.apply(source, &[]).map_err(|error| error.message)
    }

    #[test]
    fn restore_requires_one_source_and_one_time() {
        let arn = "arn:aws:dynamodb:eu-west-1:000000000000:table/abc";
        let spec = parse(&format!(r#""SourceTableArn":"{arn}","RestoreDateTime":1700000000.125"#)).unwrap();
        assert_eq!((&*spec.source, &*spec.target, spec.at_ms), ("abc", "again", Some(1_700_000_000_125)));
        let latest = parse(r#""SourceTableName":"abc","UseLatestRestorableTime":true"#).unwrap();
        assert_eq!(latest.at_ms, None);
        let both = format!(r#""SourceTableName":"abc","SourceTableArn":"{arn}","RestoreDateTime":1"#);
        for (members, text) in [
            (both.as_str(), "Must provide exactly one of: sourceTableArn, sourceTableName"),
            (
                r#""RestoreDateTime":1"#,
                "The parameter 'TableName' is required but was not present in the request",
            ),
            (
                r#""SourceTableName":"abc""#,
                "Either one of RestoreDateTime or UseLatestRestorableTime must be",
            ),
            (
                r#""SourceTableName":"abc","RestoreDateTime":1,"UseLatestRestorableTime":true"#,
                "Both RestoreDateTime and UseLatestRestorableTime cannot be set",
            ),
            (r#""SourceTableName":"a b","RestoreDateTime":1"#, "Value 'a b' at 'sourceTableName' failed to"),
        ] {
            let found = parse(members).unwrap_err();
            assert!(found.contains(text), "{members}: {found}");
        }
    }

    #[test]
    fn restored_table_inherits_settings_unless_overridden() {
        let mut source = indexed_table();
        source.settings.class = Some(TableClass::StandardInfrequentAccess);
        source.settings.on_demand_max = Rates { read_units: Some(7), write_units: Some(8) };
        source.throughput = None;
        let same = apply(&source, "").unwrap();
        assert_eq!((same.throughput, same.settings.class), (None, source.settings.class));
        assert_eq!(same.settings.on_demand_max, source.settings.on_demand_max);
        assert_eq!(
            (&same.features.local, &same.features.global),
            (&source.features.local, &source.features.global)
        );
        let units = r#","ProvisionedThroughputOverride":{"ReadCapacityUnits":5,"WriteCapacityUnits":5}"#;
        let provisioned = apply(&source, &format!(r#"{units},"BillingModeOverride":"PROVISIONED""#)).unwrap();
        assert_eq!(
            (provisioned.throughput, provisioned.settings.on_demand_max),
            (Some(FIVE), Rates::default())
        );
        for (members, text) in [
            (units.to_owned(), "Cannot override ProvisionedThroughput unless BillingMode is PROVISIONED"),
            (
                format!(r#"{units},"BillingModeOverride":"PAY_PER_REQUEST""#),
                "if BillingMode is overridden to PAY",
            ),
            (r#","BillingModeOverride":"PROVISIONED""#.to_owned(), "Must override ProvisionedThroughput"),
        ] {
            let found = apply(&source, &members).unwrap_err();
            assert!(found.contains(text), "{members}: {found}");
        }
    }

    #[test]
    fn indexes_are_those_of_the_source_or_none() {
        let mut source = indexed_table();
        source.throughput = Some(FIVE);
        let global = |name: &str, kind: &str, more: &str| {
            format!(
                r#","GlobalSecondaryIndexOverride":[{{"IndexName":"{name}","KeySchema":[{{"AttributeName":"city",
                "KeyType":"HASH"}}],"Projection":{{"ProjectionType":"{kind}"}}{more}}}]"#
            )
        };
        let kept = apply(&source, &global("renamed", "ALL", "")).unwrap().features;
        assert_eq!((kept.global.len(), kept.global[0].name.as_str()), (1, "renamed"));
        assert_eq!(kept.global[0].kind, source.features.global[0].kind);
        assert_eq!(kept.local, source.features.local);
        let none = apply(&source, r#","GlobalSecondaryIndexOverride":[]"#).unwrap();
        assert!(none.features.global.is_empty());
        let units = r#","ProvisionedThroughput":{"ReadCapacityUnits":6,"WriteCapacityUnits":5}"#;
        let own = apply(&source, &global("byCity", "ALL", units)).unwrap().throughputs;
        assert_eq!(own, [("byCity".to_owned(), Some(Throughput { read_units: 6, ..FIVE }))]);
        assert_eq!(apply(&source, r#","LocalSecondaryIndexOverride":[]"#).unwrap().features.local, []);
        let error = apply(&source, &global("byCity", "KEYS_ONLY", "")).unwrap_err();
        assert!(error.contains("Index byCity does not match a secondary index"), "{error}");
    }
}
