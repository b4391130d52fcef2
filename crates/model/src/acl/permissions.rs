//! A token's effective permissions: the merged rules of all its policies.
//!
//! When several policies have a rule for the same name, their grants are combined, and a denial overrides them all. When several patterns
//! match a name, [`super::pattern::closest_match`] picks the one that applies.

use super::{
    pattern::{closest_match, matches_glob, specificity},
    rules::{AreaRule, Capability, Level, MountCapability, PoolCapability, Rules, VariableCapability},
};
use crate::{app::STAGE_SEPARATOR, stage::volume_prefix, variable::kv};
use std::collections::{BTreeMap, BTreeSet};

/// A permission scope outside any namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Area {
    /// Agent information and configuration.
    Agent,
    /// Nodes.
    Node,
    /// Raft, root keys and CAs.
    Operator,
    /// CSI plugins.
    Plugin,
}

/// The effective permissions of a token or workload.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Permissions {
    namespaces: BTreeMap<String, BTreeSet<Capability>>,
    /// Keyed by namespace pattern and path pattern.
    variables: BTreeMap<(String, String), BTreeSet<VariableCapability>>,
    host_volumes: BTreeMap<String, BTreeSet<MountCapability>>,
    node_pools: BTreeMap<String, BTreeSet<PoolCapability>>,
    areas: BTreeMap<Area, Level>,
    /// The namespace and path of each variable that a task may read without a rule. These are not patterns.
    own_variables: Vec<(String, String)>,
    /// The namespace whose Consul keys a task may read without a rule.
    own_keys: Option<String>,
    /// Namespaces in which other permissions apply. See [`Permissions::except`].
    exception: Option<Box<(BTreeSet<String>, Permissions)>>,
}

