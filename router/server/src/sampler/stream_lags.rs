//! How far the readers of each table's stream are behind.
//!
//! Readers poll at their own pace, and one that has caught up must not hide another that has not. So a table's lag is the
//! greatest one of the last minute or two.

use crate::metric_table::STREAM_LAG;
use evenkeel_model::cold::SortedMap;
use metrics::{Gauge, Label};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const WINDOW: Duration = Duration::from_secs(60);

struct Lag {
    /// The greatest lag in the previous window, and in the current one.
    greatest_ms: [Option<u64>; 2],
    gauge: Gauge,
}

#[derive(Default)]
pub(super) struct StreamLags {
    tables: SortedMap<String, Lag>,
    window_end: Option<Instant>,
}

impl StreamLags {
    /// Adds the lags of an interval. Publishes and returns those of the tables that have had readers lately.
    pub(super) fn update(
        &mut self,
        observed_ms: BTreeMap<String, u64>,
        now: Instant,
    ) -> BTreeMap<String, u64> {
        if self.window_end.is_none_or(|end| now >= end) {
            self.window_end = Some(now + WINDOW);
            for lag in self.tables.values_mut() {
                lag.greatest_ms = [lag.greatest_ms[1], None];
            }
        }
        for (table, lag_ms) in observed_ms {
            let lag = self.tables.entry(table.clone()).or_insert_with(|| Lag {
                greatest_ms: [None; 2],
                gauge: STREAM_LAG.register_gauge(vec![Label::new("table", table)]),
            });
            lag.greatest_ms[1] = lag.greatest_ms[1].max(Some(lag_ms));
        }
        let mut lags_ms = BTreeMap::new();
        self.tables.retain(|table, Lag { greatest_ms: [previous, current], gauge }| {
            // Without readers the lag is unknown, not 0. The series ends with its handle.
            let Some(lag_ms) = (*previous).max(*current) else { return false };
            gauge.set(lag_ms as f64 / 1e3);
            lags_ms.insert(table.clone(), lag_ms);
            true
        });
        lags_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_process::MetricsRecorder;

    #[test]
    fn a_reader_that_stops_is_not_shown_as_caught_up() {
        let recorder = MetricsRecorder::default();
        let mut lags = StreamLags::default();
        let began = Instant::now();
        metrics::with_local_recorder(&recorder, || {
            lags.update(BTreeMap::from([("orders".to_owned(), 9000)]), began);
            for windows in [1, 2] {
                lags.update(BTreeMap::new(), began + WINDOW * windows);
            }
        });
        let last = recorder.render();
        assert!(last.contains("{table=\"orders\"} 9\n"), "{last}");
        assert!(!recorder.render().contains("orders"));
    }

    #[test]
    fn a_reader_that_has_caught_up_does_not_hide_one_that_is_behind() {
        let mut lags = StreamLags::default();
        let began = Instant::now();
        let shown =
            [(0, Some(9000)), (2, Some(0)), (60, Some(5)), (120, None), (180, None)].map(|(at_s, lag_ms)| {
                let observed = lag_ms.map(|lag_ms| ("orders".to_owned(), lag_ms)).into_iter().collect();
                lags.update(observed, began + Duration::from_secs(at_s)).get("orders").copied()
            });
        assert_eq!(shown, [Some(9000), Some(9000), Some(9000), Some(5), None]);
    }
}
