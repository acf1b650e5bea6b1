//! Several items in one entry of the log.

use super::Partition;
use super::write::{Proposal, stamped};
use crate::error::WriteError;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{ItemView, StoredHeader};
use evenkeel_storage::{Entry, Operation};
use std::rc::Rc;

/// An item that is to be written, or nothing to delete the one that is there.
pub(crate) type Checked<'a> = (Rc<[u8]>, Option<(&'a [u8], StoredHeader)>);

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Replaces or deletes several items at once: readers see all of that or nothing. Each change is a key with its
    /// item, as `model::encode_item` made it. The write must be made in this reign ([`Partition::reign`]), and the
    /// caller has nobody else write these keys. Chosen when it returns.
    ///
    /// # Errors
    /// See [`WriteError`]; as after [`Partition::write`], all of it may be chosen or nothing.
    pub async fn write_all(
        &self,
        changes: &[(Vec<u8>, Option<Vec<u8>>)],
        reign: u64,
    ) -> Result<(), WriteError> {
        self.count_request();
        let checked = self.check_all(changes.iter().map(|(key, item)| (&key[..], item.as_deref())))?;
        if checked.is_empty() {
            return Ok(());
        }
        self.lead().await?;
        self.retention().spare_room().await?;
        let proposal = self.propose_all(&checked, reign)?;
        self.life.chosen(proposal).await
    }

    /// Checks items that are to be written together, or nothing in the place of those that go.
    pub(crate) fn check_all<'a>(
        &self,
        changes: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Result<Vec<Checked<'a>>, WriteError> {
        let check = |(key, item): (&'a [u8], Option<&'a [u8]>)| -> Result<Checked<'a>, WriteError> {
            self.check_key(key)?;
            let item = item.map(|item| Ok::<_, WriteError>((item, ItemView::check(item)?.header())));
            Ok((Rc::from(key), item.transpose()?))
        };
        changes.map(check).collect()
    }

    /// Proposes rows in one entry. Nothing is awaited here.
    pub(crate) fn propose_all(&self, changes: &[Checked<'_>], reign: u64) -> Result<Proposal, WriteError> {
        self.check_open()?;
        self.check_term(reign)?;
        let proposed = self.propose_next(&mut self.group.borrow_mut(), |slot, timestamp| {
            let operation = |(key, item): &Checked<'_>| match *item {
                Some((item, header)) => {
                    Operation::Put { key: key.clone(), image: stamped(item, header, slot, timestamp) }
                }
                None => Operation::Delete { key: key.clone() },
            };
            Entry { slot, timestamp, operations: changes.iter().map(operation).collect(), ..Entry::default() }
        });
        let slot = proposed.map_err(|refused| self.not_written(refused))?;
        Ok(Proposal { slot, reign })
    }
}
