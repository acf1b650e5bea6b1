//! A rebuild finds a restore chain whenever one exists, and reproduces the partition's contents.

use super::history::{Content, Fixture, History, Step, content, hash, put, random_table, whole};
use bytes::Bytes;
use evenkeel_archive::names::{Folder, LogName, PartName, SnapshotName};
use evenkeel_archive::{
    Item, MissingData, RebuildError, RebuildLimit, RebuildRequest, RebuildSummary, cover, plan, rebuild,
};
use evenkeel_host::memory::{Random, seeds};
use evenkeel_model::{PartitionId, Slot, Source, Timestamp};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// Rebuilds, retrying without objects found to be corrupt.
pub fn rebuilt(
    fixture: &Fixture,
    wanted: &RebuildRequest,
    memory_bytes: usize,
) -> Result<(RebuildSummary, Content), RebuildError> {
    let mut wanted = wanted.clone();
    loop {
        let mut items = Vec::new();
        let take = async |page: Vec<_>| {
            items.extend(page);
            ControlFlow::<()>::Continue(())
        };
        match fixture.run(rebuild(&fixture.store, &fixture.scratch, &wanted, memory_bytes, take)) {
            Err(RebuildError::Corrupt { name, .. }) => assert!(wanted.without.insert(name)),
            done => {
                assert!(fixture.scratch.names().is_empty(), "nothing is left beside the archive");
                return done.map(|rebuilt| (rebuilt, content(&items)));
            }
        }
    }
}

/// A partition's intact objects and listed names.
struct KnownObjects<'a> {
    table: &'a [History],
    logs: Vec<(Folder, LogName)>,
    bases: Vec<(Folder, SnapshotName)>,
    parents: BTreeSet<String>,
    /// The highest slot in any object name, including corrupt objects.
    seen: Vec<(Folder, Slot)>,
}

impl<'a> KnownObjects<'a> {
    fn new(fixture: &Fixture, table: &'a [History], damaged: &BTreeSet<String>) -> KnownObjects<'a> {
        let names = fixture.store.names();
        let whole = || names.iter().filter(move |name| !damaged.contains(*name));
        let folder = |name: &String| Folder::of(name).unwrap().0;
        let parts: BTreeSet<(Folder, Slot, u64)> = whole()
            .filter_map(|name| PartName::parse(name).map(|part| (folder(name), part.slot, part.writer)))
            .collect();
        let is_empty = |at: Folder, base: &SnapshotName| {
            let history = table.iter().find(|history| history.folder() == at).unwrap();
            history.steps[(base.slot.0 - history.begin.at.slot.0 - 1) as usize].content.is_empty()
        };
        let has_parts = |(at, base): &(Folder, SnapshotName)| {
            is_empty(*at, base) || parts.contains(&(*at, base.slot, base.writer))
        };
        let seen = names.iter().filter_map(|name| {
            let base = SnapshotName::parse(name).map(|base| base.slot);
            Some((folder(name), base.or(LogName::parse(name).map(|log| log.last))?))
        });
        KnownObjects {
            table,
            logs: whole().filter_map(|name| Some((folder(name), LogName::parse(name)?))).collect(),
            bases: whole()
                .filter_map(|name| Some((folder(name), SnapshotName::parse(name)?)))
                .filter(has_parts)
                .collect(),
            parents: whole().cloned().collect(),
            seen: seen.collect(),
        }
    }

    fn parent(&self, history: &History) -> Option<&'a History> {
        self.table.iter().find(|other| Some(other.row.id) == history.row.parent)
    }

    /// Whether all entries after `from` up to `to` are archived.
    fn covers(&self, history: &History, from: Slot, to: Slot) -> bool {
        let own = self.logs.iter().filter(|(folder, _)| *folder == history.folder());
        cover(&own.map(|(_, log)| *log).collect::<Vec<_>>(), from.next(), to)
    }

