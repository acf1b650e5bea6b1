//! One attempt at a transaction: executes the steps of a [`Transaction`].

use super::parts::{Answer, FinishPart, PreparePart};
use super::{TRANSACTION_BACKOFF, Transact, TransactOutcome, TransactReason, ledger, spare_rows, unique_id};
use crate::mutants::FINISHED_BEFORE_DECIDED;
use crate::{
    Cause, Error, Options, Step, StepOutcome, Transaction, TransactionHost, Transport, Verdict, join_all,
};
use evenkeel_wire::message::{PreparedState, ReasonCode, RequestName};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub(super) struct Attempt<'a, H: TransactionHost> {
    pub(super) host: &'a H,
    pub(super) options: Options<'a, H::Transport>,
    pub(super) actions: &'a [Transact],
    /// The action indexes for each partition.
    pub(super) groups: Vec<Vec<usize>>,
    pub(super) number: u128,
    /// The session that has opened its ledger row, if that was done in advance.
    pub(super) spare_session: Option<u128>,
    /// Whether that session ended before all groups were prepared. The attempt then has no effect and no verdict.
    pub(super) is_abandoned: AtomicBool,
    pub(super) transaction: Transaction,
    pub(super) request: RequestName,
    /// The id of the application's call.
    pub(super) call: u64,
    /// How long after the deadline its prepares may still be answered.
    pub(super) grace: Duration,
    /// Whether a prepare was sent again after a copy that may have arrived.
    pub(super) was_resent: AtomicBool,
    /// The coordinator's wall clock at the start.
    pub(super) time: u64,
    /// The timestamp of each action, if that clock was rejected.
    times: Vec<u64>,
    /// When it was decided; 0 before.
    decided: u64,
    /// The response of each group.
    answers: Vec<Option<Answer>>,
    /// The error of the first failed step.
    error: Option<Error>,
}

/// A step's result, and the group's response if there is one.
type StepResult = Result<(StepOutcome, Option<Answer>), Error>;

