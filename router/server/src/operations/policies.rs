//! Resource policies of tables and streams.

use super::Call;
use super::control_retries::changed_revision;
use super::tables::{change_error, named_row};
use crate::permissions::missing;
use crate::reports::RunningRouters;
use crate::response::{ApiResponse, api_error};
use evenkeel_dynamodb::request::PolicyRequest;
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation, Rule, resource_not_found};
use evenkeel_model::catalogue::Permission;
use evenkeel_model::catalogue::streams::stream_security_name;
use evenkeel_policy::{
    Decision, Holder, Home, Policy, PolicyError, RETIRED_POLICY, Scope, StoredPolicy, require_premises,
};
use serde_json::json;

/// The actions on items that are not operations, and their permissions.
const ITEM_ACTIONS: [(&str, Permission); 5] = [
    ("PartiQLSelect", Permission::Read),
    ("PartiQLInsert", Permission::Write),
    ("PartiQLUpdate", Permission::Write),
    ("PartiQLDelete", Permission::Write),
    ("ConditionCheckItem", Permission::Write),
];

struct Attachment {
    holder: Holder,
    row_name: String,
    /// The row's revision, or 0. The row may still hold the policy of an earlier stream.
    revision: u64,
    stored: Option<StoredPolicy>,
}

impl Attachment {
    async fn read(call: &Call<'_>, request: &PolicyRequest) -> Result<Attachment, ApiError> {
        let (holder, row_name) = if let Some(made_ms) = request.stream_ms {
            let owner = call.stream_owner(&request.table, made_ms).await?;
            let (table, is_retired) = owner.ok_or_else(|| resource_not_found(&request.arn))?;
            let holder = Holder::Stream(table.name, made_ms);
            let row_name = if is_retired {
                stream_security_name(table.id, made_ms, RETIRED_POLICY)
            } else {
                holder.row_name(table.id)
            };
            (holder, row_name)
        } else {
            let table = named_row(call.client, &request.table).await?;
            let holder = Holder::Table(table.name);
            let row_name = holder.row_name(table.id);
            (holder, row_name)
        };
        let row = call.client.security_row(&row_name).await.map_err(api_error)?;
        let stored = row.as_ref().and_then(StoredPolicy::from_row).filter(|stored| stored.holder == holder);
        Ok(Attachment { holder, row_name, revision: row.map_or(0, |row| row.revision), stored })
    }

    /// The revision that the row must still have when it is changed.
    fn precondition(&self, request: &PolicyRequest) -> Result<Option<u64>, ApiError> {
        let shown = if self.stored.is_some() { self.revision } else { 0 };
        match request.expected_revision {
            Some(expected) if expected != shown => Err(not_found(request)),
            expected => Ok(expected.map(|_| self.revision)),
        }
    }
}

pub async fn put(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(PolicyRequest::parse_put).await?;
    if let Some(revision) = changed_revision(call) {
        return Ok(respond_revision(revision));
    }
    let current = Attachment::read(call, &request).await?;
    let stored =
        StoredPolicy { holder: current.holder.clone(), is_enforced: true, document: request.policy.clone() };
    let is_stored = current.stored.as_ref() == Some(&stored);
    let stored = validate(call, stored, is_stored, request.confirms_lockout).await?;
    let expected = current.precondition(&request)?;
    let revision = match call.client.change_security(&current.row_name, Some(stored.encode()), expected).await
    {
        Ok(revision) => revision.ok_or_else(|| not_found(&request))?,
        Err(error) => return Err(change_error(&request.table, error)),
    };
    Ok(respond_revision(revision))
}

pub async fn get(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(PolicyRequest::parse).await?;
    let Attachment { stored, revision, .. } = Attachment::read(call, &request).await?;
    let document = stored.ok_or_else(|| not_found(&request))?.document;
    Ok(respond(json!({ "Policy": document, "RevisionId": revision.to_string() })))
}

/// DeleteResourcePolicy. Without a policy it succeeds, unless the request expects a revision.
pub async fn delete(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(PolicyRequest::parse).await?;
    if let Some(revision) = changed_revision(call) {
        return Ok(respond_revision(revision));
    }
    let current = Attachment::read(call, &request).await?;
    let expected = current.precondition(&request)?;
    if current.stored.is_none() {
        return if expected.is_some() { Err(not_found(&request)) } else { Ok(respond(json!({}))) };
    }
    let deleted = call.client.change_security(&current.row_name, None, expected).await;
    deleted.map_err(|error| change_error(&request.table, error))?.ok_or_else(|| not_found(&request))?;
    Ok(respond_revision(current.revision))
}

