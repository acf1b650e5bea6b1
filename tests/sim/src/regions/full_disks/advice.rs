//! The ways out of a full disk that the errors name.

use super::{Case, HOME, Run};
use crate::items::{self, INDEXES};
use crate::regions::admin::describe;
use crate::regions::client::Action;
use crate::regions::oracle::Oracle;
use crate::regions::{Checked, TABLE};
use evenkeel_caller::{Caller, DiscardRecords, Options, Transport};
use evenkeel_model::catalogue::features::IndexStatus;
use evenkeel_model::catalogue::{TableRow, table_key};
use evenkeel_wire::Cause;
use evenkeel_wire::message::{
    Billing, CreateTable, DeleteTable, IndexChange, MakeLedger, StreamChange, UpdateFullTable, UpdateTable,
};
use std::time::Duration;

const EMPTY_TABLE: &str = "table-1";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

impl Run {
    pub(super) async fn free_space(&self) -> Checked {
        let sim = &self.sim;
        let may_drop = self.disks.case == Case::Random && sim.regions.len() == 1;
        if may_drop && sim.once_in(5) {
            return self.replace_table().await;
        }
        if may_drop && sim.setup.has_indexes && sim.once_in(3) {
            sim.note(HOME, "index deleted on a full disk");
            self.delete_index().await?;
        }
        match self.disks.case {
            Case::Stream => self.delete_empty_table().await?,
            Case::FirstTransaction => self.run_first_transaction().await?,
            _ => {}
        }
        self.delete_items().await?;
        // The deleted items are still in the records.
        self.discard_records(HOME).await
    }

    async fn delete_items(&self) -> Checked {
        let sim = &self.sim;
        let mut numbers = (0..self.used_keys.get()).filter(|&number| !self.expires(number));
        while let Some(number) = numbers.next() {
            let mut deletes = vec![(self.key(number), Action::Delete)];
            // In a global table, only single deletes may use the reserve.
            if sim.setup.has_ledger && sim.regions.len() == 1 && sim.once_in(8) {
                deletes.extend(numbers.next().map(|other| (self.key(other), Action::Delete)));
            }
            self.delete(&deletes).await?;
        }
        Ok(())
    }

    /// Deletes one item, or several in a transaction.
    async fn delete(&self, deletes: &[(usize, Action)]) -> Checked {
        let sim = &self.sim;
        sim.until("a delete", async || {
            let result = match *deletes {
                [(key, action)] => sim.write(HOME, key, action).await.map(drop),
                _ => sim.transact(HOME, deletes, 0).await,
            };
            let cause = sim.regions[HOME].last_cause.take();
            if result.is_ok() {
                return result;
            }
            if cause == Some(Cause::StreamFull) {
                self.note_rejection(Cause::StreamFull);
                self.disable_stream().await?;
                self.discard_records(HOME).await?;
            } else if cause.is_some_and(Cause::is_disk_full) {
                sim.note(HOME, "delete rejected for a full disk");
            }
            result
        })
        .await
    }

    /// The client creates the ledger for it.
    async fn run_first_transaction(&self) -> Checked {
        let sim = &self.sim;
        sim.until("the ledger", async || sim.request(HOME, &MakeLedger {}).await).await?;
        self.delete(&[(self.key(0), Action::Delete), (self.key(1), Action::Delete)]).await
    }

    async fn disable_stream(&self) -> Checked {
        // A global table needs its stream.
        if self.sim.regions.len() > 1 {
            return Ok(());
        }
        let update = UpdateFullTable { stream: Some(StreamChange::Off), ..UpdateFullTable::default() };
        self.update_table("the stream to be disabled", update, |table| {
            table.features.stream.as_ref().is_some_and(|stream| !stream.is_on)
        })
        .await
    }

    pub(super) async fn create_index(&self) -> Checked {
        let update = UpdateFullTable {
            index: Some(IndexChange::Create(items::index(0).encode())),
            billings: vec![(INDEXES[0].to_owned(), Billing::Provisioned(1_000, 1_000))],
            ..UpdateFullTable::default()
        };
        self.update_table("the index to be created", update, |table| {
            table.features.global.iter().any(|index| index.status == IndexStatus::Active)
        })
        .await
    }

