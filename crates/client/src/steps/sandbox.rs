//! Gives a container what programs expect from Docker and Nomad, as far as its group's defaults and the node's permissions allow. It runs
//! after the steps that choose the task's user IDs.

use super::step::{Launch, Step, TaskHook};
use crate::{
    container_policy::ContainerPolicy,
    drivers::java,
    events::{Event, send},
    fingerprint::EXEC,
    host::Host,
    task::{setuid, spec::Draft},
};
use floe_model::{
    Node, TaskGroup, Value,
    container::{config_strings, moved_ports::moved_ports},
    disconnect::group_of,
    node::parse_port_list,
};
use floe_runtime::Driver;
use std::sync::Arc;

/// Where the files in the root directory of an `exec` task are kept, in its task directory.
const ROOT_DIR: &str = "private/root";
const SUDO_MESSAGE: &str = "The image has sudo, which does not work without client.images.allow_setuid on the node";

pub(super) struct Sandbox {
    pub(super) host: Arc<Host>,
}

impl Step for Sandbox {
    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            let (Launch { alloc, draft, .. }, policy) = (&mut *launch, &self.host.config.containers);
            let spec = &mut draft.spec;
            spec.options.allow_32_bit = policy.programs_32_bit && matches!(spec.driver, Driver::Exec | Driver::Image);
            if policy.low_ports && spec.driver == Driver::Image && spec.netns.is_none() {
                spec.low_ports.extend(unreserved_low_ports(&self.host.node())?);
            }
            if let Some(group) = group_of(alloc).filter(|group| group.nomad_defaults) {
                apply_nomad_defaults(draft, group, policy);
                let may_lack_permission = !policy.setuid && draft.spec.image.is_some() && !launch.is_restart;
                if may_lack_permission && launch.update_spec(|spec| Ok(setuid::has_ineffective_sudo(spec))).await? {
                    send(&launch.events, Event::DriverMessage(launch.draft.task.name.clone(), SUDO_MESSAGE.to_owned())).await;
                }
            }
            Ok(())
        })
    }
}

fn apply_nomad_defaults(Draft { spec, task, dirs, .. }: &mut Draft, group: &TaskGroup, policy: &ContainerPolicy) {
    if [EXEC, java::NAME].contains(&task.driver.as_str()) {
        spec.options.writable_root = Some(dirs.task_dir.join(ROOT_DIR));
    }
    let Some(image) = &mut spec.image else { return };
    if matches!(task.driver.as_str(), "docker" | "podman") && !spec.host_namespaces.pid {
        image.is_init = task.config.get("init") != Some(&Value::Bool(true));
    }
    spec.options.exec_as_started = image.is_init;
    spec.options.reports_denied_ports = spec.netns.is_none();
    spec.options.moved_ports = moved_ports(group).iter().filter(|port| port.task == task.name).map(|port| (port.from, port.to)).collect();
    let opts_out = config_strings(task, "security_opt").iter().any(|option| option.starts_with("no-new-privileges"));
    // With the host's user IDs, a setuid program would be the host's root.
    if policy.setuid && !opts_out && spec.has_user_namespace() {
        spec.no_new_privs = false;
    }
}

/// The ports below 1024 that neither the node nor one of its host networks reserves.
fn unreserved_low_ports(node: &Node) -> Result<Vec<u16>, String> {
    let mut reserved = parse_port_list(&node.reserved_resources.networks.reserved_host_ports)?;
    for network in node.host_networks.values() {
        reserved.extend(parse_port_list(&network.reserved_ports)?);
    }
    Ok((1..1024).filter(|port| !reserved.contains(port)).collect())
}
