//! Service URLs: a scheme, a host and a port.

use std::fmt;
use std::str::FromStr;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Address {
    pub protocol: Protocol,
    /// `host:port`; `None` for the seeds of the client's configuration.
    pub authority: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// The native protocol of this store.
    Quic,
    Http,
    Https,
    Redis,
    Etcd,
}

impl Protocol {
    const ALL: [Protocol; 5] =
        [Protocol::Quic, Protocol::Http, Protocol::Https, Protocol::Redis, Protocol::Etcd];

    pub fn scheme(self) -> &'static str {
        match self {
            Protocol::Quic => "quic",
            Protocol::Http => "http",
            Protocol::Https => "https",
            Protocol::Redis => "redis",
            Protocol::Etcd => "etcd",
        }
    }

    pub(crate) fn port(self) -> Option<u16> {
        match self {
            Protocol::Quic => None,
            Protocol::Http => Some(80),
            Protocol::Https => Some(443),
            Protocol::Redis => Some(6379),
            Protocol::Etcd => Some(2379),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.protocol.scheme(), self.authority.as_deref().unwrap_or_default())
    }
}

impl FromStr for Address {
    type Err = String;

    fn from_str(url: &str) -> Result<Address, String> {
        let (scheme, rest) = url.split_once("://").ok_or("expected a scheme such as quic:// or http://")?;
        let protocol = Protocol::ALL.into_iter().find(|protocol| protocol.scheme() == scheme);
        let protocol = protocol.ok_or_else(|| {
            let known: Vec<&str> = Protocol::ALL.into_iter().map(Protocol::scheme).collect();
            format!("unknown scheme {scheme}; available: {}", known.join(", "))
        })?;
        let authority = rest.strip_suffix('/').unwrap_or(rest);
        if authority.is_empty() && protocol == Protocol::Quic {
            return Ok(Address { protocol, authority: None });
        }
        if authority.contains(['/', '?', '#', '@']) {
            return Err("only a host and a port may follow".to_owned());
        }
        // The last colon of an unbracketed IPv6 address does not start a port.
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => (host, Some(port)),
            _ => (authority, None),
        };
        if host.is_empty() || (host.contains(':') && !(host.starts_with('[') && host.ends_with(']'))) {
            return Err("missing host; put IPv6 addresses in brackets".to_owned());
        }
        let port = match port {
            Some(port) => port.parse::<u16>().map_err(|_| format!("{port:?} is not a port"))?,
            None => protocol.port().ok_or("give the port of a shard, too")?,
        };
        Ok(Address { protocol, authority: Some(format!("{host}:{port}")) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_and_printed_with_their_port() {
        let cases = [
            ("quic://", "quic://"),
            ("quic://127.0.0.1:7101", "quic://127.0.0.1:7101"),
            ("http://localhost", "http://localhost:80"),
            ("https://db.example/", "https://db.example:443"),
            ("http://[::1]:8000", "http://[::1]:8000"),
            ("http://[::1]", "http://[::1]:80"),
            ("redis://h", "redis://h:6379"),
            ("etcd://h", "etcd://h:2379"),
        ];
        for (given, printed) in cases {
            assert_eq!(given.parse::<Address>().map(|address| address.to_string()), Ok(printed.to_owned()));
        }
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        let cases = [
            ("localhost:8000", "expected a scheme"),
            ("ftp://h", "available: quic, http, https, redis, etcd"),
            ("quic://h", "the port of a shard"),
            ("http://h:port", "\"port\" is not a port"),
            ("http://h/path", "only a host and a port"),
            ("http://::1", "IPv6"),
            ("http://", "missing host"),
        ];
        for (given, reason) in cases {
            let refused = given.parse::<Address>().unwrap_err();
            assert!(refused.contains(reason), "{given}: {refused}");
        }
    }
}
