//! Tests statements against equivalent requests and expected error messages.

use super::{Position, Read, Selection, Statement, StatementOptions};
use crate::error::ApiError;
use crate::expression::{KeyComparison, KeyCondition};
use crate::operation::Operation;
use crate::request::{
    Capacity, ConditionCheck, DeleteItem, GetItem, PutItem, Query, Scan, TransactWrite, UpdateItem,
};
use evenkeel_expression::{Condition, ConditionView};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::features::{GlobalIndex, IndexKind, IndexStatus, TableFeatures};
use evenkeel_model::index::{IndexKey, Projection};
use evenkeel_model::{
    AttributeValue, Attributes, ItemView, KeyAttribute, KeySchema, KeyType, Number, TableId, encode_item,
};
use proptest::prelude::*;
use std::cmp::Ordering;

const OPTIONS: StatementOptions =
    StatementOptions { consistent: false, return_old_on_failure: false, capacity: Capacity::None };

fn table() -> TableRow {
    let key = |name: &str, key_type| KeyAttribute { name: name.to_owned(), key_type };
    let index = |name: &str, partition: Vec<KeyAttribute>| GlobalIndex {
        name: name.to_owned(),
        table: TableId(2),
        status: IndexStatus::Active,
        made_ms: 0,
        kind: IndexKind::Secondary(IndexKey { partition, sort: Vec::new() }),
        projection: Projection::All,
    };
    let global = vec![
        index("byX", vec![key("x", KeyType::N)]),
        index("byTwo", vec![key("x", KeyType::N), key("y", KeyType::N)]),
    ];
    let schema = KeySchema { partition: key("pk", KeyType::S), sort: Some(key("sk", KeyType::N)) };
    let features = TableFeatures { version: 1, global, ..TableFeatures::default() };
    TableRow { features, ..TableRow::new(TableId(1), "orders", schema) }
}

fn text(text: &str) -> AttributeValue {
    AttributeValue::S(text.to_owned())
}

fn number(number: u64) -> AttributeValue {
    AttributeValue::N(Number::from(number))
}

