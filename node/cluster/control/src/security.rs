//! Changes to security settings.

use crate::catalogue::Tenure;
use crate::control::controller;
use crate::error::ControlError;
use evenkeel_audit::{Event, Identity, Source};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::{
    ENFORCEMENT, SINGLE_REPLICA, SecurityRow, TableStatus, security_key, split_table_security_name,
    split_user_security_name,
};
use evenkeel_model::encode_item;
use evenkeel_policy::{Deletion, ROLE_PREFIX};
use evenkeel_wire::message::{ArchivedChangeSecurity, SecurityChanged};

const NAME_BYTES_MAX: usize = 512;
const VALUE_BYTES_MAX: usize = 128 * 1024;

controller! {
    /// Writes and deletes security settings.
    fn security() -> SecurityController {}
}

impl SecurityController<'_> {
    /// See [`crate::Control::change_security`].
    pub(crate) async fn change_security(
        self,
        request: &ArchivedChangeSecurity,
    ) -> Result<SecurityChanged, ControlError> {
        let name = request.name.as_str();
        let value = request.value.as_deref();
        if !(1..=NAME_BYTES_MAX).contains(&name.len())
            || value.is_some_and(|value| value.len() > VALUE_BYTES_MAX)
        {
            return Err(ControlError::Invalid(format!(
                "a security setting needs a name of 1 to {NAME_BYTES_MAX} bytes and a value of at most \
                 {VALUE_BYTES_MAX} bytes"
            )));
        }
        self.control.replicas().share_sse(name, value).await?;
        let lock = self.catalogue.lock().await?;
        let present = self.catalogue.security(name).await?;
        let revision = present.as_ref().map_or(0, |row| row.revision);
        if present.as_ref().map(|row| row.value.as_slice()) == value {
            let outcome = present.map(|row| encode_item(&row.to_attributes()));
            self.catalogue.record_outcome(outcome.unwrap_or_default()).await;
            return Ok(SecurityChanged { is_applied: true, revision });
        }
        if request.expected_revision.as_ref().is_some_and(|expected| u64::from(expected) != revision) {
            return Ok(SecurityChanged { is_applied: false, revision });
        }
        if let (Some(role), None) = (name.strip_prefix(ROLE_PREFIX), value) {
            let at_ms = self.control.now_ms();
            self.end_grants(lock.tenure, Deletion { principal: name, at_ms }, u64::MAX).await?;
            self.catalogue.commit_with_next_write();
            self.catalogue.delete_role(lock.tenure, role, at_ms).await?;
            return Ok(SecurityChanged { is_applied: true, revision: 0 });
        }
        self.catalogue.commit_with_next_write();
        let Some(value) = value else {
            self.catalogue.delete(lock.tenure, security_key(name)).await?;
            return Ok(SecurityChanged { is_applied: true, revision: 0 });
        };
        // A restore stores a user's policies before the user. Only it expects them to be absent.
        let expects_absent = request.expected_revision.is_some() && present.is_none();
        if !expects_absent || split_user_security_name(name).is_none() {
            self.check_scope(name).await?;
        }
        Ok(SecurityChanged {
            is_applied: true,
            revision: self.put(lock.tenure, name, value, revision).await?,
        })
    }

    /// See [`crate::Control::enforce_if_new`].
    pub(crate) async fn enforce_if_new(self) -> Result<(), ControlError> {
        self.set_if_new(ENFORCEMENT).await
    }

    /// See [`crate::Control::accept_single_replica_if_new`].
    pub(crate) async fn accept_single_replica_if_new(self) -> Result<(), ControlError> {
        self.set_if_new(SINGLE_REPLICA).await
    }

    async fn set_if_new(self, name: &str) -> Result<(), ControlError> {
        let lock = self.catalogue.lock().await?;
        if self.catalogue.security(name).await?.is_none() && self.catalogue.nodes().await?.is_empty() {
            self.put(lock.tenure, name, &[], 0).await?;
        }
        Ok(())
    }

    /// Ends the grants to a principal in the resource policies whose revision is below `before`.
    ///
    /// Each policy is an entry of its own, because together they may exceed one. A deletion therefore calls this first:
    /// if it is interrupted, the principal still exists, and the deletion is repeated.
    pub(crate) async fn end_grants(
        self,
        tenure: Tenure,
        deletion: Deletion<'_>,
        before: u64,
    ) -> Result<(), ControlError> {
        for row in self.catalogue.security_rows("table/").await?.iter().filter(|row| row.revision < before) {
            self.runtime.yield_if_due().await;
            let Some(policy) = deletion.rewrite(row) else { continue };
            let sender = self.catalogue.sender().unwrap_or_else(|| Identity::certificate("node"));
            let mut event =
                Event::new(self.control.now_ms(), Source::Native, "PutResourcePolicy", sender, None);
            event.add_resource("setting", &row.name);
            event.add_parameter("deletedPrincipal", deletion.principal);
            event.add_parameter("policy", policy.document.as_str());
            self.control
                .audited(event, self.put(tenure, &row.name, &policy.encode(), row.revision))
                .await
                .0?;
        }
        Ok(())
    }

    /// Fails if the setting's user or table does not exist.
    async fn check_scope(self, name: &str) -> Result<(), ControlError> {
        if let Some((user, _)) = split_user_security_name(name)
            && self.catalogue.user(user).await?.is_none()
        {
            return Err(ControlError::UserNotFound(user.to_owned()));
        }
        if let Some((table, _)) = split_table_security_name(name)
            && self.catalogue.view().await?.table(table).is_none_or(|row| row.status == TableStatus::Deleting)
        {
            return Err(ControlError::Invalid(format!("there is no table with id {}", table.0)));
        }
        Ok(())
    }

    async fn put(self, tenure: Tenure, name: &str, value: &[u8], previous: u64) -> Result<u64, ControlError> {
        let revision = self.control.now_ms().max(previous + 1);
        let row = SecurityRow { name: name.to_owned(), revision, value: value.to_vec() };
        self.catalogue.put_security(tenure, &row).await?;
        Ok(revision)
    }
}
