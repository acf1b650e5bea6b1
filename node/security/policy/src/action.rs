//! Sets of IAM actions.

use crate::pattern::Pattern;

/// DynamoDB's IAM actions, sorted. Policies may also name those of features that Evenkeel lacks. The empty name stands for
/// any other action, which only `*` matches.
#[rustfmt::skip]
pub(crate) const ACTIONS: &[&str] = &[
    "", "AssociateTableReplica", "BatchGetItem", "BatchWriteItem", "ConditionCheckItem", "CreateBackup",
    "CreateGlobalTable", "CreateGlobalTableWitness", "CreateTable", "CreateTableReplica", "DeleteBackup",
    "DeleteGlobalTableWitness", "DeleteItem", "DeleteResourcePolicy", "DeleteTable", "DeleteTableReplica",
    "DescribeBackup", "DescribeBulkOperation", "DescribeContinuousBackups",
    "DescribeContributorInsights", "DescribeEndpoints",
    "DescribeExport", "DescribeGlobalTable", "DescribeGlobalTableSettings", "DescribeImport",
    "DescribeKinesisStreamingDestination", "DescribeLimits", "DescribeReservedCapacity",
    "DescribeReservedCapacityOfferings", "DescribeStream", "DescribeTable", "DescribeTableReplicaAutoScaling",
    "DescribeTimeToLive", "DisableKinesisStreamingDestination", "EnableKinesisStreamingDestination",
    "ExportTableToPointInTime", "GetAbacStatus", "GetItem", "GetRecords", "GetResourcePolicy",
    "GetShardIterator", "ImportTable", "InjectError", "ListBackups", "ListBulkOperations",
    "ListContributorInsights", "ListExports",
    "ListGlobalTables", "ListImports", "ListStreams", "ListTables", "ListTagsOfResource", "PartiQLDelete",
    "PartiQLInsert", "PartiQLSelect", "PartiQLUpdate", "PurchaseReservedCapacityOfferings", "PutItem",
    "PutResourcePolicy", "Query", "ReadDataForReplication", "ReplicateSettings", "RestoreTableFromAwsBackup",
    "RestoreTableFromBackup", "RestoreTableToPointInTime", "Scan", "SearchVectors", "StartAwsBackupJob",
    "TagResource", "UntagResource", "UpdateAbacStatus", "UpdateContinuousBackups",
    "UpdateContributorInsights", "UpdateGlobalTable", "UpdateGlobalTableSettings", "UpdateGlobalTableVersion",
    "UpdateItem", "UpdateKinesisStreamingDestination", "UpdateTable", "UpdateTableReplicaAutoScaling",
    "UpdateTimeToLive", "WriteDataForReplication",
];

/// Operations that IAM authorizes by their parts. They are not actions, but policies often name them.
const COMPOUND_OPERATIONS: &[&str] = &[
    "BatchExecuteStatement",
    "ExecuteStatement",
    "ExecuteTransaction",
    "TransactGetItems",
    "TransactWriteItems",
];

/// Common AWS services that take no part in DynamoDB's requests. `s3` and `kms` do, in exports and encryption.
#[rustfmt::skip]
const UNRELATED_SERVICES: &[&str] = &[
    "account", "apigateway", "application-autoscaling", "autoscaling", "aws-portal", "billing", "budgets",
    "cloudformation", "cloudfront", "cloudtrail", "cloudwatch", "config", "datapipeline", "dax", "ec2", "ecr",
    "ecs", "eks", "elasticache", "events", "glue", "iam", "kinesis", "lambda", "logs", "organizations", "rds",
    "redshift", "route53", "secretsmanager", "ses", "sns", "sqs", "ssm", "states", "sts", "support", "xray",
];

/// Whether a restriction on this service can be ignored. An unknown name may be a misspelling of `dynamodb`.
pub(crate) fn is_unrelated(service: &str) -> bool {
    UNRELATED_SERVICES.iter().any(|known| known.eq_ignore_ascii_case(service))
}

const _: () = assert!(ACTIONS.len() < u128::BITS as usize);

/// The value of `Action` or `NotAction`.
#[derive(Debug, Default)]
pub(crate) struct Actions {
    /// One bit per entry of [`ACTIONS`].
    bits: u128,
    /// The compound operations that it names.
    pub operations: Vec<&'static str>,
    /// The actions of other services that it names.
    pub foreign: Vec<String>,
}

impl Actions {
    pub fn parse(names: Vec<String>) -> Result<Actions, String> {
        let mut actions = Actions::default();
        for name in names {
            let lowercase = name.to_ascii_lowercase();
            let is_service = |service: &str| {
                !service.is_empty()
                    && service.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            };
            match lowercase.split_once(':') {
                None if name == "*" => actions.bits = u128::MAX,
                Some(("dynamodb", action)) => actions.add(&name, &Pattern::wildcards(action))?,
                Some((service, _)) if is_service(service) => actions.foreign.push(name),
                _ => {
                    return Err(format!("invalid action {name:?}: expected a name such as dynamodb:GetItem"));
                }
            }
        }
        Ok(actions)
    }

    fn add(&mut self, name: &str, pattern: &Pattern) -> Result<(), String> {
        let matches = |action: &str| pattern.matches(action.chars().map(|one| one.to_ascii_lowercase()), "");
        let matching = ACTIONS.iter().enumerate().filter(|(_, action)| matches(action));
        let bits: u128 = matching.map(|(index, _)| 1 << index).sum();
        if bits > 1 {
            self.bits |= bits;
            return Ok(());
        }
        let count = self.operations.len();
        self.operations.extend(COMPOUND_OPERATIONS.iter().filter(|operation| matches(operation)));
        if self.operations.len() > count { Ok(()) } else { Err(format!("unknown action {name:?}")) }
    }

    /// All other actions.
    pub fn complement(self) -> Actions {
        Actions { bits: !self.bits & ((1 << ACTIONS.len()) - 1), operations: Vec::new(), ..self }
    }

    /// Whether it names nothing of DynamoDB.
    pub fn is_empty(&self) -> bool {
        self.bits == 0 && self.operations.is_empty()
    }

    pub fn contains(&self, action: &str) -> bool {
        self.bits & (1 << ACTIONS.binary_search(&action).unwrap_or(0)) != 0
    }
}
