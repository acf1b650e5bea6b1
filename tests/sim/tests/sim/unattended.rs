//! Nodes whose ids the cluster assigns. `EVENKEEL_SEEDS=a..b` chooses other seeds.

use evenkeel_control::mutants::{
    ID_FOLLOWS_NAME, NEEDED_NODE_RETIRED, READY_BEFORE_REBUILD, READY_BEFORE_SETTLED,
    READY_DESPITE_OTHER_ZONES, READY_WITHOUT_SHARE, REPLACED_WITHOUT_QUORUM, UNREACHABLE_ZONE_RETIRED,
};
use evenkeel_host::memory::seeds;
use evenkeel_node_service::mutants::INITIAL_MEMBER_BY_NAME;
use evenkeel_sim::unattended::{retirement, rotation, run};

#[test]
fn empty_nodes_replace_themselves_only_with_a_quorum() {
    let failures: Vec<String> = seeds(12).filter_map(|seed| run(seed, &[]).err()).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn mutants_are_caught() {
    for (mutant, violation) in [
        (&[ID_FOLLOWS_NAME], "two volumes have the id"),
        (&[INITIAL_MEMBER_BY_NAME], "two volumes have the id"),
        (&[REPLACED_WITHOUT_QUORUM], "got an id without a quorum"),
        (&[READY_BEFORE_REBUILD], "is ready, but"),
        (&[READY_BEFORE_SETTLED], "is ready, but"),
    ] {
        let found = (0..20).find_map(|seed| run(seed, mutant).err());
        assert!(found.as_ref().is_some_and(|found| found.contains(violation)), "{mutant:?}: {found:?}");
    }
}

#[test]
fn a_dead_node_is_removed_only_when_that_is_safe() {
    let failures: Vec<String> = seeds(12).filter_map(|seed| retirement::run(seed, &[]).err()).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn unsafe_removals_are_caught() {
    for (mutant, first_seed, violation) in [
        (&[NEEDED_NODE_RETIRED], 5, "before its replicas were rebuilt"),
        (&[UNREACHABLE_ZONE_RETIRED], 2, "although it runs"),
    ] {
        // Every twelfth seed has the same fault and cluster.
        let mut found = (first_seed..240).step_by(12).filter_map(|seed| retirement::run(seed, mutant).err());
        assert!(found.any(|found| found.contains(violation)), "{mutant:?}");
    }
}

#[test]
fn thirty_replacements_in_both_orders_lose_nothing_and_leave_no_address_behind() {
    let failures: Vec<String> = seeds(1).filter_map(|seed| rotation::run(seed, 30, &[]).err()).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_successor_that_ignores_other_zones_is_caught() {
    let found = rotation::run(0, 12, &[READY_DESPITE_OTHER_ZONES]);
    assert!(found.as_ref().is_err_and(|found| found.contains("is ready, but")), "{found:?}");
}

#[test]
fn a_successor_that_is_ready_without_data_is_caught() {
    let found = rotation::run(0, 1, &[READY_WITHOUT_SHARE]);
    assert!(found.as_ref().is_err_and(|found| found.contains("holds no replica")), "{found:?}");
}