    pub(super) async fn delete_index(&self) -> Checked {
        let index = Some(IndexChange::Delete(INDEXES[0].to_owned()));
        let update = UpdateFullTable { index, ..UpdateFullTable::default() };
        self.update_table("the index to be deleted", update, |table| table.features.global.is_empty()).await
    }

    async fn update_table(
        &self,
        what: &str,
        mut update: UpdateFullTable,
        is_done: impl Fn(&TableRow) -> bool,
    ) -> Checked {
        let sim = &self.sim;
        update.change = UpdateTable { name: TABLE.to_owned(), ..UpdateTable::default() };
        sim.until(what, async || {
            let table = sim.table(HOME).await?.ok_or("there is no table")?;
            if is_done(&table) {
                return Ok(());
            }
            let response = sim.request(HOME, &update).await.map(drop);
            Err(format!("{response:?}, {:?}", table.features))
        })
        .await
    }

    /// Discards the stream's records in every partition. Their leaders delete them in the background.
    pub(super) async fn discard_records(&self, region: usize) -> Checked {
        let sim = &self.sim;
        if !sim.setup.has_stream {
            return Ok(());
        }
        sim.note(region, "stream records discarded");
        sim.has_discarded.set(true);
        let operator = &*sim.regions[region].operator;
        let mut next = Some(Vec::new());
        while let Some(key) = next {
            let discard = async || -> Checked<Option<Vec<u8>>> {
                let options = Options::until(operator.now() + REQUEST_TIMEOUT);
                let table = sim.table(region).await?.ok_or("there is no table")?;
                let request = DiscardRecords { table: &table, key: &key, poll: None };
                let response = Caller(operator).call(&request, options).await;
                let ((_, upper), _) = response.map_err(|error| error.to_string())?;
                Ok(upper)
            };
            next = sim.until("stream records to be discarded", discard).await?;
        }
        Ok(())
    }

    /// Deletes the table, and creates it again.
    async fn replace_table(&self) -> Checked {
        let sim = &self.sim;
        sim.note(HOME, "table deleted on a full disk");
        self.delete_table(TABLE).await?;
        sim.oracle.replace(Oracle::default());
        sim.create_table().await
    }

    pub(super) async fn create_empty_table(&self) -> Checked {
        let create = CreateTable {
            name: EMPTY_TABLE.to_owned(),
            schema: items::schema(),
            billing: Billing::Provisioned(1, 1),
            deletion_protection: false,
            tags: Vec::new(),
        };
        self.sim.request(HOME, &create).await.map(drop)
    }

    /// Deletes another table, once deletes have filled the stream as far as they may.
    async fn delete_empty_table(&self) -> Checked {
        for number in 0..self.used_keys.get() {
            if self.sim.write(HOME, self.key(number), Action::Delete).await.is_err() {
                break;
            }
        }
        self.delete_table(EMPTY_TABLE).await
    }

    async fn delete_table(&self, name: &str) -> Checked {
        let sim = &self.sim;
        sim.until("a table to be deleted", async || {
            if sim.catalogue_row(HOME, &table_key(name)).await?.is_none() {
                return Ok(());
            }
            let response = sim.request(HOME, &DeleteTable { name: name.to_owned() }).await.map(drop);
            Err(format!("{name} still exists after {response:?}"))
        })
        .await
    }

    /// Waits until all regions have all writes. Those that arrive late fill the streams again.
    pub(super) async fn until_regions_converge(&self) -> Checked {
        let sim = &self.sim;
        if sim.regions.len() == 1 {
            return Ok(());
        }
        let written_ns = sim.latest_ns();
        sim.until("a full region to catch up", async || {
            sim.sleep(1_000).await;
            let mut result = Ok(());
            for region in sim.members() {
                let status = sim.status(region).await?;
                self.discard_records(region).await?;
                if status.horizon.0 < written_ns {
                    result = Err(describe(&status));
                }
            }
            result
        })
        .await
    }
}
