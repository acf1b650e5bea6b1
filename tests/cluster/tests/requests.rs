//! HTTP-level request handling, and the router settings that affect it.

use bytes::Bytes;
use evenkeel_authentication::{AccessKey, sign};
use evenkeel_cluster_tests::http::{Answer, create_table, now_s, post};
use evenkeel_cluster_tests::{Dev, Http, Wait, data_directory};
use http_body_util::Full;
use hyper::{Request, StatusCode};
use serde_json::{Value, json};

fn gzip(plain: &[u8]) -> Bytes {
    crate::import_files::gzip(plain).into()
}

/// A request with the headers that clients send, and more.
fn request(operation: &str, host: &str, headers: &[(&str, &str)]) -> hyper::http::request::Parts {
    let mut request = post("/", host, operation);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(()).expect("a well-formed request").into_parts().0
}

async fn send(http: &mut Http, parts: hyper::http::request::Parts, body: Bytes) -> Answer {
    http.request(Request::from_parts(parts, Full::new(body))).await.expect("an answer")
}

fn printed_key(dev: &Dev) -> AccessKey {
    let logged = dev.logged();
    let value = |name: &str| {
        let rest = logged.split_once(&format!("{name}=")).unwrap_or_else(|| panic!("no {name}: {logged}")).1;
        rest.split_whitespace().next().expect("a value").to_owned()
    };
    AccessKey { id: value("AWS_ACCESS_KEY_ID"), secret: value("AWS_SECRET_ACCESS_KEY").into() }
}

#[tokio::test]
async fn bodies_may_come_compressed_and_are_signed_as_they_are_sent() {
    let dev = Dev::temporary(&["--authentication", "enforce"]);
    let http = &mut dev.http().await;
    // The key is printed behind the line that says that requests are answered.
    dev.printed_after("AWS_SECRET_ACCESS_KEY").await;
    let key = printed_key(&dev);
    let now_s = now_s();
    let mut item = json!({ "pk": { "S": "a" } });
    item["text"]["S"] = Value::from("tea ".repeat(20_000));
    let put = json!({ "TableName": "boxes", "Item": item }).to_string();
    let too_large = gzip(&vec![b' '; 16 * 1024 * 1024 + 1]);
    let get = r#"{"TableName":"boxes","Key":{"pk":{"S":"a"}},"ConsistentRead":true}"#;
    let table = create_table("boxes", &[("pk", "S")]).to_string();
    let not_gzip = "Content-Encoding is gzip, but the body is not valid gzip";
    let cases = [
        ("CreateTable", Some("gzip"), gzip(table.as_bytes()), 200, "\"TableDescription\""),
        ("PutItem", Some("gzip"), gzip(put.as_bytes()), 200, "{}"),
        ("GetItem", None, Bytes::from_static(get.as_bytes()), 200, "tea tea"),
        ("GetItem", Some("identity"), Bytes::from_static(get.as_bytes()), 200, "tea tea"),
        ("GetItem", Some("gzip"), Bytes::from_static(get.as_bytes()), 400, not_gzip),
        ("GetItem", Some("gzip"), gzip(get.as_bytes()).slice(..30), 400, not_gzip),
        ("GetItem", Some("br"), Bytes::from_static(get.as_bytes()), 400, "Content-Encoding br of"),
        ("GetItem", Some("gzip"), too_large, 413, "The request body exceeds the limit of 16777216 bytes"),
    ];
    for (operation, encoding, body, status, text) in cases {
        let headers: Vec<_> = encoding.iter().map(|encoding| ("content-encoding", *encoding)).collect();
        let mut wait = Wait::new("the router knows the user and the table");
        loop {
            let mut parts = request(operation, dev.address(), &headers);
            sign(&mut parts, &body, &key, None, "eu-west-1", now_s).expect("plain characters");
            let answer = send(http, parts, body.clone()).await;
            answer.check();
            // The user, and the table that the first case makes, are known a moment later.
            let later = ["UnrecognizedClientException", "ResourceNotFoundException"];
            if later.iter().any(|error| answer.text().contains(error)) {
                wait.pause(&answer).await;
                continue;
            }
            let found = (answer.status.as_u16(), answer.text().contains(text));
            assert_eq!(found, (status, true), "{operation} {encoding:?}: {}", answer.text());
            break;
        }
    }

    // Some clients sign the host without its port, and send both.
    let (name, _) = dev.address().rsplit_once(':').expect("host:port");
    for (signed, status) in [(name, StatusCode::OK), ("127.0.0.2", StatusCode::BAD_REQUEST)] {
        let mut parts = request("ListTables", signed, &[]);
        sign(&mut parts, b"{}", &key, None, "eu-west-1", now_s).expect("plain characters");
        parts.headers.insert("host", dev.address().parse().expect("plain characters"));
        assert_eq!(send(http, parts, Bytes::from_static(b"{}")).await.status, status, "{signed}");
    }
    dev.stop();
}

