//! IAM policies with real processes.

use evenkeel_authentication::AccessKey;
use evenkeel_cluster_tests::http::{access_key, create_table, now_s, signed};
use evenkeel_cluster_tests::{Dev, Http, data_directory, until};
use hyper::StatusCode;
use serde_json::{Value, json};

const ORDERS: &str = "arn:aws:dynamodb:us-east-1:000000000000:table/orders";
const OK: &str = "";
const DENIED: &str = "AccessDeniedException";
const NO_POLICY: &str = "PolicyNotFoundException";

/// A user's connection, which one router worker serves.
struct User(Http, AccessKey);

impl User {
    async fn create(dev: &Dev, name: &str, permissions: &str) -> User {
        let key = access_key(&dev.json_of(&["user", "create", name, "--allow", permissions]));
        User(dev.http().await, key)
    }

    /// The error's name, or [`OK`], and the response.
    async fn send(&mut self, operation: &str, body: &Value) -> (String, Value) {
        let answer = signed(&mut self.0, &self.1, None, operation, body, now_s()).await;
        let error = if answer.status == StatusCode::OK { String::new() } else { answer.error().0 };
        // TagResource has an empty response.
        let response = if answer.text().is_empty() { Value::Null } else { answer.json() };
        (error.rsplit('#').next().unwrap_or_default().to_owned(), response)
    }

    async fn expect(&mut self, expected: &str, operation: &str, body: &Value) -> Value {
        let (error, response) = self.send(operation, body).await;
        assert_eq!(error, expected, "{operation} {body}: {response}");
        response
    }

    /// Repeats a request until a change has reached the router.
    async fn until(&mut self, expected: &str, operation: &str, body: &Value) {
        until!(found = (operation, body, self.send(operation, body).await.0), found.2 == expected);
    }
}

fn document(statements: Value) -> Value {
    json!({ "Version": "2012-10-17", "Statement": statements })
}

fn with(mut base: Value, more: Value) -> Value {
    base.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    base
}

/// Requests on a partition key that name one more attribute, in each place where a request can.
fn item_requests(owner: &str, attribute: &str) -> Vec<(&'static str, Value)> {
    let (value, own) = (json!({ "S": owner }), json!({ "pk": { "S": "ann-2" } }));
    let (key, item) = (json!({ "pk": value }), json!({ "pk": value, attribute: value }));
    let table = |more| with(json!({ "TableName": "orders" }), more);
    let keyed =
        |more| with(table(json!({ "Key": key, "ExpressionAttributeNames": { "#a": attribute } })), more);
    let (put, get) = (table(json!({ "Item": item })), keyed(json!({ "ProjectionExpression": "#a.b" })));
    let equals = json!({ "ComparisonOperator": "EQ", "AttributeValueList": [value] });
    let query = |name: &str, more| {
        with(table(json!({ "KeyConditions": { name: equals }, "AttributesToGet": ["pk"] })), more)
    };
    let statement = |text: String| ("ExecuteStatement", json!({ "Statement": text }));
    let writes = json!([{ "PutRequest": { "Item": own } }, { "PutRequest": { "Item": item } }]);
    let check = keyed(json!({ "ConditionExpression": "size(#a) = size(pk)" }));
    let checked = json!([{ "Put": table(json!({ "Item": own })) }, { "ConditionCheck": check }]);
    let update = format!("UPDATE orders SET {attribute} = 1 WHERE pk = '{owner}'");
    vec![
        statement(format!("INSERT INTO orders VALUE {{'pk': '{owner}', '{attribute}': 1}}")),
        statement(format!("SELECT {attribute} FROM orders WHERE pk = 'ann-2' OR pk = '{owner}'")),
        statement(format!("SELECT pk FROM orders.owners WHERE seller = '{owner}' AND {attribute} = 1")),
        ("ExecuteTransaction", json!({ "TransactStatements": [{ "Statement": update }] })),
        statement(format!("DELETE FROM orders WHERE pk = '{owner}' AND {attribute} = 1")),
        ("PutItem", put.clone()),
        (
            "PutItem",
            with(put, json!({ "TableName": "arn:aws:dynamodb:eu-west-1:000000000000:table/orders" })),
        ),
        ("GetItem", get.clone()),
        ("UpdateItem", keyed(json!({ "UpdateExpression": "SET seller = if_not_exists(#a, pk)" }))),
        ("Query", query("pk", json!({ "QueryFilter": { attribute: equals } }))),
        ("Query", query("seller", json!({ "IndexName": "owners", "AttributesToGet": [attribute] }))),
        (
            "BatchGetItem",
            json!({ "RequestItems": { "orders": { "Keys": [own, key], "AttributesToGet": [attribute] } } }),
        ),
        ("BatchWriteItem", json!({ "RequestItems": { "orders": writes } })),
        ("TransactGetItems", json!({ "TransactItems": [{ "Get": get }] })),
        ("TransactWriteItems", json!({ "TransactItems": checked })),
        ("DeleteItem", table(json!({ "Key": key, "Expected": { attribute: equals } }))),
    ]
}

