//! Runs requests with [tokens](crate::catalogue::tokens), and expires the tokens.

use crate::catalogue::Tenure;
use crate::catalogue::tokens::Once;
use crate::control::{Control, controller};
use crate::error::{ControlError, StepError};
use crate::state::background_task::BackgroundTask;
use evenkeel_partition::OUTCOME_TTL_NS;
use evenkeel_wire::control_token::StepToken;
use evenkeel_wire::message::{RecordStep, RecordedSteps};
use std::rc::Rc;
use std::time::Duration;

const DELETIONS_PER_ENTRY_MAX: usize = 256;

controller! {
    /// Keeps the tokens of control requests for as long as partitions keep those of writes.
    fn tokens() -> TokenController { token_expiry: BackgroundTask }
}

impl TokenController<'_> {
    /// See [`crate::Control::once`].
    pub(crate) async fn once<T>(
        self,
        token: Option<StepToken>,
        request: impl Future<Output = Result<T, ControlError>>,
    ) -> Result<Once<T>, ControlError> {
        let Some(token) = token else { return request.await.map(Once::Executed) };
        let result = self.catalogue.once(token, request).await;
        self.expire_in_background();
        result
    }

    /// See [`crate::Control::read_steps`].
    pub(crate) async fn read_steps(self, token: u128) -> Result<RecordedSteps, ControlError> {
        self.catalogue.steps(token).await
    }

    /// See [`crate::Control::record_step`].
    pub(crate) async fn record_step(self, request: &RecordStep) -> Result<RecordedSteps, ControlError> {
        let result = self.catalogue.record_step(request).await;
        self.expire_in_background();
        result
    }

    /// Has all present tokens deleted in time. If this member does not lead, the next leader does that.
    pub(crate) fn expire_in_background(self) {
        let Ok(tenure) = self.catalogue.tenure() else { return };
        let work = move |control: Rc<Control>| async move { control.tokens().expire(tenure).await };
        self.control.background_task(
            tenure,
            |control| control.tokens().token_expiry,
            "deleting expired request tokens",
            work,
        );
    }

    /// Lists the tokens, and deletes them one retention period later. No wall clock is involved, so no jump of one can
    /// expire a token early.
    async fn expire(self, tenure: Tenure) -> Result<(), StepError> {
        self.catalogue.check(tenure)?;
        let keys = self.catalogue.token_keys().await?;
        if keys.is_empty() || self.catalogue.sleep_while_leading(Duration::from_nanos(OUTCOME_TTL_NS)).await {
            return Ok(());
        }
        for keys in keys.chunks(DELETIONS_PER_ENTRY_MAX) {
            self.catalogue.delete_all(tenure, keys).await?;
        }
        Ok(())
    }
}
