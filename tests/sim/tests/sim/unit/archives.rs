//! Tests of `archives`.

use evenkeel_archive::names::GapName;
use evenkeel_archive::{RebuildError, RebuildLimit, StoreProxy};
use evenkeel_model::Timestamp;
use evenkeel_sim::archives::{Archive, wanted};
use evenkeel_sim::names::partition_id;
use evenkeel_sim::routes::Part;

#[test]
fn the_store_responds_at_once_and_is_shared_by_all_cores() {
    let archive = Archive::new(1, &[]);
    let name = GapName { from: Timestamp(5), to: Timestamp(7), partition: partition_id(3) };
    let folder = wanted(3, &Part::default(), RebuildLimit::End).folder;
    for gap in [name, GapName { from: Timestamp(0), ..name }] {
        let name = gap.in_folder(folder);
        let put =
            archive.ask(async |store_proxy: StoreProxy| store_proxy.put(name, Default::default()).await);
        assert_eq!(put, Ok(()));
    }
    assert_eq!(Vec::from_iter(archive.gaps()), [name]);
    assert_eq!(archive.missing().len(), 2);
    let empty = archive.rebuild(&wanted(3, &Part::default(), RebuildLimit::End));
    assert!(matches!(empty, Err(RebuildError::Missing(_))), "{empty:?}");
}
