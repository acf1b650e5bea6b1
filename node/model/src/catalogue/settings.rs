//! Table settings that clients set and read back. The table class is only stored and reported.

use super::{TableRow, TableStatus, Throughput};
use crate::ids::TableId;
use rkyv::{Archive, Deserialize, Serialize};

/// DynamoDB's initial warm throughput for any table that was ever on-demand.
pub const WARM_ON_DEMAND: Throughput = Throughput { read_units: 12_000, write_units: 4_000 };

/// The tag that names the preferred zone of a table's leaders. Releases without that feature keep a tag when they
/// rewrite the row, whereas they would drop an unknown attribute.
pub const LEADER_ZONE_TAG: &str = "evenkeel:leader-zone";

/// How a table's storage is priced, compared with its use.
#[derive(Archive, Serialize, rkyv::Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableClass {
    /// For tables that are read often.
    Standard,
    /// For tables that are read seldom.
    StandardInfrequentAccess,
}

impl TableClass {
    /// Both of them.
    pub const ALL: [TableClass; 2] = [TableClass::Standard, TableClass::StandardInfrequentAccess];

    /// DynamoDB's name of the class.
    pub fn name(self) -> &'static str {
        match self {
            TableClass::Standard => "STANDARD",
            TableClass::StandardInfrequentAccess => "STANDARD_INFREQUENT_ACCESS",
        }
    }

    /// The class of this name.
    pub fn from_name(name: &str) -> Option<TableClass> {
        TableClass::ALL.into_iter().find(|class| class.name() == name)
    }
}

/// Optional read and write units per second.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rates {
    /// Of reads.
    pub read_units: Option<u64>,
    /// Of writes.
    pub write_units: Option<u64>,
}

/// Settings of a table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableSettings {
    /// Its class, if ever set.
    pub class: Option<TableClass>,
    /// When its class was changed, in milliseconds since the Unix epoch.
    pub class_changed_ms: Option<u64>,
    /// The owner's on-demand throughput limit.
    pub on_demand_max: Rates,
    /// The requested warm throughput.
    pub warm: Rates,
    /// Its restore source, if any.
    pub restored: Option<Restored>,
    /// How far its import has come, if ImportTable has created it.
    pub import: Option<ImportStage>,
}

/// The stages of a table that ImportTable creates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportStage {
    /// Its partitions are being created.
    Pending,
    /// A router writes its items, or has failed to. For servers the table is active, so that they repair and split its
    /// partitions. For [clients](TableRow::for_clients) it is still being created.
    Loading,
    /// It has all items.
    Complete,
}

impl ImportStage {
    pub(super) const ALL: [ImportStage; 3] =
        [ImportStage::Pending, ImportStage::Loading, ImportStage::Complete];

    pub(super) fn name(self) -> &'static str {
        match self {
            ImportStage::Pending => "PENDING",
            ImportStage::Loading => "LOADING",
            ImportStage::Complete => "COMPLETE",
        }
    }
}

/// The source of a restored table.
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The source table.
    pub source: TableId,
    /// The restore point, in Unix milliseconds.
    pub at_ms: u64,
}

/// A settings update. Unset fields are unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SettingsChange {
    /// Its class.
    pub class: Option<TableClass>,
    /// The on-demand throughput limit; 0 for none.
    pub on_demand_max: Rates,
    /// The requested warm throughput.
    pub warm: Rates,
}

impl Rates {
    fn change(&mut self, change: Rates) {
        let merged = |old: Option<u64>, new: Option<u64>| new.or(old).filter(|units| *units > 0);
        self.read_units = merged(self.read_units, change.read_units);
        self.write_units = merged(self.write_units, change.write_units);
    }
}

impl TableSettings {
    /// The settings of a new table.
    pub fn new(given: SettingsChange) -> TableSettings {
        let mut settings = TableSettings { class: given.class, ..TableSettings::default() };
        settings.change(given, 0);
        settings
    }

    /// Changes the settings that are named.
    pub fn change(&mut self, change: SettingsChange, now_ms: u64) {
        let now = self.class.unwrap_or(TableClass::Standard);
        if let Some(class) = change.class.filter(|class| *class != now) {
            (self.class, self.class_changed_ms) = (Some(class), Some(now_ms));
        }
        self.on_demand_max.change(change.on_demand_max);
        self.warm.change(change.warm);
    }
}

impl TableRow {
    /// Whether its import is running or has failed.
    #[inline]
    #[doc(hidden)]
    pub fn is_importing(&self) -> bool {
        matches!(self.settings.import, Some(ImportStage::Pending | ImportStage::Loading))
    }

