//! The one declaration of every message kind: `Type = number, access rule, properties;`.
//!
//! A request stands in the block of its [`Class`], and each class has an enum of its kinds. Dispatch, authorization and
//! auditing match on those without a wildcard, so a new kind does not compile until each of them handles it.
//!
//! The type's name is also the kind's name in metrics and audit events, so a released name is as fixed as its number.
//! A kind that neither this release nor the previous one sends is deleted, and marked `retired` in `kinds/released.txt`,
//! which keeps its number reserved.

use crate::Refusal;
use crate::message::*;
use crate::tagged::TAGGED_BIT;
use crate::write_batch::{WriteBatch, WriteBatchResponse};

const RESPONSE_BIT: u16 = 0x8000;

/// Who may send a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Every certificate of the cluster.
    Anyone,
    /// Administrators, routers, nodes, and users with the permission.
    Items,
    /// Administrators, routers, and users with the permission.
    Tables,
    /// Administrators and all servers.
    Monitor,
    Router,
    RouterOnly,
    RouterOrNode,
    Admin,
    Node,
    /// No certificate of this cluster.
    Never,
}

struct Properties {
    /// It has a latency histogram. Control requests and long polls have none.
    timed: bool,
    /// It gets no response, and is not counted as a request.
    one_way: bool,
    /// Its handler reads [tagged fields](crate::tagged).
    tagged: bool,
    /// A removed node may still send it, to find the catalogue's leader and be told to stop.
    open_to_removed: bool,
}

/// Implements [`Message`] for types that are named after their kind.
#[macro_export]
macro_rules! messages {
    ($($name:ident $(<$lifetime:lifetime>)?),* $(,)?) => {
        $(impl $crate::Message for $name $(<$lifetime>)? {
            const KIND: $crate::Kind = $crate::Kind::$name;
        })*
    };
}

