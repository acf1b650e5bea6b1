//! Loads a seed into a cluster whose routers have not started.
//!
//! A table is seeded once per data directory, so a restart undoes no change, not even the table's deletion. A journal
//! lists a table as `loading` from before it is created until all tables are complete. No API client can have used such a
//! table, so the next start deletes it and begins again. That also holds if the files have changed meanwhile.

use super::evaluate::ACCOUNT;
use super::{Seed, Table};
use crate::error::{CommandError, Context, SETUP, failure};
use crate::import::lanes::{self, Event};
use crate::output::eprint;
use crate::signals::waiting_runtime;
use evenkeel_client_core::{Client, ClientConfig, Error, ExpiryChange, FeaturesChange, TableChange, tls};
use evenkeel_dynamodb::{ErrorKind, Operation};
use evenkeel_local::{LocalConfig, LocalError, router_file};
use evenkeel_model::catalogue::features::IndexStatus;
use evenkeel_model::catalogue::{SettingsChange, TableRow, TableStatus};
use evenkeel_model::cold::SortedMap;
use evenkeel_policy::Resource;
use evenkeel_process::Pem;
use evenkeel_router::{RouterConfig, embedded};
use evenkeel_transfer::check_complete;
use indicatif::ProgressBar;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io::ErrorKind::NotFound;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const JOURNAL_FILE: &str = "seeded.json";
/// Puts in flight.
const WRITES_IN_FLIGHT: u16 = 64;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long one step other than writing items may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default, Serialize, Deserialize)]
struct Journal {
    loading: BTreeSet<String>,
    /// The checksum of each table's seed.
    loaded: SortedMap<String, u32>,
}

impl Journal {
    fn read(data: &Path) -> Result<Journal, CommandError> {
        let path = data.join(JOURNAL_FILE);
        match std::fs::read(&path) {
            Err(error) if error.kind() == NotFound => Ok(Journal::default()),
            bytes => serde_json::from_slice(&bytes.context(path.display())?).context(path.display()),
        }
    }

    fn write(&self, data: &Path) -> Result<(), CommandError> {
        let path = data.join(JOURNAL_FILE);
        evenkeel_driver::write_file(&path, &serde_json::to_vec(self)?).context(path.display())
    }
}

