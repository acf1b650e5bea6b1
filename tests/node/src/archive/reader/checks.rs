//! The checks of backups and of `archive verify` pass exactly when a restore does.

use super::history::{Fixture, History, put, whole};
use super::rebuild::{rebuilt, wanted};
use evenkeel_archive::{RebuildError, RebuildLimit, check_chain, check_content};
use evenkeel_model::Timestamp;

#[test]
fn checks_agree_with_a_restore_for_every_set_of_lost_or_corrupt_objects() {
    let mut history = History::new(whole(5));
    for time in 1..=6 {
        history.write(Timestamp(time), &[put(b"key", b"")], &[]);
    }
    let mut objects = history.base(1, 1, true);
    objects.extend([0, 2, 4].map(|step| history.log_of(step, step + 2)));
    let wanted = wanted(&history, RebuildLimit::Time(Timestamp(5)));
    for (set, is_lost) in (0..1 << objects.len()).flat_map(|set: u32| [(set, true), (set, false)]) {
        let fixture = Fixture::new(1);
        fixture.put(objects.clone());
        for (_, (name, _)) in objects.iter().enumerate().filter(|(index, _)| set >> index & 1 == 1) {
            assert!(if is_lost { fixture.store.lose(name) } else { fixture.store.damage(name, 700) });
        }
        let restores = rebuilt(&fixture, &wanted, 1000).is_ok();
        let content = fixture.run(check_content(&fixture.store, &fixture.scratch, &wanted));
        assert_eq!(content.is_ok(), restores, "{set:b}");
        if is_lost {
            assert_eq!(fixture.run(check_chain(&fixture.store, &wanted)).is_ok(), restores, "{set:b}");
        } else {
            assert!(matches!(content, Ok(_) | Err(RebuildError::Corrupt { .. })), "{set:b}: {content:?}");
        }
    }
}