/// Checks a policy that the caller wants to attach. `is_stored` if it is attached already.
pub(super) async fn validate(
    call: &Call<'_>,
    stored: StoredPolicy,
    is_stored: bool,
    confirms_lockout: bool,
) -> Result<StoredPolicy, ApiError> {
    let invalid =
        |error: PolicyError| ApiError::invalid_values(format_args!("Invalid policy document: {error}"));
    let mut home = Home::from_rows(&call.client.known_security());
    let mut routers = call.router.cloned().unwrap_or_default();
    if stored.compile(&home).is_ok_and(|policy| !policy.unmet_premises(&home, &routers).is_empty()) {
        // The account or region may have just been set, and an application's client caches no settings.
        home = Home::from_rows(&call.client.scope_rows().await.map_err(api_error)?);
        if call.router.is_none() {
            routers = match RunningRouters::read(call.client).await {
                Ok(running) => running.for_policies(),
                // Only an administrator can list them.
                Err(_) => routers,
            };
        }
    }
    let policy = match stored.compile(&home) {
        Ok(policy) => policy,
        Err(error) if call.accept_without_effect && !matches!(error, PolicyError::TooLarge(_)) => {
            tracing::warn!(reason = error.to_string(), "{} is accepted without effect", stored.holder);
            return Ok(StoredPolicy { is_enforced: false, ..stored });
        }
        Err(error) => return Err(invalid(error)),
    };
    let mut unmet = policy.unmet_premises(&home, &routers);
    if call.accept_without_effect {
        // An Allow for another account has no effect by itself, so the other statements stay enforced.
        unmet.retain(|premise| !matches!(premise, PolicyError::UnknownAccount(..)));
    }
    require_premises(unmet, is_stored).map_err(invalid)?;
    check_own_access(call, &stored.holder, &policy, confirms_lockout)?;
    for warning in policy.warnings(stored.holder.scope()).into_iter().chain(policy.excess_grants()) {
        tracing::warn!(warning, "{} may not do what is intended", stored.holder);
    }
    Ok(stored)
}

/// Rejects a policy that locks the caller out by accident, or turns its manage permission into access to items.
fn check_own_access(
    call: &Call<'_>,
    holder: &Holder,
    new: &Policy,
    confirms_lockout: bool,
) -> Result<(), ApiError> {
    let Scope::Resource(resource) = holder.scope() else { return Ok(()) };
    let put = Operation::PutResourcePolicy.name();
    let table = resource.table();
    let context = call.context();
    let signer = call.caller.signer.as_ref();
    let user = signer.map(|signer| signer.principal()).unwrap_or_default();
    let has = |needed, shows| {
        signer.is_none_or(|signer| missing(&signer.rights, Rule::Requires(needed), table, shows).is_none())
    };
    let decide = |is_included: &dyn Fn(&Holder) -> bool| match call.caller.policies(table) {
        Some((_, policies)) => policies.decide_among(is_included, user, put, resource, Some(&context)),
        None => Decision::Unspecified,
    };
    let afterwards = decide(&|other| other != holder).max(new.decide(user, put, resource, Some(&context)));
    if !confirms_lockout && !afterwards.permits(has(Permission::Manage, false) || !call.caller.is_enforced) {
        let text = "The new resource policy will not allow you to update the resource policy in the future.";
        return Err(ApiError::new(ErrorKind::AccessDenied, text));
    }
    // As in IAM, an explicit Allow of PutResourcePolicy may grant anything.
    if decide(&|_| true) == Decision::Allow {
        return Ok(());
    }
    let operations = Operation::ALL.iter().filter_map(|&operation| match operation.rule() {
        Rule::Requires(needed) if needed != Permission::Manage => Some((operation.name(), needed)),
        _ => None,
    });
    let indirect =
        [(put, Permission::Write), (Operation::RestoreTableToPointInTime.name(), Permission::Read)];
    // A write that a policy allows can return the item, so it also needs read permission.
    let mut actions = operations.chain(ITEM_ACTIONS).chain(indirect);
    let Some((gained, _)) =
        actions.find(|&(action, needed)| new.may_allow(user.name, action) && !has(needed, true))
    else {
        return Ok(());
    };
    let reason = format!(
        "because allowing itself dynamodb:{gained} would exceed the user's read and write permissions"
    );
    call.caller.deny(ApiError::access_denied(user.name, put, call.region, resource, &reason))
}

fn respond(body: serde_json::Value) -> ApiResponse {
    ApiResponse::done(body.to_string().into_bytes())
}

fn respond_revision(revision: u64) -> ApiResponse {
    respond(json!({ "RevisionId": revision.to_string() }))
}

fn not_found(request: &PolicyRequest) -> ApiError {
    let text = format!("Resource-based policy not found for the provided ResourceArn: {}", request.arn);
    ApiError::new(ErrorKind::PolicyNotFound, text)
}
