//! The messages, one struct for each kind. The sender writes them from borrowed data; the receiver reads them in place.

use crate::encoder::FrameWriter;
use crate::frame::Frame;
use rkyv::api::high::{HighSerializer, HighValidator};
use rkyv::bytecheck::CheckBytes;
use rkyv::ser::allocator::ArenaHandle;
use rkyv::{Archive, Portable, Serialize, rancor};

mod admission;
mod audit;
mod batch;
mod changes;
mod control;
mod encryption;
mod enrollment;
mod features;
mod forwarded_calls;
mod gateway;
mod global_tables;
mod handshake;
mod health;
mod index_capacity;
mod items;
mod metadata;
mod nodes;
mod paths;
mod recovery;
mod region_feed;
mod replication_config;
mod samples;
mod secrets;
mod security;
mod settings;
mod splits;
mod state;
mod streams;
mod trace;
mod transactions;
mod versions;

pub use crate::encoder::encode;
pub use admission::*;
pub use audit::*;
pub use batch::*;
pub use changes::*;
pub use control::*;
pub use encryption::*;
pub use enrollment::*;
pub use features::*;
pub use forwarded_calls::*;
pub use gateway::*;
pub use global_tables::*;
pub use handshake::*;
pub use health::*;
pub use index_capacity::*;
pub use items::*;
pub use metadata::*;
pub use nodes::*;
pub use paths::*;
pub use recovery::*;
pub use region_feed::*;
pub use replication_config::*;
pub use samples::*;
pub use secrets::*;
pub use security::*;
pub use settings::*;
pub use splits::*;
pub use state::*;
pub use streams::*;
pub use trace::*;
pub use transactions::*;
pub use versions::*;

// Names from earlier releases.
#[doc(hidden)]
pub use self::RouteVersion as Word;

