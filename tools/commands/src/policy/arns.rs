//! `evenkeel policy enforce-arns`: sets the region and account with which ARNs are compared.

use super::Enforcement;
use crate::cluster::ClusterArguments;
use crate::error::CommandError;
use crate::output::{Output, eprint, print, print_json};
use clap::Args;
use evenkeel_client_core::{Client, Error};
use evenkeel_model::catalogue::SecurityRows;
use evenkeel_model::catalogue::pairing::{LocalRegion, check_region_name};
use evenkeel_policy::{
    HOME_SETTING, Holder, Home, Policy, PolicyError, Role, Routers, StoredPolicy, TrustPolicy, is_account,
};
use serde_json::json;

#[derive(Args, Clone, Debug)]
pub struct EnforceArguments {
    /// The cluster's AWS account: 12 digits. ARNs with 000000000000 always match too [default: as before].
    #[arg(long, value_name = "ID", value_parser = account)]
    account: Option<String>,
    /// The region of a cluster that is not paired [default: as before].
    #[arg(long, value_name = "NAME", value_parser = |text: &str| check_region_name(text).map(|()| text.to_owned()))]
    region: Option<String>,
    /// Only list the ARNs that would not match.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    cluster: ClusterArguments,
}

fn account(text: &str) -> Result<String, &'static str> {
    is_account(text).then(|| text.to_owned()).ok_or("expected 12 digits")
}

pub(super) fn enforce(
    EnforceArguments { account, region, dry_run, cluster }: &EnforceArguments,
) -> Result<(), CommandError> {
    cluster.ask(async |client| {
        let rows = client.security_rows().await?;
        let invalid = |message: String| Err(Error::invalid(message).into());
        if let Some((own, _)) =
            rows.pairings().name().zip(region.as_deref()).filter(|(own, given)| own != given)
        {
            return invalid(format!("this cluster is region {own}; leave out --region"));
        }
        let before = Home::from_rows(&rows);
        let (region, account) = (region.clone().or(before.region), account.clone().or(before.account));
        let home = Home { checks_region: region.is_some(), region, account, ..Home::default() };
        if home == Home::default() {
            return invalid(
                "this cluster has no region name or account yet; add --region, --account or both".to_owned(),
            );
        }
        if !dry_run {
            client.change_security(HOME_SETTING, Some(home.encode()), None).await?;
        }
        let routers = Enforcement::read(client, &rows).await.routers;
        let lines = [findings(&rows, &home, &Policy::unmatched_arns), trust_findings(&rows, &home, &routers)];
        report(cluster.output, &home, &lines.concat(), *dry_run)
    })
}

pub(super) fn ignore(cluster: &ClusterArguments) -> Result<(), CommandError> {
    cluster.ask(async |client| {
        let rows = client.security_rows().await?;
        // The name stays for aws:RequestedRegion.
        let region = Home::from_rows(&rows).region;
        let home = Home { region, ignores_region: true, waives_region: true, ..Home::default() };
        client.change_security(HOME_SETTING, Some(home.encode()), None).await?;
        let routers = Enforcement::read(client, &rows).await.routers;
        let lines = findings(&rows, &home, &|policy| doubts(policy, &home, &routers));
        report(cluster.output, &home, &[lines, trust_findings(&rows, &home, &routers)].concat(), false)
    })
}

fn report(output: Output, home: &Home, findings: &[String], dry_run: bool) -> Result<(), CommandError> {
    let (region, account) = (home.region.as_deref().filter(|_| home.checks_region), home.account.as_deref());
    if output == Output::Json {
        return Ok(print_json(&json!({ "region": region, "account": account, "findings": findings }))?);
    }
    let (region, account) = (region.unwrap_or("any"), account.unwrap_or("000000000000"));
    let verb = if dry_run { "would match" } else { "match" };
    let lines: String = findings.iter().map(|line| format!("{line}\n")).collect();
    Ok(print(&format!("{lines}ARNs in policies {verb} with region: {region}, account: {account}\n"))?)
}

/// Stores the cluster's region, which ends grants for other regions. With its first name and no policy whose Deny could
/// end too, regions are enforced.
pub async fn name_region(client: &Client, own: &LocalRegion) -> Result<(), Error> {
    let rows = client.security_rows().await?;
    let home = Home::from_rows(&rows);
    let named = Home { region: Some(own.name.clone()), ..home.clone() };
    if home.region.is_none() && enforced(&rows).next().is_none() {
        client
            .change_security(HOME_SETTING, Some(Home { checks_region: true, ..named.clone() }.encode()), None)
            .await?;
    }
    client.set_local_region(own).await?;
    let before = findings(&rows, &home, &Policy::unmatched_arns);
    for line in findings(&rows, &named, &Policy::unmatched_arns).iter().filter(|line| !before.contains(line))
    {
        eprint(format_args!("warning: this cluster is now region {}: {line}", own.name));
    }
    Ok(())
}

/// Where a policy grants more or less than it would in AWS, because of its ARNs or addresses.
pub fn doubts(policy: &Policy, home: &Home, routers: &Routers) -> Vec<String> {
    policy
        .unmet_premises(home, routers)
        .iter()
        .map(ToString::to_string)
        .chain(policy.excess_grants())
        .collect()
}

/// One line per policy with such a doubt.
pub async fn warnings(client: &Client, rows: &SecurityRows) -> Vec<String> {
    if enforced(rows).next().is_none() && roles(rows).next().is_none() {
        return Vec::new();
    }
    let Enforcement { mut home, mut routers, running } = Enforcement::read(client, rows).await;
    if running.is_empty() {
        // The routers' settings are unknown, and a guess would blame sound policies.
        home.waives_region = true;
        routers.declare_proxies = true;
    }
    let lines =
        findings(rows, &home, &|policy| doubts(policy, &home, &routers).into_iter().take(1).collect());
    [lines, trust_findings(rows, &home, &routers)].concat()
}

fn roles(rows: &SecurityRows) -> impl Iterator<Item = (&String, Role)> {
    rows.with_prefix("").filter_map(|row| Some((&row.name, Role::from_row(row)?)))
}

fn enforced(rows: &SecurityRows) -> impl Iterator<Item = StoredPolicy> {
    let of_roles = roles(rows).flat_map(|(name, role)| {
        role.policies.into_iter().zip(1_u32..).map(move |(document, number)| StoredPolicy {
            holder: Holder::User(name.clone(), number.to_string()),
            is_enforced: true,
            document,
        })
    });
    rows.with_prefix("")
        .filter_map(StoredPolicy::from_row)
        .filter(|stored| stored.is_enforced)
        .chain(of_roles)
}

fn findings(rows: &SecurityRows, home: &Home, find: &dyn Fn(&Policy) -> Vec<String>) -> Vec<String> {
    let of_policy = |stored: StoredPolicy| {
        let lines = stored
            .compile(home)
            .map_or_else(|error| vec![format!("it denies everything: {error}")], |policy| find(&policy));
        lines.into_iter().map(move |line| format!("{}: {line}", stored.holder))
    };
    enforced(rows).flat_map(of_policy).collect()
}

fn trust_findings(rows: &SecurityRows, home: &Home, routers: &Routers) -> Vec<String> {
    let line = |(name, role): (&String, Role)| {
        let unmet: Vec<PolicyError> =
            TrustPolicy::parse(&role.trust_policy, home).ok()?.unmet_premises(home, routers);
        Some(format!("the trust policy of {name}: {}", unmet.first()?))
    };
    roles(rows).filter_map(line).collect()
}
