//! Authorizes requests to which an IAM policy applies. For all others, [`crate::permissions`] decides alone.

use super::{Call, control_retries};
use crate::permissions::AnyAccess;
use crate::permissions::{Signer, missing};
use crate::scope;
use evenkeel_audit::key_parameter;
use evenkeel_client_core::{KeyHint, now_s};
use evenkeel_dynamodb::iam::{IamAction, IamRequest};
use evenkeel_dynamodb::{ApiError, Operation, Rule};
use evenkeel_policy::{Context, Decision, Holder, Policies, Principal, Resource};
use std::collections::HashMap;

/// What DynamoDB requires on the target of a restore.
const RESTORE_TARGET_ACTIONS: [&str; 7] =
    ["BatchWriteItem", "DeleteItem", "GetItem", "PutItem", "Query", "Scan", "UpdateItem"];

/// Any [`IamRequest`].
pub(super) trait AnyRequest: AnyAccess {
    /// What it names by an ARN.
    fn arns(&self) -> Vec<&str>;
    fn iam_actions(&self, operation: Operation) -> Vec<IamAction<'_>>;
}

impl<T: IamRequest> AnyRequest for T {
    fn arns(&self) -> Vec<&str> {
        let mut arns = Vec::new();
        for name in self.as_given() {
            if name.starts_with("arn:") {
                arns.push(name);
            }
        }
        arns
    }

    fn iam_actions(&self, operation: Operation) -> Vec<IamAction<'_>> {
        self.actions(operation)
    }
}

