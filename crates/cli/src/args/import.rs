//! `floe import`.

use clap::Args;

#[derive(Clone, Debug, Args)]
pub(crate) struct ImportArgs {
    /// Address of a Nomad agent; NOMAD_TOKEN and NOMAD_CACERT apply to it, and not to floe
    #[arg(long, value_name = "URL", required_unless_present = "consul")]
    pub(crate) from: Option<String>,
    /// Address of a Consul agent whose keys to copy into the namespace, where every task can read them; CONSUL_HTTP_TOKEN and CONSUL_CACERT
    /// apply to it
    #[arg(long, value_name = "URL")]
    pub(crate) consul: Option<String>,
    /// Copy only the Consul keys that start with this prefix
    #[arg(long, value_name = "PREFIX", requires = "consul")]
    pub(crate) consul_prefix: Option<String>,
    /// Report what would be copied and what would be refused, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Start the jobs that are active in Nomad; by default all jobs are imported stopped
    #[arg(long, requires = "from")]
    pub(crate) start: bool,
    /// Replace objects that floe already has; without -start, this stops its running jobs of the same name
    #[arg(long)]
    pub(crate) overwrite: bool,
}
