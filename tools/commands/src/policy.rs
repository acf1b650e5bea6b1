//! `evenkeel policy`: manages the IAM policies of users, tables and streams.

pub mod arns;

use crate::cluster::ClusterArguments;
use crate::error::{CommandError, failure};
use crate::output::{Output, columns, eprint, print, print_json};
use clap::{Args, Subcommand};
use evenkeel_client_core::Client;
use evenkeel_model::TableId;
use evenkeel_model::catalogue::{Permissions, SecurityRow, is_hidden};
use evenkeel_policy::{
    Holder, Home, Policy, PolicyError, Resource, Scope, StoredPolicy, document_in_file, is_policy_name,
};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Room for the largest document in any encoding.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

#[derive(Args, Clone, Debug)]
pub struct PolicyArguments {
    #[command(subcommand)]
    command: PolicyCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum PolicyCommand {
    /// Attach a policy, or replace it.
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
    /// Name of the user's policy; a user can have several.
    #[arg(long, default_value = "default", conflicts_with_all = ["table", "stream"], value_parser = policy_name)]
    name: String,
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
            connected(&target.cluster, async |client, home| put(client, home, target, file, document).await)
        }
        PolicyCommand::Get(target) => connected(&target.cluster, async |client, home| {
            let (row, stored) = target.read(client).await?;
            report(target.cluster.output, &stored, home, row.revision, stored.document.trim_end())
        }),
        PolicyCommand::Delete(target) => connected(&target.cluster, async |client, home| {
            let (row, stored) = target.read(client).await?;
            client.change_security(&row.name, None, None).await?;
            Ok(match target.cluster.output {
                Output::Json => print_json(&describe(&stored, home, row.revision)),
                Output::Table => print(&format!("deleted {}\n", stored.holder)),
            }?)
        }),
        PolicyCommand::List(cluster) => {
            connected(cluster, async |client, home| list(client, home, cluster.output).await)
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

pub fn connected(cluster: &ClusterArguments, work: impl AsyncFnOnce(&Client, &Home) -> Outcome) -> Outcome {
    cluster.ask(async |client| work(client, &Home::from_rows(&client.security_rows().await?)).await)
}

async fn put(
    client: &Client,
    home: &Home,
    target: &Target,
    file: &FileArgument,
    document: String,
) -> Outcome {
    let (holder, row_name) = target.resolve(client).await?;
    let stored = StoredPolicy { holder, is_enforced: true, document };
    let policy = stored.validate(home).map_err(|error| file.invalid(error))?;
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
    let existed = client.security_row(&row_name).await?.is_some();
    let revision = client.change_security(&row_name, Some(stored.encode()), None).await?.unwrap_or_default();
    let line = format!("{} {}", if existed { "replaced" } else { "stored" }, stored.holder);
    report(target.cluster.output, &stored, home, revision, &line)
}

async fn list(client: &Client, home: &Home, output: Output) -> Outcome {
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
            &policies.map(|(stored, revision)| describe(&stored, home, revision)).collect(),
        )?);
    }
    let line = |(stored, revision): (StoredPolicy, u64)| {
        warn(&stored, home);
        let (kind, holder, name) = parts(&stored.holder);
        let enforced = if stored.is_enforced { "yes" } else { "no" };
        [kind, holder, name.unwrap_or("-"), &revision.to_string(), enforced].map(str::to_owned)
    };
    let lines: Vec<_> = policies.map(line).collect();
    Ok(print(&columns(["TYPE", "ATTACHED TO", "NAME", "REVISION", "ENFORCED"], &lines))?)
}

fn report(output: Output, stored: &StoredPolicy, home: &Home, revision: u64, text: &str) -> Outcome {
    warn(stored, home);
    Ok(match output {
        Output::Json => print_json(&describe(stored, home, revision)),
        Output::Table => print(&format!("{text}\n")),
    }?)
}

fn describe(stored: &StoredPolicy, home: &Home, revision: u64) -> Value {
    let (kind, holder, name) = parts(&stored.holder);
    json!({
        "Type": kind,
        "AttachedTo": holder,
        "PolicyName": name,
        "RevisionId": revision.to_string(),
        "Enforced": stored.is_enforced,
        "Warnings": warnings(stored, home),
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

fn warnings(stored: &StoredPolicy, home: &Home) -> Vec<String> {
    stored.compile(home).map_or_else(
        |error| vec![error.to_string()],
        |policy| [policy.warnings(stored.holder.scope()), arns::doubts(&policy)].concat(),
    )
}

pub fn warn(stored: &StoredPolicy, home: &Home) {
    let effect = if stored.is_enforced { "" } else { " has no effect" };
    warnings(stored, home)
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
                (Holder::User(self.user.clone().unwrap_or_default(), self.name.clone()), TableId::default())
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
