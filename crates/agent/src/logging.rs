//! The agent's own log, written to standard error.

use anyhow::{Context, bail};
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt, layer::SubscriberExt, reload, util::SubscriberInitExt};

/// The crates that log at the configured level. Libraries log only warnings and errors.
const FLOE_CRATES: [&str; 9] =
    ["floe", "floe_client", "floe_server", "floe_consensus", "floe_store", "floe_runtime", "floe_network", "floe_scheduler", "floe_rpc"];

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
    let default = format!("{library},openraft=off,rustls=off,{own}");
    EnvFilter::try_new(std::env::var("FLOE_LOG").unwrap_or(default)).context("FLOE_LOG")
}
