//! Takes the place of floe-agent in a build without the `agent` feature.

pub(crate) const HELP: &str = "This is floe-cli, which has no agent. To connect to a cluster:\n  floe context add prod ssh://root@HOST";

/// Accepts any arguments, so that the user sees [`refuse`] instead of a usage error.
#[derive(Debug, clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct AgentArgs {
    #[arg(allow_hyphen_values = true, hide = true)]
    ignored: Vec<std::ffi::OsString>,
}

pub(crate) type UserDataArgs = AgentArgs;

pub(crate) fn refuse<T>() -> anyhow::Result<T> {
    anyhow::bail!("this needs the agent, which floe-cli does not include: use the full package, floe, on Linux")
}

pub(crate) fn certificate_validity(_data_dir: &std::path::Path) -> anyhow::Result<Option<floe_pki::Validity>> {
    refuse()
}
