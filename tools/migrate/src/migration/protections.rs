//! The settings that protect a table. Each reaches the target or fails the migration, unless `--without` names it.
//!
//! The policy and encryption come before the first item, which would otherwise be exposed for as long as the migration
//! runs. The cut-over reads all of them again.

use super::arguments::Setting;
use super::context::Context;
use super::policy::{is_equivalent, translate};
use crate::api::{Api, text};
use crate::error::{Error, Result};
use serde::Deserialize;
use serde_json::{Value, json};

/// What the source has, except for what is left out.
pub struct Protections {
    name: String,
    source_arn: String,
    policy: Option<String>,
    /// Whether the target needs an SSESpecification.
    is_encrypted: bool,
    /// The description of point-in-time recovery, if it is enabled.
    recovery: Option<Value>,
    pub blocks_deletion: bool,
}

impl Protections {
    /// `table` is the source's description.
    pub(super) async fn read(context: &Context<'_>, table: &Value) -> Result<Protections> {
        let (api, name, arn) = (&context.source.api, text(&table["TableName"]), text(&table["TableArn"]));
        let copies = |setting| context.arguments.copies(setting);
        let mut protections = Protections {
            name: name.to_owned(),
            source_arn: arn.to_owned(),
            policy: None,
            is_encrypted: copies(Setting::Encryption) && is_encrypted(table),
            recovery: None,
            blocks_deletion: copies(Setting::DeletionProtection)
                && table["DeletionProtectionEnabled"] == true,
        };
        if copies(Setting::Encryption) {
            let needs_proof = check_at_rest(api, &context.target.api).await;
            protections.is_encrypted |= needs_proof.map_err(not_copied(name, Setting::Encryption))?;
        }
        if copies(Setting::Policy) {
            protections.policy = policy(api, arn).await.map_err(not_copied(name, Setting::Policy))?;
        }
        if copies(Setting::Recovery) {
            protections.recovery = recovery(api, name).await.map_err(not_copied(name, Setting::Recovery))?;
        }
        Ok(protections)
    }

    /// The lines of the plan.
    pub fn describe(&self) -> impl Iterator<Item = String> {
        let all = [
            (self.policy.is_some(), "copy the resource policy"),
            (self.is_encrypted, "encrypt with the target's default key"),
            (self.recovery.is_some(), "enable point-in-time recovery"),
            (self.blocks_deletion, "enable deletion protection"),
        ];
        all.into_iter().filter(|(is_used, _)| *is_used).map(|(_, line)| line.to_owned())
    }

    /// Checks that the policy would take effect, without changing anything. `target` describes an existing table.
    pub(super) async fn check(&self, context: &Context<'_>, target: Option<&Value>) -> Result {
        let Some(document) = &self.policy else { return Ok(()) };
        let check = async {
            let api = &context.target.api;
            if api.serves_unsigned().await? && !context.source.api.serves_unsigned().await? {
                let problem =
                    format!("{} does not enforce authentication, so no policy applies there", api.name);
                return Err(Error::Precondition(problem));
            }
            let Some(target) = target else { return Ok(()) };
            missing_policy(api, document, [&self.source_arn, text(&target["TableArn"])]).await.map(drop)
        };
        check.await.map_err(not_copied(&self.name, Setting::Policy))
    }

    /// Applies what keeps the items confidential. Idempotent.
    pub async fn restrict(&self, api: &Api) -> Result {
        if !self.is_encrypted && self.policy.is_none() {
            return Ok(());
        }
        let (name, target) = (&self.name, api.wait_for(&self.name, |_| true).await?);
        if self.is_encrypted && !is_encrypted(&target) {
            let request = json!({"TableName": name, "SSESpecification": {"Enabled": true}});
            api.change_setting("UpdateTable", request)
                .await
                .map_err(not_copied(name, Setting::Encryption))?;
            api.wait_for(name, |_| true).await?;
        }
        let Some(document) = &self.policy else { return Ok(()) };
        let arns = [&self.source_arn, text(&target["TableArn"])];
        put_policy(api, document, arns).await.map_err(not_copied(name, Setting::Policy))
    }

    /// Applies what keeps the items from being lost. Idempotent.
    pub async fn preserve(&self, api: &Api) -> Result {
        let name = &self.name;
        if self.blocks_deletion && api.wait_for(name, |_| true).await?["DeletionProtectionEnabled"] != true {
            let request = json!({"TableName": name, "DeletionProtectionEnabled": true});
            api.change_setting("UpdateTable", request)
                .await
                .map_err(not_copied(name, Setting::DeletionProtection))?;
        }
        let Some(wanted) = &self.recovery else { return Ok(()) };
        let days = |recovery: &Value| recovery["RecoveryPeriodInDays"].as_u64();
        let enable = async {
            if recovery(api, name).await?.is_some_and(|present| days(&present) >= days(wanted)) {
                return Ok(());
            }
            let mut specification = json!({"PointInTimeRecoveryEnabled": true});
            if let Some(days) = days(wanted) {
                specification["RecoveryPeriodInDays"] = days.into();
            }
            let request = json!({"TableName": name, "PointInTimeRecoverySpecification": specification});
            api.change_setting("UpdateContinuousBackups", request).await
        };
        enable.await.map_err(not_copied(name, Setting::Recovery))
    }
}

/// Copies the policy of a table's stream. `arns` are those of the source's and the target's.
pub(super) async fn copy_stream_policy(context: &Context<'_>, name: &str, arns: [&str; 2]) -> Result {
    if !context.arguments.copies(Setting::Policy) {
        return Ok(());
    }
    let copy = async {
        let Some(document) = policy(&context.source.api, arns[0]).await? else { return Ok(()) };
        put_policy(&context.target.api, &document, arns).await
    };
    copy.await.map_err(not_copied(name, Setting::Policy))
}

