//! Commit notices, which let followers apply and serve chosen writes promptly.
//!
//! The next accept usually carries the chosen slot. If none follows soon, the leader sends each follower one small
//! message. Continuously busy and idle groups send none. Later heartbeats repeat the slot in case the notice is lost.

use super::messages::plain;
use super::{Group, Replication};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, Slot};
use evenkeel_paxos::{Message, Time};
use std::collections::VecDeque;

/// How long a leader waits for an accept to carry the chosen slot. A notice is sent within twice this time, and a busy
/// link may hold it for another 2 ms.
const TIMEOUT_NS: u64 = 9_000_000;

/// Locally led groups that may owe a commit notice, in deadline order.
#[derive(Default)]
pub(crate) struct CommitNotices {
    due: VecDeque<(Time, PartitionId)>,
}

impl CommitNotices {
    /// Adds a group with a new chosen slot. Returns its deadline.
    pub fn add(&mut self, now: Time, id: PartitionId) -> Time {
        let at = now.after(TIMEOUT_NS);
        self.due.push_back((at, id));
        at
    }

    /// When the next group is due.
    pub fn next(&self) -> Option<Time> {
        self.due.front().map(|&(at, _)| at)
    }

    /// Removes and returns up to `most` groups that are due.
    pub fn take(&mut self, now: Time, most: usize) -> Vec<PartitionId> {
        let due = self.due.iter().take(most).take_while(|&&(at, _)| at <= now).count();
        self.due.drain(..due).map(|(_, id)| id).collect()
    }
}

/// The chosen slot that a message conveys.
pub(super) fn chosen_in(message: &Message, entry_count: usize) -> Slot {
    match *message {
        // A follower commits only as far as it has verified its log.
        Message::Accept { after, chosen, .. } => chosen.min(Slot(after.slot.0 + entry_count as u64)),
        Message::Commit { chosen } => chosen.slot,
        _ => Slot(0),
    }
}

impl<D: Disk, R: Runtime> Replication<'_, D, R> {
    /// Schedules a commit notice, if this member leads.
    pub(super) fn schedule_notice(self, group: &mut Group) {
        if group.notice.is_none() && group.leads() && !group.replica.is_sole() {
            group.notice = Some(group.replica.chosen().slot);
            self.hub().timers.schedule_notice(self.hub().now(), self.id());
        }
    }

    /// Sends the chosen slot to followers that have not received it meanwhile.
    pub(crate) fn send_notice(self) {
        let mut group = self.group.borrow_mut();
        let group = &mut *group;
        let Some(wanted) = group.notice.take() else { return };
        let Some(message) = group.replica.announcement() else { return };
        let own = group.replica.member().id;
        let chosen = group.replica.chosen().slot;
        let configuration = *group.replica.configuration();
        let mut is_news_left = false;
        for &id in configuration.ids().iter().filter(|&&id| id != own) {
            let chosen_sent = group.addresses.chosen_sent(id);
            if chosen_sent < wanted {
                self.send_body(group, id, plain(message));
                group.addresses.set_chosen_sent(id, chosen);
            } else {
                is_news_left |= chosen_sent < chosen;
            }
        }
        if is_news_left {
            self.schedule_notice(group);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{Ballot, Generation};
    use evenkeel_paxos::Anchor;

    #[test]
    fn groups_are_due_in_the_order_in_which_they_came() {
        let mut notices = CommitNotices::default();
        for (now, id) in [(5, 1), (5, 2), (9, 3)] {
            assert_eq!(notices.add(Time(now), PartitionId(id)), Time(now + TIMEOUT_NS));
        }
        assert_eq!(notices.take(Time(4 + TIMEOUT_NS), 9), []);
        assert_eq!(notices.take(Time(5 + TIMEOUT_NS), 1), [PartitionId(1)]);
        assert_eq!(notices.take(Time(8 + TIMEOUT_NS), 9), [PartitionId(2)]);
        assert_eq!(notices.next(), Some(Time(9 + TIMEOUT_NS)));
        assert_eq!(notices.take(Time(u64::MAX), 9), [PartitionId(3)]);
        assert_eq!(notices.next(), None);
    }

    #[test]
    fn an_accept_commits_only_what_the_follower_can_verify() {
        let ballot = Ballot { round: 1, replica: 1 };
        let generation = Generation(1);
        let after = Anchor { slot: Slot(5), checksum: 0 };
        let accept = |chosen| Message::Accept { ballot, generation, after, chosen: Slot(chosen) };
        for (message, entries, expected) in [
            (accept(4), 3, 4),
            (accept(9), 3, 8),
            (accept(9), 0, 5),
            (Message::Commit { chosen: after }, 0, 5),
            (Message::Probe { ballot }, 0, 0),
        ] {
            assert_eq!(chosen_in(&message, entries), Slot(expected), "{message:?}");
        }
    }
}
