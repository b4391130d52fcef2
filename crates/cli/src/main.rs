//! The floe binary: the agent, the CLI commands and `floe up`.
//!
//! It also has internal modes. `<floe> shim DIR` supervises one task; this is dispatched before any thread exists, as libcontainer
//! requires. `<floe> fetch-artifacts` downloads a task's artifacts, in a separate container. `<floe> copy-volume` is one end of a volume
//! move. Another mode runs the client's DNS standby process.
//!
//! Under the name `nomad` it takes the same commands, and prints the layout that scripts written for Nomad parse.
#![forbid(unsafe_code)]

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
use floe_agent as agent;
use std::process::ExitCode;

// Injected bugs are only for the simulator. Fail the build if feature unification has enabled them for this binary.
const _: () =
    assert!(!floe_consensus::INJECTED_BUGS, "floe must not be built with the feature planted-bugs; build floe-sim by itself: -p floe-sim");

/// The version of this build.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The build identifier: a hash of the compiled sources.
pub(crate) const REVISION: &str = env!("FLOE_REVISION");

fn main() -> ExitCode {
    let mut raw: Vec<std::ffi::OsString> = std::env::args_os().collect();
    if raw.get(1).is_some_and(|a| a == "shim")
        && let (Some(dir), 3) = (raw.get(2), raw.len())
    {
        return floe_runtime::shim::main(std::path::Path::new(dir));
    }
    if raw.get(1).is_some_and(|a| a == agent::RESTIC_LAUNCH_COMMAND) {
        return agent::launch_restic(raw.get(2..).unwrap_or_default());
    }
    if raw.len() == 2 && raw.get(1).is_some_and(|a| a == "fetch-artifacts") {
        return floe_artifacts::main();
    }
    if raw.get(1).is_some_and(|a| a == floe_copy::COMMAND) {
        return floe_copy::main(raw.get(2..).unwrap_or_default());
    }
    if let [_, command, dir] = raw.as_slice()
        && command == floe_client::DNS_STANDBY_COMMAND
    {
        return floe_client::dns_standby_main(std::path::Path::new(dir));
    }
    #[cfg(web_ui)]
    floe_server::http::install_ui(include_str!("../../../ui/dist/bundle.json"));
    agent::set_revision(REVISION);
    raw = argv::normalise(raw);
    if let Some(reason) = unsupported::reason(&raw) {
        output::error(&anyhow::anyhow!(reason));
        return ExitCode::FAILURE;
    }
    let usage_error = if argv::is_plan(&raw) { ExitCode::from(commands::PLAN_EXIT_ERROR) } else { ExitCode::FAILURE };
    let matches = match args::Cli::command().try_get_matches_from(raw) {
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
