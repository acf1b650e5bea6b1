//! Point-in-time recovery in `evenkeel table`: showing it, changing it, and what it means for a deletion.

use crate::error::CommandError;
use crate::output::confirm;
use evenkeel_client_core::{Client, Error, Recovery, RecoveryChange, TableRow};
use serde_json::{Value, json};
use std::io::{self, IsTerminal};
use std::time::Duration;

/// How long a deletion waits for its system backup.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(25);

/// A table's recovery. `None` for a hidden table, and for a caller who may not read it.
pub async fn read(client: &Client, name: &str) -> Result<Option<Recovery>, Error> {
    match client.admin().recovery(name, None).await {
        Err(Error::Forbidden { .. } | Error::Invalid { .. }) => Ok(None),
        recovery => recovery.map(Some),
    }
}

/// Enables recovery for this many days, or disables it.
pub async fn change(client: &Client, name: &str, days: Option<u16>) -> Result<Recovery, Error> {
    let change = if days.is_some() { RecoveryChange::On(days) } else { RecoveryChange::Off };
    client.admin().recovery(name, Some(change)).await
}

pub fn text(recovery: &Recovery) -> String {
    let Some(days) = recovery.days else { return "off".to_owned() };
    let state =
        if recovery.earliest_ms.is_some() { "" } else { ", but not restorable now; see `evenkeel status`" };
    format!("on, {days} day{}{state}", if days == 1 { "" } else { "s" })
}

pub fn as_json(recovery: &Recovery) -> Value {
    json!({ "enabled": recovery.days.is_some(), "days": recovery.days, "restorable": recovery.earliest_ms.is_some() })
}

/// Deletes a table. On a terminal it asks first, unless `is_confirmed`.
pub async fn delete_table(client: &Client, name: &str, is_confirmed: bool) -> Result<TableRow, CommandError> {
    if !is_confirmed && io::stdin().is_terminal() {
        let backup = match read(client, name).await?.map(|recovery| recovery.days.is_some()) {
            Some(true) => " A system backup is kept for 35 days.",
            Some(false) => " It has no point-in-time recovery, so no backup is taken.",
            None => "",
        };
        if !confirm(&format!(
            "Table {name} and all its items will be deleted.{backup} Type yes to delete it:"
        ))
        .await?
        {
            return Err("not confirmed, so nothing was changed; --yes skips the question".into());
        }
    }
    Ok(client.delete_table_with_backup_timeout(name, BACKUP_TIMEOUT).await?)
}
