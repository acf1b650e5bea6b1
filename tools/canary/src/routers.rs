//! Router discovery through DNS, and connections to the routers.

use evenkeel_authentication::AccessKey;
use evenkeel_http::{Address, Answer, Connections, Endpoint, EndpointError, Fault};
use evenkeel_model::cold::IndirectSort;
use http::HeaderMap;
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use tokio::net::lookup_host;

/// The signing region. Routers accept any but that of a paired cluster.
const REGION: &str = "local";
const ROUTERS_MAX: usize = 256;
/// An address is dropped after it is missing from this many DNS lookups.
const MISSES_MAX: u32 = 2;

/// The API's host names and signing settings. Can be sent between threads.
pub struct Names {
    addresses: Vec<Address>,
    authorities: PathBuf,
    /// The content of that file when it was last loaded.
    trusted: Vec<u8>,
    key: Option<AccessKey>,
    endpoints: Vec<Endpoint>,
}

impl Names {
    /// Creates unsigned endpoints that trust the CAs in `authorities`.
    ///
    /// # Errors
    /// If the file cannot be used.
    pub fn new(addresses: Vec<Address>, authorities: PathBuf) -> Result<Names, EndpointError> {
        Names::with_key(addresses, authorities, None)
    }

    /// The same, with the key that signs requests.
    pub fn with_key(
        addresses: Vec<Address>,
        authorities: PathBuf,
        key: Option<AccessKey>,
    ) -> Result<Names, EndpointError> {
        let trusted = std::fs::read(&authorities).unwrap_or_default();
        let mut names = Names { addresses, authorities, trusted, key, endpoints: Vec::new() };
        names.rebuild()?;
        Ok(names)
    }

    fn rebuild(&mut self) -> Result<(), EndpointError> {
        let endpoint = |address: &Address| {
            Endpoint::with_key(address, self.key.clone().map(|key| (key, REGION)), Some(&self.authorities))
        };
        self.endpoints = self.addresses.iter().map(endpoint).collect::<Result<_, _>>()?;
        Ok(())
    }
}

pub struct Router {
    /// The resolved address.
    pub address: SocketAddr,
    /// Index of the name that resolved to it.
    name: usize,
    endpoint: Endpoint,
    pool: Connections,
    misses: Cell<u32>,
}

impl Router {
    fn new(address: SocketAddr, name: usize, endpoint: &Endpoint, connections_max: u32) -> Rc<Router> {
        let endpoint = endpoint.at(address);
        let pool = Connections::lazy(endpoint.clone(), connections_max);
        Rc::new(Router { address, name, endpoint, pool, misses: Cell::new(0) })
    }

    /// Sends a request on a pooled or a new connection.
    ///
    /// # Errors
    /// If there is no response.
    pub async fn send(
        &self,
        is_new: bool,
        operation: &str,
        body: String,
        headers: &HeaderMap,
    ) -> Result<Answer, Fault> {
        if is_new {
            Connections::lazy(self.endpoint.clone(), 1).send_with(operation, body, headers).await
        } else {
            self.pool.send_with(operation, body, headers).await
        }
    }
}

pub struct Routers {
    names: RefCell<Names>,
    known: RefCell<Vec<Rc<Router>>>,
    connections_max: u32,
}

impl Routers {
    /// Creates a set with `connections_max` per router. It is empty until the first DNS lookup.
    pub fn new(names: Names, connections_max: u32) -> Routers {
        Routers { names: RefCell::new(names), known: RefCell::default(), connections_max }
    }

    /// The routers that are known, in the order of their addresses.
    pub fn known(&self) -> Vec<Rc<Router>> {
        self.known.borrow().clone()
    }

    /// The same, starting at the one whose turn it is with this probe.
    pub fn starting_at(&self, number: u64) -> Vec<Rc<Router>> {
        let mut routers = self.known();
        let first = number.checked_rem(routers.len() as u64).unwrap_or(0);
        routers.rotate_left(first as usize);
        routers
    }

