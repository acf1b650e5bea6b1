//! The control plane's RPC client for replicas on other shards.

use crate::archive::{NoArchive, ShardArchive};
use crate::identity::CATALOGUE_GENERATION;
use crate::transport::Transport;
use evenkeel_archive::ArchiverError;
use evenkeel_control::{CallError, MemberState, Members, Nodes, Reply};
use evenkeel_host::{Disk, Runtime};
use evenkeel_link::membership::decode_members;
use evenkeel_model::catalogue::partition_key;
use evenkeel_model::{Backup, PartitionId, ShardAddr};
use evenkeel_partition::Shard;
use evenkeel_paxos::MemberId;
use evenkeel_wire::message::{
    ArchiveProgress, ArchiveState, ArchiveUpTo, AskArchive, AskFeed, BeginWithContent, CheckArchive,
    CreatePartition, DropPartition, FeedState, FollowTimeline, Get, GetResponse, GrowGroup, PartitionCounts,
    PartitionState, PartitionStatistics, PassLead, RenewDuties, RenewSettings, ReplaceMember, ReplicaState,
    SplitPartition, SplitResponse, SurveyArchive, TakeBack, TimelineStanding,
};
use evenkeel_wire::{DecodeError, Frame, Kind, Message, Refusal, RefusalCode, decode};
use std::rc::Rc;

/// One shard's client for all shards of the cluster.
pub struct MemberClient<D: Disk, R: Runtime> {
    /// The calling shard.
    pub own: ShardAddr,
    /// Its partitions.
    pub shard: Rc<Shard<D, R>>,
    pub transport: Rc<dyn Transport>,
    pub nodes: Rc<Nodes>,
    /// The calling shard's archiving state.
    pub archive: Rc<ShardArchive<D, R>>,
}

impl<D: Disk, R: Runtime> MemberClient<D, R> {
    /// Sends a command that expects [`Kind::Done`].
    async fn order<M: Message>(&self, place: ShardAddr, order: &M) -> Result<(), CallError> {
        self.result_of(place, order, Kind::Done).await.map(drop)
    }

    /// Sends a command and returns the expected response. While in progress, the command is rejected as overloaded.
    async fn result_of<M: Message>(
        &self,
        place: ShardAddr,
        order: &M,
        wanted: Kind,
    ) -> Result<Frame, CallError> {
        let reply = self.transport.ask(place, order).await?;
        if reply.header.kind == wanted as u16 {
            return Ok(reply);
        }
        let Ok(refusal) = Refusal::read(&reply) else {
            return Err(CallError::Refused { place, message: "another replica is the leader".to_owned() });
        };
        if let Some(progress) = refusal.restore_progress() {
            return Err(CallError::Loading { place, progress });
        }
        if refusal.code == RefusalCode::Overloaded as u16 {
            return Err(CallError::InProgress { place, message: refusal.message });
        }
        Err(CallError::Refused { place, message: refusal.message })
    }

    /// Reads a partition's row from a shard that holds the catalogue.
    async fn row_at(&self, holder: ShardAddr, id: PartitionId) -> Result<Option<Vec<u8>>, CallError> {
        let partition = PartitionId::CATALOGUE;
        let generation = CATALOGUE_GENERATION;
        let key = partition_key(id);
        let refused = |message: String| CallError::Refused { place: holder, message };
        if holder == self.own {
            let here = self.shard.serving(partition, generation);
            let here = here.ok_or_else(|| refused("this shard has no catalogue replica".to_owned()))?;
            let found = here.get(&key).await.map_err(|error| refused(error.to_string()))?;
            return Ok(found.map(|stored| stored.to_vec()));
        }
        let get = Get { partition, generation, consistent: true, key: &key };
        let reply = self.transport.call(holder, &get, Kind::GetResponse).await?;
        let found = decode::<GetResponse>(&reply).map_err(|error| refused(error.to_string()))?;
        Ok(found.item.as_ref().map(|stored| stored.to_vec()))
    }
}

