//! Route resolution. Every request sends one look-up, cached or not, so the load on metadata servers is constant.
//!
//! | the cache | the request |
//! |---|---|
//! | has the route | is sent together with its look-up, and does not wait for it |
//! | lacks it | waits for its look-up |
//! | is stale, and the node redirects | follows the redirect |
//! | is stale, and the node does not | waits for its look-up, and tries the next server if that is stale too |

use crate::mutants::HIT_NOT_ASKED;
use crate::{
    Call, Caller, Cause, Decision, Destination, Effect, Error, GiveUpReason, LookupMode, LookupOutcome,
    Options, Outcome, Route, Stage, TRACING_TARGET, Transport, lock,
};
use evenkeel_model::catalogue::{TableRow, TableStatus};
use evenkeel_wire::RefusalCode;
use evenkeel_wire::message::Lookup;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tracing::Instrument;

/// The route of a request, and the state of its look-up.
pub(crate) struct Resolution<T: Transport> {
    pub(crate) route: Arc<Route>,
    /// Whether the look-up is still to be sent, together with the request.
    owes_lookup: bool,
    /// That look-up once it is sent.
    lookup: Option<T::Lookup>,
    /// How many replicas of the catalogue were unreachable.
    unreachable: usize,
}

impl<T: Transport> Resolution<T> {
    /// A route that needs no further look-up.
    pub(crate) fn known(route: Arc<Route>) -> Self {
        Resolution { route, owes_lookup: false, lookup: None, unreachable: 0 }
    }
}

/// A route that was looked up in advance, as with its table. One request may use it without another look-up.
pub struct PrefetchedRoute {
    pub(crate) route: Arc<Route>,
    is_taken: AtomicBool,
}

impl PrefetchedRoute {
    fn take(&self, to: &Destination<'_>) -> Option<Arc<Route>> {
        if !to.is_at(&self.route) {
            return None;
        }
        let was_taken = self.is_taken.swap(true, Ordering::Relaxed);
        if was_taken { None } else { Some(self.route.clone()) }
    }
}

