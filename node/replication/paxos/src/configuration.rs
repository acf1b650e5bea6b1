//! Group membership.
//!
//! A configuration has at most three voters. Member ids are never reused: a member that loses its disk, and with it its
//! promises, rejoins under a higher id.
//!
//! An id is reserved before the member is created, by a configuration that changes nothing else. Members join in
//! ascending id order, so no id above the current members' highest has been used. (Versions up to commit 0bf35cd did
//! not reserve ids; in their logs the swap itself raises the highest id.)
//!
//! A log can be sealed. Its final configuration marks this by reserving the maximum id.

pub use evenkeel_model::{MemberId, MemberKind};

use evenkeel_model::ReplicaDescriptor;
use rkyv::{Archive, Deserialize, Serialize};

/// Maximum number of voters in a group.
pub const MEMBERS_MAX: usize = 3;

/// The id reserved by a sealed log's final configuration. Never assigned to a member.
const LAST_ID: MemberId = MemberId(u32::MAX);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Member {
    pub id: MemberId,
    pub kind: MemberKind,
}

impl From<ReplicaDescriptor> for Member {
    fn from(descriptor: ReplicaDescriptor) -> Member {
        Member { id: descriptor.member, kind: descriptor.kind }
    }
}

/// The voters of a group between two changes.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Configuration {
    /// Increases with each change: to an odd value when members join, to an even one when an id is reserved.
    pub version: u32,
    /// The highest member id ever reserved.
    pub id_max: MemberId,
    ids: [MemberId; MEMBERS_MAX],
    kinds: [MemberKind; MEMBERS_MAX],
    len: u8,
}

impl Configuration {
    /// The first configuration of a group.
    ///
    /// # Panics
    /// If there are no members, more than [`MEMBERS_MAX`], or one of them twice.
    pub fn first(members: &[Member]) -> Configuration {
        assert!((1..=MEMBERS_MAX).contains(&members.len()), "a group has one to three members");
        let mut ids = [MemberId(0); MEMBERS_MAX];
        let mut kinds = [MemberKind::Storage; MEMBERS_MAX];
        for (at, member) in members.iter().enumerate() {
            assert!(!ids[..at].contains(&member.id), "a member stands once in a configuration");
            ids[at] = member.id;
            kinds[at] = member.kind;
        }
        let id_max = members.iter().map(|member| member.id).max().expect("there is at least one");
        Configuration { version: 0, id_max, ids, kinds, len: members.len() as u8 }
    }

    /// Restores a stored configuration; `None` if it is invalid.
    pub fn restore(version: u32, id_max: MemberId, members: &[Member]) -> Option<Configuration> {
        let ids = |upto: usize| members[..upto].iter().map(|member| member.id);
        let twice = (0..members.len()).any(|at| ids(at).any(|id| id == members[at].id));
        if members.is_empty() || members.len() > MEMBERS_MAX || twice || ids(members.len()).max()? > id_max {
            return None;
        }
        Some(Configuration { version, id_max, ..Configuration::first(members) })
    }

    /// Whether this configuration is valid. A deserialised one may not be.
    pub fn is_possible(&self) -> bool {
        if usize::from(self.len) > MEMBERS_MAX {
            return false;
        }
        let members: Vec<Member> = self.members().collect();
        Configuration::restore(self.version, self.id_max, &members) == Some(*self)
    }

    /// The members, in the order they were given.
    pub fn members(&self) -> impl Iterator<Item = Member> + use<> {
        let this = *self;
        (0..usize::from(this.len)).map(move |at| Member { id: this.ids[at], kind: this.kinds[at] })
    }

    pub fn ids(&self) -> &[MemberId] {
        &self.ids[..usize::from(self.len)]
    }

    /// Whether `id` is one of the voters.
    pub fn contains(&self, id: MemberId) -> bool {
        self.ids().contains(&id)
    }

    /// Whether this chosen configuration permanently excludes `id`: it was removed, or a higher id joined first.
    pub fn has_removed(&self, id: MemberId) -> bool {
        id < self.newest() && !self.contains(id)
    }

    /// Whether an id was reserved after the last member joined. That entry proves that the join was chosen; until then
    /// the previous members may still be needed. (A higher reserved id alone proves nothing: it may have been reserved
    /// while the last member was catching up.)
    pub fn is_settled(&self) -> bool {
        self.version == 0 || self.version.is_multiple_of(2) && self.newest() < self.id_max
    }

    /// The highest id of any member so far. That member stays until a higher id joins.
    fn newest(&self) -> MemberId {
        self.ids().iter().copied().max().expect("a group has at least one member")
    }

