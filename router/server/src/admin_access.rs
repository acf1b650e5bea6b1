//! Admin endpoint authentication. A non-loopback address requires the password of a user with read permission on all
//! tables. A loopback address is open, since its callers are local.

use crate::audit::{keep_delivering, now_ms};
use evenkeel_audit::{Event, Identity, Outcome, Queue, Source};
use evenkeel_authentication::hash_of_pass;
use evenkeel_client::Client;
use evenkeel_model::catalogue::Permission;
use evenkeel_process::{AccessDenied, Guard, Visit};
use std::net::SocketAddr;
use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

/// The client that caches the cluster's users, once connected.
pub type UserSource = Arc<OnceLock<Client>>;

/// Whether an admin endpoint at this address requires authentication.
pub fn are_asked(listen: SocketAddr) -> bool {
    !listen.ip().to_canonical().is_loopback()
}

/// The authenticator backed by a client's user cache; `None` on a loopback address.
pub fn guard(listen: SocketAddr, users: UserSource) -> Option<Guard> {
    let (queue, delivery) = (Arc::<Queue>::default(), Once::new());
    let check = move |visit: &Visit<'_>| {
        let result = authorize(&users, visit);
        if let Some(event) = result.err().and_then(|denied| denial(visit, denied)) {
            queue.push(event);
            // On the web server's runtime, which calls the guard.
            delivery.call_once(|| drop(tokio::spawn(deliver(queue.clone(), users.clone()))));
        }
        result
    };
    are_asked(listen).then(|| -> Guard { Arc::new(check) })
}

fn authorize(users: &UserSource, visit: &Visit<'_>) -> Result<(), AccessDenied> {
    let (name, pass) = visit.credentials.ok_or(AccessDenied::Unknown)?;
    let user = users.get().ok_or(AccessDenied::NotYet)?.known_user(name);
    let user = user.filter(|user| user.pass == Some(hash_of_pass(pass))).ok_or(AccessDenied::Unknown)?;
    match user.rights.allow_everywhere(Permission::Read) {
        true => Ok(()),
        false => Err(AccessDenied::Forbidden),
    }
}

/// The audit event of a rejected request. An anonymous health probe gets its answer, and has none.
fn denial(visit: &Visit<'_>, denied: AccessDenied) -> Option<Event> {
    let (sender, code) = match (denied, visit.credentials) {
        (AccessDenied::NotYet, _) => return None,
        (_, None) if visit.is_probe => return None,
        (_, None) => (Identity::unknown(None), "MissingAuthentication"),
        (AccessDenied::Unknown, Some((name, _))) => (Identity::unknown(Some(name)), "FailedAuthentication"),
        (AccessDenied::Forbidden, Some((name, _))) => (Identity::user(name), "AccessDeniedException"),
    };
    let action = if visit.site == "console" { "ConsoleLogin" } else { "AdminPortLogin" };
    let mut event = Event::new(now_ms(), Source::Web, action, sender, visit.address);
    event.add_resource("page", visit.path.trim_start_matches('/'));
    event.set_error(Outcome::Denied, code, None);
    Some(event)
}

async fn deliver(queue: Arc<Queue>, users: UserSource) {
    loop {
        match users.get() {
            Some(client) => keep_delivering(&queue, client).await,
            None => tokio::time::sleep(Duration::from_secs(1)).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denials_are_recorded_without_the_password_except_anonymous_probes() {
        let anonymous = Visit { site: "console", path: "/data/tables", ..Visit::default() };
        assert!(denial(&anonymous, AccessDenied::Unknown).is_some());
        assert!(denial(&Visit { is_probe: true, ..anonymous }, AccessDenied::Unknown).is_none());
        let guess = Visit { credentials: Some(("ann", "sesame")), is_probe: true, ..anonymous };
        let event = denial(&guess, AccessDenied::Unknown).unwrap();
        assert_eq!(
            (&*event.event_name, &event.user_identity),
            ("ConsoleLogin", &Identity::unknown(Some("ann")))
        );
        assert!(!event.encode().contains("sesame"));
    }

    #[test]
    fn whoever_can_come_from_elsewhere_is_asked() {
        let asked = |address: &str| guard(address.parse().unwrap(), UserSource::default());
        for loopback in ["127.0.0.1:1", "127.8.0.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
            assert!(asked(loopback).is_none(), "{loopback}");
        }
        for open in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "[fe80::1]:1"] {
            let guard = asked(open).unwrap_or_else(|| panic!("{open}"));
            let visit = Visit { credentials: Some(("ann", "pass")), ..Visit::default() };
            assert_eq!(guard(&visit), Err(AccessDenied::NotYet), "nobody is known yet");
        }
    }
}
