//! The two-phase commit state machine, over groups of items that each belong to one partition.
//!
//! | step | when | purpose |
//! |---|---|---|
//! | open | first, or in advance | writes the ledger row that a prepared partition consults if no decision arrives |
//! | prepare | next, all groups in parallel | each validates its actions and locks its items |
//! | decide | when all are prepared | one write decides the outcome, even in a race with recovery |
//! | finish | next, all groups in parallel | each applies or discards its prepared writes |
//! | close | when all have finished | deletes the row |
//!
//! A single group commits in one phase and needs no row.

use evenkeel_model::catalogue::features::ledger::State;
use evenkeel_wire::message::PreparedState;
use std::mem;

/// The state of a transaction. The caller executes its steps.
#[derive(Clone, Debug)]
pub struct Transaction {
    /// Each group's response.
    votes: Vec<Option<StepOutcome>>,
    /// Runnable steps not yet handed out.
    next: Vec<Step>,
    /// Groups that have not applied the decision yet.
    unfinished: usize,
    /// Whether a group may have missed the decision.
    needs_recovery: bool,
    verdict: Option<Verdict>,
}

/// A step to execute. Steps returned together can run concurrently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Write its row in the ledger, as pending.
    Open,
    Prepare(usize),
    /// Mark the row committed, if it is still pending.
    Decide,
    /// Send a group the decision: commit or abort.
    Finish(usize, bool),
    /// Delete its row.
    Close,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepOutcome {
    Done,
    /// A group's prepare response.
    Prepared(PreparedState),
    /// Whether the row is marked committed. After a lost response, see [`StepOutcome::of_row`].
    Decided(bool),
    /// The outcome is unknown.
    Lost,
    /// The step definitely had no effect.
    Refused,
}

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Committed,
    /// The same request was already committed.
    AlreadyCommitted,
    /// A different request with the same token was committed.
    OtherRequest,
    /// A request with the same token is in progress.
    InProgress,
    /// Aborted; the groups reported why.
    Refused,
    /// Aborted; retry with a later timestamp.
    OtherTime,
    /// Aborted; regroup the items and retry.
    NeedsRegrouping,
    /// May or may not have committed.
    Unknown,
}

impl StepOutcome {
    /// Recovers a decision whose response was lost from the row's state; `None` if it must be written again.
    pub fn of_row(state: State) -> Option<StepOutcome> {
        match state {
            State::Pending => None,
            State::Cancelled => Some(StepOutcome::Decided(false)),
            State::Committed => Some(StepOutcome::Decided(true)),
        }
    }
}

impl Transaction {
    /// Creates a transaction with this many groups.
    ///
    /// # Panics
    /// If there are none.
    pub fn new(groups: usize) -> Transaction {
        assert!(groups > 0, "a transaction has actions");
        let first = if groups == 1 { Step::Prepare(0) } else { Step::Open };
        Transaction {
            votes: vec![None; groups],
            next: vec![first],
            unfinished: groups,
            needs_recovery: false,
            verdict: None,
        }
    }

    /// Returns the newly runnable steps. The transaction is over when there are none and none is in flight.
    pub fn steps(&mut self) -> Vec<Step> {
        mem::take(&mut self.next)
    }

    /// Whether all groups are prepared, and the decision has not been handed out.
    pub fn is_prepared(&self) -> bool {
        self.next == [Step::Decide]
    }

    /// Aborts instead of deciding, if it is prepared.
    pub fn abort(&mut self) {
        if self.is_prepared() {
            self.next = self.all_groups(|group| Step::Finish(group, false));
            self.next.push(Step::Close);
            self.verdict = Some(Verdict::Refused);
        }
    }