impl Permissions {
    /// Merges the rules of several policies.
    pub fn from_rules<'r>(policies: impl IntoIterator<Item = &'r Rules>) -> Self {
        let mut permissions = Permissions::default();
        for rules in policies {
            for (name, rule) in &rules.namespaces {
                // A rule that covers only variables must not shadow what another pattern grants in the namespace.
                if rule.policy.is_some() || !rule.capabilities.is_empty() {
                    let explicit = rule.capabilities.iter().copied().flat_map(with_implied);
                    let granted = rule.policy.into_iter().flat_map(level_capabilities).chain(explicit);
                    permissions.namespaces.entry(name.clone()).or_default().extend(granted);
                }
                for (path, path_rule) in rule.variables.iter().flat_map(|v| &v.paths) {
                    let entry = permissions.variables.entry((name.clone(), path.clone())).or_default();
                    entry.extend(path_rule.capabilities.iter().copied());
                }
            }
            for (name, rule) in &rules.node_pools {
                let granted: &[PoolCapability] = match rule.policy {
                    Some(Level::Write) => &[PoolCapability::Read, PoolCapability::Write, PoolCapability::Delete],
                    Some(Level::Read) => &[PoolCapability::Read],
                    Some(_) => &[PoolCapability::Deny],
                    None => &[],
                };
                permissions.node_pools.entry(name.clone()).or_default().extend(granted.iter().chain(&rule.capabilities));
            }
            for (name, rule) in &rules.host_volumes {
                let granted = rule.policy.into_iter().map(|level| match level {
                    Level::Write => MountCapability::ReadWrite,
                    Level::Read => MountCapability::ReadOnly,
                    Level::Deny | Level::List | Level::Scale => MountCapability::Deny,
                });
                permissions.host_volumes.entry(name.clone()).or_default().extend(granted.chain(rule.capabilities.iter().copied()));
            }
            for (area, rule) in
                [(Area::Agent, &rules.agent), (Area::Node, &rules.node), (Area::Operator, &rules.operator), (Area::Plugin, &rules.plugin)]
            {
                if let Some(level) = rule.as_ref().and_then(|AreaRule { policy, .. }| *policy) {
                    let entry = permissions.areas.entry(area).or_insert(level);
                    *entry = if level == Level::Deny || *entry == Level::Deny { Level::Deny } else { level.max(*entry) };
                }
            }
        }
        permissions
    }

    /// Adds `read` and `list` on a task's own variables, except where a rule names exactly that path, and on its namespace's Consul keys.
    pub(super) fn with_own_variables(mut self, namespace: &str, paths: Vec<String>) -> Self {
        let own = paths.into_iter().map(|path| (namespace.to_owned(), path));
        self.own_variables = own.filter(|key| !self.variables.contains_key(key)).collect();
        self.own_keys = Some(namespace.to_owned());
        self
    }

    /// Applies `others` in these namespaces, and to the host volumes that a stage of such a name has. A denial would not do, because it
    /// would override what the token's other policies grant there.
    #[must_use]
    pub fn except(self, namespaces: BTreeSet<String>, others: Self) -> Self {
        Self { exception: Some(Box::new((namespaces, others))), ..self }
    }

    /// The permissions that apply in a namespace.
    fn at(&self, namespace: &str) -> &Self {
        self.exception.as_deref().filter(|(namespaces, _)| namespaces.contains(namespace)).map_or(self, |(_, others)| others)
    }

    /// Whether a rule is meant for this stage of the app. One such as `*` only happens to match it.
    pub fn names_stage(&self, app: &str, namespace: &str) -> bool {
        let prefix = format!("{app}{STAGE_SEPARATOR}");
        self.at(namespace).namespaces.keys().any(|pattern| pattern.starts_with(&prefix) && matches_glob(pattern, namespace))
    }

    /// Whether the capability is granted in a namespace.
    pub fn allows(&self, namespace: &str, required: Capability) -> bool {
        closest_match(&self.at(namespace).namespaces, namespace).is_some_and(|granted| is_granted(granted, Capability::Deny, required))
    }

    /// Whether any capability is granted in a namespace.
    pub fn sees_namespace(&self, namespace: &str) -> bool {
        let own = self.at(namespace);
        match closest_match(&own.namespaces, namespace) {
            Some(granted) => !granted.contains(&Capability::Deny),
            None => own
                .variables
                .iter()
                .any(|((pattern, _), granted)| matches_glob(pattern, namespace) && !granted.contains(&VariableCapability::Deny)),
        }
    }

    /// Whether the capability is granted on a node pool.
    pub fn allows_pool(&self, pool: &str, required: PoolCapability) -> bool {
        closest_match(&self.node_pools, pool).is_some_and(|granted| is_granted(granted, PoolCapability::Deny, required))
    }

    /// Whether the capability is granted in at least one namespace.
    pub fn allows_anywhere(&self, required: Capability) -> bool {
        self.namespaces.values().any(|granted| is_granted(granted, Capability::Deny, required))
    }

    /// Whether the capability is granted on a variable.
    pub fn allows_variable(&self, namespace: &str, path: &str, required: VariableCapability) -> bool {
        let is_read = matches!(required, VariableCapability::Read | VariableCapability::List);
        if is_read && self.own_variables.iter().any(|(n, p)| n == namespace && p == path) {
            return true;
        }
        let matching = self.at(namespace).variables.iter().filter(|((n, p), _)| matches_glob(n, namespace) && matches_glob(p, path));
        // Only a rule that names the keys overrides the implicit access. A rule for `*` was not written with them in mind.
        let is_own_key = is_read && path.starts_with(kv::PREFIX) && self.own_keys.as_deref() == Some(namespace);
        let matching = matching.filter(|((_, p), _)| !is_own_key || p.starts_with(kv::PREFIX));
        let closest = matching.max_by_key(|((n, p), _)| (specificity(n), specificity(p)));
        closest.map_or(is_own_key, |(_, granted)| is_granted(granted, VariableCapability::Deny, required))
    }

    /// Whether the capability is granted on this variable path in at least one namespace.
    pub fn allows_variable_anywhere(&self, path: &str, required: VariableCapability) -> bool {
        self.variables.iter().any(|((_, p), granted)| matches_glob(p, path) && is_granted(granted, VariableCapability::Deny, required))
    }

    /// Whether a job may mount a host volume.
    pub fn allows_mount(&self, volume: &str, read_only: bool) -> bool {
        let exception = self.exception.as_deref().filter(|(all, _)| all.iter().any(|name| volume.starts_with(&volume_prefix(name))));
        let granted = closest_match(&exception.map_or(self, |(_, others)| others).host_volumes, volume);
        let allows = |required| granted.is_some_and(|granted| is_granted(granted, MountCapability::Deny, required));
        allows(MountCapability::ReadWrite) || read_only && allows(MountCapability::ReadOnly)
    }

    /// Whether at least this access level is granted in an area.
    pub fn allows_area(&self, area: Area, required: Level) -> bool {
        self.areas.get(&area).is_some_and(|granted| *granted != Level::Deny && *granted >= required)
    }
}

