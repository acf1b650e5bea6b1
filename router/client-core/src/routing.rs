//! Discovery of the cluster, its catalogue, its metadata servers and the partition of a key.

mod balancer;
pub(crate) mod catalogue;
pub(crate) mod fan_out;
pub(crate) mod fan_out_cache;
pub(crate) mod isolation;
pub(crate) mod lookups;
pub(crate) mod metadata_servers;
pub(crate) mod router_seed;
pub(crate) mod seeds;
