//! Disk fault profiles, and the failures that each explains.

use evenkeel_host::memory::{CERTAIN_PPM, Faults};
use evenkeel_storage::{
    CheckpointError, TreeError,
    space::{PageError, SpaceError},
};

/// A run's fault profile, in addition to crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultProfile {
    /// Nothing. Everything acknowledged is found, and nothing is reported.
    Calm,
    /// Reads, writes and syncs fail, and space runs out. After a reopen, the guarantees of `Calm` hold.
    Errors,
    /// Lost and misdirected writes and bit rot. All must be repaired or reported.
    Damage,
    /// Only crashes, in quick succession with few writes, so each recovery sees the previous one's leftovers.
    Storm,
    /// The device claims to have flushed but has not. Only used to check that the model notices.
    Lies,
}

impl FaultProfile {
    pub fn of(seed: u64) -> FaultProfile {
        match seed % 4 {
            0 | 1 => FaultProfile::Calm,
            2 => FaultProfile::Errors,
            _ => FaultProfile::Damage,
        }
    }

    /// The faults of the disk while the engine is open.
    pub fn faults(self, seed: u64) -> Faults {
        let crashes = Faults::crashes_only(seed);
        match self {
            FaultProfile::Calm | FaultProfile::Storm => crashes,
            FaultProfile::Lies => Faults::default(),
            FaultProfile::Errors => Faults {
                read_error_ppm: CERTAIN_PPM / 50,
                write_error_ppm: CERTAIN_PPM / 300,
                sync_error_ppm: CERTAIN_PPM / 200,
                no_space_ppm: CERTAIN_PPM / 5,
                ..crashes
            },
            FaultProfile::Damage => Faults {
                lost_write_ppm: CERTAIN_PPM / 200,
                misdirected_write_ppm: CERTAIN_PPM / 200,
                rot_ppm: CERTAIN_PPM / 50,
                ..crashes
            },
        }
    }
}

/// Whether the fault profile explains this failure of a flush, commit or split.
pub fn is_excused(fault_profile: FaultProfile, error: &CheckpointError) -> bool {
    match error {
        CheckpointError::Tree(TreeError::Page(PageError::Corrupt { .. })) => {
            fault_profile == FaultProfile::Damage
        }
        CheckpointError::Tree(
            TreeError::Page(PageError::Disk(_)) | TreeError::Space(SpaceError::Failed(_)),
        )
        | CheckpointError::Space(SpaceError::Failed(_) | SpaceError::Full { .. })
        | CheckpointError::Tree(TreeError::Space(SpaceError::Full { .. }))
        | CheckpointError::Log(_) => fault_profile == FaultProfile::Errors,
        _ => false,
    }
}