fn is_granted<C: Ord>(granted: &BTreeSet<C>, deny: C, required: C) -> bool {
    !granted.contains(&deny) && granted.contains(&required)
}

/// The namespace capabilities that a policy level grants.
fn level_capabilities(level: Level) -> Vec<Capability> {
    use Capability::*;
    let scaling = [ListScalingPolicies, ReadScalingPolicy, ReadJobScaling];
    let read = [ListJobs, ParseJob, ReadJob, CsiListVolume, CsiReadVolume, HostVolumeRead];
    let write = [
        ScaleJob,
        SubmitJob,
        DispatchJob,
        ReadLogs,
        ReadFs,
        AllocExec,
        AllocLifecycle,
        CsiMountVolume,
        CsiWriteVolume,
        SubmitRecommendation,
        HostVolumeCreate,
    ];
    match level {
        Level::Deny => vec![Deny],
        Level::List | Level::Read => [read.as_slice(), &scaling].concat(),
        Level::Scale => [scaling.as_slice(), &[ScaleJob]].concat(),
        Level::Write => [read.as_slice(), &scaling, &write].concat().into_iter().flat_map(with_implied).collect(),
    }
}

/// Returns a capability together with the capabilities that it implies.
fn with_implied(capability: Capability) -> Vec<Capability> {
    use Capability::*;
    let implied: &[Capability] = match capability {
        SubmitJob => &[
            RegisterJob,
            DeregisterJob,
            PurgeJob,
            EvaluateJob,
            PlanJob,
            RevertJob,
            StableJob,
            TagJobVersion,
            ForcePeriodicJob,
            FailDeployment,
            PauseDeployment,
            PromoteDeployment,
            UnblockDeployment,
            CancelDeployment,
            SetAllocHealth,
            DeleteServiceRegistration,
        ],
        AllocLifecycle => &[GcAllocation, PauseAllocation],
        ReadFs => &[ReadLogs],
        HostVolumeWrite => &[HostVolumeCreate, HostVolumeRegister, HostVolumeDelete, HostVolumeRead],
        _ => &[],
    };
    [&[capability], implied].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;
    use serde_json::{Value, json};

    fn rules(value: Value) -> Rules {
        wire::from_value(value).map(|decoded| decoded.value).unwrap_or_default()
    }

    fn namespaces(value: Value) -> Rules {
        rules(json!({ "Namespaces": value }))
    }

    #[test]
    fn policy_levels_expand_to_capabilities() {
        let with_level = |level: &str| Permissions::from_rules([&namespaces(json!({ "default": { "Policy": level } }))]);
        let (read, write, deny) = (with_level("read"), with_level("write"), with_level("deny"));
        for capability in [Capability::ListJobs, Capability::ReadJob, Capability::HostVolumeRead] {
            assert!(read.allows("default", capability) && write.allows("default", capability) && !deny.allows("default", capability));
        }
        for capability in [Capability::SubmitJob, Capability::PurgeJob, Capability::AllocExec, Capability::ReadLogs] {
            assert!(!read.allows("default", capability) && write.allows("default", capability), "{capability}");
        }
        assert!(!write.allows("default", Capability::AllocNodeExec), "must be granted explicitly");
        assert!(!write.allows("default", Capability::ServiceProxy), "must be granted explicitly");
        assert!(!write.allows("other", Capability::ReadJob));
        assert!(write.allows_anywhere(Capability::SubmitJob) && !read.allows_anywhere(Capability::SubmitJob));
    }

    #[test]
    fn policies_merge_and_deny_wins() {
        let logs_only = namespaces(json!({ "default": { "Capabilities": ["read-logs"] } }));
        let broad = namespaces(json!({ "default": { "Policy": "read" }, "prod-*": { "Policy": "write" } }));
        let denial = namespaces(json!({ "default": { "Capabilities": ["deny"] } }));
        let both = Permissions::from_rules([&logs_only, &broad]);
        assert!(both.allows("default", Capability::ReadLogs) && both.allows("default", Capability::ReadJob));
        assert!(both.allows("prod-1", Capability::SubmitJob) && !both.allows("default", Capability::SubmitJob));
        assert!(!Permissions::from_rules([&logs_only, &broad, &denial]).allows("default", Capability::ReadJob));
    }

    #[test]
    fn most_specific_namespace_rule_wins() {
        let permissions = Permissions::from_rules([&namespaces(
            json!({ "*": { "Policy": "write" }, "secret-*": { "Policy": "deny" }, "secret-a": { "Policy": "read" } }),
        )]);
        let allows = |namespace| [Capability::ReadJob, Capability::SubmitJob].map(|c| permissions.allows(namespace, c));
        assert_eq!([allows("any"), allows("secret-b"), allows("secret-a")], [[true, true], [false, false], [true, false]]);
    }

    #[test]
    fn variables_need_a_rule_of_their_own() {
        let paths = |rules: Value| json!({ "default": { "Policy": "write", "Variables": { "Paths": rules } } });
        let permissions = Permissions::from_rules([&namespaces(paths(json!({
            "app/*": { "Capabilities": ["read", "list"] },
            "app/own": { "Capabilities": ["read", "write"] },
            "app/not/*": { "Capabilities": ["deny"] },
        })))]);
        let allows = |path| [VariableCapability::Read, VariableCapability::Write].map(|c| permissions.allows_variable("default", path, c));
        assert_eq!(
            [allows("app/x"), allows("app/own"), allows("app/not/y"), allows("b")],
            [[true, false], [true, true], [false, false], [false, false]]
        );
        assert!(!permissions.allows_variable("other", "app/x", VariableCapability::Read));
        assert!(
            permissions.allows_variable_anywhere("app/own", VariableCapability::Write)
                && !permissions.allows_variable_anywhere("app/x", VariableCapability::Write)
        );
        let all = namespaces(json!({ "*": { "Policy": "write" } }));
        let only_variables = namespaces(json!({ "default": { "Variables": { "Paths": { "a": { "Capabilities": ["read"] } } } } }));
        assert!(
            Permissions::from_rules([&all, &only_variables]).allows("default", Capability::SubmitJob),
            "a variables rule must not remove other grants"
        );
        let plain = Permissions::from_rules([&all]);
        assert!(!plain.allows_variable("default", "a", VariableCapability::List), "submit-job does not grant access to variables");
    }

    #[test]
    fn host_volumes_are_granted_by_name() {
        let permissions = Permissions::from_rules([&rules(json!({ "HostVolumes": {
            "data": { "Policy": "write" }, "models-*": { "Policy": "read" }, "models-own": { "Capabilities": ["mount-readwrite"] },
        } }))]);
        let allows = |volume| [true, false].map(|read_only| permissions.allows_mount(volume, read_only));
        assert_eq!(
            [allows("data"), allows("models-a"), allows("models-own"), allows("other")],
            [[true, true], [true, false], [true, true], [false, false]]
        );
    }

    #[test]
    fn areas_have_levels_and_a_denial_wins() {
        let area = |level: &str| rules(json!({ "Node": { "Policy": level } }));
        let allows = |all: &[&Rules]| {
            let permissions = Permissions::from_rules(all.iter().copied());
            [Level::Read, Level::Write].map(|level| permissions.allows_area(Area::Node, level))
        };
        let (read, write, deny) = (area("read"), area("write"), area("deny"));
        assert_eq!(
            [allows(&[&read]), allows(&[&write]), allows(&[&read, &write]), allows(&[&write, &deny])],
            [[true, false], [true, true], [true, true], [false, false]]
        );
        assert!(!Permissions::from_rules([&write]).allows_area(Area::Operator, Level::Read));
    }

    #[test]
    fn empty_or_invalid_rules_are_rejected() {
        let error_of = |value: Value| rules(value).check().err().map(|e| e.to_string()).unwrap_or_default();
        assert!(error_of(json!({})).contains("has no rule"));
        assert!(error_of(json!({ "Namespaces": { "a": {} } })).contains("namespace \"a\" sets neither"));
        assert!(error_of(json!({ "Namespaces": { "a": { "Policy": "list" } } })).contains("deny, read, scale and write"));
        assert!(error_of(json!({ "Namespaces": { "a": { "Variables": { "Paths": { "x": {} } } } } })).contains("path \"x\""));
        assert!(error_of(json!({ "HostVolumes": { "a": {} } })).contains("host_volume \"a\""));
        assert!(error_of(json!({ "Node": {} })).contains("node sets neither"));
        assert!(error_of(json!({ "Agent": { "Policy": "scale" } })).contains("deny, read and write"));
        assert_eq!(error_of(json!({ "Plugin": { "Policy": "list" }, "Quota": { "Policy": "read" } })), "");
    }
}
