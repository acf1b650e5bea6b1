//! Where the log of a member begins anew, and what the member knows from there on.
//!
//! A log replica is not sent what was chosen long ago: its log begins behind that. But it has to know what those entries
//! have left besides items, as a member does that copies the content. So its leader sends it the end of a snapshot, in a
//! piece without items:
//!
//! ```text
//! leader   Piece: the state as of the base ──► the log replica begins there, with that state
//!          Begin: the base ──────────────────► it answers that it has begun
//! ```
//!
//! A `Begin` without its piece is passed over, and both are sent again. In such a `Begin`, `end` is the checksum of the
//! base. Leaders of the release before leave it 0 and send no state. Log replicas of that release pass over the piece.

use super::{Group, Replication, position};
use crate::format::metadata::Metadata;
use crate::message::{Body, Piece, SnapshotEnd};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Timestamp;
use evenkeel_paxos::{Anchor, Configuration, Input, MemberId, Message};
use evenkeel_storage::{Durable, Refused};

impl Group {
    /// Whether this is a log replica that lacks a chosen entry, and so has to begin behind it.
    fn must_begin(&self, base: Anchor) -> bool {
        let is_behind = self.is_log_replica() && base.slot > self.replica.chosen().slot;
        is_behind && self.replica.checksum(base.slot) != Some(base.checksum)
    }
}

impl<D: Disk, R: Runtime> Replication<'_, D, R> {
    /// If this message tells a log replica where to begin, sends it the state as of there. Yields the `end` of the
    /// message.
    pub(super) fn send_state(self, group: &Group, to: MemberId, message: &Message) -> u128 {
        let Message::Begin { base, .. } = *message else { return 0 };
        if !group.replica.leads_log_replica(to) {
            return 0;
        }
        let last =
            Some(SnapshotEnd { timestamp: self.partition.last_timestamp(), state: group.state(false) });
        self.send_body(group, to, Body::Piece(Piece { base, number: 0, items: Vec::new(), last }));
        base.checksum
    }

    /// Whether this message tells a log replica to begin where it has not begun, because the state is still to come.
    pub(super) fn lacks_state(self, message: &Message, end: u128) -> bool {
        matches!(*message, Message::Begin { base, .. } if end != 0 && self.group.borrow().must_begin(base))
    }

    /// Has a log replica begin behind `base`, with the state as of there.
    pub(super) fn begin_with(self, base: Anchor, end: SnapshotEnd) {
        let Some((membership, ..)) = Metadata::decode(&end.state) else { return };
        {
            let mut group = self.group.borrow_mut();
            if !group.must_begin(base) {
                return;
            }
            group.places.learn_all(self.hub(), &membership);
            group.set_installed(end);
        }
        self.tell(Input::Installed { base, configuration: membership.configuration });
    }

    /// Writes down that the log begins anew, and takes up what is known from there on.
    pub(super) fn write_begin(
        self,
        group: &mut Group,
        base: Anchor,
        configuration: &Configuration,
    ) -> Result<Durable, Refused> {
        let (installed, is_log_replica) = (group.installed.take(), group.is_log_replica());
        let end = installed.unwrap_or_else(|| {
            assert!(is_log_replica, "only a log without content begins anew without any");
            let membership = group.places.membership(configuration);
            let state = group.meta.without_sessions().encode(&membership);
            SnapshotEnd { timestamp: Timestamp(0), state }
        });
        let durable = match is_log_replica {
            true => self.engine().begin(self.id(), position(base), end.timestamp, &end.state)?,
            // A flip has written it down.
            false => self.engine().nothing_to_write(),
        };
        if let Some((membership, meta)) = Metadata::decode(&end.state) {
            group.places.learn_all(self.hub(), &membership);
            group.meta = meta;
            group.retained.begin(membership);
        }
        self.partition.observe(end.timestamp);
        Ok(durable)
    }
}