numbered! {
    /// A frame's message kind. Responses have the highest bit set.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    pub enum Kind {
        /// [`Hello`], the first frame of a connection's first stream.
        Hello = 0x0001,
        /// [`Get`].
        Get = 0x0002,
        /// [`Put`].
        Put = 0x0003,
        /// [`Delete`].
        Delete = 0x0004,
        /// [`Range`].
        Range = 0x0005,
        /// [`Watch`].
        Watch = 0x0006,
        /// [`PartitionStatistics`].
        PartitionStatistics = 0x0007,
        /// [`Update`].
        Update = 0x0008,
        /// [`Ping`].
        Ping = 0x0009,
        /// [`PartitionState`].
        PartitionState = 0x000A,
        /// [`ComparePartition`].
        ComparePartition = 0x000B,
        /// [`CreateTable`].
        CreateTable = 0x0010,
        /// [`DeleteTable`].
        DeleteTable = 0x0011,
        /// [`UpdateTable`].
        UpdateTable = 0x0012,
        /// [`ChangeUser`].
        ChangeUser = 0x0013,
        /// [`CreateTableWith`].
        CreateTableWith = 0x0014,
        /// [`UpdateTableWith`].
        UpdateTableWith = 0x0015,
        /// [`SetUser`].
        SetUser = 0x0016,
        /// [`CreateFullTable`].
        CreateFullTable = 0x0017,
        /// [`UpdateFullTable`].
        UpdateFullTable = 0x0018,
        /// [`WithIndexSettings`].
        WithIndexSettings = 0x0260,
        /// [`MakeLedger`].
        MakeLedger = 0x0019,
        /// [`ChangeReplicas`].
        ChangeReplicas = 0x0220,
        /// [`ExpelReplica`].
        ExpelReplica = 0x0221,
        /// [`ReplicaCall`].
        ReplicaCall = 0x0222,
        /// [`AskCatchUp`].
        AskCatchUp = 0x0223,
        /// [`CreatePartition`].
        CreatePartition = 0x0020,
        /// [`DropPartition`].
        DropPartition = 0x0021,
        /// [`RegisterNode`].
        RegisterNode = 0x0022,
        /// [`ReplaceMember`].
        ReplaceMember = 0x0023,
        /// [`Rejoin`].
        Rejoin = 0x0024,
        /// [`AcceptLoss`].
        AcceptLoss = 0x0025,
        /// [`GrowGroup`].
        GrowGroup = 0x0030,
        /// [`TakeBack`].
        TakeBack = 0x0031,
        /// [`PassLead`].
        PassLead = 0x0032,
        /// [`SplitPartition`].
        SplitPartition = 0x0033,
        /// Opens a link between two cores. `node/replication/link` defines this and all link messages, because they contain
        /// consensus types.
        Join = 0x0040,
        /// The support heartbeat between two cores.
        CoreSupport = 0x0041,
        /// A message between members of a group.
        Group = 0x0042,
        /// A chunk of a large message.
        Chunk = 0x0043,
        /// A cumulative acknowledgement of chunk bytes.
        ChunksTaken = 0x0044,
        /// The state of a member's content. One-way; older versions reject it.
        Inspection = 0x0045,
        /// The WAL positions of two cores. Handled like [`Inspection`](Kind::Inspection).
        WalReport = 0x0046,
        /// A core has no CPU headroom. Handled like [`Inspection`](Kind::Inspection).
        NoRoom = 0x0047,
        /// Accepts, votes and commit notices of several groups.
        Records = 0x0048,
        /// [`ShardReport`].
        ShardReport = 0x0050,
        /// [`ChangeNode`].
        ChangeNode = 0x0051,
        /// [`DescribeCluster`].
        DescribeCluster = 0x0052,
        /// [`ShardWishes`].
        ShardWishes = 0x0053,
        /// [`ArchiveUpTo`].
        ArchiveUpTo = 0x0054,
        /// [`BeginWithContent`].
        BeginWithContent = 0x0055,
        /// [`AskArchive`].
        AskArchive = 0x0056,
        /// [`ChangeRecovery`].
        ChangeRecovery = 0x0057,
        /// [`CutTable`].
        CutTable = 0x0058,
        /// [`RestoreTable`].
        RestoreTable = 0x0059,
        /// [`AskRestore`].
        AskRestore = 0x005A,
        /// [`CompareReference`].
        CompareReference = 0x005B,
        /// [`HealthReport`].
        HealthReport = 0x005C,
        /// [`DescribeHealth`].
        DescribeHealth = 0x005D,
        /// [`RenewSettings`].
        RenewSettings = 0x0060,
        /// [`AskSettings`].
        AskSettings = 0x0061,
        /// [`TakeShares`].
        TakeShares = 0x0062,
        /// [`AskHeat`].
        AskHeat = 0x0063,
        /// [`RenewDuties`].
        RenewDuties = 0x0064,
        /// [`ConfigureReplication`].
        ConfigureReplication = 0x0200,
        /// [`AskClock`].
        AskClock = 0x0065,
        /// [`RequestBatch`].
        RequestBatch = 0x0066,
        /// [`AskVersions`].
        AskVersions = 0x0070,
        /// [`AdoptFormats`].
        AdoptFormats = 0x0071,
        /// [`Traced`].
        Traced = 0x0080,
        /// [`KeepTrace`].
        KeepTrace = 0x0081,
        /// [`FindTrace`].
        FindTrace = 0x0082,
        /// [`AskSlowest`].
        AskSlowest = 0x0083,
        /// [`RecordSample`].
        RecordSample = 0x0084,
        /// [`ReadSamples`].
        ReadSamples = 0x0085,
        /// [`LookUps`].
        LookUps = 0x0090,
        /// [`AskLed`].
        AskLed = 0x0091,
        /// [`CompareMaps`].
        CompareMaps = 0x0092,
        /// [`AskMetadata`].
        AskMetadata = 0x0093,
        /// [`TakeChanges`].
        TakeChanges = 0x00A0,
        /// [`AskFeed`].
        AskFeed = 0x00A1,
        /// [`ReadChanges`].
        ReadChanges = 0x00A2,
        /// [`ListStreamShards`].
        ListStreamShards = 0x0250,
        /// [`SeekStream`].
        SeekStream = 0x0251,
        /// [`RangeOfIndex`].
        RangeOfIndex = 0x00A3,
        /// [`WeighCollection`].
        WeighCollection = 0x00A4,
        /// [`MergeRows`].
        MergeRows = 0x0210,
        /// [`DigestRange`].
        DigestRange = 0x0211,
        /// [`RewriteKey`].
        RewriteKey = 0x0212,
        /// [`ToPartition`].
        ToPartition = 0x0213,
        /// [`AskPartitionReport`].
        AskPartitionReport = 0x0214,
        /// [`VerifyReplicas`].
        VerifyReplicas = 0x0215,
        /// [`Prepare`].
        Prepare = 0x00B0,
        /// [`Finish`].
        Finish = 0x00B1,
        /// [`GetTogether`].
        GetTogether = 0x00B2,
        /// [`ChangeSecurity`].
        ChangeSecurity = 0x00C8,
        /// [`CreateTableWithPolicy`].
        CreateTableWithPolicy = 0x00F8,
        /// [`ReadRevocations`]
        ReadRevocations = 0x00D4,
        /// [`ListCredentials`]
        ListCredentials = 0x00D5,
        /// [`ResealSecret`]
        ResealSecret = 0x00D6,
        /// [`CallRegion`].
        CallRegion = 0x0230,
        /// [`PollRegionCall`].
        PollRegionCall = 0x0231,
        /// [`RegionRequest`].
        RegionRequest = 0x0232,
        /// [`PingRegion`].
        PingRegion = 0x0233,
        /// [`AskPeerTrust`].
        AskPeerTrust = 0x0234,
        /// [`ForwardCall`].
        ForwardCall = 0x0240,
        /// [`DeliverCall`].
        DeliverCall = 0x0241,
        /// [`TakeCall`].
        TakeCall = 0x0242,
        /// [`FinishCall`].
        FinishCall = 0x0243,
        /// [`OnBehalf`].
        OnBehalf = 0x00E0,
        /// [`AppendAudit`].
        AppendAudit = 0x00E1,
        /// [`ReadAudit`].
        ReadAudit = 0x00E2,
        /// [`AskEncryption`].
        AskEncryption = 0x00D8,
        /// [`AskKeyProof`].
        AskKeyProof = 0x00DF,
        /// [`ChangeKeys`].
        ChangeKeys = 0x00D9,
        /// [`Detour`].
        Detour = 0x0270,
        /// [`Detoured`].
        Detoured = 0x0271,
        /// [`LocateNode`].
        LocateNode = 0x0272,
        /// [`ComparePerformance`].
        ComparePerformance = 0x0273,
        /// [`AskMembership`].
        AskMembership = 0x0290,
        /// [`FormCluster`].
        FormCluster = 0x0291,
        /// [`Enroll`].
        Enroll = 0x0292,
        /// [`AskRebuild`].
        AskRebuild = 0x0293,
        /// [`AskRuns`].
        AskRuns = 0x02A0,
        /// [`Welcome`].
        Welcome = 0x8001,
        /// [`GetResponse`].
        GetResponse = 0x8002,
        /// [`Written`], to put, delete and update.
        Written = 0x8003,
        /// [`ConditionFailed`], to put, delete and update.
        ConditionFailed = 0x8004,
        /// [`Page`], for table and local index range reads.
        Page = 0x8005,
        /// [`CountedPage`].
        CountedPage = 0x8280,
        /// [`RoutesUnchanged`].
        RoutesUnchanged = 0x8281,
        /// [`Changed`].
        Changed = 0x8006,
        /// [`PartitionCounts`].
        PartitionCounts = 0x8007,
        /// [`ReplicaState`].
        ReplicaState = 0x800A,
        /// [`CompareResponse`].
        CompareResponse = 0x800B,
        /// [`Table`], for creating, updating or deleting a table, and for creating the ledger.
        Table = 0x8010,
        /// [`GlobalTable`].
        GlobalTable = 0x8220,
        /// [`ReplicaReply`].
        ReplicaReply = 0x8222,
        /// [`CatchUp`].
        CatchUp = 0x8223,
        /// [`Done`], for commands that return no data: those on users, partitions, nodes, membership, leadership,
        /// settings, table features, formats and traces, split requests, and finishing a transaction.
        Done = 0x8020,
        /// [`LossAccepted`].
        LossAccepted = 0x8021,
        /// [`SplitResponse`].
        SplitResponse = 0x8033,
        /// The response to [`Join`](Kind::Join).
        Joined = 0x8040,
        /// [`ShardReportAck`].
        ShardReportAck = 0x8050,
        /// [`ClusterState`].
        ClusterState = 0x8052,
        /// [`ArchiveState`].
        ArchiveState = 0x8056,
        /// [`Recovery`].
        Recovery = 0x8057,
        /// [`TableRestorePoint`].
        TableRestorePoint = 0x8058,
        /// [`Restoring`].
        Restoring = 0x805A,
        /// [`ReferenceCompared`].
        ReferenceCompared = 0x805B,
        /// [`HealthReportAck`].
        HealthReportAck = 0x805C,
        /// [`ClusterHealth`].
        ClusterHealth = 0x805D,
        /// [`KnownSettings`].
        KnownSettings = 0x8061,
        /// [`Shares`].
        Shares = 0x8062,
        /// [`Heat`].
        Heat = 0x8063,
        /// [`Clock`].
        Clock = 0x8065,
        /// [`ReplicationConfigured`].
        ReplicationConfigured = 0x8200,
        /// [`ResponseBatch`].
        ResponseBatch = 0x8066,
        /// [`Versions`].
        Versions = 0x8070,
        /// [`TraceParts`].
        TraceParts = 0x8082,
        /// [`Slowest`].
        Slowest = 0x8083,
        /// [`Samples`].
        Samples = 0x8085,
        /// [`CallOutcome`].
        CallOutcome = 0x8240,
        /// [`TakenCall`].
        TakenCall = 0x8242,
        /// [`LookupResponse`], also to a request that only another member can answer.
        LookupResponse = 0x8090,
        /// [`LedResponse`].
        LedResponse = 0x8091,
        /// [`MapsCompared`].
        MapsCompared = 0x8092,
        /// [`MetadataState`].
        MetadataState = 0x8093,
        /// [`ChangesAck`].
        ChangesAck = 0x80A0,
        /// [`FeedState`].
        FeedState = 0x80A1,
        /// [`Changes`].
        Changes = 0x80A2,
        /// [`CollectionWeight`].
        CollectionWeight = 0x80A4,
        /// [`RowsMerged`].
        RowsMerged = 0x8210,
        /// [`RangeDigest`].
        RangeDigest = 0x8211,
        /// [`PartitionReport`].
        PartitionReport = 0x8214,
        /// [`VerifyProgress`].
        VerifyProgress = 0x8215,
        /// [`Prepared`].
        Prepared = 0x80B0,
        /// [`TransactGetResponse`].
        TransactGetResponse = 0x80B2,
        /// [`SecurityChanged`].
        SecurityChanged = 0x80C8,
        /// [`Revocations`]
        Revocations = 0x80D4,
        /// [`CredentialReports`]
        CredentialReports = 0x80D5,
        /// [`RegionResponse`].
        RegionResponse = 0x8230,
        /// [`RegionCallPending`].
        RegionCallPending = 0x8231,
        /// [`RegionPong`].
        RegionPong = 0x8233,
        /// [`PeerTrust`].
        PeerTrust = 0x8234,
        /// [`AuditAck`].
        AuditAck = 0x80E1,
        /// [`AuditPage`].
        AuditPage = 0x80E2,
        /// [`EncryptionState`].
        EncryptionState = 0x80D8,
        /// [`KeyProof`].
        KeyProof = 0x80DF,
        /// [`Rejoining`].
        Rejoining = 0x8024,
        /// [`NodeLocation`].
        NodeLocation = 0x8272,
        /// [`Performance`].
        Performance = 0x8273,
        /// [`Membership`].
        Membership = 0x8290,
        /// [`Enrolled`].
        Enrolled = 0x8292,
        /// [`RebuildState`].
        RebuildState = 0x8293,
        /// [`RunCount`].
        RunCount = 0x82A0,
        /// [`Redirect`], to a request that only another member can answer.
        Redirect = 0xFFFE,
        /// [`crate::Refusal`], to anything.
        Refusal = 0xFFFF,
    }
}

