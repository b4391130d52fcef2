//! The agent: configuration, startup and shutdown of the server and client.
#![forbid(unsafe_code)]

mod api;
mod args;
mod async_runtime;
mod bridge_lock;
mod config;
mod credentials;
mod data_version;
mod departure;
mod disk_probe;
mod disk_reserve;
mod disk_watch;
mod host_health;
mod identity;
mod inhibitor;
mod logging;
mod monitor;
mod notify;
mod operator_token;
mod panics;
mod reload;
mod run;
mod temp_dir;
mod user_data;
mod waiting;

pub use args::AgentArgs;
pub use config::{AgentConfig, ShutdownMode};
pub use data_version::check_data_version;
pub use floe_restic::{LAUNCH_COMMAND as RESTIC_LAUNCH_COMMAND, launch as launch_restic};
pub use identity::{RecoveredIdentity, certificate_validity, reset};
pub use logging::{LogLevel, start_logging};
pub use run::{Agent, Interrupts, Shutdown};
pub use user_data::{UserDataArgs, install_user_data};
pub use waiting::Lifecycle;

use anyhow::Context;
use floe_files as files;
use floe_os::Work;
use floe_server::Reloads;
use notify::Supervisor;
use reload::{ReloadRequests, Reloader};
use std::{
    io::Write,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::OnceLock,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");
static REVISION: OnceLock<&str> = OnceLock::new();

/// Sets the build identifier that agents report. The binary supplies it, so that a new one recompiles no library.
pub fn set_revision(revision: &'static str) {
    REVISION.get_or_init(|| revision);
}

fn revision() -> &'static str {
    REVISION.get().copied().unwrap_or_default()
}

/// Prints a warning at any log level, even before logging starts.
fn print_warning(text: &str) {
    let _ = writeln!(std::io::stderr(), "Warning: {text}");
}

/// Clears the stored Raft membership of the stopped agent that uses `data_dir`.
pub fn clear_membership(data_dir: &Path) -> anyhow::Result<()> {
    identity::IdentityFile::at(data_dir).clear_membership()
}

/// Runs the configuration checks of `floe agent` without starting anything.
pub fn validate(paths: Vec<PathBuf>) -> anyhow::Result<()> {
    if let Some(missing) = paths.iter().find(|path| !path.exists()) {
        anyhow::bail!("there is no {}", missing.display());
    }
    AgentConfig::check(&AgentArgs { config: paths, ..AgentArgs::default() })
}

/// Runs `floe agent`.
pub fn command(args: &AgentArgs) -> anyhow::Result<ExitCode> {
    run_agent(args).inspect_err(report_failure)
}

/// Reports an error as the systemd unit's status. While systemd waits to restart a unit, `systemctl status` shows none of its earlier log
/// lines.
fn report_failure(error: &anyhow::Error) {
    Supervisor::from_environment().failed(&format!("{error:#}"));
}

fn raise_open_file_limit() -> nix::Result<()> {
    use nix::sys::resource::{Resource::RLIMIT_NOFILE, getrlimit, setrlimit};
    let (_, hard) = getrlimit(RLIMIT_NOFILE)?;
    setrlimit(RLIMIT_NOFILE, hard, hard)
}

fn run_agent(args: &AgentArgs) -> anyhow::Result<ExitCode> {
    if let Some(directory) = std::env::var_os("CREDENTIALS_DIRECTORY").map(PathBuf::from).filter(|directory| directory.is_dir()) {
        credentials::check_no_placeholders(&directory)?;
    }
    let config = AgentConfig::load(args)?;
    let log_level = start_logging(&config.log_level, config.log_json)?;
    config.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    // Tasks inherit the limit, so an agent that runs any keeps it.
    if !config.client
        && let Err(error) = raise_open_file_limit()
    {
        tracing::warn!(%error, "failed to raise the open file limit; a server needs one file for each node");
    }
    let mut reloader = Reloader::new(args, &config, log_level)?;
    let (reloads, receiver) = Reloads::channel();
    let lifecycle = Lifecycle::new(Supervisor::from_environment(), reloads);
    let runtime = async_runtime::start().context("start the async runtime")?;
    let result = runtime.block_on(async {
        let mut interrupts = if args.config.is_empty() { Interrupts::listen()? } else { Interrupts::listen_without_sighup()? };
        let mut requests = ReloadRequests::listen(args, receiver)?;
        tokio::spawn(Work::Essential("watchdog").supervise(lifecycle.supervisor.clone().keep_alive()));
        let Some(agent) = start(args, &config, &lifecycle, (&mut interrupts, &mut requests)).await? else { return Ok(ExitCode::SUCCESS) };
        agent.log_started();
        lifecycle.supervisor.ready(&agent.status());
        let shutdown = loop {
            tokio::select! {
                shutdown = run::wait_for_shutdown(&agent, &mut interrupts) => break shutdown,
                request = requests.next() => reloader.handle(&agent, &lifecycle, request).await,
            }
        };
        if shutdown == Shutdown::KeepTasks {
            agent.drain_before_shutdown(&lifecycle.supervisor, &mut interrupts).await;
        }
        lifecycle.supervisor.stopping();
        agent.stop(shutdown.clone()).await;
        match shutdown {
            Shutdown::Failed(reason) => anyhow::bail!("the agent had to stop: {reason}"),
            Shutdown::KeepTasks | Shutdown::StopTasks => Ok(ExitCode::SUCCESS),
        }
    });
    match (result, &config.data_dir) {
        (Err(error), Some(data_dir)) => Err(runtime.block_on(disk_watch::explain(data_dir, error))),
        (result, _) => result,
    }
}

/// Starts the agent. Returns `None` if it is interrupted before it has joined a cluster.
async fn start(
    args: &AgentArgs,
    config: &AgentConfig,
    lifecycle: &Lifecycle,
    (interrupts, requests): (&mut Interrupts, &mut ReloadRequests),
) -> anyhow::Result<Option<Agent>> {
    let mut start = std::pin::pin!(Agent::start(config, lifecycle));
    loop {
        tokio::select! {
            started = &mut start => return started.map(Some),
            // With TLS, startup may be waiting to join, and there is nothing to clean up yet. Without TLS, startup finishes first so that
            // the agent can clean up.
            () = interrupts.next(), if config.tls => {
                lifecycle.supervisor.stopping();
                return Ok(None);
            }
            request = lifecycle.while_waiting(async || requests.next().await) => reload::handle_while_joining(args, lifecycle, request),
        }
    }
}
