//! Arguments of `floe ui`.

use clap::Args;

#[derive(Clone, Debug, Args)]
pub(crate) struct UiArgs {
    /// ID or prefix of the job, allocation or node to show; omit for the overview
    #[arg(value_name = "ID")]
    pub(crate) id: Option<String>,
    /// Print the URL instead of opening a browser
    #[arg(long)]
    pub(crate) show_url: bool,
    /// Serve the UI on a local port until Ctrl-C [default: true for ssh://, unix://, and contexts with a CA or several addresses]
    #[arg(long, value_name = "BOOL", default_missing_value = "true", num_args = 0..=1, require_equals = true)]
    pub(crate) proxy: Option<bool>,
    /// Sign in with a one-time token, if ACLs are enabled
    #[arg(long, value_name = "BOOL", default_value_t = true, default_missing_value = "true", num_args = 0..=1, require_equals = true, action = clap::ArgAction::Set)]
    pub(crate) authenticate: bool,
}
