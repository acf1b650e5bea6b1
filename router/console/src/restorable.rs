//! The tables' newest restorable times and backups, as `status` and the console show them.

use evenkeel_client_core::health::{NewestBackup, Restorable, RestorableTable};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::text::duration::span;
use evenkeel_model::time::time_text;
use serde_json::{Value, json};

/// The most tables whose gaps or backups are listed as text.
const TABLES_LISTED_MAX: usize = 10;

/// A line about the table with the oldest restorable time, or about one whose time is unknown.
pub fn oldest_line(restorable: &Restorable) -> Option<String> {
    let oldest @ RestorableTable { name, age_ms, .. } = restorable.oldest()?;
    let when =
        oldest.known_latest_ms().map(|latest_ms| format!("{}, {} ago", time_text(latest_ms), span(*age_ms)));
    if overdue(restorable) {
        return Some(match when {
            Some(when) => format!("the archive is behind: table {name} is restorable only up to {when}"),
            None => format!(
                "the archive is behind: the newest restorable time of table {name} is unknown, and at least {} old",
                span(*age_ms)
            ),
        });
    }
    let unknown: Vec<_> =
        restorable.tables.iter().filter(|table| table.known_latest_ms().is_none()).collect();
    let has_gaps =
        restorable.tables.iter().any(|table| table.gaps.as_ref().is_some_and(|gaps| !gaps.is_empty()));
    Some(match &unknown[..] {
        [] if has_gaps => format!("apart from gaps, tables are restorable up to {}", when?),
        [] => format!("every table is restorable up to {}", when?),
        [table] => format!("the newest restorable time of table {} is unknown at the moment", table.name),
        tables => format!("the newest restorable time of {} tables is unknown at the moment", tables.len()),
    })
}

/// One line per table with the age of its newest backup and of its last comparison. The oldest backups come first.
pub fn backup_lines(restorable: &Restorable) -> Vec<String> {
    let ago = |time_ms: u64| span(restorable.now_ms.saturating_sub(time_ms));
    let line = |table: &&RestorableTable| {
        let backup = match table.newest_backup {
            NewestBackup::At(time_ms) => format!("newest backup {} ago", ago(time_ms)),
            NewestBackup::Absent => "no backup".to_owned(),
            NewestBackup::Unknown => "newest backup unknown".to_owned(),
        };
        let comparison = match table.compared_ms {
            Some(time_ms) => format!("compared with the archive {} ago", ago(time_ms)),
            None => "last comparison with the archive unknown".to_owned(),
        };
        format!("table {}: {backup}, {comparison}", table.name)
    };
    let mut tables: Vec<&RestorableTable> = restorable.tables.iter().collect();
    tables.sort_indirect_by_key(|table| table.newest_backup);
    let mut lines: Vec<String> = tables.iter().take(TABLES_LISTED_MAX).map(line).collect();
    if let more @ 1.. = tables.len() - lines.len() {
        lines.push(format!("{more} more tables; `--output json` lists the backups of all"));
    }
    lines
}

/// Whether the oldest restorable time counts as a fault.
pub fn overdue(restorable: &Restorable) -> bool {
    restorable.overdue_ms() > Restorable::OVERDUE_MS_MAX
}

/// One line per table with gaps in its recovery window.
pub fn gap_lines(restorable: &Restorable) -> Vec<String> {
    let line = |table: &RestorableTable| {
        let gaps = table.gaps.as_ref().filter(|gaps| !gaps.is_empty())?;
        let start_ms = table.earliest_ms.unwrap_or(0);
        let within: Vec<_> = gaps.iter().map(|&(from_ms, to_ms)| (from_ms.max(start_ms), to_ms)).collect();
        Some(format!("table {} {}", table.name, gaps_text(&within)))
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
    let age_ms = |time_ms: Option<u64>| time_ms.map(|time_ms| restorable.now_ms.saturating_sub(time_ms));
    let table = |table: &RestorableTable| {
        let gap = |&(from_ms, to_ms): &(u64, u64)| json!({ "from_ms": from_ms, "to_ms": to_ms });
        let gaps: Option<Vec<Value>> = table.gaps.as_ref().map(|gaps| gaps.iter().map(gap).collect());
        let has_backup = match table.newest_backup {
            NewestBackup::At(_) => Some(true),
            NewestBackup::Absent => Some(false),
            NewestBackup::Unknown => None,
        };
        json!({
            "table": table.name,
            "earliest_ms": table.earliest_ms,
            "latest_ms": table.known_latest_ms(),
            "age_ms": table.known_age_ms(),
            "gaps": gaps,
            "has_backup": has_backup,
            "backup_age_ms": age_ms(table.newest_backup.time_ms()),
            "comparison_age_ms": age_ms(table.compared_ms),
        })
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
            ..RestorableTable::default()
        };
        let tables = vec![table("idle", 1000, Some(vec![(1000, 2000)])), table("busy", 900_000, None)];
        let on_time = Restorable { tables, interval_ms: 300_000, ..Restorable::default() };
        assert!(
            oldest_line(&on_time)
                .unwrap()
                .starts_with("apart from gaps, tables are restorable up to 1970-01-01T00:01:40")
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

    #[test]
    fn what_is_unknown_is_shown_as_unknown_and_becomes_overdue() {
        let known = RestorableTable {
            name: "ports".to_owned(),
            latest_ms: 7_000_000,
            age_ms: 200_000,
            newest_backup: NewestBackup::At(3_600_000),
            compared_ms: Some(6_600_000),
            ..RestorableTable::default()
        };
        let mut restorable = Restorable { tables: vec![known], now_ms: 7_200_000, ..Restorable::default() };
        assert!(
            oldest_line(&restorable).unwrap().starts_with("every table is restorable up to 1970-01-01T01:56")
        );
        restorable
            .tables
            .insert(0, RestorableTable { name: "ships".to_owned(), ..RestorableTable::default() });
        assert!(
            oldest_line(&restorable).unwrap().contains("table ships is unknown") && !overdue(&restorable)
        );
        let expected = [
            format!(
                "table ports: newest backup {} ago, compared with the archive 10 min ago",
                span(3_600_000)
            ),
            "table ships: newest backup unknown, last comparison with the archive unknown".to_owned(),
        ];
        assert_eq!(backup_lines(&restorable), expected);
        let shown = as_json(&restorable);
        assert!(["latest_ms", "age_ms", "has_backup"].iter().all(|key| shown[0][key].is_null()), "{shown}");
        assert_eq!([&shown[1]["backup_age_ms"], &shown[1]["comparison_age_ms"]], [3_600_000, 600_000]);
        restorable.tables[0].age_ms = Restorable::OVERDUE_MS_MAX + 1;
        assert!(oldest_line(&restorable).unwrap().starts_with("the archive is behind"));
    }
}
