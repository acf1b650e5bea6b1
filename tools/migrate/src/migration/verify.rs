//! Compares source and target, also while the source takes writes.
//!
//! The scans only yield suspects. A suspect is different if it stays unequal after the replay has caught up, and the
//! source has not changed it meanwhile.

use super::Context;
use super::buckets::Buckets;
use super::item::digest;
use super::job::Job;
use super::plan::check_pair;
use super::state::create_directory;
use super::table::{Table, delete_request, put_request};
use crate::error::{Error, Result};
use futures_util::future::try_join_all;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

const SUSPECTS_PER_ROUND: usize = 10_000;
const READS_PER_SUSPECT: usize = 3;
/// Lets the stream publish a write that a read has seen.
const REREAD_PAUSE: Duration = Duration::from_millis(500);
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
        let source = scan(self.source, |key, digest| {
            if let Some(job) = self.job {
                job.scanned.update(|items| items + 1);
            }
            add(key, digest)
        });
        let (items, _) =
            tokio::try_join!(source, scan(self.target, |key, digest| add(key, digest.wrapping_neg())))?;
        let (mut buckets, mut suspects) = (buckets.into_inner(), Vec::new());
        while let Some(keys) = buckets.next_differences().await.map_err(Error::file(directory))? {
            suspects.extend(keys);
            while let Some(rest) = suspects.len().checked_sub(SUSPECTS_PER_ROUND) {
                self.compare_keys(suspects.split_off(rest)).await?;
            }
        }
        self.compare_keys(suspects).await?;
        self.conclude(&format!("{items} items"))
    }

    /// Compares distinct keys, and repairs them if that was requested.
    pub async fn compare_keys(&mut self, keys: Vec<String>) -> Result {
        let mut different = self.confirm(keys).await?;
        if let Some(job) =
            self.job.filter(|job| self.context.arguments.repair || job.state.borrow().overwriting)
        {
            let keys: Vec<String> = different.into_keys().collect();
            repair(job, &keys).await?;
            self.repaired += keys.len();
            different = self.confirm(keys).await?;
        }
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
    async fn confirm(&mut self, mut keys: Vec<String>) -> Result<BTreeMap<String, (u128, u128)>> {
        let own = RefCell::default();
        let unchanged = self.job.map_or(&own, |job| &job.unchanged);
        unchanged.replace(keys.iter().cloned().collect());
        let mut unequal = BTreeMap::<String, (u128, u128)>::new();
        for _ in 0..READS_PER_SUSPECT {
            let (source, target) = tokio::try_join!(self.source.digests(&keys), self.target.digests(&keys))?;
            for (key, digests) in keys.into_iter().zip(source.into_iter().zip(target)) {
                if unequal.remove(&key).is_some_and(|earlier| earlier.0 != digests.0) {
                    unchanged.borrow_mut().remove(&key);
                }
                if digests.0 != digests.1 {
                    unequal.insert(key, digests);
                }
            }
            keys = unequal.keys().cloned().collect();
            if keys.is_empty() {
                break;
            }
            tokio::time::sleep(REREAD_PAUSE).await;
            if let Some(job) = self.job {
                job.catch_up().await;
            }
        }
        let unchanged = unchanged.take();
        unequal.retain(|key, _| unchanged.contains(key));
        self.changing += keys.len() - unequal.len();
        Ok(unequal)
    }

    /// Prints the result for what was `compared`, or fails.
    pub fn conclude(self, compared: &str) -> Result {
        let (Verifier { different, repaired, changing, .. }, name) = (&self, &self.source.name);
        let fail = |reason: String| Err(Error::Verification(format!("{name}: {reason}")));
        let result = match (different, changing, self.job) {
            (0, 0, _) => "both sides are equal".to_owned(),
            // After the stream is closed, no replay will bring these keys up to date.
            (0, _, Some(job)) if !job.drained.get() => {
                format!("no differences, apart from {changing} keys that are being written")
            }
            (0, _, _) => {
                return fail(format!("{changing} keys change too often to compare; stop the writers"));
            }
            (_, _, Some(_)) => {
                return fail(format!(
                    "{different} keys differ; stop other writers of the target, and add --repair"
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

/// Visits each item's key and digest, and returns the item count.
async fn scan(table: &Table<'_>, visit: impl Fn(&str, u128) -> Result) -> Result<usize> {
    let segments = table.endpoint.segments;
    let scan_segment = async |segment: usize| -> Result<usize> {
        let (mut after, mut count) = (None, 0);
        loop {
            let (page, _permit) = table.scan(segment, segments, after).await?;
            count += page.items.len();
            for item in page.items {
                let item: Value = serde_json::from_str(item.get())
                    .map_err(|error| table.endpoint.api.invalid("Scan", &error.to_string()))?;
                visit(&table.key(&item), digest(item))?;
            }
            after = page.last_evaluated_key;
            if after.is_none() {
                return Ok(count);
            }
        }
    };
    Ok(try_join_all((0..segments).map(&scan_segment)).await?.into_iter().sum())
}

/// Copies the current items. The replay is paused, so any change after a read is also applied after its write.
async fn repair(job: &Job<'_>, keys: &[String]) -> Result {
    let _exclusive = job.writing.lock().await;
    let copied = job.source.read(keys, async |batch, items| {
        let request = |key: &String| items.get(key).map_or_else(|| delete_request(key), put_request);
        job.target.write(&batch.iter().map(request).collect::<Vec<_>>(), job).await
    });
    copied.await.map(drop)
}
