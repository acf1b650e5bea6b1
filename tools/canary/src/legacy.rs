//! Translates the metrics of earlier releases to the series that alarms use, so that alarms work in a mixed cluster.

use crate::scrape::{Sample, Samples};
use evenkeel_availability::{BUCKETS_US, bucket};
use evenkeel_process::aliases::{METRICS, REPLACED_METRICS, standard};
use evenkeel_process::bucket_bounds;
use std::collections::HashSet;

/// Parses the wanted metrics of one scrape. A legacy series is used only if its replacement is absent.
pub fn parse(text: &str, is_wanted: impl Fn(&str) -> bool) -> Samples {
    let samples = Samples::parse_some(text, |name| is_wanted(replacement(name).unwrap_or(name)));
    let samples: Vec<Sample> = samples.into_series().collect();
    let present: HashSet<String> = samples.iter().map(|sample| sample.metric.clone()).collect();
    let current = |sample: Sample| match replacement(&sample.metric) {
        None => vec![sample],
        Some(name) if present.contains(name) => Vec::new(),
        Some(name) => convert(sample, name),
    };
    samples.into_iter().flat_map(current).collect()
}

fn replacement(name: &str) -> Option<&'static str> {
    standard(METRICS, name).or_else(|| standard(REPLACED_METRICS, name))
}

fn convert(legacy: Sample, name: &str) -> Vec<Sample> {
    let divisor = match &legacy.metric {
        metric if metric.contains("_milliseconds") => 1e3,
        metric if metric.ends_with("_microseconds_sum") => 1e6,
        _ => 1.0,
    };
    let sample = Sample { metric: name.to_owned(), labels: legacy.labels, value: legacy.value / divisor };
    let Some(le) = sample.labels.iter().position(|(label, _)| label == "le") else { return vec![sample] };
    // Histograms add up only if their bounds are equal. Each current bound takes the legacy bucket that contains it.
    let index = sample.labels[le].1.parse().map_or(BUCKETS_US.len(), bucket);
    let with_bound = |(_, bound)| {
        let mut sample = sample.clone();
        sample.labels[le].1 = bound;
        sample
    };
    bucket_bounds().filter(|(bound_us, _)| bucket(*bound_us) == index).map(with_bound).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alarms::{ALARMS, Evaluator, is_used};

    #[test]
    fn either_set_of_series_or_both_give_the_same_samples() {
        let old = "evenkeel_disk_room_bytes{node=\"1\"} 5\nevenkeel_clock_offset_milliseconds 250\n";
        let new = "evenkeel_disk_available_bytes{node=\"1\"} 5\nevenkeel_clock_offset_seconds 0.25\n";
        for text in [old, new, &format!("{old}{new}evenkeel_flips_total 1\n")] {
            assert_eq!(parse(text, is_used), Samples::parse(new), "{text}");
        }
    }

    #[test]
    fn a_slow_old_router_beside_a_fast_new_one_raises_the_latency_alarm() {
        for (latency_us, expected) in [(90_000, &[][..]), (150_000, &["EvenkeelSlow"])] {
            let (mut evaluator, mut firing) = (Evaluator::new(ALARMS), Vec::new());
            for now_s in (0..900).step_by(30) {
                let bounds = BUCKETS_US.iter().map(u64::to_string).chain(["+Inf".to_owned()]);
                let old = bounds.enumerate().map(|(index, le)| {
                    let count = if index < bucket(latency_us) { 0 } else { now_s };
                    format!("evenkeel_router_request_microseconds_bucket{{worker=\"0\",le=\"{le}\"}} {count}")
                });
                let new = bucket_bounds().map(|(_, le)| {
                    format!("evenkeel_router_request_duration_seconds_bucket{{le=\"{le}\"}} {now_s}")
                });
                for lines in [old.collect::<Vec<_>>(), new.collect()] {
                    evaluator.take(now_s, parse(&lines.join("\n"), is_used), false);
                }
                firing = evaluator.poll(now_s).iter().map(|firing| firing.alarm.name).collect();
            }
            assert_eq!(firing, expected);
        }
    }
}
