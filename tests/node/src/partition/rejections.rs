//! Entries that consensus or the WAL rejects.

use crate::harness::{SECOND, holds_unless};
use crate::partition::world::*;
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::Ballot;
use evenkeel_partition::{Change, Stopped, WriteOptions, mutants};
use evenkeel_storage::WalConfig;

#[test]
fn a_replica_that_a_full_wal_has_halted_stops_its_shard() {
    holds_unless(&[mutants::HALT_NOT_REPORTED], |mutants| {
        let mut world = World::tuned(1, 16 << 10, None, |engine, _| {
            engine.wal = WalConfig {
                segment_bytes: 64 << 10,
                wal_bytes_max: 512 << 10,
                frame_bytes: 8 << 10,
                frame_bytes_max: 20 << 10,
                ..engine.wal.clone()
            };
        });
        world.runtime.set_mutants(mutants);
        let leader = world.leader();
        let (engine, partition) = (world.engine(leader).clone(), world.partition(leader));
        world.run(SECOND, async move {
            assert!((0..100_000).any(|_| engine.promise(ID, Ballot::default()).is_err()), "the WAL fills up");
            partition.membership().reserve_number().await
        });
        matches!(world.shard(leader).failure(), Some(Stopped::Refused { partition: ID, .. }))
    });
}

#[test]
fn a_rejected_write_is_not_logged_as_the_no_op_of_a_new_leader() {
    holds_unless(&[mutants::REJECTED_PAYLOAD_KEPT], |mutants| {
        let (mut world, first) = World::with_leader(1);
        world.runtime.set_mutants(mutants);
        // The next leader inherits a pending membership entry, and rejects writes until that is chosen.
        let partition = world.partition(first);
        let pending = partition.applied().next();
        let leader =
            world.fail_over_during(first, async move { drop(partition.membership().reserve_number().await) });
        let engine = world.engine(leader).clone();
        assert_eq!(engine.end(ID).slot, pending);
        while engine.end(ID).slot == pending {
            let partition = world.partition(leader);
            world.runtime.spawn(async move {
                // This write has passed the gate before the entry was pending.
                let options = WriteOptions { is_admitted: true, ..WriteOptions::default() };
                assert!(partition.write(&[12], Change::Put(&item("rejected")), options).await.is_err());
            });
            world.turn();
            world.runtime.run_ready();
        }
        engine.entry(ID, pending.next()).unwrap().0.operations.is_empty()
    });
}

/// A follower whose WAL has failed receives an entry that is chosen already.
fn catch_up_on_a_failed_wal(mutants: &'static [Mutant]) {
    let (mut world, leader) = World::with_leader(1);
    world.runtime.set_mutants(mutants);
    world.schedule.instant_disks = true;
    world.settle(&[0, 1, 2]);
    let behind = (leader + 1) % 3;
    let applied = world.partition(behind).applied();
    world.cut_off(behind, true);
    put(&mut world, leader, 11, "missed").unwrap().unwrap();
    world.disk(behind).fail_writes();
    let written = world.engine(behind).promise(ID, Ballot::default()).unwrap();
    assert!(world.run(SECOND, written).unwrap().is_err());
    world.cut_off(behind, false);
    world.pass(5 * SECOND);
    assert_eq!(world.partition(behind).applied(), applied);
}

#[test]
fn a_replica_whose_wal_has_failed_applies_nothing() {
    catch_up_on_a_failed_wal(&[]);
}

#[test]
#[should_panic(expected = "only what was appended is applied")]
fn applying_an_entry_that_a_failed_wal_lacks_is_detected() {
    catch_up_on_a_failed_wal(&[mutants::HALTED_REPLICA_APPLIES]);
}
