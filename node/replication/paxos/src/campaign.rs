//! Phase 1: a candidate collects promises, determines the log to adopt and fetches what it lacks.
//!
//! The log is determined slot by slot. After the highest chosen anchor, the entry with the highest ballot wins, and
//! logs that diverge from it are discarded. Ballot beats length because an older entry that a later leader did not
//! adopt was never chosen. Another log may extend the winner's: an older-ballot entry there may be chosen, if the later
//! leader had not finished re-proposing.
//!
//! The adopted log also determines the required quorums: one of its last chosen configuration, and one of any pending
//! swap. Newly discovered members are sent a prepare too.
//!
//! A campaign waits for two durable writes in a row: the candidate's promise, then a voter's. On a slow drive they take
//! longer than a round. A new ballot would void them and need two more, for ever. A round that times out is therefore
//! repeated under the same ballot, as long as a live member still owes its response.

use crate::configuration::{Configuration, MemberId};
use crate::entry::{Anchor, EntryKind, Vote};
use crate::message::Message;
use crate::output::{Action, Record, Token};
use crate::replica::{Binding, Replica, Role, Step};
use crate::settings::{Environment, ROUND_MAX, trap};
use evenkeel_model::{Ballot, Slot};

/// The state of a candidate.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Campaign {
    pub ballot: Ballot,
    /// The write that makes the candidate's own promise durable.
    written: Token,
    contacted: Vec<MemberId>,
    promises: Vec<ReceivedPromise>,
    /// The leader to which a rejecting member is bound, if this candidate does not probe it.
    bound_to: Option<Ballot>,
    /// How often the current request may still be repeated; 0 once a member has declined.
    repeats_left: u8,
    phase: CampaignPhase,
}

/// A campaign goes from `Preparing` to `Adopting`, unless the winner has the adopted log already and leads at once.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum CampaignPhase {
    /// The candidate collects promises.
    Preparing,
    /// Phase 1 is won, and the candidate fetches this log. Further promises are ignored.
    Adopting {
        adoption: Adoption,
        /// The entries after this one have been requested.
        fetched: Anchor,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ReceivedPromise {
    from: MemberId,
    chosen: Anchor,
    configuration: Configuration,
    after: Anchor,
    entries: Vec<Vote>,
}

/// The log that a set of promises requires the candidate to adopt.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Adoption {
    chosen: Anchor,
    configuration: Configuration,
    /// The members after a swap at the end, if there is one.
    pending: Option<Configuration>,
    end: Anchor,
    /// A member that has all of it.
    source: MemberId,
}

impl Campaign {
    /// The members whose response the candidate is waiting for.
    fn awaited(&self) -> Vec<MemberId> {
        match &self.phase {
            CampaignPhase::Preparing => {
                self.contacted.iter().copied().filter(|&id| !self.has_promise_of(id)).collect()
            }
            CampaignPhase::Adopting { adoption, .. } => vec![adoption.source],
        }
    }

    fn has_promise_of(&self, member: MemberId) -> bool {
        self.promises.iter().any(|promise| promise.from == member)
    }

    pub fn heap_bytes(&self) -> usize {
        let entries: usize = self.promises.iter().map(|promise| promise.entries.capacity()).sum();
        size_of::<Campaign>()
            + self.promises.capacity() * size_of::<ReceivedPromise>()
            + entries * size_of::<Vote>()
            + self.contacted.capacity() * size_of::<MemberId>()
    }
}

