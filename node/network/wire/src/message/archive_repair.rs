//! Reports of objects that the archive has lost, on their way from a backup or restore to the partitions' leaders.

use super::KeyRange;
use evenkeel_model::{Generation, PartitionId, Source, Timestamp};
use rkyv::{Archive, Deserialize, Serialize};

/// Tells the control plane that a table's content cannot be read from the archive. It is only a suspicion: the sender may
/// see another store than the nodes do.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ReportHole {
    /// The content. All partitions of its table are checked.
    pub source: Source,
    /// The key ranges whose objects may be corrupt, which their names do not show.
    pub corrupt: Vec<KeyRange>,
}

/// Has a partition's leader check its archive in the background, and repair it.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckArchive {
    pub partition: PartitionId,
    pub generation: Generation,
    /// A time that should be restorable, besides the latest state.
    pub time: Option<Timestamp>,
    /// Whether to read the objects too.
    pub reads_content: bool,
}

evenkeel_model::from_archived!(ArchivedReportHole as ReportHole, ArchivedCheckArchive as CheckArchive);
