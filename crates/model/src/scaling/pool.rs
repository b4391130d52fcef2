//! Node pool autoscaling policies: how many machines a pool gets, and which target (provider backend) creates them.

use super::{Block, Policy, Query, Scope};
use crate::{Nanos, StringMap, Value, ids::ALL_NODE_POOL, report::quoted, support::PREFIX};
use std::collections::BTreeMap;

/// Upper limit for a policy's `max`.
pub const MAX_MACHINES: usize = 1_000;
/// Maximum length of an autoscaled pool's name. The name is part of host names and labels, which have at most 63 characters.
const MAX_POOL_NAME_BYTES: usize = 48;
/// Maximum size of `user_data`. Hetzner accepts 32 KiB; the difference leaves space for expanding placeholders.
const MAX_USER_DATA_BYTES: usize = 30 << 10;
/// The placeholder for the join token in `user_data`.
pub const TOKEN_PLACEHOLDER: &str = "{{join_token}}";
/// The prefix of the labels that mark a cloud server as managed by floe.
const LABEL_PREFIX: &str = "floe-";

string_enum! {
    /// Which nodes are removed first.
    pub enum Selector {
        LeastBusy = "least_busy", Empty = "empty", EmptyIgnoreSystem = "empty_ignore_system",
        Newest = "newest_create_index", Oldest = "oldest_create_index",
    }
}

/// A measurement of a pool's schedulable nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolMetric {
    /// Allocated CPU, in percent.
    Cpu,
    /// Allocated memory, in percent.
    Memory,
    /// How many nodes the pool's allocations and blocked placements need.
    NodesNeeded,
}

pub(super) fn parse_query(text: &str) -> Result<Query, String> {
    match text.strip_prefix("node_").unwrap_or(text) {
        "percentage-allocated_cpu" => Ok(Query::Pool(PoolMetric::Cpu)),
        "percentage-allocated_memory" => Ok(Query::Pool(PoolMetric::Memory)),
        "nodes-needed" => Ok(Query::Pool(PoolMetric::NodesNeeded)),
        _ => Err(format!("query {}: use percentage-allocated_cpu, percentage-allocated_memory or nodes-needed", quoted(text))),
    }
}

/// The scaling policy of a node pool.
#[derive(Clone, Debug, PartialEq)]
pub struct PoolPolicy {
    /// The pool's name.
    pub pool: String,
    /// Minimum number of machines.
    pub min: usize,
    /// Maximum number of machines, in any state.
    pub max: usize,
    /// The checks and their timing.
    pub policy: Policy,
    /// The backend that creates and deletes machines.
    pub target: Target,
    /// Record decisions without acting on them.
    pub dry_run: bool,
    /// Which nodes are removed first.
    pub selector: Selector,
    /// The deadline of a drain.
    pub drain_deadline: Nanos,
    /// Leave system jobs running until the machine is deleted.
    pub ignore_system_jobs: bool,
    /// Purge a node when its machine is deleted.
    pub purge: bool,
    /// How long a machine may take to join.
    pub join_timeout: Nanos,
    /// How long a node may be down before its machine is deleted.
    pub down_timeout: Nanos,
}

/// The backend that creates and deletes machines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// Hetzner Cloud.
    Hcloud(Box<HcloudTarget>),
    /// An executable that the leader runs.
    Exec {
        /// An absolute path.
        command: String,
        /// Arguments that precede the operation's name on the command line.
        args: Vec<String>,
    },
}

/// The servers to create at Hetzner Cloud.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HcloudTarget {
    /// Server types, in order of preference.
    pub server_types: Vec<String>,
    /// Locations, in order of preference.
    pub locations: Vec<String>,
    /// The name or ID of an image or snapshot.
    pub image: String,
    /// The template of the cloud-init data.
    pub user_data: String,
    /// SSH keys, by name or ID.
    pub ssh_keys: Vec<String>,
    /// IDs of private networks.
    pub networks: Vec<u64>,
    /// IDs of firewalls.
    pub firewalls: Vec<u64>,
    /// The ID of a placement group.
    pub placement_group: Option<u64>,
    /// Whether servers get a public IPv4 address.
    pub public_ipv4: bool,
    /// Whether servers get a public IPv6 network.
    pub public_ipv6: bool,
    /// Labels besides floe's own.
    pub labels: StringMap,
}

impl PoolPolicy {
    /// Parses the `policy` of the `scaling` block called `name`.
    ///
    /// # Errors
    /// Returns the first problem found, with its location.
    pub fn parse(name: &str, (min, max): (usize, usize), policy: Value) -> Result<PoolPolicy, String> {
        if min > max || max > MAX_MACHINES {
            return Err(format!("min ({min}) and max ({max}) must satisfy min <= max <= {MAX_MACHINES}"));
        }
        let mut block = Block::from_value(policy).map_err(|error| format!("policy: {error}"))?;
        let Ok([(kind, target)]) = <[_; 1]>::try_from(block.labelled("target")?) else {
            return Err("policy needs exactly one target: target \"hcloud\" or target \"exec\"".to_owned());
        };
        let policy = Policy::from_block(block, Scope::Pool).map_err(|error| format!("policy -> {error}"))?;
        Self::with_target(name, (min, max), policy, &kind, target).map_err(|error| format!("policy -> target {}: {error}", quoted(&kind)))
    }

