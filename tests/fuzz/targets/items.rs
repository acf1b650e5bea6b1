//! Untrusted items of either version fail validation, or are canonical and convert exactly in both directions.

#![no_main]

mod mutation;

use evenkeel_model::compact::{self, Format, Item};
use evenkeel_model::item::{HEADER_BYTES, stored_item_bytes};
use evenkeel_model::{AttributeValue, Attributes, ItemView, encode_item};
use libfuzzer_sys::fuzz_target;
use mutation::changed;

const FLAG_PACKED: u8 = 2;

/// Every type, with containers of `count` elements.
fn sample(count: u64) -> Attributes {
    let number = |text: &str| AttributeValue::N(text.parse().expect("a number"));
    let names = || (0..count).map(|at| format!("{at:03}"));
    let map: Attributes = names().map(|name| (name, AttributeValue::Null)).collect();
    Attributes::from_iter([
        ("b", AttributeValue::B(vec![0, 255])),
        ("bool", AttributeValue::Bool(true)),
        ("bs", AttributeValue::Bs(vec![vec![], vec![1]])),
        ("l", AttributeValue::L(["0", "7", "-300", "1.5", "-1e-130", &"9".repeat(38)].map(number).into())),
        ("m", AttributeValue::L(vec![AttributeValue::M(map.into_vec())])),
        ("ns", AttributeValue::Ns((0..count).map(Into::into).collect())),
        ("s", AttributeValue::S("ærlig".to_owned())),
        ("ss", AttributeValue::Ss(names().collect())),
    ])
}

fuzz_target!(|data: &[u8]| {
    let [which, count, rest @ ..] = data else { return };
    let valid = || sample(1 + u64::from(*count));
    let bytes = match which % 4 {
        0 => rest.to_vec(),
        1 => [&compact::encode(&Attributes::default())[..HEADER_BYTES], rest].concat(),
        2 => changed(compact::encode(&valid()), rest),
        _ => changed(encode_item(&valid()), rest),
    };
    let Ok(item) = Item::check(&bytes) else { return };
    let attributes = item.to_attributes();
    let canonical = compact::encode(&attributes);
    assert_eq!(*item.body(), canonical[HEADER_BYTES..]);
    assert_eq!(u64::from(item.header().item_bytes), stored_item_bytes(&canonical));
    assert!(attributes.iter().all(|attribute| item.get(&attribute.name).is_some()));
    assert_eq!(Format::Compact.convert(&bytes)[HEADER_BYTES..], *item.body());

    let archive = Format::Archive.convert(item.bytes());
    assert_eq!(archive[HEADER_BYTES..], encode_item(&attributes)[HEADER_BYTES..]);
    assert_eq!(ItemView::check(&archive).expect("earlier releases accept it").to_attributes(), attributes);
    // This flag means nothing in version 2. Conversions clear it, or the archive would be taken for a packed row.
    let mut unflagged = item.bytes().to_vec();
    unflagged[2] &= !FLAG_PACKED;
    assert_eq!(*Format::Compact.convert(&archive), unflagged);
});
