//! Which alarms fired, and which should have.

use super::InjectedFault;
use evenkeel_canary::{Alarm, TimeRange};
use std::time::Duration;

/// How long after its fault an alarm may fire.
const FIRES_WITHIN: Duration = Duration::from_secs(300);
/// Canaries evaluate every 30 seconds, and a condition must hold twice.
const DETECTION_DELAY: Duration = Duration::from_secs(60);

/// An alarm that fired during a game day.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fired {
    /// When its condition became true, relative to the start. It fires after the hold time.
    pub at: Duration,
    /// Its name, and what it said: `NAME: text`.
    pub text: String,
}

/// An alarm's classification against the plan.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// It fired, and the plan says that it must or may.
    Planned,
    /// It fired, and no fault of the plan explains it.
    Superfluous,
    /// It should have fired.
    Missing,
    /// It should have fired, but its fault was over too soon.
    TooShort,
}

/// An alarm that was fired or expected.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlarmResult {
    pub name: String,
    /// The first [`Fired::at`], if it fired.
    pub at: Option<Duration>,
    /// The number of its fault, if there is one.
    pub fault: Option<usize>,
    pub verdict: Verdict,
}

impl Fired {
    fn name(&self) -> &str {
        self.text.split(':').next().unwrap_or_default()
    }

    fn is_of(&self, fault: &InjectedFault) -> bool {
        (fault.from..=fault.until + FIRES_WITHIN).contains(&self.at)
    }
}

/// Compares fired alarms with the plan. `alarms` lists all known alarms.
pub fn check(injected: &[InjectedFault], fired: &[Fired], alarms: &[Alarm]) -> Vec<AlarmResult> {
    let mut all: Vec<AlarmResult> = Vec::new();
    for one in fired {
        let is_planned = |fault: &InjectedFault| {
            one.is_of(fault) && fault.alarms.iter().chain(&fault.may).any(|name| name == one.name())
        };
        let fault = injected.iter().position(is_planned);
        let verdict = if fault.is_some() { Verdict::Planned } else { Verdict::Superfluous };
        // Several canaries may report the same alarm.
        let known = all.iter_mut().find(|known| known.name == one.name() && known.fault == fault);
        match known {
            Some(known) => known.at = known.at.min(Some(one.at)),
            None => all.push(AlarmResult { name: one.name().to_owned(), at: Some(one.at), fault, verdict }),
        }
    }
    for (number, fault) in injected.iter().enumerate() {
        for name in &fault.alarms {
            if fired.iter().any(|one| one.name() == name && one.is_of(fault)) {
                continue;
            }
            let lasted = fault.until - fault.from;
            let is_due = alarms.iter().any(|alarm| alarm.name == name && lasted >= fires_after(alarm));
            let verdict = if is_due { Verdict::Missing } else { Verdict::TooShort };
            all.push(AlarmResult { name: name.clone(), at: None, fault: Some(number), verdict });
        }
    }
    all
}

/// The fault duration after which an alarm is certain to fire. Under total failure, a windowed value exceeds any
/// threshold after half its window.
fn fires_after(alarm: &Alarm) -> Duration {
    let minutes = alarm.value.terms.iter().map(|term| match term.over {
        TimeRange::Now | TimeRange::Forecast => 0,
        TimeRange::Rate { minutes } | TimeRange::Increase { minutes } => minutes,
    });
    let counted_s = minutes.max().unwrap_or(0) * 60 / 2;
    Duration::from_secs(u64::from(alarm.lasts_s + counted_s)) + DETECTION_DELAY
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_canary::{Aggregation, DisplayUnit, Severity, Term, Threshold, Value};

    const TERMS: &[Term] = &[Term { metric: "requests", labels: &[], over: TimeRange::Rate { minutes: 4 } }];

    /// It fires for certain after 5 + 2 + 1 minutes.
    fn alarm(name: &'static str) -> Alarm {
        Alarm {
            name,
            value: Value { how: Aggregation::Sum, by: &[], terms: TERMS },
            per: None,
            when: Threshold::Above(0.5),
            lasts_s: 300,
            severity: Severity::Critical,
            shown: DisplayUnit::Share,
            summary: "",
            remedy: "",
            page: "",
        }
    }

    fn minutes(m: u64) -> Duration {
        Duration::from_secs(60 * m)
    }

    fn fault(from: u64, until: u64, alarms: &[&str], may: &[&str]) -> InjectedFault {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let (alarms, may) = (names(alarms), names(may));
        InjectedFault {
            alarms,
            may,
            ..InjectedFault::fixture("cut off zone b", minutes(from), minutes(until))
        }
    }

    #[test]
    fn alarms_are_planned_superfluous_missing_or_not_due() {
        let all = [alarm("Down"), alarm("Fails"), alarm("Silent")];
        let injected = [fault(10, 20, &["Down", "Fails"], &["Silent"]), fault(40, 42, &["Down"], &[])];
        let fired = |at, text: &str| Fired { at: minutes(at), text: text.to_owned() };
        let fired = [
            fired(16, "Down: node 2 is down (seen from db1)"),
            fired(15, "Down: node 5 is down (seen from db3)"),
            fired(25, "Silent: a canary is silent"),
            fired(26, "Silent: a canary is silent"),
        ];
        let checked = |name: &str, at: Option<u64>, fault, verdict| AlarmResult {
            name: name.to_owned(),
            at: at.map(minutes),
            fault,
            verdict,
        };
        let expected = [
            checked("Down", Some(15), Some(0), Verdict::Planned),
            checked("Silent", Some(25), Some(0), Verdict::Planned),
            checked("Silent", Some(26), None, Verdict::Superfluous),
            checked("Fails", None, Some(0), Verdict::Missing),
            checked("Down", None, Some(1), Verdict::TooShort),
        ];
        assert_eq!(check(&injected, &fired, &all), expected);
    }
}
