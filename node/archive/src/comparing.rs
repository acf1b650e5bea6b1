//! Holds copies and the archive against each other.
//!
//! ```text
//! all copies agree at a mark ── the archive gives the same? ── yes: the base it began with is sure now
//!                                                           └─ no, and that base goes back to one copy: that one was wrong
//!                                                           └─ no, and it is sure: somebody has to know of it
//! ```
//!
//! Nobody can say who is right if a sure archive and all copies differ. So nothing is repaired then: what the archive gave is
//! kept aside, and it begins anew.

use crate::archiver::Archiver;
use crate::base::{BaseWriter, Shelf};
use crate::counts::add;
use crate::limits::{MARKS_WAITING_MAX, RANGES_MAX, SENT_PATIENCE};
use crate::live::{Content, Lost, Unmade};
use crate::wanted::{Lacking, RebuildError, Until, Wanted};
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{Generation, PartitionId, Slot};
use evenkeel_partition::{Agreed, Partition};
use evenkeel_storage::attributed;
use evenkeel_wire::message::{KeyRange, ReferenceCompared};
use std::cell::{Cell, RefCell};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};

/// How often a comparison says how far it is, in items.
const TOLD_EVERY: u64 = 10_000;

/// What a core knows of such comparisons.
pub(crate) struct References {
    /// There is one at a time.
    turn: Semaphore,
    /// Marks at which all copies of a partition were equal, the newest of each.
    marks: RefCell<BTreeMap<PartitionId, Agreed>>,
    new: Notify,
    /// The partition whose mark was looked at last.
    last: Cell<PartitionId>,
    /// The last comparisons that somebody asked for.
    compared: RefCell<BTreeMap<PartitionId, ReferenceCompared>>,
}

impl Default for References {
    fn default() -> References {
        let (marks, new, last, compared) = Default::default();
        References { turn: Semaphore::new(1), marks, new, last, compared }
    }
}

impl References {
    /// The next mark to look at: each partition has its turn.
    fn next_mark(&self) -> Option<Agreed> {
        let mut marks = self.marks.borrow_mut();
        let next = marks.range((Excluded(self.last.get()), Unbounded)).next().or_else(|| marks.iter().next());
        let id = *next?.0;
        self.last.set(id);
        marks.remove(&id)
    }

    fn note(&self, id: PartitionId, change: impl FnOnce(&mut ReferenceCompared)) {
        if let Some(compared) = self.compared.borrow_mut().get_mut(&id) {
            change(compared);
        }
    }
}

/// Ranges of keys that hold what differs.
#[derive(Debug, Default)]
struct Differing {
    ranges: Vec<KeyRange>,
    /// The last key differed too.
    is_open: bool,
    items: u64,
}

impl Differing {
    /// Takes in the next key.
    fn add(&mut self, key: &[u8], is_same: bool) {
        self.items += 1;
        let belongs = self.is_open || self.ranges.len() >= RANGES_MAX;
        self.is_open = !is_same;
        if is_same {
            return;
        }
        let upper = Some([key, &[0]].concat());
        match self.ranges.last_mut().filter(|_| belongs) {
            Some(last) => last.upper = upper,
            None => self.ranges.push(KeyRange { lower: key.to_vec(), upper }),
        }
    }
}

impl<D: Disk, R: Runtime> Archiver<D, R> {
    /// Hears at which marks copies were found equal.
    pub(crate) fn take_agreed(&self) {
        let mut marks = self.references.marks.borrow_mut();
        for agreed in self.shard.take_agreed() {
            if marks.len() < MARKS_WAITING_MAX || marks.contains_key(&agreed.partition) {
                marks.insert(agreed.partition, agreed);
                self.references.new.notify_one();
            }
        }
    }

    /// Holds the archive against what copies agreed on, one mark after the other.
    pub(crate) async fn check_marks(self: &Rc<Self>) {
        loop {
            let Some(agreed) = self.references.next_mark() else {
                self.references.new.notified().await;
                continue;
            };
            let turn = self.references.turn.acquire().await.expect("it is never closed");
            let checked = self.check(agreed).await;
            // Whoever asks for a comparison does not wait for the pause.
            drop(turn);
            match checked {
                Ok(bytes) => self.rest_after(bytes).await,
                Err(error) => self.failed(&error),
            }
        }
    }

    /// Reads no faster than it may.
    async fn rest_after(&self, bytes: u64) {
        let bytes_per_second = (self.settings.reference_bytes_per_second)().max(1);
        self.runtime.sleep(Duration::from_millis(bytes.saturating_mul(1000) / bytes_per_second)).await;
    }

    /// Rebuilds what copies held at a mark; yields how long that was.
    async fn check(self: &Rc<Self>, agreed: Agreed) -> Result<u64, RebuildError> {
        let Agreed { partition: id, generation, mark, copies } = agreed;
        let Some(partition) = self.led(id, generation) else { return Ok(0) };
        let is_sent = self.runtime.within(SENT_PATIENCE, self.until_archived(&partition, mark.slot)).await;
        let wanted = self.wanted(partition.row(), Until::Slot(mark.slot));
        drop(partition);
        if is_sent.is_none() {
            return Ok(0);
        }
        let rebuilt = match self.courier.hash(wanted.clone()).await {
            // It began after the mark.
            Err(RebuildError::Lacking(Lacking::Earlier { from: Some(_), .. })) => return Ok(0),
            Err(RebuildError::Lacking(_) | RebuildError::Spoilt { .. }) => {
                self.begin_anew(id, generation, Lost::Missing);
                return Ok(0);
            }
            rebuilt => rebuilt?,
        };
        add(&self.counts.references, 1);
        let base = rebuilt.base.filter(|_| !rebuilt.is_sure);
        if rebuilt.hash == mark.content_hash {
            // A single copy confirms nothing but itself, and a half only its own keys of what the whole held.
            if let Some(base) = base.filter(|(folder, _)| copies > 1 && folder.partition == id) {
                self.courier.confirm(base).await?;
            }
        } else if let Some((_, base)) = base {
            tracing::warn!(
                partition = id.0,
                "the archived snapshot came from a divergent replica; taking a new one"
            );
            self.begin_anew(id, generation, Lost::Since(base.time));
        } else {
            add(&self.counts.differences, 1);
            tracing::error!(
                partition = id.0,
                slot = mark.slot.0,
                "the archive differs from all replicas; run `evenkeel partition scrub --reference` for details"
            );
            self.keep_archived(wanted, generation, mark.slot).await?;
            self.begin_anew(id, generation, Lost::Nothing);
        }
        Ok(rebuilt.bytes)
    }

