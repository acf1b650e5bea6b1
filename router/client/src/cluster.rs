//! For operators: administration of nodes, partitions, users and the archive.

pub use evenkeel_client_core::{
    Adoption, CoreArchive, KeyDifference, KeyRange, KnownKey, KnownUser, MetadataReport, NodeVersions,
    PartitionDescription, RegionComparison, ReplicaComparison, ReplicaDescription, ReplicaDifference,
    ReplicaReport, VerifyOptions,
};
pub use evenkeel_model::{ClusterId, NodeId, PartitionId};
pub use evenkeel_wire::frame::VersionSupport;
pub use evenkeel_wire::message::{
    ArchiveState, ClusterState, EndangeredPartition, HealingState, MetadataServer, MetadataState,
    NewAccessKey, NodeAddress, NodeChange, NodeState, PartitionLocation, ReferenceCompared, ShardLoad,
    Shares, TakeShares, UserAction, Versions,
};

use crate::model::catalogue::{PartitionSettings, PasswordHash, Permissions, UserRow, convert_all};
use crate::model::{Generation, ReplicaDescriptor, ShardAddr};
use crate::{Client, ClientConfig, Error};
use evenkeel_client_core as internal;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A user update; omitted fields are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserSettings {
    /// Creates the user with this access key. If `None`, the user must exist.
    pub create: Option<NewAccessKey>,
    /// The user's permissions. A user that is created without them may do nothing.
    pub rights: Option<Permissions>,
    /// SHA-256 of the password for admin endpoints.
    pub pass: Option<PasswordHash>,
}

impl From<UserSettings> for internal::UserSettings {
    fn from(value: UserSettings) -> internal::UserSettings {
        let UserSettings { create, rights, pass } = value;
        internal::UserSettings { create, rights, pass }
    }
}

/// Lets a partition's only remaining replica resume without its lost data. Returns a description of the loss.
///
/// # Errors
/// [`Error::Seeds`] if no node responds; [`Error::Invalid`] if nothing is lost, or other replicas have the data.
pub async fn accept_loss(config: ClientConfig, partition: PartitionId) -> Result<String, Error> {
    Ok(internal::accept_loss(config.into(), partition).await?)
}

/// For operators: nodes and their versions.
impl Client {
    /// The names of the nodes that have one, including removed and replaced nodes.
    pub async fn node_names(&self) -> Result<BTreeMap<NodeId, String>, Error> {
        Ok(self.core.node_names().await?)
    }

    /// Returns node states, replica counts and repair progress.
    pub async fn cluster_state(&self) -> Result<ClusterState, Error> {
        Ok(self.core.cluster_state().await?)
    }

    /// Drains all these nodes, or none if the others could not take their replicas. Idempotent.
    ///
    /// While a node of 0.2.0 leads the catalogue, the check is not atomic and ignores free space.
    ///
    /// # Errors
    /// [`Error::Invalid`] if a node is not a member or replicas would have no destination, and other write errors.
    pub async fn drain_nodes(&self, nodes: &[NodeId]) -> Result<(), Error> {
        Ok(self.core.drain_nodes(nodes).await?)
    }

    /// Drains a node, cancels its drain, or removes it permanently. Idempotent. Unlike [`Client::drain_nodes`], it
    /// starts a drain that has no destination yet.
    ///
    /// # Errors
    /// [`Error::NodeNotFound`], [`Error::NodeInUse`], and other write errors.
    pub async fn change_node(&self, node: NodeId, change: NodeChange) -> Result<(), Error> {
        Ok(self.core.change_node(node, change).await?)
    }

    /// Fetches the supported versions of every current node, concurrently.
    ///
    /// # Errors
    /// Read errors, if the nodes cannot be listed.
    pub async fn node_versions(&self) -> Result<Vec<NodeVersions>, Error> {
        Ok(self.core.node_versions().await?)
    }

