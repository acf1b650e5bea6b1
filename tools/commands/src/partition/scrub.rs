//! `evenkeel partition scrub`: checks on demand that all replicas match.

use super::{present, reference, table_name};
use crate::error::{CommandError, failure};
use crate::output::{Output, columns, print, print_json};
use evenkeel_client_core::{
    Client, PartitionDescription, ReferenceCompared, ReplicaComparison, ReplicaDifference,
};
use evenkeel_model::hex::Hex;
use evenkeel_model::{MemberKind, PartitionId};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};

/// A range of encoded keys: its lower bound, and its upper one if it has one.
pub type Range = (Vec<u8>, Option<Vec<u8>>);

pub struct ScrubResult {
    pub partition: PartitionDescription,
    pub copies: ReplicaComparison,
    /// The comparison of the leader with the archive, if requested.
    pub reference: Option<ReferenceCompared>,
}

impl ScrubResult {
    fn is_equal(&self) -> bool {
        let is_kept = |found: &ReferenceCompared| found.ranges.is_empty() && found.failure.is_none();
        self.copies.differences.is_empty()
            && self.copies.failure.is_none()
            && self.reference.as_ref().is_none_or(is_kept)
    }
}

/// Compares the replicas of a partition, or of all partitions of a table; with the archive too, if `with_reference`.
pub async fn run(
    client: &Client,
    what: &str,
    with_reference: bool,
    output: Output,
) -> Result<(), CommandError> {
    let chosen = choose(client.admin().partitions().await?, what)?;
    let no_archive = if with_reference { reference::missing(client).await } else { None };
    let bar = progress_bar(chosen.len());
    let mut found = Vec::with_capacity(chosen.len());
    for partition in chosen {
        let id = partition.partition;
        bar.set_message(format!("partition {id}"));
        let copies = client.compare_replicas(id, |now| bar.set_message(stage(id, now))).await?;
        let reference = match &no_archive {
            Some(reason) => Some(reference::failed(reason.clone())),
            None if with_reference => {
                Some(reference::compare(client, id, |stage| bar.set_message(stage)).await)
            }
            None => None,
        };
        bar.inc(1);
        found.push(ScrubResult { partition, copies, reference });
    }
    bar.finish_and_clear();
    match output {
        Output::Table => print(&(table(&found) + &reference::text(&found)))?,
        Output::Json => print_json(&Value::Array(found.iter().map(as_json).collect()))?,
    }
    match found.iter().filter(|scrubbed| !scrubbed.is_equal()).count() {
        0 => Ok(()),
        count => Err(failure!("{count} of {} partitions differ or could not be fully compared", found.len())),
    }
}

/// The partition of this number, or those of the table of this name.
fn choose(
    partitions: Vec<PartitionDescription>,
    what: &str,
) -> Result<Vec<PartitionDescription>, CommandError> {
    let wanted = what.parse().ok().map(PartitionId);
    let by_number = partitions.iter().find(|partition| Some(partition.partition) == wanted);
    if let Some(partition) = by_number {
        return Ok(vec![partition.clone()]);
    }
    let of_table = |partition: &&PartitionDescription| !what.is_empty() && partition.table == what;
    let chosen: Vec<_> = partitions.iter().filter(of_table).cloned().collect();
    match wanted {
        _ if !chosen.is_empty() => Ok(chosen),
        Some(wanted) => Err(failure!("partition {wanted} does not exist; {}", present(&partitions))),
        None => Err(failure!("table {what} does not exist")),
    }
}

/// Shown on a terminal only.
fn progress_bar(partitions: usize) -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:30} {pos} of {len} compared, {msg}");
    ProgressBar::new(partitions as u64).with_style(style.expect("the template is right"))
}

fn stage(id: PartitionId, now: &ReplicaComparison) -> String {
    match now.merged {
        (_, 0) => format!("partition {id}: starting the consistency check"),
        (merged, all) if merged < all => format!("partition {id}: {merged} of {all} replicas have flushed"),
        _ => format!("partition {id}: locating differences"),
    }
}

/// The number of full replicas. Log replicas are not compared.
fn copies(partition: &PartitionDescription) -> usize {
    partition.replicas.iter().filter(|replica| replica.kind == MemberKind::Storage).count()
}

fn verdict(replicas: usize, compared: &ReplicaComparison) -> String {
    if let Some(failure) = &compared.failure {
        return format!("comparison incomplete: {failure}");
    }
    let members = |members: &[u32]| members.iter().map(u32::to_string).collect::<Vec<_>>().join(" and ");
    let left_out = replicas.saturating_sub(compared.merged.1 as usize);
    match (compared.differences.len(), left_out) {
        (0, 0) if replicas == 1 => "there is one replica only".to_owned(),
        (0, 0) => "equal".to_owned(),
        (0, _) => format!("equal, except {left_out} unavailable or corrupt"),
        _ => format!("different; member {} is being rebuilt", members(&compared.copying)),
    }
}

