//! The HTTP API against tables of cases: `cases/*.json`, one file a subject.
//!
//! A file is a list of steps, carried out in order on one cluster:
//!
//! ```json
//! { "call": "PutItem", "with": { "TableName": "t", "Item": {} }, "gives": {} }
//! { "call": "PutItem", "with": {}, "refuses": ["ValidationException", "its exact text"] }
//! ```
//!
//! `gives` is the whole answer; a string `"*"` in it stands for anything, and `"...": "*"` as a member
//! for members that are not named. `create` makes a table and waits for it: `{ "create": "t", "keys":
//! [["pk", "S"]] }`; `wait` only waits: `{ "wait": "t" }`.
//!
//! A step with `"soon": true` is repeated until it is answered as it says: global indexes follow their tables a moment later.
//!
//! `<x*1000>` in a text stands for a thousand times x.
//!
//! The files `agreed_*.json` began as requests that the random comparison with another implementation
//! answered alike, kept here so that they stay so without it.

use evenkeel_cluster_tests::{Dev, Http, data_directory, until};
use serde_json::Value;
use std::path::Path;

/// Most characters of a step that is shown because it went wrong.
const SHOWN: usize = 3000;

#[tokio::test]
async fn every_case_gets_its_expected_response() {
    let directory = data_directory();
    let dev = Dev::start(directory.path());
    let http = &mut dev.http().await;
    let mut files: Vec<_> = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("cases"))
        .expect("the cases are there")
        .map(|entry| entry.expect("a readable directory").path())
        .collect();
    files.sort();
    let mut wrong = Vec::new();
    let mut count = 0;
    for file in &files {
        let text = std::fs::read_to_string(file).expect("a readable file");
        let steps: Vec<Value> = serde_json::from_str(&repeated(&text))
            .unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        for (index, step) in steps.iter().enumerate() {
            count += 1;
            if let Err(what) = run_step(http, step).await {
                let name = file.file_name().unwrap_or_default().to_string_lossy();
                let shown: String = step.to_string().chars().take(SHOWN).collect();
                wrong.push(format!("{name}, step {}: {what}\n  {shown}", index + 1));
            }
        }
    }
    println!("{count} steps of {} files", files.len());
    assert!(count > 0, "no case was found");
    assert!(wrong.is_empty(), "{} of {count} steps:\n{}", wrong.len(), wrong.join("\n"));
}

/// The text with each `<x*1000>` written out.
fn repeated(text: &str) -> String {
    let mut parts = text.split('<');
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let found = part.split_once('>').and_then(|(inside, rest)| {
            let (character, count) = inside.split_once('*')?;
            Some((character, count.parse::<usize>().ok()?, rest))
        });
        match found {
            Some((character, count, rest)) => out.extend([character.repeat(count).as_str(), rest]),
            None => out.extend(["<", part]),
        }
    }
    out
}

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
    match matches(&step["gives"], &found) {
        true => Ok(()),
        false => Err(format!("answered {found}")),
    }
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

#[test]
fn long_texts_are_written_out() {
    assert_eq!(repeated(r#"["<a*3>b","a <> b","<EOF>","<é*2>"]"#), r#"["aaab","a <> b","<EOF>","éé"]"#);
}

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
