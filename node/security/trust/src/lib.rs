//! Which peers a process still trusts: its revocation list, and the credentials that it has loaded.
//!
//! Nodes copy the list from the catalogue, and all other processes poll nodes for it. It only grows, so a stale source
//! cannot undo a revocation. Each poll carries the caller's [`Credentials`], so that a command can wait until a secret is
//! unused before it retires it. Nothing here is on the request path.
//!
//! [`plain_http`] says when a network may be trusted without TLS.

mod credentials;
mod departures;
mod file;
mod fingerprint;
pub mod plain_http;

pub use credentials::{Credentials, Registry, RouterSettings, UnenforcedUse};
pub use departures::{DEPARTURES_PREFIX, Departures, MACHINE_PREFIX, machine_setting, split_machine_setting};
pub use file::default_path;
pub use fingerprint::Fingerprint;

use evenkeel_model::cold::SortedSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

/// The prefix of the catalogue's security rows that revoke a key. Its [`Fingerprint`] follows.
pub const REVOKED_PREFIX: &str = "revoked/";
/// An unchanged list is saved at this interval, to keep its age across restarts.
const SAVE_INTERVAL_S: u64 = 60;

/// The state that a process's connections share.
pub struct Trust {
    id: u64,
    file: Option<PathBuf>,
    state: Mutex<State>,
    /// Held while the file is written.
    saving: Mutex<()>,
    epoch: watch::Sender<u64>,
}

#[derive(Default)]
struct State {
    list: List,
    saved_s: u64,
    save_error: Option<String>,
    credentials: Credentials,
}

#[derive(Clone, Default)]
struct List {
    keys: SortedSet<Fingerprint>,
    /// When it last matched the catalogue, in Unix seconds.
    confirmed_s: Option<u64>,
}

impl Trust {
    /// Starts with the list in `file`, if there is one, and saves changes there.
    pub fn new(file: Option<PathBuf>) -> Arc<Trust> {
        let list = file.as_deref().map(file::read).unwrap_or_default();
        let state = Mutex::new(State { saved_s: list.confirmed_s.unwrap_or(0), list, ..State::default() });
        let id = getrandom::u64().unwrap_or_default();
        Arc::new(Trust { id, file, state, saving: Mutex::default(), epoch: watch::Sender::new(0) })
    }

    /// Identifies this process in a [`Registry`].
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Whether certificates for this key must be rejected.
    pub fn is_revoked(&self, key: Fingerprint) -> bool {
        lock(&self.state).list.keys.contains(&key)
    }

    pub fn revoked(&self) -> Vec<Fingerprint> {
        lock(&self.state).list.keys.iter().copied().collect()
    }

    /// Equal for equal lists, and 0 for an empty one.
    pub fn digest(&self) -> u64 {
        let prefix = |key: &Fingerprint| u64::from_le_bytes(*key.0.first_chunk().expect("32 bytes"));
        lock(&self.state).list.keys.iter().map(prefix).fold(0, u64::wrapping_add)
    }

    /// Seconds since the list last matched the catalogue, if it ever has.
    pub fn age_s(&self, now_s: u64) -> Option<u64> {
        lock(&self.state).list.confirmed_s.map(|confirmed_s| now_s.saturating_sub(confirmed_s))
    }

    /// Why the list could not be saved last time.
    pub fn save_error(&self) -> Option<String> {
        lock(&self.state).save_error.clone()
    }

    /// Adds the keys of a list of this age. Does not block: another thread writes the file.
    pub fn merge(
        self: &Arc<Self>,
        keys: impl IntoIterator<Item = Fingerprint>,
        age_s: Option<u64>,
        now_s: u64,
    ) {
        let mut state = lock(&self.state);
        let list = &mut state.list;
        let confirmed_s = age_s.map(|age_s| now_s.saturating_sub(age_s));
        let count = list.keys.len();
        list.keys.extend(keys);
        // The clock may have been set back.
        list.confirmed_s = list.confirmed_s.min(Some(now_s)).max(confirmed_s);
        let has_grown = list.keys.len() > count;
        if has_grown {
            self.epoch.send_modify(|_| {});
        }
        let is_due = has_grown || count > 0 && now_s.abs_diff(state.saved_s) >= SAVE_INTERVAL_S;
        if is_due && self.file.is_some() {
            state.saved_s = now_s;
            let trust = Arc::clone(self);
            if let Err(error) = std::thread::Builder::new().spawn(move || trust.save()) {
                state.save_error = Some(error.to_string());
            }
        }
    }

