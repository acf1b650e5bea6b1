//! Single requests on a link, without retries.

use crate::client::Inner;
use crate::limits::{CONNECT_MAX_WAIT, CONNECT_TIMEOUT};
use crate::transport::connection::Connection;
use crate::transport::links::Link;
use evenkeel_caller::{LaneChoice, Target, refusal};
use evenkeel_wire::{Frame, Kind, Message, encode};
use std::sync::Arc;
use tokio::time::{Instant, timeout};

/// The remaining time, at least 1, since 0 means no timeout.
pub(crate) fn microseconds_until(deadline: Instant) -> u64 {
    let left = deadline.saturating_duration_since(Instant::now());
    u64::try_from(left.as_micros()).unwrap_or(u64::MAX).max(1)
}

/// The link's connection, unless connecting takes so long that another replica should be tried.
pub(crate) async fn connected(link: &Arc<Link>) -> Result<Arc<Connection>, String> {
    let late = |_| format!("no connection within {CONNECT_MAX_WAIT:?}");
    timeout(CONNECT_MAX_WAIT, link.connection()).await.map_err(late)?.map_err(|failure| failure.to_string())
}

/// Sends one request, ignoring leadership. Returns a response of the expected kind or an error.
pub(crate) async fn ask_once<M: Message>(
    link: &Arc<Link>,
    question: &M,
    wanted: Kind,
) -> Result<Frame, String> {
    let timeout_us = CONNECT_TIMEOUT.as_micros() as u64;
    let asking = async {
        let connection = link.connection().await.map_err(|failure| failure.to_string())?;
        let encode = |id| encode(question, id, timeout_us);
        connection.request(LaneChoice::BySize, encode, &mut false).await.map_err(|lost| lost.to_string())
    };
    let late = |_| format!("no answer within {CONNECT_TIMEOUT:?}");
    let frame = timeout(CONNECT_TIMEOUT, asking).await.map_err(late)??;
    if frame.header.kind == wanted as u16 {
        return Ok(frame);
    }
    if [Kind::Redirect as u16, Kind::LookupResponse as u16].contains(&frame.header.kind) {
        return Err("not the leader".to_owned());
    }
    let refused = refusal(&frame).map(|(_, message)| message);
    Err(refused.unwrap_or_else(|| "unexpected response".to_owned()))
}

impl Inner {
    /// Sends one request to a replica, ignoring leadership.
    pub(crate) async fn ask_replica<M: Message>(
        &self,
        target: &Target,
        question: &M,
        wanted: Kind,
    ) -> Result<Frame, String> {
        ask_once(&self.links.link(target), question, wanted).await
    }
}
