//! The retry loop: resolves the route of a request, sends attempts, and does what [`Call`] decides after each failure.

use crate::mutants::LOST_WRITE_REPORTED_FAILED;
use crate::operations::NamedWrite;
use crate::request::check_payload;
use crate::resolver::Resolution;
use crate::spans::AttemptSpan;
use crate::stages::{CallTimer, Stage};
use crate::{
    Call, Counters, Decision, Destination, Effect, Error, Failure, Hedging, Hint, Options, Outcome, Request,
    RequestWriter, RetryBudget, RetryPolicy, Route, Target, Tokens, Transport, Written, lock,
};
use evenkeel_model::backoff::Backoff;
use evenkeel_wire::node_times::is_stale;
use evenkeel_wire::{Cause, Frame};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

/// The state that all requests of one client share.
pub struct CallerState {
    /// The retry limits of one request.
    pub retry: RetryPolicy,
    /// The retry limit of all requests together.
    pub budget: Mutex<RetryBudget>,
    /// The availability zone whose replicas serve eventually consistent reads.
    pub zone: Option<String>,
    /// Whether the cluster's zones are regions.
    pub is_stretched: AtomicBool,
    /// Whether the client is confined to one of them.
    pub isolation: crate::Isolation,
    /// Until when a client without a zone takes partitions to lack a leader.
    pub leaderless_until_us: AtomicU64,
    /// Ledger rows for later transactions.
    pub spare_rows: crate::SpareRows,
    /// Present if slow eventually consistent gets are hedged.
    pub hedging: Option<Mutex<Hedging>>,
    /// The idempotency tokens of writes.
    pub tokens: Arc<Tokens>,
    /// Each write that waits for credit holds a reference.
    pub waiting_writes: Arc<()>,
    pub counters: Arc<Counters>,
    /// Set when the client is closed, to stop retries.
    pub closed: AtomicBool,
}

/// Runs requests over a transport.
pub struct Caller<'t, T>(pub &'t T);

impl<T> Clone for Caller<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Caller<'_, T> {}

/// What one request keeps between attempts. It is borrowed, because each future stores a copy of its arguments.
pub(crate) struct Progress<'o, T: Transport> {
    call: Call,
    pub resolved: Resolution<T>,
    pub options: Options<'o, T>,
    pub hint: Hint,
    pub timer: CallTimer,
}

impl<'t, T: Transport> Caller<'t, T> {
    /// Waits for the next delay of `backoff`, half of which is jitter. Returns false at once if the deadline leaves no
    /// time for a retry.
    pub async fn back_off(self, backoff: &mut Backoff, deadline: T::Instant) -> bool {
        let half_us = backoff.next_delay().as_micros() as u64 / 2;
        let jittered = Duration::from_micros(half_us + self.0.random() % (half_us + 1));
        let began = self.0.now();
        if began + jittered >= deadline {
            return false;
        }
        self.0.sleep(jittered).await;
        self.record_wait(Stage::Retries, began);
        true
    }

    /// Runs a request, with retries, until its deadline.
    pub async fn call<Q: Request + ?Sized>(
        self,
        request: &Q,
        options: Options<'_, T>,
    ) -> Result<Q::Answer, Error> {
        self.counters().requests.add(1);
        let mut progress =
            self.begin(request, options).await.inspect_err(|error| self.counters().failed(error))?;
        self.retry_loop(request, &mut progress).await.inspect_err(|error| self.counters().failed(error))
    }

    /// Like [`call`](Self::call), but the request holds credit from its first attempt to its last.
    pub(crate) async fn call_paced(
        self,
        write: &NamedWrite<'_>,
        options: Options<'_, T>,
    ) -> Result<Result<Written, Error>, Error> {
        self.counters().requests.add(1);
        let count = |error: &Error| self.counters().failed(error);
        let mut progress = self.begin(write, options).await.inspect_err(count)?;
        let route = progress.resolved.route.clone();
        let mut permit = self.request_credit(&route, [write.item], &progress.options);
        if !permit.is_granted() {
            Box::pin(self.wait_for_credit(write, &mut permit, &mut progress)).await.inspect_err(count)?;
        }
        let answer = self.retry_loop(write, &mut progress).await.inspect_err(count)?;
        self.return_credit(permit);
        Ok(answer)
    }