impl<T: Transport> Caller<'_, T> {
    /// Looks up a table that is not cached, and the partition that the query names.
    pub async fn find_table(
        self,
        query: Lookup<'_>,
        mut is_consistent: bool,
        deadline: T::Instant,
    ) -> Result<(Arc<TableRow>, Option<PrefetchedRoute>), Error> {
        self.counters().lookup_misses.add(1);
        let mut call = self.new_call(Effect::Read, deadline);
        loop {
            let mode = if is_consistent { LookupMode::Consistent } else { LookupMode::Usual };
            let began = self.0.now();
            let found = self.look_up(mode, query, deadline, &mut call).await;
            self.record_wait(Stage::Network, began);
            let LookupOutcome { table, route } = found?;
            match table.filter(|table| table.status != TableStatus::Deleting) {
                // Indexes would miss what is written before all partitions of the table know of them.
                Some(table)
                    if !table.awaits_items()
                        && (table.status != TableStatus::Creating || table.features.is_none()) =>
                {
                    return Ok((table, route.map(|route| PrefetchedRoute { route, is_taken: false.into() })));
                }
                // The server may lag behind a table that was just created.
                _ if !is_consistent => is_consistent = true,
                Some(table) => return Err(still_creating(&table)),
                None => return Err(Error::TableNotFound { table: query.table.to_owned() }),
            }
        }
    }

    /// The route of a first attempt. Clears [`Options::now`] if it has to wait.
    pub(crate) async fn resolve(
        self,
        to: &Destination<'_>,
        options: &mut Options<'_, T>,
        call: &mut Call,
    ) -> Result<Resolution<T>, Error> {
        if to.is_catalogue() {
            options.now = None;
            return self.0.catalogue_route(None).await.map(Resolution::known);
        }
        if to.table.status == TableStatus::Creating {
            Box::pin(self.check_loaded(to, options, call)).await?;
        }
        if let Some(route) = options.prefetched.and_then(|prefetched| prefetched.take(to)) {
            return Ok(Resolution::known(route));
        }
        if let Some(route) = self.cached(to) {
            let owes_lookup = !self.0.mutant_enabled(HIT_NOT_ASKED);
            return Ok(Resolution { owes_lookup, ..Resolution::known(route) });
        }
        self.counters().lookup_misses.add(1);
        options.now = None;
        // Rare paths are boxed to keep the futures of requests small.
        Box::pin(self.fetch_route(to, options.deadline, call)).await.map(Resolution::known)
    }

    /// Rejects a request to a table that still awaits its items. Its row may come from a description, which
    /// [`Self::find_table`] has not checked.
    async fn check_loaded(
        self,
        to: &Destination<'_>,
        options: &mut Options<'_, T>,
        call: &mut Call,
    ) -> Result<(), Error> {
        let cached = lock(self.0.cache()).table(&to.table.name);
        if cached.is_some_and(|table| table.id == to.table.id && !table.awaits_items()) {
            return Ok(());
        }
        options.now = None;
        match self.look_up(LookupMode::Consistent, to.query(), options.deadline, call).await?.table {
            Some(table) if table.awaits_items() => Err(still_creating(&table)),
            _ => Ok(()),
        }
    }

    /// The route for a request whose content depends on it.
    pub(crate) async fn prefetch(
        self,
        to: &Destination<'_>,
        mut options: Options<'_, T>,
    ) -> Result<PrefetchedRoute, Error> {
        let mut call = self.new_call(Effect::Read, options.deadline);
        let Resolution { route, owes_lookup, .. } = self.resolve(to, &mut options, &mut call).await?;
        // After a cache hit, the request must still send its look-up.
        Ok(PrefetchedRoute { route, is_taken: owes_lookup.into() })
    }

    /// Sends the look-up that a request on this link still owes.
    pub(crate) fn piggyback_lookup(
        self,
        link: &T::Link,
        effect: Effect,
        to: &Destination<'_>,
        resolved: &mut Resolution<T>,
        deadline: T::Instant,
    ) {
        if mem::take(&mut resolved.owes_lookup) {
            resolved.lookup =
                Some(self.0.start_lookup(LookupMode::Piggyback(link, effect), to.query(), deadline));
        }
    }

    /// The partition of one item of a multi-item request. Bypasses the cache if that `is_stale`.
    pub(crate) async fn partition_of(
        self,
        to: Destination<'_>,
        mut options: Options<'_, T>,
        is_stale: bool,
    ) -> Result<Arc<Route>, Error> {
        let mut call = self.new_call(Effect::Read, options.deadline);
        if is_stale {
            return self.fetch_route(&to, options.deadline, &mut call).await;
        }
        let mut resolved = self.resolve(&to, &mut options, &mut call).await?;
        let link = self.0.link(resolved.route.replicas.first());
        self.piggyback_lookup(&link, Effect::Read, &to, &mut resolved, options.deadline);
        Ok(resolved.route)
    }

    /// The lower bounds of a table's partitions, as far as their routes are cached without a gap. They may be stale.
    pub fn cached_bounds(self, table: &TableRow) -> Vec<Vec<u8>> {
        let upper = |lower: &Vec<u8>| self.cached(&Destination::owner(table, lower))?.upper.clone();
        std::iter::successors(Some(Vec::new()), upper).collect()
    }

    /// A route from the cache, without a look-up.
    pub fn cached(self, to: &Destination<'_>) -> Option<Arc<Route>> {
        lock(self.0.cache()).find(to.table.id, to.sought, to.key)
    }

    /// The route in a reply, or the cached one if it is at least as new: that may know the leader.
    fn newest_route(self, to: &Destination<'_>, answered: &LookupOutcome) -> Option<Arc<Route>> {
        let received = answered.route.clone().filter(|route| to.is_at(route));
        [received, self.cached(to)].into_iter().flatten().max_by_key(|route| route.route_version())
    }

    async fn fetch_route(
        self,
        to: &Destination<'_>,
        deadline: T::Instant,
        call: &mut Call,
    ) -> Result<Arc<Route>, Error> {
        let answered = self.look_up(LookupMode::Usual, to.query(), deadline, call).await?;
        if let Some(route) = self.newest_route(to, &answered) {
            return Ok(route);
        }
        // The server may lag behind a table that was just created.
        let answered = self.look_up(LookupMode::Consistent, to.query(), deadline, call).await?;
        match self.newest_route(to, &answered) {
            Some(route) => Ok(route),
            None if to.matches_table(&answered) => {
                let message =
                    format!("table {} has no partitions: it is being created or deleted", to.table.name);
                Err(Error::TableInUse { cause: Cause::TableInUse, message })
            }
            None => Err(to.not_found()),
        }
    }

    /// Waits for a look-up, and retries at other servers as `call` decides.
    async fn look_up(
        self,
        mode: LookupMode<&T::Link>,
        query: Lookup<'_>,
        deadline: T::Instant,
        call: &mut Call,
    ) -> Result<LookupOutcome, Error> {
        loop {
            if mode.is_consistent() {
                self.0.state().isolation.check()?;
            }
            // The runtime that would send the look-up may be gone.
            if self.is_closed() {
                return Err(Error::Closed);
            }
            let span = tracing::debug_span!(target: TRACING_TARGET, "lookup", table = query.table);
            let failure = match self
                .0
                .lookup_result(&self.0.start_lookup(mode, query, deadline), deadline)
                .instrument(span)
                .await
            {
                Ok(answered) => return Ok(answered),
                Err(failure) => failure,
            };
            tracing::debug!(target: TRACING_TARGET, error = failure.message, "lookup failed");
            if self.is_closed() {
                return Err(Error::Closed);
            }
            match self.decide(call, failure.outcome) {
                Decision::GiveUp(GiveUpReason::Unavailable) => {
                    let reason = failure.message;
                    let message = format!("no metadata server answers; cached routes still work ({reason})");
                    return Err(Error::unavailable(message));
                }
                Decision::GiveUp(reason) => {
                    return Err(Error::gave_up(reason, failure.cause, failure.message));
                }
                Decision::Retry { after_us, .. } => self.0.sleep(Duration::from_micros(after_us)).await,
            }
        }
    }

    /// Updates the route for a retry. Fails if the table was deleted, even if another one has its name now.
    pub(crate) async fn resolve_again(
        self,
        to: &Destination<'_>,
        resolved: &mut Resolution<T>,
        failure: Outcome,
        deadline: T::Instant,
    ) -> Result<(), Error> {
        if failure == (Outcome::Redirect { known: true }) {
            return Ok(());
        }
        let is_stale = failure == Outcome::Refusal(RefusalCode::WrongPartition);
        if to.is_catalogue() {
            resolved.unreachable +=
                usize::from(is_stale || matches!(failure, Outcome::ConnectionLost { .. }));
            if resolved.unreachable < resolved.route.replicas.targets().len() {
                return Ok(());
            }
            let found = self.0.timeout_at(deadline, self.0.catalogue_route(Some(&resolved.route))).await;
            // If discovery fails, the old replicas are tried again.
            let route = found.ok().and_then(Result::ok).unwrap_or_else(|| resolved.route.clone());
            *resolved = Resolution::known(route);
            return Ok(());
        }
        match self.cached(to) {
            Some(route) if route.route_version() > resolved.route.route_version() => resolved.route = route,
            _ if is_stale => *resolved = Resolution::known(self.replace_stale(to, resolved, deadline).await?),
            _ => {}
        }
        Ok(())
    }

    /// The route after a node has rejected the partition without a redirect.
    async fn replace_stale(
        self,
        to: &Destination<'_>,
        resolved: &mut Resolution<T>,
        deadline: T::Instant,
    ) -> Result<Arc<Route>, Error> {
        let stale = resolved.route.clone();
        let lookup = resolved.lookup.take();
        let mut mode = LookupMode::OtherThan(lookup.as_ref().and_then(T::lookup_server));
        if let Some(lookup) = &lookup
            && let Ok(answered) = self.0.lookup_result(lookup, deadline).await
        {
            match self.newest_route(to, &answered) {
                Some(route) if route.route_version() != stale.route_version() => return Ok(route),
                _ if !to.matches_table(&answered) => mode = LookupMode::Consistent,
                _ => {}
            }
        }
        loop {
            let answered =
                self.0.lookup_result(&self.0.start_lookup(mode, to.query(), deadline), deadline).await;
            // Without a newer route, the retry goes to another replica of the old one.
            let Ok(answered) = answered else { return Ok(stale) };
            if to.matches_table(&answered) {
                return Ok(self.newest_route(to, &answered).unwrap_or(stale));
            }
            if mode.is_consistent() {
                return Err(to.not_found());
            }
            mode = LookupMode::Consistent;
        }
    }
}

fn still_creating(table: &TableRow) -> Error {
    let reason = if table.is_importing() { ": its import is running, or has failed" } else { "" };
    let message = format!("table {} is still being created{reason}", table.name);
    Error::TableInUse { cause: Cause::TableInUse, message }
}
