//! A region of a stretched cluster whose links are cut or lossy.

use evenkeel_caller::mutants::{ISOLATED_DESPITE_DETOUR, ISOLATED_DESPITE_MAJORITY, ISOLATION_IGNORED};
use evenkeel_history::{Consistency, Outcome, Request};
use evenkeel_node_service::mutants::LOSS_SHEDS_READS;
use evenkeel_sim::scripted::progress::Impairment;
use evenkeel_sim::scripted::progress::isolation::RegionScene;

const PUT: Request = Request::Put { value: 7 };
const STRONG: Request = Request::Get { consistency: Consistency::Strong };
const EVENTUAL: Request = Request::Get { consistency: Consistency::Eventual };

fn succeeds(region: &mut RegionScene, request: Request) -> bool {
    matches!(region.perform(0, request).outcome, Outcome::Ok { .. })
}

fn others(own: usize) -> [usize; 2] {
    [(own + 1) % 3, (own + 2) % 3]
}

#[test]
fn an_isolated_region_rejects_at_once_until_it_is_healed() {
    let fails_fast = |own, mutants| {
        let mut region = RegionScene::new(own, mutants);
        assert!(succeeds(&mut region, PUT));
        for other in others(own) {
            region.scene.cut_link(own, other);
            region.scene.impair(other, Impairment::BrokenPath);
        }
        region.scene.run(3);
        assert!(!region.is_isolated());
        region.scene.run(4);
        let rejected = [PUT, Request::Delete, STRONG].map(|request| region.perform(0, request));
        assert!(succeeds(&mut region, EVENTUAL));
        region.scene.heal();
        region.scene.run(1);
        assert!(succeeds(&mut region, PUT));
        rejected.iter().all(|one| matches!(one.outcome, Outcome::Failed) && one.latency.is_zero())
    };
    assert!((0..3).all(|own| fails_fast(own, &[])));
    assert!(!fails_fast(0, &[ISOLATION_IGNORED]));
}

#[test]
fn a_client_is_not_isolated_while_its_region_has_a_quorum() {
    let is_isolated = |own, mutants| {
        let mut region = RegionScene::new(own, mutants);
        others(own).into_iter().for_each(|other| region.scene.impair(other, Impairment::BrokenPath));
        region.scene.run(7);
        region.is_isolated()
    };
    assert!(!(0..3).any(|own| is_isolated(own, &[])));
    assert!((0..3).any(|own| is_isolated(own, &[ISOLATED_DESPITE_DETOUR])));
}

#[test]
fn a_client_that_reaches_two_regions_waits_out_any_election() {
    let is_isolated = |mutants| {
        let mut region = RegionScene::new(0, mutants);
        region.scene.impair(2, Impairment::Isolation);
        region.scene.cut_link(0, 1);
        region.scene.run(7);
        region.is_isolated()
    };
    assert!(!is_isolated(&[]) && is_isolated(&[ISOLATED_DESPITE_MAJORITY]));
}

#[test]
fn reads_leave_a_region_for_a_slow_drive_but_not_for_packet_loss() {
    let reads_locally = |fault, mutants| {
        let mut region = RegionScene::new(0, mutants);
        region.scene.impair(0, fault);
        for key in 0..15 {
            // The detector needs traffic on the drive and the links.
            region.perform(key, EVENTUAL);
            region.perform(key, PUT);
            region.scene.run(1);
        }
        let period = region.scene.run(1);
        assert_eq!((period.slow, region.scene.leaders()[0]), ([0].into(), 0), "{fault:?}");
        // A read may have waited so long for the drive that the client no longer tries that node.
        region.reconnect();
        let read = region.perform(0, EVENTUAL);
        assert!(matches!(read.outcome, Outcome::Ok { .. }));
        read.retries == 0
    };
    assert!(reads_locally(Impairment::PacketLoss, &[]));
    assert!(!reads_locally(Impairment::SlowReads, &[]));
    assert!(!reads_locally(Impairment::PacketLoss, &[LOSS_SHEDS_READS]));
}
