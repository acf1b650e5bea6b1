//! Clusters whose nodes have names instead of ids: bootstrap, wiped volumes, and old volumes that come back.
//!
//! The other runs derive a node's id from its position. Here the cluster assigns it, and every start has a new address.

pub mod retirement;
pub mod rotation;
mod site;

use crate::replicas::Local;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::compact::Item;
use evenkeel_model::key::{KeyAttribute, KeySchema, KeyType, KeyValue, encode_key};
use evenkeel_model::{AttributeValue, Attributes, MemberKind, NodeStatus, PartitionId, encode_item};
use evenkeel_node_service::enrollment::Bootstrap;
use evenkeel_wire::message::{
    Billing, ClusterState, CreateTable, CreateTableWith, DescribeCluster, Get, GetResponse, Put,
    SettingsChange, Written,
};
use evenkeel_wire::{Frame, Message, decode};
use site::{Process, Site, default_settings};
use std::rc::Rc;
use std::time::Duration;

const KEYS: u64 = 8;
const TIMEOUT_MS: u64 = 120_000;
const POLL_MS: u64 = 250;
/// Longer than a replacement waits for a node to be down.
const OBSERVED_MS: u64 = 16_000;

type Checked<T = ()> = Result<T, String>;

/// Runs one seed: three nodes if it is even, else six.
///
/// # Errors
/// The guarantee that was violated.
pub fn run(seed: u64, mutants: &'static [Mutant]) -> Checked {
    let site =
        Site::new(TestRuntime::new(seed), if seed.is_multiple_of(2) { 3 } else { 6 }, 3, default_settings());
    simulate(&site, seed, mutants, Schedule(site.clone()).run())
}

fn simulate(
    site: &Site,
    seed: u64,
    mutants: &'static [Mutant],
    schedule: impl Future<Output = Checked>,
) -> Checked {
    let runtime = &site.runtime;
    runtime.set_mutants(mutants);
    let outcome = runtime.block_on(&MemoryDisk::automatic(), schedule);
    site.machines().for_each(|machine| site.stop(machine));
    runtime.stop();
    site.check().and(outcome).map_err(|violation| format!("seed={seed}: {violation}"))
}

struct Schedule(Rc<Site>);

impl Schedule {
    async fn run(self) -> Checked {
        self.bootstrap().await?;
        // Only the catalogue's nodes have links so far, so the others must find them through the seeds.
        (0..3).for_each(|machine| self.0.restart(machine));
        self.until_healed().await?;
        self.create_table().await?;
        let first = self.0.below(3);
        for round in first..first + 3 {
            self.write_all(round).await?;
            match round % 3 {
                0 => self.wipe_one().await?,
                1 => self.wipe_two().await?,
                _ => self.0.machines().for_each(|machine| self.0.restart(machine)),
            }
            self.until_healed().await?;
            for machine in self.0.machines() {
                self.until("readiness", async || self.0.process(machine).check_ready()).await?;
            }
            self.read_all(round).await?;
        }
        Ok(())
    }

    /// Nodes start in any order and crash, while two operators bootstrap.
    async fn bootstrap(&self) -> Checked {
        for machine in self.0.machines() {
            for _ in 0..=self.0.below(3) {
                let site = self.0.clone();
                self.0.runtime.spawn(async move {
                    site.runtime.sleep(Duration::from_millis(site.below(5_000))).await;
                    site.restart(machine);
                });
            }
        }
        let operator = |_| async {
            let mut bootstrap = Bootstrap::new(self.0.machines().len());
            self.until("the bootstrap", async || bootstrap.attempt(&*self.0).await).await
        };
        evenkeel_host::join::all((0..2).map(operator)).await.into_iter().collect::<Checked>()?;
        self.sleep(5_000).await;
        self.until_healed().await
    }

