//! Replaces the rows that the best source's unreadable pages may hold, and reports those that no source can replace.
//!
//! A source that has every entry of the damaged tree has the current rows. An older source may have outdated ones, so its
//! rows are taken only if they complete the tree's content hash, which blind runs lack, or the [sum of their page](proofs).
//! Each source is read for all gaps at once, because every read of the archive replays a whole log.
//!
//! With `--salvage`, a key that remains unknown gets its newest readable state. That is the older source's if it reaches the
//! time of the value below the damaged run, and otherwise that value.
//!
//! A damaged inner page can cover millions of keys, so they are not kept in memory. The damaged replicas are asked again
//! about each row instead.

use super::{Bounds, Scanner, Subject, Window, proofs};
use crate::error::{CommandError, failure};
use crate::output::eprint;
use crate::recover::ranges::{Overlay, Source};
use crate::recover::report::item_name;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::hex::Hex;
use evenkeel_model::system_rows::is_item;
use evenkeel_model::{StoredHeader, Timestamp};
use evenkeel_storage::engine::offline::UnreadablePage;
use evenkeel_storage::item_hash;

/// Key ranges, in order and without overlap.
#[derive(Default)]
struct Ranges(Vec<(Vec<u8>, Option<Vec<u8>>)>);

/// What is still missing of a key range.
pub struct Gaps<'a> {
    scanner: &'a Scanner,
    best: &'a Source,
    overlay: &'a Overlay,
    /// The end of the key range.
    upper: Option<&'a [u8]>,
    /// The unreadable pages of `best`, by their first block.
    pages: SortedMap<u64, UnreadablePage>,
    /// Where every source that was read has unreadable pages.
    ranges: Ranges,
    /// The sum of the hashes of the tree's rows that are not found yet, including any outside the key range. It is
    /// unknown if the tree has blind runs.
    hash: Option<u128>,
    /// The window of `best` that was last asked about.
    window: Option<Window>,
    /// The other replicas that were read, each with such a window.
    others: Vec<(&'a Source, Option<Window>)>,
}

/// What the sources that were read have of a key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyState {
    /// Its row in the tree, or that there is none.
    Known,
    /// Only a write after the tree, which makes the row unnecessary.
    Overwritten,
    /// Only entries that an unreadable page may replace.
    Uncertain {
        /// The index of the first replica with the newest of them.
        replica: usize,
        /// When that was written. A tombstone has no time, so any value counts as newer.
        written: Option<Timestamp>,
    },
    /// Nothing.
    Unknown,
}

impl<'a> Gaps<'a> {
    /// `best` must be a replica.
    pub fn new(
        scanner: &'a Scanner,
        best: &'a Source,
        overlay: &'a Overlay,
        upper: Option<&'a [u8]>,
    ) -> Self {
        let replica = best.replica.as_ref().expect("only replicas have pages");
        let hash = scanner.shards[replica.shard].files.flushed_hash(replica.row.id);
        let (pages, ranges, window, others) = Default::default();
        Gaps { scanner, best, overlay, upper, pages, ranges, hash, window, others }
    }

    /// Accounts for the next window of the best source.
    pub fn observe(&mut self, window: &Window) {
        for (key, image) in window.chunk.rows() {
            self.hash = self.hash.map(|hash| hash.wrapping_sub(item_hash(key, image)));
        }
        for page in window.damage().into_iter().flat_map(|damage| &damage.pages) {
            self.pages.entry(page.extent.first_block).or_insert_with(|| page.clone());
        }
        self.ranges.add_if_damaged(window, self.upper);
    }

