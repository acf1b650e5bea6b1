//! All tests on a cluster in one program, so that some run while others wait.
//!
//! Tests that need the machine to themselves are in `exclusive`.

mod archive;
mod archive_mount;
mod authentication;
mod availability;
mod budget;
mod canary;
mod commands;
mod configured;
mod console;
mod damage;
mod damaged_log;
mod disaster_recovery;
mod examples;
mod http_cases;
mod http_slice;
mod import;
mod import_files;
mod inspect;
mod load;
mod lost_cluster;
mod metadata;
mod native;
mod no_quorum;
mod nodes;
mod observing;
mod old_copy;
mod output;
mod pages;
mod quarantine;
mod quotas;
mod readiness;
mod requests;
mod restore_points;
mod retries;
mod rights;
mod service_manager;
mod stored;
mod throughput;
mod waiting;
