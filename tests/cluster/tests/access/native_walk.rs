//! Sends every kind of native message with every kind of certificate.

use super::{USERS, client_file, issue, prepare};
use bytes::Bytes;
use evenkeel_client_core::{KeyValue, ReturnContent, encode_key};
use evenkeel_cluster_tests::cluster::console_file;
use evenkeel_cluster_tests::peer::{Peer, is_denied, request};
use evenkeel_cluster_tests::{Dev, until};
use evenkeel_model::catalogue::features::LEDGER;
use evenkeel_model::catalogue::{self, security_prefix, table_key, tables_prefix, user_key, users_prefix};
use evenkeel_model::changes::FeedPosition;
use evenkeel_model::key::successor;
use evenkeel_model::{Generation, PartitionId, Slot};
use evenkeel_wire::message::{self as wire, Range, SettingsChange, WriteOptions};
use evenkeel_wire::tagged::{Tag, Tagged};
use evenkeel_wire::write_batch::{self, WriteBatch};
use evenkeel_wire::{HEADER_BYTES, Kind, Message, encode_with, frame};

/// `ghost` is a user that does not exist.
const EVERYONE: &str = "admin router node metadata console all reader writer manager other ghost unbound";
const SERVERS: &str = "admin router node";
const READERS: &str = "admin router node all reader";
const WRITERS: &str = "admin router node all writer";
const VIEWERS: &str = "admin router node all reader writer manager";
const DESCRIBERS: &str = "admin router node console all reader writer manager";
const MANAGERS: &str = "admin router all manager";

/// The kinds whose rule does not depend on their body.
const BY_ROLE: [(&str, &str); 11] = [
    (EVERYONE, "Hello LookUps AskMetadata ReadRevocations AskCatchUp Detour LocateNode WriteBatch"),
    ("admin router node all reader writer manager other", "KeepTrace"),
    ("admin router all reader writer manager other", "MakeLedger"),
    (
        "admin router node metadata console",
        "AskPeerTrust PartitionState DescribeCluster DescribeHealth AskArchive AskHeat AskVersions FindTrace AskSlowest \
         ReadSamples AskEncryption AskMembership DescribeWaits DescribeRestorable AskPanic MeasureTables",
    ),
    ("admin router node metadata", "PingRegion CompareMaps AskLed AskSettings AskClock AppendAudit AskRuns"),
    ("admin router", "RestoreTable ListSystemBackups CreateTableWithPolicy WithIndexSettings"),
    ("router", "RecordSample OnBehalf ForwardCall TakeCall FinishCall ReadSteps RecordStep ReportHole"),
    ("node", "DeliverCall Detoured ComparePerformance Enroll AskRebuild"),
    ("router node", "TakeShares"),
    (
        "admin",
        "ChangeUser SetUser ChangeSecurity ChangeNode AcceptLoss AdoptFormats ComparePartition CompareReference \
         VerifyReplicas ReadAudit ExpelReplica ChangeKeys ListCredentials ResealSecret FormCluster DrainNodes \
         DiscardStream",
    ),
    (
        "node",
        "FollowTimeline AskKeyProof CallRegion PollRegionCall CreatePartition DropPartition RegisterNode ReplaceMember Rejoin GrowGroup TakeBack PassLead SplitPartition \
         HealthReport RelayedReport ShardWishes RequestBatch ArchiveUpTo BeginWithContent RenewSettings RenewDuties \
         ConfigureReplication SurveyArchive CheckArchive \
         TakeChanges ToPartition AskPartitionReport ReplicaCall Join",
    ),
];
/// These get no response. Replication messages are dropped unless their connection has passed `Join`.
const ONE_WAY: &str =
    "Ping CoreSupport Group Chunk ChunksTaken Inspection WalReport NoRoom Records DiskSpace SlowDrive";

