//! Key rotation among the other operations. A key that is retired too early makes a later read or start fail.

use super::{
    common::*,
    world::{PARTITIONS, World},
};
use evenkeel_storage::limits::ROTATION_INTERVAL;

impl World {
    /// Destroys the retired keys of an encrypted run, and sometimes adds a key or lets the rotation advance.
    pub fn rotate_keys(&mut self) {
        let (Some(keys), Some(oldest)) = (config().wal.keys, self.engine().key_rotation().oldest_key_id())
        else {
            return;
        };
        keys.remove_below(oldest);
        if self.random.once_in(if oldest == keys.current_id() { 20 } else { 200 }) {
            keys.add(data_key(keys.current_id() + 1));
        }
        if oldest < keys.current_id() && !self.is_stopped() && self.random.once_in(8) {
            self.runtime.pass(&self.disk, ROTATION_INTERVAL);
            for id in PARTITIONS {
                self.checkpoint(id);
            }
            self.commit_checkpoint();
        }
    }
}
