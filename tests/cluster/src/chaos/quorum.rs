//! Derives from the injected faults when each partition had a healthy quorum.
//!
//! A fault disables replicas until some time after it ends. While two replicas are connected, clients that reach them
//! should observe at most a failover. All other periods are excused.
//!
//! The cluster is trusted only for group membership and for whether a member responded. Membership listings lag, so a
//! period is excused if any possible membership lacked two replicas.

use super::faults::FaultEvent;
use super::machines::METADATA_SERVERS;
use super::members::{Listing, PartitionRows};
use super::network::End;
use super::schedule::Kind;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{MemberKind, PartitionId, ReplicaDescriptor};
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

/// Time after a fault for a replica to restart, connect and catch up, and for its group to elect a leader.
const RECOVERY_MAX: Duration = Duration::from_secs(5);
/// The same after page or WAL corruption, which requires a rebuild.
const REPAIRED_WITHIN: Duration = Duration::from_secs(15);

/// Why a client may observe more than a failover.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Cause {
    /// No two healthy replicas were connected.
    Copies,
    /// The caller was cut off from a possible leader.
    Link,
    /// The router did not run, or had not found the cluster yet.
    Router,
    /// The route cache was empty and no metadata server was available.
    Places,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Cause::Copies => "no two intact replicas reached each other",
            Cause::Link => "the router was cut off from a possible leader",
            Cause::Router => "the router was away",
            Cause::Places => "the router remembered nothing, and no metadata server was there",
        })
    }
}

/// A period in which a client may observe more than a failover.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExpectedOutage {
    pub from: Duration,
    pub until: Duration,
    pub cause: Cause,
}

pub struct FaultHistory<'a> {
    listing: &'a Listing,
    /// The machine of each node, from node 1 on.
    hosts: &'a [usize],
    /// In order of time, without gaps.
    intervals: Vec<Interval<'a>>,
}

/// A time in which nothing changed.
struct Interval<'a> {
    from: Duration,
    until: Duration,
    /// Faults that may have been in effect.
    faults: Vec<&'a FaultEvent>,
    /// Possible memberships of all groups.
    listed: &'a [PartitionRows],
    /// What the router lacked for any request.
    router: Option<Cause>,
}

/// What the router and the metadata servers know, from stretch to stretch.
struct RouteState {
    router_runs: bool,
    servers_current: bool,
    /// Whether the router has cached routes.
    is_remembered: bool,
}

/// When the replicas hit by a fault are available again.
fn recovered_at(fault: &FaultEvent) -> Duration {
    let within = match fault.kind {
        Kind::RottenPages | Kind::RottenLog => REPAIRED_WITHIN,
        _ => RECOVERY_MAX,
    };
    fault.ended + within
}

/// Whether this kind of fault destroys replicas permanently.
fn is_lasting(kind: Kind) -> bool {
    matches!(kind, Kind::RottenLog | Kind::EmptyDisk | Kind::Lose | Kind::Drain)
}