/// Blocks until the seed is loaded, or the startup is cancelled.
pub fn run(seed: &Seed, cluster: &LocalConfig) -> Result<(), LocalError> {
    let failed = |error: CommandError| LocalError::Seed(format!("--seed: {error}"));
    let journal = Journal::read(&cluster.data).map_err(failed)?;
    let mut pending = Vec::new();
    for (name, table) in &seed.tables {
        match journal.loaded.get(name) {
            None => pending.push(table),
            Some(checksum) if *checksum == table.checksum => {}
            Some(_) => eprint(format_args!(
                "warning: the seed of table {name} has changed since it was loaded, and is not loaded again; use \
                 --ephemeral or another --data directory"
            )),
        }
    }
    if pending.is_empty() && journal.loading.is_empty() {
        return Ok(());
    }
    let cancelled = async {
        while !cluster.cancel.load(Ordering::Relaxed) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    evenkeel_tasks::block_on(&waiting_runtime().context(SETUP).map_err(failed)?, async {
        tokio::select! {
            loaded = load(pending, journal, cluster) => loaded.map_err(failed),
            () = cancelled => Err(LocalError::Cancelled),
        }
    })
}

async fn load(pending: Vec<&Table>, mut journal: Journal, cluster: &LocalConfig) -> Result<(), CommandError> {
    let router = RouterConfig::load(&router_file(&cluster.data, 1))?;
    let client = connect(&router).await?;
    for name in std::mem::take(&mut journal.loading) {
        eprint(format_args!(
            "an earlier start did not finish seeding table {name}; discarding what it loaded"
        ));
        delete(&client, &name).await.context(format_args!("cannot delete table {name}"))?;
    }
    let mut tables = Vec::new();
    for table in pending {
        let name = &table.definition.row.name;
        if retry(async || describe(&client, name).await).await?.is_some() {
            eprint(format_args!("warning: table {name} exists already, so it is not seeded"));
        } else {
            journal.loading.insert(name.clone());
            tables.push(table);
        }
    }
    journal.write(&cluster.data)?;
    // The cluster then sets them up concurrently.
    for table in &tables {
        create(&client, table, &router).await.context(&table.definition.place)?;
    }
    for table in &tables {
        fill(&client, table, &router).await?;
        journal.loaded.insert(table.definition.row.name.clone(), table.checksum);
    }
    // Each waits for its table's first upload.
    let enabled = tables.iter().map(|table| enable_recovery(&client, table, &router));
    evenkeel_host::join::all(enabled).await.into_iter().collect::<Result<(), _>>()?;
    journal.loading.clear();
    journal.write(&cluster.data)?;
    client.close().await;
    Ok(())
}

/// Connects with the router's certificate, because nodes would charge any other client to the tables' throughput.
async fn connect(router: &RouterConfig) -> Result<Client, CommandError> {
    let Pem { ca, certificate, key } = router.tls.read()?;
    let mut config =
        ClientConfig::new(router.cluster.seeds.clone(), tls::client_config(&ca, &certificate, &key)?);
    // Resource policies are checked against settings that come with the users.
    config.follow_users = true;
    retry(async || Client::connect(config.clone()).await).await
}

/// Repeats an idempotent request while the cluster is starting or busy.
async fn retry<T>(request: impl AsyncFn() -> Result<T, Error>) -> Result<T, CommandError> {
    poll("the cluster to respond", async || request().await.map(Some)).await
}

/// Repeats an idempotent step until it returns a value.
async fn poll<T>(awaited: &str, step: impl AsyncFn() -> Result<Option<T>, Error>) -> Result<T, CommandError> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        let is_late = Instant::now() > deadline;
        match step().await {
            Ok(Some(value)) => return Ok(value),
            Ok(None) if is_late => return Err(failure!("waited {STEP_TIMEOUT:?} for {awaited}")),
            Err(error) if is_late || !is_transient(&error) => return Err(error.into()),
            Ok(None) | Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

fn is_transient(error: &Error) -> bool {
    error.is_retry_safe() || matches!(error, Error::OutcomeUnknown { .. })
}

async fn describe(client: &Client, name: &str) -> Result<Option<TableRow>, Error> {
    match client.describe_table(name).await {
        Err(Error::TableNotFound { .. }) => Ok(None),
        described => described.map(Some),
    }
}

async fn delete(client: &Client, name: &str) -> Result<(), CommandError> {
    let step = async || {
        let Some(row) = describe(client, name).await? else { return Ok(Some(())) };
        if row.deletion_protection {
            let change = TableChange { deletion_protection: Some(false), ..TableChange::default() };
            client.update_table(name, change).await?;
        } else if row.status == TableStatus::Active {
            client.delete_table(name).await?;
        }
        Ok(None)
    };
    poll("its deletion", step).await
}

/// Runs the router's own CreateTable.
async fn create(client: &Client, table: &Table, router: &RouterConfig) -> Result<(), CommandError> {
    let request = embedded::Request::new(Operation::CreateTable, table.definition.request.clone(), false)
        .with_settings_of(router);
    let step = async || match request.run(client.clone()).await {
        // The table did not exist before, so an attempt with an unknown outcome may have created it.
        Err(failure) if failure.error.kind == ErrorKind::ResourceInUse => {
            Ok(describe(client, &table.definition.row.name).await?.map(|_| Ok(())))
        }
        response => outcome(response),
    };
    Ok(poll("the table to be created", step).await??)
}

/// Runs the router's own UpdateContinuousBackups, which also starts the archive.
async fn enable_recovery(client: &Client, table: &Table, router: &RouterConfig) -> Result<(), CommandError> {
    let Some(body) = &table.definition.recovery else { return Ok(()) };
    let request = embedded::Request::new(Operation::UpdateContinuousBackups, body.clone(), false);
    let step = async || outcome(request.run_with_archive(client.clone(), router).await);
    poll("point-in-time recovery", step).await?.context(&table.definition.place)
}

/// Runs the router's own operations that give a table's stream its tags and policy.
async fn set_up_stream(
    client: &Client,
    row: &TableRow,
    table: &Table,
    router: &RouterConfig,
) -> Result<(), CommandError> {
    let Some(stream) = row.features.stream else { return Ok(()) };
    let path = Resource::Stream(&row.name, stream.made_ms).path();
    for (operation, body) in &table.definition.stream_requests {
        let mut body = body.clone();
        body["ResourceArn"] = format!("arn:aws:dynamodb:{}:{ACCOUNT}:{path}", router.http.region).into();
        let request =
            embedded::Request::new(*operation, body.to_string().into_bytes(), false).with_settings_of(router);
        let step = async || outcome(request.run(client.clone()).await);
        poll("the stream's settings", step).await?.context(&table.definition.place)?;
    }
    Ok(())
}

/// The result of an operation, for [`poll`], which repeats it after a failure of the cluster.
fn outcome<T>(response: Result<T, embedded::Failure>) -> Result<Option<Result<(), String>>, Error> {
    match response.map_err(|failure| failure.error) {
        Ok(_) => Ok(Some(Ok(()))),
        Err(error) if error.status() >= 500 => Err(Error::unavailable(error.message)),
        Err(error) => Ok(Some(Err(error.message))),
    }
}

/// Enables a table's TTL, sets up its stream, writes its items, and waits until its indexes have them.
async fn fill(client: &Client, table: &Table, router: &RouterConfig) -> Result<(), CommandError> {
    let place = &table.definition.place;
    let TableRow { name, features, .. } = &table.definition.row;
    let usable = async || {
        let Some(row) = describe(client, name).await?.filter(is_usable) else { return Ok(None) };
        let Some(expiry) = features.expiry.as_ref().filter(|_| row.features.expiry.is_none()) else {
            return Ok(Some(row));
        };
        let change = FeaturesChange {
            expiry: Some(ExpiryChange::On(expiry.attribute.clone())),
            ..FeaturesChange::default()
        };
        client.update_full_table(name, TableChange::default(), SettingsChange::default(), change).await?;
        Ok(None)
    };
    let row = poll("the table to become ACTIVE", usable).await.context(place)?;
    set_up_stream(client, &row, table, router).await?;
    write_items(client, &row, table).await?;
    for index in &row.features.global {
        retry(async || client.wait_for_index(&row, &index.name).await).await.context(place)?;
    }
    Ok(())
}

/// Whether the table is active, and all its partitions know of its indexes and stream.
fn is_usable(row: &TableRow) -> bool {
    row.status == TableStatus::Active
        && row.features.told >= row.features.version
        && row.features.global.iter().all(|index| index.status == IndexStatus::Active)
}

async fn write_items(client: &Client, row: &TableRow, table: &Table) -> Result<(), CommandError> {
    let name = format!("table {}", row.name);
    // Repeated keys were checked before the cluster started.
    let feed = table.feed(row, true);
    let mut events = lanes::start(client.clone(), feed, row.clone(), WRITES_IN_FLIGHT, ProgressBar::hidden())
        .context(SETUP)?;
    let mut read = None;
    let mut written = 0;
    while let Some(event) = events.recv().await {
        match event {
            Event::Acknowledged { .. } => written += 1,
            Event::EndOfInput(records) => read = Some(records),
            // It was shown when the file was checked.
            Event::Warning(_) => {}
            Event::Bad { origin, reason } | Event::Fault { origin, reason } => {
                return Err(failure!("{}: {reason}", table.place(origin)));
            }
            Event::Stopped(stop) => return Err(failure!("{name}: {stop}")),
        }
    }
    check_complete(read, written).context(name)
}
