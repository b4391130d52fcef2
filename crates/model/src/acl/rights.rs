//! A token's effective permissions: the merged rules of all its policies.
//!
//! When several policies have a rule for the same name, their grants are combined, and a denial overrides them all. When several patterns
//! match a name, [`super::pattern::closest_match`] picks the one that applies.

use super::{
    pattern::{closeness, closest, fits},
    rules::{AreaRule, Capability, Level, MountCapability, PoolCapability, Rules, VariableCapability},
};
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
pub struct Rights {
    namespaces: BTreeMap<String, BTreeSet<Capability>>,
    /// Keyed by namespace pattern and path pattern.
    variables: BTreeMap<(String, String), BTreeSet<VariableCapability>>,
    host_volumes: BTreeMap<String, BTreeSet<MountCapability>>,
    node_pools: BTreeMap<String, BTreeSet<PoolCapability>>,
    areas: BTreeMap<Area, Level>,
    /// The namespace and path of each variable that a task may read without a rule. These are not patterns.
    own_variables: Vec<(String, String)>,
}

impl Rights {
    /// Merges the rules of several policies.
    pub fn of<'r>(all: impl IntoIterator<Item = &'r Rules>) -> Self {
        let mut rights = Rights::default();
        for rules in all {
            for (name, rule) in &rules.namespaces {
                // A rule that covers only variables must not shadow what another pattern grants in the namespace.
                if rule.policy.is_some() || !rule.capabilities.is_empty() {
                    let own = rule.capabilities.iter().copied().flat_map(with_implied);
                    let granted = rule.policy.into_iter().flat_map(of_level).chain(own);
                    rights.namespaces.entry(name.clone()).or_default().extend(granted);
                }
                for (path, of_path) in rule.variables.iter().flat_map(|v| &v.paths) {
                    let known = rights.variables.entry((name.clone(), path.clone())).or_default();
                    known.extend(of_path.capabilities.iter().copied());
                }
            }
            for (name, rule) in &rules.node_pools {
                let granted: &[PoolCapability] = match rule.policy {
                    Some(Level::Write) => &[PoolCapability::Read, PoolCapability::Write, PoolCapability::Delete],
                    Some(Level::Read) => &[PoolCapability::Read],
                    Some(_) => &[PoolCapability::Deny],
                    None => &[],
                };
                rights.node_pools.entry(name.clone()).or_default().extend(granted.iter().chain(&rule.capabilities));
            }
            for (name, rule) in &rules.host_volumes {
                let granted = rule.policy.into_iter().map(|level| match level {
                    Level::Write => MountCapability::ReadWrite,
                    Level::Read => MountCapability::ReadOnly,
                    Level::Deny | Level::List | Level::Scale => MountCapability::Deny,
                });
                rights.host_volumes.entry(name.clone()).or_default().extend(granted.chain(rule.capabilities.iter().copied()));
            }
            for (area, rule) in
                [(Area::Agent, &rules.agent), (Area::Node, &rules.node), (Area::Operator, &rules.operator), (Area::Plugin, &rules.plugin)]
            {
                if let Some(level) = rule.as_ref().and_then(|AreaRule { policy, .. }| *policy) {
                    let known = rights.areas.entry(area).or_insert(level);
                    *known = if level == Level::Deny || *known == Level::Deny { Level::Deny } else { level.max(*known) };
                }
            }
        }
        rights
    }

    /// Adds `read` and `list` on a task's own variables, except where a rule names exactly that path.
    pub(super) fn with_own_variables(mut self, namespace: &str, paths: Vec<String>) -> Self {
        let own = paths.into_iter().map(|path| (namespace.to_owned(), path));
        self.own_variables = own.filter(|key| !self.variables.contains_key(key)).collect();
        self
    }

    /// Whether the capability is granted in a namespace.
    pub fn may(&self, namespace: &str, wanted: Capability) -> bool {
        closest(&self.namespaces, namespace).is_some_and(|known| allows(known, Capability::Deny, wanted))
    }

    /// Whether any capability is granted in a namespace.
    pub fn sees_namespace(&self, namespace: &str) -> bool {
        match closest(&self.namespaces, namespace) {
            Some(known) => !known.contains(&Capability::Deny),
            None => {
                self.variables.iter().any(|((pattern, _), known)| fits(pattern, namespace) && !known.contains(&VariableCapability::Deny))
            }
        }
    }

    /// Whether the capability is granted on a node pool.
    pub fn may_pool(&self, pool: &str, wanted: PoolCapability) -> bool {
        closest(&self.node_pools, pool).is_some_and(|known| allows(known, PoolCapability::Deny, wanted))
    }

    /// Whether the capability is granted in at least one namespace.
    pub fn may_anywhere(&self, wanted: Capability) -> bool {
        self.namespaces.values().any(|known| allows(known, Capability::Deny, wanted))
    }

    /// Whether the capability is granted on a variable.
    pub fn may_variable(&self, namespace: &str, path: &str, wanted: VariableCapability) -> bool {
        let is_read = matches!(wanted, VariableCapability::Read | VariableCapability::List);
        if is_read && self.own_variables.iter().any(|(n, p)| n == namespace && p == path) {
            return true;
        }
        let fitting = self.variables.iter().filter(|((n, p), _)| fits(n, namespace) && fits(p, path));
        let closest = fitting.max_by_key(|((n, p), _)| (closeness(n), closeness(p)));
        closest.is_some_and(|(_, known)| allows(known, VariableCapability::Deny, wanted))
    }

    /// Whether the capability is granted on this variable path in at least one namespace.
    pub fn may_variable_anywhere(&self, path: &str, wanted: VariableCapability) -> bool {
        self.variables.iter().any(|((_, p), known)| fits(p, path) && allows(known, VariableCapability::Deny, wanted))
    }

    /// Whether a job may mount a host volume.
    pub fn may_mount(&self, volume: &str, read_only: bool) -> bool {
        let known = closest(&self.host_volumes, volume);
        let may = |wanted| known.is_some_and(|known| allows(known, MountCapability::Deny, wanted));
        may(MountCapability::ReadWrite) || read_only && may(MountCapability::ReadOnly)
    }

    /// Whether at least this access level is granted in an area.
    pub fn may_area(&self, area: Area, wanted: Level) -> bool {
        self.areas.get(&area).is_some_and(|known| *known != Level::Deny && *known >= wanted)
    }
}

