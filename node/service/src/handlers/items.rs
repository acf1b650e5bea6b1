//! Item request handlers.
//!
//! A follower redirects to the leader (`redirects.rs`). If there is no leader, a request waits here for one as long as
//! its deadline allows. So an election costs each client one extra round trip and causes no retry storm.

use super::admission::cost;
use super::{damage_message, quarantine_message};
use crate::limits::{LEADER_TIMEOUT_MAX, WATCH_TIMEOUT_MAX};
use crate::mutants::{KEY_NOT_FORWARDED, THROTTLED_WRITE_APPLIED, WRITE_NOT_CHARGED};
use crate::pacing::{POLL_INTERVAL, WAIT_MAX};
use crate::response::{Rejection, SizesWanted, bad_program, malformed, redirect_of, reply};
use crate::service::Service;
use crate::session::Session;
use bytes::Bytes;
use evenkeel_admission::AccessKind;
use evenkeel_expression::{ConditionView, SelectionView, UpdateView};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::units::{read_units, write_units};
use evenkeel_model::{Generation, PartitionId, Slot, Units};
use evenkeel_partition::{Change, Partition, RequestToken, WriteError, WriteOptions};
use evenkeel_wire::message::{
    ArchivedAttempt, ArchivedWriteOptions, Changed, Delete, Get, GetResponse, PartitionCounts,
    PartitionState, PartitionStatistics, Put, ReplicaState, Update, Watch,
};
use evenkeel_wire::{Frame, FrameHeader, Kind, RefusalCode, decode};
use std::rc::Rc;
use std::time::Duration;

/// How long this request may wait for a leader, leaving the client time to contact it.
#[inline]
pub(super) fn leader_timeout(header: &FrameHeader) -> Duration {
    let given = Duration::from_micros(header.timeout_us);
    if given.is_zero() { LEADER_TIMEOUT_MAX } else { (given / 2).min(LEADER_TIMEOUT_MAX) }
}

/// A request for one key, or for several that are routed by the first.
pub(super) struct KeyRequest<'a> {
    header: &'a FrameHeader,
    /// The partition that owns the key, as the sender knows it.
    pub id: PartitionId,
    generation: Generation,
    pub key: &'a [u8],
    /// Whether only the leader may answer.
    of_leader: bool,
}

impl<'a> KeyRequest<'a> {
    /// A request that only the leader may answer.
    pub(super) fn new(
        header: &'a FrameHeader,
        id: impl Into<PartitionId>,
        generation: impl Into<Generation>,
        key: &'a [u8],
    ) -> KeyRequest<'a> {
        KeyRequest { header, id: id.into(), generation: generation.into(), key, of_leader: true }
    }
}

/// A put, delete or update, read in place.
pub(super) struct WriteRequest<'a> {
    pub target: KeyRequest<'a>,
    pub change: Change<'a>,
    options: &'a ArchivedWriteOptions<'a>,
}

impl<'a> WriteRequest<'a> {
    pub(super) fn decode(frame: &'a Frame) -> Result<WriteRequest<'a>, Rejection> {
        let (partition, generation, key, options, change) = match Kind::from_number(frame.header.kind) {
            Some(Kind::Put) => {
                let put = decode::<Put>(frame).map_err(malformed)?;
                (&put.partition, &put.generation, &put.key, &put.terms, Change::Put(&put.item))
            }
            Some(Kind::Delete) => {
                let delete = decode::<Delete>(frame).map_err(malformed)?;
                (&delete.partition, &delete.generation, &delete.key, &delete.terms, Change::Delete)
            }
            _ => {
                let update = decode::<Update>(frame).map_err(malformed)?;
                let program = UpdateView::check(&update.program).map_err(bad_program)?;
                let change = Change::Update { program, key_item: &update.key_item };
                (&update.partition, &update.generation, &update.key, &update.terms, change)
            }
        };
        if PartitionId::from(partition) == PartitionId::CATALOGUE {
            return Err(Rejection::new(
                RefusalCode::Forbidden,
                "only the control plane writes the catalogue",
            ));
        }
        Ok(WriteRequest {
            target: KeyRequest::new(&frame.header, partition, generation, key),
            change,
            options,
        })
    }

    /// What it costs at least, which admission reserves.
    #[inline]
    pub(super) fn units_min(&self) -> Units {
        write_units(match self.change {
            Change::Put(item) => stored_item_bytes(item).min(item.len() as u64),
            Change::Delete | Change::Update { .. } => 0,
        })
    }

    #[inline]
    pub(super) fn options(&self) -> Result<WriteOptions<'a>, Rejection> {
        let condition = self.options.condition.as_ref().map(|condition| ConditionView::check(condition));
        let (token, is_repeated) = match &self.options.attempt {
            ArchivedAttempt::Unnamed => (None, false),
            ArchivedAttempt::First(token) => (Some(token), false),
            ArchivedAttempt::Again(token) => (Some(token), true),
        };
        let token = token.map(|token| RequestToken {
            session: token.session.into(),
            sequence: token.sequence.into(),
            lowest: token.lowest.into(),
        });
        Ok(WriteOptions {
            condition: condition.transpose().map_err(bad_program)?,
            return_old: self.options.return_old.into(),
            return_new: self.options.return_new.into(),
            return_old_on_failure: self.options.return_old_on_failure,
            token,
            is_repeated,
            term: None,
        })
    }
}

