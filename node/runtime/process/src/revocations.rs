//! Metrics and warnings about a process's revocation list.

use crate::metric::Metric;
use evenkeel_trust::Trust;
use metrics::Label;

pub(crate) const REVOKED: Metric =
    Metric::gauge("evenkeel_revoked_certificates", "Certificates on this process's revocation list.");
pub(crate) const LIST_AGE: Metric = Metric::gauge(
    "evenkeel_revocation_list_age_seconds",
    "Seconds since this process's revocation list last matched the catalogue; -1 if it never has.",
);

/// An older list is worth a warning.
const STALE_AFTER_S: u64 = 60;

/// Publishes the metrics, labelled with the process's certificate file.
pub(crate) fn publish(trust: &Trust, file: &str, now_s: u64) {
    let labels = || vec![Label::new("file", file.to_owned())];
    REVOKED.register_gauge(labels()).set(trust.revoked().len() as f64);
    LIST_AGE.register_gauge(labels()).set(trust.age_s(now_s).map_or(-1.0, |age_s| age_s as f64));
}

/// The warnings for `/readyz`.
pub(crate) fn warnings(trust: &Trust, file: &str, now_s: u64) -> Vec<String> {
    let own = trust.credentials().key.filter(|key| trust.is_revoked(*key));
    let stale = trust.age_s(now_s).filter(|age_s| *age_s > STALE_AFTER_S && trust.digest() != 0);
    let warnings = [
        own.map(|_| format!("{file} is revoked; install a certificate with a new key")),
        stale.map(|age_s| format!("the revocation list is {age_s} s old: the catalogue is unreachable")),
        trust.save_error().map(|error| format!("cannot save the revocation list: {error}")),
    ];
    warnings.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_trust::Fingerprint;

    #[test]
    fn a_stale_list_and_a_revoked_own_certificate_are_reported() {
        let trust = Trust::new(None);
        let key = Fingerprint([1; 32]);
        trust.merge([key], Some(0), 100);
        assert!(warnings(&trust, "node.pem", 160).is_empty());
        trust.describe(|credentials| credentials.key = Some(key));
        let text = warnings(&trust, "node.pem", 200).join("\n");
        assert!(text.contains("node.pem is revoked") && text.contains("is 100 s old"), "{text}");
    }
}
