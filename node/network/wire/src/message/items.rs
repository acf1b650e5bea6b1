//! Item requests to one partition, and their responses.

use evenkeel_model::item::ReturnContent;
use evenkeel_model::{Generation, PartitionId, Slot};
use rkyv::with::{InlineAsBox, Map};
use rkyv::{Archive, Serialize};

/// Reads one item.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Get<'a> {
    pub partition: PartitionId,
    pub generation: Generation,
    /// Whether the read is strongly consistent, which only the leader serves. Otherwise any replica serves it.
    pub consistent: bool,
    /// The encoded key.
    #[rkyv(with = InlineAsBox)]
    pub key: &'a [u8],
}

/// The response to [`Get`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct GetResponse<'a> {
    /// The stored item, if there is one.
    #[rkyv(with = Map<InlineAsBox>)]
    pub item: Option<&'a [u8]>,
}

/// An idempotency token: a retried write is applied once and returns its first outcome.
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteToken {
    /// Chosen at random by the sender.
    pub session: u128,
    /// Increases with each write.
    pub sequence: u64,
    /// The lowest sequence still awaiting a response. Lower ones are never retried.
    pub lowest: u64,
}

/// A write's token, and whether it is a retry.
#[derive(Archive, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum Attempt {
    /// No token, so a retry is applied again.
    #[default]
    Unnamed = 0,
    /// The first attempt of a write.
    First(WriteToken) = 1,
    /// An earlier attempt may have arrived.
    Again(WriteToken) = 2,
}

impl Attempt {
    /// The next attempt of the same write, when this one may have arrived.
    pub fn again(self) -> Attempt {
        match self {
            Attempt::First(token) => Attempt::Again(token),
            attempt => attempt,
        }
    }
}

/// Write options: condition, token and return values.
#[derive(Archive, Serialize, Clone, Copy, Debug, Default)]
pub struct WriteOptions<'a> {
    /// What to return of the old item.
    pub return_old: ReturnContent,
    /// What to return of the new item.
    pub return_new: ReturnContent,
    /// Whether a failed condition returns the current item.
    pub return_old_on_failure: bool,
    /// The write's token.
    pub attempt: Attempt,
    /// The condition that the present item must meet, encoded by `expression::Condition::encode`.
    #[rkyv(with = Map<InlineAsBox>)]
    pub condition: Option<&'a [u8]>,
}

/// Replaces one item.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Put<'a> {
    pub partition: PartitionId,
    pub generation: Generation,
    pub options: WriteOptions<'a>,
    /// The encoded key.
    #[rkyv(with = InlineAsBox)]
    pub key: &'a [u8],
    /// The item, in an item format that the receiver reads.
    #[rkyv(with = InlineAsBox)]
    pub item: &'a [u8],
}

/// Deletes one item; not an error if there is none.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Delete<'a> {
    pub partition: PartitionId,
    pub generation: Generation,
    pub options: WriteOptions<'a>,
    /// The encoded key.
    #[rkyv(with = InlineAsBox)]
    pub key: &'a [u8],
}

/// Ends a write that has a token, without attempting it. The response is [`Written`] if an attempt was applied. Otherwise
/// it is [`ConditionFailed`], and no attempt will ever be applied. Since release 0.4.0.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct CancelWrite<'a> {
    pub partition: PartitionId,
    pub generation: Generation,
    /// The options of the write. Its condition is ignored.
    pub options: WriteOptions<'a>,
    /// The encoded key.
    #[rkyv(with = InlineAsBox)]
    pub key: &'a [u8],
}

/// Looks up a write that has a token, without any effect. The response is that of an attempt that was applied or finally
/// rejected, or else [`Done`](super::Done). Since release 0.5.0.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct FindWrite<'a> {
    pub partition: PartitionId,
    pub generation: Generation,
    /// The options of the write. Its condition is ignored.
    pub options: WriteOptions<'a>,
    /// The encoded key.
    #[rkyv(with = InlineAsBox)]
    pub key: &'a [u8],
}

/// Updates or creates one item.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Update<'a> {
    pub partition: PartitionId,
    pub generation: Generation,
    pub options: WriteOptions<'a>,
    /// The encoded key.
    #[rkyv(with = InlineAsBox)]
    pub key: &'a [u8],
    /// The key attributes, in an item format that the receiver reads. A missing item is created from them.
    #[rkyv(with = InlineAsBox)]
    pub key_item: &'a [u8],
    /// The update, encoded by `expression::Update::encode`.
    #[rkyv(with = InlineAsBox)]
    pub program: &'a [u8],
}

