//! A scripted HTTP server on loopback, for tests.

use crate::api::{Api, Profile};
use reqwest::Url;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

/// Serves until the process exits. `respond` gets each request's head and JSON body.
pub fn serve(mut respond: impl FnMut(&str, Value) -> (u16, String) + Send + 'static) -> Url {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let (mut input, mut head) = (BufReader::new(&stream), String::new());
            while input.read_line(&mut head).is_ok_and(|bytes| bytes > 2) {}
            let mut body = vec![0; header(&head, "Content-Length: ").parse().unwrap_or(0)];
            if !head.is_empty() && input.read_exact(&mut body).is_ok() {
                let (status, body) = respond(&head, serde_json::from_slice(&body).unwrap_or_default());
                let _ = write!(&stream, "HTTP/1.1 {status} -\r\nConnection: close\r\n\r\n{body}");
            }
        }
    });
    url
}

/// An endpoint whose `respond` gets each operation and request, and returns a response or an error type.
pub fn api(mut respond: impl FnMut(&str, Value) -> Result<Value, &'static str> + Send + 'static) -> Api {
    let url = serve(move |head, body| match respond(header(head, "_20120810."), body) {
        Ok(response) => (200, response.to_string()),
        Err(code) => (400, json!({"__type": code}).to_string()),
    });
    Api::new(&url, None, Profile::default(), None, None).unwrap()
}

fn header<'a>(head: &'a str, prefix: &str) -> &'a str {
    head.lines().find_map(|line| line.split_once(prefix)).unwrap_or_default().1
}
