//! The record of a slow request, and the form in which nodes store it.
//!
//! It is stored as a trace whose first step holds all fields as text, so nodes of any release keep and list it.

use evenkeel_caller::{Stage, StageTimes};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{NodeId, PartitionId, Shortage};
use evenkeel_wire::message::TraceStep;
use std::fmt::{self, Display};
use std::time::Duration;

/// What a slow request was, and where its time went. It holds no keys and no item data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SlowRecord {
    /// The API's operation, or `Read` or `Write` for a native client.
    pub operation: String,
    /// The table of its slowest part. If that went to the ledger or the catalogue, a router names the request's first table.
    pub table: Option<String>,
    /// The partition of that part.
    pub partition: Option<PartitionId>,
    /// The node that led that partition when the request ended, as far as the client knew.
    pub leader: Option<NodeId>,
    /// The HTTP status.
    pub status: Option<u16>,
    /// The request's W3C `traceparent` header.
    pub traceparent: Option<String>,
    /// Its time by stage. Of parts that ran concurrently, only the slowest counts.
    pub times: StageTimes,
}

impl SlowRecord {
    /// Reads the [description](evenkeel_wire::message::SlowRequest::what) of a listed request. `None` for one that was
    /// traced on request.
    pub fn parse(text: &str) -> Option<SlowRecord> {
        let mut words = text.split(' ');
        let mut record = SlowRecord { operation: words.next()?.to_owned(), ..SlowRecord::default() };
        for word in words {
            match word.split_once('=')? {
                ("table", name) => record.table = Some(name.to_owned()),
                ("partition", id) => record.partition = Some(PartitionId(id.parse().ok()?)),
                ("leader", id) => record.leader = Some(NodeId(id.parse().ok()?)),
                ("status", status) => record.status = Some(status.parse().ok()?),
                ("traceparent", parent) => record.traceparent = Some(parent.to_owned()),
                ("shortage", name) => record.times.shortage = Shortage::from_name(name),
                (name, time) => {
                    // A later release may have more fields.
                    if let Some(stage) = Stage::ALL.iter().find(|stage| stage.name() == name) {
                        record
                            .times
                            .add(*stage, Duration::from_micros(time.strip_suffix("us")?.parse().ok()?));
                    }
                }
            }
        }
        (!record.times.total().is_zero()).then_some(record)
    }

    /// The stages that took at least a twentieth of the time, longest first, such as `wal 590.0 ms, network 40.2 ms`.
    pub fn main_stages(&self) -> String {
        let total = self.times.total();
        let mut stages: Vec<_> = self.times.iter().filter(|(_, time)| *time >= total / 20).collect();
        stages.sort_indirect_by_key(|(_, time)| std::cmp::Reverse(*time));
        let text = stages.into_iter().map(stage_text).collect::<Vec<_>>().join(", ");
        match self.times.shortage {
            Some(shortage) => format!("{text} (shortage: {shortage})"),
            None => text,
        }
    }

    /// The steps of its trace: the record, and then each stage at the sum of the times so far.
    pub(super) fn steps(&self) -> Vec<TraceStep> {
        let mut after_ns = 0;
        let stages = self.times.iter().map(|(stage, time)| {
            after_ns += time.as_nanos() as u64;
            TraceStep { after_ns, what: stage_text((stage, time)) }
        });
        [TraceStep { after_ns: 0, what: self.to_string() }].into_iter().chain(stages).collect()
    }
}

fn stage_text((stage, time): (Stage, Duration)) -> String {
    format!("{} {:.1} ms", stage.name(), time.as_secs_f64() * 1e3)
}

impl Display for SlowRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.operation)?;
        self.table.iter().try_for_each(|name| write!(f, " table={name}"))?;
        self.partition.iter().try_for_each(|id| write!(f, " partition={}", id.0))?;
        self.leader.iter().try_for_each(|id| write!(f, " leader={}", id.0))?;
        self.status.iter().try_for_each(|status| write!(f, " status={status}"))?;
        self.traceparent.iter().try_for_each(|parent| write!(f, " traceparent={parent}"))?;
        self.times.shortage.iter().try_for_each(|shortage| write!(f, " shortage={shortage}"))?;
        self.times.iter().try_for_each(|(stage, time)| write!(f, " {}={}us", stage.name(), time.as_micros()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_read_back_from_its_text_and_other_traces_are_not() {
        let text = "PutItem table=orders partition=7 leader=2 status=200 router_queue=80us network=40200us wal=590000us";
        let record = SlowRecord::parse(text).unwrap();
        assert_eq!(record.to_string(), text);
        assert_eq!(record.main_stages(), "wal 590.0 ms, network 40.2 ms");
        assert_eq!(record.steps().last().unwrap().after_ns, 630_280_000);
        assert_eq!(SlowRecord::parse(&format!("{text} later=field")), Some(record));
        let paced = SlowRecord::parse("PutItem shortage=flush pacing=90000us").unwrap();
        assert_eq!(paced.to_string(), "PutItem shortage=flush pacing=90000us");
        assert_eq!(paced.main_stages(), "pacing 90.0 ms (shortage: flush)");
        for other in ["PutItem has arrived, 61 bytes", "authenticated", ""] {
            assert_eq!(SlowRecord::parse(other), None);
        }
    }
}
