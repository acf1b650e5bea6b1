//! Parsing and evaluation of whole documents.

use crate::pattern::Pattern;
use crate::*;
use Decision::{Allow, Deny, Unspecified};
use evenkeel_model::TableId;
use evenkeel_model::catalogue::pairing::{LOCAL_REGION_SETTING, LocalRegion};
use evenkeel_model::catalogue::{SecurityRow, SecurityRows};
use serde_json::{Value, json};

const ORDERS: Resource<'_> = Resource::Table("orders");
const ARN: &str = "arn:aws:dynamodb:us-west-2:123456789012";

/// A document that allows everything, with these elements replaced, or removed if null.
fn document(changes: Value) -> String {
    let mut statement = json!({ "Effect": "Allow", "Action": "dynamodb:*", "Resource": "*" });
    let elements = statement.as_object_mut().unwrap();
    elements.extend(changes.as_object().unwrap().clone());
    elements.retain(|_, value| !value.is_null());
    json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
}

fn parse(changes: Value) -> Result<Policy, PolicyError> {
    let has_principal = changes.get("Principal").or(changes.get("NotPrincipal")).is_some();
    Policy::parse(&document(changes), if has_principal { Scope::Resource(ORDERS) } else { Scope::User })
}

#[test]
fn patterns_agree_with_a_recursive_matcher() {
    fn expected(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern, text) {
            ([b'*', rest @ ..], _) => (0..=text.len()).any(|skip| expected(rest, &text[skip..])),
            ([one, rest @ ..], [first, text @ ..]) => (*one == b'?' || one == first) && expected(rest, text),
            _ => pattern.is_empty() && text.is_empty(),
        }
    }
    let words = |parts: &[&str], length| {
        (0..length).fold(vec![String::new()], |words, _| {
            let longer = words.iter().flat_map(|word| parts.iter().map(move |part| format!("{word}{part}")));
            longer.chain([String::new()]).collect()
        })
    };
    let texts = words(&["a", "b"], 5);
    for source in words(&["a", "b", "*", "?", "${aws:username}"], 4) {
        let pattern = Pattern::parse(&source, true).unwrap();
        let plain = source.replace("${aws:username}", "ab");
        for text in &texts {
            let expected = expected(plain.as_bytes(), text.as_bytes());
            assert_eq!(pattern.matches(text.chars(), "ab"), expected, "{source} {text}");
        }
    }
}

#[test]
fn statements_match_actions_resources_and_principals() {
    let index = Resource::Index("orders", "by-date");
    let table = format!("{ARN}:table/orders");
    let iam = |path: &str| json!({ "AWS": format!("arn:aws:iam::111122223333:{path}") });
    let stream = format!("{table}/stream/1970-01-01T00:00:01.000");
    let cases = [
        (json!({ "Action": ["logs:*", "DynamoDB:qu?r*"] }), ORDERS, Allow),
        (json!({ "Action": "dynamodb:Scan" }), ORDERS, Unspecified),
        (json!({ "Action": null, "NotAction": "dynamodb:Scan" }), ORDERS, Allow),
        (
            json!({ "Action": "iam:PassRole", "Condition": { "Bool": { "iam:X": true } } }),
            ORDERS,
            Unspecified,
        ),
        (json!({ "Resource": table }), ORDERS, Allow),
        (json!({ "Resource": table }), index, Unspecified),
        (json!({ "Resource": table }), Resource::Table("Orders"), Unspecified),
        (json!({ "Resource": format!("{table}/index/*") }), index, Allow),
        (json!({ "Resource": stream }), Resource::Stream("orders", 1000), Allow),
        (json!({ "Resource": "arn:aws:dynamodb:*" }), index, Allow),
        (json!({ "Resource": "arn:aws:s3:::*" }), ORDERS, Unspecified),
        (json!({ "Resource": format!("{ARN}:table/${{aws:username}}-*") }), Resource::Table("ann-1"), Allow),
        (json!({ "Effect": "Deny", "Resource": null, "NotResource": table }), index, Deny),
        (json!({ "Principal": iam("user/team/ann") }), ORDERS, Allow),
        (json!({ "Principal": iam("user/bob") }), ORDERS, Unspecified),
        (json!({ "Principal": iam("root") }), ORDERS, Unspecified),
        (json!({ "Effect": "Deny", "Principal": { "AWS": "111122223333" } }), ORDERS, Deny),
        (json!({ "Effect": "Deny", "NotPrincipal": iam("root") }), ORDERS, Deny),
        (json!({ "Effect": "Deny", "NotPrincipal": iam("user/ann") }), ORDERS, Unspecified),
    ];
    for (changes, resource, expected) in cases {
        assert_eq!(
            parse(changes.clone()).unwrap().decide("ann", "Query", resource, None),
            expected,
            "{changes}"
        );
    }
}

