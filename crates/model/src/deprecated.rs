//! Names from earlier releases, so that programs that use floe-api still compile. Each module here is re-exported by its namesake.
#![allow(missing_docs, reason = "each deprecation note names the documented replacement")]

pub(crate) mod acl {
    use crate::acl::*;

    #[deprecated = "use `MAX_TEXT_BYTES`"]
    pub const MAX_WORDS_BYTES: usize = MAX_TEXT_BYTES;
    #[deprecated = "use `MAX_TOKEN_POLICIES`"]
    pub const MAX_POLICIES_OF_TOKEN: usize = MAX_TOKEN_POLICIES;
    #[deprecated = "use `check_text_length`"]
    pub fn check_words(field: &str, text: &str) -> Result<(), String> {
        check_text_length(field, text)
    }
    #[deprecated = "use `Permissions`"]
    pub type Rights = Permissions;
    impl Permissions {
        #[deprecated = "use `from_rules`"]
        pub fn of<'r>(policies: impl IntoIterator<Item = &'r Rules>) -> Self {
            Self::from_rules(policies)
        }
        #[deprecated = "use `allows`"]
        pub fn may(&self, namespace: &str, required: Capability) -> bool {
            self.allows(namespace, required)
        }
        #[deprecated = "use `allows_pool`"]
        pub fn may_pool(&self, pool: &str, required: PoolCapability) -> bool {
            self.allows_pool(pool, required)
        }
        #[deprecated = "use `allows_anywhere`"]
        pub fn may_anywhere(&self, required: Capability) -> bool {
            self.allows_anywhere(required)
        }
        #[deprecated = "use `allows_variable`"]
        pub fn may_variable(&self, namespace: &str, path: &str, required: VariableCapability) -> bool {
            self.allows_variable(namespace, path, required)
        }
        #[deprecated = "use `allows_variable_anywhere`"]
        pub fn may_variable_anywhere(&self, path: &str, required: VariableCapability) -> bool {
            self.allows_variable_anywhere(path, required)
        }
        #[deprecated = "use `allows_mount`"]
        pub fn may_mount(&self, volume: &str, read_only: bool) -> bool {
            self.allows_mount(volume, read_only)
        }
        #[deprecated = "use `allows_area`"]
        pub fn may_area(&self, area: Area, required: Level) -> bool {
            self.allows_area(area, required)
        }
    }
    impl Workload {
        #[deprecated = "use `has_policy`"]
        pub fn has(&self, policy: &Policy) -> bool {
            self.has_policy(policy)
        }
        #[deprecated = "use `permissions`"]
        pub fn rights<'p>(&self, policies: impl Iterator<Item = &'p Policy>) -> Permissions {
            self.permissions(policies)
        }
    }
}

mod alloc {
    use crate::alloc::*;

    impl Allocation {
        #[deprecated = "use `needs_prefetch`"]
        pub fn fetches_first(&self, with_artifacts: bool) -> bool {
            self.needs_prefetch(with_artifacts)
        }
    }
}

pub(crate) mod artifact {
    use crate::artifact::*;

    #[deprecated = "use `SourceError`"]
    pub type BadSource = SourceError;
    #[deprecated = "use `ArchiveFormat`"]
    pub type Packing = ArchiveFormat;
    #[deprecated = "use `strip_credentials`"]
    pub fn without_users(text: &str) -> String {
        strip_credentials(text)
    }
    impl Source {
        #[deprecated = "use `archive_format`"]
        pub fn packing(&self) -> Result<ArchiveFormat, SourceError> {
            self.archive_format()
        }
    }
}

pub(crate) mod container {
    use crate::{Task, container::*};

    #[deprecated = "use `config_strings`"]
    pub fn strings<'a>(task: &'a Task, key: &str) -> Vec<&'a str> {
        config_strings(task, key)
    }
    #[deprecated = "use `image_setting`"]
    pub fn setting<'a>(task: &'a Task, key: &str) -> Option<&'a str> {
        image_setting(task, key)
    }
    #[deprecated = "use `is_valid_name`"]
    pub fn is_name(name: &str) -> bool {
        is_valid_name(name)
    }
}

mod container_capabilities {
    use crate::container::capabilities::*;

    impl Request {
        #[deprecated = "use `first_denied`"]
        pub fn denied(&self, allowed: Option<&str>) -> Option<&str> {
            self.first_denied(allowed)
        }
    }
}

pub(crate) mod container_requirements {
    use crate::{Task, container::requirements::*};

    #[deprecated = "use `required_attributes`"]
    pub fn attributes(task: &Task) -> Vec<(&'static str, &'static str)> {
        required_attributes(task)
    }
}

pub(crate) mod container_modules {
    #[deprecated = "use `requirements`"]
    pub mod needs {
        pub use crate::container::requirements::*;
    }
}

pub(crate) mod declared {
    use crate::{JobId, declared::*};

