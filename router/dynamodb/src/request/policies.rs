//! Requests about the resource policy of a table or stream.

use super::Outcome;
use crate::constraint::Constraints;
use crate::decode::{decode, flag};
use crate::table_name::table_or_stream;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PolicyJson {
    resource_arn: Option<String>,
    policy: Option<String>,
    expected_revision_id: Option<String>,
    #[serde(default, deserialize_with = "flag")]
    confirm_remove_self_resource_access: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyRequest {
    /// The ARN as it was given.
    pub arn: String,
    pub table: String,
    /// For a stream's ARN, the time in its label, in Unix milliseconds.
    pub stream_ms: Option<u64>,
    pub policy: String,
    /// The required revision: 0 for `NO_POLICY`, and `u64::MAX` for an ID that was never issued.
    pub expected_revision: Option<u64>,
    /// Whether the caller accepts being unable to change the policy again.
    pub confirms_lockout: bool,
}

impl PolicyRequest {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`].
    pub fn parse(body: &[u8]) -> Outcome<PolicyRequest> {
        PolicyRequest::read(decode(body)?)
    }

    /// Decodes and checks a body that includes a policy.
    ///
    /// # Errors
    /// See [`decode`].
    pub fn parse_put(body: &[u8]) -> Outcome<PolicyRequest> {
        let json: PolicyJson = decode(body)?;
        let mut constraints = Constraints::default();
        constraints.required("policy", json.policy.as_ref());
        constraints.check()?;
        PolicyRequest::read(json)
    }

    fn read(json: PolicyJson) -> Outcome<PolicyRequest> {
        let arn = json.resource_arn.unwrap_or_default();
        let (table, stream_ms) = table_or_stream(Some(&arn))?;
        let revision = |id: String| match id.as_str() {
            "NO_POLICY" => 0,
            id => id.parse().ok().filter(|revision| *revision > 0).unwrap_or(u64::MAX),
        };
        Ok(PolicyRequest {
            arn,
            table,
            stream_ms,
            policy: json.policy.unwrap_or_default(),
            expected_revision: json.expected_revision_id.map(revision),
            confirms_lockout: json.confirm_remove_self_resource_access.unwrap_or(false),
        })
    }
}
