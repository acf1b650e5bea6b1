//! Keeps what was given to a user or role from passing to the next one of the same name.
//!
//! As in IAM, a deletion rewrites the resource policies that name the principal, so every release, archive and reader of
//! a document sees that the grant has ended. Certificates cannot be rewritten. So a user whose name was used before has
//! a *generation*, which its certificates must name.

use crate::condition::principal_path;
use crate::json::{Object, list, members, texts};
use crate::policy::{DOCUMENT_BYTES_MAX, statements};
use crate::principal::Principal;
use crate::role::ROLE_PREFIX;
use crate::stored::StoredPolicy;
use evenkeel_model::catalogue::{SecurityRow, USER_NAME_BYTES_MAX, user_security_name};
use evenkeel_model::cold::IndirectSort;

/// With a role's name appended, the setting whose revision is the time of its last deletion.
pub const DELETED_ROLE_PREFIX: &str = "deleted-role/";
/// Replaces a name if a document has no room for more: no name is shorter.
const SHORTEST_NAME: &str = "@";

/// The setting that holds a user's generation: the time at which its predecessor was deleted, in decimal milliseconds.
/// If it is absent or empty, the user has none.
pub fn generation_setting(user: &str) -> String {
    user_security_name(user, "generation")
}

/// The deletion of a user or role.
#[derive(Clone, Copy, Debug)]
pub struct Deletion<'a> {
    /// The user's name, or `role/NAME`.
    pub principal: &'a str,
    /// Its time, in Unix milliseconds.
    pub at_ms: u64,
}

impl Deletion<'_> {
    /// The policy in a row without its grants to the principal; `None` if it has none. What it denies stays denied.
    pub fn rewrite(self, row: &SecurityRow) -> Option<StoredPolicy> {
        let stored = StoredPolicy::decode(&row.value)?;
        let name = format!("deleted-{}-{}", self.at_ms / 1000, self.name());
        let mut document = self.renamed(&stored.document, &format!("{name:.USER_NAME_BYTES_MAX$}"));
        if document.len() > DOCUMENT_BYTES_MAX {
            document = self.renamed(&stored.document, SHORTEST_NAME);
        }
        (document != stored.document).then_some(StoredPolicy { document, ..stored })
    }

    fn name(&self) -> &str {
        self.principal.strip_prefix(ROLE_PREFIX).unwrap_or(self.principal)
    }

    fn renamed(self, document: &str, name: &str) -> String {
        let statements = statements(document).into_iter().flatten();
        let mut grants: Vec<_> = statements.flat_map(|statement| self.grants(statement)).collect();
        // Each is a slice of the document, which gives its position.
        grants.sort_indirect_by_key(|(json, _)| json.as_ptr().addr());
        let mut renamed = document.to_owned();
        for (json, text) in grants.into_iter().rev() {
            let start = json.as_ptr().addr() - document.as_ptr().addr();
            let text = format!(
                "{}{name}",
                text.get(..text.len().saturating_sub(self.name().len())).unwrap_or_default()
            );
            renamed.replace_range(start..start + json.len(), &serde_json::Value::from(text).to_string());
        }
        renamed
    }

    /// The values by which a statement allows the principal, or exempts it from a Deny: as JSON, and as text.
    fn grants(self, statement: &str) -> Vec<(&str, String)> {
        let Ok(mut object) = Object::parse(statement) else { return Vec::new() };
        let is_deny = object.is_deny() == Ok(true);
        let path = Principal::from(self.principal).path();
        let is_arn = |text: &str| principal_path(text).is_ok_and(|found| found == path);
        let mut grants = Vec::new();
        let principals = object.take(if is_deny { "NotPrincipal" } else { "Principal" });
        for (_, json) in principals.into_iter().flat_map(members) {
            grants.extend(values(json).filter(|(_, text)| is_arn(text)));
        }
        let conditions = object.take("Condition").into_iter().flat_map(members);
        let granting = conditions.filter(|(operator, _)| operator.contains("Not") == is_deny);
        for (operator, keys) in granting {
            let fold = |text: &str| {
                if operator.contains("IgnoreCase") { text.to_ascii_lowercase() } else { text.to_owned() }
            };
            for (key, json) in members(keys) {
                grants.extend(values(json).filter(|(_, text)| match key.to_ascii_lowercase().as_str() {
                    "aws:principalarn" => principal_path(&fold(text)).is_ok_and(|found| found == fold(&path)),
                    "aws:username" => fold(text) == fold(self.principal),
                    _ => false,
                }));
            }
        }
        grants
    }
}

