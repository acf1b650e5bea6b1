//! Rewrites a resource policy for the target, whose ARNs have another region and account.
//!
//! A Deny must apply there whatever the target calls itself, so it gets the target's names. Whoever is granted access keeps
//! the source's account: only the operator can say that the target's users of those names are the same.

use evenkeel_model::cold::IndirectSort;
use serde_json::Value;

const REGION: usize = 3;
const ACCOUNT: usize = 4;

/// `from` and `to` are the ARNs of the table or stream. A document that needs no change keeps its text.
pub fn translate(document: &str, from: &str, to: &str) -> String {
    // The target says what is wrong with it.
    let Ok(original) = serde_json::from_str::<Value>(document.trim_start_matches('\u{FEFF}')) else {
        return document.to_owned();
    };
    let (mut policy, arns) = (original.clone(), Arns { from, to });
    match policy.get_mut("Statement") {
        Some(Value::Array(statements)) => statements.iter_mut().for_each(|one| arns.translate(one)),
        Some(statement) => arns.translate(statement),
        None => {}
    }
    if policy == original { document.to_owned() } else { policy.to_string() }
}

/// Whether two documents differ at most in their layout, which AWS changes.
pub fn is_equivalent(one: &str, other: &str) -> bool {
    fn normal(value: Value) -> Value {
        match value {
            Value::Array(mut list) if list.len() == 1 => normal(list.remove(0)),
            Value::Array(list) => {
                let mut list: Vec<Value> = list.into_iter().map(normal).collect();
                list.sort_indirect_by_key(Value::to_string);
                list.into()
            }
            Value::Object(members) => {
                members.into_iter().map(|(name, value)| (name, normal(value))).collect()
            }
            value => value,
        }
    }
    let parse = |text: &str| serde_json::from_str(text).map_or_else(|_| text.into(), normal);
    parse(one) == parse(other)
}

struct Arns<'a> {
    from: &'a str,
    to: &'a str,
}

impl Arns<'_> {
    fn translate(&self, statement: &mut Value) {
        let is_deny = statement["Effect"] == "Deny";
        for (element, value) in members(statement) {
            match element.as_str() {
                "Resource" => rewrite(value, &|arn| self.resource(arn, is_deny)),
                "NotResource" => rewrite(value, &|arn| self.resource(arn, !is_deny)),
                "Principal" if is_deny => rewrite(value, &|arn| self.principal(arn)),
                "Condition" if is_deny => {
                    let keys = members(value).filter(|(operator, _)| !operator.contains("Not"));
                    for (key, values) in keys.flat_map(|(_, keys)| members(keys)) {
                        if ["aws:principalarn", "aws:principalaccount"].contains(&key.to_lowercase().as_str())
                        {
                            rewrite(values, &|arn| self.principal(arn));
                        }
                    }
                }
                _ => {}
            }
        }
    }

    /// An ARN that `restricts` moves from any region and account, since a source may answer to several.
    fn resource(&self, arn: &str, restricts: bool) -> String {
        let (from, to) = (fields(self.from), fields(self.to));
        let translated = fields(arn).into_iter().enumerate().map(|(index, field)| {
            let is_place = restricts && [REGION, ACCOUNT].contains(&index) && field != "*";
            if is_place || from.get(index) == Some(&field) {
                to.get(index).copied().unwrap_or(field)
            } else {
                field
            }
        });
        Vec::from_iter(translated).join(":")
    }

    fn principal(&self, name: &str) -> String {
        let [from, to] =
            [self.from, self.to].map(|arn| fields(arn).get(ACCOUNT).copied().unwrap_or_default());
        if name == from {
            to.to_owned()
        } else {
            name.replacen(&format!("::{from}:"), &format!("::{to}:"), 1)
        }
    }
}

fn fields(arn: &str) -> Vec<&str> {
    arn.splitn(6, ':').collect()
}

fn members(object: &mut Value) -> impl Iterator<Item = (&String, &mut Value)> {
    object.as_object_mut().into_iter().flatten()
}

/// Changes every string in a value.
fn rewrite(value: &mut Value, change: &dyn Fn(&str) -> String) {
    match value {
        Value::String(text) => *text = change(text),
        Value::Array(list) => list.iter_mut().for_each(|value| rewrite(value, change)),
        value => members(value).for_each(|(_, value)| rewrite(value, change)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_deny_follows_the_table_and_a_grantee_keeps_its_account() {
        let table = |place: &str| format!("arn:aws:dynamodb:{place}:table/orders");
        let user = |account: &str| format!("arn:aws:iam::{account}:user/bob");
        let policy = |[place, other, account]: [&str; 3]| {
            let conditions = json!({
                "ArnEquals": {"aws:PrincipalArn": user(account)}, "ArnNotEquals": {"aws:PrincipalArn": user("111")},
            });
            json!({"Statement": [
                {"Effect": "Allow", "Principal": {"AWS": user("111")}, "Resource": [table(place), table("ap:999")]},
                {"Effect": "Deny", "Principal": {"AWS": [user(account), user("999"), account]}, "Resource": table(other)},
                {"Effect": "Deny", "Principal": "*", "Resource": ["*", table(place) + "/*", table("*:*")], "Condition": conditions},
            ]})
        };
        let source = format!("{:#}", policy(["eu:111", "ap:999", "111"]));
        let translated = translate(&source, &table("eu:111"), &table("us:000"));
        assert_eq!(translated, policy(["us:000", "us:000", "000"]).to_string());
        let pretty = format!("{:#}", policy(["us:000", "us:000", "000"]));
        assert_eq!(translate(&pretty, &table("us:000"), &table("us:000")), pretty);
        assert!(is_equivalent(&pretty, &translated) && !is_equivalent(&source, &translated));
        assert!(is_equivalent(r#"{"a": ["x"], "b": ["y", "z"]}"#, r#"{"b": ["z", "y"], "a": "x"}"#));
    }
}
