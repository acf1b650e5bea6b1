//! Group membership according to the catalogue.
//!
//! Polled several times per second, also during faults. No two members of a group may share a zone.

use evenkeel_client_core::limits::RANGE_BYTES_MAX;
use evenkeel_client_core::{Client, Consistency, RangeRequest};
use evenkeel_gameday::Clock;
use evenkeel_gameday::workload::{Native, Record};
use evenkeel_model::catalogue::{NodeRow, PartitionRow, RowError, TableRow, nodes_prefix, partitions_prefix};
use evenkeel_model::key::successor;
use evenkeel_model::{
    Attributes, ItemView, MemberId, MemberKind, NodeId, PartitionId, ReplicaDescriptor, TableId,
};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::sleep;

/// Maximum lag of the catalogue's membership, even with a cut link.
pub const LISTED_WITHIN: Duration = Duration::from_secs(15);
const REPLICAS: usize = 3;
const POLL_PERIOD: Duration = Duration::from_millis(200);

#[derive(Clone, Debug)]
pub struct PartitionRows {
    /// When they were asked for first.
    pub since: Duration,
    pub rows: Vec<PartitionRow>,
}

#[derive(Clone, Default, Debug)]
pub struct Listing {
    /// When they were asked for, since the run began.
    pub at: Duration,
    /// How many listings there have been, with this one.
    pub number: u64,
    /// All that was listed, with what is listed now.
    pub past: Vec<PartitionRows>,
    zones: BTreeMap<NodeId, String>,
    /// When each member's last successful probe was sent, relative to the run's start.
    pub probed: BTreeMap<(PartitionId, MemberId), Duration>,
}

#[derive(Clone, Default)]
pub struct Members(Arc<Mutex<Listing>>);

impl Members {
    /// The newest listing; an empty one before the first.
    pub fn listing(&self) -> MutexGuard<'_, Listing> {
        self.0.lock().expect("no holder of this lock panics")
    }

    /// Polls the catalogue and records violations.
    pub async fn follow(self, record: Rc<Record>, native: Native, clock: Clock) {
        // The catalogue is a table like every other. Its rows are found by its number alone.
        let catalogue = TableRow { id: TableId::CATALOGUE, ..TableRow::clone(&native.table) };
        loop {
            let at = clock.now();
            // No row changes while the catalogue has no leader.
            if let Ok((rows, zones)) = read(&native.client, &catalogue).await {
                let mut listing = self.listing();
                listing.at = at;
                listing.number += 1;
                listing.zones = zones;
                if listing.rows() != rows {
                    listing.past.push(PartitionRows { since: at, rows });
                }
                record.wrong.borrow_mut().extend(listing.zone_conflicts());
            }
            sleep(POLL_PERIOD).await;
        }
    }

    pub async fn probe_all(self, client: Client, clock: Clock) {
        loop {
            let at = clock.now();
            for partition in client.admin().partitions().await.unwrap_or_default() {
                let answers = partition.replicas.iter().filter_map(|replica| replica.state.as_ref().ok());
                let members = answers.map(|report| (partition.partition, MemberId(report.member)));
                self.listing().probed.extend(members.map(|member| (member, at)));
            }
            sleep(POLL_PERIOD).await;
        }
    }
}

impl Listing {
    /// The rows of all partitions, as they are listed now.
    fn rows(&self) -> &[PartitionRow] {
        self.past.last().map_or(&[], |listed| listed.rows.as_slice())
    }

    /// All rows of which some were true at this time: those listed then, and those listed soon after.
    pub fn around(&self, at: Duration) -> &[PartitionRows] {
        let count = |at: Duration| self.past.partition_point(|listed| listed.since <= at);
        &self.past[count(at).saturating_sub(1)..count(at + LISTED_WITHIN)]
    }

    /// When [`Listing::around`] returns something else.
    pub fn change_times(&self) -> impl Iterator<Item = Duration> {
        let change_times =
            |listed: &PartitionRows| [listed.since.saturating_sub(LISTED_WITHIN), listed.since];
        self.past.iter().flat_map(change_times)
    }

    /// Whether each group has three full replicas, none on these nodes.
    pub fn is_intact_without(&self, lost: &[u32]) -> bool {
        let copies = |row: &PartitionRow| {
            let is_copy = |descriptor: &&ReplicaDescriptor| {
                let is_made =
                    descriptor.kind == MemberKind::Storage && !row.unmade.contains(&descriptor.member);
                is_made && !lost.contains(&descriptor.place.node.0)
            };
            row.replicas.iter().filter(is_copy).count()
        };
        !self.rows().is_empty() && self.rows().iter().all(|row| copies(row) == REPLICAS)
    }

    /// Whether all members listed on a node have answered since then. One whose log lost records never does: it stays
    /// listed until a fresh one, with a number of its own, has all that the others have.
    pub fn all_responded(&self, node: u32, since: Duration) -> bool {
        let are_heard = |row: &PartitionRow| {
            let mut own = row.replicas.iter().filter(|descriptor| descriptor.place.node == NodeId(node));
            own.all(|descriptor| self.has_answered(row.id, descriptor.member, since))
        };
        self.rows().iter().all(are_heard)
    }

