//! Coverage counters: a test that never hit one of these events proves little.

use evenkeel_host::memory::FaultCounts;
use std::ops::AddAssign;

macro_rules! coverage {
    ($($name:ident),*; faults: $($fault:ident),*) => {
        /// Event counts of one or more runs.
        #[derive(Clone, Copy, Debug, Default)]
        pub struct Coverage {
            $(pub $name: u64,)*
            /// Injected disk faults.
            pub faults: FaultCounts,
        }

        impl AddAssign for Coverage {
            fn add_assign(&mut self, other: Coverage) {
                $(self.$name += other.$name;)*
                let FaultCounts { $($fault),* } = other.faults;
                $(self.faults.$fault += $fault;)*
            }
        }

        impl Coverage {
            /// Names of the things that never happened.
            pub fn missing(&self) -> Vec<&'static str> {
                let own = [$((stringify!($name), self.$name),)*];
                let of_disk = [$((stringify!($fault), self.faults.$fault),)*];
                own.into_iter().chain(of_disk).filter(|(_, count)| *count == 0).map(|(what, _)| what).collect()
            }
        }
    };
}

coverage! {
    crashes, cuts, cuts_with_whole_frames, kills, clean_stops, all_files, wraps, memtable_full, log_full, busy,
    too_large, above_share, lost_tail, sorted_runs, compactions, folds, merges, checkpoints, evictions, damage_reported, damage_harmless, reads_refused, reported,
    stopped, splits, splits_of_children, splits_found, wholes_cut, loads, loads_cut, installs, installs_continued,
    installs_cut, points_compared, points_skipped, salvaged, salvaged_intact, salvaged_damaged, runs_with_everything;
    faults: power_offs, cache_sectors_lost, torn_writes, torn_sectors, lost_writes, misdirected_writes, corrupt_bits,
    read_errors, write_errors, sync_errors, no_space, reordered, slow
}

impl Coverage {
    /// Whether this run recycled segments, flushed, committed checkpoints and evicted pages.
    pub fn saw_everything(&self) -> bool {
        [self.wraps, self.merges, self.checkpoints, self.evictions].iter().all(|count| *count > 0)
    }
}
