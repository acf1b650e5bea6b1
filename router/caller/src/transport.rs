//! What the request logic needs from its environment: connections, metadata servers, time and randomness.

use crate::{
    CallerState, Effect, Error, LaneChoice, LookupOutcome, Outcome, RequestWriter, Route, RouteCache, Target,
};
use evenkeel_host::Mutant;
use evenkeel_model::ShardAddr;
use evenkeel_wire::message::Lookup;
use evenkeel_wire::{Cause, Frame, RefusalCode};
use std::ops::{Add, Sub};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Which metadata server gets a look-up, and how current its reply must be. `L` refers to a link.
#[derive(Clone, Copy)]
pub enum LookupMode<L> {
    /// The client's usual server, from its current map.
    Usual,
    /// The same server, after it has caught up with the catalogue's list of tables.
    Consistent,
    /// Sent along with a request on this link: to the same shard if that is a metadata server.
    Piggyback(L, Effect),
    /// Any server but this one, or but the usual one, whose reply did not help.
    OtherThan(Option<L>),
}

impl<L> LookupMode<L> {
    /// Whether the server must know every table.
    pub fn is_consistent(&self) -> bool {
        matches!(self, LookupMode::Consistent)
    }
}

/// The deadline of an attempt.
#[derive(Clone, Copy)]
pub struct Deadline<I> {
    /// When the attempt times out.
    pub at: I,
    /// The time remaining when it starts.
    pub left_us: u64,
}

/// The environment of a [`Caller`](crate::Caller). Its futures are `Send` if those of the implementation are.
pub trait Transport {
    /// A reading of the monotonic clock.
    type Instant: Copy + Ord + Add<Duration, Output = Self::Instant> + Sub<Output = Duration>;
    /// The error of a timeout.
    type Elapsed;
    /// A handle to one shard, connected or not.
    type Link;
    /// A look-up in flight. Dropping it does not cancel it.
    type Lookup;
    /// The recorder of a traced request.
    type Trace;

    /// The state that all requests of this client share.
    fn state(&self) -> &CallerState;
    /// The route cache, which the replies to look-ups refresh.
    fn cache(&self) -> &Mutex<RouteCache>;

    /// The monotonic time.
    fn now(&self) -> Self::Instant;
    /// Microseconds from the client's start to `instant`.
    fn microseconds(&self, instant: Self::Instant) -> u64;
    /// Nanoseconds since the Unix epoch.
    fn wall_ns(&self) -> u64;
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()>;
    fn random(&self) -> u64;
    /// The output of `future`, unless the deadline passes first.
    fn timeout_at<F: Future>(
        &self,
        deadline: Self::Instant,
        future: F,
    ) -> impl Future<Output = Result<F::Output, Self::Elapsed>>;

    /// The address of a shard, if known.
    fn address(&self, addr: ShardAddr) -> Option<Target>;
    fn link(&self, target: &Target) -> Self::Link;
    /// The shard that a link leads to.
    fn peer(link: &Self::Link) -> &Target;
    /// False from [`suspect`](Self::suspect) until the shard is reached again.
    fn is_usable(&self, target: &Target) -> bool;
    /// Records that a shard is unreachable, so that other replicas are tried first.
    fn suspect(&self, link: &Self::Link);
    /// Records that a replica has redirected an eventually consistent read, as a slow one does, or is staler than another.
    fn avoid_for_reads(&self, _link: &Self::Link) {}

    /// Like [`is_usable`](Self::is_usable), and false for a while after that.
    fn serves_reads(&self, target: &Target) -> bool {
        self.is_usable(target)
    }

