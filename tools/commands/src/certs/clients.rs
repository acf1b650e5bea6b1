//! Certificates of applications and administrators.

use super::{CertificateOptions, add};
use crate::cluster::{ask_if_reachable, file_of_ca};
use crate::error::CommandError;
use crate::output::eprint;
use crate::security::require_upgraded;
use evenkeel_client_core::{ClientFile, Error, TlsFiles};
use evenkeel_local::bundles::{BundleError, Bundles};
use evenkeel_local::ca::Owner;
use evenkeel_model::catalogue::is_user_name;
use std::fs;
use std::path::Path;

pub fn parse_user(name: &str) -> Result<String, &'static str> {
    let rule = "a user name must have 1 to 64 characters from a-z, A-Z, 0-9, +, =, comma, ., @, _ and -";
    is_user_name(name).then(|| name.to_owned()).ok_or(rule)
}

pub fn add_admin(bundles: &Bundles, wanted: &CertificateOptions) -> Result<(), CommandError> {
    add(bundles, wanted, "admin", &[Owner::Admin])?;
    let path = bundles.bundle(wanted.machine.as_deref().unwrap_or("admin"))?.join("client.toml");
    let Ok(before) = fs::read_to_string(&path) else { return Ok(()) };
    let after = before.replace("\"client.pem\"", "\"admin.pem\"").replace("\"client.key\"", "\"admin.key\"");
    if after != before {
        fs::write(&path, after).map_err(|source| BundleError::File { path: path.clone(), source })?;
        eprint(format_args!("{} now uses this certificate", path.display()));
    }
    Ok(())
}

pub fn add_client(
    directory: &Path,
    wanted: &CertificateOptions,
    user: Option<&str>,
    cluster: Option<&Path>,
) -> Result<(), CommandError> {
    let bundles = Bundles::open(directory)?;
    let Some(user) = user else {
        add(&bundles, wanted, "client", &[Owner::Client])?;
        eprint(
            "warning: this certificate names no user, so new clusters reject it, and upgraded ones give it full access \
             until `evenkeel security enforce`; use --user NAME for an application, or `evenkeel certs admin`",
        );
        return Ok(());
    };
    let found = file_of_ca(directory);
    let cluster = cluster.or(found.as_deref());
    match cluster.and_then(|cluster| has_user(cluster, user)) {
        Some(Ok(true)) => {}
        Some(Ok(false)) => eprint(format_args!(
            "warning: the certificate is rejected until you run `evenkeel user create {user}`"
        )),
        Some(Err(Error::Invalid { message, .. })) => return Err(message.into()),
        Some(Err(_)) | None => eprint(
            "warning: the cluster was not checked; nodes of earlier releases give this certificate full access, so \
             finish any upgrade before you hand it out",
        ),
    }
    add(&bundles, wanted, "client", &[Owner::User(user.to_owned())])?;
    let path = bundles.bundle(wanted.machine.as_deref().unwrap_or("client"))?.join("client.toml");
    if let Some(text) = cluster.and_then(application_file).filter(|_| !path.exists()) {
        fs::write(&path, text).map_err(|source| BundleError::File { path: path.clone(), source })?;
        eprint(format_args!("{} is the application's configuration", path.display()));
    }
    Ok(())
}

/// The text of an application's `client.toml`, derived from an administrator's.
fn application_file(cluster: &Path) -> Option<String> {
    let file: ClientFile = toml::from_str(&fs::read_to_string(cluster).ok()?).ok()?;
    let tls = TlsFiles { ca: "ca.pem".into(), certificate: "client.pem".into(), key: "client.key".into() };
    toml::to_string(&ClientFile { key_file: None, tells_as: None, tls, ..file }).ok()
}

/// Whether an upgraded cluster has this user; `None` if it cannot be reached.
fn has_user(cluster: &Path, user: &str) -> Option<Result<bool, Error>> {
    ask_if_reachable(cluster, async |client| {
        let users = require_upgraded(client).await.and(client.users().await);
        users.map(|users| users.iter().any(|known| known.name == user))
    })
}
