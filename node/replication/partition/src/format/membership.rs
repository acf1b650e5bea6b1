//! Group membership with shard addresses, and its encoding.
//!
//! It is stored in the group's log: the bootstrap record where the partition is created, and the membership in each
//! swap and at the start of a log. Tests freeze the bytes.
//!
//! ```text
//! membership   version u32, highest reserved id u32, count u32, then for each member:
//!              id u32, kind u8 (1 storage, 2 log), 0, shard u16, node u32
//! bootstrap    format 1 u32, own id u32, own kind u32, initial membership, catalogue row
//! ```

use crate::format::bytes::{Reader, Writer};
use evenkeel_model::{NodeId, ReplicaDescriptor, ShardAddr, ShardId};
use evenkeel_paxos::{Configuration, MEMBERS_MAX, Member, MemberId, MemberKind};

const BOOTSTRAP_RECORD_FORMAT: u32 = 1;

/// A group's members between two swaps, with their addresses. Redirects carry it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    pub configuration: Configuration,
    /// Their addresses, in the same order.
    pub addresses: Vec<ShardAddr>,
}

/// A replica's bootstrap record, written at creation and read at each restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BootstrapRecord {
    pub member: Member,
    pub initial_members: Membership,
    /// The catalogue's row of the partition, as it is stored.
    pub row: Vec<u8>,
}

impl Membership {
    /// The first members of a group.
    ///
    /// # Panics
    /// As [`Configuration::first`].
    pub fn first(descriptors: &[ReplicaDescriptor]) -> Membership {
        let members: Vec<Member> = descriptors.iter().map(|&descriptor| descriptor.into()).collect();
        Membership {
            configuration: Configuration::first(&members),
            addresses: descriptors.iter().map(|descriptor| descriptor.place).collect(),
        }
    }

    /// The members with their addresses.
    pub fn descriptors(&self) -> impl Iterator<Item = ReplicaDescriptor> + '_ {
        let descriptor = |(Member { id, kind }, &place): (Member, &ShardAddr)| ReplicaDescriptor {
            member: id,
            kind,
            place,
        };
        self.configuration.members().zip(&self.addresses).map(descriptor)
    }

    pub(crate) fn write(&self, to: &mut Writer) {
        to.u32(self.configuration.version);
        to.u32(self.configuration.id_max.0);
        to.u32(u32::try_from(self.addresses.len()).expect("a group has one to three members"));
        for ReplicaDescriptor { member, kind, place } in self.descriptors() {
            to.u32(member.0);
            to.u8(kind_number(kind));
            to.u8(0);
            to.u16(place.shard.0);
            to.u32(place.node.0);
        }
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Option<Membership> {
        let version = from.u32()?;
        let id_max = MemberId(from.u32()?);
        let count = from.u32()? as usize;
        if count > MEMBERS_MAX {
            return None;
        }
        let mut members = Vec::new();
        let mut addresses = Vec::new();
        for _ in 0..count {
            let id = MemberId(from.u32()?);
            let kind = kind(from.u8()?)?;
            from.u8()?;
            members.push(Member { id, kind });
            let shard = ShardId(from.u16()?);
            let node = NodeId(from.u32()?);
            addresses.push(ShardAddr { node, shard });
        }
        Some(Membership { configuration: Configuration::restore(version, id_max, &members)?, addresses })
    }
}

impl BootstrapRecord {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut to = Writer::default();
        to.u32(BOOTSTRAP_RECORD_FORMAT);
        to.u32(self.member.id.0);
        to.u32(kind_number(self.member.kind).into());
        self.initial_members.write(&mut to);
        to.raw(&self.row);
        to.bytes.into_vec()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<BootstrapRecord> {
        let mut from = Reader::new(bytes);
        if from.u32()? != BOOTSTRAP_RECORD_FORMAT {
            return None;
        }
        let id = MemberId(from.u32()?);
        let kind = kind(u8::try_from(from.u32()?).ok()?)?;
        let initial_members = Membership::read(&mut from)?;
        Some(BootstrapRecord { member: Member { id, kind }, initial_members, row: from.rest().to_vec() })
    }
}

fn kind_number(kind: MemberKind) -> u8 {
    match kind {
        MemberKind::Storage => 1,
        MemberKind::Log => 2,
    }
}

fn kind(number: u8) -> Option<MemberKind> {
    match number {
        1 => Some(MemberKind::Storage),
        2 => Some(MemberKind::Log),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_a_bootstrap_record_are_frozen() {
        let descriptor = |id, kind, node, shard| ReplicaDescriptor {
            member: MemberId(id),
            kind,
            place: ShardAddr { node: NodeId(node), shard: ShardId(shard) },
        };
        let initial_members = Membership::first(&[
            descriptor(1, MemberKind::Storage, 0x11, 0x21),
            descriptor(2, MemberKind::Log, 0x12, 0x22),
        ]);
        let bootstrap_record = BootstrapRecord {
            member: Member { id: MemberId(2), kind: MemberKind::Log },
            initial_members,
            row: b"row".to_vec(),
        };
        let bytes = bootstrap_record.encode();
        let hex: String = evenkeel_model::hex::Hex(&bytes).to_string();
        assert_eq!(
            hex,
            "010000000200000002000000\
             000000000200000002000000\
             010000000100210011000000\
             020000000200220012000000\
             726f77"
        );
        assert_eq!(BootstrapRecord::decode(&bytes), Some(bootstrap_record));
        assert_eq!(BootstrapRecord::decode(&bytes[..20]), None);
    }
}
