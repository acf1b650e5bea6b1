//! Resets a member's log to a later base, with the state as of that base.
//!
//! A log replica is not sent old chosen entries: its log starts after them. Like a snapshot receiver, it still needs
//! the non-item state that they produced. The leader therefore sends a snapshot trailer in a piece without items:
//!
//! ```text
//! leader   Piece: the state as of the base ──► the log replica resets to that base and state
//!          Begin: the base ──────────────────► it acknowledges the reset
//! ```
//!
//! A `Begin` without its piece is ignored, and both are resent. In such a `Begin`, `end` is the base's checksum.

use super::{Group, Replication, position};
use crate::format::metadata::Metadata;
use crate::message::{Body, SnapshotEnd, SnapshotPiece};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Timestamp;
use evenkeel_paxos::{Anchor, Configuration, Input, MemberId, Message};
use evenkeel_storage::{Durable, Refused};

impl Group {
    /// Whether this is a log replica that lacks the chosen entry `base` and must reset to it.
    fn must_reset(&self, base: Anchor) -> bool {
        let is_behind = self.is_log_replica() && base.slot > self.replica.chosen().slot;
        is_behind && self.replica.checksum(base.slot) != Some(base.checksum)
    }
}

impl<D: Disk, R: Runtime> Replication<'_, D, R> {
    /// If this message resets a log replica, sends it the state at the new base. Returns the message's `end`.
    pub(super) fn send_state(self, group: &Group, to: MemberId, message: &Message) -> u128 {
        let Message::Begin { base, .. } = *message else { return 0 };
        if !group.replica.leads_log_replica(to) {
            return 0;
        }
        let last =
            Some(SnapshotEnd { timestamp: self.partition.last_timestamp(), state: group.state(false) });
        self.send_body(
            group,
            to,
            Body::Piece(SnapshotPiece { base, number: 0, items: Vec::new(), delta: None, last }),
        );
        base.checksum
    }

    /// Whether this message resets a log replica to a base whose state has not arrived yet.
    pub(super) fn lacks_state(self, message: &Message, end: u128) -> bool {
        matches!(*message, Message::Begin { base, .. } if end != 0 && self.group.borrow().must_reset(base))
    }

    /// Resets a log replica to `base` with the state at that point.
    pub(super) fn reset_to(self, base: Anchor, end: SnapshotEnd) {
        let Some((membership, ..)) = Metadata::decode(&end.state) else { return };
        {
            let mut group = self.group.borrow_mut();
            if !group.must_reset(base) {
                return;
            }
            group.addresses.learn_all(self.hub(), &membership);
            group.set_installed(end);
        }
        self.handle_input(Input::Installed { base, configuration: membership.configuration });
    }

    /// Persists a log reset and adopts the new state.
    pub(super) fn write_reset(
        self,
        group: &mut Group,
        base: Anchor,
        configuration: &Configuration,
    ) -> Result<Durable, Refused> {
        let installed = group.installed.take();
        let is_log_replica = group.is_log_replica();
        let end = installed.unwrap_or_else(|| {
            assert!(is_log_replica, "only a log without content begins anew without any");
            let membership = group.addresses.membership(configuration);
            let state = group.meta.without_sessions().encode(&membership);
            SnapshotEnd { timestamp: Timestamp(0), state }
        });
        let durable = if is_log_replica {
            self.engine().begin(self.id(), position(base), end.timestamp, &end.state)?
        } else {
            // A checkpoint has already persisted it.
            self.engine().already_durable()
        };
        if let Some((membership, meta)) = Metadata::decode(&end.state) {
            group.addresses.learn_all(self.hub(), &membership);
            if !group.is_log_replica() {
                self.partition.vectors().start(&meta.features);
            }
            group.meta = meta;
            self.partition.transactions().update_reservation(group);
            group.retained.members = membership;
        }
        self.partition.observe(end.timestamp);
        Ok(durable)
    }
}
