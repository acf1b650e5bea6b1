//! A fault-injecting proxy between nodes and their object store.
//!
//! Half of all calls lose their request or their response; during an outage all fail. Requests are forwarded unchanged,
//! with their signatures.

use crate::Random;
use crate::http::NoAnswer;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response, server};
use hyper_util::rt::TokioIo;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::thread;
use tokio::net::TcpListener;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FaultProfile {
    /// All are answered.
    Healthy,
    /// Half of them are.
    Flaky,
    /// None is.
    Away,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CallOutcome {
    Answered,
    /// It never reaches the store.
    Lost,
    /// The store executes it, but the response is lost.
    ResponseLost,
}

/// The server. It ends with this process.
pub struct FlakyProxy {
    address: String,
    state: Arc<State>,
}

struct State {
    store: String,
    fault_profile: Mutex<FaultProfile>,
    random: Mutex<Random>,
}

impl FlakyProxy {
    pub fn start(store: String, random: Random) -> FlakyProxy {
        let state = Arc::new(State {
            store,
            fault_profile: Mutex::new(FaultProfile::Healthy),
            random: Mutex::new(random),
        });
        let serving = Arc::clone(&state);
        let address = serve(Arc::new(move |request| {
            let state = Arc::clone(&serving);
            Box::pin(async move { state.forward(request).await })
        }));
        FlakyProxy { address, state }
    }

    pub fn address(&self) -> &str {
        &self.address
    }

    pub fn turn(&self, fault_profile: FaultProfile) {
        *self.state.fault_profile.lock().expect("no call panics") = fault_profile;
    }
}

type Responding = Pin<Box<dyn Future<Output = Result<Response<Full<Bytes>>, NoAnswer>> + Send>>;
type Handler = Arc<dyn Fn(Request<Incoming>) -> Responding + Send + Sync>;

/// Serves HTTP on loopback in a new thread, and returns the address.
pub(crate) fn serve(handler: Handler) -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("there are free ports");
    listener.set_nonblocking(true).expect("every socket can do that");
    let address = listener.local_addr().expect("it is bound").to_string();
    thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime starts").block_on(accept(listener, handler));
    });
    address
}

async fn accept(listener: std::net::TcpListener, handler: Handler) {
    let listener = TcpListener::from_std(listener).expect("it does not block");
    loop {
        let (stream, _) = listener.accept().await.expect("there is room for connections");
        let handler = Arc::clone(&handler);
        let service = service_fn(move |request| handler(request));
        // A call that fails ends its connection.
        tokio::spawn(server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

impl State {
    fn outcome(&self) -> CallOutcome {
        match *self.fault_profile.lock().expect("no call panics") {
            FaultProfile::Healthy => CallOutcome::Answered,
            FaultProfile::Away => CallOutcome::Lost,
            FaultProfile::Flaky => match self.random.lock().expect("no call panics").below(4) {
                0 => CallOutcome::Lost,
                1 => CallOutcome::ResponseLost,
                _ => CallOutcome::Answered,
            },
        }
    }

    async fn forward(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, NoAnswer> {
        let outcome = self.outcome();
        if outcome == CallOutcome::Lost {
            return Err("it is lost".into());
        }
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let mut store = evenkeel_http::Connection::open(&self.store, None).await?;
        let response = store.send(Request::from_parts(head, Full::new(body)), usize::MAX).await?;
        if outcome == CallOutcome::ResponseLost {
            return Err("its answer is lost".into());
        }
        Ok(response.map(Full::new))
    }
}
