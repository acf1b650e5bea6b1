//! IAM policies on users, roles, tables and streams: parsing, storage format and evaluation, without I/O.
//!
//! An explicit Deny wins, then any Allow or the user's permissions; everything else is denied. The parser rejects whatever
//! the evaluator does not understand, because a skipped Deny is a grant.
//!
//! Regions and accounts are compared with the cluster's [`Home`] when a policy is compiled, so they cost a request nothing.

mod action;
mod condition;
mod date;
mod deletion;
mod file;
mod home;
mod json;
mod network;
mod pattern;
mod policies;
mod policy;
mod premises;
mod principal;
mod resource;
mod role;
mod row;
mod statement;
mod stored;
#[cfg(test)]
mod tests;

pub use condition::{Context, Origin};
pub use deletion::{DELETED_ROLE_PREFIX, Deletion, generation_setting};
pub use file::document_in_file;
pub use home::{HOME_SETTING, Home, is_account};
pub use network::Network;
pub use policies::Policies;
pub use policy::{DOCUMENT_BYTES_MAX, Policy, PolicyError, require_premises};
pub use premises::Routers;
pub use principal::Principal;
pub use resource::{Resource, stream_label, stream_time};
pub use role::{
    ASSUME_ROLE, CompiledRole, ISSUER_PREFIX, ROLE_PREFIX, Role, TAG_SESSION, TrustPolicy, WebIdentity,
    provider,
};
pub use statement::{Decision, Scope};
pub use stored::{Holder, INHERITED_POLICY, RETIRED_POLICY, StoredPolicy, is_policy_name};
