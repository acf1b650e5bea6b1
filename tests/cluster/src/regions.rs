//! The regions of `evenkeel dev --regions`, as applications and operators use them.

use crate::http::{now_s, post};
use crate::{Answer, Dev, Http, binary, until};
use bytes::Bytes;
use evenkeel_authentication::{AccessKey, sign};
use http_body_util::Full;
use hyper::Request;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Output;

#[derive(Clone)]
pub struct Region {
    pub name: &'static str,
    pub address: String,
    pub data: PathBuf,
    pub key: AccessKey,
}

pub async fn start<const N: usize>(
    data: &Path,
    names: [&'static str; N],
    arguments: &[&str],
) -> (Dev, [Region; N]) {
    let dev = Dev::start_with(data, &[&["--regions", &names.join(",")], arguments].concat());
    let address =
        |name: &str| Some(dev.logged().split_once(&format!(" {name} http://"))?.1.lines().next()?.to_owned());
    until!(names.iter().all(|name| address(name).is_some()));
    let regions = names.map(|name| Region {
        name,
        address: address(name).expect("it was announced"),
        data: data.join(name),
        key: AccessKey { id: "any".to_owned(), secret: "any".to_owned().into() },
    });
    (dev, regions)
}

/// The body of an UpdateTable with one replica action.
pub fn replica_update(table: &str, action: &str, region: &str) -> Value {
    json!({ "TableName": table, "ReplicaUpdates": [{ action: { "RegionName": region } }] })
}

impl Region {
    /// A new connection for unsigned requests.
    pub async fn http(&self) -> Http {
        Http::connect(&self.address).await.expect("the router is running")
    }

    /// Sends a signed request.
    pub async fn send(&self, operation: &str, body: &Value) -> Answer {
        let body = Bytes::from(body.to_string());
        let (mut parts, ()) = post("/", "localhost", operation).body(()).expect("valid headers").into_parts();
        sign(&mut parts, &body, &self.key, None, self.name, now_s()).expect("valid headers");
        self.http().await.request(Request::from_parts(parts, Full::new(body))).await.expect("a response")
    }

    /// Sends a request that must succeed. An empty response is null.
    pub async fn call(&self, operation: &str, body: &Value) -> Value {
        let answer = self.send(operation, body).await;
        assert!(answer.status.is_success(), "{operation} {body} in {}: {}", self.name, answer.text());
        if answer.body.is_empty() { Value::Null } else { answer.json() }
    }

    /// Sends a request that must be rejected with this text in its error type or message.
    pub async fn rejects(&self, operation: &str, body: &Value, text: &str) {
        let answer = self.send(operation, body).await;
        assert!(
            answer.status == 400 && answer.text().contains(text),
            "{operation} {body}: {}",
            answer.text()
        );
    }

    /// A table's description; null if it does not exist.
    pub async fn describe(&self, table: &str) -> Value {
        let answer = self.send("DescribeTable", &json!({ "TableName": table })).await;
        assert!(
            answer.status.is_success() || answer.error().0.ends_with("#ResourceNotFoundException"),
            "{}",
            answer.text()
        );
        answer.json()["Table"].take()
    }

    /// Waits until a table and exactly these replicas are ACTIVE.
    pub async fn until_replicas(&self, table: &str, regions: &[&str]) {
        until!(table = self.describe(table).await, {
            let replicas = || table["Replicas"].as_array().into_iter().flatten();
            table["TableStatus"] == "ACTIVE"
                && replicas().map(|replica| &replica["RegionName"]).eq(regions)
                && replicas().all(|replica| replica["ReplicaStatus"] == "ACTIVE")
        });
    }

    pub async fn replicate(&self, table: &str, to: &Region) {
        self.call("UpdateTable", &replica_update(table, "Create", to.name)).await;
        self.until_replicas(table, &[to.name]).await;
    }

    pub fn run(&self, arguments: &[&str]) -> Output {
        binary::command(arguments).arg("--cluster").arg(&self.data).output().expect("the binary starts")
    }

    /// The JSON output of a command that must succeed.
    pub fn json_of(&self, arguments: &[&str]) -> Value {
        let output = self.run(&[arguments, &["-o", "json"]].concat());
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        serde_json::from_slice(&output.stdout).expect("JSON")
    }

    /// Runs a command that must fail with this text.
    pub fn fails(&self, arguments: &[&str], text: &str) {
        let output = self.run(arguments);
        let has_text = String::from_utf8_lossy(&output.stderr).contains(text);
        assert!(!output.status.success() && has_text, "{arguments:?}: {output:?}");
    }

    /// Cuts or restores this region's links.
    pub async fn link(&self, action: &str) {
        let data = self.data.parent().and_then(Path::to_str).expect("a directory of cargo");
        binary::printed(&["dev", "link", action, self.name, "--data", data]).await;
    }
}
