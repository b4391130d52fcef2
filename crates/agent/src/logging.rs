//! What the agent writes about itself, on standard error.

use anyhow::{Context, bail};
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt, layer::SubscriberExt, reload, util::SubscriberInitExt};

/// floe's own parts. Of libraries only warnings are written.
const PARTS: [&str; 9] =
    ["floe", "floe_client", "floe_server", "floe_consensus", "floe_store", "floe_runtime", "floe_network", "floe_scheduler", "floe_rpc"];

/// What can be asked for.
const LEVELS: [&str; 5] = ["error", "warn", "info", "debug", "trace"];

/// How much is written; it can be changed.
pub struct LogLevel(reload::Handle<EnvFilter, Registry>);

impl LogLevel {
    /// Goes by `level` from now on, which [`check_level`] took.
    pub(super) fn set(&self, level: &str) {
        if let Err(error) = filter(level).and_then(|filter| self.0.reload(filter).context("change the filter")) {
            tracing::error!(error = format!("{error:#}"), "failed to change the log level");
        }
    }
}

/// Refuses a level that is none.
pub(super) fn check_level(level: &str) -> anyhow::Result<()> {
    if !LEVELS.contains(&level.to_ascii_lowercase().as_str()) {
        bail!("log level {level:?} is not one of {}", LEVELS.join(", "));
    }
    Ok(())
}

/// Starts logging: `level` for floe's own parts, warnings for libraries. `FLOE_LOG` (a filter as `floe_client=debug`) wins.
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
    let own = PARTS.map(|p| format!("{p}={level}")).join(",");
    // openraft speaks of every step of an election as of a warning, and of a call that comes while it stops as of an error; what matters of it
    // floe says itself, a failure of it as the reason why the agent had to stop.
    let default = format!("{library},openraft=off,{own}");
    EnvFilter::try_new(std::env::var("FLOE_LOG").unwrap_or(default)).context("FLOE_LOG")
}
