//! Checks that a node or metadata server cannot read the users.key of a router on the same machine.

use crate::config::{self, Kind};
use evenkeel_driver::diagnostics::{Fault, Finding};
use evenkeel_process::Overrides;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

#[derive(Clone, Copy)]
struct Access {
    uid: u32,
    gid: u32,
    mode: u32,
}

impl Access {
    fn of(path: &Path) -> Option<Access> {
        let file = path.metadata().ok()?;
        Some(Access { uid: file.uid(), gid: file.gid(), mode: file.mode() & 0o777 })
    }

    /// Whether the server with this private key can read the file. `doctor` itself often runs as another user.
    fn is_readable_with(self, private_key: Access) -> bool {
        let owns = self.uid == private_key.uid && (self.uid != 0 || private_key.mode & 0o040 == 0);
        let is_member = self.gid == private_key.gid;
        owns && self.mode & 0o400 != 0 || is_member && self.mode & 0o040 != 0 || self.mode & 0o004 != 0
    }
}

/// The finding for a server that has a users.key beside its configuration, and does not need it.
pub fn check(file: &Path) -> Option<Finding> {
    let overrides = Overrides::among(std::env::vars_os());
    config::kind_of(file, &overrides).ok().filter(|kind| matches!(kind, Kind::Node | Kind::Metadata))?;
    let path = file.with_file_name("users.key");
    let access @ Access { uid, gid, mode } = Access::of(&path)?;
    let entry = config::show(file, &overrides).ok()?.into_iter().find(|entry| entry.path == "tls.key")?;
    let private_key = Access::of(Path::new(entry.value?.as_str()?))?;
    let fault = access.is_readable_with(private_key).then(|| Fault {
        is_fatal: false,
        consequence: "This server's user can read it, and so decrypt the secret of every access key",
        remedy: format!(
            "Delete it if no router runs here; otherwise, once routers and canaries run in the group evenkeel-router, \
             run `chown root:evenkeel-router {0} && chmod 640 {0}`",
            path.display()
        ),
    });
    Some(Finding {
        subject: "users.key",
        measured: format!("owner {uid}, group {gid}, mode {mode:03o}"),
        fault,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_owner_and_group_keep_the_file_from_a_node() {
        let access = |(uid, gid, mode)| Access { uid, gid, mode };
        for (users_key, node_key, expected) in [
            ((0, 7, 0o640), (0, 7, 0o640), true),
            ((0, 8, 0o644), (0, 7, 0o640), true),
            ((7, 7, 0o600), (7, 7, 0o600), true),
            ((0, 8, 0o640), (0, 7, 0o640), false),
            ((8, 7, 0o600), (7, 7, 0o600), false),
        ] {
            assert_eq!(access(users_key).is_readable_with(access(node_key)), expected, "{users_key:?}");
        }
    }
}