/// One value or the elements of a list: as JSON, and as text.
fn values(json: &str) -> impl Iterator<Item = (&str, String)> {
    list("", json).into_iter().flatten().filter_map(|json| Some((json, texts("", json).ok()?.pop()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Context, Decision, Holder, Home, Resource};
    use serde_json::{Value, json};

    fn arn(path: &str) -> String {
        format!("arn:aws:iam::000000000000:{path}")
    }

    fn stored(effect: &str, mut statement: Value) -> StoredPolicy {
        (statement["Effect"], statement["Action"], statement["Resource"]) =
            (effect.into(), "*".into(), "*".into());
        let document = json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string();
        StoredPolicy { holder: Holder::Table("t".to_owned()), is_enforced: true, document }
    }

    fn after_deleting(principal: &str, stored: &StoredPolicy) -> Option<StoredPolicy> {
        let row = SecurityRow { name: "table/7/policy".to_owned(), revision: 1, value: stored.encode() };
        Deletion { principal, at_ms: 1_700_000_000_000 }.rewrite(&row)
    }

    fn decide(stored: &StoredPolicy, user: &str) -> Decision {
        let policy = stored.compile(&Home::default()).unwrap();
        policy.decide(user, "GetItem", Resource::Table("t"), Some(&Context::default()))
    }

    #[test]
    fn every_way_to_name_a_principal_grants_nothing_to_its_successor() {
        let long = "d".repeat(USER_NAME_BYTES_MAX);
        for (principal, path) in
            [("dan", "user/dan"), ("role/dan", "role/apps/dan"), (&long, &format!("user/{long}"))]
        {
            let arns = json!([arn(path), arn("user/eve")]);
            let when = |operator: &str, key: &str, values: &Value| json!({ "Principal": "*", "Condition": { operator: { key: values } } });
            let mut policies = vec![
                stored("Allow", json!({ "Principal": { "AWS": arns } })),
                stored("Deny", json!({ "NotPrincipal": { "AWS": arns } })),
                stored("Allow", when("ArnEquals", "aws:PrincipalArn", &arns)),
                stored("Deny", when("ArnNotLike", "aws:PrincipalArn", &arns)),
            ];
            if !principal.starts_with(ROLE_PREFIX) {
                policies
                    .push(stored("Allow", when("StringEquals", "aws:username", &json!([principal, "eve"]))));
                let names = json!([principal.to_uppercase(), "eve"]);
                policies.push(stored("Allow", when("StringEqualsIgnoreCase", "aws:username", &names)));
                policies.push(stored("Deny", when("StringNotEqualsIgnoreCase", "aws:username", &names)));
                policies.push(stored(
                    "Deny",
                    when("StringNotEquals", "aws:username", &json!(["eve", principal])),
                ));
            }
            for before in policies {
                let after = after_deleting(principal, &before).expect(&before.document);
                assert_eq!(decide(&before, principal), decide(&before, "eve"), "{before:?}");
                assert_eq!(decide(&after, principal), decide(&before, "stranger"), "{after:?}");
                assert_eq!(decide(&after, "eve"), decide(&before, "eve"), "{after:?}");
            }
        }
    }

    #[test]
    fn denials_patterns_and_other_principals_stay() {
        let pattern = json!({ "Principal": "*", "Condition": { "StringLike": { "aws:username": "da*" } } });
        for policy in [
            stored("Deny", json!({ "Principal": { "AWS": arn("user/dan") } })),
            stored("Allow", json!({ "Principal": { "AWS": [arn("role/dan"), arn("user/jordan")] } })),
            stored("Allow", pattern),
        ] {
            assert_eq!(after_deleting("dan", &policy), None);
        }
    }

    #[test]
    fn a_document_of_the_largest_size_stays_valid() {
        let mut policy =
            stored("Allow", json!({ "Principal": { "AWS": [arn("user/dan"), arn("user/eve")] } }));
        assert!(after_deleting("dan", &policy).unwrap().document.contains(":user/deleted-1700000000-dan\""));
        policy.document += &" ".repeat(DOCUMENT_BYTES_MAX - policy.document.len());
        let after = after_deleting("dan", &policy).unwrap();
        assert_eq!(["dan", "eve"].map(|user| decide(&after, user)), [Decision::Unspecified, Decision::Allow]);
    }
}
