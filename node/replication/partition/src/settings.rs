//! A partition's table settings.
//!
//! Settings arrive in an entry of the group's own log, so all replicas apply them from the same slot. The control plane
//! resends them to the leader until they are chosen. Older versions are ignored.
//!
//! Recovery returns only the last settings entry in the log. A leader therefore never proposes a version older than any
//! in its log, chosen or not, and the last entry wins.
//!
//! ```text
//! settings   version u64 of the table's row, then four numbers, each a u8 (1 if there is one, or 0) and a u64:
//!            provisioned read and write units, most read and write units on demand
//! ```

use crate::error::WriteError;
use crate::format::bytes::{Reader, Writer};
use crate::format::entry_metadata::EntryMetadata;
use crate::partition::{Partition, Proposal};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;
use evenkeel_model::catalogue::{PartitionSettings, Rates, Throughput};
use evenkeel_storage::Entry;

/// The format version that precedes the encoding.
pub(crate) const VERSION: u8 = 1;

pub(crate) fn write(settings: &PartitionSettings, to: &mut Writer) {
    let PartitionSettings { version, throughput, on_demand_max } = settings;
    to.u64(*version);
    to.number(throughput.map(|units| units.read_units));
    to.number(throughput.map(|units| units.write_units));
    to.number(on_demand_max.read_units);
    to.number(on_demand_max.write_units);
}

pub(crate) fn read(from: &mut Reader<'_>) -> Option<PartitionSettings> {
    let version = from.u64()?;
    let throughput = match (from.number()?, from.number()?) {
        (Some(read_units), Some(write_units)) => Some(Throughput { read_units, write_units }),
        (None, None) => None,
        _ => return None,
    };
    let on_demand_max = Rates { read_units: from.number()?, write_units: from.number()? };
    Some(PartitionSettings { version, throughput, on_demand_max })
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// The settings of the table, as of the last applied entry. Their version is 0 if there was none yet.
    pub fn settings(&self) -> PartitionSettings {
        self.group.borrow().meta.settings
    }

    /// Replicates these settings, unless the group has them or newer ones. Chosen on return.
    ///
    /// # Errors
    /// See [`WriteError`]; all are retryable.
    pub async fn renew_settings(&self, settings: PartitionSettings) -> Result<(), WriteError> {
        self.lead().await?;
        if self.settings().version >= settings.version {
            return Ok(());
        }
        let proposal = self.propose_settings(settings)?;
        self.lifecycle.chosen(proposal).await
    }

    /// Proposes the settings, or finds an in-flight entry that makes this unnecessary.
    fn propose_settings(&self, settings: PartitionSettings) -> Result<Proposal, WriteError> {
        let pending = self.pending_settings().find(|(_, pending)| pending.version >= settings.version);
        let Some((slot, _)) = pending else { return self.write_settings(settings) };
        self.check_open()?;
        let tenure = self.leader_tenure()?;
        Ok(Proposal { slot, tenure })
    }

    /// Proposes an entry that brings these settings. They must not be older than any in the log.
    pub(crate) fn write_settings(&self, settings: PartitionSettings) -> Result<Proposal, WriteError> {
        self.check_open()?;
        let tenure = self.leader_tenure()?;
        let make_entry =
            |slot, timestamp| Entry { slot, timestamp, ..EntryMetadata::Settings(settings).entry() };
        let proposed = self.propose_next(&mut self.group.borrow_mut(), make_entry);
        let slot = proposed.map_err(|refused| self.propose_error(refused))?;
        Ok(Proposal { slot, tenure })
    }

    /// The newest settings in the log, applied or not.
    pub(crate) fn newest_settings(&self) -> PartitionSettings {
        self.pending_settings().last().map_or_else(|| self.settings(), |(_, settings)| settings)
    }

    /// The settings in unapplied entries, with their slots.
    fn pending_settings(&self) -> impl Iterator<Item = (Slot, PartitionSettings)> {
        let id = self.row.id;
        (self.applied().0 + 1..=self.engine.end(id).slot.0).map(Slot).filter_map(move |slot| {
            let (entry, _) = self.engine.entry(id, slot).filter(|(entry, _)| entry.lasting)?;
            Some((slot, EntryMetadata::settings(&entry)?))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::features::{FeatureState, TransactionState};
    use crate::format::membership::Membership;
    use crate::format::metadata::Metadata;
    use evenkeel_model::{MemberId, MemberKind, ReplicaDescriptor, ShardAddr};

    #[test]
    fn settings_round_trip_and_reject_truncation() {
        let throughput = Some(Throughput { read_units: u64::MAX, write_units: 0 });
        let on_demand_max = Rates { read_units: None, write_units: Some(4) };
        for settings in [
            PartitionSettings::default(),
            PartitionSettings { version: 7, throughput, ..PartitionSettings::default() },
            PartitionSettings { version: 1 << 50, throughput: None, on_demand_max },
        ] {
            let mut to = Writer::default();
            write(&settings, &mut to);
            let mut from = Reader::new(&to.bytes);
            assert_eq!(read(&mut from), Some(settings));
            assert!(from.is_empty());
            for end in 0..to.bytes.len() {
                assert_eq!(read(&mut Reader::new(&to.bytes[..end])), None);
            }
        }
    }

    #[test]
    fn the_state_of_an_earlier_program_has_no_settings() {
        let descriptor =
            ReplicaDescriptor { member: MemberId(1), kind: MemberKind::Storage, place: ShardAddr::default() };
        let initial_members = Membership::first(&[descriptor]);
        let settings = PartitionSettings { version: 7, ..PartitionSettings::default() };
        let state = Metadata { settings, ..Metadata::default() }.encode(&initial_members);
        assert_eq!(Metadata::decode(&state).unwrap().1.settings, settings);

        let mut own = Writer::default();
        write(&settings, &mut own);
        let earlier = state.len() - own.bytes.len() - 1;
        let (membership, Metadata { settings: none, features: nothing, .. }) =
            Metadata::decode(&state[..earlier]).unwrap();
        assert_eq!((&membership, none), (&initial_members, PartitionSettings::default()));
        assert!(nothing.is_none());
        assert!((earlier + 1..state.len()).all(|end| Metadata::decode(&state[..end]).is_none()));

        let txn_state = TransactionState { prepared: 5, has_tokens: true, ..TransactionState::default() };
        let features = FeatureState { global: None, table: None, txn_state };
        let longer =
            Metadata { settings, features: features.clone(), ..Metadata::default() }.encode(&initial_members);
        assert_eq!(
            longer[..state.len()],
            state[..],
            "releases without table features read the same settings"
        );
        assert_eq!(longer[state.len()..], [1, 5, 0, 0, 0, 1, 0, 0, 0, 0]);
        assert_eq!(Metadata::decode(&longer).unwrap().1.features, features);
    }
}
