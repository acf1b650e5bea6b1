//! Each sender's share of the `rejected` trail. Without an archive, one flood would otherwise displace all other events.

use crate::{Event, Identity, Source, Trail};
use evenkeel_model::cold::SortedMap;

/// A sender may store 1 MiB at once, and then 100 bytes per second.
const BYTE_COST_MS: u64 = 10;
const BURST_MS: u64 = (1 << 20) * BYTE_COST_MS;

/// The accounts of the catalogue's leader.
#[derive(Debug, Default)]
pub struct Quotas {
    /// Until when each sender's events are paid for.
    paid_until_ms: SortedMap<Option<String>, u64>,
    dropped: SortedMap<Option<String>, (Identity, u64)>,
}

impl Quotas {
    /// Charges an event of this size, or counts it as dropped and returns false.
    pub fn admit(&mut self, now_ms: u64, event: &Event, bytes: usize) -> bool {
        if event.trail() != Trail::Rejected || event.event_source == Source::Audit {
            return true;
        }
        let sender = event.user_identity.verified_name().map(str::to_owned);
        if !self.paid_until_ms.contains_key(&sender) {
            self.paid_until_ms.retain(|_, until_ms| *until_ms > now_ms);
        }
        let until_ms = self.paid_until_ms.entry(sender.clone()).or_default();
        if *until_ms > now_ms + BURST_MS {
            let (_, count) = self.dropped.entry(sender).or_insert_with(|| (event.user_identity.clone(), 0));
            *count = count.saturating_add(event.event_count);
            return false;
        }
        *until_ms = now_ms.max(*until_ms) + bytes as u64 * BYTE_COST_MS;
        true
    }

    /// Whether [`Quotas::take_drops`] has something to report.
    pub fn has_drops(&self) -> bool {
        !self.dropped.is_empty()
    }

    /// One event per sender, with the number of its requests that were dropped since the last call.
    pub fn take_drops(&mut self, now_ms: u64) -> Vec<Event> {
        let report = |(sender, count)| {
            Event::dropped(
                now_ms,
                Trail::Rejected,
                &sender,
                count,
                ("QuotaExceeded", "the sender has used its share of the rejected trail"),
            )
        };
        std::mem::take(&mut self.dropped).into_values().map(report).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Outcome;

    #[test]
    fn a_flood_uses_only_its_own_share_and_is_counted() {
        let denial = |user| Event {
            outcome: Outcome::Denied,
            ..Event::new(0, Source::Http, "Scan", Identity::user(user), None)
        };
        let mut quotas = Quotas::default();
        assert_eq!((0..5000).filter(|_| quotas.admit(0, &denial("eve"), 1024)).count(), 1025);
        assert!(quotas.admit(0, &denial("ann"), 1024) && quotas.admit(20_000, &denial("eve"), 1024));
        let [report] = &quotas.take_drops(0)[..] else { panic!("one sender has drops") };
        assert_eq!((report.user_identity.verified_name(), report.event_count), (Some("eve"), 3975));
        assert!(quotas.admit(0, report, 1024) && !quotas.has_drops());
    }
}
