//! Who may do what, through both APIs of a real cluster.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

#[path = "access/http_walk.rs"]
mod http_walk;
#[path = "access/native_walk.rs"]
mod native_walk;

use evenkeel_client_core::expression::{Condition, Update as Program};
use evenkeel_client_core::{
    Client, ClientConfig, CreateTable, Error, KeyType, KeyValue, TransactionFailure, encode_key, sessions,
};
use evenkeel_cluster_tests::cluster::console_file;
use evenkeel_cluster_tests::http::access_key;
use evenkeel_cluster_tests::peer::{Peer, is_denied, request};
use evenkeel_cluster_tests::processes::{KeptDown, pid, signal};
use evenkeel_cluster_tests::{Dev, HANG_TIMEOUT, binary, data_directory, native, until};
use evenkeel_model::catalogue::features::LEDGER;
use evenkeel_model::catalogue::features::ledger::{self, LedgerRow, State};
use evenkeel_model::{AttributeValue, Generation, NodeId, PartitionId, ShardAddr, ShardId, encode_item};
use evenkeel_wire::message::{
    ActionKind, AdoptFormats, AskMetadata, Delete, DeleteTable, Detour, Finish, Get, MetadataState, Prepare,
    Prepared, PreparedState, Put, RequestName, TransactAction, Update, WriteOptions,
};
use evenkeel_wire::{Kind, Refusal, decode};
use serde_json::json;
use std::fs;
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

const USERS: [(&str, &str); 5] = [
    ("all", "all"),
    ("reader", "read:orders*,export:files"),
    ("writer", "write:orders*"),
    ("manager", "manage:orders*,import:files"),
    ("other", "read:others,write:others,manage:others"),
];
pub const ONE_SHARD: [&str; 6] = ["--nodes", "1", "--zones", "1", "--cores-per-node", "1"];

/// Writes a client configuration for an identity in the cluster's certificate directory.
pub fn client_file(dev: &Dev, identity: &str) -> PathBuf {
    let file = dev.client_file().with_file_name(format!("as-{}.toml", identity.replace('/', "-")));
    let text = fs::read_to_string(dev.client_file()).unwrap();
    fs::write(&file, text.replace("certs/admin.", &format!("certs/{identity}."))).unwrap();
    file
}

/// Issues an application's certificate, and returns its client configuration.
async fn issue(dev: &Dev, user: Option<&str>) -> PathBuf {
    let (directory, machine) = (dev.client_file().with_file_name("certs"), user.unwrap_or("unbound"));
    let mut arguments = vec!["certs", "client", "--machine", machine, "--dir", directory.to_str().unwrap()];
    arguments.extend(user.into_iter().flat_map(|user| ["--user", user]));
    binary::printed(&arguments).await;
    match user {
        Some(user) => directory.join(user).join("client.toml"),
        None => client_file(dev, "unbound/client"),
    }
}

fn is_forbidden<T>(result: Result<T, Error>) -> bool {
    matches!(result, Err(Error::Forbidden { .. }))
}

async fn create_table(client: &Client, name: &str) {
    client.create_table_if_missing(CreateTable::with_keys(name, ("pk", KeyType::S), None)).await.unwrap();
}

pub fn prepare(
    (partition, generation): (PartitionId, Generation),
    key: &[u8],
    is_alone: bool,
) -> Prepare<'_> {
    let action = TransactAction {
        kind: ActionKind::Delete,
        return_old_on_failure: false,
        key,
        item: None,
        program: None,
        condition: None,
    };
    let (time, request) = (UNIX_EPOCH.elapsed().unwrap().as_nanos() as u64, RequestName::default());
    Prepare {
        partition,
        generation,
        transaction: time.into(),
        time,
        is_alone,
        request,
        has_first: true,
        actions: vec![action],
    }
}

#[tokio::test]
async fn every_operation_and_message_kind_has_a_rule_for_every_role() {
    let dev = Dev::temporary(&[&ONE_SHARD[..], &["--authentication", "enforce"]].concat());
    let keys = USERS
        .map(|(user, words)| (user, access_key(&dev.json_of(&["user", "create", user, "--allow", words]))));
    http_walk::run(&dev, &keys).await;
    native_walk::run(&dev).await;
    dev.stop();
}

