//! Tests of index requests and their validation errors.

use crate::ErrorKind;
use crate::key::indexed_table;
use crate::request::{CreateTable, IndexChanges, UpdateTable};
use evenkeel_model::catalogue::features::{IndexStatus, Stream, StreamView};
use evenkeel_model::catalogue::{TableRow, Throughput};
use evenkeel_model::index::Projection;

const INVALID: &str = "One or more parameter values were invalid: ";

/// A key schema from words such as `pk HASH`.
fn keys(words: &str) -> String {
    let elements = words.split(", ").map(|element| {
        let (name, kind) = element.split_once(' ').unwrap();
        format!(r#"{{"AttributeName":"{name}","KeyType":"{kind}"}}"#)
    });
    format!("[{}]", elements.collect::<Vec<_>>().join(","))
}

fn definitions(names: &str) -> String {
    let one = |name: &str| format!(r#"{{"AttributeName":"{name}","AttributeType":"S"}}"#);
    format!("[{}]", names.split_whitespace().map(one).collect::<Vec<_>>().join(","))
}

fn index(name: &str, words: &str, projection: &str) -> String {
    format!(r#"{{"IndexName":"{name}","KeySchema":{},"Projection":{projection}}}"#, keys(words))
}

const ALL: &str = r#"{"ProjectionType":"ALL"}"#;

/// Parses a request for an on-demand table with this key and these indexes in JSON.
fn create(key: &str, defined: &str, local: &[String], global: &[String]) -> Result<CreateTable, String> {
    let list = |name: &str, list: &[String]| {
        if list.is_empty() { String::new() } else { format!(r#","{name}":[{}]"#, list.join(",")) }
    };
    let body = format!(
        r#"{{"TableName":"abc","BillingMode":"PAY_PER_REQUEST","KeySchema":{},"AttributeDefinitions":{}{}{}}}"#,
        keys(key),
        definitions(defined),
        list("LocalSecondaryIndexes", local),
        list("GlobalSecondaryIndexes", global)
    );
    CreateTable::parse(body.as_bytes()).map_err(|error| error.message)
}

#[test]
fn table_is_created_with_the_requested_indexes() {
    let include = r#"{"ProjectionType":"INCLUDE","NonKeyAttributes":["z","y"]}"#;
    let local = [index("one", "pk HASH, a RANGE", include), index("two", "pk HASH, sk RANGE", ALL)];
    let global = [index("three", "a HASH, b HASH, pk RANGE", ALL)];
    let features = create("pk HASH, sk RANGE", "pk sk a b", &local, &global).unwrap().features;
    let local: Vec<_> =
        features.local.iter().map(|index| (index.id, &*index.name, &*index.sort.name)).collect();
    assert_eq!(local, [(1, "one", "a"), (2, "two", "sk")]);
    assert_eq!(features.local[0].projection, Projection::Include(vec!["y".into(), "z".into()]));
    assert_eq!(
        (features.global[0].key().unwrap().partition.len(), features.global[0].key().unwrap().sort.len()),
        (2, 1)
    );
}

/// The error for a key schema with more than `most` elements.
fn long(words: &str, most: usize) -> String {
    let elements = words.split(", ").map(|element| {
        let (name, kind) = element.split_once(' ').unwrap();
        format!("KeySchemaElement(attributeName={name}, keyType={kind})")
    });
    let elements = elements.collect::<Vec<_>>().join(", ");
    format!(
        "1 validation error detected: Value '[{elements}]' at 'keySchema' failed to satisfy constraint: Member must have length less than or equal to {most}"
    )
}

fn invalid(text: &str) -> String {
    format!("{INVALID}{text}")
}

const FIRST: &str = "Invalid KeySchema: The first KeySchemaElement is not a HASH key type";

#[test]
fn invalid_global_index_keys_get_dynamodb_errors() {
    let nine = "a HASH, b HASH, c HASH, d HASH, e RANGE, f RANGE, g RANGE, h RANGE, i RANGE";
    let global = [
        ("a RANGE, b HASH", FIRST.to_owned()),
        (
            "a HASH, b RANGE, c HASH",
            invalid("All HASH key attributes must precede RANGE key attributes in the KeySchema"),
        ),
        (
            "a HASH, b HASH, c HASH, d HASH, e HASH",
            invalid("The KeySchema exceeds the maximum allowed number of HASH key attributes"),
        ),
        (
            "a HASH, b RANGE, c RANGE, d RANGE, e RANGE, f RANGE",
            invalid("The KeySchema exceeds the maximum allowed number of RANGE key attributes"),
        ),
        (nine, long(nine, 8)),
        (
            "a HASH, a RANGE",
            "Both the Hash Key and the Range Key element in the KeySchema have the same name".to_owned(),
        ),
        ("a HASH, a HASH", "The KeySchema contains multiple key attributes with the same name".to_owned()),
        (
            "a HASH, x RANGE",
            invalid(
                "Some index key attributes are not defined in AttributeDefinitions. Keys: [a, x], AttributeDefinitions: [pk, a, b, c, d, e, f, g, h, i]",
            ),
        ),
        (
            "a HASH",
            invalid(
                "Some AttributeDefinitions are not used. AttributeDefinitions: [pk, a, b, c, d, e, f, g, h, i], keys used: [pk, a]",
            ),
        ),
    ];
    for (words, text) in global {
        let found = create("pk HASH", "pk a b c d e f g h i", &[], &[index("idx", words, ALL)]);
        assert_eq!(found.unwrap_err(), text, "{words}");
    }
}

#[test]
fn invalid_local_index_keys_get_dynamodb_errors() {
    let local = [
        ("a RANGE, pk HASH", FIRST.to_owned()),
        (
            "pk HASH, a HASH",
            "Invalid KeySchema: The second KeySchemaElement is not a RANGE key type".to_owned(),
        ),
        ("pk HASH", invalid("Index KeySchema does not have a range key for index: idx")),
        ("pk HASH, a RANGE, b RANGE", long("pk HASH, a RANGE, b RANGE", 2)),
        (
            "a HASH, sk RANGE",
            invalid(
                "Index KeySchema does not have the same leading hash key as table KeySchema for index: idx. index hash key: a, table hash key: pk",
            ),
        ),
    ];
    for (words, text) in local {
        let found = create("pk HASH, sk RANGE", "pk sk a", &[index("idx", words, ALL)], &[]);
        assert_eq!(found.unwrap_err(), text, "{words}");
    }
    let alone = create("pk HASH", "pk a", &[index("idx", "pk HASH, a RANGE", ALL)], &[]).unwrap_err();
    assert!(alone.contains("Table KeySchema does not have a range key"), "{alone}");
}

#[test]
fn other_index_errors_are_reported() {
    let projection =
        |projection: &str| create("pk HASH", "pk a", &[], &[index("idx", "a HASH", projection)]).unwrap_err();
    for (json, text) in [
        ("{}", "Unknown ProjectionType: null"),
        (
            r#"{"ProjectionType":"KEYS_ONLY","NonKeyAttributes":["x"]}"#,
            "ProjectionType is KEYS_ONLY, but NonKeyAttributes is specified",
        ),
        (
            r#"{"ProjectionType":"INCLUDE"}"#,
            "ProjectionType is INCLUDE, but NonKeyAttributes is not specified",
        ),
        (
            r#"{"ProjectionType":"INCLUDE","NonKeyAttributes":["x","x"]}"#,
            "Duplicate element in NonKeyAttributes: x",
        ),
    ] {
        assert_eq!(projection(json), format!("{INVALID}{text}"));
    }
    let same = [index("idx", "a HASH", ALL), index("idx", "a HASH", ALL)];
    let error = create("pk HASH", "pk a", &[], &same).unwrap_err();
    assert_eq!(error, format!("{INVALID}Duplicate index name: idx"));
    let many: Vec<String> = (0..6).map(|n| index(&format!("idx{n}"), "pk HASH, a RANGE", ALL)).collect();
    let error = create("pk HASH, sk RANGE", "pk sk a", &many, &[]).unwrap_err();
    assert_eq!(error, format!("{INVALID}Number of LocalSecondaryIndexes exceeds per-table limit of 5"));
    let name = create("pk HASH", "pk a", &[], &[index("i:", "a HASH", ALL)]).unwrap_err();
    assert!(
        name.starts_with("2 validation errors detected: Value 'i:' at 'globalSecondaryIndexes.1.member."),
        "{name}"
    );
    let keys = format!(r#""KeySchema":{},"AttributeDefinitions":{}"#, keys("pk HASH"), definitions("pk"));
    for (members, text) in [
        (r#""GlobalSecondaryIndexes":[]"#, "List of GlobalSecondaryIndexes is empty"),
        (
            r#""StreamSpecification":{"StreamEnabled":true}"#,
            "Table is being created with a stream enabled, UpdateViewType is required",
        ),
        (
            r#""StreamSpecification":{"StreamEnabled":false,"StreamViewType":"NEW_IMAGE"}"#,
            "Table is being created with a stream disabled, UpdateViewType should not be specified",
        ),
    ] {
        let body = format!(r#"{{"TableName":"abc","BillingMode":"PAY_PER_REQUEST",{keys},{members}}}"#);
        let error = CreateTable::parse(body.as_bytes()).unwrap_err();
        assert_eq!(error.message, format!("{INVALID}{text}"));
    }
}

/// What a request changes about the indexes of a table whose indexes have 5 units each if it is provisioned.
fn update(row: &TableRow, members: &str) -> Result<IndexChanges, (ErrorKind, String)> {
    let body = format!(r#"{{"TableName":"abc",{members}}}"#);
    let summary = |error: crate::ApiError| (error.kind, error.message);
    let request = UpdateTable::parse(body.as_bytes()).map_err(summary)?;
    request.indexes_of(row, &[Some(row.clone()), Some(row.clone())]).map_err(summary)
}

fn updates(list: &str) -> String {
    format!(r#""GlobalSecondaryIndexUpdates":[{list}]"#)
}

#[test]
fn one_index_is_created_or_deleted_at_a_time() {
    let mut table = indexed_table();
    let creation = format!(r#"{{"Create":{}}}"#, index("byNote", "note HASH", ALL));
    let defined = format!(r#""AttributeDefinitions":{}"#, definitions("note unused"));
    let create = format!("{defined},{}", updates(&creation));
    let delete = |name: &str| format!(r#"{{"Delete":{{"IndexName":"{name}"}}}}"#);
    let changes = update(&table, &create).unwrap();
    assert_eq!(changes.create.unwrap().key().unwrap().partition[0].name, "note");
    assert_eq!(update(&table, &updates(&delete("byCity"))).unwrap().delete.as_deref(), Some("byCity"));

    let invalid = |text: &str| Err((ErrorKind::Validation, text.to_owned()));
    let busy =
        "Subscriber limit exceeded: Only 1 online index can be created or deleted simultaneously per table";
    let busy = || Err((ErrorKind::LimitExceeded, busy.to_owned()));
    let again = format!(r#"{{"Create":{}}}"#, index("byCity", "note HASH", ALL));
    let number = format!(r#""AttributeDefinitions":{}"#, definitions("hall"));
    let other = updates(&format!(r#"{{"Create":{}}}"#, index("byHall", "hall HASH", ALL)));
    for (members, expected) in [
        (updates(&format!("{},{}", delete("byCity"), delete("bySeat"))), busy()),
        (
            updates(&delete("byPlace")),
            invalid("Cannot delete an index that is not a GlobalSecondaryIndex: byPlace"),
        ),
        (
            updates(&delete("never")),
            Err((
                ErrorKind::ResourceNotFound,
                "Requested resource not found: Index never for table abc".to_owned(),
            )),
        ),
        (
            format!("{defined},{}", updates(&again)),
            invalid("Attempting to create an index which already exists"),
        ),
        (
            format!(r#""AttributeDefinitions":[],{}"#, updates(&creation)),
            invalid("Invalid KeySchema: Some index key attribute have no definition"),
        ),
        (
            updates(&creation),
            invalid(&format!("{INVALID}AttributeDefinitions is not specified for index: byNote")),
        ),
        (
            format!("{number},{other}"),
            invalid(&format!(
                "{INVALID}Attributes cannot be redefined. Please check that your attribute has the same type as previously defined."
            )),
        ),
        (
            updates("{}"),
            invalid(&format!(
                "{INVALID}One of GlobalSecondaryIndexUpdate.Update, GlobalSecondaryIndexUpdate.Create, GlobalSecondaryIndexUpdate.Delete must not be null"
            )),
        ),
        (
            updates(&format!("{},{}", delete("byCity"), delete("byCity"))),
            invalid(&format!(
                "{INVALID}Only one global secondary index update per index is allowed simultaneously. Index: byCity"
            )),
        ),
    ] {
        assert_eq!(update(&table, &members), expected, "{members}");
    }
    for status in [IndexStatus::Creating, IndexStatus::Deleting] {
        table.features.global[0].status = status;
        assert_eq!((update(&table, &create), update(&table, &updates(&delete("bySeat")))), (busy(), busy()));
    }
    table.features.global[0].status = IndexStatus::Backfilling;
    assert_eq!(update(&table, &create), busy());
    assert!(update(&table, &updates(&delete("bySeat"))).is_ok(), "the control plane knows the disks");
    assert!(
        update(&table, &updates(&delete("byCity"))).is_ok(),
        "who does not want it any more need not wait"
    );
}

#[test]
fn indexes_follow_the_table_billing_mode() {
    let units = |units: u64| format!(r#"{{"ReadCapacityUnits":{units},"WriteCapacityUnits":{units}}}"#);
    let of = |name: &str, n: u64| {
        format!(r#"{{"Update":{{"IndexName":"{name}","ProvisionedThroughput":{}}}}}"#, units(n))
    };
    let five = Throughput { read_units: 5, write_units: 5 };
    let on_demand = indexed_table();
    let provisioned = TableRow { throughput: Some(five), ..indexed_table() };
    let refused = |row: &TableRow, members: &str| update(row, members).unwrap_err().1;

    let error = refused(&on_demand, &updates(&of("byCity", 5)));
    assert!(error.ends_with("for index: byCity when BillingMode is PAY_PER_REQUEST"), "{error}");
    let limit = r#"{"Update":{"IndexName":"byCity","OnDemandThroughput":{"MaxReadRequestUnits":5}}}"#;
    assert_eq!(update(&on_demand, &updates(limit)).unwrap().settings[0].1.on_demand_max.read_units, Some(5));
    let error = refused(&provisioned, &updates(limit));
    assert!(error.ends_with("when the table BillingMode is PROVISIONED"), "{error}");
    let to_provisioned = format!(r#""BillingMode":"PROVISIONED","ProvisionedThroughput":{}"#, units(5));
    let some = format!("{to_provisioned},{}", updates(&of("byCity", 5)));
    assert_eq!(
        refused(&on_demand, &some),
        format!("{INVALID}ProvisionedThroughput must be specified for index: bySeat")
    );
    let all = format!("{to_provisioned},{}", updates(&[of("byCity", 5), of("bySeat", 5)].join(",")));
    let names = ["byCity", "bySeat"].map(str::to_owned);
    let expected = names.clone().map(|name| (name, Some(five))).to_vec();
    assert_eq!(update(&on_demand, &all).unwrap().throughputs, expected);

    let error = refused(&provisioned, &updates(&of("byCity", 5)));
    assert!(error.starts_with("The provisioned throughput for the index byCity will not change."), "{error}");
    let changes = update(&provisioned, r#""BillingMode":"PAY_PER_REQUEST""#).unwrap();
    assert_eq!(changes.throughputs, names.map(|name| (name, None::<Throughput>)));
}

#[test]
fn unchanged_index_throughput_may_be_requested() {
    let spec = |throughput: &str| {
        let new = index("byCity", "a HASH", ALL).replacen('{', &format!("{{{throughput},"), 1);
        let change = format!(r#"{{"Update":{{"IndexName":"byCity",{throughput}}}}}"#);
        let updated = update(&indexed_table(), &updates(&change)).map(drop).map_err(|(_, text)| text);
        assert_eq!(create("pk HASH", "pk a", &[], &[new]).map(drop), updated, "{throughput}");
        updated
    };
    let warm = |units: i64| {
        let rates = format!(r#""ReadUnitsPerSecond":{units},"WriteUnitsPerSecond":4000"#);
        spec(&format!(r#""WarmThroughput":{{{rates},"Status":"ACTIVE"}}"#))
    };
    assert_eq!(warm(12_000), Ok(()));
    assert_eq!(spec(r#""OnDemandThroughput":{"MaxReadRequestUnits":-1,"MaxWriteRequestUnits":-1}"#), Ok(()));
    assert_eq!(warm(12_001), Ok(()));
    assert!(warm(-1).unwrap_err().ends_with("for index byCity is outside of valid range"));
}

#[test]
fn stream_update_must_change_its_state() {
    let mut table = indexed_table();
    let check = |table: &TableRow, specification: &str| -> Result<(), String> {
        let body = format!(r#"{{"TableName":"abc","StreamSpecification":{specification}}}"#);
        let request = UpdateTable::parse(body.as_bytes()).map_err(|error| error.message)?;
        request.check_stream(table).map_err(|error| error.message)
    };
    let on = r#"{"StreamEnabled":true,"StreamViewType":"NEW_IMAGE"}"#;
    let off = r#"{"StreamEnabled":false}"#;
    assert_eq!(check(&table, on), Ok(()));
    assert_eq!(check(&table, off), Err("Table has no stream to disable: TableName: abc".to_owned()));
    table.features.stream = Some(Stream { view: StreamView::NewImage, since: 1, made_ms: 1, is_on: true });
    assert_eq!(check(&table, off), Ok(()));
    assert_eq!(check(&table, on), Err("Table already has an enabled stream: TableName: abc".to_owned()));
    let unsaid = check(&table, r#"{"StreamEnabled":true}"#).unwrap_err();
    assert_eq!(unsaid, format!("{INVALID}If stream is being enabled then UpdateViewType is required"));
}
