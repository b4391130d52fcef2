//! `floe volume ...`

use super::{
    OneBackupArgs, VolumeBackupArgs, VolumeBackupsArgs, VolumeMoveArgs, VolumeOperationCommand, VolumeRepositoryCommand, VolumeRestoreArgs,
    VolumeWaitArgs,
};
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub(crate) enum VolumeCommand {
    /// Write an example volume specification
    Init {
        /// Output file; defaults to volume.TYPE.hcl or volume.TYPE.json
        file: Option<PathBuf>,
        /// Volume type: host or csi
        #[arg(long = "type", value_name = "TYPE", default_value = "host")]
        kind: String,
        /// Write JSON instead of HCL
        #[arg(long)]
        json: bool,
    },
    /// Create a host volume or a CSI volume, or update one
    Create(VolumeFileArgs),
    /// Register an existing directory of a node, or an existing CSI volume
    Register(VolumeFileArgs),
    /// List volumes, or show the status of one
    Status(VolumeStatusArgs),
    /// Delete a dynamic, named or CSI volume, or the old copy of a moved one, with its data; a registered volume's directory is kept
    Delete {
        /// Volume ID, ID prefix or name
        volume: String,
        /// Volume type: host, csi, static, dynamic or named; by default all are searched
        #[arg(long = "type", value_name = "TYPE")]
        kind: Option<String>,
        /// The volume's node, if several have a volume of that name
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
        /// Delete even the only copy of a named volume, and remove the record of a volume whose node is gone or fails to delete it
        #[arg(long)]
        force: bool,
    },
    /// Back up a host volume or a named volume now
    Backup(VolumeBackupArgs),
    /// List the backups in the repository
    Backups(VolumeBackupsArgs),
    /// Restore a backup in place, or to a new volume
    Restore(VolumeRestoreArgs),
    /// Test a backup: restore it to scratch space, start its task there, and run its check
    Drill {
        #[command(flatten)]
        backup: OneBackupArgs,
        #[command(flatten)]
        wait: VolumeWaitArgs,
    },
    /// Write a saved dump to standard output
    Dump(OneBackupArgs),
    /// Move volumes, and the allocations that use them, to another node
    Move(VolumeMoveArgs),
    /// Use a volume as it is, although its data is missing; an old copy takes the place of the live one
    Accept {
        /// Volume name, ID or ID prefix
        volume: String,
        #[command(flatten)]
        select: super::VolumeSelectArgs,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Show and cancel backups, restores and moves
    Operation {
        #[command(subcommand)]
        command: VolumeOperationCommand,
    },
    /// Show, verify and prune the backup repository
    Repository {
        #[command(subcommand)]
        command: VolumeRepositoryCommand,
    },
    /// Remove a CSI volume from the cluster, and keep its data
    Deregister {
        /// Volume ID or ID prefix
        volume: String,
        /// Drop the claims of terminal allocations without detaching the volume
        #[arg(long)]
        force: bool,
    },
    /// Take a CSI volume from a node that has not released it; make sure first that nothing there writes to it
    Detach {
        /// Volume ID or ID prefix
        volume: String,
        /// Node ID, ID prefix or name
        node: String,
    },
    /// Manage snapshots of CSI volumes
    Snapshot {
        #[command(subcommand)]
        command: VolumeSnapshotCommand,
    },
    /// Manage the claims that keep allocations with their data
    Claim {
        #[command(subcommand)]
        command: ClaimCommand,
    },
}

#[derive(Debug, Args)]
pub(crate) struct VolumeFileArgs {
    /// Volume specification (.hcl, .json or .nix), or - for standard input
    pub(crate) file: PathBuf,
    /// Update the existing volume with this ID
    #[arg(long, value_name = "ID")]
    pub(crate) id: Option<String>,
    /// Accepted for compatibility; the command always waits for the node
    #[arg(long)]
    pub(crate) detach: bool,
    /// Print the volume as JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct VolumeStatusArgs {
    /// Volume ID, ID prefix or name; omit to list all volumes
    pub(crate) volume: Option<String>,
    /// Volume type: host, csi, static, dynamic or named; by default all are searched
    #[arg(long = "type", value_name = "TYPE")]
    pub(crate) kind: Option<String>,
    /// Filter by node ID, ID prefix or name
    #[arg(long, value_name = "NODE")]
    pub(crate) node: Option<String>,
    /// Filter by node pool
    #[arg(long, value_name = "POOL", conflicts_with = "volume")]
    pub(crate) node_pool: Option<String>,
    /// Show full IDs
    #[arg(long)]
    pub(crate) verbose: bool,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// With -json: print static, dynamic and named volumes alike, with their size, backups and holds
    #[arg(long, requires = "json")]
    pub(crate) all: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClaimCommand {
    /// List volume claims
    List {
        /// Filter by job
        #[arg(long, value_name = "ID")]
        job: Option<String>,
        /// Filter by task group
        #[arg(long, value_name = "NAME")]
        group: Option<String>,
        /// Filter by volume name
        #[arg(long, value_name = "NAME")]
        volume_name: Option<String>,
        /// Show full IDs
        #[arg(long)]
        verbose: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Delete a claim, so that the next replacement may start on another node without the data
    Delete {
        /// ID or ID prefix
        claim: String,
        /// Accepted for compatibility; the command never prompts
        #[arg(short = 'y')]
        yes: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum VolumeSnapshotCommand {
    /// Create a snapshot of a CSI volume
    Create {
        /// Volume ID or ID prefix
        volume: String,
        /// Name of the snapshot; generated by default
        name: Option<String>,
        /// Parameter for the plugin; repeatable
        #[arg(long, value_name = "KEY=VALUE")]
        parameter: Vec<String>,
        /// Secret for the plugin, in addition to the volume's; repeatable
        #[arg(long, value_name = "KEY=VALUE")]
        secret: Vec<String>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// List the snapshots of a plugin
    List {
        /// Plugin ID
        #[arg(long, value_name = "ID")]
        plugin: String,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Delete a snapshot
    Delete {
        /// Plugin ID
        plugin: String,
        /// Snapshot ID
        snapshot: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum PluginCommand {
    /// List CSI plugins, or show the tasks of one
    Status {
        /// Plugin ID or ID prefix; omit to list all plugins
        plugin: Option<String>,
        /// Plugin type
        #[arg(long = "type", value_name = "TYPE", value_parser = ["csi"])]
        kind: Option<String>,
        /// Show full IDs
        #[arg(long)]
        verbose: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
}
