//! Authorization of native requests: by the certificate's role (`rules.rs`), or by the permissions of its user
//! (`users.rs`), which the node keeps in memory (`directory.rs`, `follower.rs`).
//!
//! An allowed item request neither allocates nor locks. A user is denied only after a refresh, so that a new user, table
//! or permission works at once.

mod console;
mod decision;
pub(crate) mod directory;
pub(crate) mod follower;
pub(crate) mod rules;
#[cfg(test)]
mod tests;
pub(crate) mod users;

use crate::context::ShardContext;
use crate::response::Rejection;
use crate::session::{Principal, Session};
use decision::{Denial, Grant};
use evenkeel_control::ControlError;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::NodeId;
use evenkeel_model::catalogue::ENFORCEMENT;
use evenkeel_partition::Page;
use evenkeel_trust::{Fingerprint, UnenforcedUse};
use evenkeel_wire::message::ChangeSecurity;
use evenkeel_wire::{Cause, Frame, Kind, Rule, decode};
use rules::{admits, is_exception, role_denial};
use std::time::Duration;
use users::User;

/// How long a request waits for a refresh before the known permissions decide.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

/// Whether a request may run without a task. If not, [`authorize`] decides.
#[inline]
pub(crate) fn is_allowed<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    session: &Session,
    kind: Kind,
    frame: &Frame,
) -> bool {
    admits(kind, session.principal)
        || decide(context, session, kind, frame).is_ok_and(|grant| grant != Grant::OwnRows)
}

/// Authorizes a request. Unknown kinds pass, because they have no handler.
pub(crate) async fn authorize<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    session: &Session,
    kind: Option<Kind>,
    frame: &Frame,
) -> Result<(), Rejection> {
    require_member(context, session, kind)?;
    let Some(kind) = kind.filter(|&kind| !admits(kind, session.principal)) else { return Ok(()) };
    if decide(context, session, kind, frame).is_ok() {
        return Ok(());
    }
    Box::pin(recheck(context, session, kind, frame)).await
}

async fn recheck<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    session: &Session,
    kind: Kind,
    frame: &Frame,
) -> Result<(), Rejection> {
    let mut decision = decide(context, session, kind, frame);
    if matches!(decision, Err(Denial::Permission { .. } | Denial::Unknown)) {
        context.runtime.within(REFRESH_TIMEOUT, context.node.directory.refresh()).await;
        decision = decide(context, session, kind, frame);
    }
    decision.map(drop).map_err(|denial| match denial {
        Denial::Role => denied(context, session, Some(kind), None, &role_denial(session, kind)),
        Denial::Permission { table, message } => {
            denied(context, session, Some(kind), table.as_deref(), &message)
        }
        Denial::Unknown if context.directory.get().is_some() => {
            Rejection::new(Cause::WrongPartition, "the partition's table is not known on this node")
        }
        Denial::Unknown => Rejection::new(
            Cause::Starting,
            "permissions are not loaded yet; retry shortly, or use an administrator's certificate",
        ),
        Denial::Missing(id, generation) => context.missing(id, generation),
        Denial::Malformed(error) => error.into(),
    })
}

/// Authorizes a request by its role alone.
pub(crate) fn require_role<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    session: &Session,
    kind: Option<Kind>,
) -> Result<(), Rejection> {
    require_member(context, session, kind)?;
    match kind.filter(|&kind| !admits(kind, session.principal)) {
        Some(kind) => Err(denied(context, session, Some(kind), None, &role_denial(session, kind))),
        None => Ok(()),
    }
}

/// The node that the peer's certificate names, if that node was removed or replaced.
#[inline]
pub(crate) fn removed_peer<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    session: &Session,
) -> Option<NodeId> {
    let node = session.principal.node?;
    // A node that restarts while the catalogue has no leader gets no map, but still loads the directory.
    let is_removed = context.identity.nodes.is_gone(node)
        || context.directory.get().is_some_and(|snapshot| snapshot.removed_nodes.contains(&node));
    is_removed.then_some(node)
}

/// Rejects the certificate of a node that was removed or replaced.
pub(crate) fn require_member<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    session: &Session,
    kind: Option<Kind>,
) -> Result<(), Rejection> {
    reject_removed(removed_peer(context, session), kind)
        .inspect_err(|_| context.counts.denied.update(|count| count + 1))
}

