//! Alarm notifications: firing, repeated and resolved.

use super::alarm::expand;
use super::evaluate::{AlarmKey, FiringAlarm};
use evenkeel_availability::DAY_S;
use evenkeel_model::cold::SortedMap;

/// Repeat interval of a firing alarm or an undelivered resolution, in seconds.
const REPEAT_S: u64 = 3600;

#[derive(Clone, Debug, PartialEq)]
pub struct Notification {
    /// The alarm, with the value first reported.
    pub lasting: FiringAlarm,
    /// When it resolved, in Unix seconds; `None` while firing.
    pub until_s: Option<u64>,
    /// Whether this is a repeat.
    pub is_repeated: bool,
}

impl Notification {
    /// The expanded summary.
    pub fn summary(&self) -> String {
        let FiringAlarm { alarm, labels, value, .. } = &self.lasting;
        expand(alarm.summary, |name| match name {
            "value" => alarm.shown.text(*value),
            label => labels.get(label).cloned().unwrap_or_default(),
        })
    }
}

/// This canary's open incidents: firing alarms and undelivered resolutions, each with the time it is next due.
#[derive(Debug, Default)]
pub struct Notifications(SortedMap<AlarmKey, (Notification, u64)>);

impl Notifications {
    /// The notifications due at `now_s` (Unix seconds) for these firing alarms. `is_ours` selects those that this
    /// canary must report. A resolution waits while the same alarm `fires_elsewhere`, since they share an incident.
    pub fn due(
        &mut self,
        now_s: u64,
        lasting: &[FiringAlarm],
        is_ours: impl Fn(&FiringAlarm) -> bool,
        fires_elsewhere: impl Fn(&AlarmKey) -> bool,
    ) -> Vec<Notification> {
        let firing: SortedMap<_, _> = lasting.iter().map(|alarm| (alarm.key(), alarm)).collect();
        for (key, &alarm) in &firing {
            // A resolution that was never sent is withdrawn.
            if let Some((open, 0)) = self.0.get_mut(key) {
                open.until_s = None;
            }
            if self.0.get(key).map_or_else(|| is_ours(alarm), |(open, _)| open.until_s.is_some()) {
                let new = Notification { lasting: alarm.clone(), until_s: None, is_repeated: false };
                self.0.insert(key.clone(), (new, 0));
            }
        }
        let mut due = Vec::new();
        self.0.retain(|key, (open, due_s)| {
            let is_confirmed = match firing.get(key) {
                Some(alarm) => alarm.observed_s == now_s,
                None => {
                    if open.until_s.is_none() {
                        (open.until_s, open.is_repeated, *due_s) = (Some(now_s), false, 0);
                    }
                    !fires_elsewhere(key)
                }
            };
            if !is_confirmed || now_s < *due_s {
                return true;
            }
            open.lasting.observed_s = now_s;
            due.push(open.clone());
            (open.is_repeated, *due_s) = (true, now_s + REPEAT_S);
            open.until_s.is_none_or(|until_s| now_s < until_s + DAY_S)
        });
        due
    }

    /// Continues an incident of another process, and returns false if it is already open here. It is sent again once
    /// confirmed, because that process may not have delivered it.
    pub fn restore(&mut self, notification: &Notification) -> bool {
        let count = self.0.len();
        self.0.entry(notification.lasting.key()).or_insert_with(|| (notification.clone(), 0));
        self.0.len() > count
    }

    /// Closes the incident of a delivered resolution, unless the alarm has fired again.
    pub fn acknowledge(&mut self, key: &AlarmKey, until_s: u64) {
        if self.0.get(key).is_some_and(|(open, _)| open.until_s == Some(until_s)) {
            self.0.remove(key);
        }
    }

    /// The latest notification of each open incident.
    pub fn open(&self) -> Vec<Notification> {
        self.0.values().map(|(open, _)| open.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::firing;

    #[test]
    fn an_alarm_repeats_hourly_with_the_same_text_until_its_resolution_is_delivered() {
        let alarm = |now_s, value| FiringAlarm { value, ..firing("EvenkeelServerErrors", "db1", now_s) };
        let mut open = Notifications::default();
        assert!(open.due(10, &[alarm(10, 0.75)], |_| false, |_| false).is_empty());
        for (now_s, value, fires_elsewhere, expected) in [
            (20, Some(0.75), false, Some((None, false))),
            (3619, Some(1.0), false, None),
            (3620, Some(1.0), true, Some((None, true))),
            (3650, None, true, None),
            (3680, None, false, Some((Some(3650), false))),
            (3710, None, false, None),
            (7280, None, false, Some((Some(3650), true))),
        ] {
            let found = value.map(|value| alarm(now_s, value));
            let due = open.due(now_s, found.as_slice(), |_| true, |_| fires_elsewhere);
            assert!(due.iter().all(|sent| sent.summary() == "75.00 % of requests fail"));
            assert!(due.iter().map(|sent| (sent.until_s, sent.is_repeated)).eq(expected), "{now_s}: {due:?}");
        }
        open.acknowledge(&alarm(0, 0.0).key(), 7);
        assert_eq!(open.open().len(), 1, "that was an earlier incident");
        open.acknowledge(&alarm(0, 0.0).key(), 3650);
        assert!(open.open().is_empty());
    }
}
