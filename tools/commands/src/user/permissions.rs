//! Explains what a user's permissions allow.

use crate::error::{CommandError, failure};
use evenkeel_client_core::{Client, Error};
use evenkeel_model::catalogue::{Grant, Permission, Permissions, Transfer, user_security_name};
use evenkeel_policy::generation_setting;
use serde_json::{Value, json};

const ON_TABLES: [Permission; 3] = [Permission::Read, Permission::Write, Permission::Manage];
const ON_BUCKETS: [Transfer; 2] = [Transfer::Import, Transfer::Export];

/// Parses permissions. One without a table beside one with a table, as in `read,write:orders`, is ambiguous.
pub fn parse(words: &[String]) -> Result<Permissions, Error> {
    let permissions = Permissions::parse(words.iter().map(String::as_str));
    let permissions = permissions.map_err(|error| Error::invalid(error.to_string()))?;
    let grants: Vec<Grant> = words.iter().flat_map(|word| word.parse()).collect();
    let limited = grants.iter().filter_map(Grant::tables).find(|(_, tables)| *tables != "*");
    match limited.zip(words.iter().find(|word| !word.contains(':'))) {
        Some(((_, table), word)) => Err(Error::invalid(format!(
            "`{word}` names no table, unlike the other permissions; write `{word}:{table}` to limit it, or `{word}:*` for \
             all tables"
        ))),
        None => Ok(permissions),
    }
}

/// The tables or objects that each permission of a user covers, as patterns.
pub async fn effective(client: &Client, name: &str) -> Result<Value, CommandError> {
    let user = client.admin().users().await?.into_iter().find(|user| user.name == name);
    let rights = user.ok_or_else(|| failure!("user {name} does not exist"))?.rights;
    let (security, prefix) = (client.security_rows().await?, user_security_name(name, "policy/"));
    let policies: Vec<&str> = security.with_prefix(&prefix).map(|row| &row.name[prefix.len()..]).collect();
    let generation = security.get(&generation_setting(name)).filter(|row| !row.value.is_empty());
    Ok(json!({
        "UserName": name,
        "Generation": generation.map(|row| String::from_utf8_lossy(&row.value)),
        "Rights": rights.words(),
        "Effective": patterns(&rights, security.is_enforced()),
        "AllBucketsUntilEnforced": !security.is_enforced() && !rights.names_buckets(),
        "Policies": policies,
    }))
}

fn patterns(rights: &Permissions, is_enforced: bool) -> Value {
    let grants: Vec<&Grant> = match rights {
        Permissions::All => Vec::new(),
        Permissions::Only(grants) => grants.iter().collect(),
    };
    let mut patterns = json!({});
    for right in ON_TABLES {
        let granted = grants.iter().filter_map(|grant| grant.tables().filter(|(kind, _)| *kind == right));
        patterns[right.name()] = if rights.allow_everywhere(right) {
            json!(["*"])
        } else {
            granted.map(|(_, tables)| tables).collect()
        };
    }
    for transfer in ON_BUCKETS {
        let granted = grants.iter().filter_map(|grant| grant.objects().filter(|(kind, _)| *kind == transfer));
        patterns[transfer.name()] = if *rights == Permissions::All || !is_enforced && !rights.names_buckets()
        {
            json!(["*"])
        } else {
            granted.map(|(_, prefix)| format!("{prefix}*")).collect()
        };
    }
    patterns
}

/// Formats the result of [`effective`].
pub fn text(user: &Value) -> String {
    let all_buckets = if user["AllBucketsUntilEnforced"] == true {
        "all buckets except the archive's, until `evenkeel security enforce`"
    } else {
        "all buckets except the archive's"
    };
    let tables = ON_TABLES.map(|right| (right.name(), "all tables"));
    let mut text = format!("effective permissions of {}:\n", super::shown(&user["UserName"]));
    for (name, all) in tables.into_iter().chain(ON_BUCKETS.map(|transfer| (transfer.name(), all_buckets))) {
        let patterns = super::shown(&user["Effective"][name]);
        let scope = match patterns.as_str() {
            "" => "none",
            "*" => all,
            some => some,
        };
        text += &format!("  {name:<8}{scope}\n");
    }
    match super::shown(&user["Policies"]).as_str() {
        "" => text,
        policies => format!("{text}  these policies also apply: {policies}\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mix_of_bare_and_limited_permissions_is_ambiguous() {
        let parsed = |words: &str| parse(&words.split(',').map(str::to_owned).collect::<Vec<_>>());
        assert!(parsed("read,write:orders").unwrap_err().to_string().contains("write `read:orders`"));
        assert!(parsed("read:orders,write,manage").is_err());
        for clear in ["all", "read,write", "read:*,write:orders", "read:orders", "read,export:files"] {
            assert!(parsed(clear).is_ok(), "{clear}");
        }
    }

    #[test]
    fn the_widest_grant_is_the_effective_one() {
        let of =
            |words: &str, is_enforced| patterns(&Permissions::parse(words.split(',')).unwrap(), is_enforced);
        assert_eq!(
            of("read,read:orders,write:orders,export:files/a", false),
            json!({ "read": ["*"], "write": ["orders"], "manage": [], "import": [], "export": ["files/a/*"] })
        );
        assert_eq!([false, true].map(|is_on| of("read", is_on)["export"].take()), [json!(["*"]), json!([])]);
    }
}