    /// Switches every shard of every current node to the latest WAL format, one at a time. Idempotent but irreversible:
    /// earlier versions cannot read that format.
    ///
    /// # Errors
    /// [`Error::Invalid`] if a node does not respond, or a node or connected router does not support the latest formats.
    /// Read errors, if the nodes cannot be listed. In both cases no shard was switched.
    pub async fn adopt_formats(&self) -> Result<Vec<Adoption>, Error> {
        Ok(self.core.adopt_formats().await?)
    }
}

/// For operators: partitions and metadata servers.
impl Client {
    /// All partitions with each replica's report or error: the catalogue first, then by ID.
    ///
    /// # Errors
    /// Failures to read the catalogue.
    pub async fn partitions(&self) -> Result<Vec<PartitionDescription>, Error> {
        Ok(self.core.partitions().await?)
    }

    /// The names of the tables that these partitions belong to, as far as the catalogue lists them.
    ///
    /// # Errors
    /// Failures to read the catalogue.
    pub async fn tables_of(&self, partitions: &[PartitionId]) -> Result<BTreeSet<String>, Error> {
        Ok(self.core.tables_of(partitions).await?)
    }

    /// The partitions of a table with the reports of their replicas, in the order of their keys.
    ///
    /// # Errors
    /// [`Error::TableNotFound`], and failures to read the catalogue.
    pub async fn table_partitions(&self, table: &str) -> Result<Vec<PartitionDescription>, Error> {
        Ok(self.core.table_partitions(table).await?)
    }

    /// Fetches one replica's state. A leaseholder also lists its group's members.
    ///
    /// # Errors
    /// If the replica returns no state.
    pub async fn replica(
        &self,
        partition: PartitionId,
        generation: Generation,
        at: ShardAddr,
    ) -> Result<(ReplicaReport, Vec<ReplicaDescriptor>), String> {
        self.core.replica(partition, generation, at).await
    }

    /// The number of sorted runs in front of one replica's tree.
    ///
    /// # Errors
    /// If the replica does not respond, or runs release 0.2.0 or earlier.
    pub async fn replica_runs(
        &self,
        partition: PartitionId,
        generation: Generation,
        at: ShardAddr,
    ) -> Result<u64, String> {
        self.core.replica_runs(partition, generation, at).await
    }

    /// Compares a partition's replicas and rebuilds those that differ from the majority, reporting to `progress`. Takes
    /// as long as a flush for a large partition.
    ///
    /// # Errors
    /// If the partition does not exist or has no leader for too long.
    pub async fn compare_replicas(
        &self,
        partition: PartitionId,
        progress: impl FnMut(&ReplicaComparison),
    ) -> Result<ReplicaComparison, Error> {
        Ok(self.core.compare_replicas(partition, progress).await?)
    }

    /// The table settings stored in a partition.
    ///
    /// # Errors
    /// If the partition does not exist or no leader responds.
    pub async fn partition_settings(&self, partition: PartitionId) -> Result<PartitionSettings, Error> {
        Ok(self.core.partition_settings(partition).await?)
    }

    /// Fetches the state of every metadata server listed by a node.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if no node lists them, as in earlier versions.
    pub async fn metadata_servers(&self) -> Result<Vec<MetadataReport>, Error> {
        Ok(self.core.metadata_servers().await?)
    }

    /// Fetches the state of every shard, metadata server or not. Each includes its count of item requests.
    ///
    /// # Errors
    /// [`Error::Internal`] during shutdown.
    pub async fn metadata_on_cores(&self) -> Result<Vec<MetadataReport>, Error> {
        Ok(self.core.metadata_on_cores().await?)
    }

    /// A metadata server's route for an encoded key, if it has one.
    ///
    /// # Errors
    /// A message describing the failure.
    pub async fn whereabouts(
        &self,
        server: &MetadataServer,
        table: &str,
        key: &[u8],
    ) -> Result<Option<PartitionLocation>, String> {
        self.core.whereabouts(server, table, key).await
    }
}