    /// Writes the list to its file, unless it is empty. Blocks.
    pub fn save(&self) {
        let _saving = lock(&self.saving);
        let list = lock(&self.state).list.clone();
        let Some(path) = self.file.as_ref().filter(|_| !list.keys.is_empty()) else { return };
        let error = file::write(path, &list, self.id).err();
        lock(&self.state).save_error = error.map(|error| format!("{}: {error}", path.display()));
    }

    /// Signals new revocations and certificates. The value is an epoch that rises when a CA is no longer trusted:
    /// connections of earlier epochs may rest on that CA, and must close.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.epoch.subscribe()
    }

    /// Records the CAs and the certificate, each in PEM or DER, once new connections use them.
    pub fn loaded(&self, ca: &[u8], certificate: &[u8]) {
        let authorities = Fingerprint::of_subjects(ca);
        let credentials = &mut lock(&self.state).credentials;
        // CAs may share a name, so compare their keys.
        let keys = Fingerprint::of_authority_keys(ca);
        let is_dropped = credentials.authority_keys.iter().any(|key| !keys.contains(key));
        (credentials.authorities, credentials.authority_keys) = (authorities, keys);
        credentials.key = Fingerprint::of_key(certificate);
        credentials.issuer = Fingerprint::of_issuer(certificate);
        self.epoch.send_modify(|epoch| *epoch += u64::from(is_dropped));
    }

    /// What this process reports.
    pub fn credentials(&self) -> Credentials {
        Credentials { compares_arns: true, ..lock(&self.state).credentials.clone() }
    }

    /// The keys of the CAs that this process trusts.
    pub fn authority_keys(&self) -> Vec<Fingerprint> {
        lock(&self.state).credentials.authority_keys.clone()
    }

    /// Changes what this process reports.
    pub fn describe(&self, change: impl FnOnce(&mut Credentials)) {
        change(&mut lock(&self.state).credentials);
    }

    /// Names this process in reports, by its role and host.
    pub fn set_role(&self, role: &str) {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname");
        let host = host.as_deref().map_or("an unknown host", str::trim);
        self.describe(|credentials| credentials.process = format!("{role} on {host}"));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: [Fingerprint; 2] = [Fingerprint([1; 32]), Fingerprint([2; 32])];

    #[test]
    fn a_stale_source_neither_undoes_a_revocation_nor_ages_the_list() {
        let trust = Trust::new(None);
        let changes = trust.changes();
        assert_eq!((trust.digest(), trust.age_s(100)), (0, None));
        trust.merge(KEYS, Some(2), 100);
        trust.merge([KEYS[0]], Some(50), 101);
        trust.merge([], None, 102);
        assert_eq!((trust.revoked(), trust.age_s(103)), (KEYS.to_vec(), Some(5)));
        assert!(changes.has_changed().unwrap() && *changes.borrow() == 0);
    }

    #[test]
    fn the_list_and_its_age_survive_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("list");
        let trust = Trust::new(Some(path.clone()));
        trust.save();
        assert!(!path.exists(), "an empty list needs no file");
        trust.merge(KEYS, Some(0), 100);
        trust.save();
        let restarted = Trust::new(Some(path));
        assert_eq!((restarted.revoked(), restarted.age_s(160)), (KEYS.to_vec(), Some(60)));
    }

    #[test]
    fn a_damaged_or_unwritable_file_stops_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("list");
        std::fs::write(&path, [b"confirmed 9\n\xff\n", KEYS[1].to_string().as_bytes()].concat()).unwrap();
        let damaged = Trust::new(Some(path.clone()));
        assert_eq!((damaged.revoked(), damaged.age_s(10)), (vec![KEYS[1]], None));
        let unwritable = Trust::new(Some(path.join("below")));
        unwritable.merge(KEYS, Some(0), 100);
        unwritable.save();
        assert!(unwritable.is_revoked(KEYS[0]) && unwritable.save_error().unwrap().contains("below"));
    }

    #[test]
    fn only_dropping_a_ca_starts_an_epoch() {
        let [old, new] = [(); 2].map(|()| rcgen::generate_simple_self_signed([]).unwrap().cert.pem());
        let trust = Trust::new(None);
        let both = format!("{new}{old}");
        for (ca, epoch) in [(&old, 0), (&both, 0), (&new, 1), (&new, 1)] {
            trust.loaded(ca.as_bytes(), old.as_bytes());
            assert_eq!(*trust.changes().borrow(), epoch);
        }
    }
}
