//! The control plane, on one node and on clusters.

mod audit;
mod cluster;
mod features;
mod healing;
mod health;
mod heartbeat;
mod imports;
mod indexes;
mod leader_zone;
mod liveness;
mod metadata;
mod no_space;
mod placement;
mod rebuild;
mod replicas;
mod restores;
mod retirement;
mod splits;
mod streams;
mod tables;
mod tokens;
mod world;
