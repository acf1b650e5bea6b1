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

use evenkeel_cluster_tests::cases::run_step;
use evenkeel_cluster_tests::{Dev, data_directory};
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

#[test]
fn long_texts_are_written_out() {
    assert_eq!(repeated(r#"["<a*3>b","a <> b","<EOF>","<é*2>"]"#), r#"["aaab","a <> b","<EOF>","éé"]"#);
}
