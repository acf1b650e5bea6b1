//! A partition's handlers for the requests of other regions and of operators.

use crate::add;
use crate::digest::{digest_rows, summarize};
use crate::error::RequestError;
use crate::follower::{Follower, Repair};
use crate::leader::Leader;
use crate::merges::batch_id;
use crate::verifier::{PAGE_BATCHES, PAGE_BYTES, rewrite_unless_newer};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::global::{ReplicaId, Version};
use evenkeel_partition::mutants::EPOCH_IGNORED;
use evenkeel_partition::{GlobalState, MergeError, RemoteBatch, RemoteRow};
use evenkeel_wire::message::{
    ArchivedMergeRows, DigestRange, RangeDigest, ReplicaLink, RewriteKey, RowsMerged, VerifyProgress,
    VerifyReplicas,
};
use futures_util::TryFutureExt;
use std::rc::Rc;

impl<D: Disk, R: Runtime> Leader<D, R> {
    /// Merges rows of the authenticated `region`. They are durable on success.
    ///
    /// # Errors
    /// See [`RequestError`]. Some rows may have been applied.
    pub async fn merge(
        &self,
        region: &str,
        request: &ArchivedMergeRows<'_>,
    ) -> Result<RowsMerged, RequestError> {
        let link = ReplicaLink::from(&request.link);
        let state = if self.core.runtime.mutant_enabled(EPOCH_IGNORED) {
            self.state()?
        } else {
            self.admit(region, link)?
        };
        let rows = request.rows.iter().map(|row| RemoteRow {
            key: &row.key,
            version: Version { time: (&row.time).into(), replica: ReplicaId(row.replica.into()) },
            item: row.item.as_deref(),
        });
        let sender = ReplicaId(link.from);
        let batch = RemoteBatch { global_table: link.table, epoch: link.epoch, sender, rows: rows.collect() };
        let merging = self.partition.global().merge(&batch).map_err(|error| match error {
            MergeError::Epoch { own } => RequestError::Epoch { sender: link.epoch, own },
            MergeError::Write(error) => error.into(),
        });
        let merged = self.merges.run(&self.core.runtime, batch_id(&batch), Box::pin(merging)).await?;
        add(&self.core.counts.merged, merged.applied);
        if merged.conflicts > 0
            && !request.is_resync
            && let Some(follower) = self.followers.borrow().iter().find(|one| one.link.peer == sender)
        {
            follower.notes.borrow_mut().conflicts += merged.conflicts;
            follower.changed.notify();
        }
        Ok(RowsMerged { floor: state.floor() })
    }

    /// Digests one page of a range that starts in this partition.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn digest(&self, region: &str, request: &DigestRange) -> Result<RangeDigest, RequestError> {
        if self.admit(region, request.link)?.floor().0 == 0 {
            return Err(RequestError::NoHorizon);
        }
        // Twice the sender's page, so that one response usually covers it.
        let rows_max = 2 * PAGE_BATCHES * self.core.settings().batch_rows_max;
        let upper = request.upper.as_deref();
        let page = self.partition.global().scan(&request.lower, upper, rows_max, 2 * PAGE_BYTES).await?;
        let next = page.next.or_else(|| self.partition.row().upper.clone());
        let next = next.filter(|next| upper.is_none_or(|upper| next.as_slice() < upper));
        let (sum, rows) =
            summarize(digest_rows(&self.partition, &self.core.runtime, page.rows).await, request);
        Ok(RangeDigest { next, purged: page.purged, sum, rows })
    }

    /// Writes a key again for an operator's repair.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn rewrite(&self, region: &str, request: &RewriteKey) -> Result<(), RequestError> {
        self.admit(region, request.link)?;
        Ok(rewrite_unless_newer(&self.partition, &request.key, request.time).await?)
    }

    /// Starts or polls a comparison with all other replicas.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn verify(
        &self,
        own_region: Option<&str>,
        request: &VerifyReplicas,
    ) -> Result<VerifyProgress, RequestError> {
        let followers = self.current_followers()?;
        if followers.is_empty() {
            return Err(RequestError::NotGlobal);
        }
        let repair = match request.repair_from.as_deref() {
            None => None,
            Some(region) if Some(region) == own_region => Some(Repair::Local),
            Some(region) => {
                let source = followers.iter().find(|follower| follower.region == region);
                let source = source.ok_or_else(|| RequestError::NotMember(region.to_owned()))?;
                Some(Repair::Remote(source.region.clone(), source.address))
            }
        };
        let peers = followers.iter().map(|follower| follower.poll_run(request.run, repair.as_ref()));
        Ok(VerifyProgress {
            next: self.partition.row().upper.clone(),
            peers: peers.collect::<Result<_, _>>()?,
        })
    }

    pub(crate) fn state(&self) -> Result<Rc<GlobalState>, RequestError> {
        self.partition.global().state().ok_or(RequestError::NotGlobal)
    }

    /// The followers, if they match the applied configuration.
    pub(crate) fn current_followers(&self) -> Result<Vec<Rc<Follower<D, R>>>, RequestError> {
        let followers = self.followers.borrow().clone();
        let are_current = self.state()?.links().eq(followers.iter().map(|follower| follower.link));
        if are_current { Ok(followers) } else { Err(RequestError::Starting) }
    }

    /// Checks that a request is for this replica and epoch, and that `region` is the peer it claims to be.
    fn admit(&self, region: &str, link: ReplicaLink) -> Result<Rc<GlobalState>, RequestError> {
        let state = self.state()?;
        let config = &state.config;
        let is_receiver = (link.table, link.to) == (config.global_table, config.replica.0);
        if is_receiver && link.epoch != config.epoch {
            return Err(RequestError::Epoch { sender: link.epoch, own: config.epoch });
        }
        let is_peer = config.peers.iter().any(|peer| peer.replica.0 == link.from && peer.region == region);
        if is_receiver && is_peer { Ok(state) } else { Err(RequestError::NotMember(region.to_owned())) }
    }
}
