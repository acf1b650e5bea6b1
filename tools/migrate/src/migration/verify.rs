//! Compares source and target, also while the source takes writes.
//!
//! The scans only yield suspects. A suspect is different if the source does not change it, and it stays unequal until
//! the stream has delivered no earlier record for `--stream-timeout`.

use super::buckets::Buckets;
use super::checksum::Checksum;
use super::context::Context;
use super::drain::still_written;
use super::item::digest;
use super::job::Job;
use super::plan::check_pair;
use super::state::create_directory;
use super::table::{Table, delete_request, put_request};
use crate::error::{Error, Result};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

const SUSPECTS_PER_ROUND: usize = 10_000;
const READS_PER_SUSPECT_MIN: u32 = 3;
/// Lets the stream publish a write that a read has seen.
const REREAD_PAUSE: Duration = Duration::from_millis(500);
const REREAD_PAUSE_MAX: Duration = Duration::from_secs(5);
const SHOWN_MAX: usize = 20;

pub(super) struct Verifier<'a> {
    context: &'a Context<'a>,
    source: &'a Table<'a>,
    target: &'a Table<'a>,
    job: Option<&'a Job<'a>>,
    different: usize,
    repaired: usize,
    /// Keys that changed too often to be compared.
    changing: usize,
}

/// `--verify`: compares without writing to either side.
pub(super) async fn compare_only(context: &Context<'_>, names: &BTreeSet<String>) -> Result {
    let (directory, mut failures) = (&context.arguments.state, Vec::new());
    let existed = directory.exists();
    create_directory(directory)?;
    for name in names {
        let compare = async {
            let description = context.source.api.table(name).await?;
            check_pair(&description, &context.target.api.table(name).await?)?;
            let [source, target] = context.tables(&description);
            Verifier::new(context, &source, &target, None).compare_all(directory).await
        };
        match compare.await {
            Err(Error::Verification(failure)) => failures.push(failure),
            Err(Error::Precondition(failure)) => failures.push(format!("{name}: {failure}")),
            result => result?,
        }
    }
    if !existed {
        // Fails if a migration has begun to use it.
        let _ = std::fs::remove_dir(directory);
    }
    if failures.is_empty() { Ok(()) } else { Err(Error::Verification(failures.join("\n"))) }
}

