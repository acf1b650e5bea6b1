//! Membership changes as callers issue them, and member id assignment.

use crate::world::{Violation, World};
use evenkeel_model::{Ballot, Slot};
use evenkeel_paxos::{EntryKind, Environment, MemberId, Mutation, ProposeError};

/// The ids requested from leaders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Numbers {
    /// Those whose entries are not known to be chosen.
    reserved: Vec<Reserved>,
    /// Ids under which members may be created.
    given: Vec<MemberId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Reserved {
    ballot: Ballot,
    slot: Slot,
    number: MemberId,
}

impl World {
    pub fn swap(&mut self, at: usize, remove: usize, add: usize) -> Result<(), Violation> {
        let add = self.nodes[add].replica.member();
        let remove = MemberId(remove as u32 + 1);
        // An invalid change is rejected without effect.
        self.act(at, |replica, now, env, out| replica.swap(now, remove, add, env, out)).map(drop)
    }

    pub fn grow(&mut self, at: usize, add: [usize; 2]) -> Result<(), Violation> {
        let add = add.map(|add| self.nodes[add].replica.member());
        self.act(at, |replica, now, env, out| replica.grow(now, add, env, out)).map(drop)
    }

    /// Makes a leader seal its log, if all members are ready.
    pub fn end(&mut self, at: usize) -> Result<(), Violation> {
        let ended = self.act(at, |replica, now, env, out| {
            let last = replica.may_seal(now, env)?;
            let checksum = env.seal(replica.end(), &EntryKind::Swap(last));
            replica.seal_with(now, last, checksum, env, out)?;
            replica.send_proposed(now, env, out);
            Ok::<(), ProposeError>(())
        })?;
        if ended.is_ok() {
            self.record_event("end proposed");
        }
        Ok(())
    }

    pub fn reserve(&mut self, at: usize) -> Result<(), Violation> {
        let reserved = self.act(at, |replica, now, env, out| {
            let number = replica.reserve(now, env, out).ok()?;
            Some(Reserved { ballot: replica.promised(), slot: replica.end().slot, number })
        })?;
        self.numbers.reserved.extend(reserved);
        let is_hasty = self.settings.trap == Some(Mutation::NumberBeforeChosen);
        if is_hasty { self.assign(|_| true) } else { Ok(()) }
    }

    /// Hands out the ids whose reservations this leader has chosen.
    pub fn assign_ids(&mut self, at: usize) -> Result<(), Violation> {
        let leader = &self.nodes[at].replica;
        let ballot = leader.promised();
        let chosen = leader.chosen().slot;
        self.assign(|reserved| reserved.ballot == ballot && reserved.slot <= chosen)
    }

    /// OneNumber: no id is assigned twice.
    fn assign(&mut self, which: impl Fn(&Reserved) -> bool) -> Result<(), Violation> {
        let Numbers { reserved, given } = &mut self.numbers;
        for Reserved { number, .. } in reserved.extract_if(.., |reserved| which(reserved)) {
            if given.contains(&number) {
                return Err(Violation(format!("OneNumber: {number} is given to two members")));
            }
            given.push(number);
        }
        Ok(())
    }
}
