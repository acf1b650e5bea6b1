//! What the router can rely on in each SDK's invocation IDs and attempt numbers.
//!
//! Trusting too little applies a retry twice, as DynamoDB does. Trusting too much takes a new call for a retry, and loses an
//! acknowledged write. The manual repeats this table in `docs/differences-from-dynamodb.md`.

use crate::head::Head;
use evenkeel_authentication::RequestHead;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IdRule {
    /// Every first attempt is a new call, because clones of a snapshot can repeat their IDs.
    #[default]
    FirstAttemptIsNew,
    /// The HTTP library sends a request again, with the same attempt number, if a reused connection closes.
    FirstAttemptMayRepeat,
    /// IDs come from a generator that is seeded once, so all forked workers draw the same ones.
    Ignored,
}

/// How a product in the user agent begins. The first product that matches decides, and within it the first row.
const RULES: [(&str, IdRule); 7] = [
    ("aws-sdk-php/", IdRule::FirstAttemptMayRepeat),
    // Followed by the platform, as in `aws-sdk-dotnet-coreclr/`.
    ("aws-sdk-dotnet", IdRule::FirstAttemptMayRepeat),
    // Tools that are built on that SDK replace its first product.
    ("md/aws-sdk-dotnet", IdRule::FirstAttemptMayRepeat),
    ("aws-sdk-cpp/", IdRule::Ignored),
    ("aws-sdk-rust/", IdRule::Ignored),
    // These end the search before the products that an application has appended.
    ("aws-sdk-", IdRule::FirstAttemptIsNew),
    ("Boto", IdRule::FirstAttemptIsNew),
];

/// SDKs that run in a browser cannot set the first.
const AGENT_HEADERS: [&str; 2] = ["user-agent", "x-amz-user-agent"];

/// The minor version of the Ruby SDK's core follows.
const RUBY: &[u8] = b"aws-sdk-ruby3/3.";
/// Cores before this one are taken to count from 0. If one counts from 1, its first attempts only cost a marker.
const RUBY_COUNTS_FROM_1_SINCE: u32 = 248;

#[derive(Clone, Copy, Debug, Default)]
pub struct Sdk {
    pub id_rule: IdRule,
    /// Whether its first attempt has the number 0.
    pub counts_from_0: bool,
}

impl Sdk {
    pub fn of(head: &Head<'_>) -> Sdk {
        let agents = AGENT_HEADERS.iter().flat_map(|name| head.values(name));
        let mut products = agents.flat_map(|agent| agent.split(|&byte| byte == b' '));
        products.find_map(Sdk::of_product).unwrap_or_default()
    }

    fn of_product(product: &[u8]) -> Option<Sdk> {
        let &(_, id_rule) = RULES.iter().find(|(prefix, _)| product.starts_with(prefix.as_bytes()))?;
        let counts_from_0 = ruby_minor_version(product).is_some_and(|minor| minor < RUBY_COUNTS_FROM_1_SINCE);
        Some(Sdk { id_rule, counts_from_0 })
    }
}

fn ruby_minor_version(product: &[u8]) -> Option<u32> {
    let version = str::from_utf8(product.strip_prefix(RUBY)?).ok()?;
    version.split_once('.')?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::IdRule::{FirstAttemptIsNew, FirstAttemptMayRepeat, Ignored};
    use super::*;
    use crate::head::post;

    #[test]
    fn the_first_sdk_in_the_user_agent_decides() {
        for (agent, expected) in [
            ("aws-sdk-php/3.209.0 GuzzleHttp/6.5.5 curl/7.64.0 PHP/7.3.11", FirstAttemptMayRepeat),
            ("aws-sdk-php/3.340.1 ua/2.1 OS/Linux#6.1 lang/php#8.2.7 m/D,N", FirstAttemptMayRepeat),
            ("shop/2.0 aws-sdk-php/3.340.1", FirstAttemptMayRepeat),
            ("aws-sdk-dotnet-45/3.5.1.2 aws-sdk-dotnet-core/3.5.1.9 .NET_Runtime/4.0", FirstAttemptMayRepeat),
            ("aws-sdk-dotnet-coreclr/4.0.1.0 ua/2.1 os/linux#6.1 lang/.NET_Core#8.0", FirstAttemptMayRepeat),
            ("AWSPowerShell.Common/4.1.5 ua/2.0 md/aws-sdk-dotnet-core#3.7.300", FirstAttemptMayRepeat),
            ("aws-sdk-cpp/1.8.185 Linux/6.1.0 x86_64 GCC/12.2.0", Ignored),
            ("aws-sdk-cpp/1.11.833 ua/2.1 api/DynamoDB os/Linux#6.1 lang/c++#C++11", Ignored),
            ("aws-sdk-rust/1.3.7 os/linux lang/rust/1.86.0", Ignored),
            ("aws-sdk-kotlin/1.4.0 ua/2.1 api/dynamodb#1.4.0 os/linux#6.1", FirstAttemptIsNew),
            ("shop aws-sdk-java/2.25.0 Linux/6.1 aws-sdk-cpp/1.11.0", FirstAttemptIsNew),
            ("Boto3/1.34.0 md/Botocore#1.34.0 ua/2.0 aws-sdk-php/3", FirstAttemptIsNew),
            ("shop/2.0 app/aws-sdk-php/3", FirstAttemptIsNew),
            ("", FirstAttemptIsNew),
        ] {
            assert_eq!(Sdk::of(&post([("User-Agent", agent)])).id_rule, expected, "{agent}");
            let in_browser = post([("User-Agent", "Mozilla/5.0 (X11)"), ("X-Amz-User-Agent", agent)]);
            assert_eq!(Sdk::of(&in_browser).id_rule, expected, "{agent}");
        }
        assert_eq!(Sdk::of(&post([])).id_rule, FirstAttemptIsNew);
    }
}
