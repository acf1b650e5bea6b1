//! Requests to global admission control, which runs on the catalogue's leader and divides table throughput among
//! routers and nodes.

use crate::client::Client;
use crate::limits::SHARES_TIMEOUT;
use evenkeel_caller::{Error, LaneChoice};
use evenkeel_wire::decode;
use evenkeel_wire::message::{Shares, TakeShares};
use tokio::time::Instant;

#[doc(hidden)]
impl Client {
    /// Reports usage and requests new throughput shares. Requires a router or node certificate.
    pub async fn take_shares(&self, used: &TakeShares) -> Result<Shares, Error> {
        let deadline = Instant::now() + SHARES_TIMEOUT;
        let frame = self.inner().call_catalogue(LaneChoice::BySize, used, deadline).await?;
        Ok(decode::<Shares>(&frame).map_err(Error::internal)?.into())
    }
}