#[test]
fn conditions_follow_iam_and_fail_closed_without_a_context() {
    const KEYS: &str = "dynamodb:leadingkeys";
    // The last column says whether the condition holds in an Allow and in a Deny.
    let cases = [
        ("ForAllValues:StringEquals", KEYS, json!("${aws:username}"), "ann", [true; 2]),
        ("ForAllValues:StringEquals", KEYS, json!("${aws:username}"), "ann bob", [false; 2]),
        ("ForAllValues:StringEquals", KEYS, json!("ann"), "", [true; 2]),
        ("ForAnyValue:StringNotEquals", KEYS, json!(["ann", "bob"]), "ann eve", [true; 2]),
        ("ForAnyValue:StringNotEquals", KEYS, json!("ann"), "", [false; 2]),
        ("StringEquals", KEYS, json!("ann"), "ann bob", [false, true]),
        ("StringNotEquals", KEYS, json!("ann"), "ann bob", [false, true]),
        ("StringEquals", KEYS, json!("a*"), "ann", [false; 2]),
        ("StringEquals", KEYS, json!("ann"), "", [false; 2]),
        ("StringNotLike", KEYS, json!("ann"), "", [true; 2]),
        ("StringEqualsIfExists", KEYS, json!("ann"), "", [true; 2]),
        ("StringLike", KEYS, json!("a${*}"), "ann", [false; 2]),
        ("StringEqualsIgnoreCase", KEYS, json!("É${aws:username}"), "éANN", [true; 2]),
        ("NumericGreaterThan", KEYS, json!(9_007_199_254_740_992_u64), "9007199254740993", [true; 2]),
        ("Null", KEYS, json!(false), "", [false; 2]),
        ("Null", KEYS, json!("false"), "ann", [true; 2]),
        ("Null", KEYS, json!(true), "", [true; 2]),
        ("ArnLike", "aws:PrincipalArn", json!("arn:aws:iam::111122223333:user/a*"), "", [true; 2]),
        ("DateLessThan", "aws:CurrentTime", json!("1970-01-01T00:01:00Z"), "", [false; 2]),
        ("DateLessThan", "aws:CurrentTime", json!("1970-01-02"), "", [true; 2]),
        ("DateEquals", "aws:CurrentTime", json!("60"), "", [true; 2]),
        ("DateEquals", "aws:CurrentTime", json!("1970-01-01T05:31:00+05:30"), "", [true; 2]),
        ("DateEquals", "aws:CurrentTime", json!("1970-01-01T00:00:00.5-00:01"), "", [true; 2]),
        ("DateEquals", "aws:CurrentTime", json!("1970-01-01t00:01:00z"), "", [true; 2]),
    ];
    for (operator, key, values, keys, holds) in cases {
        let leading_keys = keys.split_whitespace().map(str::to_owned).collect();
        let context = Context { leading_keys, now_s: 60, ..Context::default() };
        for (effect, holds) in [Allow, Deny].into_iter().zip(holds) {
            let changes =
                json!({ "Effect": format!("{effect:?}"), "Condition": { operator: { key: values } } });
            let policy = parse(changes.clone()).unwrap();
            assert_eq!(
                policy.decide("ann", "Query", ORDERS, Some(&context)) == effect,
                holds,
                "{changes} {keys}"
            );
            assert_eq!(policy.decide("ann", "Query", ORDERS, None) == effect, effect == Deny);
        }
    }
}

