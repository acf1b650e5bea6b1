//! `evenkeel policy`: manages the IAM policies of users, tables and streams.

pub mod arns;

use crate::cluster::ClusterArguments;
use crate::error::{CommandError, failure};
use crate::output::{Output, columns, eprint, print, print_json};
use clap::{Args, Subcommand};
use evenkeel_client_core::Client;
use evenkeel_model::TableId;
use evenkeel_model::catalogue::{Permissions, SecurityRow, SecurityRows, is_hidden};
use evenkeel_policy::{
    Holder, Home, Policy, PolicyError, Resource, Routers, Scope, StoredPolicy, document_in_file,
    is_policy_name,
};
use evenkeel_router::RunningRouters;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Room for the largest document in any encoding.
const FILE_BYTES_MAX: u64 = 1024 * 1024;
/// The name of a user's policy without `--name`.
const NAME_DEFAULT: &str = "default";
/// The expected revision of a row that does not exist.
const ABSENT: u64 = 0;

#[derive(Args, Clone, Debug)]
pub struct PolicyArguments {
    #[command(subcommand)]
    command: PolicyCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum PolicyCommand {
    /// Attach a policy, or replace it. Replacing one of a user requires --name.
    ///
    /// An Allow adds to a user's permissions. For a user that only policies govern, use `user create --allow nothing`.
    Put {
        #[command(flatten)]
        file: FileArgument,
        #[command(flatten)]
        target: Target,
    },
    /// Print a policy document.
    Get(Target),
    /// Remove a policy. This also works if the policy locks all users out.
    Delete(Target),
    /// List all policies, with their warnings.
    List(ClusterArguments),
    /// Set the cluster's account and region, and compare ARNs with them as AWS does.
    ///
    /// Afterwards policies and requests may name that account, and a Deny for another account or region has no effect
    /// here; --dry-run lists those.
    EnforceArns(arns::EnforceArguments),
    /// Forget the account, and let ARNs of any region match in policies, also in an Allow.
    IgnoreArns(ClusterArguments),
    /// Check a file and print its warnings. Needs no cluster.
    Validate {
        #[command(flatten)]
        file: FileArgument,
        /// Check it as the resource policy of this table, not as a user's.
        #[arg(long)]
        table: Option<String>,
    },
}

#[derive(Args, Clone, Debug)]
pub struct FileArgument {
    /// IAM policy in JSON, or - for stdin. The output of `aws iam get-policy-version`, `get-user-policy`, `get-role-policy`
    /// and `aws dynamodb get-resource-policy` works too.
    pub file: PathBuf,
}

#[derive(Args, Clone, Debug)]
#[command(group(clap::ArgGroup::new("holder").required(true).args(["user", "table", "stream"])))]
struct Target {
    /// A policy of this user.
    #[arg(long)]
    user: Option<String>,
    /// Name of the user's policy; a user can have several [default: default].
    #[arg(long, conflicts_with_all = ["table", "stream"], value_parser = policy_name)]
    name: Option<String>,
    /// The resource policy of this table and its indexes.
    #[arg(long)]
    table: Option<String>,
    /// The resource policy of this table's current stream.
    #[arg(long, value_name = "TABLE")]
    stream: Option<String>,
    #[command(flatten)]
    cluster: ClusterArguments,
}

pub type Outcome<T = ()> = Result<T, CommandError>;

pub fn run(arguments: &PolicyArguments) -> Outcome {
    match &arguments.command {
        PolicyCommand::Put { file, target } => {
            let document = file.read()?;
            connected(&target.cluster, async |client, enforcement| {
                put(client, enforcement, target, file, document).await
            })
        }
        PolicyCommand::Get(target) => connected(&target.cluster, async |client, enforcement| {
            let (row, stored) = target.read(client).await?;
            report(target.cluster.output, &stored, enforcement, row.revision, stored.document.trim_end())
        }),
        PolicyCommand::Delete(target) => connected(&target.cluster, async |client, enforcement| {
            let (row, stored) = target.read(client).await?;
            client.change_security(&row.name, None, None).await?;
            Ok(match target.cluster.output {
                Output::Json => print_json(&describe(&stored, enforcement, row.revision)),
                Output::Table => print(&format!("deleted {}\n", stored.holder)),
            }?)
        }),
        PolicyCommand::List(cluster) => {
            connected(cluster, async |client, enforcement| list(client, enforcement, cluster.output).await)
        }
        PolicyCommand::EnforceArns(arguments) => arns::enforce(arguments),
        PolicyCommand::IgnoreArns(cluster) => arns::ignore(cluster),
        PolicyCommand::Validate { file, table } => {
            let scope = table.as_deref().map_or(Scope::User, |table| Scope::Resource(Resource::Table(table)));
            let policy = Policy::parse(&file.read()?, scope).map_err(|error| file.invalid(error))?;
            policy.warnings(scope).iter().for_each(|warning| eprint(format_args!("warning: {warning}")));
            Ok(print("the policy is valid\n")?)
        }
    }
}

/// Where policies are enforced: the cluster's names, and the settings of its routers.
pub struct Enforcement {
    pub home: Home,
    pub routers: Routers,
    running: RunningRouters,
}

impl Enforcement {
    /// Without an administrator's certificate, nothing is known about the routers.
    pub async fn read(client: &Client, rows: &SecurityRows) -> Enforcement {
        let running = RunningRouters::read(client).await.unwrap_or_default();
        Enforcement { home: Home::from_rows(rows), routers: running.for_policies(), running }
    }

