//! `evenkeel health`: a readiness probe, so that containers and scripts need no HTTP client.

use crate::error::{CommandError, Context, SETUP, failure};
use crate::output::announce;
use crate::signals::waiting_runtime;
use clap::Args;
use evenkeel_http::{fetch_trusting, redact_url};
use hyper::{Request, StatusCode, Uri};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

#[derive(Args)]
pub struct HealthArguments {
    /// URL of the DynamoDB API, or of any server's admin endpoint. End it with /livez to check liveness instead.
    #[arg(default_value = "http://127.0.0.1:8000", value_parser = readiness_url)]
    url: Uri,
    /// Keep trying for this many seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait: u64,
    /// CA certificates for an https URL [default: `AWS_CA_BUNDLE`, `SSL_CERT_FILE`, or those of the system].
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
}

/// Probes until the server is ready or the time is up.
pub fn run(HealthArguments { url, wait, ca }: &HealthArguments) -> Result<(), CommandError> {
    let (runtime, began) = (waiting_runtime().context(SETUP)?, Instant::now());
    while let Err(reason) = evenkeel_tasks::block_on(&runtime, probe(url, ca.as_deref())) {
        if began.elapsed().as_secs() >= *wait {
            return Err(failure!("{}: {reason}", redact_url(&url.to_string())));
        }
        std::thread::sleep(RETRY_PAUSE);
    }
    announce("ready");
    Ok(())
}

fn readiness_url(text: &str) -> Result<Uri, &'static str> {
    let text = text.trim_end_matches('/');
    let (base, path) = text
        .strip_suffix("/livez")
        .map_or((text.trim_end_matches("/readyz"), "readyz"), |base| (base, "livez"));
    let url = format!("{base}/{path}").parse::<Uri>();
    let url = url.ok().filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
    url.ok_or("expected a URL such as http://127.0.0.1:8000")
}

async fn probe(url: &Uri, ca: Option<&Path>) -> Result<(), String> {
    let request = Request::get(url).body("".into()).map_err(|error| error.to_string())?;
    let response = tokio::time::timeout(ATTEMPT_TIMEOUT, fetch_trusting(request, ca, RESPONSE_BYTES_MAX))
        .await
        .map_err(|_| format!("no response within {} s", ATTEMPT_TIMEOUT.as_secs()))?
        .map_err(|error| match error.to_string() {
            text if text.contains("UnknownIssuer") => format!("{text}; give the server's CA with --ca"),
            text => text,
        })?;
    match response.status() {
        StatusCode::OK => Ok(()),
        status => {
            Err(format!("{status}: {}", String::from_utf8_lossy(response.body()).trim().escape_debug()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readiness_is_probed_unless_the_url_names_liveness() {
        for (end, path) in [("", "/readyz"), ("/", "/readyz"), ("/readyz", "/readyz"), ("/livez/", "/livez")]
        {
            assert_eq!(readiness_url(&format!("http://db1:9101{end}")).unwrap().path(), path);
        }
    }
}