impl<D: Disk, R: Runtime> Service<D, R> {
    pub(crate) fn partition(
        &self,
        id: PartitionId,
        generation: Generation,
    ) -> Result<Rc<Partition<D, R>>, Rejection> {
        self.shard.serving(id, generation).ok_or_else(|| self.missing(id, generation))
    }

    /// The rejection for a partition that is not served here.
    pub(crate) fn missing(&self, id: PartitionId, generation: Generation) -> Rejection {
        match self.shard.broken_copy(id) {
            Some(copy) => {
                let code = if copy.is_only { RefusalCode::Damaged } else { RefusalCode::WrongPartition };
                let is_quarantined = self.shard.is_quarantined(id);
                Rejection::new(
                    code,
                    if is_quarantined { quarantine_message(id) } else { damage_message(&copy) },
                )
            }
            None => {
                let message = format!("partition {id} of generation {generation} is not on this shard");
                Rejection::new(RefusalCode::WrongPartition, message)
            }
        }
    }

    /// The local replica that currently owns the key.
    pub(super) fn owner(&self, asked: &KeyRequest<'_>) -> Result<Rc<Partition<D, R>>, Rejection> {
        let owner = self.shard.owner(asked.id, asked.generation, asked.key);
        let owner = owner
            .filter(|owner| !self.runtime.mutant_enabled(KEY_NOT_FORWARDED) || owner.row().id == asked.id);
        owner.ok_or_else(|| self.missing(asked.id, asked.generation))
    }

    /// Calls a partition. If it has no leader, waits up to `max_wait` and retries if this member becomes leader.
    /// Returns `None` if a concurrent split prevented the call.
    pub(super) async fn ask<T, E: Into<Rejection>>(
        &self,
        partition: &Partition<D, R>,
        max_wait: impl Fn() -> Duration,
        ask: impl AsyncFn(&Partition<D, R>) -> Result<T, E>,
    ) -> Result<Option<T>, Rejection> {
        let ask = async || ask(partition).await.map_err(Into::<Rejection>::into);
        let first = match ask().await {
            Err(Rejection::Elsewhere(redirect)) if redirect.leader.is_none() => redirect,
            Err(error) if partition.is_split() && error.is_elsewhere() => return Ok(None),
            settled => return settled.map(Some),
        };
        // During a split this waits for the children.
        let redirect = partition.until_led(max_wait()).await;
        let is_here = || self.shard.serving(partition.row().id, partition.row().generation).is_some();
        match redirect.leader {
            _ if partition.is_split() && !is_here() => Ok(None),
            None => Err(Rejection::Elsewhere(first)),
            Some(leader) if leader == partition.member() => match ask().await {
                Err(error) if partition.is_split() && error.is_elsewhere() => Ok(None),
                settled => settled.map(Some),
            },
            Some(_) => Err(Rejection::Elsewhere(Box::new(redirect))),
        }
    }

    /// Calls the key's owner or, after a concurrent split, the child that owns the key.
    pub(super) async fn ask_owner<T, E: Into<Rejection>>(
        &self,
        session: &Session,
        asked: &KeyRequest<'_>,
        mut owner: Rc<Partition<D, R>>,
        ask: impl AsyncFn(&Partition<D, R>) -> Result<T, E>,
    ) -> Result<T, Rejection> {
        let max_wait = || if asked.of_leader { leader_timeout(asked.header) } else { Duration::ZERO };
        loop {
            let answer = self.ask(&owner, max_wait, &ask).await;
            if let Some(answer) = answer.map_err(|rejection| self.name_owner(session, &owner, rejection))? {
                return Ok(answer);
            }
            owner = self.owner(asked)?;
        }
    }

    pub(super) async fn get(&self, session: &Session, frame: &Frame) -> Result<Bytes, Rejection> {
        let get = decode::<Get>(frame).map_err(malformed)?;
        let selection = SelectionView::check(get.hint(frame)).map_err(bad_program)?;
        let asked = KeyRequest::new(&frame.header, &get.partition, &get.generation, &get.key);
        let asked = KeyRequest { of_leader: get.consistent, ..asked };
        self.counts.items_wanted(asked.id);
        let owner = self.owner(&asked)?;
        let bill = self.admit(session, &owner, AccessKind::Read, read_units(0, asked.of_leader)).await?;
        let read = async |owner: &Partition<D, R>| match asked.of_leader {
            true => owner.get(asked.key).await,
            false => owner.get_eventual(asked.key).await,
        };
        let is_guarded = self.is_user_in_ledger(session, &owner);
        let image = self.ask_owner(session, &asked, owner, read).await?;
        if let Some(row) = image.as_deref().filter(|_| is_guarded) {
            self.check_ledger_read(session, row)?;
        }
        if let Some(bill) = bill {
            let bytes = image.as_deref().filter(|item| !selection.omits(item)).map_or(0, stored_item_bytes);
            bill.pay(asked.key, read_units(bytes, asked.of_leader));
        }
        let item = image.as_deref().map(|item| selection.apply(item));
        Ok(reply(&frame.header, &GetResponse { item: item.as_deref() }))
    }