    #[deprecated = "use `InvalidOwner`"]
    pub type BadOwner = InvalidOwner;
    #[deprecated = "use `ReservedMetaKey`"]
    pub type Marked = ReservedMetaKey;
    #[deprecated = "use `ReservedMetaKey`"]
    #[allow(non_upper_case_globals, reason = "it was a unit struct")]
    pub const Marked: ReservedMetaKey = ReservedMetaKey;
    #[deprecated = "use `ExistingJob`"]
    pub type Present = ExistingJob;
    #[deprecated = "use `PrunePolicy`"]
    pub type Leftovers = PrunePolicy;
    #[deprecated = "use `plan_steps`"]
    pub fn steps(owner: &Owner, declared: &[JobId], existing: &[ExistingJob], prune_policy: PrunePolicy) -> Vec<Step> {
        plan_steps(owner, declared, existing, prune_policy)
    }
}

pub(crate) mod dependency {
    use crate::{Job, dependency::*};

    #[deprecated = "use `find_cycle`"]
    pub fn cycle<'a>(job: &'a Job, find: impl Fn(&str) -> Option<&'a Job>) -> Option<String> {
        find_cycle(job, find)
    }
    impl Dependency {
        #[deprecated = "use `unsatisfiable_reason`"]
        pub fn problem(&self, target: &Job) -> Option<String> {
            self.unsatisfiable_reason(target)
        }
    }
}

mod device {
    use crate::device::*;

    impl DeviceName<'_> {
        #[deprecated = "use `specificity`"]
        pub fn parts(&self) -> usize {
            self.specificity()
        }
    }
}

mod diff {
    use crate::diff::*;

    impl DesiredUpdates {
        #[deprecated = "use `is_noop`"]
        pub fn is_quiet(&self) -> bool {
            self.is_noop()
        }
    }
}

mod disconnect {
    use crate::{Nanos, disconnect::*};

    impl Policy {
        #[deprecated = "use `stays_unknown`"]
        pub fn keeps(self, unreachable_for: Nanos) -> bool {
            self.stays_unknown(unreachable_for)
        }
    }
}

pub(crate) mod endpoint {
    use crate::{Allocation, Node, endpoint::*};

    #[deprecated = "use `with_current_addresses`"]
    pub fn readdressed(alloc: &Allocation, node: &Node) -> Option<Allocation> {
        with_current_addresses(alloc, node)
    }
}

mod group {
    use crate::{Nanos, group::*};

    impl TaskGroup {
        #[deprecated = "use `max_stop_duration`"]
        pub fn longest_stop(&self) -> Nanos {
            self.max_stop_duration()
        }
        #[deprecated = "use `may_overlap_with`"]
        pub fn starts_before(&self, old: &TaskGroup, leaves_node: bool) -> bool {
            self.may_overlap_with(old, leaves_node)
        }
    }
}

pub(crate) mod host_volume {
    use crate::host_volume::*;

    #[deprecated = "use `VolumeOperation`"]
    pub type Wish = VolumeOperation;
    impl HostVolume {
        #[deprecated = "use `canonicalize`"]
        pub fn complete(&mut self, operation: VolumeOperation) {
            self.canonicalize(operation)
        }
    }
    impl AccessMode {
        #[deprecated = "use `conflicts_with`"]
        pub fn clashes_with(self, other: AccessMode) -> bool {
            self.conflicts_with(other)
        }
    }
}

mod job {
    use crate::{Nanos, job::*};

    impl Job {
        #[deprecated = "use `max_stop_duration`"]
        pub fn longest_stop(&self) -> Nanos {
            self.max_stop_duration()
        }
    }
}

mod network {
    use crate::network::*;

    impl PortMapping {
        #[deprecated = "use `inner_port`"]
        pub fn inside(&self) -> i64 {
            self.inner_port()
        }
    }
}

pub(crate) mod node {
    use crate::node::*;

    #[deprecated = "use `PREFETCH_ATTRIBUTE`"]
    pub const FETCHES_FIRST: &str = PREFETCH_ATTRIBUTE;
    #[deprecated = "use `PREFETCH_WITH_ARTIFACTS`"]
    pub const WITH_ARTIFACTS: &str = PREFETCH_WITH_ARTIFACTS;
    #[deprecated = "use `CHANGE_SCRIPT_ATTRIBUTE`"]
    pub const RUNS_SCRIPTS: &str = CHANGE_SCRIPT_ATTRIBUTE;
    #[deprecated = "use `SCRIPT_ON_FIRST_RENDER`"]
    pub const ON_FIRST_RENDER: &str = SCRIPT_ON_FIRST_RENDER;
    #[deprecated = "use `store_attribute`"]
    pub fn reads_store(store: &str) -> String {
        store_attribute(store)
    }
    #[deprecated = "use `host_paths_attribute`"]
    pub fn allows_host_paths(driver: &str) -> String {
        host_paths_attribute(driver)
    }
    #[deprecated = "use `privileged_attribute`"]
    pub fn allows_privileged(driver: &str) -> String {
        privileged_attribute(driver)
    }
    #[deprecated = "use `format_core_list`"]
    pub fn core_list(cores: &[u16]) -> String {
        format_core_list(cores)
    }
}

