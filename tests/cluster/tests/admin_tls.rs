//! Admin endpoints and the console over TLS, and the tools that reach them.

use evenkeel_cluster_tests::processes::ChildGuard;
use evenkeel_cluster_tests::{Dev, binary, data_directory};
use evenkeel_http::AdminClient;
use std::fs;
use std::path::PathBuf;

#[tokio::test]
async fn the_tools_reach_an_admin_port_and_a_console_that_serve_only_tls() {
    let directory = data_directory();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let dev = Dev::start_with(directory.path(), &["--nodes", "1"]);
    binary::printed(&["certs", "init", "--dir", &path("web")]).await;
    binary::printed(&["certs", "http", "--dir", &path("web"), "--host", "localhost"]).await;
    let [ca, certificate, key] = ["web/ca.pem", "web/http/http.pem", "web/http/http.key"].map(path);

    let variables = [
        ("EVENKEEL__ADMIN__TLS__CERTIFICATE", "web/http/http.pem"),
        ("EVENKEEL__ADMIN__TLS__KEY", &key),
        ("EVENKEEL_LOG", "info"),
    ];
    let router = ChildGuard::server("router", &directory.path().join("router.toml"), &variables);
    router.until_ready();
    let log = router.until_logged("admin_address=");
    let address = log.split_whitespace().find_map(|word| word.strip_prefix("admin_address=")).expect(&log);
    let url = format!("https://{}", address.replace("127.0.0.1", "localhost"));
    binary::printed(&["health", &url, "--ca", &ca, "--wait", "60"]).await;

    let client = |ca: &str| AdminClient {
        credentials: Some("ann:sesame".to_owned()),
        authorities: vec![PathBuf::from(ca)],
        allows_plain_http: false,
        bytes_max: usize::MAX,
    };
    assert_eq!(client(&ca).get(address, "/metrics").await.unwrap().status(), 200);
    assert_eq!(client(&ca).get(&format!("http://{address}"), "/metrics").await.unwrap().status(), 400);
    let untrusted = client(&path("certs/ca.pem")).get(address, "/metrics").await.unwrap_err();
    assert!(untrusted.to_string().contains("invalid peer certificate"), "{untrusted}");

    let mut config: toml::Table = fs::read_to_string(dev.client_file()).unwrap().parse().unwrap();
    let both = [path("certs/ca.pem"), ca.clone()].map(|file| fs::read_to_string(file).unwrap());
    fs::write(path("both.pem"), both.concat()).unwrap();
    config["seeds"] = vec![url].into();
    config["tls"]["ca"] = "both.pem".into();
    let seeded = path("seeded.toml");
    fs::write(&seeded, config.to_string()).unwrap();
    assert!(binary::printed(&["user", "list", "--cluster", &seeded]).await.contains("\ndev "));
    let bundle = ["debug", "bundle", "--local", "--out", "-", "--cluster", &seeded, "--admin", address];
    let bundle: serde_json::Value = serde_json::from_str(&binary::printed(&bundle).await).unwrap();
    assert_eq!(bundle["endpoints"][format!("http://{address}")]["status"]["process"], "router");

    let flags = ["console", "--console-port", "0", "--tls-certificate", &certificate, "--tls-key", &key];
    let console = ChildGuard::spawn(&mut dev.command(&flags));
    let line = console.first_line();
    assert!(line.starts_with("console: https://"), "{line}");
    let page = client(&ca).get(line.trim().trim_start_matches("console: "), "/").await.unwrap();
    assert_eq!(page.status(), 200);
}
