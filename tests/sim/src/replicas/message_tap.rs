//! Records the promises in a core's messages, reports reads of unapplied entries, and formats messages for traces.

use super::Local;
use crate::cluster;
use crate::links::{FramedLinks, messages};
use crate::names::partition_number;
use crate::watch::PromiseChecker;
use evenkeel_model::catalogue::{PartitionRow, partitions_prefix};
use evenkeel_model::compact::Item;
use evenkeel_model::{ItemView, MemberKind, PartitionId, ShardAddr, Slot, TableId};
use evenkeel_partition::{Body, CoreMessage, GroupMessage, Outbox};
use evenkeel_paxos::Message;
use evenkeel_storage::Operation;
use evenkeel_wire::{Frame, Kind, Refusal, decode};
use std::fmt;

/// A message with its sending and receiving node, because another node may have taken the place by now.
#[derive(Clone, Debug)]
pub struct Envelope {
    pub from: ShardAddr,
    pub to: ShardAddr,
    pub payload: Payload,
}

/// What cores say to each other.
#[derive(Clone, Debug)]
pub enum Payload {
    Link(Frame),
    Request(Frame),
    Response(Frame),
    /// The sender has no CPU headroom.
    Overloaded,
}

/// A core's outgoing transport.
pub struct ObservedOutbox {
    pub from: ShardAddr,
    pub outbox: cluster::Outbox<Envelope>,
    pub links: std::rc::Rc<FramedLinks>,
    /// The disk was restored from an older copy.
    pub is_old: bool,
    /// The longest round trip to another region.
    pub round_trip: Option<std::time::Duration>,
}

impl Outbox for ObservedOutbox {
    fn send(&self, to: ShardAddr, message: CoreMessage) {
        self.send_for(TableId::CATALOGUE, to, message);
    }

    fn send_for(&self, table: TableId, to: ShardAddr, message: CoreMessage) {
        record_promises(self.outbox.watch(), &message);
        record_rows(self.outbox.watch(), &message);
        if self.is_old && matches!(message, CoreMessage::Group(_)) {
            let from = self.from;
            self.outbox.watch().report(format!("{from} takes part with an older copy of its disk"));
        }
        self.links.send(table, to, message);
    }

    fn backlog(&self, to: ShardAddr, table: TableId) -> std::time::Duration {
        self.links.narrow(to).map(|link| link.scheduler.backlog(table)).unwrap_or_default()
    }

    fn has_delayed(&self, to: ShardAddr, partition: PartitionId, slot: Slot, since_ns: u64) -> bool {
        self.links.narrow(to).is_some_and(|link| link.scheduler.has_delayed(partition, slot, since_ns))
    }

    fn long_round_trip(&self, _to: ShardAddr) -> Option<std::time::Duration> {
        self.round_trip
    }
}

fn record_promises(watch: &PromiseChecker, message: &CoreMessage) {
    let CoreMessage::Group(GroupMessage { partition, from, to, body, .. }) = message else { return };
    let Body::Consensus { message, .. } = body else { return };
    let partition = partition_number(*partition);
    let pair = |ballot: &evenkeel_model::Ballot| (ballot.round, ballot.replica);
    match message {
        Message::Accept { ballot, after, .. } => watch.replaces(partition, to.0, pair(ballot), after.slot.0),
        Message::Accepted { ballot, upto, .. } => watch.acknowledged(partition, from.0, pair(ballot), upto.0),
        Message::Promise { ballot, .. } => watch.promised(partition, from.0, pair(ballot)),
        _ => {}
    }
}

/// Records the partitions that the leader of the catalogue writes down.
fn record_rows(watch: &PromiseChecker, message: &CoreMessage) {
    let CoreMessage::Group(GroupMessage { partition, body: Body::Consensus { entries, .. }, .. }) = message
    else {
        return;
    };
    if *partition != PartitionId::CATALOGUE || entries.is_empty() {
        return;
    }
    let prefix = partitions_prefix();
    for operation in entries.iter().flat_map(|entry| &entry.operations) {
        if let Operation::Put { key, image } = operation
            && key.starts_with(&prefix)
        {
            let row = ItemView::parse(image).expect("a stored item is whole").to_attributes();
            let row = PartitionRow::from_attributes(&row).expect("the control plane writes whole rows");
            watch.listed(partition_number(row.id), row.generation.0);
        }
    }
}

/// Reports an eventually consistent read that a log replica has answered, or that saw something the member has not
/// applied.
pub fn check_read(member: &Local, item: Option<&[u8]>, watch: &PromiseChecker) {
    let kind = member.redirect().members.configuration.kind(member.member());
    if kind == Some(MemberKind::Log) {
        watch.report(format!("member {} has no content, and answers an eventual read", member.member()));
    }
    let Some(image) = item else { return };
    let slot = Item::check(image).expect("a stored item is whole").header().slot;
    if slot > member.applied() {
        let (member, applied) = (member.member(), member.applied());
        watch.report(format!(
            "an eventual read at member {member} saw slot {slot}, and only {applied} is applied there"
        ));
    }
}