impl Replica {
    /// Starts a campaign, if this member is eligible.
    pub(crate) fn campaign<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        let Some(ballot) = self.next_ballot(step) else { return };
        assert!(
            ballot > self.promised && ballot.replica == self.id().0,
            "a ballot is used once, by one member"
        );
        assert!(!matches!(self.role, Role::Leading(_)));
        assert!(!self.removed && !self.is_blank());
        // A candidate promises its own ballot, so it must not be bound, nor have been before a restart.
        assert!(!self.bound_live(step) || trap!(step.env, BoundMemberPromises));
        assert!(step.now >= self.votes_from || trap!(step.env, VoteWithoutWait));
        self.promised = ballot;
        self.bound = Binding::default();
        let written = self.persist(step, Record::Promise { ballot }, []);
        self.role = Role::Campaigning(Box::new(Campaign {
            ballot,
            written,
            contacted: Vec::new(),
            promises: Vec::new(),
            bound_to: None,
            repeats_left: step.env.settings().campaign_repeats_max,
            phase: CampaignPhase::Preparing,
        }));
        self.wake = Some(step.now.after(step.election_round_ns()));
        step.out.push(Action::Leadership { ballot, leads: false });
        let pending = self.log.pending().copied();
        self.send_prepares(
            step,
            self.log.configuration().ids().iter().copied().chain(ids(&pending)).collect(),
        );
    }

    /// Sends prepares to members not yet contacted, once the candidate's own promise is durable. Otherwise it could
    /// reuse the ballot after a crash.
    fn send_prepares<F: Environment>(&mut self, step: &mut Step<'_, F>, members: Vec<MemberId>) {
        let chosen = self.log.chosen();
        let me = self.id();
        let generation = self.generation;
        let Some(campaign) = self.campaigning() else { return };
        let message = Message::Prepare { ballot: campaign.ballot, generation, chosen };
        let after = if trap!(step.env, PrepareBeforeDurable) { Token(0) } else { campaign.written };
        for to in members {
            if to != me && !campaign.contacted.contains(&to) {
                campaign.contacted.push(to);
                let entries = step.out.hold([]);
                step.out.push(Action::Send { to, message, entries, after });
            }
        }
    }

    pub(crate) fn on_promise<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        from: MemberId,
        ballot: Ballot,
        (chosen, configuration): (Anchor, Configuration),
        after: Anchor,
        entries: &[Vote],
    ) {
        let Some(campaign) = self.campaigning() else { return };
        if campaign.ballot != ballot || campaign.phase != CampaignPhase::Preparing {
            return;
        }
        if !campaign.has_promise_of(from) {
            let entries = entries.to_vec();
            campaign.promises.push(ReceivedPromise { from, chosen, configuration, after, entries });
        }
        self.request_release(step);
        self.check_quorum(step);
    }

    pub(crate) fn on_campaign_persisted<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        if self.campaigning().is_some_and(|campaign| campaign.phase == CampaignPhase::Preparing) {
            self.check_quorum(step);
        }
    }

    /// Checks whether the promises so far win phase 1; if so, continues with the log that they require.
    fn check_quorum<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        let durable = self.durable;
        let own = self.own_promise();
        let me = self.id();
        let Some(campaign) = self.campaigning() else { return };
        assert_eq!(campaign.phase, CampaignPhase::Preparing);
        let mut adoption = adopt(step, &own, &campaign.promises);
        if trap!(step.env, NewerConfigurationIgnored) {
            adoption.configuration = own.configuration;
            adoption.pending = None;
        }
        let own_durable = durable >= campaign.written || trap!(step.env, OwnVoteOnSubmission);
        let promised = |id| id == me && own_durable || campaign.has_promise_of(id);
        let won = adoption.configuration.quorum(promised)
            && adoption.pending.is_none_or(|pending| pending.quorum(promised));
        if adoption.configuration.has_removed(me) {
            self.leave(step);
        } else if won && !adoption.configuration.contains(me) && ids(&adoption.pending).all(|id| id != me) {
            let observed = campaign.ballot;
            self.outside = true;
            self.back_off(step, observed);
        } else if won {
            self.win(step, adoption);
        } else {
            let members = adoption.configuration.ids().iter().copied().chain(ids(&adoption.pending));
            self.send_prepares(step, members.collect());
        }
    }

    fn own_promise(&self) -> ReceivedPromise {
        let chosen = self.log.chosen();
        ReceivedPromise {
            from: self.id(),
            chosen,
            configuration: *self.log.configuration(),
            after: chosen,
            entries: self.log.suffix(chosen.slot, usize::MAX).collect(),
        }
    }

    fn win<F: Environment>(&mut self, step: &mut Step<'_, F>, adoption: Adoption) {
        assert!(self.log.chosen().slot <= adoption.chosen.slot, "the candidate's own log was considered");
        assert!(adoption.chosen.slot <= adoption.end.slot);
        if self.log.end() == adoption.end {
            self.choose(step, adoption.chosen.slot);
            self.lead(step);
            return;
        }
        self.fetch(step, adoption, self.log.chosen());
    }

    /// Requests the part of the adopted log that follows `after`.
    fn fetch<F: Environment>(&mut self, step: &mut Step<'_, F>, adoption: Adoption, after: Anchor) {
        self.wake = Some(step.now.after(step.election_round_ns()));
        let source = adoption.source;
        let upto = adoption.end.slot;
        let Some(campaign) = self.campaigning() else { return };
        let ballot = campaign.ballot;
        campaign.promises = Vec::new();
        campaign.repeats_left = step.env.settings().campaign_repeats_max;
        campaign.phase = CampaignPhase::Adopting { adoption, fetched: after };
        self.send(step, source, Message::Fetch { ballot, after, upto });
    }

    /// Handles a fetched part of the adopted log, accepting it under the candidate's ballot like any proposal.
    pub(crate) fn on_entries<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        ballot: Ballot,
        after: Anchor,
        entries: &[Vote],
    ) {
        let Some(campaign) = self.campaigning() else { return };
        let CampaignPhase::Adopting { adoption, fetched } = campaign.phase.clone() else { return };
        // A repeated request may be answered twice. Only the first response leads to the next request.
        if campaign.ballot != ballot || after != fetched || !self.log.holds(after) {
            return;
        }
        let wanted =
            adoption.end.slot.0.checked_sub(after.slot.0).and_then(|most| usize::try_from(most).ok());
        let Some(wanted) = wanted else { return };
        let entries = &entries[..entries.len().min(wanted)];
        self.accept(step, ballot, after.slot, entries, self.log.chosen().slot);
        // The candidate's log may still have a suffix that later parts will replace.
        let have = Slot(after.slot.0 + entries.len() as u64);
        if self.log.end() == adoption.end {
            self.choose(step, adoption.chosen.slot);
            self.lead(step);
        } else if have >= adoption.end.slot || entries.is_empty() {
            self.back_off(step, ballot);
        } else if let Some(after) = self.log.anchor(have) {
            self.fetch(step, adoption, after);
        }
    }

    pub(crate) fn on_campaign_time<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        if self.wake.is_some_and(|wake| step.now < wake) {
            return;
        }
        if self.may_repeat_round(step) {
            self.repeat_round(step);
        } else {
            let observed = self.promised;
            self.back_off(step, observed);
        }
    }

    /// Whether the round that has timed out may be waiting for a slow drive. A replica that is not a voter gives up, because
    /// it is usually an orphan, to which the others never respond.
    fn may_repeat_round<F: Environment>(&self, step: &Step<'_, F>) -> bool {
        let Role::Campaigning(campaign) = &self.role else { return false };
        if let CampaignPhase::Adopting { fetched, .. } = campaign.phase
            && !self.log.holds(fetched)
        {
            // A commit notice has overtaken the request, so the response would not fit.
            return false;
        }
        let is_voter = self.possible_voters().any(|id| id == self.id());
        let awaits_live_member = campaign.awaited().into_iter().any(|id| step.env.given(id).live(step.now));
        campaign.repeats_left > 0 && is_voter && awaits_live_member && !trap!(step.env, RoundNotRepeated)
    }

    /// Starts another round under the same ballot. The requests are sent again, in case they were lost.
    fn repeat_round<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        // The voters' drives may be as slow as this one.
        let drive_ns = step.write_latency_ns() / 2;
        self.wake = Some(step.now.after(step.election_round_ns() + drive_ns));
        let durable = self.durable;
        let Some(campaign) = self.campaigning() else { return };
        campaign.repeats_left -= 1;
        match campaign.phase.clone() {
            // The first prepares have not left yet.
            CampaignPhase::Preparing if durable < campaign.written => {}
            CampaignPhase::Preparing => {
                let awaited = campaign.awaited();
                campaign.contacted.retain(|id| !awaited.contains(id));
                self.send_prepares(step, awaited);
            }
            CampaignPhase::Adopting { adoption, fetched } => {
                let message =
                    Message::Fetch { ballot: campaign.ballot, after: fetched, upto: adoption.end.slot };
                self.send(step, adoption.source, message);
            }
        }
    }

    /// Handles a rejected ballot. Gives up if a member has promised a higher one.
    pub(crate) fn on_nack<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        from: MemberId,
        ballot: Ballot,
        promised: Ballot,
    ) {
        if promised.round > ROUND_MAX && !trap!(step.env, RoundUnbounded) {
            return;
        }
        if let Some(campaign) = self.campaigning()
            && campaign.ballot == ballot
        {
            campaign.repeats_left = 0;
        }
        match &mut self.role {
            Role::Following(following) => following.observed(promised),
            Role::Campaigning(_) | Role::Leading(_) => {
                if ballot == self.promised && promised > ballot {
                    self.back_off(step, promised);
                } else if ballot == self.promised && !self.probes(from) {
                    let Some(campaign) = self.campaigning() else { return };
                    campaign.bound_to = Some(promised);
                    self.request_release(step);
                }
            }
        }
    }

    /// A leader that has promised this candidate has stepped down. If a member is still bound to it, requests the
    /// release, as after a probe.
    fn request_release<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        let Some(Campaign { ballot, promises, bound_to, .. }) = self.campaigning() else { return };
        let has_promised =
            |leader: &mut Ballot| promises.iter().any(|promise| promise.from.0 == leader.replica);
        if let Some(leader) = bound_to.take_if(has_promised) {
            let message = Message::ProbeReply { ballot: *ballot, leader };
            self.send(step, MemberId(leader.replica), message);
        }
    }

    fn campaigning(&mut self) -> Option<&mut Campaign> {
        match &mut self.role {
            Role::Campaigning(campaign) => Some(campaign),
            Role::Following(_) | Role::Leading(_) => None,
        }
    }
}