    /// Runs a request whose route is known. `first` is the reply to an attempt that was part of another request.
    pub(crate) async fn resume<Q: Request>(
        self,
        request: &Q,
        route: &Arc<Route>,
        first: Option<(&T::Link, Result<Frame, Failure>)>,
        options: Options<'_, T>,
    ) -> Result<Q::Answer, Error> {
        let mut progress = Progress {
            call: self.new_call(request.effect(), options.deadline),
            resolved: Resolution::known(route.clone()),
            options: Options { now: None, ..options },
            hint: Hint::default(),
            timer: self.start_timer(self.0.now()),
        };
        if let Some((link, reply)) = first {
            let response = match self.classify(link, &mut progress.hint, reply) {
                Ok(frame) => Some(frame),
                Err(failure) => self.recover(request, link, &mut progress, Err(failure)).await?,
            };
            if let Some(frame) = response {
                return decode_reply(request, route, &frame);
            }
        }
        self.retry_loop(request, &mut progress).await
    }

    pub(crate) async fn begin<'o, Q: Request + ?Sized>(
        self,
        request: &Q,
        mut options: Options<'o, T>,
    ) -> Result<Progress<'o, T>, Error> {
        self.check_quorum(request)?;
        let mut call = self.new_call(request.effect(), options.deadline);
        let now = *options.now.get_or_insert_with(|| self.0.now());
        if options.has_fallback {
            call.limit_wait_for_leader(self.0.microseconds(now));
        }
        let mut timer = self.start_timer(now);
        let resolved = self.resolve(&request.destination(), &mut options, &mut call).await;
        if options.now.is_none() {
            options.now = Some(self.end_stage(&mut timer, Stage::Network));
        }
        let resolved = resolved?;
        check_payload(request.payload_bytes())?;
        Ok(Progress { call, resolved, options, hint: Hint::default(), timer })
    }

    /// Rejects a request that needs a leader, if the client is isolated.
    fn check_quorum(self, request: &(impl Request + ?Sized)) -> Result<(), Error> {
        if request.is_eventual() { Ok(()) } else { self.0.state().isolation.check() }
    }

    /// Like [`call`](Self::call), but a read that takes longer than usual is also sent to a second replica.
    pub(crate) async fn call_hedged<Q: Request>(
        self,
        hedging: &Mutex<Hedging>,
        request: &Q,
        options: Options<'_, T>,
    ) -> Result<Q::Answer, Error> {
        self.counters().requests.add(1);
        let started = options.now.unwrap_or_else(|| self.0.now());
        let delay = lock(hedging).begin();
        let result = async {
            let mut progress = self.begin(request, options).await?;
            let route = progress.resolved.route.clone();
            let mut first = pin!(self.retry_loop(request, &mut progress));
            let Some(delay) = delay else { return first.await };
            if let Ok(result) = self.0.timeout_at(self.0.now() + delay, first.as_mut()).await {
                return result;
            }
            let Some(hint) = self.hedge_replica(request, &route) else { return first.await };
            if !lock(hedging).try_hedge() {
                return first.await;
            }
            let call = self.new_call(request.effect(), options.deadline);
            let options = Options { now: None, ..options };
            let mut timer = self.start_timer(started);
            self.end_stage(&mut timer, Stage::Retries);
            let mut second = Progress { call, resolved: Resolution::known(route), options, hint, timer };
            self.first_success(first, pin!(self.retry_loop(request, &mut second))).await
        }
        .await;
        result
            .inspect(|_| lock(hedging).answered(self.0.now() - started))
            .inspect_err(|error| self.counters().failed(error))
    }

    fn hedge_replica(self, request: &impl Request, route: &Route) -> Option<Hint> {
        let hint = Hint::default();
        let first = self.replica_for(request, &hint, route);
        let is_other = |replica: &&Target| replica.place != first.place && self.0.is_usable(replica);
        let second = route.replicas.storage_replicas().iter().find(is_other)?;
        Some(Hint { next: Some(second.clone()), avoid: Some(first.clone()), ..Hint::default() })
    }

    async fn first_success<A>(
        self,
        mut first: Pin<&mut impl Future<Output = Result<A, Error>>>,
        mut second: Pin<&mut impl Future<Output = Result<A, Error>>>,
    ) -> Result<A, Error> {
        self.counters().hedges.add(1);
        let earlier = poll_fn(|context| match first.as_mut().poll(context) {
            Poll::Ready(result) => Poll::Ready((result, false)),
            Poll::Pending => second.as_mut().poll(context).map(|result| (result, true)),
        });
        let (result, is_second) = match earlier.await {
            (Err(_), false) => (second.await, true),
            (Err(_), true) => (first.await, false),
            success => success,
        };
        self.counters().hedges_won.add(u64::from(is_second && result.is_ok()));
        result
    }

    pub(crate) async fn retry_loop<Q: Request + ?Sized>(
        self,
        request: &Q,
        progress: &mut Progress<'_, T>,
    ) -> Result<Q::Answer, Error> {
        let mut attempts = 0;
        let response = loop {
            attempts += 1;
            let link = self.0.link(self.replica_for(request, &progress.hint, &progress.resolved.route));
            let span = AttemptSpan::open(attempts, &progress.resolved.route, T::peer(&link));
            let reply = self.send(request, &link, progress).await;
            let unsettled = {
                let Progress { resolved: Resolution { route, .. }, options, hint, timer, .. } = progress;
                let node_bits = reply.as_ref().map_or(0, |frame| frame.header.timeout_us);
                let result = self.classify(&link, hint, reply);
                span.close(result.as_ref().err(), hint);
                options.trace.inspect(|trace| T::trace_result(trace, &result));
                match result {
                    Ok(frame) if is_stale(&frame.header) => Ok(frame),
                    Ok(frame) => {
                        // The reply to an eventually consistent read does not identify the leader.
                        if hint.avoid.is_some() && !request.is_eventual() {
                            self.0.record_leader(route, T::peer(&link), hint);
                        }
                        break Ok(frame);
                    }
                    Err(failure) => {
                        timer.on_rejection(node_bits);
                        Err(failure)
                    }
                }
            };
            // Boxed to keep the futures of requests small.
            match Box::pin(self.recover(request, &link, progress, unsettled)).await.transpose() {
                Some(response) => break response,
                None => progress.options.now = Some(self.end_stage(&mut progress.timer, Stage::Retries)),
            }
        };
        let route = &progress.resolved.route;
        self.end_call(&progress.timer, request, route, response.as_ref().ok());
        decode_reply(request, route, &response?)
    }

    /// Follows a failed attempt with a detour, if that may help, and returns its reply. Otherwise prepares the retry.
    /// An attempt with a stale response is followed by a search for a fresh one.
    async fn recover<Q: Request + ?Sized>(
        self,
        request: &Q,
        link: &T::Link,
        progress: &mut Progress<'_, T>,
        attempt: Result<Frame, Failure>,
    ) -> Result<Option<Frame>, Error> {
        let failure = match attempt {
            Ok(stale) => {
                self.record_leaderless();
                return Ok(Some(self.prefer_fresh(request, link, progress, stale).await));
            }
            Err(failure) => failure,
        };
        let to = request.destination();
        let Progress { call, resolved, options, hint, .. } = &mut *progress;
        if request.is_eventual() && matches!(failure.outcome, Outcome::Redirect { .. }) {
            self.0.avoid_for_reads(link);
        }
        // A write that may have arrived keeps trying, because only a response can make its outcome known.
        let is_unsent =
            matches!(failure.outcome, Outcome::Redirect { .. } | Outcome::ConnectionLost { sent: false });
        if is_unsent && (request.effect() == Effect::Read || !call.is_uncertain()) {
            self.check_quorum(request)?;
        }
        if let Some(owner) = hint.owner.take().filter(|owner| to.is_at(owner)) {
            resolved.route = owner;
        }
        let encode = |out: RequestWriter<'_>| {
            if call.is_uncertain() {
                request.encode_retry(&resolved.route, out);
            } else {
                request.encode(&resolved.route, out);
            }
        };
        match self.detour(link, hint, request.lane(), encode, options.deadline).await.unwrap_or(Err(failure))
        {
            Ok(frame) => Ok(Some(frame)),
            Err(failure) => self.prepare_retry(to, request.effect(), progress, failure).await.map(|()| None),
        }
    }

    /// Sends an attempt, and the look-up if that is still due.
    pub(crate) fn send<Q: Request + ?Sized>(
        self,
        request: &Q,
        link: &T::Link,
        Progress { call, resolved, options, .. }: &mut Progress<'_, T>,
    ) -> impl Future<Output = Result<Frame, Failure>> {
        self.piggyback_lookup(link, request.effect(), &request.destination(), resolved, options.deadline);
        let route = &*resolved.route;
        let is_repeated = call.is_uncertain();
        let trace = options.trace;
        let untraced = move |out: RequestWriter<'_>| {
            if is_repeated { request.encode_retry(route, out) } else { request.encode(route, out) }
        };
        let encode = move |out: RequestWriter<'_>| match trace {
            Some(trace) => T::trace_frame(trace, out, untraced),
            None => untraced(out),
        };
        trace.inspect(|trace| T::trace_attempt(trace, T::peer(link)));
        let deadline = match request.response_grace() {
            Duration::ZERO => options.deadline,
            grace => options.deadline + grace,
        };
        self.0.exchange(link, request.lane(), encode, self.deadline(deadline, options.now.take()))
    }

    /// Backs off and updates the route after a failed attempt, or ends the request with its error.
    async fn prepare_retry(
        self,
        to: Destination<'_>,
        effect: Effect,
        Progress { call, resolved, options, hint, .. }: &mut Progress<'_, T>,
        failure: Failure,
    ) -> Result<(), Error> {
        if self.is_closed() && matches!(failure.outcome, Outcome::ConnectionLost { sent: false }) {
            // An earlier attempt may have arrived.
            let may_be_done = call.is_uncertain() && effect != Effect::Read;
            let message = "the client was closed before the response arrived".to_owned();
            return Err(if may_be_done {
                Error::OutcomeUnknown { cause: Cause::OutcomeUnknown, message }
            } else {
                Error::Closed
            });
        }
        let is_corrected = failure.outcome == Outcome::Redirect { known: true } && !to.is_catalogue();
        self.counters().routes_mended.add(u64::from(is_corrected));
        let after_us = match self.decide(call, failure.outcome) {
            Decision::GiveUp(reason) => {
                return Err(Error::gave_up(reason, failure.cause, failure.message));
            }
            Decision::Retry { after_us, .. } => after_us,
        };
        self.counters().retries.add(1);
        if after_us > 0 {
            self.0.sleep(Duration::from_micros(after_us)).await;
        }
        let version = resolved.route.route_version();
        self.resolve_again(&to, resolved, failure.outcome, options.deadline).await?;
        if resolved.route.route_version() != version {
            // The hint is about the replicas of the old route.
            *hint = Hint::default();
        }
        Ok(())
    }

    /// The first attempt of an eventually consistent read stays in the client's zone, unless that replica is avoided.
    fn replica_for<'a>(
        self,
        request: &(impl Request + ?Sized),
        hint: &'a Hint,
        route: &'a Route,
    ) -> &'a Target {
        if !request.is_eventual() || hint.avoid.is_some() {
            return self.next_replica(hint, &route.replicas);
        }
        let serves_reads = |target: &Target| self.0.serves_reads(target);
        let near = self.0.state().zone.as_ref().and_then(|zone| route.replicas.near(zone, serves_reads));
        near.or_else(|| route.replicas.leader_first().find(|target| serves_reads(target)))
            .unwrap_or_else(|| self.next_replica(hint, &route.replicas))
    }

    pub(crate) fn new_call(self, effect: Effect, deadline: T::Instant) -> Call {
        Call::new(self.0.state().retry, effect, self.0.microseconds(deadline))
    }

    /// Decides what follows a failed attempt or look-up.
    pub(crate) fn decide(self, call: &mut Call, mut outcome: Outcome) -> Decision {
        if let Outcome::ConnectionLost { sent } = &mut outcome {
            *sent &= !self.0.mutant_enabled(LOST_WRITE_REPORTED_FAILED);
        }
        let requests_total = self.counters().requests.get();
        let now_us = self.0.microseconds(self.0.now());
        call.handle_outcome(
            outcome,
            &mut lock(&self.0.state().budget),
            requests_total,
            now_us,
            self.0.random(),
        )
    }

    pub(crate) fn counters(self) -> &'t Counters {
        &self.0.state().counters
    }

    /// Whether the cluster's zones are regions.
    pub fn is_stretched(self) -> bool {
        self.0.state().is_stretched.load(Ordering::Relaxed)
    }

    pub fn is_closed(self) -> bool {
        self.0.state().closed.load(Ordering::Relaxed)
    }
}

/// If the reply to a write is malformed, the outcome is unknown.
pub(crate) fn decode_reply<Q: Request + ?Sized>(
    request: &Q,
    route: &Route,
    frame: &Frame,
) -> Result<Q::Answer, Error> {
    request.read(route, frame).map_err(|error| match request.effect() {
        Effect::Read => Error::internal(error),
        Effect::Write | Effect::RepeatableWrite => {
            Error::OutcomeUnknown { cause: Cause::OutcomeUnknown, message: error.to_string() }
        }
    })
}
