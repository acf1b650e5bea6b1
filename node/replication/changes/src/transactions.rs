//! Handlers for requests from transaction coordinators.
//!
//! A request goes to the partition it names or, after a split, to the child that owns its keys. Callers that resolve
//! the partition themselves use the functions ending in `_in`.

use evenkeel_expression::{ConditionView, UpdateView};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{ItemError, Timestamp};
use evenkeel_partition::{
    Action, ActionResult, Change, FaultKind, Partition, Preparation, PrepareOutcome, ReadError, Shard,
    TransactionalRead, WriteError,
};
use evenkeel_wire::hint::CallHint;
use evenkeel_wire::message::{
    ActionKind, ArchivedGetTogether, ArchivedPrepare, ArchivedTransactAction, Finish, Prepared,
    PreparedState, Reason, ReasonCode, RequestName, TransactGetResponse, Versioned,
};

/// The outcome of a transaction's actions in one partition.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub prepared: PrepareOutcome,
    /// The highest timestamp in the partition's log.
    pub latest: Timestamp,
}

impl Outcome {
    pub fn answer(&self) -> Prepared<'_> {
        let state = match self.prepared {
            PrepareOutcome::Ready(_) => PreparedState::Ready,
            PrepareOutcome::Done(_) => PreparedState::Done,
            PrepareOutcome::AlreadyCommitted => PreparedState::Before,
            PrepareOutcome::OtherRequest => PreparedState::OtherRequest,
            PrepareOutcome::InProgress => PreparedState::InProgress,
            PrepareOutcome::Refused(_) => PreparedState::Refused,
            PrepareOutcome::OtherTime(_) => PreparedState::OtherTime,
            PrepareOutcome::NeedsTwoPhases => PreparedState::Apart,
        };
        let latest = match self.prepared {
            PrepareOutcome::OtherTime(above) => above.max(self.latest),
            _ => self.latest,
        };
        Prepared { state, latest: latest.0, reasons: self.results().iter().map(reason).collect() }
    }

    /// The billable size of each action, in order. Empty for a replay.
    pub fn sizes(&self) -> Vec<u64> {
        self.results().iter().map(|finding| finding.bytes).collect()
    }

    fn results(&self) -> &[ActionResult] {
        match &self.prepared {
            PrepareOutcome::Ready(results)
            | PrepareOutcome::Done(results)
            | PrepareOutcome::Refused(results) => results,
            _ => &[],
        }
    }
}

fn reason(finding: &ActionResult) -> Reason<'_> {
    let (code, message) = match &finding.kind {
        FaultKind::None => (ReasonCode::None, ""),
        FaultKind::ConditionFailed => (ReasonCode::ConditionFailed, ""),
        FaultKind::Conflict => (ReasonCode::Conflict, ""),
        FaultKind::Invalid(text) => (ReasonCode::Invalid, text.as_str()),
        FaultKind::CollectionFull => (ReasonCode::CollectionFull, ""),
        FaultKind::EmptyIndexKey(text) => (ReasonCode::EmptyIndexKey, text.as_str()),
    };
    let bytes = u32::try_from(finding.bytes).unwrap_or(u32::MAX);
    Reason { code, message: message.to_owned(), bytes, old: finding.old.as_deref() }
}

pub fn found(together: &TransactionalRead) -> TransactGetResponse<'_> {
    let items =
        together.items.iter().map(|(version, item)| Versioned { version: *version, item: item.as_deref() });
    TransactGetResponse { is_steady: together.is_steady, items: items.collect() }
}

/// Prepares actions in a partition, or in the child that owns all their keys.
pub async fn prepare<D: Disk, R: Runtime>(
    shard: &Shard<D, R>,
    message: &ArchivedPrepare<'_>,
) -> Result<Outcome, WriteError> {
    let id = (&message.partition).into();
    let generation = (&message.generation).into();
    let owner = shard.owner(id, generation, first_key(message)?);
    let owner = owner.ok_or(WriteError::NotOwned(id))?;
    prepare_in(&owner, message, (&message.request).into(), None).await
}

/// Prepares actions in this partition, under this request name. If the hint says so, cancels their call instead.
pub async fn prepare_in<D: Disk, R: Runtime>(
    partition: &Partition<D, R>,
    message: &ArchivedPrepare<'_>,
    RequestName { token, hash }: RequestName,
    hint: Option<CallHint>,
) -> Result<Outcome, WriteError> {
    let prepared = match hint {
        Some(CallHint { id, cancels: true, .. }) => {
            partition.transactions().cancel_call(first_key(message)?, (token, hash), id).await?
        }
        _ => {
            let preparation = Preparation {
                transaction: message.transaction.into(),
                time: Timestamp(message.time.into()),
                is_alone: message.is_alone,
                request: (token, hash),
                has_first: message.has_first,
                call: hint.map(|hint| hint.id),
                actions: message.actions.iter().map(action).collect::<Result<_, _>>()?,
            };
            partition.transactions().prepare(&preparation).await?
        }
    };
    Ok(Outcome { prepared, latest: partition.report().timestamp })
}

