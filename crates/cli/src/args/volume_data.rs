//! The arguments of the `floe volume` commands that back up, restore and move data.

use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub(crate) struct VolumeSelectArgs {
    /// The volume's node, if several have a volume of that name
    #[arg(long, value_name = "NODE")]
    pub(crate) node: Option<String>,
    /// The volume's type, if the name is ambiguous
    #[arg(long = "type", value_name = "TYPE", value_parser = ["static", "dynamic", "named", "csi"])]
    pub(crate) kind: Option<String>,
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct VolumeWaitArgs {
    /// Return without waiting for the result
    #[arg(long)]
    pub(crate) detach: bool,
    /// Print JSON, and no progress
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct VolumeBackupArgs {
    /// Volume name, ID or ID prefix; the other volumes of its allocation are saved with it
    #[arg(value_name = "VOLUME", required = true)]
    pub(crate) volumes: Vec<String>,
    #[command(flatten)]
    pub(crate) select: VolumeSelectArgs,
    /// Overrides the consistency of the job's backup block; without a block, the default is live
    #[arg(long, value_name = "MODE", value_parser = ["live", "stop", "snapshot"])]
    pub(crate) consistency: Option<String>,
    #[command(flatten)]
    pub(crate) wait: VolumeWaitArgs,
}

#[derive(Debug, Args)]
pub(crate) struct VolumeBackupsArgs {
    /// Volume name or ID; omit to list the backups of all volumes
    pub(crate) volume: Option<String>,
    #[command(flatten)]
    pub(crate) select: VolumeSelectArgs,
    /// Also list the dumps that are restored only by their ID: partial and imported ones, and those for an upgrade
    #[arg(long)]
    pub(crate) all: bool,
    /// Show full IDs
    #[arg(long)]
    pub(crate) verbose: bool,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct VolumeRestoreArgs {
    /// Name or ID of the volume that was backed up; it need not exist any more. Volumes that were saved with it are overwritten only if named or confirmed
    #[arg(value_name = "VOLUME", required = true)]
    pub(crate) volumes: Vec<String>,
    #[command(flatten)]
    pub(crate) select: VolumeSelectArgs,
    /// Backup ID or ID prefix; the default is the latest
    #[arg(long, value_name = "ID")]
    pub(crate) backup: Option<String>,
    /// Restore a database from its archive: to a time such as 2027-01-05T14:30:00Z, an age such as 10m, or latest
    #[arg(long, value_name = "TIME", conflicts_with_all = ["backup", "file", "undo", "ignore_errors"])]
    pub(crate) at: Option<String>,
    /// Load this dump into the volume of a database, in place of a backup; - reads standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["backup", "to", "undo"])]
    pub(crate) file: Option<std::path::PathBuf>,
    /// Go on after errors in the load of a dump, and list them
    #[arg(long, conflicts_with = "undo")]
    pub(crate) ignore_errors: bool,
    /// Restore to the volume of this name, which is created if it does not exist
    #[arg(long, value_name = "NAME")]
    pub(crate) to: Option<String>,
    /// Restore on this node; without -to, the new volume takes the place of the original
    #[arg(long, value_name = "NODE")]
    pub(crate) to_node: Option<String>,
    /// Restore only the named volumes, without those that were saved with them
    #[arg(long)]
    pub(crate) only: bool,
    /// Bring back the data that the last restore replaced
    #[arg(long, conflicts_with_all = ["backup", "to", "to_node", "only"])]
    pub(crate) undo: bool,
    /// Do not ask before replacing a volume
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) wait: VolumeWaitArgs,
}

#[derive(Debug, Args)]
pub(crate) struct OneBackupArgs {
    /// Volume name, ID or ID prefix
    pub(crate) volume: String,
    #[command(flatten)]
    pub(crate) select: VolumeSelectArgs,
    /// Backup ID or ID prefix; the default is the latest
    #[arg(long, value_name = "ID")]
    pub(crate) backup: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct VolumeMoveArgs {
    /// Volume name, ID or ID prefix; name all volumes that a group writes
    #[arg(value_name = "VOLUME", required = true)]
    pub(crate) volumes: Vec<String>,
    /// Name, ID or ID prefix of the node to move to
    #[arg(value_name = "NODE")]
    pub(crate) target: String,
    #[command(flatten)]
    pub(crate) select: VolumeSelectArgs,
    #[command(flatten)]
    pub(crate) wait: VolumeWaitArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum VolumeOperationCommand {
    /// List running and recent operations
    List {
        /// Show full IDs
        #[arg(long)]
        verbose: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show an operation
    Status {
        /// Operation ID or ID prefix
        operation: String,
        /// Follow the operation to its end, and exit with 1 unless it completes
        #[arg(long)]
        monitor: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Stop an operation, and undo its work
    Cancel {
        /// Operation ID or ID prefix
        operation: String,
        #[command(flatten)]
        wait: VolumeWaitArgs,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum VolumeRepositoryCommand {
    /// Show the repository, and its last check and prune; exits with 1 if it cannot be read
    Status {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Verify the repository now
    Check {
        /// Read all data instead of a part
        #[arg(long)]
        full: bool,
        #[command(flatten)]
        wait: VolumeWaitArgs,
    },
    /// Delete expired backups now
    Prune {
        #[command(flatten)]
        wait: VolumeWaitArgs,
    },
}
