//! The roles that satisfy each kind's access rule.

use super::console;
use crate::session::{Principal, Session};
use evenkeel_model::PartitionId;
use evenkeel_model::catalogue::split_table_security_name;
use evenkeel_policy::ISSUER_PREFIX;
use evenkeel_trust::DEPARTURES_PREFIX;
use evenkeel_wire::message::{ChangeSecurity, Range, SetUser};
use evenkeel_wire::{Frame, Kind, Rule, decode};

/// The user that a canary creates with its router's certificate, and that user's permissions.
const CANARY: (&str, [&str; 2]) = ("canary", ["read:evenkeel-canary", "write:evenkeel-canary"]);

/// Whether these roles suffice for a kind.
#[inline]
pub(crate) fn admits(kind: Kind, principal: Principal) -> bool {
    let Principal { is_admin, is_router, is_node, is_metadata, is_console, .. } = principal;
    match kind.rule() {
        Rule::Anyone => true,
        Rule::Items => is_router || is_admin || is_node,
        Rule::Tables | Rule::Router => is_router || is_admin,
        Rule::Monitor => {
            is_router || is_admin || is_node || is_metadata || is_console && console::monitors(kind)
        }
        Rule::RouterOnly => is_router,
        Rule::RouterOrNode => is_router || is_node,
        Rule::Admin => is_admin,
        Rule::Node => is_node,
        Rule::Never => false,
    }
}

/// The error message for a caller without the role.
pub(crate) fn role_denial(session: &Session, kind: Kind) -> String {
    let needed = match kind.rule() {
        Rule::Items | Rule::Tables => {
            "a user's certificate (`evenkeel certs client --user NAME`) or an administrator's (`evenkeel certs admin`)"
        }
        Rule::Monitor | Rule::Router | Rule::Admin => {
            "an administrator's certificate (`evenkeel certs admin`)"
        }
        Rule::RouterOnly => "a router certificate",
        Rule::RouterOrNode => "a router or node certificate",
        Rule::Node => "a node certificate",
        Rule::Anyone | Rule::Never => return format!("{kind:?} is not a request"),
    };
    format!("access denied for {}: {kind:?} requires {needed}", session.caller())
}

/// Whether this is one of the few requests that a server needs beyond its role.
pub(super) fn is_exception(principal: Principal, kind: Kind, frame: &Frame) -> bool {
    match kind {
        Kind::Range if principal.is_metadata => decode::<Range>(frame)
            .is_ok_and(|range| PartitionId::from(&range.partition) == PartitionId::CATALOGUE),
        Kind::ChangeSecurity if principal.is_router => decode::<ChangeSecurity>(frame).is_ok_and(|change| {
            split_table_security_name(&change.name).is_some() || change.name.starts_with(ISSUER_PREFIX)
        }),
        Kind::ChangeSecurity if principal.is_node => decode::<ChangeSecurity>(frame)
            .is_ok_and(|change| change.name.starts_with(DEPARTURES_PREFIX) && change.value.is_some()),
        Kind::SetUser if principal.is_router => decode::<SetUser>(frame).is_ok_and(|user| {
            user.name == CANARY.0
                && user.create.is_some()
                && user.pass.is_none()
                && user
                    .rights
                    .as_ref()
                    .is_some_and(|words| words.iter().map(|word| word.as_str()).eq(CANARY.1))
        }),
        _ => false,
    }
}
