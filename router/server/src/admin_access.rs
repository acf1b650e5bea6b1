//! Admin endpoint authentication. A non-loopback address requires the password of a user with read permission on all
//! tables. A loopback address is open, since its callers are local.

use crate::audit::{delivery_loop, now_ms};
use evenkeel_audit::{Event, Identity, Outcome, Queue, Source};
use evenkeel_authentication::hash_password;
use evenkeel_client_core::Client;
use evenkeel_model::catalogue::{Permission, SecurityRows};
use evenkeel_policy::{Decision, Policies, Resource};
use evenkeel_process::{AccessDenied, Guard, Visit};
use std::net::SocketAddr;
use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

/// The client that caches the cluster's users, once connected.
pub type UserSource = Arc<OnceLock<Client>>;

/// Whether an admin endpoint at this address requires authentication.
pub fn requires_auth(listen: SocketAddr) -> bool {
    !listen.ip().to_canonical().is_loopback()
}

/// The authenticator backed by a client's user cache; `None` on a loopback address.
pub fn guard(listen: SocketAddr, users: UserSource) -> Option<Guard> {
    let queue = Arc::<Queue>::default();
    let delivery = Once::new();
    let check = move |visit: &Visit<'_>| {
        let result = authorize(&users, visit);
        if let Some(event) = result.err().and_then(|denied| denial(visit, denied)) {
            queue.push(event);
            // On the web server's runtime, which calls the guard.
            delivery.call_once(|| drop(evenkeel_tasks::spawn(deliver(queue.clone(), users.clone()))));
        }
        result
    };
    requires_auth(listen).then(|| -> Guard { Arc::new(check) })
}

fn authorize(users: &UserSource, visit: &Visit<'_>) -> Result<(), AccessDenied> {
    let (name, pass) = visit.credentials.ok_or(AccessDenied::Unknown)?;
    let client = users.get().ok_or(AccessDenied::NotReady)?;
    let user = client.known_user(name);
    let user = user.filter(|user| user.pass == Some(hash_password(pass))).ok_or(AccessDenied::Unknown)?;
    if user.rights.allow_everywhere(Permission::Read)
        && !shows_denied_keys(&client.known_security(), name, visit)
    {
        Ok(())
    } else {
        Err(AccessDenied::Forbidden)
    }
}

/// Whether the request is for the console's heat map, with its hot keys, of a table that a policy forbids the user to read.
fn shows_denied_keys(rows: &SecurityRows, user: &str, visit: &Visit<'_>) -> bool {
    if visit.path != "/data/heat" {
        return false;
    }
    let policies = Policies::default().updated(rows);
    let is_denied = |table: &str| {
        let denies = |action| policies.decide(user, action, Resource::Table(table), None) == Decision::Deny;
        // An ARN or an index's internal name would match no policy.
        let is_name = table.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
        !is_name || ["GetItem", "Query", "Scan"].into_iter().any(denies)
    };
    !policies.is_empty()
        && visit.query.split('&').filter_map(|pair| pair.strip_prefix("table=")).any(is_denied)
}

/// The audit event of a rejected request. An anonymous health probe gets its answer, and has none.
fn denial(visit: &Visit<'_>, denied: AccessDenied) -> Option<Event> {
    let (sender, code) = match (denied, visit.credentials) {
        (AccessDenied::NotReady, _) => return None,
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
            Some(client) => delivery_loop(&queue, client).await,
            None => tokio::time::sleep(Duration::from_secs(1)).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::TableId;
    use evenkeel_model::catalogue::SecurityRow;
    use evenkeel_policy::{Holder, StoredPolicy};

    #[test]
    fn a_deny_hides_the_hot_keys_of_its_table() {
        let document =
            r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "*", "Resource": "*"}}"#;
        let holder = Holder::Table("orders".into());
        let name = holder.row_name(TableId(7));
        let value = StoredPolicy { holder, is_enforced: true, document: document.into() }.encode();
        let rows = SecurityRows::from_iter([SecurityRow { name, revision: 1, value }]);
        for (path, query, expected) in [
            ("/data/heat", "a=1&table=orders", true),
            ("/data/heat", "table=arn::table/orders", true),
            ("/data/heat", "table=others", false),
            ("/data/copies", "table=orders", false),
        ] {
            let visit = Visit { path, query, ..Visit::default() };
            assert_eq!(shows_denied_keys(&rows, "ann", &visit), expected, "{path} {query}");
        }
    }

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
    fn non_loopback_listeners_require_authentication() {
        let asked = |address: &str| guard(address.parse().unwrap(), UserSource::default());
        for loopback in ["127.0.0.1:1", "127.8.0.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
            assert!(asked(loopback).is_none(), "{loopback}");
        }
        for open in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "[fe80::1]:1"] {
            let guard = asked(open).unwrap_or_else(|| panic!("{open}"));
            let visit = Visit { credentials: Some(("ann", "pass")), ..Visit::default() };
            assert_eq!(guard(&visit), Err(AccessDenied::NotReady), "nobody is known yet");
        }
    }
}