    /// Whether an entry is reachable, from an early enough snapshot or from the full history.
    fn reaches(&self, history: &History, to: Slot, until: RebuildLimit) -> bool {
        let is_early = |base: &SnapshotName| match until {
            RebuildLimit::Time(time) => base.time <= time,
            _ => base.slot <= to,
        };
        let mut bases =
            self.bases.iter().filter(|(folder, base)| *folder == history.folder() && is_early(base));
        let comes_from = |parent: &History| {
            self.parents.contains(&history.folder().parent(parent.row.id)) && self.ends(parent, until)
        };
        bases.any(|(_, base)| self.covers(history, base.slot, to))
            || self.covers(history, history.begin.at.slot, to) && self.parent(history).is_none_or(comes_from)
    }

    /// Whether the end of a split partition is reachable.
    fn ends(&self, history: &History, until: RebuildLimit) -> bool {
        let end = history.last().at.slot;
        self.covers(history, Slot(end.0 - 1), end) && self.reaches(history, end, until)
    }

    /// The partition and entry that satisfy the request, if archived.
    fn find(&self, history: &'a History, until: RebuildLimit) -> Option<(&'a History, &'a Step)> {
        let begin = history.begin.at.slot;
        let parent = self.parent(history);
        let is_later = |step: &&Step| matches!(until, RebuildLimit::Time(time) if time < step.time);
        let is_before = match until {
            RebuildLimit::End => false,
            RebuildLimit::Slot(slot) => slot <= begin,
            RebuildLimit::Time(time) => parent.is_some_and(|parent| time < parent.time()),
        };
        if let Some(parent) = parent.filter(|_| is_before) {
            let is_known = self.parents.contains(&history.folder().parent(parent.row.id));
            return self.find(parent, until).filter(|_| is_known);
        }
        let to = match until {
            RebuildLimit::Slot(slot) => slot,
            RebuildLimit::End => {
                let seen = self.seen.iter().filter(|(folder, _)| *folder == history.folder());
                seen.map(|(_, slot)| *slot).max().unwrap_or(begin)
            }
            RebuildLimit::Time(_) => match history.steps.iter().find(is_later) {
                Some(step) => step.at.slot,
                None if history.is_over && self.ends(history, until) => history.last().at.slot,
                None => return None,
            },
        };
        let is_there = to > Slot(0) && self.reaches(history, to, until);
        let all = [&history.begin].into_iter().chain(&history.steps);
        let included = all.take_while(|step| step.at.slot <= to && !is_later(step));
        included.last().filter(|_| is_there).map(|step| (history, step))
    }
}

/// Stores a partition as logs and snapshots, omitting one log in `holes`.
fn archive(fixture: &Fixture, history: &History, random: &mut Random, holes: u64) {
    fixture.put_parent(history);
    let (mut at, steps) = (0, history.steps.len());
    while at < steps {
        let to = (at + 1 + random.below(8) as usize).min(steps);
        if holes == 0 || !random.once_in(holes) {
            fixture.put([history.log_of(at, to)]);
        }
        at = to;
    }
    for _ in 0..random.below(4) {
        let from = random.below(steps as u64) as usize;
        let to = from + 1 + random.below((steps - from) as u64) as usize;
        fixture.put([history.log_of(from, to)]);
    }
    for _ in 0..random.below(4) {
        fixture.put(history.base(random.below(steps as u64) as usize, random.bits(), random.once_in(2)));
    }
}

/// Stores entries that were never chosen, after entries that no longer exist.
fn archive_unchosen(fixture: &Fixture, history: &History, random: &mut Random) {
    let steps = history.steps.len();
    let fork = random.below(steps as u64) as usize;
    let mut rivals = vec![history.steps[fork].clone()];
    for step in &history.steps[fork + 1..] {
        let before = rivals.last().expect("there is the fork");
        rivals.push(history.next(before, step.time, &[put(b"rival", b"")], &[]));
    }
    if rivals.len() > 3 {
        let from = 2 + random.below(rivals.len() as u64 - 3) as usize;
        fixture.put([history.log(&rivals[from - 1], &rivals[from..])]);
    }
}

