//! The [tokens](evenkeel_wire::control_token) of control requests in the catalogue.
//!
//! | pk | sk | `outcome` |
//! |---|---|---|
//! | `token` | token in 32 hexadecimal digits, `/`, step | the changed row, or what a router has recorded |
//!
//! A request that runs in [`Catalogue::once`] gets such a row into the entry of its change, so no failure keeps one and
//! loses the other. These are ordinary rows, which earlier releases replicate and never read.

use super::attempts::{Attempt, Stage};
use super::{Catalogue, RowChange, Tenure};
use crate::error::ControlError;
use evenkeel_model::catalogue::{RowError, tables_prefix};
use evenkeel_model::key::{collection_prefix, encode_key, sort_prefix};
use evenkeel_model::{AttributeValue, Attributes, KeyValue, encode_item};
use evenkeel_wire::control_token::{Step, StepToken};
use evenkeel_wire::message::{RecordStep, RecordedSteps};
use std::cell::Cell;

const TOKEN: &str = "token";

/// The result of a request with a token.
#[derive(Debug, PartialEq, Eq)]
pub enum Once<T> {
    Executed(T),
    /// Another attempt has committed it, with this outcome.
    Repeated(Vec<u8>),
}

impl Once<Vec<u8>> {
    /// The response of a request that returns the row which it has changed.
    pub fn into_row(self) -> Vec<u8> {
        let (Once::Executed(row) | Once::Repeated(row)) = self;
        row
    }
}

impl Catalogue {
    /// See [`crate::Control::once`].
    pub async fn once<T>(
        &self,
        token: StepToken,
        request: impl Future<Output = Result<T, ControlError>>,
    ) -> Result<Once<T>, ControlError> {
        let _lock = self.attempts.lock(token.token).await;
        let tenure = self.tenure()?;
        let steps = self.steps(token.token).await?;
        if let Some(outcome) = steps.outcome(token.step) {
            return Ok(Once::Repeated(outcome.to_vec()));
        }
        if steps.outcome(Step::RESPONSE).is_some() {
            return Err(ControlError::Invalid("another attempt of this request has its response".to_owned()));
        }
        let attempt = Attempt { token, tenure, stage: Cell::new(Stage::Preparing) };
        self.attempts.scope(attempt, request).await.map(Once::Executed)
    }

    pub async fn steps(&self, token: u128) -> Result<RecordedSteps, ControlError> {
        let parse = |row: &Attributes| {
            let step = row_name(row)?.split_once('/').and_then(|(_, step)| step.parse().ok());
            match (step, row.get("outcome")) {
                (Some(step), Some(AttributeValue::B(outcome))) => Ok((Step(step), outcome.clone())),
                _ => Err(RowError { attribute: "outcome" }),
            }
        };
        let prefix = sort_prefix(&KeyValue::S(TOKEN.to_owned()), &KeyValue::S(format!("{token:032x}/")));
        self.rows(prefix, parse).await.map(RecordedSteps)
    }

    /// See [`crate::Control::record_step`].
    pub async fn record_step(&self, request: &RecordStep) -> Result<RecordedSteps, ControlError> {
        let RecordStep { token, step, ref outcome, expected_count } = *request;
        let _lock = self.attempts.lock(token).await;
        let tenure = self.tenure()?;
        let mut steps = self.steps(token).await?;
        let is_recorded = steps.outcome(step).is_some() || steps.outcome(Step::RESPONSE).is_some();
        if !is_recorded && expected_count.is_none_or(|count| count == steps.count()) {
            self.write_all(tenure, &[put(StepToken { token, step }, outcome.clone())]).await?;
            steps.0.push((step, outcome.clone()));
        }
        Ok(steps)
    }

    /// Declares that the running request's next write commits it.
    pub(crate) fn commit_with_next_write(&self) {
        if let Some(attempt) = self.attempts.current() {
            attempt.stage.set(Stage::Committing);
        }
    }

    /// Records the running request as done, unless a write has taken its token. For requests that had nothing to change,
    /// or whose commit point is in another region.
    pub(crate) async fn record_outcome(&self, outcome: Vec<u8>) {
        let Some(attempt) = self.attempts.current() else { return };
        if attempt.stage.replace(Stage::Recorded) == Stage::Recorded {
            return;
        }
        // The request has succeeded, and an error would tell its sender otherwise.
        if let Err(error) = self.write_all(attempt.tenure, &[put(attempt.token, outcome)]).await {
            tracing::debug!(%error, "cannot record the token of a request");
        }
    }

    pub(super) fn is_committing(&self) -> bool {
        self.attempts.current().is_some_and(|attempt| attempt.stage.get() == Stage::Committing)
    }

    /// The token row that belongs in the entry with these changes, if they commit the running request.
    pub(super) async fn take_token_row(
        &self,
        changes: &[RowChange],
    ) -> Result<Option<RowChange>, ControlError> {
        let attempt = self.attempts.current().filter(|attempt| attempt.stage.get() == Stage::Committing);
        let Some(attempt) = attempt else { return Ok(None) };
        self.check(attempt.tenure)?;
        attempt.stage.set(Stage::Recorded);
        // A table's row follows those of its indexes.
        let tables = tables_prefix();
        let table = changes.iter().rfind(|(key, _)| key.starts_with(&tables));
        let outcome = match table.or(changes.last()).expect("a commit changes a row") {
            (_, Some(row)) => row.clone(),
            (key, None) => self.partition.get(key).await?.map(|deleted| deleted.to_vec()).unwrap_or_default(),
        };
        Ok(Some(put(attempt.token, outcome)))
    }

    /// The keys of all token rows.
    pub(crate) async fn token_keys(&self) -> Result<Vec<Vec<u8>>, ControlError> {
        self.rows(tokens_prefix(), |row| row_name(row).map(key)).await
    }

    /// Deletes rows in one entry.
    pub(crate) async fn delete_all(&self, tenure: Tenure, keys: &[Vec<u8>]) -> Result<(), ControlError> {
        let changes: Vec<RowChange> = keys.iter().map(|key| (key.clone(), None)).collect();
        self.write_all(tenure, &changes).await
    }
}

pub(super) fn tokens_prefix() -> Vec<u8> {
    collection_prefix(&KeyValue::S(TOKEN.to_owned()))
}

fn key(name: &str) -> Vec<u8> {
    encode_key(&KeyValue::S(TOKEN.to_owned()), Some(&KeyValue::S(name.to_owned())))
}

fn put(StepToken { token, step }: StepToken, outcome: Vec<u8>) -> RowChange {
    let name = format!("{token:032x}/{}", step.0);
    let key = key(&name);
    let row = Attributes::from_iter([
        ("pk", AttributeValue::S(TOKEN.to_owned())),
        ("sk", AttributeValue::S(name)),
        ("outcome", AttributeValue::B(outcome)),
    ]);
    (key, Some(encode_item(&row)))
}

fn row_name(row: &Attributes) -> Result<&str, RowError> {
    match row.get("sk") {
        Some(AttributeValue::S(name)) => Ok(name),
        _ => Err(RowError { attribute: "sk" }),
    }
}
