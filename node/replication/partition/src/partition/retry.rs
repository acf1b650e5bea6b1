//! Gives all attempts of a write one outcome, in whatever order they arrive.
//!
//! An application repeats a write after an error that its SDK does not retry, so no attempt of that write may ever be
//! applied. A first attempt that is rejected needs no record: the client either gets that response and sends nothing
//! more, or never sees it. A retry can overtake an earlier attempt, so its rejection is logged before it is reported.
//!
//! Forked processes can draw equal tokens for different calls. A first attempt has no earlier one, so it takes an outcome
//! for its own only if a retry has logged a marker.
//!
//! Clones of a machine snapshot can give one token to different writes. A native client's token is therefore logged
//! bound to a hash of its write. A look-up searches both forms, because the leader of an earlier attempt may have logged
//! the other one.

use super::Partition;
use super::encoding::{Change, apply_change};
use super::preconditions::Precondition;
use super::write::{Outcome, Proposal, Sizes, WriteOptions, Written};
use crate::error::WriteError;
use crate::format::entry_metadata::EntryMetadata;
use crate::mutants;
use crate::replication::{has_pending_marker, pending_slot};
use crate::sessions::{
    AttemptKind, BOUND_TOKENS_FROM, Marker, RecordedOutcome, RequestToken, TokenMetadata, TokenStatus,
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;
use evenkeel_model::item::packed::unpacked_shared;
use evenkeel_model::item::{HEADER_BYTES, ReturnContent, outline, stored_item_bytes};
use evenkeel_paxos::MemberId;
use evenkeel_storage::{Entry, Refused};
use std::rc::Rc;

/// An error that SDKs do not retry. Its marker holds a bare item header with this number as the size, where the marker
/// of a failed condition holds the old item.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FinalError {
    Invalid = 0,
    Conflict = 1,
    CollectionFull = 2,
    /// Release 0.4.0 takes it for a forgotten outcome.
    OverQuota = 3,
}

impl FinalError {
    /// The match is exhaustive, so that each new error is classified.
    fn of(error: &WriteError) -> Option<FinalError> {
        match error {
            WriteError::Conflict => Some(FinalError::Conflict),
            WriteError::CollectionFull => Some(FinalError::CollectionFull),
            WriteError::OverQuota => Some(FinalError::OverQuota),
            WriteError::KeyBytes(_)
            | WriteError::Item(_)
            | WriteError::Update(_)
            | WriteError::IndexKey(_)
            | WriteError::NotForClients
            | WriteError::Refused(Refused::TooLarge { .. }) => Some(FinalError::Invalid),
            // The client has had its response.
            WriteError::Stale => None,
            // These are retried, and describe only one attempt.
            WriteError::NotOwned(_)
            | WriteError::NotLeader(_)
            | WriteError::Unknown
            | WriteError::Forgotten
            | WriteError::Refused(_)
            | WriteError::NotReady(_)
            | WriteError::LacksReplica { .. }
            | WriteError::Shortage(_)
            | WriteError::Behind(_)
            | WriteError::QuorumFull
            | WriteError::IndexFull(_)
            | WriteError::StreamFull { .. }
            | WriteError::NotServing
            | WriteError::Fenced
            | WriteError::Log(_)
            | WriteError::Panicked(_)
            | WriteError::HeldBack(_)
            | WriteError::Read(_) => None,
        }
    }
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// The token that this leader logs for a write.
    #[inline]
    pub(super) fn token_to_log(&self, options: &WriteOptions<'_>) -> Option<RequestToken> {
        let token = options.token?;
        match options.write_hash {
            Some(write_hash) if self.binds_tokens() => Some(token.bound(write_hash)),
            _ => Some(token),
        }
    }

    /// Whether the next leader would find a bound token. A new node has the latest WAL version even in a cluster that
    /// has not adopted it, so the other members count too.
    #[inline]
    fn binds_tokens(&self) -> bool {
        let group = self.group.borrow();
        let is_old = |member: &MemberId| {
            let version =
                group.addresses.address(*member).and_then(|at| self.hub.config.outbox.wal_version(at));
            version.is_some_and(|version| version < BOUND_TOKENS_FROM)
        };
        self.engine.log_version() >= BOUND_TOKENS_FROM
            && !group.replica.configuration().ids().iter().any(is_old)
            && !self.mutant_enabled(mutants::TOKEN_NOT_BOUND)
    }

