//! Catch-up: sends a member its missing entries, or has it restart its log at a later slot.
//!
//! Only chosen prefixes are known to match without comparison, so catch-up always starts at a chosen slot. The shell
//! reads entries that are not in memory ([`Action::Load`]).

use crate::configuration::{Configuration, MemberId};
use crate::entry::{Anchor, Vote};
use crate::message::Message;
use crate::output::{Action, Token};
use crate::replica::{Replica, Role, Step};
use crate::settings::Environment;
use evenkeel_model::{Ballot, Slot};

impl Replica {
    /// A follower could not append the entries: the leader resends from after the follower's last chosen slot.
    pub(crate) fn on_behind<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        from: MemberId,
        ballot: Ballot,
        chosen: Slot,
    ) {
        let end = self.log.end().slot;
        let Role::Leading(leading) = &mut self.role else { return };
        if ballot != leading.ballot || chosen > end {
            return;
        }
        let Some(at) = leading.peers.iter().position(|peer| peer.member.id == from) else { return };
        let peer = &mut leading.peers[at];
        if peer.is_loading() && peer.matched.max(chosen) >= peer.resend_after {
            // During a catch-up this answer usually means a duplicate. Rewinding would duplicate all that is in flight,
            // which would cause the next such answer. The resend timer fills a real gap.
            peer.resend_after = peer.resend_after.max(chosen);
            peer.sent = peer.sent.max(chosen);
            return;
        }
        if peer.matched.max(chosen) == peer.resend_after && peer.awaits_link(step) {
            // The member polls for the chosen slot, or lacks just the entries that are on their way.
            return;
        }
        if chosen > peer.resend_after {
            peer.on_progress();
        }
        if peer.is_rewound() {
            // A member with the whole log polls again if the answer was lost. No resend timer runs for it, so only this
            // tells it what is chosen.
            if peer.matched == end && chosen < self.log.chosen().slot {
                let commit = Message::Commit { chosen: self.log.chosen() };
                self.send(step, from, commit);
            }
            return;
        }
        peer.on_rejected(chosen);
        peer.assert_positions(end, step.env);
        self.ping(step, at);
    }

    /// A candidate that this member has promised asks for the log that it must adopt.
    pub(crate) fn on_fetch<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        from: MemberId,
        ballot: Ballot,
        after: Anchor,
        upto: Slot,
    ) {
        if ballot == self.promised && from == MemberId(ballot.replica) {
            let most = after.slot.0.saturating_add(step.env.settings().entries_per_message_max as u64);
            let upto = upto.min(Slot(most)).min(self.log.end().slot);
            step.out.push(Action::Load { to: from, after: after.slot, upto });
        }
    }

    pub(crate) fn on_loaded<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        to: MemberId,
        after: Anchor,
        entries: &[Vote],
    ) {
        let end = self.log.end().slot;
        let last = Slot(after.slot.0 + entries.len() as u64);
        if let Role::Leading(leading) = &mut self.role {
            let Some(at) = leading.peers.iter().position(|peer| peer.member.id == to) else { return };
            let peer = &mut leading.peers[at];
            peer.on_load_ended();
            if peer.sent != after.slot {
                // The member's position changed while the log was being read.
                self.replicate_to(step, to);
                return;
            }
            if last > end {
                return;
            }
            peer.sent = last;
            let message = self.accept_message(after);
            self.send_entries(step, to, message, entries);
            self.replicate_to(step, to);
        } else if to == MemberId(self.promised.replica) {
            let message = Message::Entries { ballot: self.promised, after };
            self.send_entries(step, to, message, entries);
        }
    }

    pub(crate) fn on_trimmed<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        to: MemberId,
        after: Slot,
        base: Anchor,
        configuration: Configuration,
    ) {
        if let Role::Leading(leading) = &mut self.role {
            let Some(peer) = leading.peers.iter_mut().find(|peer| peer.member.id == to) else { return };
            peer.on_load_ended();
            if peer.sent != after {
                // The member's position has changed. If it just installed a snapshot, it does not need another.
                self.replicate_to(step, to);
                return;
            }
            peer.on_trimmed();
            self.record_start(to, base.slot);
        } else if to != MemberId(self.promised.replica) {
            return;
        }
        self.send(step, to, Message::Begin { ballot: self.promised, base, configuration });
    }

    fn send_entries<F: Environment>(
        &self,
        step: &mut Step<'_, F>,
        to: MemberId,
        message: Message,
        entries: &[Vote],
    ) {
        let entries = step.out.hold(entries.iter().copied());
        step.out.push(Action::Send { to, message, entries, after: Token(0) });
    }
}
