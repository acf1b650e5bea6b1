//! Throttling errors, for requests that exceed a table's throughput. SDKs back off for long after these, so cluster
//! overload uses other errors.

use crate::error::{ApiError, ErrorKind, ThrottlingReason};
use crate::operation::Operation;
use crate::reply::table_arn;
use evenkeel_model::catalogue::{Rates, TableRow, is_hidden};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExceededLimit {
    Table,
    KeyRange,
    /// A global index's capacity: a lagging index applies backpressure to writes.
    Index,
}

impl ApiError {
    pub fn throttled(
        exceeded: ExceededLimit,
        operation: Operation,
        region: &str,
        table: &TableRow,
    ) -> ApiError {
        let Rates { read_units, write_units } = match table.throughput {
            Some(units) => Rates { read_units: Some(units.read_units), write_units: Some(units.write_units) },
            None => table.settings.on_demand_max,
        };
        let (access, unit, limit) = if operation.is_read_only() {
            ("Read", "read", read_units)
        } else {
            ("Write", "write", write_units)
        };
        let limit = limit.map(|limit| format!(": {limit} {unit} units per second")).unwrap_or_default();
        let of_index = is_hidden(&table.name);
        let scope = if of_index || exceeded == ExceededLimit::Index { "Index" } else { "Table" };
        let (what, message) = match (exceeded, table.throughput) {
            (ExceededLimit::KeyRange, _) if operation == Operation::SearchVectors => (
                "KeyRange",
                "The searches exceed the work limit of one partition of the index. Search less often, lower TopK, \
                 or spread the vectors over more HASH values"
                    .to_owned(),
            ),
            (ExceededLimit::KeyRange, _) => (
                "KeyRange",
                format!(
                    "The {unit}s of neighbouring keys exceed the throughput limit of one partition. Spread \
                     them over more keys; under sustained load the partition is split if that divides the load"
                ),
            ),
            (ExceededLimit::Table, Some(_)) if of_index => (
                "Provisioned",
                format!(
                    "The level of configured provisioned throughput for one or more global secondary indexes of the \
                     table was exceeded{limit}. Consider increasing your provisioning level for the under-provisioned \
                     global secondary indexes with the UpdateTable API"
                ),
            ),
            (ExceededLimit::Index, _) => (
                "KeyRange",
                "A global secondary index of the table is too far behind its writes. Spread the values of the index's \
                 partition key over more of them"
                    .to_owned(),
            ),
            (ExceededLimit::Table, Some(_)) => (
                "Provisioned",
                format!(
                    "The level of configured provisioned throughput for the table was exceeded{limit}. Consider \
                     increasing your provisioning level with the UpdateTable API."
                ),
            ),
            (ExceededLimit::Table, None) => (
                "MaxOnDemand",
                format!(
                    "Throughput exceeds the maximum OnDemandThroughput configured on the table{limit}. Consider \
                     increasing Max{access}RequestUnits with the UpdateTable API."
                ),
            ),
        };
        let kind = match table.throughput {
            Some(_) => ErrorKind::ThroughputExceeded,
            None => ErrorKind::Throttling,
        };
        let reason = format!("{scope}{access}{what}ThroughputExceeded");
        let throttling = Box::new(ThrottlingReason { reason, resource: table_arn(region, &table.name) });
        ApiError { throttling: Some(throttling), ..ApiError::new(kind, message) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::indexed_table;
    use evenkeel_model::catalogue::{TableFeatures, TableSettings, Throughput};
    use serde_json::Value;

    fn table(throughput: Option<Throughput>) -> TableRow {
        let on_demand_max = Rates { read_units: Some(7), write_units: None };
        let settings = TableSettings { on_demand_max, ..TableSettings::default() };
        let features = TableFeatures::default();
        TableRow { name: "orders".into(), throughput, settings, features, ..indexed_table() }
    }

    #[test]
    fn a_throttle_names_its_reason_and_its_table_where_sdks_look_for_them() {
        let provisioned = table(Some(Throughput { read_units: 5, write_units: 6 }));
        let on_demand = table(None);
        let exceeded = "ProvisionedThroughputExceededException";
        let cases = [
            (
                (ExceededLimit::Table, Operation::PutItem, &provisioned),
                (exceeded, "ThrottlingReasons", "TableWriteProvisionedThroughputExceeded"),
                ": 6 write units per second",
            ),
            (
                (ExceededLimit::KeyRange, Operation::Query, &provisioned),
                (exceeded, "ThrottlingReasons", "TableReadKeyRangeThroughputExceeded"),
                "The reads of neighbouring keys",
            ),
            (
                (ExceededLimit::KeyRange, Operation::SearchVectors, &on_demand),
                ("ThrottlingException", "throttlingReasons", "TableReadKeyRangeThroughputExceeded"),
                "more HASH values",
            ),
            (
                (ExceededLimit::Table, Operation::BatchGetItem, &on_demand),
                ("ThrottlingException", "throttlingReasons", "TableReadMaxOnDemandThroughputExceeded"),
                ": 7 read units per second. Consider increasing MaxReadRequestUnits",
            ),
            (
                (ExceededLimit::KeyRange, Operation::BatchWriteItem, &on_demand),
                ("ThrottlingException", "throttlingReasons", "TableWriteKeyRangeThroughputExceeded"),
                "The writes of neighbouring keys",
            ),
        ];
        for ((exceeded, operation, table), (name, list, reason), text) in cases {
            let error = ApiError::throttled(exceeded, operation, "eu-west-1", table);
            let mut body = Vec::new();
            error.write_json(&mut body);
            let body: Value = serde_json::from_slice(&body).unwrap();
            assert_eq!(error.status(), 400);
            assert!(body["__type"].as_str().unwrap().ends_with(&format!("#{name}")), "{body}");
            assert_eq!(body[list][0]["reason"], reason, "{body}");
            assert_eq!(body[list][0]["resource"], "arn:aws:dynamodb:eu-west-1:000000000000:table/orders");
            assert!(body["message"].as_str().unwrap().contains(text), "{body}");
        }
    }

    #[test]
    fn a_throttle_of_an_index_names_the_index() {
        let mut index = table(Some(Throughput { read_units: 5, write_units: 6 }));
        index.name = "orders:byCity".into();
        let error = ApiError::throttled(ExceededLimit::Table, Operation::Query, "eu-west-1", &index);
        assert!(error.message.contains("one or more global secondary indexes"), "{error}");
        let reason = error.throttling.unwrap();
        assert_eq!(reason.reason, "IndexReadProvisionedThroughputExceeded");
        assert!(reason.resource.ends_with(":table/orders/index/byCity"), "{}", reason.resource);

        let units = Some(Throughput { read_units: 5, write_units: 6 });
        let error = ApiError::throttled(ExceededLimit::Index, Operation::PutItem, "eu-west-1", &table(units));
        assert!(error.message.contains("too far behind") && !error.message.contains('6'), "{error}");
        assert_eq!(error.throttling.unwrap().reason, "IndexWriteKeyRangeThroughputExceeded");
    }
}