pub fn not_copied(table: &str, setting: Setting) -> impl Fn(Error) -> Error {
    move |error| Error::NotCopied {
        table: table.to_owned(),
        setting: setting.name(),
        reason: error.to_string(),
    }
}

/// Which nodes of an Evenkeel cluster are encrypted.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum AtRest {
    All,
    Some,
    None,
}

/// What an endpoint says about its encryption at rest, if it is an Evenkeel router that can.
async fn at_rest(api: &Api) -> Result<Option<AtRest>> {
    const MEMBER: &str = "EncryptionAtRest";
    if api.is_aws() {
        return Ok(None);
    }
    let limits = read_setting(api, "DescribeLimits", json!({MEMBER: true})).await?;
    Ok(AtRest::deserialize(&limits[MEMBER]).ok())
}

/// Fails if the items of an encrypted cluster would be stored in plaintext. Returns true if the target does not say, and
/// must prove its encryption by accepting an SSESpecification.
async fn check_at_rest(source: &Api, target: &Api) -> Result<bool> {
    if target.is_aws() || matches!(at_rest(source).await?, None | Some(AtRest::None)) {
        return Ok(false);
    }
    match at_rest(target).await? {
        None => Ok(true),
        Some(AtRest::All) => Ok(false),
        Some(AtRest::Some | AtRest::None) => Err(Error::Precondition(format!(
            "{} is encrypted at rest, but {} would store the items in plaintext",
            source.name, target.name
        ))),
    }
}

fn is_encrypted(table: &Value) -> bool {
    matches!(text(&table["SSEDescription"]["Status"]), "ENABLED" | "ENABLING" | "UPDATING")
}

/// Null if the endpoint lacks the feature, or the resource has no such setting. Any other failure could hide one.
async fn read_setting(api: &Api, operation: &'static str, request: Value) -> Result<Value> {
    match api.call_setting(operation, request).await {
        Err(error) if matches!(error.code(), "PolicyNotFoundException" | "UnknownOperationException") => {
            Ok(Value::Null)
        }
        response => response,
    }
}

async fn policy(api: &Api, arn: &str) -> Result<Option<String>> {
    match read_setting(api, "GetResourcePolicy", json!({"ResourceArn": arn})).await {
        // Emulators know no policies of streams.
        Err(error) if error.is_not_found() && arn.contains("/stream/") => Ok(None),
        response => Ok(response?["Policy"].as_str().map(str::to_owned)),
    }
}

async fn recovery(api: &Api, name: &str) -> Result<Option<Value>> {
    let backups = read_setting(api, "DescribeContinuousBackups", json!({"TableName": name})).await?;
    let recovery = &backups["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"];
    Ok((recovery["PointInTimeRecoveryStatus"] == "ENABLED").then(|| recovery.clone()))
}

/// The document that the target needs, unless it has it.
///
/// Another policy there is never replaced. It may be the operator's, or the source's before a Deny stopped its writers.
async fn missing_policy(api: &Api, document: &str, [from, to]: [&str; 2]) -> Result<Option<String>> {
    let wanted = translate(document, from, to);
    match policy(api, to).await? {
        None => Ok(Some(wanted)),
        Some(present) if is_equivalent(&present, &wanted) => Ok(None),
        Some(_) => Err(Error::Precondition(format!(
            "the source's differs from the one on {to}, which is never replaced; delete that one to get the source's"
        ))),
    }
}

async fn put_policy(api: &Api, document: &str, arns: [&str; 2]) -> Result {
    let Some(document) = missing_policy(api, document, arns).await? else { return Ok(()) };
    api.change_setting("PutResourcePolicy", json!({"ResourceArn": arns[1], "Policy": document})).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock;

    #[tokio::test]
    async fn an_encrypted_cluster_is_copied_only_to_an_encrypted_target() {
        let reporting =
            |state: Option<&'static str>| mock::api(move |_, _| Ok(json!({"EncryptionAtRest": state})));
        for (source, target, expected) in [
            (Some("ALL"), Some("ALL"), Some(false)),
            (Some("ALL"), None, Some(true)),
            (Some("ALL"), Some("SOME"), None),
            (Some("SOME"), Some("NONE"), None),
            (Some("NONE"), Some("NONE"), Some(false)),
            (None, Some("NONE"), Some(false)),
        ] {
            let checked = check_at_rest(&reporting(source), &reporting(target)).await;
            assert_eq!(checked.ok(), expected, "{source:?} to {target:?}");
        }
    }

    #[tokio::test]
    async fn a_setting_that_cannot_be_read_or_applied_is_an_error() {
        for (code, is_absent) in [("UnknownOperationException", true), ("AccessDeniedException", false)] {
            let api = mock::api(move |_, _| Err(code));
            let found = (policy(&api, "arn").await.ok(), recovery(&api, "orders").await.ok());
            assert_eq!(found, (is_absent.then_some(None), is_absent.then_some(None)), "{code}");
        }
        let without_archive = mock::api(|operation, _| match operation {
            "UpdateContinuousBackups" => Err("ContinuousBackupsUnavailableException"),
            "UpdateTable" => Err("ValidationException"),
            _ => Ok(json!({"Table": {"TableStatus": "ACTIVE"}})),
        });
        let protections = Protections {
            name: "orders".to_owned(),
            source_arn: String::new(),
            policy: None,
            is_encrypted: true,
            recovery: Some(json!({})),
            blocks_deletion: false,
        };
        let error = |result: Result| result.unwrap_err().to_string();
        assert!(error(protections.preserve(&without_archive).await).contains("--without recovery"));
        assert!(error(protections.restrict(&without_archive).await).contains("--without encryption"));
    }
}
