//! Requests for retiring secrets.

use crate::response::{Rejection, malformed, reply};
use crate::service::Service;
use crate::session::Session;
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_wire::message::{
    CredentialReports, Done, ListCredentials, ReadRevocations, ResealSecret, Revocations,
};
use evenkeel_wire::{Frame, decode};
use std::sync::Arc;

impl<D: Disk, R: Runtime> Service<D, R> {
    pub(super) fn read_revocations(&self, session: &Session, frame: &Frame) -> Result<Bytes, Rejection> {
        let request = decode::<ReadRevocations>(frame).map_err(malformed)?;
        let (trust, now_ms) = (&self.node.trust, self.runtime.wall_ns() / 1_000_000);
        let is_server = session.principal.is_router || session.principal.is_metadata;
        self.node.reports.record(request.process.into(), is_server, &request.report, now_ms);
        // In this order, a concurrent revocation cannot be missing from a list that claims to have it.
        let (age_s, digest) = (trust.age_s(now_ms / 1000), trust.digest());
        let keys = if request.digest == digest { Vec::new() } else { trust.revoked() };
        Ok(reply(&frame.header, &Revocations { digest, keys: keys.iter().map(|key| key.0).collect(), age_s }))
    }

    pub(super) fn list_credentials(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        decode::<ListCredentials>(frame).map_err(malformed)?;
        let mut reports = self.node.reports.list(self.runtime.wall_ns() / 1_000_000);
        let mut own = self.node.trust.credentials();
        own.has_old_routers = Arc::strong_count(&self.old_routers) > 1;
        reports.push((self.node.trust.id(), 0, own.encode()));
        Ok(reply(&frame.header, &CredentialReports { reports }))
    }

    pub(super) async fn reseal_secret(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let request = decode::<ResealSecret>(frame).map_err(malformed)?;
        self.control()?.reseal_secret(request).await?;
        Ok(reply(&frame.header, &Done {}))
    }
}