pub(crate) mod scaling {
    use crate::{Nanos, Value, scaling::*};
    use std::collections::BTreeMap;

    #[deprecated = "use `DEFAULT_COOLDOWN`"]
    pub const COOLDOWN: Nanos = DEFAULT_COOLDOWN;
    #[deprecated = "use `DEFAULT_INTERVAL`"]
    pub const EVALUATION_INTERVAL: Nanos = DEFAULT_INTERVAL;
    #[deprecated = "use `DEFAULT_WINDOW`"]
    pub const QUERY_WINDOW: Nanos = DEFAULT_WINDOW;
    #[deprecated = "use `MAX_DURATION`"]
    pub const MAX_SPAN: Nanos = MAX_DURATION;
    #[deprecated = "use `MAX_SAMPLES`"]
    pub const MAX_LOOKS: i64 = MAX_SAMPLES;
    #[deprecated = "use `ScheduleWindow`"]
    pub type Window = ScheduleWindow;
    impl Policy {
        #[deprecated = "use `parse`"]
        pub fn read(policy: &BTreeMap<String, Value>) -> Result<Option<Policy>, String> {
            Self::parse(policy)
        }
    }
    impl PoolPolicy {
        #[deprecated = "use `parse`"]
        pub fn read(name: &str, bounds: (usize, usize), policy: Value) -> Result<PoolPolicy, String> {
            Self::parse(name, bounds, policy)
        }
    }
}

pub(crate) mod service_connect {
    use crate::{Allocation, service::connect::*};

    #[deprecated = "use `inner_port`"]
    pub fn inside_port(alloc: &Allocation, label: &str) -> Option<u16> {
        inner_port(alloc, label)
    }
}

pub(crate) mod service_ingress {
    use crate::{Job, service::ingress::*};

    #[deprecated = "use `claimed_hostnames`"]
    pub fn claims(job: &Job) -> impl Iterator<Item = (&str, &str)> {
        claimed_hostnames(job)
    }
}

pub(crate) mod service_requirements {
    use crate::{TaskGroup, service::Service, service::requirements::*};

    #[deprecated = "use `group_services`"]
    pub fn of_group(group: &TaskGroup) -> impl Iterator<Item = &Service> {
        group_services(group)
    }
}

pub(crate) mod service_modules {
    #[deprecated = "use `requirements`"]
    pub mod needs {
        pub use crate::service::requirements::*;
    }
}

pub(crate) mod task {
    use crate::{JobType, task::*};

    #[deprecated = "use `DEFAULT_CAPABILITIES`"]
    pub const CAPABILITIES: [&str; 10] = DEFAULT_CAPABILITIES;
    #[deprecated = "use `HOST_USER_CAPABILITIES`"]
    pub const CAPABILITIES_OF_NODE: [&str; 5] = HOST_USER_CAPABILITIES;
    #[deprecated = "use `capability_name`"]
    pub fn capability(name: &str) -> String {
        capability_name(name)
    }
    #[deprecated = "lists only the defaults; a node can allow more with `allow_caps`"]
    pub fn possible_capabilities(host_users: bool) -> Vec<&'static str> {
        DEFAULT_CAPABILITIES.into_iter().chain(HOST_USER_CAPABILITIES.into_iter().filter(|_| host_users)).collect()
    }
    #[deprecated = "checks only the defaults; use `container::capabilities::Request::first_denied`"]
    #[allow(deprecated, reason = "both functions are deprecated")]
    pub fn refused_capability(name: &str, host_users: bool) -> Option<String> {
        let (name, possible) = (capability_name(name), possible_capabilities(host_users));
        let is_known = possible.iter().chain(&["ALL", "AUDIT_WRITE", "MKNOD", "NET_BIND_SERVICE"]).any(|known| *known == name);
        (!is_known).then(|| format!("{name:?} would have no effect in a task, or too much; possible are {}", possible.join(", ")))
    }
    impl Task {
        #[deprecated = "use `runs_to_completion`"]
        pub fn ends_by_itself(&self, job_type: JobType) -> bool {
            self.runs_to_completion(job_type)
        }
        #[deprecated = "use `needs_fetch`"]
        pub fn is_fetched(&self) -> bool {
            self.needs_fetch()
        }
    }
}

pub(crate) mod task_path {
    use crate::task_path::*;

    #[deprecated = "use `RESERVED_ENTRIES`"]
    pub const RESERVED: [&str; 2] = RESERVED_ENTRIES;
}

pub(crate) mod validate {
    use crate::validate::*;
    use std::path::PathBuf;

    #[deprecated = "use `BUILTIN_DRIVERS`"]
    pub const OWN_DRIVERS: &[&str] = BUILTIN_DRIVERS;
    #[deprecated = "use `mount_path`"]
    pub fn mount_place(destination: &str) -> Result<PathBuf, &'static str> {
        mount_path(destination)
    }
}

pub(crate) mod variable {
    use crate::variable::*;

    #[deprecated = "use `task_variable_paths`"]
    pub fn paths_of_task(job: &str, group: &str, task: &str) -> Vec<String> {
        task_variable_paths(job, group, task)
    }
}
