//! Namespaces, which partition jobs and their data, and node pools, which partition nodes.

use crate::{
    Job, Namespace, StringMap, Value, acl::pattern::matches_glob, container_network::is_isolated, ids::DEFAULT_NODE_POOL, report::quoted,
    scheduler_config::SchedulerAlgorithm,
};

/// Maximum length of a namespace or node pool name, in bytes.
pub const MAX_NAME_BYTES: usize = 128;
/// Maximum size of a namespace or node pool specification as JSON, in bytes.
pub const MAX_SPEC_BYTES: usize = 64 << 10;

wire! {
    /// A namespace and the restrictions on its jobs.
    pub struct NamespaceSpec {
        "Name" name: Namespace,
        "Description" description: String,
        "Capabilities" capabilities: Option<NamespaceCapabilities>,
        "NodePoolConfiguration" node_pools: Option<NamespaceNodePools>,
        "Meta" meta: StringMap,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }

    /// The drivers and network modes that jobs may use. An empty `enabled` list allows all.
    pub struct NamespaceCapabilities {
        "EnabledTaskDrivers" enabled_task_drivers: Vec<String>,
        "DisabledTaskDrivers" disabled_task_drivers: Vec<String>,
        "EnabledNetworkModes" enabled_network_modes: Vec<String>,
        "DisabledNetworkModes" disabled_network_modes: Vec<String>,
    }

    /// The node pools that jobs may use, as globs. The namespace's default pool is always allowed.
    pub struct NamespaceNodePools {
        "Default" default: String,
        "Allowed" allowed: Option<Vec<String>>,
        "Denied" denied: Vec<String>,
    }

    /// A node pool.
    pub struct NodePool {
        "Name" name: String,
        "Description" description: String,
        "Meta" meta: StringMap,
        "SchedulerConfiguration" scheduler: Option<NodePoolScheduler>,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }

    /// Overrides of the scheduler's settings for the jobs of a pool.
    pub struct NodePoolScheduler {
        /// Empty inherits the cluster's algorithm.
        "SchedulerAlgorithm" algorithm: String,
        "MemoryOversubscriptionEnabled" memory_oversubscription: Option<bool>,
    }
}

/// Decodes a namespace or node pool specification from the API. Nomad's clients send fields that floe does not support; these are accepted
/// only if unset.
///
/// # Errors
/// If the specification is too large or invalid, or sets an unknown field.
pub fn decode<T: serde::de::DeserializeOwned>(json: &[u8]) -> Result<T, String> {
    if json.len() > MAX_SPEC_BYTES {
        return Err(format!("the specification is larger than {MAX_SPEC_BYTES} bytes"));
    }
    let decoded = crate::wire::from_slice::<T>(json).map_err(|error| error.to_string())?;
    let raw: Value = serde_json::from_slice(json).map_err(|error| error.to_string())?;
    // Ignore `Hash`, which Nomad derives from the other fields.
    match decoded.unknown.iter().find(|path| *path != "Hash" && !raw.get(path.as_str()).is_some_and(is_unset)) {
        Some(path) => Err(format!("not supported yet: field {path}; remove it")),
        None => Ok(decoded.value),
    }
}

fn is_unset(value: &Value) -> bool {
    value.is_null() || value == "" || value == 0 || value.as_object().is_some_and(|fields| fields.values().all(is_unset))
}

fn check_name(kind: &str, name: &str) -> Result<(), String> {
    if (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b)) {
        return Ok(());
    }
    Err(format!("invalid name {}. A {kind} name has 1 to {MAX_NAME_BYTES} letters, digits, - and _", quoted(name)))
}

impl NodePool {
    /// Validates the pool.
    ///
    /// # Errors
    /// Describes the first invalid field.
    pub fn check(&self) -> Result<(), String> {
        check_name("node pool", &self.name)?;
        let algorithm = self.scheduler.as_ref().map_or("", |scheduler| &scheduler.algorithm);
        algorithm.parse::<SchedulerAlgorithm>().map(drop).map_err(|error| format!("scheduler_algorithm: {error}"))
    }
}

impl NamespaceSpec {
    /// Validates the namespace.
    ///
    /// # Errors
    /// Describes the first invalid field.
    pub fn check(&self) -> Result<(), String> {
        check_name("namespace", self.name.as_str())?;
        if self.node_pools.as_ref().is_some_and(|pools| pools.allowed.is_some() && !pools.denied.is_empty()) {
            return Err("node_pool_config sets both allowed and denied: keep one of them".to_owned());
        }
        check_name("node pool", self.default_pool())
    }

    /// The default node pool for the namespace's jobs.
    pub fn default_pool(&self) -> &str {
        self.node_pools.as_ref().map(|pools| pools.default.as_str()).filter(|name| !name.is_empty()).unwrap_or(DEFAULT_NODE_POOL)
    }

    /// Whether jobs and volumes may use this pool.
    pub fn allows_pool(&self, pool: &str) -> bool {
        let Some(pools) = self.node_pools.as_ref().filter(|_| pool != self.default_pool()) else { return true };
        let matches = |patterns: &[String]| patterns.iter().any(|pattern| matches_glob(pattern, pool));
        // If any pool is denied, deny `all` too, because it includes the nodes of the denied pools.
        let is_denied = matches(&pools.denied) || (pool == crate::ids::ALL_NODE_POOL && !pools.denied.is_empty());
        pools.allowed.as_deref().is_none_or(matches) && !is_denied
    }

    /// Checks a canonical job against the namespace's restrictions.
    ///
    /// # Errors
    /// Names the first pool, driver or network mode that is not allowed.
    pub fn check_job(&self, job: &Job) -> Result<(), String> {
        let refusal = |kind: &str, name: &str| format!("namespace {:?} does not allow {kind} {}", self.name, quoted(name));
        if !self.allows_pool(&job.node_pool) {
            return Err(refusal("node pool", &job.node_pool));
        }
        let Some(rules) = &self.capabilities else { return Ok(()) };
        let check = |kind: &str, name: &str, enabled: &[String], disabled: &[String]| {
            let is_in = |list: &[String]| list.iter().any(|item| item == name);
            if is_in(disabled) || !(enabled.is_empty() || is_in(enabled)) { Err(refusal(kind, name)) } else { Ok(()) }
        };
        for group in &job.task_groups {
            let declared = group.network().map(|network| network.mode.as_str()).filter(|mode| !mode.is_empty()).unwrap_or("host");
            for task in &group.tasks {
                check("task driver", &task.driver, &rules.enabled_task_drivers, &rules.disabled_task_drivers)?;
                let mode = match (is_isolated(group, task), declared) {
                    (false, _) => "host",
                    (true, "host") if crate::container_network::has_bridged_tasks(group) => "bridge",
                    (true, "host") => continue,
                    (true, mode) => mode,
                };
                check("network mode", mode, &rules.enabled_network_modes, &rules.disabled_network_modes)?;
            }
            for name in crate::container_network::cni_networks(group) {
                check("network mode", &format!("cni/{name}"), &rules.enabled_network_modes, &rules.disabled_network_modes)?;
            }
        }
        Ok(())
    }
}
