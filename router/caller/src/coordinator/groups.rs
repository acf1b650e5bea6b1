//! Groups the items of a multi-item request by partition.

use crate::request::check_payload;
use crate::{Caller, Destination, Error, Options, Transport, join_all};
use evenkeel_model::PartitionId;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::limits::TRANSACTION_ALONE_BYTES_MAX;

/// One item of a request.
#[derive(Clone, Copy)]
pub(crate) struct Part<'a> {
    pub(crate) table: &'a TableRow,
    pub(crate) key: &'a [u8],
    pub(crate) bytes: usize,
}

/// The request indexes of one partition's items.
struct Group {
    partition: PartitionId,
    bytes: usize,
    indexes: Vec<usize>,
}

impl Group {
    fn can_take(&self, part: &Part<'_>, items_max: usize) -> bool {
        self.indexes.len() < items_max && self.bytes + part.bytes <= TRANSACTION_ALONE_BYTES_MAX
    }
}

impl<'a> Part<'a> {
    pub(crate) fn destination(&self) -> Destination<'a> {
        Destination::owner(self.table, self.key)
    }
}

impl<T: Transport> Caller<'_, T> {
    /// Splits item indexes into single-partition groups of bounded size, preserving order. If the previous groups
    /// `were_wrong`, waits for a fresh look-up of each item.
    pub(crate) async fn grouped(
        self,
        parts: &[Part<'_>],
        items_max: usize,
        options: Options<'_, T>,
        were_wrong: bool,
    ) -> Result<Vec<Vec<usize>>, Error> {
        parts.iter().try_for_each(|part| check_payload(part.bytes))?;
        let finding: Vec<_> =
            parts.iter().map(|part| self.partition_of(part.destination(), options, were_wrong)).collect();
        let found = join_all(finding).await;
        let mut groups: Vec<Group> = Vec::new();
        for ((index, part), route) in parts.iter().enumerate().zip(found) {
            let partition = route?.partition;
            let can_take = |group: &Group| group.partition == partition && group.can_take(part, items_max);
            match groups.iter().position(can_take) {
                Some(at) => {
                    groups[at].indexes.push(index);
                    groups[at].bytes += part.bytes;
                }
                None => groups.push(Group { partition, bytes: part.bytes, indexes: vec![index] }),
            }
        }
        Ok(groups.into_iter().map(|group| group.indexes).collect())
    }
}