/// A request for the table, from its other members.
fn request<T>(parse: fn(&[u8]) -> Result<T, ApiError>, members: &str) -> T {
    let body = format!(r#"{{"TableName":"orders",{members}}}"#);
    parse(body.as_bytes()).unwrap_or_else(|error| panic!("{body}: {error}"))
}

#[test]
fn writes_match_the_equivalent_item_requests() {
    let key = r#""Key":{"pk":{"S":"a"},"sk":{"N":"1"}}"#;
    let cases = [
        (
            "INSERT INTO orders VALUE {'pk': 'a', 'sk': 1, 's': <<'y', 'x'>>, 'l': [NULL, true, {'k': - .5}]}",
            TransactWrite::Put(request(
                PutItem::parse,
                r#""Item":{"pk":{"S":"a"},"sk":{"N":"1"},"s":{"SS":["x","y"]},"l":{"L":[{"NULL":true},{"BOOL":true},{"M":{"k":{"N":"-0.5"}}}]}},
                   "ConditionExpression":"attribute_not_exists(pk)""#,
            )),
        ),
        (
            "update \"orders\" set n = n + 1, \"a b\" = if_not_exists(m['k'], 1) SET s = set_add(s, <<7>>) REMOVE l[2] \
             WHERE pk = 'a' AND x > 7 AND sk = 1 RETURNING MODIFIED NEW *",
            TransactWrite::Update(request(
                UpdateItem::parse,
                &format!(
                    r##"{key},"UpdateExpression":"SET n = n + :1, #ab = if_not_exists(m.k, :1) ADD s :s REMOVE l[2]",
                        "ConditionExpression":"attribute_exists(pk) AND x > :7","ReturnValues":"UPDATED_NEW",
                        "ExpressionAttributeNames":{{"#ab":"a b"}},
                        "ExpressionAttributeValues":{{":1":{{"N":"1"}},":7":{{"N":"7"}},":s":{{"NS":["7"]}}}}"##
                ),
            )),
        ),
        (
            "FROM orders WHERE pk = 'a' AND sk = 1 SET n = 1 REMOVE x RETURNING ALL NEW *",
            TransactWrite::Update(request(
                UpdateItem::parse,
                &format!(
                    r#"{key},"UpdateExpression":"SET n = :1 REMOVE x","ReturnValues":"ALL_NEW",
                       "ConditionExpression":"attribute_exists(pk)","ExpressionAttributeValues":{{":1":{{"N":"1"}}}}"#
                ),
            )),
        ),
        (
            "DELETE FROM orders WHERE sk = 1 AND pk = 'a' RETURNING ALL OLD *",
            TransactWrite::Delete(request(DeleteItem::parse, &format!(r#"{key},"ReturnValues":"ALL_OLD""#))),
        ),
        (
            "DELETE FROM orders WHERE pk = 'a' AND sk = 1 AND contains(l, 1) = TRUE AND attribute_exists(x) = false",
            TransactWrite::Delete(request(
                DeleteItem::parse,
                &format!(
                    r#"{key},"ConditionExpression":"attribute_not_exists(pk) OR contains(l, :1) AND NOT attribute_exists(x)",
                       "ExpressionAttributeValues":{{":1":{{"N":"1"}}}}"#
                ),
            )),
        ),
        (
            "DELETE FROM orders WHERE pk = 'a' AND sk = 1 AND size(l) < 7 AND x IS NOT MISSING",
            TransactWrite::Delete(request(
                DeleteItem::parse,
                &format!(
                    r#"{key},"ConditionExpression":"attribute_not_exists(pk) OR size(l) < :7 AND NOT attribute_not_exists(x)",
                       "ExpressionAttributeValues":{{":7":{{"N":"7"}}}}"#
                ),
            )),
        ),
    ];
    for (source, expected) in cases {
        let statement = Statement::parse(source, &[]).unwrap_or_else(|error| panic!("{source}: {error}"));
        assert_eq!(statement.write(&table(), OPTIONS), Ok(expected), "{source}");
    }
}

#[test]
fn a_parameter_takes_the_place_of_its_question_mark() {
    let source = "EXISTS(SELECT * FROM orders WHERE sk = ? AND pk = ? AND x IN (?, 7))";
    let statement = Statement::parse(source, &[number(1), text("a"), number(2)]).unwrap();
    let members = r#""Key":{"pk":{"S":"a"},"sk":{"N":"1"}},"ConditionExpression":"attribute_exists(pk) AND x IN (:2, :7)",
                     "ExpressionAttributeValues":{":2":{"N":"2"},":7":{"N":"7"}}"#;
    let DeleteItem { write, key } = request(DeleteItem::parse, members);
    let condition = write.condition.unwrap();
    let check = ConditionCheck { table: write.table, key, condition, return_old_on_failure: false };
    assert_eq!(statement.write(&table(), OPTIONS), Ok(TransactWrite::Check(check)));
}

#[test]
fn a_select_reads_only_where_its_condition_can_hold() {
    let get = |pk: &str| {
        Read::Get(request(GetItem::parse, &format!(r#""Key":{{"pk":{{"S":"{pk}"}},"sk":{{"N":"1"}}}}"#)))
    };
    let values = r#""ExpressionAttributeValues":{":a":{"S":"a"},":1":{"N":"1"},":7":{"N":"7"}}"#;
    let query = |members: &str| Read::Query(request(Query::parse, members));
    let scan = |members: &str| Read::Scan(request(Scan::parse, members));
    let cases = [
        ("pk = 'a' AND sk = 1 AND x = 7", vec![get("a")]),
        ("pk IN ['b', 'a'] AND (sk = 1)", vec![get("a"), get("b")]),
        ("(pk = 'b' AND sk = 1) OR (sk = 1 AND pk = 'a') ORDER BY pk DESC", vec![get("b"), get("a")]),
        (
            "x = 7 AND pk = 'a' AND sk > 1 AND sk <= 7 ORDER BY sk DESC",
            vec![query(&format!(
                r#""KeyConditionExpression":"pk = :a AND sk BETWEEN :1 AND :7","FilterExpression":"x = :7",
                   "ScanIndexForward":false,{values}"#
            ))],
        ),
        (
            "pk = 'a' AND sk <> 1 OR pk = 'a' AND sk = 7",
            vec![query(r#""KeyConditionExpression":"pk = :a","ExpressionAttributeValues":{":a":{"S":"a"}}"#)],
        ),
        ("pk = 'a' AND pk = 'b'", Vec::new()),
        (
            "pk = 'a' OR sk = 1 AND x < 7",
            vec![scan(&format!(r#""FilterExpression":"pk = :a OR sk = :1 AND x < :7",{values}"#))],
        ),
    ];
    for (condition, expected) in cases {
        let source = format!("SELECT * FROM orders WHERE {condition}");
        assert_eq!(selection(&source).map(|selection| reads(&selection)), Ok(expected), "{source}");
    }
    let members = r#""IndexName":"byX","ProjectionExpression":"m.k","KeyConditionExpression":"x = :7",
                     "ExpressionAttributeValues":{":7":{"N":"7"}}"#;
    let found = selection("SELECT m.k FROM orders.byX WHERE x = 7").unwrap();
    assert_eq!(reads(&found), vec![query(members)]);
}

#[test]
fn ranges_are_read_separately_unless_an_earlier_release_served_the_previous_page() {
    let source = "SELECT * FROM orders WHERE pk = 'a' AND (sk > 7 OR sk < 1 OR sk > 9)";
    let plan = |from: &Position| {
        let plan = Statement::parse(source, &[]).unwrap().selection_from(&table(), OPTIONS, from).unwrap();
        let range = |read: &Read| match read {
            Read::Query(query) => query.conditions.get(1).map(|sort| sort.comparison.clone()),
            other => panic!("{other:?}"),
        };
        (plan.reads.iter().map(range).collect::<Vec<_>>(), plan.by_range)
    };
    let separate =
        (vec![Some(KeyComparison::Less(number(1))), Some(KeyComparison::Greater(number(7)))], true);
    let start = Some(Attributes::from_iter([("pk", text("a")), ("sk", number(8))]));
    assert_eq!(plan(&Position::default()), separate);
    assert_eq!(plan(&Position { read: 1, start: start.clone(), by_range: true }), separate);
    assert_eq!(plan(&Position { read: 0, start, by_range: false }), (vec![None], false));
}

#[test]
fn the_queries_of_a_plan_share_their_filter() {
    let plan = selection("SELECT * FROM orders WHERE pk IN ['a', 'b'] AND x = 7").unwrap();
    let has_filter = |read: &Read| matches!(read, Read::Query(query) if query.page.filter.is_some());
    assert_eq!(Vec::from_iter(plan.reads.iter().map(has_filter)), [false; 2]);
    assert_eq!(Vec::from_iter(reads(&plan).iter().map(has_filter)), [true; 2]);
}

fn reads(selection: &Selection) -> Vec<Read> {
    (0..selection.reads.len()).map(|number| selection.read(number)).collect()
}

fn selection(source: &str) -> Result<Selection, String> {
    let statement = Statement::parse(source, &[]).map_err(|error| error.message)?;
    statement.selection(&table(), OPTIONS).map_err(|error| error.message)
}

#[test]
fn invalid_statements_are_rejected() {
    let malformed = "Statement wasn't well formed, can't be processed: ";
    let deep = format!("SELECT * FROM orders WHERE {}x = 1", "(".repeat(1000));
    let cases = [
        ("", "Expected data manipulation"),
        ("SELEC * FROM orders", "Expected data manipulation"),
        ("SELECT * WHERE pk = 'a'", "Expected FROM after SELECT list"),
        ("SELECT * FROM orders WHERE", "Unexpected term"),
        ("SELECT * FROM orders WHERE ORDER BY pk", "Unexpected keyword"),
        ("SELECT * FROM orders WHERE pk = LIKE", "Unexpected operator"),
        ("SELECT * FROM orders WHERE pk = 'a' AND", "Missing right-hand side expression of infix operator"),
        ("SELECT * FROM orders WHERE pk = 'a", ""),
        ("SELECT * FROM orders WHERE x IN [1, 2", "Expected RIGHT_BRACKET"),
        ("SELECT * FROM orders WHERE attribute_exists(x) = y", "Unexpected term"),
        ("DELETE FROM orders WHERE pk = 'a' pk", "Unexpected token after expression"),
        ("UPDATE SET a = 1", "Expected identifier for simple path"),
        ("FROM orders SET a = 1 WHERE pk = 'a'", "Unexpected token after expression"),
        ("INSERT INTO orders o VALUE {'pk': 'a'}", "Unexpected token after expression"),
        ("UPDATE orders WHERE pk = 'a'", "Expected data manipulation"),
    ];
    let other = [
        ("SELECT * FROM orders o WHERE pk = 'a'", "Aliasing is not supported"),
        ("SELECT * FROM orders.a.b", "A path may contain at most 2 components in the FROM clause"),
        ("SELECT * FROM \"\"", "Path component cannot be an empty string"),
        ("SELECT COUNT(*) FROM orders", "Unexpected path component at 1:8:5"),
        ("SELECT a, m.a FROM orders", "Duplicate identifiers in select clause: a"),
        ("SELECT * FROM orders LIMIT 5", "Unsupported clause: LIMIT at 1:28:1"),
        ("SELECT * FROM orders WHERE\n foo(x) AND x < true", "Unrecognized function: foo at 2:2:3"),
        (
            "SELECT * FROM orders WHERE x < true",
            "Incorrect operand type for operator or function; operator or function: <, operand type: BOOL",
        ),
        ("SELECT * FROM orders WHERE x = 1 + 1", "Unsupported operator in Condition Expression. Operator: +"),
        ("SELECT * FROM orders WHERE x = ?", "Number of parameters in request and statement don't match."),
        ("UPDATE orders.byX SET a = 1", "This operation is not supported on an index"),
        (
            "UPDATE orders SET a = set_add(b, <<1>>)",
            "The first argument to SET_ADD must equal the assignment value at 1:23:7",
        ),
        (
            "UPDATE orders SET a = set_delete(<<2>>, <<1>>)",
            "The first argument to SET_DELETE must equal the assignment value at 1:23:10",
        ),
        (
            "UPDATE orders SET a = set_add(a, 'x')",
            "The second argument to SET_ADD must be a value with type SET at 1:31:1",
        ),
        ("UPDATE orders SET a = set_add(a)", "SET_ADD must have exactly two arguments at 1:23:7"),
        (
            "DELETE FROM orders RETURNING ALL NEW *",
            "Invalid returning clause: RETURNING ALL NEW *. Only RETURNING ALL OLD * is allowed in DELETE statements.",
        ),
        (&deep, "The statement has more than 100 brackets in each other"),
    ];
    let cases = cases.into_iter().map(|(source, fault)| (source, format!("{malformed}{fault}")));
    for (source, fault) in cases.chain(other.map(|(source, fault)| (source, fault.to_owned()))) {
        assert_eq!(Statement::parse(source, &[]).map_err(|error| error.message), Err(fault), "{source}");
    }
}

#[test]
fn an_empty_name_cannot_be_written_but_can_be_removed() {
    for source in [
        "INSERT INTO orders VALUE {'pk': 'a', 'sk': 1, 'visits': [{'': 3}]}",
        "UPDATE orders SET visits = {'': 3} WHERE pk = 'a' AND sk = 1",
        "UPDATE orders SET visits[''] = 3 WHERE pk = 'a' AND sk = 1",
    ] {
        assert_eq!(Statement::parse(source, &[]).unwrap_err().message, "Empty attribute name", "{source}");
    }
    assert!(Statement::parse("UPDATE orders REMOVE visits[''] WHERE pk = 'a' AND sk = 1", &[]).is_ok());
}

#[test]
fn value_errors_include_the_path() {
    let refused = |source: &str| Statement::parse(source, &[]).unwrap_err().message;
    let cases = [
        ("SELECT * FROM orders WHERE x = 1e126", "root"),
        ("INSERT INTO orders VALUE {'pk': 1e126}", "root"),
        ("INSERT INTO orders VALUE {'m': {'x': [1, 1e126]}}", "root.x[1]"),
    ];
    for (source, place) in cases {
        let text = "Number overflow. Attempting to store a number with magnitude larger than supported range";
        assert_eq!(refused(source), format!("{text} under {place}"));
    }
    assert_eq!(
        refused("INSERT INTO orders VALUE {'pk': set_add(a, b)}"),
        "Unsupported data type: set_add under key root at 1:33:7"
    );
}

#[test]
fn schema_mismatches_are_rejected() {
    let cases = [
        (
            "SELECT * FROM orders WHERE pk = 1 OR x = 1",
            "Key attribute's data type should match its data type in table's schema: Key pk",
        ),
        ("SELECT * FROM orders.byY", "The table does not have the specified index"),
        (
            "SELECT * FROM orders.byTwo WHERE x = 1",
            "PartiQL statements cannot be executed on tables with multi-attribute HASH keys or multi-attribute RANGE keys.",
        ),
        (
            "SELECT * FROM orders ORDER BY sk",
            "Must have WHERE clause in the statement when using ORDER BY clause.",
        ),
        (
            "SELECT * FROM orders WHERE pk = 'a' ORDER BY x",
            "Attribute x in ORDER BY clause must be part of the primary key",
        ),
        (
            "SELECT * FROM orders WHERE x = 1 ORDER BY sk",
            "Must have at least one non-optional hash key condition in WHERE clause when using ORDER BY clause.",
        ),
        (
            "SELECT * FROM orders WHERE pk IN ['a', 'b'] ORDER BY sk",
            "Must have hash key in ORDER BY clause when more than one hash key condition specified in WHERE clause.",
        ),
    ];
    for (source, fault) in cases {
        assert_eq!(selection(source), Err(fault.to_owned()), "{source}");
    }
    let cases = [
        (
            "UPDATE orders SET a = 1 WHERE pk = 'a'",
            "Where clause does not contain a mandatory equality on all key attributes",
        ),
        ("INSERT INTO orders VALUE {'pk': 'a'}", "Key attribute should be present in the item: Key sk"),
        (
            "EXISTS(SELECT * FROM orders WHERE pk = 'a' AND sk = 1)",
            "EXISTS() must contain a single item read with additional condition",
        ),
    ];
    for (source, fault) in cases {
        let written = Statement::parse(source, &[]).unwrap().write(&table(), OPTIONS);
        assert_eq!(written.map_err(|error| error.message), Err(fault.to_owned()), "{source}");
    }
    let alone = |source: &str| {
        let statement = Statement::parse(source, &[]).unwrap();
        statement.get(&table(), OPTIONS, Operation::BatchExecuteStatement).map_err(|error| error.message)
    };
    assert!(alone("SELECT x FROM orders WHERE pk = 'a' AND sk = 1").is_ok());
    let fault =
        "Select statements within BatchExecuteStatement must specify the primary key in the where clause.";
    for condition in ["pk = 'a'", "pk = 'a' AND sk = 1 AND x = 7"] {
        assert_eq!(alone(&format!("SELECT x FROM orders WHERE {condition}")), Err(fault.to_owned()));
    }
}

/// Whether a query with this condition on a key finds an item.
fn finds(condition: &KeyCondition, item: &Attributes) -> bool {
    bounds_hold(&condition.comparison, item.get(&condition.name).unwrap()) == [true; 2]
}

/// Whether a value satisfies the lower and the upper bound.
fn bounds_hold(range: &KeyComparison, value: &AttributeValue) -> [bool; 2] {
    let order = |other: &AttributeValue| -> Ordering { value.order(other).unwrap() };
    match range {
        KeyComparison::Equal(other) => [order(other).is_ge(), order(other).is_le()],
        KeyComparison::Less(other) => [true, order(other).is_lt()],
        KeyComparison::LessOrEqual(other) => [true, order(other).is_le()],
        KeyComparison::Greater(other) => [order(other).is_gt(), true],
        KeyComparison::GreaterOrEqual(other) => [order(other).is_ge(), true],
        KeyComparison::Between(low, high) => [order(low).is_ge(), order(high).is_le()],
        KeyComparison::Span(ends) => [0, 1].map(|end| bounds_hold(&ends[end], value)[end]),
        KeyComparison::BeginsWith(_) => unreachable!("the sort key is a number"),
    }
}

fn conditions() -> impl Strategy<Value = String> {
    let tests = [
        "pk = 'a'",
        "pk = 'b'",
        "pk IN ['a', 'b']",
        "pk > 'a'",
        "sk = 1",
        "sk <> 2",
        "sk > 1",
        "sk >= 2",
        "2 > sk",
        "sk <= 2",
        "sk BETWEEN 1 AND 2",
        "sk IN (1, 3)",
        "x = 1",
        "x <> 1",
    ];
    let leaf = proptest::sample::select(tests.to_vec()).prop_map(str::to_owned);
    leaf.prop_recursive(4, 24, 3, |inner| {
        let joined = |word: &'static str, inner: BoxedStrategy<String>| {
            proptest::collection::vec(inner, 2..4).prop_map(move |parts| format!("({})", parts.join(word)))
        };
        prop_oneof![
            3 => joined(" AND ", inner.clone()),
            3 => joined(" OR ", inner.clone()),
            1 => inner.prop_map(|part| format!("NOT ({part})")),
        ]
    })
}

proptest! {
    #[test]
    fn no_item_is_missed_or_found_twice(condition in conditions()) {
        let source = format!("SELECT * FROM orders WHERE {condition}");
        let statement = Statement::parse(&source, &[]).unwrap();
        let selection = statement.selection(&table(), OPTIONS).unwrap();
        let program = statement.condition.as_ref().unwrap().to_condition().encode();
        let program = ConditionView::check(&program).unwrap();
        for place in 0..18 {
            let pk = ["a", "b", "c"][place % 3];
            let sk = number(place as u64 / 3 % 3 + 1);
            let x = place as u64 / 9 + 1;
            let item = Attributes::from_iter([("pk", text(pk)), ("sk", sk), ("x", number(x))]);
            let stored = encode_item(&item);
            let passes = |filter: &Option<Condition>| filter.as_ref().is_none_or(|filter| {
                let filter = filter.encode();
                ConditionView::check(&filter).unwrap().holds(Some(&ItemView::parse(&stored).unwrap()))
            });
            let found = reads(&selection).into_iter().filter(|read| match read {
                Read::Get(get) => get.key.iter().all(|key| item.get(&key.name) == Some(&key.value)),
                Read::Query(query) => {
                    let is_there = query.conditions.iter().all(|condition| finds(condition, &item));
                    is_there && passes(&query.page.filter)
                }
                Read::Scan(scan) => passes(&scan.page.filter),
            });
            let kept = selection.keep(found.map(|_| stored.clone()).collect()).unwrap().len();
            let holds = program.holds(Some(&ItemView::parse(&stored).unwrap()));
            prop_assert_eq!(kept, usize::from(holds), "{} for {:?}", source, item);
        }
    }

    #[test]
    fn parsing_any_text_never_panics(
        text in "((SELECT|UPDATE|DELETE FROM|INSERT INTO|SET|WHERE|VALUE|AND|NOT|IN|IS|FROM|a|'b'|1|<<|[{}()=.,?é-]) ?){0,20}",
    ) {
        let _ = Statement::parse(&text, &[AttributeValue::Null]);
    }
}
