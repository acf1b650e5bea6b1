//! Finds the unreadable pages whose rows an older source still has, by the hash sums in their parents.

use super::{Scanner, Window};
use crate::error::CommandError;
use crate::recover::ranges::{Overlay, Source};
use evenkeel_model::cold::{IndirectSort, SortedMap};
use evenkeel_storage::engine::offline::{PageProof, UnreadablePage};
use std::rc::Rc;

/// A page whose proof is under way.
struct Claim<'a> {
    page: &'a UnreadablePage,
    /// Its bounds within the partition.
    lower: Vec<u8>,
    upper: Option<Vec<u8>>,
    proof: PageProof,
}

/// What a source has of a key.
#[derive(Default)]
struct Candidate {
    current: Option<Rc<[u8]>>,
    /// Oldest first, including the current one.
    versions: Vec<Rc<[u8]>>,
}

/// Those of the unreadable `pages` of `best` whose keys `older` has as `best` had them. They do not overlap.
pub async fn proven<'a>(
    scanner: &Scanner,
    best: &Source,
    pages: &[&'a UnreadablePage],
    older: &Source,
) -> Result<Vec<&'a UnreadablePage>, CommandError> {
    let mut claims = Vec::new();
    for page in pages {
        claims.extend(Claim::begin(scanner, best, page).await);
    }
    claims.sort_indirect_by(|one, other| one.lower.cmp(&other.lower));
    if older.replica.is_some() {
        for mut claim in std::mem::take(&mut claims) {
            if claim.add_replica(scanner, best, older).await {
                claims.push(claim);
            }
        }
    } else {
        add_archive(&mut claims, scanner, best, older).await?;
    }
    Ok(claims.into_iter().filter(|claim| claim.proof.holds()).map(|claim| claim.page).collect())
}

/// Adds the archive's rows to all claims, in one read.
async fn add_archive(
    claims: &mut [Claim<'_>],
    scanner: &Scanner,
    best: &Source,
    archived: &Source,
) -> Result<(), CommandError> {
    let Some((first, last)) = claims.first().zip(claims.last()) else { return Ok(()) };
    let lower = first.lower.clone();
    let upper = last.upper.clone();
    let mut window = None;
    let mut add = async |key: &[u8], image: &[u8]| {
        let begun = claims.partition_point(|claim| claim.lower.as_slice() <= key);
        if let Some(claim) = claims[..begun].last_mut() {
            let image = Rc::<[u8]>::from(image);
            let candidate = Candidate { versions: vec![Rc::clone(&image)], current: Some(image) };
            claim.add(scanner, best, &mut window, key, &candidate).await;
        }
        Ok::<_, CommandError>(())
    };
    Box::pin(scanner.archived_rows(archived, (&lower, upper.as_deref()), &mut add)).await
}

impl<'a> Claim<'a> {
    /// Accounts for the other layers of `best`. Returns `None` if they are damaged there too.
    async fn begin(scanner: &Scanner, best: &Source, page: &'a UnreadablePage) -> Option<Claim<'a>> {
        let row = &best.replica.as_ref()?.row;
        let lower = row.lower.clone().max(page.lower.clone());
        let upper = row.upper.iter().chain(&page.upper).min().cloned();
        let mut proof = page.proof.clone()?;
        let mut next = Some(lower.clone());
        while let Some(start) = next {
            let window = scanner.window(best, (&start, upper.as_deref()), &Overlay::new()).await;
            let damage = window
                .damage()
                .filter(|damage| matches!(&damage.pages[..], [only] if only.extent == page.extent))?;
            for around in &damage.surroundings {
                proof.add_surroundings(around);
            }
            next = window.chunk.next;
        }
        Some(Claim { page, lower, upper, proof })
    }

    /// Adds the rows of a replica. Returns whether they are all readable.
    async fn add_replica(&mut self, scanner: &Scanner, best: &Source, older: &Source) -> bool {
        let mut best_window = None;
        let mut next = Some(self.lower.clone());
        while let Some(start) = next {
            let window = scanner.window(older, (&start, self.upper.as_deref()), &Overlay::new()).await;
            if window.damage().is_some() {
                return false;
            }
            for (key, candidate) in candidates(&window) {
                self.add(scanner, best, &mut best_window, key, &candidate).await;
            }
            next = window.chunk.next;
        }
        true
    }

    /// `cached` is the window of `best` that was last asked about.
    async fn add(
        &mut self,
        scanner: &Scanner,
        best: &Source,
        cached: &mut Option<Window>,
        key: &[u8],
        candidate: &Candidate,
    ) {
        if self.upper.as_deref().is_some_and(|upper| upper <= key) || !self.page.may_hold(key) {
            return;
        }
        let window = scanner.window_of(best, cached, (key, None), &Overlay::new()).await;
        let all = window.damage().map_or(&[][..], |damage| &damage.surroundings);
        let around = all.binary_search_by(|around| around.key[..].cmp(key)).ok().map(|index| &all[index]);
        self.proof.add_candidate(key, candidate.current.as_deref(), &candidate.versions, around);
    }
}

fn candidates(window: &Window) -> SortedMap<&[u8], Candidate> {
    let mut candidates = SortedMap::<&[u8], Candidate>::new();
    for (key, image) in &window.chunk.hidden {
        candidates.entry(key).or_default().versions.push(Rc::clone(image));
    }
    let flushed = window.chunk.rows().iter().map(|(key, image)| (key, Some(image)));
    for (key, image) in flushed.chain(window.newer.iter().map(|(key, image)| (key, image.as_ref()))) {
        let candidate = candidates.entry(key).or_default();
        candidate.versions.extend(image.cloned());
        candidate.current = image.cloned();
    }
    candidates
}
