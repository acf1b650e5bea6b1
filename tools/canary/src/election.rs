//! Selects the one canary that reports cluster-wide alarms, to avoid duplicates.

use serde::{Deserialize, Serialize};

/// A canary is live while its heartbeat is younger than this, in seconds.
const ALIVE_S: u64 = 60;

/// The item that a canary writes to the canary table every 30 seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The partition key that all heartbeats have.
    pub place: String,
    pub name: String,
    /// When it was written, in seconds since 1970.
    pub at_s: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    #[serde(default)]
    pub has_webhook: bool,
}

impl Heartbeat {
    pub fn is_live(&self, now_s: u64) -> bool {
        now_s.saturating_sub(self.at_s) < ALIVE_S
    }
}

/// Whether this canary is elected: the first live one by name, preferring those with a webhook. If none is live, all
/// are elected.
pub fn is_elected(own: &str, heartbeats: &[Heartbeat], now_s: u64) -> bool {
    let young = heartbeats.iter().filter(|heartbeat| heartbeat.is_live(now_s));
    let first = young.min_by_key(|heartbeat| (!heartbeat.has_webhook, &heartbeat.name));
    first.is_none_or(|first| first.name == own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_live_canary_is_elected() {
        let heartbeat = |name: &str, at_s, has_webhook| {
            let (place, name) = ("canaries".to_owned(), name.to_owned());
            Heartbeat { place, name, at_s, zone: None, has_webhook }
        };
        let canaries = [
            heartbeat("db1", 939, true),
            heartbeat("db2", 941, false),
            heartbeat("db3", 1001, true),
            heartbeat("db4", 990, true),
        ];
        let elected = |heartbeats: &[Heartbeat]| {
            let names = ["db1", "db2", "db3", "db4", "rollout"];
            names.into_iter().filter(|own| is_elected(own, heartbeats, 1000)).collect::<Vec<_>>()
        };
        assert_eq!(elected(&canaries), ["db3"], "db1 is silent, and db2 can call nobody");
        assert_eq!(elected(&canaries[..2]), ["db2"]);
        assert_eq!(elected(&canaries[..1]).len(), 5, "while nobody answers each canary speaks");
    }
}
