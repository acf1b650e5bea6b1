//! The operator: requests to the control planes, repeated until they take effect, and disasters of whole regions.

use super::oracle::{Fate, Replica, Watermark};
use super::simulation::Simulation;
use super::{Checked, MS, NAMES, TABLE};
use crate::client::transport::target;
use crate::cluster::CoreAddr;
use crate::items;
use crate::machine::Crash;
use crate::replicas::Local;
use evenkeel_caller::refusal;
use evenkeel_host::Runtime;
use evenkeel_host::memory::MemoryDisk;
use evenkeel_model::catalogue::global::{GlobalTableRow, MemberState, Overrides, global_table_key};
use evenkeel_model::catalogue::{TableRow, TableStatus, table_key};
use evenkeel_model::{Generation, ItemView, PartitionId};
use evenkeel_wire::message::{
    Billing, ChangeReplicas, CreateFullTable, CreateTable, DeleteTable, ExpelReplica, Get, GetResponse,
    MakeLedger, ReplicaChange, SettingsChange, ShardWishes, SplitReason, SplitRequest, VerifyProgress,
    VerifyReplicas,
};
use evenkeel_wire::{Frame, Kind, Message, decode};
use std::collections::BTreeSet;
use std::rc::Rc;

const REQUEST_TIMEOUT_US: u64 = 4_000_000;

/// A replica's state, for error messages.
pub fn describe(row: &GlobalTableRow) -> String {
    let GlobalTableRow { own, expelled, links, horizon, version, delivered, drain_to, detached, .. } = row;
    let members: Vec<_> =
        row.descriptor.members.iter().map(|member| (member.id, member.state, row.status(member))).collect();
    format!(
        "replica {own} in epoch {}: {members:?}, expelled {expelled:?}, horizon {horizon:?}, delivered {delivered} of \
         {version}, drains to {drain_to:?}, detached {detached:?}, {links:?}",
        row.descriptor.epoch
    )
}

impl Simulation {
    fn catalogue_leader(&self, region: usize) -> Checked<CoreAddr> {
        let leader = self.leaders(region).into_iter().find(|(_, led)| led.row().id == PartitionId::CATALOGUE);
        Ok(leader.ok_or("the catalogue has no leader")?.0)
    }

    /// Sends one request to the catalogue's leader.
    pub async fn request(&self, region: usize, message: &impl Message) -> Checked<Frame> {
        self.request_at(region, self.catalogue_leader(region)?, message).await
    }

    /// Sends one request to a core.
    pub async fn request_at(&self, region: usize, place: CoreAddr, message: &impl Message) -> Checked<Frame> {
        let (operator, core) = (&self.regions[region].operator, target(place));
        let response = operator.round_trip(&core, |out| out.write(message), REQUEST_TIMEOUT_US).await?;
        match refusal(&response) {
            Some((_, reason)) => Err(reason),
            None if response.header.kind == Kind::Redirect as u16 => Err("the leader has changed".to_owned()),
            None => Ok(response),
        }
    }

    /// Reads a row of the catalogue consistently.
    pub async fn catalogue_row(&self, region: usize, key: &[u8]) -> Checked<Option<Vec<u8>>> {
        let get = Get { partition: PartitionId::CATALOGUE, generation: Generation(1), consistent: true, key };
        let response = self.request(region, &get).await?;
        Ok(decode::<GetResponse>(&response)
            .expect("the response to a get")
            .item
            .as_deref()
            .map(<[u8]>::to_vec))
    }

    /// The row of a region's table, if it exists.
    pub async fn table(&self, region: usize) -> Checked<Option<TableRow>> {
        Ok(self.catalogue_row(region, &table_key(TABLE)).await?.map(|item| {
            let attributes = ItemView::parse(&item).expect("a stored item is valid").to_attributes();
            TableRow::from_attributes(&attributes).expect("the control plane writes valid rows")
        }))
    }

