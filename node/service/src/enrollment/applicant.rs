//! An empty node that waits for an id.

use super::{RETRY_INTERVAL, Seeds, membership, sample};
use crate::access::rules::{admits, role_denial};
use crate::mutants::INITIAL_MEMBER_BY_NAME;
use crate::response::{Rejection, Response, reply};
use crate::session::{Session, check_cluster};
use crate::transport::{encoder, refusal_text};
use bytes::Bytes;
use evenkeel_host::Runtime;
use evenkeel_host::join::all;
use evenkeel_model::{ClusterId, NodeId};
use evenkeel_wire::message::{AskMembership, Done, Enroll, Enrolled, FormCluster, Membership, NamedNode};
use evenkeel_wire::{Cause, Frame, Kind, decode};
use std::cell::{Cell, RefCell};

/// A node's place in its cluster. It must be durable before the node acts as a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    pub id: NodeId,
    /// The catalogue's initial members, if it is one of them.
    pub initial_members: Vec<NamedNode>,
}

/// An empty node.
pub struct Applicant {
    cluster: ClusterId,
    own: NamedNode,
    has_seen_member: Cell<bool>,
    /// What the operator's bootstrap has requested.
    formation: RefCell<Option<Assignment>>,
    /// Why it did not follow the last such request, until the operator has been told.
    obstacle: RefCell<Option<Obstacle>>,
    reason: RefCell<String>,
}

/// Why no cluster may be formed. An empty cluster would continue the archive of a lost one with the same id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error(
        "cluster {0} has an archive, so it is not formed again. Start its nodes with their disks; if those are lost, \
         form a cluster with a new id and run `evenkeel restore cluster` (docs/disaster-recovery.md)"
    )]
    Archived(ClusterId),
    #[error("no cluster is formed while the archive is unreadable: {0}")]
    Unreadable(String),
}

impl Applicant {
    /// A node whose nonce is durable.
    pub fn new(cluster: ClusterId, own: NamedNode) -> Applicant {
        let reason = RefCell::new("it is starting".to_owned());
        let (formation, obstacle) = Default::default();
        Applicant { cluster, own, has_seen_member: Cell::new(false), formation, obstacle, reason }
    }

    /// Waits for an id. Calls `report` with the reason after each failed attempt, and `check_archive` before it forms a
    /// cluster.
    pub async fn run(
        &self,
        runtime: &impl Runtime,
        seeds: &dyn Seeds,
        check_archive: impl AsyncFn() -> Result<(), Obstacle>,
        report: impl Fn(&str),
    ) -> Assignment {
        loop {
            match self.attempt(runtime, seeds, &check_archive).await {
                Ok(assignment) => return assignment,
                Err(reason) => {
                    report(&reason);
                    self.reason.replace(reason);
                }
            }
            runtime.sleep(RETRY_INTERVAL).await;
        }
    }

    async fn attempt(
        &self,
        runtime: &impl Runtime,
        seeds: &dyn Seeds,
        check_archive: &impl AsyncFn() -> Result<(), Obstacle>,
    ) -> Result<Assignment, String> {
        let responses =
            all(sample(runtime, seeds).await.into_iter().map(|seed| membership(seeds, seed))).await;
        let members: Vec<_> = responses.iter().flatten().filter(|(_, found)| found.own.is_member()).collect();
        let Some((address, _)) = members.first() else {
            let failure = responses.iter().filter_map(|response| response.as_ref().err()).min();
            let failure = failure.map(|reason| format!(" ({reason})")).unwrap_or_default();
            if self.has_seen_member.get() {
                return Err(format!("no member of the cluster responds{failure}"));
            }
            let assignment = self.formation.take().ok_or(format!(
                "no member of the cluster responds{failure}; if the cluster is new, run `evenkeel bootstrap`"
            ))?;
            if let Err(obstacle) = check_archive().await {
                // A request that arrived meanwhile gets the same result.
                self.formation.take();
                self.obstacle.replace(Some(obstacle.clone()));
                return Err(obstacle.to_string());
            }
            return Ok(assignment);
        };
        self.has_seen_member.set(true);
        let is_registered = |id| members.iter().any(|(_, found)| found.registered.contains(&id));
        let is_own = |node: &&NamedNode| {
            node.name == self.own.name
                && (node.nonce == self.own.nonce && !is_registered(node.address.id)
                    || runtime.mutant_enabled(INITIAL_MEMBER_BY_NAME))
        };
        for (_, Membership { initial_members, .. }) in &members {
            if let Some(own) = initial_members.iter().find(is_own) {
                return Ok(Assignment { id: own.address.id, initial_members: initial_members.clone() });
            }
        }
        let request = Enroll { cluster: self.cluster, node: self.own.clone(), forward: true };
        let response = seeds.request(*address, &encoder(&request)).await;
        let response = response.map_err(|reason| format!("{address}: {reason}"))?;
        match decode::<Enrolled>(&response).map_err(|_| refusal_text(&response))?.into() {
            Enrolled::As(id) => Ok(Assignment { id, initial_members: Vec::new() }),
            Enrolled::Wait(reason) => Err(reason),
        }
    }

    /// The response to a request.
    pub fn serve(&self, session: &Session, frame: &Frame) -> Bytes {
        self.handle(session, frame).unwrap_or_else(|rejection| rejection.reply(&frame.header))
    }

    fn handle(&self, session: &Session, frame: &Frame) -> Response {
        match Kind::from_number(frame.header.kind) {
            Some(kind) if !admits(kind, session.principal) => {
                Err(Rejection::new(Cause::Starting, role_denial(session, kind)))
            }
            Some(Kind::AskMembership) => {
                let cluster = u128::from(decode::<AskMembership>(frame)?.cluster.0);
                if cluster != AskMembership::ANY_CLUSTER.0 {
                    check_cluster(self.cluster, cluster)?;
                }
                let (initial_members, nodes, registered, catalogue) = Default::default();
                let own = self.own.clone();
                let is_formed = self.has_seen_member.get();
                Ok(reply(
                    &frame.header,
                    &Membership { own, is_formed, initial_members, nodes, registered, catalogue },
                ))
            }
            Some(Kind::FormCluster) => {
                let request = decode::<FormCluster>(frame)?;
                check_cluster(self.cluster, request.cluster.0.into())?;
                let initial_members: Vec<NamedNode> =
                    request.initial_members.iter().map(Into::into).collect();
                let own = initial_members.first().filter(|first| first.nonce == self.own.nonce);
                let id = own.ok_or_else(|| self.waiting())?.address.id;
                if let Some(obstacle) = self.obstacle.take() {
                    let cause = match obstacle {
                        Obstacle::Archived(_) => Cause::Invalid,
                        Obstacle::Unreadable(_) => Cause::Overloaded,
                    };
                    return Err(Rejection::new(cause, obstacle.to_string()));
                }
                self.formation.replace(Some(Assignment { id, initial_members }));
                Ok(reply(&frame.header, &Done {}))
            }
            _ => Err(self.waiting()),
        }
    }

    fn waiting(&self) -> Rejection {
        let text = format!("{} is empty and waits for an id: {}", self.own.name, self.reason.borrow());
        Rejection::new(Cause::Overloaded, text)
    }
}
