//! Policies as security rows of the catalogue, which are deleted with their user or table.
//!
//! | row name | policy |
//! |---|---|
//! | `user/NAME/policy/POLICY` | one of a user's |
//! | `table/ID/policy` | a table's |
//! | `table/ID/stream-policy` | that of a table's latest stream |
//! | `table/ID/stream/TIME/policy` | that of a retired stream |
//! | `table/ID/stream/TIME/table-policy` | that of its deleted table |
//!
//! The value is a [`StoredPolicy`] in JSON.

use crate::home::Home;
use crate::policy::{Policy, PolicyError, require_premises};
use crate::premises::Routers;
use crate::resource::Resource;
use crate::row;
use crate::statement::Scope;
use evenkeel_model::TableId;
use evenkeel_model::catalogue::streams::split_stream_security_name;
use evenkeel_model::catalogue::{SecurityRow, table_security_name, user_security_name};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The setting that holds a retired stream's policy.
pub const RETIRED_POLICY: &str = "policy";
/// The setting that holds the policy of a retired stream's deleted table, whose Deny statements still apply.
pub const INHERITED_POLICY: &str = "table-policy";
const POLICY_NAME_BYTES_MAX: usize = 128;

/// What a policy is attached to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Holder {
    /// A user or `role/NAME`, and the policy's name.
    User(String, String),
    Table(String),
    /// A table's stream, and its creation time in Unix milliseconds.
    Stream(String, u64),
}

/// A document with its holder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredPolicy {
    pub holder: Holder,
    /// False if it was accepted without effect. It then stays so, even in releases that understand it.
    pub is_enforced: bool,
    /// The text as it was given.
    pub document: String,
}

/// Whether a user's policy may have this name: 1 to 128 of `a-z A-Z 0-9 + = , . @ _ -`, as in IAM.
pub fn is_policy_name(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"+=,.@_-".contains(&byte);
    (1..=POLICY_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(allowed)
}

impl Holder {
    /// The name of its security row. For users, the table is ignored.
    pub fn row_name(&self, table: TableId) -> String {
        match self {
            Holder::User(user, name) => user_security_name(user, &format!("policy/{name}")),
            Holder::Table(_) => table_security_name(table, "policy"),
            Holder::Stream(..) => table_security_name(table, "stream-policy"),
        }
    }

    pub fn scope(&self) -> Scope<'_> {
        match self {
            Holder::User(..) => Scope::User,
            Holder::Table(table) => Scope::Resource(Resource::Table(table)),
            Holder::Stream(table, made_ms) => Scope::Resource(Resource::Stream(table, *made_ms)),
        }
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Holder::User(role, name) if role.starts_with(crate::ROLE_PREFIX) => {
                write!(f, "policy {name} of {role}")
            }
            Holder::User(user, name) => write!(f, "policy {name} of user {user}"),
            Holder::Table(table) => write!(f, "the policy of table {table}"),
            Holder::Stream(table, _) => write!(f, "the stream policy of table {table}"),
        }
    }
}

impl StoredPolicy {
    /// The value of its security row.
    pub fn encode(&self) -> Vec<u8> {
        row::encode(self)
    }

    /// Decodes the value of a security row; `None` if it is not a policy.
    pub fn decode(value: &[u8]) -> Option<StoredPolicy> {
        row::decode(value)
    }

    /// The policy in a security row, if the row's name fits its holder: routers may write only the rows of tables.
    pub fn from_row(row: &SecurityRow) -> Option<StoredPolicy> {
        let table = TableId(row.name.split('/').nth(1)?.parse().unwrap_or(0));
        StoredPolicy::decode(&row.value).filter(|stored| {
            match (&stored.holder, split_stream_security_name(&row.name)) {
                (Holder::Stream(_, made_ms), Some(setting)) => setting == (*made_ms, RETIRED_POLICY),
                (holder, _) => holder.row_name(table) == row.name,
            }
        })
    }

    /// The policy of a deleted table in a security row, and the creation time of the stream that inherited it.
    pub(crate) fn inherited(row: &SecurityRow) -> Option<(StoredPolicy, u64)> {
        let (made_ms, _) =
            split_stream_security_name(&row.name).filter(|(_, part)| *part == INHERITED_POLICY)?;
        let stored =
            StoredPolicy::decode(&row.value).filter(|stored| matches!(stored.holder, Holder::Table(_)))?;
        Some((stored, made_ms))
    }

    /// Compiles the document for a cluster.
    ///
    /// # Errors
    /// Those of [`Policy::parse`].
    pub fn compile(&self, home: &Home) -> Result<Policy, PolicyError> {
        Policy::parse_at(&self.document, self.holder.scope(), Some(home))
    }

    /// Compiles a document that is about to be stored. `is_stored` if its holder has the same one already.
    ///
    /// # Errors
    /// Those of [`Policy::parse`] and [`require_premises`].
    pub fn validate(&self, home: &Home, routers: &Routers, is_stored: bool) -> Result<Policy, PolicyError> {
        let policy = self.compile(home)?;
        require_premises(policy.unmet_premises(home, routers), is_stored)?;
        Ok(policy)
    }
}
