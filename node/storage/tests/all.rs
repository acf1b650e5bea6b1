//! All of the crate's tests in one binary, so that the generic code is compiled once.

mod checkpoints;
mod common;
mod crash;
mod damage;
mod engine;
mod frames;
mod full;
mod growth;
mod load;
mod logs;
mod model;
mod pages;
mod quarantine;
mod read_back;
mod reads;
mod replicated;
mod restarts;
mod salvage;
mod scrub;
mod shares;
mod space;
mod split;
mod split_parents;
mod take_over;
mod tombstones;
mod wal_tail;
