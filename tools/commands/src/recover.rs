//! `evenkeel recover`: rebuilds a cluster that has lost its quorum, from the data directories of its surviving nodes.
//!
//! The directories are only read. Their tables and users are copied into a new cluster, which has its own identity, CA,
//! catalogue and archive lineage. So nodes of the old cluster cannot join it, and a failed recovery can be repeated.
//!
//! [`survivors`] opens the directories, [`same_history`] checks that the archive is theirs, [`archived`] limits the archive to a consistent cut,
//! [`ranges`] chooses the source of each key range, [`transactions`] resolves open
//! transactions, and [`plan`] combines them. [`scan`] reads the items, and [`load`] writes them.

mod archived;
mod load;
mod losses;
mod plan;
mod progress;
mod ranges;
mod report;
mod same_history;
mod scan;
mod survivors;
mod transactions;

use crate::archive::{Archive, optional_section_of};
use crate::cluster::{ClusterArguments, client_file};
use crate::encryption::RootKeyOptions;
use crate::error::{CommandError, Context, failure};
use crate::output::{Output, confirm, eprint, print, print_json};
use crate::restore::{
    TargetArguments, UserArguments, restore_cluster_settings, restore_table_policies, restore_user,
};
use crate::signals::waiting_runtime;
use clap::Args;
use evenkeel_archive::RebuildError;
use evenkeel_client_core::{Client, ClientConfig, phrase};
use evenkeel_model::ClusterId;
use load::Loader;
use progress::ProgressFile;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

pub use losses::Losses;
pub use plan::Plan;
pub use scan::Subject;
pub use survivors::Survivors;

/// Marks errors of requests to the new cluster, which could be mistaken for the old one's.
const NEW_CLUSTER: &str = "new cluster";

#[derive(Args, Clone, Debug)]
pub struct RecoverArguments {
    /// Data directory of a stopped surviving node, or a copy of it. Repeat for every survivor and drive.
    #[arg(long, value_name = "DIR", required = true)]
    data: Vec<PathBuf>,
    /// A node.toml of the old cluster. If it names an archive, the backups are kept, and partitions come from the archive
    /// where it is newer than the survivors.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Id of the archive's timeline that the survivors have written. Default: the newest.
    #[arg(long, value_name = "ID", requires = "config")]
    timeline: Option<ClusterId>,
    /// Client configuration of the new cluster, or its directory. Without it, only the plan is printed.
    #[arg(long, value_name = "FILE", value_parser = client_file())]
    into: Option<PathBuf>,
    /// Confirm without a prompt that all nodes and routers of the old cluster are off and stay off.
    #[arg(long, requires = "into")]
    yes: bool,
    /// Continue although data is known to be lost: missing or damaged partitions, corrupt pages, rejected items.
    #[arg(long)]
    accept_loss: bool,
    /// Also take archived transactions that may be missing in other partitions. With --accept-loss, also take older values
    /// of the items that corrupt pages may hold, and name them as uncertain.
    #[arg(long)]
    salvage: bool,
    /// Leave point-in-time recovery off, for a new cluster without an archive.
    #[arg(long, requires = "into")]
    without_recovery: bool,
    #[command(flatten)]
    users: UserArguments,
    #[command(flatten)]
    target: TargetArguments,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(flatten)]
    root_key: RootKeyOptions,
}

/// Runs work that reads data directories, which needs local tasks.
pub fn block_on<T>(work: impl Future<Output = T>) -> Result<T, CommandError> {
    let runtime = waiting_runtime()?;
    Ok(evenkeel_tasks::block_on_local(&runtime, work))
}

pub fn run(arguments: &RecoverArguments) -> Result<(), CommandError> {
    block_on(Box::pin(arguments.run()))?
}

fn unaccepted_loss(loss: &str) -> CommandError {
    failure!("{loss}; add survivors with --data, or give --accept-loss to continue without that data")
}

fn unreadable_archive(error: RebuildError) -> CommandError {
    failure!("cannot read the old archive: {error}; omit --config to recover without it")
}

/// Rejects a new cluster in which a table would lose its point-in-time recovery.
async fn require_archive(client: &Client, plan: &Plan) -> Result<(), CommandError> {
    let mut tables = plan.tables.iter().map(|table| &table.row);
    let Some(table) = tables.find(|table| plan.catalogue.recoveries.iter().any(|row| row.table == table.id))
    else {
        return Ok(());
    };
    let shards = client.archive_states().await.context(NEW_CLUSTER)?;
    if !shards.iter().any(|shard| shard.state.as_ref().is_err_and(|reason| phrase::lacks_archive(reason))) {
        return Ok(());
    }
    Err(failure!(
        "table {} has point-in-time recovery, but the new cluster has no archive; add an [archive] section to all its \
         nodes and routers, or give --without-recovery",
        table.name
    ))
}