    /// Whether an import or a restore has yet to load its items. Either could undo a write, and a read would miss items.
    #[inline]
    #[doc(hidden)]
    pub fn awaits_items(&self) -> bool {
        self.is_importing() || (self.status == TableStatus::Creating && self.settings.restored.is_some())
    }

    /// The row with the status that clients see.
    #[must_use]
    #[doc(hidden)]
    pub fn for_clients(self) -> TableRow {
        TableRow { status: self.client_status(), ..self }
    }

    pub(super) fn client_status(&self) -> TableStatus {
        if self.status == TableStatus::Active && self.is_importing() {
            TableStatus::Creating
        } else {
            self.status
        }
    }

    /// The preferred zone for the leaders of this table and its indexes.
    pub fn leader_zone(&self) -> Option<&str> {
        self.tags.get(LEADER_ZONE_TAG).map(String::as_str)
    }

    /// The reported warm throughput: the requested value, but at least what the billing mode provides.
    #[doc(hidden)]
    pub fn warm(&self) -> Throughput {
        let none = Throughput { read_units: 0, write_units: 0 };
        let on_demand = self.on_demand_since_ms.map_or(none, |_| WARM_ON_DEMAND);
        let reserved = self.throughput.unwrap_or(none);
        let given = self.settings.warm;
        let most = |units: [u64; 3]| units.into_iter().max().unwrap_or_default();
        Throughput {
            read_units: most([on_demand.read_units, reserved.read_units, given.read_units.unwrap_or(0)]),
            write_units: most([on_demand.write_units, reserved.write_units, given.write_units.unwrap_or(0)]),
        }
    }

    /// Changes the billing mode. Never reduces warm throughput. Leaving on-demand mode clears the on-demand limit.
    #[doc(hidden)]
    pub fn pay_by(&mut self, throughput: Option<Throughput>, now_ms: u64) {
        let warm = self.warm();
        self.settings.warm = Rates { read_units: Some(warm.read_units), write_units: Some(warm.write_units) };
        if self.throughput.is_some() && throughput.is_none() {
            self.on_demand_since_ms = Some(now_ms);
        }
        if throughput.is_some() {
            self.settings.on_demand_max = Rates::default();
        }
        self.throughput = throughput;
    }
}

impl From<&ArchivedRestored> for Restored {
    fn from(archived: &ArchivedRestored) -> Restored {
        Restored { source: (&archived.source).into(), at_ms: archived.at_ms.into() }
    }
}

crate::from_archived!(ArchivedRates as Rates);

#[cfg(test)]
mod tests {
    use super::super::tests::table;
    use super::*;

    fn rates(read_units: impl Into<Option<u64>>, write_units: impl Into<Option<u64>>) -> Rates {
        Rates { read_units: read_units.into(), write_units: write_units.into() }
    }

    #[test]
    fn omitted_settings_are_kept_and_zero_removes_a_limit() {
        let given = SettingsChange {
            class: Some(TableClass::Standard),
            on_demand_max: rates(10, 5),
            ..SettingsChange::default()
        };
        let mut settings = TableSettings::new(given);
        let created = TableSettings {
            class: Some(TableClass::Standard),
            on_demand_max: rates(10, 5),
            ..TableSettings::default()
        };
        assert_eq!(settings, created);
        settings.change(SettingsChange { on_demand_max: rates(0, None), ..given }, 7);
        assert_eq!(settings, TableSettings { on_demand_max: rates(None, 5), ..created });
        let class = Some(TableClass::StandardInfrequentAccess);
        settings.change(SettingsChange { class, ..SettingsChange::default() }, 8);
        assert_eq!((settings.class, settings.class_changed_ms), (class, Some(8)));
    }

    #[test]
    fn the_table_class_defaults_to_standard() {
        let mut settings = TableSettings::default();
        settings.change(SettingsChange { class: Some(TableClass::Standard), ..SettingsChange::default() }, 7);
        assert_eq!(settings, TableSettings::default());
    }

    #[test]
    fn warm_throughput_never_decreases() {
        let units = |read_units, write_units| Throughput { read_units, write_units };
        let mut row = table();
        assert_eq!(row.warm(), units(5, 6));
        row.settings.warm = rates(100, None);
        assert_eq!(row.warm(), units(100, 6));
        row.pay_by(Some(units(1, 10)), 7);
        assert_eq!((row.warm(), row.on_demand_since_ms), (units(100, 10), None));
        row.pay_by(None, 8);
        assert_eq!((row.warm(), row.on_demand_since_ms), (WARM_ON_DEMAND, Some(8)));
        row.settings.on_demand_max = rates(9, 9);
        row.pay_by(Some(units(1, 1)), 9);
        assert_eq!((row.warm(), row.on_demand_since_ms), (WARM_ON_DEMAND, Some(8)));
        assert_eq!(row.settings.on_demand_max, Rates::default());
    }
}