    /// The empty node may crash, or be wiped again, just after it got its id. Later its first volume returns.
    async fn wipe_one(&self) -> Checked {
        let machine = self.0.below(self.0.machines().len() as u64) as usize;
        let old = self.0.mount(machine, None);
        self.until("a new id", async || self.0.process(machine).id()).await?;
        match self.0.below(3) {
            0 => self.0.restart(machine),
            1 => drop(self.0.mount(machine, None)),
            _ => {}
        }
        self.check_replicas_when_ready(machine).await?;
        self.until_healed().await?;
        let current = self.0.mount(machine, Some(old));
        self.until("the old volume's rejection", async || self.reports(machine, "permanently replaced"))
            .await?;
        self.0.mount(machine, Some(current));
        Ok(())
    }

    /// Once the only empty node is ready, all groups must survive the loss of any other.
    async fn check_replicas_when_ready(&self, machine: usize) -> Checked {
        self.until("readiness", async || self.0.process(machine).check_ready()).await?;
        let own = self.0.process(machine).id()?;
        let runs = |node| self.0.machines().any(|machine| self.0.process(machine).id() == Ok(node));
        for (_, group) in self.leaders() {
            let (id, members) = (group.row().id, group.redirect().members);
            if !members.descriptors().all(|one| one.kind == MemberKind::Storage && runs(one.place.node)) {
                return Err(format!("node {own} is ready, but partition {id} lacks a replica"));
            }
            if members.addresses.iter().any(|place| place.node == own) && !members.configuration.is_settled()
            {
                return Err(format!("node {own} is ready, but partition {id} needs a former member"));
            }
        }
        Ok(())
    }

    /// Two members of a group are wiped at once. Both must wait, so that either old volume can save the group.
    async fn wipe_two(&self) -> Checked {
        let (_, group) = self.until("a leader", async || self.owner(self.0.below(KEYS))).await?;
        let mut places = group.redirect().members.addresses;
        places.swap_remove(self.0.below(3) as usize);
        let holds =
            |machine: &usize| places.iter().any(|place| self.0.process(*machine).id() == Ok(place.node));
        let victims: Vec<usize> = self.0.machines().filter(holds).collect();
        let mut old: Vec<_> = victims.iter().map(|&machine| (machine, self.0.mount(machine, None))).collect();
        let mut bootstrap = Bootstrap::new(3);
        let _ = bootstrap.attempt(&*self.0).await;
        self.sleep(OBSERVED_MS).await;
        for &machine in &victims {
            if bootstrap.has_formed() || self.0.process(machine).id().is_ok() {
                return Err(format!("machine {machine} got an id without a quorum"));
            }
            self.until("a reason", async || self.reports(machine, "no quorum")).await?;
        }
        let (machine, volume) = old.swap_remove(self.0.below(2) as usize);
        self.0.mount(machine, Some(volume));
        Ok(())
    }

    fn reports(&self, machine: usize, text: &str) -> Checked {
        let status = self.0.process(machine).status.borrow().clone();
        if status.contains(text) { Ok(()) } else { Err(status) }
    }

    async fn create_table(&self) -> Checked {
        let schema =
            KeySchema { partition: KeyAttribute { name: "id".to_owned(), key_type: KeyType::S }, sort: None };
        let (name, billing) = ("items".to_owned(), Billing::OnDemand);
        let table = CreateTable { name, schema, billing, deletion_protection: false, tags: Vec::new() };
        let request = CreateTableWith { table, settings: SettingsChange::default() };
        self.until("the table", async || self.call_control(&request).await.and(self.owner(0))).await?;
        self.until_healed().await
    }

    async fn write_all(&self, round: u64) -> Checked {
        self.write_keys(round).await?;
        self.until_healed().await
    }

    async fn write_keys(&self, round: u64) -> Checked {
        for number in 0..KEYS {
            self.until("a write", async || {
                let ((process, group), key, item) =
                    (self.owner(number)?, &key(number), &encode_item(&item(number, round)));
                let (partition, generation) = (group.row().id, group.row().generation);
                let response = process
                    .ask(&Put { partition, generation, options: Default::default(), key, item })
                    .await?;
                decode::<Written>(&response).map(drop).map_err(|error| error.to_string())
            })
            .await?;
        }
        Ok(())
    }

