//! Pairings: this cluster's region name and gateways, and the regions that it trusts.
//!
//! Nodes and routers watch the security rows, so pairings are stored there, under the names of [`RegionSetting`].

use super::reader::RowError;
use super::{Reader, SecurityRow, SecurityRows, integer, is_hidden, map, text};
use crate::cold::SortedMap;
use crate::{AttributeValue, Attributes, ClusterId, ItemView, NodeId, ShardAddr, ShardId, encode_item};

/// The setting that holds the [`LocalRegion`].
pub const LOCAL_REGION_SETTING: &str = "region/own";
/// With a region's name appended, the setting that lets this cluster create replicas there although they are not encrypted.
pub const PLAINTEXT_REGION_PREFIX: &str = "plaintext-region/";
/// With a region's name appended, the setting that holds its [`PeerRegion`].
pub const PEER_REGION_PREFIX: &str = "region/peer/";
/// With a cluster id appended, the setting that holds the last [`PeerRegion`] of a region that an operator has removed.
pub const REMOVED_REGION_PREFIX: &str = "region/removed/";
/// The setting that declares a cluster stretched. Its value is the regions, separated by commas.
pub const STRETCHED_SETTING: &str = "region/stretched";
const REGION_NAME_BYTES_MAX: usize = 63;

/// A change to what a cluster knows of regions.
#[derive(Clone, Copy, Debug)]
pub enum RegionSetting<'a> {
    /// Names this region and its gateways.
    Local(&'a LocalRegion),
    /// Adds or replaces a pairing.
    Pair(&'a PeerRegion),
    /// Removes the pairing with the region of this name.
    Unpair(&'a str),
    /// Records that an operator has removed a region.
    MarkRemoved(&'a PeerRegion),
    /// Withdraws that record.
    ForgetRemoved(ClusterId),
    /// Declares the regions of a stretched cluster; none withdraw the declaration.
    Stretch(&'a [String]),
}

impl RegionSetting<'_> {
    /// The name of the security row that holds it.
    pub fn name(self) -> String {
        match self {
            RegionSetting::Local(_) => LOCAL_REGION_SETTING.to_owned(),
            RegionSetting::Pair(peer) => RegionSetting::Unpair(&peer.name).name(),
            RegionSetting::Unpair(region) => format!("{PEER_REGION_PREFIX}{region}"),
            RegionSetting::MarkRemoved(peer) => RegionSetting::ForgetRemoved(peer.cluster).name(),
            RegionSetting::ForgetRemoved(cluster) => format!("{REMOVED_REGION_PREFIX}{cluster}"),
            RegionSetting::Stretch(_) => STRETCHED_SETTING.to_owned(),
        }
    }

    /// The value of that row; `None` deletes it.
    pub fn value(self) -> Option<Vec<u8>> {
        match self {
            RegionSetting::Local(region) => Some(region.encode()),
            RegionSetting::Pair(peer) | RegionSetting::MarkRemoved(peer) => Some(peer.encode()),
            RegionSetting::Unpair(_) | RegionSetting::ForgetRemoved(_) | RegionSetting::Stretch([]) => None,
            RegionSetting::Stretch(regions) => Some(regions.join(",").into_bytes()),
        }
    }
}

/// The regions in the row of [`RegionSetting::Stretch`].
pub fn declared_regions(row: &SecurityRow) -> Vec<String> {
    String::from_utf8_lossy(&row.value).split(',').map(str::to_owned).collect()
}

/// A shard that exchanges requests with other regions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gateway {
    /// The shard.
    pub shard: ShardAddr,
    /// The UDP port on which it listens.
    pub port: u16,
    /// The `host:port` at which other regions reach it.
    pub address: String,
}

/// This cluster as a region.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LocalRegion {
    /// Its name.
    pub name: String,
    /// Its gateways.
    pub gateways: Vec<Gateway>,
    /// What a later release has stored with it.
    unknown: Attributes,
}

/// A paired region, and what it may do here.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerRegion {
    /// Its name.
    pub name: String,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its CA certificates as PEM. Only gateways trust them.
    pub ca: String,
    /// The `host:port` of each of its gateways.
    pub gateways: Vec<String>,
    /// The tables that may be replicated with it: names, or prefixes followed by `*`.
    pub tables: Vec<String>,
    /// Whether control-plane calls are forwarded to it, and accepted from it.
    pub forwarding: bool,
    /// What a later release has stored with it.
    unknown: Attributes,
}

/// All pairings of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pairings {
    /// This region, once it has a name.
    pub own: Option<LocalRegion>,
    /// The paired regions, by name.
    pub peers: SortedMap<String, PeerRegion>,
    /// Removed regions that are not paired again. Gateways tell them of their removal, and nothing else.
    #[doc(hidden)]
    pub removed: Vec<PeerRegion>,
}

