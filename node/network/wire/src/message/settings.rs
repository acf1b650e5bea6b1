//! Table settings in messages: changes that clients request, and what partitions receive.

use evenkeel_model::catalogue::{self, PartitionSettings, Rates, TableClass};
use evenkeel_model::{Generation, PartitionId};
use rkyv::{Archive, Deserialize, Serialize};

/// A settings update. Unset fields are unchanged.
// The wire form of `catalogue::SettingsChange`. A further setting travels in a tagged field.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SettingsChange {
    /// Its class.
    pub class: Option<TableClass>,
    /// The on-demand throughput limit; 0 for none.
    pub on_demand_max: Rates,
    /// The requested warm throughput.
    pub warm: Rates,
}

impl From<catalogue::SettingsChange> for SettingsChange {
    fn from(change: catalogue::SettingsChange) -> SettingsChange {
        // Exhaustive, so that a new setting cannot be dropped unnoticed.
        let catalogue::SettingsChange { class, on_demand_max, warm } = change;
        SettingsChange { class, on_demand_max, warm }
    }
}

impl From<SettingsChange> for catalogue::SettingsChange {
    #[allow(clippy::needless_update, reason = "a setting that this form lacks stays unchanged")]
    fn from(change: SettingsChange) -> catalogue::SettingsChange {
        let SettingsChange { class, on_demand_max, warm } = change;
        catalogue::SettingsChange { class, on_demand_max, warm, ..catalogue::SettingsChange::default() }
    }
}

impl From<&ArchivedSettingsChange> for catalogue::SettingsChange {
    fn from(archived: &ArchivedSettingsChange) -> catalogue::SettingsChange {
        SettingsChange::from(archived).into()
    }
}

/// Tells the leader of a partition's group the settings of its table. The response is [`Done`](super::Done) once the
/// group has chosen them, or has newer ones.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct RenewSettings {
    pub partition: PartitionId,
    pub generation: Generation,
    pub settings: PartitionSettings,
}

/// Requests the table settings that a partition's leader has.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct AskSettings {
    pub partition: PartitionId,
    pub generation: Generation,
}

/// The response to [`AskSettings`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct KnownSettings {
    pub settings: PartitionSettings,
}

evenkeel_model::from_archived!(
    ArchivedRenewSettings as RenewSettings,
    ArchivedSettingsChange as SettingsChange
);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{decode, encode, frame};
    use evenkeel_model::catalogue::Throughput;

    #[test]
    fn settings_messages_round_trip() {
        let none = PartitionSettings::default();
        let throughput = Some(Throughput { read_units: 5, write_units: 1 << 40 });
        let on_demand_max = Rates { read_units: None, write_units: Some(7) };
        for settings in [none, PartitionSettings { version: 9, throughput, on_demand_max }] {
            let order = RenewSettings { partition: PartitionId(7), generation: Generation(2), settings };
            let frame = frame::open(encode(&order, 1, 0)).unwrap();
            assert_eq!(RenewSettings::from(decode::<RenewSettings>(&frame).unwrap()), order);
        }
    }
}