    /// Reads a replica's status. Its watermarks go to the oracle, and a false alarm ends the run.
    pub async fn status(&self, region: usize) -> Checked<GlobalTableRow> {
        let replicas: Vec<_> = self.regions.iter().map(|region| region.replica.get()).collect();
        let item =
            self.catalogue_row(region, &global_table_key(TABLE)).await?.ok_or("the table is not global")?;
        let row = GlobalTableRow::decode(&item).expect("the control plane writes valid rows");
        if self.tracing {
            self.trace(region, format_args!("status of {}", describe(&row)));
        }
        for link in &row.links {
            let peer = NAMES.iter().position(|name| *name == link.region).expect("a simulated region");
            let (Some(from), Some(to)) = (replicas[peer], replicas[region]) else { continue };
            let claim =
                link.received.map(|time| Watermark { from, to, wall_ns: time.0, reported_ns: self.now_ns() });
            self.oracle.borrow_mut().watermarks.extend(claim);
            if link.verification.as_ref().is_some_and(|found| found.differences > 0)
                && !self.has_planted.get()
            {
                self.end(Err(format!("verification reports a difference in {}: {link:?}", NAMES[region])));
            }
        }
        Ok(row)
    }

    /// Waits until a replica's status satisfies a condition.
    pub async fn until_status(
        &self,
        region: usize,
        what: &str,
        holds: impl Fn(&GlobalTableRow) -> bool,
    ) -> Checked {
        self.until(&format!("{what} in {}", NAMES[region]), async || {
            let row = self.status(region).await?;
            if holds(&row) { Ok(()) } else { Err(describe(&row)) }
        })
        .await
    }

    /// Waits until a new cluster works, and creates its ledger if the run needs one.
    pub async fn bootstrap(&self, region: usize) -> Checked {
        self.until("a cluster to form", async || self.table(region).await).await?;
        // Nodes register and send their first heartbeats.
        self.sleep(400).await;
        if self.setup.has_ledger {
            self.until("the ledger", async || self.request(region, &MakeLedger {}).await).await?;
        }
        Ok(())
    }

    /// Starts all clusters, and creates an ordinary table in the first.
    pub async fn create_table(&self) -> Checked {
        let started =
            evenkeel_host::join::all((0..self.regions.len()).map(|region| self.bootstrap(region))).await;
        started.into_iter().collect::<Checked>()?;
        let mut features = self.items.table_features();
        features.global.retain(|_| self.setup.has_indexes);
        features.stream.take_if(|_| !self.setup.has_stream);
        let table = CreateTable {
            name: TABLE.to_owned(),
            schema: items::schema(),
            billing: Billing::Provisioned(1_000, 1_000 * self.setup.partitions),
            deletion_protection: false,
            tags: Vec::new(),
        };
        let billings = features
            .global
            .iter()
            .map(|index| (index.name.clone(), Billing::Provisioned(1_000, 1_000)))
            .collect();
        let create = CreateFullTable {
            table,
            settings: SettingsChange::default(),
            features: &features.encode(),
            billings,
        };
        self.until("the table", async || match self.table(0).await? {
            Some(table) if table.status == TableStatus::Active => Ok(()),
            _ => self.request(0, &create).await.and(Err("it is not active".to_owned())),
        })
        .await?;
        self.open_replica(0);
        self.regions[0].is_active.set(true);
        Ok(())
    }

    fn open_replica(&self, region: usize) {
        let replicas = &mut self.oracle.borrow_mut().replicas;
        self.trace(region, format_args!("becomes replica {} of the journal", replicas.len()));
        self.regions[region].application.drop_cache();
        self.regions[region].replica.set(Some(replicas.len()));
        replicas.push(Replica { created_ns: self.now_ns(), fate: Fate::Member });
    }

    /// Stops the applications of a region.
    pub fn close_replica(&self, region: usize, fate: Fate) {
        self.regions[region].is_active.set(false);
        if let Some(replica) = self.regions[region].replica.take() {
            self.oracle.borrow_mut().replicas[replica].fate = fate;
        }
    }

