//! `evenkeel dev --allow-origin`.

use evenkeel_cluster_tests::http::{create_table, post};
use evenkeel_cluster_tests::{Answer, Dev};
use http_body_util::Full;
use hyper::Method;
use serde_json::json;

const ALLOWED: &str = "http://localhost:3000";

async fn create_from(dev: &Dev, origin: &str, method: Method, path: &str) -> Answer {
    let request = post(path, dev.address(), "CreateTable").method(method).header("origin", origin);
    let body = Full::from(create_table("orders", &[("id", "S")]).to_string());
    dev.http().await.request(request.body(body).expect("it is well-formed")).await.expect("an answer")
}

#[tokio::test]
async fn a_request_from_another_origin_does_not_run() {
    // The setting must also reach a router in another process.
    let dev = Dev::temporary(&["--nodes", "1", "--processes", "--allow-origin", ALLOWED]);
    // Only a POST to `/` takes the fast path.
    for (method, path) in [(Method::POST, "/"), (Method::POST, "/x"), (Method::OPTIONS, "/")] {
        let answer = create_from(&dev, "http://localhost:3001", method, path).await;
        assert_eq!(answer.status, 403);
        assert_eq!(answer.header("access-control-allow-origin"), "");
    }
    assert_eq!(dev.http().await.call("ListTables", json!({})).await["TableNames"], json!([]));
    for method in [Method::OPTIONS, Method::POST] {
        let answer = create_from(&dev, ALLOWED, method, "/").await;
        assert_eq!(answer.status, 200);
        assert_eq!(answer.header("access-control-allow-origin"), "*");
    }
    assert!(dev.stop().status.success());
}
