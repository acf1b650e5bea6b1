//! One operation on one partition: finds the way, asks, and does what [`Call`] decides about the outcome.

use crate::api::encoded::Consistency;
use crate::api::table_lookup::Opened;
use crate::client::Inner;
use crate::error::Error;
use crate::limits::PAYLOAD_BYTES_MAX;
use crate::routing::attempt::Aim;
use crate::routing::catalogue::catalogue_table;
use crate::routing::hedge::Hedging;
use crate::routing::resolver::Way;
use crate::telemetry::trace::{self, Trace};
use crate::transport::connection::LaneChoice;
use crate::transport::pending::lock;
use bytes::Bytes;
use evenkeel_caller::{Answered, Call, Decision, Effect, Outcome, Route, Target};
use evenkeel_model::TableId;
use evenkeel_model::catalogue::TableRow;
use evenkeel_wire::message::{LookUp, Sought};
use evenkeel_wire::{DecodeError, Frame, RefusalCode};
use std::pin::{Pin, pin};
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// A request to a partition.
pub(crate) trait Request {
    /// What the request takes from its route.
    type Route: Send;
    /// The type of its answer.
    type Answer;
    /// Whether it may change something.
    const EFFECT: Effect;
    /// Which lane it takes.
    const LANE: LaneChoice;

    /// Whether any replica may answer it from its own state.
    fn is_eventual(&self) -> bool {
        false
    }
    /// The size of the items, keys and expressions that it carries, if the caller determines that.
    fn payload_bytes(&self) -> usize {
        0
    }
    /// The partition that it is for.
    fn seeks(&self) -> Seeks<'_>;
    /// What it has to know of that partition.
    fn route(&self, route: &Route) -> Self::Route;
    /// The whole frame.
    fn encode(&self, route: &Self::Route, request_id: u64, timeout_us: u64) -> Bytes;
    /// The whole frame of a further attempt, after one that may have arrived.
    fn encode_again(&self, route: &Self::Route, request_id: u64, timeout_us: u64) -> Bytes {
        self.encode(route, request_id, timeout_us)
    }
    /// The answer in a frame that is not a refusal.
    fn read(&self, route: &Self::Route, frame: &Frame) -> Result<Self::Answer, DecodeError>;
}

/// Rejects a request that would not fit into a frame.
pub(crate) fn check_payload(bytes: usize) -> Result<(), Error> {
    if bytes > PAYLOAD_BYTES_MAX {
        return Err(Error::invalid(format!(
            "the item and expression values of the request take {bytes} bytes in stored form; the limit is \
             {PAYLOAD_BYTES_MAX}"
        )));
    }
    Ok(())
}

/// The partition that a request is for.
#[derive(Clone, Copy)]
pub(crate) struct Seeks<'a> {
    pub(crate) table: &'a TableRow,
    pub(crate) sought: Sought,
    pub(crate) key: &'a [u8],
}

impl Seeks<'_> {
    /// The catalogue, beside which the control plane runs.
    pub(crate) fn catalogue() -> Seeks<'static> {
        Seeks { table: catalogue_table(), sought: Sought::Owner, key: b"" }
    }

    pub(crate) fn is_in_catalogue(&self) -> bool {
        self.table.id == TableId::CATALOGUE
    }

    /// Whether this is the way there.
    pub(crate) fn is_at(&self, route: &Route) -> bool {
        route.table == self.table.id && route.is_sought(self.sought, self.key)
    }

    /// Whether this answer of a metadata server is about the same table, and not about one that has taken its name.
    pub(crate) fn is_known_to(&self, answered: &Answered) -> bool {
        answered.table.as_ref().is_some_and(|table| table.id == self.table.id)
    }

    pub(crate) fn absent(&self) -> Error {
        Error::TableNotFound { table: self.table.name.clone() }
    }

    /// The question for a metadata server.
    pub(crate) fn look_up(&self) -> LookUp<'_> {
        LookUp { table: &self.table.name, sought: self.sought, key: self.key }
    }
}

/// How a client wants a request to be carried out.
#[derive(Clone, Copy)]
pub(crate) struct Manner<'a> {
    pub(crate) deadline: Instant,
    /// Who follows the request, if anybody does.
    pub(crate) trace: Option<&'a Trace>,
    /// What was looked up for the table.
    pub(crate) opened: Option<&'a Opened>,
}

/// A number for jitter; not a secret.
pub(crate) fn random() -> u64 {
    getrandom::u64().unwrap_or(0)
}