    /// Passes the missing rows that other sources have to `take`, and reports the rest as lost.
    pub async fn fill(
        mut self,
        subject: Subject<'_>,
        sources: &'a [Source],
        take: &mut impl AsyncFnMut(&[u8], &[u8]) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let replica = self.best.replica.as_ref().expect("only replicas have pages");
        let (shard, id) = (&self.scanner.shards[replica.shard], replica.row.id);
        let flushed = shard.files.flushed_position(id).unwrap_or(replica.log.applied);
        let (current, older): (Vec<_>, Vec<_>) = sources.iter().partition(|source| source.includes(flushed));
        for source in current {
            if !self.is_filled() {
                let (hash, damaged) = self.read(source, &mut taking_missing(take)).await?;
                self.subtract(hash);
                self.ranges = damaged;
                self.others.extend(source.replica.is_some().then_some((source, None)));
            }
        }
        for source in &older {
            let mut skip = async |_: &[u8], _: &[u8], _: KeyState| Ok::<_, CommandError>(());
            if let Some(missing) = self.hash
                && !self.is_filled()
                && self.read(source, &mut skip).await?.0 == missing
            {
                // If a page fails only now, the hash shows it.
                let (hash, _) = self.read(source, &mut taking_missing(take)).await?;
                self.subtract(hash);
            }
        }
        for source in &older {
            if !self.is_filled() {
                self.fill_proven_pages(source, take).await?;
            }
        }
        let place = format!("a page of partition {id} in {}", shard.path.display());
        if !self.is_filled() {
            return self.report(subject, &place, older.first().copied(), take).await;
        }
        for UnreadablePage { error, .. } in self.pages.values() {
            eprint(format_args!("warning: {subject}: {place} is corrupt, but nothing is lost: {error}"));
        }
        Ok(())
    }

    /// Passes the rows of the pages that an older source provably has to `take`, and closes those gaps.
    async fn fill_proven_pages(
        &mut self,
        older: &Source,
        take: &mut impl AsyncFnMut(&[u8], &[u8]) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let is_open = |page: &&UnreadablePage| self.ranges.overlap(&page.lower, page.upper.as_deref());
        let open = Vec::from_iter(self.pages.values().filter(is_open));
        let mut proven = Ranges::default();
        for page in Box::pin(proofs::proven(self.scanner, self.best, &open, older)).await? {
            proven.0.extend(self.ranges.remove(&page.lower, page.upper.as_deref()));
        }
        let unproven = std::mem::replace(&mut self.ranges, proven);
        let (hash, damaged) = self.read(older, &mut taking_missing(take)).await?;
        if !damaged.0.is_empty() {
            return Err(failure!(
                "a page of partition {} has just become unreadable; repeat the command",
                older.row.id
            ));
        }
        self.subtract(hash);
        self.ranges = unproven;
        Ok(())
    }

    /// Accounts for rows that were found.
    fn subtract(&mut self, hash: u128) {
        self.hash = self.hash.map(|missing| missing.wrapping_sub(hash));
    }

    fn is_filled(&self) -> bool {
        self.ranges.0.is_empty() || self.hash == Some(0)
    }

    /// Reports the pages, and names each missing item that a damaged source or an older one knows of.
    async fn report(
        &mut self,
        subject: Subject<'_>,
        place: &str,
        older: Option<&Source>,
        take: &mut impl AsyncFnMut(&[u8], &[u8]) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let scanner = self.scanner;
        // An older prepared item may belong to a finished transaction, and would replace later writes.
        let salvages = scanner.salvages && !matches!(subject, Subject::Prepared(_));
        // Without its catalogue row a whole table is lost, and a ledger's older rows remain true.
        let takes_older = salvages || matches!(subject, Subject::Catalogue | Subject::Ledger);
        let note = match older {
            _ if salvages => "; their older values are taken where they are readable",
            Some(_) if takes_older => ", which are taken from an older source",
            _ => "",
        };
        for page in self.pages.values().filter(|page| self.ranges.overlap(&page.lower, page.upper.as_deref()))
        {
            let (error, keys) = (&page.error, describe_keys(page));
            scanner.report_loss(format!(
                "{subject}: {place} is unreadable: {error}; it may hold {keys}{note}"
            ))?;
        }
        let name = |key: &[u8]| match subject {
            Subject::Table(table) if is_item(key) => {
                let item = item_name(&(table.to_owned(), key.to_vec()));
                scanner.losses.borrow_mut().report_item(item, salvages);
            }
            _ => {}
        };
        let upper = self.upper;
        let mut older_window = None;
        let mut visit_uncertain = async |key: &[u8], image: Option<&[u8]>| {
            name(key);
            match (image, older) {
                (Some(image), Some(older)) if salvages && older.reaches(written_at(image)) => {
                    let is_superseded = is_readable(scanner, older, &mut older_window, (key, upper)).await;
                    if is_superseded { Ok(()) } else { take(key, image).await }
                }
                (Some(image), _) if salvages => take(key, image).await,
                _ => Ok(()),
            }
        };
        self.read_uncertain(&mut visit_uncertain).await?;
        let Some(older) = older else { return Ok(()) };
        let mut visit_older = async |key: &[u8], image: &[u8], state: KeyState| {
            if state == KeyState::Unknown {
                name(key);
            }
            let is_taken = match state {
                KeyState::Known | KeyState::Overwritten => false,
                KeyState::Uncertain { written: Some(written), .. } if salvages => older.reaches(written),
                KeyState::Uncertain { .. } | KeyState::Unknown => takes_older,
            };
            if is_taken { take(key, image).await } else { Ok(()) }
        };
        self.read(older, &mut visit_older).await.map(drop)
    }