#[tokio::test]
async fn a_user_policy_limits_keys_and_attributes_in_every_operation() {
    let dev = Dev::temporary(&["--authentication", "enforce"]);
    let (mut admin, mut ann) =
        (User::create(&dev, "admin", "all").await, User::create(&dev, "ann", "nothing").await);
    let schema = |name| json!([{ "AttributeName": name, "KeyType": "HASH" }]);
    let index = json!({ "IndexName": "owners", "KeySchema": schema("seller"), "Projection": { "ProjectionType": "ALL" } });
    let table = create_table("orders", &[("pk", "S"), ("seller", "S")]);
    let table = with(table, json!({ "KeySchema": schema("pk"), "GlobalSecondaryIndexes": [index] }));
    let orders = json!({ "TableName": "orders" });
    admin.expect(OK, "CreateTable", &table).await;
    admin.until(OK, "Scan", &orders).await;

    let deny = |action, condition| json!({ "Effect": "Deny", "Action": action, "Resource": "*", "Condition": condition });
    let policy = document(json!([
        { "Effect": "Allow", "Action": "dynamodb:*", "Resource": [ORDERS, format!("{ORDERS}/index/*")], "Condition": {
            "ForAllValues:StringLike": {
                "dynamodb:LeadingKeys": "${aws:username}*", "dynamodb:Attributes": ["pk", "seller", "note"],
            },
            "StringEqualsIfExists": { "dynamodb:Select": "SPECIFIC_ATTRIBUTES", "dynamodb:ReturnValues": "NONE" },
        } },
        deny("dynamodb:PartiQLSelect", json!({ "Bool": { "dynamodb:FullTableScan": true } })),
        deny("dynamodb:DeleteItem", json!({ "Null": { "dynamodb:EnclosingOperation": false } })),
        deny("dynamodb:DescribeLimits", json!({})),
    ]));
    let directory = data_directory();
    let file = directory.path().join("policy.json");
    std::fs::write(&file, format!("\u{FEFF}{:#}", json!({ "PolicyVersion": { "Document": policy } })))
        .unwrap();
    let stored = dev.json_of(&["policy", "put", "--user", "ann", file.to_str().unwrap()]);
    assert!(stored["Warnings"].to_string().contains("Scan"), "{stored}");
    assert_eq!(dev.json_of(&["policy", "get", "--user", "ann"]), stored);
    ann.until(OK, "DescribeTable", &orders).await;
    assert_eq!(ann.expect(OK, "ListTables", &json!({})).await["TableNames"], json!(["orders"]));

    for (owner, attribute, expected) in
        [("bob", "note", DENIED), ("ann", "price", DENIED), ("ann", "note", OK)]
    {
        assert_eq!(admin.expect(OK, "Scan", &orders).await["Count"], 0, "a denied batch writes nothing");
        for (operation, body) in item_requests(owner, attribute) {
            ann.expect(expected, operation, &body).await;
        }
    }
    let own = json!({ "TableName": "orders", "Key": { "pk": { "S": "ann" } } });
    for (expected, operation, body) in [
        (DENIED, "GetItem", own.clone()),
        (DENIED, "DeleteItem", with(own.clone(), json!({ "ReturnValues": "ALL_OLD" }))),
        (
            DENIED,
            "DeleteItem",
            with(own.clone(), json!({ "ReturnValuesOnConditionCheckFailure": "ALL_OLD" })),
        ),
        (DENIED, "TransactWriteItems", json!({ "TransactItems": [{ "Delete": own }] })),
        (DENIED, "DeleteItem", with(own, json!({ "TableName": "absent" }))),
        (
            DENIED,
            "ExecuteStatement",
            json!({ "Statement": "SELECT pk FROM orders WHERE pk = 'ann' OR note = 1" }),
        ),
        (DENIED, "ExecuteStatement", json!({ "Statement": "SELECT * FROM orders WHERE pk = 'ann'" })),
        (DENIED, "DescribeLimits", json!({})),
        (
            DENIED,
            "SearchVectors",
            json!({ "TableName": "orders", "IndexName": "owners", "SearchVector": [{ "N": "1" }], "TopK": 1 }),
        ),
        (
            DENIED,
            "RestoreTableToPointInTime",
            json!({ "SourceTableName": "others", "TargetTableName": "orders", "UseLatestRestorableTime": true }),
        ),
        (OK, "Scan", with(orders, json!({ "ProjectionExpression": "pk" }))),
    ] {
        ann.expect(expected, operation, &body).await;
    }
    let allow = |actions: &[&str], path: &str| {
        let actions: Vec<String> = actions.iter().map(|action| format!("dynamodb:{action}")).collect();
        json!({ "Effect": "Allow", "Action": actions, "Resource": format!("{ORDERS}{path}") })
    };
    let restores = [
        allow(&["Restore*"], ""),
        allow(&["*Item", "Query", "Scan"], "-copy"),
        allow(&["PutItem"], "-other"),
    ];
    std::fs::write(&file, document(json!(restores)).to_string()).unwrap();
    let put = ["policy", "put", "--user", "ann", file.to_str().unwrap()];
    let unnamed = dev.run(&put);
    let reason = String::from_utf8_lossy(&unnamed.stderr);
    assert!(!unnamed.status.success() && reason.contains("replace it with --name default"), "{unnamed:?}");
    assert_eq!(dev.json_of(&["policy", "get", "--user", "ann"]), stored);
    dev.json_of(&[&put[..], &["--name", "default"]].concat());
    // A script that is run twice replaces nothing.
    dev.json_of(&put);
    let restore = |target| json!({ "SourceTableName": "orders", "TargetTableName": target, "UseLatestRestorableTime": true });
    ann.until(
        "PointInTimeRecoveryUnavailableException",
        "RestoreTableToPointInTime",
        &restore("orders-copy"),
    )
    .await;
    ann.expect(DENIED, "RestoreTableToPointInTime", &restore("orders-other")).await;
    dev.json_of(&["user", "delete", "ann"]);
    assert_eq!(dev.json_of(&["policy", "list"]), json!([]));
    dev.stop();
}

