//! The one declaration of every operation, and which one a request is for: one that is supported, one that only
//! DynamoDB has, or an unknown one.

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

/// No column has a default, so an operation does not compile without all of them.
macro_rules! operations {
    ($(
        $(#[$doc:meta])*
        $name:ident: $api:ident, $class:ident, $rule:ident $(($permission:ident))?, $region:ident, $replica:ident;
    )*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Operation {
            $($(#[$doc])* $name),*
        }

        /// In the order of the variants.
        static DECLARATIONS: [Declaration; Operation::ALL.len()] = [$(Declaration {
            name: stringify!($name),
            api: $api,
            class: Class::$class,
            rule: Rule::$rule $((Permission::$permission))?,
            region: Region::$region,
            replica: CatalogueReplica::$replica,
        }),*];

        impl Operation {
            pub const ALL: &[Operation] = &[$(Operation::$name),*];
        }
    };
}

// Name: target prefix, class, rule, region, catalogue replica;
operations! {
    CreateTable: API, Manages, Requires(Manage), Own, Leader;
    DescribeTable: API, ReadsSettings, AnyPermission, Signed, Local;
    ListTables: API, ReadsSettings, Filtered, Own, Local;
    UpdateTable: API, Manages, Requires(Manage), Signed, Leader;
    DeleteTable: API, Manages, Requires(Manage), Own, Leader;
    PutItem: API, WritesItems, Requires(Write), Own, Leader;
    GetItem: API, ReadsItems, Requires(Read), Own, Leader;
    UpdateItem: API, WritesItems, Requires(Write), Own, Leader;
    DeleteItem: API, WritesItems, Requires(Write), Own, Leader;
    BatchGetItem: API, ReadsItems, Requires(Read), Own, Leader;
    BatchWriteItem: API, WritesItems, Requires(Write), Own, Leader;
    TransactWriteItems: API, WritesItems, Requires(Write), Own, Leader;
    /// Reads a consistent snapshot of up to 100 items.
    TransactGetItems: API, ReadsItems, Requires(Read), Own, Leader;
    ExecuteStatement: API, Statements, PerStatement, Own, Leader;
    BatchExecuteStatement: API, Statements, PerStatement, Own, Leader;
    ExecuteTransaction: API, Statements, PerStatement, Own, Leader;
    Query: API, ReadsItems, Requires(Read), Own, Leader;
    Scan: API, ReadsItems, Requires(Read), Own, Leader;
    TagResource: API, Manages, Requires(Manage), Signed, Leader;
    UntagResource: API, Manages, Requires(Manage), Signed, Leader;
    ListTagsOfResource: API, ReadsSettings, AnyPermission, Signed, Local;
    PutResourcePolicy: API, Manages, Requires(Manage), Signed, Leader;
    GetResourcePolicy: API, ReadsSettings, AnyPermission, Signed, Leader;
    DeleteResourcePolicy: API, Manages, Requires(Manage), Signed, Leader;
    DescribeLimits: API, ReadsSettings, AnyUser, Own, Leader;
    DescribeEndpoints: API, ReadsSettings, AnyUser, Own, Leader;
    UpdateTimeToLive: API, Manages, Requires(Manage), Own, Leader;
    DescribeTimeToLive: API, ReadsSettings, AnyPermission, Signed, Local;
    DescribeContinuousBackups: API, ReadsSettings, AnyPermission, Signed, Leader;
    ListStreams: STREAMS, ReadsSettings, Filtered, Own, Leader;
    DescribeStream: STREAMS, ReadsSettings, AnyPermission, Own, Leader;
    GetShardIterator: STREAMS, SeeksStream, Requires(Read), Own, Leader;
    GetRecords: STREAMS, ReadsItems, Requires(Read), Own, Leader;
    UpdateContinuousBackups: API, Manages, Requires(Manage), Signed, Leader;
    /// Restores a table to a point in time, as a new table.
    RestoreTableToPointInTime: API, Manages, Requires(Manage), Own, Leader;
    CreateBackup: API, Manages, Requires(Read), Own, Leader;
    DescribeBackup: API, ReadsSettings, AnyPermission, Own, Leader;
    ListBackups: API, ReadsSettings, Filtered, Own, Leader;
    DeleteBackup: API, Manages, Requires(Manage), Own, Leader;
    RestoreTableFromBackup: API, Manages, Requires(Manage), Own, Leader;
    /// Exports a table as of a point in time.
    ExportTableToPointInTime: API, Manages, Requires(Read), Own, Leader;
    DescribeExport: API, ReadsSettings, AnyPermission, Own, Leader;
    ListExports: API, ReadsSettings, Filtered, Own, Leader;
    ImportTable: API, Manages, Requires(Manage), Own, Leader;
    DescribeImport: API, ReadsSettings, AnyPermission, Own, Leader;
    ListImports: API, ReadsSettings, Filtered, Own, Leader;
    /// Reports that Contributor Insights are disabled.
    DescribeContributorInsights: API, ReadsSettings, AnyPermission, Own, Leader;
    /// Lists no Contributor Insights.
    ListContributorInsights: API, ReadsSettings, Filtered, Own, Leader;
    /// Lists no Kinesis destinations.
    DescribeKinesisStreamingDestination: API, ReadsSettings, AnyPermission, Own, Leader;
    /// Lists no auto scaling settings.
    DescribeTableReplicaAutoScaling: API, ReadsSettings, AnyPermission, Own, Leader;
    /// Finds no bulk operation.
    DescribeBulkOperation: API, ReadsSettings, AnyUser, Own, Leader;
    /// Lists no bulk operations.
    ListBulkOperations: API, ReadsSettings, AnyUser, Own, Leader;
    /// Finds no global table of version 2017.11.29.
    DescribeGlobalTable: API, ReadsSettings, AnyUser, Own, Leader;
    /// Finds no settings of such a table.
    DescribeGlobalTableSettings: API, ReadsSettings, AnyUser, Own, Leader;
    /// Lists no such tables.
    ListGlobalTables: API, ReadsSettings, AnyUser, Own, Leader;
    SearchVectors: API, ReadsItems, Requires(Read), Own, Leader;
}

struct Declaration {
    name: &'static str,
    api: &'static str,
    class: Class,
    rule: Rule,
    region: Region,
    replica: CatalogueReplica,
}

/// What an operation does. This decides how it is audited, and whether it counts towards availability.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    ReadsItems,
    WritesItems,
    /// PartiQL, which reads unless one of its statements writes.
    Statements,
    /// Finds a position in a stream. It is audited as a read of items, but returns none.
    SeeksStream,
    ReadsSettings,
    Manages,
}

/// The region in which an operation runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Region {
    /// That of the router. It is rejected if it is signed for a paired region.
    Own,
    /// The one for which it is signed, if a pairing lets the router forward it.
    Signed,
}

/// The replica of the catalogue that answers an operation while its region is isolated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CatalogueReplica {
    Leader,
    /// The region's own.
    Local,
}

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
    #[inline]
    fn declaration(self) -> &'static Declaration {
        &DECLARATIONS[self as usize]
    }

    #[inline]
    pub fn name(self) -> &'static str {
        self.declaration().name
    }

    #[inline]
    pub fn class(self) -> Class {
        self.declaration().class
    }

    #[inline]
    pub fn rule(self) -> Rule {
        self.declaration().rule
    }

    pub fn region(self) -> Region {
        self.declaration().region
    }

    pub fn catalogue_replica(self) -> CatalogueReplica {
        self.declaration().replica
    }

    /// Whether it changes no items, and so can still be rejected after it has run.
    #[inline]
    pub fn is_read_only(self) -> bool {
        self.class() == Class::ReadsItems
    }

    /// The operation's target prefix.
    fn api(self) -> &'static str {
        self.declaration().api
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
    use evenkeel_policy::{Decision, Policy, Resource, Scope};

    /// Nodes evaluate policies too, so their crate cannot take its actions from this one.
    #[test]
    fn a_policy_can_deny_each_operation_by_its_name() {
        for name in Operation::ALL.iter().map(|operation| operation.name()) {
            let document =
                format!(r#"{{"Statement":{{"Effect":"Deny","Action":"dynamodb:{name}","Resource":"*"}}}}"#);
            let policy = Policy::parse(&document, Scope::User).expect(name);
            assert_eq!(policy.decide("ann", name, Resource::Table("orders"), None), Decision::Deny, "{name}");
        }
    }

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
