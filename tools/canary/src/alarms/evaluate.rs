//! Alarm evaluation: stores series and tracks how long conditions have held.
//!
//! Samples and time are passed in. Evaluation follows Prometheus, so both fire on the same conditions.

use super::ALARMS;
use super::alarm::{Aggregation, Alarm, Term, TimeRange, Value};
use crate::scrape::{Sample, Samples};
use evenkeel_availability::DAY_S;
use evenkeel_model::cold::{CollectByInsert, IndirectSort, SortedMap};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;

/// Series limit per metric, so that per-table metrics cannot crowd out others.
const SERIES_MAX: usize = 10_000;
/// Samples per series: one hour at 30-second intervals.
const SAMPLES_MAX: usize = 121;
/// An alarm resolves after this many consecutive false evaluations.
const POLLS_TO_RESOLVE: u32 = 2;

/// Names and values of labels.
pub type Labels = BTreeMap<String, String>;

/// An alarm's name and labels, which identify an incident.
pub type AlarmKey = (&'static str, Labels);

#[derive(Clone, Debug, PartialEq)]
pub struct FiringAlarm {
    pub alarm: &'static Alarm,
    /// The labels of this instance.
    pub labels: Labels,
    /// The triggering value.
    pub value: f64,
    /// Since when the condition has held, in Unix seconds.
    pub since_s: u64,
    /// Whether every canary of the cluster sees the same.
    pub is_shared: bool,
    /// When the condition was last observed, in Unix seconds.
    pub observed_s: u64,
}

impl FiringAlarm {
    /// Its identity.
    pub fn key(&self) -> AlarmKey {
        (self.alarm.name, self.labels.clone())
    }
}

/// Series of metrics, by their names and labels.
type SeriesStore = SortedMap<&'static str, SortedMap<Labels, Series>>;

/// A series' recent samples.
#[derive(Debug, Default)]
struct Series {
    points: VecDeque<(u64, f64)>,
    is_shared: bool,
}

/// A condition that holds or recently held.
#[derive(Debug)]
struct ActiveCondition {
    lasting: FiringAlarm,
    /// Whether it has held for long enough.
    is_firing: bool,
    /// Consecutive false evaluations.
    missed_polls: u32,
    /// Evaluations before this time lack the samples to resolve it.
    unknown_until_s: u64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Evaluation {
    value: f64,
    is_shared: bool,
}

#[derive(Debug)]
pub struct Evaluator {
    alarms: &'static [Alarm],
    /// Retention of each metric that alarms use, in seconds.
    retention_s: SortedMap<&'static str, u64>,
    store: SeriesStore,
    /// Series dropped since the last evaluation, by metric.
    dropped: SortedMap<&'static str, usize>,
    /// Metrics that had already dropped series before.
    were_full: BTreeSet<&'static str>,
    active: SortedMap<AlarmKey, ActiveCondition>,
}

impl Evaluator {
    /// Creates an evaluator. Alarm names must be unique.
    pub fn new(alarms: &'static [Alarm]) -> Evaluator {
        let mut retention_s = SortedMap::new();
        for term in alarms.iter().flat_map(terms) {
            let longest = retention_s.entry(term.metric).or_insert(0);
            *longest = span_s(term.over).max(*longest);
        }
        let (dropped, were_full) = (SortedMap::new(), BTreeSet::new());
        Evaluator {
            alarms,
            retention_s,
            store: SeriesStore::new(),
            dropped,
            were_full,
            active: SortedMap::new(),
        }
    }

    /// Ingests samples taken at `now_s` (Unix seconds). `is_shared` means that all canaries see the same.
    pub fn take(&mut self, now_s: u64, samples: Samples, is_shared: bool) {
        for Sample { metric, labels, value } in samples.into_series() {
            let Some((&metric, _)) = self.retention_s.get_key_value(&*metric) else { continue };
            let labels: Labels = labels.into_iter().collect_by_insert();
            let known = self.store.entry(metric).or_default();
            if known.len() >= SERIES_MAX && !known.contains_key(&labels) {
                *self.dropped.entry(metric).or_default() += 1;
                continue;
            }
            let series = known.entry(labels).or_default();
            series.is_shared = is_shared;
            series.points.push_back((now_s, value));
        }
    }

    /// Continues an alarm that another process has reported. It fires without a pending period, and cannot resolve
    /// until samples cover its range.
    pub fn restore(&mut self, now_s: u64, lasting: FiringAlarm) {
        let unknown_until_s = now_s + terms(lasting.alarm).map(|term| span_s(term.over)).max().unwrap_or(0);
        self.active.insert(
            lasting.key(),
            ActiveCondition { lasting, is_firing: true, missed_polls: 0, unknown_until_s },
        );
    }

    /// Keeps alarms firing at `now_s` if their source is unreachable, for at most a day.
    pub fn keep_firing(&mut self, now_s: u64, is_unreachable: impl Fn(&FiringAlarm) -> bool) {
        for active in self.active.values_mut() {
            if active.is_firing
                && now_s < active.lasting.observed_s + DAY_S
                && is_unreachable(&active.lasting)
            {
                active.unknown_until_s = active.unknown_until_s.max(now_s + 1);
            }
        }
    }

    /// Returns the firing alarms. Call it after ingesting all samples for `now_s`.
    pub fn poll(&mut self, now_s: u64) -> Vec<FiringAlarm> {
        self.drop_warnings().iter().for_each(|text| tracing::warn!("{text}"));
        self.expire(now_s);
        self.active
            .values_mut()
            .for_each(|active| active.missed_polls += u32::from(now_s >= active.unknown_until_s));
        for alarm in self.alarms {
            for (labels, Evaluation { value, is_shared }) in breaches(&self.store, alarm, now_s) {
                let new = || ActiveCondition {
                    lasting: FiringAlarm {
                        alarm,
                        labels: labels.clone(),
                        value,
                        since_s: now_s,
                        is_shared,
                        observed_s: now_s,
                    },
                    is_firing: false,
                    missed_polls: 0,
                    unknown_until_s: 0,
                };
                let active = self.active.entry((alarm.name, labels.clone())).or_insert_with(new);
                (active.missed_polls, active.lasting.observed_s) = (0, now_s);
                (active.lasting.value, active.lasting.is_shared) = (value, is_shared);
                active.is_firing |= now_s.saturating_sub(active.lasting.since_s) >= u64::from(alarm.lasts_s);
            }
        }
        self.active
            .retain(|_, active| active.missed_polls < if active.is_firing { POLLS_TO_RESOLVE } else { 1 });
        self.active.values().filter(|active| active.is_firing).map(|active| active.lasting.clone()).collect()
    }

    /// Warnings, with advice, for metrics that have newly exceeded the series limit.
    fn drop_warnings(&mut self) -> Vec<String> {
        let (alarms, dropped) = (self.alarms, mem::take(&mut self.dropped));
        let were_full = mem::replace(&mut self.were_full, dropped.keys().copied().collect_by_insert());
        let new = dropped.into_iter().filter(|(metric, _)| !were_full.contains(metric));
        let text = |(metric, count): (&str, usize)| {
            let blind = alarms.iter().filter(|alarm| terms(alarm).any(|term| term.metric == metric));
            let blind = blind.map(|alarm| alarm.name).collect::<Vec<_>>().join(", ");
            format!(
                "{count} series of {metric} are dropped because a canary keeps at most {SERIES_MAX} per \
                 metric, so {blind} may not fire: list fewer endpoints in `alarms.watch`, or let Prometheus \
                 evaluate the alarms (`evenkeel dashboard --rules`)"
            )
        };
        new.map(text).collect()
    }

    /// Drops expired samples.
    fn expire(&mut self, now_s: u64) {
        for (metric, known) in &mut self.store {
            let from_s = now_s.saturating_sub(self.retention_s[metric]);
            known.retain(|_, Series { points, .. }| {
                while points.len() > SAMPLES_MAX || points.front().is_some_and(|(at_s, _)| *at_s < from_s) {
                    points.pop_front();
                }
                !points.is_empty()
            });
        }
    }
}

/// Whether any of the [`ALARMS`] uses a metric.
pub fn is_used(metric: &str) -> bool {
    ALARMS.iter().flat_map(terms).any(|term| term.metric == metric)
}

fn terms(alarm: &'static Alarm) -> impl Iterator<Item = &'static Term> {
    [Some(alarm.value), alarm.per].into_iter().flatten().flat_map(|value| value.terms)
}

/// The lookback in seconds.
fn span_s(over: TimeRange) -> u64 {
    match over {
        TimeRange::Now => 0,
        TimeRange::Forecast => 3600,
        TimeRange::Rate { minutes } | TimeRange::Increase { minutes } => 60 * u64::from(minutes),
    }
}

/// The values that meet an alarm's condition, by labels.
fn breaches(store: &SeriesStore, alarm: &Alarm, now_s: u64) -> SortedMap<Labels, Evaluation> {
    let mut found = eval_value(store, &alarm.value, now_s);
    if let Some(per) = &alarm.per {
        let all = eval_value(store, per, now_s);
        let share = |(labels, part): (Labels, Evaluation)| {
            let total = *all.get(&labels)?;
            let is_shared = part.is_shared && total.is_shared;
            Some((labels, Evaluation { value: part.value / total.value, is_shared }))
        };
        found = found.into_iter().filter_map(share).collect();
    }
    // 0/0 is NaN, which never fires.
    found.retain(|_, found| alarm.when.holds(found.value));
    found
}

/// Evaluates each group of series.
fn eval_value(store: &SeriesStore, value: &Value, now_s: u64) -> SortedMap<Labels, Evaluation> {
    let mut groups: SortedMap<Labels, Vec<(Labels, Evaluation)>> = SortedMap::new();
    for (labels, found) in sum_terms(store, value.terms, now_s) {
        let mut group = labels.clone();
        if value.how != Aggregation::Each {
            group.retain(|name, _| value.by.contains(&name.as_str()));
        }
        groups.entry(group).or_default().push((labels, found));
    }
    groups
        .into_iter()
        .filter_map(|(group, members)| Some((group, aggregate(value.how, &members)?)))
        .collect_by_insert()
}

/// The sums of terms, by labels. Series that lack one of the terms are left out.
fn sum_terms(store: &SeriesStore, terms: &[Term], now_s: u64) -> SortedMap<Labels, Evaluation> {
    let mut sums: SortedMap<&Labels, (usize, Evaluation)> = SortedMap::new();
    for term in terms {
        for (labels, series) in store.get(term.metric).into_iter().flatten() {
            let Some(value) = series.over(term.over, now_s).filter(|_| is_selected(term, labels)) else {
                continue;
            };
            let (count, sum) = sums.entry(labels).or_insert((0, Evaluation { value: 0.0, is_shared: true }));
            *count += 1;
            sum.value += value;
            sum.is_shared &= series.is_shared;
        }
    }
    let total = sums.into_iter().filter(|(_, (count, _))| *count == terms.len());
    total.map(|(labels, (_, sum))| (labels.clone(), sum)).collect()
}

fn is_selected(term: &Term, labels: &Labels) -> bool {
    let fits = |(name, values): &(&str, &[&str])| {
        labels.get(*name).is_some_and(|value| values.contains(&value.as_str()))
    };
    term.labels.iter().all(fits)
}

fn aggregate(how: Aggregation, members: &[(Labels, Evaluation)]) -> Option<Evaluation> {
    let values = members.iter().map(|(_, found)| found.value);
    let value = match how {
        Aggregation::Each | Aggregation::Sum => values.sum::<f64>(),
        Aggregation::Max => values.fold(f64::NEG_INFINITY, f64::max),
        Aggregation::Min => values.fold(f64::INFINITY, f64::min),
        Aggregation::Quantile99 => quantile_99(members)?,
    };
    Some(Evaluation { value, is_shared: members.iter().all(|(_, found)| found.is_shared) })
}

/// A histogram's p99, interpolated linearly within its bucket; `None` if empty.
fn quantile_99(members: &[(Labels, Evaluation)]) -> Option<f64> {
    let bucket =
        |(labels, found): &(Labels, Evaluation)| Some((labels.get("le")?.parse::<f64>().ok()?, found.value));
    let mut buckets: Vec<(f64, f64)> = members.iter().filter_map(bucket).collect();
    buckets.sort_indirect_by(|one, other| one.0.total_cmp(&other.0));
    // Several processes have the same buckets.
    buckets.dedup_by(|next, kept| {
        let is_same = next.0 == kept.0;
        kept.1 += if is_same { next.1 } else { 0.0 };
        is_same
    });
    let rank = 0.99 * buckets.last().filter(|(_, all)| *all > 0.0)?.1;
    let place = buckets.iter().position(|(_, below)| *below >= rank)?;
    let (upper, below) = buckets[place];
    let (lower, before) = if place > 0 { buckets[place - 1] } else { (0.0, 0.0) };
    // The last bucket has no upper bound.
    Some(if upper.is_finite() { lower + (upper - lower) * (rank - before) / (below - before) } else { lower })
}

impl Series {
    /// The value, rate or increase at `now_s`.
    fn over(&self, over: TimeRange, now_s: u64) -> Option<f64> {
        let from_s = now_s.saturating_sub(span_s(over));
        match over {
            TimeRange::Now => self.points.back().filter(|(at_s, _)| *at_s == now_s).map(|(_, value)| *value),
            TimeRange::Rate { .. } => self.increase(from_s).map(|increase| increase / span_s(over) as f64),
            TimeRange::Increase { .. } => self.increase(from_s),
            TimeRange::Forecast => self.forecast(from_s, now_s + DAY_S),
        }
    }

    /// The value at `at_s` on the least-squares line through the samples since `from_s`; needs two.
    fn forecast(&self, from_s: u64, at_s: u64) -> Option<f64> {
        let recent = self.points.iter().filter(|(time_s, _)| *time_s >= from_s);
        let points: Vec<(f64, f64)> =
            recent.map(|&(time_s, value)| (time_s as f64 - at_s as f64, value)).collect();
        let mean = |of: &dyn Fn(&(f64, f64)) -> f64| points.iter().map(of).sum::<f64>() / points.len() as f64;
        let (mean_x, mean_y) = (mean(&|(x, _)| *x), mean(&|(_, y)| *y));
        let slope = mean(&|(x, y)| (x - mean_x) * (y - mean_y)) / mean(&|(x, _)| (x - mean_x).powi(2));
        (points.len() > 1).then_some(mean_y - slope * mean_x)
    }

    /// A counter's increase since `from_s`; needs two samples. A reset counts from 0.
    fn increase(&self, from_s: u64) -> Option<f64> {
        let seen = self.points.iter().filter(|(at_s, _)| *at_s >= from_s);
        let mut values = seen.map(|(_, value)| *value);
        let (mut last, mut increase) = (values.next()?, None);
        for value in values {
            *increase.get_or_insert(0.0) += if value < last { value } else { value - last };
            last = value;
        }
        increase
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLL_S: u64 = 30;

    /// Evaluates a value after these scrapes, 30 seconds apart.
    fn after(value: Value, texts: &[&str]) -> Vec<(String, f64)> {
        let alarm = Alarm { value, per: None, lasts_s: 0, ..ALARMS[0] };
        let mut evaluator = Evaluator::new(Box::leak(Box::new([alarm])));
        let mut now_s = 1_800_000_000;
        for text in texts {
            now_s += POLL_S;
            evaluator.take(now_s, Samples::parse(text), false);
        }
        let found = eval_value(&evaluator.store, &value, now_s).into_iter();
        let named = |labels: Labels| labels.into_values().collect::<Vec<_>>().join(" ");
        found.map(|(labels, found)| (named(labels), found.value)).collect()
    }

    fn value(how: Aggregation, by: &'static [&'static str], terms: &'static [Term]) -> Value {
        Value { how, by, terms }
    }

    #[test]
    fn a_disk_that_will_be_full_within_a_day_raises_an_alarm() {
        let fires = |hours_left: f64| {
            let mut evaluator = Evaluator::new(ALARMS);
            (0..=130).any(|poll| {
                let (now_s, mut samples) = (1_800_000_000 + 30 * poll, Samples::default());
                samples.add(
                    "evenkeel_disk_available_bytes",
                    &[("node", "1")],
                    1e9 * (hours_left - poll as f64 / 120.0),
                );
                evaluator.take(now_s, samples, false);
                evaluator.poll(now_s).iter().any(|firing| firing.alarm.name == "EvenkeelDiskFullWithinADay")
            })
        };
        assert_eq!([23.0, 26.0].map(fires), [true, false]);
    }

    #[test]
    fn series_evaluate_as_in_prometheus() {
        const HITS: &[Term] = &[Term { metric: "hits", labels: &[], over: TimeRange::Now }];
        const OF_A: &[Term] =
            &[Term { metric: "hits", labels: &[("at", &["a", "c"])], over: TimeRange::Now }];
        const BOTH: &[Term] = &[HITS[0], Term { metric: "misses", labels: &[], over: TimeRange::Now }];
        const INCREASE: &[Term] =
            &[Term { metric: "hits", labels: &[], over: TimeRange::Increase { minutes: 1 } }];
        const RATE: &[Term] = &[Term { metric: "hits", labels: &[], over: TimeRange::Rate { minutes: 1 } }];
        let now = "hits{at=\"a\",by=\"1\"} 3\nhits{at=\"a\",by=\"2\"} 5\nhits{at=\"b\",by=\"1\"} 7\n\
                   misses{at=\"b\",by=\"1\"} 0.5";
        type Case<'a> = (Value, &'a [&'a str], &'a [(&'a str, f64)]);
        let cases: [Case<'_>; 11] = [
            (value(Aggregation::Each, &[], HITS), &[now], &[("a 1", 3.0), ("a 2", 5.0), ("b 1", 7.0)]),
            (value(Aggregation::Each, &[], BOTH), &[now], &[("b 1", 7.5)]),
            (value(Aggregation::Sum, &["at"], HITS), &[now], &[("a", 8.0), ("b", 7.0)]),
            (value(Aggregation::Sum, &[], OF_A), &[now], &[("", 8.0)]),
            (value(Aggregation::Max, &["at"], HITS), &[now], &[("a", 5.0), ("b", 7.0)]),
            (value(Aggregation::Min, &[], HITS), &[now], &[("", 3.0)]),
            // The series has disappeared.
            (value(Aggregation::Sum, &[], HITS), &[now, ""], &[]),
            (
                value(Aggregation::Each, &[], INCREASE),
                &["hits 9", "hits 1", "hits 4", "hits 6"],
                &[("", 5.0)],
            ),
            (value(Aggregation::Each, &[], RATE), &["hits 1", "hits 4", "hits 7"], &[("", 0.1)]),
            (value(Aggregation::Each, &[], INCREASE), &["hits 7"], &[]),
            // A reset is not an increase, but later counts are.
            (value(Aggregation::Each, &[], INCREASE), &["hits 7", "hits 0", "hits 2"], &[("", 2.0)]),
        ];
        for (value, texts, expected) in cases {
            let found = after(value, texts);
            let found: Vec<_> = found.iter().map(|(labels, value)| (&**labels, *value)).collect();
            assert_eq!(found, expected, "{value:?}");
        }
    }

    #[test]
    fn a_quantile_lies_within_its_bucket() {
        const TOOK: &[Term] = &[Term { metric: "took", labels: &[], over: TimeRange::Now }];
        let with = |[first, second, all]: [u32; 3]| {
            let text =
                format!("took{{le=\"10\"}} {first}\ntook{{le=\"20\"}} {second}\ntook{{le=\"+Inf\"}} {all}");
            after(value(Aggregation::Quantile99, &[], TOOK), &[&text]).first().map(|(_, value)| *value)
        };
        assert_eq!(with([98, 100, 100]), Some(15.0));
        assert_eq!(with([100, 100, 100]), Some(9.9));
        assert_eq!(with([1, 2, 100]), Some(20.0), "more is not known");
        assert_eq!(with([0, 0, 0]), None);
    }

    #[test]
    fn an_alarm_fires_after_its_duration_and_resolves_after_two_polls() {
        let mut evaluator = Evaluator::new(ALARMS);
        let mut now_s = 1_800_000_000;
        let mut poll = |ready: u32| {
            now_s += POLL_S;
            evaluator.take(
                now_s,
                Samples::parse(&format!("evenkeel_ready{{instance=\"db1\"}} {ready}")),
                false,
            );
            evaluator
                .poll(now_s)
                .iter()
                .map(|lasting| (lasting.alarm.name, lasting.since_s))
                .collect::<Vec<_>>()
        };
        let is_firing = vec![("EvenkeelNotReady", 1_800_000_000 + 4 * POLL_S)];
        let seen =
            [(0, false), (0, false), (1, false), (0, false), (0, false), (0, true), (1, true), (0, true)];
        for (ready, expected) in seen.into_iter().chain([(1, true), (1, false), (1, false)]) {
            assert_eq!(poll(ready), if expected { is_firing.clone() } else { Vec::new() });
        }
    }

    #[test]
    fn a_restored_alarm_resolves_only_on_evidence() {
        let resolved_after_s = |name, samples, is_unreachable| {
            let mut evaluator = Evaluator::new(ALARMS);
            evaluator.restore(0, crate::testing::firing(name, "db1", 0));
            (0..2 * DAY_S).step_by(POLL_S as usize).find(|&now_s| {
                evaluator.take(now_s, Samples::parse(samples), false);
                evaluator.keep_firing(now_s, |_| is_unreachable);
                evaluator.poll(now_s).is_empty()
            })
        };
        let expired = "evenkeel_certificate_urgency{instance=\"db1\"} 4";
        assert_eq!(resolved_after_s("EvenkeelCertificateEnds", expired, false), None);
        assert_eq!(resolved_after_s("EvenkeelCertificateEnds", "", false), Some(POLL_S));
        assert_eq!(resolved_after_s("EvenkeelCertificateEnds", "", true), Some(DAY_S + POLL_S));
        assert_eq!(resolved_after_s("EvenkeelWrongAnswer", "", false), Some(600 + POLL_S));
    }

    #[test]
    fn series_are_kept_for_as_long_as_alarms_look_back() {
        let furthest_s = ALARMS.iter().flat_map(terms).map(|term| span_s(term.over)).max();
        assert_eq!(furthest_s, Some((SAMPLES_MAX as u64 - 1) * POLL_S));
    }

    #[test]
    fn excess_series_are_dropped_with_a_warning() {
        let mut evaluator = Evaluator::new(ALARMS);
        let series = |number: usize| format!("evenkeel_ready{{instance=\"{number}\"}} 1\n");
        let all = Samples::parse(&(0..SERIES_MAX + 10).map(series).collect::<String>());
        evaluator.take(1, all.clone(), false);
        let warnings = evaluator.drop_warnings();
        let begins = "10 series of evenkeel_ready are dropped";
        assert!(warnings.len() == 1 && warnings[0].starts_with(begins), "{warnings:?}");
        assert!(
            warnings[0].contains("so EvenkeelNotReady may not fire: list fewer endpoints"),
            "{warnings:?}"
        );

        evaluator.take(2, all, false);
        assert!(evaluator.drop_warnings().is_empty(), "that was told");
        let kept = &evaluator.store["evenkeel_ready"];
        assert_eq!(kept.len(), SERIES_MAX);
        assert!(kept.values().all(|series| series.points.len() == 2));
        evaluator.take(2, Samples::parse("evenkeel_disk_full{node=\"1\"} 1\n"), false);
        assert_eq!(evaluator.store["evenkeel_disk_full"].len(), 1, "it has room of its own");
        evaluator.poll(3);
        assert!(evaluator.store["evenkeel_ready"].is_empty(), "no alarm looks back to it");
    }
}
