//! A stub server that throttles every request.
//!
//! Flooding it costs the senders and the machine as much as a real flood, but puts no load on the cluster.

use crate::{http, load};
use std::net::{Ipv4Addr, SocketAddr};
use std::{io, thread};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::{LocalSet, spawn_local};

const BODY: &str = r#"{"__type":"com.amazonaws.dynamodb.v20120810#ProvisionedThroughputExceededException"}"#;

/// The port. It is closed when this is dropped.
pub struct RejectingPort {
    address: SocketAddr,
    _open: oneshot::Sender<()>,
}

impl RejectingPort {
    /// Listens on a free local port.
    pub fn open() -> io::Result<RejectingPort> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let (address, runtime) = (listener.local_addr()?, load::runtime()?);
        let (open, closed) = oneshot::channel();
        let run = move || {
            runtime.block_on(LocalSet::new().run_until(async move {
                tokio::select! {
                    _ = serve(listener) => {}
                    _ = closed => {}
                }
            }));
        };
        thread::Builder::new().name("bench-refusing".to_owned()).spawn(run)?;
        Ok(RejectingPort { address, _open: open })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

async fn serve(listener: std::net::TcpListener) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        let (stream, _) = listener.accept().await?;
        spawn_local(reject(stream));
    }
}

/// Rejects requests until the connection closes.
async fn reject(mut stream: TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let refusal = format!(
        "HTTP/1.1 400 Bad Request\r\ncontent-type: application/x-amz-json-1.0\r\ncontent-length: {}\r\n\r\n{BODY}",
        BODY.len()
    );
    let mut received = Vec::new();
    loop {
        // Requests declare their length the same way as responses.
        match http::parse(&received)?.filter(|(_, bytes)| received.len() >= *bytes) {
            Some((_, bytes)) => {
                received.drain(..bytes);
                stream.write_all(refusal.as_bytes()).await?;
            }
            None => {
                if stream.read_buf(&mut received).await? == 0 {
                    return Ok(());
                }
            }
        }
    }
}
