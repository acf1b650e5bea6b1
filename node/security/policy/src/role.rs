//! Roles, which applications assume with an OIDC token.
//!
//! The security row `role/NAME` holds a whole [`Role`] in JSON, so its trust and its policies change atomically.

use crate::condition::{Condition, Context, Key};
use crate::home::{ArnFilter, Home};
use crate::json::{Object, texts};
use crate::pattern::Pattern;
use crate::policy::{DOCUMENT_BYTES_MAX, PolicyError, statements};
use crate::premises::{Premises, Routers};
use crate::principal::{Principal, Variable};
use crate::row;
use evenkeel_model::catalogue::{Permissions, SecurityRow};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The start of a role's row name, and of its name as a principal. No user name contains a slash.
pub const ROLE_PREFIX: &str = "role/";
/// The start of the name of a row in which routers cache an OIDC issuer's signing keys.
pub const ISSUER_PREFIX: &str = "issuer/";
/// The action of assuming a role.
pub const ASSUME_ROLE: &str = "sts:AssumeRoleWithWebIdentity";
/// The action of passing tags in a token.
pub const TAG_SESSION: &str = "sts:TagSession";

/// A role as it is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// Distinguishes it from deleted roles of the same name.
    pub id: String,
    /// Who may assume it.
    pub trust_policy: String,
    /// Its permissions, as for a user.
    pub permissions: Vec<String>,
    /// Its IAM policies.
    pub policies: Vec<String>,
    /// Tags of its sessions, and the claims that supply their values.
    pub tag_claims: BTreeMap<String, String>,
    /// The longest session.
    pub session_seconds_max: u32,
    /// Who declares it, such as a Helm release, and may therefore prune it. Earlier releases ignore this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

/// A role that is ready for use.
#[derive(Debug)]
pub struct CompiledRole {
    pub role: Role,
    pub trust: TrustPolicy,
    pub permissions: Arc<Permissions>,
}

/// What a verified token says of its owner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebIdentity {
    /// The `iss` claim.
    pub issuer: String,
    /// The `sub` claim.
    pub subject: String,
    /// The value of the `aud` claim that the role trusts.
    pub audience: String,
    /// The session's tags, with lower-case keys.
    pub tags: BTreeMap<String, String>,
}

/// An issuer as policies name it: its URL without the scheme.
pub fn provider(issuer: &str) -> &str {
    issuer.split_once("://").map_or(issuer, |(_, rest)| rest).trim_end_matches('/')
}

impl Role {
    /// The value of its row.
    pub fn encode(&self) -> Vec<u8> {
        row::encode(self)
    }

    /// The role in a security row, if it holds one.
    pub fn from_row(row: &SecurityRow) -> Option<Role> {
        row.name.strip_prefix(ROLE_PREFIX).and_then(|_| row::decode(&row.value))
    }

    /// `None` if only a later release understands it.
    pub(crate) fn compile(self, home: &Home) -> Option<CompiledRole> {
        let permissions = Arc::new(Permissions::parse(self.permissions.iter().map(String::as_str)).ok()?);
        Some(CompiledRole {
            trust: TrustPolicy::parse(&self.trust_policy, home).ok()?,
            permissions,
            role: self,
        })
    }
}

/// A compiled trust policy.
#[derive(Debug)]
pub struct TrustPolicy(Vec<TrustStatement>);

#[derive(Debug)]
struct TrustStatement {
    is_deny: bool,
    /// `None` in an Allow for the provider of another account.
    provider: Option<String>,
    premises: Premises,
    actions: Vec<&'static str>,
    conditions: Vec<Condition>,
}

impl TrustPolicy {
    /// Compiles a document for a cluster.
    ///
    /// # Errors
    /// The first element that is invalid or cannot be enforced.
    pub fn parse(document: &str, home: &Home) -> Result<TrustPolicy, PolicyError> {
        if document.len() > DOCUMENT_BYTES_MAX {
            return Err(PolicyError::TooLarge(document.len()));
        }
        let parse = |(json, number)| {
            TrustStatement::parse(json, home).map_err(|reason| PolicyError::Statement(number, reason))
        };
        let statements = statements(document).map_err(PolicyError::Document)?;
        statements.into_iter().zip(1..).map(parse).collect::<Result<_, _>>().map(TrustPolicy)
    }

    /// Like [`crate::Policy::unmet_premises`].
    pub fn unmet_premises(&self, home: &Home, routers: &Routers) -> Vec<PolicyError> {
        Premises::unmet(self.0.iter().map(|statement| &statement.premises), home, routers)
    }