/// All possible rebuild limits for a partition.
pub fn all_limits(history: &History) -> Vec<RebuildLimit> {
    let slots = 1..=history.last().at.slot.0 + 1;
    let times = history.steps.iter().flat_map(|step| [step.time.0.saturating_sub(1), step.time.0]);
    let early = [1, history.begin.time.0 / 2, history.begin.time.0];
    let times = times.chain(early).chain([history.time().0 + 1]).filter(|time| *time > 0);
    let times = times.map(|time| RebuildLimit::Time(Timestamp(time)));
    [RebuildLimit::End]
        .into_iter()
        .chain(slots.map(|slot| RebuildLimit::Slot(Slot(slot))))
        .chain(times)
        .collect()
}

/// A rebuild request for a partition's own key range.
pub fn wanted(history: &History, until: RebuildLimit) -> RebuildRequest {
    let (lower, upper) = (history.row.lower.clone(), history.row.upper.clone());
    RebuildRequest { lower, upper, ..RebuildRequest::all(history.folder(), until) }
}

/// Runs every possible rebuild and compares it with the model.
fn check<'a>(
    fixture: &Fixture,
    table: &'a [History],
    damaged: &BTreeSet<String>,
    is_exact: bool,
    name: &str,
) {
    let known = KnownObjects::new(fixture, table, damaged);
    for history in table {
        for until in all_limits(history) {
            let found = known.find(history, until);
            let case = format!("{name}, partition {}, {until:?}", history.row.id);
            let out = rebuilt(fixture, &wanted(history, until), 300);
            let (rebuilt, items) = match (out, found) {
                (Ok(out), _) => out,
                (Err(error), Some(_)) => panic!("{case}: {error}"),
                (Err(RebuildError::Missing(_)), None) => continue,
                (Err(error), None) => panic!("{case}: {error}"),
            };
            assert!(found.is_some() || !is_exact, "{case}: nothing leads there, but {rebuilt:?} came out");
            let steps =
                |of: &'a History| [&of.begin].into_iter().chain(&of.steps).map(move |step| (of, step));
            let mut all = table.iter().flat_map(steps);
            let (of, step) = all.find(|(_, step)| step.at == rebuilt.at).expect("it is an entry");
            if let Some((_, expected)) = found {
                assert_eq!(rebuilt.at, expected.at, "{case}");
            }
            let mut expected = step.content.clone();
            expected.retain(|key, _| history.row.owns(key));
            assert_eq!(items, expected, "{case}");
            assert_eq!((rebuilt.hash, rebuilt.items), (hash(&items), items.len() as u64), "{case}");
            if is_exact {
                let plan = fixture.run(plan(&fixture.store, &wanted(history, until))).unwrap();
                assert!(rebuilt.at.slot <= plan.end.slot && rebuilt.time <= plan.time, "{case}");
                if of.row.id == history.row.id {
                    let all = RebuildRequest::all(history.folder(), until);
                    assert_eq!(self::rebuilt(fixture, &all, 0).unwrap().1, items, "{case}");
                }
            }
        }
    }
}

#[test]
fn a_rebuild_succeeds_exactly_if_possible_and_is_correct() {
    for seed in seeds(20) {
        let (random, fixture) = (&mut Random(seed), Fixture::new(seed));
        let table = random_table(random, 9);
        let holes = random.below(12);
        table.iter().for_each(|history| archive(&fixture, history, random, holes));
        check(&fixture, &table, &BTreeSet::new(), true, &format!("seed={seed}"));
    }
}

#[test]
fn lost_corrupt_or_unchosen_objects_never_yield_wrong_data() {
    for seed in seeds(20) {
        let (random, fixture) = (&mut Random(seed), Fixture::new(seed));
        let table = random_table(random, 9);
        for history in &table {
            archive(&fixture, history, random, 0);
            archive_unchosen(&fixture, history, random);
        }
        let mut damaged: BTreeSet<String> =
            fixture.store.names().into_iter().filter(|_| random.once_in(9)).collect();
        damaged.retain(|name| !random.once_in(2) || !fixture.store.lose(name));
        damaged.retain(|name| fixture.store.damage(name, random.bits()));
        let rivals = fixture.store.names().into_iter().filter(|name| is_unchosen(name, &table));
        damaged.extend(rivals);
        check(&fixture, &table, &damaged, false, &format!("seed={seed}"));
    }
}