#[tokio::test]
async fn a_detour_has_the_permissions_of_its_sender() {
    let dev = Dev::temporary(&["--cores-per-node", "1"]);
    create_table(&native::connect(&dev.client_file()).await, "orders").await;
    dev.json_of(&["user", "create", "reader", "--allow", "read:orders"]);
    let (admin, reader) =
        (Peer::connect(&dev.client_file()).await, Peer::connect(&issue(&dev, Some("reader")).await).await);
    let key = &encode_key(&KeyValue::S("a".to_owned()), None);
    let (partition, generation) = admin.route("orders", key).await;
    let to = ShardAddr { node: NodeId(2), shard: ShardId(0) };
    let detour = |frame: &[u8]| request(&Detour { to, frame });
    let get = detour(&request(&Get { partition, generation, consistent: false, key }));
    until!(reader.call(&get).await.header.kind == Kind::GetResponse as u16);
    let delete = detour(&request(&Delete { partition, generation, options: WriteOptions::default(), key }));
    until!(is_denied(&reader.call(&delete).await));
    assert!(!is_denied(&admin.call(&delete).await));
    let console = Peer::connect(&console_file(dev.client_file().parent().unwrap()).await).await;
    assert!(
        decode::<Refusal>(&console.call(&get).await).unwrap().message.contains("cannot pass the request on")
    );
    let adopt = detour(&request(&AdoptFormats {}));
    until!(
        decode::<Refusal>(&admin.call(&adopt).await).unwrap().message.contains("needs a direct connection")
    );
    dev.stop();
}

#[tokio::test]
async fn an_application_has_the_current_permissions_of_its_user() {
    let dev = Dev::temporary(&["--cores-per-node", "2"]);
    create_table(&native::connect(&dev.client_file()).await, "secrets").await;
    dev.json_of(&["user", "create", "Bob@web", "--allow", "read:t-*,write:t-*,manage:t-*"]);
    let file = issue(&dev, Some("Bob@web")).await;
    let (bob, item) = (Client::from_file(&file).await.unwrap(), json!({ "pk": "a" }));
    for table in ["t-one", "t-two"] {
        create_table(&bob, table).await;
    }
    let both = |second: &str| bob.within(HANG_TIMEOUT).transaction().put("t-one", &item).put(second, &item);
    for _ in 0..2 {
        both("t-two").named(7).await.unwrap();
    }
    assert!(bob.items("t-two").get("a").await.unwrap().is_some());
    assert!(matches!(both("secrets").await, Err(TransactionFailure::Failed(Error::Forbidden { .. }))));
    assert!(is_forbidden(bob.items("secrets").get("a").await));
    assert_eq!(bob.list_tables(None, 1).await.unwrap(), (vec!["t-one".to_owned()], true));
    let output = binary::run(&["user", "allow", "Bob@web", "all", "--cluster", file.to_str().unwrap()]).await;
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("administrator"),
        "{output:?}"
    );

    dev.json_of(&["user", "allow", "Bob@web", "read:secrets"]);
    until!(is_forbidden(bob.items("t-two").get("a").await));
    until!(bob.items("secrets").get("a").await.is_ok());
    let statements = json!([
        { "Effect": "Allow", "Action": "dynamodb:Query", "Resource": "*" },
        { "Effect": "Allow", "Action": "dynamodb:PutItem", "Resource": "*", "Condition": { "Null": { "dynamodb:LeadingKeys": "false" } } },
        { "Effect": "Deny", "Action": "dynamodb:GetItem", "Resource": "*", "Condition": { "Null": { "dynamodb:LeadingKeys": "true" } } },
    ]);
    let policy = file.with_file_name("policy.json");
    fs::write(&policy, json!({ "Version": "2012-10-17", "Statement": statements }).to_string()).unwrap();
    dev.text_of(&["policy", "put", "--user", "Bob@web", "--name", "queries", policy.to_str().unwrap()]);
    until!(is_forbidden(bob.items("secrets").get("a").await));
    until!(bob.items("t-two").query("a").await.is_ok());
    assert!(
        is_forbidden(bob.items("t-two").scan().await) && is_forbidden(bob.items("t-two").put(&item).await)
    );
    dev.text_of(&["user", "delete", "Bob@web"]);
    until!(is_forbidden(bob.items("t-two").query("a").await));

    let unbound = issue(&dev, None).await;
    let connect = async || Client::connect(ClientConfig::from_file(&unbound).unwrap()).await;
    assert!(is_forbidden(connect().await) && !dev.text_of(&["status"]).contains("enforcement"));
    dev.text_of(&["security", "warn"]);
    assert!(dev.text_of(&["status"]).contains("warning: security enforcement is off"));
    until!(connect().await.is_ok());
    let old = connect().await.unwrap();
    assert_eq!(
        old.security_rows().await.unwrap().with_prefix("user/").count(),
        0,
        "policies go with their user"
    );
    let output = binary::run(&["security", "enforce", "--cluster", unbound.to_str().unwrap()]).await;
    assert!(!output.status.success(), "it would lock itself out");
    assert_eq!(dev.json_of(&["security", "enforce"])["enforcement"], "enforce");
    until!(is_forbidden(old.items("secrets").get("a").await));
    dev.stop();
}