impl<'a, H: TransactionHost> Attempt<'a, H> {
    pub(super) fn new(
        host: &'a H,
        options: Options<'a, H::Transport>,
        actions: &'a [Transact],
        groups: Vec<Vec<usize>>,
        (request, call): (RequestName, u64),
        times: &[u64],
    ) -> Attempt<'a, H> {
        let time = host.caller().0.wall_ns();
        let times = times.to_vec();
        let answers = groups.iter().map(|_| None).collect();
        let number = unique_id(host.caller().0);
        let transaction = Transaction::new(groups.len());
        Attempt {
            host,
            options,
            actions,
            groups,
            number,
            spare_session: None,
            is_abandoned: AtomicBool::new(false),
            transaction,
            request,
            call,
            grace: Duration::ZERO,
            was_resent: AtomicBool::new(false),
            time,
            times,
            decided: 0,
            answers,
            error: None,
        }
    }

    /// Runs the remaining steps and returns the outcome.
    pub(super) async fn run(&mut self) -> Verdict {
        self.run_until(|_| false).await;
        self.transaction.verdict().unwrap_or(Verdict::Unknown)
    }

    pub(super) async fn run_until(&mut self, pauses: fn(&Transaction) -> bool) {
        while !pauses(&self.transaction) {
            let steps = self.transaction.steps();
            if steps.is_empty() {
                return;
            }
            if steps.contains(&Step::Decide) {
                // Partitions advance their clocks to this time, so derive it only from times they have accepted.
                self.decided = (0..self.groups.len()).map(|group| self.clock_of(group)).fold(0, u64::max) + 1;
            }
            let doing: Vec<_> = steps.iter().map(|step| self.run_step(*step)).collect();
            let ended = join_all(doing).await;
            if *self.is_abandoned.get_mut() {
                // Boxed, because this is rare.
                return Box::pin(self.release_locks()).await;
            }
            for (step, ended) in steps.into_iter().zip(ended) {
                let outcome = self.record(step, ended);
                self.transaction.on_outcome(step, outcome);
            }
        }
    }

    /// Abandons the attempt if a clone of this client may be using its spare row. Returns whether it is abandoned.
    pub(super) fn abandon_if_shared(&self) -> bool {
        if self.spare_session.is_some_and(|session| !spare_rows::is_current(self.host.caller().0, session)) {
            self.is_abandoned.store(true, Ordering::Relaxed);
        }
        self.is_abandoned.load(Ordering::Relaxed)
    }

    /// Aborts what an abandoned attempt may have prepared. The locks under its id may instead be those of a clone, so the
    /// ledger must first rule out a commit. If that fails, recovery releases them.
    async fn release_locks(&self) {
        if ledger::cancel(self).await {
            join_all((0..self.groups.len()).map(|group| self.finish(group, false)).collect::<Vec<_>>()).await;
        }
    }

    async fn run_step(&self, step: Step) -> StepResult {
        if step == Step::Decide && self.host.caller().0.mutant_enabled(FINISHED_BEFORE_DECIDED) {
            self.finish(0, true).await?;
        }
        self.host.before_step(step).await;
        let outcome = match step {
            Step::Open => ledger::open(self).await?,
            Step::Prepare(group) => {
                let part = PreparePart { attempt: self, indexes: &self.groups[group] };
                let answer = self.host.caller().call(&part, self.options).await;
                // The usual abort bypasses the ledger, and could undo a part of a clone's transaction.
                let answer = answer.inspect_err(|_| _ = self.abandon_if_shared())?;
                return Ok((StepOutcome::Prepared(answer.state), Some(answer)));
            }
            Step::Decide => ledger::decide(self, self.decided).await?,
            Step::Finish(group, commits) => self.finish(group, commits).await?,
            Step::Close => {
                self.host.spawn_cleanup(self.number);
                StepOutcome::Done
            }
        };
        Ok((outcome, None))
    }

    /// Sends the decision to a group. A commit is retried until the deadline.
    async fn finish(&self, group: usize, commits: bool) -> Result<StepOutcome, Error> {
        let action = &self.actions[self.groups[group][0]];
        let decided = if commits { self.decided } else { 0 };
        let part = FinishPart { action, number: self.number, commits, decided };
        let mut backoff = TRANSACTION_BACKOFF;
        loop {
            let error = match self.host.caller().call(&part, self.options).await {
                // The prepared writes were deleted with the table.
                Ok(()) | Err(Error::TableNotFound { .. }) => return Ok(StepOutcome::Done),
                Err(error) => error,
            };
            if !commits || !self.host.caller().back_off(&mut backoff, self.options.deadline).await {
                return Err(error);
            }
        }
    }

    fn record(&mut self, step: Step, ended: StepResult) -> StepOutcome {
        match ended {
            Ok((outcome, answer)) => {
                if let Step::Prepare(group) = step {
                    self.answers[group] = answer;
                }
                outcome
            }
            Err(error) => {
                let outcome = match error {
                    Error::OutcomeUnknown { .. } => StepOutcome::Lost,
                    _ => StepOutcome::Refused,
                };
                // The cancellation reason is already known by then.
                if !matches!(step, Step::Finish(_, false)) {
                    self.error.get_or_insert(error);
                }
                outcome
            }
        }
    }

    /// The timestamp with which these actions are prepared.
    pub(super) fn time_of(&self, indexes: &[usize]) -> u64 {
        indexes.iter().filter_map(|index| self.times.get(*index).copied()).max().unwrap_or(self.time)
    }

    /// The latest time that a group has reported or accepted.
    fn clock_of(&self, group: usize) -> u64 {
        let sent = self.time_of(&self.groups[group]);
        match &self.answers[group] {
            Some(answer) if answer.state == PreparedState::OtherTime => answer.latest,
            Some(answer) => answer.latest.max(sent),
            None => sent,
        }
    }

    /// The timestamp of each action in a retry. Each follows the clock of its own partition: if those are far apart, no
    /// single time suits them all.
    pub(super) fn next_times(&self, margin_ns: u64) -> Vec<u64> {
        let mut times = vec![0; self.actions.len()];
        for (group, indexes) in self.groups.iter().enumerate() {
            let time = self.clock_of(group) + margin_ns;
            for index in indexes {
                times[*index] = time;
            }
        }
        times
    }

    /// How many items the largest group has.
    pub(super) fn largest(&self) -> usize {
        self.groups.iter().map(Vec::len).max().unwrap_or(0)
    }

    /// The total size of the items, as far as their partitions have reported it.
    pub(super) fn charged_bytes(&self) -> u64 {
        self.answers.iter().flatten().flat_map(|answer| &answer.reasons).map(|reason| reason.bytes).sum()
    }

    /// The reason reported for each action.
    fn reported(&self) -> Vec<TransactReason> {
        let nothing = TransactReason { code: ReasonCode::None, message: String::new(), old: None, bytes: 0 };
        let mut reported = vec![nothing; self.actions.len()];
        for (indexes, answer) in self.groups.iter().zip(&self.answers) {
            let reasons = answer.iter().flat_map(|answer| &answer.reasons);
            for (index, reason) in indexes.iter().zip(reasons) {
                reported[*index] = reason.clone();
            }
        }
        reported
    }

    /// The cancellation reason of each action.
    ///
    /// # Errors
    /// If a step failed, so that some reasons are unknown.
    pub(super) fn reasons(&mut self) -> Result<Vec<TransactReason>, Error> {
        if let Some(error) = self.error.take() {
            return Err(error);
        }
        let mut reasons = self.reported();
        if reasons.iter().all(|reason| reason.code == ReasonCode::None) {
            // Another attempt has cancelled the call, and its reason no longer holds.
            reasons[0].code = ReasonCode::Conflict;
        }
        Ok(reasons)
    }

    /// The committed outcome, with any known old items.
    pub(super) fn done(&self) -> TransactOutcome {
        let each = self.actions.iter().zip(self.reported());
        let (bytes, old) =
            each.map(|(action, reported)| (action.new_bytes().max(reported.bytes), reported.old)).unzip();
        TransactOutcome::Done { bytes, old }
    }

    /// The error for an unknown outcome.
    pub(super) fn unknown(&mut self) -> Error {
        match self.error.take() {
            Some(error @ Error::OutcomeUnknown { .. }) => error,
            error => {
                let message =
                    error.map_or_else(|| "the request timed out".to_owned(), |error| error.to_string());
                Error::OutcomeUnknown { cause: Cause::OutcomeUnknown, message }
            }
        }
    }
}