#[tokio::test]
async fn resource_policies_have_revisions_and_end_with_their_tables() {
    let dev = Dev::temporary(&["--authentication", "enforce"]);
    let (mut admin, mut ann) =
        (User::create(&dev, "admin", "all").await, User::create(&dev, "ann", "manage").await);
    let policy = |effect: &str, action: &str| {
        let action = format!("dynamodb:{action}");
        document(json!({ "Effect": effect, "Principal": "*", "Action": action, "Resource": "*" })).to_string()
    };
    let (orders, readable) = (json!({ "TableName": "orders" }), policy("Allow", "*"));
    let stream = json!({ "StreamEnabled": true, "StreamViewType": "KEYS_ONLY" });
    let table = json!({ "ResourcePolicy": readable, "StreamSpecification": stream });
    let table = with(create_table("orders", &[("pk", "S")]), table);
    ann.expect(DENIED, "CreateTable", &table).await;
    let stream = admin.expect(OK, "CreateTable", &table).await["TableDescription"]["LatestStreamArn"].take();
    ann.until(OK, "Scan", &orders).await;

    let described = admin.expect(OK, "DescribeStream", &json!({ "StreamArn": stream })).await;
    let shard = &described["StreamDescription"]["Shards"][0]["ShardId"];
    let position = json!({ "StreamArn": stream, "ShardId": shard, "ShardIteratorType": "LATEST" });
    let iterator = admin.expect(OK, "GetShardIterator", &position).await;
    ann.expect(DENIED, "GetRecords", &iterator).await;
    admin.expect(OK, "PutResourcePolicy", &json!({ "ResourceArn": stream, "Policy": readable })).await;
    ann.until(OK, "GetRecords", &iterator).await;
    ann.expect(OK, "GetShardIterator", &position).await;

    let request = |policy: &str, revision: &Value| json!({ "ResourceArn": ORDERS, "Policy": policy, "ExpectedRevisionId": revision });
    let (resource, none) = (json!({ "ResourceArn": ORDERS }), json!("NO_POLICY"));
    let current = admin.expect(OK, "GetResourcePolicy", &resource).await;
    let first = &current["RevisionId"];
    assert_eq!(current["Policy"], readable);
    assert_eq!(admin.expect(OK, "PutResourcePolicy", &request(&readable, first)).await["RevisionId"], *first);
    admin.expect(NO_POLICY, "PutResourcePolicy", &request(&readable, &none)).await;
    let second = admin.expect(OK, "PutResourcePolicy", &request(&policy("Deny", "Scan"), first)).await;
    admin.until(DENIED, "Scan", &orders).await;
    admin.expect(NO_POLICY, "DeleteResourcePolicy", &request("", first)).await;
    assert_eq!(admin.expect(OK, "DeleteResourcePolicy", &request("", &second["RevisionId"])).await, second);

    let lockout = request(&policy("Deny", "*"), &none);
    admin.expect(DENIED, "PutResourcePolicy", &lockout).await;
    admin
        .expect(OK, "PutResourcePolicy", &with(lockout, json!({ "ConfirmRemoveSelfResourceAccess": true })))
        .await;
    admin.until(DENIED, "GetResourcePolicy", &resource).await;
    dev.json_of(&["policy", "delete", "--table", "orders"]);
    admin.until(NO_POLICY, "GetResourcePolicy", &resource).await;

    admin.expect(OK, "PutResourcePolicy", &request(&readable, &none)).await;
    admin.expect(OK, "DeleteTable", &orders).await;
    admin.until("ResourceNotFoundException", "DescribeTable", &orders).await;
    assert_eq!(dev.json_of(&["policy", "list"]), json!([]));
    dev.stop();
}

