//! The samples of all processes on one time axis, without the duplicates that several nodes keep.

use evenkeel_client_core::health::StoredSample;
use evenkeel_model::cold::SortedMap;
use evenkeel_process::samples::{Detail, Sample, Source, Summary};
use serde::de::DeserializeOwned;

/// A process's latest sample counts as current for this long: three intervals.
const CURRENT_MS: i64 = 6000;
/// Rates per table are averaged over this time.
const DETAIL_WINDOW_MS: i64 = 10_000;

/// A sample's interval on the console's clock, and its figures.
pub struct Timed<T> {
    pub from_ms: i64,
    pub until_ms: i64,
    pub figures: T,
}

impl<T> Timed<T> {
    pub fn is_current(&self, now_ms: i64) -> bool {
        now_ms - self.until_ms < CURRENT_MS
    }

    fn span_ms(&self) -> f32 {
        (self.until_ms - self.from_ms) as f32
    }
}

/// One process's samples by sequence number.
pub type Track<T> = SortedMap<u64, Timed<T>>;

#[derive(Default)]
pub struct History {
    pub summaries: SortedMap<Source, Track<Summary>>,
    details: SortedMap<Source, Track<Detail>>,
}

impl History {
    pub fn add(&mut self, summaries: &[StoredSample], details: &[StoredSample], now_ms: i64) {
        insert(&mut self.summaries, summaries, now_ms);
        insert(&mut self.details, details, now_ms);
    }

    pub fn expire(&mut self, now_ms: i64) {
        retain_since(&mut self.summaries, now_ms - i64::from(MINUTES_MAX) * 60_000);
        retain_since(&mut self.details, now_ms - DETAIL_WINDOW_MS);
    }

    /// The rates per table and the jobs of all processes; `None` if none has a current sample.
    pub fn activity(&self, now_ms: i64) -> Option<Detail> {
        let mut total = None::<Detail>;
        for (source, track) in &self.details {
            let Some(last) = track.values().next_back().filter(|last| last.is_current(now_ms)) else {
                continue;
            };
            let total = total.get_or_insert_default();
            if let Source::Router(name, _) = source {
                total.jobs.extend(last.figures.jobs.iter().map(|job| format!("{job} on router {name}")));
            }
            let window_ms: f32 = track.values().map(Timed::span_ms).sum();
            for sample in track.values() {
                let weight = sample.span_ms() / window_ms;
                for (name, rates) in &sample.figures.tables {
                    total.tables.entry(name.clone()).or_default().add(*rates, weight);
                }
                for (id, rates) in &sample.figures.table_ids {
                    total.table_ids.entry(*id).or_default().add(*rates, weight);
                }
            }
        }
        total
    }
}

fn insert<T: DeserializeOwned>(
    tracks: &mut SortedMap<Source, Track<T>>,
    stored: &[StoredSample],
    now_ms: i64,
) {
    let bounded = |ms: u64| i64::from(u32::try_from(ms).unwrap_or(u32::MAX));
    for StoredSample { age_ms, json } in stored {
        // A later release may have other kinds of sources.
        let Ok(Sample { source, sequence, span_ms, delay_ms, figures }) = evenkeel_json::from_str(json)
        else {
            continue;
        };
        let age_ms = age_ms.saturating_add(delay_ms.unwrap_or(0));
        let track = tracks.entry(source).or_default();
        let until_ms = now_ms - bounded(age_ms);
        // A node that was paused stores its copy late.
        if track.get(&sequence).is_none_or(|known| until_ms < known.until_ms) {
            track.insert(sequence, Timed { from_ms: until_ms - bounded(span_ms).max(1), until_ms, figures });
        }
    }
}

fn retain_since<T>(tracks: &mut SortedMap<Source, Track<T>>, since_ms: i64) {
    tracks.retain(|_, track| {
        track.retain(|_, sample| sample.until_ms > since_ms);
        !track.is_empty()
    });
}

/// The longest time range, which is what nodes keep.
pub const MINUTES_MAX: u32 = 15;