impl Inner {
    /// The consistency that a read gets. Without a zone no replica is nearer than the leader, so eventual reads become
    /// strong, unless they may be sent to a second replica.
    pub(crate) fn offered(&self, asked: Consistency) -> Consistency {
        let has_choice = self.config.zone.is_some() || self.hedging.is_some();
        if has_choice { asked } else { Consistency::Strong }
    }

    /// Carries out a request, with retries, until the deadline.
    pub(crate) async fn call<Q: Request>(&self, request: &Q, deadline: Instant) -> Result<Q::Answer, Error> {
        let _begun = self.under_way.begin()?;
        self.followed(request, Manner { deadline, trace: None, opened: None }).await
    }

    /// As [`call`](Inner::call), for a request that somebody may follow, as part of an operation that has begun.
    pub(crate) async fn followed<Q: Request>(
        &self,
        request: &Q,
        manner: Manner<'_>,
    ) -> Result<Q::Answer, Error> {
        self.counters.requests.add(1);
        let mut call = self.attempts(request, manner);
        let result = match self.first_way(&request.seeks(), manner, &mut call).await {
            Ok(way) => self.call_until_settled(request, call, way, manner, Aim::default()).await,
            Err(error) => Err(error),
        };
        result.inspect_err(|error| self.counters.failed(error))
    }

    /// As [`followed`](Inner::followed), for a get that any copy may answer. If it takes longer than usual, a second copy
    /// is asked, too. The first answer counts, and the other request is dropped.
    pub(crate) async fn hedged<Q: Request>(
        &self,
        hedging: &Mutex<Hedging>,
        request: &Q,
        manner: Manner<'_>,
    ) -> Result<Q::Answer, Error> {
        self.counters.requests.add(1);
        let (began, usual) = (Instant::now(), lock(hedging).begin());
        let mut call = self.attempts(request, manner);
        let result = match self.first_way(&request.seeks(), manner, &mut call).await {
            Ok(way) => {
                let route = way.route.clone();
                let first = self.call_until_settled(request, call, way, manner, Aim::default());
                let mut first = pin!(first);
                match timeout(usual.unwrap_or(Duration::MAX), first.as_mut()).await {
                    Ok(result) => result,
                    Err(_) => {
                        let aim = self.second_copy(request, &route);
                        match aim.filter(|_| lock(hedging).may_ask_again()) {
                            Some(aim) => {
                                let (call, way) = (self.attempts(request, manner), Way::known(route));
                                let second = self.call_until_settled(request, call, way, manner, aim);
                                self.first_answer(first, pin!(second)).await
                            }
                            None => first.await,
                        }
                    }
                }
            }
            Err(error) => Err(error),
        };
        if result.is_ok() {
            lock(hedging).answered(began.elapsed());
        }
        result.inspect_err(|error| self.counters.failed(error))
    }

    fn attempts<Q: Request>(&self, _: &Q, manner: Manner<'_>) -> Call {
        Call::new(self.config.retry, Q::EFFECT, self.microseconds(manner.deadline))
    }

    /// The copy that is asked second.
    fn second_copy<Q: Request>(&self, request: &Q, route: &Route) -> Option<Aim> {
        let aim = Aim::default();
        let asked = self.asked_at(request, &aim, route);
        let is_other = |copy: &&Target| copy.place != asked.place && self.is_usable(copy);
        let second = route.replicas.copies().iter().find(is_other)?;
        Some(Aim { told: Some(second.clone()), left: Some(asked.clone()), ..Aim::default() })
    }

    /// The answer of the copy that has one first.
    async fn first_answer<T>(
        &self,
        mut first: Pin<&mut impl Future<Output = Result<T, Error>>>,
        mut second: Pin<&mut impl Future<Output = Result<T, Error>>>,
    ) -> Result<T, Error> {
        self.counters.hedges.add(1);
        let settled = tokio::select! {
            result = first.as_mut() => (result, false),
            result = second.as_mut() => (result, true),
        };
        let (result, is_second) = match settled {
            (Err(_), false) => (second.await, true),
            (Err(_), true) => (first.await, false),
            answered => answered,
        };
        self.counters.hedges_won.add(u64::from(is_second && result.is_ok()));
        result
    }