    /// Deletes free space, and the writes of nodes finish transactions, so neither waits for room.
    #[inline]
    pub(super) fn is_paced(
        &self,
        session: &Session,
        owner: &Partition<D, R>,
        request: &WriteRequest<'_>,
    ) -> bool {
        !matches!(request.change, Change::Delete)
            && !session.principal.is_node
            && self.must_pace(owner, request.target.header, request.units_min())
    }

    pub(super) async fn write(&self, session: &Session, frame: &Frame) -> Result<Bytes, Rejection> {
        let request = WriteRequest::decode(frame)?;
        let (asked, change) = (&request.target, request.change);
        self.counts.items_wanted(asked.id);
        let (owner, terms) = (self.owner(asked)?, request.options()?);
        let began_ns = self.runtime.now_ns();
        let wait_left = || {
            leader_timeout(asked.header)
                .min(WAIT_MAX)
                .saturating_sub(Duration::from_nanos(self.runtime.now_ns().saturating_sub(began_ns)))
        };
        if self.is_paced(session, &owner, &request) {
            Box::pin(self.pace(&owner, asked.header, request.units_min(), wait_left())).await?;
        }
        let stamped = match self.is_user_in_ledger(session, &owner) {
            true => {
                Box::pin(self.check_ledger_write(session, Kind::from_number(frame.header.kind), &request))
                    .await?
            }
            false => None,
        };
        let change = stamped.as_deref().map_or(change, Change::Put);
        let bill = match self.admit(session, &owner, AccessKind::Write, request.units_min()).await {
            // A retry may have been applied before a leader change. Rejecting it would leave its outcome unknown.
            Err(_) if terms.is_repeated && !session.is_native() => None,
            Err(rejection) if self.runtime.mutant_enabled(THROTTLED_WRITE_APPLIED) => {
                Box::pin(owner.write(asked.key, change, terms)).await?;
                return Err(rejection);
            }
            admitted => admitted?,
        };
        let write = async |owner: &Partition<D, R>| loop {
            match owner.write(asked.key, change, terms).await {
                // Others have taken the room while this write read its item.
                Err(WriteError::Refused(refused))
                    if refused.retry_after().is_some()
                        && !wait_left().is_zero()
                        && self.is_paced(session, owner, &request) =>
                {
                    Box::pin(self.runtime.sleep(POLL_INTERVAL)).await;
                    Box::pin(self.pace(owner, asked.header, request.units_min(), wait_left())).await?;
                }
                result => return Ok::<_, Rejection>(result?),
            }
        };
        let outcome = self.ask_owner(session, asked, owner, write).await?;
        if let Some((bill, units)) = bill.zip(cost(outcome.sizes()))
            && !self.runtime.mutant_enabled(WRITE_NOT_CHARGED)
        {
            bill.pay(asked.key, units);
        }
        Ok(SizesWanted::new(session, &terms).reply(asked.header, &outcome))
    }

    pub(super) async fn watch(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let watch = decode::<Watch>(frame).map_err(malformed)?;
        let partition = self.partition((&watch.partition).into(), (&watch.generation).into())?;
        if partition.is_removed() {
            // This replica no longer receives changes.
            return Err(Rejection::Elsewhere(Box::new(partition.redirect())));
        }
        let given = Duration::from_micros(frame.header.timeout_us) / 2;
        let applied = partition.changed(Slot::from(&watch.after), given.min(WATCH_TIMEOUT_MAX)).await;
        Ok(reply(&frame.header, &Changed { applied }))
    }

    pub(super) fn partition_statistics(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<PartitionStatistics>(frame).map_err(malformed)?;
        let partition = self.partition((&asked.partition).into(), (&asked.generation).into())?;
        let counts = partition.counts();
        Ok(reply(&frame.header, &PartitionCounts { items: counts.items, bytes: counts.bytes }))
    }

    pub(super) fn partition_state(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<PartitionState>(frame).map_err(malformed)?;
        let partition = self.partition((&asked.partition).into(), (&asked.generation).into())?;
        let (state, counts) = (partition.report(), partition.counts());
        let answer = ReplicaState {
            member: state.member.0,
            leads: state.leads,
            leased: state.leased,
            removed: partition.is_removed(),
            ballot: state.ballot,
            applied: state.applied,
            end: state.end,
            timestamp_ns: state.timestamp.0,
            marked: state.mark.map_or(Slot(0), |mark| mark.slot),
            content_hash: state.mark.map_or(0, |mark| mark.content_hash),
            items: counts.items,
            bytes: counts.bytes,
            redirect: redirect_of(&partition.redirect()),
        };
        Ok(reply(&frame.header, &answer))
    }
}
