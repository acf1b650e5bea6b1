//! Keeps a node that started empty unready while any partition that has a quorum lacks a full replica, and until it
//! holds its share of the replicas.
//!
//! Its first shard polls the catalogue's leader, which decides (`control::health::rebuild`). The first answer that
//! nothing is missing is final, so later faults of other nodes do not affect this node's readiness.

use crate::context::ShardContext;
use evenkeel_control::{HEARTBEAT_INTERVAL, REGISTER_PAUSE};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{NodeId, ShardAddr, ShardId};
use evenkeel_wire::message::{AskRebuild, RebuildState};
use evenkeel_wire::{Kind, decode};
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// In a healthy cluster a node waits only for one heartbeat of each other node, which takes less than this.
const HEARTBEAT_WAIT_MS: u64 = 1_500;
/// A group needs its former members for up to a second after a change. The catalogue's leader checks that only for this
/// node's own replicas, so a node that had to wait adds this delay.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The progress of a node that started empty, as its host sees it.
pub struct Rebuild {
    is_resumed: bool,
    /// What the node waits for; `None` once it is complete.
    reason: Mutex<Option<String>>,
    on_complete: Box<dyn Fn() + Send + Sync>,
}

impl Rebuild {
    /// `is_resumed` if the node has restarted since it was empty. `on_complete` is called once, before the node is ready.
    pub fn new(is_resumed: bool, on_complete: impl Fn() + Send + Sync + 'static) -> Rebuild {
        let reason = "the catalogue's leader has not yet confirmed that no partition lacks a replica";
        Rebuild {
            is_resumed,
            reason: Mutex::new(Some(reason.to_owned())),
            on_complete: Box::new(on_complete),
        }
    }

    /// Checks that the missing replicas have been rebuilt.
    ///
    /// # Errors
    /// What it waits for.
    pub fn check(&self) -> Result<(), String> {
        self.reason().as_ref().map_or(Ok(()), |reason| Err(format!("this node started empty, and {reason}")))
    }

    fn reason(&self) -> MutexGuard<'_, Option<String>> {
        self.reason.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::fmt::Debug for Rebuild {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Rebuild").field("reason", &self.reason).finish_non_exhaustive()
    }
}

/// An answer of the catalogue's leader.
enum Verdict {
    /// Other nodes have probably just not sent their next heartbeat.
    Undecided,
    Wait(String),
    Complete,
}

/// Polls the catalogue's leader on behalf of a [`Rebuild`].
pub(crate) struct RebuildPoller<'a, D: Disk, R: Runtime> {
    context: &'a ShardContext<D, R>,
    rebuild: &'a Rebuild,
    started_ns: u64,
    leader: Option<ShardAddr>,
    seen: BTreeSet<NodeId>,
    /// When a replica was last found missing.
    waited_ns: Option<u64>,
}

impl<'a, D: Disk, R: Runtime> RebuildPoller<'a, D, R> {
    /// `None` unless this is the first shard of a node that started empty.
    pub fn new(context: &'a ShardContext<D, R>) -> Option<Self> {
        let rebuild =
            context.node.rebuild.as_deref().filter(|_| context.identity.place.shard == ShardId(0))?;
        let started_ns = context.runtime.now_ns();
        Some(Self { context, rebuild, started_ns, leader: None, seen: BTreeSet::new(), waited_ns: None })
    }

    /// Returns when the rebuild is complete.
    pub async fn run(mut self) {
        while self.rebuild.check().is_err() {
            let pause =
                if self.uptime_ms() < HEARTBEAT_WAIT_MS { REGISTER_PAUSE } else { HEARTBEAT_INTERVAL };
            self.context.runtime.sleep(pause).await;
            self.poll().await;
        }
    }

    /// Asks once. Without an answer nothing changes.
    pub async fn poll(&mut self) {
        let verdict = self.ask().await;
        let now_ns = self.context.runtime.now_ns();
        let is_settled =
            self.waited_ns.is_none_or(|at_ns| u128::from(now_ns - at_ns) >= SETTLE_TIME.as_nanos());
        match verdict {
            Some(Verdict::Wait(reason)) => {
                self.waited_ns = Some(now_ns);
                *self.rebuild.reason() = Some(format!("{reason}; see `evenkeel status`"));
            }
            Some(Verdict::Complete) if is_settled => {
                (self.rebuild.on_complete)();
                *self.rebuild.reason() = None;
                if self.waited_ns.is_some() {
                    let node = self.context.identity.place.node.0;
                    tracing::info!(node, "the node holds its share, and no partition lacks a replica");
                }
            }
            Some(Verdict::Undecided | Verdict::Complete) | None => {}
        }
    }

    async fn ask(&mut self) -> Option<Verdict> {
        let context = self.context;
        let seen = (!self.rebuild.is_resumed).then(|| self.seen.iter().copied().collect());
        let request = AskRebuild { node: context.identity.place.node, uptime_ms: self.uptime_ms(), seen };
        let reply = context.call_leader(&mut self.leader, &request, Kind::RebuildState).await?;
        let RebuildState { awaited, running } = decode::<RebuildState>(&reply).ok()?.into();
        self.seen.extend(running);
        Some(match awaited {
            None => Verdict::Complete,
            Some(_) if request.uptime_ms < HEARTBEAT_WAIT_MS => Verdict::Undecided,
            Some(id) => Verdict::Wait(format!(
                "it does not hold its share of the replicas yet, or partition {id} still lacks a replica or has an archive that \
                 is behind a new one"
            )),
        })
    }

    fn uptime_ms(&self) -> u64 {
        (self.context.runtime.now_ns() - self.started_ns) / 1_000_000
    }
}
