//! AssumeRoleWithWebIdentity against an OIDC issuer on loopback.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use evenkeel_authentication::AccessKey;
use evenkeel_cluster_tests::http::{create_table, now_s, signed};
use evenkeel_cluster_tests::{Dev, Router, data_directory, free_address, until};
use hyper::Request;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::{Arc, Mutex};

const SUBJECT: &str = "system:serviceaccount:red:shop";

struct SigningKey(&'static str, EcdsaKeyPair);

impl SigningKey {
    fn new(id: &'static str) -> SigningKey {
        let document =
            EcdsaKeyPair::generate_pkcs8(&ES256, &SystemRandom::new()).expect("there is randomness");
        SigningKey(
            id,
            EcdsaKeyPair::from_pkcs8(&ES256, document.as_ref(), &SystemRandom::new()).expect("it is new"),
        )
    }

    fn sign(&self, algorithm: &str, claims: &Value) -> String {
        let message = [&json!({ "alg": algorithm, "kid": self.0 }), claims]
            .map(|part| BASE64.encode(part.to_string()))
            .join(".");
        let signature = self.1.sign(&SystemRandom::new(), message.as_bytes()).expect("there is randomness");
        format!("{message}.{}", if algorithm == "none" { String::new() } else { BASE64.encode(signature) })
    }
}

/// Serves one document as both its discovery document and its key set.
struct Issuer(String, Arc<Mutex<String>>);

impl Issuer {
    fn start() -> Issuer {
        let listener = TcpListener::bind("127.0.0.1:0").expect("there is a free port");
        let issuer =
            Issuer(format!("http://{}", listener.local_addr().expect("it is bound")), Arc::default());
        let response = issuer.1.clone();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                let _ = stream.write_all(response.lock().expect("not poisoned").as_bytes());
            }
        });
        issuer
    }

    fn configure(&self, data: &Path) {
        let mut file =
            std::fs::OpenOptions::new().append(true).open(data.join("router.toml")).expect("dev wrote it");
        writeln!(file, "[[authentication.issuers]]\nurl = '{}'", self.0).expect("there is space");
    }

    fn publish(&self, status: u16, key: &SigningKey) {
        let (x, y) = key.1.public_key().as_ref()[1..].split_at(32);
        let key = json!({ "kty": "EC", "crv": "P-256", "kid": key.0, "x": BASE64.encode(x), "y": BASE64.encode(y) });
        let body = json!({ "issuer": self.0, "jwks_uri": format!("{}/keys", self.0), "keys": [{ "kty": "future" }, key] });
        *self.1.lock().expect("not poisoned") = format!("HTTP/1.0 {status} Status\r\n\r\n{body}");
    }
}

#[derive(Debug)]
struct Assumed(String);

impl Assumed {
    async fn with(router: &Router, token: &str) -> Assumed {
        let body = format!(
            "Action=AssumeRoleWithWebIdentity&RoleArn=arn%3Aaws%3Aiam%3A%3A000000000000%3Arole%2Fshop&RoleSessionName=test\
             &WebIdentityToken={token}"
        );
        let request = Request::post(format!("http://{}/", router.address()))
            .header("content-type", "application/x-www-form-urlencoded");
        let response = evenkeel_http::fetch(request.body(body.into()).expect("it is valid"), 1 << 20).await;
        Assumed(String::from_utf8_lossy(response.expect("the router responds").body()).into_owned())
    }

    fn field(&self, name: &str) -> &str {
        self.0
            .split_once(&format!("<{name}>"))
            .and_then(|(_, rest)| rest.split('<').next())
            .unwrap_or_default()
    }

    async fn call(&self, router: &Router, operation: &str, body: Value) -> String {
        let key = AccessKey {
            id: self.field("AccessKeyId").to_owned(),
            secret: self.field("SecretAccessKey").to_owned().into(),
        };
        let answer = signed(
            &mut router.http().await,
            &key,
            Some(self.field("SessionToken")),
            operation,
            &body,
            now_s(),
        )
        .await;
        answer.json()["__type"]
            .as_str()
            .and_then(|name| name.rsplit('#').next())
            .unwrap_or_default()
            .to_owned()
    }

    async fn get(&self, router: &Router, table: &str, key: &str) -> String {
        self.call(router, "GetItem", json!({ "TableName": table, "Key": { "pk": { "S": key } } })).await
    }
}

