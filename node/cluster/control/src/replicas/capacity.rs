//! Lets a region raise its capacity while the ordering replica is away, which is when traffic fails over to it.
//!
//! The raise stays in the local row, as a lower bound on the descriptor's capacity. It becomes part of the next change that
//! this region has ordered, so of two concurrent values the higher one wins.

use super::template;
use evenkeel_model::catalogue::global::{Capacity, Descriptor, GlobalTableRow};
use evenkeel_model::catalogue::{Rates, Throughput};

/// The descriptor that the local table follows.
pub(super) fn effective(row: &GlobalTableRow) -> Descriptor {
    row.raised.iter().fold(row.descriptor.clone(), |descriptor, raised| raise(descriptor, raised, row.own))
}

/// Gives a descriptor at least the capacity that `floor` has for the table, its indexes and the replica `own`.
pub(super) fn raise(mut next: Descriptor, floor: &Descriptor, own: u64) -> Descriptor {
    let table = greater(&template::capacity_of(&next.template), &template::capacity_of(&floor.template));
    let shared = &mut next.template;
    (shared.throughput, shared.settings.on_demand_max, shared.settings.warm) =
        (table.throughput, table.on_demand_max, table.warm);
    shared.on_demand_since_ms = shared.on_demand_since_ms.max(floor.template.on_demand_since_ms);
    for (name, capacity) in &mut next.indexes {
        if let Some((_, least)) = floor.indexes.iter().find(|(known, _)| known == name) {
            *capacity = greater(capacity, least);
        }
        capacity.throughput = table.throughput.and(capacity.throughput);
    }
    if let Some((member, least)) =
        next.members.iter_mut().find(|member| member.id == own).zip(floor.member(own))
    {
        // Overrides concern no other region, so they are taken as they are.
        member.overrides.read_units = least.overrides.read_units;
        member.overrides.on_demand_read_units_max = least.overrides.on_demand_read_units_max;
        member.overrides.index_read_units.clone_from(&least.overrides.index_read_units);
    }
    template::prune_overrides(&mut next);
    next
}

/// On-demand billing counts as more than any provisioned throughput, and no limit as more than any limit.
fn greater(a: &Capacity, b: &Capacity) -> Capacity {
    let each = |a: Rates, b: Rates, pick: fn(Option<u64>, Option<u64>) -> Option<u64>| Rates {
        read_units: pick(a.read_units, b.read_units),
        write_units: pick(a.write_units, b.write_units),
    };
    let on_demand_max = match (a.throughput, b.throughput) {
        (None, None) => each(a.on_demand_max, b.on_demand_max, |a, b| Some(a?.max(b?))),
        (None, Some(_)) => a.on_demand_max,
        (Some(_), _) => b.on_demand_max,
    };
    let throughput = a.throughput.zip(b.throughput).map(|(a, b)| Throughput {
        read_units: a.read_units.max(b.read_units),
        write_units: a.write_units.max(b.write_units),
    });
    Capacity { throughput, on_demand_max, warm: each(a.warm, b.warm, Ord::max) }
}
