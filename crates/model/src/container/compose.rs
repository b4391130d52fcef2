//! What a Compose service needs beyond other containers: the `compose` block of its task, and its mounts of a part of a volume.

use super::{blocks, requirements::is_volume};
use crate::{Task, TaskGroup, TaskState, Value, alloc::TaskPhase, validate::runs_images};
use serde::Deserialize;

/// The attribute of nodes that implement this module's settings, and the host network [`LOOPBACK_NETWORK`].
pub const COMPOSE_ATTRIBUTE: &str = "driver.docker.compose";
/// The attribute with a node's `client.max_kill_timeout`.
pub const MAX_KILL_TIMEOUT_ATTRIBUTE: &str = "floe.max_kill_timeout";
/// The attribute of nodes whose DNS server resolves the names in a [`PeerName`].
pub const PEER_NAMES_ATTRIBUTE: &str = "floe.compose_peer_names";
/// Starts the name of the catalog entry through which other nodes reach a service of a spread project.
pub const PEER_SERVICE_PREFIX: &str = "compose-";
/// Starts the label of a port that is on the node only for the other services of a spread project.
pub const PEER_PORT_PREFIX: &str = "peer_";
/// The host network of 127.0.0.1, unless the node defines one of this name.
pub const LOOPBACK_NETWORK: &str = "loopback";
/// The entry at the top of an image of files: the file or directory that is copied.
pub const FILES_ROOT: &str = "content";
/// Starts the task event that lists the files which the project no longer has.
pub const REMOVED_FILES: &str = "Moved to removed/ in the volume, because the project no longer has them: ";
/// Starts the task event that lists the files which were not replaced.
pub const KEPT_FILES: &str = "Kept the app's own version of ";

/// A task's `compose` block.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Compose {
    /// The project, whose names hide those of others in a shared network.
    pub project: String,
    /// The allocation's DNS names, as `NETWORK/NAME`. It resolves the names of these networks.
    pub names: Vec<String>,
    /// Whether exit code 0 completes the task, even in a service job.
    pub may_exit: bool,
    /// A CPU limit that reserves nothing; 0 for none.
    pub millicores: u64,
}

impl Compose {
    /// The block of a validated task.
    pub fn of(task: &Task) -> Option<Self> {
        Self::parse(task.config.get("compose").filter(|_| runs_images(&task.driver))?).ok()
    }

    pub(crate) fn parse(value: &Value) -> Result<Self, String> {
        let [block] = blocks(value).collect::<Vec<_>>()[..] else { return Err("write one block".to_owned()) };
        let parsed = Self::deserialize(block).map_err(|error| error.to_string())?;
        if parsed.names.iter().all(|name| name.contains('/')) { Ok(parsed) } else { Err("write each name as NETWORK/NAME".to_owned()) }
    }
}

/// A name of a service in a project that is spread over nodes. It is a tag of the service's catalog entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerName<'a> {
    /// The project.
    pub project: &'a str,
    /// The network in which the name resolves.
    pub network: &'a str,
    /// The name.
    pub name: &'a str,
}

impl<'a> PeerName<'a> {
    /// The tag for a name.
    pub fn tag(project: &str, network: &str, name: &str) -> String {
        format!("compose/{project}/{network}/{name}")
    }

    /// `None` for any other tag.
    pub fn parse(tag: &'a str) -> Option<Self> {
        let (project, rest) = tag.strip_prefix("compose/")?.split_once('/')?;
        rest.split_once('/').map(|(network, name)| Self { project, network, name })
    }

    /// Whether a DNS query asks for it. As under Docker, the network may follow the name.
    pub fn is_named(&self, query: &str) -> bool {
        query.eq_ignore_ascii_case(self.name) || query.eq_ignore_ascii_case(&format!("{}.{}", self.name, self.network))
    }
}

/// Whether not every user may read the template's file. Without a stated owner, it then belongs to the service's user.
pub fn is_private(template: &crate::task::Template) -> bool {
    u32::from_str_radix(&template.perms, 8).is_ok_and(|mode| mode & 0o004 == 0)
}

/// Whether a task of the group has a `compose` block.
pub fn is_compose(group: &TaskGroup) -> bool {
    group.tasks.iter().any(|task| Compose::of(task).is_some())
}

/// The task of a single instance without what only that gets, if `replica` lacks it: the service's name as its host name, and the DNS name
/// `PROJECT-SERVICE-1`. Losing these is no reason to replace the instance, which would stop the service when it is scaled up.
pub(crate) fn as_replica(single: &Task, replica: &Task) -> Option<Task> {
    let (mut own, other) = (Compose::of(single)?, Compose::of(replica)?);
    let prefix = format!("/{}-", own.project);
    own.names.retain(|name| other.names.contains(name) || !(name.contains(&prefix) && name.ends_with("-1")));
    let mut task = single.clone();
    task.config.insert("compose".to_owned(), replica.config.get("compose").filter(|_| own == other)?.clone());
    if !replica.config.contains_key("hostname") && single.config.get("hostname").and_then(Value::as_str) == Some(&single.name) {
        task.config.remove("hostname");
    }
    Some(task)
}

/// See [`Compose::may_exit`].
pub fn may_exit(task: &Task) -> bool {
    Compose::of(task).is_some_and(|compose| compose.may_exit)
}

/// Whether the task may exit, and has succeeded. It then counts as healthy.
pub fn has_finished(task: &Task, state: &TaskState) -> bool {
    state.state == TaskPhase::Dead && !state.failed && may_exit(task)
}

/// Whether the task needs [`COMPOSE_ATTRIBUTE`] on its node.
pub fn has_compose_settings(task: &Task) -> bool {
    Compose::of(task).is_some() || volume_mounts(task).any(|mount| volume_option(mount, "subpath").is_some())
}

/// The task's `mount` blocks of volumes.
pub fn volume_mounts(task: &Task) -> impl Iterator<Item = &Value> {
    let keys = ["mount", "mounts"].into_iter().filter(|_| crate::validate::has_named_volumes(&task.driver));
    keys.filter_map(|key| task.config.get(key)).flat_map(blocks).filter(|mount| is_volume(mount))
}

/// A non-empty string from a mount's `volume_options`.
pub fn volume_option<'a>(mount: &'a Value, key: &str) -> Option<&'a str> {
    blocks(mount.get("volume_options")?).find_map(|options| options.get(key)?.as_str()).filter(|text| !text.is_empty())
}

/// Whether `path` is relative and normalized.
pub fn is_subpath(path: &str) -> bool {
    path.split('/').all(|part| !["", ".", ".."].contains(&part))
}
