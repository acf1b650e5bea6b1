//! Throw-away identities for a local cluster: one certificate per node and role.
//!
//! All identities, including those of future nodes, are created with the cluster directory. The CA key is kept, so that
//! `evenkeel certs` can issue certificates for users.

use crate::ca::{AuthorityError, CertificateAuthority, Identity, Owner, Validity};
use evenkeel_driver::{create_dir, write_file};
use evenkeel_model::NodeId;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Nodes that get an identity in a cluster on this machine, numbered from 1: `node-<number>.pem` and
/// `node-<number>.key`.
pub const NODES: u32 = 16;
pub const CA_FILE: &str = "ca.pem";

#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("{}: {source}", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("certificates: {0}")]
    Sign(#[from] AuthorityError),
}

#[derive(Clone, Debug)]
pub struct IdentityFiles {
    pub ca: PathBuf,
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// The files of an identity under a directory: that of a role, or of a node by [`node`].
pub fn files(directory: &Path, role: &str) -> IdentityFiles {
    IdentityFiles {
        ca: directory.join(CA_FILE),
        certificate: directory.join(format!("{role}.pem")),
        key: directory.join(format!("{role}.key")),
    }
}

pub fn node(id: u32) -> String {
    format!("node-{id}")
}

/// Whether a directory holds the identities that [`create`] creates for [`NODES`] nodes. Earlier versions did not create
/// the metadata server identity, which few clusters need.
pub fn exist(directory: &Path, needs_metadata: bool) -> bool {
    let has = |name: &str| files(directory, name).key.exists();
    // The CA certificate is written last.
    directory.join(CA_FILE).exists() && has(&node(NODES)) && (!needs_metadata || has(Owner::Metadata.file()))
}

/// Creates a CA and an identity for each role and for `nodes` nodes, readable by the owner only. Replaces existing
/// identities.
pub fn create(directory: &Path, nodes: u32) -> Result<(), CertificateError> {
    let fault = |path: &Path| {
        let path = path.to_owned();
        move |source| CertificateError::Write { path, source }
    };
    create_dir(directory).map_err(fault(directory))?;
    fs::set_permissions(directory, fs::Permissions::from_mode(0o700)).map_err(fault(directory))?;
    let of_authority = directory.join(CA_FILE);
    match fs::remove_file(&of_authority) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(fault(&of_authority)(error)),
        _ => {}
    }
    let authority = CertificateAuthority::create(Validity::Always)?;
    let roles = [Owner::Router, Owner::Metadata, Owner::Operator, Owner::Admin];
    let roles = roles.map(|owner| (owner.file().to_owned(), owner));
    let nodes = (1..=nodes).map(|id| (node(id), Owner::Node(NodeId(id))));
    for (name, owner) in roles.into_iter().chain(nodes) {
        let Identity { certificate, key } = authority.issue(&owner, Validity::Always)?;
        let paths = files(directory, &name);
        write(&paths.certificate, &certificate)?;
        write(&paths.key, &key)?;
    }
    write(&directory.join("ca.key"), &authority.key())?;
    write(&of_authority, authority.certificates())
}

fn write(path: &Path, text: &str) -> Result<(), CertificateError> {
    let fault = |source| CertificateError::Write { path: path.to_owned(), source };
    write_file(path, text.as_bytes()).map_err(fault)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_directories_get_new_identities_only_for_metadata_servers() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        create(directory, NODES).unwrap();
        assert!(exist(directory, true));
        fs::remove_file(files(directory, Owner::Metadata.file()).key).unwrap();
        assert!(exist(directory, false) && !exist(directory, true));
        fs::remove_file(directory.join(CA_FILE)).unwrap();
        assert!(!exist(directory, false), "making them was interrupted");
    }
}