    /// Signs future requests with this key.
    ///
    /// # Errors
    /// If the CA file has become unusable.
    pub fn sign(&self, key: &AccessKey) -> Result<(), EndpointError> {
        self.names.borrow_mut().key = Some(key.clone());
        self.reconnect()
    }

    /// Trusts the CAs that the file has now.
    pub fn reload_authorities(&self) {
        // A file that is being replaced may be missing for a moment.
        let Ok(found) = std::fs::read(&self.names.borrow().authorities) else { return };
        if self.names.borrow().trusted != found {
            self.names.borrow_mut().trusted = found;
            if let Err(error) = self.reconnect() {
                tracing::warn!("{error}; the previous CAs stay in use");
            }
        }
    }

    fn reconnect(&self) -> Result<(), EndpointError> {
        let mut names = self.names.borrow_mut();
        names.rebuild()?;
        for router in self.known.borrow_mut().iter_mut() {
            let endpoint = &names.endpoints[router.name];
            *router = Router::new(router.address, router.name, endpoint, self.connections_max);
        }
        Ok(())
    }

    /// Resolves all names. A name that fails to resolve keeps its routers.
    pub async fn resolve(&self) {
        let authorities: Vec<String> = {
            let names = self.names.borrow();
            names.addresses.iter().map(|address| address.authority.clone().unwrap_or_default()).collect()
        };
        for (name, authority) in authorities.iter().enumerate() {
            match lookup_host(authority).await {
                Ok(found) => self.take(name, found.collect()),
                Err(error) => tracing::warn!("cannot resolve router address {authority}: {error}"),
            }
        }
    }

    /// Updates the addresses of one name.
    fn take(&self, name: usize, mut found: Vec<SocketAddr>) {
        // Prefer IPv4, as elsewhere.
        if found.iter().any(SocketAddr::is_ipv4) {
            found.retain(SocketAddr::is_ipv4);
        }
        let mut known = self.known.borrow_mut();
        for router in known.iter().filter(|router| router.name == name) {
            let missed = if found.contains(&router.address) { 0 } else { router.misses.get() + 1 };
            router.misses.set(missed);
        }
        known.retain(|router| router.misses.get() < MISSES_MAX);
        found.retain(|address| known.iter().all(|router| router.address != *address));
        let names = self.names.borrow();
        let endpoint = &names.endpoints[name];
        known.extend(
            found.into_iter().map(|address| Router::new(address, name, endpoint, self.connections_max)),
        );
        known.sort_indirect_by_key(|router| router.address);
        // DNS may return duplicates.
        known.dedup_by_key(|router| router.address);
        known.truncate(ROUTERS_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_http::Protocol;

    #[test]
    fn the_router_list_follows_dns() {
        let name = |host: &str| Address { protocol: Protocol::Http, authority: Some(host.to_owned()) };
        let names = Names {
            addresses: vec![name("a:1"), name("b:1")],
            authorities: "none".into(),
            trusted: Vec::new(),
            key: None,
            endpoints: Vec::new(),
        };
        let routers = Routers::new(names, 1);
        let known = |name: usize, found: &[&str]| {
            routers.take(name, found.iter().map(|address| address.parse().unwrap()).collect());
            routers.known().iter().map(|router| router.address.to_string()).collect::<Vec<_>>()
        };
        routers.sign(&AccessKey::generate()).unwrap();
        assert_eq!(known(0, &["[::1]:1", "10.0.0.2:1", "10.0.0.1:1"]), ["10.0.0.1:1", "10.0.0.2:1"]);
        assert_eq!(known(1, &["10.0.0.2:1", "10.0.0.3:1"]), ["10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"]);
        assert_eq!(known(0, &["10.0.0.1:1"]).len(), 3, "a name may be incomplete for a moment");
        assert_eq!(known(0, &["10.0.0.1:1"]), ["10.0.0.1:1", "10.0.0.3:1"]);
    }
}