/// For operators: the archive and other regions.
impl Client {
    /// Fetches the archiving state of every shard of every current node, concurrently.
    ///
    /// # Errors
    /// Read errors, if the nodes cannot be listed.
    pub async fn archive_states(&self) -> Result<Vec<CoreArchive>, Error> {
        Ok(self.core.archive_states().await?)
    }

    /// Returns the progress of the latest comparison of a partition's leader with the archive. Starts one if `begin`.
    ///
    /// # Errors
    /// If the partition does not exist or no leader responds.
    pub async fn compare_reference(
        &self,
        partition: PartitionId,
        begin: bool,
    ) -> Result<ReferenceCompared, Error> {
        Ok(self.core.compare_reference(partition, begin).await?)
    }

    /// Compares a global table with each of its other regions, while all take writes. Writes from before the call are
    /// included, so it waits for them to replicate. Requires an administrator's certificate.
    ///
    /// # Errors
    /// The table is not global, `repair_from` is not one of its regions, or a local partition is unavailable. An
    /// unreachable region is reported in [`RegionComparison::incomplete`].
    pub async fn verify_replicas(
        &self,
        table: &str,
        options: &VerifyOptions,
    ) -> Result<Vec<RegionComparison>, Error> {
        Ok(self.core.verify_replicas(table, options).await?)
    }
}

/// For operators and routers: users and throughput.
impl Client {
    /// Creates, updates or deletes a user. Routers see the change shortly afterwards.
    ///
    /// # Errors
    /// [`Error::UserExists`], [`Error::UserNotFound`], [`Error::Invalid`], and other write errors.
    pub async fn change_user(&self, name: &str, action: UserAction) -> Result<(), Error> {
        Ok(self.core.change_user(name, action).await?)
    }

    /// Sets a user's permissions and password, optionally creating the user. Routers see the change shortly afterwards.
    ///
    /// # Errors
    /// Those of [`Client::change_user`]; [`Error::Internal`] if the cluster's version predates permissions.
    pub async fn set_user(&self, name: &str, settings: UserSettings) -> Result<(), Error> {
        Ok(self.core.set_user(name, settings.into()).await?)
    }

    /// All users, by name.
    pub async fn users(&self) -> Result<Vec<UserRow>, Error> {
        Ok(convert_all(self.core.users().await?))
    }

    /// Finds an access key by ID; requires [`ClientConfig::follow_users`](crate::ClientConfig::follow_users). A miss
    /// refreshes the cache, and concurrent misses share the refresh.
    ///
    /// # Errors
    /// If no catalogue replica responds.
    pub async fn access_key(&self, id: &str) -> Result<Option<Arc<KnownKey>>, Error> {
        Ok(self.core.access_key(id).await?)
    }

    /// Any of the access keys that are known, with its id.
    pub fn some_access_key(&self) -> Option<(String, Arc<KnownKey>)> {
        self.core.some_access_key()
    }

    /// Whether a user exists. A miss refreshes the cache, as in [`access_key`](Client::access_key).
    ///
    /// # Errors
    /// If no catalogue replica responds.
    pub async fn is_user(&self, name: &str) -> Result<bool, Error> {
        Ok(self.core.is_user(name).await?)
    }

    /// Finds a user by name. A miss refreshes the cache, as in [`access_key`](Client::access_key).
    ///
    /// # Errors
    /// If no catalogue replica responds.
    pub async fn user(&self, name: &str) -> Result<Option<KnownUser>, Error> {
        Ok(self.core.user(name).await?)
    }

    /// The cached user of this name, if the client follows users.
    pub fn known_user(&self, name: &str) -> Option<KnownUser> {
        self.core.known_user(name)
    }

    /// Reports usage and requests new throughput shares. Requires a router or node certificate.
    ///
    /// # Errors
    /// If the catalogue has no leader, or one of an earlier version. The previous shares then stay in effect.
    pub async fn take_shares(&self, used: &TakeShares) -> Result<Shares, Error> {
        Ok(self.core.take_shares(used).await?)
    }
}
