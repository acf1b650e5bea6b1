//! Pairings with other regions.

use crate::admin::control::control_requests;
use crate::client::Client;
use evenkeel_caller::Error;
use evenkeel_model::catalogue::pairing::{
    LocalRegion, Pairings, PeerRegion, RegionSetting, STRETCHED_SETTING, declared_regions,
};
use evenkeel_model::cold::IndirectSort;
use evenkeel_wire::decode;
use evenkeel_wire::message::{AskPeerTrust, PeerTrust, PingRegion, RegionError, RegionPong};
use std::time::Duration;

#[doc(hidden)]
impl Client {
    /// The client's configured zone.
    pub fn zone(&self) -> Option<&str> {
        self.inner().config.zone.as_deref()
    }

    /// Whether the cluster's zones were regions when the client last refreshed its metadata servers.
    pub fn is_stretched(&self) -> bool {
        self.caller().is_stretched()
    }

    /// Reads those regions from the catalogue, by name. There are none unless the cluster is stretched.
    pub async fn stretched_regions(&self) -> Result<Vec<String>, Error> {
        Ok(self.security_row(STRETCHED_SETTING).await?.as_ref().map(declared_regions).unwrap_or_default())
    }

    /// Reads the pairings from the catalogue.
    pub async fn pairings(&self) -> Result<Pairings, Error> {
        Ok(Pairings::clone(self.security_rows().await?.pairings()))
    }

    /// Declares the regions of a stretched cluster; none withdraw the declaration.
    pub async fn set_stretched_regions(&self, regions: &[String]) -> Result<(), Error> {
        let mut regions = regions.to_vec();
        regions.sort_indirect();
        self.change_region_setting(RegionSetting::Stretch(&regions)).await
    }

    /// Sets this cluster's region name and gateways.
    pub async fn set_local_region(&self, region: &LocalRegion) -> Result<(), Error> {
        self.change_region_setting(RegionSetting::Local(region)).await
    }

    /// Adds or replaces a pairing.
    pub async fn pair_region(&self, peer: &PeerRegion) -> Result<(), Error> {
        self.change_region_setting(RegionSetting::Pair(peer)).await?;
        self.set_region_removed(peer, false).await
    }

    /// Sets whether a region is told, once it is unpaired, that its replicas were removed.
    pub async fn set_region_removed(&self, peer: &PeerRegion, is_removed: bool) -> Result<(), Error> {
        if is_removed {
            return self.change_region_setting(RegionSetting::MarkRemoved(peer)).await;
        }
        let setting = RegionSetting::ForgetRemoved(peer.cluster);
        if self.security_row(&setting.name()).await?.is_some() {
            self.change_region_setting(setting).await?;
        }
        Ok(())
    }

    /// Removes a pairing, if it exists. The gateways close their connections with that region.
    pub async fn unpair_region(&self, region: &str) -> Result<(), Error> {
        let peer = self.pairings().await?.peers.remove(region);
        self.change_region_setting(RegionSetting::Unpair(region)).await?;
        // A compromised node may have reported false departures. The region repeats the true ones when it is paired again.
        let Some(peer) = peer else { return Ok(()) };
        self.change_security(&evenkeel_trust::Departures::setting(peer.cluster), None, None).await.map(drop)
    }

    async fn change_region_setting(&self, setting: RegionSetting<'_>) -> Result<(), Error> {
        self.change_security(&setting.name(), setting.value(), None).await.map(drop)
    }

    /// Whether the pairing with a region trusts retired CAs. Fails if that region is away.
    pub async fn peer_trust(&self, region: &str) -> Result<PeerTrust, Error> {
        self.submit(&AskPeerTrust { region: region.to_owned(), ..AskPeerTrust::default() }).await
    }

    /// Measures a round trip to a region, through the gateways of both sides.
    pub async fn ping_region(&self, region: &str) -> Result<Result<Duration, RegionError>, Error> {
        self.submit(&PingRegion { region: region.to_owned() }).await
    }
}

control_requests!(as RepeatableWrite: PingRegion => Result<Duration, RegionError>, |frame| {
    decode::<RegionPong>(frame).map(|pong| match pong.error.as_ref() {
        Some(error) => Err(error.into()),
        None => Ok(Duration::from_micros(pong.round_trip_us.into())),
    })
});
control_requests!(as RepeatableWrite: AskPeerTrust => PeerTrust, |frame| decode::<PeerTrust>(frame).map(PeerTrust::from));
