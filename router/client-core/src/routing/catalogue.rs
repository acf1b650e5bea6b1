//! The route to the catalogue (partition 0). It needs no look-up: handshakes and redirects list the replicas.

use crate::api::page::Part;
use crate::client::Inner;
use crate::erased::{AnyMessage, BoxFuture};
use crate::limits::{CATALOGUE_PAUSE_FIRST, RANGE_BYTES_MAX};
use arc_swap::ArcSwapOption;
use evenkeel_caller::{Caller, Error, Hint, LaneChoice, Outcome, Replicas, Route, Target};
use evenkeel_expression::{Comparator, Condition, Operand, Path, Test};
use evenkeel_model::catalogue::{self, RowError, TableRow};
use evenkeel_model::key::successor;
use evenkeel_model::{
    AttributeValue, Attributes, Ballot, Generation, ItemView, Number, PartitionId, Slot, TableId,
};
use evenkeel_wire::message::{Page, Range};
use evenkeel_wire::{Frame, RefusalCode, decode};
use std::sync::{Arc, LazyLock};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

/// The generation of partition 0, which never changes.
pub(crate) const CATALOGUE_GENERATION: Generation = Generation(1);

/// The catalogue as a table, so that its rows are read like items of any table.
pub(crate) fn catalogue_table() -> &'static TableRow {
    static TABLE: LazyLock<TableRow> = LazyLock::new(|| TableRow {
        deletion_protection: true,
        ..TableRow::new(TableId::CATALOGUE, "", catalogue::schema())
    });
    &TABLE
}

/// The condition that a row of a partition belongs to this table.
pub(crate) fn of_table(id: TableId) -> Vec<u8> {
    let table = Path::attribute("table");
    let id = AttributeValue::N(Number::from(id.0));
    let mut condition = Condition::default();
    condition.test(Test::Compare(Comparator::Equal, Operand::Path(table), Operand::Value(id)));
    condition.encode()
}

/// The known catalogue replicas.
#[derive(Default)]
pub(crate) struct CatalogueReplicas {
    route: ArcSwapOption<Route>,
    /// Held during discovery, so that concurrent callers share one attempt.
    discovery: Mutex<()>,
}

impl CatalogueReplicas {
    /// The route, once the cluster has been discovered.
    pub(crate) fn route(&self) -> Option<Arc<Route>> {
        self.route.load_full()
    }

    /// Starts from the replicas that the parent process knew.
    pub(crate) fn inherit(&self, parent: &CatalogueReplicas) {
        if let Some(route) = parent.route() {
            self.keep(Replicas::new(route.replicas.targets().to_vec()))
                .replicas
                .prefer(route.replicas.first());
        }
    }

    fn keep(&self, replicas: Replicas) -> Arc<Route> {
        let route = Arc::new(Route {
            table: TableId::CATALOGUE,
            partition: PartitionId::CATALOGUE,
            generation: CATALOGUE_GENERATION,
            version: 0,
            ballot: Ballot::default(),
            lower: Vec::new(),
            upper: None,
            replicas,
        });
        self.route.store(Some(route.clone()));
        route
    }

    /// Records the replicas that the leader of this route lists.
    pub(crate) fn replace_followers(&self, route: &Route, leader: &Target, mut replicas: Vec<Target>) {
        replicas.retain(|replica| replica.place != leader.place);
        replicas.insert(0, leader.clone());
        let known = route.replicas.targets();
        if replicas.iter().any(|replica| !known.contains(replica)) {
            self.keep(Replicas::new(replicas));
        }
    }

    /// Records the leader reached through this route and hint.
    pub(crate) fn lead(&self, route: &Route, leader: &Target, hint: &Hint) {
        route.replicas.prefer(leader);
        if route.replicas.first().place != leader.place {
            // The membership has changed.
            let others = hint.members.iter().filter(|member| member.place != leader.place);
            self.keep(Replicas::new([leader].into_iter().chain(others).cloned().collect()));
        }
    }
}

