//! Arguments of `floe context`.

use super::auth::Json;
use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// Save how to reach a cluster, with the given -token, -token-file, -ca-cert and -namespace; the first context becomes current
    #[command(mut_arg("servers", |arg| arg.required(true)))]
    Add(ContextArgs),
    /// Replace a context's addresses, token, CA or namespace, and keep the rest
    Update(ContextArgs),
    /// List the contexts
    List(Json),
    /// Make a context current
    Use {
        /// Name of the context, or `none` for the agent on this machine
        name: String,
    },
    /// Show a context, without its token
    Show {
        /// Name of the context [default: the one in use]
        name: Option<String>,
        #[command(flatten)]
        output: Json,
    },
    /// Delete a context and its token
    Remove {
        /// Name of the context
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ContextArgs {
    /// Name of the context
    pub(crate) name: String,
    /// An ssh://, https://, http:// or unix:// address of each server, or the directory of the cluster's flake
    #[arg(value_name = "ADDRESS")]
    pub(crate) servers: Vec<String>,
    /// Save the context without connecting to its servers
    #[arg(long)]
    pub(crate) offline: bool,
}
