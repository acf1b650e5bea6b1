//! Keeps IAM policies apart from routers of earlier releases, which would ignore a Deny.
//!
//! Routers connect to the catalogue's leader, which stores no policy while such a connection is open. Once there is a
//! policy, no shard accepts a new one.

use super::control::table_timeout;
use crate::response::{Rejection, malformed, reply};
use crate::service::Service;
use crate::session::Session;
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_policy::StoredPolicy;
use evenkeel_wire::frame::POLICIES_SINCE_VERSION;
use evenkeel_wire::message::{CreateTableWithPolicy, Table};
use evenkeel_wire::{Frame, RefusalCode, decode};
use std::sync::Arc;

impl<D: Disk, R: Runtime> Service<D, R> {
    pub(super) async fn create_table_with_policy(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let request = decode::<CreateTableWithPolicy>(frame).map_err(malformed)?;
        self.check_policy_support(&request.policy)?;
        let row = self.control()?.create_table_with_policy(request, table_timeout(&frame.header)).await?;
        Ok(reply(&frame.header, &Table { row: &row }))
    }

    /// Rejects the value of a security row if it is a policy that some router would ignore.
    pub(super) fn check_policy_support(&self, value: &[u8]) -> Result<(), Rejection> {
        if Arc::strong_count(&self.old_routers) == 1
            || StoredPolicy::decode(value).is_none_or(|stored| !stored.is_enforced)
        {
            return Ok(());
        }
        let text = "a router of an earlier release is connected and would ignore this policy; upgrade all routers first";
        Err(Rejection::new(RefusalCode::Invalid, text))
    }

    /// Counts or rejects the handshake of a router that does not know policies.
    pub(super) fn admit_router(&self, session: &Session) -> Result<(), Rejection> {
        if !session.principal.is_router || session.version.get() >= POLICIES_SINCE_VERSION {
            return Ok(());
        }
        if self.directory.get().is_some_and(|snapshot| !snapshot.policies.is_empty()) {
            session.version.set(0);
            let text =
                "the cluster has IAM policies, which this router's release would ignore; upgrade the router";
            return Err(Rejection::new(RefusalCode::Mismatch, text));
        }
        session.old_router.set(Some(Arc::clone(&self.old_routers)));
        Ok(())
    }
}
