//! Serves batches of lookups. Every item request causes one, so a lookup allocates nothing.

use super::{KnownTable, Map, key_in, read_location};
use crate::tree::LOCKSTEP_KEYS;
use evenkeel_model::{NodeId, TableId};
use evenkeel_wire::message::{
    ArchivedLookUps, ArchivedLookup, ArchivedLookupTarget, LookupResponse, LookupResult, PartitionLocation,
    Table,
};
use std::borrow::Cow;

/// Memory that one batch of lookups leaves to the next.
#[derive(Debug, Default)]
pub struct LookupBuffers {
    answers: Vec<LookupResult>,
    routes: Vec<PartitionLocation>,
    /// The upper bounds of routes that were reused for a table's last partition, which has none.
    bounds: Vec<Vec<u8>>,
    /// The search keys of the lookups in progress; empty if no partition is sought.
    keys: [Vec<u8>; LOCKSTEP_KEYS],
    nodes: Vec<NodeId>,
}

impl LookupBuffers {
    /// Keeps the memory of a response that has been encoded.
    pub fn recycle(&mut self, response: LookupResponse<'_>) {
        self.answers = response.answers;
    }
}

impl Map {
    /// Serves a batch of lookups.
    pub fn look_up(&self, request: &ArchivedLookUps<'_>) -> LookupResponse<'_> {
        self.look_up_in(request, &mut LookupBuffers::default())
    }

    /// The same, reusing memory. Several lookups descend together, which overlaps memory fetches with work.
    pub fn look_up_in(&self, asked: &ArchivedLookUps<'_>, buffers: &mut LookupBuffers) -> LookupResponse<'_> {
        let LookupBuffers { answers, routes, bounds, keys, nodes } = buffers;
        let count = asked.asked.len();
        routes.extend(answers.drain(count.min(answers.len())..).filter_map(|reply| reply.route));
        answers.resize_with(count, || LookupResult { table: None, route: routes.pop() });
        nodes.clear();
        let mut tables = Vec::new();
        let mut previous = None;
        for (lookups, answers) in asked.asked.chunks(LOCKSTEP_KEYS).zip(answers.chunks_mut(LOCKSTEP_KEYS)) {
            let mut ids = [TableId(0); LOCKSTEP_KEYS];
            for (index, lookup) in lookups.iter().enumerate() {
                let name: &str = &lookup.table;
                previous = previous.filter(|(same, _)| *same == name);
                let (_, table) = *previous.get_or_insert_with(|| (name, self.list_table(name, &mut tables)));
                answers[index].table = table.map(|(listed, _)| listed);
                keys[index].clear();
                if let Some((_, table)) = table {
                    ids[index] = table.id;
                    write_end(&mut keys[index], table, lookup);
                }
            }
            self.routes.last_before_each(&keys[..lookups.len()], |index, found| {
                let found = found.filter(|(route, _)| route.beginning() == ids[index].0.to_be_bytes());
                let Some((route, next)) = found else { return answers[index].route = None };
                let location = answers[index].route.get_or_insert_default();
                let has_upper = next.is_some_and(|next| next.beginning() == ids[index].0.to_be_bytes());
                if has_upper {
                    location.upper = location.upper.take().or_else(|| bounds.pop());
                } else {
                    bounds.extend(location.upper.take());
                }
                read_location(route, next, location);
                for place in location.copies.iter().chain(&location.logs) {
                    if let Err(at) = nodes.binary_search(&place.node) {
                        nodes.insert(at, place.node);
                    }
                }
            });
        }
        let nodes = nodes.iter().filter_map(|id| self.addresses.get(id).map(Cow::Borrowed)).collect();
        LookupResponse { tables, nodes, answers: std::mem::take(answers) }
    }

    /// Finds a table, and its index among those of a response. Adds it if it is missing there.
    fn list_table<'a>(&'a self, name: &str, listed: &mut Vec<Table<'a>>) -> Option<(u32, &'a KnownTable)> {
        let table = self.tables.get(name)?;
        let index =
            listed.iter().position(|other| std::ptr::eq(other.row, &*table.row)).unwrap_or_else(|| {
                listed.push(Table { row: &table.row });
                listed.len() - 1
            });
        Some((u32::try_from(index).ok()?, table))
    }
}

/// Writes the exclusive upper bound for the start of the partition that a lookup seeks, if it seeks one.
fn write_end(to: &mut Vec<u8>, table: &KnownTable, query: &ArchivedLookup<'_>) -> Option<()> {
    let TableId(id) = table.id;
    // Appending a 0 gives a key's immediate successor.
    let (id, key, behind): (u64, &[u8], &[u8]) = match query.sought {
        ArchivedLookupTarget::Nothing => return None,
        ArchivedLookupTarget::Last => (id.saturating_add(1), &[], &[]),
        ArchivedLookupTarget::Below => (id, &query.key, &[]),
        ArchivedLookupTarget::Owner => (id, &query.key, &[0]),
        ArchivedLookupTarget::Item => (id, &key_in(&table.schema, &query.key)?, &[0]),
    };
    to.extend_from_slice(&id.to_be_bytes());
    to.extend_from_slice(key);
    to.extend_from_slice(behind);
    Some(())
}
