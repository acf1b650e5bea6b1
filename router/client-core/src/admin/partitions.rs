//! Partition administration: replicas, their progress, and consistency checks.

use crate::admin::Admin;
use crate::client::Client;
use crate::erased::{AnyMessage, BoxFuture};
use crate::limits::PARTITIONS_ASKED_MAX;
use evenkeel_caller::{Error, Replicas, Route, Target, Transport};
use evenkeel_model::catalogue::{PartitionRow, PartitionSettings, TableRow, partition_key, tables_prefix};
use evenkeel_model::cold::{CollectByInsert, IndirectSort, SortedMap};
use evenkeel_model::{
    Ballot, Generation, MemberKind, NodeId, PartitionId, ReplicaDescriptor, ShardAddr, ShardId, Slot, TableId,
};
use evenkeel_tasks::TaskSet;
use evenkeel_wire::message::{
    ArchivedCompareResponse, ArchivedMemberDifference, AskRuns, AskSettings, ComparePartition,
    CompareResponse, KnownSettings, PartitionState, ReplicaState, RunCount, named_leader,
};
use evenkeel_wire::{Frame, Kind, decode};
use std::collections::{BTreeSet, HashSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Polling interval during a comparison.
const COMPARISON_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A comparison fails after this long without a responsive leader. Longer than an election.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(30);
const COMPARISONS_MAX: u32 = 3;

/// A replica's address and kind.
type ReplicaLocation = (Target, MemberKind);

/// A partition and its replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionDescription {
    /// The partition ID.
    pub partition: PartitionId,
    /// Its generation.
    #[doc(hidden)]
    pub generation: Generation,
    /// The name of its table; empty for the catalogue.
    pub table: String,
    /// The inclusive lower bound, encoded.
    #[doc(hidden)]
    pub lower: Vec<u8>,
    /// The exclusive upper bound, encoded; `None` for the last partition.
    #[doc(hidden)]
    pub upper: Option<Vec<u8>>,
    /// Its replicas according to the leader or, without one, the catalogue.
    pub replicas: Vec<ReplicaDescription>,
}

/// A replica and its reported state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaDescription {
    /// Its node.
    pub node: NodeId,
    /// Its shard.
    pub shard: ShardId,
    /// The node's availability zone.
    pub zone: String,
    /// Whether it is a full replica or a log replica.
    #[doc(hidden)]
    pub kind: MemberKind,
    /// Its report, or the error.
    pub state: Result<ReplicaReport, String>,
}

/// The state reported by a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaReport {
    /// Its number in the group.
    #[doc(hidden)]
    pub member: u32,
    /// Whether it leads.
    pub leads: bool,
    /// Whether it holds the lease, and so serves consistent reads.
    pub leased: bool,
    /// The leader that it knows of.
    pub leader: Option<ShardAddr>,
    /// The greatest ballot it has promised.
    #[doc(hidden)]
    pub ballot: Ballot,
    /// The last slot that is applied.
    #[doc(hidden)]
    pub applied: Slot,
    /// The last slot of its log.
    #[doc(hidden)]
    pub end: Slot,
    /// The last consistency point at which a flush ended since the node started, and the content hash there. Replicas
    /// at the same point have the same hash.
    #[doc(hidden)]
    pub mark: Option<(Slot, u128)>,
    /// Its items.
    pub items: u64,
    /// Their size by DynamoDB's rules, in bytes.
    pub bytes: u64,
}

/// The progress and result of a replica consistency check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaComparison {
    /// Whether it is over.
    pub is_over: bool,
    /// The slot at which replicas are compared; 0 before there is one.
    pub mark: Slot,
    /// The number of replicas that have reported, and the total.
    pub merged: (u32, u32),
    /// Replicas that differ from the leader, by their members' numbers.
    pub differences: Vec<ReplicaDifference>,
    /// The members being rebuilt because they differ from the majority.
    pub copying: Vec<u32>,
    /// Why it could not be finished, if so.
    pub failure: Option<String>,
}

/// A difference between two replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaDifference {
    /// The member that leads.
    pub leader: u32,
    /// The other one.
    pub member: u32,
    /// Encoded key ranges that cover all differences.
    pub ranges: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl PartitionDescription {
    /// How many slots a replica is behind the one that has applied most.
    pub fn lag(&self, report: &ReplicaReport) -> u64 {
        let reports = self.replicas.iter().filter_map(|replica| replica.state.as_ref().ok());
        reports.map(|report| report.applied.0).max().unwrap_or(0).saturating_sub(report.applied.0)
    }
}