    /// Repeats a request until it succeeds, or until the status shows that an earlier attempt did.
    async fn retry<M: Message>(
        &self,
        region: usize,
        message: &M,
        is_done: impl Fn(&GlobalTableRow) -> bool,
    ) -> Checked {
        self.until(&format!("{:?} in {}", M::KIND, NAMES[region]), async || {
            let Err(error) = self.request(region, message).await else { return Ok(()) };
            match self.status(region).await {
                Ok(row) if is_done(&row) => Ok(()),
                status => Err(format!("{error}; {:?}", status.as_ref().map(describe))),
            }
        })
        .await
    }

    async fn change(
        &self,
        region: usize,
        change: ReplicaChange,
        is_done: impl Fn(&GlobalTableRow) -> bool,
    ) -> Checked {
        self.trace(region, format_args!("{change:?}"));
        self.retry(region, &ChangeReplicas { table: TABLE.to_owned(), change }, is_done).await
    }

    /// Asks the member `via` to create a replica. Applications may try to write there at once.
    pub async fn begin_add(&self, via: usize, region: usize) -> Checked {
        self.open_replica(region);
        let create = ReplicaChange::Create(NAMES[region].to_owned(), Overrides::default());
        self.change(via, create, |row| row.descriptor.member_in(NAMES[region]).is_some()).await
    }

    /// Waits until `via` reports a replica as ACTIVE.
    pub async fn until_active(&self, via: usize, region: usize) -> Checked {
        self.until_status(via, "a new replica", |row| {
            row.descriptor.member_in(NAMES[region]).is_some_and(|member| row.status(member) == "ACTIVE")
        })
        .await?;
        self.regions[region].is_active.set(true);
        self.note(region, "replica added");
        Ok(())
    }

    pub async fn add(&self, via: usize, region: usize) -> Checked {
        self.begin_add(via, region).await?;
        self.until_active(via, region).await
    }

    /// Deletes a replica while its applications still write.
    pub async fn begin_delete(&self, via: usize, region: usize) -> Checked {
        self.change(via, ReplicaChange::Delete(NAMES[region].to_owned()), |row| {
            row.descriptor.member_in(NAMES[region]).is_none_or(|member| member.state.is_leaving())
        })
        .await
    }

    pub async fn until_deleted(&self, region: usize) -> Checked {
        self.until_removed(region, 0).await?;
        self.close_replica(region, Fate::Drained);
        self.note(region, "replica deleted");
        Ok(())
    }

    /// Turns a replica into an ordinary table.
    pub async fn disassociate(&self, region: usize) -> Checked {
        self.change(region, ReplicaChange::SetDisassociationProtection(false), |_| false).await?;
        self.close_replica(region, Fate::Drained);
        // Only the writes that were acknowledged before the request must be replicated.
        let _idle = self.regions[region].in_use.lock().await;
        self.change(region, ReplicaChange::Disassociate(NAMES[region].to_owned()), |row| {
            !row.is_global() || row.local().state == MemberState::Disassociating
        })
        .await?;
        // It waits until every other region's clock has passed the time of its last write.
        let skews = self.regions.iter().map(|other| self.fastest_ns.get().abs_diff(other.slowest_ns.get()));
        self.until_removed(region, skews.max().unwrap_or(0)).await?;
        self.note(region, "replica disassociated");
        Ok(())
    }

    /// Removes a replica by force.
    pub async fn expel(&self, via: usize, region: usize) -> Checked {
        // This journals the bound of the loss that the operator is shown.
        self.until_status(via, "the status", |_| true).await?;
        self.close_replica(region, Fate::Lost);
        self.trace(via, format_args!("expels {}", NAMES[region]));
        let expel = ExpelReplica { table: TABLE.to_owned(), region: NAMES[region].to_owned() };
        self.retry(via, &expel, |row| row.descriptor.member_in(NAMES[region]).is_none()).await?;
        self.until_removed(region, 0).await
    }

