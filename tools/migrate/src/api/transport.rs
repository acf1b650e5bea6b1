//! URLs and HTTP clients.

use crate::error::{Error, Result};
use reqwest::{Certificate, Client, Url, redirect};
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

const AWS_DOMAINS: [&str; 3] = [".amazonaws.com", ".amazonaws.com.cn", ".api.aws"];
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Parses an HTTP or HTTPS URL.
pub fn parse_url(text: &str) -> std::result::Result<Url, String> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.ok_or_else(|| "expected a URL such as http://localhost:8000 or https://HOST".to_owned())
}

/// Parses the URL of a DynamoDB endpoint.
pub fn parse_endpoint(text: &str) -> std::result::Result<Url, String> {
    let url = parse_url(text)?;
    if url.authority().contains('@') || url.query().is_some() {
        return Err("an endpoint cannot have credentials or a query; use an AWS profile".to_owned());
    }
    Ok(url)
}

/// Whether this is AWS's DynamoDB or DynamoDB Streams.
pub fn is_aws(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    aws_endpoint(url).is_some()
        || (host.contains("dynamodb") && AWS_DOMAINS.iter().any(|domain| host.ends_with(domain)))
}

/// The region and the separate Streams endpoint of an AWS endpoint.
pub fn aws_endpoint(url: &Url) -> Option<(String, Url)> {
    let host = url.host_str()?;
    let (rest, domain) =
        AWS_DOMAINS.into_iter().find_map(|domain| Some((host.strip_suffix(domain)?, domain)))?;
    let mut labels = rest.trim_end_matches(".vpce").rsplit('.');
    let (region, service) = (labels.next()?, labels.next()?);
    let service = match service {
        "dynamodb" | "ddb" => "dynamodb",
        "dynamodb-fips" => service,
        _ => return None,
    };
    let separator = if domain == ".api.aws" { '-' } else { '.' };
    Some((
        region.to_owned(),
        Url::parse(&format!("https://streams{separator}{service}.{region}{domain}")).ok()?,
    ))
}

/// Whether the host is on this machine or its link, where no proxy can reach it.
pub fn is_local(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(address)) => address.is_loopback() || address.is_link_local(),
        // EC2 serves credentials in fd00:ec2::/32.
        Ok(IpAddr::V6(address)) => address.is_loopback() || address.segments().starts_with(&[0xfd00, 0xec2]),
        Err(_) => host == "localhost",
    }
}

/// A client for `url` that trusts the CA file, or else the system's CAs.
pub fn client(url: &Url, ca: Option<&Path>, timeout: Duration) -> Result<Client> {
    // Fails only if one is installed already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let mut builder = Client::builder().timeout(timeout).connect_timeout(CONNECT_TIMEOUT.min(timeout / 2));
    builder = builder
        .redirect(redirect::Policy::none())
        .http1_only()
        .http1_title_case_headers()
        .user_agent("evenkeel");
    if is_local(url) {
        builder = builder.no_proxy();
    }
    if url.scheme() == "http" {
        // Plain HTTP must work on a system without CAs.
        builder = builder.tls_certs_only([]);
    } else if let Some(ca) = ca {
        let roots =
            Certificate::from_pem_bundle(&std::fs::read(ca).map_err(Error::file(ca))?).unwrap_or_default();
        if roots.is_empty() {
            return Err(Error::Precondition(format!("{} has no PEM certificate", ca.display())));
        }
        builder = builder.tls_certs_only(roots);
    }
    builder.build().map_err(|error| Error::Precondition(format!("cannot set up TLS: {}", reason(error))))
}

/// An error's root cause, without the URL, which may hold a secret.
pub fn reason(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut cause: &dyn std::error::Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aws_serves_streams_on_another_host() {
        for (host, expected) in [
            ("dynamodb.eu-west-1.amazonaws.com", Some("streams.dynamodb.eu-west-1.amazonaws.com")),
            ("123.ddb.eu-west-1.amazonaws.com", Some("streams.dynamodb.eu-west-1.amazonaws.com")),
            ("dynamodb.eu-west-1.api.aws", Some("streams-dynamodb.eu-west-1.api.aws")),
            ("balancer.elb.eu-west-1.amazonaws.com", None),
            ("dynamodb.example.com", None),
        ] {
            let found = aws_endpoint(&parse_endpoint(&format!("https://{host}")).unwrap());
            let found = found.as_ref().map(|(region, url)| (region.as_str(), url.authority()));
            assert_eq!(found, expected.map(|host| ("eu-west-1", host)));
        }
    }
}
