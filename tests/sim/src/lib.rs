//! The deterministic cluster simulator: a whole cluster, its disks, its links, its clocks and its clients in
//! one thread, from one seed. The same seed runs the same way again.
//!
//! - [`cluster`] is the seam: anything that implements [`cluster::Core`] can be simulated. That is a core of
//!   a node, which takes messages and clients' frames and runs on a disk and a runtime in memory.
//! - [`world`] holds true time and the queue of events. [`machine`], [`network`], [`clock`] and [`faults`]
//!   are what can go wrong in it; each kind of fault is in some seeds only ([`swarm`]).
//! - [`replicas`] are real cores, with the control plane beside those that hold the catalogue. The [`operator`] asks it
//!   for tables and splits (`split_requests`, `interruptions`); [`healing`] reports when losses are replaced. [`watch`]
//!   checks that members keep their promises, and `census` that they are where their groups expect. [`routes`]
//!   says which partition has a key, and that each key has one. [`maps`] looks at what metadata servers know.
//! - In some seeds tables do more than keep items ([`mod@items`]): they have indexes, a stream and expiry, and clients make
//!   transactions (`transactions`). [`tables`] compares all of that in the end.
//! - In others all cores keep an archive ([`archives`]), from which everything must come out again that they held.
//! - [`client`] runs the real client code and records what it saw; [`mod@run`] runs a whole seed: first faults
//!   while clients work, then healing and a time limit for everything to work again, then the checkers of
//!   `evenkeel-history`. [`sweep`] runs many, [`mod@minimise`] makes a failing one small, and [`mutation`]
//!   lists the mutants that must be caught. In a [`scripted`] nothing is left to chance.
//! - [`regions`] runs several such worlds that replicate a global table.
//!
//! The simulator knows nothing of how a cluster keeps its promises. Nothing in it reads a real clock, and
//! every random number comes from the seed.

pub mod archives;
mod census;
pub mod cli;
pub mod client;
pub mod clock;
pub mod cluster;
mod convergence;
pub mod coverage;
mod disk_copies;
mod disk_damage;
pub mod faults;
pub mod focus;
pub mod healing;
mod interruptions;
pub mod items;
mod links;
pub mod machine;
pub mod maps;
pub mod minimise;
pub mod mutation;
pub mod names;
pub mod network;
pub mod operator;
pub mod regions;
pub mod replicas;
pub mod routes;
pub mod run;
pub mod scenario;
pub mod scripted;
#[doc(hidden)]
pub mod split_requests;
pub mod swarm;
pub mod sweep;
pub mod tables;
#[doc(hidden)]
pub mod transactions;
pub mod unattended;
pub mod violation;
pub mod watch;
pub mod world;

pub use cluster::{Command, Core, CoreAddr, Outbox, ReplicaLocation, Shape, Start};
pub use run::{Plan, Report, run};
pub use violation::{Failure, Violation};
