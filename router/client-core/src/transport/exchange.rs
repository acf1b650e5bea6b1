//! Single requests on a link, without retries.
//!
//! Most replies come long before their deadline, so a request starts without a timer. It sets one only if it is still
//! pending at its connection's next liveness check.

use crate::client::Inner;
use crate::erased::{AnyMessage, BoxFuture};
use crate::limits::{CONNECT_MAX_WAIT, CONNECT_TIMEOUT, WATCH_TICK};
use crate::transport::connection::{Connection, OpenRequest};
use crate::transport::links::Link;
use evenkeel_caller::{Deadline, Failure, LaneChoice, RequestWriter, Target, refusal};
use evenkeel_wire::{Frame, Kind};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::coop;
use tokio::time::{Instant, timeout, timeout_at};

/// A request with less time than this sets its timer at once, because the next liveness check may be too late.
const DEFERRED_TIMER_US_MIN: u64 = 2 * WATCH_TICK.as_micros() as u64;

/// Implements [`evenkeel_caller::Transport::exchange`]. The rare waits are boxed to keep the future small.
pub(crate) async fn exchange(
    link: &Arc<Link>,
    lane: LaneChoice,
    encode: impl FnOnce(RequestWriter<'_>),
    deadline: Deadline<Instant>,
) -> Result<Frame, Failure> {
    // A task that has used up its budget yields while it waits for a permit.
    let connection = link.up().filter(|_| coop::has_budget_remaining());
    let Some(mut request) = connection.as_ref().and_then(|connection| connection.try_open(lane)) else {
        return Box::pin(exchange_when_ready(link, lane, encode, deadline.at)).await;
    };
    request.write(encode, deadline.left_us);
    // The deadline must hold even if another runtime, which runs the checks, is blocked.
    if deadline.left_us >= DEFERRED_TIMER_US_MIN
        && request.is_sent()
        && link.is_on_current_runtime()
        && let Some(reply) = request.reply_before_tick().await
    {
        return reply.map_err(|lost| Failure::lost(lost, true));
    }
    Box::pin(reply_by(link, &mut request, deadline.at)).await
}

/// Like [`exchange`], but first waits for a connection with spare capacity.
async fn exchange_when_ready(
    link: &Arc<Link>,
    lane: LaneChoice,
    encode: impl FnOnce(RequestWriter<'_>),
    deadline: Instant,
) -> Result<Frame, Failure> {
    let mut connection = None;
    let mut request = open_by(link, &mut connection, lane, deadline).await?;
    request.write(encode, microseconds_until(deadline, Instant::now()));
    reply_by(link, &mut request, deadline).await
}

/// Opens a request on the link's connection, which it keeps in `holder`.
async fn open_by<'a>(
    link: &Arc<Link>,
    holder: &'a mut Option<Arc<Connection>>,
    lane: LaneChoice,
    deadline: Instant,
) -> Result<OpenRequest<'a>, Failure> {
    let late = |_| Failure::timeout(link.target(), false);
    let connection = timeout_at(deadline, connected(link)).await.map_err(late)?;
    let connection = holder.insert(connection.map_err(|reason| Failure::lost(reason, false))?);
    let request = timeout_at(deadline, connection.open(lane)).await.map_err(late)?;
    request.map_err(|lost| Failure::lost(lost, false))
}

async fn reply_by(link: &Link, request: &mut OpenRequest<'_>, deadline: Instant) -> Result<Frame, Failure> {
    match timeout_at(deadline, request.reply()).await {
        Ok(reply) => reply.map_err(|lost| Failure::lost(lost, request.is_sent())),
        Err(_) => Err(Failure::timeout(link.target(), request.is_sent())),
    }
}

/// The remaining time, at least 1, since 0 means no timeout.
pub(crate) fn microseconds_until(deadline: Instant, now: Instant) -> u64 {
    let left = deadline.saturating_duration_since(now);
    u64::try_from(left.as_micros()).unwrap_or(u64::MAX).max(1)
}

/// The link's connection, unless connecting takes so long that another replica should be tried.
pub(crate) fn connected(link: &Arc<Link>) -> BoxFuture<'_, Result<Arc<Connection>, String>> {
    Box::pin(async move {
        let late = |_| format!("no connection within {CONNECT_MAX_WAIT:?}");
        timeout(CONNECT_MAX_WAIT, link.connection())
            .await
            .map_err(late)?
            .map_err(|failure| failure.to_string())
    })
}

/// Sends one request, ignoring leadership. Returns a response of the expected kind or an error.
pub(crate) async fn call_once(
    link: &Arc<Link>,
    request: &dyn AnyMessage,
    wanted: Kind,
) -> Result<Frame, String> {
    call_within(link, request, wanted, CONNECT_TIMEOUT).await
}

/// Like [`call_once`], with another time limit.
pub(crate) fn call_within<'a>(
    link: &'a Arc<Link>,
    request: &'a dyn AnyMessage,
    wanted: Kind,
    limit: Duration,
) -> BoxFuture<'a, Result<Frame, String>> {
    Box::pin(async move {
        let timeout_us = limit.as_micros() as u64;
        let future = async {
            let connection = link.connection().await.map_err(|failure| failure.to_string())?;
            connection.request(request, timeout_us).await.map_err(|lost| lost.to_string())
        };
        let late = |_| format!("no answer within {limit:?}");
        let frame = timeout(limit, future).await.map_err(late)??;
        if frame.header.kind == wanted as u16 {
            return Ok(frame);
        }
        if [Kind::Redirect as u16, Kind::LookupResponse as u16].contains(&frame.header.kind) {
            return Err("not the leader".to_owned());
        }
        let refused = refusal(&frame).map(|(_, message)| message);
        Err(refused.unwrap_or_else(|| "unexpected response".to_owned()))
    })
}

impl Inner {
    /// Sends one request to a replica, ignoring leadership.
    pub(crate) async fn call_replica(
        &self,
        target: &Target,
        request: &dyn AnyMessage,
        wanted: Kind,
    ) -> Result<Frame, String> {
        call_once(&self.links.link(target), request, wanted).await
    }
}