/// A message of one kind.
pub trait Message: for<'a> Serialize<HighSerializer<FrameWriter, ArenaHandle<'a>, rancor::Panic>> {
    /// The kind in the frame header.
    const KIND: Kind;
}

/// Assigns each message its kind.
#[macro_export]
macro_rules! kinds {
    ($($message:ty => $kind:ident),* $(,)?) => {
        $(impl $crate::Message for $message {
            const KIND: $crate::Kind = $crate::Kind::$kind;
        })*
    };
}

kinds!(
    Hello => Hello, Welcome => Welcome,
    Get<'_> => Get, GetResponse<'_> => GetResponse,
    Put<'_> => Put, Delete<'_> => Delete, Update<'_> => Update, Written<'_> => Written,
    ConditionFailed<'_> => ConditionFailed,
    Range<'_> => Range, Page<'_> => Page,
    CountedPage<'_> => CountedPage, RoutesUnchanged => RoutesUnchanged,
    Watch => Watch, Changed => Changed,
    PartitionStatistics => PartitionStatistics, PartitionCounts => PartitionCounts,
    PartitionState => PartitionState, ReplicaState => ReplicaState, AskRuns => AskRuns, RunCount => RunCount,
    ComparePartition => ComparePartition, CompareResponse => CompareResponse,
    Ping => Ping, Redirect => Redirect,
    RegisterNode => RegisterNode, Rejoin => Rejoin, Rejoining => Rejoining,
    ReplaceMember => ReplaceMember, GrowGroup => GrowGroup, TakeBack => TakeBack,
    PassLead => PassLead,
    ChangeSecurity => ChangeSecurity, SecurityChanged => SecurityChanged,
    AcceptLoss => AcceptLoss, LossAccepted => LossAccepted,
    CreateTable => CreateTable, UpdateTable => UpdateTable, DeleteTable => DeleteTable,
    CreateTableWith => CreateTableWith, UpdateTableWith => UpdateTableWith, ChangeUser => ChangeUser,
    SetUser => SetUser, Table<'_> => Table,
    CreateTableWithPolicy<'_> => CreateTableWithPolicy, WithIndexSettings<'_> => WithIndexSettings,
    CreateFullTable<'_> => CreateFullTable, UpdateFullTable => UpdateFullTable, MakeLedger => MakeLedger,
    RenewDuties<'_> => RenewDuties, AskClock => AskClock, Clock => Clock,
    TakeChanges<'_> => TakeChanges, ChangesAck => ChangesAck, AskFeed => AskFeed, FeedState => FeedState,
    ListStreamShards => ListStreamShards, SeekStream => SeekStream,
    ReadChanges => ReadChanges, Changes<'_> => Changes, RangeOfIndex<'_> => RangeOfIndex,
    WeighCollection<'_> => WeighCollection, CollectionWeight => CollectionWeight,
    Prepare<'_> => Prepare, Prepared<'_> => Prepared, Finish<'_> => Finish,
    GetTogether => GetTogether, TransactGetResponse<'_> => TransactGetResponse,
    CreatePartition<'_> => CreatePartition, DropPartition => DropPartition, Done => Done,
    ShardReport => ShardReport, ShardReportAck => ShardReportAck,
    HealthReport => HealthReport, HealthReportAck => HealthReportAck,
    DescribeHealth => DescribeHealth, ClusterHealth => ClusterHealth,
    ChangeNode => ChangeNode, DescribeCluster => DescribeCluster, ClusterState => ClusterState,
    SplitPartition => SplitPartition, SplitResponse => SplitResponse, ShardWishes => ShardWishes,
    AskHeat => AskHeat, Heat => Heat, TakeShares => TakeShares, Shares => Shares,
    RenewSettings => RenewSettings, AskSettings => AskSettings, KnownSettings => KnownSettings,
    AskVersions => AskVersions, Versions => Versions, AdoptFormats => AdoptFormats,
    Traced<'_> => Traced, KeepTrace => KeepTrace, FindTrace => FindTrace, TraceParts => TraceParts,
    RequestBatch => RequestBatch, ResponseBatch => ResponseBatch,
    AskSlowest => AskSlowest, Slowest => Slowest,
    RecordSample => RecordSample, ReadSamples => ReadSamples, Samples => Samples,
    LookUps<'_> => LookUps, LookupResponse<'_> => LookupResponse, AskLed => AskLed, LedResponse => LedResponse,
    CompareMaps => CompareMaps, MapsCompared => MapsCompared,
    AskMetadata => AskMetadata, MetadataState => MetadataState,
    ArchiveUpTo => ArchiveUpTo, BeginWithContent<'_> => BeginWithContent,
    AskArchive => AskArchive, ArchiveState => ArchiveState,
    ChangeRecovery => ChangeRecovery, Recovery => Recovery, CutTable => CutTable, TableRestorePoint => TableRestorePoint,
    RestoreTable => RestoreTable, AskRestore => AskRestore, Restoring => Restoring,
    AskEncryption => AskEncryption, ChangeKeys => ChangeKeys, EncryptionState => EncryptionState,
    AskKeyProof => AskKeyProof, KeyProof => KeyProof,
    CompareReference => CompareReference, ReferenceCompared => ReferenceCompared,
);