#[test]
fn everything_that_cannot_be_enforced_is_rejected_by_name() {
    let condition = |operator: &str, key: &str, value| json!({ "Condition": { operator: { key: value } } });
    let cases = [
        (json!({ "Effect": "deny" }), "Effect"),
        (json!({ "Conditions": {} }), "Conditions"),
        (json!({ "Action": "dynamodb:GetItems" }), "GetItems"),
        (json!({ "Action": "dynamodb:" }), "unknown action"),
        (json!({ "Action": [] }), "Action is empty"),
        (json!({ "NotAction": "*" }), "cannot be combined"),
        (json!({ "Effect": "Deny", "Action": "dynamdb:Scan" }), "dynamdb"),
        (json!({ "Effect": "Deny", "Resource": "arn:aws:s3:::bucket" }), "s3"),
        (json!({ "Resource": null }), "Resource is required"),
        (json!({ "Resource": "orders" }), "invalid resource"),
        (json!({ "Resource": format!("{ARN}:orders") }), "invalid resource"),
        (json!({ "Resource": "arn:aws:dynamodb:${AWS::Region}:*:table/a" }), "invalid resource"),
        (json!({ "Principal": null }), "requires a Principal"),
        (json!({ "Principal": { "AWS": "*", "Service": "lambda" } }), "Service"),
        (json!({ "Principal": { "AWS": "arn:aws:iam::111122223333:group/app" } }), "group/app"),
        (
            json!({ "Effect": "Deny", "Principal": "*", "Resource": format!("{ARN}:table/orders2") }),
            "attached",
        ),
        (condition("IpAddress", "aws:SourceIp", json!("::1/129")), "CIDR"),
        (condition("DateEquals", "aws:CurrentTime", json!("2026-08-01T12:00:00")), "invalid date"),
        (condition("DateEquals", "aws:CurrentTime", json!("2026-08-01T12:00:00+24:00")), "invalid date"),
        (condition("DateEquals", "aws:CurrentTime", json!("2026-08-01T12:00:00+2:00")), "invalid date"),
        (condition("BinaryEquals", "aws:username", json!("YQ==")), "BinaryEquals"),
        (condition("StringEquals", "aws:SourceVpc", json!("a")), "aws:SourceVpc"),
        (condition("StringEquals", "aws:username", json!("${saml:sub}")), "saml:sub"),
        (condition("StringEquals", "aws:username", json!([null])), "must be a string"),
        (condition("Bool", "aws:username", json!(true)), "does not apply"),
        (condition("Bool", "dynamodb:FullTableScan", json!("yes")), "yes"),
    ];
    for (changes, text) in cases {
        let error = parse(changes).unwrap_err().to_string();
        assert!(error.starts_with("statement 1: ") && error.contains(text), "{error}");
    }
    let valid = document(json!({ "Resource": format!("{ARN}:table/${{aws:username}}") }));
    for (document, text) in [
        (valid.replace("\"Effect\"", "\"Effect\":\"Deny\",\"Effect\""), "duplicate"),
        (valid.replace("2012", "2008"), "variables require"),
        (valid.replace("2012", "2030"), "unknown Version"),
        (valid.repeat(2), "invalid JSON"),
        (format!("{valid:20481}"), "20480 bytes"),
    ] {
        let error = Policy::parse(&document, Scope::User).unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }
    Policy::parse(&format!("{valid:20480}"), Scope::User).unwrap();
}

#[test]
fn conditions_that_requests_can_avoid_get_warnings() {
    let warnings = |action: &str, operator: &str, key: &str| {
        let policy = parse(json!({ "Action": action, "Condition": { operator: { key: "a" } } })).unwrap();
        policy.warnings(Scope::User).concat()
    };
    let all = "ForAllValues:StringEquals";
    let keys = "dynamodb:LeadingKeys";
    assert!(warnings("dynamodb:Scan", all, keys).contains("Scan can read all items"));
    assert_eq!(warnings("dynamodb:Query", all, keys) + &warnings("*", "StringEquals", keys), "");
    assert!(warnings("dynamodb:GetItem", all, "dynamodb:Attributes").contains("dynamodb:Select"));
    assert!(warnings("dynamodb:PutItem", all, "dynamodb:Attributes").contains("dynamodb:ReturnValues"));
}

