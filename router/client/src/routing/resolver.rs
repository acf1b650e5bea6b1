//! Where a request goes. The cache knows, or a metadata server; that one is asked in any case, once for each request.
//!
//! | the cache | the request |
//! |---|---|
//! | knows the way | leaves together with its look-up, and does not wait for it |
//! | does not | waits for its look-up |
//! | was wrong, and the node knows better | goes where the node says |
//! | was wrong, and the node does not know better | waits for its look-up, and asks the next server if that says the same |

use crate::client::Inner;
use crate::error::Error;
use crate::routing::call::{Manner, Seeks};
use crate::routing::lookups::{Asked, Asking};
use crate::transport::links::Link;
use crate::transport::pending::lock;
use evenkeel_caller::{Answered, Call, Decision, Effect, GiveUp, Outcome, Route};
use evenkeel_wire::RefusalCode;
use evenkeel_wire::message::LookUp;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Where a request goes.
pub(crate) struct Way {
    pub(crate) route: Arc<Route>,
    /// Whether the request's own look-up leaves together with it, and has not left yet.
    owes_look_up: bool,
    /// That look-up once it has left. Nobody has waited for the answer.
    look_up: Option<Asked>,
    /// How often nobody was there.
    lost: usize,
}

impl Way {
    /// A way for which nothing has to be looked up, or not any more.
    pub(crate) fn known(route: Arc<Route>) -> Way {
        Way { route, owes_look_up: false, look_up: None, lost: 0 }
    }

    /// The same with another route.
    pub(crate) fn by(self, route: Arc<Route>) -> Way {
        Way { route, ..self }
    }
}

impl Inner {
    /// The way of a request's first attempt.
    pub(crate) async fn first_way(
        &self,
        seeks: &Seeks<'_>,
        manner: Manner<'_>,
        call: &mut Call,
    ) -> Result<Way, Error> {
        if seeks.is_in_catalogue() {
            return match self.holders.route() {
                Some(route) => Ok(Way::known(route)),
                // In a box, as all that is rare, so that the futures of requests stay small.
                None => Box::pin(self.catalogue(None)).await.map(Way::known),
            };
        }
        if let Some(route) = manner.opened.and_then(|opened| opened.take(seeks)) {
            return Ok(Way::known(route));
        }
        match self.known_route(seeks) {
            Some(route) if self.lookups.servers.are_missing() => Ok(Way::known(route)),
            Some(route) => Ok(Way { owes_look_up: true, ..Way::known(route) }),
            None => {
                self.counters.lookup_misses.add(1);
                Box::pin(self.looked_up(seeks, manner.deadline, call)).await.map(Way::known)
            }
        }
    }

    /// Sends the look-up of a request that is about to leave by this link, if it has to leave too.
    pub(crate) fn look_up_beside(
        &self,
        link: &Arc<Link>,
        effect: Effect,
        seeks: &Seeks<'_>,
        way: &mut Way,
        deadline: Instant,
    ) {
        if mem::take(&mut way.owes_look_up) {
            way.look_up = Some(self.lookups.ask(Asking::Beside(link, effect), seeks.look_up(), deadline));
        }
    }

    /// The partition of a request that is put together with others for the same one. If the known one `was_wrong`, this waits
    /// for what a server says.
    pub(crate) async fn partition_of(
        &self,
        seeks: Seeks<'_>,
        manner: Manner<'_>,
        was_wrong: bool,
    ) -> Result<Arc<Route>, Error> {
        let mut call = Call::new(self.config.retry, Effect::Read, self.microseconds(manner.deadline));
        if was_wrong {
            return self.looked_up(&seeks, manner.deadline, &mut call).await;
        }
        let mut way = self.first_way(&seeks, manner, &mut call).await?;
        let link = self.links.link(way.route.replicas.first());
        self.look_up_beside(&link, Effect::Read, &seeks, &mut way, manner.deadline);
        Ok(way.route)
    }

    fn known_route(&self, seeks: &Seeks<'_>) -> Option<Arc<Route>> {
        lock(&self.lookups.cache).find(seeks.table.id, seeks.sought, seeks.key)
    }

    /// The route in an answer, or a newer one.
    fn route_in(&self, seeks: &Seeks<'_>, answered: &Answered) -> Option<Arc<Route>> {
        let told = answered.route.clone().filter(|told| seeks.is_at(told));
        // Of two that are equally new, the known one, of which more may have been learnt.
        [told, self.known_route(seeks)].into_iter().flatten().max_by_key(|route| route.word())
    }

