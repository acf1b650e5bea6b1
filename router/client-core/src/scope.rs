//! The region and account of a cluster, outside which an ARN or a signature names none of its tables.
//!
//! Replicas of a global table have the same name, so a request that reaches the wrong region would otherwise succeed there.
//! Routers and native clients both decide with [`Scope`]. A cluster without a region name answers to any region.

use crate::api::table_lookup::name_of;
use crate::client::Client;
use crate::erased::BoxFuture;
use evenkeel_caller::{Error, lock};
use evenkeel_model::catalogue::SecurityRows;
use evenkeel_model::catalogue::pairing::{LOCAL_REGION_SETTING, STRETCHED_SETTING};
use serde::Deserialize;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// The setting of `evenkeel policy enforce-arns`. Applications do not link the crate that defines it.
const HOME_SETTING: &str = "policy-home";
/// The account in the ARNs that the API returns. It always means this cluster.
const API_ACCOUNT: &str = "000000000000";
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// The value of [`HOME_SETTING`].
#[derive(Default, Deserialize)]
#[serde(default)]
struct Home {
    region: Option<String>,
    checks_region: bool,
    account: Option<String>,
}

/// What a cluster is called.
#[derive(Debug, Default)]
pub struct Scope {
    region: Option<String>,
    account: Option<String>,
    /// The regions of a stretched cluster, which all have the same tables.
    stretched: Vec<String>,
    /// Paired regions, and removed ones.
    peers: Vec<String>,
}

/// The scope that a client has read last, and when it last tried.
pub(crate) type ScopeCache = Mutex<Option<(Arc<Scope>, Instant)>>;

impl Scope {
    /// The scope that these settings define.
    pub fn from_rows(rows: &SecurityRows) -> Scope {
        let home = rows.get(HOME_SETTING).and_then(|row| evenkeel_json::from_slice(&row.value).ok());
        let Home { region, checks_region, account } = home.unwrap_or_default();
        let pairings = rows.pairings();
        let region = pairings.name().map(str::to_owned).or(region.filter(|_| checks_region));
        let mut scope =
            Scope { region, account, stretched: rows.stretched_regions().to_vec(), peers: Vec::new() };
        let peers = pairings.peers.values().chain(&pairings.removed).map(|peer| &peer.name);
        scope.peers = peers.filter(|name| !scope.is_own(name)).cloned().collect();
        scope
    }

    fn is_own(&self, region: &str) -> bool {
        self.region.as_deref() == Some(region) || self.stretched.iter().any(|own| own == region)
    }

    /// Whether this is the region of another cluster that is or was paired with this one.
    pub fn is_peer(&self, region: &str) -> bool {
        self.peers.iter().any(|peer| peer == region)
    }

    /// The region that a request is for. SDKs must sign for some region, so one that is unknown here stands for this one.
    pub fn addressed<'a>(&'a self, signed: Option<&'a str>, default: &'a str) -> &'a str {
        let claimed = signed.unwrap_or(default);
        let is_known = self.is_own(claimed) || signed.is_some_and(|region| self.is_peer(region));
        self.region.as_deref().filter(|_| !is_known).unwrap_or(claimed)
    }

    /// Checks that an ARN has the region that its request is [`addressed`](Scope::addressed) to, or else the cluster's.
    ///
    /// # Errors
    /// A message for the user.
    pub fn check_region(&self, arn: &str, addressed: Option<&str>) -> Result<(), String> {
        let named = arn.split(':').nth(3).unwrap_or_default();
        let expected = match addressed.filter(|region| self.is_own(region) || self.is_peer(region)) {
            Some(region) => Some(region),
            None => self.region.as_deref().filter(|_| !self.is_own(named)),
        };
        match expected.filter(|expected| *expected != named) {
            Some(expected) => Err(format!(
                "{arn} is in region {named}, but the request is for region {expected}; send it to the ARN's region"
            )),
            None => Ok(()),
        }
    }

    /// Whether the operator has set an account.
    pub fn has_account(&self) -> bool {
        self.account.is_some()
    }

    /// Checks that an ARN has the cluster's account.
    ///
    /// # Errors
    /// A message for the user.
    pub fn check_account(&self, arn: &str) -> Result<(), String> {
        let named = arn.split(':').nth(4).unwrap_or_default();
        match self.account.as_deref() {
            own if named == API_ACCOUNT || own == Some(named) => Ok(()),
            Some(own) => Err(format!("{arn} belongs to account {named}, but this cluster is account {own}")),
            None => Err(format!(
                "{arn} belongs to account {named}; use account {API_ACCOUNT}, or make that account this cluster's with \
                 `evenkeel policy enforce-arns --account {named}`"
            )),
        }
    }
}