fn ids(configuration: &Option<Configuration>) -> impl Iterator<Item = MemberId> + use<'_> {
    configuration.iter().flat_map(|configuration| configuration.ids().iter().copied())
}

/// Determines the log to adopt, from the candidate's own and the promised ones.
fn adopt<F: Environment>(
    _step: &Step<'_, F>,
    own: &ReceivedPromise,
    promises: &[ReceivedPromise],
) -> Adoption {
    // The candidate's own log comes last: among equal sources the last one is taken, and then nothing needs
    // to be fetched.
    let logs = || promises.iter().chain([own]);
    let best = logs().max_by_key(|log| log.chosen.slot).expect("the own log is one of them");
    let mut contenders: Vec<(&ReceivedPromise, &[Vote])> =
        logs().filter_map(|log| Some((log, log.suffix(best.chosen)?))).collect();
    let mut adoption = Adoption {
        chosen: best.chosen,
        configuration: best.configuration,
        pending: None,
        end: best.chosen,
        source: best.from,
    };
    #[cfg(feature = "traps")]
    if trap!(_step.env, SuffixByLength) {
        let longest = contenders.iter().map(|(_, entries)| entries.len()).max();
        contenders.retain(|(_, entries)| Some(entries.len()) == longest);
    }
    loop {
        contenders.retain(|(_, entries)| !entries.is_empty());
        let next = contenders.iter().map(|(_, entries)| entries[0]).max_by_key(|entry| entry.ballot);
        let Some(next) = next else { return adoption };
        contenders.retain(|(_, entries)| entries[0].checksum == next.checksum);
        adoption.end.slot = adoption.end.slot.next();
        adoption.end.checksum = next.checksum;
        adoption.source = contenders.last().expect("the entry is from one of them").0.from;
        adoption.pending = match next.kind {
            EntryKind::Swap(configuration) => Some(configuration),
            EntryKind::Command | EntryKind::Noop => None,
        };
        for (_, entries) in &mut contenders {
            *entries = &entries[1..];
        }
    }
}

impl ReceivedPromise {
    /// The entries after `anchor`, which must not precede the log's start; `None` if the log lacks it.
    fn suffix(&self, anchor: Anchor) -> Option<&[Vote]> {
        if anchor == self.after {
            return Some(&self.entries);
        }
        let count = usize::try_from(anchor.slot.0.checked_sub(self.after.slot.0)?).ok()?;
        let last = self.entries.get(count.checked_sub(1)?)?;
        if last.checksum == anchor.checksum { Some(&self.entries[count..]) } else { None }
    }
}
