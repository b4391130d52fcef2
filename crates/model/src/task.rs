//! Tasks: one process or container, with its configuration.

use crate::{
    JobType, StringMap, Value,
    consul::Consul,
    group::{Affinity, Constraint, RestartPolicy},
    job::ScalingPolicy,
    resources::Resources,
    service::Service,
    time::Nanos,
    volume::{TaskCsiPluginConfig, VolumeMount},
};
use std::collections::BTreeMap;

/// Default time between a task's kill signal and its forced termination.
pub const DEFAULT_KILL_TIMEOUT: Nanos = Nanos::from_secs(5);
/// Default timeout of a template's change script.
pub const DEFAULT_SCRIPT_TIMEOUT: Nanos = Nanos::from_secs(5);
/// Default number of rotated log files per stream.
pub const DEFAULT_LOG_FILES: i64 = 10;
/// Default size of a rotated log file, in MiB.
pub const DEFAULT_LOG_FILE_MB: i64 = 10;

string_enum! {
    /// When a task with a `lifecycle` block runs.
    pub enum LifecycleHook { Prestart = "prestart", Poststart = "poststart", Poststop = "poststop" }
    /// The state that a task must reach before a dependent task starts. A floe extension; Nomad has no `after` block.
    pub enum AfterState { Healthy = "healthy", Started = "started", Exited = "exited" }
    /// What a changed template does to its task.
    pub enum ChangeMode { Restart = "restart", Signal = "signal", Noop = "noop", Script = "script" }
}