impl<D: Disk, R: Runtime> Members for MemberClient<D, R> {
    fn create_member<'a>(&'a self, at: ShardAddr, order: &'a CreatePartition<'a>) -> Reply<'a, ()> {
        Box::pin(async move { self.transport.call(at, order, Kind::Done).await.map(drop) })
    }

    fn drop_member<'a>(&'a self, at: ShardAddr, order: &'a DropPartition) -> Reply<'a, ()> {
        Box::pin(async move { self.transport.call(at, order, Kind::Done).await.map(drop) })
    }

    fn replace_member<'a>(&'a self, at: ShardAddr, order: &'a ReplaceMember) -> Reply<'a, ()> {
        Box::pin(self.order(at, order))
    }

    fn grow_group<'a>(&'a self, at: ShardAddr, order: &'a GrowGroup) -> Reply<'a, ()> {
        Box::pin(self.order(at, order))
    }

    fn pass_lead<'a>(&'a self, at: ShardAddr, order: &'a PassLead) -> Reply<'a, ()> {
        Box::pin(self.order(at, order))
    }

    fn split_partition<'a>(&'a self, at: ShardAddr, order: &'a SplitPartition) -> Reply<'a, SplitResponse> {
        Box::pin(async move {
            let reply = self.result_of(at, order, Kind::SplitResponse).await?;
            let malformed = |error: DecodeError| CallError::Refused { place: at, message: error.to_string() };
            decode::<SplitResponse>(&reply).map(SplitResponse::from).map_err(malformed)
        })
    }

    fn take_back<'a>(&'a self, at: ShardAddr, request: &'a TakeBack) -> Reply<'a, ()> {
        Box::pin(self.order(at, request))
    }

    fn renew_settings<'a>(&'a self, at: ShardAddr, order: &'a RenewSettings) -> Reply<'a, ()> {
        Box::pin(async move { self.transport.call(at, order, Kind::Done).await.map(drop) })
    }

    fn renew_features<'a>(&'a self, at: ShardAddr, order: &'a RenewDuties<'a>) -> Reply<'a, ()> {
        Box::pin(async move { self.transport.call(at, order, Kind::Done).await.map(drop) })
    }

    fn query_feed<'a>(&'a self, at: ShardAddr, request: &'a AskFeed) -> Reply<'a, FeedState> {
        Box::pin(async move {
            let reply = self.transport.call(at, request, Kind::FeedState).await?;
            let malformed = |error: DecodeError| CallError::Refused { place: at, message: error.to_string() };
            decode::<FeedState>(&reply).map(FeedState::from).map_err(malformed)
        })
    }

    fn query_member<'a>(
        &'a self,
        at: ShardAddr,
        query: &'a PartitionState,
    ) -> Reply<'a, Option<MemberState>> {
        Box::pin(async move {
            let reply = self.transport.ask(at, query).await?;
            read_state(&reply).map_err(|message| CallError::Refused { place: at, message })
        })
    }

    fn partition_row(&self, id: PartitionId) -> Reply<'_, Option<Vec<u8>>> {
        Box::pin(async move {
            let mut last = CallError::Unknown { place: self.own };
            for holder in self.nodes.holders() {
                match self.row_at(holder, id).await {
                    Ok(row) => return Ok(row),
                    Err(error) => last = error,
                }
            }
            Err(last)
        })
    }

    fn archive_up_to<'a>(&'a self, at: ShardAddr, order: &'a ArchiveUpTo) -> Reply<'a, ()> {
        Box::pin(async move {
            if at != self.own {
                return self.order(at, order).await;
            }
            let archiver = self.archive.archiver().map_err(|none| none.at(at))?;
            archiver.waiters.archive_up_to(order).await.map_err(|unfinished| unfinished_at(at, &unfinished))
        })
    }

    fn check_archive<'a>(&'a self, at: ShardAddr, order: &'a CheckArchive) -> Reply<'a, ()> {
        Box::pin(async move {
            if at != self.own {
                return self.order(at, order).await;
            }
            let archiver = self.archive.archiver().map_err(|none| none.at(at))?;
            archiver.repairs.start(*order).map_err(|unfinished| unfinished_at(at, &unfinished))
        })
    }

    fn begin_with_content<'a>(&'a self, at: ShardAddr, order: &'a BeginWithContent<'a>) -> Reply<'a, ()> {
        Box::pin(async move {
            if at != self.own {
                return self.order(at, order).await;
            }
            // A permanent error would abort the restore, and this core may soon archive again.
            let not_yet = |none: NoArchive| CallError::InProgress { place: at, message: none.to_string() };
            let archiver = self.archive.archiver().map_err(not_yet)?;
            let begun = archiver.loads.begin_with_content(order.row, &order.source);
            begun.map_err(|unfinished| unfinished_at(at, &unfinished))
        })
    }

    fn query_counts<'a>(&'a self, at: ShardAddr, query: &'a PartitionStatistics) -> Reply<'a, (u64, u64)> {
        Box::pin(async move {
            if at == self.own {
                let partition = self.shard.serving(query.partition, query.generation);
                let counts = partition.ok_or_else(|| unfinished_at(at, &ArchiverError::NotHere))?.counts();
                return Ok((counts.items, counts.bytes));
            }
            let reply = self.transport.call(at, query, Kind::PartitionCounts).await?;
            let malformed = |error: DecodeError| CallError::Refused { place: at, message: error.to_string() };
            let counts = decode::<PartitionCounts>(&reply).map_err(malformed)?;
            Ok((counts.items.into(), counts.bytes.into()))
        })
    }

    fn store_final_backup<'a>(&'a self, own: ShardAddr, backup: &'a Backup) -> Reply<'a, ()> {
        Box::pin(async move {
            let archiver = self.archive.archiver().map_err(|none| none.at(own))?;
            archiver.store_final_backup(backup).await.map_err(|unfinished| unfinished_at(own, &unfinished))
        })
    }

    fn start_archive(&self) {
        self.archive.request_start();
    }

    fn follow_timeline<'a>(
        &'a self,
        at: ShardAddr,
        order: &'a FollowTimeline,
    ) -> Reply<'a, TimelineStanding> {
        Box::pin(async move {
            if at == self.own {
                return self.archive.follow(order).await.map_err(|none| none.at(at));
            }
            let reply = self.result_of(at, order, Kind::TimelineStanding).await?;
            let malformed = |error: DecodeError| CallError::Refused { place: at, message: error.to_string() };
            decode::<TimelineStanding>(&reply).map(TimelineStanding::from).map_err(malformed)
        })
    }

    fn survey_archive<'a>(&'a self, at: ShardAddr, request: &'a SurveyArchive) -> Reply<'a, ArchiveProgress> {
        Box::pin(async move {
            if at == self.own {
                return self.archive.survey(request).await.map_err(|none| none.at(at));
            }
            let reply = self.result_of(at, request, Kind::ArchiveProgress).await?;
            let malformed = |error: DecodeError| CallError::Refused { place: at, message: error.to_string() };
            ArchiveProgress::read(&reply).map_err(malformed)
        })
    }

    fn query_archive(&self, at: ShardAddr) -> Reply<'_, ArchiveState> {
        Box::pin(async move {
            if at == self.own {
                let archived = self.archive.reported_state();
                return archived.map_err(|none| none.at(at));
            }
            let reply = self.transport.call(at, &AskArchive {}, Kind::ArchiveState).await?;
            let malformed = |error: DecodeError| CallError::Refused { place: at, message: error.to_string() };
            decode::<ArchiveState>(&reply).map(ArchiveState::from).map_err(malformed)
        })
    }
}

