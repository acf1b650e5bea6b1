//! Spaces out the work on items with very many elements.
//!
//! Validating or updating such an item takes a few milliseconds, and ten times as long in format version 1. A core has no
//! preemption, and yielding between items is not enough. Ready tasks run before timers, so a queue of such requests would
//! still delay the core's heartbeats beyond its leases. Replication also needs many round trips, and would advance by only
//! one per item. So costly steps run one at a time, and each is followed by a pause of half its length, which belongs to
//! all other work.

use super::Hub;
use super::waits::Wait;
use crate::mutants;
use crate::partition::Image;
use evenkeel_host::Runtime;
use evenkeel_model::compact::{Format, structure_bytes};
use evenkeel_model::item::is_system_row;
use evenkeel_model::item::packed::{is_packed, unpacked_shared};
use evenkeel_model::limits::{ENCODED_ITEM_BYTES_MAX, ITEM_BYTES_MAX};
use std::borrow::Cow;
use std::time::Duration;

/// Work below this cost runs at once. It is about 30,000 digits, or 5,000 in version 1, and takes under a millisecond.
const STEP_COST: Cost = Cost(128 * 1024);

/// The cost of a byte of compact structure, relative to one of version 1.
const COMPACT_WEIGHT: usize = 2;
/// How much more a compact item costs if it is converted to version 1.
const EXPANSION_WEIGHT: usize = 4;

/// A longer step means that the process was stopped.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The work that rows cause, in [bytes of structure](structure_bytes) of version 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cost(usize);

impl Cost {
    /// The cost of a row, packed or not. The header of a system row does not tell, so that counts only if it is packed.
    #[inline]
    pub fn of(row: &[u8]) -> Cost {
        if is_system_row(row) && !is_packed(row) {
            return Cost(0);
        }
        Cost(structure_bytes(row) * if Format::of(row) == Format::Compact { COMPACT_WEIGHT } else { 1 })
    }

    /// The cost of returning a row or a part of it. A compact item is only copied.
    #[inline]
    pub fn of_read(row: Option<&[u8]>) -> Cost {
        Cost::of_all(row.filter(|row| Format::of(row) == Format::Archive))
    }

    /// The cost of a program's constants. As many bytes as an item has are free, because they are usually one string.
    #[inline]
    pub fn of_program(bytes: usize) -> Cost {
        Cost(bytes.saturating_sub(ITEM_BYTES_MAX))
    }

    /// The cost of this much of a condition's work.
    pub const fn of_work(work: usize) -> Cost {
        Cost(work)
    }

    /// The cost of bringing an item, or a row of a local index, into a format.
    #[inline]
    fn of_conversion(format: Format, item: &[u8]) -> Cost {
        match Format::of(item) {
            stored if stored == format && !is_packed(item) => Cost(0),
            Format::Archive => Cost(structure_bytes(item)),
            Format::Compact => Cost(structure_bytes(item) * COMPACT_WEIGHT * EXPANSION_WEIGHT),
        }
    }

    /// The cost of these rows together.
    #[inline]
    pub fn of_all<'a>(rows: impl IntoIterator<Item = &'a [u8]>) -> Cost {
        Cost(rows.into_iter().fold(0, |sum, row| sum.saturating_add(Cost::of(row).0)))
    }

    /// Whether this much work must wait for its turn.
    #[inline]
    pub fn needs_turn(self) -> bool {
        self >= STEP_COST
    }

    /// The pause after a step that took this long. It is at least a nanosecond per byte, because computing takes no
    /// virtual time. The header of an unvalidated item may claim any size.
    fn pause(self, took_ns: u64) -> Duration {
        Duration::from_nanos((took_ns / 2).max(self.0.min(ENCODED_ITEM_BYTES_MAX) as u64)).min(PAUSE_MAX)
    }
}

impl<R: Runtime> Hub<R> {
    /// Waits until work of this cost may run. The turn lasts until the caller's next await.
    #[inline]
    pub async fn take_turn(&self, cost: Cost) {
        if cost.needs_turn() && !self.runtime.mutant_enabled(mutants::COSTLY_STEPS_NOT_SPACED) {
            // Boxed, because few requests need it.
            Box::pin(self.begin_step(cost)).await;
        }
    }

    async fn begin_step(&self, cost: Cost) {
        let permit = self.waits.during(Wait::Queue, self.steps.acquire(1)).await;
        let runtime = self.runtime.clone();
        let began_ns = self.runtime.now_ns();
        // This task first runs when the caller's step has ended.
        self.runtime.spawn(async move {
            runtime.sleep(cost.pause(runtime.now_ns().saturating_sub(began_ns))).await;
            drop(permit);
        });
    }

    /// The same for one of many items of a request. `spent` adds up those that are cheap by themselves.
    pub async fn take_turn_in_loop(&self, spent: &mut Cost, cost: Cost) {
        spent.0 = spent.0.saturating_add(cost.0);
        if spent.needs_turn() {
            self.take_turn(std::mem::take(spent)).await;
        }
    }

    /// Yields between items that are cheap by themselves, once they add up. Unlike a turn this has no pause, which would
    /// slow down pages of ordinary items.
    pub async fn yield_in_loop(&self, spent: &mut Cost, cost: Cost) {
        spent.0 = spent.0.saturating_add(cost.0);
        if spent.needs_turn() {
            *spent = Cost(0);
            self.runtime.yield_if_due().await;
        }
    }

    /// An item in a format.
    pub async fn convert_in_turn<'a>(&self, format: Format, item: &'a [u8]) -> Cow<'a, [u8]> {
        self.take_turn(Cost::of_conversion(format, item)).await;
        format.convert(item)
    }

    /// A stored row in its unpacked form, in a turn in which a reader can also convert it.
    #[inline]
    pub async fn unpack_in_turn(&self, row: Option<Image>) -> Option<Image> {
        self.take_turn(Cost::of_read(row.as_deref())).await;
        row.map(unpacked_shared)
    }

    /// The same for the rows of a page.
    pub async fn unpack_rows<K>(&self, rows: &mut [(K, Image)]) {
        let mut spent = Cost(0);
        for (_, row) in
            rows.iter_mut().filter(|(_, row)| is_packed(row) || Cost::of_read(Some(row)).needs_turn())
        {
            self.take_turn_in_loop(&mut spent, Cost::of(row)).await;
            *row = unpacked_shared(Image::clone(row));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{AttributeValue, Attributes, encode_item};

    #[test]
    fn the_cost_of_an_item_follows_its_elements_and_not_its_size() {
        let item = |value| encode_item(&Attributes::from_iter([("value", value)]));
        let list = |count| item(AttributeValue::L(vec![AttributeValue::N(1u64.into()); count]));
        assert!(!Cost::of(&item(AttributeValue::S("x".repeat(400_000)))).needs_turn());
        assert!(!Cost::of(&list(1_000)).needs_turn() && Cost::of(&list(10_000)).needs_turn());

        let [text, digits] = [item(AttributeValue::S("x".repeat(400_000))), list(40_000)]
            .map(|item| Format::Compact.convert_owned(item));
        assert!(!Cost::of(&text).needs_turn() && !Cost::of_conversion(Format::Archive, &text).needs_turn());
        assert!(Cost::of(&digits).needs_turn() && Cost::of_conversion(Format::Archive, &digits).needs_turn());
        assert!(
            !Cost::of_read(Some(&digits)).needs_turn()
                && !Cost::of_conversion(Format::Compact, &digits).needs_turn()
        );
    }
}
