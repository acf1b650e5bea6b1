//! The CA directory, with one subdirectory of certificates and keys per machine.
//!
//! ```text
//! DIR/ca.pem              the trusted CA certificates
//! DIR/ca.key              the CA's private key, which allows impersonating any role
//! DIR/ca.cross            while the CA is being replaced: the new CA's certificate, signed by the old one
//! DIR/MACHINE/ca.pem      a copy
//! DIR/MACHINE/node.pem    the node's certificate, and node.key; also metadata, router, client and http
//! ```

mod replacement;

pub use replacement::{has_role, overwrite};

use crate::ca::{AuthorityError, CertificateAuthority, Identity, Owner, Validity};
use crate::certificates::{CA_FILE, IdentityFiles, files};
use evenkeel_driver::{create_dir, write_file};
use evenkeel_model::NodeId;
use evenkeel_model::cold::IndirectSort;
use evenkeel_process::Certificate;
use evenkeel_process::certificate::UnusableCertificate;
use evenkeel_quic::{ANY_NODE, certificate_identity};
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

const CA_KEY_FILE: &str = "ca.key";

#[derive(Debug, thiserror::Error)]
pub enum BundleError {
    /// A file or directory cannot be read or written.
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{} contains no CA; create one with `evenkeel certs init`", directory.display())]
    NoCa { directory: PathBuf },
    #[error("{}: {source}", directory.display())]
    Authority { directory: PathBuf, source: AuthorityError },
    /// The file already exists and may be in use.
    #[error("{} already exists; use `evenkeel certs renew` to renew certificates", path.display())]
    Exists { path: PathBuf },
    /// The machine name is not a valid directory name.
    #[error("{name:?} cannot be the name of a machine's directory")]
    Machine { name: String },
    #[error("{}: {source}", path.display())]
    Unusable { path: PathBuf, source: UnusableCertificate },
}

/// A CA and the certificates it has issued to machines.
pub struct Bundles {
    directory: PathBuf,
    authority: CertificateAuthority,
}

impl Bundles {
    /// Creates a CA in a directory that only its owner can read.
    ///
    /// # Errors
    /// See [`BundleError`]; an existing CA is not overwritten.
    pub fn create(directory: &Path, term: Validity) -> Result<Bundles, BundleError> {
        let (certificates, key) = (directory.join(CA_FILE), directory.join(CA_KEY_FILE));
        check_absent(&[&certificates, &key])?;
        create_dir(directory).map_err(file_error(directory))?;
        let owned = fs::Permissions::from_mode(0o700);
        fs::set_permissions(directory, owned).map_err(file_error(directory))?;
        let authority = CertificateAuthority::create(term).map_err(ca_error(directory))?;
        write(&key, &authority.key())?;
        write(&certificates, authority.certificates())?;
        Ok(Bundles { directory: directory.to_owned(), authority })
    }

    pub fn open(directory: &Path) -> Result<Bundles, BundleError> {
        let read = |name| {
            let path = directory.join(name);
            fs::read_to_string(&path).map_err(|source| match source.kind() {
                io::ErrorKind::NotFound => BundleError::NoCa { directory: directory.to_owned() },
                _ => BundleError::File { path, source },
            })
        };
        let authority = CertificateAuthority::open(read(CA_FILE)?, &read(CA_KEY_FILE)?);
        let authority = authority.map_err(ca_error(directory))?;
        Ok(Bundles { directory: directory.to_owned(), authority })
    }

    /// Expiry of the CA, and so of all its certificates, in Unix seconds.
    pub fn ends_s(&self) -> i64 {
        self.authority.ends_s()
    }

    /// The directory of a machine's files.
    ///
    /// # Errors
    /// [`BundleError::Machine`].
    pub fn bundle(&self, machine: &str) -> Result<PathBuf, BundleError> {
        let mut parts = Path::new(machine).components();
        match (parts.next(), parts.next()) {
            (Some(Component::Normal(name)), None) if name == machine => Ok(self.directory.join(machine)),
            _ => Err(BundleError::Machine { name: machine.to_owned() }),
        }
    }

    /// Whether a machine has a certificate for this role, from any CA.
    ///
    /// # Errors
    /// [`BundleError::Machine`].
    pub fn has(&self, machine: &str, owner: &Owner) -> Result<bool, BundleError> {
        Ok(files(&self.bundle(machine)?, owner.file()).certificate.exists())
    }

    /// Issues a certificate and key for a machine.
    ///
    /// # Errors
    /// See [`BundleError`]; existing files are not overwritten.
    pub fn add(&self, machine: &str, owner: &Owner, term: Validity) -> Result<IdentityFiles, BundleError> {
        let bundle = self.bundle(machine)?;
        let issued = files(&bundle, owner.file());
        check_absent(&[&issued.certificate, &issued.key])?;
        let identity = self.authority.issue(owner, term).map_err(ca_error(&self.directory))?;
        let Identity { certificate, key } = identity;
        create_dir(&bundle).map_err(file_error(&bundle))?;
        write(&issued.ca, self.authority.certificates())?;
        write(&issued.key, &key)?;
        write(&issued.certificate, &self.chained(certificate))?;
        Ok(issued)
    }