pub fn named(ranges: &[Range]) -> String {
    let name = |(lower, upper): &Range| {
        let upper = upper.as_deref().map_or("the end".to_owned(), |upper| Hex(upper).to_string());
        let lower = if lower.is_empty() { "the beginning".to_owned() } else { Hex(lower).to_string() };
        format!("{lower} to {upper}")
    };
    ranges.iter().map(name).collect::<Vec<_>>().join("; ")
}

pub fn listed(ranges: &[Range]) -> Vec<Value> {
    let list = |(lower, upper): &Range| {
        let upper = upper.as_deref().map(|upper| Hex(upper).to_string());
        json!({ "lower": Hex(lower).to_string(), "upper": upper })
    };
    ranges.iter().map(list).collect()
}

fn table(found: &[ScrubResult]) -> String {
    let row = |ScrubResult { partition, copies: compared, .. }: &ScrubResult| {
        [
            partition.partition.to_string(),
            table_name(partition).to_owned(),
            compared.mark.to_string(),
            compared.merged.0.to_string(),
            verdict(copies(partition), compared),
        ]
    };
    let rows: Vec<_> = found.iter().map(row).collect();
    let mut text = columns(["PARTITION", "TABLE", "SLOT", "REPLICAS", "CONTENT"], &rows);
    for ScrubResult { partition, copies, .. } in found {
        for ReplicaDifference { leader, member, ranges } in &copies.differences {
            let (id, ranges) = (partition.partition, named(ranges));
            text += &format!(
                "partition {id}: members {leader} and {member} differ in encoded keys from {ranges}\n"
            );
        }
    }
    text
}

fn as_json(ScrubResult { partition, copies, reference }: &ScrubResult) -> Value {
    let difference = |found: &ReplicaDifference| json!({ "leader": found.leader, "member": found.member, "ranges": listed(&found.ranges) });
    json!({
        "partition": partition.partition.0,
        "table": partition.table,
        "mark": copies.mark.0,
        "replicas": copies.merged.0,
        "differences": copies.differences.iter().map(difference).collect::<Vec<_>>(),
        "copying": copies.copying,
        "failure": copies.failure,
        "reference": reference.as_ref().map(reference::as_json),
    })
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use evenkeel_model::{Generation, Slot};

    pub fn partition(number: u64, table: &str) -> PartitionDescription {
        PartitionDescription {
            partition: PartitionId(number),
            table: table.to_owned(),
            generation: Generation(1),
            lower: Vec::new(),
            upper: None,
            replicas: Vec::new(),
        }
    }

    #[test]
    fn partition_ids_take_precedence_over_table_names() {
        let all = || {
            vec![partition(0, ""), partition(1, "a"), partition(2, "a"), partition(3, "2"), partition(4, "9")]
        };
        let numbers = |what: &str| {
            let chosen = choose(all(), what).map_err(|error| error.to_string());
            chosen.map(|chosen| chosen.iter().map(|one| one.partition.0).collect::<Vec<_>>())
        };
        assert_eq!(numbers("a"), Ok(vec![1, 2]));
        assert_eq!((numbers("0"), numbers("2"), numbers("9")), (Ok(vec![0]), Ok(vec![2]), Ok(vec![4])));
        assert_eq!(numbers("b"), Err("table b does not exist".to_owned()));
        assert_eq!(numbers(""), Err("table  does not exist".to_owned()));
        assert!(
            numbers("77").unwrap_err().starts_with("partition 77 does not exist; there are 0 (catalogue)")
        );
    }

    #[test]
    fn differences_show_their_key_range() {
        let difference = ReplicaDifference {
            leader: 1,
            member: 3,
            ranges: vec![(vec![0xab], None), (vec![], Some(vec![1]))],
        };
        let compared = ReplicaComparison {
            is_over: true,
            mark: Slot(44),
            merged: (3, 3),
            differences: vec![difference],
            copying: vec![3],
            failure: None,
        };
        let text = table(&[ScrubResult { partition: partition(7, "t"), copies: compared, reference: None }]);
        assert!(text.contains("different; member 3 is being rebuilt"), "{text}");
        let expected = "members 1 and 3 differ in encoded keys from ab to the end; the beginning to 01\n";
        assert!(text.ends_with(expected), "{text}");
    }
}