    /// The token under which another attempt of a write is proposed, recorded or possibly forgotten.
    #[inline]
    pub(super) fn token_of_other_attempt(&self, options: &WriteOptions<'_>) -> Option<RequestToken> {
        let is_used = |token: &RequestToken| !self.is_fresh(*token, options.attempt);
        if self.mutant_enabled(mutants::ONE_TOKEN_FORM_SEARCHED) {
            return self.token_to_log(options).filter(is_used);
        }
        let token = options.token?;
        let bound = options.write_hash.map(|write_hash| token.bound(write_hash)).filter(is_used);
        match (bound, Some(token).filter(is_used)) {
            // After an eviction every unknown token may be forgotten, which must not hide the other form's outcome.
            (Some(bound), Some(plain)) => {
                let is_forgotten = pending_slot(&self.group, bound).is_none()
                    && self.known(bound, options.attempt) == TokenStatus::Forgotten;
                Some(if is_forgotten { plain } else { bound })
            }
            (bound, plain) => bound.or(plain),
        }
    }

    /// Whether no attempt with this token is proposed, recorded or possibly forgotten.
    #[inline]
    fn is_fresh(&self, token: RequestToken, attempt: AttemptKind) -> bool {
        let attempt = self.effective_attempt(token, attempt);
        (attempt == AttemptKind::SharedFirst || pending_slot(&self.group, token).is_none())
            && self.known(token, attempt) == TokenStatus::Fresh
    }

    /// A first attempt that a retry has overtaken must take the outcome under its token for its own.
    #[inline]
    fn effective_attempt(&self, token: RequestToken, attempt: AttemptKind) -> AttemptKind {
        if attempt != AttemptKind::SharedFirst {
            return attempt;
        }
        let is_marked =
            has_pending_marker(&self.group, token) || self.group.borrow().meta.sessions.has_marker(token);
        if is_marked && !self.mutant_enabled(mutants::MARKER_IGNORED)
            || self.mutant_enabled(mutants::FIRST_ATTEMPT_DEDUPLICATED)
        {
            return AttemptKind::First;
        }
        attempt
    }

    /// The outcome of another attempt of this write, if there was one. `None` remains true only while the key's latch is
    /// held.
    pub(super) async fn replay(
        &self,
        key: &Rc<[u8]>,
        change: Change<'_>,
        options: &WriteOptions<'_>,
    ) -> Result<Option<Outcome>, WriteError> {
        let Some(token) = self.token_of_other_attempt(options) else { return Ok(None) };
        if self.mutant_enabled(mutants::DUPLICATE_APPLIED_TWICE) {
            return Ok(None);
        }
        let attempt = self.effective_attempt(token, options.attempt);
        // An attempt that is proposed but not chosen may still go either way, so neither writing again nor reporting
        // success would be safe.
        if let Some(slot) = pending_slot(&self.group, token) {
            self.until_chosen(Proposal { slot, tenure: self.lifecycle.tenure() }).await?;
        }
        let sizes = Sizes::default();
        let outcome = match self.known(token, attempt) {
            TokenStatus::Fresh => return Ok(None),
            TokenStatus::Stale => return Err(WriteError::Stale),
            // It may have been applied. An unknown outcome is better than a second increment.
            TokenStatus::Forgotten => return Err(WriteError::Forgotten),
            TokenStatus::Rejected(Some(old)) if old.len() == HEADER_BYTES => {
                return Err(Box::pin(self.logged_error(key, change, &old)).await);
            }
            TokenStatus::Rejected(old) => Outcome::ConditionFailed { old: old.map(unpacked_shared), sizes },
            TokenStatus::Done(RecordedOutcome { slot, old, new }) => Outcome::Written(Written {
                slot,
                old: old.map(unpacked_shared),
                new: new.map(unpacked_shared),
                sizes,
            }),
        };
        // Only the leader knows that there is no newer state.
        self.readable().await.map_err(WriteError::from_read)?;
        Ok(Some(outcome))
    }

    /// The error that a marker with this header stands for.
    async fn logged_error(&self, key: &Rc<[u8]>, change: Change<'_>, header: &[u8]) -> WriteError {
        match stored_item_bytes(header) {
            number if number == FinalError::Conflict as u64 => WriteError::Conflict,
            number if number == FinalError::CollectionFull as u64 => WriteError::CollectionFull,
            number if number == FinalError::OverQuota as u64 => WriteError::OverQuota,
            // The error of an invalid update is not stored, but it recurs unless the item has changed.
            _ => match self.newest(key).await {
                Ok(newest) => apply_change(change, newest.image.as_ref(), self.item_format())
                    .err()
                    .unwrap_or(WriteError::Forgotten),
                Err(error) => WriteError::from_read(error),
            },
        }
    }

    pub(crate) fn known(&self, token: RequestToken, attempt: AttemptKind) -> TokenStatus {
        match self.group.borrow().meta.sessions.known(token, attempt) {
            TokenStatus::Forgotten if self.mutant_enabled(mutants::FORGOTTEN_APPLIED_AGAIN) => {
                TokenStatus::Fresh
            }
            known => known,
        }
    }