    async fn read_all(&self, round: u64) -> Checked {
        for number in 0..KEYS {
            let read = async || {
                let ((process, group), key) = (self.owner(number)?, &key(number));
                let (partition, generation) = (group.row().id, group.row().generation);
                let response = process.ask(&Get { partition, generation, consistent: true, key }).await?;
                Ok(decode::<GetResponse>(&response)
                    .map_err(|error| error.to_string())?
                    .item
                    .as_ref()
                    .map(|item| Item::check(item).expect("it is intact").to_attributes()))
            };
            if self.until("a read", read).await? != Some(item(number, round)) {
                return Err(format!("the last write of key {number} is lost"));
            }
        }
        Ok(())
    }

    /// Waits until exactly the running nodes are members, and hold three replicas of everything.
    async fn until_healed(&self) -> Checked {
        self.until("three replicas of everything", async || {
            let mut ids =
                self.0.machines().map(|machine| self.0.process(machine).id()).collect::<Checked<Vec<_>>>()?;
            ids.sort();
            let state = self.state().await?;
            let nodes = state
                .nodes
                .iter()
                .filter(|node| node.life != NodeStatus::Gone)
                .map(|node| (node.address.id, node.life));
            let settled = self.leaders().filter(|(_, group)| {
                let members = group.redirect().members;
                members.configuration.is_settled()
                    && members
                        .descriptors()
                        .all(|one| one.kind == MemberKind::Storage && ids.contains(&one.place.node))
            });
            let is_healed = nodes.eq(ids.iter().map(|&id| (id, NodeStatus::Up)))
                && state.partitions == [0, 0, 0, settled.count() as u64];
            if is_healed { Ok(()) } else { Err(format!("{ids:?} run; {state:?}")) }
        })
        .await
    }

    async fn state(&self) -> Checked<ClusterState> {
        let response = self.call_control(&DescribeCluster {}).await?;
        decode::<ClusterState>(&response).map(ClusterState::from).map_err(|error| error.to_string())
    }

    fn leaders(&self) -> impl Iterator<Item = (Rc<Process>, Rc<Local>)> {
        let processes = self.0.machines().map(|machine| self.0.process(machine));
        processes.flat_map(|process| process.led().into_iter().map(move |group| (process.clone(), group)))
    }

    fn owner(&self, number: u64) -> Checked<(Rc<Process>, Rc<Local>)> {
        let key = key(number);
        let mut owners = self.leaders().filter(|(_, group)| {
            let row = group.row();
            row.id != PartitionId::CATALOGUE
                && row.lower <= key
                && row.upper.as_ref().is_none_or(|upper| key < *upper)
        });
        owners.next().ok_or_else(|| format!("key {number} has no leader"))
    }

    async fn call_control(&self, message: &impl Message) -> Checked<Frame> {
        self.control_leader()?.ask(message).await
    }

    fn control_leader(&self) -> Checked<Rc<Process>> {
        let leader = self.leaders().find(|(_, group)| group.row().id == PartitionId::CATALOGUE);
        Ok(leader.ok_or("the catalogue has no leader")?.0)
    }

    async fn until<T>(&self, what: &str, mut check: impl AsyncFnMut() -> Checked<T>) -> Checked<T> {
        let deadline_ns = self.0.runtime.now_ns() + TIMEOUT_MS * 1_000_000;
        loop {
            self.0.check()?;
            match check().await {
                Err(_) if self.0.runtime.now_ns() < deadline_ns => {
                    self.sleep(1 + self.0.below(POLL_MS)).await
                }
                result => return result.map_err(|error| format!("timed out waiting for {what}: {error}")),
            }
        }
    }

    async fn sleep(&self, ms: u64) {
        self.0.runtime.sleep(Duration::from_millis(ms)).await;
    }
}

fn key(number: u64) -> Vec<u8> {
    encode_key(&KeyValue::S(number.to_string()), None)
}

fn item(number: u64, round: u64) -> Attributes {
    Attributes::from_iter(
        [("id", number), ("round", round)].map(|(name, value)| (name, AttributeValue::S(value.to_string()))),
    )
}