/// Checks that a name can be used in ARNs, signatures and file names.
///
/// # Errors
/// A message for the user.
pub fn check_region_name(name: &str) -> Result<(), String> {
    let is_valid = name.len() <= REGION_NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && !name.ends_with('-')
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    is_valid.then_some(()).ok_or_else(|| {
        format!(
            "invalid region name {name:?}: use up to {REGION_NAME_BYTES_MAX} lower-case letters, digits and inner \
             hyphens, starting with a letter, such as eu-west-1"
        )
    })
}

impl Gateway {
    /// A gateway on this shard.
    pub fn new(shard: ShardAddr, port: u16, address: impl Into<String>) -> Gateway {
        Gateway { shard, port, address: address.into() }
    }
}

impl LocalRegion {
    /// A region with these gateways.
    pub fn new(name: impl Into<String>, gateways: Vec<Gateway>) -> LocalRegion {
        LocalRegion { name: name.into(), gateways, unknown: Attributes::default() }
    }

    /// The value of its setting.
    pub fn encode(&self) -> Vec<u8> {
        let gateways = self.gateways.iter().map(|gateway| {
            map([
                ("node", integer(gateway.shard.node.0.into())),
                ("shard", integer(gateway.shard.shard.0.into())),
                ("port", integer(gateway.port.into())),
                ("address", text(&gateway.address)),
            ])
        });
        let gateways = AttributeValue::L(gateways.collect());
        encode(&self.unknown, [("name", text(&self.name)), ("gateways", gateways)])
    }

    fn read(row: &Reader<'_>) -> Result<LocalRegion, RowError> {
        let gateways = row.maps("gateways", |row| {
            let shard =
                ShardAddr { node: NodeId(row.integer("node")?), shard: ShardId(row.integer("shard")?) };
            Ok(Gateway::new(shard, row.integer("port")?, row.text("address")?))
        })?;
        let name = row.text("name")?;
        Ok(LocalRegion { name, gateways, unknown: row.unread() })
    }
}

impl PeerRegion {
    /// A pairing without forwarding.
    pub fn new(
        name: impl Into<String>,
        cluster: ClusterId,
        ca: impl Into<String>,
        gateways: Vec<String>,
        tables: Vec<String>,
    ) -> PeerRegion {
        PeerRegion {
            name: name.into(),
            cluster,
            ca: ca.into(),
            gateways,
            tables,
            forwarding: false,
            unknown: Attributes::default(),
        }
    }

    /// Whether a table may be replicated with this region. Indexes and system tables never are.
    pub fn allows(&self, table: &str) -> bool {
        let matches = |pattern: &String| {
            pattern.strip_suffix('*').map_or(pattern == table, |prefix| table.starts_with(prefix))
        };
        !table.is_empty() && !is_hidden(table) && self.tables.iter().any(matches)
    }

    /// The value of its setting.
    pub fn encode(&self) -> Vec<u8> {
        let list = |values: &[String]| AttributeValue::L(values.iter().map(|value| text(value)).collect());
        encode(
            &self.unknown,
            [
                ("name", text(&self.name)),
                ("cluster", AttributeValue::B(self.cluster.0.to_be_bytes().to_vec())),
                ("ca", text(&self.ca)),
                ("gateways", list(&self.gateways)),
                ("tables", list(&self.tables)),
                ("forwarding", AttributeValue::Bool(self.forwarding)),
            ],
        )
    }

    /// Decodes the value of its setting.
    pub fn decode(value: &[u8]) -> Option<PeerRegion> {
        decode(value, PeerRegion::read)
    }

    fn read(row: &Reader<'_>) -> Result<PeerRegion, RowError> {
        let string = |value: &AttributeValue| match value {
            AttributeValue::S(text) => Some(text.clone()),
            _ => None,
        };
        let cluster = row.binary("cluster")?.try_into().map_err(|_| RowError { attribute: "cluster" })?;
        Ok(PeerRegion {
            name: row.text("name")?,
            cluster: ClusterId(u128::from_be_bytes(cluster)),
            ca: row.text("ca")?,
            gateways: row.list("gateways", string)?,
            tables: row.list("tables", string)?,
            forwarding: row.flag("forwarding")?,
            unknown: row.unread(),
        })
    }
}

impl Pairings {
    /// The pairings of a named region.
    pub fn new(own: LocalRegion, peers: impl IntoIterator<Item = PeerRegion>) -> Pairings {
        Pairings {
            own: Some(own),
            peers: peers.into_iter().map(|peer| (peer.name.clone(), peer)).collect(),
            removed: Vec::new(),
        }
    }

