//! The backups that deleted tables have left, for a client that cannot read the object store.

use rkyv::{Archive, Deserialize, Serialize};

/// Requests the unexpired system backups of the tables that had a name.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct ListSystemBackups {
    pub table: String,
    /// The id of the previous page's last backup; empty for the first page.
    pub after: String,
}

/// The response to [`ListSystemBackups`], in the order of the ids. Only the last page is empty.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct SystemBackups {
    pub backups: Vec<SystemBackup>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct SystemBackup {
    /// An encoded [`Backup`](evenkeel_model::Backup).
    pub manifest: Vec<u8>,
    /// The gaps in its table's archive, in Unix milliseconds.
    pub gaps: Vec<(u64, u64)>,
}

evenkeel_model::from_archived!(ArchivedSystemBackups as SystemBackups);
