//! Node health as its shards report it, for `/readyz` and `/livez`.
//!
//! A node is ready while at least one of its partitions has a reachable leader. It may be isolated because its peers
//! are down or reject its certificates; it then neither leads nor knows a leader. It is also not ready if a drive
//! hangs, if its disk is full (it only reads and deletes), or if it serves look-ups and its map has been incomplete for long. After a restart
//! it is ready only once its replicas have caught up, and after an empty start once no partition lacks one.

use crate::core_types::CoreShard;
use crate::links::Links;
use evenkeel_node_service::Rebuild;
use evenkeel_process::{Liveness, Warning};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// A shard is isolated after this many consecutive checks, one per second, without any leader. Longer than an election.
const CHECKS_MAX: u32 = 4;
/// A map counts as incomplete after this many such checks. Reading all of it takes less time.
const MAP_CHECKS_MAX: u32 = 10;

/// What the shards of a node report about themselves.
#[derive(Debug)]
pub struct Health {
    shards: Mutex<Vec<LastObserved>>,
    maps: Vec<MapHealth>,
    catching_up: Vec<AtomicBool>,
    /// By shard.
    drive_hangs: Vec<Warning>,
    rebuild: Option<Arc<Rebuild>>,
    pulse: Arc<Liveness>,
}

/// Consecutive checks in which a core rejected look-ups because its map was incomplete.
#[derive(Debug, Default)]
pub struct MapHealth(AtomicU32);

impl MapHealth {
    /// Records one check.
    pub fn observe(&self, lacks_tables: bool) {
        let checks = if lacks_tables { self.0.load(Ordering::Relaxed).saturating_add(1) } else { 0 };
        self.0.store(checks, Ordering::Relaxed);
    }

    /// Fails if the map has been incomplete for too long.
    ///
    /// # Errors
    /// What to do about it.
    pub fn get(&self) -> Result<(), String> {
        if self.0.load(Ordering::Relaxed) < MAP_CHECKS_MAX {
            return Ok(());
        }
        let text = "lookups are rejected until all table metadata is loaded; a majority of the catalogue nodes \
             must be running";
        Err(text.to_owned())
    }
}

/// A shard's last reported state.
#[derive(Clone, Debug, PartialEq, Eq)]
enum LastObserved {
    /// It holds no partition.
    Nothing,
    /// Some partition had a leader, this many checks ago.
    Led(u32),
    /// No partition has a leader; the reason, if it is known.
    Isolated(Option<String>),
    DiskFull,
}

impl Health {
    pub fn new(shards: u16, rebuild: Option<Arc<Rebuild>>) -> Health {
        Health {
            rebuild,
            shards: Mutex::new(vec![LastObserved::Isolated(None); shards.into()]),
            maps: (0..shards).map(|_| MapHealth::default()).collect(),
            catching_up: (0..shards).map(|_| AtomicBool::new(false)).collect(),
            drive_hangs: (0..shards).map(|_| Warning::default()).collect(),
            pulse: Arc::new(Liveness::new("shard", shards.into(), Instant::now())),
        }
    }

    /// The shards' heartbeats.
    pub fn pulse(&self) -> Arc<Liveness> {
        self.pulse.clone()
    }

    /// Records a shard's current state. Each shard calls this once per second.
    pub fn observe(&self, index: usize, shard: &CoreShard, links: &Links) {
        self.pulse.beat(index, Instant::now());
        if shard.is_disk_full() {
            self.lock()[index] = LastObserved::DiskFull;
        } else {
            self.update(index, shard.partition_count() > 0, shard.is_any_led(), || links.fault());
        }
    }

    /// Records whether a shard rejects look-ups because its map is incomplete.
    pub fn record_map(&self, index: usize, lacks_tables: bool) {
        self.maps[index].observe(lacks_tables);
    }

    /// Records whether a shard has yet to catch up after a restart.
    pub fn set_catching_up(&self, index: usize, is_catching_up: bool) {
        self.catching_up[index].store(is_catching_up, Ordering::Relaxed);
    }

    /// Records whether a shard's drive hangs.
    pub fn set_drive_hang(&self, index: usize, hang: Option<String>) {
        self.drive_hangs[index].set(hang);
    }

