//! Which web pages may use the API, an admin port or the console.
//!
//! A browser lends its place in the network to every page that it shows. CORS headers only decide whether a page can read
//! a response, so a foreign page's request is rejected before it runs.
//!
//! Browsers send `Origin` with every POST, and with every request whose response another site could read. That leaves the
//! GET of a page whose own name now resolves to this machine (DNS rebinding), which only its `Host` gives away.

use evenkeel_trust::plain_http::is_loopback;
use hyper::http::uri::Authority;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::str::FromStr;

/// Domains that public DNS does not delegate, so that no site can own a name in them.
const PRIVATE_DOMAINS: [&str; 5] = ["local", "localdomain", "internal", "svc", "home.arpa"];

/// `SCHEME://HOST[:PORT]`, as browsers send it: in lower case, and without a default port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
#[non_exhaustive]
pub struct WebOrigin(String);

impl FromStr for WebOrigin {
    type Err = String;

    fn from_str(text: &str) -> Result<WebOrigin, String> {
        let invalid =
            || format!("{text:?} is not an origin such as http://localhost:3000, without a path or wildcard");
        let lowercase = text.strip_suffix('/').unwrap_or(text).to_ascii_lowercase();
        let (scheme, authority) = lowercase.split_once("://").ok_or_else(invalid)?;
        let parsed: Authority = authority.parse().map_err(|_| invalid())?;
        let is_scheme = |byte: u8| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte);
        let has_bad_port = parsed.port_u16().is_none() && parsed.host() != authority;
        if scheme.is_empty()
            || !scheme.bytes().all(is_scheme)
            || parsed.host().is_empty()
            || authority.contains(['*', '@', ','])
            || has_bad_port
        {
            return Err(invalid());
        }
        Ok(WebOrigin(match (scheme, parsed.port_u16()) {
            (_, None) | ("http", Some(80)) | ("https", Some(443)) => format!("{scheme}://{}", parsed.host()),
            (_, Some(port)) => format!("{scheme}://{}:{port}", parsed.host()),
        }))
    }
}

impl TryFrom<String> for WebOrigin {
    type Error = String;

    fn try_from(text: String) -> Result<WebOrigin, String> {
        text.parse()
    }
}

/// What decides whether a port serves a web page's request.
#[derive(Clone, Copy, Debug, Default)]
pub struct BrowserRule<'a> {
    /// Whether requests need a signature or password, which a foreign page lacks.
    pub is_authenticated: bool,
    /// The only origins that are served. By default all are with authentication, and otherwise those on loopback.
    pub origins: Option<&'a [WebOrigin]>,
    /// Whether a GET returns only a health status, as on the API. Load balancers request that under any name.
    pub is_probe: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForeignPage {
    #[error("this origin is not allowed")]
    Origin,
    #[error("this port has no authentication, so it must be called as localhost or by its IP address")]
    Host,
}

impl BrowserRule<'_> {
    /// Checks a request. `values` returns those of a header.
    ///
    /// # Errors
    /// The request comes, or may come, from a page that is not allowed.
    pub fn check<'h, I: Iterator<Item = &'h [u8]>>(
        &self,
        values: impl Fn(&'static str) -> I,
    ) -> Result<(), ForeignPage> {
        let texts = |name| values(name).map(|value| std::str::from_utf8(value).unwrap_or("/"));
        let host = texts("host").next();
        if !texts("origin").all(|origin| self.allows(origin, host)) {
            return Err(ForeignPage::Origin);
        }
        // An allowed page may call the API under any name. Under DNS rebinding, its origin would be the foreign one.
        let is_decided = self.is_authenticated || self.is_probe && values("origin").next().is_some();
        let Some(name) = host.map(without_port).filter(|name| !is_decided && !is_fixed(name)) else {
            return Ok(());
        };
        // A page can change its User-Agent in some browsers, so data is never served under a public name.
        let is_browser = values("sec-fetch-site").next().is_some() || texts("user-agent").any(is_browser);
        if !is_browser && (self.is_probe || is_private(name)) { Ok(()) } else { Err(ForeignPage::Host) }
    }

    fn allows(&self, origin: &str, host: Option<&str>) -> bool {
        if let Some(origins) = self.origins {
            return origins.iter().any(|allowed| allowed.0 == origin);
        }
        let authority = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
        self.is_authenticated
            || authority.is_some_and(|authority| {
                let name = without_port(authority);
                // The second case is the port's own page, behind a tunnel that listens on another address.
                is_local(name) || is_fixed(name) && host == Some(authority)
            })
    }
}

fn without_port(authority: &str) -> &str {
    let split = authority.rsplit_once(':').filter(|(_, port)| port.bytes().all(|byte| byte.is_ascii_digit()));
    split.map_or(authority, |(name, _)| name)
}