impl RecoverArguments {
    async fn run(&self) -> Result<(), CommandError> {
        let section = self.config.as_deref().map(optional_section_of).transpose()?.flatten();
        let root = self.root_key.or_config(self.config.as_deref())?;
        let survivors = Survivors::open(&self.data, root.as_ref()).await?;
        let is_encrypted = root.is_some();
        let archive = section.map(|section| Archive::open(section, survivors.cluster, root)).transpose()?;
        let archive = match archive {
            Some(archive) => Some(archive.follow(self.timeline, None).await?),
            None => None,
        };
        let plan =
            Plan::build(survivors, archive, self.accept_loss || self.into.is_none(), self.salvage).await?;
        match self.output {
            Output::Table => print(&report::text(&plan))?,
            Output::Json => eprint(report::text(&plan).trim_end()),
        }
        if plan.catalogue_range.sources.is_empty() {
            return Err(failure!(
                "no replica of the catalogue was found; add survivors with --data or the archive with \
                 --config, or export the tables by id"
            ));
        }
        let (mut result, mut losses) = (report::json(&plan), Losses::default());
        match &self.into {
            Some(file) => result["recovered"] = self.recover(&plan, is_encrypted, file, &mut losses).await?,
            None => eprint(
                "\nNothing was changed. To recover, start a new cluster with the old users.key, and repeat this command \
                 with --into NEW/operator. See docs/disaster-recovery.md.",
            ),
        }
        if self.output == Output::Json {
            losses.add_to(&mut result);
            print_json(&result)?;
        }
        Ok(())
    }

    /// Adds what the tables turn out to lack to `losses`.
    async fn recover(
        &self,
        plan: &Plan,
        is_encrypted: bool,
        file: &Path,
        losses: &mut Losses,
    ) -> Result<Value, CommandError> {
        if !self.accept_loss && !plan.losses().is_empty() {
            return Err(unaccepted_loss("the plan lists lost data"));
        }
        let config = ClientConfig::from_file(file)?.for_operator();
        let new = config.cluster.filter(|new| *new != plan.cluster);
        let new = new.ok_or_else(|| {
            failure!(
                "{} must have the id of a new cluster; create one with `evenkeel init --dir NEW`",
                file.display()
            )
        })?;
        let progress = ProgressFile::open(file.with_file_name(format!("recover-{new}.json")))?;
        let client = Client::connect(config).await.context(NEW_CLUSTER)?;
        let users = self.users.missing(&client, file, &plan.catalogue).await?;
        if is_encrypted {
            self.target.require_encryption(&client).await?;
        }
        if !self.without_recovery {
            require_archive(&client, plan).await?;
        }
        self.confirm(plan.cluster, new).await?;

        let cluster = ClusterArguments::new(file.to_owned(), self.output);
        let target = match &plan.scanner.archive {
            Some(archive) => Some(self.target.open(&client, &cluster, archive).await?),
            None => None,
        };
        let mut loader = Loader { client: &client, plan, progress, keeps_recovery: !self.without_recovery };
        let mut failed = 0;
        for table in &plan.tables {
            let outcome = loader.load(table).await.inspect_err(|_| failed += 1);
            let outcome = outcome.unwrap_or_else(|error| error.to_string());
            eprint(format_args!("table {}: {outcome}", table.row.name));
            let progress = loader.progress.get(&table.row.name);
            losses.append(progress.map(|progress| progress.losses.clone()).unwrap_or_default());
        }
        if failed > 0 {
            return Err(failure!(
                "{failed} tables and the users are not recovered yet; fix the causes above, and repeat the \
                 command"
            ));
        }
        for table in &plan.tables {
            restore_table_policies(&client, &plan.catalogue, &table.row).await.context(NEW_CLUSTER)?;
        }
        restore_cluster_settings(&client, &plan.catalogue).await.context(NEW_CLUSTER)?;
        // Users come after the tables, so that applications cannot use a partly loaded one.
        for user in &users {
            restore_user(&client, &plan.catalogue, user).await?;
        }
        let backups = match target {
            Some(target) => target.adopt_backups(None).await?,
            None => 0,
        };
        client.close().await;
        let (tables, users) = (plan.tables.len(), users.len());
        if self.output == Output::Table {
            print(&format!(
                "\nrecovered {tables} tables, {users} users and {backups} backups into cluster {new}{}\n",
                losses.suffix()
            ))?;
        }
        Ok(json!({ "cluster": new.to_string(), "tables": tables, "users": users, "backups": backups }))
    }

    async fn confirm(&self, old: ClusterId, new: ClusterId) -> Result<(), CommandError> {
        if self.yes {
            return Ok(());
        }
        let question = format!(
            "\nCluster {new} replaces cluster {old}.\nOld nodes that return can form a majority, and accept writes that \
             the new cluster never sees.\nAre all old nodes and routers off, and will they stay off? Type yes to recover:"
        );
        if !confirm(&question).await? {
            return Err(failure!("not confirmed, so nothing was changed; answer yes, or give --yes"));
        }
        Ok(())
    }
}
