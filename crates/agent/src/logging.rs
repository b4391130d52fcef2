//! The agent's own log, written to standard error.

use anyhow::{Context, bail};
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt, layer::SubscriberExt, reload, util::SubscriberInitExt};

/// The crates that log at the configured level. Libraries log only warnings and errors.
const FLOE_CRATES: [&str; 9] =
    ["floe", "floe_client", "floe_server", "floe_consensus", "floe_store", "floe_runtime", "floe_network", "floe_scheduler", "floe_rpc"];

/// Parts of the client that earlier releases logged as `floe_client`.
const CLIENT_CRATES: [&str; 4] = ["floe_node", "floe_services", "floe_storage", "floe_inputs"];

const LEVELS: [&str; 5] = ["error", "warn", "info", "debug", "trace"];

/// A handle for changing the log level at run time.
pub struct LogLevel(reload::Handle<EnvFilter, Registry>);

impl LogLevel {
    /// Switches to `level`, which must have passed [`check_level`].
    pub(super) fn set(&self, level: &str) {
        if let Err(error) = filter(level).and_then(|filter| self.0.reload(filter).context("change the filter")) {
            tracing::error!(error = format!("{error:#}"), "failed to change the log level");
        }
    }
}

/// Rejects an unknown log level.
pub(super) fn check_level(level: &str) -> anyhow::Result<()> {
    if !LEVELS.contains(&level.to_ascii_lowercase().as_str()) {
        bail!("log level {level:?} is not one of {}", LEVELS.join(", "));
    }
    Ok(())
}

/// Starts logging at `level` for floe's crates and at `warn` for libraries. `FLOE_LOG` (a filter such as `floe_client=debug`) overrides
/// both.
pub fn start_logging(level: &str, json: bool) -> anyhow::Result<LogLevel> {
    let (filter, handle) = reload::Layer::new(filter(level)?);
    let output = if json {
        fmt::layer().json().with_writer(std::io::stderr).boxed()
    } else {
        let colours = std::io::IsTerminal::is_terminal(&std::io::stderr());
        fmt::layer().with_writer(std::io::stderr).with_ansi(colours).with_target(false).boxed()
    };
    tracing_subscriber::registry().with(output.with_filter(filter)).with(crate::monitor::layer()).init();
    Ok(LogLevel(handle))
}

fn filter(level: &str) -> anyhow::Result<EnvFilter> {
    check_level(level)?;
    let level = level.to_ascii_lowercase();
    let library = if level == "error" { "error" } else { "warn" };
    let own = FLOE_CRATES.map(|p| format!("{p}={level}")).join(",");
    // openraft logs every election step as a warning, and calls during shutdown as errors. floe logs the relevant events itself, and
    // reports a Raft failure as the reason why the agent stopped. The same goes for rustls and failed handshakes.
    // netlink_proto dumps each message that it cannot parse, such as that of another program's link.
    let default = format!("{library},netlink_proto=off,openraft=off,rustls=off,{own}");
    EnvFilter::try_new(std::env::var("FLOE_LOG").map_or(default, |filter| with_client_crates(&filter))).context("FLOE_LOG")
}

/// Repeats each `floe_client` directive for [`CLIENT_CRATES`], unless the filter already tells them apart.
fn with_client_crates(filter: &str) -> String {
    let mut directives = vec![filter.to_owned()];
    if !CLIENT_CRATES.iter().any(|name| filter.contains(name)) {
        for rest in filter.split(',').filter_map(|directive| directive.strip_prefix("floe_client")) {
            directives.extend(CLIENT_CRATES.map(|name| format!("{name}{rest}")));
        }
    }
    directives.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floe_client_covers_the_crates_that_were_part_of_it() {
        let logs_dns = |filter| {
            let subscriber = tracing_subscriber::registry().with(EnvFilter::new(with_client_crates(filter)));
            tracing::subscriber::with_default(subscriber, || tracing::enabled!(target: "floe_services::dns", tracing::Level::DEBUG))
        };
        assert!(logs_dns("warn,floe_client=debug") && logs_dns("floe_client::dns=debug"));
        assert!(!logs_dns("floe_client::csi=debug") && !logs_dns("floe_client=debug,floe_services=warn"));
    }
}
