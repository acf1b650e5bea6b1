//! Messages that set and query a partition's table settings.

use evenkeel_model::catalogue::PartitionSettings;
use evenkeel_model::{Generation, PartitionId};
use rkyv::{Archive, Deserialize, Serialize};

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

evenkeel_model::from_archived!(ArchivedRenewSettings as RenewSettings);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{decode, encode, frame};
    use evenkeel_model::catalogue::{Rates, Throughput};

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