impl Inner {
    /// The route to the catalogue. If the `lost` route is unreachable, rediscovers the cluster, unless another task
    /// already has.
    pub(crate) fn catalogue<'a>(
        &'a self,
        lost: Option<&'a Arc<Route>>,
    ) -> BoxFuture<'a, Result<Arc<Route>, Error>> {
        Box::pin(async move {
            let known =
                || self.holders.route().filter(|known| lost.is_none_or(|lost| !Arc::ptr_eq(known, lost)));
            if let Some(known) = known() {
                return Ok(known);
            }
            let _looking = self.holders.discovery.lock().await;
            match known() {
                Some(known) => Ok(known),
                None => Ok(self.holders.keep(self.locate(&self.links.dialer().nodes()).await?)),
            }
        })
    }

    /// Sends a request to the catalogue's leader, retrying while there is none.
    pub(crate) fn call_catalogue<'a>(
        &'a self,
        lane: LaneChoice,
        message: &'a dyn AnyMessage,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Frame, Error>> {
        Box::pin(async move {
            if Caller(self).is_closed() {
                return Err(Error::Closed);
            }
            let late =
                |cause: &str| Error::Expired { message: format!("the catalogue request timed out{cause}") };
            let mut cause = String::new();
            let mut route = self.catalogue(None).await?;
            let mut hint = Hint::default();
            let mut failures = 0;
            let mut was_lost = false;
            loop {
                let link = self.links.link(Caller(self).next_replica(&hint, &route.replicas));
                let failure = match Caller(self)
                    .attempt(&link, &mut hint, lane, |out| message.write_to(out), deadline)
                    .await
                {
                    Ok(frame) => {
                        self.holders.lead(&route, link.target(), &hint);
                        return Ok(frame);
                    }
                    Err(failure) => failure,
                };
                match failure.outcome {
                    Outcome::Redirect { known: true } => {}
                    Outcome::Redirect { known: false } => sleep(CATALOGUE_PAUSE_FIRST).await,
                    Outcome::ConnectionLost { .. } | Outcome::Refusal(RefusalCode::WrongPartition) => {
                        cause = format!("; an earlier attempt failed: {}", failure.message);
                        failures += 1;
                        if failures < route.replicas.targets().len() {
                            continue;
                        }
                        if was_lost {
                            let message = format!("the catalogue cannot be reached: {}", failure.message);
                            return Err(Error::unavailable(message));
                        }
                        let found = timeout_at(deadline, self.catalogue(Some(&route))).await;
                        route = found.map_err(|_| late(&cause))??;
                        (hint, failures, was_lost) = (Hint::default(), 0, true);
                    }
                    Outcome::Timeout { .. } => return Err(late(&cause)),
                    Outcome::Refusal(_) | Outcome::UnknownRefusal => {
                        return Err(Error::refused(failure.cause, failure.message));
                    }
                }
            }
        })
    }

    /// Reads the rows with this key prefix page by page, passing each key and item to `take`. Returns the lowest slot
    /// at which a page was read.
    ///
    /// # Errors
    /// Those of [`call_catalogue`](Inner::call_catalogue).
    pub(crate) async fn read_pages(
        &self,
        prefix: Vec<u8>,
        filter: Option<&[u8]>,
        deadline: Instant,
        mut take: impl FnMut(&[u8], &[u8]),
    ) -> Result<Slot, Error> {
        self.state.counters.catalogue_reads.add(1);
        let upper = successor(&prefix);
        let mut lower = prefix;
        let mut applied = Slot(u64::MAX);
        loop {
            let range = Range {
                items_max: u32::MAX,
                bytes_max: RANGE_BYTES_MAX,
                lower: &lower,
                upper: upper.as_deref(),
                filter,
                ..Range::CATALOGUE
            };
            let frame = self.call_catalogue(LaneChoice::Bulk, &range, deadline).await?;
            applied = applied.min((&decode::<Page>(&frame).map_err(Error::internal)?.applied).into());
            let (part, more) = Part::read(&frame).map_err(Error::internal)?;
            part.rows().for_each(|(key, item)| take(key, item));
            match part.last() {
                Some(key) if more => lower = [key, &[0]].concat(),
                None if more => {
                    return Err(Error::internal("a page of the catalogue is empty but not the last"));
                }
                _ => return Ok(applied),
            }
        }
    }

    /// Like [`read_pages`](Inner::read_pages), but returns decoded rows with the slot. Skips undecodable rows.
    pub(crate) async fn read_rows<T>(
        &self,
        prefix: Vec<u8>,
        filter: Option<&[u8]>,
        deadline: Instant,
        convert: fn(&Attributes) -> Result<T, RowError>,
    ) -> Result<(Vec<T>, Slot), Error> {
        let mut rows = Vec::new();
        let read = |_: &[u8], item: &[u8]| {
            let view = ItemView::parse(item).map_err(|error| error.to_string());
            let row = view.and_then(|view| convert(&view.to_attributes()).map_err(|error| error.to_string()));
            match row {
                Ok(row) => rows.push(row),
                Err(reason) => tracing::warn!(reason, "a row of the catalogue cannot be read"),
            }
        };
        let applied = self.read_pages(prefix, filter, deadline, read).await?;
        Ok((rows, applied))
    }

    /// Finds the catalogue's leader with a consistent read, and returns the slot that it has applied.
    ///
    /// # Errors
    /// Those of [`call_catalogue`](Inner::call_catalogue).
    pub(crate) async fn find_leader(&self, deadline: Instant) -> Result<Slot, Error> {
        let row = Range::CATALOGUE;
        let frame = self.call_catalogue(LaneChoice::Bulk, &row, deadline).await?;
        Ok((&decode::<Page>(&frame).map_err(Error::internal)?.applied).into())
    }
}
