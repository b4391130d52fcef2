//! Command-line definitions: all commands and their flags.

mod acl;
pub(crate) mod app;
pub(crate) mod auth;
pub(crate) mod authoring;
pub(crate) mod batch;
mod cluster;
pub(crate) mod context;
pub(crate) mod convert;
pub(crate) mod deploy;
mod doctor;
pub(crate) mod events;
mod exec;
pub(crate) mod failover;
mod fs;
pub(crate) mod help;
pub(crate) mod image;
pub(crate) mod import;
pub(crate) mod inspect;
mod job;
mod keyring;
mod logs;
mod node;
pub(crate) mod problems;
pub(crate) mod proxy;
pub(crate) mod region;
pub(crate) mod release;
pub(crate) mod rollout;
mod scaling;
mod snapshot;
pub(crate) mod stage;
pub(crate) mod template;
pub(crate) mod tenancy;
pub(crate) mod top;
pub(crate) mod ui;
pub(crate) mod upgrade;
mod var;
mod volume;
mod volume_data;

pub(crate) use crate::agent::AgentArgs;
pub(crate) use acl::{AclCommand, PolicyCommand, TokenArgs, TokenCommand, TokenCreateArgs};
pub(crate) use cluster::{
    ApplyArgs, ClusterAddArgs, ClusterCommand, ClusterInitArgs, ClusterJobsArgs, ClusterTemplate, HostKind, HostRole, InventoryArgs,
    ProjectArgs, SecretsArgs, SecretsTool,
};
pub(crate) use doctor::DoctorArgs;
pub(crate) use exec::{AllocExecArgs, ConsoleArgs, Escape, JobActionArgs, SessionArgs};
pub(crate) use fs::AllocFsArgs;
pub(crate) use job::{
    JobCommand, JobFileArgs, JobInspectArgs, JobPlanArgs, JobReconcileArgs, JobRunArgs, JobStatusArgs, JobStopArgs, JobVersionsArgs,
    VariableArgs,
};
pub(crate) use keyring::{KeyringCommand, KeyringRotateArgs, RootCommand};
pub(crate) use logs::AllocLogsArgs;
pub(crate) use node::{NodeDrainArgs, NodeEligibilityArgs, NodeSelector};
pub(crate) use scaling::{JobScaleArgs, ScalingCommand, ScalingEventsArgs, ScalingPolicyCommand};
pub(crate) use snapshot::{SnapshotCommand, SnapshotSaveArgs};
pub(crate) use var::{ListFormat, VarCommand, VarFormat, VarGetArgs, VarLockArgs, VarPutArgs};
pub(crate) use volume::{ClaimCommand, PluginCommand, VolumeCommand, VolumeFileArgs, VolumeSnapshotCommand, VolumeStatusArgs};
pub(crate) use volume_data::{
    OneBackupArgs, VolumeBackupArgs, VolumeBackupsArgs, VolumeMoveArgs, VolumeOperationCommand, VolumeRepositoryCommand, VolumeRestoreArgs,
    VolumeSelectArgs, VolumeWaitArgs,
};

use clap::{Args, Parser, Subcommand};
use std::path::PathBuf;

/// A NixOS-native cluster orchestrator that runs services and batch jobs, with Nomad's job language, API and CLI
#[derive(Debug, Parser)]
#[command(name = "floe", version = crate::VERSION, disable_help_subcommand = true, arg_required_else_help = true, after_help = EXAMPLES)]
#[command(mut_subcommands = template::add_flag)]
#[cfg_attr(not(feature = "agent"), command(after_help = crate::agent::HELP))]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

const EXAMPLES: &str = "Examples:
  floe up examples/hello.nix        start a node here and run the job until Ctrl-C
  floe agent -dev                   start a server and a client on loopback
  floe deploy                       release the app in this directory
  floe job run web.hcl              submit a job and watch it start
  floe logs -f web                  follow the output of a job's tasks";