    /// Whether `id` is reserved and unused, so that a new member may join under it.
    fn is_free(&self, id: MemberId) -> bool {
        self.newest() < id && id <= self.id_max
    }

    /// A member's kind; `None` if `id` is not a member.
    pub fn kind(&self, id: MemberId) -> Option<MemberKind> {
        self.ids().iter().position(|&member| member == id).map(|at| self.kinds[at])
    }

    /// Whether the members for which `holds` is true are a majority.
    pub fn quorum(&self, holds: impl Fn(MemberId) -> bool) -> bool {
        let count = self.ids().iter().filter(|&&id| holds(id)).count();
        count > usize::from(self.len) / 2
    }

    /// This configuration with one more id reserved, its `id_max`. `None` if ids are exhausted.
    pub fn reserved(&self) -> Option<Configuration> {
        let id_max = self.id_max.0.checked_add(1).map(MemberId).filter(|id_max| *id_max < LAST_ID)?;
        Some(Configuration { id_max, ..self.next(false)? })
    }

    /// The final configuration, which has the same members and seals the log: nothing is proposed after it. `None` if
    /// already sealed.
    pub fn last(&self) -> Option<Configuration> {
        if self.is_last() {
            return None;
        }
        Some(Configuration { id_max: LAST_ID, ..self.next(false)? })
    }

    /// Whether this configuration seals the log.
    pub fn is_last(&self) -> bool {
        self.id_max == LAST_ID
    }

    /// This configuration with `add` replacing `remove`. `None` if `remove` is not a member, the id of `add` is not
    /// reserved and unused, or there would be two log replicas.
    pub fn swapped(&self, remove: MemberId, add: Member) -> Option<Configuration> {
        let at = self.ids().iter().position(|&id| id == remove)?;
        let second_log = add.kind == MemberKind::Log
            && self.members().any(|member| member.kind == MemberKind::Log && member.id != remove);
        if !self.is_free(add.id) || second_log {
            return None;
        }
        let mut next = self.next(true)?;
        next.ids[at] = add.id;
        next.kinds[at] = add.kind;
        Some(next)
    }

    /// Grows a single-member configuration to three. `None` if it has several members, or `add` is not two storage
    /// replicas with reserved, unused ids.
    pub fn grown(&self, add: [Member; 2]) -> Option<Configuration> {
        let is_eligible = |member: &Member| member.kind == MemberKind::Storage && self.is_free(member.id);
        if self.len != 1 || add[0].id == add[1].id || !add.iter().all(is_eligible) {
            return None;
        }
        let mut next = self.next(true)?;
        for (at, member) in add.into_iter().enumerate() {
            next.ids[at + 1] = member.id;
            next.kinds[at + 1] = member.kind;
        }
        next.len = MEMBERS_MAX as u8;
        Some(next)
    }

    fn next(&self, has_new_members: bool) -> Option<Configuration> {
        let is_odd = !self.version.is_multiple_of(2);
        let rise = if is_odd == has_new_members { 2 } else { 1 };
        Some(Configuration { version: self.version.checked_add(rise)?, ..*self })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u32, kind: MemberKind) -> Member {
        Member { id: MemberId(id), kind }
    }

    fn three() -> Configuration {
        Configuration::first(&[1, 2, 3].map(|id| member(id, MemberKind::Storage)))
    }

    #[test]
    fn a_swap_takes_a_reserved_number_and_leaves_three_voters() {
        let storage = |id| member(id, MemberKind::Storage);
        assert_eq!(three().swapped(MemberId(3), storage(4)), None, "it is not reserved");
        let reserved = three().reserved().unwrap();
        assert_eq!((reserved.ids(), reserved.version, reserved.id_max), (three().ids(), 2, MemberId(4)));
        let swapped = reserved.swapped(MemberId(3), member(4, MemberKind::Log)).unwrap();
        assert_eq!(swapped.ids(), [MemberId(1), MemberId(2), MemberId(4)]);
        assert_eq!((swapped.version, swapped.id_max), (3, MemberId(4)));
        assert_eq!(reserved.swapped(MemberId(9), storage(4)), None, "it replaces no member");
        assert_eq!(swapped.swapped(MemberId(4), storage(3)), None, "used before");

        let more = swapped.reserved().unwrap();
        assert_eq!(more.swapped(MemberId(1), member(5, MemberKind::Log)), None, "a second log replica");
        assert!(more.swapped(MemberId(4), member(5, MemberKind::Log)).is_some());
    }

