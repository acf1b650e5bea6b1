//! The cluster's own region and account, with which the ARNs in policies are compared.
//!
//! An ARN of another account or region never grants anything. Until the operator has confirmed the cluster's own, such an
//! ARN may be meant for this cluster, so it still restricts.

use crate::pattern::Pattern;
use crate::premises::Premises;
use evenkeel_model::catalogue::SecurityRows;
use serde::{Deserialize, Serialize};

/// The security setting that holds a [`Home`] in JSON.
pub const HOME_SETTING: &str = "policy-home";
/// The account in the ARNs that the API returns. It always means this cluster.
pub(crate) const API_ACCOUNT: &str = "000000000000";

/// Where policies are evaluated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Home {
    /// The region, if it has a name. It never comes from a request, whose signer could choose any.
    pub region: Option<String>,
    /// Whether the operator has confirmed that region, so that ARNs of others restrict nothing.
    pub checks_region: bool,
    /// Whether ARNs of other regions even grant. The setting says so by a region without `checks_region`.
    #[serde(skip)]
    pub ignores_region: bool,
    /// Whether the operator has chosen to do without a region. The setting says so by being empty.
    #[serde(skip)]
    pub waives_region: bool,
    /// The regions that a stretched cluster serves.
    #[serde(skip)]
    pub stretched_regions: Vec<String>,
    /// The account, once the operator has named it.
    pub account: Option<String>,
}

/// An ARN or account in a statement that may not refer to this cluster.
#[derive(Debug)]
pub(crate) struct Foreign {
    pub arn: String,
    /// Whether it matches nevertheless.
    pub matches: bool,
    /// Whether its match allows more, rather than less.
    pub grants: bool,
}

/// Whether this is an AWS account ID.
pub fn is_account(text: &str) -> bool {
    text.len() == API_ACCOUNT.len() && text.bytes().all(|byte| byte.is_ascii_digit())
}

impl Home {
    /// That of a cluster. The name under which it is paired takes precedence over the stored one.
    pub fn from_rows(rows: &SecurityRows) -> Home {
        let stored =
            rows.get(HOME_SETTING).and_then(|row| evenkeel_json::from_slice::<Home>(&row.value).ok());
        let waives_region = stored == Some(Home::default());
        let stored = stored.unwrap_or_default();
        Home {
            ignores_region: stored.region.is_some() && !stored.checks_region,
            region: rows.pairings().name().map(str::to_owned).or(stored.region),
            waives_region,
            stretched_regions: rows.stretched_regions().to_vec(),
            ..stored
        }
    }

    /// The value of its setting.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("strings are valid JSON")
    }

    /// Compares an ARN or an account ID with the cluster; `None` if it refers to it.
    pub(crate) fn compare(&self, arn: &str, grants: bool) -> Option<Foreign> {
        let is_own_region = self.region.as_ref().is_none_or(|own| covers(field(arn, 3), own));
        let is_own_account = self.has_account_of(arn);
        if is_own_region && is_own_account {
            return None;
        }
        let passes_region = is_own_region || if grants { self.ignores_region } else { !self.checks_region };
        let passes_account = is_own_account || (!grants && self.account.is_none());
        Some(Foreign { arn: arn.to_owned(), matches: passes_region && passes_account, grants })
    }

    fn has_account_of(&self, arn: &str) -> bool {
        let account = if is_account(arn) { arn } else { field(arn, 4) };
        self.account.as_deref().into_iter().chain([API_ACCOUNT]).any(|own| covers(account, own))
    }
}

pub(crate) fn field(arn: &str, index: usize) -> &str {
    arn.split(':').nth(index).filter(|field| !field.is_empty()).unwrap_or("*")
}

pub(crate) fn covers(pattern: &str, own: &str) -> bool {
    Pattern::wildcards(pattern).matches(own.chars(), "")
}

/// Decides which ARNs of one statement can match, and collects the foreign ones.
pub(crate) struct ArnFilter<'a> {
    /// `None` if a document is only validated.
    pub home: Option<&'a Home>,
    pub is_deny: bool,
    pub foreign: Vec<Foreign>,
    pub premises: Premises,
}

impl<'a> ArnFilter<'a> {
    pub fn new(home: Option<&'a Home>, is_deny: bool) -> ArnFilter<'a> {
        ArnFilter { home, is_deny, foreign: Vec::new(), premises: Premises::default() }
    }

    /// `list` has all ARNs of its element, which `is_negated` in NotResource, NotPrincipal and `Not` operators.
    pub fn admits(&mut self, arn: &str, list: &[String], is_negated: bool) -> bool {
        let Some(home) = self.home else { return true };
        let grants = self.is_deny == is_negated;
        if grants && home.region.is_none() && !home.waives_region {
            self.premises.granting_arns.push(arn.to_owned());
        }
        let Some(foreign) = home.compare(arn, grants) else { return true };
        if !self.is_deny && home.account.is_none() && !home.has_account_of(arn) {
            self.premises.unknown_account.get_or_insert_with(|| arn.to_owned());
        }
        let is_admitted = foreign.matches;
        let is_local_twin = |other: &String| {
            other.splitn(6, ':').nth(5) == arn.splitn(6, ':').nth(5) && home.compare(other, false).is_none()
        };
        if !list.iter().any(is_local_twin) {
            self.foreign.push(foreign);
        }
        is_admitted
    }
}
