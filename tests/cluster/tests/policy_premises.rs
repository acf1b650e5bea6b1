//! Policies whose meaning depends on the routers' settings: the client's address, the region, and authentication.

use bytes::Bytes;
use evenkeel_authentication::{AccessKey, sign};
use evenkeel_cluster_tests::http::{access_key, create_table, now_s, post};
use evenkeel_cluster_tests::router::Router;
use evenkeel_cluster_tests::{Dev, data_directory, until};
use http_body_util::Full;
use hyper::Request;
use serde_json::{Value, json};
use std::path::Path;

const SMALL: [&str; 4] = ["--nodes", "1", "--cores-per-node", "1"];

fn start(data: &Path, flags: &str) -> Dev {
    Dev::start_with(data, &Vec::from_iter(SMALL.into_iter().chain(flags.split_whitespace())))
}

/// Attaches a policy to the user `ann`, or returns the error.
fn put(dev: &Dev, name: &str, statements: &Value) -> Result<(), String> {
    let file = dev.client_file().with_file_name("policy.json");
    std::fs::write(&file, json!({ "Version": "2012-10-17", "Statement": statements }).to_string())
        .expect("a file of the test");
    let output = dev.run(&[
        "policy",
        "put",
        "--user",
        "ann",
        "--name",
        name,
        file.to_str().expect("a path of the test"),
    ]);
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

/// Whether a request about the table `orders` is allowed, with this X-Forwarded-For header.
async fn allows(dev: &Dev, key: &AccessKey, operation: &str, forwarded: Option<&str>) -> bool {
    let body = Bytes::from(json!({ "TableName": "orders" }).to_string());
    let (mut parts, ()) = post("/", "localhost", operation).body(()).expect("valid headers").into_parts();
    sign(&mut parts, &body, key, None, "us-east-1", now_s()).expect("valid headers");
    if let Some(addresses) = forwarded {
        parts.headers.insert("x-forwarded-for", addresses.parse().expect("a valid header"));
    }
    let answer =
        dev.http().await.request(Request::from_parts(parts, Full::new(body))).await.expect("a response");
    assert!(answer.status.is_success() || answer.text().contains("AccessDenied"), "{}", answer.text());
    answer.status.is_success()
}

/// Creates the table and the user, with authentication off.
async fn prepare(data: &Path) -> (Dev, AccessKey) {
    let dev = start(data, "");
    dev.http().await.create_table("orders", &[("pk", "S")]).await;
    let key = access_key(&dev.json_of(&["user", "create", "ann", "--allow", "nothing"]));
    (dev, key)
}

fn warnings(dev: &Dev) -> String {
    dev.json_of(&["status"])["security"]["warnings"].to_string()
}

#[tokio::test]
async fn the_source_address_is_the_last_one_that_no_trusted_proxy_has() {
    let data = data_directory();
    let (dev, ann) = prepare(data.path()).await;
    let from = |range: &str| json!({ "IpAddress": { "aws:SourceIp": range } });
    let statements = json!([
        { "Effect": "Allow", "Action": "dynamodb:DescribeTable", "Resource": "*", "Condition": from("0.0.0.0/0") },
        { "Effect": "Allow", "Action": "dynamodb:Scan", "Resource": "*" },
        { "Effect": "Deny", "Action": "dynamodb:Scan", "Resource": "*", "Condition": from("192.0.2.0/24") },
    ]);
    assert!(put(&dev, "office", &statements).unwrap_err().contains("set http.trusted_proxies"));
    let mut table = create_table("others", &[("pk", "S")]);
    let mut deny = statements[2].clone();
    deny["Principal"] = "*".into();
    table["ResourcePolicy"] = json!({ "Statement": deny }).to_string().into();
    assert!(dev.http().await.refused("CreateTable", table).await.1.contains("set http.trusted_proxies"));
    dev.stop();

    let dev = start(data.path(), "--authentication enforce --trusted-proxy 127.0.0.0/8");
    put(&dev, "office", &statements).unwrap();
    until!(allows(&dev, &ann, "Scan", Some("198.51.100.1")).await);
    for (forwarded, may_describe, may_scan) in [
        (Some("192.0.2.7"), true, false),
        (Some("198.51.100.1, 192.0.2.7, 127.0.0.2"), true, false),
        (Some("192.0.2.7, 198.51.100.1"), true, true),
        (Some("198.51.100.1, unknown"), false, false),
        (None, false, false),
    ] {
        assert_eq!(allows(&dev, &ann, "DescribeTable", forwarded).await, may_describe, "{forwarded:?}");
        assert_eq!(allows(&dev, &ann, "Scan", forwarded).await, may_scan, "{forwarded:?}");
    }
    dev.stop();

    let dev = start(data.path(), "--trusted-proxy none");
    assert!(allows(&dev, &ann, "Scan", Some("192.0.2.7")).await, "only a listed proxy is believed");
}

#[tokio::test]
async fn an_allow_for_another_region_needs_a_region_name_and_a_stored_one_is_reported() {
    let data = data_directory();
    let (dev, ann) = prepare(data.path()).await;
    let allow = |action: &str, region: &str| {
        let resource = format!("arn:aws:dynamodb:{region}:000000000000:table/*");
        json!({ "Effect": "Allow", "Action": format!("dynamodb:{action}"), "Resource": resource })
    };
    let reason = put(&dev, "abroad", &allow("DescribeTable", "eu-west-1")).unwrap_err();
    assert!(reason.contains("evenkeel policy enforce-arns --region"), "{reason}");
    put(&dev, "home", &allow("Scan", "us-east-1")).unwrap();
    assert_eq!(dev.json_of(&["policy", "list"])[0]["Enforced"], false, "authentication is off");
    assert_eq!(warnings(&dev), "[]");

    // A router of that region lets the policy be stored, as any did in 0.5.0.
    let elsewhere = Router::start_with(data.path(), &[("EVENKEEL__HTTP__REGION", "eu-west-1")]);
    until!(put(&dev, "abroad", &allow("DescribeTable", "eu-west-1")).is_ok());
    drop(elsewhere);
    dev.stop();
    let dev = start(data.path(), "--authentication enforce");
    until!(shown = warnings(&dev), shown.contains("policy abroad of user ann: statement 1"));
    let check = dev.run(&["rollout", "--check-versions"]);
    assert!(String::from_utf8_lossy(&check.stderr).contains("policy abroad of user ann"), "{check:?}");
    assert_eq!(dev.json_of(&["policy", "list"])[0]["Enforced"], true);
    assert!(allows(&dev, &ann, "DescribeTable", None).await, "a stored policy stays in force");
    put(&dev, "abroad", &allow("DescribeTable", "eu-west-1")).expect("it is unchanged");

    dev.json_of(&["policy", "enforce-arns", "--region", "us-east-1"]);
    until!(!allows(&dev, &ann, "DescribeTable", None).await);
    assert!(allows(&dev, &ann, "Scan", None).await);
    put(&dev, "asia", &allow("Scan", "ap-south-1")).unwrap();
    assert_eq!(warnings(&dev), "[]");
}