    /// Whether all routers enforce a policy; `None` if that is not known.
    fn is_enforced(&self, stored: &StoredPolicy) -> Option<bool> {
        if stored.is_enforced { self.running.enforce_policies() } else { Some(false) }
    }

    fn warn_of_routers(&self) {
        for router in self.running.unenforcing() {
            eprint(format_args!(
                "warning: {router} does not enforce authentication, so policies restrict none of its requests"
            ));
        }
    }
}

pub fn connected(
    cluster: &ClusterArguments,
    work: impl AsyncFnOnce(&Client, &Enforcement) -> Outcome,
) -> Outcome {
    cluster.ask(async |client| {
        work(client, &Enforcement::read(client, &client.security_rows().await?).await).await
    })
}

async fn put(
    client: &Client,
    enforcement: &Enforcement,
    target: &Target,
    file: &FileArgument,
    document: String,
) -> Outcome {
    let (holder, row_name) = target.resolve(client).await?;
    let stored = StoredPolicy { holder, is_enforced: true, document };
    let present = client.security_row(&row_name).await?;
    let is_stored = present.as_ref().and_then(StoredPolicy::from_row).as_ref() == Some(&stored);
    let policy = stored
        .validate(&enforcement.home, &enforcement.routers, is_stored)
        .map_err(|error| file.invalid(error))?;
    if let Some(name) = &target.user {
        let user = client.admin().users().await?.into_iter().find(|user| user.name == *name);
        let rights = user.ok_or_else(|| failure!("user {name} does not exist"))?.rights;
        if policy.has_allow(name) && rights != Permissions::Only([].into()) {
            eprint(format_args!(
                "warning: user {name} also has the permissions {}, which an Allow does not restrict; remove them with \
                 `evenkeel user allow {name} nothing`",
                rights.words().join(",")
            ));
        }
    }
    // An operator who omits the name may mean to add a second policy, and would lose the Deny statements of the first.
    let may_replace = target.user.is_none() || target.name.is_some() || is_stored;
    let revision =
        client.change_security(&row_name, Some(stored.encode()), (!may_replace).then_some(ABSENT)).await?;
    let revision = revision.ok_or_else(|| {
        failure!(
            "{} exists already, and was not changed; add another with --name NAME, or replace it with --name {NAME_DEFAULT}",
            stored.holder
        )
    })?;
    enforcement.warn_of_routers();
    let line = format!("{} {}", if present.is_some() { "replaced" } else { "stored" }, stored.holder);
    report(target.cluster.output, &stored, enforcement, revision, &line)
}

async fn list(client: &Client, enforcement: &Enforcement, output: Output) -> Outcome {
    let (rows, tables) = (client.security_rows().await?, client.tables().await?);
    let is_current = |stored: &StoredPolicy| match &stored.holder {
        Holder::Stream(name, made_ms) => tables.iter().any(|table| {
            table.name == *name && table.features.stream.is_some_and(|stream| stream.made_ms == *made_ms)
        }),
        Holder::User(..) | Holder::Table(_) => true,
    };
    let read = |row: &SecurityRow| Some((StoredPolicy::from_row(row).filter(is_current)?, row.revision));
    let policies = rows.with_prefix("").filter_map(read);
    if output == Output::Json {
        return Ok(print_json(
            &policies.map(|(stored, revision)| describe(&stored, enforcement, revision)).collect(),
        )?);
    }
    let line = |(stored, revision): (StoredPolicy, u64)| {
        warn(&stored, enforcement);
        let (kind, holder, name) = parts(&stored.holder);
        let enforced = match enforcement.is_enforced(&stored) {
            Some(true) => "yes",
            Some(false) => "no",
            None => "unknown",
        };
        [kind, holder, name.unwrap_or("-"), &revision.to_string(), enforced].map(str::to_owned)
    };
    let lines: Vec<_> = policies.map(line).collect();
    if !lines.is_empty() {
        enforcement.warn_of_routers();
    }
    Ok(print(&columns(["TYPE", "ATTACHED TO", "NAME", "REVISION", "ENFORCED"], &lines))?)
}

fn report(
    output: Output,
    stored: &StoredPolicy,
    enforcement: &Enforcement,
    revision: u64,
    text: &str,
) -> Outcome {
    warn(stored, enforcement);
    Ok(match output {
        Output::Json => print_json(&describe(stored, enforcement, revision)),
        Output::Table => print(&format!("{text}\n")),
    }?)
}

fn describe(stored: &StoredPolicy, enforcement: &Enforcement, revision: u64) -> Value {
    let (kind, holder, name) = parts(&stored.holder);
    json!({
        "Type": kind,
        "AttachedTo": holder,
        "PolicyName": name,
        "RevisionId": revision.to_string(),
        "Enforced": enforcement.is_enforced(stored),
        "Warnings": warnings(stored, enforcement),
        "Policy": stored.document,
    })
}

fn parts(holder: &Holder) -> (&str, &str, Option<&str>) {
    match holder {
        Holder::User(user, name) => ("user", user, Some(name)),
        Holder::Table(table) => ("table", table, None),
        Holder::Stream(table, _) => ("stream", table, None),
    }
}

fn warnings(stored: &StoredPolicy, Enforcement { home, routers, .. }: &Enforcement) -> Vec<String> {
    stored.compile(home).map_or_else(
        |error| vec![error.to_string()],
        |policy| [policy.warnings(stored.holder.scope()), arns::doubts(&policy, home, routers)].concat(),
    )
}

pub fn warn(stored: &StoredPolicy, enforcement: &Enforcement) {
    let effect = if stored.is_enforced { "" } else { " has no effect" };
    warnings(stored, enforcement)
        .iter()
        .for_each(|warning| eprint(format_args!("warning: {}{effect}: {warning}", stored.holder)));
}

fn policy_name(name: &str) -> Result<String, &'static str> {
    is_policy_name(name)
        .then(|| name.to_owned())
        .ok_or("use 1 to 128 characters from a-z, A-Z, 0-9 and +=,.@_-")
}

