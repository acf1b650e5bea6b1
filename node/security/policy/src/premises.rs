//! What a statement assumes about the cluster that enforces it.
//!
//! A policy from AWS may name an account, a region or a client's address. Until the operator has said what those mean here,
//! it would not do what it says, so it cannot be stored. A policy that is stored already stays in force.

use crate::home::{Home, covers, field};
use crate::policy::PolicyError;

/// The settings of the routers on which the meaning of a policy depends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Routers {
    /// Their values of `http.region`.
    pub regions: Vec<String>,
    /// Whether all of them have `http.trusted_proxies`.
    pub declare_proxies: bool,
}

impl Routers {
    /// The default of `http.region`.
    pub const REGION_DEFAULT: &str = "us-east-1";
}

impl Default for Routers {
    fn default() -> Routers {
        Routers { regions: vec![Routers::REGION_DEFAULT.to_owned()], declare_proxies: false }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Premises {
    /// In an Allow, the first ARN of another account while the cluster has none of its own.
    pub unknown_account: Option<String>,
    /// The ARNs whose match grants access, while the cluster has no region to compare them with.
    pub granting_arns: Vec<String>,
    pub tests_source_ip: bool,
}

impl Premises {
    /// The premises of these statements that do not hold.
    pub fn unmet<'a>(
        statements: impl Iterator<Item = &'a Premises>,
        home: &Home,
        routers: &Routers,
    ) -> Vec<PolicyError> {
        let is_served = |arn: &str| {
            routers.regions.iter().chain(&home.stretched_regions).any(|own| covers(field(arn, 3), own))
        };
        let mut unmet = Vec::new();
        for (premises, number) in statements.zip(1..) {
            if let Some(arn) = &premises.unknown_account {
                unmet.push(PolicyError::UnknownAccount(number, arn.clone()));
            }
            if let Some(arn) = premises.granting_arns.iter().find(|arn| !is_served(arn)) {
                let served = routers.regions.join(", ");
                unmet.push(PolicyError::UnknownRegion { number, arn: arn.clone(), served });
            }
            if premises.tests_source_ip && !routers.declare_proxies {
                unmet.push(PolicyError::UndeclaredProxies(number));
            }
        }
        unmet
    }
}
