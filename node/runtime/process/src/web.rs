//! A web server for monitoring a process. It has its own thread, so it responds while the process is starting, stopping
//! or busy.

use crate::guard::{self, Guard, Visit};
use crate::https::Duplex;
use crate::https::Https;
use crate::origin::BrowserRule;
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

/// Maximum concurrent connections. A further one replaces the oldest, so that idle ones cannot fail a liveness probe.
const CONNECTIONS_MAX: usize = 64;
/// Pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);

/// A web server's request handler.
pub trait Site: Send + Sync + 'static {
    fn answer(&self, request: RequestHead) -> impl Future<Output = Response<Full<Bytes>>> + Send;

    /// Whether anonymous callers get this path's status code, for service managers' health probes.
    fn is_probe_path(&self, _path: &str) -> bool {
        false
    }
}

/// A request head. The body is ignored.
#[derive(Clone, Debug)]
pub struct RequestHead {
    pub method: Method,
    pub uri: Uri,
    pub headers: HeaderMap,
}

/// A web server. It ends when this is dropped.
pub struct WebServer {
    address: SocketAddr,
    scheme: &'static str,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl WebServer {
    /// Listens on a thread of this name. Closes connections that send no complete request within `max_wait`. Without a
    /// guard, it serves everyone but foreign web pages.
    ///
    /// # Errors
    /// If it cannot listen at the address, or cannot start its thread.
    pub fn open(
        name: &str,
        address: SocketAddr,
        site: impl Site,
        guard: Option<Guard>,
        https: Option<Https>,
        max_wait: Duration,
    ) -> io::Result<WebServer> {
        let listener = std::net::TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let listener = {
            let _entered = runtime.enter();
            TcpListener::from_std(listener)?
        };
        let scheme = if https.is_some() { "https" } else { "http" };
        let shown = Arc::new(GuardedSite { name: name.to_owned(), site, guard, max_wait });
        let (stop, stopped) = oneshot::channel();
        let run = move || {
            evenkeel_tasks::block_on(&runtime, async {
                tokio::select! {
                    () = serve(listener, shown, https) => {}
                    _ = stopped => {}
                }
            });
        };
        let thread = evenkeel_tasks::spawn_thread(name, run)?;
        Ok(WebServer { address, scheme, stop: Some(stop), thread: Some(thread) })
    }

