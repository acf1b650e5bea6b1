//! Every table request keeps its encoding, and loses nothing in conversion.

use super::{TableAction, TableCommand};
use crate::frame;
use crate::message::*;
use crate::tagged::{Tag, Tagged};
use bytes::Bytes;
use evenkeel_model::TableId;
use evenkeel_model::catalogue::{Rates, Restored, schema};
use xxhash_rust::xxh3::xxh3_64;

/// A request's plain frame, its tagged frame if its kind has one, and its [`summary`].
type Case = (Bytes, Option<Bytes>, &'static str);

fn plain(message: &impl Message, expected: &'static str) -> Case {
    (encode(message, 1, 0), None, expected)
}

fn both(message: &(impl Message + Clone), expected: &'static str) -> Case {
    let tagged = Tagged::new(message.clone(), [(Tag::VectorIndexes, Vec::new())]);
    (encode(message, 1, 0), Some(encode(&tagged, 1, 0)), expected)
}

#[rustfmt::skip]
fn cases() -> [Case; 11] {
    let settings = SettingsChange { warm: Rates { read_units: Some(5), write_units: None }, ..Default::default() };
    let billing = Billing::Provisioned(1, 2);
    let tags = vec![("key".into(), "value".into())];
    let billings = || vec![("index".to_owned(), billing)];
    let table = CreateTable { name: "t".into(), schema: schema(), billing, deletion_protection: true, tags };
    let full = CreateFullTable { table: table.clone(), settings, features: b"features", billings: billings() };
    let secured = CreateTableWithPolicy { table: full.clone(), policy: vec![1], sse_key: Some("sse".into()) };
    let change = UpdateTable { name: "t".into(), billing: Some(billing), ..Default::default() };
    let update = UpdateFullTable { change: change.clone(), settings, billings: billings(), ..Default::default() };
    let restored = Restored { source: TableId(3), at_ms: 4 };
    let restore = RestoreTable { table: table.clone(), settings, features: vec![2], restored, parts: Vec::new() };
    let with = |request| WithIndexSettings { request, settings: vec![("index".into(), settings)] };
    [
        plain(&table, "create"),
        plain(&CreateTableWith { table, settings }, "create settings"),
        both(&full, "create features settings billings"),
        both(&secured, "create features settings billings policy sse"),
        both(&with(TableRequest::Create(secured)), "create features settings billings indexes policy sse"),
        plain(&change, "update"),
        plain(&UpdateTableWith { change, settings }, "update settings"),
        both(&update, "update features settings billings"),
        both(&with(TableRequest::Update(update)), "update features settings billings indexes"),
        both(&restore, "restore settings"),
        both(&with(TableRequest::Restore(restore, billings())), "restore settings billings indexes"),
    ]
}

/// The action of a request, and the options that it sets.
fn summary(request: Bytes) -> String {
    let frame = frame::open(request).unwrap();
    let command = TableCommand::decode(&frame).unwrap().unwrap();
    let (action, name, has_features) = match command.action {
        TableAction::Create(table, features) => ("create", &table.name, features.is_some()),
        TableAction::Restore(request) => ("restore", &request.table.name, false),
        TableAction::Update(change, features) => ("update", &change.name, features.is_some()),
    };
    let words = [
        (name.as_str() == "t").then_some(action),
        has_features.then_some("features"),
        command.settings.warm.read_units.and(Some("settings")),
        command.billings.first().and(Some("billings")),
        command.index_settings.and_then(<[_]>::first).and(Some("indexes")),
        command.policy.first().and(Some("policy")),
        command.sse_key,
        command.fields.values(Tag::VectorIndexes).next().and(Some("vectors")),
    ];
    words.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

#[test]
fn conversion_keeps_every_option() {
    for (plain, tagged, expected) in cases() {
        assert_eq!(summary(plain), expected);
        if let Some(tagged) = tagged {
            assert_eq!(summary(tagged), format!("{expected} vectors"));
        }
    }
}

#[test]
fn encodings_are_frozen() {
    let plain = cases().map(|case| case.0);
    let tagged = cases().map(|case| case.1.unwrap_or_default());
    assert_eq!(xxh3_64(&plain.concat()), 1_671_439_998_141_057_250, "as release 0.2.0 encodes them");
    assert_eq!(xxh3_64(&tagged.concat()), 10_993_534_369_928_648_611);
}