    pub fn on_outcome(&mut self, step: Step, outcome: StepOutcome) {
        match step {
            // The row exists before any lock does. A partition that finds no row can therefore conclude that the
            // transaction is over, rather than not yet begun.
            Step::Open if outcome == StepOutcome::Done => self.next = self.all_groups(Step::Prepare),
            Step::Open => {
                self.verdict = Some(Verdict::Refused);
                // If the response was lost, the row may exist.
                self.next = if outcome == StepOutcome::Lost { vec![Step::Close] } else { Vec::new() };
            }
            Step::Prepare(group) => {
                self.votes[group] = Some(outcome);
                let votes: Option<Vec<StepOutcome>> = self.votes.iter().copied().collect();
                if let Some(votes) = votes {
                    self.all_responded(&votes);
                }
            }
            Step::Decide => self.on_decision(outcome),
            Step::Finish(_, true) => {
                self.unfinished -= 1;
                self.needs_recovery |= outcome != StepOutcome::Done;
                if self.unfinished == 0 {
                    self.end_commit();
                }
            }
            // A partition that misses the abort consults the ledger.
            Step::Finish(_, false) | Step::Close => {}
        }
    }

    /// The outcome, once it is certain. Steps may remain.
    pub fn verdict(&self) -> Option<Verdict> {
        self.verdict
    }

    fn all_groups(&self, step: impl Fn(usize) -> Step) -> Vec<Step> {
        (0..self.votes.len()).map(step).collect()
    }

    fn all_responded(&mut self, votes: &[StepOutcome]) {
        let is_alone = votes.len() == 1;
        match (refusal(votes), votes) {
            (_, [StepOutcome::Prepared(PreparedState::Done)]) => self.verdict = Some(Verdict::Committed),
            (_, [StepOutcome::Lost]) => self.verdict = Some(Verdict::Unknown),
            (None, _) if !is_alone => self.next = vec![Step::Decide],
            (refusal, _) => {
                self.verdict = Some(refusal.unwrap_or(Verdict::Refused));
                // A group whose response was lost may hold locks too.
                let may_wait = |outcome: &StepOutcome| {
                    matches!(outcome, StepOutcome::Prepared(PreparedState::Ready) | StepOutcome::Lost)
                };
                let waiting = votes.iter().enumerate().filter(|(_, outcome)| may_wait(outcome));
                self.next = waiting.map(|(group, _)| Step::Finish(group, false)).collect();
                if !is_alone {
                    // No decision was sent, so a missing row cannot be mistaken for a commit.
                    self.next.push(Step::Close);
                }
            }
        }
    }

    fn on_decision(&mut self, outcome: StepOutcome) {
        if outcome == StepOutcome::Decided(true) {
            self.next = self.all_groups(|group| Step::Finish(group, true));
            return;
        }
        self.verdict = Some(match outcome {
            // Recovery timed out waiting for the decision and cancelled the transaction.
            StepOutcome::Decided(_) => Verdict::OtherTime,
            StepOutcome::Refused => Verdict::Refused,
            StepOutcome::Done | StepOutcome::Prepared(_) | StepOutcome::Lost => Verdict::Unknown,
        });
        // If the decision is unknown it may be a commit, and an abort would undo only part of the transaction. The
        // partitions then consult the ledger themselves.
        if self.verdict != Some(Verdict::Unknown) {
            // Keep the row: a delayed duplicate of the decision must find it.
            self.next = self.all_groups(|group| Step::Finish(group, false));
        }
    }

    fn end_commit(&mut self) {
        // A group that missed the commit needs the row, so it stays. Success is not reported either, because a read of
        // that group's items could still return the old values.
        if self.needs_recovery {
            self.verdict = Some(Verdict::Unknown);
        } else {
            self.verdict = Some(Verdict::Committed);
            self.next = vec![Step::Close];
        }
    }
}

/// The reason to abort, if any. The checks are in priority order: a request is known to be already committed only when
/// no group reports it in progress.
fn refusal(votes: &[StepOutcome]) -> Option<Verdict> {
    use PreparedState::{Apart, Before, InProgress, OtherRequest, OtherTime, Ready};
    let has = |state| votes.contains(&StepOutcome::Prepared(state));
    let has_no_vote = |outcome: &StepOutcome| !matches!(outcome, StepOutcome::Prepared(_));
    let verdicts = [
        (has(OtherRequest), Verdict::OtherRequest),
        (has(InProgress), Verdict::InProgress),
        (votes.iter().any(has_no_vote), Verdict::Refused),
        (has(Apart), Verdict::NeedsRegrouping),
        (has(Before), Verdict::AlreadyCommitted),
        (has(OtherTime), Verdict::OtherTime),
        (votes.iter().any(|outcome| *outcome != StepOutcome::Prepared(Ready)), Verdict::Refused),
    ];
    verdicts.into_iter().find(|(is_so, _)| *is_so).map(|(_, verdict)| verdict)
}