    fn lock(&self) -> MutexGuard<'_, Vec<LastObserved>> {
        self.shards.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the shard holds partitions, and whether any of them has a leader.
    fn update(&self, index: usize, holds: bool, is_any_led: bool, fault: impl FnOnce() -> Option<String>) {
        let seen = &mut self.lock()[index];
        *seen = match &*seen {
            _ if !holds => LastObserved::Nothing,
            _ if is_any_led => LastObserved::Led(0),
            LastObserved::Led(checks) if *checks + 1 < CHECKS_MAX => LastObserved::Led(*checks + 1),
            _ => LastObserved::Isolated(fault()),
        };
    }

    /// Checks readiness.
    ///
    /// # Errors
    /// Why the node is not ready.
    pub fn get(&self) -> Result<(), String> {
        self.drive_hangs.iter().find_map(Warning::get).map_or(Ok(()), Err)?;
        self.check_partitions()?;
        self.rebuild.iter().try_for_each(|rebuild| rebuild.check())?;
        if self.catching_up.iter().any(|shard| shard.load(Ordering::Relaxed)) {
            return Err("its replicas are catching up after a restart; see `evenkeel status`".to_owned());
        }
        self.maps.iter().try_for_each(MapHealth::get)
    }

    fn check_partitions(&self) -> Result<(), String> {
        let shards = self.lock();
        if shards.contains(&LastObserved::DiskFull) {
            return Err(
                "its disk is full; the shards on it serve only reads and deletes until space is freed"
                    .to_owned(),
            );
        }
        let is_cut_off = |seen: &LastObserved| matches!(seen, LastObserved::Isolated(_));
        if shards.iter().any(|seen| matches!(seen, LastObserved::Led(_))) || !shards.iter().any(is_cut_off) {
            return Ok(());
        }
        let fault = shards.iter().find_map(|seen| match seen {
            LastObserved::Isolated(fault) => fault.as_deref(),
            LastObserved::Nothing | LastObserved::Led(_) | LastObserved::DiskFull => None,
        });
        let text =
            "no partition on this node has a leader; a majority of each partition's replicas must be running";
        Err(fault.map_or_else(|| text.to_owned(), |fault| format!("{text} ({fault})")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_ready_while_a_partition_has_a_leader_or_an_election_runs() {
        let health = Health::new(2, None);
        let update = |shard, holds, is_any_led| {
            health.update(shard, holds, is_any_led, || Some("node 2 is silent".to_owned()));
            health.get()
        };
        assert!(health.get().is_err(), "nothing is known yet");
        assert!(update(0, false, false).is_err());
        assert_eq!(update(1, false, false), Ok(()), "a new node holds nothing and waits for partitions");
        assert_eq!(update(1, true, true), Ok(()));
        for _ in 1..CHECKS_MAX {
            assert_eq!(update(1, true, false), Ok(()));
        }
        let reason = update(1, true, false).unwrap_err();
        assert!(reason.ends_with("must be running (node 2 is silent)"), "{reason}");
        assert_eq!(update(0, true, true), Ok(()), "the other shard works");
        assert!(update(0, false, false).is_err());
        assert_eq!(update(1, true, true), Ok(()));
    }

    #[test]
    fn a_drive_that_hangs_makes_the_node_unready_and_leaves_it_live() {
        let health = Health::new(2, None);
        health.update(0, true, true, || None);
        health.set_drive_hang(1, Some("the drive of /b hangs".to_owned()));
        assert_eq!(health.get().unwrap_err(), "the drive of /b hangs");
        assert_eq!(health.pulse().check_live(Instant::now()), Ok(()));
        health.set_drive_hang(1, None);
        assert_eq!(health.get(), Ok(()));
    }

    #[test]
    fn a_node_that_serves_lookups_soon_needs_a_complete_map() {
        let health = Health::new(2, None);
        health.update(0, true, true, || None);
        let observe = |lacks_tables| {
            health.record_map(1, lacks_tables);
            health.get()
        };
        for _ in 1..MAP_CHECKS_MAX {
            assert_eq!(observe(true), Ok(()));
        }
        let reason = observe(true).unwrap_err();
        assert!(reason.starts_with("lookups are rejected"), "{reason}");
        assert_eq!((observe(false), observe(true)), (Ok(()), Ok(())));
    }
}