    /// Marks a retry whose write is about to be proposed. The marker comes first, so that no log has only the write.
    #[inline]
    pub(super) fn mark_retry(&self, options: &WriteOptions<'_>, tenure: u64) -> Result<(), WriteError> {
        // The other attempts of an unnumbered write search its outcome, so they need no marker.
        if options.attempt != AttemptKind::Retry {
            return Ok(());
        }
        let Some(token) = self.token_to_log(options) else { return Ok(()) };
        let is_marked = pending_slot(&self.group, token.marker(Marker::Retried)).is_some()
            || self.group.borrow().meta.sessions.was_retried(token);
        if is_marked || self.mutant_enabled(mutants::RETRY_NOT_MARKED) {
            return Ok(());
        }
        self.propose_marker(token.marker(Marker::Retried), None, tenure).map(drop)
    }

    /// Makes the result of a retry final, if it is a rejection that SDKs do not retry. Returns the result to report.
    pub(super) async fn conclude_retry(
        &self,
        key: &Rc<[u8]>,
        change: Change<'_>,
        options: &WriteOptions<'_>,
        result: Result<Outcome, WriteError>,
    ) -> Result<Outcome, WriteError> {
        let old = match &result {
            Ok(Outcome::Written(_)) => return result,
            Ok(Outcome::ConditionFailed { old, .. }) => old.clone(),
            Err(WriteError::Conflict) if self.mutant_enabled(mutants::CONFLICT_NOT_FINAL) => return result,
            Err(error) => match FinalError::of(error) {
                Some(error) => Some(Rc::from(outline(error as u32))),
                None => return result,
            },
        };
        let Some(token) = self.token_to_log(options) else { return result };
        if self.mutant_enabled(mutants::RETRY_NOT_MARKED) {
            return result;
        }
        let latch = self.latches.hold(key).await;
        let tenure = self.lifecycle.tenure();
        // Another attempt may have been applied or marked since this one was rejected.
        if let Some(outcome) = self.replay(key, change, options).await? {
            return Ok(outcome);
        }
        // The first attempt may still be in the network, and its condition may hold when it arrives. The marker rejects
        // it then, under any leader.
        let slot = self.propose_marker(token.marker(Marker::Rejected), old.as_deref(), tenure)?;
        drop(latch);
        self.until_chosen(Proposal { slot, tenure }).await?;
        result
    }

    /// The outcome of an earlier attempt that was applied or finally rejected. It has no effect, so after `None` an attempt
    /// that is still on its way can be applied.
    ///
    /// # Errors
    /// Those of an earlier attempt, and see [`WriteError`].
    pub async fn find_write(
        &self,
        key: &[u8],
        change: Change<'_>,
        options: &WriteOptions<'_>,
    ) -> Result<Option<Outcome>, WriteError> {
        self.await_preconditions(Precondition::BEFORE_TOKEN, key, options).await?;
        let key = Rc::from(key);
        // An attempt that is being evaluated holds the latch until it is proposed.
        drop(self.latches.hold(&key).await);
        let tenure = self.lifecycle.tenure();
        let outcome = self.replay(&key, change, options).await?;
        if outcome.is_none() {
            // A leader that has been replaced would miss what its successor has applied.
            self.settled(None, tenure).await?;
        }
        Ok(outcome)
    }

    /// Returns the outcome of the write with this token if it was applied. Otherwise it ensures that no attempt ever is.
    /// Later attempts get a conflict, which every release stores and applications take as temporary.
    ///
    /// # Errors
    /// See [`WriteError`]. The write may then have been applied, or may be applied later.
    pub async fn cancel_write(
        &self,
        key: &[u8],
        token: RequestToken,
        attempt: AttemptKind,
    ) -> Result<Option<Written>, WriteError> {
        let attempt = if attempt.may_be_retry() { attempt } else { AttemptKind::Retry };
        let options = WriteOptions { token: Some(token), attempt, ..WriteOptions::default() };
        self.await_preconditions(Precondition::BEFORE_TOKEN, key, &options).await?;
        match self.conclude_retry(&Rc::from(key), Change::Delete, &options, Err(WriteError::Conflict)).await {
            Ok(Outcome::Written(written)) => Ok(Some(written)),
            Ok(Outcome::ConditionFailed { .. })
            | Err(WriteError::Conflict | WriteError::CollectionFull | WriteError::OverQuota) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Proposes an entry without operations under a marker's token, and returns its slot.
    pub(crate) fn propose_marker(
        &self,
        token: RequestToken,
        old: Option<&[u8]>,
        tenure: u64,
    ) -> Result<Slot, WriteError> {
        self.check_open()?;
        self.check_tenure(tenure)?;
        let entry = EntryMetadata::Token(TokenMetadata { token, new: ReturnContent::Nothing, old }).entry();
        let proposed = self.propose_next(&mut self.group.borrow_mut(), |slot, timestamp| Entry {
            slot,
            timestamp,
            ..entry
        });
        let slot = proposed.map_err(|refused| self.write_error(refused))?;
        if self.applied() < slot {
            self.group.borrow_mut().pending_tokens.insert((token.session, token.sequence), slot);
        }
        Ok(slot)
    }
}