impl Admin<'_> {
    /// All partitions with each replica's report or error: the catalogue first, then by ID.
    ///
    /// # Errors
    /// Failures to read the catalogue.
    pub async fn partitions(self) -> Result<Vec<PartitionDescription>, Error> {
        let inner = self.client.inner();
        let deadline = self.client.deadline();
        let tables = inner.read_rows(tables_prefix(), None, deadline, TableRow::from_attributes).await?.0;
        let names = tables.into_iter().map(|table| (table.id, table.name));
        let names: SortedMap<TableId, String> = names.chain([(TableId::CATALOGUE, String::new())]).collect();
        let routes = inner.listed_partitions(None, deadline).await?;
        // A table without a name is being created or deleted.
        let named = |route: Route| Some((names.get(&route.table).cloned()?, route));
        let mut found = self.client.described(routes.into_iter().filter_map(named).collect()).await?;
        found.sort_indirect_by_key(|partition| partition.partition);
        Ok(found)
    }

    /// The partitions of a table with the reports of their replicas, in the order of their keys.
    ///
    /// # Errors
    /// [`Error::TableNotFound`], and failures to read the catalogue.
    pub async fn table_partitions(self, table: &str) -> Result<Vec<PartitionDescription>, Error> {
        let TableRow { id, name, .. } = self.client.describe_table(table).await?;
        let routes = self.client.inner().listed_partitions(Some(id), self.client.deadline()).await?;
        let mut found =
            self.client.described(routes.into_iter().map(|route| (name.clone(), route)).collect()).await?;
        found.sort_indirect_by(|one, other| one.lower.cmp(&other.lower));
        Ok(found)
    }
}

#[doc(hidden)]
impl Client {
    /// The names of the tables that these partitions belong to, as far as the catalogue lists them.
    pub async fn tables_of(&self, partitions: &[PartitionId]) -> Result<BTreeSet<String>, Error> {
        let mut ids = HashSet::new();
        for partition in partitions {
            let rows = self.catalogue_rows(partition_key(*partition), PartitionRow::from_attributes).await?;
            ids.extend(rows.iter().filter(|row| row.id == *partition).map(|row| row.table));
        }
        let tables = self.tables().await?.into_iter().filter(|table| ids.contains(&table.id));
        Ok(tables.map(|table| table.name).collect_by_insert())
    }