/// Who may send a request, and the request. An allowed one may still be invalid.
type Case = (&'static str, Bytes);
type Route = (PartitionId, Generation);

fn has(list: &str, word: &str) -> bool {
    list.split(' ').any(|one| one == word)
}

fn empty(kind: Kind) -> Bytes {
    let mut bytes = vec![0; HEADER_BYTES];
    frame::seal(&mut bytes, kind as u16, 1, 10_000_000);
    bytes.into()
}

fn batch_of(write: &[u8]) -> Bytes {
    encode_with(&|buffer| {
        write_batch::encode::<WriteBatch>(buffer, 1, 10_000_000, |buffer| buffer.extend(write))
    })
}

fn tagged(message: impl Message) -> Bytes {
    request(&Tagged::new(message, [(Tag::VectorIndexes, Vec::new())]))
}

fn kind_of(request: &Bytes) -> Kind {
    Kind::from_number(frame::open(request.clone()).unwrap().header.kind).unwrap()
}

fn range<'a>((partition, generation): Route, lower: &'a [u8], upper: Option<&'a [u8]>) -> Range<'a> {
    Range {
        partition,
        generation,
        consistent: true,
        reverse: false,
        items_max: 9,
        bytes_max: 999,
        lower,
        upper,
        filter: None,
    }
}

fn writes((partition, generation): Route, key: &[u8], options: WriteOptions<'_>) -> [Bytes; 3] {
    let program = &super::Program::set("a", super::AttributeValue::Bool(true)).encode();
    [
        request(&wire::Put { partition, generation, options, key, item: &[] }),
        request(&wire::Update { partition, generation, options, key, key_item: &[], program }),
        request(&wire::Delete { partition, generation, options, key }),
    ]
}

fn item_cases(route @ (partition, generation): Route, key: &[u8]) -> Vec<Case> {
    let get = request(&wire::Get { partition, generation, consistent: true, key });
    let (from, options) = (FeedPosition::first_of(Slot(0)), WriteOptions::default());
    let changes = wire::ReadChanges {
        partition,
        generation,
        stream: 1,
        from,
        before: None,
        records_max: 1,
        bytes_max: 1,
    };
    let finish = wire::Finish { partition, generation, transaction: 1, commits: false, decided: 0, key };
    let mut cases = vec![
        (READERS, request(&wire::Traced { id: "a", frame: &get })),
        (READERS, get),
        (READERS, request(&range(route, &[], None))),
        (READERS, request(&wire::RangeOfIndex { range: range(route, &[], None), index: 1, whole: false })),
        (READERS, request(&wire::GetTogether { partition, generation, keys: vec![key.to_vec()] })),
        (READERS, request(&changes)),
        (READERS, request(&wire::SeekStream { partition, generation, stream: 1, at_ms: 0 })),
        (VIEWERS, request(&wire::ListStreamShards { partition, generation, stream: 1 })),
        (WRITERS, request(&prepare(route, key, true))),
        (WRITERS, request(&finish)),
        (SERVERS, request(&wire::CancelWrite { partition, generation, options, key })),
        (SERVERS, request(&wire::FindWrite { partition, generation, options, key })),
        (
            SERVERS,
            request(&wire::FindTransaction { partition, generation, request: Default::default(), key }),
        ),
        (VIEWERS, request(&wire::AskFeed { partition, generation })),
        (DESCRIBERS, request(&wire::PartitionStatistics { partition, generation })),
        (
            "admin router node all reader writer",
            request(&wire::WeighCollection { partition, generation, key }),
        ),
    ];
    cases.extend(writes(route, key, options).map(|write| (WRITERS, write)));
    let [put, _, delete] = writes(route, key, options);
    cases.extend([put, delete].map(|write| (WRITERS, batch_of(&write))));
    let returning = WriteOptions { return_old: ReturnContent::Item, ..options };
    cases.extend(writes(route, key, returning).map(|write| ("admin router node all", write)));
    cases
}

fn internal_cases(index: Route, ledger: Route, key: &[u8]) -> Vec<Case> {
    let search = |(partition, generation)| wire::SearchVectors {
        partition,
        generation,
        consistent: true,
        top_k: 1,
        with_vector: false,
        lower: &[],
        upper: None,
        vector: &[],
        filter: None,
        selection: &[],
    };
    let catalogue @ (partition, generation) = (PartitionId::CATALOGUE, Generation(1));
    let get = |key: &[u8]| request(&wire::Get { partition, generation, consistent: true, key });
    let list = |prefix: &[u8]| request(&range(catalogue, prefix, successor(prefix).as_deref()));
    let mut cases = vec![
        (DESCRIBERS, get(&table_key("orders"))),
        (SERVERS, get(&user_key("all"))),
        (SERVERS, request(&wire::GetTogether { partition, generation, keys: vec![user_key("all")] })),
        ("admin router node metadata console all reader writer manager other", list(&tables_prefix())),
        ("admin router node metadata console", list(&security_prefix())),
        (READERS, request(&range(index, &[], None))),
        (READERS, request(&search(index))),
        (SERVERS, request(&search(ledger))),
        (SERVERS, request(&range(ledger, &[], None))),
        (SERVERS, request(&prepare(ledger, key, true))),
        ("admin router", request(&wire::DeleteTable { name: "orders:none".to_owned() })),
    ];
    let lists = [list(&users_prefix()), list(&[])];
    cases.extend(lists.map(|list| ("admin router node metadata", list)));
    cases.extend(writes(catalogue, &user_key("none"), WriteOptions::default()).map(|write| ("", write)));
    cases.extend(writes(index, key, WriteOptions::default()).map(|write| (SERVERS, write)));
    cases
}

fn management_cases() -> Vec<Case> {
    let (name, settings) = (|| "orders-none".to_owned(), SettingsChange::default);
    let table = || wire::CreateTable {
        name: "orders".to_owned(),
        schema: catalogue::schema(),
        billing: wire::Billing::OnDemand,
        deletion_protection: false,
        tags: Vec::new(),
    };
    let full = || wire::CreateFullTable {
        table: table(),
        settings: settings(),
        features: &[],
        billings: Vec::new(),
    };
    let change = || wire::UpdateTable { name: name(), ..wire::UpdateTable::default() };
    let setting = |name: &str| {
        request(&wire::ChangeSecurity { name: name.to_owned(), value: None, expected_revision: None })
    };
    let canary = |words: &str| {
        let create = Some(wire::NewAccessKey { id: String::new(), sealed_secret: Vec::new() });
        let rights = Some(words.split(' ').map(str::to_owned).collect());
        request(&wire::SetUser { name: "canary".to_owned(), create, rights, pass: None })
    };
    vec![
        (MANAGERS, request(&table())),
        (MANAGERS, request(&wire::CreateTableWith { table: table(), settings: settings() })),
        (MANAGERS, request(&full())),
        (MANAGERS, tagged(full())),
        (
            "admin router",
            tagged(wire::CreateTableWithPolicy { table: full(), policy: Vec::new(), sse_key: None }),
        ),
        (MANAGERS, tagged(wire::UpdateFullTable { change: change(), ..Default::default() })),
        (MANAGERS, request(&change())),
        (MANAGERS, request(&wire::UpdateTableWith { change: change(), settings: settings() })),
        (MANAGERS, request(&wire::UpdateFullTable { change: change(), ..Default::default() })),
        (
            MANAGERS,
            request(&wire::ChangeReplicas { table: name(), change: wire::ReplicaChange::Delete(name()) }),
        ),
        (
            "admin router all",
            request(&wire::ChangeReplicas {
                table: name(),
                change: wire::ReplicaChange::Create(name(), Default::default()),
            }),
        ),
        (MANAGERS, request(&wire::DeleteTable { name: name() })),
        (MANAGERS, request(&wire::ChangeRecovery { table: name(), change: Some(wire::RecoveryChange::Off) })),
        ("admin router all reader", request(&wire::CutTable { table: name(), time: None })),
        ("admin router console all reader writer manager", request(&wire::AskRestore { table: name() })),
        ("admin router", setting("table/1/none")),
        ("admin", setting("user/all/none")),
        ("admin router", canary("read:evenkeel-canary write:evenkeel-canary")),
        ("admin", canary("all")),
    ]
}

/// Needs the users, and the table `orders` with a local index and the global index `global`.
pub async fn run(dev: &Dev) {
    let mut files = vec![("node", client_file(dev, "node-9")), ("unbound", issue(dev, None).await)];
    files.extend(["admin", "router", "metadata"].map(|role| (role, client_file(dev, role))));
    files.push(("console", console_file(dev.client_file().parent().unwrap()).await));
    for user in USERS.map(|(user, _)| user).into_iter().chain(["ghost"]) {
        files.push((user, issue(dev, Some(user)).await));
    }
    let (admin, key) =
        (Peer::connect(&dev.client_file()).await, &encode_key(&KeyValue::S("a".to_owned()), None));
    admin.call(&request(&wire::MakeLedger {})).await;
    let mut cases = item_cases(admin.route("orders", key).await, key);
    cases.extend(internal_cases(
        admin.route("orders:global", key).await,
        admin.route(LEDGER, key).await,
        key,
    ));
    cases.extend(management_cases());
    // Only a gateway's port accepts it.
    cases.push(("", empty(Kind::RegionRequest)));
    cases.extend([Kind::MergeRows, Kind::DigestRange, Kind::RewriteKey].map(|kind| ("", empty(kind))));
    let is_request = |kind: &Kind| (*kind as u16) < 0x8000 && !has(ONE_WAY, &format!("{kind:?}"));
    let (requests, ignored): (Vec<Kind>, Vec<Kind>) = Kind::ALL.iter().copied().partition(is_request);
    for kind in requests {
        let rule = BY_ROLE.iter().find(|(_, kinds)| has(kinds, &format!("{kind:?}")));
        cases.extend(rule.map(|(allowed, _)| (*allowed, empty(kind))));
        assert!(
            cases.iter().any(|(_, request)| kind_of(request) == kind),
            "{kind:?} has no rule in this test"
        );
    }
    let mut wrong = Vec::new();
    for mode in ["enforce", "warn"] {
        if mode == "warn" {
            dev.text_of(&["security", "warn"]);
            let node = Peer::connect(&files[0].1).await;
            until!(!is_denied(&node.call(&empty(Kind::ChangeUser)).await));
        }
        for (role, file) in &files {
            let peer = Peer::connect(file).await;
            for &kind in &ignored {
                peer.send(&empty(kind)).await;
            }
            let is_legacy_admin = mode == "warn" && has("router node metadata unbound", role);
            for (allowed, request) in &cases {
                let is_allowed = has(allowed, role) || is_legacy_admin && has(allowed, "admin");
                if is_denied(&peer.call(request).await) == is_allowed {
                    wrong.push(format!("{mode}: {:?} from {role}; it is for: {allowed}", kind_of(request)));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
