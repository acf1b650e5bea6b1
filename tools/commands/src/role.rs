//! `evenkeel role`: manages the roles that applications assume with OIDC tokens.

use crate::cluster::ClusterArguments;
use crate::error::{CommandError, failure};
use crate::output::{Output, columns, eprint, print, print_json};
use crate::policy::{Enforcement, FileArgument, Outcome, connected, warn};
use crate::user::owner::PruneArguments;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use evenkeel_authentication::AccessKey;
use evenkeel_client_core::Client;
use evenkeel_model::catalogue::{Permissions, is_user_name};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_policy::{
    ASSUME_ROLE, Holder, ROLE_PREFIX, Role, StoredPolicy, TAG_SESSION, TrustPolicy, provider,
    require_premises,
};
use serde_json::{Value, json};
use std::path::PathBuf;

const ARN_PREFIX: &str = "arn:aws:iam::000000000000:";

#[derive(Args)]
pub struct RoleArguments {
    #[command(subcommand)]
    command: RoleCommand,
}

#[derive(Subcommand)]
enum RoleCommand {
    /// Create a role, or replace its whole definition. Its sessions continue, with the new permissions.
    ///
    /// Routers must list the issuer in authentication.issuers.
    Put(Box<Definition>),
    /// Print a role with its policies, as JSON.
    Show(Target),
    /// List the roles.
    List(ClusterArguments),
    /// Delete a role, and end its sessions and the grants that name it in resource policies.
    Delete(Target),
    /// Delete the roles that `role put --owner` has declared, except those to keep. Other roles are left alone.
    Prune {
        #[command(flatten)]
        selection: PruneArguments,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
}

#[derive(Args)]
struct Target {
    /// Role name: 1 to 64 characters from a-z, A-Z, 0-9 and +=,.@_-
    #[arg(value_name = "NAME", value_parser = row_name)]
    row: String,
    #[command(flatten)]
    cluster: ClusterArguments,
}

#[derive(Args)]
struct Definition {
    #[command(flatten)]
    target: Target,
    /// The `iss` claim of trusted tokens.
    #[arg(long, value_name = "URL", required_unless_present = "trust_policy", requires_all = ["audience", "subject"])]
    issuer: Option<String>,
    /// Their `aud` claim; may be repeated.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    audience: Vec<String>,
    /// Their `sub` claim, with * and ? as wildcards; may be repeated.
    #[arg(long, value_name = "PATTERN", value_parser = NonEmptyStringValueParser::new())]
    subject: Vec<String>,
    /// An IAM trust policy, instead of --issuer, --audience and --subject.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["issuer", "audience", "subject"])]
    trust_policy: Option<PathBuf>,
    /// Permissions, as for `user allow`.
    #[arg(long, value_name = "PERMISSION[:TABLE]", value_delimiter = ',', default_value = "nothing")]
    allow: Vec<String>,
    /// An IAM policy; may be repeated.
    #[arg(long, value_name = "FILE")]
    policy: Vec<PathBuf>,
    /// Set aws:PrincipalTag/KEY from a claim of the token; may be repeated.
    #[arg(long, value_name = "KEY=CLAIM", value_parser = tag_claim)]
    tag_from_claim: Vec<(String, String)>,
    /// The longest session, in minutes.
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = clap::value_parser!(u32).range(15..=720))]
    max_minutes: u32,
    /// Who declares the role, for `role prune` [default: as before].
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    owner: Option<String>,
}

fn row_name(name: &str) -> Result<String, &'static str> {
    is_user_name(name)
        .then(|| format!("{ROLE_PREFIX}{name}"))
        .ok_or("use 1 to 64 characters from a-z, A-Z, 0-9 and +=,.@_-")
}

fn tag_claim(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(key, claim)| !key.is_empty() && !claim.is_empty());
    pair.map(|(key, claim)| (key.to_lowercase(), claim.to_owned())).ok_or("expected KEY=CLAIM")
}

pub fn run(arguments: &RoleArguments) -> Result<(), CommandError> {
    match &arguments.command {
        RoleCommand::Put(definition) => connected(&definition.target.cluster, async |client, enforcement| {
            let present =
                client.security_row(&definition.target.row).await?.as_ref().and_then(Role::from_row);
            put(client, &definition.target, definition.role(enforcement, &present.unwrap_or_default())?).await
        }),
        RoleCommand::Show(target) => connected(&target.cluster, async |client, _| {
            Ok(print_json(&describe(&target.row, &target.read(client).await?))?)
        }),
        RoleCommand::List(cluster) => {
            connected(cluster, async |client, _| list(client, cluster.output).await)
        }
        RoleCommand::Delete(target) => connected(&target.cluster, async |client, _| {
            let role = target.read(client).await?;
            client.change_security(&target.row, None, None).await?;
            target.report(&role, "deleted ")
        }),
        RoleCommand::Prune { selection, cluster } => {
            connected(cluster, async |client, _| prune(client, selection, cluster.output).await)
        }
    }
}

/// Writes conditionally, so that a concurrent deletion cannot be undone together with its sessions.
async fn put(client: &Client, target: &Target, mut role: Role) -> Outcome {
    loop {
        let row = client.security_row(&target.row).await?;
        let present = row.as_ref().and_then(Role::from_row);
        role.owner = role.owner.take().or_else(|| present.as_ref()?.owner.clone());
        role.id =
            present.map_or_else(|| format!("AROA{}", &AccessKey::generate().id[4..]), |present| present.id);
        let revision = Some(row.map_or(0, |row| row.revision));
        if client.change_security(&target.row, Some(role.encode()), revision).await?.is_some() {
            return target.report(&role, "");
        }
    }
}

