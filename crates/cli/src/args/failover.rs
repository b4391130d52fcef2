//! `floe failover`.

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub(crate) enum FailoverCommand {
    /// Show each member's role and lag, and the range of the archive
    Status {
        /// Job ID or ID prefix
        job: String,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Make a standby the primary, and wait for that
    Switchover(DatabaseArgs),
    /// Delete a standby's data, and copy it from the primary
    Rebuild(MemberArgs),
    /// Go on from one member of a database that has no primary, and delete the other copies
    Force(MemberArgs),
}

#[derive(Debug, Args)]
pub(crate) struct DatabaseArgs {
    /// Job ID or ID prefix
    pub(crate) job: String,
    /// The database's group, if the job has several
    #[arg(long, value_name = "NAME")]
    pub(crate) group: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct MemberArgs {
    #[command(flatten)]
    pub(crate) database: DatabaseArgs,
    /// Name, ID or ID prefix of the member's node
    #[arg(long, value_name = "NODE")]
    pub(crate) node: String,
    /// Do not ask
    #[arg(long)]
    pub(crate) yes: bool,
}