#[test]
fn a_deny_that_omits_the_parts_of_a_table_gets_a_warning() {
    for (path, expected) in [("orders", 1), ("orders*", 0), ("orders/index/by-date", 0)] {
        let policy = parse(json!({ "Effect": "Deny", "Resource": format!("{ARN}:table/{path}") })).unwrap();
        assert_eq!(policy.warnings(Scope::User).len(), expected, "{path}");
    }
}

#[test]
fn restrictions_on_unrelated_services_are_ignored() {
    let decide = |changes| parse(changes).map(|policy| policy.decide("ann", "Query", ORDERS, None));
    let all_but = |actions| json!({ "Action": null, "NotAction": actions });
    assert_eq!(decide(all_but(json!(["iam:*", "organizations:*", "account:*"]))), Ok(Allow));
    assert!(decide(all_but(json!(["iam:*", "dynamo:*"]))).is_err());
    assert!(!parse(all_but(json!("dynamodb:*"))).unwrap().has_allow("ann"));
    let resources = ["arn:aws:sqs:*:*:jobs", "arn:aws:dynamodb:*:*:table/orders"];
    let deny = |actions| decide(json!({ "Effect": "Deny", "Action": actions, "Resource": resources }));
    assert_eq!(deny(json!(["sqs:*", "dynamodb:Query"])), Ok(Deny));
    assert_eq!(deny(json!("sqs:*")), Ok(Unspecified));
    assert!(deny(json!("s3:PutObject")).is_err());
}

/// A document with `first` and `second` as dates, and with texts that must never be converted.
fn dated(first: &str, second: &str) -> String {
    let statement = format!(
        r#"{{"Effect": "Allow", "Action": "*", "Resource": "*", "Condition": {{
            "StringNotEquals": {{"dynamodb:LeadingKeys": "2026-08-01T14:00:00+02:00"}},
            "ForAnyValue:DateLessThanIfExists": {{"aws:CurrentTime": [7, "{first}", "2026-08-01T12:00:00Z"]}},
            "DateGreaterThan": {{"aws:EpochTime": "2026-07-01", "aws:CurrentTime": "{second}"}}}}}}"#
    );
    format!("\u{FEFF}{{\"Statement\": [{statement}, {statement}]}}")
}

#[test]
fn rows_return_the_given_text_also_if_0_5_0_has_rewritten_its_dates() {
    let given = dated(r"2026-08-01T14:00:00\u002b02:00", "2026-08-01t06:29:00-05:30");
    let portable = dated("1785585600", "1785585540");
    let holder = Holder::User("ann".into(), "main".into());
    let stored =
        |text: &str| StoredPolicy { holder: holder.clone(), is_enforced: true, document: text.into() };
    assert_eq!(StoredPolicy::decode(&stored(&given).encode()), Some(stored(&given)));
    let with_original = |rewritten: Vec<u8>, original: Vec<u8>| {
        let mut row: Value = serde_json::from_slice(&rewritten).unwrap();
        row["original"] = serde_json::from_slice(&original).unwrap();
        row.to_string().into_bytes()
    };
    let value = with_original(stored(&portable).encode(), stored(&given).encode());
    assert_eq!(StoredPolicy::decode(&value), Some(stored(&given)));
    for text in [&given, &portable] {
        let policy = Policy::parse(text, Scope::User).unwrap();
        let decisions = [1_785_585_540, 1_785_585_541, 1_785_585_600].map(|now_s| {
            policy.decide("ann", "Query", ORDERS, Some(&Context { now_s, ..Context::default() }))
        });
        assert_eq!(decisions, [Unspecified, Allow, Unspecified]);
    }

    let role =
        |text: &str| Role { trust_policy: text.into(), policies: vec![text.into()], ..Role::default() };
    let value = with_original(role(&portable).encode(), role(&given).encode());
    let row = SecurityRow { name: "role/shop".into(), revision: 1, value };
    assert_eq!(Role::from_row(&row), Some(role(&given)));
}