    /// Waits until a server has said where the partition is.
    async fn looked_up(
        &self,
        seeks: &Seeks<'_>,
        deadline: Instant,
        call: &mut Call,
    ) -> Result<Arc<Route>, Error> {
        let answered = self.look_up(Asking::Usual, seeks.look_up(), deadline, call).await?;
        if let Some(route) = self.route_in(seeks, &answered) {
            return Ok(route);
        }
        // The server may not have heard yet of a table that was made a moment ago.
        let answered = self.look_up(Asking::Surely, seeks.look_up(), deadline, call).await?;
        match self.route_in(seeks, &answered) {
            Some(route) => Ok(route),
            None if seeks.is_known_to(&answered) => {
                let message = format!("table {} has no partitions yet, or not any more", seeks.table.name);
                Err(Error::TableInUse { message })
            }
            None => Err(seeks.absent()),
        }
    }

    /// Looks up, and waits for the answer. If a server does not answer, or refuses, the next one is asked, as `call`
    /// decides.
    pub(crate) async fn look_up(
        &self,
        asking: Asking<'_>,
        look_up: LookUp<'_>,
        deadline: Instant,
        call: &mut Call,
    ) -> Result<Answered, Error> {
        if self.lookups.servers.are_missing() {
            let LookUp { table, sought, key } = look_up;
            return Box::pin(self.look_up_formerly(table, sought, key, deadline)).await;
        }
        loop {
            let failure = match self.lookups.ask(asking, look_up, deadline).answer(deadline).await {
                Ok(answered) => return Ok(answered),
                Err(failure) => failure,
            };
            if self.closed.load(Ordering::Relaxed) {
                return Err(Error::Closed);
            }
            match self.decide(call, failure.outcome) {
                Decision::GiveUp(GiveUp::Unavailable) => {
                    let reason = failure.message;
                    let message = format!("no metadata server answers; tables in use go on ({reason})");
                    return Err(Error::Unavailable { message });
                }
                Decision::GiveUp(reason) => {
                    return Err(Error::gave_up(reason, failure.code(), failure.message));
                }
                Decision::Retry { after_us, .. } => sleep(Duration::from_micros(after_us)).await,
            }
        }
    }

    /// The way of a further attempt, after one that has failed like this.
    ///
    /// # Errors
    /// [`Error::TableNotFound`] if the table is gone, maybe because another one has taken its name.
    pub(crate) async fn next_way(
        &self,
        seeks: &Seeks<'_>,
        way: Way,
        failed: Outcome,
        deadline: Instant,
    ) -> Result<Way, Error> {
        if failed == (Outcome::Redirect { known: true }) {
            return Ok(way);
        }
        let is_wrong = failed == Outcome::Refusal(RefusalCode::WrongPartition);
        if seeks.is_in_catalogue() {
            let is_lost = is_wrong || matches!(failed, Outcome::ConnectionLost { .. });
            return Ok(self.next_way_to_catalogue(way, is_lost, deadline).await);
        }
        match self.known_route(seeks) {
            // Another request, or the answer to this one's look-up, has brought it.
            Some(newer) if newer.word() > way.route.word() => Ok(way.by(newer)),
            _ if is_wrong => self.corrected(seeks, way, deadline).await,
            _ => Ok(way),
        }
    }

    async fn next_way_to_catalogue(&self, mut way: Way, is_lost: bool, deadline: Instant) -> Way {
        way.lost += usize::from(is_lost);
        if way.lost < way.route.replicas.targets().len() {
            return way;
        }
        way.lost = 0;
        let found = timeout_at(deadline, self.catalogue(Some(&way.route))).await;
        // If the cluster is not found, its old places are tried again.
        found.ok().and_then(Result::ok).map_or(way, Way::known)
    }

    /// The way after a node has said that the partition is not there, and not where it is.
    async fn corrected(&self, seeks: &Seeks<'_>, way: Way, deadline: Instant) -> Result<Way, Error> {
        let Way { route: wrong, look_up, .. } = way;
        let mut asking = Asking::Further(look_up.as_ref().and_then(Asked::server));
        if let Some(look_up) = &look_up
            && let Ok(answered) = look_up.answer(deadline).await
        {
            match self.route_in(seeks, &answered) {
                Some(route) if route.word() != wrong.word() => return Ok(Way::known(route)),
                _ if !seeks.is_known_to(&answered) => asking = Asking::Surely,
                _ => {}
            }
        }
        loop {
            // If nobody knows better, another replica is tried.
            let Some(answered) = self.answer(asking, seeks, deadline).await else {
                return Ok(Way::known(wrong));
            };
            if seeks.is_known_to(&answered) {
                return Ok(Way::known(self.route_in(seeks, &answered).unwrap_or(wrong)));
            }
            if asking.is_sure() {
                return Err(seeks.absent());
            }
            asking = Asking::Surely;
        }
    }

    /// The answer to one look-up, if there is one.
    async fn answer(&self, asking: Asking<'_>, seeks: &Seeks<'_>, deadline: Instant) -> Option<Answered> {
        let look_up = seeks.look_up();
        let LookUp { table, sought, key } = look_up;
        match self.lookups.servers.are_missing() {
            false => self.lookups.ask(asking, look_up, deadline).answer(deadline).await.ok(),
            true => self.look_up_formerly(table, sought, key, deadline).await.ok(),
        }
    }
}
