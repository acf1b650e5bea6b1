//! Disk fault injection: probabilities and counts.
//!
//! All faults derive from one seed, so runs are reproducible. Injected corruption is recorded, so a test can check that
//! a corruption report is justified.
//!
//! This module only chooses faults; it does not touch files.

use super::Random;
use crate::disk::FileId;

/// Probability 1, in parts per million.
pub const CERTAIN_PPM: u32 = 1_000_000;

/// Disk fault probabilities in parts per million, per operation unless stated otherwise. The default is no faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    pub seed: u64,
    /// For each write that is not durable at a power-off: some of its sectors are written and others are
    /// not. Without this fault a write is stored whole or not at all.
    pub torn_write_ppm: u32,
    /// For each sector written at a power-off: only its beginning is written.
    pub torn_sector_ppm: u32,
    /// A write is reported as done, and nothing is written.
    pub lost_write_ppm: u32,
    /// A write lands at the wrong offset in its file.
    pub misdirected_write_ppm: u32,
    /// A bit in the data being read is permanently flipped on the medium.
    pub rot_ppm: u32,
    pub read_error_ppm: u32,
    /// Those reads fail with EAGAIN instead of an I/O error.
    pub are_read_errors_transient: bool,
    /// A write or append fails, and any of its sectors may be written.
    pub write_error_ppm: u32,
    /// A sync fails, and any of the writes that it should have made durable may be lost.
    pub sync_error_ppm: u32,
    /// There is no space to create or grow a file.
    pub no_space_ppm: u32,
    /// There is no space for files beyond this many bytes in total.
    pub capacity_bytes: Option<u64>,
    /// Operations complete out of order.
    pub reordered_ppm: u32,
    /// An operation completes only after other events, timers among them, have had their turn.
    pub slow_ppm: u32,
}

impl Faults {
    /// Faults that every device has: completions in any order, and writes that are torn when the power
    /// goes.
    pub fn crashes_only(seed: u64) -> Faults {
        Faults {
            seed,
            torn_write_ppm: CERTAIN_PPM / 2,
            torn_sector_ppm: CERTAIN_PPM / 50,
            reordered_ppm: CERTAIN_PPM / 2,
            slow_ppm: CERTAIN_PPM / 20,
            ..Faults::default()
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FaultCounts {
    pub power_offs: u64,
    /// Sectors of completed writes that a power-off removed from the volatile cache.
    pub cache_sectors_lost: u64,
    /// Writes in flight at a power-off that were stored only in part.
    pub torn_writes: u64,
    /// Sectors of which only the beginning was stored.
    pub torn_sectors: u64,
    /// Writes that were silently lost.
    pub lost_writes: u64,
    pub misdirected_writes: u64,
    /// Bits that changed on the medium.
    pub corrupt_bits: u64,
    pub read_errors: u64,
    pub write_errors: u64,
    pub sync_errors: u64,
    /// Files that could not be made or grown.
    pub no_space: u64,
    /// Completions out of order.
    pub reordered: u64,
    pub slow: u64,
}

/// A kind of silent corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageKind {
    /// A write was lost: the old content is still there.
    Lost,
    /// The bytes were overwritten by a write that belongs elsewhere.
    Misdirected,
    /// A bit has changed.
    Rot,
}

/// Bytes of a file that differ from what was last written to them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damage {
    pub kind: DamageKind,
    pub file: FileId,
    pub offset: u64,
    pub bytes: u64,
}

/// The outcome of a write, chosen at submission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    Normal,
    Lost,
    /// Goes to another offset, drawn from this number.
    Misdirected(u64),
    Failed,
}

/// How much of a sector is stored at a power-off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SectorOutcome {
    Nothing,
    Whole,
    /// This many bytes from its beginning.
    Prefix(usize),
}

/// How one power-off treats the writes that are not durable.
#[derive(Clone, Copy, Debug)]
pub(super) enum PowerLossMode {
    LoseAll,
    KeepAll,
    Mixed,
}