#[tokio::test]
async fn finishing_an_upgrade_lists_and_denies_certificates_without_a_user() {
    let dev = Dev::temporary(&ONE_SHARD);
    create_table(&native::connect(&dev.client_file()).await, "orders").await;
    dev.text_of(&["security", "warn"]);
    let application = issue(&dev, None).await;
    until!(Client::from_file(&application).await.is_ok());
    let old = Client::from_file(&application).await.unwrap();
    old.items("orders").get("a").await.unwrap();
    // The operator's directory, as 0.1.1 wrote it.
    let certs = dev.client_file().with_file_name("certs");
    for machine in ["operator", "unused"] {
        binary::printed(&["certs", "client", "--machine", machine, "--dir", certs.to_str().unwrap()]).await;
    }
    let (operator, text) =
        (certs.join("operator/client.toml"), fs::read_to_string(dev.client_file()).unwrap());
    fs::write(&operator, text.replace("certs/admin.", "client.").replace("certs/", "")).unwrap();
    let finish = ["rollout", "--finish", "--yes", "--cluster"];

    let output = binary::run(&[&finish[..], &[application.to_str().unwrap()]].concat()).await;
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("enforcement is still off"), "{output:?}");
    let listed = binary::printed(&[&finish[..], &[operator.to_str().unwrap()]].concat()).await;
    let is_listed =
        |file: &str| listed.lines().any(|line| line.contains("127.0.0.1") && line.ends_with(file));
    assert!(is_listed("unbound/client.pem") && !is_listed("unused/client.pem"), "{listed}");
    until!(is_forbidden(old.items("orders").get("a").await));
    binary::printed(&["user", "list", "--cluster", operator.to_str().unwrap()]).await;
    dev.stop();
}

#[tokio::test]
async fn a_new_user_or_role_inherits_nothing_from_a_deleted_namesake() {
    let dev = Dev::temporary(&ONE_SHARD);
    let admin = native::connect(&dev.client_file()).await;
    for table in ["own", "shared"] {
        create_table(&admin, table).await;
    }
    let policy = dev.client_file().with_file_name("policy.json");
    let arns = ["user/dan", "role/dan"].map(|path| format!("arn:aws:iam::000000000000:{path}"));
    let statement =
        json!({ "Effect": "Allow", "Principal": { "AWS": arns }, "Action": "*", "Resource": "*" });
    fs::write(&policy, json!({ "Statement": statement }).to_string()).unwrap();
    let grant = || dev.text_of(&["policy", "put", "--table", "shared", policy.to_str().unwrap()]);
    let granted = || {
        let shown = dev.json_of(&["policy", "get", "--table", "shared"]).to_string();
        arns.each_ref().map(|arn| shown.contains(arn))
    };
    let create = async || {
        dev.json_of(&["user", "create", "dan", "--allow", "read:own"]);
        // Unlike a client from files, it does not load the next certificate.
        let dan = Client::connect(native::config(&issue(&dev, Some("dan")).await)).await.unwrap();
        until!(dan.items("own").get("a").await.is_ok());
        dan
    };
    let reads = async |dan: &Client, table: &str| !is_forbidden(dan.items(table).get("a").await);
    let first = create().await;
    grant();
    assert!(reads(&first, "shared").await);

    dev.text_of(&["user", "delete", "dan"]);
    assert_eq!(granted(), [false, true]);
    let second = create().await;
    assert!(!reads(&first, "own").await && !reads(&second, "shared").await);
    grant();
    assert!(reads(&second, "shared").await && !reads(&first, "shared").await);

    dev.text_of(&["user", "delete", "dan"]);
    let third = create().await;
    assert!(!reads(&second, "own").await && !reads(&third, "shared").await);
    dev.text_of(&[
        "role",
        "put",
        "dan",
        "--issuer",
        "https://id.example",
        "--audience",
        "a",
        "--subject",
        "s",
    ]);
    dev.text_of(&["role", "delete", "dan"]);
    assert_eq!(granted(), [false, false]);

    // What 0.4.0 leaves of a deleted eve, and of a deleted and recreated fay.
    dev.json_of(&["user", "create", "fay", "--allow", "nothing"]);
    let fay = Client::from_file(&issue(&dev, Some("fay")).await).await.unwrap();
    let arns = ["eve", "fay"].map(|name| format!("arn:aws:iam::000000000000:user/{name}"));
    let statement =
        json!({ "Effect": "Allow", "Principal": { "AWS": arns }, "Action": "*", "Resource": "*" });
    fs::write(&policy, json!({ "Statement": statement }).to_string()).unwrap();
    grant();
    let later_ms = (UNIX_EPOCH.elapsed().unwrap().as_millis() + 1000).to_string();
    for name in ["eve", "fay"] {
        admin.change_security(&sessions::setting(name), Some(later_ms.clone().into()), None).await.unwrap();
    }
    dev.json_of(&["user", "create", "eve", "--allow", "read:own"]);
    let eve = Client::from_file(&issue(&dev, Some("eve")).await).await.unwrap();
    assert!(reads(&eve, "own").await && !reads(&eve, "shared").await && reads(&fay, "shared").await);
    dev.stop();
}