impl fmt::Display for Envelope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.payload {
            Payload::Link(frame) => messages(frame).iter().try_for_each(|message| match message {
                CoreMessage::Support { support, chosen } => {
                    write!(f, "support {support:?}")?;
                    chosen.iter().try_for_each(|message| write!(f, "; {}", Description(message)))
                }
                CoreMessage::Group(message) => write!(f, "[{}]", Description(message)),
                CoreMessage::Log(report) => write!(f, "WAL position: {report:?}"),
                CoreMessage::SlowDrive { latency_ns } => write!(f, "slow drive: {latency_ns} ns"),
                CoreMessage::DiskSpace(report) => write!(f, "disk: {report:?}"),
            }),
            Payload::Request(frame) | Payload::Response(frame) => {
                let kind = Kind::from_number(frame.header.kind).expect("all nodes run one version");
                write!(f, "{kind:?} #{:x}", frame.header.request_id)?;
                decode::<Refusal>(frame).map_or(Ok(()), |refusal| write!(f, ": {}", refusal.message))
            }
            Payload::Overloaded => write!(f, "overloaded"),
        }
    }
}

struct Description<'a>(&'a GroupMessage);

impl fmt::Display for Description<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let GroupMessage { partition, from, to, body, .. } = self.0;
        write!(f, "partition {partition}, member {from} to {to}: ")?;
        match body {
            Body::Consensus { message, votes, entries, .. } => {
                consensus(f, message)?;
                if let [first, .., last] | [first @ last] = &entries[..] {
                    write!(f, ", slots {} to {}", first.slot, last.slot)?;
                }
                if votes.is_empty() { Ok(()) } else { write!(f, ", {} votes", votes.len()) }
            }
            Body::Damaged => write!(f, "what I hold is damaged"),
            Body::Differs => write!(f, "what you hold differs from what most do"),
            Body::DigestRequest { keep } => {
                write!(f, "what did you hold at your last mark? keep trees: {keep}")
            }
            Body::Digest(digest) => {
                write!(f, "at mark {} I held {:x?}", digest.point.slot, digest.point.content_hash)
            }
            Body::PageWanted { page, .. } => {
                write!(f, "the page at block {} is wanted", page.extent.first_block)
            }
            Body::Page(bytes) => write!(f, "a page of {} bytes", bytes.len()),
            Body::HashRequest { point, .. } => write!(f, "the hashes of a range at mark {point} are wanted"),
            Body::Hashes { point, hashes } => write!(f, "hashes at mark {point}: {}", hashes.is_some()),
            Body::Space { bytes } => write!(f, "memtable room: {bytes:?}"),
            Body::Held { upto } => write!(f, "two members with trees hold everything up to {upto}"),
            Body::Crowded { behind, bytes, .. } => write!(f, "I hold {bytes} bytes behind {behind}"),
            Body::PieceRequest { number, .. } => write!(f, "piece {number} is wanted"),
            Body::DeltaRequest { since } => write!(f, "changes after slot {since} are wanted"),
            Body::Piece(piece) => {
                let last = if piece.last.is_some() { ", the last" } else { "" };
                write!(f, "piece {} of the content at slot {}{last}", piece.number, piece.base.slot)
            }
        }
    }
}

fn consensus(f: &mut fmt::Formatter<'_>, message: &Message) -> fmt::Result {
    let name = |ballot: &evenkeel_model::Ballot| format!("{}.{}", ballot.round, ballot.replica);
    match message {
        Message::Prepare { ballot, chosen, .. } => {
            write!(f, "prepare {}, chosen to {}", name(ballot), chosen.slot)
        }
        Message::Promise { ballot, chosen, after, .. } => {
            write!(f, "promise {}, chosen to {}, behind {}", name(ballot), chosen.slot, after.slot)
        }
        Message::Accept { ballot, after, chosen, .. } => {
            write!(f, "accept {} behind {}, chosen to {chosen}", name(ballot), after.slot)
        }
        Message::Accepted { ballot, upto, epoch } => {
            write!(f, "accepted {} to {upto}, bound in epoch {epoch}", name(ballot))
        }
        Message::Behind { ballot, chosen } => write!(f, "behind {}, chosen to {chosen}", name(ballot)),
        Message::Nack { ballot, promised } => {
            write!(f, "no to {}, promised {}", name(ballot), name(promised))
        }
        Message::Commit { chosen } => write!(f, "chosen to {}", chosen.slot),
        Message::Probe { ballot } => write!(f, "do you reach the leader of {}?", name(ballot)),
        Message::ProbeReply { leader, .. } => write!(f, "I reach {}", name(leader)),
        Message::Relinquish { ballot, to } => match to {
            Some(to) => write!(f, "{} has stopped, for member {to}", name(ballot)),
            None => write!(f, "{} has stopped", name(ballot)),
        },
        Message::Fetch { after, upto, .. } => write!(f, "entries {} to {upto} are wanted", after.slot.0 + 1),
        Message::Entries { after, .. } => write!(f, "entries behind {}", after.slot),
        Message::Begin { base, .. } => write!(f, "the log begins behind {}", base.slot),
    }
}
