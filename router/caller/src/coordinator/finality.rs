//! Makes the rejection of a retried transaction final.
//!
//! An application repeats a transaction that was cancelled, so no attempt of the cancelled call may commit later. If an
//! earlier attempt may still be on its way, the coordinator therefore has the partition of the first action log a marker
//! before it reports the rejection. A first attempt that is answered at once needs none.

use super::{Coordinator, Transact, TransactOutcome, unique_id};
use crate::join::join_all;
use crate::mutants::CANCELLATION_NOT_FINAL;
use crate::{Blame, Destination, Effect, Error, Request, RequestWriter, Route, TransactionHost, Transport};
use evenkeel_expression::{Condition, Logic, Path, Test};
use evenkeel_wire::hint::CallHint;
use evenkeel_wire::message::{
    FindTransaction, Prepare, Prepared, PreparedState, RequestName, TransactAction,
};
use evenkeel_wire::{Cause, DecodeError, Frame, decode};

type TransactResult = Result<TransactOutcome, Error>;

impl<H: TransactionHost> Coordinator<'_, H> {
    /// Whether the result tells the application that its call has failed, while another attempt could still commit.
    pub(super) fn needs_marker(&self, result: &TransactResult) -> bool {
        match result {
            _ if self.host.caller().0.mutant_enabled(CANCELLATION_NOT_FINAL) => false,
            Ok(TransactOutcome::Done { .. } | TransactOutcome::Before)
            | Err(Error::OutcomeUnknown { .. }) => false,
            // The caller does not know of our own earlier copy, so it takes any rejection as definite.
            _ if self.was_resent => true,
            Ok(TransactOutcome::Cancelled(_) | TransactOutcome::OtherRequest) => self.call.is_retry,
            Ok(TransactOutcome::InProgress) => false,
            // This includes throttling, which the API reports as a cancellation.
            Err(error) => self.call.is_retry && error.blame() == Blame::Application,
        }
    }

    /// Cancels the call, and returns `rejection` if no attempt of it has committed or ever will.
    pub(super) async fn make_final(&mut self, rejection: TransactResult) -> TransactResult {
        let caller = self.host.caller();
        let cancel = CancelCall {
            first: &self.actions[0],
            request: self.request,
            call: self.call_id,
            transaction: unique_id(caller.0),
        };
        let message = match caller.call(&cancel, self.options).await {
            // Only a whole attempt shows whether all partitions have finished, so that reads see the commit.
            Ok(PreparedState::Before) => match self.run_attempts(None).await {
                committed @ Ok(TransactOutcome::Done { .. } | TransactOutcome::Before) => return committed,
                // That attempt may have been throttled.
                _ if self.is_committed().await => return Ok(TransactOutcome::Before),
                _ => "an earlier attempt is being committed".to_owned(),
            },
            Ok(PreparedState::InProgress) if !self.was_resent => return Ok(TransactOutcome::InProgress),
            Ok(PreparedState::InProgress) => "an earlier attempt is in progress".to_owned(),
            // An invalid request or a missing table also rejects every other attempt.
            Ok(_) | Err(Error::Invalid { .. } | Error::TableNotFound { .. }) => return rejection,
            Err(error) => format!("an earlier attempt could not be cancelled: {error}"),
        };
        Err(Error::OutcomeUnknown { cause: Cause::OutcomeUnknown, message })
    }

    /// Whether a request with the caller's token is known to be committed, and finished in all partitions.
    pub(super) async fn is_committed(&self) -> bool {
        if !self.has_token || self.state_at(&self.actions[0]).await != Ok(PreparedState::Before) {
            return false;
        }
        // Cached routes may be older than a split, so each action asks for its own partition.
        let others =
            join_all(self.actions[1..].iter().map(|action| self.state_at(action)).collect::<Vec<_>>()).await;
        others.iter().all(|other| other.as_ref().is_ok_and(|other| *other != PreparedState::InProgress))
    }

    async fn state_at(&self, action: &Transact) -> Result<PreparedState, Error> {
        self.host.caller().call(&FindRequest { action, request: self.request }, self.options).await
    }
}

/// Asks the partition of an action what it knows of a request.
struct FindRequest<'a> {
    action: &'a Transact,
    request: RequestName,
}

impl Request for FindRequest<'_> {
    type Answer = PreparedState;

    fn effect(&self) -> Effect {
        Effect::Read
    }

    fn destination(&self) -> Destination<'_> {
        self.action.destination()
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let Route { partition, generation, .. } = *route;
        out.write(&FindTransaction { partition, generation, request: self.request, key: &self.action.key });
    }

    fn read(&self, _: &Route, frame: &Frame) -> Result<PreparedState, DecodeError> {
        Ok((&decode::<Prepared>(frame)?.state).into())
    }
}

/// Asks the partition of the first action to reject all further attempts of a call.
struct CancelCall<'a> {
    first: &'a Transact,
    request: RequestName,
    call: u64,
    transaction: u128,
}

impl Request for CancelCall<'_> {
    type Answer = PreparedState;

    fn effect(&self) -> Effect {
        Effect::RepeatableWrite
    }

    fn destination(&self) -> Destination<'_> {
        self.first.destination()
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        // The action keeps its kind, which decides the permission. A node that ignores the hint must not apply it.
        let never = impossible_condition().encode();
        let action =
            TransactAction { item: None, program: None, condition: Some(&never), ..self.first.to_message() };
        let prepare = Prepare {
            partition: route.partition,
            generation: route.generation,
            transaction: self.transaction,
            time: 0,
            is_alone: true,
            request: self.request,
            has_first: true,
            actions: vec![action],
        };
        out.write_with_hint(&CallHint::new(self.call, true).to_bytes(), &prepare);
    }

    fn read(&self, _: &Route, frame: &Frame) -> Result<PreparedState, DecodeError> {
        Ok((&decode::<Prepared>(frame)?.state).into())
    }
}

fn impossible_condition() -> Condition {
    let mut condition = Condition::absent("a");
    condition.test(Test::Exists(Path::attribute("a")));
    condition.combine(Logic::And);
    condition
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_expression::ConditionView;
    use evenkeel_model::{AttributeValue, Attributes, ItemView, encode_item};

    #[test]
    fn no_item_meets_the_condition_of_a_cancellation() {
        let program = impossible_condition().encode();
        let condition = ConditionView::check(&program).unwrap();
        assert!(!condition.holds(None));
        for name in ["a", "b"] {
            let item = encode_item(&Attributes::from_iter([(name, AttributeValue::Bool(true))]));
            assert!(!condition.holds(Some(&ItemView::parse(&item).unwrap())));
        }
    }
}
