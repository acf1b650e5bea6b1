//! A follower whose disk was full catches up once items are deleted, in a cluster that has no other node for it.

use crate::control::cluster::{Cluster, SECOND, TestPartition, place};
use crate::control::healing::{TIMEOUT, followers, groups, with_table_on};
use crate::harness::holds_unless;
use evenkeel_control::mutants;
use evenkeel_host::Runtime;
use evenkeel_model::{AttributeValue, Attributes, MemberId, PartitionId, Slot, encode_item};
use evenkeel_partition::Job;
use std::rc::Rc;
use std::time::Duration;

/// The node with the small disk.
const FULL: u32 = 3;
const PAGE_FILE_BYTES: u64 = 2 << 20;
const ITEM_BYTES: usize = 10_000;
/// More items than fit into that page file.
const ITEM_COUNT: usize = 260;
/// So many fit in place of the follower's, but not beside them.
const KEPT_COUNT: usize = 80;

/// Three nodes, and partitions whose follower on the full node is behind.
struct Scene {
    cluster: Cluster,
    ids: Vec<PartitionId>,
}

impl Scene {
    /// Puts every item `rounds` times, into so many partitions in turn.
    fn new(partition_count: usize, rounds: usize) -> Scene {
        let mut cluster = with_table_on(3);
        cluster.topic.page_bytes_max.borrow_mut().insert(FULL, PAGE_FILE_BYTES);
        cluster.kill(FULL);
        cluster.start(FULL);
        cluster.pass(3 * SECOND);
        let is_led_elsewhere =
            |id: &PartitionId| *id != PartitionId::CATALOGUE && cluster.leader(*id) != FULL;
        let ids: Vec<_> =
            groups(&cluster).into_keys().filter(is_led_elsewhere).take(partition_count).collect();
        assert_eq!(ids.len(), partition_count, "{:?}", groups(&cluster));
        let scene = Scene { cluster, ids };
        (0..rounds * ITEM_COUNT).for_each(|number| scene.put(number % ITEM_COUNT));
        scene.cluster.pass(SECOND);
        assert!(!scene.has_caught_up(), "{}", scene.describe());
        scene
    }

    fn put(&self, number: usize) {
        // Random bytes do not compress.
        let mut bytes = Vec::with_capacity(ITEM_BYTES);
        for _ in 0..ITEM_BYTES / 8 {
            bytes.extend_from_slice(&self.cluster.runtime.random().to_le_bytes());
        }
        let item = encode_item(&Attributes::from_iter([("id", AttributeValue::B(bytes))]));
        self.write(number, Some(&item));
    }

    /// Puts or deletes an item, and retries while the leader changes.
    fn write(&self, number: usize, item: Option<&[u8]>) {
        let id = self.ids[number % self.ids.len()];
        let is_written = |cluster: &Cluster| {
            let Some(leader) = self.leader(id) else { return false };
            let key = [leader.row().lower.as_slice(), &[1], &number.to_be_bytes()].concat();
            match item {
                Some(item) => cluster.run(leader.put(&key, item)).is_ok(),
                None => cluster.run(leader.delete(&key)).is_ok(),
            }
        };
        assert!(self.cluster.until(10 * SECOND, is_written).is_some(), "item {number}: {}", self.describe());
    }

    fn keep_only(&self, count: usize) {
        (count..ITEM_COUNT).for_each(|number| self.write(number, None));
    }

    fn leader(&self, id: PartitionId) -> Option<Rc<TestPartition>> {
        self.cluster.machine(self.cluster.led_by(id)?).serving(id)
    }

    fn follower(&self, id: PartitionId) -> Option<Rc<TestPartition>> {
        self.cluster.machine(FULL).serving(id)
    }

    /// The member ids of the replicas on the full node.
    fn members(&self) -> Vec<Option<MemberId>> {
        self.ids.iter().map(|&id| self.follower(id).map(|follower| follower.member())).collect()
    }

    fn has_caught_up(&self) -> bool {
        self.ids.iter().all(|&id| {
            let (Some(leader), Some(follower)) = (self.leader(id), self.follower(id)) else { return false };
            leader.redirect().members.configuration.contains(follower.member())
                && follower.applied() == leader.applied()
        })
    }

    fn is_reported_waiting(&self) -> bool {
        let jobs = self.cluster.machine(FULL).shard.health().failing_jobs();
        jobs.iter().any(|failure| failure.job == Job::DiskSpace)
    }

    /// Checks that the full node gets exactly the first `count` items.
    #[track_caller]
    fn expect_recovery(&self, count: usize) {
        let is_over = |_: &Cluster| self.has_caught_up() && !self.is_reported_waiting();
        assert!(self.cluster.until(TIMEOUT, is_over).is_some(), "{}", self.describe());
        let items = self.ids.iter().map(|&id| self.follower(id).unwrap().counts().items);
        assert_eq!(items.sum::<u64>(), count as u64, "{}", self.describe());
    }

    /// Runs until a leader has reserved an id for a successor, whose creation fails.
    fn until_reserved(&self) {
        let fleet = &self.cluster.topic;
        fleet.ordered.take();
        fleet.rejecting.replace(vec![FULL]);
        self.keep_only(KEPT_COUNT);
        let is_ordered = self.cluster.until(TIMEOUT, |_| !fleet.ordered.borrow().is_empty());
        assert!(is_ordered.is_some(), "{}", self.describe());
    }