    /// Visits each uncertain key once, with its newest readable value in the damaged replicas.
    async fn read_uncertain(
        &mut self,
        visit: &mut impl AsyncFnMut(&[u8], Option<&[u8]>) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let scanner = self.scanner;
        let others = self.others.iter().map(|(source, _)| *source);
        for (index, source) in Vec::from_iter([self.best].into_iter().chain(others)).into_iter().enumerate() {
            for (lower, upper) in self.ranges.0.clone() {
                let mut next = Some(lower);
                while let Some(start) = next {
                    let window = scanner.window(source, (&start, upper.as_deref()), self.overlay).await;
                    for entry in window.damage().into_iter().flat_map(|damage| &damage.uncertain) {
                        let state = self.state(&entry.key).await;
                        if matches!(state, KeyState::Uncertain { replica, .. } if replica == index) {
                            visit(&entry.key[..], entry.image.as_deref()).await?;
                        }
                    }
                    next = window.chunk.next;
                }
            }
        }
        Ok(())
    }

    /// Visits a source's rows whose keys are not known. Returns the sum of their hashes, and the parts of the gaps in which
    /// this source is damaged too.
    async fn read(
        &mut self,
        source: &Source,
        visit: &mut impl AsyncFnMut(&[u8], &[u8], KeyState) -> Result<(), CommandError>,
    ) -> Result<(u128, Ranges), CommandError> {
        let (scanner, ranges) = (self.scanner, self.ranges.0.clone());
        let (mut hash, mut damaged) = (0u128, Ranges::default());
        let mut take = async |key: &[u8], image: &[u8]| match self.state(key).await {
            KeyState::Known => Ok(()),
            state => {
                hash = hash.wrapping_add(item_hash(key, image));
                visit(key, image, state).await
            }
        };
        if source.replica.is_some() {
            for (lower, upper) in ranges {
                let mut next = Some(lower);
                while let Some(start) = next {
                    let window = scanner.window(source, (&start, upper.as_deref()), &Overlay::new()).await;
                    damaged.add_if_damaged(&window, upper.as_deref());
                    window.emit(&mut take).await?;
                    next = window.chunk.next;
                }
            }
        } else if let (Some((lower, _)), Some((_, upper))) = (ranges.first(), ranges.last()) {
            Box::pin(scanner.archived_rows(source, (lower, upper.as_deref()), &mut take)).await?;
        }
        Ok((hash, damaged))
    }

    async fn state(&mut self, key: &[u8]) -> KeyState {
        if !self.ranges.contain(key) {
            return KeyState::Known;
        }
        let (scanner, bounds) = (self.scanner, (key, self.upper));
        let mut state = state_in(scanner, self.best, &mut self.window, bounds, self.overlay).await;
        for (index, (source, window)) in self.others.iter_mut().enumerate() {
            let written = match state_in(scanner, source, window, bounds, &Overlay::new()).await {
                KeyState::Known | KeyState::Overwritten => return KeyState::Known,
                KeyState::Uncertain { written, .. } => written,
                KeyState::Unknown => continue,
            };
            let is_newer = match state {
                KeyState::Known | KeyState::Overwritten => false,
                KeyState::Uncertain { written: newest, .. } => written > newest,
                KeyState::Unknown => true,
            };
            if is_newer {
                state = KeyState::Uncertain { replica: index + 1, written };
            }
        }
        state
    }
}

