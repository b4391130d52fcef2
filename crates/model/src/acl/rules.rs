//! The rules of an ACL policy.

use std::collections::BTreeMap;

string_enum! {
    /// A coarse access level: the `policy` attribute of a rule.
    pub enum Level { Deny = "deny", List = "list", Read = "read", Scale = "scale", Write = "write" }

    /// A namespace capability.
    pub enum Capability {
        Deny = "deny",
        ListJobs = "list-jobs",
        ParseJob = "parse-job",
        ReadJob = "read-job",
        SubmitJob = "submit-job",
        RegisterJob = "register-job",
        DeregisterJob = "deregister-job",
        PurgeJob = "purge-job",
        EvaluateJob = "evaluate-job",
        PlanJob = "plan-job",
        RevertJob = "revert-job",
        StableJob = "stable-job",
        TagJobVersion = "tag-job-version",
        ForcePeriodicJob = "force-periodic-job",
        DispatchJob = "dispatch-job",
        ReadLogs = "read-logs",
        ReadFs = "read-fs",
        AllocExec = "alloc-exec",
        AllocNodeExec = "alloc-node-exec",
        AllocLifecycle = "alloc-lifecycle",
        GcAllocation = "gc-allocation",
        PauseAllocation = "pause-allocation",
        FailDeployment = "fail-deployment",
        PauseDeployment = "pause-deployment",
        PromoteDeployment = "promote-deployment",
        UnblockDeployment = "unblock-deployment",
        CancelDeployment = "cancel-deployment",
        SetAllocHealth = "set-alloc-health-deployment",
        DeleteServiceRegistration = "delete-service-registration",
        SentinelOverride = "sentinel-override",
        SubmitRecommendation = "submit-recommendation",
        CsiRegisterPlugin = "csi-register-plugin",
        CsiWriteVolume = "csi-write-volume",
        CsiReadVolume = "csi-read-volume",
        CsiListVolume = "csi-list-volume",
        CsiMountVolume = "csi-mount-volume",
        HostVolumeCreate = "host-volume-create",
        HostVolumeRegister = "host-volume-register",
        HostVolumeRead = "host-volume-read",
        HostVolumeWrite = "host-volume-write",
        HostVolumeDelete = "host-volume-delete",
        ListScalingPolicies = "list-scaling-policies",
        ReadScalingPolicy = "read-scaling-policy",
        ReadJobScaling = "read-job-scaling",
        ScaleJob = "scale-job",
        ServiceProxy = "service-proxy",
    }

    /// A variables capability.
    pub enum VariableCapability { Deny = "deny", List = "list", Read = "read", Write = "write", Destroy = "destroy" }

    /// A node pool capability.
    pub enum PoolCapability { Deny = "deny", Read = "read", Write = "write", Delete = "delete" }

    /// A host volume mount capability.
    pub enum MountCapability { Deny = "deny", ReadOnly = "mount-readonly", ReadWrite = "mount-readwrite" }
}

wire! {
    /// The rules of a policy. Names may contain `*` wildcards; the most specific match applies.
    pub struct Rules {
        "Namespaces" namespaces: BTreeMap<String, NamespaceRule>,
        "HostVolumes" host_volumes: BTreeMap<String, VolumeRule>,
        "NodePools" node_pools: BTreeMap<String, AreaRule>,
        "Agent" agent: Option<AreaRule>,
        "Node" node: Option<AreaRule>,
        "Operator" operator: Option<AreaRule>,
        "Plugin" plugin: Option<AreaRule>,
        "Quota" quota: Option<AreaRule>,
    }

    /// The rule for a namespace.
    pub struct NamespaceRule {
        "Policy" policy: Option<Level>,
        "Capabilities" capabilities: Vec<Capability>,
        "Variables" variables: Option<VariableRules>,
    }

    /// The variable rules of a namespace.
    pub struct VariableRules {
        "Paths" paths: BTreeMap<String, PathRule>,
    }

    /// The rule for variables whose path matches a pattern.
    pub struct PathRule {
        "Capabilities" capabilities: Vec<VariableCapability>,
    }

    /// The rule for mounting a host volume.
    pub struct VolumeRule {
        "Policy" policy: Option<Level>,
        "Capabilities" capabilities: Vec<MountCapability>,
    }

    /// The rule for a node pool or another scope outside any namespace.
    pub struct AreaRule {
        /// Only for node pools.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "Capabilities" capabilities: Vec<PoolCapability>,
        "Policy" policy: Option<Level>,
    }
}

/// An invalid policy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RulesError {
    /// The policy has no rules.
    #[error("the policy has no rule: write for example namespace \"default\" {{ policy = \"read\" }}")]
    Empty,
    /// A rule sets neither a policy level nor capabilities.
    #[error("{0} sets neither policy nor capabilities: set one of them")]
    EmptyRule(String),
    /// A policy level that is not valid for this kind of rule.
    #[error("{location} has policy {level:?}, which is not one of {allowed}")]
    Level {
        /// The offending rule.
        location: String,
        /// The level that was given.
        level: Level,
        /// The valid levels.
        allowed: &'static str,
    },
}

impl Rules {
    /// Rejects empty rules, and levels that are not valid for their rule.
    ///
    /// # Errors
    /// Returns the first problem found.
    pub fn check(&self) -> Result<(), RulesError> {
        if *self == Self::default() {
            return Err(RulesError::Empty);
        }
        for (name, rule) in &self.namespaces {
            let location = format!("namespace {name:?}");
            if rule.policy.is_none() && rule.capabilities.is_empty() && rule.variables.is_none() {
                return Err(RulesError::EmptyRule(location));
            }
            check_level(&location, rule.policy, &[Level::Deny, Level::Read, Level::Scale, Level::Write], "deny, read, scale and write")?;
            for (path, path_rule) in rule.variables.iter().flat_map(|v| &v.paths) {
                if path_rule.capabilities.is_empty() {
                    return Err(RulesError::EmptyRule(format!("{location} -> variables -> path {path:?}")));
                }
            }
        }
        let check_standard_level =
            |location: &str, level| check_level(location, level, &[Level::Deny, Level::Read, Level::Write], "deny, read and write");
        for (name, rule) in &self.host_volumes {
            let location = format!("host_volume {name:?}");
            if rule.policy.is_none() && rule.capabilities.is_empty() {
                return Err(RulesError::EmptyRule(location));
            }
            check_standard_level(&location, rule.policy)?;
        }
        let pools = self.node_pools.iter().map(|(name, rule)| (format!("node_pool {name:?}"), rule));
        let areas = [("agent", &self.agent), ("node", &self.node), ("operator", &self.operator), ("quota", &self.quota)];
        let areas = areas.into_iter().filter_map(|(name, rule)| Some((name.to_owned(), rule.as_ref()?)));
        for (location, rule) in pools.chain(areas) {
            if rule.policy.is_none() && rule.capabilities.is_empty() {
                return Err(RulesError::EmptyRule(location));
            }
            check_standard_level(&location, rule.policy)?;
        }
        if let Some(rule) = &self.plugin {
            check_level("plugin", rule.policy, &[Level::Deny, Level::List, Level::Read, Level::Write], "deny, list, read and write")?;
        }
        Ok(())
    }
}

fn check_level(location: &str, level: Option<Level>, allowed: &[Level], allowed_text: &'static str) -> Result<(), RulesError> {
    match level {
        Some(level) if !allowed.contains(&level) => Err(RulesError::Level { location: location.to_owned(), level, allowed: allowed_text }),
        _ => Ok(()),
    }
}