wire! {
    /// A task of a group.
    pub struct Task {
        "Name" name: String,
        "Driver" driver: String,
        "User" user: String,
        "Lifecycle" lifecycle: Option<TaskLifecycle>,
        "Config" config: BTreeMap<String, Value>,
        "Constraints" constraints: Vec<Constraint>,
        "Affinities" affinities: Vec<Affinity>,
        "Env" env: StringMap,
        "Services" services: Vec<Service>,
        "Resources" resources: Option<Resources>,
        "RestartPolicy" restart_policy: Option<RestartPolicy>,
        "Meta" meta: StringMap,
        "KillTimeout" kill_timeout: Option<Nanos>,
        "LogConfig" log_config: Option<LogConfig>,
        "Artifacts" artifacts: Vec<TaskArtifact>,
        "Vault" vault: Option<Vault>,
        "Consul" consul: Option<Consul>,
        "Templates" templates: Vec<Template>,
        "DispatchPayload" dispatch_payload: Option<DispatchPayloadConfig>,
        "VolumeMounts" volume_mounts: Vec<VolumeMount>,
        #[serde(skip_serializing_if = "Option::is_none")]
        "CSIPluginConfig" csi_plugin_config: Option<TaskCsiPluginConfig>,
        "Leader" leader: bool,
        "ShutdownDelay" shutdown_delay: Nanos,
        "KillSignal" kill_signal: String,
        "Kind" kind: String,
        "ScalingPolicies" scaling_policies: Vec<ScalingPolicy>,
        "Secrets" secrets: Vec<Secret>,
        "Identity" identity: Option<WorkloadIdentity>,
        "Identities" identities: Vec<WorkloadIdentity>,
        "Actions" actions: Vec<Action>,
        "Schedule" schedule: Option<TaskSchedule>,
        /// The tasks of the group that this one waits for. Omitted from the wire when empty, because Nomad has no such field.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "After" after: Vec<TaskAfter>,
    }

    /// When a task runs, relative to the main tasks.
    pub struct TaskLifecycle {
        "Hook" hook: LifecycleHook,
        "Sidecar" sidecar: bool,
    }

    /// A start dependency on another task of the group.
    pub struct TaskAfter {
        "Task" task: String,
        "State" state: AfterState,
    }

    /// Rotation of a task's output.
    pub struct LogConfig {
        "MaxFiles" max_files: Option<i64>,
        "MaxFileSizeMB" max_file_size_mb: Option<i64>,
        "Enabled" enabled: Option<bool>,
        "Disabled" disabled: Option<bool>,
    }

    /// An artifact to download before the task starts.
    pub struct TaskArtifact {
        "GetterSource" getter_source: String,
        "GetterOptions" getter_options: StringMap,
        "GetterHeaders" getter_headers: StringMap,
        "GetterMode" getter_mode: String,
        "GetterInsecure" getter_insecure: Option<bool>,
        "RelativeDest" relative_dest: String,
        "Chown" chown: bool,
    }

    /// A file rendered into the task's directory.
    pub struct Template {
        "SourcePath" source_path: String,
        "DestPath" dest_path: String,
        "EmbeddedTmpl" embedded_tmpl: String,
        "ChangeMode" change_mode: Option<ChangeMode>,
        "ChangeScript" change_script: Option<ChangeScript>,
        "ChangeSignal" change_signal: String,
        "Once" once: Option<bool>,
        "Splay" splay: Option<Nanos>,
        "Perms" perms: String,
        "Uid" uid: Option<i64>,
        "Gid" gid: Option<i64>,
        "LeftDelim" left_delim: String,
        "RightDelim" right_delim: String,
        "Envvars" envvars: Option<bool>,
        "VaultGrace" vault_grace: Option<Nanos>,
        "Wait" wait: Option<WaitConfig>,
        "ErrMissingKey" err_missing_key: Option<bool>,
    }

    /// A script that runs inside the task when a template changes.
    pub struct ChangeScript {
        "Command" command: String,
        "Args" args: Vec<String>,
        "Timeout" timeout: Option<Nanos>,
        "FailOnError" fail_on_error: Option<bool>,
        "RunOnFirstRender" run_on_first_render: Option<bool>,
    }

    /// How long values must be stable before a template is rendered again.
    pub struct WaitConfig {
        "Min" min: Option<Nanos>,
        "Max" max: Option<Nanos>,
    }

    /// Access to Vault.
    pub struct Vault {
        "Policies" policies: Vec<String>,
        "Role" role: String,
        "Namespace" namespace: String,
        "Cluster" cluster: String,
        "Env" env: Option<bool>,
        "DisableFile" disable_file: Option<bool>,
        "ChangeMode" change_mode: Option<ChangeMode>,
        "ChangeSignal" change_signal: String,
        "AllowTokenExpiration" allow_token_expiration: Option<bool>,
    }

    /// A secret fetched for the task.
    pub struct Secret {
        "Name" name: String,
        "Provider" provider: String,
        "Path" path: String,
        "Config" config: BTreeMap<String, Value>,
        "Env" env: StringMap,
    }

    /// Where the payload of a dispatched job is written.
    pub struct DispatchPayloadConfig {
        "File" file: String,
    }

    /// A signed identity that the task can present to other services.
    pub struct WorkloadIdentity {
        "Name" name: String,
        "Audience" audience: Vec<String>,
        "ChangeMode" change_mode: String,
        "ChangeSignal" change_signal: String,
        "Env" env: bool,
        "File" file: bool,
        "Filepath" filepath: String,
        "ServiceName" service_name: String,
        "TTL" ttl: Nanos,
        "ExtraClaims" extra_claims: Vec<String>,
    }

    /// A command that users may run inside the task.
    pub struct Action {
        "Name" name: String,
        "Command" command: String,
        "Args" args: Vec<String>,
    }

    /// When the task is paused and resumed.
    pub struct TaskSchedule {
        "Cron" cron: Option<TaskScheduleCron>,
    }

    /// The window of a [`TaskSchedule`].
    pub struct TaskScheduleCron {
        "Start" start: String,
        "End" end: String,
        "Timezone" timezone: String,
    }
}

/// The default capabilities of root in a container: those of other container engines, minus the ones that have no effect in a user
/// namespace or under the seccomp filter.
pub const DEFAULT_CAPABILITIES: [&str; 10] =
    ["CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT"];