/// There is no default rule, so a request does not compile without one.
macro_rules! kinds {
    (
        $($(#[$doc:meta])* requests $class:ident($class_kind:ident) {
            $($request:ident $(<$a:lifetime>)? = $request_number:literal, $($request_options:ident),+;)*
        })*
        responses { $($response:ident $(<$b:lifetime>)? = $response_number:literal;)* }
        links { $($link:ident = $link_number:literal, $($link_options:ident),+;)* }
    ) => {
        messages!($($($request $(<$a>)?,)*)* $($response $(<$b>)?,)*);
        const _: () = {
            $($(assert!((Kind::$request as u16) < TAGGED_BIT);)*)*
            $($(assert!(Class::$class($class_kind::$request).allows(Kind::$request.rule()));)*)*
            $(assert!(Kind::$response as u16 > RESPONSE_BIT);)*
        };
        kinds! {
            $($($request = $request_number, $($request_options),+;)*)*
            $($response = $response_number, Never;)*
            $($link = $link_number, $($link_options),+;)*
        }

        /// What a request is for, with its kind.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Class {
            $($(#[$doc])* $class($class_kind),)*
        }

        $(
            $(#[$doc])*
            #[derive(Clone, Copy, Debug, PartialEq, Eq)]
            pub enum $class_kind {
                $($request,)*
            }
        )*

        impl Kind {
            /// Responses and the messages of replication links have no class.
            #[inline]
            pub const fn class(self) -> Option<Class> {
                match self {
                    $($(Kind::$request => Some(Class::$class($class_kind::$request)),)*)*
                    $(Kind::$response)|* | $(Kind::$link)|* => None,
                }
            }

            /// Whether a number is that of a one-way message on a link between cores.
            #[inline]
            pub const fn is_link_message(number: u16) -> bool {
                match number {
                    $($link_number => Kind::$link.properties().one_way,)*
                    _ => false,
                }
            }
        }
    };
    ($($name:ident = $number:literal, $rule:ident $(, $property:ident)*;)*) => {
        /// A frame's message kind. Responses have the highest bit set.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[repr(u16)]
        pub enum Kind {
            $($name = $number,)*
        }

        impl Kind {
            /// Every kind, the most frequent requests first.
            pub const ALL: &[Kind] = &[$(Kind::$name),*];

            /// The kind of a frame with this number, if known. Tagged fields do not change the kind.
            pub fn from_number(number: u16) -> Option<Kind> {
                match number {
                    $($number => Some(Kind::$name),)*
                    _ => Kind::from_tagged_number(number),
                }
            }

            /// Who may send it.
            #[inline]
            pub const fn rule(self) -> Rule {
                match self {
                    $(Kind::$name => Rule::$rule,)*
                }
            }

            const fn properties(self) -> Properties {
                const NONE: Properties =
                    Properties { timed: false, one_way: false, tagged: false, open_to_removed: false };
                match self {
                    $(Kind::$name => Properties { $($property: true,)* ..NONE },)*
                }
            }
        }
    };
}

// Counters are searched in this order, so the frequent kinds come first. The rest of a class is ordered by number.
kinds! {
    /// Reads or writes the items of a partition. Only these can be traced.
    requests Item(ItemKind) {
        Get<'_> = 0x0002, Items, timed;
        Put<'_> = 0x0003, Items, timed;
        Delete<'_> = 0x0004, Items, timed;
        Update<'_> = 0x0008, Items, timed;
        Range<'_> = 0x0005, Items, timed;
        RangeOfIndex<'_> = 0x00A3, Items, timed;
        SearchVectors<'_> = 0x02B0, Items, timed;
        Prepare<'_> = 0x00B0, Items, timed;
        Finish<'_> = 0x00B1, Items, timed;
        GetTogether = 0x00B2, Items, timed;
    }
    /// Follows routes, or is passed on to a partition. These are frequent too.
    requests Routing(RoutingKind) {
        LookUps<'_> = 0x0090, Anyone, timed;
        TakeChanges<'_> = 0x00A0, Node, timed;
        // Each of its writes is authorized.
        WriteBatch = 0x0390, Anyone;
        ToPartition<'_> = 0x0213, Node;
        // The destination authorizes the request within a detour.
        Detour<'_> = 0x0270, Anyone;
        Detoured<'_> = 0x0271, Node;
    }
    /// Accompanies item requests, but accesses no item itself.
    requests Auxiliary(AuxiliaryKind) {
        Traced<'_> = 0x0080, Items, timed;
        PartitionStatistics = 0x0007, Items;
        KeepTrace = 0x0081, Items;
        WeighCollection<'_> = 0x00A4, Items;
        CancelWrite<'_> = 0x0310, Items;
        FindWrite<'_> = 0x0311, Items;
        FindTransaction<'_> = 0x0312, Items;
    }
    /// Describes or reads a partition's stream.
    requests Stream(StreamKind) {
        AskFeed = 0x00A1, Items;
        ReadChanges = 0x00A2, Items;
        ListStreamShards = 0x0250, Items;
        SeekStream = 0x0251, Items;
    }
    /// Creates, restores or updates a table, as a [`TableCommand`](crate::table_command::TableCommand).
    requests Command(CommandKind) {
        CreateTable = 0x0010, Tables;
        UpdateTable = 0x0012, Tables;
        CreateTableWith = 0x0014, Tables;
        UpdateTableWith = 0x0015, Tables;
        CreateFullTable<'_> = 0x0017, Tables, tagged;
        UpdateFullTable = 0x0018, Tables, tagged;
        RestoreTable = 0x0059, Router, tagged;
        CreateTableWithPolicy<'_> = 0x00F8, Router, tagged;
        WithIndexSettings<'_> = 0x0260, Router, tagged;
    }
    /// Manages a table in another way.
    requests Table(TableKind) {
        DeleteTable = 0x0011, Tables, tagged;
        MakeLedger = 0x0019, Tables;
        ChangeRecovery = 0x0057, Tables;
        CutTable = 0x0058, Tables;
        AskRestore = 0x005A, Tables;
        ChangeReplicas = 0x0220, Tables;
        ListSystemBackups = 0x03E2, Router;
    }
    /// Manages the cluster.
    requests Admin(AdminKind) {
        ComparePartition = 0x000B, Admin;
        ChangeUser = 0x0013, Admin;
        SetUser = 0x0016, Admin;
        AcceptLoss = 0x0025, Admin;
        ChangeNode = 0x0051, Admin;
        CompareReference = 0x005B, Admin;
        AdoptFormats = 0x0071, Admin;
        ChangeSecurity = 0x00C8, Admin;
        ListCredentials = 0x00D5, Admin;
        ResealSecret = 0x00D6, Admin;
        ChangeKeys = 0x00D9, Admin;
        ReadAudit = 0x00E2, Admin;
        VerifyReplicas = 0x0215, Admin;
        ExpelReplica = 0x0221, Admin;
        FormCluster = 0x0291, Admin;
        DrainNodes = 0x02C0, Admin;
        DiscardStream = 0x0340, Admin;
    }
    /// Reports to the control plane, or queries it.
    requests Control(ControlKind) {
        DescribeCluster = 0x0052, Monitor;
        ShardWishes = 0x0053, Node;
        DescribeHealth = 0x005D, Monitor;
        ReplicaCall = 0x0222, Node;
        AskCatchUp = 0x0223, Anyone;
        AskRebuild = 0x0293, Node;
        DescribeWaits = 0x02C1, Monitor;
        ReadSteps = 0x02E0, RouterOnly;
        RecordStep = 0x02E1, RouterOnly;
        MeasureTables = 0x03B1, Monitor;
        ReportHole = 0x03E0, RouterOnly;
    }
    /// Runs or monitors the cluster. It needs no user's permission, and only its denial is audited.
    requests Cluster(ClusterKind) {
        Hello = 0x0001, Anyone, open_to_removed;
        Ping = 0x0009, Anyone, one_way;
        PartitionState = 0x000A, Monitor;
        CreatePartition<'_> = 0x0020, Node;
        DropPartition = 0x0021, Node;
        RegisterNode = 0x0022, Node, open_to_removed;
        ReplaceMember = 0x0023, Node;
        Rejoin = 0x0024, Node;
        GrowGroup = 0x0030, Node;
        TakeBack = 0x0031, Node;
        PassLead = 0x0032, Node;
        SplitPartition = 0x0033, Node;
        FollowTimeline = 0x0388, Node;
        ArchiveUpTo = 0x0054, Node;
        BeginWithContent<'_> = 0x0055, Node;
        AskArchive = 0x0056, Monitor;
        SurveyArchive = 0x0380, Node;
        DescribeRestorable = 0x0381, Monitor;
        CheckArchive = 0x03E1, Node;
        HealthReport = 0x005C, Node, open_to_removed;
        RenewSettings = 0x0060, Node;
        AskSettings = 0x0061, Monitor;
        TakeShares = 0x0062, RouterOrNode;
        AskHeat = 0x0063, Monitor;
        RenewDuties<'_> = 0x0064, Node;
        AskClock = 0x0065, Monitor;
        RequestBatch = 0x0066, Node, open_to_removed;
        AskVersions = 0x0070, Monitor;
        FindTrace = 0x0082, Monitor;
        AskSlowest = 0x0083, Monitor;
        RecordSample = 0x0084, RouterOnly;
        ReadSamples = 0x0085, Monitor;
        AskLed = 0x0091, Monitor;
        CompareMaps = 0x0092, Monitor;
        AskMetadata = 0x0093, Anyone;
        ReadRevocations = 0x00D4, Anyone;
        AskEncryption = 0x00D8, Monitor;
        AskKeyProof = 0x00DF, Node;
        OnBehalf = 0x00E0, RouterOnly;
        AppendAudit = 0x00E1, Monitor;
        ConfigureReplication = 0x0200, Node;
        // The requests with `Never` are accepted only from a gateway.
        MergeRows<'_> = 0x0210, Never;
        DigestRange = 0x0211, Never;
        RewriteKey = 0x0212, Never;
        AskPartitionReport = 0x0214, Node;
        CallRegion<'_> = 0x0230, Node;
        PollRegionCall = 0x0231, Node;
        RegionRequest<'_> = 0x0232, Never;
        PingRegion = 0x0233, Monitor;
        AskPeerTrust = 0x0234, Monitor;
        ForwardCall = 0x0240, RouterOnly;
        DeliverCall = 0x0241, Node;
        TakeCall = 0x0242, RouterOnly;
        FinishCall = 0x0243, RouterOnly;
        LocateNode = 0x0272, Anyone;
        ComparePerformance = 0x0273, Node;
        AskMembership = 0x0290, Monitor, open_to_removed;
        Enroll = 0x0292, Node;
        AskRuns = 0x02A0, Monitor;
        AskPanic = 0x03A0, Monitor;
        RelayedReport = 0x03B0, Node;
    }
    responses {
        Welcome = 0x8001;
        GetResponse<'_> = 0x8002;
        Written<'_> = 0x8003;
        ConditionFailed<'_> = 0x8004;
        Page<'_> = 0x8005;
        PartitionCounts = 0x8007;
        ReplicaState = 0x800A;
        CompareResponse = 0x800B;
        Table<'_> = 0x8010;
        Done = 0x8020;
        LossAccepted = 0x8021;
        Rejoining = 0x8024;
        SplitResponse = 0x8033;
        ClusterState = 0x8052;
        ArchiveState = 0x8056;
        TimelineStanding = 0x8388;
        Recovery = 0x8057;
        TableRestorePoint = 0x8058;
        Restoring = 0x805A;
        ReferenceCompared = 0x805B;
        HealthReportAck = 0x805C;
        ClusterHealth = 0x805D;
        KnownSettings = 0x8061;
        Shares = 0x8062;
        Heat = 0x8063;
        Clock = 0x8065;
        ResponseBatch = 0x8066;
        Versions = 0x8070;
        TraceParts = 0x8082;
        Slowest = 0x8083;
        Samples = 0x8085;
        LookupResponse<'_> = 0x8090;
        LedResponse = 0x8091;
        MapsCompared = 0x8092;
        MetadataState = 0x8093;
        ChangesAck = 0x80A0;
        FeedState = 0x80A1;
        Changes<'_> = 0x80A2;
        CollectionWeight = 0x80A4;
        Prepared<'_> = 0x80B0;
        TransactGetResponse<'_> = 0x80B2;
        SecurityChanged = 0x80C8;
        Revocations = 0x80D4;
        CredentialReports = 0x80D5;
        EncryptionState = 0x80D8;
        KeyProof = 0x80DF;
        AuditAck = 0x80E1;
        AuditPage = 0x80E2;
        ReplicationConfigured = 0x8200;
        RowsMerged = 0x8210;
        RangeDigest = 0x8211;
        PartitionReport = 0x8214;
        VerifyProgress = 0x8215;
        GlobalTable = 0x8220;
        ReplicaReply = 0x8222;
        CatchUp = 0x8223;
        RegionResponse<'_> = 0x8230;
        RegionCallPending = 0x8231;
        RegionPong = 0x8233;
        PeerTrust = 0x8234;
        CallOutcome = 0x8240;
        TakenCall = 0x8242;
        NodeLocation = 0x8272;
        Performance = 0x8273;
        CountedPage<'_> = 0x8280;
        RoutesUnchanged = 0x8281;
        Membership = 0x8290;
        Enrolled = 0x8292;
        RebuildState = 0x8293;
        RunCount = 0x82A0;
        Neighbours<'_> = 0x82B0;
        Waits = 0x82C1;
        RecordedSteps = 0x82E0;
        StreamDiscarded = 0x8340;
        ArchiveProgress = 0x8380;
        Restorable = 0x8381;
        WriteBatchResponse = 0x8390;
        LastPanic = 0x83A0;
        TableSizes = 0x83B1;
        SystemBackups = 0x83E2;
        Redirect = 0xFFFE;
        Refusal = 0xFFFF;
    }
    // `node/replication/link` defines these messages, because they contain consensus types.
    links {
        Join = 0x0040, Node;
        CoreSupport = 0x0041, Node, one_way;
        Group = 0x0042, Node, one_way;
        Chunk = 0x0043, Node, one_way;
        ChunksTaken = 0x0044, Node, one_way;
        Inspection = 0x0045, Node, one_way;
        WalReport = 0x0046, Node, one_way;
        NoRoom = 0x0047, Node, one_way;
        Records = 0x0048, Node, one_way;
        DiskSpace = 0x0049, Node, one_way;
        SlowDrive = 0x004A, Node, one_way;
        Joined = 0x8040, Never;
    }
}

impl Class {
    /// Whether a kind of this class may have this rule. In another class it would escape the permissions of users, or
    /// the audit log.
    const fn allows(self, rule: Rule) -> bool {
        match rule {
            Rule::Items => matches!(self, Class::Item(_) | Class::Auxiliary(_) | Class::Stream(_)),
            Rule::Tables | Rule::Router => matches!(self, Class::Command(_) | Class::Table(_)),
            Rule::Admin => matches!(self, Class::Admin(_)),
            Rule::Anyone
            | Rule::Monitor
            | Rule::RouterOnly
            | Rule::RouterOrNode
            | Rule::Node
            | Rule::Never => {
                matches!(self, Class::Routing(_) | Class::Control(_) | Class::Cluster(_))
            }
        }
    }
}

impl Kind {
    /// The requests that get a response.
    pub const COUNTED: [Kind; select(false).1] = *select(false).0.first_chunk().expect("a subset");
    /// The requests with a latency histogram.
    pub const TIMED: [Kind; select(true).1] = *select(true).0.first_chunk().expect("a subset");

    /// Whether the certificate of a removed node is accepted for this request.
    pub const fn is_open_to_removed_nodes(self) -> bool {
        self.properties().open_to_removed
    }

    pub(crate) const fn accepts_fields(self) -> bool {
        self.properties().tagged
    }

    #[cold]
    fn from_tagged_number(number: u16) -> Option<Kind> {
        Kind::ALL.iter().copied().find(|&kind| kind as u16 | TAGGED_BIT == number && kind.accepts_fields())
    }
}

/// An array that starts with the counted or timed requests, and their count.
const fn select(only_timed: bool) -> ([Kind; Kind::ALL.len()], usize) {
    let mut selected = [Kind::Get; Kind::ALL.len()];
    let mut count = 0;
    let mut rest = Kind::ALL;
    while let [kind, others @ ..] = rest {
        let Properties { timed, one_way, .. } = kind.properties();
        if (*kind as u16) < RESPONSE_BIT && !one_way && (timed || !only_timed) {
            selected[count] = *kind;
            count += 1;
        }
        rest = others;
    }
    (selected, count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_kinds_keep_their_number_name_rule_and_metrics() {
        for line in include_str!("kinds/released.txt").lines() {
            let kind = Kind::from_number(u16::from_str_radix(&line[..4], 16).unwrap());
            assert_eq!(kind.is_none(), line.ends_with(" retired"), "{line}");
            let Some(kind) = kind else { continue };
            let counted = if Kind::COUNTED.contains(&kind) { " counted" } else { "" };
            let timed = if Kind::TIMED.contains(&kind) { " timed" } else { "" };
            assert_eq!(format!("{:04X} {kind:?} {:?}{counted}{timed}", kind as u16, kind.rule()), line);
        }
    }

    #[test]
    fn a_tagged_number_is_unknown_unless_its_kind_reads_fields() {
        for &kind in Kind::ALL.iter().filter(|&&kind| kind as u16 & TAGGED_BIT == 0) {
            assert_eq!(Kind::from_number(kind as u16 | TAGGED_BIT), kind.accepts_fields().then_some(kind));
        }
    }
}
