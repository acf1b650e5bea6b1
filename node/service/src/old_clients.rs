//! Converts responses for clients, routers and nodes that read only version 1 items.
//!
//! That format is up to 17 times larger, so each limit on a response is applied again after the conversion.

use crate::limits::CONVERTED_PAGE_BYTES_MAX;
use evenkeel_changes::handlers::Records;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::changes::FeedPosition;
use evenkeel_model::compact::Format;
use evenkeel_partition::{Outcome, PrepareOutcome, RESPONSE_BYTES_MAX, ReadError, Shard, TransactionalRead};
use std::borrow::Cow;
use std::rc::Rc;

type Image = Rc<[u8]>;

/// Converts items on a shard, without holding its core.
pub(crate) struct Downgrade<'a, D: Disk, R: Runtime>(pub &'a Shard<D, R>, pub &'a R);

impl<D: Disk, R: Runtime> Downgrade<'_, D, R> {
    /// Returns the converted size.
    async fn item(&self, item: &mut Image) -> usize {
        if let Cow::Owned(converted) = self.0.convert_in_turn(Format::Archive, item).await {
            *item = converted.into();
            self.1.yield_if_due().await;
        }
        item.len()
    }

    pub(crate) async fn write(&self, outcome: &mut Outcome) {
        let items = match outcome {
            Outcome::Written(written) => [written.old.as_mut(), written.new.as_mut()],
            Outcome::ConditionFailed { old, .. } => [old.as_mut(), None],
        };
        for item in items.into_iter().flatten() {
            self.item(item).await;
        }
    }

    /// Returns whether the rows still fit into a frame. If not, some are left unconverted.
    pub(crate) async fn page(&self, rows: &mut [(Rc<[u8]>, Image)]) -> bool {
        let mut bytes = 0;
        for (key, item) in rows {
            bytes += key.len() + self.item(item).await;
            if bytes > CONVERTED_PAGE_BYTES_MAX {
                return false;
            }
        }
        true
    }

    /// Ends the records before the first that does not fit into the frame.
    pub(crate) async fn records(&self, records: &mut Records) {
        let mut bytes = 0;
        for (at, (key, change)) in records.rows.iter_mut().enumerate() {
            if let Cow::Owned(converted) = self.0.convert_change_in_turn(Format::Archive, change).await {
                *change = converted.into();
                self.1.yield_if_due().await;
            }
            bytes += key.len() + change.len();
            if bytes > CONVERTED_PAGE_BYTES_MAX {
                let suffix = &key[key.len() - FeedPosition::default().to_bytes().len()..];
                records.next = Some(FeedPosition::from_bytes(suffix).expect("a key ends with its position"));
                records.rows.truncate(at);
                return;
            }
        }
    }

    /// Omits the old items beyond the limit of a response, as the partition does.
    pub(crate) async fn prepare(&self, outcome: &mut PrepareOutcome) {
        use PrepareOutcome::{Done, Ready, Refused};
        let (Ready(results) | Done(results) | Refused(results)) = outcome else { return };
        let mut bytes = 0;
        for result in results {
            if let Some(old) = result.old.as_mut().filter(|_| bytes <= RESPONSE_BYTES_MAX) {
                bytes += self.item(old).await;
            }
            result.old.take_if(|_| bytes > RESPONSE_BYTES_MAX);
        }
    }

    /// After [`ReadError::TooLarge`], a coordinator reads the items one by one.
    pub(crate) async fn transactional_read(&self, read: &mut TransactionalRead) -> Result<(), ReadError> {
        let mut bytes = 0;
        for item in read.items.iter_mut().filter_map(|(_, item)| item.as_mut()) {
            bytes += self.item(item).await;
            if bytes > RESPONSE_BYTES_MAX {
                return Err(ReadError::TooLarge(bytes));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::with_partition;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};
    use evenkeel_model::changes::{Cause, Change};
    use evenkeel_model::{AttributeValue, Attributes, Slot, TableId, compact, encode_item};
    use evenkeel_partition::{ActionResult, FaultKind, Sizes};

    /// Runs a test with one item in both formats. It has 3.6 MB in version 1.
    fn check(test: impl AsyncFnOnce(Downgrade<'_, MemoryDisk, TestRuntime>, Image, Image)) {
        let (runtime, disk) = (TestRuntime::new(1), MemoryDisk::automatic());
        let shard = with_partition(&runtime, &disk);
        let digits = AttributeValue::L(vec![AttributeValue::N(1u64.into()); 130_000]);
        let item = Attributes::from_iter([("digits", digits)]);
        let (stored, expected) = (compact::encode(&item).into(), encode_item(&item).into());
        runtime.block_on(&disk, test(Downgrade(&shard, &runtime), stored, expected));
    }

    #[test]
    fn a_failed_condition_returns_version_1() {
        check(async |downgrade, stored, expected| {
            let mut outcome =
                Outcome::ConditionFailed { old: Some(stored), sizes: Sizes { old: None, new: None } };
            downgrade.write(&mut outcome).await;
            assert!(matches!(outcome, Outcome::ConditionFailed { old: Some(old), .. } if old == expected));
        });
    }

    #[test]
    fn a_page_that_outgrows_its_frame_is_reported() {
        check(async |downgrade, stored, expected| {
            let mut rows = vec![(Image::from([1]), stored); 5];
            assert!(downgrade.page(&mut rows[..4]).await);
            assert!(rows[..4].iter().all(|(_, item)| *item == expected));
            assert!(!downgrade.page(&mut rows).await);
        });
    }

    #[test]
    fn stream_records_resume_inside_an_entry() {
        check(async |downgrade, stored, expected| {
            let position = |ordinal| FeedPosition { slot: Slot(4), ordinal };
            let row = |ordinal, item: &[u8]| {
                let (cause, index, old, new) = (Cause::Request, TableId(0), Some(item), Some(item));
                let change = Change {
                    cause,
                    stream: 1,
                    index,
                    key: b"key",
                    old,
                    old_is_whole: true,
                    new,
                    new_is_whole: true,
                };
                ([&[9][..], &position(ordinal).to_bytes()].concat(), Image::from(change.encode()))
            };
            let rows = (0..3).map(|ordinal| row(ordinal, &stored)).collect();
            let mut records = Records { rows, ..Records::default() };
            downgrade.records(&mut records).await;
            assert!(records.rows == [row(0, &expected), row(1, &expected)]);
            assert_eq!(records.next, Some(position(2)));
        });
    }

    #[test]
    fn transactions_keep_their_response_limit() {
        check(async |downgrade, stored, expected| {
            let result =
                ActionResult { kind: FaultKind::ConditionFailed, old: Some(stored.clone()), bytes: 1 };
            let mut outcome = PrepareOutcome::Refused(vec![result; 4]);
            downgrade.prepare(&mut outcome).await;
            let PrepareOutcome::Refused(results) = outcome else { panic!("the outcome has changed") };
            let olds = results.iter().map(|result| result.old.as_ref());
            assert!(olds.eq([Some(&expected), Some(&expected), None, None]));

            let mut read = TransactionalRead { is_steady: true, items: vec![(1, Some(stored)); 3] };
            assert!(matches!(downgrade.transactional_read(&mut read).await, Err(ReadError::TooLarge(_))));
        });
    }
}
