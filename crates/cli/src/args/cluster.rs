//! `floe cluster ...`

use clap::{Args, Subcommand, ValueEnum};
use floe_model::Nanos;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Create a flake with an inventory and a first job, and the cluster's secrets outside it
    Init(ClusterInitArgs),
    /// Inspect a machine over SSH, and add it to the inventory
    #[command(after_help = "The machine is not changed. The entry is also printed: add it yourself if the inventory computes its hosts.\n\
        NIX_SSHOPTS adds options for ssh.")]
    Add(ClusterAddArgs),
    /// Install, upgrade, add and remove hosts over SSH until the cluster matches its flake
    #[command(after_help = "Exit code: 0 on success, 2 if -dry-run found changes, 1 on error.\n\
        Regions are deployed one after another, the authoritative one first; -region selects one.\n\
        After an interruption, run it again. NIX_SSHOPTS adds options for ssh.")]
    Apply(ApplyArgs),
    /// Send the result of an unattended update to the cluster's receivers, over SSH; apply -unattended sends its own
    Notify {
        /// The cluster's directory, or its inventory file
        #[arg(default_value = ".")]
        path: PathBuf,
        /// The update has failed
        #[arg(long)]
        failed: bool,
        /// What has happened
        #[arg(long, value_name = "TEXT")]
        message: String,
    },
    /// Create the secrets that an inventory's hosts lack; apply does this by itself
    Secrets(SecretsArgs),
    /// Reconcile the jobs that all servers declare, unless the cluster has these or newer ones; the NixOS module runs this
    Jobs(ClusterJobsArgs),
    /// Place the declared jobs on the declared hosts, without an agent; nix flake check runs this
    Place {
        /// What the flake's NixOS configurations say about their machines
        file: PathBuf,
    },
    /// Validate an inventory and summarize it; needs neither Nix nor an agent
    #[command(after_help = "Exit code: 0 if all inventories are valid, 1 otherwise.\n\
        To check the jobs and the agents' configurations too, run nix flake check.")]
    Check(InventoryArgs),
    /// Compare an inventory with the running cluster
    #[command(after_help = "Exit code: 0 for no differences, 2 for differences, 1 on error.\n\
        All regions of the inventory are compared, unless -region selects one.")]
    Diff {
        #[command(flatten)]
        inventory: InventoryArgs,
        /// Count declared jobs that differ for the exit code, and fail if they cannot be compared
        #[arg(long)]
        jobs: bool,
    },
    /// Show the steps that bring the cluster in line with an inventory, without running them
    #[command(after_help = "Exit code: 0 if there is a plan, even an empty one, 1 otherwise.\n\
        If no agent is reachable, the command reports that and plans a new cluster.")]
    Plan {
        #[command(flatten)]
        inventory: InventoryArgs,
        /// Plan a new cluster without contacting an agent
        #[arg(long)]
        fresh: bool,
    },
}

