//! Operations on tables, users, nodes, partitions and archives.

pub(crate) mod archive;
pub(crate) mod availability;
pub(crate) mod control;
pub(crate) mod data_loss;
mod deletion;
pub(crate) mod heat;
mod imports;
pub(crate) mod listing;
pub(crate) mod local_index_counts;
pub(crate) mod metadata;
pub(crate) mod nodes;
mod pairing;
pub(crate) mod partitions;
pub(crate) mod secrets;
pub(crate) mod security;
pub(crate) mod shares;
pub(crate) mod streams;
pub(crate) mod tables;
pub(crate) mod user_cache;
pub(crate) mod users;
pub(crate) mod verification;
pub(crate) mod versions;

use crate::client::Client;

/// The cluster's nodes, partitions, recovery and regions. Most calls need an administrator's certificate, such as that in
/// the `operator` directory of `evenkeel init`.
#[derive(Clone, Copy, Debug)]
pub struct Admin<'a> {
    client: &'a Client,
}

impl Client {
    /// The calls for operators. They use this client's connections and timeout.
    pub fn admin(&self) -> Admin<'_> {
        Admin { client: self }
    }

    /// Calls [`Admin::adopt_formats`].
    #[deprecated = "use `client.admin().adopt_formats()`"]
    pub async fn adopt_formats(&self) -> Result<Vec<crate::Adoption>, crate::Error> {
        self.admin().adopt_formats().await
    }
}