#[test]
fn stored_policies_apply_to_their_holders_and_a_deny_wins() {
    let user = |name: &str| Holder::User(name.into(), "main".into());
    let row = |holder: Holder, is_enforced, changes| {
        let name = holder.row_name(TableId(7));
        let value = StoredPolicy { holder, is_enforced, document: document(changes) }.encode();
        SecurityRow { name, revision: 1, value }
    };
    let rows = SecurityRows::from_iter([
        row(Holder::Table("orders".into()), true, json!({ "Principal": "*" })),
        row(Holder::Stream("orders".into(), 5), true, json!({ "Principal": "*" })),
        row(user("ann"), true, json!({ "Effect": "Deny" })),
        row(user("bob"), false, json!({ "Effect": "Deny" })),
        row(user("eve"), true, json!({ "FromALaterRelease": 1 })),
        SecurityRow { name: "table/8/policy".into(), ..row(user("bob"), true, json!({})) },
    ]);
    let policies = Policies::default().updated(&rows).updated(&rows);
    for (user, resource, expected) in [
        ("ann", ORDERS, Deny),
        ("eve", ORDERS, Deny),
        ("bob", Resource::Index("orders", "by-date"), Allow),
        ("bob", Resource::Stream("orders", 5), Allow),
        ("bob", Resource::Stream("orders", 6), Unspecified),
        ("bob", Resource::Other("orders", "backup/1"), Unspecified),
        ("bob", Resource::Table("others"), Unspecified),
    ] {
        assert_eq!(policies.decide(user, "Query", resource, None), expected, "{user} {resource:?}");
    }
    assert!(policies.reveal("bob", "orders") && !policies.reveal("ann", "others"));
    assert!(!policies.apply_to("bob", "others") && policies.updated(&SecurityRows::default()).is_empty());
}

