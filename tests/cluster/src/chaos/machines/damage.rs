//! Disk corruption, and restart on a corrupt WAL.

use super::{Machines, READY_WITHIN, system};
use crate::bit_rot::frames::{CorruptFrame, corrupt_frames};
use crate::bit_rot::{CorruptLeaf, corrupt_leaves};
use crate::chaos::ChaosError;
use std::fs;
use std::path::PathBuf;

impl Machines {
    /// Damages every leaf on the disk of a machine; returns them.
    pub fn corrupt_leaves(&self, at: usize) -> Result<Vec<CorruptLeaf>, ChaosError> {
        let directory = self.data_of(at);
        corrupt_leaves(&directory).map_err(system(&directory))
    }

    /// Repairs the leaves that are still there.
    pub fn restore(&self, corrupt: Vec<CorruptLeaf>) -> Result<(), ChaosError> {
        corrupt.into_iter().try_for_each(CorruptLeaf::restore).map_err(system(&self.files.directory))
    }

    /// Damages some of the newest frames in the log of a machine; returns them.
    pub fn corrupt_frames(&self, at: usize) -> Result<Vec<CorruptFrame>, ChaosError> {
        let directory = self.data_of(at);
        corrupt_frames(&directory).map_err(system(&directory))
    }

    /// Kills the node of a machine whose log has lost these frames, and starts it again; returns when it is ready.
    ///
    /// # Errors
    /// [`ChaosError::Stuck`] if it does not start, or passes over a frame that it needs without reporting it.
    pub fn restart_without(&mut self, at: usize, lost: &[CorruptFrame]) -> Result<(), ChaosError> {
        self.kill_node(at);
        let (node, directory) = (self.node(at), self.data_of(at));
        let mut needed = Vec::new();
        for frame in lost {
            if frame.is_needed().map_err(system(&directory))? {
                needed.push(frame);
            }
        }
        let log = self.launcher.log(&self.machines[at].name()).expect("servers log to files");
        let before = fs::read_to_string(&log).map_err(system(&log))?.len();
        self.start_node(at)?;
        let ready = self.process(at).expect("it was started").ready(READY_WITHIN);
        let logged = fs::read_to_string(&log).map_err(system(&log))?;
        let reason = if let Err(error) = ready {
            error.to_string()
        } else if let Some(frame) = needed.iter().find(|frame| !frame.is_reported(&logged[before..])) {
            format!("has started without reporting frame {}, which is lost", frame.sequence)
        } else {
            return Ok(());
        };
        Err(ChaosError::Stuck { what: format!("node {node}, whose log is damaged"), reason })
    }

    fn data_of(&self, at: usize) -> PathBuf {
        self.files.directory.join(format!("node-{}/data", self.node(at)))
    }
}