#[tokio::test]
async fn a_token_gets_its_tenants_items_until_the_role_is_deleted() {
    let (data, issuer, key) = (data_directory(), Issuer::start(), SigningKey::new("first"));
    let dev = Dev::start_with(data.path(), &["--authentication", "enforce", "--trusted-proxy", "none"]);
    issuer.publish(200, &key);
    issuer.configure(data.path());
    let router = &Router::start(data.path());
    let condition = json!({
        "ForAllValues:StringEquals": { "dynamodb:LeadingKeys": "${aws:PrincipalTag/kubernetes-namespace}" },
        "IpAddress": { "aws:SourceIp": "127.0.0.0/8" },
        "Bool": { "aws:SecureTransport": false },
    });
    let resource = "arn:aws:dynamodb:*:*:table/orders";
    let statement = json!({ "Effect": "Allow", "Action": "dynamodb:GetItem", "Resource": resource, "Condition": condition });
    let policy = data.path().join("policy.json");
    std::fs::write(&policy, json!({ "Version": "2012-10-17", "Statement": statement }).to_string())
        .expect("there is space");
    let line = format!(
        "role put shop --issuer {} --audience db --subject system:serviceaccount:*:shop --allow manage --policy",
        issuer.0
    );
    let put_role = || dev.text_of(&Vec::from_iter(line.split(' ').chain(policy.to_str())));
    put_role();

    let claims = json!({ "iss": issuer.0, "sub": SUBJECT, "aud": ["other", "db"], "exp": now_s() + 3600 });
    let session = Assumed::with(router, &key.sign("ES256", &claims)).await;
    assert_eq!(session.field("Arn"), "arn:aws:sts::000000000000:assumed-role/shop/test", "{session:?}");
    assert_eq!(session.call(router, "CreateTable", create_table("orders", &[("pk", "S")])).await, "");
    put_role();
    until!(error = session.get(router, "orders", "red").await, error.is_empty());
    for (table, key) in [("orders", "blue"), ("salaries", "red")] {
        assert_eq!(session.get(router, table, key).await, "AccessDeniedException");
    }
    let is_named = |line: &str| ["CreateTable", "role/shop", SUBJECT].iter().all(|part| line.contains(part));
    until!(log = dev.text_of(&["audit", "show"]), log.lines().any(is_named));

    let with = |claim: &str, value: Value| {
        let mut claims = claims.clone();
        claims[claim] = value;
        key.sign("ES256", &claims)
    };
    for (token, code) in [
        (with("exp", json!(now_s() - 2)), "ExpiredTokenException"),
        (with("exp", json!(1000)), "ExpiredTokenException"),
        (with("exp", Value::Null), "InvalidIdentityToken"),
        (with("nbf", json!(now_s() + 3000)), "InvalidIdentityToken"),
        (with("iss", json!(format!("{}/other", issuer.0))), "InvalidIdentityToken"),
        (with("aud", json!("other")), "AccessDenied"),
        (with("sub", json!("system:serviceaccount:red:<bank>")), "AccessDenied"),
        (key.sign("none", &claims), "InvalidIdentityToken"),
        (key.sign("HS256", &claims), "InvalidIdentityToken"),
        (SigningKey::new("first").sign("ES256", &claims), "InvalidIdentityToken"),
        (key.sign("ES256", &claims) + "&DurationSeconds=3601", "ValidationError"),
        (key.sign("ES256", &claims) + "&Policy=%7B%7D", "ValidationError"),
    ] {
        let rejected = Assumed::with(router, &token).await;
        assert!(rejected.field("Code") == code && !rejected.0.contains("<bank>"), "{token}: {rejected:?}");
    }

    let next = SigningKey::new("second");
    for (status, of_next, of_first) in [(503, "IDPCommunicationError", ""), (200, "", "InvalidIdentityToken")]
    {
        issuer.publish(status, &next);
        for (key, code) in [(&next, of_next), (&key, of_first)] {
            assert_eq!(
                Assumed::with(router, &key.sign("ES256", &claims)).await.field("Code"),
                code,
                "{status}"
            );
        }
    }

    dev.text_of(&["role", "delete", "shop"]);
    put_role();
    until!(error = session.get(router, "orders", "red").await, error == "UnrecognizedClientException");
}

#[tokio::test]
async fn a_router_that_starts_during_an_issuer_outage_has_the_latest_keys() {
    let (data, issuer) = (data_directory(), Issuer::start());
    let dev = Dev::start_with(data.path(), &["--authentication", "enforce"]);
    issuer.configure(data.path());
    dev.text_of(&[
        "role",
        "put",
        "shop",
        "--issuer",
        &issuer.0,
        "--audience",
        "db",
        "--subject",
        SUBJECT,
        "--allow",
        "read",
    ]);
    let claims = json!({ "iss": issuer.0, "sub": SUBJECT, "aud": "db", "exp": now_s() + 3600 });
    let error = async |router: &Router, key: &SigningKey| {
        Assumed::with(router, &key.sign("ES256", &claims)).await.field("Code").to_owned()
    };
    let (old, new) = (SigningKey::new("same"), SigningKey::new("same"));
    issuer.publish(503, &old);
    let router = Router::start(data.path());
    until!(status = dev.json_of(&["status"]), status["check"]["reasons"][0]["kind"] == "issuer");
    issuer.publish(200, &old);
    // A fetch that began before the issuer returned may still fail.
    until!(code = error(&router, &old).await, code.is_empty());
    issuer.publish(200, &new);
    assert_eq!(error(&router, &new).await, "", "a new key under a known id is fetched");
    until!(log = dev.text_of(&["audit", "show"]), log.matches("PutIssuerKeys").count() >= 2);
    drop(router);

    issuer.publish(503, &new);
    let admin = free_address().to_string();
    let router = Router::start_with(data.path(), &[("EVENKEEL__ADMIN__LISTEN", &admin)]);
    assert_eq!(error(&router, &new).await, "");
    assert_eq!(error(&router, &old).await, "InvalidIdentityToken");
    let request = Request::get(format!("http://{admin}/metrics")).body("".into()).expect("it is valid");
    let response = evenkeel_http::fetch(request, 1 << 22).await.expect("the router responds");
    let metrics = String::from_utf8_lossy(response.body());
    for (series, value) in [
        ("evenkeel_router_issuer_up{", " 0"),
        ("evenkeel_router_issuer_keys{", " 1"),
        ("outcome=\"issued\"", " 1"),
        ("outcome=\"invalid_token\"", " 1"),
        ("outcome=\"issuer_unavailable\"", " 0"),
    ] {
        assert!(
            metrics.lines().any(|line| line.contains(series) && line.ends_with(value)),
            "{series}: {metrics}"
        );
    }
}
