//! Transactions in the in-memory cluster: prepare, finish and one-phase commit, as on real nodes. Timestamps are
//! ignored, and abandoned transactions are not recovered.

use super::data::Partition;
use super::items::{Answer, changed, invalid};
use super::nodes::IncomingRequest;
use evenkeel_caller::Change;
use evenkeel_expression::ConditionView;
use evenkeel_model::compact::Item;
use evenkeel_wire::message::{
    ActionKind, ArchivedTransactAction, Done, Finish, GetTogether, Prepare, Prepared, PreparedState, Reason,
    ReasonCode, RequestName, TransactGetResponse, Versioned,
};
use evenkeel_wire::{Cause, Refusal, decode};

/// What a transaction has prepared in a partition.
pub(super) struct Part {
    /// Its keys, and the new items of those that it writes.
    actions: Vec<(Vec<u8>, Option<NewItem>)>,
    request: RequestName,
    has_first: bool,
}

/// An item, or `None` for a delete.
type NewItem = Option<Vec<u8>>;

/// Why an action is rejected.
type Fault = (ReasonCode, String);

impl IncomingRequest {
    pub(super) fn prepare(&self) -> Answer {
        let asked = decode::<Prepare>(self.frame()).map_err(invalid)?;
        let named = ((&asked.partition).into(), (&asked.generation).into());
        let number = u128::from(asked.transaction);
        let request = RequestName::from(&asked.request);
        self.on_partition(named, true, |partition| {
            let reply = |state| Ok(self.reply(&Prepared { state, latest: 0, reasons: Vec::new() }));
            let first = asked.actions.first().map(|action| &*action.key).unwrap_or_default();
            if let Some(state) = partition.known(number, first, request, asked.has_first) {
                return reply(state);
            }
            if !asked.actions.iter().all(|action| partition.owns(&action.key)) {
                return reply(PreparedState::Apart);
            }
            let checked: Vec<Result<Option<NewItem>, Fault>> =
                asked.actions.iter().map(|action| partition.evaluate(action)).collect();
            if checked.iter().any(Result::is_err) {
                let actions = asked.actions.iter().zip(&checked);
                let reasons = actions.map(|(action, checked)| partition.reason(action, checked)).collect();
                return Ok(self.reply(&Prepared { state: PreparedState::Refused, latest: 0, reasons }));
            }
            let keys = asked.actions.iter().map(|action| action.key.to_vec());
            let actions = keys.zip(checked.into_iter().flatten()).collect();
            let part = Part { actions, request, has_first: asked.has_first };
            if asked.is_alone {
                partition.write_part(part);
                return reply(PreparedState::Done);
            }
            partition.prepare_part(number, part);
            reply(PreparedState::Ready)
        })
    }

    pub(super) fn finish(&self) -> Answer {
        let order = Finish::from(decode::<Finish>(self.frame()).map_err(invalid)?);
        self.on_partition((order.partition, order.generation), true, |partition| {
            if let Some(part) = partition.prepared.remove(&order.transaction).filter(|_| order.commits) {
                partition.write_part(part);
            }
            Ok(self.reply(&Done {}))
        })
    }

    pub(super) fn get_together(&self) -> Answer {
        let asked = decode::<GetTogether>(self.frame()).map_err(invalid)?;
        let named = ((&asked.partition).into(), (&asked.generation).into());
        self.on_partition(named, true, |partition| {
            if asked.keys.iter().any(|key| partition.is_locked(key)) {
                return Err(Refusal::new(Cause::TransactionConflict, "a transaction is in progress"));
            }
            // Any write to the partition changes the version, so two equal rounds guarantee a snapshot.
            let version = partition.written.0;
            let item = |key: &[u8]| Versioned { version, item: partition.items.get(key).map(Vec::as_slice) };
            let items = asked.keys.iter().map(|key| item(key)).collect();
            Ok(self.reply(&TransactGetResponse { is_steady: true, items }))
        })
    }
}

