//! Export and import jobs. Each runs on its own thread, in the router that received the request.
//!
//! A job's state is an archive object, so any router can report its progress. The running router rewrites that object
//! every few seconds as a heartbeat. After a minute without one, the job counts as failed.

mod changes;
mod export;
mod import;
mod job;
mod record;
mod remote;

pub use export::ExportJob;
pub use import::ImportJob;
pub use job::begin;
pub use record::Jobs;
