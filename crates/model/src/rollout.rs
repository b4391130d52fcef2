//! Rollout rules: canaries, allocation health, and whether a replacement may run alongside the allocation that it replaces.

use crate::{
    AllocClientStatus, Allocation, Deployment, Job, Task, TaskGroup, Value,
    alloc::TaskPhase,
    bind_mount::BindMount,
    container::{blocks, config_strings, image_setting, requirements::is_volume},
    container_network::is_isolated,
    data_volume::is_shared_mount,
    deployment::DeploymentState,
    group::{HealthCheck, UpdateStrategy},
    role::MemberRole,
    service::{CheckStatus, Service},
    single_writer::runs_server,
    validate::{has_named_volumes, runs_images},
};

string_enum! {
    /// Whether a replacement starts before or after the old allocation stops.
    pub enum UpdateOrder { Auto = "auto", StartFirst = "start_first", StopFirst = "stop_first" }
}

/// Non-container drivers whose tasks can write only to their allocation directory and their volumes.
const CONFINED_DRIVERS: [&str; 5] = ["exec", "nix", "java", "wasm", "wasm.spin"];
/// Container settings that claim a resource which only one container can hold at a time.
const EXCLUSIVE_SETTINGS: [&str; 6] = ["devices", "ipv4_address", "ipv6_address", "mac_address", "static_ips", "static_mac"];

impl TaskGroup {
    /// The services of the group and of its tasks.
    fn all_services(&self) -> impl Iterator<Item = &Service> {
        self.services.iter().chain(self.tasks.iter().flat_map(|task| &task.services))
    }

    /// `update.canary`: a count, or a percentage in a system job. Zero if the group has no deployments.
    pub fn canaries(&self) -> usize {
        let update = self.update.as_ref().filter(|update| update.max_parallel.is_some_and(|max| max > 0));
        update.and_then(|update| usize::try_from(update.canary?).ok()).unwrap_or(0)
    }

    /// `update.order`.
    pub fn update_order(&self) -> UpdateOrder {
        self.update.as_ref().and_then(|update| update.order).unwrap_or_default()
    }

    /// Whether an allocation of this group may start while the allocation that it replaces, of group `old`, is still running. `leaves_node`
    /// is set in a drain, where the replacement runs on another node.
    pub fn may_overlap_with(&self, old: &TaskGroup, leaves_node: bool) -> bool {
        let is_safe = |group: &TaskGroup| group.singleton_reason().is_none() && (leaves_node || !group.has_fixed_port());
        match self.update_order() {
            UpdateOrder::Auto => self.all_services().next().is_some() && is_safe(self) && is_safe(old),
            order => order == UpdateOrder::StartFirst && !runs_server(self) && !runs_server(old),
        }
    }

    /// Why it may be unsafe to run an allocation and its replacement at the same time; `None` if no reason is known.
    pub fn singleton_reason(&self) -> Option<&'static str> {
        let is_fenced = self.stop_on_client_after().is_some() || self.disconnect.as_ref().is_some_and(|d| d.replace == Some(false));
        let reasons = [
            (self.update_order() == UpdateOrder::StopFirst, "order = \"stop_first\""),
            (self.volumes.values().any(|volume| !volume.read_only), "a writable volume"),
            (
                self.volumes.values().any(|v| v.volume_type == crate::csi::CSI && v.access_mode.starts_with("single-node")),
                "a single-node volume",
            ),
            (self.tasks.iter().any(|task| task.is_csi_node_plugin()), "a CSI node plugin"),
            (self.has_roles(), "a role check"),
            (self.ephemeral_disk.as_ref().is_some_and(|disk| disk.sticky == Some(true)), "a sticky disk"),
            (is_fenced, "a disconnect block that prevents a second instance"),
        ];
        reasons
            .into_iter()
            .find_map(|(applies, reason)| applies.then_some(reason))
            .or_else(|| self.tasks.iter().find_map(shared_state_reason))
            .or_else(|| runs_server(self).then_some("a database's volume"))
    }

    /// Whether the group has a static port, or may listen on a host port that the scheduler did not choose.
    fn has_fixed_port(&self) -> bool {
        let is_dynamic = |service: &Service| {
            self.networks.iter().flat_map(|network| &network.dynamic_ports).any(|port| port.label == service.port_label && port.to <= 0)
        };
        self.networks.iter().any(|network| !network.reserved_ports.is_empty())
            || (self.tasks.iter().any(|task| !is_isolated(self, task)) && !self.all_services().all(is_dynamic))
    }
}

