//! The S3 client against a scripted server on loopback.

use crate::{Encryption, Marker, Protection, Store, StoreError, StoreSection};
use bytes::Bytes;
use evenkeel_host::{ObjectError, Objects};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

struct Server {
    section: StoreSection,
    /// The head of each request.
    heads: Arc<Mutex<Vec<String>>>,
}

/// Status and body for a method, after so many earlier requests.
type Script = fn(&str, usize) -> (u16, String);

async fn read_request(stream: &mut BufReader<TcpStream>) -> String {
    let mut head = String::new();
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    stream.read_exact(&mut vec![0; length.map_or(0, |length| length.parse().unwrap())]).await.unwrap();
    head
}

fn method(head: &str) -> &str {
    head.split(' ').next().unwrap()
}

impl Server {
    /// Each response is sent in 20 pieces over `duration`.
    async fn start(duration: Duration, script: Script) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("endpoint=http://{}", listener.local_addr().unwrap());
        let options = vec![endpoint, "access_key_id=dummy".into(), "secret_access_key=dummy".into()];
        let url = format!("s3://bucket/{}", "long-prefix".repeat(30));
        let heads = Arc::<Mutex<Vec<String>>>::default();
        let seen = Arc::clone(&heads);
        tokio::spawn(async move {
            loop {
                let mut stream = BufReader::new(listener.accept().await.unwrap().0);
                let head = read_request(&mut stream).await;
                let (status, body) = script(method(&head), seen.lock().unwrap().len());
                seen.lock().unwrap().push(head);
                let response = format!(
                    "HTTP/1.1 {status} X\r\nconnection: close\r\netag: \"1\"\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                );
                tokio::spawn(async move {
                    for piece in response.as_bytes().chunks(response.len() / 20) {
                        tokio::time::sleep(duration / 20).await;
                        // The client may have timed out.
                        let _ = stream.write_all(piece).await;
                    }
                });
            }
        });
        Server { section: StoreSection { url, options, instance_credentials: false }, heads }
    }

    fn store(&self) -> Store {
        Store::open(&self.section, |_| None).unwrap()
    }

    fn methods(&self) -> String {
        Vec::from_iter(self.heads.lock().unwrap().iter().map(|head| method(head))).join(" ")
    }
}

fn error(status: u16, code: &str) -> (u16, String) {
    let key = "k".repeat(400);
    (status, format!("<Error><Key>{key}</Key><Code>{code}</Code><Message>Some\n advice.</Message></Error>"))
}

#[tokio::test]
async fn errors_keep_the_code_of_the_store() {
    let cases: [(Script, ObjectError); 3] = [
        (
            |_, _| error(503, "SlowDown"),
            ObjectError::Transient("503 Service Unavailable: SlowDown: Some advice.".into()),
        ),
        (
            |_, _| error(403, "AccessDenied"),
            ObjectError::Refused("403 Forbidden: AccessDenied: Some advice.".into()),
        ),
        (
            |_, _| error(404, "NoSuchBucket"),
            ObjectError::NoBucket("404 Not Found: NoSuchBucket: Some advice.".into()),
        ),
    ];
    for (script, expected) in cases {
        let store = Server::start(Duration::ZERO, script).await.store();
        assert_eq!(store.put("a", Bytes::new()).await.unwrap_err(), expected);
        assert_eq!(store.get("a").await.unwrap_err(), expected);
        assert_eq!(store.list("", "").await.unwrap_err(), expected);
        assert_eq!(store.delete_batch(&["a", "b"]).await.unwrap_err(), expected);
    }
    let store = Server::start(Duration::ZERO, |_, _| error(404, "NoSuchKey")).await.store();
    assert_eq!(store.get("a").await, Err(ObjectError::Absent("a".to_owned())));
    assert_eq!(store.delete("a").await, Ok(()));
}

#[tokio::test]
async fn a_retrying_store_outlasts_slow_down() {
    let script: Script = |_, count| if count % 3 < 2 { error(503, "SlowDown") } else { (200, "x".into()) };
    let server = Server::start(Duration::ZERO, script).await;
    let store = Store::open_retrying(&server.section, |_| None).unwrap();
    store.put("a", Bytes::new()).await.unwrap();
    assert_eq!(store.get("a").await.unwrap(), "x");
    assert_eq!(server.methods(), "PUT PUT PUT GET GET GET");
}

#[tokio::test]
async fn large_transfers_outlast_the_timeout_and_small_ones_do_not() {
    let script: Script = |method, _| (200, "x".repeat(if method == "GET" { 10_000 } else { 0 }));
    let mut server = Server::start(Duration::from_secs(3), script).await;
    server.section.options.push("timeout=2s".to_owned());
    let store = server.store();
    let (large, small, read) =
        tokio::join!(store.put("a", vec![0; 2 << 20].into()), store.put("b", Bytes::new()), store.get("c"));
    assert_eq!((large, read.unwrap().len()), (Ok(()), 10_000));
    assert_eq!(small, Err(ObjectError::Transient("the request timed out".to_owned())));
}

