//! Why a flush or a checkpoint commit fails.

use crate::error::{TooManyFrozen, WalFailed};
use crate::space::SpaceError;
use crate::tree::TreeError;
use evenkeel_model::PartitionId;

/// A checkpoint failed; nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckpointError {
    /// The partition is not here, or was dropped or replaced during the checkpoint.
    #[error("partition {id} is no longer on this shard")]
    Gone { id: PartitionId },
    /// Another checkpoint of the partition is in progress, or it still shares its parent's tree, which has not been
    /// [`split_tree`](crate::TreeWriter::split_tree) yet.
    #[error("partition {id} is already being checkpointed")]
    InProgress { id: PartitionId },
    #[error(transparent)]
    Pinned(#[from] TooManyFrozen),
    /// The old tree could not be read, or the new one could not be written.
    #[error(transparent)]
    Tree(#[from] TreeError),
    #[error(transparent)]
    Space(#[from] SpaceError),
    #[error(transparent)]
    Log(#[from] WalFailed),
}

impl CheckpointError {
    /// Whether the page file is temporarily out of space.
    pub(crate) fn is_space_shortage(&self) -> bool {
        let (CheckpointError::Space(space) | CheckpointError::Tree(TreeError::Space(space))) = self else {
            return false;
        };
        matches!(space, SpaceError::Full { .. })
    }

    /// The cause, if it is an unreadable or corrupt page.
    pub(crate) fn unreadable(&self) -> Option<&TreeError> {
        match self {
            CheckpointError::Tree(error @ (TreeError::Page(_) | TreeError::Malformed { .. })) => Some(error),
            _ => None,
        }
    }
}