#[tokio::test]
async fn settings_of_tables_outlive_a_crash() {
    let directory = data_directory();
    let dev = Dev::start(directory.path());
    let http = &mut dev.http().await;
    let mut table = create_table("kept", &[("pk", "S")]);
    table["TableClass"] = json!("STANDARD_INFREQUENT_ACCESS");
    table["OnDemandThroughput"] = json!({ "MaxReadRequestUnits": 7 });
    table["WarmThroughput"] = json!({ "ReadUnitsPerSecond": 13_000 });
    http.call("CreateTable", table).await;
    http.wait_until_active("kept").await;
    let change = json!({ "TableName": "kept", "OnDemandThroughput": { "MaxWriteRequestUnits": 8 } });
    http.call("UpdateTable", change).await;
    let describe = json!({ "TableName": "kept" });
    let before = http.call("DescribeTable", describe.clone()).await;
    assert_eq!(
        before["Table"]["OnDemandThroughput"],
        json!({ "MaxReadRequestUnits": 7, "MaxWriteRequestUnits": 8 })
    );
    dev.kill();
    let dev = Dev::start(directory.path());
    assert_eq!(dev.http().await.call("DescribeTable", describe).await, before);
    dev.stop();
}

#[tokio::test]
async fn ineffective_protections_are_accepted_and_shown_if_configured() {
    let dev = Dev::temporary(&["--accept-without-effect"]);
    let http = &mut dev.http().await;
    let encryption = json!({ "Enabled": true, "SSEType": "KMS" });
    let mut table = create_table("open", &[("pk", "S")]);
    table["SSESpecification"] = encryption.clone();
    table["ResourcePolicy"] = json!("{}");
    http.call("CreateTable", table).await;
    http.wait_until_active("open").await;
    http.call("UpdateTable", json!({ "TableName": "open", "SSESpecification": encryption })).await;
    let described = http.call("DescribeTable", json!({ "TableName": "open" })).await["Table"].take();
    assert_eq!(described["SSEDescription"]["Status"], "ENABLED", "{described}");
    let resource = json!({ "ResourceArn": described["TableArn"], "Policy": "{ }" });
    assert_eq!(http.call("GetResourcePolicy", resource.clone()).await["Policy"], "{}");
    let revision = http.call("PutResourcePolicy", resource.clone()).await["RevisionId"].take();
    assert_eq!(
        http.call("GetResourcePolicy", resource).await,
        json!({ "Policy": "{ }", "RevisionId": revision })
    );
    assert_eq!(dev.json_of(&["policy", "list"])[0]["Enforced"], false);
    dev.stop();
}

#[tokio::test]
async fn a_batch_get_returns_the_large_items_that_fit_and_the_other_keys_as_unprocessed() {
    let dev = Dev::temporary(&[]);
    let http = &mut dev.http().await;
    http.create_table("mixed", &[("pk", "N")]).await;
    let key = |number: usize| json!({ "pk": { "N": number.to_string() } });
    for number in 0..50 {
        let mut item = key(number);
        item["text"] = json!({ "S": "x".repeat(if number < 44 { 399_000 } else { 10 }) });
        http.put("mixed", &item).await;
    }
    let mut request = json!({ "mixed": { "Keys": Value::from_iter((0..100).map(key)), "ProjectionExpression": "pk", "ConsistentRead": true } });
    let mut counts = Vec::new();
    while request != json!({}) && counts.len() < 3 {
        let mut response = http.call("BatchGetItem", json!({ "RequestItems": request })).await;
        counts.push(response["Responses"]["mixed"].as_array().unwrap().len());
        request = response["UnprocessedKeys"].take();
    }
    assert_eq!(counts, [48, 2]);
    dev.stop();
}