    /// The first of a token's audiences for which all these actions are allowed. A Deny for any of them wins.
    pub fn admit(
        &self,
        identity: &WebIdentity,
        audiences: &[String],
        actions: &[&str],
        context: &Context,
    ) -> Option<WebIdentity> {
        let mut candidates =
            audiences.iter().map(|audience| WebIdentity { audience: audience.clone(), ..identity.clone() });
        let applies = |is_deny, identity: &WebIdentity, action: &str| {
            self.0.iter().any(|one| one.is_deny == is_deny && one.applies(identity, action, context))
        };
        if candidates.clone().any(|one| actions.iter().any(|action| applies(true, &one, action))) {
            return None;
        }
        candidates.find(|one| actions.iter().all(|action| applies(false, one, action)))
    }
}

impl TrustStatement {
    fn parse(json: &str, home: &Home) -> Result<TrustStatement, String> {
        let mut object = Object::parse(json)?;
        object.text("Sid")?;
        let is_deny = object.is_deny()?;
        let condition = object.take("Condition");
        let provider = object.take("Principal").and_then(federated_provider);
        let (principal, provider) = provider
            .ok_or(r#"Principal must be {"Federated": "arn:aws:iam::ACCOUNT:oidc-provider/ISSUER"}"#)?;
        let mut actions = Vec::new();
        for name in texts("Action", object.take("Action").ok_or("Action is required")?)? {
            let pattern = Pattern::wildcards(&name.to_lowercase());
            let before = actions.len();
            actions.extend(
                [ASSUME_ROLE, TAG_SESSION]
                    .into_iter()
                    .filter(|one| pattern.matches(one.to_lowercase().chars(), "")),
            );
            if actions.len() == before {
                return Err(format!("unsupported action {name:?}: use {ASSUME_ROLE} or {TAG_SESSION}"));
            }
        }
        object.finish()?;
        let mut arns = ArnFilter::new(None, is_deny);
        let conditions = condition.map_or(Ok(Vec::new()), |json| Condition::parse_all(json, &mut arns))?;
        let claims = [Variable::Audience, Variable::Subject]
            .map(|claim| Key::Variable(claim(provider.to_lowercase().into())));
        let is_known = |key: &Key| {
            claims.contains(key) || matches!(key, Key::Time | Key::SourceIp | Key::SecureTransport)
        };
        if !conditions.iter().all(|condition| is_known(&condition.key)) {
            return Err(format!(
                "the supported condition keys are {provider}:aud, {provider}:sub, aws:SourceIp, aws:SecureTransport and aws:CurrentTime"
            ));
        }
        let tests = |key: &Key| conditions.iter().any(|condition| condition.key == *key);
        if !is_deny && actions.contains(&ASSUME_ROLE) && !claims.iter().all(tests) {
            return Err(format!(
                "an Allow requires conditions on both {provider}:aud and {provider}:sub, or it would accept tokens that \
                 were issued for others"
            ));
        }
        arns.home = Some(home);
        let is_own = is_deny || !principal.starts_with("arn:") || arns.admits(&principal, &[], false);
        let provider = is_own.then_some(provider);
        Ok(TrustStatement { is_deny, provider, premises: arns.premises, actions, conditions })
    }

    fn applies(&self, identity: &WebIdentity, action: &str, context: &Context) -> bool {
        let principal = Principal { name: ROLE_PREFIX, identity: Some(identity) };
        self.provider.as_deref() == Some(provider(&identity.issuer))
            && self.actions.contains(&action)
            && self.conditions.iter().all(|condition| condition.holds(principal, context))
    }
}

/// The principal as it is written, and its provider.
fn federated_provider(principal: &str) -> Option<(String, String)> {
    let mut types = Object::parse(principal).ok()?;
    let [name] = <[String; 1]>::try_from(texts("Federated", types.take("Federated")?).ok()?).ok()?;
    types.finish().ok()?;
    let issuer = if name.starts_with("arn:") { name.split_once(":oidc-provider/")?.1 } else { &name };
    (!issuer.is_empty() && !issuer.contains('*')).then(|| (name.clone(), provider(issuer).to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Decision, Policy, Resource, Scope};
    use serde_json::{Value, json};

    fn identity(issuer: &str, subject: &str) -> WebIdentity {
        let tags = [("tenant".to_owned(), "Red".to_owned())].into();
        WebIdentity {
            issuer: issuer.to_owned(),
            subject: subject.to_owned(),
            audience: "db".to_owned(),
            tags,
        }
    }

    fn trusting(effect: &str, keys: Value) -> Value {
        let principal = json!({ "Federated": "arn:aws:iam::111122223333:oidc-provider/id.example/A" });
        json!({ "Effect": effect, "Principal": principal, "Action": ASSUME_ROLE, "Condition": { "StringLike": keys } })
    }

    #[test]
    fn trust_needs_issuer_audience_and_subject() {
        let allow = trusting("Allow", json!({ "id.example/A:aud": "db", "id.example/A:sub": "shop:*" }));
        let deny = trusting("Deny", json!({ "id.example/A:aud": "public" }));
        let policy =
            TrustPolicy::parse(&json!({ "Statement": [allow, deny] }).to_string(), &home("111122223333"))
                .unwrap();
        for (issuer, subject, audiences, action, expected) in [
            ("https://id.example/A", "shop:1", "other db", ASSUME_ROLE, Some("db")),
            ("https://id.example/A", "shop:1", "db", TAG_SESSION, None),
            ("https://id.example/A", "shop:1", "db public", ASSUME_ROLE, None),
            ("https://id.example/A", "shop:1", "other", ASSUME_ROLE, None),
            ("https://id.example/A", "bank:1", "db", ASSUME_ROLE, None),
            ("https://id.example/a", "shop:1", "db", ASSUME_ROLE, None),
        ] {
            let audiences: Vec<String> = audiences.split(' ').map(Into::into).collect();
            let admitted =
                policy.admit(&identity(issuer, subject), &audiences, &[action], &Context::default());
            assert_eq!(
                admitted.map(|one| one.audience).as_deref(),
                expected,
                "{issuer} {subject} {audiences:?}"
            );
        }
        for keys in [
            json!({ "id.example/A:sub": "a" }),
            json!({ "id.example/A:aud": "db", "other.example:sub": "a" }),
        ] {
            let document = json!({ "Statement": trusting("Allow", keys) }).to_string();
            assert!(TrustPolicy::parse(&document, &Home::default()).is_err());
        }
    }

    fn home(account: &str) -> Home {
        Home { account: Some(account.to_owned()), ..Home::default() }
    }

    #[test]
    fn the_provider_of_another_account_is_not_trusted() {
        let allow = trusting("Allow", json!({ "id.example/A:aud": "db", "id.example/A:sub": "*" }));
        for (home, is_valid, is_trusted) in [
            (Home::default(), false, false),
            (home("999988887777"), true, false),
            (home("111122223333"), true, true),
        ] {
            let policy = TrustPolicy::parse(&json!({ "Statement": allow }).to_string(), &home).unwrap();
            let identity = identity("https://id.example/A", "shop");
            let admitted = policy.admit(&identity, &["db".to_owned()], &[ASSUME_ROLE], &Context::default());
            assert_eq!(
                (policy.unmet_premises(&home, &Routers::default()).is_empty(), admitted.is_some()),
                (is_valid, is_trusted),
                "{home:?}"
            );
        }
    }

    #[test]
    fn conditions_and_variables_describe_the_session_and_its_connection() {
        let identity = identity("https://id.example", "a*");
        let principal = Principal { name: "role/shop", identity: Some(&identity) };
        for (operator, key, value, leading_key, holds) in [
            ("StringLike", "dynamodb:LeadingKeys", "${aws:PrincipalTag/Tenant}#*", "Red#1", true),
            ("StringEqualsIgnoreCase", "dynamodb:LeadingKeys", "${aws:PrincipalTag/tenant}", "RED", true),
            ("StringLike", "dynamodb:LeadingKeys", "${aws:PrincipalTag/absent}*", "Red", false),
            ("StringLike", "dynamodb:LeadingKeys", "${aws:username}*", "role/shop", false),
            ("StringLike", "dynamodb:LeadingKeys", "${id.example:sub}", "a*", true),
            ("StringLike", "dynamodb:LeadingKeys", "${id.example:sub}", "ab", false),
            ("StringLike", "other.example:sub", "*", "", false),
            ("ArnEquals", "aws:PrincipalArn", "arn:aws:iam::000000000000:role/apps/shop", "", true),
            ("IpAddress", "aws:SourceIp", "10.1.0.0/16", "", true),
            ("IpAddress", "aws:SourceIp", "10.1.2.4", "", false),
            ("NotIpAddress", "aws:SourceIp", "fd00::/8", "", true),
            ("Bool", "aws:SecureTransport", "false", "", true),
        ] {
            let statement = json!({ "Effect": "Allow", "Action": "*", "Resource": "*", "Condition": { operator: { key: value } } });
            let policy = Policy::parse(
                &json!({ "Version": "2012-10-17", "Statement": statement }).to_string(),
                Scope::User,
            );
            let context = Context {
                leading_keys: [leading_key.to_owned()].into(),
                origin: crate::Origin {
                    address: "::ffff:10.1.2.3".parse().ok(),
                    hides_client: false,
                    is_secure: Some(false),
                },
                ..Context::default()
            };
            let decision = policy.unwrap().decide(principal, "GetItem", Resource::Table("t"), Some(&context));
            assert_eq!(decision == Decision::Allow, holds, "{operator} {key} {value}");
        }
    }
}
