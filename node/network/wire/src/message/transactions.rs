//! Transactions: atomic multi-item writes and consistent multi-item reads.

use evenkeel_model::{Generation, PartitionId};
use rkyv::with::{InlineAsBox, Map};
use rkyv::{Archive, Deserialize, Serialize};

/// Asks a partition to validate a transaction's actions and hold their results until the decision. Returns
/// [`Prepared`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Prepare<'a> {
    pub partition: PartitionId,
    pub generation: Generation,
    /// This attempt's random id.
    pub transaction: u128,
    /// The coordinator's time in Unix nanoseconds; greater than every timestamp it has seen.
    pub time: u64,
    /// Whether all actions are in this message, so that they commit in one phase.
    pub is_alone: bool,
    /// The request's idempotency key, the same in all partitions.
    pub request: RequestName,
    /// Whether this includes the request's first action. The token is then stored here, after that action's item.
    pub has_first: bool,
    /// The actions, each on a different item.
    pub actions: Vec<TransactAction<'a>>,
}

/// Identifies a transaction request across retries.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestName {
    /// The client's idempotency token.
    pub token: u128,
    /// A hash of its actions.
    pub hash: u64,
}

#[derive(Archive, Serialize, Clone, Debug)]
pub struct TransactAction<'a> {
    pub kind: ActionKind,
    /// Whether a failed condition returns the current item. On a table with indexes, a valid write then also returns
    /// the old item, except from earlier releases.
    pub return_old_on_failure: bool,
    /// The encoded key.
    #[rkyv(with = InlineAsBox)]
    pub key: &'a [u8],
    /// A put's item or an update's key attributes, in an item format that the receiver reads.
    #[rkyv(with = Map<InlineAsBox>)]
    pub item: Option<&'a [u8]>,
    /// An update's program, encoded by `expression::Update::encode`.
    #[rkyv(with = Map<InlineAsBox>)]
    pub program: Option<&'a [u8]>,
    /// The condition that the present item must meet, encoded by `expression::Condition::encode`.
    #[rkyv(with = Map<InlineAsBox>)]
    pub condition: Option<&'a [u8]>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ActionKind {
    /// It only has a condition.
    Check = 0,
    Put = 1,
    Delete = 2,
    /// It updates or creates the item.
    Update = 3,
}

/// The response to [`Prepare`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Prepared<'a> {
    pub state: PreparedState,
    /// The greatest time in the partition's log, in nanoseconds since the Unix epoch.
    pub latest: u64,
    /// One result per action, in order; empty if they were not evaluated.
    pub reasons: Vec<Reason<'a>>,
}

/// The outcome of a prepare in one partition.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum PreparedState {
    /// Prepared, awaiting the decision.
    Ready = 0,
    /// Committed in one phase.
    Done = 1,
    /// A request with this token was already committed.
    Before = 2,
    /// The same, but with different actions.
    OtherRequest = 3,
    /// A request with this token is in progress.
    InProgress = 4,
    /// See the reasons; nothing is prepared.
    Refused = 5,
    /// The timestamp was rejected; retry with one slightly above the latest.
    OtherTime = 6,
    /// Some keys have moved, or the actions exceed one entry. They must be regrouped into smaller groups.
    Apart = 7,
}

/// Why an action was rejected.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Reason<'a> {
    pub code: ReasonCode,
    /// A message for the caller; empty if the code suffices.
    pub message: String,
    /// The size by which the action is charged.
    pub bytes: u32,
    /// The item that failed the condition, if requested and present. On success, the old item, used to charge index
    /// writes; earlier clients ignore it then.
    #[rkyv(with = Map<InlineAsBox>)]
    pub old: Option<&'a [u8]>,
}

/// An action's cancellation code.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ReasonCode {
    /// Nothing is wrong with it.
    None = 0,
    /// Its condition does not hold.
    ConditionFailed = 1,
    /// Another transaction is in progress on its item.
    Conflict = 2,
    /// It is invalid for the current item.
    Invalid = 3,
    /// The item collection would exceed its size limit.
    CollectionFull = 4,
    /// The key of an index would be empty.
    EmptyIndexKey = 5,
}

/// Looks up a transaction request, without any effect. The state in the [`Prepared`] response is `Refused` if the
/// partition knows nothing of it. Since release 0.5.0.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct FindTransaction<'a> {
    pub partition: PartitionId,
    pub generation: Generation,
    pub request: RequestName,
    /// The encoded key of an action. Only that of the first one finds a commit.
    #[rkyv(with = InlineAsBox)]
    pub key: &'a [u8],
}