impl<'a> FaultHistory<'a> {
    /// The past with these faults, and with these members of all groups.
    pub fn new(marks: &'a [FaultEvent], listing: &'a Listing, hosts: &'a [usize]) -> FaultHistory<'a> {
        let of_fault =
            |mark: &FaultEvent| [Some(mark.began), Some(mark.ended), Some(recovered_at(mark)), mark.gone];
        let of_faults = marks.iter().flat_map(of_fault).flatten();
        let change_times: BTreeSet<Duration> =
            listing.change_times().chain(of_faults).chain([Duration::ZERO]).collect();
        let ends = change_times.iter().skip(1).copied().chain([Duration::MAX]);
        let mut past = FaultHistory { listing, hosts, intervals: Vec::new() };
        let mut knowledge = RouteState { router_runs: true, servers_current: true, is_remembered: true };
        for (&from, until) in change_times.iter().zip(ends) {
            let is_observed = |mark: &&FaultEvent| {
                mark.began <= from && (from < recovered_at(mark) || is_lasting(mark.kind))
            };
            let faults = marks.iter().filter(is_observed).collect();
            let mut interval = Interval { from, until, faults, listed: listing.around(from), router: None };
            interval.router = knowledge.advance(&past, &interval);
            past.intervals.push(interval);
        }
        past
    }

    /// Excused periods for requests through `asker`, in time order. `is_asked` selects the partition.
    pub fn excuses(&self, is_asked: &dyn Fn(&PartitionRow) -> bool, asker: End) -> Vec<ExpectedOutage> {
        let mut excuses: Vec<ExpectedOutage> = Vec::new();
        for interval in &self.intervals {
            let router = interval.router.filter(|_| asker == End::Router);
            let Some(cause) = router.or_else(|| self.outage(interval, is_asked, asker)) else { continue };
            match excuses.last_mut() {
                Some(last) if (last.until, last.cause) == (interval.from, cause) => {
                    last.until = interval.until
                }
                _ => excuses.push(ExpectedOutage { from: interval.from, until: interval.until, cause }),
            }
        }
        excuses
    }

    /// Why a partition may have been unavailable from this endpoint.
    fn outage(
        &self,
        interval: &Interval<'_>,
        is_asked: &dyn Fn(&PartitionRow) -> bool,
        asker: End,
    ) -> Option<Cause> {
        interval.listed.iter().find_map(|listed| {
            let mut rows = listed.rows.iter().filter(|row| is_asked(row)).peekable();
            match rows.peek() {
                None => Some(Cause::Copies),
                Some(_) => rows.find_map(|row| self.group_outage(interval, row, asker)),
            }
        })
    }

    fn group_outage(&self, interval: &Interval<'_>, row: &PartitionRow, asker: End) -> Option<Cause> {
        let is_there = |descriptor: &&ReplicaDescriptor| {
            let is_copy = descriptor.kind == MemberKind::Storage && !row.unmade.contains(&descriptor.member);
            is_copy
                && !interval.faults.iter().any(|fault| self.disables(fault, row, descriptor, interval.from))
        };
        let home =
            |descriptor: &ReplicaDescriptor| End::Machine(self.hosts[descriptor.place.node.0 as usize - 1]);
        let there: Vec<End> = row.replicas.iter().filter(is_there).map(home).collect();
        let may_lead =
            |one: &&End| there.iter().any(|other| other != *one && !interval.is_cut(**one, *other));
        let mut leaders = there.iter().filter(may_lead).peekable();
        if leaders.peek().is_none() {
            return Some(Cause::Copies);
        }
        leaders.any(|leader| interval.is_cut(asker, *leader)).then_some(Cause::Link)
    }

    /// Whether a fault disables a replica at this time.
    fn disables(
        &self,
        fault: &FaultEvent,
        row: &PartitionRow,
        descriptor: &ReplicaDescriptor,
        at: Duration,
    ) -> bool {
        let is_its_node = fault.node == descriptor.place.node.0;
        match fault.kind {
            Kind::KillAll => true,
            Kind::Kill | Kind::Stop | Kind::Pause | Kind::SlowDisk | Kind::RottenPages => is_its_node,
            // A member that lost records never answers again.
            Kind::RottenLog => {
                let is_back = || self.listing.has_answered(row.id, descriptor.member, fault.ended);
                is_its_node && (at < recovered_at(fault) || !is_back())
            }
            Kind::EmptyDisk | Kind::Lose | Kind::Drain => {
                is_its_node && fault.gone.is_some_and(|gone| gone <= at)
            }
            Kind::CutOneWay | Kind::CutBothWays | Kind::Isolate | Kind::CutRouter => false,
            Kind::KillRouter | Kind::KillMetadata | Kind::DropCaches | Kind::Join => false,
        }
    }
}

impl Interval<'_> {
    /// Whether two ends may not reach each other. Connections need both directions.
    fn is_cut(&self, one: End, other: End) -> bool {
        let between = |&cut: &(End, End)| cut == (one, other) || cut == (other, one);
        self.faults.iter().any(|fault| fault.cuts.iter().any(between))
    }
}

