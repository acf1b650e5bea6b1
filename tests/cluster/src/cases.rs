//! Runs one step of a table of cases. `tests/quick/http_cases.rs` describes the notation.

use crate::{Http, until};
use serde_json::Value;

/// Runs a step. The error describes the actual response. A step with `soon` is retried, and panics on a timeout.
pub async fn run_step(http: &mut Http, step: &Value) -> Result<(), String> {
    until!(tried = (run_step_once(http, step).await, step), tried.0.is_ok() || step["soon"] != true).0
}

async fn run_step_once(http: &mut Http, step: &Value) -> Result<(), String> {
    if let Some(table) = step["create"].as_str() {
        let keys: Vec<(String, String)> =
            serde_json::from_value(step["keys"].clone()).map_err(|error| error.to_string())?;
        let keys: Vec<(&str, &str)> =
            keys.iter().map(|(name, kind)| (name.as_str(), kind.as_str())).collect();
        http.create_table(table, &keys).await;
        return Ok(());
    }
    if let Some(table) = step["wait"].as_str() {
        http.wait_until_active(table).await;
        return Ok(());
    }
    let operation = step["call"].as_str().ok_or("a step calls or creates")?;
    let answer = http.try_call(operation, &step["with"]).await.map_err(|error| error.to_string())?;
    if let Some(expected) = step["refuses"].as_array() {
        if answer.status.is_success() {
            return Err(format!("answered {}", answer.text()));
        }
        let (kind, message) = answer.error();
        let kind = kind.rsplit_once('#').map_or(kind.as_str(), |(_, kind)| kind);
        let found = [Value::from(kind), Value::from(message)];
        return if expected == &found { Ok(()) } else { Err(format!("refused with {found:?}")) };
    }
    if !answer.status.is_success() {
        return Err(format!("refused with {}", answer.text()));
    }
    let found = if answer.body.is_empty() { Value::Null } else { answer.json() };
    if matches(&step["gives"], &found) { Ok(()) } else { Err(format!("answered {found}")) }
}

/// Whether a response is what is expected, where `"*"` is anything.
fn matches(expected: &Value, found: &Value) -> bool {
    match (expected, found) {
        (Value::String(any), _) if any == "*" => true,
        (Value::Object(expected), Value::Object(found)) => {
            let open = expected.contains_key("...");
            let named = expected.iter().filter(|(name, _)| *name != "...");
            let all =
                named.clone().all(|(name, value)| found.get(name).is_some_and(|found| matches(value, found)));
            all && (open || named.count() == found.len())
        }
        (Value::Array(expected), Value::Array(found)) => {
            expected.len() == found.len()
                && expected.iter().zip(found).all(|(expected, found)| matches(expected, found))
        }
        _ => expected == found,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_that_differs_does_not_match() {
        let parse = |text: &str| serde_json::from_str::<Value>(text).expect("valid JSON");
        let cases = [
            (r#"{"a":1}"#, r#"{"a":1}"#, true),
            (r#"{"a":1}"#, r#"{"a":1,"b":2}"#, false),
            (r#"{"a":1,"...":"*"}"#, r#"{"a":1,"b":2}"#, true),
            (r#"{"a":"*"}"#, r#"{"b":1}"#, false),
            (r#"[{"a":"*"}]"#, r#"[{"a":[1]}]"#, true),
            ("[1]", "[1,2]", false),
        ];
        for (expected, found, same) in cases {
            assert_eq!(matches(&parse(expected), &parse(found)), same, "{expected} {found}");
        }
    }
}