/// Commits or aborts a partition's prepared actions. Returns [`Done`](super::Done), even for an unknown transaction.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub struct Finish<'a> {
    pub partition: PartitionId,
    pub generation: Generation,
    /// The attempt's id.
    pub transaction: u128,
    /// Whether to commit rather than abort.
    pub commits: bool,
    /// The decision time, greater than every participant's [`Prepared::latest`]. A restore to this time or later
    /// includes the entire transaction; an earlier one includes none of it.
    pub decided: u64,
    /// The encoded key of one of the prepared items.
    #[rkyv(with = InlineAsBox)]
    pub key: &'a [u8],
}

/// Reads several items of a partition for a transaction. Rejected if another transaction is in progress on one of them.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct GetTogether {
    pub partition: PartitionId,
    pub generation: Generation,
    /// The encoded keys.
    pub keys: Vec<Vec<u8>>,
}

/// The response to [`GetTogether`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct TransactGetResponse<'a> {
    /// Whether nothing was applied between the first read and the last, so that the items form a snapshot.
    pub is_steady: bool,
    /// The items in the order of the keys.
    pub items: Vec<Versioned<'a>>,
}

/// An item or its absence, with a version.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Versioned<'a> {
    /// The slot of its last write. For an absent item, a slot that changes whenever its key is deleted.
    pub version: u64,
    /// The stored item, if there is one.
    #[rkyv(with = Map<InlineAsBox>)]
    pub item: Option<&'a [u8]>,
}

impl<'a> From<&'a ArchivedFinish<'_>> for Finish<'a> {
    fn from(archived: &'a ArchivedFinish<'_>) -> Finish<'a> {
        Finish {
            partition: (&archived.partition).into(),
            generation: (&archived.generation).into(),
            transaction: archived.transaction.into(),
            commits: archived.commits,
            decided: archived.decided.into(),
            key: &archived.key,
        }
    }
}

evenkeel_model::from_archived!(
    ArchivedRequestName as RequestName,
    ArchivedActionKind as ActionKind,
    ArchivedPreparedState as PreparedState,
    ArchivedReasonCode as ReasonCode
);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{decode, encode, frame};

    const PARTITION: PartitionId = PartitionId(7);
    const GENERATION: Generation = Generation(2);

    #[test]
    fn a_decision_round_trips() {
        for commits in [true, false] {
            let transaction = 5 << 100;
            let key = &b"key"[..];
            let order = Finish {
                partition: PARTITION,
                generation: GENERATION,
                transaction,
                commits,
                decided: 7,
                key,
            };
            let frame = frame::open(encode(&order, 1, 0)).unwrap();
            assert_eq!(Finish::from(decode::<Finish>(&frame).unwrap()), order);
        }
    }

    #[test]
    fn actions_and_reasons_are_read_in_place_as_they_were_written() {
        let action = |kind| TransactAction {
            kind,
            return_old_on_failure: true,
            key: b"key",
            item: Some(b"item"),
            program: None,
            condition: Some(b"condition"),
        };
        let kinds = [ActionKind::Check, ActionKind::Put, ActionKind::Delete, ActionKind::Update];
        let request = RequestName { token: 3 << 100, hash: 4 };
        let prepare = Prepare {
            partition: PARTITION,
            generation: GENERATION,
            transaction: 1,
            time: 2,
            is_alone: true,
            request,
            has_first: false,
            actions: kinds.map(action).to_vec(),
        };
        let frame = frame::open(encode(&prepare, 1, 0)).unwrap();
        let read = decode::<Prepare>(&frame).unwrap();
        assert_eq!(RequestName::from(&read.request), request);
        assert!(read.actions.iter().map(|action| ActionKind::from(&action.kind)).eq(kinds));
        let first = &read.actions[0];
        assert_eq!((&*first.key, first.item.as_deref()), (&b"key"[..], Some(&b"item"[..])));
        assert!(first.program.is_none() && first.condition.is_some());

        let reason = Reason { code: ReasonCode::Conflict, message: String::new(), bytes: 9, old: None };
        let answer = Prepared { state: PreparedState::Refused, latest: 5, reasons: vec![reason] };
        let frame = frame::open(encode(&answer, 1, 0)).unwrap();
        let read = decode::<Prepared>(&frame).unwrap();
        assert_eq!(PreparedState::from(&read.state), PreparedState::Refused);
        assert_eq!(ReasonCode::from(&read.reasons[0].code), ReasonCode::Conflict);
    }
}