    /// Its URL, without a path.
    pub fn url(&self) -> String {
        format!("{}://{}", self.scheme, self.address)
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for WebServer {
    fn drop(&mut self) {
        drop(self.stop.take());
        // A thread that has panicked has ended too.
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}

/// A site and its access control.
struct GuardedSite<S> {
    name: String,
    site: S,
    guard: Option<Guard>,
    max_wait: Duration,
}

async fn serve<S: Site>(listener: TcpListener, shown: Arc<GuardedSite<S>>, https: Option<Https>) {
    let mut connections: VecDeque<evenkeel_tasks::Task<()>> = VecDeque::new();
    loop {
        let Ok((stream, from)) = listener.accept().await else {
            // For example, too many open files. The connection stays queued, so an immediate retry would spin.
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        connections.retain(|connection| !connection.is_finished());
        if connections.len() == CONNECTIONS_MAX
            && let Some(oldest) = connections.pop_front()
        {
            oldest.abort();
            // Its descriptor is free once it has ended.
            drop(oldest.await);
        }
        let shown = shown.clone();
        let https = https.clone();
        connections.push_back(evenkeel_tasks::spawn(async move {
            match https {
                None => serve_connection(Box::new(stream), from, shown).await,
                Some(https) => {
                    let handshake = https.accept(stream, |stream| stream);
                    if let Ok(Ok(stream)) = tokio::time::timeout(shown.max_wait, handshake).await {
                        serve_connection(Box::new(stream), from, shown).await;
                    }
                }
            }
        }));
    }
}

/// Answers the requests of a connection until it ends.
async fn serve_connection<S: Site>(
    stream: Box<dyn Duplex + Send>,
    from: SocketAddr,
    shown: Arc<GuardedSite<S>>,
) {
    let max_wait = shown.max_wait;
    let service = service_fn(move |request: Request<Incoming>| {
        let shown = shown.clone();
        let (parts, _) = request.into_parts();
        let head = RequestHead { method: parts.method, uri: parts.uri, headers: parts.headers };
        async move { Ok::<_, Infallible>(shown.answer(head, Some(from)).await) }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(max_wait);
    drop(builder.serve_connection(TokioIo::new(stream), service).await);
}

impl<S: Site> GuardedSite<S> {
    /// Serves the page to authorised callers, and only public information to others.
    async fn answer(&self, head: RequestHead, address: Option<SocketAddr>) -> Response<Full<Bytes>> {
        let path = head.uri.path();
        let is_probe = self.site.is_probe_path(head.uri.path());
        let rule = BrowserRule { is_authenticated: self.guard.is_some(), origins: None, is_probe };
        if let Err(foreign) = rule.check(|name| head.headers.get_all(name).iter().map(HeaderValue::as_bytes))
        {
            let mut response = Response::new(Full::new(Bytes::from(format!("{foreign}\n"))));
            *response.status_mut() = StatusCode::FORBIDDEN;
            return response;
        }
        let query = head.uri.query().unwrap_or_default();
        let visit = Visit { credentials: None, address, site: &self.name, path, query, is_probe };
        match guard::admit(self.guard.as_ref(), &head.headers, visit) {
            Ok(()) => self.site.answer(head).await,
            Err(_) if is_probe => guard::only_status(self.site.answer(head).await),
            Err(refused) => refused.answer(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;
    use hyper::header::{AUTHORIZATION, HOST, ORIGIN};

    /// A page that names an address.
    struct Secret;

    impl Site for Secret {
        async fn answer(&self, _: RequestHead) -> Response<Full<Bytes>> {
            let mut response = Response::new(Full::new(Bytes::from_static(b"10.0.0.1 is away")));
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            response
        }

        fn is_probe_path(&self, path: &str) -> bool {
            path == "/readyz"
        }
    }

    #[tokio::test]
    async fn unauthorised_callers_get_only_the_status_of_probe_paths() {
        let guard: Guard = Arc::new(|visit| match visit.credentials {
            Some((_, "sesame")) => Ok(()),
            _ => Err(crate::AccessDenied::Unknown),
        });
        let shown =
            GuardedSite { name: String::new(), site: Secret, guard: Some(guard), max_wait: Duration::ZERO };
        let fetch = async |path: &'static str, authorization: Option<&'static str>| {
            let authorization = authorization.map(HeaderValue::from_static);
            let headers = authorization.map(|value| (AUTHORIZATION, value)).into_iter().collect();
            let response = shown
                .answer(RequestHead { method: Method::GET, uri: Uri::from_static(path), headers }, None)
                .await;
            let status = response.status().as_u16();
            (status, response.into_body().collect().await.expect("it is there").to_bytes())
        };
        // "ann:sesame"
        let (status, body) = fetch("/metrics", Some("Basic YW5uOnNlc2FtZQ==")).await;
        assert_eq!((status, &body[..]), (503, &b"10.0.0.1 is away"[..]));
        assert_eq!(fetch("/metrics", None).await.0, 401);
        let (status, body) = fetch("/readyz", None).await;
        assert_eq!((status, &body[..]), (503, &b"Service Unavailable\n"[..]));
    }

    #[test]
    fn idle_connections_do_not_keep_a_probe_waiting() {
        use std::io::{Read, Write};
        let any_port = "127.0.0.1:0".parse().unwrap();
        let server = WebServer::open("test", any_port, Secret, None, None, Duration::from_secs(600)).unwrap();
        let connect = || std::net::TcpStream::connect(server.address()).unwrap();
        let mut idle: Vec<_> = (0..CONNECTIONS_MAX).map(|_| connect()).collect();
        let mut probe = connect();
        let mut response = String::new();
        probe.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        probe.write_all(b"GET /readyz HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
        probe.read_to_string(&mut response).unwrap();
        assert!(response.ends_with("is away"), "{response}");
        assert_eq!(idle[0].read(&mut [0]).unwrap(), 0, "the oldest is closed");
    }

    #[tokio::test]
    async fn a_site_without_passwords_rejects_foreign_pages() {
        let shown = GuardedSite { name: String::new(), site: Secret, guard: None, max_wait: Duration::ZERO };
        for (name, value, status) in [
            (HOST, "localhost:9101", 503),
            (HOST, "rebound.example:9101", 403),
            (ORIGIN, "https://a.example", 403),
        ] {
            let headers = HeaderMap::from_iter([(name, HeaderValue::from_static(value))]);
            let head = RequestHead { method: Method::GET, uri: Uri::from_static("/metrics"), headers };
            assert_eq!(shown.answer(head, None).await.status(), status, "{value}");
        }
    }
}
