//! Evaluates conditions and filters without holding the core. One expression can scan a large list 150 times.

use super::Hub;
use super::steps::Cost;
use crate::error::WriteError;
use evenkeel_expression::{ConditionView, Evaluator};
use evenkeel_host::Runtime;
use evenkeel_host::containment::{Panicked, contain};
use evenkeel_model::compact::Item;

/// The work between two chances to yield, in the units of [`Evaluator::step`]: about a tenth of a millisecond.
const SLICE_WORK: usize = 32 * 1024;
/// The work of one turn, for an item that needs more than a slice.
const TURN_WORK: usize = 8 * SLICE_WORK;

/// Whether there is no condition or it holds, if that takes no more than a slice to find out.
#[inline]
pub(crate) fn holds_at_once(condition: Option<ConditionView<'_>>, image: Option<&[u8]>) -> bool {
    let Some(condition) = condition else { return true };
    let Ok(item) = image.map(Item::read).transpose() else { return false };
    let mut budget = SLICE_WORK;
    !Cost::of_program(condition.encoded_bytes()).needs_turn()
        && contain(|| condition.evaluator().step(item.as_ref(), &mut budget)) == Ok(Some(true))
}

/// A condition that is applied to one item after the other.
pub(crate) struct Filter<'a, R: Runtime> {
    hub: &'a Hub<R>,
    evaluator: Evaluator<'a>,
    /// The work since the last chance to yield.
    spent: usize,
}

impl<R: Runtime> Hub<R> {
    pub async fn filter<'a>(
        &'a self,
        condition: Option<ConditionView<'a>>,
    ) -> Result<Option<Filter<'a, R>>, Panicked> {
        let Some(condition) = condition else { return Ok(None) };
        self.take_turn(Cost::of_program(condition.encoded_bytes())).await;
        Ok(Some(Filter { hub: self, evaluator: contain(|| condition.evaluator())?, spent: 0 }))
    }

    /// Whether there is no condition, or it holds for an image.
    pub async fn holds(
        &self,
        condition: Option<ConditionView<'_>>,
        image: Option<&[u8]>,
    ) -> Result<bool, WriteError> {
        let Some(mut filter) = self.filter(condition).await? else { return Ok(true) };
        Ok(filter.matches(image.map(Item::read).transpose()?.as_ref()).await?)
    }
}

impl<R: Runtime> Filter<'_, R> {
    /// Whether the condition holds for an item, or for no item.
    pub async fn matches(&mut self, item: Option<&Item<'_>>) -> Result<bool, Panicked> {
        if self.spent >= SLICE_WORK {
            self.spent = 0;
            self.hub.runtime.yield_if_due().await;
        }
        let mut budget = SLICE_WORK;
        let mut result = contain(|| self.evaluator.step(item, &mut budget))?;
        self.spent += SLICE_WORK - budget;
        loop {
            if let Some(holds) = result {
                return Ok(holds);
            }
            self.hub.take_turn(Cost::of_work(TURN_WORK)).await;
            budget = TURN_WORK;
            result = contain(|| self.evaluator.step(item, &mut budget))?;
        }
    }
}
