//! Finds a client's address behind the proxies of `http.trusted_proxies`.
//!
//! Each proxy appends the address of its peer to `X-Forwarded-For`. A client can send that header too, so the list is read
//! from its end, and only as long as trusted proxies have written it.

use crate::head::Head;
use evenkeel_policy::Network;
use std::net::{IpAddr, SocketAddr};

const HEADER: &str = "x-forwarded-for";

/// The address of the client behind `peer`. `None` if that is a trusted proxy which does not name one.
pub fn client_address(trusted: &[Network], peer: IpAddr, head: &Head<'_>) -> Option<IpAddr> {
    let is_trusted = |address: IpAddr| trusted.iter().any(|network| network.contains(address));
    if !is_trusted(peer) {
        return Some(peer);
    }
    let lines = head.headers.iter().rev().filter(|header| header.name.eq_ignore_ascii_case(HEADER));
    for entry in lines.flat_map(|line| line.value.rsplit(|&byte| byte == b',')) {
        // An entry that is no address ends the search, because the one before it may be the client's invention.
        let address = parse_entry(entry)?;
        if !is_trusted(address) {
            return Some(address);
        }
    }
    None
}

/// Some balancers append the client's port, and bracket IPv6 addresses.
fn parse_entry(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry.trim_ascii()).ok()?;
    let without_port = text.trim_matches(['[', ']']).parse().ok();
    without_port.or_else(|| text.parse::<SocketAddr>().ok().map(|address| address.ip()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::head::post;

    #[test]
    fn the_client_is_the_last_address_that_is_no_trusted_proxy() {
        let trusted = ["10.0.0.0/24", "fd00::1"].map(|text| text.parse().unwrap());
        let cases: [(&str, &[&str], Option<&str>); 13] = [
            ("192.0.2.1", &[], Some("192.0.2.1")),
            ("192.0.2.1", &["198.51.100.1"], Some("192.0.2.1")),
            ("10.0.0.1", &["192.0.2.1"], Some("192.0.2.1")),
            ("::ffff:10.0.0.1", &["198.51.100.1, 192.0.2.1"], Some("192.0.2.1")),
            ("10.0.0.1", &["198.51.100.1", "192.0.2.1"], Some("192.0.2.1")),
            ("fd00::1", &["junk,192.0.2.1,10.0.0.7", "10.0.0.2"], Some("192.0.2.1")),
            ("10.0.0.1", &["192.0.2.1:4711"], Some("192.0.2.1")),
            ("10.0.0.1", &["[2001:db8::1]:4711"], Some("2001:db8::1")),
            ("10.0.0.1", &["[2001:db8::1]"], Some("2001:db8::1")),
            ("10.0.0.1", &[], None),
            ("10.0.0.1", &["10.0.0.2"], None),
            ("10.0.0.1", &["192.0.2.1, unknown"], None),
            ("10.0.0.1", &["192.0.2.1", ""], None),
        ];
        for (peer, lines, expected) in cases {
            let head = post(lines.iter().map(|line| ("X-Forwarded-For", *line)));
            let found = client_address(&trusted, peer.parse().unwrap(), &head);
            assert_eq!(found, expected.map(|text| text.parse().unwrap()), "{peer} {lines:?}");
        }
    }
}