/// The response to [`Put`], [`Delete`] and [`Update`]: the write is durable.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Written<'a> {
    pub slot: Slot,
    /// The old item or its size-only header, if requested and present.
    #[rkyv(with = Map<InlineAsBox>)]
    pub old: Option<&'a [u8]>,
    /// The new item or its size-only header, if requested and present.
    #[rkyv(with = Map<InlineAsBox>)]
    pub new: Option<&'a [u8]>,
}

/// The response to a write whose condition does not hold: nothing was written.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct ConditionFailed<'a> {
    /// The current item, if requested and present.
    #[rkyv(with = Map<InlineAsBox>)]
    pub old: Option<&'a [u8]>,
}

/// Reads a page of consecutive items.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Range<'a> {
    pub partition: PartitionId,
    pub generation: Generation,
    /// As [`Get::consistent`].
    pub consistent: bool,
    /// Whether to begin at the upper end.
    pub reverse: bool,
    pub items_max: u32,
    /// Size limit by DynamoDB's rules. The item that reaches it is the last.
    pub bytes_max: u32,
    /// Inclusive lower bound.
    #[rkyv(with = InlineAsBox)]
    pub lower: &'a [u8],
    /// Exclusive upper bound; `None` if unbounded.
    #[rkyv(with = Map<InlineAsBox>)]
    pub upper: Option<&'a [u8]>,
    /// The filter, encoded by `expression::Condition::encode`. Filtered-out items still count towards the limits.
    #[rkyv(with = Map<InlineAsBox>)]
    pub filter: Option<&'a [u8]>,
}

impl Range<'_> {
    /// The smallest consistent read of the catalogue. Its response has the leader's applied slot.
    pub const CATALOGUE: Self = Range {
        partition: PartitionId::CATALOGUE,
        generation: Generation(1),
        consistent: true,
        reverse: false,
        items_max: 1,
        bytes_max: 1,
        lower: &[],
        upper: None,
        filter: None,
    };
}

/// One item of a [`Page`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Row<'a> {
    /// The encoded key.
    #[rkyv(with = InlineAsBox)]
    pub key: &'a [u8],
    /// The stored item.
    #[rkyv(with = InlineAsBox)]
    pub item: &'a [u8],
}

/// The response to [`Range`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Page<'a> {
    /// The slot up to which the partition had applied its log when it read.
    pub applied: Slot,
    /// Whether the range has more items after the last one examined.
    pub more: bool,
    /// How many items were examined, whether they are in the page or not.
    pub scanned: u32,
    /// Their size by DynamoDB's rules, in bytes.
    pub scanned_bytes: u64,
    /// The encoded key of the item examined last, if there was one.
    #[rkyv(with = Map<InlineAsBox>)]
    pub last: Option<&'a [u8]>,
    /// The items in the order asked for.
    pub rows: Vec<Row<'a>>,
}

/// The response to a [`Range`] whose [hint](crate::hint) selects only the count.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct CountedPage<'a> {
    /// The page, without rows.
    pub page: Page<'a>,
    /// How many items passed the filter.
    pub count: u32,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DecodeError, Kind, decode, encode, frame};
    use evenkeel_model::item::ArchivedReturnContent;

    #[test]
    fn a_put_is_read_in_place_as_it_was_written() {
        let put = Put {
            partition: PartitionId(7),
            generation: Generation(2),
            options: WriteOptions { return_old: ReturnContent::Item, ..WriteOptions::default() },
            key: b"key",
            item: &[9; 1000],
        };
        let frame = frame::open(encode(&put, 5, 0)).unwrap();
        let read = decode::<Put>(&frame).unwrap();
        assert_eq!(
            (&*read.key, &*read.item, read.options.return_old),
            (&b"key"[..], &[9u8; 1000][..], ArchivedReturnContent::Item)
        );
        assert_eq!(PartitionId::from(&read.partition), PartitionId(7));
        assert_eq!(
            decode::<Get>(&frame).err(),
            Some(DecodeError::Kind { found: Kind::Put as u16, expected: Kind::Get })
        );
    }
}