/// Follows an iterator to the end of its closed shard, and returns the records' keys.
async fn drain(user: &mut User, mut iterator: Value) -> Vec<Value> {
    let mut keys = Vec::new();
    for _ in 0..10 {
        let page = user.expect(OK, "GetRecords", &iterator).await;
        let records = page["Records"].as_array().expect("a list");
        keys.extend(records.iter().map(|record| record["dynamodb"]["Keys"]["pk"]["S"].clone()));
        let Some(next) = page.get("NextShardIterator") else { return keys };
        iterator = json!({ "ShardIterator": next });
    }
    panic!("the shard does not end");
}

async fn iterators(user: &mut User, stream: &Value) -> Vec<Value> {
    let described = user.expect(OK, "DescribeStream", &json!({ "StreamArn": stream })).await;
    let mut iterators = Vec::new();
    for shard in described["StreamDescription"]["Shards"].as_array().expect("a list") {
        let start = json!({ "ShardIteratorType": "AT_TIMESTAMP", "Timestamp": 1.5 });
        let start = with(start, json!({ "StreamArn": stream, "ShardId": shard["ShardId"] }));
        iterators.push(user.expect(OK, "GetShardIterator", &start).await);
    }
    iterators
}

#[tokio::test]
async fn retired_streams_keep_their_records_policies_and_tags() {
    let dev = Dev::temporary(&["--authentication", "enforce"]);
    let mut admin = User::create(&dev, "admin", "all").await;
    let (mut ann, mut bob) =
        (User::create(&dev, "ann", "nothing").await, User::create(&dev, "bob", "read").await);
    let policy = |arn: &Value, effect: &str, user: &str| {
        let principal = json!({ "AWS": format!("arn:aws:iam::000000000000:user/{user}") });
        let statement =
            json!({ "Effect": effect, "Principal": principal, "Action": "dynamodb:*", "Resource": "*" });
        json!({ "ResourceArn": arn, "Policy": document(statement).to_string() })
    };
    let orders = |more| with(json!({ "TableName": "orders" }), more);
    let put = |key: &str| {
        orders(json!({ "Item": { "pk": { "S": key } }, "ConditionExpression": "attribute_not_exists(pk)" }))
    };
    let on = json!({ "StreamSpecification": { "StreamEnabled": true, "StreamViewType": "KEYS_ONLY" } });
    let table = with(create_table("orders", &[("pk", "S")]), on.clone());
    let arn = |mut response: Value| response["TableDescription"]["LatestStreamArn"].take();
    let tags = json!([{ "Key": "team", "Value": "sea" }]);

    let first = arn(admin.expect(OK, "CreateTable", &table).await);
    admin.until(OK, "PutItem", &put("a")).await;
    admin.expect(OK, "PutResourcePolicy", &policy(&first, "Allow", "ann")).await;
    admin.expect(OK, "PutResourcePolicy", &policy(&json!(ORDERS), "Deny", "bob")).await;
    admin.expect(OK, "TagResource", &json!({ "ResourceArn": first, "Tags": tags })).await;
    let held = iterators(&mut admin, &first).await;
    admin
        .expect(OK, "UpdateTable", &orders(json!({ "StreamSpecification": { "StreamEnabled": false } })))
        .await;
    let second = arn(admin.expect(OK, "UpdateTable", &orders(on)).await);
    admin.expect(OK, "PutItem", &put("b")).await;
    admin.expect(OK, "PutResourcePolicy", &policy(&second, "Allow", "bob")).await;
    admin.expect(OK, "DeleteTable", &orders(json!({}))).await;
    admin.until("ResourceNotFoundException", "DescribeTable", &orders(json!({}))).await;
    let third = arn(admin.expect(OK, "CreateTable", &table).await);
    admin.until(OK, "PutItem", &put("a")).await;

    bob.until(OK, "DescribeStream", &json!({ "StreamArn": third })).await;
    ann.until(OK, "DescribeStream", &json!({ "StreamArn": first })).await;
    let fresh = iterators(&mut admin, &second).await;
    bob.expect(DENIED, "GetRecords", &held[0]).await;
    bob.expect(DENIED, "GetRecords", &fresh[0]).await;
    ann.expect(DENIED, "GetRecords", &fresh[0]).await;
    for (user, iterators, expected) in [(&mut ann, held, "a"), (&mut admin, fresh, "b")] {
        let mut keys = Vec::new();
        for iterator in iterators {
            keys.extend(drain(user, iterator).await);
        }
        assert_eq!(keys, [expected]);
    }
    let mut page = json!({ "Limit": 1 });
    for (stream, tags) in [(third, json!([])), (second, json!([])), (first, tags)] {
        let listed = admin.expect(OK, "ListStreams", &page).await;
        assert_eq!(listed["Streams"][0]["StreamArn"], stream);
        page["ExclusiveStartStreamArn"] = listed["LastEvaluatedStreamArn"].clone();
        assert_eq!(
            admin.expect(OK, "ListTagsOfResource", &json!({ "ResourceArn": stream })).await["Tags"],
            tags
        );
    }
    dev.stop();
}
