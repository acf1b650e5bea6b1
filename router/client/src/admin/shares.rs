//! The throughput of tables is shared among those who take requests for them. The leader of the catalogue gives out the
//! shares.

use crate::client::Client;
use crate::limits::SHARES_PATIENCE;
use evenkeel_caller::{Error, LaneChoice};
use evenkeel_wire::decode;
use evenkeel_wire::message::{Shares, TakeShares};
use tokio::time::Instant;

impl Client {
    /// Tells how shares were used, and asks for the next ones. Only routers and nodes may do so, by
    /// their certificates.
    ///
    /// # Errors
    /// If nobody leads the catalogue, or a node of an earlier version does. Then the last shares go on.
    pub async fn take_shares(&self, used: &TakeShares) -> Result<Shares, Error> {
        let deadline = Instant::now() + SHARES_PATIENCE;
        let frame = self.inner().ask_catalogue(LaneChoice::BySize, used, deadline).await?;
        Ok(decode::<Shares>(&frame).map_err(Error::internal)?.into())
    }
}