    /// Sends the frame that `encode` writes, and returns the reply. Fails only with a lost connection or a timeout, which
    /// must count as `sent` if any byte can have arrived.
    fn exchange(
        &self,
        link: &Self::Link,
        lane: LaneChoice,
        encode: impl FnOnce(RequestWriter<'_>),
        deadline: Deadline<Self::Instant>,
    ) -> impl Future<Output = Result<Frame, Failure>>;

    /// Sends a look-up. The reply refreshes the cache whether or not it is awaited.
    fn start_lookup(
        &self,
        mode: LookupMode<&Self::Link>,
        query: Lookup<'_>,
        deadline: Self::Instant,
    ) -> Self::Lookup;
    /// Waits for the reply to a look-up.
    fn lookup_result(
        &self,
        lookup: &Self::Lookup,
        deadline: Self::Instant,
    ) -> impl Future<Output = Result<LookupOutcome, Failure>>;
    /// The server that a look-up was sent to.
    fn lookup_server(lookup: &Self::Lookup) -> Option<&Self::Link>;

    /// The route to the catalogue. It is discovered again if the known one is `unreachable`.
    fn catalogue_route(
        &self,
        unreachable: Option<&Arc<Route>>,
    ) -> impl Future<Output = Result<Arc<Route>, Error>>;
    /// Records the leader of a partition, which an attempt has reached by following `hint`.
    fn record_leader(&self, route: &Route, leader: &Target, _hint: &Hint) {
        route.replicas.prefer(leader);
    }

    /// Records where the time of a request went, if it took a millisecond or more.
    fn record_call(&self, _call: crate::TimedCall<'_, Self::Instant>) {}

    /// Records that an attempt starts.
    fn trace_attempt(_trace: &Self::Trace, _target: &Target) {}
    /// Wraps a request so that the node traces it too.
    fn trace_frame(_trace: &Self::Trace, out: RequestWriter<'_>, encode: impl FnOnce(RequestWriter<'_>)) {
        encode(out);
    }
    /// Records how an attempt has ended.
    fn trace_result(_trace: &Self::Trace, _result: &Result<Frame, Failure>) {}

    /// Whether a mutant is enabled. Production keeps the default, so the compiler removes mutants.
    #[inline]
    fn mutant_enabled(&self, _mutant: Mutant) -> bool {
        false
    }
}

/// What a failed attempt implies for the next one.
#[derive(Default)]
pub struct Hint {
    /// The replica to try, usually the reported leader.
    pub next: Option<Target>,
    /// The replica that failed or redirected.
    pub avoid: Option<Target>,
    /// All replicas, if the redirect lists them.
    pub members: Vec<Target>,
    /// The partition that owns the key, if the redirect names it.
    pub owner: Option<Arc<Route>>,
    /// The leader, if the redirect names one that this client cannot reach.
    pub unreachable: Option<ShardAddr>,
}

/// Why a replica or metadata server returned no usable response.
#[derive(Clone, Debug)]
pub struct Failure {
    pub outcome: Outcome,
    /// The cause, if it is a rejection with a known code.
    pub cause: Option<Cause>,
    pub message: String,
}

impl Failure {
    /// A connection that could not be made, or broke.
    pub fn lost(reason: impl ToString, sent: bool) -> Failure {
        Failure { outcome: Outcome::ConnectionLost { sent }, cause: None, message: reason.to_string() }
    }

    /// A shard that did not reply by the deadline.
    pub fn timeout(target: &Target, sent: bool) -> Failure {
        let message = format!("{} at {} has not answered", target.place, target.address);
        Failure { outcome: Outcome::Timeout { sent }, cause: None, message }
    }

    /// A rejection. There is no cause if its code is unknown.
    pub fn refused(cause: Option<Cause>, message: String) -> Failure {
        let outcome = cause.map_or(Outcome::UnknownRefusal, |cause| Outcome::Refusal(cause.code()));
        Failure { outcome, cause, message }
    }

    /// The rejection code, if there is a known one.
    pub fn code(&self) -> Option<RefusalCode> {
        match self.outcome {
            Outcome::Refusal(code) => Some(code),
            _ => None,
        }
    }
}