#[tokio::test]
async fn a_restarted_node_loads_permissions_without_the_catalogue() {
    let directory = data_directory();
    let data = directory.path();
    let dev = Dev::start_with(data, &["--processes", "--nodes", "5", "--cores-per-node", "1"]);
    let file = issue(&dev, Some("ghost")).await;
    let source = Peer::connect_to(&file, 5).await.unwrap();
    create_table(&native::connect(&dev.client_file()).await, "orders").await;
    until!({
        let response = source.call(&request(&AskMetadata {})).await;
        decode::<MetadataState>(&response).is_ok_and(|state| state.is_whole && state.tables > 0)
    });
    let _catalogue = KeptDown::new(data, &["node-1", "node-2", "node-3"]);
    let before = pid(data, "node-4").unwrap();
    signal("KILL", before);
    until!(pid(data, "node-4").is_some_and(|pid| pid != before));
    // Until it has the permissions, a node responds with a retryable error.
    let delete = request(&DeleteTable { name: "orders".to_owned() });
    until!(match Peer::connect_to(&file, 4).await {
        Some(node) => is_denied(&node.call(&delete).await),
        None => false,
    });
}

#[tokio::test]
async fn a_transaction_belongs_to_its_user() {
    let dev = Dev::temporary(&ONE_SHARD);
    let admin = native::connect(&dev.client_file()).await.within(HANG_TIMEOUT);
    create_table(&admin, "orders").await;
    admin.transaction().delete("orders", "b").named(1).await.unwrap();
    let connect = async |user| {
        dev.json_of(&["user", "create", user, "--allow", "all"]);
        Peer::connect(&issue(&dev, Some(user)).await).await
    };
    let (ann, bob) = (connect("ann").await, connect("bob").await);
    let item_key = encode_key(&KeyValue::S("a".to_owned()), None);

    let groups = Some(vec![("orders".to_owned(), item_key.clone())]);
    let row = LedgerRow { id: 7, state: State::Pending, groups, time: 1, gone_at: 1 << 33 };
    let (key, item, key_item) =
        (&ledger::key(7), &encode_item(&row.to_attributes()), &encode_item(&ledger::key_attributes(7)));
    let ((partition, generation), options) = (ann.route(LEDGER, key).await, WriteOptions::default());
    let is_pending = Condition::equals(ledger::STATE, State::Pending.value()).encode();
    let set = |name, value| {
        let (options, program) =
            (WriteOptions { condition: Some(&is_pending), ..options }, &Program::set(name, value).encode());
        request(&Update { partition, generation, options, key, key_item, program })
    };
    let put = request(&Put { partition, generation, options, key, item });
    assert_eq!(ann.call(&put).await.header.kind, Kind::Written as u16);
    assert!(is_denied(&ann.call(&set("user", AttributeValue::S("bob".to_owned()))).await));
    let get = request(&Get { partition, generation, consistent: true, key });
    for step in [
        put,
        get,
        set(ledger::STATE, State::Committed.value()),
        request(&Delete { partition, generation, options, key }),
    ] {
        assert!(is_denied(&bob.call(&step).await));
        assert_ne!(ann.call(&step).await.header.kind, Kind::Refusal as u16);
    }

    // The node cancels a prepared transaction after a few seconds, so a slow machine needs another one.
    let (partition, generation) = ann.route("orders", &item_key).await;
    until!({
        let part = prepare((partition, generation), &item_key, false);
        let prepared = ann.call(&request(&part)).await;
        let is_ready =
            PreparedState::from(&decode::<Prepared>(&prepared).unwrap().state) == PreparedState::Ready;
        let Prepare { transaction, time, .. } = part;
        let finish = request(&Finish {
            partition,
            generation,
            transaction,
            commits: true,
            decided: time + 1,
            key: &item_key,
        });
        let is_protected = is_denied(&bob.call(&finish).await) && is_denied(&bob.call(&request(&part)).await);
        assert_eq!(ann.call(&finish).await.header.kind, Kind::Done as u16);
        is_ready && is_protected
    });
    dev.stop();
}
