//! The application, which fills the table and later writes to it again.

use super::{Case, HOME, Run};
use crate::regions::client::Action;
use crate::regions::{Checked, SECOND};
use evenkeel_wire::Cause;

/// The table counts as full after this many rejections. A flush between them may free some space.
const REJECTIONS: usize = 4;
/// For how long writes may fail for other reasons than a full disk.
const OUTAGE_NS_MAX: u64 = 60 * SECOND;
/// Every Nth item has a TTL, and the application leaves it to expire.
const EXPIRING_EVERY: usize = 8;

impl Run {
    /// Keys are sorted, so the application alternates between the halves.
    pub(super) fn key(&self, number: usize) -> usize {
        number % 2 * (self.sim.items.count() / 2) + number / 2
    }

    pub(super) fn expires(&self, number: usize) -> bool {
        self.disks.case == Case::Random && number.is_multiple_of(EXPIRING_EVERY)
    }

    fn next_number(&self) -> Checked<usize> {
        let number = self.used_keys.replace(self.used_keys.get() + 1);
        if number < self.sim.items.count() { Ok(number) } else { Err("the disks never fill".to_owned()) }
    }

    /// Writes new items until the disks are full. Returns how many writes were accepted.
    pub(super) async fn fill(&self) -> Checked<usize> {
        let sim = &self.sim;
        let (mut accepted, mut rejected) = (0, 0);
        let mut answered_ns = sim.now_ns();
        while rejected < REJECTIONS {
            let number = self.next_number()?;
            let key = self.key(number);
            let result = if self.expires(number) {
                sim.write(HOME, key, Action::Lease(2 + sim.below(8))).await.map(drop)
            } else if sim.setup.has_ledger && !self.expires(number + 1) && sim.once_in(5) {
                let other = self.key(self.next_number()?);
                sim.transact(HOME, &[(key, Action::Put), (other, Action::Put)], sim.below(50)).await
            } else {
                sim.write(HOME, key, Action::Put).await.map(drop)
            };
            match (result, sim.regions[HOME].last_cause.take()) {
                (Ok(()), _) => accepted += 1,
                (Err(_), Some(cause)) if cause.is_disk_full() => {
                    self.note_rejection(cause);
                    rejected += 1;
                    sim.sleep(500).await;
                }
                (Err(error), Some(Cause::OutcomeUnknown)) if !self.disks.has_crashes => {
                    return Err(format!("a full disk is not reported clearly: {error}"));
                }
                (Err(error), _) if sim.now_ns() > answered_ns + OUTAGE_NS_MAX => {
                    return Err(format!("puts fail without naming a full disk: {error}"));
                }
                (Err(_), _) => {
                    sim.sleep(200).await;
                    continue;
                }
            }
            answered_ns = sim.now_ns();
            sim.sleep(1 + sim.below(20)).await;
        }
        Ok(accepted)
    }

    /// Discards stream records and fills their space, until discarding frees nothing.
    pub(super) async fn replace_records_with_items(&self) -> Checked {
        loop {
            self.discard_records(HOME).await?;
            self.sim.sleep(2_000).await;
            if self.fill().await? == 0 {
                return Ok(());
            }
        }
    }

    pub(super) fn note_rejection(&self, cause: Cause) {
        let event = match cause {
            Cause::QuorumFull => "rejected for a full quorum",
            Cause::IndexFull => "rejected for a full index",
            Cause::StreamFull => "rejected for a full stream",
            _ => "rejected for a full disk",
        };
        self.sim.note(HOME, event);
    }

    /// Checks that acknowledged writes are there and rejected ones are not, before deletes hide that.
    pub(super) async fn check_items(&self) -> Checked {
        let sim = &self.sim;
        for key in (0..self.used_keys.get()).map(|number| self.key(number)) {
            sim.until("a read on a full disk", async || sim.read(HOME, key).await).await?;
            sim.oracle.borrow().check_reads(key)?;
        }
        Ok(())
    }

    /// Writes `count` items into the space that was freed.
    pub(super) async fn refill(&self, count: usize) -> Checked {
        let sim = &self.sim;
        for key in (0..count.max(1)).map(|number| self.key(number)) {
            sim.until("a put after space was freed", async || sim.write(HOME, key, Action::Put).await)
                .await?;
        }
        Ok(())
    }
}
