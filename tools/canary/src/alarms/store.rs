//! Stores open incidents, so that they are resolved even if the canary that reported them stops.
//!
//! Each is a JSON record, kept in the canary table for other canaries, and in a local file for restarts during an
//! outage. Records that this version cannot read are skipped.

use super::evaluate::Labels;
use super::webhook::fingerprint;
use super::{ALARMS, FiringAlarm, Notification};
use evenkeel_availability::CANARY_TABLE;
use evenkeel_client_core::{Client, Error};
use evenkeel_model::cold::CollectByInsert;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

/// The partition key of all incidents.
const INCIDENTS: &str = "incidents";

/// An open incident, and the canary that must close it.
#[derive(Clone, Debug)]
pub struct Incident {
    /// The canary's name.
    pub owner: String,
    /// Whether that canary has a webhook.
    pub has_webhook: bool,
    /// The latest notification.
    pub notification: Notification,
}

#[derive(Serialize, Deserialize)]
struct Record {
    owner: String,
    has_webhook: bool,
    alarm: String,
    labels: Labels,
    value: f64,
    is_shared: bool,
    since_s: u64,
    observed_s: u64,
    until_s: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct Row {
    place: String,
    name: String,
    record: String,
}

impl Incident {
    fn sort_key(&self) -> String {
        let FiringAlarm { alarm, labels, .. } = &self.notification.lasting;
        format!("{} {} {}", alarm.name, fingerprint(labels), self.owner)
    }

    fn encode(&self) -> String {
        let Incident { owner, has_webhook, notification } = self.clone();
        let FiringAlarm { alarm, labels, value, since_s, is_shared, observed_s } = notification.lasting;
        let (alarm, until_s) = (alarm.name.to_owned(), notification.until_s);
        let record =
            Record { owner, has_webhook, alarm, labels, value, is_shared, since_s, observed_s, until_s };
        serde_json::to_string(&record).expect("all keys are strings")
    }

    fn decode(text: &str) -> Option<Incident> {
        let Record { owner, has_webhook, alarm, labels, value, is_shared, since_s, observed_s, until_s } =
            serde_json::from_str(text).ok()?;
        let alarm = ALARMS.iter().find(|known| known.name == alarm)?;
        let lasting = FiringAlarm { alarm, labels, value, since_s, is_shared, observed_s };
        Some(Incident {
            owner,
            has_webhook,
            notification: Notification { lasting, until_s, is_repeated: false },
        })
    }
}

/// Reads the incidents of all canaries.
pub async fn read(client: &Client) -> Result<Vec<Incident>, Error> {
    let rows = client.items(CANARY_TABLE).query(INCIDENTS).await?;
    Ok(rows.iter().filter_map(|row| Incident::decode(&row.to::<Row>().ok()?.record)).collect())
}

/// Replaces the `old` rows with the `new` ones. Deletions come last, so that an interruption loses no incident.
pub async fn replace(client: &Client, old: &[Incident], new: &[Incident]) -> Result<(), Error> {
    let items = client.items(CANARY_TABLE);
    let mut old: BTreeMap<_, _> =
        old.iter().map(|incident| (incident.sort_key(), incident.encode())).collect_by_insert();
    for incident in new {
        let row = Row { place: INCIDENTS.to_owned(), name: incident.sort_key(), record: incident.encode() };
        if old.remove(&row.name).as_ref() != Some(&row.record) {
            items.put(&row).await?;
        }
    }
    for name in old.keys() {
        items.delete((INCIDENTS, name)).await?;
    }
    Ok(())
}

/// Reads a file, which need not exist.
pub fn read_file(path: &Path) -> io::Result<Vec<Incident>> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        text => Ok(text?.lines().filter_map(Incident::decode).collect()),
    }
}

/// Replaces a file atomically, if its content changes.
pub fn write_file(path: &Path, incidents: &[Incident]) -> io::Result<()> {
    let text: String = incidents.iter().map(|incident| incident.encode() + "\n").collect();
    if fs::read_to_string(path).unwrap_or_default() == text {
        return Ok(());
    }
    let temporary = path.with_added_extension("new");
    let mut file = File::create(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(temporary, path)
}
