//! Export and import jobs. Each runs on its own thread, in the router that received the request.
//!
//! A job's state is an archive object, so any router can report its progress. The running router rewrites that object
//! every few seconds as a heartbeat. After a minute without one, the job counts as failed.

mod changes;
mod export;
mod import;
mod record;
mod remote;
mod running;

pub use export::ExportOrder;
pub use import::ImportOrder;
pub use record::Jobs;
pub use running::begin;