    /// Describes these partitions, each paired with its table name, with bounded concurrency.
    fn described(
        &self,
        routes: Vec<(String, Route)>,
    ) -> BoxFuture<'_, Result<Vec<PartitionDescription>, Error>> {
        Box::pin(async move {
            let mut asked = TaskSet::default();
            let mut found = Vec::with_capacity(routes.len());
            for (table, route) in routes {
                if asked.len() >= PARTITIONS_ASKED_MAX {
                    found.extend(asked.join_next().await.transpose().map_err(Error::internal)?);
                }
                let client = self.clone();
                asked.spawn(async move { client.describe(table, route).await });
            }
            found.extend(asked.join_all().await);
            Ok(found)
        })
    }

    /// Queries a partition's replicas concurrently. The catalogue lags membership changes, so the leader's member list
    /// takes precedence, and removed replicas are not awaited.
    async fn describe(&self, table: String, route: Route) -> PartitionDescription {
        let Route { partition, generation, lower, upper, replicas, .. } = route;
        let mut members = listed(&replicas);
        let mut calls = TaskSet::default();
        // `None` until the replica responds.
        let mut reports: SortedMap<ShardAddr, Option<Result<ReplicaReport, String>>> = SortedMap::new();
        loop {
            for (target, _) in &members {
                reports.entry(target.place).or_insert_with(|| {
                    let client = self.clone();
                    let target = target.clone();
                    let request = PartitionState { partition, generation };
                    let ask = async move { (target.place, client.replica_state(&target, &request).await) };
                    calls.spawn(ask);
                    None
                });
            }
            if members.iter().all(|(target, _)| reports[&target.place].is_some()) {
                break;
            }
            let Some(Ok((place, answer))) = calls.join_next().await else { break };
            if let Ok((_, descriptors)) = &answer
                && let Some(located) = self.locate(descriptors, &members)
            {
                members = located;
            }
            reports.insert(place, Some(answer.map(|(report, _)| report)));
        }
        let replica = |(Target { place, zone, .. }, kind): ReplicaLocation| {
            let state = reports.remove(&place).flatten();
            let state = state.unwrap_or_else(|| Err("the client's runtime has shut down".to_owned()));
            ReplicaDescription { node: place.node, shard: place.shard, zone: zone.to_string(), kind, state }
        };
        let replicas = members.into_iter().map(replica).collect();
        PartitionDescription { partition, generation, table, lower, upper, replicas }
    }

    /// Fetches one replica's state. A leaseholder also lists its group's members.
    pub async fn replica(
        &self,
        partition: PartitionId,
        generation: Generation,
        at: ShardAddr,
    ) -> Result<(ReplicaReport, Vec<ReplicaDescriptor>), String> {
        let target = self.inner().address(at).ok_or_else(|| format!("the address of {at} is unknown"))?;
        self.replica_state(&target, &PartitionState { partition, generation }).await
    }

    /// The number of sorted runs in front of one replica's tree.
    pub async fn replica_runs(
        &self,
        partition: PartitionId,
        generation: Generation,
        at: ShardAddr,
    ) -> Result<u64, String> {
        let target = self.inner().address(at).ok_or_else(|| format!("the address of {at} is unknown"))?;
        let frame =
            self.inner().call_replica(&target, &AskRuns { partition, generation }, Kind::RunCount).await?;
        Ok(decode::<RunCount>(&frame).map_err(|error| error.to_string())?.runs.into())
    }

    /// Resolves a leader's member list, full replicas first. Returns `None` if it is empty or a node is unknown.
    fn locate(
        &self,
        descriptors: &[ReplicaDescriptor],
        listed: &[ReplicaLocation],
    ) -> Option<Vec<ReplicaLocation>> {
        let locate = |descriptor: &ReplicaDescriptor| {
            let known = listed.iter().find(|(target, _)| target.place == descriptor.place);
            let known = known.map(|(target, _)| target.clone());
            Some((known.or_else(|| self.inner().address(descriptor.place))?, descriptor.kind))
        };
        let mut located: Vec<ReplicaLocation> = descriptors.iter().map(locate).collect::<Option<_>>()?;
        located.sort_indirect_by_key(|(_, kind)| *kind);
        (!located.is_empty()).then_some(located)
    }

    /// Compares a partition's replicas and rebuilds those that differ from the majority, reporting to `progress`. Takes
    /// as long as a flush for a large partition.
    pub async fn compare_replicas(
        &self,
        partition: PartitionId,
        mut progress: impl FnMut(&ReplicaComparison),
    ) -> Result<ReplicaComparison, Error> {
        let mut begun = 0;
        let mut number = None;
        let mut replied = Instant::now();
        loop {
            let comparing = match self.route_of(partition).await {
                Ok(route) => self.comparison(&route, number.is_none()).await,
                Err(error @ Error::Invalid { .. }) => return Err(error),
                Err(error) => Err(error.to_string()),
            };
            match comparing {
                Ok((asked, _)) if number.is_some_and(|number| number != asked) => number = None,
                Ok((asked, comparison)) => {
                    replied = Instant::now();
                    begun += u32::from(number.replace(asked).is_none());
                    progress(&comparison);
                    if comparison.is_over && (comparison.failure.is_none() || begun >= COMPARISONS_MAX) {
                        return Ok(comparison);
                    }
                    if comparison.is_over {
                        number = None;
                    }
                }
                Err(message) if replied.elapsed() > COMPARISON_TIMEOUT => {
                    return Err(Error::unavailable(message));
                }
                Err(_) => number = None,
            }
            sleep(COMPARISON_POLL_INTERVAL).await;
        }
    }

    /// The table settings stored in a partition.
    pub async fn partition_settings(&self, partition: PartitionId) -> Result<PartitionSettings, Error> {
        let route = self.route_of(partition).await?;
        let request = AskSettings { partition, generation: route.generation };
        let answer = self.call_leader(&route, &request, Kind::KnownSettings).await;
        let frame = answer.map_err(Error::unavailable)?;
        let known = decode::<KnownSettings>(&frame).map_err(Error::internal)?;
        Ok((&known.settings).into())
    }

    /// The route to a partition, from its catalogue row.
    pub(crate) fn route_of(&self, partition: PartitionId) -> BoxFuture<'_, Result<Route, Error>> {
        Box::pin(async move {
            let inner = self.inner();
            let deadline = self.deadline();
            let prefix = partition_key(partition);
            let convert = PartitionRow::from_attributes;
            let (rows, _) = inner.read_rows(prefix, None, deadline, convert).await?;
            match rows.into_iter().find(|row| row.id == partition) {
                Some(row) => {
                    let nodes = inner.listed_nodes(deadline).await?;
                    let route = Route::of_row(row, |place| Target::find(&nodes, place));
                    let message = format!("partition {partition} is on nodes that the cluster does not list");
                    route.ok_or(Error::unavailable(message))
                }
                None if partition == PartitionId::CATALOGUE => {
                    Ok(Route::clone(&*inner.catalogue(None).await?))
                }
                None => Err(Error::invalid(format!("there is no partition {partition}"))),
            }
        })
    }

    /// The last comparison of a partition's leader, with its number.
    async fn comparison(&self, route: &Route, begin: bool) -> Result<(u64, ReplicaComparison), String> {
        let request = ComparePartition { partition: route.partition, generation: route.generation, begin };
        let frame = self.call_leader(route, &request, Kind::CompareResponse).await?;
        let compared = decode::<CompareResponse>(&frame).map_err(|error| error.to_string())?;
        Ok((compared.number.into(), read_comparison(compared)))
    }

    /// Tries a partition's replicas in turn until the leader responds.
    pub(crate) async fn call_leader(
        &self,
        route: &Route,
        request: &dyn AnyMessage,
        wanted: Kind,
    ) -> Result<Frame, String> {
        let mut reason = "it has no replicas".to_owned();
        for target in route.replicas.targets() {
            match self.inner().call_replica(target, request, wanted).await {
                Ok(frame) => return Ok(frame),
                Err(refused) => reason = refused,
            }
        }
        Err(format!("the leader of partition {} is unreachable: {reason}", route.partition))
    }

    /// Fetches a replica's state. A leader also lists its group's members.
    async fn replica_state(
        &self,
        target: &Target,
        request: &PartitionState,
    ) -> Result<(ReplicaReport, Vec<ReplicaDescriptor>), String> {
        let frame = self.inner().call_replica(target, request, Kind::ReplicaState).await?;
        let state = decode::<ReplicaState>(&frame).map_err(|error| error.to_string())?;
        let named = state.redirect.members.descriptors.iter().filter(|_| state.leased);
        let report = ReplicaReport {
            member: state.member.into(),
            leads: state.leads,
            leased: state.leased,
            leader: named_leader(&state.redirect),
            ballot: (&state.ballot).into(),
            applied: (&state.applied).into(),
            end: (&state.end).into(),
            mark: Some((Slot::from(&state.marked), state.content_hash.into()))
                .filter(|mark| mark.0 > Slot(0)),
            items: state.items.into(),
            bytes: state.bytes.into(),
        };
        Ok((report, named.map(ReplicaDescriptor::from).collect()))
    }
}

/// The replicas listed in the catalogue, full replicas first.
fn listed(replicas: &Replicas) -> Vec<ReplicaLocation> {
    let copies = replicas.storage_replicas().len();
    let kind = |at: usize| if at < copies { MemberKind::Storage } else { MemberKind::Log };
    let targets = replicas.targets().iter().enumerate();
    targets.map(|(at, target)| (target.clone(), kind(at))).collect()
}

fn read_comparison(compared: &ArchivedCompareResponse) -> ReplicaComparison {
    let difference = |differing: &ArchivedMemberDifference| ReplicaDifference {
        leader: differing.leader.into(),
        member: differing.member.into(),
        ranges: differing
            .ranges
            .iter()
            .map(|range| (range.lower.to_vec(), range.upper.as_ref().map(|upper| upper.to_vec())))
            .collect(),
    };
    ReplicaComparison {
        is_over: compared.is_over,
        mark: (&compared.mark).into(),
        merged: (compared.merged_count.into(), compared.member_count.into()),
        differences: compared.differences.iter().map(difference).collect(),
        copying: compared.copying.iter().map(|&member| member.into()).collect(),
        failure: compared.failure.as_ref().map(|failure| failure.to_string()),
    }
}
