//! Where each table's work has panicked. Once one location has panicked for two tables within a day, the bug is not in
//! one table's data. The node then holds back that kind of work for all tables, instead of crashing for each in turn.
//!
//! A line is `site`, the kind of work, the table, the partition, the Unix time and the location. The kind is the name of
//! an activity, or the number of a kind of request. Release 0.5.0 ignores such a line, which begins with no partition.

use super::records::WINDOW_SECONDS;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{PartitionId, TableId};
use evenkeel_node_service::{HeldWork, WorkKind};
use evenkeel_storage::Activity;
use evenkeel_wire::Kind;
use std::fmt;

/// The last panic of one table's work at one location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Site {
    pub work: WorkKind,
    pub table: TableId,
    pub partition: PartitionId,
    pub seconds: u64,
    pub location: String,
}

impl Site {
    pub fn has_cause_of(&self, other: &Site) -> bool {
        self.work == other.work && self.location == other.location
    }

    pub fn parse(line: &str) -> Option<Site> {
        let ["site", work, table, partition, seconds, location] = line.splitn(6, ' ').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let work = match work.parse() {
            Ok(number) => WorkKind::Request(Kind::from_number(number)?),
            Err(_) => WorkKind::Replica(Activity::ALL.into_iter().find(|activity| activity.name() == work)?),
        };
        Some(Site {
            work,
            table: TableId(table.parse().ok()?),
            partition: PartitionId(partition.parse().ok()?),
            seconds: seconds.parse().ok()?,
            location: location.to_owned(),
        })
    }
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Site { work, table, partition, seconds, location } = self;
        let work = match *work {
            WorkKind::Request(kind) => (kind as u16).to_string(),
            WorkKind::Replica(activity) => activity.name().to_owned(),
        };
        write!(f, "site {work} {} {partition} {seconds} {location}", table.0)
    }
}

/// The sites whose kind of work and location have also panicked for another table.
pub fn repeated(sites: &[Site]) -> impl Iterator<Item = &Site> {
    sites.iter().filter(|site| {
        sites.iter().any(|other| {
            other.has_cause_of(site)
                && other.table != site.table
                && other.seconds.abs_diff(site.seconds) <= WINDOW_SECONDS
        })
    })
}

/// What a node with these sites holds back. Each kind of work names the last of its sites.
pub fn held_work(sites: &[Site]) -> Vec<HeldWork> {
    let last: SortedMap<String, &Site> = repeated(sites).map(|site| (site.work.to_string(), site)).collect();
    let held = |site: &Site| HeldWork {
        work: site.work,
        partition: site.partition,
        location: site.location.clone(),
    };
    last.into_values().map(held).collect()
}
