//! The flags of `job init` and `fmt`.

use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// File to create; a name ending in .nix gives a Nix job
    #[arg(default_value = "example.nomad.hcl")]
    pub(crate) file: PathBuf,
    /// Omit the comments
    #[arg(long)]
    pub(crate) short: bool,
}

#[derive(Debug, Args)]
pub(crate) struct FmtArgs {
    /// Files, directories of .hcl and .nomad files, or - for standard input
    #[arg(default_value = ".")]
    pub(crate) paths: Vec<PathBuf>,
    /// Change nothing, and exit with 1 if a file is not formatted
    #[arg(long)]
    pub(crate) check: bool,
    /// List the files that are not formatted
    #[arg(long, value_name = "BOOL", default_value_t = true, default_missing_value = "true", num_args = 0..=1, require_equals = true, action = clap::ArgAction::Set)]
    pub(crate) list: bool,
    /// Overwrite the files; with -write=false and -list=false, print the result
    #[arg(long, value_name = "BOOL", default_value_t = true, default_missing_value = "true", num_args = 0..=1, require_equals = true, action = clap::ArgAction::Set)]
    pub(crate) write: bool,
    /// Include subdirectories
    #[arg(long)]
    pub(crate) recursive: bool,
}
