//! Mutation testing: the search must catch each known mutant.
//!
//! A clean search proves little unless it is known to find real bugs. `EVENKEEL_LONG=1` prints how many seeds each
//! mutant took.

use crate::walk::{Plan, walk};
use crate::{bfs, scenarios};
use evenkeel_paxos::Mutation;
use std::time::Instant;

/// Mutants caught by random walks, each with a seed that once caught it. That seed is tried first only to keep the run
/// short.
const BY_WALK: [(Mutation, u64); 22] = [
    (Mutation::AcceptedBeforeDurable, 5),
    (Mutation::OwnVoteOnSubmission, 6),
    (Mutation::SuffixByLength, 41978),
    (Mutation::ReadBeforeNoop, 109),
    (Mutation::NoPreviousCheck, 447),
    (Mutation::TwoSwaps, 21492),
    (Mutation::ProposePastSwap, 6),
    (Mutation::SwapByOldQuorum, 42),
    (Mutation::SwapByNewQuorum, 69),
    (Mutation::NewerConfigurationIgnored, 27932),
    (Mutation::IdentityReused, 3164),
    (Mutation::LogReplicaVotesEarly, 6),
    (Mutation::LogReplicaLeads, 2447),
    (Mutation::SupportFromSending, 1768),
    (Mutation::LeaseOutlivesTransfer, 602),
    (Mutation::VoteWithoutWait, 19929),
    (Mutation::CommitBeyondVerified, 5878),
    (Mutation::CommitGoesBack, 6),
    (Mutation::SupportWithoutBinding, 6009),
    (Mutation::BoundMemberPromises, 206),
    (Mutation::AnyRelinquishUnbinds, 66411),
    (Mutation::IdentityFromBallot, 6),
];

/// Mutants caught by breadth-first search from a prepared state.
const BY_SEARCH: [Mutation; 16] = [
    Mutation::PromiseBeforeDurable,
    Mutation::PromiseComesBackOlder,
    Mutation::PrepareBeforeDurable,
    Mutation::OldAcceptedCounts,
    Mutation::LeaseFromArrival,
    Mutation::LapseForgotten,
    Mutation::TimeGoesBack,
    Mutation::ClockStopsInPause,
    Mutation::EarlierRequestConfirms,
    Mutation::TailKeptOverInstall,
    Mutation::NumberBeforeChosen,
    Mutation::GrowthBeforeLearned,
    // Walks find these two in swaps, this search in growth.
    Mutation::SwapByOldQuorum,
    Mutation::SwapByNewQuorum,
    Mutation::LogReplicaWithoutTail,
    Mutation::EntryBehindTheLast,
];

/// More seeds than any of these mutants needs.
const SEEDS_MAX: u64 = 1_000_000;
const STATES_MAX: usize = 1_000_000;

fn wanted(trap: Mutation) -> bool {
    std::env::var("EVENKEEL_TRAP").is_ok_and(|only| only != format!("{trap:?}"))
}

#[test]
fn every_mutant_is_found_by_walking() {
    let long = std::env::var_os("EVENKEEL_LONG").is_some();
    let mut missed = Vec::new();
    for (trap, known) in BY_WALK.into_iter().filter(|&(trap, _)| !wanted(trap)) {
        let start = Instant::now();
        let plan = Plan { trap: Some(trap), ..Plan::default() };
        let first = if long { None } else { Some(known) };
        let found = first
            .into_iter()
            .chain(0..SEEDS_MAX)
            .find_map(|seed| Some((seed, walk(seed, &plan, false, false).err()?)));
        match found {
            Some((seed, found)) => {
                let first: String = found.violation.0.chars().take(90).collect();
                println!("{trap:?}: seed {seed}, {:?}: {first}", start.elapsed());
            }
            None => missed.push(trap),
        }
    }
    assert!(missed.is_empty(), "not found in {SEEDS_MAX} seeds: {missed:?}");
}

#[test]
fn every_mutant_is_found_breadth_first() {
    let mut missed = Vec::new();
    for trap in BY_SEARCH.into_iter().filter(|&trap| !wanted(trap)) {
        let (world, bounds) = scenarios::for_mutant(trap).expect("each has its scenario");
        let report = bfs::search(world, bounds, STATES_MAX);
        match report.violation {
            Some((violation, moves)) => {
                let first: String = violation.0.chars().take(90).collect();
                println!("{trap:?}: {} states, {} moves: {first}", report.states, moves.len());
            }
            None => {
                println!("{trap:?}: {} states, complete {}", report.states, report.complete);
                missed.push(trap);
            }
        }
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
}

/// The bug is possible whether or not the leader has trimmed its log.
#[test]
fn a_log_replica_that_begins_behind_what_another_member_lacks_is_found() {
    let (world, bounds) = scenarios::late_log_replica(Mutation::LogReplicaWithoutTail, false);
    let mut right = world.clone();
    let same = bounds.clone();
    right.disable_mutant();
    let (violation, _) = bfs::search(world, bounds, STATES_MAX).violation.expect("it comes in too early");
    assert!(violation.0.starts_with("Tail"), "{}", violation.0);
    assert_eq!(bfs::search(right, same, 20_000).violation, None);
}

/// Runs the same initial states without the mutant, to show that the mutant causes the violation.
#[test]
fn no_prepared_start_breaks_an_invariant_by_itself() {
    // Two initial states already contain their bug: a ballot used without a promise, and a stopped clock.
    let contain_it = [Mutation::PrepareBeforeDurable, Mutation::ClockStopsInPause];
    for trap in BY_SEARCH.into_iter().filter(|trap| !contain_it.contains(trap)) {
        let (mut world, bounds) = scenarios::for_mutant(trap).expect("each has its scenario");
        world.disable_mutant();
        let report = bfs::search(world, bounds, 20_000);
        println!("start of {trap:?}: {} states, complete {}", report.states, report.complete);
        assert_eq!(report.violation, None, "{trap:?}");
    }
}