#[doc(hidden)]
impl Client {
    /// Reads the settings with the cluster's own names, which every user may.
    pub async fn scope_rows(&self) -> Result<SecurityRows, Error> {
        let local = self.with_local_catalogue();
        let mut rows = Vec::new();
        for name in [LOCAL_REGION_SETTING, STRETCHED_SETTING, HOME_SETTING] {
            match local.as_ref().unwrap_or(self).security_row(name).await {
                // Nodes of 0.4.0 show them only to administrators.
                Err(Error::Forbidden { .. }) => break,
                row => rows.extend(row?),
            }
        }
        Ok(rows.into_iter().collect())
    }

    /// The cluster's scope, without its peers. The last one stays in use while the catalogue is unavailable.
    pub fn scope(&self) -> BoxFuture<'_, Result<Arc<Scope>, Error>> {
        Box::pin(async move {
            let cache = &self.inner().scope;
            let now = Instant::now();
            let known = match &mut *lock(cache) {
                Some((scope, tried)) if now < *tried + REFRESH_INTERVAL => return Ok(Arc::clone(scope)),
                // Only this request waits for the catalogue.
                Some((scope, tried)) => {
                    *tried = now;
                    Some(Arc::clone(scope))
                }
                None => None,
            };
            let scope = match self.scope_rows().await {
                Ok(rows) => Arc::new(Scope::from_rows(&rows)),
                Err(error) => return known.ok_or(error),
            };
            *lock(cache) = Some((Arc::clone(&scope), now));
            Ok(scope)
        })
    }

    /// The name of a table that is given by its name or ARN.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an ARN of another region or account.
    pub async fn local_name<'a>(&self, table: &'a str) -> Result<&'a str, Error> {
        if is_arn(table) { self.name_in_arn(table).await } else { Ok(table) }
    }

    /// Boxed, so that the futures of item requests stay small.
    pub(crate) fn name_in_arn<'a: 'f, 'f>(&'f self, arn: &'a str) -> BoxFuture<'f, Result<&'a str, Error>> {
        Box::pin(async move {
            let scope = self.scope().await?;
            if !self.fails_over {
                scope.check_region(arn, None).map_err(Error::invalid)?;
            }
            if scope.has_account() {
                scope.check_account(arn).map_err(Error::invalid)?;
            }
            Ok(name_of(arn))
        })
    }
}

pub(crate) fn is_arn(table: &str) -> bool {
    table.starts_with("arn:")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_arn_must_name_the_region_that_its_request_is_for() {
        let names = |text: &str| text.split(' ').map(str::to_owned).collect();
        let paired = Scope { region: Some("us".to_owned()), peers: names("eu"), ..Scope::default() };
        let stretched = Scope { stretched: names("us eu"), ..Scope::default() };
        let unnamed = Scope::default();
        for (scope, signed, addressed, accepted) in [
            (&paired, Some("us"), "us", "us"),
            (&paired, Some("eu"), "eu", "eu"),
            (&paired, Some("ap"), "us", "us"),
            (&paired, None, "us", "us"),
            (&stretched, Some("us"), "us", "us"),
            (&stretched, None, "eu", "eu"),
            (&stretched, Some("ap"), "ap", "us eu ap"),
            (&unnamed, Some("ap"), "ap", "us eu ap"),
        ] {
            assert_eq!(scope.addressed(signed, "eu"), addressed, "{scope:?} {signed:?}");
            let is_accepted = |region: &&str| {
                scope.check_region(&format!("arn:aws:dynamodb:{region}:0:table/t"), Some(addressed)).is_ok()
            };
            let found: Vec<&str> = ["us", "eu", "ap"].into_iter().filter(is_accepted).collect();
            assert_eq!(found.join(" "), accepted, "{scope:?} {signed:?}");
        }
    }
}