/// Rejects a request if its sender is a `removed` node, unless that node needs it to learn of its removal.
pub(crate) fn reject_removed(removed: Option<NodeId>, kind: Option<Kind>) -> Result<(), Rejection> {
    match removed {
        Some(node) if !kind.is_some_and(Kind::is_open_to_removed_nodes) => {
            Err(ControlError::Removed(node).into())
        }
        _ => Ok(()),
    }
}

/// Records a denial and returns its response.
pub(crate) fn denied<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    session: &Session,
    kind: Option<Kind>,
    table: Option<&str>,
    message: &str,
) -> Rejection {
    context.counts.denied.update(|count| count + 1);
    tracing::debug!(caller = session.caller(), ?kind, table, "access denied");
    Rejection::new(Cause::Forbidden, message)
}

/// Removes the catalogue rows that an application or a console may not see.
pub(crate) fn hide_rows<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    session: &Session,
    page: &mut Page,
) {
    if session.principal.is_console {
        page.items.retain(|(key, _)| console::list_of(key).is_some());
        page.last.take_if(|key| console::list_of(key).is_none());
    }
    let Some(id) = session.user_id() else { return };
    let snapshot = context.directory.get();
    let user = snapshot.as_ref().and_then(|snapshot| User::find(snapshot, id).ok());
    page.items.retain(|(key, row)| user.as_ref().is_some_and(|user| user.sees_row(key, row)));
    page.last.take_if(|key| !users::is_listable(key));
}

/// Decides on a request that its role alone does not allow.
fn decide<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    session: &Session,
    kind: Kind,
    frame: &Frame,
) -> Result<Grant, Denial> {
    let table_of = |id, generation| {
        let partition = context.shard.serving(id, generation).or_else(|| context.shard.children(id).pop());
        partition.map(|partition| partition.row().table)
    };
    if session.principal.is_console {
        return console::check(context.directory.get().as_deref(), kind, frame, &table_of);
    }
    let Some(id) = session.user_id() else { return decide_without_user(context, session, kind, frame) };
    if !matches!(kind.rule(), Rule::Items | Rule::Tables) {
        return Err(Denial::Role);
    }
    let snapshot = context.directory.get().ok_or(Denial::Unknown)?;
    User::find(&snapshot, id)?.check(kind, frame, &table_of)
}

/// Until enforcement is on, a certificate without a user counts as an administrator's.
fn decide_without_user<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    session: &Session,
    kind: Kind,
    frame: &Frame,
) -> Result<Grant, Denial> {
    if is_exception(session.principal, kind, frame) {
        return Ok(Grant::Full);
    }
    let locks_itself_out = decode::<ChangeSecurity>(frame).is_ok_and(|change| change.name == ENFORCEMENT);
    if locks_itself_out || !admits(kind, Principal { is_admin: true, ..Principal::default() }) {
        return Err(Denial::Role);
    }
    if context.directory.get().ok_or(Denial::Unknown)?.is_enforced {
        return Err(Denial::Role);
    }
    context.counts.unenforced.update(|count| count + 1);
    record_unenforced(context, session, kind);
    Ok(Grant::Full)
}

/// Records the connection of a client without a user while enforcement is off. It may be idle until that changes.
pub(crate) fn record_handshake<D: Disk, R: Runtime>(context: &ShardContext<D, R>, session: &Session) {
    let is_unbound = session.user_id().is_none()
        && !session.principal.is_console
        && !admits(Kind::DescribeCluster, session.principal);
    if is_unbound && context.directory.get().is_none_or(|snapshot| !snapshot.is_enforced) {
        record_unenforced(context, session, Kind::Hello);
    }
}

/// Once per connection, notes its certificate for `evenkeel rollout --finish`.
fn record_unenforced<D: Disk, R: Runtime>(context: &ShardContext<D, R>, session: &Session, kind: Kind) {
    let peer = session.address().zip(session.fingerprint);
    let Some((address, key)) = peer.filter(|_| !session.is_reported.replace(true)) else { return };
    let caller = session.caller();
    tracing::info!(%address, caller, ?kind, "enforcement would deny this certificate");
    let address = address.ip().to_canonical();
    context.node.reports.record_unenforced(UnenforcedUse { key: Fingerprint(key), caller, address });
}