/// Describes how a task can reach state outside its allocation; `None` if it cannot.
fn shared_state_reason(task: &Task) -> Option<&'static str> {
    if !runs_images(&task.driver) && !CONFINED_DRIVERS.contains(&task.driver.as_str()) {
        return Some("a driver that can write to the host");
    }
    if !has_named_volumes(&task.driver) {
        return None;
    }
    let values = |key: &str| task.config.get(key).into_iter().flat_map(blocks);
    let is_outside = |source: &str| {
        let is_own = ["${NOMAD_ALLOC_DIR}", "${NOMAD_TASK_DIR}", "${NOMAD_SECRETS_DIR}"].iter().any(|own| source.starts_with(own));
        source.contains("../..") || (source.starts_with(['/', '$']) && !is_own)
    };
    let is_named = |source: &str| !source.contains('/') && image_setting(task, "volume_driver").is_some();
    let writes_volume = |text| BindMount::parse(text).ok().is_none_or(|m| !m.read_only && (is_outside(&m.source) || is_named(&m.source)));
    let writes_mount = |mount: &Value| {
        let source = mount.get("source").and_then(Value::as_str).unwrap_or_default();
        mount.get("readonly") != Some(&Value::Bool(true)) && !source.is_empty() && (is_volume(mount) || is_outside(source))
    };
    if config_strings(task, "volumes").into_iter().any(writes_volume)
        || values("mount").chain(values("mounts")).filter(|mount| !is_shared_mount(mount)).any(writes_mount)
    {
        return Some("a writable bind mount or named volume");
    }
    let is_exclusive = task.is_privileged() || EXCLUSIVE_SETTINGS.into_iter().flat_map(values).any(|value| value != "");
    is_exclusive.then_some("a privileged container, a host device or a fixed address")
}

impl Job {
    /// Whether the job uses update settings or dependencies that cluster version 12 does not support.
    pub fn uses_rollout_features(&self) -> bool {
        let uses_new_settings = |u: &UpdateStrategy| {
            u.canary.is_some_and(|n| n > 0)
                || u.auto_revert == Some(true)
                || u.health_check == Some(HealthCheck::Manual)
                || u.order.is_some()
        };
        self.task_groups.iter().any(|group| !group.depends_on.is_empty() || group.update.as_ref().is_some_and(uses_new_settings))
    }
}

impl Service {
    /// The service as an allocation registers it. A canary uses `canary_tags` and `canary_meta` where they are set.
    #[must_use]
    pub fn for_alloc(&self, alloc: &Allocation) -> Service {
        let mut service = self.clone();
        let (tags, meta) = (std::mem::take(&mut service.canary_tags), std::mem::take(&mut service.canary_meta));
        if alloc.is_canary() && !tags.is_empty() {
            service.tags = tags;
        }
        if alloc.is_canary() && !meta.is_empty() {
            service.meta = meta;
        }
        service
    }
}

impl Allocation {
    /// Whether the allocation is a canary that has not been promoted.
    pub fn is_canary(&self) -> bool {
        self.deployment_status.as_ref().is_some_and(|status| status.canary)
    }

    /// Whether the allocation is running and healthy, and the servers want it to keep running.
    pub fn is_available(&self) -> bool {
        self.is_healthy() && !self.is_server_terminal() && self.client_status == AllocClientStatus::Running
    }