/// The inventory path and the output format.
#[derive(Clone, Debug, Args)]
pub(crate) struct InventoryArgs {
    /// Inventory file (hosts.nix), or a directory of inventories; diff and plan take exactly one
    #[arg(value_name = "PATH", default_value = "hosts.nix")]
    pub(crate) path: PathBuf,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// A cluster's flake and secrets.
#[derive(Clone, Debug, Args)]
pub(crate) struct ProjectArgs {
    /// Inventory file, or the directory that contains hosts.nix
    #[arg(value_name = "PATH", default_value = ".")]
    pub(crate) path: PathBuf,
    /// Directory of the unencrypted secrets, outside the flake; with several regions, its subdirectory CLUSTER [default:
    /// ~/.floe-secrets/CLUSTER]
    #[arg(long, value_name = "DIR")]
    pub(crate) secrets_dir: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ClusterTemplate {
    Default,
    Hetzner,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum SecretsTool {
    Files,
    Agenix,
    SopsNix,
}

#[derive(Debug, Args)]
pub(crate) struct ClusterInitArgs {
    /// Directory of the new flake
    #[arg(value_name = "DIR", default_value = ".")]
    pub(crate) dir: PathBuf,
    /// Flake URL of floe, such as git+file:///home/me/floe
    #[arg(long, value_name = "URL")]
    pub(crate) floe: String,
    /// Template for machines that already run NixOS, or for empty ones at Hetzner
    #[arg(long, value_name = "NAME", default_value = "default")]
    pub(crate) template: ClusterTemplate,
    /// Name of the cluster [default: the directory's name]
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// Public key that may log in as root; may be repeated [default: ~/.ssh/id_*.pub]
    #[arg(long, value_name = "FILE")]
    pub(crate) ssh_key: Vec<PathBuf>,
    /// How secrets reach the hosts: copied over SSH, or encrypted in the flake
    #[arg(long, value_name = "TOOL", default_value = "files")]
    pub(crate) secrets: SecretsTool,
    /// Directory for the unencrypted secrets, outside the flake [default: ~/.floe-secrets/NAME]
    #[arg(long, value_name = "DIR")]
    pub(crate) secrets_dir: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum HostRole {
    Server,
    Client,
    Both,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum HostKind {
    Cloud,
    Dedicated,
}

#[derive(Debug, Args)]
pub(crate) struct ClusterAddArgs {
    /// SSH login of the machine, such as root@203.0.113.2
    #[arg(value_name = "USER@HOST")]
    pub(crate) destination: String,
    /// Inventory file, or the directory that contains hosts.nix
    #[arg(value_name = "PATH", default_value = ".")]
    pub(crate) path: PathBuf,
    /// Name of the host [default: the first label of HOST, or host-N]
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// Role of the host [default: both for the first host, then client]
    #[arg(long, value_name = "ROLE")]
    pub(crate) role: Option<HostRole>,
    /// Serve HTTPS ingress on this host
    #[arg(long)]
    pub(crate) ingress: bool,
    /// Address at which the other hosts reach it [default: its private address]
    #[arg(long, value_name = "IP")]
    pub(crate) ip: Option<String>,
    /// System disk, by any of its names; twice for a dedicated server [default: the only possible choice]
    #[arg(long, value_name = "DEVICE")]
    pub(crate) disk: Vec<String>,
    /// Kind of Hetzner server [default: cloud for a virtual machine]
    #[arg(long, value_name = "KIND")]
    pub(crate) kind: Option<HostKind>,
    /// VLAN ID of a dedicated server's vSwitch; needs -ip
    #[arg(long, value_name = "ID", requires = "ip")]
    pub(crate) vlan: Option<u16>,
    /// Directory for the host's WireGuard key, outside the flake [default: ~/.floe-secrets/CLUSTER]
    #[arg(long, value_name = "DIR")]
    pub(crate) secrets_dir: Option<PathBuf>,
    /// Only print the entry
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct SecretsArgs {
    #[command(flatten)]
    pub(crate) project: ProjectArgs,
    /// Replace the secrets of these hosts, so that they can join again
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    pub(crate) renew: Vec<String>,
    /// Also copy each host's secrets to it over SSH
    #[arg(long)]
    pub(crate) copy: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    pub(crate) project: ProjectArgs,
    /// Build and show the plan, but change no host
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation; this does not confirm erasing disks
    #[arg(long)]
    pub(crate) yes: bool,
    /// Update the existing hosts without asking, unless a critical problem is open, and notify the result; needs no secrets directory
    #[arg(long, conflicts_with_all = ["erase", "abandon_volumes", "installer", "installer_image", "secrets_dir"])]
    pub(crate) unattended: bool,
    /// Confirm erasing these hosts if they do not run NixOS
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    pub(crate) erase: Vec<String>,
    /// Remove these hosts although jobs claim data on them
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    pub(crate) abandon_volumes: Vec<String>,
    /// Leave these hosts as they are, and do not contact them
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    pub(crate) skip: Vec<String>,
    /// Build on these hosts of the inventory, each for the hosts of its architecture
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    pub(crate) build_host: Vec<String>,
    /// Path of the nixos-anywhere to install with [default: that of the flake's nixpkgs]
    #[arg(long, value_name = "FILE", value_parser = executable_file)]
    pub(crate) installer: Option<String>,
    /// URL or file of the installer's kexec image [default: that of nixos-images for NixOS 25.05]
    #[arg(long, value_name = "IMAGE", value_parser = url_or_file)]
    pub(crate) installer_image: Option<String>,
    /// How long a host may take to become healthy before it rolls back
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = Nanos::parse)]
    pub(crate) timeout: Nanos,
    /// How long a host and the services must stay healthy before the next step
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = Nanos::parse)]
    pub(crate) min_healthy_time: Nanos,
    /// When allocations that have not left a draining node are stopped
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = Nanos::parse)]
    pub(crate) drain_deadline: Nanos,
    /// Print the plan and the progress as JSON, one event per line
    #[arg(long)]
    pub(crate) json: bool,
}

/// Makes the path absolute, because the installer runs in the flake's directory.
fn existing_file(text: &str) -> std::io::Result<String> {
    if !std::fs::metadata(text)?.is_file() {
        return Err(std::io::Error::other("it is not a file"));
    }
    std::path::absolute(text).map(|path| path.display().to_string())
}

fn executable_file(text: &str) -> std::io::Result<String> {
    let path = existing_file(text)?;
    nix::unistd::access(text, nix::unistd::AccessFlags::X_OK).map_err(|_| std::io::Error::other("it is not executable"))?;
    Ok(path)
}

fn url_or_file(text: &str) -> std::io::Result<String> {
    if text.contains("://") { Ok(text.to_owned()) } else { existing_file(text) }
}

#[derive(Debug, Args)]
pub(crate) struct ClusterJobsArgs {
    #[command(flatten)]
    pub(crate) jobs: super::JobReconcileArgs,
    /// File with the secrets and other objects to write before the jobs, as the NixOS module generates it
    #[arg(long, value_name = "FILE")]
    pub(crate) objects: Option<PathBuf>,
    /// Submit the jobs now, even if the cluster has these or newer ones, or nodes lack their packages
    #[arg(long)]
    pub(crate) force: bool,
    /// Only say what a switch to this NixOS system does with the jobs
    #[arg(long, value_name = "SYSTEM", conflicts_with_all = ["force", "dry_run"])]
    pub(crate) explain: Option<PathBuf>,
}
