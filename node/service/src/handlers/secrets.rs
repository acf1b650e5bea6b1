//! Requests for retiring secrets.

use crate::context::ShardContext;
use crate::response::{Response, reply};
use crate::session::Session;
use evenkeel_host::{Disk, Runtime};
use evenkeel_wire::message::{CredentialReports, ListCredentials, ReadRevocations, Revocations};
use evenkeel_wire::{Frame, decode};

pub(super) fn read_revocations<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    session: &Session,
    frame: &Frame,
) -> Response {
    let request = decode::<ReadRevocations>(frame)?;
    let trust = &context.node.trust;
    let now_ms = context.runtime.wall_ns() / 1_000_000;
    let is_server = session.principal.is_router || session.principal.is_metadata;
    context.node.reports.record(request.process.into(), is_server, &request.report, now_ms);
    // In this order, a concurrent revocation cannot be missing from a list that claims to have it.
    let age_s = trust.age_s(now_ms / 1000);
    let digest = trust.digest();
    let keys = if request.digest == digest { Vec::new() } else { trust.revoked() };
    Ok(reply(&frame.header, &Revocations { digest, keys: keys.iter().map(|key| key.0).collect(), age_s }))
}

pub(super) fn list_credentials<D: Disk, R: Runtime>(context: &ShardContext<D, R>, frame: &Frame) -> Response {
    decode::<ListCredentials>(frame)?;
    let mut reports = context.node.reports.list(context.runtime.wall_ns() / 1_000_000);
    let mut own = context.node.trust.credentials();
    own.unenforced = context.node.reports.unenforced();
    reports.push((context.node.trust.id(), 0, own.encode()));
    Ok(reply(&frame.header, &CredentialReports { reports }))
}
