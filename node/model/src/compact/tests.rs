//! The format's bytes and sizes, and its agreement with version 1.

use super::*;
use crate::changes::{Cause, Change};
use crate::hex::Hex;
use crate::item::tests::everything;
use crate::item::{is_system_row, outline, set_aside};
use crate::{AttributeValue, AttributeValue::*, Number, Slot, TableId, Timestamp, encode_item, stamp_item};
use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;

fn number(text: &str) -> Number {
    Number::parse(text).unwrap()
}

fn item_of(value: AttributeValue) -> Attributes {
    Attributes::from_iter([("v", value)])
}

fn map(entries: impl IntoIterator<Item = (String, AttributeValue)>) -> AttributeValue {
    M(Attributes::from_iter(entries).into_vec())
}

fn any_value() -> impl Strategy<Value = AttributeValue> {
    let numbers = || {
        (any::<i128>(), 1..128u32, prop_oneof![Just(0), -167..126]).prop_map(|(digits, shift, exponent)| {
            Number::parse(&format!("{}e{exponent}", digits >> shift)).unwrap_or(Number::ZERO)
        })
    };
    let texts =
        || vec(prop::sample::select(vec!['a', 'b', 'é', '\0', '😀']), 0..9).prop_map(String::from_iter);
    let scalar = prop_oneof![
        texts().prop_map(S),
        (0..1100usize).prop_map(|bytes| B(vec![0xFF; bytes])),
        numbers().prop_map(N),
        any::<bool>().prop_map(Bool),
        Just(Null),
        btree_set(texts(), 1..3).prop_map(|set| Ss(Vec::from_iter(set))),
        btree_set(numbers(), 1..120).prop_map(|set| Ns(Vec::from_iter(set))),
        btree_set(vec(any::<u8>(), 0..3), 1..3).prop_map(|set| Bs(Vec::from_iter(set))),
    ];
    scalar.prop_recursive(3, 40, 6, move |inner| {
        prop_oneof![vec(inner.clone(), 0..6).prop_map(L), btree_map(texts(), inner, 0..6).prop_map(map)]
    })
}

/// Returns the encoded attributes' length per byte of DynamoDB size.
fn assert_exact(attributes: &Attributes) -> f64 {
    let mut compact = encode(attributes);
    let mut archive = encode_item(attributes);
    let item = Item::check(&compact).unwrap();
    assert!(item.to_attributes() == *attributes);
    assert_eq!(item.header().item_bytes as usize, attributes.size_bytes());
    let names = attributes.iter().map(|attribute| attribute.name.as_str()).collect();
    assert!(item.project(Some(&names)) == compact && item.project(None) == compact);
    for image in [&mut compact, &mut archive] {
        stamp_item(image, StoredHeader { item_bytes: 7, timestamp: Timestamp(8), slot: Slot(9) });
        image[HEADER_BYTES - 1] = 10;
        set_aside(image);
        assert!(is_system_row(image));
    }
    assert!(Format::Archive.convert(&compact) == archive && Format::Compact.convert(&archive) == compact);
    (compact.len() - HEADER_BYTES) as f64 / attributes.size_bytes() as f64
}

#[test]
fn the_format_is_frozen() {
    let expected = "5d3f 0162 1200ff 04626f6f6c 40 026273 93101101 016c 6100 016d 54016b6120 016e f2010f \
        026e73 84a101a102 046e756c6c 20 0173 0474657874 027373 7401610162";
    let item = encode(&everything());
    assert_eq!(item[..4], [2, 0, 0, 0]);
    assert_eq!(Hex(&item[HEADER_BYTES..]).to_string(), expected.replace(' ', ""));

    let large = encode(&item_of(L(vec![S("x".repeat(30)); 33])));
    assert_eq!(Hex(&large[HEADER_BYTES..][..10]).to_string(), "5e310401766e28040d1e");
    assert_eq!(Hex(&large[large.len() - 12..]).to_string(), "000400002100000001000000");
}

#[test]
fn the_worst_items_take_three_times_their_size() {
    let texts = |texts: &[&str]| Ss(texts.iter().map(|&text| text.to_owned()).collect());
    let smallest = [
        S(String::new()),
        texts(&[""]),
        texts(&["", "a"]),
        Bs(vec![vec![]]),
        Ns(vec![Number::ZERO]),
        N(number("-1e-130")),
        L(vec![]),
    ];
    let name = |at: u32| -> String {
        let digits = [at >> 7, at].into_iter().skip_while(|&rest| rest == 0);
        digits.map(|digit| char::from(digit as u8 & 0x7F)).collect()
    };
    for value in smallest {
        assert!(assert_exact(&item_of(L(vec![value.clone(); 2000]))) <= 3.0, "{value:?}");
        for count in [1, 128, 300, 2000] {
            let attributes = (1..count).map(|at| (name(at), value.clone()));
            let ratio = assert_exact(&attributes.chain([("pk".to_owned(), S("a".into()))]).collect());
            assert!(ratio <= 3.0, "{count} of {value:?}: {ratio}");
        }
    }
    let floats = (1..=384).map(|at| N(number(&f64::from(at).sin().to_string())));
    assert!(assert_exact(&item_of(L(floats.collect()))) <= 1.0);
}

#[test]
fn lengths_at_every_boundary_are_exact() {
    for bytes in [0..16, 248..258, 1012..1030, 65_520..65_540].into_iter().flatten() {
        assert_exact(&item_of(L(vec![S("x".repeat(bytes))])));
    }
}

#[test]
fn small_integers_are_exact() {
    for integer in -300..300 {
        assert_exact(&item_of(N(number(&integer.to_string()))));
    }
}

