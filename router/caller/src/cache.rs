//! A cache of a client's recently used tables and routes.
//!
//! Entries may be stale. Every request sends a look-up whose response updates the cache, so there is no separate
//! refresh, and clearing the cache adds no server load.
//!
//! | entry | which wins |
//! |---|---|
//! | key range | the greatest [`RouteVersion`]. A new route trims the routes that it overlaps |
//! | table | the greatest ID, then the greatest version. Only ACTIVE tables are cached |
//!
//! Routes not recently used are evicted. A table is evicted with its last route.

use crate::clock_cache::ClockCache;
use crate::replicas::Target;
use crate::route::Route;
use evenkeel_model::catalogue::{TableRow, TableStatus};
use evenkeel_model::{ItemView, NodeId, ShardAddr, ShardId, TableId};
use evenkeel_wire::hint::RouteDigest;
use evenkeel_wire::message::{
    ArchivedLookupResponse, ArchivedNodeAddress, ArchivedPartitionLocation, Lookup, LookupTarget,
    NodeAddress, PartitionLocation, RouteVersion,
};
use rustc_hash::FxHashMap;
use std::collections::{BTreeMap, HashMap};
use std::mem;
use std::ops::Bound;
use std::sync::Arc;

/// Tables by name, and their partitions by key.
pub struct RouteCache {
    routes_max: usize,
    routes: ClockCache<Arc<Route>>,
    /// Each has a route.
    tables: FxHashMap<TableId, CachedTable>,
    /// Users choose the names, so their hash is keyed.
    names: HashMap<String, TableId>,
    nodes: FxHashMap<NodeId, CachedNode>,
    /// Scratch space for the tables of one response.
    rows: Vec<Option<Arc<TableRow>>>,
}

struct CachedTable {
    row: Arc<TableRow>,
    /// The encoded row, so that an identical one need not be decoded.
    stored: Vec<u8>,
    /// Ring indexes, by lower bound. The ranges do not overlap.
    routes: BTreeMap<Vec<u8>, usize>,
}

struct CachedNode {
    address: NodeAddress,
    /// Its shards that routes refer to, so that routes share the address strings.
    cores: FxHashMap<ShardId, Target>,
}

#[derive(Clone, Debug, Default)]
pub struct LookupOutcome {
    pub table: Option<Arc<TableRow>>,
    /// The route, if one was requested and found.
    pub route: Option<Arc<Route>>,
}

impl RouteCache {
    pub fn new(routes_max: usize) -> RouteCache {
        RouteCache {
            routes_max,
            routes: ClockCache::new(),
            tables: FxHashMap::default(),
            names: HashMap::new(),
            nodes: FxHashMap::default(),
            rows: Vec::new(),
        }
    }

    /// Sets the capacity; 0 disables caching, of tables too. A cache that has held more is cleared.
    pub fn set_max(&mut self, routes_max: usize) {
        let is_less = routes_max < self.routes_max;
        self.routes_max = routes_max;
        // Free ring slots would be scanned on every later miss.
        if is_less && self.routes.capacity() > routes_max {
            self.clear_tables();
        }
    }

    /// Removes all tables and routes.
    pub fn clear_tables(&mut self) {
        self.routes = ClockCache::new();
        self.tables = FxHashMap::default();
        self.names = HashMap::new();
    }

    /// The table of this name, if it is known and ACTIVE.
    pub fn table(&self, name: &str) -> Option<Arc<TableRow>> {
        Some(self.tables.get(self.names.get(name)?)?.row.clone())
    }

    /// The cached route to the requested partition.
    pub fn find(&mut self, table: TableId, sought: LookupTarget, key: &[u8]) -> Option<Arc<Route>> {
        let end = match sought {
            LookupTarget::Owner => Bound::Included(key),
            LookupTarget::Below => Bound::Excluded(key),
            LookupTarget::Last => Bound::Unbounded,
            LookupTarget::Nothing | LookupTarget::Item => return None,
        };
        let routes = &self.tables.get(&table)?.routes;
        let (_, &index) = routes.range::<[u8], _>((Bound::Unbounded, end)).next_back()?;
        let route = self.routes.get(index).clone();
        if !route.is_sought(sought, key) {
            return None;
        }
        self.routes.touch(index);
        Some(route)
    }

    /// The cached result of a lookup.
    pub fn outcome(&mut self, lookup: Lookup<'_>) -> Option<LookupOutcome> {
        let table = self.table(lookup.table)?;
        Some(LookupOutcome {
            route: Some(self.find(table.id, lookup.sought, lookup.key)?),
            table: Some(table),
        })
    }