fn allows<C: Ord>(known: &BTreeSet<C>, deny: C, wanted: C) -> bool {
    !known.contains(&deny) && known.contains(&wanted)
}

/// The namespace capabilities that a policy level grants.
fn of_level(level: Level) -> Vec<Capability> {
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
    let parts: &[Capability] = match capability {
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
    [&[capability], parts].concat()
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
    fn levels_stand_for_what_they_always_did() {
        let of = |level: &str| Rights::of([&namespaces(json!({ "default": { "Policy": level } }))]);
        let (read, write, deny) = (of("read"), of("write"), of("deny"));
        for capability in [Capability::ListJobs, Capability::ReadJob, Capability::HostVolumeRead] {
            assert!(read.may("default", capability) && write.may("default", capability) && !deny.may("default", capability));
        }
        for capability in [Capability::SubmitJob, Capability::PurgeJob, Capability::AllocExec, Capability::ReadLogs] {
            assert!(!read.may("default", capability) && write.may("default", capability), "{capability}");
        }
        assert!(!write.may("default", Capability::AllocNodeExec), "that is asked for by name");
        assert!(!write.may("other", Capability::ReadJob));
        assert!(write.may_anywhere(Capability::SubmitJob) && !read.may_anywhere(Capability::SubmitJob));
    }

    #[test]
    fn what_several_policies_allow_is_added_and_a_denial_wins() {
        let some = namespaces(json!({ "default": { "Capabilities": ["read-logs"] } }));
        let more = namespaces(json!({ "default": { "Policy": "read" }, "prod-*": { "Policy": "write" } }));
        let less = namespaces(json!({ "default": { "Capabilities": ["deny"] } }));
        let both = Rights::of([&some, &more]);
        assert!(both.may("default", Capability::ReadLogs) && both.may("default", Capability::ReadJob));
        assert!(both.may("prod-1", Capability::SubmitJob) && !both.may("default", Capability::SubmitJob));
        assert!(!Rights::of([&some, &more, &less]).may("default", Capability::ReadJob));
    }

    #[test]
    fn the_closest_namespace_counts_alone() {
        let rights = Rights::of([&namespaces(
            json!({ "*": { "Policy": "write" }, "secret-*": { "Policy": "deny" }, "secret-a": { "Policy": "read" } }),
        )]);
        let may = |namespace| [Capability::ReadJob, Capability::SubmitJob].map(|c| rights.may(namespace, c));
        assert_eq!([may("any"), may("secret-b"), may("secret-a")], [[true, true], [false, false], [true, false]]);
    }

    #[test]
    fn variables_need_a_rule_of_their_own() {
        let paths = |rules: Value| json!({ "default": { "Policy": "write", "Variables": { "Paths": rules } } });
        let rights = Rights::of([&namespaces(paths(json!({
            "app/*": { "Capabilities": ["read", "list"] },
            "app/own": { "Capabilities": ["read", "write"] },
            "app/not/*": { "Capabilities": ["deny"] },
        })))]);
        let may = |path| [VariableCapability::Read, VariableCapability::Write].map(|c| rights.may_variable("default", path, c));
        assert_eq!(
            [may("app/x"), may("app/own"), may("app/not/y"), may("b")],
            [[true, false], [true, true], [false, false], [false, false]]
        );
        assert!(!rights.may_variable("other", "app/x", VariableCapability::Read));
        assert!(
            rights.may_variable_anywhere("app/own", VariableCapability::Write)
                && !rights.may_variable_anywhere("app/x", VariableCapability::Write)
        );
        let all = namespaces(json!({ "*": { "Policy": "write" } }));
        let only_variables = namespaces(json!({ "default": { "Variables": { "Paths": { "a": { "Capabilities": ["read"] } } } } }));
        assert!(Rights::of([&all, &only_variables]).may("default", Capability::SubmitJob), "a policy more is never a right less");
        let plain = Rights::of([&all]);
        assert!(!plain.may_variable("default", "a", VariableCapability::List), "who may submit jobs may not read secrets by that");
    }

    #[test]
    fn host_volumes_are_given_by_name() {
        let rights = Rights::of([&rules(json!({ "HostVolumes": {
            "data": { "Policy": "write" }, "models-*": { "Policy": "read" }, "models-own": { "Capabilities": ["mount-readwrite"] },
        } }))]);
        let may = |volume| [true, false].map(|read_only| rights.may_mount(volume, read_only));
        assert_eq!(
            [may("data"), may("models-a"), may("models-own"), may("other")],
            [[true, true], [true, false], [true, true], [false, false]]
        );
    }

    #[test]
    fn areas_have_levels_and_a_denial_wins() {
        let area = |level: &str| rules(json!({ "Node": { "Policy": level } }));
        let may = |all: &[&Rules]| {
            let rights = Rights::of(all.iter().copied());
            [Level::Read, Level::Write].map(|level| rights.may_area(Area::Node, level))
        };
        let (read, write, deny) = (area("read"), area("write"), area("deny"));
        assert_eq!(
            [may(&[&read]), may(&[&write]), may(&[&read, &write]), may(&[&write, &deny])],
            [[true, false], [true, true], [true, true], [false, false]]
        );
        assert!(!Rights::of([&write]).may_area(Area::Operator, Level::Read));
    }

    #[test]
    fn rules_that_say_nothing_are_refused() {
        let why = |value: Value| rules(value).check().err().map(|e| e.to_string()).unwrap_or_default();
        assert!(why(json!({})).contains("has no rule"));
        assert!(why(json!({ "Namespaces": { "a": {} } })).contains("namespace \"a\" sets neither"));
        assert!(why(json!({ "Namespaces": { "a": { "Policy": "list" } } })).contains("deny, read, scale and write"));
        assert!(why(json!({ "Namespaces": { "a": { "Variables": { "Paths": { "x": {} } } } } })).contains("path \"x\""));
        assert!(why(json!({ "HostVolumes": { "a": {} } })).contains("host_volume \"a\""));
        assert!(why(json!({ "Node": {} })).contains("node sets neither"));
        assert!(why(json!({ "Agent": { "Policy": "scale" } })).contains("deny, read and write"));
        assert_eq!(why(json!({ "Plugin": { "Policy": "list" }, "Quota": { "Policy": "read" } })), "");
    }
}