impl FileArgument {
    pub fn read(&self) -> Outcome<String> {
        // The AWS CLI's spelling of a file name.
        let path =
            self.file.to_str().and_then(|path| path.strip_prefix("file://")).map_or(&*self.file, Path::new);
        let mut bytes = Vec::new();
        let read = if path == Path::new("-") {
            io::stdin().take(FILE_BYTES_MAX).read_to_end(&mut bytes)
        } else {
            File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes))
        };
        read.map_err(|error| failure!("cannot read {}: {error}", path.display()))?;
        document_in_file(&bytes).map_err(|error| self.invalid(error))
    }

    pub fn invalid(&self, error: PolicyError) -> CommandError {
        let source = if self.file == Path::new("-") { "standard input".into() } else { self.file.clone() };
        failure!("invalid policy in {}: {error}", source.display())
    }
}

impl Target {
    /// The holder, and the name of its security row.
    async fn resolve(&self, client: &Client) -> Outcome<(Holder, String)> {
        let (holder, table) = match self.table.as_ref().or(self.stream.as_ref()) {
            None => {
                let name = self.name.as_deref().unwrap_or(NAME_DEFAULT).to_owned();
                (Holder::User(self.user.clone().unwrap_or_default(), name), TableId::default())
            }
            Some(name) if is_hidden(name) => {
                return Err(failure!("table {name} does not exist"));
            }
            Some(name) => {
                let table = client.describe_table(name).await?;
                match table.features.stream {
                    _ if self.table.is_some() => (Holder::Table(table.name), table.id),
                    Some(stream) => (Holder::Stream(table.name, stream.made_ms), table.id),
                    None => return Err(failure!("the stream of table {name} does not exist")),
                }
            }
        };
        let row_name = holder.row_name(table);
        Ok((holder, row_name))
    }

    async fn read(&self, client: &Client) -> Outcome<(SecurityRow, StoredPolicy)> {
        let (holder, row_name) = self.resolve(client).await?;
        let row = client.security_row(&row_name).await?;
        let stored = row.as_ref().and_then(StoredPolicy::from_row).filter(|stored| stored.holder == holder);
        row.zip(stored).ok_or_else(|| {
            failure!(
                "{holder} does not exist; `evenkeel policy list` shows all policies, and --name selects \
                 one of a user's"
            )
        })
    }
}
