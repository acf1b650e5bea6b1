//! Decides how much of a template's `ResourcePolicy` the cluster gets.
//!
//! A policy for AWS often names what does not exist here, such as a service or the role of a function. Leaving out such an
//! Allow only grants less. Leaving out a Deny would open the table, so that is an error wherever policies are enforced.

use super::definitions::elements;
use super::evaluate::is_function;
use evenkeel_policy::{Holder, Home, PolicyError, Routers, StoredPolicy};
use serde_json::{Value, json};

const DOCUMENT_MEMBERS: &str = "Version Id Statement";
const STATEMENT_MEMBERS: &str =
    "Sid Effect Principal NotPrincipal Action NotAction Resource NotResource Condition";
/// How the variables that belong to the template begin. Others, such as `${aws:username}`, belong to the policy.
const TEMPLATE_VARIABLES: &str =
    "{{resolve: ${... ${self: ${opt: ${env: ${param: ${sls: ${ssm ${file( ${cf ${s3:";

/// The cluster that will enforce the policies.
#[derive(Default)]
pub struct PolicyOptions {
    pub home: Home,
    pub routers: Routers,
    /// Whether a Deny that cannot take effect is an error.
    pub must_enforce: bool,
}

/// The document to store for a `ResourcePolicy` property, if any statement is left. `left_out` gets the others.
/// `computed` is the reason to give for one that has a function.
pub fn document(
    property: &Value,
    holder: &Holder,
    options: &PolicyOptions,
    computed: &str,
    left_out: &mut Vec<String>,
) -> Result<Option<String>, String> {
    let mut leave_out = |what: &str, reason: &str, may_deny: bool| {
        if may_deny && options.must_enforce {
            return Err(format!(
                "{what} cannot be enforced: {reason}. To start without it, pass --accept-without-effect"
            ));
        }
        left_out.push(format!("{what} is not applied: {reason}"));
        Ok(())
    };
    let written = &property["PolicyDocument"];
    let parsed = written.as_str().and_then(|text| evenkeel_json::from_str::<Value>(text).ok());
    let document = parsed.as_ref().unwrap_or(written);
    if property.is_null() {
        return Ok(None);
    }
    if is_function(property) || is_function(document) {
        return leave_out("ResourcePolicy", computed, true).map(|()| None);
    }
    check_members(property, "PolicyDocument")?;
    check_members(document, DOCUMENT_MEMBERS)?;
    let with_statements = |statements: Value| {
        let mut own = document.clone();
        own["Statement"] = statements;
        own.to_string()
    };
    let mut kept = Vec::new();
    for (statement, number) in elements(&document["Statement"]).iter().zip(1_u32..) {
        if !is_function(statement) {
            check_members(statement, STATEMENT_MEMBERS)?;
        }
        let alone = json!({ "Version": document["Version"], "Statement": statement });
        let alone = if document["Version"].is_null() { json!({ "Statement": statement }) } else { alone };
        let stored = StoredPolicy { holder: holder.clone(), is_enforced: true, document: alone.to_string() };
        let reason = match stored.validate(&options.home, &options.routers, false) {
            _ if is_computed(statement) => computed.to_owned(),
            Ok(_) => {
                kept.push(statement.clone());
                continue;
            }
            // No command can name the region before the seed is loaded.
            Err(PolicyError::UnknownRegion { arn, served, .. }) => {
                format!("{arn} is not in {served}, the region of this cluster")
            }
            Err(error) => without_number(&error),
        };
        leave_out(&format!("statement {number} of ResourcePolicy"), &reason, statement["Effect"] != "Allow")?;
    }
    Ok((!kept.is_empty()).then(|| with_statements(kept.into())))
}

/// Each statement is checked alone, so its number in an error is always 1.
fn without_number(error: &PolicyError) -> String {
    let text = error.to_string();
    text.strip_prefix("statement 1: ").unwrap_or(&text).to_owned()
}

/// A misspelled member, such as a condition, would change what the policy means.
fn check_members(object: &Value, known: &str) -> Result<(), String> {
    let members =
        object.as_object().ok_or_else(|| format!("ResourcePolicy: expected an object with {known}"))?;
    match members.keys().find(|name| !known.split(' ').any(|known| known == *name)) {
        Some(name) => Err(format!("ResourcePolicy: {name} is not a supported member here; expected {known}")),
        None => Ok(()),
    }
}

fn is_computed(value: &Value) -> bool {
    match value {
        Value::String(text) => TEMPLATE_VARIABLES.split(' ').any(|start| text.contains(start)),
        Value::Array(list) => list.iter().any(is_computed),
        Value::Object(members) => is_function(value) || members.values().any(is_computed),
        _ => false,
    }
}
