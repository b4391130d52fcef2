//! Command-line flags, which override the configuration files.

use clap::Args;
use std::path::PathBuf;

/// The flags of `floe agent`.
#[derive(Clone, Debug, Default, Args)]
pub struct AgentArgs {
    /// Development mode: server and client on loopback, without TLS or ACLs; state is temporary unless -data-dir is set
    #[arg(long)]
    pub dev: bool,
    /// HCL or JSON configuration file, or a directory of them; may be repeated, and later files override earlier ones
    #[arg(long, value_name = "PATH")]
    pub config: Vec<PathBuf>,
    /// Directory for the agent's state
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Node name; defaults to the hostname
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,
    /// Datacenter name; defaults to dc1
    #[arg(long, value_name = "NAME")]
    pub dc: Option<String>,
    /// Bind address of the RPC port; defaults to 127.0.0.1
    #[arg(long, value_name = "IP")]
    pub bind: Option<String>,
    /// Enforce ACLs; they are on by default, except with -dev
    #[arg(long)]
    pub acl_enabled: bool,
    /// Run as a server
    #[arg(long)]
    pub server: bool,
    /// Run as a client
    #[arg(long)]
    pub client: bool,
    /// RPC address of a server, for a client-only agent; may be repeated
    #[arg(long, value_name = "HOST[:PORT]")]
    pub servers: Vec<String>,
    /// RPC address of another server for this server to join; may be repeated
    #[arg(long, value_name = "HOST[:PORT]")]
    pub retry_join: Vec<String>,
    /// File containing a join token from `floe server token`
    #[arg(long, value_name = "FILE")]
    pub join_token_file: Option<PathBuf>,
    /// Log level: error, warn, info, debug or trace
    #[arg(long, value_name = "LEVEL")]
    pub log_level: Option<String>,
    /// Log as JSON
    #[arg(long)]
    pub log_json: bool,
}
