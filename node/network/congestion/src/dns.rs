//! Host name resolution.
//!
//! Names are re-resolved regularly, because a machine may return with a new address. Separate threads resolve them,
//! since that can take seconds and cores must not block. During a DNS outage the last result stays in use.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How long a result is cached.
const CACHE_TTL: Duration = Duration::from_secs(2);
/// How long to wait for a new result when a stale one exists.
const TIMEOUT: Duration = Duration::from_millis(200);
/// Polling interval for the result.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The system resolver.
type Resolver = dyn Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync;

pub struct DnsCache {
    entries: Mutex<HashMap<String, DnsEntry>>,
    look_up: Box<Resolver>,
    ttl: Duration,
}

#[derive(Default)]
struct DnsEntry {
    /// The last successful result.
    addresses: Vec<IpAddr>,
    last_error: String,
    /// When the last resolution finished.
    resolved_at: Option<Instant>,
    is_pending: bool,
    /// Where the cluster last saw the host. A name server may cache an older address.
    observed: Option<IpAddr>,
}

impl Default for DnsCache {
    fn default() -> DnsCache {
        DnsCache::new(CACHE_TTL, |name| {
            Ok((name, 0).to_socket_addrs()?.map(|address| address.ip()).collect())
        })
    }
}

impl DnsCache {
    fn new(
        ttl: Duration,
        look_up: impl Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync + 'static,
    ) -> DnsCache {
        DnsCache { entries: Mutex::default(), look_up: Box::new(look_up), ttl }
    }

    /// The addresses of a host, which may be an address itself. Has no timeout of its own.
    ///
    /// # Errors
    /// A human-readable reason.
    pub async fn resolve<F: Future>(
        self: &Arc<Self>,
        host: &str,
        sleep: impl Fn(Duration) -> F,
    ) -> Result<Vec<IpAddr>, String> {
        if let Ok(address) = host.parse() {
            return Ok(vec![address]);
        }
        let began = Instant::now();
        loop {
            if let Some(result) = self.cached(host, began.elapsed()) {
                return result;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Records the address of an authenticated peer with this host name.
    pub fn observe(&self, host: &str, address: IpAddr) {
        if host.parse::<IpAddr>().is_err() {
            self.lock().entry(host.to_owned()).or_default().observed = Some(address.to_canonical());
        }
    }

    /// The last address that was recorded for a host name.
    pub fn observed(&self, host: &str) -> Option<IpAddr> {
        self.lock().get(host)?.observed
    }

    /// The cached result, or `None` if the caller should keep waiting.
    fn cached(self: &Arc<Self>, name: &str, waited: Duration) -> Option<Result<Vec<IpAddr>, String>> {
        let mut all = self.lock();
        let entries = all.entry(name.to_owned()).or_default();
        let is_fresh = entries.resolved_at.is_some_and(|resolved_at| resolved_at.elapsed() < self.ttl);
        if !is_fresh && !entries.is_pending {
            entries.is_pending = true;
            let names = Arc::clone(self);
            let asked = name.to_owned();
            let thread = std::thread::Builder::new().name("names".to_owned());
            if let Err(error) = thread.spawn(move || names.refresh(&asked)) {
                entries.take(Err(error));
            }
        }
        if entries.addresses.is_empty() {
            return is_fresh.then(|| Err(format!("cannot resolve host {name}: {}", entries.last_error)));
        }
        (is_fresh || waited >= TIMEOUT).then(|| Ok(entries.addresses.clone()))
    }

    fn refresh(&self, name: &str) {
        let answer = (self.look_up)(name);
        self.lock().entry(name.to_owned()).or_default().take(answer);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, DnsEntry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DnsEntry {
    fn take(&mut self, answer: io::Result<Vec<IpAddr>>) {
        match answer {
            Ok(addresses) if addresses.is_empty() => "it has no address".clone_into(&mut self.last_error),
            Ok(addresses) => self.addresses = addresses,
            Err(error) => self.last_error = error.to_string(),
        }
        self.resolved_at = Some(Instant::now());
        self.is_pending = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    const ONE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
    const TWO: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));

    /// Longer than a test takes.
    const LONG: Duration = Duration::from_secs(3600);

    fn wait<T>(mut cached: impl FnMut() -> Option<T>) -> T {
        loop {
            match cached() {
                Some(found) => return found,
                None => std::thread::yield_now(),
            }
        }
    }

    #[test]
    fn a_stale_result_is_served_until_a_lookup_succeeds() {
        let (answers, next) = mpsc::channel();
        let next = Mutex::new(next);
        let names = Arc::new(DnsCache::new(LONG, move |_| next.lock().unwrap().recv().unwrap()));
        let age = || names.lock().get_mut("db1").unwrap().resolved_at = None;
        assert_eq!(names.cached("db1", TIMEOUT), None, "there is nothing yet, however long one has waited");
        answers.send(Ok(vec![ONE])).unwrap();
        assert_eq!(wait(|| names.cached("db1", Duration::ZERO)), Ok(vec![ONE]));
        age();
        assert_eq!(names.cached("db1", Duration::ZERO), None, "a new answer is waited for");
        assert_eq!(names.cached("db1", TIMEOUT), Some(Ok(vec![ONE])), "but not for long");
        answers.send(Err(io::Error::other("the name server is away"))).unwrap();
        assert_eq!(wait(|| names.cached("db1", Duration::ZERO)), Ok(vec![ONE]));
        age();
        assert_eq!(names.cached("db1", Duration::ZERO), None);
        answers.send(Ok(vec![TWO])).unwrap();
        assert_eq!(wait(|| names.cached("db1", Duration::ZERO)), Ok(vec![TWO]), "the machine has moved");
    }

    #[test]
    fn a_name_without_an_address_is_an_error_that_says_why() {
        let names = Arc::new(DnsCache::new(LONG, |_| Err(io::Error::other("no such name"))));
        let error = wait(|| names.cached("db9", Duration::ZERO)).unwrap_err();
        assert_eq!(error, "cannot resolve host db9: no such name");
        let names = Arc::new(DnsCache::new(LONG, |_| Ok(Vec::new())));
        assert!(wait(|| names.cached("db9", Duration::ZERO)).is_err());
    }
}
