//! What must hold before a write reads its item.
//!
//! Both write paths go through the lists here. Where a precondition is not met, [`Partition::write`] waits or fails, and
//! [`Partition::try_write`] declines. A precondition can lapse during a later wait, so those that safety depends on are
//! checked again at the proposal, which both paths share too.

use super::{Partition, WriteOptions};
use crate::error::WriteError;
use crate::gate::{Admission, WriteDemand};
use evenkeel_host::{Disk, Runtime};

#[derive(Clone, Copy)]
pub(super) enum Precondition {
    ValidKey,
    /// This member leads, and its clock may stamp writes.
    Leader,
    /// The [gate](crate::gate) lets it go.
    Admitted,
    /// No transaction has locked the key.
    Unlocked,
    /// The table's features allow the write without measuring its item collection.
    FeaturesAllow,
    /// The table is below its storage quota.
    WithinQuota,
}

impl Precondition {
    /// Only the leader of the key's partition can look up the write's token.
    pub const BEFORE_TOKEN: &[Self] = &[Self::ValidKey, Self::Leader];
    /// These follow the token, because they must not reject a write that another attempt has applied.
    pub const AFTER_TOKEN: &[Self] =
        &[Self::Admitted, Self::Unlocked, Self::FeaturesAllow, Self::WithinQuota];
}

/// Why a write must not grow its item.
#[derive(Clone, Copy)]
pub(crate) enum SizeLimit {
    Collection,
    Quota,
}

impl From<SizeLimit> for WriteError {
    fn from(limit: SizeLimit) -> WriteError {
        match limit {
            SizeLimit::Collection => WriteError::CollectionFull,
            SizeLimit::Quota => WriteError::OverQuota,
        }
    }
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Whether a write is new and meets all preconditions now. Has no effect.
    #[inline]
    pub(super) fn meets_preconditions(&self, key: &[u8], options: &WriteOptions<'_>) -> bool {
        Precondition::BEFORE_TOKEN.iter().all(|&precondition| self.is_met(precondition, key, options))
            && Precondition::AFTER_TOKEN.iter().all(|&precondition| self.is_met(precondition, key, options))
            && self.is_new(options)
    }

    /// Whether this replica knows of no other attempt of a write, whose outcome it would return.
    #[inline]
    pub fn is_new(&self, options: &WriteOptions<'_>) -> bool {
        self.token_of_other_attempt(options).is_none()
    }

    /// Waits for each of these preconditions in turn, or rejects the write. Returns the limit that it has reached, if any.
    pub(super) async fn await_preconditions(
        &self,
        preconditions: &[Precondition],
        key: &[u8],
        options: &WriteOptions<'_>,
    ) -> Result<Option<SizeLimit>, WriteError> {
        let mut limit = None;
        for &precondition in preconditions {
            match precondition {
                // Runs even if it is met, because it also keeps a replica of a global table that is not serving from
                // reporting a failed condition. An inline write never reports one.
                Precondition::FeaturesAllow => {
                    let is_full = self.features.is_any() && self.changelog().is_full_for(key).await?;
                    limit = is_full.then_some(SizeLimit::Collection);
                }
                _ if self.is_met(precondition, key, options) => {}
                Precondition::ValidKey => self.check_key(key)?,
                Precondition::Leader => self.lead().await?,
                Precondition::WithinQuota => limit = Some(SizeLimit::Quota),
                // These two are boxed, because few writes need them.
                Precondition::Admitted => Box::pin(self.pass_gate()).await?,
                Precondition::Unlocked => Box::pin(self.transactions().until_unlocked(key)).await?,
            }
        }
        Ok(limit)
    }

    #[inline]
    pub(crate) fn is_over_quota(&self) -> bool {
        self.hub.tables_over_quota.borrow().contains(&self.row.table)
    }

    // Inlined so that the constant lists can be unrolled into plain checks.
    #[inline(always)]
    fn is_met(&self, precondition: Precondition, key: &[u8], options: &WriteOptions<'_>) -> bool {
        match precondition {
            Precondition::ValidKey => self.check_key(key).is_ok(),
            Precondition::Leader => {
                let group = self.group.borrow();
                group.leads() && !self.awaits_clock(&group)
            }
            Precondition::Admitted => {
                let admit = |demand: WriteDemand| self.admit(&demand, demand.arrived_ns);
                options.is_admitted || matches!(admit(self.internal_demand()), Admission::Go)
            }
            Precondition::Unlocked => !self.locks.holds(key),
            Precondition::WithinQuota => !self.is_over_quota(),
            Precondition::FeaturesAllow => {
                !self.features.is_any() || matches!(self.changelog().check_write(key), Ok(false))
            }
        }
    }
}