/// Whether a name is `domain`'s subdomain.
fn is_under(name: &str, domain: &str) -> bool {
    let Some((start, end)) = name.split_at_checked(name.len().saturating_sub(domain.len())) else {
        return false;
    };
    start.ends_with('.') && end.eq_ignore_ascii_case(domain)
}

/// Browsers resolve all names under `localhost` to loopback themselves (RFC 6761).
fn is_local(name: &str) -> bool {
    is_loopback(name) || is_under(name, "localhost")
}

/// Whether DNS has no say in where a name leads.
fn is_fixed(name: &str) -> bool {
    is_local(name) || name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

/// Whether a name is that of a service, as in Docker Compose or Kubernetes, and not one from public DNS.
fn is_private(name: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    !name.contains('.') || PRIVATE_DOMAINS.iter().any(|domain| is_under(name, domain))
}

/// All browsers begin their User-Agent alike. So do PowerShell and monitors that call themselves compatible.
fn is_browser(agent: &str) -> bool {
    agent.starts_with("Mozilla/") && !agent.contains("PowerShell") && !agent.contains("(compatible;")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn serves(rule: BrowserRule<'_>, headers: &[(&str, &str)]) -> bool {
        let values = |name: &'static str| {
            headers.iter().filter(move |(known, _)| *known == name).map(|(_, value)| value.as_bytes())
        };
        rule.check(values).is_ok()
    }

    #[test]
    fn a_listed_origin_matches_only_as_a_whole() {
        let allowed = ["HTTP://LocalHost:3000/", "https://app.example:443", "http://[::1]"];
        let allowed = allowed.map(|text| text.parse::<WebOrigin>().unwrap());
        for is_authenticated in [false, true] {
            let rule = BrowserRule { is_authenticated, origins: Some(&allowed), is_probe: false };
            let allows = |origin| serves(rule, &[("origin", origin)]);
            assert!(["http://localhost:3000", "https://app.example", "http://[::1]"].into_iter().all(allows));
            let others =
                ["http://localhost:30001", "http://app.example", "https://app.example.org", "null", ""];
            assert!(!others.into_iter().any(allows));
            assert!(serves(rule, &[]));
        }
    }

    #[test]
    fn without_authentication_only_loopback_origins_are_served() {
        let open = BrowserRule { is_probe: true, ..BrowserRule::default() };
        for origin in
            ["http://localhost:3000", "https://127.0.0.2", "http://[::1]", "http://app.localhost:80"]
        {
            assert!(serves(open, &[("origin", origin), ("host", "evenkeel:8000")]), "{origin}");
        }
        for origin in [
            "https://site.example",
            "http://site.example:8000",
            "http://localhost.site.example",
            "http://127.0.0.1.site.example",
            "http://notlocalhost",
            "http://192.0.2.1",
            "null",
            "",
        ] {
            let headers = [("origin", origin), ("host", "site.example:8000")];
            assert!(!serves(open, &headers), "{origin}");
            assert!(serves(BrowserRule { is_authenticated: true, ..open }, &headers), "{origin}");
        }
        assert!(serves(open, &[("origin", "http://192.0.2.1:8080"), ("host", "192.0.2.1:8080")]));
    }

    #[test]
    fn programs_may_use_service_names_but_browsers_may_not() {
        let data = BrowserRule::default();
        let probe = BrowserRule { is_probe: true, ..BrowserRule::default() };
        for (host, [program_data, program_probe, browser]) in [
            ("LOCALHOST:9101", [true; 3]),
            ("[::1]:9101", [true; 3]),
            ("192.0.2.1", [true; 3]),
            ("evenkeel:9101", [true, true, false]),
            ("db.shop.svc.cluster.local.:9101", [true, true, false]),
            ("rebound.example:9101", [false, true, false]),
            ("localhost.rebound.example", [false, true, false]),
        ] {
            let program = [("host", host), ("user-agent", "Prometheus/3.0")];
            assert_eq!(
                [serves(data, &program), serves(probe, &program)],
                [program_data, program_probe],
                "{host}"
            );
            for mark in [("user-agent", "Mozilla/5.0 (X11)"), ("sec-fetch-site", "same-origin")] {
                assert_eq!(
                    [data, probe].map(|rule| serves(rule, &[("host", host), mark])),
                    [browser; 2],
                    "{host}"
                );
            }
        }
    }

    #[test]
    fn what_no_browser_sends_is_rejected() {
        for text in
            ["*", "null", "localhost:3000", "http://a/b", "http://*.a", "http://a:x", "http://", "://a"]
        {
            assert!(text.parse::<WebOrigin>().is_err(), "{text}");
        }
    }
}
