//! Followers hear soon what is chosen, and so show it.
//!
//! Usually the next accept tells them. If none comes for a while, the leader sends each a small message, once. A group
//! that writes without a pause needs none, and an idle one sends none. Support messages repeat the news later, because
//! a message may be lost.

use super::messages::plain;
use super::{Group, Replication};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, Slot};
use evenkeel_paxos::{Message, Time};
use std::collections::VecDeque;

/// How long a leader waits for an accept that tells what is chosen. A follower is told after twice that time at most.
const PATIENCE_NS: u64 = 10_000_000;

/// The groups led from a core whose followers may have to be told something, in the order in which that is due.
#[derive(Default)]
pub(crate) struct Notices {
    due: VecDeque<(Time, PartitionId)>,
}

impl Notices {
    /// Adds a group that has chosen something; yields when it is due.
    pub fn add(&mut self, now: Time, id: PartitionId) -> Time {
        let at = now.after(PATIENCE_NS);
        self.due.push_back((at, id));
        at
    }

    /// When the next group is due.
    pub fn next(&self) -> Option<Time> {
        self.due.front().map(|&(at, _)| at)
    }

    /// Takes out some of the groups that are due.
    pub fn take(&mut self, now: Time, most: usize) -> Vec<PartitionId> {
        let due = self.due.iter().take(most).take_while(|&&(at, _)| at <= now).count();
        self.due.drain(..due).map(|(_, id)| id).collect()
    }
}

/// Up to where a message tells a member that the log is chosen.
pub(super) fn told_by(message: &Message, entry_count: usize) -> Slot {
    match *message {
        // A follower relies on no more than what it has compared.
        Message::Accept { after, chosen, .. } => chosen.min(Slot(after.slot.0 + entry_count as u64)),
        Message::Commit { chosen } => chosen.slot,
        _ => Slot(0),
    }
}

impl<D: Disk, R: Runtime> Replication<'_, D, R> {
    /// Something was chosen: if this member leads, it sees to it that the others are told.
    pub(super) fn notice_soon(self, group: &mut Group) {
        if group.notice.is_none() && group.leads() && !group.replica.is_sole() {
            group.notice = Some(group.replica.chosen().slot);
            self.hub().timers.notice_soon(self.hub().now(), self.id());
        }
    }

    /// Tells the followers what is chosen, unless they were told meanwhile.
    pub(crate) fn give_notice(self) {
        let mut group = self.group.borrow_mut();
        let group = &mut *group;
        let Some(wanted) = group.notice.take() else { return };
        let Some(message) = group.replica.announcement() else { return };
        let (own, chosen) = (group.replica.member().id, group.replica.chosen().slot);
        let configuration = *group.replica.configuration();
        let mut is_news_left = false;
        for &id in configuration.ids().iter().filter(|&&id| id != own) {
            let told = group.places.told(id);
            if told < wanted {
                self.send_body(group, id, plain(message));
                group.places.note_told(id, chosen);
            } else {
                is_news_left |= told < chosen;
            }
        }
        if is_news_left {
            self.notice_soon(group);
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
        let mut notices = Notices::default();
        for (now, id) in [(5, 1), (5, 2), (9, 3)] {
            assert_eq!(notices.add(Time(now), PartitionId(id)), Time(now + PATIENCE_NS));
        }
        assert_eq!(notices.take(Time(4 + PATIENCE_NS), 9), []);
        assert_eq!(notices.take(Time(5 + PATIENCE_NS), 1), [PartitionId(1)]);
        assert_eq!(notices.take(Time(8 + PATIENCE_NS), 9), [PartitionId(2)]);
        assert_eq!(notices.next(), Some(Time(9 + PATIENCE_NS)));
        assert_eq!(notices.take(Time(u64::MAX), 9), [PartitionId(3)]);
        assert_eq!(notices.next(), None);
    }

    #[test]
    fn an_accept_tells_no_more_than_it_lets_the_follower_compare() {
        let (ballot, generation) = (Ballot { round: 1, replica: 1 }, Generation(1));
        let after = Anchor { slot: Slot(5), checksum: 0 };
        let accept = |chosen| Message::Accept { ballot, generation, after, chosen: Slot(chosen) };
        for (message, entries, expected) in [
            (accept(4), 3, 4),
            (accept(9), 3, 8),
            (accept(9), 0, 5),
            (Message::Commit { chosen: after }, 0, 5),
            (Message::Probe { ballot }, 0, 0),
        ] {
            assert_eq!(told_by(&message, entries), Slot(expected), "{message:?}");
        }
    }
}
