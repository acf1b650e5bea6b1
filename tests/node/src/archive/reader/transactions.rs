//! A point-in-time restore includes all of a transaction or none of it.

use super::history::{Fixture, History, delete, put, whole};
use super::rebuild::rebuilt;
use evenkeel_archive::{MissingData, RebuildError, RebuildLimit, RebuildRequest};
use evenkeel_model::system_rows::{SystemRange, SystemRow};
use evenkeel_model::{StoredHeader, Timestamp};

/// Transaction entry metadata: the number of prepared items and the decision time.
fn txn_meta(prepared: u8, decided: u64) -> Vec<u8> {
    [&[7, 1, prepared, 0, 0, 0, 0][..], &decided.to_le_bytes()].concat()
}

#[test]
fn a_transaction_decided_in_time_is_restored_though_applied_later() {
    let (item, row) = ([9; 12], SystemRange::of(&[]).key(SystemRow::Prepared, &[5; 18]));
    for (decided, is_in) in [(0, false), (34, true), (35, true), (36, false)] {
        for has_base in [false, true] {
            let (fixture, mut history) = (Fixture::new(1), History::new(whole(5)));
            history.write(Timestamp(10), &[put(&item, b"old"), put(&[8; 12], b""), put(&[7; 12], b"")], &[]);
            history.write(Timestamp(20), &[put(&row, b"")], &txn_meta(1, 0));
            history.write(Timestamp(30), &[put(&[10; 12], b"in time")], &[]);
            history.write(Timestamp(40), &[put(&[11; 12], b"too late")], &[]);
            history.write(Timestamp(50), &[put(&item, b"new"), delete(&row)], &txn_meta(0, decided));
            if has_base {
                fixture.put(history.base(2, 1, true));
            }
            fixture.put([history.log_of(if has_base { 3 } else { 0 }, 4)]);
            let wanted = RebuildRequest::all(history.folder(), RebuildLimit::Time(Timestamp(35)));
            let open = MissingData::NotYet { partition: history.row.id, upto: history.steps[3].at.slot };
            assert_eq!(
                rebuilt(&fixture, &wanted, 0),
                Err(RebuildError::Missing(open)),
                "it cannot be known yet"
            );
            fixture.put([history.log_of(4, 5)]);
            let (done, items) = rebuilt(&fixture, &wanted, 0).unwrap();
            let case = format!("decided at {decided}, with a base: {has_base}");
            assert_eq!(done.at, history.steps[2].at, "{case}");
            assert_eq!(items.contains_key(&row), !is_in, "{case}");
            assert!(items.contains_key(&[10; 12][..]) && !items.contains_key(&[11; 12][..]), "{case}");
            let (image, at) = (&items[&item[..]], history.steps[2].at.slot);
            let header = StoredHeader::read(image).unwrap();
            if is_in {
                let stamp = StoredHeader { item_bytes: 3, timestamp: Timestamp(decided), slot: at };
                assert_eq!((header, &image[32..]), (stamp, &b"new"[..]), "{case}");
            } else {
                assert_eq!(&image[32..], b"old", "{case}");
            }
        }
    }
}