async fn prune(client: &Client, selection: &PruneArguments, output: Output) -> Outcome {
    let rows = client.security_rows_with_prefix(ROLE_PREFIX).await?;
    let mut deleted: Vec<_> = rows.iter().filter_map(|row| Some((&row.name, Role::from_row(row)?))).collect();
    let owners = deleted.iter().map(|(row, role)| (row[ROLE_PREFIX.len()..].to_owned(), role.owner.clone()));
    let names = selection.select("roles", owners.collect())?;
    deleted.retain(|(row, _)| names.iter().any(|name| *name == row[ROLE_PREFIX.len()..]));
    for (row, _) in deleted.iter().filter(|_| !selection.dry_run) {
        client.change_security(row, None, None).await?;
    }
    let verb = if selection.dry_run { "would delete" } else { "deleted" };
    Ok(match output {
        Output::Json => print_json(&deleted.iter().map(|(row, role)| describe(row, role)).collect()),
        Output::Table => {
            print(&String::from_iter(deleted.iter().map(|(row, _)| format!("{verb} {ARN_PREFIX}{row}\n"))))
        }
    }?)
}

async fn list(client: &Client, output: Output) -> Outcome {
    let rows = client.security_rows_with_prefix(ROLE_PREFIX).await?;
    let roles = rows.iter().filter_map(|row| Some((&row.name, Role::from_row(row)?)));
    let line = |(row, role): (&String, Role)| {
        [format!("{ARN_PREFIX}{row}"), role.permissions.join(","), role.policies.len().to_string()]
    };
    Ok(match output {
        Output::Json => print_json(&roles.map(|(row, role)| describe(row, &role)).collect()),
        Output::Table => {
            print(&columns(["ARN", "PERMISSIONS", "POLICIES"], &roles.map(line).collect::<Vec<_>>()))
        }
    }?)
}

fn describe(row: &str, role: &Role) -> Value {
    let document =
        |text: &String| serde_json::from_str::<Value>(text).unwrap_or_else(|_| text.as_str().into());
    json!({
        "RoleName": row[ROLE_PREFIX.len()..],
        "RoleId": role.id,
        "Arn": format!("{ARN_PREFIX}{row}"),
        "AssumeRolePolicyDocument": document(&role.trust_policy),
        "Permissions": role.permissions,
        "Policies": Value::from_iter(role.policies.iter().map(document)),
        "TagsFromClaims": role.tag_claims,
        "MaxSessionDuration": role.session_seconds_max,
        "Owner": role.owner,
    })
}

impl Target {
    async fn read(&self, client: &Client) -> Outcome<Role> {
        let role = client.security_row(&self.row).await?.as_ref().and_then(Role::from_row);
        role.ok_or_else(|| failure!("{} does not exist", self.row.replace('/', " ")))
    }

    fn report(&self, role: &Role, verb: &str) -> Outcome {
        Ok(match self.cluster.output {
            Output::Json => print_json(&describe(&self.row, role)),
            Output::Table => print(&format!("{verb}{ARN_PREFIX}{}\n", self.row)),
        }?)
    }
}

impl Definition {
    /// The validated role, without an id. `present` is the one that it replaces.
    fn role(&self, enforcement: &Enforcement, present: &Role) -> Outcome<Role> {
        let permissions = crate::user::permissions::parse(&self.allow)?;
        if !self.policy.is_empty() && permissions != Permissions::Only([].into()) {
            eprint("warning: an Allow in a policy does not restrict the permissions of --allow");
        }
        let policy = |path: &PathBuf| {
            let file = FileArgument { file: path.clone() };
            let holder = Holder::User(self.target.row.clone(), path.display().to_string());
            let stored = StoredPolicy { holder, is_enforced: true, document: file.read()? };
            let is_stored = present.policies.contains(&stored.document);
            stored
                .validate(&enforcement.home, &enforcement.routers, is_stored)
                .map_err(|error| file.invalid(error))?;
            warn(&stored, enforcement);
            Ok(stored.document)
        };
        Ok(Role {
            id: String::new(),
            trust_policy: self.trust(enforcement, present)?,
            permissions: permissions.words(),
            policies: self.policy.iter().map(policy).collect::<Outcome<_>>()?,
            tag_claims: self.tag_from_claim.iter().cloned().collect_by_insert(),
            session_seconds_max: self.max_minutes * 60,
            owner: self.owner.clone(),
        })
    }

    fn trust(&self, Enforcement { home, routers, .. }: &Enforcement, present: &Role) -> Outcome<String> {
        let file = FileArgument { file: self.trust_policy.clone().unwrap_or_else(|| "the arguments".into()) };
        let document = match self.issuer.as_deref().map(provider) {
            None => file.read()?,
            Some(issuer) => json!({
                "Version": "2012-10-17",
                "Statement": {
                    "Effect": "Allow",
                    "Principal": { "Federated": format!("{ARN_PREFIX}oidc-provider/{issuer}") },
                    "Action": [ASSUME_ROLE, TAG_SESSION],
                    "Condition": {
                        "StringEquals": { format!("{issuer}:aud"): self.audience },
                        "StringLike": { format!("{issuer}:sub"): self.subject },
                    },
                },
            })
            .to_string(),
        };
        TrustPolicy::parse(&document, home)
            .and_then(|policy| {
                require_premises(policy.unmet_premises(home, routers), document == present.trust_policy)
            })
            .map_err(|error| file.invalid(error))?;
        Ok(document)
    }
}
