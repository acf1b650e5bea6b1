//! Test helpers: a client configuration, and a mock HTTP server on 127.0.0.1.

use crate::alarms::{ALARMS, FiringAlarm};
use evenkeel_client_core::{ClientFile, TlsFiles};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// A client configuration whose referenced files do not exist.
pub fn client_file() -> ClientFile {
    let tls = TlsFiles { ca: "ca.pem".into(), certificate: "c.pem".into(), key: "c.key".into() };
    let seeds = vec!["db1:7101".to_owned()];
    ClientFile { seeds, cluster: None, key_file: None, report_as: None, tls }
}

/// A local alarm that begins at `now_s`.
pub fn firing(name: &str, instance: &str, now_s: u64) -> FiringAlarm {
    let alarm = ALARMS.iter().find(|alarm| alarm.name == name).unwrap();
    let labels = [("instance".to_owned(), instance.to_owned())].into();
    FiringAlarm { alarm, labels, value: 0.0, since_s: now_s, is_shared: false, observed_s: now_s }
}

/// Reads a request and returns its headers and JSON body.
pub async fn request(stream: &mut TcpStream) -> (String, Value) {
    read(stream, |body| serde_json::from_str(body).ok()).await
}

/// Reads a request without a body and returns its headers.
pub async fn head(stream: &mut TcpStream) -> String {
    read(stream, |body| Some(body.to_owned())).await.0
}

async fn read<T>(stream: &mut TcpStream, body: impl Fn(&str) -> Option<T>) -> (String, T) {
    let mut read = Vec::new();
    loop {
        assert_ne!(stream.read_buf(&mut read).await.unwrap(), 0, "{}", String::from_utf8_lossy(&read));
        let text = String::from_utf8_lossy(&read);
        let Some((head, rest)) = text.split_once("\r\n\r\n") else { continue };
        if let Some(body) = body(rest) {
            return (head.to_owned(), body);
        }
    }
}

/// Answers a request.
pub async fn answer(stream: &mut TcpStream, status: u16, body: &str) {
    let answer = format!("HTTP/1.1 {status} Said\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(answer.as_bytes()).await.unwrap();
}
