//! The control plane, on one node and on clusters.

mod cluster;
mod copies;
mod duties;
mod healing;
mod health;
mod indexes;
mod metadata;
mod reporting;
mod restores;
mod splits;
mod tables;
mod world;
