//! Admin endpoint authentication. A non-loopback address requires the password of a user with read permission on all
//! tables. A loopback address is open, since its callers are local.

use evenkeel_authentication::hash_of_pass;
use evenkeel_client::Client;
use evenkeel_model::catalogue::Permission;
use evenkeel_process::{AccessDenied, Guard};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

/// The client that caches the cluster's users, once connected.
pub type UserSource = Arc<OnceLock<Client>>;

/// Whether an admin endpoint at this address requires authentication.
pub fn are_asked(listen: SocketAddr) -> bool {
    !listen.ip().to_canonical().is_loopback()
}

/// The authenticator backed by a client's user cache; `None` on a loopback address.
pub fn guard(listen: SocketAddr, users: UserSource) -> Option<Guard> {
    let may_look = move |name: &str, pass: &str| -> Result<(), AccessDenied> {
        let user = users.get().ok_or(AccessDenied::NotYet)?.known_user(name);
        let user = user.filter(|user| user.pass == Some(hash_of_pass(pass))).ok_or(AccessDenied::Unknown)?;
        match user.rights.allow_everywhere(Permission::Read) {
            true => Ok(()),
            false => Err(AccessDenied::Forbidden),
        }
    };
    are_asked(listen).then(|| -> Guard { Arc::new(may_look) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_can_come_from_elsewhere_is_asked() {
        let asked = |address: &str| guard(address.parse().unwrap(), UserSource::default());
        for loopback in ["127.0.0.1:1", "127.8.0.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
            assert!(asked(loopback).is_none(), "{loopback}");
        }
        for open in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "[fe80::1]:1"] {
            let guard = asked(open).unwrap_or_else(|| panic!("{open}"));
            assert_eq!(guard("ann", "pass"), Err(AccessDenied::NotYet), "nobody is known yet");
        }
    }
}