#[cfg(test)]
mod tests {
    use super::*;
    use PreparedState::{Apart, Before, Done, InProgress, OtherRequest, OtherTime, Ready};

    const STATES: [PreparedState; 8] =
        [Ready, Done, Before, OtherRequest, InProgress, PreparedState::Refused, OtherTime, Apart];

    fn prepared(state: PreparedState) -> StepOutcome {
        StepOutcome::Prepared(state)
    }

    /// Applies responses in this order, and returns the verdict and next steps.
    fn answered(answers: [(usize, StepOutcome); 3]) -> (Option<Verdict>, Vec<Step>) {
        let mut transaction = Transaction::new(3);
        assert_eq!(transaction.steps(), [Step::Open]);
        transaction.on_outcome(Step::Open, StepOutcome::Done);
        assert_eq!(transaction.steps(), [0, 1, 2].map(Step::Prepare));
        for (group, outcome) in answers {
            assert_eq!((transaction.verdict(), transaction.steps()), (None, vec![]), "others may still wait");
            transaction.on_outcome(Step::Prepare(group), outcome);
        }
        (transaction.verdict(), transaction.steps())
    }

    #[test]
    fn the_verdict_is_independent_of_response_order() {
        let ready = prepared(Ready);
        let refused = prepared(PreparedState::Refused);
        let cases = [
            ([ready, ready, ready], None),
            ([ready, refused, ready], Some(Verdict::Refused)),
            ([refused, prepared(OtherTime), ready], Some(Verdict::OtherTime)),
            ([refused, prepared(OtherTime), prepared(Before)], Some(Verdict::AlreadyCommitted)),
            ([prepared(Apart), prepared(OtherTime), prepared(Before)], Some(Verdict::NeedsRegrouping)),
            ([prepared(Apart), StepOutcome::Refused, prepared(Before)], Some(Verdict::Refused)),
            ([ready, StepOutcome::Lost, prepared(Before)], Some(Verdict::Refused)),
            ([prepared(InProgress), StepOutcome::Lost, prepared(Before)], Some(Verdict::InProgress)),
            ([prepared(InProgress), prepared(OtherRequest), refused], Some(Verdict::OtherRequest)),
        ];
        for (votes, verdict) in cases {
            let expected = match verdict {
                None => vec![Step::Decide],
                Some(_) => {
                    let may_wait = |group: &usize| [ready, StepOutcome::Lost].contains(&votes[*group]);
                    let finish = (0..3).filter(may_wait).map(|group| Step::Finish(group, false));
                    finish.chain([Step::Close]).collect()
                }
            };
            for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
                let answers = order.map(|group| (group, votes[group]));
                assert_eq!(answered(answers), (verdict, expected.clone()), "{answers:?}");
            }
        }
    }

    #[test]
    fn a_single_group_writes_at_once() {
        let cases = [
            (prepared(Done), Verdict::Committed, vec![]),
            (prepared(Before), Verdict::AlreadyCommitted, vec![]),
            (prepared(OtherRequest), Verdict::OtherRequest, vec![]),
            (prepared(InProgress), Verdict::InProgress, vec![]),
            (prepared(PreparedState::Refused), Verdict::Refused, vec![]),
            (prepared(OtherTime), Verdict::OtherTime, vec![]),
            (prepared(Apart), Verdict::NeedsRegrouping, vec![]),
            (prepared(Ready), Verdict::Refused, vec![Step::Finish(0, false)]),
            (StepOutcome::Refused, Verdict::Refused, vec![]),
            (StepOutcome::Lost, Verdict::Unknown, vec![]),
        ];
        for (outcome, verdict, steps) in cases {
            let mut transaction = Transaction::new(1);
            assert_eq!(transaction.steps(), [Step::Prepare(0)]);
            transaction.on_outcome(Step::Prepare(0), outcome);
            assert_eq!((transaction.verdict(), transaction.steps()), (Some(verdict), steps), "{outcome:?}");
        }
    }

    /// How a step may end.
    fn ends(step: Step) -> Vec<StepOutcome> {
        match step {
            Step::Prepare(_) => {
                STATES.into_iter().map(prepared).chain([StepOutcome::Lost, StepOutcome::Refused]).collect()
            }
            Step::Decide => {
                vec![
                    StepOutcome::Decided(true),
                    StepOutcome::Decided(false),
                    StepOutcome::Lost,
                    StepOutcome::Refused,
                ]
            }
            Step::Open | Step::Finish(..) | Step::Close => {
                vec![StepOutcome::Done, StepOutcome::Lost, StepOutcome::Refused]
            }
        }
    }

    /// Explores every order and result of the in-flight steps. `past` is the history so far.
    fn walk(mut transaction: Transaction, mut open: Vec<Step>, past: &mut Vec<(Step, StepOutcome)>) -> usize {
        let new = transaction.steps();
        for step in &new {
            check(*step, past);
        }
        open.extend(new);
        if open.is_empty() {
            check_end(transaction.verdict().expect("nothing is left to do"), past);
            return 1;
        }
        let mut ways = 0;
        for at in 0..open.len() {
            let mut others = open.clone();
            let step = others.remove(at);
            for outcome in ends(step) {
                let mut next = transaction.clone();
                next.on_outcome(step, outcome);
                past.push((step, outcome));
                ways += walk(next, others.clone(), past);
                past.pop();
            }
        }
        ways
    }

    /// Whether a step may begin after what has happened.
    fn check(step: Step, past: &[(Step, StepOutcome)]) {
        let is_decided = past.contains(&(Step::Decide, StepOutcome::Decided(true)));
        let was_asked = past.iter().any(|(step, _)| *step == Step::Decide);
        let all_are_done =
            [0, 1].into_iter().all(|group| past.contains(&(Step::Finish(group, true), StepOutcome::Done)));
        let may_begin = match step {
            Step::Decide => {
                [0, 1].into_iter().all(|group| past.contains(&(Step::Prepare(group), prepared(Ready))))
            }
            Step::Finish(_, commits) => commits == is_decided,
            Step::Close => !was_asked || all_are_done,
            Step::Open | Step::Prepare(_) => past.len() <= 1,
        };
        assert!(may_begin, "{step:?} after {past:?}");
    }

    fn check_end(verdict: Verdict, past: &[(Step, StepOutcome)]) {
        let decided = StepOutcome::Decided(true);
        let lost = (Step::Decide, StepOutcome::Lost);
        let is_written = past.contains(&(Step::Decide, decided));
        let all_are_done = past
            .iter()
            .all(|(step, outcome)| !matches!(step, Step::Finish(..)) || *outcome == StepOutcome::Done);
        let expected = match verdict {
            Verdict::Committed => is_written && all_are_done,
            Verdict::Unknown => past.contains(&lost) || is_written && !all_are_done,
            _ => !is_written && !past.contains(&lost),
        };
        assert!(expected, "{verdict:?} after {past:?}");
    }

    #[test]
    fn groups_commit_only_after_a_decision_in_every_interleaving() {
        let ways = walk(Transaction::new(2), Vec::new(), &mut Vec::new());
        assert!(ways > 1000, "{ways}");
    }

    #[test]
    fn a_lost_decision_is_read_from_its_row() {
        let cases = [
            (State::Pending, None),
            (State::Committed, Some(StepOutcome::Decided(true))),
            (State::Cancelled, Some(StepOutcome::Decided(false))),
        ];
        for (row, outcome) in cases {
            assert_eq!(StepOutcome::of_row(row), outcome);
        }
    }
}