    /// The machines that have certificates from this CA.
    pub fn machines(&self) -> Result<Vec<String>, BundleError> {
        let mut machines = Vec::new();
        for path in entries(&self.directory)?.into_iter().filter(|path| path.is_dir()) {
            let has_any = !self.signed(&path)?.is_empty();
            let name = path.file_name().and_then(|name| name.to_str()).filter(|_| has_any);
            machines.extend(name.map(str::to_owned));
        }
        Ok(machines)
    }

    /// Renews a machine's certificates for their existing keys and returns the rewritten files. Skips certificates from
    /// other CAs, and those that have ended.
    pub fn renew(
        &self,
        machine: &str,
        term: Validity,
        has_ended: impl Fn(&Path, &Certificate) -> bool,
    ) -> Result<Vec<PathBuf>, BundleError> {
        let bundle = self.bundle(machine)?;
        let ca = bundle.join(CA_FILE);
        let mut renewed = Vec::new();
        for (path, certificate) in self.signed(&bundle)? {
            if has_ended(&path, &certificate) {
                continue;
            }
            let certificate = self.authority.renew(&certificate, term);
            write(&path, &self.chained(certificate.map_err(ca_error(&self.directory))?))?;
            renewed.push(path);
        }
        write(&ca, self.authority.certificates())?;
        renewed.insert(0, ca);
        Ok(renewed)
    }

    /// Deletes a machine's certificate and key, if it has them.
    pub fn remove(&self, machine: &str, owner: &Owner) -> Result<(), BundleError> {
        let IdentityFiles { certificate, key, .. } = files(&self.bundle(machine)?, owner.file());
        [key, certificate].iter().try_for_each(|path| match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(file_error(path)(error)),
            _ => Ok(()),
        })
    }

    /// A machine's certificate for this role, if it has one.
    pub fn certificate(&self, machine: &str, owner: &Owner) -> Result<Option<Certificate>, BundleError> {
        let path = files(&self.bundle(machine)?, owner.file()).certificate;
        Ok(if path.exists() { read(&path)?.into_iter().next() } else { None })
    }

    /// The files in a directory whose first certificate was issued by this CA.
    fn signed(&self, directory: &Path) -> Result<Vec<(PathBuf, Certificate)>, BundleError> {
        let mut signed = Vec::new();
        for path in entries(directory)?.into_iter().filter(|path| is_pem(path)) {
            let first = read(&path)?.into_iter().next();
            signed.extend(first.filter(|first| self.authority.has_signed(first)).map(|first| (path, first)));
        }
        Ok(signed)
    }
}

/// The certificates in a file, or in the `*.pem` files of a directory and its subdirectories.
pub fn find(path: &Path) -> Result<Vec<(PathBuf, Certificate)>, BundleError> {
    let paths = if path.is_dir() {
        let (directories, mut here): (Vec<_>, Vec<_>) =
            entries(path)?.into_iter().partition(|path| path.is_dir());
        for directory in directories {
            here.extend(entries(&directory)?);
        }
        here.into_iter().filter(|path| is_pem(path)).collect()
    } else {
        vec![path.to_owned()]
    };
    let mut found = Vec::new();
    for path in paths {
        found.extend(read(&path)?.into_iter().map(|certificate| (path.clone(), certificate)));
    }
    Ok(found)
}

/// The node that a certificate is for, unless all nodes share it.
pub fn named_node(certificate: &Certificate) -> Option<NodeId> {
    let (_, node) = certificate_identity(&certificate.der).ok()?;
    node.filter(|&node| node != ANY_NODE)
}

fn is_pem(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "pem")
}

/// The certificates of a file; none if it holds something else in PEM, such as a key.
fn read(path: &Path) -> Result<Vec<Certificate>, BundleError> {
    let bytes = fs::read(path).map_err(file_error(path))?;
    match Certificate::read_all(&bytes) {
        Err(UnusableCertificate::Empty) => Ok(Vec::new()),
        result => result.map_err(|source| BundleError::Unusable { path: path.to_owned(), source }),
    }
}

/// The directory's entries, sorted by name.
fn entries(directory: &Path) -> Result<Vec<PathBuf>, BundleError> {
    let read = fs::read_dir(directory).map_err(file_error(directory))?;
    let paths: io::Result<Vec<PathBuf>> = read.map(|entry| entry.map(|entry| entry.path())).collect();
    let mut paths = paths.map_err(file_error(directory))?;
    paths.sort_indirect();
    Ok(paths)
}