    /// The pairings among a cluster's security settings. An unreadable one is left out, and so not trusted.
    pub fn from_rows(rows: &SecurityRows) -> Pairings {
        let own = rows.get(LOCAL_REGION_SETTING).and_then(|row| decode(&row.value, LocalRegion::read));
        let peers = rows.with_prefix(PEER_REGION_PREFIX).filter_map(|row| PeerRegion::decode(&row.value));
        let pairings = own.map(|own| Pairings::new(own, peers)).unwrap_or_default();
        let removed =
            rows.with_prefix(REMOVED_REGION_PREFIX).filter_map(|row| PeerRegion::decode(&row.value));
        let removed = removed
            .filter(|former| pairings.peers.values().all(|peer| peer.cluster != former.cluster))
            .collect();
        Pairings { removed, ..pairings }
    }

    /// The name of this region.
    pub fn name(&self) -> Option<&str> {
        self.own.as_ref().map(|own| own.name.as_str())
    }

    /// The gateways of this region.
    pub fn gateways(&self) -> &[Gateway] {
        self.own.as_ref().map_or(&[], |own| &own.gateways)
    }

    /// A paired region.
    pub fn peer(&self, region: &str) -> Option<&PeerRegion> {
        self.peers.get(region)
    }

    /// A region that must be paired.
    ///
    /// # Errors
    /// A message for the user.
    pub fn require(&self, region: &str) -> Result<&PeerRegion, String> {
        let own = self.name().unwrap_or("this cluster");
        self.peer(region)
            .ok_or_else(|| format!("{own} is not paired with region {region}; see `evenkeel region pair`"))
    }

    /// A region that must be paired, and allowed to replicate a table.
    ///
    /// # Errors
    /// A message for the user.
    pub fn check(&self, region: &str, table: &str) -> Result<&PeerRegion, String> {
        let peer = self.require(region)?;
        let own = self.name().unwrap_or("this cluster");
        peer.allows(table).then_some(peer).ok_or_else(|| {
            format!(
                "{own} does not allow table {table} to be replicated with {region}; add it with `evenkeel region pair \
                 --tables` in {own}"
            )
        })
    }
}

fn encode<const N: usize>(unknown: &Attributes, known: [(&str, AttributeValue); N]) -> Vec<u8> {
    let unknown = unknown.iter().map(|attribute| (attribute.name.as_str(), attribute.value.clone()));
    encode_item(&unknown.chain(known).collect())
}

fn decode<T>(value: &[u8], read: fn(&Reader<'_>) -> Result<T, RowError>) -> Option<T> {
    read(&Reader::new(&ItemView::parse(value).ok()?.to_attributes())).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalogue::features::LEDGER;

    fn peer(tables: &[&str]) -> PeerRegion {
        let tables = tables.iter().map(ToString::to_string).collect();
        PeerRegion::new("eu", ClusterId(u128::MAX - 1), "PEM", vec!["db:7".to_owned()], tables)
    }

    #[test]
    fn pairings_are_read_back_without_malformed_ones() {
        let shard = ShardAddr { node: NodeId(3), shard: ShardId(2) };
        let own = LocalRegion::new("us", vec![Gateway::new(shard, 7, "nat:9")]);
        let peer = PeerRegion { forwarding: true, ..peer(&["a*"]) };
        let rows =
            [("region/own", own.encode()), ("region/peer/eu", peer.encode()), ("region/peer/x", vec![1])];
        let rows = rows.map(|(name, value)| SecurityRow { name: name.to_owned(), revision: 1, value });
        assert_eq!(**SecurityRows::from_iter(rows).pairings(), Pairings::new(own, [peer]));
    }

    #[test]
    fn a_changed_pairing_keeps_the_attributes_of_a_later_release() {
        let later = Attributes::from_iter([("later", integer(1))]);
        let mut read = PeerRegion::decode(&PeerRegion { unknown: later, ..peer(&[]) }.encode()).unwrap();
        read.forwarding = true;
        let stored = ItemView::check(&read.encode()).unwrap().to_attributes();
        assert_eq!(stored.get("later"), Some(&integer(1)));
        assert_eq!(stored.get("forwarding"), Some(&AttributeValue::Bool(true)));
    }

    #[test]
    fn only_listed_user_tables_are_allowed() {
        let allowed =
            ["orders", "app-1", "orders2", "app"].map(|table| peer(&["orders", "app-*"]).allows(table));
        assert_eq!(allowed, [true, true, false, false]);
        let allowed = ["orders", "orders:byDay", LEDGER, ""].map(|table| peer(&["*"]).allows(table));
        assert_eq!(allowed, [true, false, false, false]);
    }
}
