//! The tables' newest restorable times, as `status` and the console show them.

use evenkeel_client_core::health::{Restorable, RestorableTable};
use evenkeel_model::text::duration::span;
use evenkeel_model::time::time_text;
use serde_json::{Value, json};

/// The most tables whose gaps are listed as text.
const TABLES_LISTED_MAX: usize = 10;

/// A line about the table with the oldest restorable time.
pub fn oldest_line(restorable: &Restorable) -> Option<String> {
    let RestorableTable { name, latest_ms, age_ms, .. } = restorable.oldest()?;
    let when = format!("{}, {} ago", time_text(*latest_ms), span(*age_ms));
    Some(match overdue(restorable) {
        false => format!("every table is restorable up to {when}"),
        true => format!("the archive is behind: table {name} is restorable only up to {when}"),
    })
}

/// Whether the oldest restorable time counts as a fault.
pub fn overdue(restorable: &Restorable) -> bool {
    restorable.overdue_ms() > Restorable::OVERDUE_MS_MAX
}

/// One line per table with gaps in its recovery window.
pub fn gap_lines(restorable: &Restorable) -> Vec<String> {
    let line = |table: &RestorableTable| {
        let gaps = table.gaps.as_ref().filter(|gaps| !gaps.is_empty())?;
        Some(format!("table {} {}", table.name, gaps_text(gaps)))
    };
    let mut lines: Vec<String> = restorable.tables.iter().filter_map(line).collect();
    if let more @ 1.. = lines.len().saturating_sub(TABLES_LISTED_MAX) {
        lines.truncate(TABLES_LISTED_MAX);
        lines.push(format!("{more} more tables have gaps; `--output json` lists all"));
    }
    lines
}

/// The end of a sentence about a table with these gaps.
pub fn gaps_text(gaps: &[(u64, u64)]) -> String {
    let period =
        |&(from_ms, to_ms): &(u64, u64)| format!("between {} and {}", time_text(from_ms), time_text(to_ms));
    format!("cannot be restored to a time {}", gaps.iter().map(period).collect::<Vec<_>>().join(", or "))
}

pub fn as_json(restorable: &Restorable) -> Value {
    let table = |RestorableTable { name, earliest_ms, latest_ms, age_ms, gaps, .. }: &RestorableTable| {
        let gap = |&(from_ms, to_ms): &(u64, u64)| json!({ "from_ms": from_ms, "to_ms": to_ms });
        let gaps: Option<Vec<Value>> = gaps.as_ref().map(|gaps| gaps.iter().map(gap).collect());
        json!({ "table": name, "earliest_ms": earliest_ms, "latest_ms": latest_ms, "age_ms": age_ms, "gaps": gaps })
    };
    restorable.tables.iter().map(table).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::TableId;

    #[test]
    fn the_oldest_table_is_named_once_it_is_overdue_and_gaps_are_listed() {
        let table = |name: &str, age_ms: u64, gaps| RestorableTable {
            id: TableId(age_ms),
            name: name.to_owned(),
            earliest_ms: Some(0),
            latest_ms: 1_000_000 - age_ms,
            age_ms,
            gaps,
            wait_reason: None,
        };
        let tables = vec![table("idle", 1000, Some(vec![(1000, 2000)])), table("busy", 900_000, None)];
        let on_time = Restorable { tables, handover_count: 0, interval_ms: 300_000 };
        assert!(
            oldest_line(&on_time).unwrap().starts_with("every table is restorable up to 1970-01-01T00:01:40")
        );
        let late = Restorable { interval_ms: 2000, ..on_time };
        assert!(
            overdue(&late) && oldest_line(&late).unwrap().contains("table busy is restorable only up to")
        );
        let [line] = &gap_lines(&late)[..] else { panic!("one table has gaps") };
        assert!(
            line.starts_with("table idle cannot be restored to a time between 1970-01-01T00:00:01"),
            "{line}"
        );
        assert_eq!(as_json(&late)[0]["gaps"], json!([{ "from_ms": 1000, "to_ms": 2000 }]));
    }
}
