//! Generates split requests, as leaders of hot partitions do, and requests to create or delete an index.
//!
//! The control plane accepts a split only if no other operation runs on the partition, so requests far outnumber
//! splits.

use crate::cluster::{CLIENTS_TABLE, Catalogue, Command, Core, Shape, Table};
use crate::focus::EventRates;
use crate::items::INDEXES;
use crate::names::{LEDGER_TABLE, is_hidden};
use crate::routes::Part;
use crate::world::World;
use std::collections::BTreeSet;
use std::rc::Rc;

/// One operator poll in this many requests a split.
const REQUEST_ONCE_IN: u64 = 4;
/// The same with table features, so that children have state to inherit.
const LATER_REQUEST_ONCE_IN: u64 = 8;
const HOT_KEYS: u64 = 2;
/// Maximum delay from a split request to the deletion of its table, unless it is the clients'.
const DELETED_NS_MAX: u64 = 50_000_000;

/// Occasionally requests a split, up to `splits_max` extra partitions per table.
pub fn split_request<C: Core>(world: &mut World<C>, catalogue: &Catalogue, splits_max: usize) {
    let request_once_in = if world.shape.items.is_some() { LATER_REQUEST_ONCE_IN } else { REQUEST_ONCE_IN };
    if !world.swarm.splits || !world.random.once_in(request_once_in) {
        return;
    }
    let shape = Rc::clone(&world.shape);
    let mut below = |end: u64| usize::try_from(world.random.below(end)).expect("it is below a usize");
    let ready: Vec<(&u32, &Table)> = catalogue.tables.iter().filter(|(_, table)| table.is_ready).collect();
    if ready.is_empty() {
        return;
    }
    let (&table, &Table { id, .. }) = match shape.items {
        // Beside it there are up to four hidden tables.
        Some(_) if below(2) == 0 => ready[0],
        _ => ready[below(ready.len() as u64)],
    };
    let keys = if below(2) == 0 { HOT_KEYS } else { shape.key_count() as u64 };
    let key = shape.encoded(below(keys));
    let own = || catalogue.partitions.iter().filter(move |(_, planned)| planned.part.table == id);
    let owner = own().find(|(_, planned)| planned.part.owns(&key));
    let Some((&partition, planned)) = owner.filter(|_| own().count() < shape.partitions + splits_max) else {
        return;
    };
    let Some(key) = middle(&shape, &planned.part) else { return };
    world.order(Command::Split { partition, generation: planned.part.generation, key });
    if ![CLIENTS_TABLE, crate::client::backups::TABLES[0]].contains(&table)
        && !is_hidden(table)
        && world.random.once_in(2)
    {
        let delay_ns = world.random.below(DELETED_NS_MAX);
        world.order_after(delay_ns, Command::DeleteTable { table });
    }
}

/// Creates the ledger, and repeatedly creates and deletes the second index.
pub fn request_index_changes<C: Core>(world: &mut World<C>, catalogue: &Catalogue) {
    if world.shape.items.is_none() || !catalogue.tables.contains_key(&CLIENTS_TABLE) {
        return;
    }
    if !catalogue.tables.contains_key(&LEDGER_TABLE) {
        world.order(Command::MakeLedger);
    }
    let EventRates { index_once_in, keeps_index, .. } = world.watch.transactions().rates();
    if world.swarm.features && world.random.once_in(index_once_in) {
        let is_there = catalogue.features.global.iter().any(|index| index.name == INDEXES[1]);
        if !(is_there && keeps_index) {
            world.order(Command::ChangeIndex { is_made: !is_there });
        }
    }
}

/// A partition's median key, or `None` if it has none after its first.
pub fn middle(shape: &Shape, part: &Part) -> Option<usize> {
    let is_inside = |key: &usize| {
        let key = shape.encoded(*key);
        part.owns(&key) && part.lower < key
    };
    let inside: Vec<usize> = (0..shape.key_count()).filter(is_inside).collect();
    inside.get(inside.len() / 2).copied()
}

/// Counts the effects of requests between two catalogue polls.
pub fn notice<C: Core>(world: &World<C>, before: &Catalogue, now: &Catalogue) {
    let new = now.partitions.iter().filter(|(partition, _)| !before.partitions.contains_key(*partition));
    let parents: BTreeSet<usize> = new.filter_map(|(_, planned)| planned.part.parent).collect();
    for parent in parents {
        world.trace(|| format!("partition {parent} is split"));
        world.seen.note("partition split");
        if before.partitions.get(&parent).is_some_and(|whole| whole.part.parent.is_some()) {
            world.seen.note("half split again");
        }
    }
    let is_deleted =
        |(number, table): &(&u32, &Table)| table.is_ready && now.tables.get(*number) != Some(*table);
    for (_, table) in before.tables.iter().filter(is_deleted) {
        let mut partitions = before.partitions.values().chain(now.partitions.values());
        if partitions.any(|planned| planned.is_splitting && planned.part.table == table.id) {
            world.seen.note("table deleted while it was split");
        }
    }
}
