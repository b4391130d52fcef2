//! `floe operator reset`: lets a machine with damaged or revoked state rejoin under a new ID.
//!
//! It stops the node's tasks and moves the agent's own state aside. It never touches host volumes or allocation directories.

use crate::{
    agent::reset::{BACKUP_PREFIX, REJOIN_MARKER, identity_in},
    args::ResetArgs,
    files, output,
};
use anyhow::{Context, bail};
use floe_client::recovery::{STATE_FILE, last_node_id, prepare_reset};
use floe_consensus::DataDir;
use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
};

/// The agent's own state in a data directory. The identity moves last, so that an interrupted reset can be repeated.
const AGENT_STATE: [&str; 3] = [STATE_FILE, "server", "identity"];

/// The machine's identity and roles before the reset.
struct PreviousAgent {
    id: Option<String>,
    /// The node ID in the client's state. Differs from `id` if the identity file was replaced.
    node_id: Option<String>,
    is_server: bool,
    is_client: bool,
    has_identity: bool,
}

impl PreviousAgent {
    fn read(data_dir: &Path) -> Self {
        let (id, ca_keys) = identity_in(data_dir).unzip();
        let node_id = last_node_id(data_dir).map(|id| id.to_string());
        Self {
            id: id.or_else(|| node_id.clone()),
            node_id,
            is_server: ca_keys.is_some_and(|keys| !keys.is_empty()) || data_dir.join("server").exists(),
            is_client: data_dir.join("client").exists(),
            has_identity: data_dir.join("identity").exists(),
        }
    }
}

pub(in crate::commands) fn command(args: &ResetArgs) -> anyhow::Result<ExitCode> {
    let context = || format!("open data directory {} (run this as root, with the agent's data_dir)", args.data_dir.display());
    let data_dir = args.data_dir.canonicalize().with_context(context)?;
    fs::read_dir(&data_dir).with_context(context)?;
    if !["identity", "server/raft.redb", STATE_FILE, REJOIN_MARKER].iter().any(|name| data_dir.join(name).is_file()) {
        bail!("{} holds no agent state to reset; -data-dir must be the agent's data_dir", data_dir.display());
    }
    let lock = DataDir::open(&data_dir)?;
    let previous = PreviousAgent::read(&data_dir);
    let present: Vec<&str> = AGENT_STATE.into_iter().filter(|name| data_dir.join(name).exists()).collect();
    let backup = backup_directory(&data_dir)?;
    if !present.is_empty() {
        output::line(format!(
            "A reset stops this node's tasks and moves {} to {}.\nHost volumes, allocation directories and images stay in place.\n",
            present.join(", "),
            backup.display()
        ));
    }
    if previous.is_client {
        output::line(VOLUME_WARNING);
    }
    if args.confirm {
        let stopped = prepare_reset(&lock).map_err(anyhow::Error::msg).context("stop the node's tasks")?;
        let marker = data_dir.join(REJOIN_MARKER);
        if args.new_cluster && marker.exists() {
            fs::remove_file(&marker).with_context(|| format!("remove {}", marker.display()))?;
        } else if previous.is_server && !args.new_cluster {
            files::write_atomic(&marker, b"", true)?;
        }
        present.iter().try_for_each(|name| move_into(&backup, &data_dir.join(name)))?;
        output::line(format!("Reset done. Tasks stopped: {stopped}.\n"));
    }
    let previous = PreviousAgent { is_server: previous.is_server || data_dir.join(REJOIN_MARKER).exists(), ..previous };
    output::line(if args.new_cluster { NEW_CLUSTER_STEPS.to_owned() } else { next_steps(&previous) });
    if !args.confirm {
        output::line("\nNothing was changed. To reset, run the same command with -confirm.");
    }
    Ok(ExitCode::SUCCESS)
}

fn backup_directory(data_dir: &Path) -> anyhow::Result<PathBuf> {
    let mut names = (1..=1000).map(|n| data_dir.join(format!("{BACKUP_PREFIX}{n}")));
    names.find(|path| !path.exists()).with_context(|| format!("too many {BACKUP_PREFIX}* directories: remove some"))
}

fn move_into(backup: &Path, path: &Path) -> anyhow::Result<()> {
    let context = || format!("move {} to {}", path.display(), backup.display());
    files::create_private_dir(backup).with_context(context)?;
    fs::rename(path, backup.join(path.file_name().unwrap_or_default())).with_context(context)?;
    [backup].into_iter().chain(path.parent()).try_for_each(floe_os::sync).with_context(context)
}

const VOLUME_WARNING: &str = "The node's allocations will be rescheduled. Those that `floe volume claim list` shows wait until this machine rejoins\n\
    under the same name and its old ID is revoked. Others can start on another node's host volume of the same name, without their data.\n";

const NEW_CLUSTER_STEPS: &str = "After the reset, start the agent without join_token_file and server.retry_join. It bootstraps an empty cluster.\n\
    Reset the other machines and let them join it. To use the old dynamic host volumes, register their directories with `floe volume register`;\n\
    host_volumes.json in the data directory lists them.";

fn next_steps(previous: &PreviousAgent) -> String {
    let id = previous.id.as_deref().unwrap_or("OLD_ID");
    let node_id = previous.node_id.as_deref().unwrap_or(id);
    let revoke = previous.is_client.then(|| {
        format!("On a server, run `floe node revoke {node_id}`. This releases the old node's allocations and dynamic host volumes.")
    });
    let (flag, servers) = if previous.is_server { ("-server", "server.retry_join") } else { ("-client", "client.servers") };
    let remove = format!("On another server, run `floe operator raft remove-peer -peer-id {id}`, unless this one was removed already.");
    let token = format!("On a server, run `floe server token {flag}`. Save the token in this agent's join_token_file.");
    let start = format!("Check that {servers} names a running server, and start the agent.");
    // Revoke last: revoking reschedules the allocations, so the machine with their data must have rejoined first.
    let rejoin = [previous.is_server.then_some(remove), Some(token), Some(start), revoke.clone()];
    let mut parts = vec![numbered("To rejoin the cluster after the reset:", rejoin)];
    if previous.id.is_none() {
        parts.push("`floe operator raft list-peers` or `floe node status -verbose` shows OLD_ID.".to_owned());
    }
    if previous.is_server {
        parts.push(
            "If the other servers have no quorum, first stop one of them and run `floe operator recover -data-dir DIR` there.".to_owned(),
        );
        let recover =
            "Run `floe operator recover -from-snapshot FILE -config CONFIG -confirm` with a backup and this agent's configuration.";
        parts.push(numbered("If no other server is left:", [Some(recover.to_owned()), Some("Start the agent.".to_owned()), revoke]));
        parts.push("With no other server and no backup, run `floe operator reset -data-dir DIR -new-cluster -confirm`.".to_owned());
    }
    if !previous.has_identity {
        parts.push(
            "An agent without TLS (-dev) only needs to be started. Then `floe operator snapshot restore FILE` loads a backup.".to_owned(),
        );
    }
    parts.join("\n\n")
}

fn numbered(heading: &str, steps: impl IntoIterator<Item = Option<String>>) -> String {
    steps.into_iter().flatten().zip(1..).fold(heading.to_owned(), |text, (step, n)| format!("{text}\n  {n}. {step}"))
}