    /// Keeps aside what the archive gives as of a slot.
    async fn keep_archived(
        &self,
        wanted: Wanted,
        generation: Generation,
        slot: Slot,
    ) -> Result<(), RebuildError> {
        let put = async |name: String, object: Bytes| self.put(name, object).await;
        let writer = self.runtime.random();
        let mut base = BaseWriter::new(wanted.folder, generation, slot, writer, Shelf::Kept, put);
        let mut items = self.courier.rebuild(wanted).items();
        while let Some(item) = items.next().await {
            base.add(&item.key, &item.image).await?;
        }
        let rebuilt = items.end().await?;
        base.finish(rebuilt.at, rebuilt.time, rebuilt.is_sure).await?;
        Ok(())
    }

    /// Compares what a partition that is led here holds with what the archive gives, if `begin` and none is under way;
    /// tells how far the last comparison is.
    pub fn compare_reference(
        self: &Rc<Self>,
        partition: &Rc<Partition<D, R>>,
        begin: bool,
    ) -> ReferenceCompared {
        let id = partition.row().id;
        let mut compared = self.references.compared.borrow_mut();
        let last = compared.get(&id).cloned().unwrap_or_default();
        let is_under_way = last.number > 0 && !last.is_over;
        if !begin || is_under_way {
            return last;
        }
        if compared.len() >= MARKS_WAITING_MAX {
            compared.retain(|_, one| !one.is_over);
        }
        let begun = ReferenceCompared { number: last.number + 1, ..ReferenceCompared::default() };
        compared.insert(id, begun.clone());
        drop(compared);
        let (this, partition) = (Rc::clone(self), Rc::clone(partition));
        self.spawn(attributed(id, async move {
            let failure = this.compare(&partition).await.err().map(|error| error.to_string());
            this.references.note(id, |compared| (compared.is_over, compared.failure) = (true, failure));
        }));
        begun
    }

    async fn compare(&self, partition: &Partition<D, R>) -> Result<(), Unmade> {
        let _turn = self.references.turn.acquire().await.expect("it is never closed");
        let (pinned, at, _) = partition.content()?;
        let id = partition.row().id;
        self.references.note(id, |compared| compared.slot = at.slot);
        let sent = self.runtime.within(SENT_PATIENCE, self.until_archived(partition, at.slot)).await;
        sent.ok_or(Unmade::Unsent)?;
        let mut wanted = self.wanted(partition.row(), Until::Slot(at.slot));
        loop {
            let compared = self.differences(id, Content::new(pinned.clone()), &wanted).await;
            match &compared {
                // Others may stand in for that object.
                Err(Unmade::Archive(RebuildError::Spoilt { name, .. }))
                    if wanted.without.insert(name.clone()) => {}
                _ => return compared,
            }
        }
    }

    async fn differences(
        &self,
        id: PartitionId,
        mut content: Content<D, R>,
        wanted: &Wanted,
    ) -> Result<(), Unmade> {
        let mut archived = self.courier.rebuild(wanted.clone()).items();
        let (mut here, mut there) = (content.next(self).await?, archived.next().await);
        let mut found = Differing::default();
        loop {
            let order = match (&here, &there) {
                (None, None) => break,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((key, _)), Some(item)) => key[..].cmp(&item.key),
            };
            let images =
                (here.as_ref().map(|(_, image)| &image[..]), there.as_ref().map(|item| &item.image[..]));
            let is_same = order.is_eq() && images.0 == images.1;
            match (&here, &there) {
                (Some((key, _)), _) if order.is_le() => found.add(key, is_same),
                (_, Some(item)) => found.add(&item.key, false),
                _ => {}
            }
            if order.is_le() {
                here = content.next(self).await?;
            }
            if order.is_ge() {
                there = archived.next().await;
            }
            if found.items.is_multiple_of(TOLD_EVERY) {
                self.references.note(id, |compared| compared.items = found.items);
            }
        }
        archived.end().await?;
        let Differing { ranges, items, .. } = found;
        self.references.note(id, |compared| (compared.ranges, compared.items) = (ranges, items));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_that_differ_are_one_range_and_what_is_too_much_goes_into_the_last_one() {
        let range = |lower: &[u8], last: &[u8]| KeyRange {
            lower: lower.to_vec(),
            upper: Some([last, &[0]].concat()),
        };
        let mut found = Differing::default();
        for (key, is_same) in [(1, false), (2, false), (3, true), (4, false), (5, true)] {
            found.add(&[key], is_same);
        }
        assert_eq!((&found.ranges[..], found.items), (&[range(&[1], &[2]), range(&[4], &[4])][..], 5));
        for key in 0..=255 {
            found.add(&[6, key], key % 2 == 0);
        }
        assert_eq!(found.ranges.len(), RANGES_MAX);
        assert_eq!(found.ranges.last().unwrap().upper, range(&[], &[6, 255]).upper);
    }
}