/// The key used to route the actions to their partition.
///
/// # Errors
/// There are no actions.
pub fn first_key<'a>(message: &'a ArchivedPrepare<'_>) -> Result<&'a [u8], WriteError> {
    let first =
        message.actions.first().ok_or_else(|| malformed("a transaction must have at least one action"))?;
    Ok(&first.key)
}

fn malformed(reason: impl ToString) -> WriteError {
    ItemError::Malformed(reason.to_string()).into()
}

fn action<'a>(message: &'a ArchivedTransactAction<'_>) -> Result<Action<'a>, WriteError> {
    let lacks = |what: &str| malformed(format!("an action of a transaction lacks {what}"));
    let item = message.item.as_deref();
    let change = match ActionKind::from(&message.kind) {
        ActionKind::Check => None,
        ActionKind::Put => Some(Change::Put(item.ok_or_else(|| lacks("its item"))?)),
        ActionKind::Delete => Some(Change::Delete),
        ActionKind::Update => {
            let program = message.program.as_deref().ok_or_else(|| lacks("its expression"))?;
            let program = UpdateView::check(program).map_err(malformed)?;
            Some(Change::Update { program, key_item: item.ok_or_else(|| lacks("its key attributes"))? })
        }
    };
    let condition = message.condition.as_deref().map(ConditionView::check);
    Ok(Action {
        key: &message.key,
        change,
        condition: condition.transpose().map_err(malformed)?,
        return_old_on_failure: message.return_old_on_failure,
    })
}

/// Applies a decision in a partition, or in the child that owns the key.
pub async fn finish<D: Disk, R: Runtime>(
    shard: &Shard<D, R>,
    message: &Finish<'_>,
) -> Result<(), WriteError> {
    let owner = shard.owner(message.partition, message.generation, message.key);
    let owner = owner.ok_or(WriteError::NotOwned(message.partition))?;
    finish_in(&owner, message).await
}

/// Applies a decision in this partition.
pub async fn finish_in<D: Disk, R: Runtime>(
    partition: &Partition<D, R>,
    message: &Finish<'_>,
) -> Result<(), WriteError> {
    partition.transactions().finish(message.transaction, message.commits, Timestamp(message.decided)).await
}

/// Reads several items from a partition, or from the child that owns all their keys.
pub async fn get_together<D: Disk, R: Runtime>(
    shard: &Shard<D, R>,
    message: &ArchivedGetTogether,
) -> Result<TransactionalRead, ReadError> {
    let id = (&message.partition).into();
    let generation = (&message.generation).into();
    let first = message.keys.first().map(|key| &key[..]).unwrap_or_default();
    let owner = shard.owner(id, generation, first);
    let owner = owner.ok_or(ReadError::NotOwned(id))?;
    transact_get_in(&owner, message).await
}

/// Reads several items of this partition.
pub async fn transact_get_in<D: Disk, R: Runtime>(
    partition: &Partition<D, R>,
    message: &ArchivedGetTogether,
) -> Result<TransactionalRead, ReadError> {
    let keys: Vec<&[u8]> = message.keys.iter().map(|key| &key[..]).collect();
    partition.transactions().get_together(&keys).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::rc::Rc;

    #[test]
    fn a_rejection_has_a_reason_per_action() {
        let finding = |kind, bytes| ActionResult { kind, old: None, bytes };
        let results =
            vec![finding(FaultKind::None, 7), finding(FaultKind::Invalid("no number".to_owned()), u64::MAX)];
        let refused = Outcome { prepared: PrepareOutcome::Refused(results), latest: Timestamp(5) };
        let answer = refused.answer();
        assert_eq!((answer.state, answer.latest), (PreparedState::Refused, 5));
        let reasons: Vec<_> =
            answer.reasons.iter().map(|one| (one.code, one.message.as_str(), one.bytes)).collect();
        assert_eq!(reasons, [(ReasonCode::None, "", 7), (ReasonCode::Invalid, "no number", u32::MAX)]);
        let late = Outcome { prepared: PrepareOutcome::OtherTime(Timestamp(9)), latest: Timestamp(5) };
        assert_eq!(late.answer().latest, 9, "the next try must be above that");
    }

    #[test]
    fn a_success_returns_billable_sizes_and_items() {
        let finding = |bytes, old| ActionResult { kind: FaultKind::None, old, bytes };
        let results = vec![finding(7, Some(Rc::from(&b"item"[..]))), finding(0, None)];
        let done = Outcome { prepared: PrepareOutcome::Done(results), latest: Timestamp(5) };
        let answer = done.answer();
        assert_eq!(answer.state, PreparedState::Done);
        let reasons: Vec<_> = answer.reasons.iter().map(|one| (one.code, one.bytes, one.old)).collect();
        assert_eq!(reasons, [(ReasonCode::None, 7, Some(&b"item"[..])), (ReasonCode::None, 0, None)]);
        let before = Outcome { prepared: PrepareOutcome::AlreadyCommitted, ..done };
        assert!(before.sizes().is_empty() && before.answer().reasons.is_empty());
    }
}