    async fn call_until_settled<Q: Request>(
        &self,
        request: &Q,
        mut call: Call,
        mut way: Way,
        manner: Manner<'_>,
        mut aim: Aim,
    ) -> Result<Q::Answer, Error> {
        check_payload(request.payload_bytes())?;
        let Manner { deadline, mut trace, .. } = manner;
        loop {
            let link = self.links.link(self.asked_at(request, &aim, &way.route));
            self.look_up_beside(&link, Q::EFFECT, &request.seeks(), &mut way, deadline);
            let route = request.route(&way.route);
            let is_repeated = call.is_uncertain();
            let encode = |request_id, timeout_us| {
                let frame = match is_repeated {
                    false => request.encode(&route, request_id, timeout_us),
                    true => request.encode_again(&route, request_id, timeout_us),
                };
                trace::wrap(trace, frame, request_id, timeout_us)
            };
            trace::note_asked(trace, link.target());
            let answer = self.ask(&link, &mut aim, Q::LANE, encode, deadline).await;
            trace::note_answer(trace, &answer);
            let failure = match answer {
                Ok(frame) => {
                    // Any copy answers eventual reads, whoever leads.
                    if aim.left.is_some() && !request.is_eventual() {
                        self.note_leader(&way.route, link.target(), &aim);
                    }
                    return read(request, &route, &frame);
                }
                Err(failure) => failure,
            };
            if trace.is_some() && failure.code() == Some(RefusalCode::Unsupported) {
                // A node of an earlier version follows nobody, and has done nothing.
                trace = None;
                continue;
            }
            if self.closed.load(Ordering::Relaxed)
                && matches!(failure.outcome, Outcome::ConnectionLost { sent: false })
            {
                // An attempt before this one may have arrived.
                let may_be_done = call.is_uncertain() && Q::EFFECT != Effect::Read;
                let message = "the client was closed before the answer came".to_owned();
                return Err(if may_be_done { Error::OutcomeUnknown { message } } else { Error::Closed });
            }
            let seeks = request.seeks();
            if let Some(owner) = aim.owner.take().filter(|owner| seeks.is_at(owner)) {
                way = way.by(owner);
            }
            let is_mended = failure.outcome == Outcome::Redirect { known: true } && !seeks.is_in_catalogue();
            self.counters.routes_mended.add(u64::from(is_mended));
            match self.decide(&mut call, failure.outcome) {
                Decision::GiveUp(reason) => {
                    return Err(Error::gave_up(reason, failure.code(), failure.message));
                }
                Decision::Retry { after_us, .. } => {
                    self.counters.retries.add(1);
                    if after_us > 0 {
                        sleep(Duration::from_micros(after_us)).await;
                    }
                    let word = way.route.word();
                    way = Box::pin(self.next_way(&seeks, way, failure.outcome, deadline)).await?;
                    if way.route.word() != word {
                        // The replicas that were left, or said to lead, belong to the other route.
                        aim = Aim::default();
                    }
                }
            }
        }
    }

    /// Takes note of who leads a partition, after an attempt that was aimed like this.
    fn note_leader(&self, route: &Route, leader: &Target, aim: &Aim) {
        if route.table == TableId::CATALOGUE {
            self.holders.lead(route, leader, aim);
        } else {
            route.replicas.prefer(leader);
        }
    }

    /// The replica that is asked: a near one, if any may answer, and none was left before.
    fn asked_at<'a, Q: Request>(&self, request: &Q, aim: &'a Aim, route: &'a Route) -> &'a Target {
        let near = match &self.config.zone {
            Some(zone) if request.is_eventual() && aim.left.is_none() => {
                route.replicas.near(zone, |target| self.is_usable(target))
            }
            _ => None,
        };
        near.unwrap_or_else(|| self.aimed(aim, &route.replicas))
    }

    /// What follows from the outcome of an attempt, or of a look-up.
    pub(crate) fn decide(&self, call: &mut Call, outcome: Outcome) -> Decision {
        let requests_total = self.counters.requests.get();
        let now_us = self.microseconds(Instant::now());
        call.handle_outcome(outcome, &mut lock(&self.budget), requests_total, now_us, random())
    }

    /// Microseconds from the client's start to an instant.
    pub(crate) fn microseconds(&self, instant: Instant) -> u64 {
        u64::try_from(instant.saturating_duration_since(self.started).as_micros()).unwrap_or(u64::MAX)
    }
}

/// Reads the answer. If it cannot be read, it is unknown whether a write took effect.
fn read<Q: Request>(request: &Q, route: &Q::Route, frame: &Frame) -> Result<Q::Answer, Error> {
    request.read(route, frame).map_err(|error| match Q::EFFECT {
        Effect::Read => Error::internal(error),
        Effect::Write | Effect::RepeatableWrite => Error::OutcomeUnknown { message: error.to_string() },
    })
}