    /// Whether the allocation is running and passes its checks now. Deployment health is set once, so it may be stale in either direction.
    pub fn is_healthy_now(&self) -> bool {
        let Some(group) = crate::disconnect::group_of(self).filter(|_| self.client_status == AllocClientStatus::Running) else {
            return false;
        };
        let states = self.task_states.unpack();
        let main_tasks = || lasting_tasks(group, &states);
        let checks = self.health_check_results(group);
        if main_tasks().any(|task| task.state != TaskPhase::Running) || checks.contains(&Some(false)) {
            return false;
        }
        if self.is_unhealthy() {
            // Without checks, a task in a crash loop looks healthy between its crashes.
            let has_recovered = if checks.is_empty() { main_tasks().all(|task| task.restarts == 0) } else { !checks.contains(&None) };
            return has_recovered && !self.has_manual_health();
        }
        // Count system allocations outside a deployment as healthy, because they never get a health status.
        self.is_healthy() || (self.deployment_id.is_empty() && self.job.as_ref().is_some_and(|job| job.job_type.is_system()))
    }

    /// When the last main task started, if all of them run and the checks pass. This ignores the health in a deployment.
    pub fn up_since(&self) -> Option<crate::Timestamp> {
        let group = crate::disconnect::group_of(self).filter(|_| self.client_status == AllocClientStatus::Running)?;
        let states = self.task_states.unpack();
        let main_tasks = || lasting_tasks(group, &states);
        let is_up = main_tasks().all(|task| task.state == TaskPhase::Running) && !self.health_check_results(group).contains(&Some(false));
        let all = group.tasks.iter().filter(|task| task.lifecycle.is_none()).filter_map(|task| states.get(&task.name));
        all.map(|task| task.started_at).max().filter(|_| is_up)
    }

    /// The result of each check that counts towards health; `None` for a check that the client has not reported.
    fn health_check_results(&self, group: &TaskGroup) -> Vec<Option<bool>> {
        let passes = |(id, worst): (String, CheckStatus)| self.checks.get(&id).map(|state| state.status >= worst);
        let has_role = group.has_roles().then(|| MemberRole::of(&self.checks).map(|role| role != MemberRole::Behind));
        crate::health::required_checks(group, &self.service_values).into_iter().map(passes).chain(has_role).collect()
    }

    /// Whether only an operator sets the allocation's health.
    pub fn has_manual_health(&self) -> bool {
        let check = || crate::disconnect::group_of(self)?.update.as_ref()?.health_check;
        !self.deployment_id.is_empty() && check() == Some(HealthCheck::Manual)
    }
}

impl DeploymentState {
    /// Whether the group has canaries that are not promoted yet.
    pub fn needs_promotion(&self) -> bool {
        self.desired_canaries > 0 && !self.promoted
    }
}

impl Deployment {
    /// Whether some group has canaries that only an operator can promote.
    pub fn needs_manual_promotion(&self) -> bool {
        self.task_groups.values().any(|group| group.needs_promotion() && !group.auto_promote)
    }

    /// The status description of a running deployment. Nomad's clients match these strings.
    pub fn running_description(&self) -> &'static str {
        if self.needs_manual_promotion() {
            "Deployment is running but requires manual promotion"
        } else if self.task_groups.values().any(DeploymentState::needs_promotion) {
            "Deployment is running pending automatic promotion"
        } else {
            "Deployment is running"
        }
    }
}

/// The states of the main tasks, except those of a service that may exit and has succeeded.
fn lasting_tasks<'a>(
    group: &'a crate::TaskGroup,
    states: &'a std::collections::BTreeMap<String, crate::TaskState>,
) -> impl Iterator<Item = &'a crate::TaskState> {
    let main = group.tasks.iter().filter(|task| task.lifecycle.is_none());
    main.filter_map(|task| states.get(&task.name).filter(|state| !crate::container::compose::has_finished(task, state)))
}