/// What one replica has of the first key of `bounds`.
async fn state_in(
    scanner: &Scanner,
    source: &Source,
    cached: &mut Option<Window>,
    bounds @ (key, _): Bounds<'_>,
    overlay: &Overlay,
) -> KeyState {
    let window = scanner.window_of(source, cached, bounds, overlay).await;
    match window.damage().filter(|damage| damage.lacks(key)) {
        None => KeyState::Known,
        Some(_) if window.newer.contains_key(key) => KeyState::Overwritten,
        Some(damage) => match damage.uncertain_entry(key) {
            Some(entry) => {
                KeyState::Uncertain { replica: 0, written: entry.image.as_deref().map(written_at) }
            }
            None => KeyState::Unknown,
        },
    }
}

/// Whether a source's own state of the first key of `bounds` is readable.
async fn is_readable(
    scanner: &Scanner,
    source: &Source,
    cached: &mut Option<Window>,
    bounds: Bounds<'_>,
) -> bool {
    if source.replica.is_none() {
        return true;
    }
    let state = state_in(scanner, source, cached, bounds, &Overlay::new()).await;
    matches!(state, KeyState::Known | KeyState::Overwritten)
}

/// The header's slot would not do: a restored item keeps that of another log.
fn written_at(image: &[u8]) -> Timestamp {
    StoredHeader::read(image).map_or(Timestamp(0), |header| header.timestamp)
}

/// A visitor that passes on the rows which no newer write replaces.
fn taking_missing(
    take: &mut impl AsyncFnMut(&[u8], &[u8]) -> Result<(), CommandError>,
) -> impl AsyncFnMut(&[u8], &[u8], KeyState) -> Result<(), CommandError> {
    async move |key: &[u8], image: &[u8], state: KeyState| match state {
        KeyState::Overwritten => Ok(()),
        _ => take(key, image).await,
    }
}

fn describe_keys(page: &UnreadablePage) -> String {
    match (&page.lower[..], &page.upper) {
        ([], None) => "keys from anywhere in the partition".to_owned(),
        ([], Some(upper)) => format!("encoded keys before {}", Hex(upper)),
        (lower, None) => format!("encoded keys from {} on", Hex(lower)),
        (lower, Some(upper)) => format!("encoded keys from {} to {}", Hex(lower), Hex(upper)),
    }
}

impl Ranges {
    /// Appends a window of a range that ends at `upper`, if it has unreadable pages.
    fn add_if_damaged(&mut self, window: &Window, upper: Option<&[u8]>) {
        if window.chunk.flushed.is_ok() {
            return;
        }
        let end = window.chunk.next.as_deref().or(upper).map(<[u8]>::to_vec);
        match self.0.last_mut() {
            Some((_, last)) if last.as_ref() == Some(&window.start) => *last = end,
            _ => self.0.push((window.start.clone(), end)),
        }
    }

    /// Removes and returns the parts between two bounds.
    fn remove(&mut self, lower: &[u8], upper: Option<&[u8]>) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        let first = self.split_at(lower);
        let end = match upper {
            Some(upper) => self.split_at(upper),
            None => self.0.len(),
        };
        self.0.drain(first..end).collect()
    }

    /// Splits the range that spans a key, and returns the number of ranges before the key.
    fn split_at(&mut self, key: &[u8]) -> usize {
        let before = self.count_before(key);
        let Some((_, end)) = self.0.get_mut(before).filter(|(start, _)| start.as_slice() < key) else {
            return before;
        };
        let end = end.replace(key.to_vec());
        self.0.insert(before + 1, (key.to_vec(), end));
        before + 1
    }

    /// The number of ranges that end at or before a key.
    fn count_before(&self, key: &[u8]) -> usize {
        self.0.partition_point(|(_, end)| end.as_deref().is_some_and(|end| end <= key))
    }

    /// The start of the first range that ends after a key.
    fn first_start(&self, key: &[u8]) -> Option<&[u8]> {
        self.0.get(self.count_before(key)).map(|(start, _)| &start[..])
    }

    fn contain(&self, key: &[u8]) -> bool {
        self.first_start(key).is_some_and(|start| start <= key)
    }

    fn overlap(&self, lower: &[u8], upper: Option<&[u8]>) -> bool {
        self.first_start(lower).is_some_and(|start| upper.is_none_or(|upper| start < upper))
    }
}
