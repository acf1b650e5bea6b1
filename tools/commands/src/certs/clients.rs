//! Certificates of applications and administrators.

use super::{CertificateOptions, add};
use crate::cluster::{FILE, ask_if_reachable, file_of_ca};
use crate::error::{CommandError, Context, failure};
use crate::output::eprint;
use evenkeel_client_core::{ClientFile, Error, TlsFiles, sessions};
use evenkeel_local::bundles::{BundleError, Bundles};
use evenkeel_local::ca::{CERTIFICATE_DAYS, Owner, Validity};
use evenkeel_model::catalogue::is_user_name;
use evenkeel_policy::generation_setting;
use evenkeel_process::Certificate;
use std::fs;
use std::path::Path;

pub fn parse_user(name: &str) -> Result<String, &'static str> {
    let rule = "a user name must have 1 to 64 characters from a-z, A-Z, 0-9, +, =, comma, ., @, _ and -";
    is_user_name(name).then(|| name.to_owned()).ok_or(rule)
}

pub fn add_admin(bundles: &Bundles, wanted: &CertificateOptions) -> Result<(), CommandError> {
    add(bundles, wanted, "admin", &[Owner::Admin])?;
    use_admin(&bundles.bundle(wanted.machine.as_deref().unwrap_or("admin"))?.join(FILE))
}

/// Switches a client configuration in a machine's directory to an administrator's certificate, issued if necessary.
pub fn make_admin(cluster: &Path) -> Result<(), CommandError> {
    let file = cluster.canonicalize().context(cluster.display())?;
    let machine = file.parent().and_then(Path::file_name).and_then(|name| name.to_str());
    let (machine, directory) = machine.zip(file.ancestors().nth(2)).ok_or("it is in no CA directory")?;
    let bundles = Bundles::open(directory).map_err(|_| failure!("{} has no CA key", directory.display()))?;
    if !bundles.has(machine, &Owner::Admin)? {
        bundles.add(machine, &Owner::Admin, Validity::Days(CERTIFICATE_DAYS))?;
    }
    use_admin(&file)
}

fn use_admin(path: &Path) -> Result<(), CommandError> {
    let Ok(before) = fs::read_to_string(path) else { return Ok(()) };
    let after = before.replace("\"client.pem\"", "\"admin.pem\"").replace("\"client.key\"", "\"admin.key\"");
    if after != before {
        fs::write(path, after).context(path.display())?;
        eprint(format_args!("{} now uses the administrator's certificate admin.pem", path.display()));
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
            "warning: this certificate names no user, so the cluster rejects it, or gives it full access while \
             enforcement is off; use --user NAME for an application, or `evenkeel certs admin`",
        );
        return Ok(());
    };
    let found = file_of_ca(directory);
    let cluster = cluster.or(found.as_deref());
    let generation = match cluster.and_then(|cluster| find_user(cluster, user)) {
        Some(Ok((exists, generation))) => {
            if !exists {
                eprint(format_args!(
                    "warning: the certificate is rejected until you run `evenkeel user create {user}`"
                ));
            }
            generation
        }
        Some(Err(_)) | None => {
            eprint(format_args!(
                "warning: the cluster was not checked (--cluster), so the certificate is rejected if a user {user} was \
                 ever deleted"
            ));
            None
        }
    };
    let machine = wanted.machine.as_deref().unwrap_or("client");
    let (first, owner) =
        (Owner::User(user.to_owned(), None).names()?, Owner::User(user.to_owned(), generation));
    let names = owner.names()?;
    // A certificate for this name without the present generation is a deleted user's.
    let is_predecessor =
        |old: Certificate| names != first && old.names != names && old.names.starts_with(&first);
    if bundles.certificate(machine, &owner)?.is_some_and(is_predecessor) {
        bundles.remove(machine, &owner)?;
    }
    add(&bundles, wanted, "client", &[owner])?;
    let path = bundles.bundle(machine)?.join(FILE);
    if let Some(text) = cluster.and_then(application_file).filter(|_| !path.exists()) {
        fs::write(&path, text).map_err(|source| BundleError::File { path: path.clone(), source })?;
        eprint(format_args!("{} is the application's configuration", path.display()));
    }
    Ok(())
}

/// The text of an application's `client.toml`, derived from an administrator's.
fn application_file(cluster: &Path) -> Option<String> {
    let file = ClientFile::read(cluster).ok()?;
    let tls = TlsFiles { ca: "ca.pem".into(), certificate: "client.pem".into(), key: "client.key".into() };
    toml::to_string(&ClientFile { key_file: None, report_as: None, tls, ..file }).ok()
}

/// Whether the cluster has this user, and the generation that it has or will get; `None` if the cluster cannot be
/// reached.
fn find_user(cluster: &Path, user: &str) -> Option<Result<(bool, Option<String>), Error>> {
    ask_if_reachable(cluster, async |client| {
        let exists = client.admin().users().await?.iter().any(|known| known.name == user);
        let setting = if exists { generation_setting(user) } else { sessions::setting(user) };
        let row = client.security_row(&setting).await?.filter(|row| !row.value.is_empty());
        Ok((exists, row.map(|row| String::from_utf8_lossy(&row.value).into_owned())))
    })
}
