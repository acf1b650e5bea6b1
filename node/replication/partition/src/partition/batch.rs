//! Several items in one entry of the log.

use super::Partition;
use super::encoding::{EncodedItem, checked};
use super::write::{Proposal, stamped};
use crate::error::WriteError;
use crate::hub::steps::Cost;
use evenkeel_host::{Disk, Runtime};
use evenkeel_storage::{Entry, Operation, Source};
use std::rc::Rc;

/// A validated put, or a delete if there is no item.
pub(crate) type ValidatedWrite<'a> = (Rc<[u8]>, Option<EncodedItem<'a>>);

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Atomically puts or deletes several items, each in either format. The write is fenced by the given
    /// tenure ([`Partition::tenure`]), and the caller must exclude other writers of these keys. Chosen on return.
    ///
    /// Calls `on_proposed` once the entry has its slot. A later write in the same tenure is chosen only if this one is, so
    /// it may build on it without waiting.
    ///
    /// # Errors
    /// See [`WriteError`]. As with [`Partition::write`], either all or none of it may be chosen.
    pub async fn write_pipelined(
        &self,
        changes: &[(Vec<u8>, Option<Vec<u8>>)],
        tenure: u64,
        on_proposed: impl FnOnce(),
    ) -> Result<(), WriteError> {
        self.count_request();
        let checked = changes.iter().map(|(key, item)| self.check_write(key, item.as_deref()));
        let checked = checked.collect::<Result<Vec<_>, _>>()?;
        if checked.is_empty() {
            return Ok(());
        }
        self.lead().await?;
        self.pass_gate().await?;
        let proposal = self.propose_all(Source::Proposal, &checked, tenure)?;
        on_proposed();
        self.committed(proposal).await
    }

    /// Validates a batch of puts and deletes, in steps.
    pub(crate) async fn check_all<'a>(
        &self,
        changes: &[(&[u8], Option<&'a [u8]>)],
    ) -> Result<Vec<ValidatedWrite<'a>>, WriteError> {
        let mut writes = Vec::with_capacity(changes.len());
        let mut spent = Cost::default();
        for &(key, item) in changes {
            self.hub.take_turn_in_loop(&mut spent, Cost::of_all(item)).await;
            writes.push(self.check_write(key, item)?);
        }
        Ok(writes)
    }

    fn check_write<'a>(&self, key: &[u8], item: Option<&'a [u8]>) -> Result<ValidatedWrite<'a>, WriteError> {
        self.check_key(key)?;
        Ok((Rc::from(key), item.map(|item| checked(item, self.item_format())).transpose()?))
    }

    /// Proposes rows in one entry. Nothing is awaited here.
    pub(crate) fn propose_all(
        &self,
        source: Source,
        changes: &[ValidatedWrite<'_>],
        tenure: u64,
    ) -> Result<Proposal, WriteError> {
        self.check_open()?;
        self.check_tenure(tenure)?;
        self.global().check_versioning(None)?;
        self.engine.admits_new_write(self.row.id)?;
        let proposed = self.propose_next_as(source, &mut self.group.borrow_mut(), |slot, timestamp| {
            let operation = |(key, item): &ValidatedWrite<'_>| match item {
                Some((item, header)) => {
                    Operation::Put { key: key.clone(), image: stamped(item, *header, slot, timestamp) }
                }
                None => Operation::Delete { key: key.clone() },
            };
            Entry { slot, timestamp, operations: changes.iter().map(operation).collect(), ..Entry::default() }
        });
        let slot = proposed.map_err(|refused| self.write_error(refused))?;
        Ok(Proposal { slot, tenure })
    }
}
