//! Chooses the address at which a core contacts a host.

use evenkeel_driver::Core;
pub use evenkeel_quic::DnsCache;
use std::net::IpAddr;
use std::sync::Arc;

/// Resolves a host for a socket bound to `local`. Has no timeout of its own.
///
/// # Errors
/// A human-readable reason.
pub async fn find(names: &Arc<DnsCache>, core: &Core, host: &str, local: IpAddr) -> Result<IpAddr, String> {
    let addresses = names.resolve(host, |pause| core.sleep(pause)).await?;
    let kind = if local.is_ipv4() { "IPv4" } else { "IPv6" };
    reachable(&addresses, local).ok_or_else(|| {
        format!("host {host} has no {kind} address, and this node listens on {local}; see node.listen")
    })
}

/// Like [`find`], for all addresses of the preferred family.
///
/// # Errors
/// A human-readable reason.
pub async fn find_all(
    names: &Arc<DnsCache>,
    core: &Core,
    host: &str,
    local: IpAddr,
) -> Result<Vec<IpAddr>, String> {
    let is_ipv4 = find(names, core, host, local).await?.to_canonical().is_ipv4();
    let addresses = names.resolve(host, |pause| core.sleep(pause)).await?.into_iter();
    Ok(addresses.filter(|one| one.is_ipv4() == is_ipv4).filter_map(|one| reachable(&[one], local)).collect())
}

/// Picks an address that the socket can send to, in its address family. Prefers IPv4: a node on the IPv6 wildcard
/// accepts both.
pub fn reachable(addresses: &[IpAddr], local: IpAddr) -> Option<IpAddr> {
    let four = addresses.iter().find(|a| a.is_ipv4());
    let six = addresses.iter().find(|a| a.is_ipv6());
    match (local, four) {
        (IpAddr::V4(_), four) => four.copied(),
        (IpAddr::V6(local), Some(IpAddr::V4(four))) if local.is_unspecified() => {
            Some(four.to_ipv6_mapped().into())
        }
        _ => six.copied(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    #[test]
    fn a_socket_sends_to_addresses_that_it_can_reach() {
        let six: IpAddr = "fd00::1".parse().unwrap();
        let any = |text: &str| text.parse::<IpAddr>().unwrap();
        assert_eq!(reachable(&[six, ONE], any("0.0.0.0")), Some(ONE));
        assert_eq!(reachable(&[six], any("0.0.0.0")), None);
        assert_eq!(reachable(&[six, ONE], any("::")), Some(any("::ffff:10.0.0.1")));
        assert_eq!(reachable(&[six], any("::")), Some(six));
        assert_eq!(reachable(&[six, ONE], any("fd00::2")), Some(six));
        assert_eq!(reachable(&[ONE], any("fd00::2")), None);
    }
}
