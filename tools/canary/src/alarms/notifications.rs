//! Alarm notifications: firing, repeated and resolved.

use super::alarm::filled;
use super::evaluate::{FiringAlarm, Labels};
use std::collections::BTreeMap;

/// Repeat interval of a firing alarm, in seconds.
const AGAIN_AFTER_S: u64 = 3600;

/// An alarm notification.
#[derive(Clone, Debug, PartialEq)]
pub struct Notification {
    /// The alarm as first reported.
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
        filled(alarm.summary, |name| match name {
            "value" => alarm.shown.text(*value),
            label => labels.get(label).cloned().unwrap_or_default(),
        })
    }
}

/// Firing alarms that this canary has reported, with their last notification times.
#[derive(Debug, Default)]
pub struct Notifications(BTreeMap<(&'static str, Labels), (FiringAlarm, u64)>);

impl Notifications {
    /// The notifications due at `now_s` (Unix seconds) for these firing alarms. `is_ours` selects those that this
    /// canary must report. The canary that reports an alarm also resolves it.
    pub fn due(
        &mut self,
        now_s: u64,
        lasting: &[FiringAlarm],
        is_ours: impl Fn(&FiringAlarm) -> bool,
    ) -> Vec<Notification> {
        let mut calls = Vec::new();
        for found in lasting {
            let place = (found.alarm.name, found.labels.clone());
            match self.0.get_mut(&place) {
                Some((told, at_s)) if now_s.saturating_sub(*at_s) >= AGAIN_AFTER_S => {
                    *at_s = now_s;
                    calls.push(Notification { lasting: told.clone(), until_s: None, is_repeated: true });
                }
                None if is_ours(found) => {
                    self.0.insert(place, (found.clone(), now_s));
                    calls.push(Notification { lasting: found.clone(), until_s: None, is_repeated: false });
                }
                _ => {}
            }
        }
        self.0.retain(|(name, labels), (told, _)| {
            let lasts = lasting.iter().any(|found| found.alarm.name == *name && found.labels == *labels);
            if !lasts {
                calls.push(Notification { lasting: told.clone(), until_s: Some(now_s), is_repeated: false });
            }
            lasts
        });
        calls
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alarms::ALARMS;

    #[test]
    fn an_alarm_is_told_by_whoever_has_to_then_each_hour_and_at_its_end_with_the_same_words() {
        let slow = ALARMS.iter().find(|alarm| alarm.name == "EvenkeelRouterFails").unwrap();
        let labels = Labels::from([("router".to_owned(), "db1:8000".to_owned())]);
        let lasting = |value| {
            [FiringAlarm { alarm: slow, labels: labels.clone(), value, since_s: 7, is_shared: false }]
        };
        let mut calls = Notifications::default();
        assert!(calls.due(10, &lasting(0.75), |_| false).is_empty());
        let mut told = |now_s, found: &[FiringAlarm]| {
            let due = calls.due(now_s, found, |_| true);
            due.iter().map(|call| (call.summary(), call.until_s, call.is_repeated)).collect::<Vec<_>>()
        };
        let text = "75.00 % of the requests that canaries send to the router db1:8000 fail".to_owned();
        assert_eq!(told(20, &lasting(0.75)), [(text.clone(), None, false)]);
        assert!(told(3619, &lasting(1.0)).is_empty());
        assert_eq!(told(3620, &lasting(1.0)), [(text.clone(), None, true)]);
        assert_eq!(told(3650, &[]), [(text, Some(3650), false)]);
        assert!(told(3680, &[]).is_empty());
    }
}