fn check_absent(paths: &[&PathBuf]) -> Result<(), BundleError> {
    match paths.iter().find(|path| path.exists()) {
        Some(path) => Err(BundleError::Exists { path: path.to_path_buf() }),
        None => Ok(()),
    }
}

fn write(path: &Path, text: &str) -> Result<(), BundleError> {
    write_file(path, text.as_bytes()).map_err(file_error(path))
}

fn file_error(path: &Path) -> impl FnOnce(io::Error) -> BundleError {
    let path = path.to_owned();
    move |source| BundleError::File { path, source }
}

fn ca_error(directory: &Path) -> impl FnOnce(AuthorityError) -> BundleError {
    let directory = directory.to_owned();
    move |source| BundleError::Authority { directory, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    fn read_cert(path: &Path) -> Certificate {
        read(path).unwrap().remove(0)
    }

    #[test]
    fn each_machine_gets_its_own_directory_without_overwriting() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("certs");
        assert!(matches!(Bundles::open(&directory), Err(BundleError::NoCa { .. })));
        let made = Bundles::create(&directory, Validity::Days(1000)).unwrap();
        assert_eq!((mode(&directory), mode(&directory.join("ca.key"))), (0o700, 0o600));
        assert!(matches!(Bundles::create(&directory, Validity::Days(1000)), Err(BundleError::Exists { .. })));
        let node = Owner::Node(NodeId(1));
        let files = made.add("alpha", &node, Validity::Days(10)).unwrap();
        assert_eq!((mode(&files.key), mode(&files.certificate)), (0o600, 0o600));
        assert_eq!(fs::read(&files.ca).unwrap(), fs::read(directory.join("ca.pem")).unwrap());
        let opened = Bundles::open(&directory).unwrap();
        assert!(matches!(opened.add("alpha", &node, Validity::Days(10)), Err(BundleError::Exists { .. })));
        opened.add("alpha", &Owner::Router, Validity::Days(10)).unwrap();
        opened.add("beta", &Owner::Node(NodeId(2)), Validity::Days(10)).unwrap();
        assert_eq!(opened.machines().unwrap(), ["alpha", "beta"]);
        for name in ["", ".", "..", "a/b", "/a", "alpha/"] {
            let refused = opened.add(name, &node, Validity::Days(10));
            assert!(matches!(refused, Err(BundleError::Machine { .. })), "{name:?}");
        }
    }

    #[test]
    fn renewing_needs_no_keys_and_leaves_others_alone() {
        let directory = tempfile::tempdir().unwrap();
        let bundles =
            Bundles::create(directory.path().join("certs").as_path(), Validity::Days(1000)).unwrap();
        let node = bundles.add("alpha", &Owner::Node(NodeId(1)), Validity::Days(10)).unwrap();
        fs::remove_file(&node.key).unwrap();
        let external = bundles.bundle("alpha").unwrap().join("http.pem");
        let of_others = rcgen::generate_simple_self_signed(vec!["db.example.com".to_owned()]).unwrap();
        fs::write(&external, of_others.cert.pem()).unwrap();
        let old = read_cert(&node.certificate);
        let without_removed = bundles
            .renew("alpha", Validity::Days(20), |_, found| named_node(found) == Some(NodeId(1)))
            .unwrap();
        assert_eq!(
            (without_removed, read_cert(&node.certificate).ends_s),
            (vec![node.ca.clone()], old.ends_s)
        );
        let renewed = bundles.renew("alpha", Validity::Days(20), |_, _| false).unwrap();
        assert_eq!(renewed, [node.ca.clone(), node.certificate.clone()]);
        assert!(read_cert(&node.certificate).ends_s > old.ends_s);
        assert_eq!(read_cert(&node.certificate).public_key, old.public_key);
        assert_eq!(fs::read_to_string(&external).unwrap(), of_others.cert.pem());
        assert!(matches!(
            bundles.renew("gamma", Validity::Days(20), |_, _| false),
            Err(BundleError::File { .. })
        ));
    }

    #[test]
    fn all_certificates_of_a_directory_are_found() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("certs");
        let bundles = Bundles::create(&directory, Validity::Always).unwrap();
        bundles.add("alpha", &Owner::Client, Validity::Days(10)).unwrap();
        fs::write(directory.join("key.pem"), bundles.authority.key()).unwrap();
        let found = find(&directory).unwrap();
        let names: Vec<_> = found.iter().map(|(path, _)| path.strip_prefix(&directory).unwrap()).collect();
        assert_eq!(names, ["ca.pem", "alpha/ca.pem", "alpha/client.pem"].map(Path::new));
        assert_eq!(find(&directory.join("alpha/client.pem")).unwrap().len(), 1);
        fs::write(directory.join("noise.pem"), "noise").unwrap();
        assert!(matches!(find(&directory), Err(BundleError::Unusable { .. })));
    }
}