impl Call<'_> {
    /// Authorizes a whole request. `checked_as` is the operation whose permission it needs.
    pub(super) async fn authorize(
        &self,
        checked_as: Operation,
        request: &dyn AnyRequest,
    ) -> Result<(), ApiError> {
        let arns = request.arns();
        if !arns.is_empty() {
            Box::pin(scope::check_arns(self, arns)).await?;
        }
        // The request's own change may have withdrawn the permission that its earlier attempt had.
        if control_retries::is_resumed(self) {
            self.subject.is_authorized.set(true);
            return Ok(());
        }
        let governed = request.find_table(&|table| self.caller.policies(table).is_some());
        match governed.or(request.source_table()).and_then(|table| self.caller.policies(table)) {
            None => self.caller.check(checked_as, self.region, request),
            Some((signer, policies)) => {
                Box::pin(self.authorize_actions(signer, policies, request.iam_actions(self.operation))).await
            }
        }?;
        self.subject.is_authorized.set(true);
        if request.find_table(&|table| self.audits_keys(table)).is_some() {
            Box::pin(self.record_keys(request.iam_actions(self.operation))).await?;
        }
        Ok(())
    }

    pub(super) fn audits_keys(&self, table: &str) -> bool {
        self.subject.audited.get().is_some_and(|selection| selection.has_keys(table))
    }

    async fn record_keys(&self, actions: Vec<IamAction<'_>>) -> Result<(), ApiError> {
        let mut tables = HashMap::new();
        for action in
            actions.iter().filter(|action| action.needs_table(self.audits_keys(action.resource().table())))
        {
            let name = action.resource().table();
            if !tables.contains_key(name) {
                match self.open(name, || KeyHint::Nothing).await {
                    // The operation reports a missing table in its own way.
                    Err(error) if super::is_schema_error(&error) => continue,
                    opened => tables.insert(name, opened?.table),
                };
            }
            let table = &tables[name];
            self.subject
                .keys
                .borrow_mut()
                .extend(action.item_keys(table).iter().map(|key| (table.id, key_parameter(key))));
        }
        Ok(())
    }

    /// Whether policies allow a restore as DynamoDB does: by its action on the source, and item actions on the target.
    fn is_restore_allowed(
        &self,
        user: Principal<'_>,
        policies: &Policies,
        actions: &[IamAction<'_>],
    ) -> bool {
        let (Operation::RestoreTableFromBackup | Operation::RestoreTableToPointInTime, [source, target]) =
            (self.operation, actions)
        else {
            return false;
        };
        let decide =
            |name, on: &IamAction<'_>| policies.decide(user, name, on.resource(), Some(&self.context()));
        decide(source.name, source) == Decision::Allow
            && decide(target.name, target) != Decision::Deny
            && RESTORE_TARGET_ACTIONS.into_iter().all(|name| decide(name, target) == Decision::Allow)
    }

    /// Applies a Deny to the operations that every user may otherwise call.
    pub(super) fn authorize_account(&self) -> Result<(), ApiError> {
        let is_open = matches!(self.operation.rule(), Rule::Filtered | Rule::AnyUser);
        if is_open && let Some((signer, policies)) = self.caller.policies(Resource::Account.table()) {
            let mut action = IamAction::new(self.operation, Resource::Account.table());
            (action.rule, action.context) = (Rule::AnyUser, self.context());
            return self.decide(signer, policies, &action);
        }
        Ok(())
    }

    /// Whether the response may show that this table exists.
    pub(super) fn can_see(&self, table: &str) -> bool {
        self.caller.can_see(table) || self.is_revealed(table)
    }

    fn is_revealed(&self, table: &str) -> bool {
        self.caller.policies(table).is_some_and(|(signer, policies)| {
            let user = signer.principal();
            let on_all =
                policies.decide(user, self.operation.name(), Resource::Account, Some(&self.context()));
            on_all == Decision::Allow || policies.reveal(user, table)
        })
    }

    pub(super) fn context(&self) -> Context {
        Context {
            operation: self.operation.name(),
            now_s: now_s(),
            origin: self.caller.origin,
            ..Context::default()
        }
    }

    async fn authorize_actions(
        &self,
        signer: &Signer,
        policies: &Policies,
        actions: Vec<IamAction<'_>>,
    ) -> Result<(), ApiError> {
        if self.is_restore_allowed(signer.principal(), policies, &actions) {
            return Ok(());
        }
        let mut tables = HashMap::new();
        let mut resolved = Ok(());
        let now_s = now_s();
        for mut action in actions {
            if let Some(iterator) = action.iterator() {
                match self.open_iterator(iterator).await? {
                    Some(opened) => action.resolve_stream(opened.stream.made_ms),
                    None => resolved = Err(ApiError::table_not_found()),
                }
            }
            let name = action.resource().table();
            if action.needs_table(policies.need_keys(&signer.user, name)) {
                if !tables.contains_key(name) {
                    let table = self.open(name, || KeyHint::Nothing).await.map(|opened| opened.table);
                    tables.insert(name.to_owned(), table);
                }
                match tables[name].clone().and_then(|table| action.resolve(&table)) {
                    // An outage is not a denial, which clients would not retry.
                    Err(error) if !super::is_schema_error(&error) => return Err(error),
                    outcome => resolved = resolved.and(outcome),
                }
            }
            (action.context.operation, action.context.now_s) = (self.operation.name(), now_s);
            action.context.origin = self.caller.origin;
            self.decide(signer, policies, &action)?;
        }
        // Denials come first, so that they reveal nothing about the table.
        resolved
    }

    fn decide(&self, signer: &Signer, policies: &Policies, action: &IamAction<'_>) -> Result<(), ApiError> {
        let user = signer.principal();
        let name = action.name;
        let resource = action.resource();
        let context = Some(&action.context);
        let table = resource.table();
        let reason = match policies.decide(user, name, resource, context) {
            Decision::Allow => return Ok(()),
            Decision::Deny => {
                let of_user = |holder: &Holder| matches!(holder, Holder::User(..));
                let is_own = policies.decide_among(of_user, user, name, resource, context) == Decision::Deny;
                format!(
                    "with an explicit deny in {}-based policy",
                    if is_own { "an identity" } else { "a resource" }
                )
            }
            Decision::Unspecified if action.rule == Rule::Filtered && self.is_revealed(table) => {
                return Ok(());
            }
            Decision::Unspecified => {
                match missing(&signer.rights, action.rule, table, action.returns_item()) {
                    None => return Ok(()),
                    Some(_) => format!("because no identity-based policy allows the dynamodb:{name} action"),
                }
            }
        };
        self.caller.deny(ApiError::access_denied(user.name, name, self.region, resource, &reason))
    }
}
