//! Replaces leaked keys in the CA directory. Every step can be repeated after an interruption.

use super::{BundleError, Bundles, CA_FILE, CA_KEY_FILE, ca_error, file_error, find, read, write};
use crate::ca::{CA_DAYS, Validity, is_role};
use evenkeel_process::Certificate;
use evenkeel_trust::Fingerprint;
use std::fs;
use std::path::{Path, PathBuf};

const CROSS_CERTIFICATE: &str = "ca.cross";
const PEM_END: &str = "-----END CERTIFICATE-----";
/// A certificate that lasts longer than this was issued without expiry.
const DAYS_MAX: u32 = 36_500;

/// Whether a certificate is for connections to the cluster, and not for HTTPS.
pub fn has_role(certificate: &Certificate) -> bool {
    certificate.names.iter().any(|name| is_role(name))
}

/// Atomically replaces a file that a service may be using, keeping its owner and mode. A new file is private.
pub fn overwrite(path: &Path, text: &str) -> Result<(), BundleError> {
    write(&path.canonicalize().unwrap_or_else(|_| path.to_owned()), text)
}

/// The validity period that a certificate was issued with.
fn validity_of(certificate: &Certificate) -> Validity {
    // It was backdated by a day.
    let days = u32::try_from(((certificate.ends_s - certificate.begins_s) / 86_400 - 1).max(1));
    days.ok().filter(|days| *days <= DAYS_MAX).map_or(Validity::Always, Validity::Days)
}

impl Bundles {
    /// Gives a certificate file a new key, for the same names and an equally long period.
    pub fn reissue(&self, path: &Path, certificate: &Certificate) -> Result<(), BundleError> {
        let identity = self.authority.reissue(certificate, validity_of(certificate));
        let identity = identity.map_err(ca_error(&self.directory))?;
        overwrite(&path.with_extension("key"), &identity.key)?;
        overwrite(path, &self.chained(identity.certificate))
    }

    /// Switches to a new CA, unless a replacement is under way, and makes every `ca.pem` trust both.
    pub fn begin_replacement(&mut self) -> Result<(), BundleError> {
        if self.cross_certificate().is_none() {
            let successor = self.authority.successor(Validity::Days(CA_DAYS));
            let (successor, cross) = successor.map_err(ca_error(&self.directory))?;
            write(&self.directory.join(CROSS_CERTIFICATE), &cross)?;
            overwrite(&self.directory.join(CA_FILE), successor.certificates())?;
            // This commits the switch.
            overwrite(&self.directory.join(CA_KEY_FILE), &successor.key())?;
            self.authority = successor;
        }
        self.write_trusted(self.authority.certificates())
    }

    /// The names of the old and the new CA, during a replacement.
    pub fn replacement(&self) -> Option<(Fingerprint, Fingerprint)> {
        let cross = self.cross_certificate()?;
        Fingerprint::of_issuer(cross.as_bytes()).zip(Fingerprint::of_subjects(cross.as_bytes()).pop())
    }

    /// The certificates that the old CA has signed.
    pub fn signed_by_old(&self) -> Result<Vec<(PathBuf, Certificate)>, BundleError> {
        let (mut old, mut found) = (read(&self.directory.join(CA_FILE))?, find(&self.directory)?);
        old.retain(|authority| self.is_old(&authority.der));
        found.retain(|(_, leaf)| !leaf.is_ca && old.iter().any(|old| leaf.is_signed_by(old)));
        Ok(found)
    }

    /// A machine's `ca.pem`, then its keys and certificates from the current CA.
    pub fn files_of(&self, machine: &str) -> Result<Vec<PathBuf>, BundleError> {
        let bundle = self.bundle(machine)?;
        let pairs =
            self.signed(&bundle)?.into_iter().flat_map(|(path, _)| [path.with_extension("key"), path]);
        Ok([bundle.join(CA_FILE)].into_iter().chain(pairs).filter(|path| path.exists()).collect())
    }

    /// Removes the old CA from every `ca.pem`.
    pub fn distrust_old(&self) -> Result<(), BundleError> {
        let blocks = self.authority.certificates().split_inclusive(PEM_END);
        self.write_trusted(&blocks.filter(|block| !self.is_old(block.as_bytes())).collect::<String>())
    }

    /// Marks the replacement as complete.
    pub fn end_replacement(self) -> Result<(), BundleError> {
        let path = self.directory.join(CROSS_CERTIFICATE);
        fs::remove_file(&path).map_err(file_error(&path))
    }

    /// Appends the cross-certificate during a replacement. HTTPS clients would reject it for the old CA's path length.
    pub(super) fn chained(&self, pem: String) -> String {
        let is_internal = Certificate::read_all(pem.as_bytes()).is_ok_and(|all| all.iter().any(has_role));
        pem + &self.cross_certificate().filter(|_| is_internal).unwrap_or_default()
    }

    fn cross_certificate(&self) -> Option<String> {
        let pem = fs::read_to_string(self.directory.join(CROSS_CERTIFICATE)).ok()?;
        self.authority.is_subject_of(Certificate::read_all(pem.as_bytes()).ok()?.first()?).then_some(pem)
    }

    fn is_old(&self, authority: &[u8]) -> bool {
        self.replacement().is_some_and(|(old, _)| Fingerprint::of_subjects(authority).contains(&old))
    }

    fn write_trusted(&self, pem: &str) -> Result<(), BundleError> {
        let mut found = find(&self.directory)?;
        found.retain(|(path, authority)| path.ends_with(CA_FILE) && self.is_old(&authority.der));
        found.iter().try_for_each(|(path, _)| overwrite(path, pem))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::Owner;
    use evenkeel_process::certificate::{check, now_s};

    #[test]
    fn old_and_new_files_accept_each_other_until_the_old_ca_is_dropped() {
        let directory = tempfile::tempdir().unwrap();
        let (directory, term) = (directory.path(), Validity::Days(10));
        let files =
            Bundles::create(directory, Validity::Always).unwrap().add("a", &Owner::Router, term).unwrap();
        let contents = || [&files.ca, &files.certificate].map(|path| fs::read(path).unwrap());
        let accepts = |ca: &[u8], certificate: &[u8]| check(ca, certificate, now_s()).is_ok();
        for added in ["b", "c"] {
            let [old_ca, old] = contents();
            Bundles::open(directory).unwrap().begin_replacement().unwrap();
            let mut bundles = Bundles::open(directory).unwrap();
            bundles.begin_replacement().unwrap();
            assert_eq!(read(&files.ca).unwrap().len(), 2, "the second call resumes the first");
            for (path, certificate) in bundles.signed_by_old().unwrap() {
                assert_eq!(validity_of(&certificate), term);
                bundles.reissue(&path, &certificate).unwrap();
            }
            let [both, new] = contents();
            assert_ne!(Fingerprint::of_key(&old), Fingerprint::of_key(&new));
            assert!(accepts(&old_ca, &new) && accepts(&both, &old) && accepts(&both, &new));
            let added = bundles.add(added, &Owner::Router, term).unwrap();
            assert!(accepts(&old_ca, &fs::read(added.certificate).unwrap()));
            bundles.distrust_old().unwrap();
            bundles.end_replacement().unwrap();
            let [new_ca, new] = contents();
            assert!(accepts(&new_ca, &new) && !accepts(&new_ca, &old));
        }
    }
}
