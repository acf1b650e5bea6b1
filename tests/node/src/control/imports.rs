//! The table of an import is closed to clients until its router reports success.

use crate::control::features::{TABLE, table_command, with_index};
use crate::control::world::{TIMEOUT, World};
use crate::harness::{on_demand_table, received};
use evenkeel_control::ControlError;
use evenkeel_model::TableId;
use evenkeel_model::catalogue::{ImportStage, TableFeatures, TableRow, TableStatus};
use evenkeel_wire::Frame;
use evenkeel_wire::message::{CreateFullTable, CreateTable, SettingsChange, UpdateFullTable, UpdateTable};
use evenkeel_wire::tagged::{Tag, Tagged};

impl World {
    fn submit(&self, request: &Frame) -> Result<Vec<u8>, ControlError> {
        self.run(self.control.run_table_command(&table_command(request), TIMEOUT))
    }

    fn begin_import(&self, features: &TableFeatures) -> TableRow {
        let table = CreateTable { deletion_protection: true, ..on_demand_table(TABLE) };
        let (settings, features) = (SettingsChange::default(), features.encode());
        let request = CreateFullTable { table, settings, features: &features, billings: Vec::new() };
        self.submit(&received(&Tagged::new(request, [(Tag::Import, Vec::new())]))).unwrap();
        self.settle();
        self.table(TABLE).unwrap()
    }

    fn complete_import(&self, id: TableId) -> Result<Vec<u8>, ControlError> {
        let change = UpdateTable { name: TABLE.to_owned(), ..UpdateTable::default() };
        let request = UpdateFullTable { change, ..UpdateFullTable::default() };
        self.submit(&received(&Tagged::new(request, [(Tag::ImportComplete, id.0.to_le_bytes().to_vec())])))
    }

    fn status_for_clients(&self) -> Option<TableStatus> {
        self.table(TABLE).map(|table| table.for_clients().status)
    }
}

#[test]
fn only_its_own_import_opens_a_table_and_an_abandoned_one_can_be_deleted() {
    for features in [TableFeatures::default(), with_index()] {
        let mut world = World::new();
        let abandoned = world.begin_import(&features);
        assert_eq!(abandoned.settings.import, Some(ImportStage::Loading));
        world.lose_control();
        world.settle();
        assert_eq!(world.status_for_clients(), Some(TableStatus::Creating), "a new leader leaves it closed");
        assert_eq!(world.update(UpdateFullTable::default()).unwrap_err(), "table orders is CREATING");
        world.run(world.control.delete_table(TABLE, TIMEOUT)).unwrap();
        world.settle();
        assert_eq!(world.status_for_clients(), None);

        let table = world.begin_import(&features);
        assert!(matches!(world.complete_import(abandoned.id), Err(ControlError::NotFound(_))));
        assert_eq!(world.status_for_clients(), Some(TableStatus::Creating));
        for _ in ["first attempt", "retry"] {
            world.complete_import(table.id).unwrap();
            assert_eq!(world.status_for_clients(), Some(TableStatus::Active));
        }
        assert!(world.table(TABLE).unwrap().version > table.version);
        let deleted = world.run(world.control.delete_table(TABLE, TIMEOUT));
        assert!(matches!(deleted, Err(ControlError::Protected(_))));
    }
}