/// Further capabilities allowed in the host's user namespace: those that the seccomp filter permits and that give no access to other users'
/// files.
pub const HOST_USER_CAPABILITIES: [&str; 5] = ["IPC_LOCK", "NET_ADMIN", "NET_BIND_SERVICE", "NET_RAW", "SYS_NICE"];

/// Normalizes a capability name for comparison: `cap_chown` becomes `CHOWN`.
pub fn capability_name(name: &str) -> String {
    let upper = name.to_ascii_uppercase();
    upper.strip_prefix("CAP_").map_or(upper.clone(), str::to_owned)
}

impl Template {
    /// The change script, if it also runs after the first render, once the task has started.
    pub fn script_at_start(&self) -> Option<&ChangeScript> {
        let script = self.change_script.as_ref().filter(|_| self.change_mode == Some(ChangeMode::Script))?;
        Some(script).filter(|script| script.run_on_first_render == Some(true))
    }
}

impl Task {
    /// The time between the kill signal and forced termination.
    pub fn kill_timeout(&self) -> Nanos {
        self.kill_timeout.unwrap_or(DEFAULT_KILL_TIMEOUT)
    }
    /// When the task runs relative to the main tasks; `None` for a main task.
    pub fn hook(&self) -> Option<LifecycleHook> {
        self.lifecycle.as_ref().map(|l| l.hook)
    }
    /// Whether the task is a sidecar, which runs for as long as the main tasks do.
    pub fn is_sidecar(&self) -> bool {
        self.lifecycle.as_ref().is_some_and(|l| l.sidecar)
    }
    /// Whether a successful exit completes the task. Otherwise it is restarted however it exits.
    pub fn runs_to_completion(&self, job_type: JobType) -> bool {
        if self.lifecycle.is_some() { !self.is_sidecar() } else { job_type.is_batch() || crate::container::compose::may_exit(self) }
    }
    /// Whether the task requests a privileged container.
    pub fn is_privileged(&self) -> bool {
        crate::validate::runs_images(&self.driver) && self.config.get("privileged") == Some(&Value::Bool(true))
    }
    /// Whether the task requests the host's user namespace.
    pub fn wants_host_users(&self) -> bool {
        let is_host = |key: &str| self.config.get(key).and_then(Value::as_str) == Some("host");
        crate::validate::runs_images(&self.driver) && (is_host("userns") || is_host("userns_mode"))
    }
    /// Whether the task requests a host namespace other than the network namespace.
    pub fn wants_host_namespaces(&self) -> bool {
        let keys = ["pid_mode", "ipc_mode", "uts_mode"];
        let is_host = |key: &&str| self.config.get(*key).and_then(Value::as_str) == Some("host");
        self.wants_host_users() || (crate::validate::BUILTIN_DRIVERS.contains(&self.driver.as_str()) && keys.iter().any(is_host))
    }
    /// Whether the task's container uses host paths, in volumes, mounts or devices.
    pub fn wants_host_paths(&self) -> bool {
        let strings = |key: &str| self.config.get(key).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
        let blocks = ["mount", "mounts"].into_iter().filter_map(|key| self.config.get(key));
        let blocks = blocks.flat_map(|value| value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice));
        let mut sources = strings("volumes").chain(blocks.filter_map(|block| block.get("source")?.as_str()));
        let has_devices = self.config.get("devices").is_some_and(|devices| devices.as_array().is_none_or(|all| !all.is_empty()));
        crate::validate::runs_images(&self.driver) && (has_devices || sources.any(|source| source.starts_with('/')))
    }
    /// The resources that the task requests.
    pub fn resources(&self) -> Resources {
        self.resources.clone().unwrap_or_default()
    }
}

impl LogConfig {
    /// Maximum size of the log files of one stream (stdout or stderr), in MiB.
    pub fn total_mb(&self) -> i64 {
        self.max_files.unwrap_or(DEFAULT_LOG_FILES).saturating_mul(self.max_file_size_mb.unwrap_or(DEFAULT_LOG_FILE_MB))
    }
}