    /// The digest of the results of these lookups, if all are cached.
    pub fn digest<'a>(&mut self, lookups: impl IntoIterator<Item = Lookup<'a>>) -> Option<RouteDigest> {
        let mut digest = RouteDigest::default();
        let mut name = None;
        let mut id = TableId::default();
        for Lookup { table, sought, key } in lookups {
            if name.replace(table) != Some(table) {
                id = *self.names.get(table)?;
                digest.add_table(&self.tables.get(&id)?.stored);
            }
            let route = self.find(id, sought, key)?;
            let nodes =
                route.replicas.targets().iter().filter_map(|target| self.nodes.get(&target.place.node));
            digest.add_route(route.route_version(), nodes.map(|node| &node.address));
        }
        Some(digest)
    }

    /// The address of a shard, if its node is known.
    pub fn target(&mut self, addr: ShardAddr) -> Option<Target> {
        self.nodes.get_mut(&addr.node)?.core(addr.shard)
    }

    /// Caches a look-up response and returns one result per query. `names` are the requested tables, in order.
    pub fn take<'a>(
        &mut self,
        names: impl IntoIterator<Item = &'a str>,
        answer: &ArchivedLookupResponse<'_>,
    ) -> Vec<LookupOutcome> {
        for node in answer.nodes.iter() {
            self.record_node(node);
        }
        // Many queries share a table, so process each row once.
        let mut rows = mem::take(&mut self.rows);
        rows.resize(answer.tables.len(), None);
        let mut take = |name: &str, at: Option<usize>, route: Option<&ArchivedPartitionLocation>| {
            let Some((row, wire)) = at.and_then(|at| Some((rows.get_mut(at)?, answer.tables.get(at)?)))
            else {
                self.mark_absent(name);
                return LookupOutcome::default();
            };
            let stored: &[u8] = &wire.row;
            if row.is_none() {
                *row = self.apply_table(name, stored);
            }
            let Some(row) = row.clone() else { return LookupOutcome::default() };
            let route = route.filter(|route| TableId::from(&route.table) == row.id);
            let route = route.and_then(|route| self.apply_route(route, Some((&row, stored))));
            LookupOutcome { table: Some(row), route }
        };
        let answers = names.into_iter().zip(answer.answers.iter());
        let taken = answers.map(|(name, wire)| {
            let at = wire.table.as_ref().map(|&at| u32::from(at) as usize);
            take(name, at, wire.route.as_ref())
        });
        let outcomes = taken.collect();
        rows.clear();
        self.rows = rows;
        outcomes
    }

    /// Caches the owner named in a node's redirect. Returns `None` if there is none, or a newer one is cached.
    pub fn apply_owner(&mut self, answer: &ArchivedLookupResponse<'_>) -> Option<Arc<Route>> {
        for node in answer.nodes.iter() {
            // Node addresses from metadata servers take precedence.
            if !self.nodes.contains_key(&NodeId::from(&node.id)) {
                self.record_node(node);
            }
        }
        let wire = answer.answers.first()?.route.as_ref()?;
        let route = self.apply_route(wire, None)?;
        let leader = wire.copies.first().map(ShardAddr::from);
        let targets = route.replicas.targets();
        if let Some(leader) = targets.iter().find(|target| Some(target.place) == leader) {
            route.replicas.prefer(leader);
        }
        let is_newer = |index: &usize| self.routes.get(*index).route_version() > route.route_version();
        (!self.overlapped(&route).iter().any(is_newer)).then_some(route)
    }

    /// Records a node's address. If it has changed, drops the routes to that node.
    fn record_node(&mut self, wire: &ArchivedNodeAddress) {
        let id = NodeId::from(&wire.id);
        if self.nodes.get(&id).is_some_and(|known| known.is_at(wire)) {
            return;
        }
        let node = CachedNode { address: NodeAddress::from(wire), cores: FxHashMap::default() };
        if self.nodes.insert(id, node).is_some() {
            let leads_there = |route: &Route| route.replicas.targets().iter().any(|own| own.place.node == id);
            let there = self.routes.iter().filter(|(_, route)| leads_there(route));
            let there: Vec<usize> = there.map(|(index, _)| index).collect();
            for index in there {
                self.remove(index);
            }
        }
    }

    /// Records that the table does not exist.
    fn mark_absent(&mut self, name: &str) {
        if let Some(&id) = self.names.get(name) {
            self.drop_table(id);
        }
    }

    /// Returns the table in a response, or a newer cached one of the same name.
    fn apply_table(&mut self, name: &str, stored: &[u8]) -> Option<Arc<TableRow>> {
        let known = self.names.get(name).and_then(|id| self.tables.get(id));
        if let Some(known) = known.filter(|known| known.stored == stored) {
            return Some(known.row.clone());
        }
        let row = TableRow::from_attributes(&ItemView::parse(stored).ok()?.to_attributes()).ok()?;
        if let Some(known) = known.map(|known| known.row.clone()) {
            if is_superseded(&row, &known) {
                return Some(known);
            }
            if row.id != known.id {
                self.drop_table(known.id);
            }
        }
        let row = Arc::new(row);
        // A deleted table passes its id to its remnant.
        let is_renamed = self.tables.get(&row.id).is_some_and(|known| known.row.name != row.name);
        if row.status != TableStatus::Active || is_renamed {
            self.drop_table(row.id);
        } else if let Some(known) = self.tables.get_mut(&row.id) {
            known.row = row.clone();
            known.stored = stored.to_vec();
        }
        Some(row)
    }

    /// Returns the route in a response, merged with cached state. Caches it if its table is cached or in the response.
    fn apply_route(
        &mut self,
        wire: &ArchivedPartitionLocation,
        table: Option<(&Arc<TableRow>, &[u8])>,
    ) -> Option<Arc<Route>> {
        if let Some(known) = self.equal(wire) {
            return Some(known);
        }
        let route = Arc::new(Route::new(PartitionLocation::from(wire), |addr| self.target(addr))?);
        if let Some((row, stored)) = table.filter(|(row, _)| row.status == TableStatus::Active) {
            let known = || CachedTable { row: row.clone(), stored: stored.to_vec(), routes: BTreeMap::new() };
            self.tables.entry(row.id).or_insert_with(known);
            self.names.insert(row.name.clone(), row.id);
        }
        self.store(&route);
        Some(route)
    }

    /// The identical cached route, if any.
    fn equal(&self, wire: &ArchivedPartitionLocation) -> Option<Arc<Route>> {
        let table = self.tables.get(&TableId::from(&wire.table))?;
        let known = self.routes.get(*table.routes.get(wire.lower.as_slice())?);
        let upper = wire.upper.as_ref().map(|upper| upper.as_slice());
        let is_equal =
            known.route_version() == RouteVersion::from(&wire.word) && known.upper.as_deref() == upper;
        if is_equal { Some(known.clone()) } else { None }
    }

    /// The indexes of cached routes that overlap this one.
    fn overlapped(&self, route: &Route) -> Vec<usize> {
        let Some(table) = self.tables.get(&route.table) else { return Vec::new() };
        let end = route.upper.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let before = table.routes.range::<[u8], _>((Bound::Unbounded, end)).rev().map(|(_, &index)| index);
        let shares = |index: &usize| {
            let upper = self.routes.get(*index).upper.as_deref();
            upper.is_none_or(|upper| upper > route.lower.as_slice())
        };
        before.take_while(shares).collect()
    }

    /// Caches a route if its table is cached and no overlapping route is at least as new.
    fn store(&mut self, route: &Arc<Route>) {
        let overlapped = self.overlapped(route);
        let is_passed_over =
            overlapped.iter().any(|&index| self.routes.get(index).route_version() >= route.route_version());
        if is_passed_over || !self.tables.contains_key(&route.table) {
            return;
        }
        for index in overlapped {
            self.subtract(index, route);
        }
        self.attach(route.clone());
        self.evict();
    }

    /// Subtracts a newer route's range from an older one.
    fn subtract(&mut self, index: usize, newer: &Route) {
        let older = self.detach(index);
        if older.lower < newer.lower {
            self.attach(Arc::new(Route { upper: Some(newer.lower.clone()), ..Route::clone(&older) }));
        }
        if let Some(upper) = &newer.upper
            && older.upper.as_ref().is_none_or(|end| end > upper)
        {
            self.attach(Arc::new(Route { lower: upper.clone(), ..Route::clone(&older) }));
        }
    }

    fn attach(&mut self, route: Arc<Route>) {
        let table = route.table;
        let lower = route.lower.clone();
        let index = self.routes.insert(route);
        let table = self.tables.get_mut(&table).expect("only routes of known tables are kept");
        table.routes.insert(lower, index);
    }

    /// Removes a route but keeps its table.
    fn detach(&mut self, index: usize) -> Arc<Route> {
        let route = self.routes.remove(index);
        let table = self.tables.get_mut(&route.table).expect("only routes of known tables are kept");
        table.routes.remove(&route.lower);
        route
    }

    fn remove(&mut self, index: usize) {
        let table = self.detach(index).table;
        if self.tables[&table].routes.is_empty() {
            self.drop_table(table);
        }
    }

    fn drop_table(&mut self, id: TableId) {
        let Some(table) = self.tables.remove(&id) else { return };
        for &index in table.routes.values() {
            self.routes.remove(index);
        }
        if self.names.get(&table.row.name) == Some(&id) {
            self.names.remove(&table.row.name);
        }
    }

    fn evict(&mut self) {
        while self.routes.count() > self.routes_max {
            let index = self.routes.least_used();
            self.remove(index);
        }
    }
}

/// Whether the cached row is newer than `row`. Tables created later have greater IDs.
fn is_superseded(row: &TableRow, known: &TableRow) -> bool {
    let was_before = row.id == known.id && row.status == TableStatus::Creating;
    was_before || (row.id, row.version) < (known.id, known.version)
}

impl CachedNode {
    /// Ignores the shard count: routes stay valid when a node grows.
    fn is_at(&self, wire: &ArchivedNodeAddress) -> bool {
        let NodeAddress { zone, host, port_base, .. } = &self.address;
        zone == wire.zone.as_str() && host == wire.host.as_str() && *port_base == u16::from(wire.port_base)
    }

    fn core(&mut self, shard: ShardId) -> Option<Target> {
        if let Some(core) = self.cores.get(&shard) {
            return Some(core.clone());
        }
        let core = Target::at(&self.address, shard)?;
        self.cores.insert(shard, core.clone());
        Some(core)
    }
}

#[cfg(test)]
mod tests;
