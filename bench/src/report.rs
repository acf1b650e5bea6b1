//! Goals, and the medians that are compared with them.

pub use evenkeel_load::results::median;

pub(crate) use evenkeel_report::figure;
use serde::Serialize;
use std::fmt;

/// A performance goal and its measured value.
#[derive(Clone, Debug, Serialize)]
pub struct Goal {
    /// The goal's description.
    pub name: String,
    pub measured: f64,
    /// The bound.
    pub aim: f64,
    pub met: bool,
}

impl Goal {
    /// A goal with an inclusive upper bound.
    pub fn at_most(name: impl Into<String>, measured: f64, aim: f64) -> Goal {
        Goal { name: name.into(), measured, aim, met: measured <= aim }
    }

    /// A goal with an inclusive lower bound.
    pub fn at_least(name: impl Into<String>, measured: f64, aim: f64) -> Goal {
        Goal { name: name.into(), measured, aim, met: measured >= aim }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.met { "met" } else { "missed" };
        write!(f, "{}: {}, measured {} ({verdict})", self.name, figure(self.aim), figure(self.measured))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_are_of_the_middle() {
        assert_eq!(median(vec![3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(vec![4.0, 1.0]), Some(2.5));
        assert_eq!(median(Vec::new()), None);
    }
}