    async fn until_removed(&self, region: usize, delay_ns: u64) -> Checked {
        for member in self.members().into_iter().filter(|&member| member != region) {
            self.until_delayed("a removal", delay_ns, async || {
                // That member may itself be joining or leaving.
                if self.table(member).await?.is_none() {
                    return Ok(());
                }
                let row = self.status(member).await?;
                row.descriptor.member_in(NAMES[region]).map_or(Ok(()), |_| Err(describe(&row)))
            })
            .await?;
        }
        Ok(())
    }

    /// Deletes the table that a former member may still have.
    pub async fn drop_table(&self, region: usize) -> Checked {
        self.until("a former replica to be deleted", async || {
            let Some(table) = self.table(region).await? else { return Ok(()) };
            let result = self.request(region, &DeleteTable { name: TABLE.to_owned() }).await.map(drop);
            Err(format!(
                "{:?}, {result:?}, {:?}",
                table.status,
                self.status(region).await.as_ref().map(describe)
            ))
        })
        .await
    }

    /// The durable state of all disks of a region.
    pub fn copy_disks(&self, region: usize) -> Vec<MemoryDisk> {
        let world = self.world(region);
        world.shape.places().map(|place| world.durable_disk(place)).collect()
    }

    /// Restarts a whole region on these disks, or on empty ones if there are none.
    pub fn replace_disks(&self, region: usize, disks: Vec<MemoryDisk>) {
        self.close_replica(region, Fate::Lost);
        self.regions[region].replaced_ns.set(self.now_ns());
        let (mut world, mut disks) = (self.world(region), disks.into_iter());
        world.drop_messages();
        (0..world.shape.nodes).for_each(|node| world.crash(node, Crash::Kill, 100 * MS));
        for place in world.shape.places() {
            match disks.next() {
                Some(disk) => world.slot_mut(place).disk = disk,
                None => world.slot_mut(place).empty(),
            }
        }
    }

    /// The leader of the partition that owns a key.
    pub async fn owner(&self, region: usize, key: usize) -> Checked<(CoreAddr, Rc<Local>)> {
        let (table, key) = (self.table(region).await?.ok_or("there is no table")?, self.items.encoded(key));
        let owner = self.leaders(region).into_iter().find(|(_, partition)| {
            let row = partition.row();
            row.table == table.id && row.lower <= key && row.upper.as_ref().is_none_or(|upper| key < *upper)
        });
        Ok(owner.ok_or("the partition has no leader")?)
    }

    /// Requests a split before a key, once. Succeeds if that split has happened already.
    pub async fn split(&self, region: usize, key: usize) -> Checked {
        let row = self.owner(region, key).await?.1.row().clone();
        let key = evenkeel_model::system_rows::split_key(&self.items.encoded(key), self.setup.has_indexes);
        if row.lower == key {
            return Ok(());
        }
        let requests = vec![SplitRequest {
            partition: row.id,
            generation: row.generation,
            key,
            reason: SplitReason::Size,
        }];
        self.on_core(region, self.catalogue_leader(region)?, async |core| {
            let place = core.service.context.identity.place;
            core.service.context.call_shard(place, &ShardWishes { place, requests }).await
        })
        .await;
        Err("the partition is not split yet".to_owned())
    }

    /// Compares a region with all others, and returns the keys that differ.
    pub async fn verify(&self, region: usize, repair_from: Option<usize>) -> Checked<BTreeSet<Vec<u8>>> {
        let (mut next, mut keys) = (Some(Vec::new()), BTreeSet::new());
        while let Some(from) = next {
            let repair_from = repair_from.map(|source| NAMES[source].to_owned());
            let request =
                VerifyReplicas { table: TABLE.to_owned(), run: self.runtime.random(), from, repair_from };
            let poll = async || {
                let response = self.request(region, &request).await?;
                let progress =
                    VerifyProgress::from(decode::<VerifyProgress>(&response).expect("its response"));
                if progress.peers.iter().all(|peer| peer.is_done) {
                    Ok(progress)
                } else {
                    Err(format!("{progress:?}"))
                }
            };
            let progress = self.until("verification", poll).await?;
            keys.extend(progress.peers.into_iter().flat_map(|peer| peer.keys).map(|found| found.key));
            next = progress.next;
        }
        Ok(keys)
    }
}
