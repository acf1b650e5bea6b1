//! `evenkeel router`: runs a router from its configuration file.

use crate::error::{CommandError, Context, SETUP};
use crate::output::announce;
use crate::reload::{ReloadSignal, report_reload};
use crate::service_manager::ServiceManager;
use crate::signals::{StopSignals, waiting_runtime};
use crate::{doctor, telemetry};
use clap::Args;
use evenkeel_driver::raise_limits;
use evenkeel_process::Overrides;
use evenkeel_router::{ConfigError, RouterConfig};
use std::path::PathBuf;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args)]
pub struct RouterArguments {
    /// The router's configuration (TOML); `evenkeel init` writes it.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Port of the admin endpoint; overrides the configuration file.
    #[arg(long, value_name = "PORT")]
    admin_port: Option<u16>,
    /// Also shut down gracefully when standard input closes, for use under a supervisor.
    #[arg(long)]
    attached: bool,
}

pub fn run(arguments: &RouterArguments) -> Result<(), CommandError> {
    // Every connection needs an open file.
    raise_limits();
    let config = load(arguments)?;
    telemetry::log_as(config.log);
    telemetry::set_level(config.log_level);
    if !arguments.attached {
        crate::build_info::warn_if_unoptimised();
    }
    doctor::warn(&doctor::router_needs(&config), |finding| finding.is_fatal() || !arguments.attached);
    let metrics = telemetry::collect_metrics();
    let runtime = waiting_runtime().context(SETUP)?;
    let ended = evenkeel_tasks::block_on(&runtime, async {
        let mut signals = StopSignals::catch().context(SETUP)?.and_end_of_input(arguments.attached);
        let mut reload = ReloadSignal::catch().context(SETUP)?;
        let mut manager = ServiceManager::from_environment();
        manager.starting("the cluster is reachable");
        let starting = evenkeel_tasks::spawn_blocking(|| evenkeel_router::start_waiting(config, metrics));
        let mut router = tokio::select! {
            started = starting => started.context(SETUP)??,
            () = signals.received() => return Ok(()),
        };
        manager.ready();
        announce(format_args!("ready: {}", router.url()));
        let mut tick = tokio::time::interval(POLL_INTERVAL);
        loop {
            tokio::select! {
                () = signals.received() => break,
                _ = tick.tick() => manager.tick(router.check_live(), router.health()),
                is_wanted = reload.received() => if is_wanted {
                    let apply = |new: RouterConfig| router.reload(&new).inspect(|_| telemetry::set_level(new.log_level));
                    report_reload(&arguments.config, load(arguments).and_then(apply));
                } else {
                    break;
                },
            }
        }
        manager.stopping();
        // Only a second signal ends the delay early; the end of standard input does not.
        let mut signals = StopSignals::catch().context(SETUP)?;
        let delay = router.begin_drain();
        if !delay.is_zero() {
            tracing::info!("waiting {delay:?} for load balancers to stop sending requests");
            let _ = tokio::time::timeout(delay, signals.received()).await;
        }
        router.shutdown();
        Ok(())
    });
    // A cancelled startup may still wait for the cluster.
    runtime.shutdown_background();
    ended
}

fn load(arguments: &RouterArguments) -> Result<RouterConfig, ConfigError> {
    let mut config = RouterConfig::load_with(&arguments.config, &Overrides::among(std::env::vars_os()))?;
    config.commit = crate::build_info::commit();
    config.available_connections = Some(evenkeel_driver::spare_files(evenkeel_router::config::ROUTER_FILES));
    config.available_memory_bytes = evenkeel_driver::memory_bytes();
    if let Some(port) = arguments.admin_port {
        config.admin.listen.set_port(port);
    }
    Ok(config)
}
