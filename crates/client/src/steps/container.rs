//! Container settings that depend on the node's permissions, and the terminal and logging settings of image tasks.

use super::step::{Launch, Step, TaskHook};
use crate::{container_policy::JOURNAL_SOCKET, host::Host, task::config};
use floe_model::{
    Node, StringMap, Task, Value,
    container::{SecurityOption, capabilities::Request, compose::Compose, config_strings, image_setting, logging::Logging, requirements},
    validate::mount_path,
};
use floe_runtime::{Driver, JournalSpec, TaskSpec};
use floe_tasks::env::TaskEnv;
use std::sync::Arc;

pub(super) struct Container {
    pub(super) host: Arc<Host>,
}

impl Step for Container {
    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            let draft = &mut launch.draft;
            Ok(apply(&mut draft.spec, &draft.task, &draft.env, &self.host.node())?)
        })
    }
}

/// Applies the container settings to a task's spec. The permissions are checked again here, because placement checked them before
/// interpolation, and the node may have been reconfigured since.
fn apply(spec: &mut TaskSpec, task: &Task, env: &TaskEnv, node: &Node) -> Result<(), String> {
    let list = |key: &str| config_strings(task, key).into_iter().map(|text| env.interpolate(text)).collect::<Vec<_>>();
    if spec.driver == Driver::RawExec {
        let denied = list("denied_envvars");
        spec.env.retain(|name, _| !denied.iter().any(|pattern| floe_model::matches_glob(pattern, name)));
    }
    if !matches!(spec.driver, Driver::Exec | Driver::Image) {
        return Ok(());
    }
    let attribute = |name: &str| node.attributes.get(name).map(String::as_str);
    if let Some((_, feature)) = requirements::required_attributes(task).into_iter().find(|(name, _)| attribute(name) != Some("true")) {
        return Err(format!("config: this node lacks {feature}"));
    }
    let (add, mut dropped) = (list("cap_add"), list("cap_drop"));
    // Only image tasks have capabilities by default.
    if spec.driver == Driver::Exec && !add.iter().any(|name| name.eq_ignore_ascii_case("all")) {
        dropped.push("ALL".to_owned());
    }
    let (allowed, key) = requirements::allow_caps(&task.driver);
    let request = Request::new(&add, &dropped, spec.host_namespaces.user);
    if let Some(name) = request.first_denied(attribute(allowed)).filter(|_| !spec.is_privileged()) {
        return Err(format!("config: cap_add: {key} does not allow {name:?} on this node"));
    }
    let grant = request.grant(attribute(allowed));
    (spec.capabilities, spec.host_namespaces.user) = (grant.names, grant.host_users);
    let bidirectional = task.volume_mounts.iter().filter(|mount| mount.propagation_mode == "bidirectional");
    spec.options.shared_mounts.extend(bidirectional.filter_map(|mount| mount_path(&env.substitute(&mount.destination)).ok()));
    if spec.driver == Driver::Image { image_options(spec, task, env) } else { Ok(()) }
}

fn image_options(spec: &mut TaskSpec, task: &Task, env: &TaskEnv) -> Result<(), String> {
    let is_on = |key: &str| task.config.get(key) == Some(&Value::Bool(true));
    spec.options.terminal = is_on("tty");
    spec.options.fills_empty_volumes = Compose::of(task).is_some();
    spec.options.open_stdin = is_on("interactive");
    spec.options.no_seccomp = SecurityOption::NoSeccomp.is_set(task);
    spec.options.unmasked = SecurityOption::Unmasked.is_set(task);
    spec.options.host_cgroups = image_setting(task, "cgroupns") == Some("host");
    if spec.options.terminal {
        spec.env.entry("TERM".to_owned()).or_insert_with(|| "xterm".to_owned());
    }
    if let Some(value) = task.config.get("memory_reservation").filter(|value| !value.is_null()) {
        let bytes = config::size(value).filter(|n| *n > 0).ok_or("config: memory_reservation: it must be a size such as \"64m\"")?;
        let resources = &mut spec.resources;
        resources.memory_max_bytes.get_or_insert(resources.memory_bytes);
        resources.memory_bytes = resources.memory_bytes.min(bytes);
    }
    if let Some(compose) = Compose::of(task).filter(|compose| compose.millicores > 0) {
        spec.resources.cpu_quota = Some(crate::task::confinement::millicore_quota(compose.millicores));
    }
    match Logging::of(task) {
        Some(Logging::Files { max_files: Some(max), .. }) => spec.logs.max_files = spec.logs.max_files.min(max),
        Some(Logging::Journal(options)) => spec.options.journal = Some(journal(&options, spec, task, env)),
        Some(Logging::Discard) => spec.logs.disabled = true,
        Some(Logging::Files { .. }) | None => {}
    }
    Ok(())
}

/// Builds the journal settings, with the same fields as Docker's journald driver.
fn journal(options: &StringMap, spec: &TaskSpec, task: &Task, env: &TaskEnv) -> JournalSpec {
    let name = env.substitute("${NOMAD_TASK_NAME}-${NOMAD_ALLOC_ID}");
    let image = env.interpolate(image_setting(task, "image").unwrap_or_default());
    let mut tag = options.get("tag").map_or_else(|| name.clone(), |tag| env.interpolate(tag));
    for (placeholder, value) in [("{{.Name}}", &name), ("{{.ImageName}}", &image), ("{{.ID}}", &spec.id), ("{{.FullID}}", &spec.id)] {
        tag = tag.replacen(placeholder, value, 1);
    }
    let mut fields = StringMap::new();
    for (option, values) in [("labels", &config::labels(task, env)), ("env", &spec.env)] {
        let keys = options.get(option).into_iter().flat_map(|list| list.split(','));
        fields.extend(keys.filter_map(|key| values.get_key_value(key.trim())).map(|(key, value)| (key.clone(), value.clone())));
    }
    let fixed = [("CONTAINER_NAME", name), ("IMAGE_NAME", image), ("CONTAINER_TAG", tag.clone()), ("SYSLOG_IDENTIFIER", tag)];
    fields.extend(fixed.map(|(key, value)| (key.to_owned(), value)));
    JournalSpec { socket: JOURNAL_SOCKET.into(), fields }
}