#[test]
fn documents_are_found_in_files_and_in_aws_output() {
    let plain = document(json!({ "Sid": "é" }));
    // The AWS CLI sends a file as it is.
    Policy::parse(&format!("\u{FEFF}{plain}\r\n"), Scope::User).unwrap();
    let encoded: String = plain.bytes().map(|byte| format!("%{byte:02X}")).collect();
    for text in [
        format!("{plain}\r\n"),
        format!("{plain}\t1712345678901\n"),
        format!(r#"{{"PolicyVersion": {{"Document": {plain}, "VersionId": "v2"}}}}"#),
        json!({ "UserName": "ann", "PolicyDocument": encoded }).to_string(),
        json!({ "Policy": plain, "RevisionId": "1" }).to_string(),
        plain.replacen('[', &format!("[\n{:30000}", ""), 1),
    ] {
        let marked = format!("\u{FEFF}{text}");
        let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        for bytes in [text.as_bytes(), marked.as_bytes(), &utf16(u16::to_le_bytes), &utf16(u16::to_be_bytes)]
        {
            assert_eq!(document_in_file(bytes).unwrap(), plain);
        }
        let unmarked = document_in_file(&utf16(u16::to_le_bytes)[2..]).unwrap_err().to_string();
        assert!(unmarked.contains("UTF-16 with a byte order mark"), "{unmarked}");
    }
    assert!(document_in_file(br#"{"Policy": {"DefaultVersionId": "v1"}}"#).is_err());
}

#[test]
fn other_regions_and_accounts_grant_nothing_and_restrict_until_the_switch() {
    let ignoring = Home { region: Some("eu".into()), ..Home::default() };
    let enforcing = Home { checks_region: true, account: Some("111122223333".into()), ..ignoring.clone() };
    let table = |place: &str| format!("arn:aws:dynamodb:{place}:table/orders");
    let partner = "arn:aws:iam::999999999999:user/ann";
    let own = "arn:aws:iam::111122223333:user/ann";
    let condition = |operator: &str, key: &str, value: &str| json!({ operator: { key: value } });
    let arn_is = |operator: &str, value: &str| condition(operator, "aws:PrincipalArn", value);
    let region_is = |value: &str| condition("StringEquals", "aws:RequestedRegion", value);
    let no = Unspecified;
    let deny = |key: &str, value: Value| json!({ "Effect": "Deny", key: value });
    let deny_except = |arn| json!({ "Effect": "Deny", "Resource": null, "NotResource": arn });
    // The decisions by default, after `ignore-arns` and after `enforce-arns`; whether it can be stored without an account.
    let cases = [
        (json!({ "Resource": table("e?:000000000000") }), [Allow; 3], true),
        (json!({ "Resource": [table("us:*"), table("eu:*")] }), [Allow; 3], true),
        (json!({ "Resource": table("eu:111122223333") }), [no, no, Allow], false),
        (json!({ "Resource": table("us:*") }), [no, Allow, no], true),
        (json!({ "Resource": "arn:aws:dynamodb:us:*" }), [no, Allow, no], true),
        (json!({ "Resource": table("*:999999999999") }), [no; 3], false),
        (json!({ "Resource": table("us:9999*") }), [no; 3], false),
        (json!({ "Resource": [table("*:999999999999"), table("*:*")] }), [Allow; 3], false),
        (json!({ "Resource": null, "NotResource": table("*:999999999999") }), [no, no, Allow], false),
        (deny("Resource", table("us:*").into()), [Deny, Deny, no], true),
        (deny("Resource", table("*:999999999999").into()), [Deny, Deny, no], true),
        (deny_except(table("us:*")), [Deny, no, Deny], true),
        (deny_except(table("*:999999999999")), [Deny; 3], true),
        (json!({ "Principal": { "AWS": partner } }), [no; 3], false),
        (json!({ "Principal": { "AWS": own } }), [no, no, Allow], false),
        (json!({ "Principal": { "AWS": "999999999999" } }), [no; 3], false),
        (deny("Principal", json!({ "AWS": partner })), [Deny, Deny, no], true),
        (deny("Principal", json!({ "AWS": "999999999999" })), [Deny, Deny, no], true),
        (deny("NotPrincipal", json!({ "AWS": own })), [Deny, Deny, no], true),
        (json!({ "Condition": arn_is("ArnLike", "arn:aws:iam::999999999999:*") }), [no; 3], false),
        (json!({ "Condition": arn_is("StringEquals", own) }), [no, no, Allow], false),
        (deny("Condition", arn_is("ArnNotLike", partner)), [Deny; 3], true),
        (json!({ "Condition": region_is("eu") }), [Allow; 3], true),
        (json!({ "Condition": region_is("us") }), [no; 3], true),
    ];
    for (changes, decisions, is_storable) in cases {
        let holder = match changes.get("Principal").or(changes.get("NotPrincipal")) {
            Some(_) => Holder::Table("orders".into()),
            None => Holder::User("ann".into(), "main".into()),
        };
        let name = holder.row_name(TableId(7));
        let mut policies = Policies::default();
        let stored = StoredPolicy { holder, is_enforced: true, document: document(changes.clone()) };
        for (setting, expected) in [&Home::default(), &ignoring, &enforcing].into_iter().zip(decisions) {
            let rows = [
                (name.clone(), stored.encode()),
                (HOME_SETTING.into(), setting.encode()),
                (LOCAL_REGION_SETTING.into(), LocalRegion::new("eu", Vec::new()).encode()),
            ];
            let rows: SecurityRows =
                rows.into_iter().map(|(name, value)| SecurityRow { name, revision: 1, value }).collect();
            policies = policies.updated(&rows);
            let decision = policies.decide("ann", "Scan", ORDERS, Some(&Context::default()));
            let home = Home::from_rows(&rows);
            assert_eq!(decision, expected, "{changes} {home:?}");
            assert_eq!(
                stored.validate(&home, &Routers::default(), false).is_ok(),
                is_storable || home.account.is_some(),
                "{changes}"
            );
            let is_excessive = home.ignores_region && decisions[0] != decisions[1];
            assert_eq!(
                stored.compile(&home).unwrap().excess_grants().len(),
                usize::from(is_excessive),
                "{changes}"
            );
            assert_eq!(policies.is_own_account("111122223333"), home.account.is_some());
        }
    }
}

#[test]
fn fine_grained_conditions_never_let_a_search_through() {
    for key in ["dynamodb:LeadingKeys", "dynamodb:Attributes", "dynamodb:Select"] {
        for (effect, operator, expected) in [
            ("Allow", "ForAllValues:StringEquals", Unspecified),
            ("Deny", "ForAnyValue:StringNotEquals", Deny),
        ] {
            let statement = json!({ "Effect": effect, "Condition": { operator: { key: "a" } } });
            let policy = Policy::parse(&document(statement), Scope::User).unwrap();
            for context in [None, Some(&Context::default())] {
                let decision =
                    policy.decide("ann", "SearchVectors", Resource::Index("orders", "near"), context);
                assert_eq!(decision, expected, "{effect} {key}");
            }
        }
    }
}

#[test]
fn keys_of_the_cluster_need_a_value_but_no_context() {
    let keys = json!({ "aws:RequestedRegion": "eu", "aws:PrincipalAccount": "111122223333" });
    let document = document(json!({ "Condition": { "StringEquals": keys } }));
    Policy::parse(&document, Scope::User).unwrap();
    let home = Home { region: Some("eu".into()), account: Some("111122223333".into()), ..Home::default() };
    let decide = |home| {
        Policy::parse_at(&document, Scope::User, Some(&home))
            .map(|policy| policy.decide("ann", "Scan", ORDERS, None))
    };
    assert_eq!(decide(home.clone()), Ok(Allow));
    assert!(decide(Home { region: None, ..home }).unwrap_err().to_string().contains("--region"));
}

fn stored(changes: Value) -> StoredPolicy {
    StoredPolicy {
        holder: Holder::User("ann".into(), "p".into()),
        is_enforced: true,
        document: document(changes),
    }
}

#[test]
fn a_new_grant_for_another_region_needs_a_region_name() {
    let arn = |region: &str| format!("arn:aws:dynamodb:{region}:000000000000:table/*");
    let row = |value: Home| SecurityRow { name: HOME_SETTING.into(), revision: 1, value: value.encode() };
    let named = Home { region: Some("us-east-1".into()), checks_region: true, ..Home::default() };
    let chosen = [named, Home::default()].map(|value| Home::from_rows(&[row(value)].into_iter().collect()));
    for (changes, needs_name) in [
        (json!({ "Resource": arn("eu-west-1") }), true),
        (json!({ "Resource": [arn("us-east-1"), arn("eu-*")] }), true),
        (json!({ "Effect": "Deny", "Resource": null, "NotResource": arn("eu-west-1") }), true),
        (json!({ "Resource": [arn("us-east-1"), arn("us-*"), arn("*"), arn("")] }), false),
        (json!({ "Effect": "Deny", "Resource": arn("eu-west-1") }), false),
        (json!({ "Resource": null, "NotResource": arn("eu-west-1") }), false),
    ] {
        let policy = stored(changes.clone());
        let error = policy.validate(&Home::default(), &Routers::default(), false).err();
        assert_eq!(error.is_some(), needs_name, "{changes}");
        assert!(error.is_none_or(|error| error.to_string().contains("policy enforce-arns --region")));
        assert!(policy.validate(&Home::default(), &Routers::default(), true).is_ok(), "{changes}");
        assert!(
            chosen.iter().all(|home| policy.validate(home, &Routers::default(), false).is_ok()),
            "{changes}"
        );
    }
}

#[test]
fn a_client_that_a_proxy_hides_meets_every_deny_and_no_allow() {
    let origin = Origin { address: "10.0.0.1".parse().ok(), hides_client: true, is_secure: None };
    let context = Context { origin, ..Context::default() };
    for (effect, expected) in [("Allow", Unspecified), ("Deny", Deny)] {
        for operator in ["IpAddress", "NotIpAddress", "IpAddressIfExists", "ForAllValues:IpAddress"] {
            let policy = stored(
                json!({ "Effect": effect, "Condition": { operator: { "aws:SourceIp": "10.0.0.1" } } }),
            );
            let undeclared = policy.validate(&Home::default(), &Routers::default(), false).err();
            assert_eq!(undeclared, Some(PolicyError::UndeclaredProxies(1)));
            let routers = Routers { declare_proxies: true, ..Routers::default() };
            let compiled = policy.validate(&Home::default(), &routers, false).unwrap();
            assert_eq!(
                compiled.decide("ann", "Scan", ORDERS, Some(&context)),
                expected,
                "{effect} {operator}"
            );
        }
    }
}
