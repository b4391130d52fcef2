//! The floe binary: the agent, the CLI commands and `floe up`.
//!
//! It also has internal modes. `<floe> shim DIR` supervises one task; this is dispatched before any thread exists, as libcontainer
//! requires. `<floe> fetch-artifacts` downloads a task's artifacts, in a separate container. `<floe> copy-volume` is one end of a volume
//! move. Another mode runs the client's DNS standby process.
//!
//! Under the name `nomad` it takes the same commands, and prints the layout that scripts written for Nomad parse.
#![forbid(unsafe_code)]
#![cfg_attr(not(feature = "agent"), allow(dead_code, unused_imports, reason = "the full build finds what is unused"))]

#[cfg(not(feature = "agent"))]
#[path = "no_agent.rs"]
mod agent;
mod args;
mod argv;
mod commands;
mod files;
mod output;
#[cfg(test)]
mod reference;
#[cfg(test)]
mod revision;
mod unsupported;

use clap::{CommandFactory, FromArgMatches};
#[cfg(feature = "agent")]
use floe_agent as agent;
use std::process::ExitCode;

// Injected bugs are only for the simulator. Fail the build if feature unification has enabled them for this binary.
#[cfg(feature = "agent")]
const _: () =
    assert!(!floe_consensus::INJECTED_BUGS, "floe must not be built with the feature planted-bugs; build floe-sim by itself: -p floe-sim");

#[cfg(feature = "agent")]
#[global_allocator]
static ALLOCATOR: floe_runtime::Allocator = floe_runtime::Allocator;

/// The version of this build.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The build identifier: a hash of the compiled sources.
pub(crate) const REVISION: &str = env!("FLOE_REVISION");

fn main() -> ExitCode {
    let mut raw: Vec<std::ffi::OsString> = std::env::args_os().collect();
    #[cfg(feature = "agent")]
    match raw.as_slice() {
        [_, mode, dir] if mode == "shim" => return floe_runtime::shim::main(dir.as_ref()),
        [_, mode, rest @ ..] if mode == agent::RESTIC_LAUNCH_COMMAND => return agent::launch_restic(rest),
        [_, mode] if mode == "fetch-artifacts" => return floe_artifacts::main(),
        [_, mode, rest @ ..] if mode == floe_copy::COMMAND => return floe_copy::main(rest),
        [_, mode, dir] if mode == floe_client::DNS_STANDBY_COMMAND => return floe_client::dns_standby_main(dir.as_ref()),
        _ => agent::set_revision(REVISION),
    }
    #[cfg(all(web_ui, feature = "agent"))]
    floe_server::http::install_ui(include_str!("../../../ui/dist/bundle.json"));
    raw = argv::normalise(raw);
    if let Some(reason) = unsupported::reason(&raw) {
        output::error(&anyhow::anyhow!(reason));
        return ExitCode::FAILURE;
    }
    let usage_error = if argv::is_plan(&raw) { ExitCode::from(commands::PLAN_EXIT_ERROR) } else { ExitCode::FAILURE };
    let matches = match args::help::grouped(args::Cli::command()).try_get_matches_from(raw) {
        Ok(matches) => matches,
        Err(error) => {
            // Failing to print help to a closed pipe is not an error.
            let _ = error.print();
            return if error.use_stderr() { usage_error } else { ExitCode::SUCCESS };
        }
    };
    let cli = match args::Cli::from_arg_matches(&matches) {
        Ok(cli) => cli,
        Err(error) => error.exit(),
    };
    output::choose_colours(&cli.global);
    output::template::choose(args::template::given(&matches));
    match output::layout::choose().and_then(|()| commands::run(cli)) {
        Ok(code) => code,
        Err(error) => {
            output::error(&error);
            ExitCode::FAILURE
        }
    }
}