/// Converts a local archiver error to the one a remote call would return.
fn unfinished_at(place: ShardAddr, unfinished: &ArchiverError) -> CallError {
    let message = unfinished.to_string();
    match unfinished {
        ArchiverError::Loading(progress) => CallError::Loading { place, progress: *progress },
        ArchiverError::InProgress(_) => CallError::InProgress { place, message },
        _ => CallError::Refused { place, message },
    }
}

/// Decodes a member's state; `None` if the member is absent or not intact.
fn read_state(reply: &Frame) -> Result<Option<MemberState>, String> {
    match Kind::from_number(reply.header.kind) {
        Some(Kind::ReplicaState) => {
            let state = decode::<ReplicaState>(reply).map_err(|error| error.to_string())?;
            let members = decode_members(&state.redirect.members)
                .ok_or("a message contains an invalid group membership")?;
            let member = MemberId(state.member.into());
            let items = state.items.into();
            let timestamp = evenkeel_model::Timestamp(state.timestamp_ns.into());
            Ok(Some(MemberState { member, leased: state.leased, items, timestamp, members }))
        }
        Some(Kind::Refusal) => {
            let refusal = decode::<Refusal>(reply).map_err(|error| error.to_string())?;
            match RefusalCode::from_number(refusal.code.into()) {
                Some(RefusalCode::WrongPartition | RefusalCode::Damaged) => Ok(None),
                _ => Err(refusal.message.to_string()),
            }
        }
        _ => Err("invalid response".to_owned()),
    }
}
