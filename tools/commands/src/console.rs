//! `evenkeel console`: shows a cluster in a browser.

use crate::cluster::client_file;
use crate::dev::listen::ListenAddress;
use crate::error::{CommandError, Context, SETUP, failure};
use crate::output::{announce, eprint};
use crate::signals::{StopSignals, waiting_runtime};
use clap::Args;
use evenkeel_client_core::{Blame, Client, ClientConfig};
use evenkeel_console::Console;
use evenkeel_http::{Address, Endpoint, Protocol};
use evenkeel_process::https::{HTTP1, HttpTlsSection, Https};
use evenkeel_router::admin_access::{self, UserSource};
use evenkeel_trust::plain_http::PlainUse;
use std::path::PathBuf;
use std::time::Duration;

/// Reconnect backoff.
const BACKOFF: Duration = Duration::from_secs(1);
const PLAIN: PlainUse = PlainUse {
    what: "the console would take passwords at",
    remedy: "pass --tls-certificate and --tls-key, or listen on 127.0.0.1",
    choice: Some("pass --allow-plain-http"),
};

#[derive(Args)]
pub struct ConsoleArguments {
    /// Client configuration file or its directory: the data directory of `evenkeel dev`, or `operator` from `evenkeel
    /// init`.
    #[arg(long, value_name = "FILE", default_value = "./evenkeel-data/client.toml", value_parser = client_file())]
    cluster: PathBuf,
    /// Port to listen on, unless --listen has one; 0 picks a free port.
    #[arg(long, value_name = "PORT", default_value_t = 8080)]
    console_port: u16,
    /// Address to listen on, as IP or IP:PORT. A non-loopback address requires the name and password of a user with read
    /// permission on all tables, and --tls-certificate or --allow-plain-http.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1")]
    listen: ListenAddress,
    /// Serve only HTTPS, with this PEM certificate and its chain. It is reloaded when it changes.
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_certificate: Option<PathBuf>,
    /// Private key of --tls-certificate.
    #[arg(long, value_name = "FILE", requires = "tls_certificate")]
    tls_key: Option<PathBuf>,
    /// Take passwords without TLS on a non-loopback address, for a trusted network.
    #[arg(long, conflicts_with = "tls_certificate")]
    allow_plain_http: bool,
    /// Enable the table browser, which calls the router at this URL with each user's own access key. On a non-loopback
    /// address it requires --tls-certificate.
    #[arg(long, value_name = "URL", value_parser = router_url)]
    table_browser: Option<Address>,
    /// CA certificates for an https:// URL in --table-browser [default: the system's].
    #[arg(long, value_name = "FILE", requires = "table_browser")]
    router_ca: Option<PathBuf>,
}

fn router_url(url: &str) -> Result<Address, &'static str> {
    let is_http = |address: &Address| matches!(address.protocol, Protocol::Http | Protocol::Https);
    url.parse().ok().filter(is_http).ok_or("expected a router's URL, such as https://db1:8000")
}

/// Serves the console until stopped. The page is available immediately, even while the cluster is unreachable, when it
/// is needed most.
pub fn run(arguments: &ConsoleArguments) -> Result<(), CommandError> {
    // Created first, so that it outlives the guard's client.
    let runtime = waiting_runtime().context(SETUP)?;
    let address = arguments.listen.or_port(arguments.console_port);
    let connected = UserSource::default();
    let guard = admin_access::guard(address, connected.clone());
    if arguments.table_browser.is_some() && guard.is_some() && arguments.tls_certificate.is_none() {
        return Err(failure!(
            "--table-browser on a non-loopback address requires --tls-certificate, to protect access keys"
        ));
    }
    PLAIN.check(
        &address.ip().to_string(),
        arguments.tls_certificate.is_some() || arguments.allow_plain_http,
    )?;
    let ca = arguments.router_ca.as_deref();
    let router = arguments
        .table_browser
        .as_ref()
        .map(|url| Endpoint::with_key(url, None, ca))
        .transpose()
        .context("--table-browser")?;
    let mut config = ClientConfig::from_file(&arguments.cluster)?.for_operator();
    config.follow_users = guard.is_some();
    let files = arguments.tls_certificate.clone().zip(arguments.tls_key.clone());
    let https = files.map(|(certificate, key)| Https::watch(&HttpTlsSection { certificate, key }, HTTP1));
    let (https, _renewal) = https.transpose().map_err(|error| failure!("--tls-{error}"))?.unzip();
    evenkeel_tasks::block_on(&runtime, async {
        let mut signals = StopSignals::catch().context(SETUP)?;
        let server = Console::open(connected.clone(), config.clone(), address, guard, https, router);
        let server = server.map_err(|source| failure!("cannot listen on {address}: {source}"))?;
        announce(format_args!("console: {}", server.url()));
        tokio::select! {
            () = signals.received() => return Ok(()),
            result = connect(config, &connected) => result?,
        }
        signals.received().await;
        drop(server);
        if let Some(client) = connected.get() {
            client.close().await;
        }
        Ok(())
    })
}

/// Retries until connected.
async fn connect(config: ClientConfig, connected: &UserSource) -> Result<(), CommandError> {
    let mut has_warned = false;
    loop {
        match Client::connect(config.clone()).await {
            Ok(client) => {
                // This is the only writer.
                let _ = connected.set(client);
                return Ok(());
            }
            Err(error) if error.blame() == Blame::Application => return Err(error.into()),
            Err(error) if !has_warned => {
                eprint(format_args!("the cluster is not reachable yet: {error}"));
                has_warned = true;
            }
            Err(_) => {}
        }
        tokio::time::sleep(BACKOFF).await;
    }
}
