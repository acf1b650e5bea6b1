//! The endpoints and settings that all steps of a migration use.

use super::arguments::MigrateArguments;
use super::progress::Progress;
use super::table::{Endpoint, Table};
use crate::api::transport::is_aws;
use crate::api::{Api, Profile, text};
use crate::checkpoints::{Checkpoints, TABLE_DEFAULT};
use crate::error::{Error, Result};
use evenkeel_availability::{CANARY_TABLE, GAMEDAY_TABLE};
use evenkeel_model::cold::CollectByInsert;
use serde_json::json;
use std::cell::Cell;
use std::collections::BTreeSet;
use tokio::sync::{Mutex, Semaphore};

/// What all tables share. Its permits bound the memory, however many tables there are.
pub(crate) struct Context<'a> {
    pub arguments: &'a MigrateArguments,
    pub source: Endpoint,
    pub target: Endpoint,
    pub progress: Progress,
    pub stream_pages: Semaphore,
    pub replays: Semaphore,
    pub verification: Mutex<()>,
    /// Whether all tables are verified, and only the replay continues.
    pub following: Cell<bool>,
}

impl<'a> Context<'a> {
    pub(crate) fn new(arguments: &'a MigrateArguments, print: fn(&str)) -> Result<Context<'a>> {
        let profile = |name: Option<&str>| Profile::load(name.or(arguments.profile.as_deref()));
        let MigrateArguments {
            from,
            from_profile,
            from_region,
            from_ca,
            to,
            to_profile,
            to_region,
            to_ca,
            ..
        } = arguments;
        let source = profile(from_profile.as_deref())?;
        let streams = match arguments.from_streams.clone() {
            // On the way back, the configured endpoints are those of the target.
            None if source.is_endpoint(to) || (is_aws(to) && !is_aws(from)) => None,
            None => source.streams_endpoint(from)?,
            explicit => explicit,
        };
        let source = Api::new(from, streams, source, from_region.as_deref(), from_ca.as_deref())?;
        let target =
            Api::new(to, None, profile(to_profile.as_deref())?, to_region.as_deref(), to_ca.as_deref())?;
        Ok(Context {
            arguments,
            source: Endpoint::new(source, arguments.concurrency.into(), arguments.rate),
            target: Endpoint::new(target, arguments.concurrency.into(), arguments.rate),
            progress: Progress::new(print),
            stream_pages: Semaphore::new(STREAM_PAGES_MAX),
            replays: Semaphore::new(REPLAYS_MAX),
            verification: Mutex::new(()),
            following: Cell::new(false),
        })
    }

    pub(crate) async fn table_names(&self) -> Result<BTreeSet<String>> {
        let mut names: BTreeSet<String> = self.arguments.tables.iter().cloned().collect_by_insert();
        if let Some(name) = names.get(&self.arguments.checkpoint_table) {
            return Err(Error::Precondition(format!(
                "{name} is the checkpoint table, and cannot be migrated"
            )));
        }
        if names.is_empty() {
            let token = ["LastEvaluatedTableName", "ExclusiveStartTableName"];
            let listed = self.source.api.list("ListTables", json!({}), "TableNames", token).await?;
            names.extend(listed.iter().map(|name| text(name).to_owned()));
            names.retain(|name| {
                *name != self.arguments.checkpoint_table && !INTERNAL_TABLES.contains(&name.as_str())
            });
        }
        if names.is_empty() {
            let source = &self.source.api.name;
            return Err(Error::Precondition(format!(
                "{source} has no tables; check the region and the credentials"
            )));
        }
        Ok(names)
    }

    /// The source and target tables.
    pub(crate) fn tables(&self, description: &serde_json::Value) -> [Table<'_>; 2] {
        [&self.source, &self.target].map(|endpoint| Table::new(endpoint, description))
    }

    /// The entries about migrations into a table at an endpoint.
    pub(crate) fn checkpoints(&self, endpoint: &'a Endpoint, table: &str) -> Checkpoints<'a> {
        Checkpoints {
            api: &endpoint.api,
            table: &self.arguments.checkpoint_table,
            job: format!("migrate/{table}"),
        }
    }
}

/// Tables about a cluster itself, which are migrated only by name.
pub(super) const INTERNAL_TABLES: [&str; 4] =
    [TABLE_DEFAULT, evenkeel_availability::TABLE, CANARY_TABLE, GAMEDAY_TABLE];
pub(super) const STREAM_PAGES_MAX: usize = 16;
pub(super) const REPLAYS_MAX: usize = 4;