impl<'a> Verifier<'a> {
    fn new(
        context: &'a Context<'a>,
        source: &'a Table<'a>,
        target: &'a Table<'a>,
        job: Option<&'a Job<'a>>,
    ) -> Verifier<'a> {
        Verifier { context, source, target, job, different: 0, repaired: 0, changing: 0 }
    }

    pub fn of(job: &'a Job<'a>) -> Verifier<'a> {
        Verifier::new(job.context, &job.source, &job.target, Some(job))
    }

    /// Scans both sides, with temporary files in `directory`.
    pub async fn compare_all(mut self, directory: &Path) -> Result {
        let buckets = RefCell::new(Buckets::new(directory).map_err(Error::file(directory))?);
        let add =
            |key: &str, digest: u128| buckets.borrow_mut().add(key, digest).map_err(Error::file(directory));
        let ttl = self.job.and_then(|job| job.state.borrow().ttl.clone());
        let checksum = Checksum::new(ttl, self.context.source.api.now_ms());
        let replayed = self.job.map_or(0, |job| job.replayed.get());
        let source = self.source.visit(|item| {
            if let Some(job) = self.job {
                job.scanned.update(|items| items + 1);
            }
            add(&self.source.key(&item), checksum.add(item))
        });
        let target = self.target.visit(|item| add(&self.target.key(&item), digest(item).wrapping_neg()));
        let (items, _) = tokio::try_join!(source, target)?;
        let (mut buckets, mut suspects, mut suspect_count) = (buckets.into_inner(), Vec::new(), 0);
        while let Some(keys) = buckets.next_differences().await.map_err(Error::file(directory))? {
            suspect_count += keys.len();
            suspects.extend(keys);
            while let Some(rest) = suspects.len().checked_sub(SUSPECTS_PER_ROUND) {
                self.compare_keys(suspects.split_off(rest)).await?;
            }
        }
        self.compare_keys(suspects).await?;
        if let Some(job) = self.job.filter(|_| self.is_cutover()) {
            job.wait_for_replay().await;
            // A suspect that became equal without a write to the target was changed back on the source.
            let explained = self.different + self.repaired + (job.replayed.get() - replayed) as usize;
            self.changing += suspect_count.saturating_sub(explained);
            job.checksum.set(Some(checksum));
        }
        self.conclude(&format!("{items} items"))
    }

    fn is_cutover(&self) -> bool {
        self.job.is_some() && self.context.arguments.cutover.cutover
    }

    /// Compares distinct keys, and repairs them if that was requested.
    pub async fn compare_keys(&mut self, mut keys: Vec<String>) -> Result {
        let repairs = |job: &&Job<'_>| self.context.arguments.repair || job.state.borrow().overwriting;
        if let Some(job) = self.job.filter(repairs) {
            // Late records can undo an earlier comparison's repairs, until the stream has caught up.
            let is_repeated = job.repairs.get() > 0 && self.repaired == 0;
            let timeout = if is_repeated { self.context.arguments.stream_timeout } else { Duration::ZERO };
            keys = self.confirm(keys, timeout).await?.into_keys().collect();
            repair(job, &keys).await?;
            self.repaired += keys.len();
        }
        // After the first difference, waiting cannot change the result.
        let timeout =
            if self.different == 0 { self.context.arguments.stream_timeout } else { Duration::ZERO };
        let different = self.confirm(keys, timeout).await?;
        for (key, digests) in different.iter().take(SHOWN_MAX.saturating_sub(self.different)) {
            let kind = match digests {
                (0, _) => "only on the target",
                (_, 0) => "missing on the target",
                _ => "different",
            };
            self.context.progress.print(&format!("{}: {kind}: {key}", self.source.name));
        }
        self.different += different.len();
        Ok(())
    }

    /// The keys that really differ, with the digests of source and target.
    async fn confirm(
        &mut self,
        mut keys: Vec<String>,
        timeout: Duration,
    ) -> Result<BTreeMap<String, (u128, u128)>> {
        let (mut unequal, mut changed) = (BTreeMap::<String, (u128, u128)>::new(), BTreeSet::new());
        let (mut read_ms, mut deadline) = (0, Instant::now());
        let has_ttl = self.job.is_some_and(|job| job.state.borrow().ttl.is_some());
        for reads in 1.. {
            let is_stream_done = self.job.is_none_or(|job| job.drained.get()) || Instant::now() >= deadline;
            let (source, target) = tokio::try_join!(self.source.digests(&keys), self.target.digests(&keys))?;
            if reads == 1 {
                (read_ms, deadline) = (self.context.source.api.now_ms(), Instant::now() + timeout);
            }
            for (key, digests) in keys.into_iter().zip(source.into_iter().zip(target)) {
                let may_have_expired = has_ttl && digests.0 == 0;
                if unequal.remove(&key).is_some_and(|earlier| earlier.0 != digests.0) && !may_have_expired {
                    changed.insert(key.clone());
                }
                if digests.0 != digests.1 {
                    unequal.insert(key, digests);
                }
            }
            if self.is_cutover() && !changed.is_empty() {
                return Err(still_written(&self.source.name));
            }
            if reads >= READS_PER_SUSPECT_MIN {
                self.changing += unequal.extract_if(.., |key, _| changed.contains(key)).count();
            }
            if unequal.is_empty() || (reads >= READS_PER_SUSPECT_MIN && is_stream_done) {
                break;
            }
            keys = unequal.keys().cloned().collect();
            if self.pause((REREAD_PAUSE * reads.div_ceil(2)).min(REREAD_PAUSE_MAX)).await <= read_ms {
                deadline = Instant::now() + timeout;
            }
        }
        Ok(unequal)
    }

    /// Returns the creation time of the oldest record since the last pause, or `u64::MAX`.
    async fn pause(&self, duration: Duration) -> u64 {
        let Some(job) = self.job else {
            tokio::time::sleep(duration).await;
            return u64::MAX;
        };
        job.poll_stream(duration).await;
        job.oldest_record_ms.replace(u64::MAX)
    }

    /// Prints the result for what was `compared`, or fails.
    pub fn conclude(self, compared: &str) -> Result {
        let (Verifier { different, repaired, changing, .. }, name) = (&self, &self.source.name);
        let fail = |reason: String| Err(Error::Verification(format!("{name}: {reason}")));
        let result = match (different, changing, self.job) {
            (0, 0, _) => "both sides are equal".to_owned(),
            (_, 1.., _) if self.is_cutover() => return Err(still_written(name)),
            (0, _, Some(_)) => {
                format!("no differences, apart from {changing} keys that are being written")
            }
            (0, _, _) => {
                return fail(format!("{changing} keys change too often to compare; stop the writers"));
            }
            (_, _, Some(_)) => {
                return fail(format!(
                    "{different} keys differ; stop other writers of the target and add --repair, or raise \
                     --stream-timeout if the source's stream is slow"
                ));
            }
            (_, _, None) => return fail(format!("{different} keys differ")),
        };
        if *repaired > 0 {
            self.context.progress.print(&format!("{name}: repaired {repaired} items"));
        }
        self.context.progress.print(&format!("{name}: verified {compared}: {result}"));
        Ok(())
    }
}

/// Copies the current items. The replay is paused, so any change after a read is also applied after its write.
async fn repair(job: &Job<'_>, keys: &[String]) -> Result {
    let _exclusive = job.writing.lock().await;
    job.repairs.update(|count| count + keys.len() as u64);
    let copied = job.source.read(keys, async |batch, items| {
        let request = |key: &String| items.get(key).map_or_else(|| delete_request(key), put_request);
        job.target.write(&batch.iter().map(request).collect::<Vec<_>>(), job).await
    });
    copied.await.map(drop)
}
