//! Certificate reloading and expiry warnings.
//!
//! A thread polls the files once per second. Unreadable or unsuitable files are reported, and the previous certificates
//! stay in use.

use crate::certificate::{Certificate, day, now_s};
use crate::config::{Pem, TlsSection};
use crate::readiness::Warning;
use crate::revocations;
use crate::usage::{CERTIFICATE_EXPIRES, CERTIFICATE_URGENCY};
use evenkeel_trust::Trust;
use metrics::{Gauge, Label};
use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const DAY_S: i64 = 86_400;
/// Warning thresholds: the days before expiry, but at most 1/N of the lifetime. cert-manager renews at a third.
const THRESHOLDS: [(i64, i64); 3] = [(90, 4), (30, 6), (7, 12)];
/// The urgency level of the last threshold.
const URGENT: usize = THRESHOLDS.len();

/// Watches a process's certificates until dropped.
pub struct Renewal {
    warning: Warning,
    stop: Option<mpsc::Sender<Infallible>>,
    thread: Option<JoinHandle<()>>,
}

impl Renewal {
    /// Starts watching the certificates in use. `file` is the process's own certificate; `read` reads the set of files;
    /// `take` installs their content or returns why it is unsuitable.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn start(
        file: &Path,
        used: Pem,
        read: impl Fn() -> Result<Pem, String> + Send + 'static,
        take: impl FnMut(&Pem) -> Result<(), String> + Send + 'static,
    ) -> io::Result<Renewal> {
        Renewal::spawn(Watch::new(file, used, take), read)
    }

    /// Like [`Renewal::start`], for the certificate towards the cluster. Also reports on the revocation list, and calls
    /// `reload` at each poll for other secrets; its error becomes a warning.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn start_with_trust(
        section: &TlsSection,
        used: Pem,
        trust: Arc<Trust>,
        take: impl FnMut(&Pem) -> Result<(), String> + Send + 'static,
        reload: impl Fn(&Trust) -> Result<(), String> + Send + 'static,
    ) -> io::Result<Renewal> {
        trust.describe(|credentials| credentials.is_server = true);
        let mut watch = Watch::new(&section.certificate, used, take);
        let file = watch.file.clone();
        let files = section.clone();
        watch.other_warnings = Box::new(move |now_s| {
            revocations::publish(&trust, &file, now_s);
            revocations::warnings(&trust, &file, now_s).into_iter().chain(reload(&trust).err()).collect()
        });
        Renewal::spawn(watch, move || files.read().map_err(|error| error.to_string()))
    }

    fn spawn(
        mut watch: Watch<impl FnMut(&Pem) -> Result<(), String> + Send + 'static>,
        read: impl Fn() -> Result<Pem, String> + Send + 'static,
    ) -> io::Result<Renewal> {
        let warning = watch.warning.clone();
        watch.poll(read(), now_s());
        let (stop, stopped) = mpsc::channel();
        let run = move || {
            while matches!(stopped.recv_timeout(POLL_INTERVAL), Err(RecvTimeoutError::Timeout)) {
                watch.poll(read(), now_s());
            }
        };
        let thread = evenkeel_tasks::spawn_thread("certificates", run)?;
        Ok(Renewal { warning, stop: Some(stop), thread: Some(thread) })
    }

    /// The operator warning about the certificates.
    pub fn warning(&self) -> Warning {
        self.warning.clone()
    }
}

