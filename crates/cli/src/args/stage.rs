//! `floe stage`.

use clap::Subcommand;

pub(super) fn parse_name(name: &str) -> Result<String, String> {
    floe_model::stage::check_name(name).map(|()| name.to_owned())
}

#[derive(Debug, Subcommand)]
pub(crate) enum StageCommand {
    /// Create a stage for tokens that may not; a deploy with a management token does it too
    Create {
        /// Stage name
        #[arg(value_parser = parse_name)]
        name: String,
    },
    /// List the stages
    List,
    /// Delete a stage with its jobs, volumes, variables and releases
    Remove {
        /// Stage name
        #[arg(value_parser = parse_name)]
        name: String,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
}
