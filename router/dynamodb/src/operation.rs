//! Which operation a request is for: one that is supported, one that only DynamoDB has, or an unknown one.

use crate::error::{ApiError, ErrorKind};
use evenkeel_model::catalogue::Permission;

/// The version of the API that every target begins with.
const API: &str = "DynamoDB_20120810.";
/// The target prefix of DynamoDB Streams, which has its own endpoint.
const STREAMS: &str = "DynamoDBStreams_20120810.";

/// The operations of the API that are not supported yet.
const UNSUPPORTED: &[&str] = &[
    "CancelBulkOperation",
    "CreateGlobalTable",
    "DisableKinesisStreamingDestination",
    "EnableKinesisStreamingDestination",
    "StartBulkPutItems",
    "UpdateContributorInsights",
    "UpdateGlobalTable",
    "UpdateGlobalTableSettings",
    "UpdateKinesisStreamingDestination",
    "UpdateTableReplicaAutoScaling",
];

macro_rules! operations {
    ($($(#[$doc:meta])* $name:ident),* $(,)?) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Operation {
            $($(#[$doc])* $name),*
        }

        impl Operation {
            pub const ALL: &[Operation] = &[$(Operation::$name),*];

            pub fn name(self) -> &'static str {
                match self {
                    $(Operation::$name => stringify!($name)),*
                }
            }
        }
    };
}

operations!(
    CreateTable,
    DescribeTable,
    ListTables,
    UpdateTable,
    DeleteTable,
    PutItem,
    GetItem,
    UpdateItem,
    DeleteItem,
    BatchGetItem,
    BatchWriteItem,
    TransactWriteItems,
    /// Reads a consistent snapshot of up to 100 items.
    TransactGetItems,
    ExecuteStatement,
    BatchExecuteStatement,
    ExecuteTransaction,
    Query,
    Scan,
    TagResource,
    UntagResource,
    ListTagsOfResource,
    PutResourcePolicy,
    GetResourcePolicy,
    DeleteResourcePolicy,
    DescribeLimits,
    DescribeEndpoints,
    UpdateTimeToLive,
    DescribeTimeToLive,
    DescribeContinuousBackups,
    ListStreams,
    DescribeStream,
    GetShardIterator,
    GetRecords,
    UpdateContinuousBackups,
    /// Restores a table to a point in time, as a new table.
    RestoreTableToPointInTime,
    CreateBackup,
    DescribeBackup,
    ListBackups,
    DeleteBackup,
    RestoreTableFromBackup,
    /// Exports a table as of a point in time.
    ExportTableToPointInTime,
    DescribeExport,
    ListExports,
    ImportTable,
    DescribeImport,
    ListImports,
    /// Reports that Contributor Insights are disabled.
    DescribeContributorInsights,
    /// Lists no Contributor Insights.
    ListContributorInsights,
    /// Lists no Kinesis destinations.
    DescribeKinesisStreamingDestination,
    /// Lists no auto scaling settings.
    DescribeTableReplicaAutoScaling,
    /// Finds no bulk operation.
    DescribeBulkOperation,
    /// Lists no bulk operations.
    ListBulkOperations,
    /// Finds no global table of version 2017.11.29.
    DescribeGlobalTable,
    /// Finds no settings of such a table.
    DescribeGlobalTableSettings,
    /// Lists no such tables.
    ListGlobalTables,
    SearchVectors,
);

/// The permissions that allow an operation if no IAM policy statement applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// This permission on each of its tables. A restore also needs read permission on its source.
    Requires(Permission),
    AnyPermission,
    /// Each PartiQL statement needs that of the equivalent operation.
    PerStatement,
    /// A listing, which shows only tables on which the user has a permission, and may name only those.
    Filtered,
    /// None.
    AnyUser,
}

impl Operation {
    pub fn rule(self) -> Rule {
        match self {
            Operation::GetItem
            | Operation::BatchGetItem
            | Operation::TransactGetItems
            | Operation::Query
            | Operation::Scan
            | Operation::SearchVectors
            | Operation::GetShardIterator
            | Operation::GetRecords
            | Operation::CreateBackup
            | Operation::ExportTableToPointInTime => Rule::Requires(Permission::Read),
            Operation::PutItem
            | Operation::UpdateItem
            | Operation::DeleteItem
            | Operation::BatchWriteItem
            | Operation::TransactWriteItems => Rule::Requires(Permission::Write),
            Operation::CreateTable
            | Operation::UpdateTable
            | Operation::DeleteTable
            | Operation::TagResource
            | Operation::UntagResource
            | Operation::UpdateTimeToLive
            | Operation::PutResourcePolicy
            | Operation::DeleteResourcePolicy
            | Operation::UpdateContinuousBackups
            | Operation::DeleteBackup
            | Operation::ImportTable
            | Operation::RestoreTableFromBackup
            | Operation::RestoreTableToPointInTime => Rule::Requires(Permission::Manage),
            Operation::ExecuteStatement
            | Operation::BatchExecuteStatement
            | Operation::ExecuteTransaction => Rule::PerStatement,
            Operation::DescribeTable
            | Operation::ListTagsOfResource
            | Operation::GetResourcePolicy
            | Operation::DescribeTimeToLive
            | Operation::DescribeContinuousBackups
            | Operation::DescribeStream
            | Operation::DescribeBackup
            | Operation::DescribeExport
            | Operation::DescribeImport
            | Operation::DescribeContributorInsights
            | Operation::DescribeKinesisStreamingDestination
            | Operation::DescribeTableReplicaAutoScaling => Rule::AnyPermission,
            Operation::ListTables
            | Operation::ListStreams
            | Operation::ListBackups
            | Operation::ListExports
            | Operation::ListImports
            | Operation::ListContributorInsights => Rule::Filtered,
            Operation::DescribeLimits
            | Operation::DescribeEndpoints
            | Operation::DescribeBulkOperation
            | Operation::ListBulkOperations
            | Operation::DescribeGlobalTable
            | Operation::DescribeGlobalTableSettings
            | Operation::ListGlobalTables => Rule::AnyUser,
        }
    }

    /// Whether it changes no items, and so can still be rejected after it has run.
    pub fn is_read_only(self) -> bool {
        matches!(
            self,
            Operation::GetItem
                | Operation::BatchGetItem
                | Operation::TransactGetItems
                | Operation::Query
                | Operation::Scan
                | Operation::SearchVectors
                | Operation::GetRecords
        )
    }

    /// The operation's target prefix.
    fn api(self) -> &'static str {
        match self {
            Operation::ListStreams
            | Operation::DescribeStream
            | Operation::GetShardIterator
            | Operation::GetRecords => STREAMS,
            _ => API,
        }
    }

    /// The operation that a target header names, such as `DynamoDB_20120810.GetItem`.
    ///
    /// # Errors
    /// An UnknownOperationException. Its text differs for operations that are not supported yet and those that
    /// DynamoDB does not have either.
    pub fn from_target(target: Option<&str>) -> Result<Operation, ApiError> {
        let unknown = |text: String| Err(ApiError::new(ErrorKind::UnknownOperation, text));
        let Some(target) = target else {
            return unknown(format!("The request has no header X-Amz-Target, such as {API}GetItem"));
        };
        let is_asked = |operation: &Operation| target.strip_prefix(operation.api()) == Some(operation.name());
        if let Some(operation) = Operation::ALL.iter().copied().find(is_asked) {
            return Ok(operation);
        }
        match target.strip_prefix(API).filter(|name| UNSUPPORTED.contains(name)) {
            Some(name) => Err(ApiError::unimplemented(name)),
            None => unknown(format!("There is no operation {target}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_resolve_or_are_reported_by_name() {
        for operation in Operation::ALL {
            let target = format!("{}{}", operation.api(), operation.name());
            assert_eq!(Operation::from_target(Some(&target)), Ok(*operation));
            assert!(!UNSUPPORTED.contains(&operation.name()), "{operation:?} is there");
        }
        let cases = [
            (
                Some("DynamoDB_20120810.CreateGlobalTable"),
                "The operation CreateGlobalTable is not supported yet",
            ),
            (Some("DynamoDB_20120810.GetRecords"), "There is no operation DynamoDB_20120810.GetRecords"),
            (
                Some("DynamoDBStreams_20120810.GetItem"),
                "There is no operation DynamoDBStreams_20120810.GetItem",
            ),
            (Some("GetItem"), "There is no operation GetItem"),
            (None, "The request has no header X-Amz-Target, such as DynamoDB_20120810.GetItem"),
        ];
        for (target, text) in cases {
            let error = Operation::from_target(target).unwrap_err();
            assert_eq!(
                (error.kind, error.message.as_str()),
                (ErrorKind::UnknownOperation, text),
                "{target:?}"
            );
        }
    }
}
