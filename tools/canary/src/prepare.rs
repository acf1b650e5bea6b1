//! Probe setup: the system tables and an access key.

use crate::canary::Canary;
use evenkeel_availability::CANARY_TABLE;
use evenkeel_client_core::{Client, ClientConfig, CreateTable, KeyType};
use evenkeel_http::users::get_or_add_key;
use evenkeel_model::catalogue::Permissions;
use std::error::Error;
use std::time::Duration;
use tokio::time::timeout;

/// Pause after a failure.
pub const RETRY_PAUSE: Duration = Duration::from_secs(10);
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);
/// The user of all canaries of a cluster.
const USER: &str = "canary";

impl Canary {
    /// Creates whatever is missing. Idempotent.
    ///
    /// # Errors
    /// Why setup is incomplete.
    pub async fn prepare(&self) -> Result<(), String> {
        match timeout(SETUP_TIMEOUT, self.prepare_all()).await {
            Ok(prepared) => prepared.map_err(|error| error.to_string()),
            Err(_) => Err(format!("timed out after {SETUP_TIMEOUT:?} waiting for the cluster")),
        }
    }

    async fn prepare_all(&self) -> Result<(), Box<dyn Error>> {
        let client = match self.client() {
            Some(client) => client,
            None => self.connect().await?,
        };
        client.keep_availability().await?;
        let table = CreateTable::with_keys(CANARY_TABLE, ("place", KeyType::S), Some(("name", KeyType::S)));
        client.create_table_if_missing(table).await?;
        if let Some(sealing) = &self.sealing {
            let words = ["read", "write"].map(|right| format!("{right}:{CANARY_TABLE}"));
            let rights = Permissions::parse(words.iter().map(String::as_str))?;
            self.routers.sign(&get_or_add_key(&client, sealing, USER, rights).await?)?;
        }
        Ok(())
    }

    pub(crate) fn client_config(&self) -> Result<ClientConfig, Box<dyn Error>> {
        let settings = self.settings.borrow();
        let mut config = ClientConfig::new(settings.cluster.seeds.clone(), self.tls.clone());
        config.cluster = settings.cluster_id()?;
        Ok(config.for_operator())
    }

    async fn connect(&self) -> Result<Client, Box<dyn Error>> {
        let config = self.client_config()?;
        let client = Client::connect(config).await?;
        *self.state.client.borrow_mut() = Some(client.clone());
        Ok(client)
    }
}
