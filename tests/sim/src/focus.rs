//! The workload focus of seeds with table features.
//!
//! Their bugs need several rare events within milliseconds, which a uniform mix almost never produces.

use crate::swarm::Swarm;
use evenkeel_host::memory::Random;

/// The feature that a seed stresses.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Focus {
    /// A mix of all features.
    #[default]
    Mixed,
    /// Transactions with coordinator crashes, pauses and duplicated messages.
    Transactions,
    /// Index creation and deletion under writes.
    Indexes,
    /// Partition splits and leader changes, under a stream consumer.
    Splits,
    /// Leaders isolated from other zones.
    Zones,
    /// Items overwritten as their TTL expires.
    Expiry,
    /// Change trimming without a stream, and without transactions, whose outcomes are checked through the stream.
    Trimming,
    /// Delayed and replayed index batches, and a backfilled index that is kept. No seed draws it.
    IndexLag,
    /// Many short transactions, all of whose messages are replayed. No seed draws it.
    Replays,
    /// Transactions whose first attempts are delayed beyond their retries. No seed draws it.
    Retries,
    /// Transactions that are decided after their participants' timeout. No seed draws it.
    LateDecisions,
}

/// Rates of events besides ordinary client operations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EventRates {
    /// Maximum pause between a transaction client's operations, in nanoseconds.
    pub pause_ns_max: u64,
    /// Out of eight of these: writes of items that expire.
    pub sessions: u64,
    /// Out of eight: snapshot reads. The rest are transactions.
    pub reads: u64,
    /// One coordinator in this many stops at some step, permanently or for a while.
    pub halts_once_in: u64,
    /// One message in this many is sent once more.
    pub copied_once_in: u64,
    /// One operator poll in this many creates or deletes an index.
    pub index_once_in: u64,
    /// Whether that index is kept, so that the final check sees the result of its backfill.
    pub keeps_index: bool,
    /// Longest delay of an index batch and of its replay, in nanoseconds; 0 for neither.
    pub batch_delay_ns_max: u64,
}

impl Focus {
    const ALL: [Focus; 7] = [
        Focus::Mixed,
        Focus::Transactions,
        Focus::Indexes,
        Focus::Splits,
        Focus::Zones,
        Focus::Expiry,
        Focus::Trimming,
    ];

    pub fn draw(random: &mut Random) -> Focus {
        let drawn = random.below(Focus::ALL.len() as u64);
        Focus::ALL[usize::try_from(drawn).expect("it is below seven")]
    }

    /// Enables the faults that this focus needs.
    pub fn adapt(self, swarm: &mut Swarm) {
        swarm.splits |= self == Focus::Splits;
        swarm.transfers |= matches!(self, Focus::Splits | Focus::Transactions | Focus::Expiry);
        swarm.slow_disks |= matches!(self, Focus::Transactions | Focus::Indexes | Focus::Expiry);
        swarm.stalls |= self == Focus::Indexes;
        swarm.isolation |= matches!(self, Focus::Indexes | Focus::Trimming);
        if matches!(self, Focus::Transactions | Focus::Retries | Focus::LateDecisions) {
            // Coordinators must outlive the participants' timeouts.
            (swarm.fault_pause_ns, swarm.mass_crashes) = (800_000_000, false);
        }
        if self == Focus::LateDecisions {
            // They must also resume before the workload ends, or they never decide.
            swarm.fault_pause_ns = 2_000_000_000;
        }
        if self == Focus::Zones {
            let Swarm { drop, duplicate, delay, delay_ns_max, .. } = *swarm;
            *swarm = Swarm {
                drop,
                duplicate,
                delay,
                delay_ns_max,
                isolation: true,
                slow_disks: true,
                transfers: true,
                features: true,
                fault_pause_ns: 400_000_000,
                ..Swarm::calm()
            };
        }
    }

    pub fn rates(self) -> EventRates {
        let mixed = EventRates {
            pause_ns_max: 400_000_000,
            sessions: 2,
            reads: 2,
            halts_once_in: 4,
            copied_once_in: 8,
            index_once_in: 40,
            keeps_index: false,
            batch_delay_ns_max: 0,
        };
        let transactions = EventRates {
            pause_ns_max: 200_000_000,
            sessions: 0,
            halts_once_in: 2,
            copied_once_in: 3,
            ..mixed
        };
        match self {
            Focus::Mixed => mixed,
            Focus::Transactions | Focus::Splits | Focus::LateDecisions => transactions,
            Focus::Retries => {
                EventRates { pause_ns_max: 50_000_000, reads: 0, halts_once_in: 1, ..transactions }
            }
            Focus::Zones => EventRates { reads: 4, index_once_in: 16, ..transactions },
            Focus::Indexes => EventRates { index_once_in: 12, ..mixed },
            Focus::Expiry => EventRates { pause_ns_max: 30_000_000, sessions: 7, reads: 0, ..mixed },
            Focus::IndexLag => {
                EventRates { sessions: 8, keeps_index: true, batch_delay_ns_max: 1_000_000_000, ..mixed }
            }
            Focus::Replays => EventRates {
                pause_ns_max: 50_000_000,
                reads: 0,
                halts_once_in: 100,
                copied_once_in: 1,
                ..transactions
            },
            Focus::Trimming => EventRates { sessions: 8, reads: 0, ..mixed },
        }
    }
}
