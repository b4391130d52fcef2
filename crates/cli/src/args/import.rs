//! `floe import`.

use clap::Args;

#[derive(Clone, Debug, Args)]
pub(crate) struct ImportArgs {
    /// Address of a Nomad agent; NOMAD_TOKEN and NOMAD_CACERT apply to it, and not to floe
    #[arg(long, value_name = "URL")]
    pub(crate) from: String,
    /// Report what would be copied and what would be refused, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Start the jobs that are active in Nomad; by default all jobs are imported stopped
    #[arg(long)]
    pub(crate) start: bool,
    /// Replace objects that floe already has; without -start, this stops its running jobs of the same name
    #[arg(long)]
    pub(crate) overwrite: bool,
}