impl Drop for Renewal {
    fn drop(&mut self) {
        drop(self.stop.take());
        // A thread that has panicked has ended too.
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}

/// The state of one watched set of files.
struct Watch<Take> {
    /// Where the process's own certificate is.
    file: String,
    used: Pem,
    /// The certificate in that file that expires first; `None` if it is unreadable.
    expiring: Option<Certificate>,
    urgency: Gauge,
    take: Take,
    /// Why the files cannot be used as they are now.
    fault: Option<String>,
    fault_logged: bool,
    /// The urgency level last reported.
    reported: usize,
    left: Gauge,
    /// Called at each poll, with the Unix time.
    other_warnings: Box<dyn Fn(u64) -> Vec<String> + Send>,
    warning: Warning,
}

impl<Take: FnMut(&Pem) -> Result<(), String>> Watch<Take> {
    fn new(file: &Path, used: Pem, take: Take) -> Watch<Take> {
        let file = file.display().to_string();
        let expiring = first_expiry(&used);
        let urgency = CERTIFICATE_URGENCY.register_gauge(vec![Label::new("file", file.clone())]);
        let left = CERTIFICATE_EXPIRES.register_gauge(vec![Label::new("file", file.clone())]);
        let fault = None;
        let warning = Warning::default();
        let other_warnings = Box::new(|_| Vec::new());
        Watch {
            file,
            used,
            expiring,
            urgency,
            take,
            fault,
            fault_logged: false,
            reported: 0,
            left,
            other_warnings,
            warning,
        }
    }

    /// Processes the result of one poll.
    fn poll(&mut self, found: Result<Pem, String>, now_s: i64) {
        let fault = found.and_then(|found| self.renew(found)).err();
        // The files briefly mismatch while they are replaced one by one.
        let persists = fault.is_some() && fault == self.fault;
        let fault_text = fault.as_ref().filter(|_| persists).map(|reason| {
            format!("cannot load the renewed certificates: {reason}; the previous ones stay in use")
        });
        if let Some(text) = fault_text.as_ref().filter(|_| !self.fault_logged) {
            tracing::error!("{text}");
        }
        (self.fault, self.fault_logged) = (fault, persists);
        let mut lines: Vec<String> = fault_text.into_iter().chain(self.warn_of_expiry(now_s)).collect();
        lines.extend((self.other_warnings)(now_s.unsigned_abs()));
        self.warning.set((!lines.is_empty()).then(|| lines.join("\n")));
    }

    /// Installs the files' content if it has changed.
    fn renew(&mut self, found: Pem) -> Result<(), String> {
        if found == self.used {
            return Ok(());
        }
        (self.take)(&found)?;
        (self.expiring, self.reported) = (first_expiry(&found), 0);
        self.used = found;
        let ends = self.expiring.as_ref().map(|certificate| day(certificate.ends_s));
        tracing::info!(file = self.file, ends, "renewed certificates are in use");
        Ok(())
    }

