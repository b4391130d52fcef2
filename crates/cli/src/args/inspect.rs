//! Flags of the commands that inspect one agent.

use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct MonitorArgs {
    /// error, warn, info, debug or trace, whatever the agent's own level
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    pub(crate) log_level: String,
    /// Print one JSON object per line
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ApiArgs {
    /// Path with an optional query, such as /v1/jobs?prefix=web
    pub(crate) path: String,
    /// HTTP method; defaults to GET, or to PUT if standard input is a pipe or file with a body
    #[arg(short = 'X', value_name = "METHOD")]
    pub(crate) method: Option<String>,
    /// Filter expression for a list
    #[arg(long, value_name = "EXPRESSION")]
    pub(crate) filter: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct MetricsArgs {
    /// Output format
    #[arg(long, value_name = "FORMAT", default_value = "json", value_parser = ["json", "prometheus"])]
    pub(crate) format: String,
    /// Indent the JSON
    #[arg(long, visible_alias = "json")]
    pub(crate) pretty: bool,
}

#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// On a server: the fewest other Raft peers
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    pub(crate) min_peers: usize,
    /// On a client: the fewest known servers
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    pub(crate) min_servers: usize,
}
