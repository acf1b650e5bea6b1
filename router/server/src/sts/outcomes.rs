//! Counts AssumeRoleWithWebIdentity requests by outcome.

use crate::metric_table::STS_REQUESTS;
use metrics::Label;

/// Each outcome with its error code.
const OUTCOMES: [(&str, Option<&str>); 7] = [
    ("issued", None),
    ("denied", Some("AccessDenied")),
    ("expired_token", Some("ExpiredTokenException")),
    ("invalid_token", Some("InvalidIdentityToken")),
    ("issuer_unavailable", Some("IDPCommunicationError")),
    ("catalogue_unavailable", Some("ServiceUnavailable")),
    (OTHER, Some("ValidationError")),
];
const OTHER: &str = "invalid_request";

/// Exports every series as 0, so that `rate` includes the first request.
pub fn register() {
    for (outcome, _) in &OUTCOMES {
        add(outcome, 0);
    }
}

pub fn count(error_code: Option<&str>) {
    add(OUTCOMES.iter().find(|(_, code)| *code == error_code).map_or(OTHER, |found| found.0), 1);
}

fn add(outcome: &'static str, requests: u64) {
    STS_REQUESTS.register_counter(vec![Label::new("outcome", outcome)]).increment(requests);
}