/// The faults of one disk.
#[derive(Clone, Debug)]
pub(super) struct FaultState {
    pub(super) config: Faults,
    pub(super) counts: FaultCounts,
    pub(super) damage: Vec<Damage>,
    pub(super) random: Random,
    /// Outcomes that a test has forced for the next append and the next plain write.
    pub(super) next_append: Option<WriteOutcome>,
    pub(super) next_write: Option<WriteOutcome>,
}

impl FaultState {
    pub(super) fn new(config: Faults) -> Self {
        let random = Random(config.seed);
        let counts = FaultCounts::default();
        let damage = Vec::new();
        FaultState { config, counts, damage, random, next_append: None, next_write: None }
    }

    pub(super) fn happens(&mut self, ppm: u32) -> bool {
        // Faults that are switched off draw no number, so switching one on does not change the others.
        ppm > 0 && self.random.below(u64::from(CERTAIN_PPM)) < u64::from(ppm)
    }

    /// Chooses the outcome of an append or plain write.
    pub(super) fn effect(&mut self, append: bool) -> WriteOutcome {
        let chosen = if append { self.next_append.take() } else { self.next_write.take() };
        if let Some(effect) = chosen {
            match effect {
                WriteOutcome::Lost => self.counts.lost_writes += 1,
                WriteOutcome::Misdirected(_) => self.counts.misdirected_writes += 1,
                WriteOutcome::Failed => self.counts.write_errors += 1,
                WriteOutcome::Normal => {}
            }
            return effect;
        }
        let config = self.config;
        if self.happens(config.write_error_ppm) {
            self.counts.write_errors += 1;
            return WriteOutcome::Failed;
        }
        if self.happens(config.lost_write_ppm) {
            self.counts.lost_writes += 1;
            return WriteOutcome::Lost;
        }
        if self.happens(config.misdirected_write_ppm) {
            self.counts.misdirected_writes += 1;
            return WriteOutcome::Misdirected(self.random.bits());
        }
        WriteOutcome::Normal
    }

    /// Number of timers that must fire before an operation submitted now can complete.
    pub(super) fn delay_timers(&mut self) -> u64 {
        if !self.happens(self.config.slow_ppm) {
            return 0;
        }
        self.counts.slow += 1;
        1 + self.random.below(4)
    }

    pub(super) fn loss_mode(&mut self) -> PowerLossMode {
        match self.random.below(6) {
            0 => PowerLossMode::LoseAll,
            1 => PowerLossMode::KeepAll,
            _ => PowerLossMode::Mixed,
        }
    }

    /// How much of each sector is stored for a write that is not durable.
    pub(super) fn landings(
        &mut self,
        loss_mode: PowerLossMode,
        sectors: usize,
        sector_bytes: usize,
    ) -> Vec<SectorOutcome> {
        let torn = matches!(loss_mode, PowerLossMode::Mixed) && self.happens(self.config.torn_write_ppm);
        let whole = match loss_mode {
            PowerLossMode::LoseAll => false,
            PowerLossMode::KeepAll => true,
            PowerLossMode::Mixed => self.random.once_in(2),
        };
        let landings: Vec<SectorOutcome> = (0..sectors)
            .map(|_| {
                let lands = if torn { self.random.once_in(2) } else { whole };
                if !lands {
                    SectorOutcome::Nothing
                } else if matches!(loss_mode, PowerLossMode::Mixed)
                    && self.happens(self.config.torn_sector_ppm)
                {
                    self.counts.torn_sectors += 1;
                    SectorOutcome::Prefix(1 + self.random.below(sector_bytes as u64 - 1) as usize)
                } else {
                    SectorOutcome::Whole
                }
            })
            .collect();
        let landed = landings.iter().filter(|landing| **landing == SectorOutcome::Whole).count();
        self.counts.torn_writes += u64::from(landed > 0 && landed < sectors);
        landings
    }
}