impl Partition {
    fn owns(&self, key: &[u8]) -> bool {
        self.row.lower.as_slice() <= key && self.row.upper.as_ref().is_none_or(|upper| key < upper.as_slice())
    }

    /// Whether a prepared transaction has locked this item.
    pub(super) fn is_locked(&self, key: &[u8]) -> bool {
        self.prepared.values().flat_map(|part| &part.actions).any(|(locked, _)| locked == key)
    }

    /// The state of a request seen before, if any; `first` is the key of one of its actions.
    fn known(
        &self,
        number: u128,
        first: &[u8],
        request: RequestName,
        has_first: bool,
    ) -> Option<PreparedState> {
        let has_first_key = |part: &Part| part.actions.iter().any(|(key, _)| key == first);
        if self.prepared.get(&number).is_some_and(has_first_key) {
            return Some(PreparedState::Ready);
        }
        let mut others = self.prepared.iter().filter(|(other, _)| **other != number);
        if others.any(|(_, part)| part.request.token == request.token) {
            return Some(PreparedState::InProgress);
        }
        let hash = self.names.get(&request.token).filter(|_| has_first)?;
        Some(if *hash == request.hash { PreparedState::Before } else { PreparedState::OtherRequest })
    }

    /// Evaluates an action and returns the new item; `None` for a condition check.
    fn evaluate(&self, action: &ArchivedTransactAction<'_>) -> Result<Option<NewItem>, Fault> {
        let refused = |refusal: Refusal| (ReasonCode::Invalid, refusal.message);
        if self.is_locked(&action.key) {
            return Err((ReasonCode::Conflict, String::new()));
        }
        let before = self.items.get(&*action.key);
        let view =
            before.map(|item| Item::read(item)).transpose().map_err(|error| refused(invalid(error)))?;
        let condition = action.condition.as_ref().map(|condition| ConditionView::check(condition));
        let condition = condition.transpose().map_err(|error| refused(invalid(error)))?;
        if condition.is_some_and(|condition| !condition.matches(view.as_ref())) {
            return Err((ReasonCode::ConditionFailed, String::new()));
        }
        let item = action.item.as_deref();
        let program = action.program.as_deref();
        let change = match (ActionKind::from(&action.kind), item, program) {
            (ActionKind::Check, ..) => return Ok(None),
            (ActionKind::Delete, ..) => Change::Delete,
            (ActionKind::Put, Some(item), _) => Change::Put(item),
            (ActionKind::Update, Some(key_item), Some(program)) => Change::Update { program, key_item },
            (ActionKind::Put | ActionKind::Update, ..) => {
                return Err(refused(invalid("the action has no item")));
            }
        };
        let after = changed(change, view.as_ref()).map_err(refused)?;
        self.check_indexes(after.as_deref()).map_err(refused)?;
        Ok(Some(after))
    }

    fn reason(
        &self,
        action: &ArchivedTransactAction<'_>,
        checked: &Result<Option<NewItem>, Fault>,
    ) -> Reason<'_> {
        let (code, message) = checked.as_ref().err().cloned().unwrap_or((ReasonCode::None, String::new()));
        let shows_old = code == ReasonCode::ConditionFailed && action.return_old_on_failure;
        let old = self.items.get(&*action.key).filter(|_| shows_old).map(Vec::as_slice);
        Reason { code, message, bytes: 0, old }
    }

    /// Keeps what a transaction has prepared. A large one comes in several parts.
    fn prepare_part(&mut self, number: u128, part: Part) {
        match self.prepared.get_mut(&number) {
            Some(known) => {
                known.actions.extend(part.actions);
                known.has_first |= part.has_first;
            }
            None => {
                self.prepared.insert(number, part);
            }
        }
    }

    fn write_part(&mut self, part: Part) {
        for (key, item) in part.actions {
            if let Some(item) = item {
                self.store(&key, item);
            }
        }
        if part.has_first {
            self.names.insert(part.request.token, part.request.hash);
        }
    }
}