impl RouteState {
    /// Advances to a period. Returns why the router is unavailable in it.
    fn advance(&mut self, past: &FaultHistory<'_>, interval: &Interval<'_>) -> Option<Cause> {
        let suffers = |kind: Kind| interval.faults.iter().any(|fault| fault.kind == kind);
        // A restarted process loads its state from the catalogue.
        let is_led = past.outage(interval, &|row| row.id == PartitionId::CATALOGUE, End::Router).is_none();
        self.router_runs = !suffers(Kind::KillRouter) && (self.router_runs || is_led);
        self.servers_current = !suffers(Kind::KillMetadata) && (self.servers_current || is_led);
        let is_reached = |at: &usize| !interval.is_cut(End::Router, End::Machine(*at));
        let can_ask = self.servers_current && METADATA_SERVERS.iter().any(is_reached);
        let forgets = !self.router_runs || suffers(Kind::DropCaches);
        self.is_remembered = !forgets && (self.is_remembered || can_ask);
        if self.router_runs {
            (!self.is_remembered && !can_ask).then_some(Cause::Places)
        } else {
            Some(Cause::Router)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{MemberId, NodeId, ShardAddr, ShardId};

    const NONE: [(f64, f64, Cause); 0] = [];

    fn descriptor(member: u32, node: u32, kind: MemberKind) -> ReplicaDescriptor {
        ReplicaDescriptor {
            member: MemberId(member),
            kind,
            place: ShardAddr { node: NodeId(node), shard: ShardId(0) },
        }
    }

    /// A listing of partition 7 with these members since the beginning. The catalogue is on the same nodes.
    fn listing(descriptors: [ReplicaDescriptor; 3]) -> Listing {
        let mut listing = Listing::default();
        let catalogue = PartitionRow::catalogue(descriptors.to_vec());
        let row = PartitionRow { id: PartitionId(7), ..catalogue.clone() };
        listing.past.push(PartitionRows { since: Duration::ZERO, rows: vec![catalogue, row] });
        listing
    }

    fn copies() -> [ReplicaDescriptor; 3] {
        [1, 2, 3].map(|node| descriptor(node, node, MemberKind::Storage))
    }

    fn fault(kind: Kind, node: u32, began: f64, ended: f64) -> FaultEvent {
        FaultEvent::planted(kind, node, began, ended)
    }

    fn cut(one: End, other: End, began: f64, ended: f64) -> FaultEvent {
        FaultEvent { cuts: vec![(one, other)], ..fault(Kind::CutOneWay, 1, began, ended) }
    }

    /// The excuses of partition 7 on six machines, with times in seconds.
    fn excuses(marks: &[FaultEvent], listing: &Listing, asker: End) -> Vec<(f64, f64, Cause)> {
        let past = FaultHistory::new(marks, listing, &[0, 1, 2, 3, 4, 5]);
        let excuses = past.excuses(&|row| row.id == PartitionId(7), asker);
        let times =
            |excuse: ExpectedOutage| (excuse.from.as_secs_f64(), excuse.until.as_secs_f64(), excuse.cause);
        excuses.into_iter().map(times).collect()
    }

    fn of_clients(marks: &[FaultEvent]) -> Vec<(f64, f64, Cause)> {
        excuses(marks, &listing(copies()), End::Clients)
    }

    #[test]
    fn an_outage_is_excused_only_while_two_replicas_are_down() {
        let marks = [
            fault(Kind::Kill, 1, 10.0, 12.0),
            // Node 1 is there again from 17 s on.
            fault(Kind::Pause, 2, 17.0, 18.0),
            fault(Kind::RottenPages, 3, 40.0, 44.0),
            fault(Kind::SlowDisk, 1, 50.0, 51.0),
            // This node has no replicas.
            fault(Kind::Kill, 4, 52.0, 53.0),
            fault(Kind::KillAll, 1, 90.0, 91.0),
        ];
        assert_eq!(of_clients(&marks[..1]), NONE);
        assert_eq!(of_clients(&marks), [(50.0, 56.0, Cause::Copies), (90.0, 96.0, Cause::Copies)]);
    }

    #[test]
    fn replicas_must_reach_each_other() {
        let [one, two, three] = [0, 1, 2].map(End::Machine);
        let away = fault(Kind::Stop, 3, 10.0, 20.0);
        assert_eq!(of_clients(&[cut(one, two, 12.0, 13.0)]), NONE);
        assert_eq!(of_clients(&[cut(one, two, 12.0, 13.0), away]), [(12.0, 18.0, Cause::Copies)]);
        let isolated = [cut(one, two, 1.0, 2.0), cut(three, one, 1.0, 2.0), cut(End::Clients, one, 1.0, 2.0)];
        assert_eq!(of_clients(&isolated), NONE, "the other two reach each other, and clients reach them");
    }

    #[test]
    fn a_possible_log_replica_does_not_count_as_a_full_one() {
        let mut listing = listing(copies());
        let mut rows = listing.past[0].rows.clone();
        rows[1].replicas[0] = descriptor(4, 4, MemberKind::Log);
        listing.past.push(PartitionRows { since: Duration::from_secs(30), rows });
        let marks = [fault(Kind::Kill, 2, 5.0, 6.0), fault(Kind::Kill, 2, 20.0, 21.0)];
        assert_eq!(excuses(&marks, &listing, End::Clients), [(20.0, 26.0, Cause::Copies)]);
    }

    #[test]
    fn lost_replicas_stay_down_and_damaged_ones_until_replaced() {
        let lost = FaultEvent { gone: Some(Duration::from_secs(10)), ..fault(Kind::Lose, 1, 10.0, 15.0) };
        let later = fault(Kind::Kill, 2, 100.0, 101.0);
        let expected = [(100.0, 106.0, Cause::Copies)];
        assert_eq!(of_clients(&[lost, later.clone()]), expected);
        let marks = [fault(Kind::RottenLog, 1, 10.0, 15.0), later];
        let mut listing = listing(copies());
        listing.probed.insert((PartitionId(7), MemberId(1)), Duration::from_secs(14));
        assert_eq!(excuses(&marks, &listing, End::Clients), expected);
        listing.probed.insert((PartitionId(7), MemberId(1)), Duration::from_secs(15));
        assert_eq!(excuses(&marks, &listing, End::Clients), NONE);
    }

    #[test]
    fn http_requests_also_need_the_router_and_its_links() {
        let both = |marks: &[FaultEvent]| {
            let listing = listing(copies());
            assert_eq!(excuses(marks, &listing, End::Clients), NONE);
            excuses(marks, &listing, End::Router)
        };
        let to_one = cut(End::Router, End::Machine(0), 10.0, 11.0);
        assert_eq!(both(&[to_one]), [(10.0, 16.0, Cause::Link)]);
        assert_eq!(both(&[cut(End::Router, End::Machine(4), 10.0, 11.0)]), NONE);
        let servers = fault(Kind::KillMetadata, 1, 12.0, 18.0);
        assert_eq!(both(std::slice::from_ref(&servers)), NONE, "it remembers where partitions are");
        let forgotten = fault(Kind::DropCaches, 1, 10.0, 13.0);
        assert_eq!(both(&[forgotten, servers.clone()]), [(12.0, 23.0, Cause::Places)]);
        let killed = fault(Kind::KillRouter, 1, 10.0, 14.0);
        assert_eq!(both(&[killed, servers]), [(10.0, 19.0, Cause::Router), (19.0, 23.0, Cause::Places)]);
    }

    #[test]
    fn a_router_that_starts_finds_the_cluster_when_the_catalogue_is_there() {
        let mut listing = listing([4, 5, 6].map(|node| descriptor(node, node, MemberKind::Storage)));
        listing.past[0].rows[0].replicas = copies().to_vec();
        let marks = [
            fault(Kind::KillRouter, 1, 10.0, 11.0),
            fault(Kind::Kill, 1, 12.0, 20.0),
            fault(Kind::Kill, 2, 13.0, 14.0),
        ];
        assert_eq!(excuses(&marks, &listing, End::Clients), NONE);
        assert_eq!(excuses(&marks, &listing, End::Router), [(10.0, 19.0, Cause::Router)]);
    }
}