/// Flags of every command that talks to an agent.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// Saved cluster to use in place of the current one; see `floe context` [env: FLOE_CONTEXT]
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// The agent's http://, https://, ssh:// or unix:// address [env: FLOE_ADDR, NOMAD_ADDR] [default: the current context, or
    /// http://127.0.0.1:4646]
    #[arg(long, global = true, value_name = "URL")]
    pub(crate) address: Option<String>,
    /// Target namespace [env: FLOE_NAMESPACE, NOMAD_NAMESPACE]
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) namespace: Option<String>,
    /// Act on a stage, such as staging: a copy of the app with its own namespace, host names and volumes
    #[arg(long, global = true, value_name = "NAME", conflicts_with = "namespace", value_parser = stage::parse_name)]
    pub(crate) stage: Option<String>,
    /// The named app of the working directory, whose namespace is the default
    #[arg(skip)]
    pub(crate) named_app: Option<String>,
    /// Target region; defaults to the agent's own [env: FLOE_REGION, NOMAD_REGION]
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) region: Option<String>,
    /// ACL token; root on a server needs none [env: FLOE_TOKEN, NOMAD_TOKEN]
    #[arg(long, global = true, value_name = "SECRET", hide_env_values = true)]
    pub(crate) token: Option<String>,
    /// Read the ACL token from a file [env: FLOE_TOKEN_FILE]
    #[arg(long, global = true, value_name = "FILE", conflicts_with = "token")]
    pub(crate) token_file: Option<PathBuf>,
    /// PEM file of CA certificates for an https:// address; defaults to the system's CAs [env: FLOE_CACERT, NOMAD_CACERT]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) ca_cert: Option<PathBuf>,
    /// Allow stale reads from any server; works without a leader
    #[arg(long, global = true)]
    pub(crate) stale: bool,
    /// Disable colored output [env: NO_COLOR, NOMAD_CLI_NO_COLOR]
    #[arg(long, global = true)]
    pub(crate) no_color: bool,
    /// Use colors even if the output is not a terminal
    #[arg(long, global = true, conflicts_with = "no_color")]
    pub(crate) force_color: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run an agent: a server, a client, or both
    #[command(hide = !cfg!(feature = "agent"))]
    Agent(AgentArgs),
    /// Run jobs on a temporary local node, and clean up on Ctrl-C
    #[command(hide = !cfg!(feature = "agent"))]
    Up(UpArgs),
    /// Release an app or a Compose project: build and upload its jobs, run its migration, and follow the rollout
    Deploy(deploy::DeployArgs),
    /// List the apps with their URL, release, health and last backup
    Apps(auth::Json),
    /// Show or remove an app, or create its CI token
    #[command(subcommand)]
    App(app::AppCommand),
    /// List an app's releases, or show, cancel or retry one
    Releases(release::ReleasesArgs),
    /// Take all jobs of an app back to its last good release
    Rollback(release::RollbackArgs),
    /// Run a shell or a command in a fresh instance of a job, and exit with its status
    Console(ConsoleArgs),
    /// Create, list and remove stages; deploy to one with -stage
    #[command(subcommand)]
    Stage(stage::StageCommand),
    /// Save and select clusters, reached over SSH or HTTPS
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Format HCL job and configuration files
    Fmt(authoring::FmtArgs),
    /// Run, plan, inspect, scale and stop jobs
    Job {
        #[command(subcommand)]
        command: JobCommand,
    },
    /// Inspect and control allocations: status, logs, files, exec, restart
    Alloc {
        #[command(subcommand)]
        command: AllocCommand,
    },
    /// Inspect and maintain nodes: status, drain, eligibility, metadata, revocation
    Node {
        #[command(subcommand)]
        command: NodeCommand,
    },
    /// Inspect, promote, pause and fail deployments
    #[command(subcommand)]
    Deployment(rollout::DeploymentCommand),
    /// Inspect and delete evaluations
    #[command(subcommand)]
    Eval(rollout::EvalCommand),
    /// Link this region with others: token, join, list, leave
    #[command(subcommand)]
    Region(region::RegionCommand),
    /// Manage namespaces
    #[command(subcommand)]
    Namespace(tenancy::NamespaceCommand),
    /// Show the job, allocation, node or other object with an ID prefix, or list jobs and problems
    #[command(mut_arg("job", |arg| arg.value_name("ID").help("ID or prefix of any object; omit to list all jobs")))]
    Status(JobStatusArgs),
    /// Show what is broken, why, and what to do next
    Problems(problems::ProblemsArgs),
    /// Show the usage of jobs, sites and nodes, now or in the last two weeks
    Top(top::TopArgs),
    /// Suppress notifications during maintenance
    #[command(subcommand)]
    Silence(problems::SilenceCommand),
    /// Test the notification receivers
    #[command(subcommand)]
    Notify(problems::NotifyCommand),
    /// Follow changes to jobs, allocations, nodes and other objects
    Events(events::EventsArgs),
    /// Open the web UI in a browser, signed in
    Ui(ui::UiArgs),
    /// Copy namespaces, node pools, ACL policies, variables and jobs from a running Nomad cluster, and keys from Consul
    Import(import::ImportArgs),
    /// Forward a local port to a service
    Proxy(proxy::ProxyArgs),
    /// Push container images to the cluster without a registry, list and remove them
    #[command(subcommand)]
    Image(image::ImageCommand),
    /// Query service discovery
    Service {
        #[command(subcommand)]
        command: ServiceCommand,
    },
    /// Inspect autoscaling policies
    Scaling {
        #[command(subcommand)]
        command: ScalingCommand,
    },
    /// Manage encrypted variables and secrets
    Var {
        #[command(subcommand)]
        command: VarCommand,
    },
    /// Manage ACL policies, tokens, roles and single sign-on
    Acl {
        #[command(subcommand)]
        command: AclCommand,
    },
    /// Get an ACL token from an identity provider
    Login(auth::LoginArgs),
    /// Show the statistics of an agent
    AgentInfo(auth::Json),
    /// Check an agent for a monitoring system; exits with 0 if it is healthy, and 2 otherwise
    Check(inspect::CheckArgs),
    /// Follow an agent's log
    Monitor(inspect::MonitorArgs),
    /// Show and change the roles of a replicated database
    #[command(subcommand)]
    Failover(failover::FailoverCommand),
    /// Manage volumes, and back up, restore and move their data
    Volume {
        #[command(subcommand)]
        command: VolumeCommand,
    },
    /// Inspect CSI plugins
    Plugin {
        #[command(subcommand)]
        command: PluginCommand,
    },
    /// List servers, and create join tokens and keys
    Server {
        #[command(subcommand)]
        command: ServerCommand,
    },
    /// Create, deploy and upgrade a NixOS cluster from an inventory (hosts.nix)
    Cluster {
        #[command(subcommand)]
        command: ClusterCommand,
    },
    /// Check this machine and its cluster, and name the fix for each finding
    Doctor(DoctorArgs),
    /// Administer the cluster: Raft peers, autopilot, CA, root keys, snapshots and recovery
    Operator {
        #[command(subcommand)]
        command: OperatorCommand,
    },
    /// Run cluster-wide maintenance
    System {
        #[command(subcommand)]
        command: SystemCommand,
    },
    /// Validate or reload agent configuration
    Config {
        #[command(subcommand)]
        command: ConfigCommand,
    },
    /// Print a shell completion script
    Completions {
        /// Target shell
        shell: clap_complete::Shell,
    },
    /// Generate man pages
    Man {
        /// Output directory
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
    /// Print the version, and on standard error the build's revision
    Version,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SystemCommand {
    /// Garbage-collect dead jobs, down nodes, and finished allocations, evaluations and deployments now
    Gc,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Validate agent configuration without starting the agent; secret files need not exist
    #[command(hide = !cfg!(feature = "agent"))]
    Validate {
        /// HCL or JSON files, or directories of them; later files override earlier ones
        #[arg(required = true, value_name = "PATH")]
        paths: Vec<PathBuf>,
    },
    /// Write agent configuration and a join token from the user data of an autoscaled machine
    #[command(hide = !cfg!(feature = "agent"))]
    UserData(crate::agent::UserDataArgs),
    /// Reload a running agent's configuration, as SIGHUP does, and report what changed
    Reload {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
}

#[derive(Clone, Debug, Args)]
pub(crate) struct UpArgs {
    /// Job file (.nix, .hcl, .nomad or .json), or a directory of job files, which start in name order; the directory may also hold
    /// agent.hcl, *.volume.hcl volumes and *.nv.json variables
    pub(crate) file: PathBuf,
    /// Store state in this directory and keep it after exit
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) variables: VariableArgs,
    /// Exit once the jobs are healthy, or complete for batch jobs, instead of waiting for Ctrl-C
    #[arg(long)]
    pub(crate) once: bool,
    /// Agent log level: error, warn, info, debug or trace
    #[arg(long, value_name = "LEVEL", default_value = "error")]
    pub(crate) log_level: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AllocCommand {
    /// List allocations, or show the status of one
    Status(AllocStatusArgs),
    /// Print the logs of a task, or the merged logs of an allocation or a job
    Logs(AllocLogsArgs),
    /// Show the latest results of an allocation's health checks
    Checks(AllocChecksArgs),
    /// Run a command inside a running task
    Exec(AllocExecArgs),
    /// List directories and print files of an allocation
    Fs(AllocFsArgs),
    /// Stop an allocation and schedule a replacement
    Stop(AllocStopArgs),
    /// Restart running tasks in place
    Restart(AllocRestartArgs),
    /// Send a signal to running tasks
    Signal(AllocSignalArgs),
}

#[derive(Clone, Debug, Args)]
pub(crate) struct AllocStatusArgs {
    /// Allocation ID or prefix; omit to list all allocations
    pub(crate) alloc: Option<String>,
    /// Filter expression, for example 'ClientStatus == failed'
    #[arg(long, value_name = "EXPRESSION", conflicts_with = "alloc")]
    pub(crate) filter: Option<String>,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Show the network interfaces and the path of each port
    #[arg(long, requires = "alloc", conflicts_with = "json")]
    pub(crate) network: bool,
    /// Omit task events
    #[arg(long)]
    pub(crate) short: bool,
    /// Show the tasks' current resource usage
    #[arg(long, requires = "alloc", conflicts_with = "json")]
    pub(crate) stats: bool,
    /// Show full IDs and placement scores
    #[arg(long)]
    pub(crate) verbose: bool,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct AllocChecksArgs {
    /// Allocation ID or prefix
    pub(crate) alloc: String,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Show check IDs and the complete output
    #[arg(long)]
    pub(crate) verbose: bool,
}

/// Selects an allocation and, optionally, one of its tasks.
#[derive(Clone, Debug, Args)]
pub(crate) struct TasksArgs {
    /// Allocation ID or prefix
    pub(crate) alloc: String,
    /// Task name; defaults to all running tasks
    pub(crate) task: Option<String>,
    /// Task name, as an alternative to the positional argument
    #[arg(long = "task", value_name = "NAME", conflicts_with = "task")]
    pub(crate) task_flag: Option<String>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct AllocRestartArgs {
    /// Restart all tasks in lifecycle order, including finished prestart and poststart tasks
    #[arg(long, conflicts_with_all = ["task", "task_flag"])]
    pub(crate) all_tasks: bool,
    #[command(flatten)]
    pub(crate) tasks: TasksArgs,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct AllocSignalArgs {
    #[command(flatten)]
    pub(crate) tasks: TasksArgs,
    /// Signal to send
    #[arg(short = 's', value_name = "SIGNAL", default_value = "SIGKILL")]
    pub(crate) signal: String,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct AllocStopArgs {
    /// Allocation ID or prefix
    pub(crate) alloc: String,
    /// Skip the shutdown_delay of groups and tasks
    #[arg(long)]
    pub(crate) no_shutdown_delay: bool,
    /// Return without waiting for the allocation to stop
    #[arg(long)]
    pub(crate) detach: bool,
    /// Show full IDs
    #[arg(long)]
    pub(crate) verbose: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// Manage node pools
    #[command(subcommand)]
    Pool(tenancy::PoolCommand),
    /// List nodes, or show the status of one
    Status(NodeStatusArgs),
    /// Drain a node: migrate its allocations, for example before a reboot
    Drain(NodeDrainArgs),
    /// Enable or disable scheduling on a node; existing allocations keep running
    Eligibility(NodeEligibilityArgs),
    /// Read or change node metadata (${meta.KEY}) without restarting the agent
    #[command(subcommand)]
    Meta(NodeMetaCommand),
    /// Give up a dead node: revoke it, restore its volumes on another, and move its jobs there
    Replace(ReplaceNodeArgs),
    /// Revoke a client's certificate permanently and reschedule its allocations
    Revoke {
        /// Node ID, ID prefix or name; a node that is no longer listed needs its full ID
        node: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ReplaceNodeArgs {
    /// The dead node's ID, ID prefix or name
    pub(crate) node: String,
    /// The node that takes its place
    #[arg(long, value_name = "NODE")]
    pub(crate) with: String,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    /// Start the jobs of named volumes that have no backup, without their data
    #[arg(long)]
    pub(crate) start_empty: bool,
    /// Restore the backup although a stale copy may have later writes, and delete such a copy on the new node
    #[arg(long)]
    pub(crate) overwrite_copies: bool,
    /// Go on although the node still responds to visitors, whose writes there are lost
    #[arg(long)]
    pub(crate) while_serving: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeMetaCommand {
    /// Set dynamic metadata, which overrides the configuration and survives agent restarts
    Apply {
        /// Node ID, ID prefix or name; defaults to the node of the queried agent
        #[arg(long, value_name = "NODE")]
        node_id: Option<String>,
        /// Comma-separated keys to unset, including keys from the configuration
        #[arg(long, value_delimiter = ',', value_name = "KEYS")]
        unset: Vec<String>,
        /// Metadata to set
        #[arg(value_name = "KEY=VALUE", required_unless_present = "unset")]
        pairs: Vec<String>,
    },
    /// Show a node's metadata
    Read {
        /// Node ID, ID prefix or name; defaults to the node of the queried agent
        #[arg(long, value_name = "NODE")]
        node_id: Option<String>,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
}

#[derive(Clone, Debug, Args)]
pub(crate) struct NodeStatusArgs {
    /// Node ID or prefix; omit to list all nodes
    pub(crate) node: Option<String>,
    /// Filter expression, for example 'Drivers.exec.Healthy == true'
    #[arg(long, value_name = "EXPRESSION", conflicts_with_all = ["node", "self_"])]
    pub(crate) filter: Option<String>,
    /// Show the node of the queried agent
    #[arg(long = "self", conflicts_with = "node")]
    pub(crate) self_: bool,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// List only the full node IDs
    #[arg(long, conflicts_with_all = ["node", "self_", "json", "verbose"])]
    pub(crate) quiet: bool,
    /// Omit allocations and attributes
    #[arg(long)]
    pub(crate) short: bool,
    /// Show the host's current resource usage
    #[arg(long, conflicts_with = "json")]
    pub(crate) stats: bool,
    /// Show full IDs and all attributes
    #[arg(long)]
    pub(crate) verbose: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ServerCommand {
    /// List the servers
    Members {
        /// Also show each server's revision, which identifies its build
        #[arg(long)]
        verbose: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Create a single-use token that lets one machine join the cluster
    Token(ServerTokenArgs),
    /// Generate the shared secret with which several servers bootstrap a cluster
    BootstrapSecret,
    /// Generate a key-encryption key for a keyring "file" or "credential" block
    KeyringKey {
        /// Write the key to a new file with mode 0600 instead of printing it
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ServerTokenArgs {
    /// Create a token for a server
    #[arg(long, conflicts_with = "client")]
    pub(crate) server: bool,
    /// Create a token for a client (the default)
    #[arg(long)]
    pub(crate) client: bool,
    /// How long the token is valid, such as 30m or 24h
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    pub(crate) ttl: String,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum OperatorCommand {
    /// Show or change the scheduler's settings
    #[command(subcommand)]
    Scheduler(tenancy::SchedulerCommand),
    /// Send a request to the HTTP API, with the CLI's address, token and CA
    Api(inspect::ApiArgs),
    /// Print an agent's metrics
    Metrics(inspect::MetricsArgs),
    /// Manage Raft peers and leadership
    Raft {
        #[command(subcommand)]
        command: RaftCommand,
    },
    /// Inspect and rotate the cluster's certificate authority (CA)
    Ca {
        #[command(subcommand)]
        command: CaCommand,
    },
    /// Manage root encryption keys
    Root {
        #[command(subcommand)]
        command: RootCommand,
    },
    /// Inspect autopilot, which monitors, promotes and removes servers
    Autopilot {
        #[command(subcommand)]
        command: AutopilotCommand,
    },
    /// Back up and restore the cluster state
    Snapshot {
        #[command(subcommand)]
        command: SnapshotCommand,
    },
    /// Show or finalize an upgrade of the servers
    #[command(subcommand)]
    Upgrade(upgrade::UpgradeCommand),
    /// Recover from permanent loss of quorum, or of all servers; stop the agent first, except with -from-repository
    Recover(RecoverArgs),
    /// Let a damaged, removed or revoked machine rejoin: stop its tasks and move its identity and state aside, keeping host volumes
    #[command(hide = !cfg!(feature = "agent"))]
    Reset(ResetArgs),
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ResetArgs {
    /// The data directory of the stopped agent
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: PathBuf,
    /// Let this server bootstrap a new, empty cluster at its next start instead of rejoining
    #[arg(long)]
    pub(crate) new_cluster: bool,
    /// Make the changes; without this flag the command is a dry run
    #[arg(long)]
    pub(crate) confirm: bool,
}

/// Without `-confirm` nothing is changed.
#[derive(Clone, Debug, Args)]
pub(crate) struct RecoverArgs {
    /// This server's data directory
    #[arg(long, value_name = "DIR", required_unless_present_any = ["from_snapshot", "from_repository"], conflicts_with = "from_snapshot")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Rebuild the first server from this snapshot when no server is left. The CA is kept, so clients reconnect by themselves. Needs
    /// keyring blocks that decrypt the snapshot's root keys, or the identity that `floe operator reset` moved aside
    #[arg(long, value_name = "FILE", requires = "config", conflicts_with_all = ["survivor", "rejoin"])]
    pub(crate) from_snapshot: Option<PathBuf>,
    /// With -from-snapshot: this agent's configuration; may be repeated
    #[arg(long, value_name = "PATH", requires = "from_snapshot")]
    pub(crate) config: Vec<PathBuf>,
    /// After the loss of every machine, on a new and running cluster: restore the state, the uploads and the volumes from the backup
    /// repository. Run it again to continue
    #[arg(long, conflicts_with_all = ["data_dir", "from_snapshot", "survivor", "rejoin"])]
    pub(crate) from_repository: bool,
    /// With -from-repository: the cluster snapshot to restore; the default is the newest
    #[arg(long, value_name = "ID", conflicts_with_all = ["data_dir", "from_snapshot"])]
    pub(crate) snapshot: Option<String>,
    /// With -from-repository: replace the jobs and variables that this cluster already has
    #[arg(long, conflicts_with_all = ["data_dir", "from_snapshot"])]
    pub(crate) force: bool,
    /// With -from-repository: restore nothing, and only take over the repository
    #[arg(long, conflicts_with_all = ["data_dir", "from_snapshot", "snapshot", "force"])]
    pub(crate) keep_state: bool,
    /// Name or ID of another surviving server, which may rejoin under its ID; may be repeated
    #[arg(long, value_name = "SERVER", conflicts_with = "rejoin")]
    pub(crate) survivor: Vec<String>,
    /// On another surviving server: move its Raft log aside so that it joins the recovered cluster. Takes the last log entry that the
    /// recovery printed
    #[arg(long, value_name = "TERM-INDEX")]
    pub(crate) rejoin: Option<String>,
    /// Make the changes; without this flag the command is a dry run
    #[arg(long)]
    pub(crate) confirm: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RaftCommand {
    /// List the Raft peers
    ListPeers {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Remove a server from Raft; it returns only through add-peer, or with a join token and a new ID
    RemovePeer(PeerArgs),
    /// Add a removed server back, with its existing ID and data directory
    AddPeer(AddPeerArgs),
    /// Transfer Raft leadership to another server
    TransferLeadership(PeerArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum CaCommand {
    /// Show the CAs and the progress of a rotation
    Status {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Print the CA certificates in PEM format, for HTTPS clients
    Cert {
        /// Print the CA that signs for browsers, which cannot verify the cluster CA's Ed25519 signatures
        #[arg(long)]
        browser: bool,
    },
    /// Rotate the CA without downtime
    Rotate {
        /// Advance to the next step without the pending agents, which must then rejoin
        #[arg(long, conflicts_with = "cancel")]
        force: bool,
        /// Cancel a rotation that is still in its first step
        #[arg(long)]
        cancel: bool,
    },
}

/// Selects a Raft peer by ID or address.
#[derive(Clone, Debug, Args)]
pub(crate) struct PeerArgs {
    /// Server ID, as shown by list-peers
    #[arg(long, value_name = "ID", conflicts_with = "peer_address")]
    pub(crate) peer_id: Option<String>,
    /// Server RPC address, as shown by list-peers
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) peer_address: Option<String>,
}

/// Identifies the removed server to add back.
#[derive(Clone, Debug, Args)]
pub(crate) struct AddPeerArgs {
    /// Server ID, as shown in its agent's log
    #[arg(long, value_name = "ID")]
    pub(crate) peer_id: String,
    /// Server RPC address
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) peer_address: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AutopilotCommand {
    /// Show a server's autopilot settings
    GetConfig(auth::Json),
    /// Show server health and failure tolerance
    Health {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum ServiceCommand {
    /// List services
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show the instances of a service
    Info(ServiceInfoArgs),
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ServiceInfoArgs {
    /// Service name
    pub(crate) service: String,
    /// Filter expression, for example 'Tags contains blue'
    #[arg(long, value_name = "EXPRESSION")]
    pub(crate) filter: Option<String>,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Show full IDs
    #[arg(long)]
    pub(crate) verbose: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        Cli::try_parse_from(line.split(' '))
    }

    #[test]
    fn clap_definition_is_valid() {
        use clap::CommandFactory;
        Cli::command().debug_assert();
    }

    #[test]
    fn filter_applies_only_to_lists() {
        for list in ["job status", "alloc status", "node status"] {
            assert!(parse(&format!("floe {list} --filter Status==running")).is_ok(), "{list}");
            let error = parse(&format!("floe {list} --filter Status==running one")).map(|_| ()).map_err(|e| e.kind());
            assert_eq!(error, Err(clap::error::ErrorKind::ArgumentConflict), "{list} with an ID");
        }
        assert!(parse("floe node status --self --filter Name==x").is_err());
        assert!(parse("floe service info www --filter Port==80").is_ok());
    }
}
