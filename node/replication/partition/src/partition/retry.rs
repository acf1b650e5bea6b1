//! Gives all attempts of a write one outcome, in whatever order they arrive.
//!
//! A first attempt that is rejected needs no record: the client either gets that response and sends nothing more, or
//! never sees it. A retry can overtake the first attempt, so its rejection is logged before it is reported.

use super::Partition;
use super::encoding::{Change, apply_change};
use super::write::{Outcome, Proposal, Sizes, WriteOptions, Written};
use crate::error::WriteError;
use crate::format::entry_metadata::EntryMetadata;
use crate::mutants;
use crate::replication::pending_slot;
use crate::sessions::{Marker, RecordedOutcome, RequestToken, TokenMetadata, TokenStatus};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;
use evenkeel_model::item::packed::unpacked_shared;
use evenkeel_model::item::{HEADER_BYTES, ReturnContent, outline};
use evenkeel_storage::Entry;
use std::rc::Rc;

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// The outcome of another attempt of this write, if there was one. The key's latch must be held.
    pub(super) async fn replay(
        &self,
        key: &Rc<[u8]>,
        change: Change<'_>,
        options: &WriteOptions<'_>,
    ) -> Result<Option<Outcome>, WriteError> {
        let token = options.token.filter(|_| !self.mutant_enabled(mutants::DUPLICATE_APPLIED_TWICE));
        let Some(token) = token else { return Ok(None) };
        if let Some(slot) = pending_slot(&self.group, token) {
            self.lifecycle.chosen(Proposal { slot, term: self.lifecycle.term() }).await?;
        }
        let sizes = Sizes::default();
        let outcome = match self.known(token, options.is_repeated) {
            TokenStatus::Fresh => return Ok(None),
            TokenStatus::Stale => return Err(WriteError::Stale),
            TokenStatus::Forgotten => return Err(WriteError::Forgotten),
            TokenStatus::Rejected(Some(old)) if old.len() == HEADER_BYTES => {
                // The error of an invalid update is not stored, but it recurs unless the item has changed.
                let newest = Box::pin(self.newest(key)).await.map_err(WriteError::from_read)?;
                return Err(apply_change(change, newest.image.as_ref())
                    .err()
                    .unwrap_or(WriteError::Forgotten));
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

    pub(super) fn known(&self, token: RequestToken, is_repeated: bool) -> TokenStatus {
        match self.group.borrow().meta.sessions.known(token, is_repeated) {
            TokenStatus::Forgotten if self.mutant_enabled(mutants::FORGOTTEN_APPLIED_AGAIN) => {
                TokenStatus::Fresh
            }
            known => known,
        }
    }

    /// Marks a retry whose write is about to be proposed. The marker comes first, so that no log has only the write.
    #[inline]
    pub(super) fn mark_retry(&self, options: &WriteOptions<'_>, term: u64) -> Result<(), WriteError> {
        let Some(token) = options.token.filter(|_| options.is_repeated) else { return Ok(()) };
        let is_marked = pending_slot(&self.group, token.marker(Marker::Retried)).is_some()
            || self.group.borrow().meta.sessions.was_retried(token);
        if is_marked { Ok(()) } else { self.propose_marker(Marker::Retried, options, None, term).map(drop) }
    }

    /// Marks a retry whose condition failed on `old`. Returns the slot that the response must wait for.
    pub(super) fn mark_failed_condition(
        &self,
        options: &WriteOptions<'_>,
        old: Option<&[u8]>,
        term: u64,
    ) -> Result<Option<Slot>, WriteError> {
        self.propose_marker(Marker::Rejected, options, old.filter(|_| options.return_old_on_failure), term)
    }

    /// Logs that a retry failed, if clients do not retry the error and it depends on the stored item. Returns the error to
    /// report.
    pub(super) async fn log_rejection(
        &self,
        error: WriteError,
        options: &WriteOptions<'_>,
        term: u64,
    ) -> WriteError {
        if !matches!(error, WriteError::Update(_) | WriteError::Item(_) | WriteError::IndexKey(_)) {
            return error;
        }
        // A bare header in place of the old item distinguishes this from a failed condition.
        match self.propose_marker(Marker::Rejected, options, Some(&outline(0)), term) {
            Ok(Some(slot)) => self.lifecycle.chosen(Proposal { slot, term }).await.err().unwrap_or(error),
            Ok(None) => error,
            Err(unlogged) => unlogged,
        }
    }

    /// Proposes a marker if this attempt is a retry, and returns its slot.
    fn propose_marker(
        &self,
        marker: Marker,
        options: &WriteOptions<'_>,
        old: Option<&[u8]>,
        term: u64,
    ) -> Result<Option<Slot>, WriteError> {
        let is_needed = options.is_repeated && !self.mutant_enabled(mutants::RETRY_NOT_MARKED);
        let Some(token) = options.token.filter(|_| is_needed) else { return Ok(None) };
        self.check_open()?;
        self.check_term(term)?;
        let token = token.marker(marker);
        let old = old.map(|old| self.pack_returned(old));
        let old = old.as_deref();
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
        Ok(Some(slot))
    }
}