/// Whether an object ends with an entry that was never chosen.
fn is_unchosen(name: &str, table: &[History]) -> bool {
    let Some(log) = LogName::parse(name) else { return false };
    !table.iter().flat_map(|history| &history.steps).any(|step| step.at.checksum == log.after)
}

#[test]
fn what_is_missing_is_named() {
    let fixture = Fixture::new(1);
    let mut history = History::new(whole(5));
    for time in 1..=9u8 {
        history.write(Timestamp(time.into()), &[put(&[time], b"")], &[]);
    }
    let partition = PartitionId(5);
    let lacks = |until| match rebuilt(&fixture, &RebuildRequest::all(history.folder(), until), 0) {
        Err(RebuildError::Missing(lacking)) => lacking,
        other => panic!("{other:?}"),
    };
    assert_eq!(lacks(RebuildLimit::End), MissingData::Earlier { partition, from: None });
    fixture.put([history.log_of(0, 3), history.log_of(5, 7)]);
    let hole = MissingData::Entries { partition, from: Slot(4), to: Slot(5) };
    assert_eq!([lacks(RebuildLimit::End), lacks(RebuildLimit::Slot(Slot(6)))], [hole.clone(), hole.clone()]);
    assert_eq!(
        lacks(RebuildLimit::Time(Timestamp(3))),
        hole,
        "only a later entry proves that nothing comes before it"
    );
    fixture.put([history.log_of(2, 6)]);
    assert_eq!(lacks(RebuildLimit::Slot(Slot(8))), MissingData::NotYet { partition, upto: Slot(7) });
    assert_eq!(lacks(RebuildLimit::Time(Timestamp(7))), MissingData::NotYet { partition, upto: Slot(7) });
    fixture.store.names().iter().for_each(|name| assert!(fixture.store.lose(name)));
    fixture.put(history.base(7, 1, true));
    let later = MissingData::Earlier { partition, from: Some(Timestamp(8)) };
    assert_eq!(lacks(RebuildLimit::Time(Timestamp(7))), later);
}

#[test]
fn a_source_covers_its_range_and_stops_when_the_reader_has_enough() {
    let fixture = Fixture::new(1);
    let mut history = History::new(whole(5));
    for key in 1..=24u8 {
        history.write(Timestamp(key.into()), &[put(&[key], &vec![key; 100_000])], &[]);
    }
    fixture.put(history.base(11, 1, true));
    fixture.put([history.log_of(12, 24)]);
    let Folder { cluster, table, partition } = history.folder();
    let source = Source { cluster, table, partition, time: Source::NEWEST };
    let wanted = RebuildRequest::of(&source, &[8], Some(&[20]));
    let (rebuilt, items) = rebuilt(&fixture, &wanted, 300_000).unwrap();
    assert_eq!(Vec::from_iter(items.keys().map(|key| key[0])), Vec::from_iter(8..20));
    assert!(rebuilt.is_verified && rebuilt.base.is_some_and(|(_, base)| base.slot == Slot(12)));
    let mut pages = 0;
    let take = async |page: Vec<Item>| {
        pages += 1;
        assert!((1..=10).contains(&page.len()), "a page has a mebibyte at most");
        ControlFlow::<()>::Break(())
    };
    fixture.run(rebuild(&fixture.store, &fixture.scratch, &wanted, usize::MAX, take)).unwrap();
    assert_eq!(pages, 1);
}

#[test]
fn an_object_of_a_later_version_is_not_taken_for_a_damaged_one() {
    let fixture = Fixture::new(1);
    let mut history = History::new(whole(5));
    history.write(Timestamp(1), &[put(b"key", b"")], &[]);
    let (name, object) = history.log_of(0, 1);
    let mut later = object.to_vec();
    later[4] = 2;
    let checksum = xxhash_rust::xxh3::xxh3_128(&[&later[..64], &later[80..]].concat());
    later[64..80].copy_from_slice(&checksum.to_le_bytes());
    fixture.put([(name, Bytes::from(later))]);
    let out = rebuilt(&fixture, &RebuildRequest::all(history.folder(), RebuildLimit::End), 0);
    assert!(matches!(out, Err(RebuildError::Newer(_))), "{out:?}");
}