#[test]
fn every_entry_of_a_large_container_is_found() {
    for count in [31, 32, 33, 64, 65, 1000] {
        let name = |at: usize| format!("{at:040}");
        let odd = || (0..count).map(|at| name(2 * at + 1));
        let bytes = encode(&Attributes::from_iter([
            ("l", L((0..=2 * count).map(|at| S(name(at))).collect())),
            ("m", map(odd().map(|name| (name.clone(), S(name))))),
            ("s", Ss(odd().collect())),
        ]));
        let item = Item::check(&bytes).unwrap();
        let decoded = ["l", "m", "s"].map(|name| item.get(name).unwrap().decode());
        let [Decoded::L(list), Decoded::M(map), Decoded::Ss(set)] = decoded else { panic!("{decoded:?}") };
        assert_eq!((list.len(), map.len(), set.len()), (2 * count + 1, count, count));
        for at in 0..=2 * count {
            let element = list.get(at).unwrap();
            assert_eq!(element.to_value(), S(name(at)));
            assert_eq!(map.get(&name(at)), (at % 2 == 1).then_some(element));
            assert_eq!(set.has_member(element), at % 2 == 1);
        }
        assert_eq!((list.get(2 * count + 1), list.get(u32::MAX as usize)), (None, None));
    }
}

#[test]
fn both_versions_accept_the_same_items() {
    let nested = |levels, leaf| (0..levels).fold(leaf, |inner, _| L(vec![inner]));
    let deep =
        (30..70).chain([200]).flat_map(|levels| [Null, Bs(vec![vec![1]])].map(|leaf| nested(levels, leaf)));
    let twice = crate::Attribute { name: "a".into(), value: Null };
    let invalid = [Ss(vec![]), Ns(vec![]), Bs(vec![]), Ns(vec![Number::ZERO; 2]), M(vec![twice; 2])];
    let large = [1, 0].map(|less| B(vec![0; ITEM_BYTES_MAX - less]));
    for attributes in deep.chain(invalid).chain(large).map(item_of) {
        let compact = encode(&attributes);
        let is_valid = ItemView::check(&encode_item(&attributes)).is_ok();
        assert_eq!(Item::check(&compact).is_ok(), is_valid);
        assert_eq!(ItemView::check(&Format::Archive.convert(&compact)).is_ok(), is_valid);
    }
}

#[test]
fn a_damaged_item_is_rejected_or_is_the_encoding_of_another() {
    for item in [encode(&everything()), encode(&item_of(L(vec![S("x".repeat(30)); 33])))] {
        let ends = (HEADER_BYTES..item.len()).filter(|&at| at < 80 || at + 40 > item.len());
        for (at, flip) in ends.flat_map(|at| (1..=u8::MAX).map(move |flip| (at, flip))) {
            let mut damaged = item.clone();
            damaged[at] ^= flip;
            if let Ok(accepted) = Item::check(&damaged) {
                assert_eq!(accepted.body(), &encode(&accepted.to_attributes())[HEADER_BYTES..]);
            }
            assert!(structure_bytes(&damaged) <= damaged.len());
        }
        assert!((0..item.len()).all(|end| Item::read(&item[..end]).is_err()));
    }
}

#[test]
fn the_writer_sorts_names_and_sets_and_rejects_duplicates() {
    let mut writer = Writer::default();
    let mut write = |names: [&str; 2], members: &[&str]| {
        writer.begin(0);
        for name in names {
            writer.string(name);
            let set = writer.open();
            for member in members {
                writer.number(&number(member));
            }
            writer.close_sorted(set, Kind::NumberSet)?;
        }
        writer.finish().map(<[u8]>::to_vec)
    };
    assert_eq!(write(["a", "a"], &["1"]), None);
    assert_eq!(write(["a", "b"], &["1", "2", "1.0"]), None);
    assert_eq!(write(["a", "b"], &[]), None);
    let set = Ns(["-1", "9", "10"].map(number).into());
    let sorted = Attributes::from_iter([("ab", set.clone()), ("b", set)]);
    assert_eq!(write(["b", "ab"], &["10", "-1", "9"]), Some(encode(&sorted)));
}

#[test]
fn packed_rows_changes_and_outlines_are_converted() {
    let archive = encode_item(&everything());
    let compact = encode(&everything());
    let change = |old: &[u8], new: &[u8]| {
        let cause = Cause::Expiry;
        let index = TableId(1);
        let old = Some(old);
        let new = Some(new);
        let change =
            Change { cause, stream: 1, index, key: b"k", old, old_is_whole: true, new, new_is_whole: true };
        let mut row = change.encode();
        row[8..HEADER_BYTES].fill(7);
        row
    };
    for (format, item) in [(Format::Archive, &archive), (Format::Compact, &compact)] {
        assert!(format.convert(&packed::testing::pack(&archive).unwrap()) == *item);
        assert!(format.convert_change(&change(&archive, &compact)) == change(item, item));
        assert!(
            format.convert_change(&packed::testing::pack(&change(&[], &archive)).unwrap())
                == change(&[], item)
        );
    }
    assert_eq!(*Format::Archive.convert(&header_of(5)), outline(5));
}

#[test]
fn a_packed_row_has_the_structure_of_its_archive() {
    let archive = encode_item(&item_of(L(vec![N(1u64.into()); 10_000])));
    assert_eq!(structure_bytes(&packed::testing::pack(&archive).unwrap()), structure_bytes(&archive));
}

proptest! {
    #[test]
    fn both_conversions_are_exact(one in any_value(), other in any_value()) {
        assert_exact(&Attributes::from_iter([("one", one), ("a longer name than most", other)]));
    }
}
