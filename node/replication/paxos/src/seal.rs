//! Sealing a log with a final entry.
//!
//! The entry repeats the configuration. Acceptors and candidates treat it as a membership change: it excludes other
//! changes, and a candidate that finds it in phase 1 gets it chosen. No leader proposes anything after it, not even a
//! no-op.
//!
//! The caller decides what happens to the group next. It must stop serving reads on the leader, which is the first to
//! learn that the entry is chosen, at that moment. The others learn it from that leader or from one elected after its
//! lease expired. A member that knows the log is sealed therefore knows that the group serves no more reads.

use crate::configuration::{Configuration, Member, MemberKind};
use crate::entry::EntryKind;
use crate::output::Output;
use crate::replica::{ProposeError, Replica, Role};
use crate::settings::{Environment, Time, trap};
use evenkeel_model::Slot;

/// Maximum lag of a member, in entries, for sealing the log. One that lags more would take too long to catch up.
const LAG_MAX: u64 = 1000;

impl Replica {
    /// Returns the configuration for the final entry, if it may be proposed now. All members must be intact storage
    /// replicas that support this leader and are nearly caught up, and no membership change may be pending.
    ///
    /// # Errors
    /// See [`ProposeError`]. [`ProposeError::SwapPending`] means not ready yet.
    pub fn may_seal(&self, now: Time, env: &impl Environment) -> Result<Configuration, ProposeError> {
        let Role::Leading(leading) = &self.role else { return Err(self.refusal()) };
        let now = self.now.max(now);
        let end = self.log.end().slot;
        let is_ready = |Member { id, kind }: Member| {
            let lacked = end.0.saturating_sub(leading.durable(self.id(), id).0);
            let is_intact = kind == MemberKind::Storage && !env.is_damaged(id);
            is_intact && lacked <= LAG_MAX && self.supports(now, env, id)
        };
        let is_current = leading.is_noop_chosen(self.log.chosen().slot);
        let is_changing = self.log.pending().is_some() || leading.joining.is_some();
        let members = *self.log.configuration();
        if !is_current || is_changing || !members.members().all(is_ready) {
            return Err(ProposeError::SwapPending);
        }
        members.last().ok_or(ProposeError::SwapPending)
    }

    /// Proposes the final entry after [`Replica::end`] and returns its slot. It is sent by [`Replica::send_proposed`]
    /// and takes effect once chosen.
    ///
    /// # Errors
    /// As [`Replica::may_seal`], or [`ProposeError::BadSwap`] if that now returns a different configuration.
    pub fn seal_with(
        &mut self,
        now: Time,
        last: Configuration,
        checksum: u128,
        env: &impl Environment,
        out: &mut Output,
    ) -> Result<Slot, ProposeError> {
        if self.may_seal(now, env)? != last {
            return Err(ProposeError::BadSwap);
        }
        let mut step = self.begin_step(now, env, out);
        self.append_own(&mut step, &[checksum], EntryKind::Swap(last));
        assert!(self.log.pending().is_some_and(Configuration::is_last));
        Ok(self.log.end().slot)
    }

    /// Whether the log's final entry is chosen.
    pub(crate) fn has_ended(&self, env: &impl Environment) -> bool {
        self.log.configuration().is_last() && !trap!(env, EntryBehindTheLast)
    }
}
