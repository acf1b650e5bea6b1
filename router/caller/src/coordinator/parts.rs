//! The per-partition requests of a transaction.

use super::attempt::Attempt;
use super::{Transact, TransactKind, TransactReason};
use crate::{Destination, Effect, Request, RequestWriter, Route, StoredItem, TransactionHost, stored};
use evenkeel_model::catalogue::TableRow;
use evenkeel_wire::hint::CallHint;
use evenkeel_wire::message::{
    ActionKind, ArchivedVersioned, Done, FindTransaction, Finish, GetTogether, Prepare, Prepared,
    PreparedState, TransactAction, TransactGetResponse,
};
use evenkeel_wire::{DecodeError, Frame, decode};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Prepares a partition's part, or commits it directly if it is the only one.
pub(super) struct PreparePart<'a, H: TransactionHost> {
    pub(super) attempt: &'a Attempt<'a, H>,
    /// The indexes of its actions.
    pub(super) indexes: &'a [usize],
}

/// The partition's response.
pub(super) struct Answer {
    pub(super) state: PreparedState,
    /// The greatest time in its log, in nanoseconds since the Unix epoch.
    pub(super) latest: u64,
    /// One for each action, or none.
    pub(super) reasons: Vec<TransactReason>,
}

impl TransactKind {
    /// Its kind, item and program in a message.
    pub(super) fn to_message(&self) -> (ActionKind, Option<&[u8]>, Option<&[u8]>) {
        match self {
            TransactKind::Check => (ActionKind::Check, None, None),
            TransactKind::Put(item) => (ActionKind::Put, Some(item.as_slice()), None),
            TransactKind::Delete => (ActionKind::Delete, None, None),
            TransactKind::Update { program, key_item } => {
                (ActionKind::Update, Some(key_item.as_slice()), Some(program.as_slice()))
            }
        }
    }
}

impl Transact {
    pub(super) fn to_message(&self) -> TransactAction<'_> {
        let (kind, item, program) = self.kind.to_message();
        TransactAction {
            kind,
            return_old_on_failure: self.return_old_on_failure,
            key: &self.key,
            item,
            program,
            condition: self.condition.as_deref(),
        }
    }
}

impl<H: TransactionHost> PreparePart<'_, H> {
    fn actions(&self) -> impl Iterator<Item = &Transact> {
        self.indexes.iter().map(|index| &self.attempt.actions[*index])
    }
}

impl<H: TransactionHost> Request for PreparePart<'_, H> {
    type Answer = Answer;

    // Prepares are deduplicated by attempt ID, and one-phase commits by token.
    fn effect(&self) -> Effect {
        Effect::RepeatableWrite
    }

    fn response_grace(&self) -> std::time::Duration {
        self.attempt.grace
    }

    fn destination(&self) -> Destination<'_> {
        self.attempt.actions[self.indexes[0]].destination()
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let Route { partition, generation, .. } = *route;
        // Only now is it certain that the connection is no newer than a spare row. The attempt has to send some request,
        // so an abandoned one sends a look-up, which has no effect.
        if self.attempt.abandon_if_shared() {
            let key = &self.attempt.actions[self.indexes[0]].key;
            return out.write(&FindTransaction { partition, generation, request: self.attempt.request, key });
        }
        let prepare = Prepare {
            partition,
            generation,
            transaction: self.attempt.number,
            time: self.attempt.time_of(self.indexes),
            is_alone: self.attempt.groups.len() == 1,
            request: self.attempt.request,
            has_first: self.indexes[0] == 0,
            actions: self.actions().map(Transact::to_message).collect(),
        };
        if prepare.has_first {
            out.write_with_hint(&CallHint::new(self.attempt.call, false).to_bytes(), &prepare);
        } else {
            out.write(&prepare);
        }
    }

    fn encode_retry(&self, route: &Route, out: RequestWriter<'_>) {
        self.attempt.was_resent.store(true, Ordering::Relaxed);
        self.encode(route, out);
    }

    fn read(&self, _: &Route, frame: &Frame) -> Result<Answer, DecodeError> {
        let prepared = decode::<Prepared>(frame)?;
        let reasons = prepared.reasons.iter().map(|reason| TransactReason {
            code: (&reason.code).into(),
            message: reason.message.as_str().to_owned(),
            old: stored(frame, reason.old.as_deref()),
            bytes: u32::from(reason.bytes).into(),
        });
        Ok(Answer {
            state: (&prepared.state).into(),
            latest: prepared.latest.into(),
            reasons: reasons.collect(),
        })
    }
}

/// Sends the decision to a partition.
pub(super) struct FinishPart<'a> {
    /// One of its actions.
    pub(super) action: &'a Transact,
    pub(super) number: u128,
    pub(super) commits: bool,
    pub(super) decided: u64,
}

impl Request for FinishPart<'_> {
    type Answer = ();

    fn effect(&self) -> Effect {
        Effect::RepeatableWrite
    }

    fn destination(&self) -> Destination<'_> {
        self.action.destination()
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let Route { partition, generation, .. } = *route;
        let FinishPart { action, number: transaction, commits, decided } = *self;
        let finish = Finish { partition, generation, transaction, commits, decided, key: &action.key };
        out.write(&finish);
    }

    fn read(&self, _: &Route, frame: &Frame) -> Result<(), DecodeError> {
        decode::<Done>(frame).map(drop)
    }
}

/// Reads items of one partition together.
pub(super) struct ReadPart<'a, K> {
    pub(super) keys: &'a [(Arc<TableRow>, K)],
    /// The indexes of its keys.
    pub(super) indexes: &'a [usize],
}

/// The items read from one partition.
pub(super) struct FoundPart {
    /// Whether the items form a consistent snapshot.
    pub(super) is_steady: bool,
    /// For each key the version and the item, if there is one.
    pub(super) items: Vec<(u64, Option<StoredItem>)>,
}

impl<K: AsRef<[u8]>> Request for ReadPart<'_, K> {
    type Answer = FoundPart;

    fn effect(&self) -> Effect {
        Effect::Read
    }

    fn destination(&self) -> Destination<'_> {
        let (table, key) = &self.keys[self.indexes[0]];
        Destination::owner(table, key.as_ref())
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let Route { partition, generation, .. } = *route;
        let keys = self.indexes.iter().map(|index| self.keys[*index].1.as_ref().to_vec()).collect();
        out.write(&GetTogether { partition, generation, keys });
    }

    fn read(&self, _: &Route, frame: &Frame) -> Result<FoundPart, DecodeError> {
        let found = decode::<TransactGetResponse>(frame)?;
        let read =
            |item: &ArchivedVersioned<'_>| (u64::from(item.version), stored(frame, item.item.as_deref()));
        let items = found.items.iter().map(read);
        Ok(FoundPart { is_steady: found.is_steady, items: items.collect() })
    }
}