    /// Whether a member has answered a question that was asked at this time or later.
    pub fn has_answered(&self, partition: PartitionId, member: MemberId, since: Duration) -> bool {
        self.probed.get(&(partition, member)).is_some_and(|at| *at >= since)
    }

    /// The groups with more than one member in a zone, in words.
    fn zone_conflicts(&self) -> Vec<String> {
        let describe = |row: &PartitionRow| {
            let zone =
                |descriptor: &ReplicaDescriptor| self.zones.get(&descriptor.place.node).map(String::as_str);
            let zones: Vec<&str> = row.replicas.iter().filter_map(zone).collect();
            let is_crowded = zones.iter().collect::<BTreeSet<_>>().len() < zones.len();
            is_crowded.then(|| {
                let nodes: Vec<String> =
                    row.replicas.iter().map(|descriptor| descriptor.place.node.to_string()).collect();
                let (nodes, zones) = (nodes.join(" "), zones.join(" "));
                format!("partition {} has two members in one zone: nodes {nodes}, zones {zones}", row.id)
            })
        };
        self.rows().iter().filter_map(describe).collect()
    }
}

/// The rows of all partitions, and the zones of all nodes.
async fn read(
    client: &Client,
    catalogue: &TableRow,
) -> Result<(Vec<PartitionRow>, BTreeMap<NodeId, String>), String> {
    let partitions = rows(client, catalogue, partitions_prefix(), PartitionRow::from_attributes).await?;
    // Nodes are on record before they get members.
    let nodes = rows(client, catalogue, nodes_prefix(), NodeRow::from_attributes).await?;
    Ok((partitions, nodes.into_iter().map(|node| (node.id, node.zone)).collect()))
}

async fn rows<T>(
    client: &Client,
    catalogue: &TableRow,
    prefix: Vec<u8>,
    convert: impl Fn(&Attributes) -> Result<T, RowError>,
) -> Result<Vec<T>, String> {
    let request = RangeRequest {
        upper: successor(&prefix),
        lower: prefix,
        consistency: Consistency::Strong,
        reverse: false,
        items_max: u32::MAX,
        bytes_max: RANGE_BYTES_MAX,
        filter: None,
    };
    let page = client.range_encoded(catalogue, &request).await.map_err(|error| error.to_string())?;
    let row = |(_, item): (&[u8], &[u8])| {
        let item = ItemView::parse(item).map_err(|error| error.to_string())?;
        convert(&item.to_attributes()).map_err(|error| error.to_string())
    };
    page.rows().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{ShardAddr, ShardId};

    /// One group with members on these nodes. Nodes 1 and 4 are in zone a, 2 and 5 in b, 3 and 6 in c.
    fn listing(nodes: [u32; 3]) -> Listing {
        let descriptor = |node: u32| ReplicaDescriptor {
            member: MemberId(node),
            kind: MemberKind::Storage,
            place: ShardAddr { node: NodeId(node), shard: ShardId(0) },
        };
        let zones = (1..=6).zip(["a", "b", "c"].into_iter().cycle());
        let rows = vec![PartitionRow::catalogue(nodes.map(descriptor).to_vec())];
        Listing {
            past: vec![PartitionRows { since: Duration::ZERO, rows }],
            zones: zones.map(|(node, zone)| (NodeId(node), zone.to_owned())).collect(),
            ..Listing::default()
        }
    }

    #[test]
    fn two_members_in_one_zone_are_a_violation() {
        assert_eq!(listing([1, 5, 3]).zone_conflicts(), [""; 0]);
        assert_eq!(
            listing([1, 2, 4]).zone_conflicts(),
            ["partition 0 has two members in one zone: nodes 1 2 4, zones a b a"]
        );
    }

    #[test]
    fn a_group_is_intact_with_three_live_replicas() {
        let whole = listing([1, 2, 3]);
        assert!(whole.is_intact_without(&[]) && whole.is_intact_without(&[4]));
        assert!(!whole.is_intact_without(&[2]) && !Listing::default().is_intact_without(&[]));
        let (mut stood_in, mut unmade) = (whole.clone(), whole);
        stood_in.past[0].rows[0].replicas[2].kind = MemberKind::Log;
        unmade.past[0].rows[0].unmade.push(MemberId(3));
        assert!(!stood_in.is_intact_without(&[]) && !unmade.is_intact_without(&[]));
    }

    #[test]
    fn a_member_that_lost_records_counts_until_a_fresh_one_has_taken_its_place() {
        let (mut listing, started) = (listing([1, 2, 3]), Duration::from_secs(60));
        let catalogue = PartitionId::CATALOGUE;
        assert!(!listing.all_responded(2, started) && listing.all_responded(4, started));
        listing.probed.insert((catalogue, MemberId(2)), Duration::from_secs(59));
        assert!(!listing.all_responded(2, started), "it was asked before the start");
        listing.probed.insert((catalogue, MemberId(7)), started);
        assert!(!listing.all_responded(2, started), "its group does not count the fresh one yet");
        listing.past[0].rows[0].replicas[1].member = MemberId(7);
        assert!(listing.all_responded(2, started));
    }
}