    #[test]
    fn a_skipped_id_is_void_and_a_pending_one_is_not() {
        let reserved = three().reserved().and_then(|one| one.reserved()).unwrap();
        assert!([4, 5].iter().all(|&id| !reserved.has_removed(MemberId(id))));
        let swapped = reserved.swapped(MemberId(1), member(5, MemberKind::Storage)).unwrap();
        assert_eq!(
            [1, 2, 3, 4, 5, 6].map(|id| swapped.has_removed(MemberId(id))),
            [true, false, false, true, false, false]
        );
        assert_eq!(swapped.swapped(MemberId(2), member(4, MemberKind::Storage)), None);
    }

    #[test]
    fn a_change_is_settled_once_a_later_id_is_reserved() {
        assert!(three().is_settled(), "nothing has changed");
        let reserved = three().reserved().unwrap();
        let swapped = reserved.swapped(MemberId(3), member(4, MemberKind::Storage)).unwrap();
        assert!(reserved.is_settled() && !swapped.is_settled());
        assert!(swapped.reserved().unwrap().is_settled());

        let twice = reserved.reserved().unwrap();
        let swapped = twice.swapped(MemberId(3), member(4, MemberKind::Storage)).unwrap();
        assert!(twice.is_settled() && !swapped.is_settled(), "the other number was reserved before");
        assert!(swapped.reserved().unwrap().is_settled());
    }

    #[test]
    fn a_change_from_before_numbers_were_reserved_is_not_settled() {
        let members = [1, 2, 5].map(|id| member(id, MemberKind::Storage));
        for version in [1, 2] {
            let early = Configuration::restore(version, MemberId(5), &members).unwrap();
            assert!(!early.is_settled() && early.reserved().unwrap().is_settled(), "version {version}");
        }
    }

    #[test]
    fn the_last_configuration_has_the_same_members_and_no_successor() {
        let reserved = three().reserved().unwrap();
        let last = reserved.last().unwrap();
        assert_eq!((last.ids(), last.version), (reserved.ids(), 4));
        assert!(last.is_last() && last.is_settled() && last.is_possible() && !reserved.is_last());
        assert!([1, 2, 3].iter().all(|&id| !last.has_removed(MemberId(id))));
        assert_eq!((last.last(), last.reserved()), (None, None));

        let nearly = Configuration { id_max: MemberId(u32::MAX - 1), ..three() };
        assert_eq!(nearly.reserved(), None, "no member gets the number that ends the log");
    }

    #[test]
    fn a_group_grows_from_one_member_to_three_and_in_no_other_way() {
        let storage = |id| member(id, MemberKind::Storage);
        let reserve = |of: Configuration| of.reserved().and_then(|one| one.reserved()).unwrap();
        let one = reserve(Configuration::first(&[storage(1)]));
        let grown = one.grown([storage(2), storage(3)]).unwrap();
        assert_eq!(grown.ids(), [MemberId(1), MemberId(2), MemberId(3)]);
        assert!(grown.is_possible());
        for (name, from, add) in [
            ("from three members", reserve(three()), [storage(4), storage(5)]),
            ("one member twice", one, [storage(2), storage(2)]),
            ("a number that is not reserved", one, [storage(3), storage(4)]),
            ("the member that is there", one, [storage(1), storage(2)]),
            ("a log replica", one, [storage(2), member(3, MemberKind::Log)]),
        ] {
            assert_eq!(from.grown(add), None, "{name}");
        }
    }

    #[test]
    fn only_what_restore_can_yield_is_possible() {
        let reserved = three().reserved().unwrap();
        let valid = reserved.swapped(MemberId(3), member(4, MemberKind::Log)).unwrap();
        assert!(valid.is_possible());
        let cases = [
            ("no members", Configuration { len: 0, ..valid }),
            ("four members", Configuration { len: 4, ..valid }),
            ("255 members", Configuration { len: u8::MAX, ..valid }),
            ("a member twice", Configuration { ids: [1, 1, 4].map(MemberId), ..valid }),
            ("a number above the greatest", Configuration { id_max: MemberId(3), ..valid }),
            ("a rest behind the members", Configuration { len: 2, ..valid }),
        ];
        for (name, configuration) in cases {
            assert!(!configuration.is_possible(), "{name}");
        }
    }

    #[test]
    fn a_majority_is_more_than_half() {
        for (len, needed) in [(1, 1), (2, 2), (3, 2)] {
            let members: Vec<Member> = (1..=len).map(|id| member(id, MemberKind::Storage)).collect();
            let configuration = Configuration::first(&members);
            for held in 0..=len {
                assert_eq!(configuration.quorum(|id| id.0 <= held), held >= needed, "{held} of {len}");
            }
        }
    }
}