    /// The expiry warning, if any. It is logged whenever its urgency increases.
    fn warn_of_expiry(&mut self, now_s: i64) -> Option<String> {
        let &Certificate { begins_s, ends_s, .. } = self.expiring.as_ref()?;
        self.left.set((ends_s - now_s) as f64);
        let urgency = urgency(ends_s - now_s, ends_s - begins_s);
        let text = expiry_text(&self.file, ends_s, now_s);
        self.urgency.set(urgency as f64);
        if urgency > self.reported {
            if urgency < URGENT {
                tracing::warn!("{text}");
            } else {
                tracing::error!("{text}");
            }
        }
        self.reported = urgency;
        (urgency > 0).then_some(text)
    }
}

/// The certificate of a chain that expires first.
fn first_expiry(pem: &Pem) -> Option<Certificate> {
    Certificate::read_all(&pem.certificate).ok()?.into_iter().min_by_key(|certificate| certificate.ends_s)
}

/// The number of warning thresholds passed, plus one once expired.
fn urgency(left_s: i64, lifetime_s: i64) -> usize {
    THRESHOLDS.iter().filter(|(days, divisor)| left_s <= (days * DAY_S).min(lifetime_s / divisor)).count()
        + usize::from(left_s < 0)
}

fn expiry_text(file: &str, ends_s: i64, now_s: i64) -> String {
    let day = day(ends_s);
    let left_s = ends_s - now_s;
    let left = match left_s / DAY_S {
        0 if left_s < 7200 => format!("{} minutes", left_s / 60),
        0 | 1 => format!("{} hours", left_s / 3600),
        days => format!("{days} days"),
    };
    if left_s < 0 {
        format!(
            "the certificate {file} expired on {day}: new connections with it fail; renew it (`evenkeel certs renew`)"
        )
    } else {
        format!("the certificate {file} expires in {left}, on {day}; renew it (`evenkeel certs renew`)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};
    use std::cell::RefCell;

    /// A certificate that expires at the end of `year`.
    fn pem(year: i32) -> Pem {
        let mut params = CertificateParams::new(vec!["node.evenkeel".to_owned()]).unwrap();
        params.not_after = date_time_ymd(year, 12, 31);
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap().pem().into_bytes();
        Pem { ca: Vec::new(), certificate, key: key.serialize_pem().into_bytes() }
    }

    fn copy(pem: &Pem) -> Pem {
        Pem { ca: pem.ca.clone(), certificate: pem.certificate.clone(), key: pem.key.clone() }
    }

    /// So many days before the end of 2030.
    fn before(days: i64) -> i64 {
        date_time_ymd(2030, 12, 31).unix_timestamp() - days * DAY_S
    }

    #[test]
    fn expiry_is_reported_at_three_thresholds_and_once_expired() {
        let used = pem(2030);
        let mut watch = Watch::new(Path::new("node.pem"), copy(&used), |_: &Pem| Ok(()));
        let mut poll_at = |days| {
            watch.poll(Ok(copy(&used)), before(days));
            (watch.reported, watch.warning.get().unwrap_or_default())
        };
        assert_eq!(poll_at(91), (0, String::new()));
        for (days, urgency) in [(90, 1), (31, 1), (30, 2), (8, 2), (7, 3), (2, 3)] {
            let text = format!("the certificate node.pem expires in {days} days, on 2030-12-31; ");
            let shown = poll_at(days);
            assert!(shown.0 == urgency && shown.1.starts_with(&text), "{shown:?}");
        }
        assert!(poll_at(1).1.contains("expires in 24 hours"));
        let (urgency, text) = poll_at(-1);
        assert_eq!(urgency, URGENT + 1);
        assert!(text.starts_with("the certificate node.pem expired on 2030-12-31: "), "{text}");
    }

    #[test]
    fn warnings_scale_with_a_short_lifetime() {
        assert_eq!([24, 8, 6, 4, 2, -1].map(|hours| urgency(hours * 3600, DAY_S)), [0, 0, 1, 2, 3, 4]);
    }

    #[test]
    fn persistently_invalid_files_are_reported_and_valid_ones_loaded() {
        let used = pem(2030);
        let renewed = pem(2032);
        let taken = RefCell::new(0);
        let take = |pem: &Pem| {
            if pem.key == renewed.key {
                *taken.borrow_mut() += 1;
                Ok(())
            } else {
                Err("the key belongs to another certificate".to_owned())
            }
        };
        let mut watch = Watch::new(Path::new("node.pem"), copy(&used), take);
        let half = || Ok(Pem { certificate: renewed.certificate.clone(), ..copy(&used) });
        watch.poll(half(), before(1));
        let shown = watch.warning.get().unwrap();
        assert!(
            shown.starts_with("the certificate node.pem expires"),
            "the second file may be on its way: {shown}"
        );
        watch.poll(half(), before(1));
        let shown = watch.warning.get().unwrap();
        let expected = "cannot load the renewed certificates: the key belongs to another certificate; ";
        assert!(shown.starts_with(expected) && shown.lines().count() == 2, "{shown}");
        for _ in 0..2 {
            watch.poll(Ok(copy(&renewed)), before(1));
            assert_eq!((watch.warning.get(), *taken.borrow()), (None, 1));
        }
        watch.poll(Err("tls.key = node.key: gone".to_owned()), before(1));
        assert_eq!((watch.warning.get(), watch.used == renewed), (None, true));
    }
}
