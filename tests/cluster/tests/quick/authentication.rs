//! Authentication with real processes: accepted and rejected requests, and their error messages.

use evenkeel_authentication::AccessKey;
use evenkeel_cluster_tests::http::{Answer, access_key, list_tables, now_s};
use evenkeel_cluster_tests::{Dev, Http, data_directory, until};
use hyper::StatusCode;

fn refused_as(answer: &Answer, name: &str) -> String {
    answer.check();
    let (error, message) = answer.error();
    assert_eq!((answer.status, error), (StatusCode::BAD_REQUEST, format!("com.amazon.coral.service#{name}")));
    message
}

/// Polls until the router has caught up with the catalogue.
async fn until(http: &mut Http, key: &AccessKey, token: Option<&str>, status: StatusCode) -> Answer {
    until!(answer = list_tables(http, key, token, now_s()).await, answer.status == status)
}

#[tokio::test]
async fn enforce_mode_admits_only_known_users() {
    let directory = data_directory();
    let data = directory.path();
    let dev = Dev::start_with(data, &["--authentication", "enforce"]);
    let http = &mut dev.http().await;
    let first = access_key(&dev.json_of(&["user", "create", "ann", "--allow", "all"]));
    assert_eq!(until(http, &first, None, StatusCode::OK).await.text(), r#"{"TableNames":[]}"#);

    let unsigned = http.try_call("ListTables", &serde_json::json!({})).await.unwrap();
    refused_as(&unsigned, "MissingAuthenticationTokenException");
    let guessed = AccessKey { id: first.id.clone(), secret: "guess".to_owned().into() };
    refused_as(&list_tables(http, &guessed, None, now_s()).await, "InvalidSignatureException");
    let unknown = list_tables(http, &AccessKey::generate(), None, now_s()).await;
    refused_as(&unknown, "UnrecognizedClientException");
    let late =
        refused_as(&list_tables(http, &first, None, now_s() - 1000).await, "InvalidSignatureException");
    assert!(late.starts_with("Signature expired: "), "{late}");

    // A new key; the one before it stays good until the next change.
    let second = access_key(&dev.json_of(&["user", "rotate", "ann"]));
    until(http, &second, None, StatusCode::OK).await;
    until(http, &first, None, StatusCode::OK).await;
    let third = access_key(&dev.json_of(&["user", "rotate", "ann", "--replace"]));
    until(http, &third, None, StatusCode::OK).await;
    for ended in [&first, &second] {
        refused_as(&until(http, ended, None, StatusCode::BAD_REQUEST).await, "UnrecognizedClientException");
    }

    // A session ends with its user.
    let session = dev.json_of(&["user", "session", "ann", "--minutes", "5"]);
    let (temporary, token) = (access_key(&session), session[0]["SessionToken"].as_str());
    until(http, &temporary, token, StatusCode::OK).await;
    refused_as(&list_tables(http, &temporary, None, now_s()).await, "UnrecognizedClientException");
    refused_as(&list_tables(http, &third, token, now_s()).await, "UnrecognizedClientException");
    dev.json_of(&["user", "delete", "ann"]);
    refused_as(&until(http, &temporary, token, StatusCode::BAD_REQUEST).await, "UnrecognizedClientException");

    // A new user of the same name does not inherit the sessions.
    dev.json_of(&["user", "create", "ann", "--allow", "all"]);
    let later = dev.json_of(&["user", "session", "ann", "--minutes", "5"]);
    until(http, &access_key(&later), later[0]["SessionToken"].as_str(), StatusCode::OK).await;
    refused_as(&list_tables(http, &temporary, token, now_s()).await, "UnrecognizedClientException");
    dev.json_of(&["user", "delete", "ann"]);
    dev.kill();

    // Users outlive a crash, and `dev` prints the same access key again.
    let key_line =
        |logged: &str| logged.lines().find(|line| line.contains("AWS_ACCESS_KEY_ID")).map(str::to_owned);
    let bob = access_key(&{
        let dev = Dev::start(data);
        let created = dev.json_of(&["user", "create", "bob", "--allow", "all"]);
        dev.kill();
        created
    });
    let dev = Dev::start_with(data, &["--authentication", "enforce"]);
    until(&mut dev.http().await, &bob, None, StatusCode::OK).await;
    let listed = dev.json_of(&["user", "list"]);
    let names: Vec<_> =
        listed.as_array().unwrap().iter().map(|line| line["UserName"].as_str().unwrap()).collect();
    assert_eq!(names, ["bob", "dev"]);
    let dev_key = listed[1]["AccessKeyId"].as_str().unwrap().to_owned();
    let logged = dev.stop().logged;
    assert!(key_line(&logged).is_some_and(|line| line.contains(&dev_key)), "{logged}");
    assert!(!logged.contains(bob.secret.as_str()), "a secret is never logged");
}

#[tokio::test]
async fn warn_and_off_modes_admit_all_requests() {
    for mode in ["warn", "off"] {
        let dev = Dev::temporary(&["--authentication", mode]);
        let http = &mut dev.http().await;
        let unknown = AccessKey::generate();
        assert_eq!(list_tables(http, &unknown, None, now_s()).await.status, StatusCode::OK, "{mode}");
        http.call("ListTables", serde_json::json!({})).await;
        dev.stop();
    }
}

#[test]
fn user_and_key_file_errors_are_reported() {
    let directory = data_directory();
    let data = directory.path();
    let dev = Dev::start(data);
    dev.json_of(&["user", "create", "ann", "--allow", "all"]);
    let other_key = &data.join("other.key").display().to_string();
    dev.text_of(&["user", "key", other_key]);
    let cases: [(&[&str], &str); 9] = [
        (&["create", "eve", "--allow", "all", "--key-file", other_key], "is not this cluster's"),
        (&["rotate", "ann", "--key-file", other_key], "is not this cluster's"),
        (&["session", "ann", "--key-file", other_key], "is not this cluster's"),
        (&["create", "ann", "--allow", "all"], "user ann already exists"),
        (&["create", "a b", "--allow", "all"], "a user name must have 1 to 64"),
        (&["delete", "bob"], "user bob does not exist"),
        (&["rotate", "bob"], "user bob does not exist"),
        (&["session", "bob"], "user bob does not exist"),
        (
            &["create", "eve", "--allow", "all", "--key-file", "/nowhere/key"],
            "key file /nowhere/key: No such file",
        ),
    ];
    for (arguments, expected) in cases {
        let output = dev.run(&[&["user"][..], arguments].concat());
        let logged = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && logged.contains(expected), "{arguments:?}: {logged}");
    }
    dev.json_of(&["user", "rotate", "ann", "--replace", "--key-file", other_key, "--new-key-file"]);
    dev.stop();
    std::fs::remove_file(data.join("users.key")).unwrap();
    let other = Dev::try_start(data, &[]);
    let logged = match other {
        Ok(dev) => dev.stop().logged,
        Err(exit) => exit.logged,
    };
    assert!(logged.contains("encrypted with another key file"), "{logged}");
}