/// Why a frame's body is not the message wanted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Another kind of message.
    #[error("message of kind {found:#06x}, expected {expected:?}")]
    Kind {
        /// The kind found.
        found: u16,
        /// The kind wanted.
        expected: Kind,
    },
    /// The archive is malformed.
    #[error("malformed message: {0}")]
    Malformed(String),
}

/// The message in a frame, validated, read in place.
///
/// # Errors
/// Another kind, or an archive that is not valid.
pub fn decode<M>(frame: &Frame) -> Result<&M::Archived, DecodeError>
where
    M: Message + Archive,
    M::Archived: Portable + for<'a> CheckBytes<HighValidator<'a, rancor::Error>>,
{
    if frame.header.kind != M::KIND as u16 {
        return Err(DecodeError::Kind { found: frame.header.kind, expected: M::KIND });
    }
    rkyv::access::<M::Archived, rancor::Error>(&frame.body)
        .map_err(|error| DecodeError::Malformed(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{self, HEADER_BYTES};
    use crate::refusal::{Refusal, RefusalCode};
    use bytes::Bytes;
    use evenkeel_model::item::ReturnContent;
    use evenkeel_model::{Generation, MemberId, MemberKind, NodeId, PartitionId, ShardAddr, ShardId, Slot};

    #[test]
    fn messages_of_version_2_are_frozen() {
        let get = Get { partition: PartitionId(7), generation: Generation(2), consistent: true, key: b"key" };
        let refusal = Refusal::new(RefusalCode::Overloaded, "later");
        let attempt = Attempt::First(WriteToken { session: 0x21, sequence: 0x31, lowest: 0x11 });
        let terms = WriteOptions { return_old: ReturnContent::Item, attempt, ..WriteOptions::default() };
        let delete = Delete { partition: PartitionId(7), generation: Generation(2), terms, key: b"key" };
        let hex = |bytes: Bytes| evenkeel_model::hex::Hex(&bytes[HEADER_BYTES..]).to_string();
        assert_eq!(hex(encode(&get, 1, 0)), "6b657907000000000000000200000001f0ffffff03000000");
        assert_eq!(hex(encode(&refusal, 1, 0)), "02006c61746572ffffff");
        assert_eq!(
            hex(encode(&delete, 1, 0)),
            "6b657907000000000000000200000001000001\
             21000000000000000000000000000000\
             31000000000000001100000000000000\
             000000000000000000c4ffffff03000000",
            "as when a write was wanted back or not, and named or not"
        );
        let place = ShardAddr { node: NodeId(0x11), shard: ShardId(0x21) };
        assert_eq!(hex(encode(&Rejoin { place, incarnation: 5 }, 1, 0)), "1100000021000500000000000000");
        let (partition, generation, lost) = (PartitionId(7), Generation(2), MemberId(3));
        let replace = ReplaceMember { partition, generation, lost, to: place, kind: MemberKind::Log };
        assert_eq!(hex(encode(&replace, 1, 0)), "0700000000000000020000000300000011000000210001");
    }

    #[test]
    fn a_truncated_or_flipped_archive_never_panics() {
        let rows = vec![Row { key: b"a", item: b"b" }, Row { key: b"c", item: b"d" }];
        let whole = frame::open(encode(
            &Page { applied: Slot(1), more: false, scanned: 2, scanned_bytes: 2, last: Some(b"c"), rows },
            1,
            0,
        ))
        .unwrap();
        for at in 0..whole.body.len() {
            for flip in [1u8, 0x80, 0xFF] {
                let mut body = whole.body.to_vec();
                body[at] ^= flip;
                let flipped = Frame { header: whole.header, body: body.into() };
                if let Ok(page) = decode::<Page>(&flipped) {
                    let _ = page.rows.iter().map(|row| row.item.len()).sum::<usize>();
                }
            }
            let cut = Frame { header: whole.header, body: whole.body.slice(..at) };
            let _ = decode::<Page>(&cut);
        }
    }

    #[test]
    fn every_kind_is_found_by_its_number() {
        let known: Vec<u16> = (0..=u16::MAX).filter(|&number| Kind::from_number(number).is_some()).collect();
        assert!(known.iter().all(|&number| Kind::from_number(number).unwrap() as u16 == number));
        assert_eq!((known.len(), Kind::from_number(Refusal::KIND as u16)), (198, Some(Kind::Refusal)));
    }
}