#[tokio::test]
async fn a_batch_is_deleted_with_one_request_where_the_server_can() {
    let cases: [(Script, &str, bool); 4] = [
        (|_, _| (200, "<DeleteResult><Deleted><Key>a</Key></Deleted></DeleteResult>".into()), "POST", true),
        (
            |_, count| if count == 0 { error(501, "NotImplemented") } else { (204, String::new()) },
            "POST DELETE DELETE",
            true,
        ),
        (|_, count| (if count == 0 { 404 } else { 204 }, String::new()), "POST DELETE DELETE", true),
        (|_, _| error(503, "SlowDown"), "POST", false),
    ];
    for (script, methods, is_ok) in cases {
        let server = Server::start(Duration::ZERO, script).await;
        let deleted = server.store().delete_batch(&["a", "b"]).await;
        assert_eq!((server.methods().as_str(), deleted.is_ok()), (methods, is_ok));
    }
}

#[tokio::test]
async fn nothing_is_written_to_a_bucket_without_the_marker() {
    let script: Script = |_, count| if count == 0 { error(404, "NoSuchKey") } else { (200, String::new()) };
    let server = Server::start(Duration::ZERO, script).await;
    let store = server.store().guarded(Marker::required("marker".to_owned()));
    let put = || store.put("a", Bytes::new());
    assert!(put().await.unwrap_err().to_string().contains("marker is missing"));
    assert_eq!(tokio::join!(put(), put()), (Ok(()), Ok(())));
    assert_eq!(server.methods(), "GET GET PUT PUT", "requests share a check");
}

#[tokio::test]
async fn every_request_names_the_owner_and_every_write_its_encryption_under_the_signature() {
    let script: Script = |method, _| match method {
        "POST" => (200, "<DeleteResult><Deleted><Key>a</Key></Deleted></DeleteResult>".into()),
        _ => (200, "<ListBucketResult></ListBucketResult>".into()),
    };
    let kms = |key: Option<&str>| Encryption::Kms(key.map(str::to_owned));
    for (encryption, is_unsigned, algorithm, key) in [
        (Encryption::Aes256, true, "AES256", None),
        (kms(None), true, "aws:kms", Some("configured")),
        (kms(Some("requested")), false, "aws:kms", Some("requested")),
    ] {
        let mut server = Server::start(Duration::ZERO, script).await;
        let options = ["aws_server_side_encryption=aws:kms", "aws_sse_kms_key_id=configured"];
        server.section.options.extend(options.map(str::to_owned));
        server.section.options.push(format!("unsigned_payload={is_unsigned}"));
        let protection = Protection { encryption: Some(encryption), owner: Some("111122223333".to_owned()) };
        let store = Store::open_protected(&server.section, |_| None, &protection).unwrap();
        store.put("a", Bytes::from_static(b"abc")).await.unwrap();
        store.get("a").await.unwrap();
        store.list("", "").await.unwrap();
        store.delete("a").await.unwrap();
        store.delete_batch(&["a", "b"]).await.unwrap();
        assert_eq!(server.methods(), "PUT GET GET DELETE POST");
        let heads = server.heads.lock().unwrap();
        let signed = |index: usize, name: &str| {
            let value = |name: &str| {
                heads[index].lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
            };
            value(name)
                .inspect(|_| assert!(value("authorization").unwrap().contains(name), "{}", heads[index]))
        };
        assert!((0..5).all(|index| signed(index, "x-amz-expected-bucket-owner") == Some("111122223333")));
        assert_eq!(signed(0, "x-amz-server-side-encryption"), Some(algorithm));
        assert_eq!(signed(0, "x-amz-server-side-encryption-aws-kms-key-id"), key);
        let payload = if is_unsigned { "UNSIGNED-PAYLOAD" } else { "ba7816bf8f01cfea" };
        assert!(signed(0, "x-amz-content-sha256").unwrap().starts_with(payload));
    }
}

#[test]
fn other_stores_reject_what_only_s3_can_do() {
    let encrypted = Protection { encryption: Some(Encryption::Aes256), owner: None };
    for protection in [encrypted, Protection { encryption: None, owner: Some("111122223333".to_owned()) }] {
        for url in ["file:///exports", "az://exports", "gs://exports"] {
            let section =
                StoreSection { url: url.to_owned(), options: Vec::new(), instance_credentials: false };
            assert_eq!(
                Store::open_protected(&section, |_| None, &protection).err(),
                Some(StoreError::Unprotected)
            );
        }
    }
}