    fn describe(&self) -> String {
        let shard = self.cluster.shard(FULL);
        let state =
            |replica: Option<Rc<TestPartition>>| replica.map(|one| (one.report(), one.counts().items));
        let replicas: Vec<_> =
            self.ids.iter().map(|&id| (id, state(self.leader(id)), state(self.follower(id)))).collect();
        let jobs = [1, 2, 3].map(|node| self.cluster.shard(node).health().failing_jobs());
        format!("{replicas:?}, {:?}, {:?}, {jobs:?}", shard.disk_use(), shard.transfer_counts())
    }
}

#[test]
fn a_full_follower_waits_and_then_installs_a_small_snapshot_in_the_reserve() {
    // After three rounds the leader offers a snapshot. After one it keeps resending entries.
    for rounds in [1, 3] {
        let scene = Scene::new(1, rounds);
        let members = scene.members();
        let is_reported = scene.cluster.until(20 * SECOND, |_| scene.is_reported_waiting());
        assert!(is_reported.is_some(), "{}", scene.describe());
        scene.keep_only(3);
        scene.expect_recovery(3);
        assert_eq!(scene.members(), members, "{rounds} rounds");
    }
}

#[test]
fn a_snapshot_that_cannot_fit_is_retried_rarely_and_costs_no_replica() {
    let scene = Scene::new(1, 1);
    let members = scene.members();
    scene.cluster.pass(25 * SECOND);
    let sent =
        || (1..FULL).map(|node| scene.cluster.shard(node).transfer_counts().snapshot_bytes).sum::<u64>();
    let before = sent();
    scene.cluster.pass(16 * SECOND);
    // One attempt, and its measurement.
    assert!(before > 0 && sent() - before <= 2 * (ITEM_COUNT * ITEM_BYTES) as u64, "{before}, {}", sent());
    assert!(scene.is_reported_waiting(), "{}", scene.describe());
    assert_eq!(scene.members(), members);
}

#[test]
fn followers_that_share_a_full_shard_are_replaced_there() {
    let scene = Scene::new(2, 1);
    let members = scene.members();
    scene.keep_only(KEPT_COUNT);
    scene.expect_recovery(KEPT_COUNT);
    assert_ne!(scene.members(), members);
}

#[test]
fn a_member_whose_successor_ran_out_of_space_is_recreated_on_the_same_shard() {
    holds_unless(&[mutants::FULL_SHARD_NOT_RETRIED], |mutants| {
        let scene = Scene::new(1, 1);
        let cluster = &scene.cluster;
        cluster.runtime.set_mutants(mutants);
        scene.until_reserved();
        // The table grows after the follower has offered its tree, so the successor's snapshot does not fit.
        (KEPT_COUNT..ITEM_COUNT).for_each(|number| scene.put(number));
        cluster.topic.rejecting.take();
        let is_missing = cluster.until(TIMEOUT, |_| scene.members() == [None]);
        assert!(is_missing.is_some(), "{}", scene.describe());
        scene.keep_only(KEPT_COUNT);
        // The leader checks for missing members every 30 s, and the first check may precede the deletes.
        let recovered = cluster.until(70 * SECOND, |_| scene.has_caught_up());
        println!("missing after {is_missing:?}, recovered after {recovered:?}: {}", scene.describe());
        if recovered.is_some() {
            scene.expect_recovery(KEPT_COUNT);
        }
        recovered.is_some()
    });
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Reserved,
    Created,
    Installed,
}

fn crash_after_each_step(is_leader_killed: bool) {
    for step in [Step::Reserved, Step::Created, Step::Installed] {
        let mut scene = Scene::new(1, 1);
        let id = scene.ids[0];
        let members = scene.members();
        scene.until_reserved();
        let victim = if is_leader_killed { scene.cluster.leader(id) } else { FULL };
        scene.cluster.topic.rejecting.take();
        let is_reached = || {
            let successor = scene.follower(id).filter(|follower| Some(follower.member()) > members[0]);
            match step {
                Step::Reserved => true,
                Step::Created => successor.is_some(),
                Step::Installed => successor.is_some_and(|successor| successor.applied() > Slot(0)),
            }
        };
        let until_ns = scene.cluster.runtime.now_ns() + TIMEOUT.as_nanos() as u64;
        while !is_reached() {
            assert!(scene.cluster.runtime.now_ns() < until_ns, "{step:?}: {}", scene.describe());
            scene.cluster.pass(Duration::from_micros(200));
        }
        println!("killing node {victim} after {step:?}");
        scene.cluster.kill(victim);
        scene.cluster.start(victim);
        scene.expect_recovery(KEPT_COUNT);
        assert!(scene.members() > members, "{step:?}: {}", scene.describe());
    }
}

#[test]
fn a_replacement_survives_a_crash_of_the_follower_after_each_step() {
    crash_after_each_step(false);
}

#[test]
fn a_replacement_survives_a_crash_of_the_leader_after_each_step() {
    crash_after_each_step(true);
}

#[test]
fn a_follower_keeps_its_tree_while_another_replica_is_damaged() {
    holds_unless(&[mutants::NEEDED_TREE_DISCARDED], |mutants| {
        let scene = Scene::new(1, 1);
        let cluster = &scene.cluster;
        let id = scene.ids[0];
        let members = scene.members();
        cluster.runtime.set_mutants(mutants);
        scene.until_reserved();
        let other = followers(cluster, id).into_iter().find(|member| member.place != place(FULL)).unwrap();
        // It repairs itself at once, so it is damaged again and again.
        let damage = || cluster.engine(other.place.node.0).damage().mark_diverged(id);
        damage();
        cluster.pass(SECOND / 20);
        cluster.topic.rejecting.take();
        let is_discarded = |_: &Cluster| {
            damage();
            scene.members() != members
        };
        let is_kept = cluster.until(5 * SECOND, is_discarded).is_none();
        scene.expect_recovery(KEPT_COUNT);
        is_kept
    });
}