    fn with_target(name: &str, (min, max): (usize, usize), policy: Policy, kind: &str, mut block: Block) -> Result<PoolPolicy, String> {
        let target = match kind {
            "hcloud" => Target::Hcloud(Box::new(parse_hcloud_target(&mut block)?)),
            "exec" => {
                let command = block.text("command")?.filter(|path| path.starts_with('/')).ok_or("command must be an absolute path")?;
                Target::Exec { command, args: block.list("args")? }
            }
            _ => return Err(format!("{PREFIX}this target; use \"hcloud\" or \"exec\"")),
        };
        let selector = block.text("node_selector_strategy")?.unwrap_or_default();
        let second = Nanos::from_secs(1);
        let parsed = PoolPolicy {
            pool: validate_pool_name(block.text("node_pool")?.unwrap_or_else(|| name.to_owned()))?,
            min,
            max,
            policy,
            target,
            dry_run: block.flag("dry-run", false)? | block.flag("dry_run", false)?,
            selector: selector.parse().map_err(|error| format!("node_selector_strategy: {error}"))?,
            drain_deadline: block.duration("node_drain_deadline", Nanos::from_mins(15), second)?,
            ignore_system_jobs: block.flag("node_drain_ignore_system_jobs", false)?,
            purge: block.flag("node_purge", true)?,
            join_timeout: block.duration("node_join_timeout", Nanos::from_mins(10), second)?,
            down_timeout: block.duration("node_down_timeout", Nanos::from_hours(1), second)?,
        };
        block.finish()?;
        Ok(parsed)
    }
}

fn validate_pool_name(name: String) -> Result<String, String> {
    let has_valid_chars =
        name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_') && name.trim_matches(['-', '_']) == name;
    if has_valid_chars && (1..=MAX_POOL_NAME_BYTES).contains(&name.len()) && name != ALL_NODE_POOL {
        return Ok(name);
    }
    Err(format!(
        "node pool {} cannot be scaled: use a name other than \"all\" with at most {MAX_POOL_NAME_BYTES} letters, digits and inner - or _",
        quoted(&name)
    ))
}

fn parse_hcloud_target(block: &mut Block) -> Result<HcloudTarget, String> {
    let mut required = |name: &str| Some(block.list(name)?).filter(|list| !list.is_empty()).ok_or_else(|| format!("{name} is missing"));
    let (server_types, locations) = (required("server_types")?, required("locations")?);
    let image = <[String; 1]>::try_from(required("image")?).map_err(|_| "image: expected one name or ID")?;
    let user_data = block.text("user_data")?.unwrap_or_default();
    if !user_data.contains(TOKEN_PLACEHOLDER) || user_data.len() > MAX_USER_DATA_BYTES {
        return Err(format!("user_data must contain {TOKEN_PLACEHOLDER} and have at most {MAX_USER_DATA_BYTES} bytes"));
    }
    let placement_group = match block.ids("placement_group")?.as_slice() {
        [] => None,
        [id] => Some(*id),
        _ => return Err("placement_group: expected one ID".to_owned()),
    };
    let [image] = image;
    Ok(HcloudTarget {
        server_types,
        locations,
        image,
        user_data,
        placement_group,
        ssh_keys: block.list("ssh_keys")?,
        networks: block.ids("networks")?,
        firewalls: block.ids("firewalls")?,
        public_ipv4: block.flag("public_ipv4", true)?,
        public_ipv6: block.flag("public_ipv6", true)?,
        labels: labels(block)?,
    })
}

fn labels(parent: &mut Block) -> Result<StringMap, String> {
    let Some(value) = parent.fields.remove("labels") else { return Ok(BTreeMap::new()) };
    let label = |(key, value): (String, Value)| match value {
        _ if key.starts_with(LABEL_PREFIX) => Err(format!("{}: the prefix {LABEL_PREFIX} is reserved", quoted(&key))),
        Value::String(text) => Ok((key, text)),
        _ => Err(format!("{}: expected text", quoted(&key))),
    };
    Block::from_value(value).and_then(|block| block.fields.into_iter().map(label).collect()).map_err(|error| format!("labels: {error}"))
}

impl Block {
    /// Reads a boolean. Also accepts strings, because Nomad Autoscaler policies write booleans that way.
    fn flag(&mut self, name: &str, default: bool) -> Result<bool, String> {
        match self.fields.remove(name) {
            None | Some(Value::Null) => Ok(default),
            Some(value) => {
                value.as_bool().or_else(|| value.as_str()?.parse().ok()).ok_or_else(|| format!("{name}: expected true or false"))
            }
        }
    }

    /// A list of strings or numbers, or a single one.
    fn list(&mut self, name: &str) -> Result<Vec<String>, String> {
        let items = match self.fields.remove(name) {
            None | Some(Value::Null) => Vec::new(),
            Some(Value::Array(items)) => items,
            Some(item) => vec![item],
        };
        let text = |item| match item {
            Value::String(text) => Ok(text),
            Value::Number(number) => Ok(number.to_string()),
            _ => Err(format!("{name}: expected a list of texts")),
        };
        items.into_iter().map(text).collect()
    }

    fn ids(&mut self, name: &str) -> Result<Vec<u64>, String> {
        self.list(name)?.iter().map(|id| id.parse().map_err(|_| format!("{name}: {} is not a numeric ID", quoted(id)))).collect()
    }
}
