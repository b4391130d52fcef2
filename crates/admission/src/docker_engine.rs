//! Warns about jobs that rely on a Docker daemon: its socket, its bridge or its image store.
//!
//! These are not errors, because a node may run a daemon beside floe, and a registry may have the image.

use crate::{agent_api::USE_TASK_API, mentions, request::MAX_WARNINGS};
use floe_model::{
    Job, Task, TaskGroup, Value,
    bind_mount::is_engine_path,
    container::{blocks, config_strings, image_setting},
};

const NOMAD_API_PORT: u16 = 4646;
const BRIDGE_ADDRESS: &str = "172.17.0.1";
pub(crate) const BRIDGE_ATTRIBUTE: &str = "attr.driver.docker.bridge_ip";

/// The warnings for a canonical job.
pub(crate) fn warnings(job: &Job) -> Vec<String> {
    job.task_groups.iter().flat_map(group_warnings).take(MAX_WARNINGS).collect()
}

fn group_warnings(group: &TaskGroup) -> Vec<String> {
    let mut servers = group.networks.iter().flat_map(|network| &network.dns).flat_map(|dns| &dns.servers);
    let dns = servers.find_map(|server| bridge_warning(server)).map(|text| format!("group {:?} -> network -> dns: {text}", group.name));
    let tasks = group.tasks.iter().flat_map(|task| {
        let found = [engine_mount(task), bridge_use(task), local_image(task)];
        found.into_iter().flatten().map(move |text| format!("group {:?} -> task {:?}: {text}", group.name, task.name))
    });
    dns.into_iter().chain(tasks).collect()
}

fn engine_mount(task: &Task) -> Option<String> {
    let volumes = config_strings(task, "volumes").into_iter().filter_map(|text| text.split(':').next());
    let mounts = ["mount", "mounts"].into_iter().filter_map(|key| task.config.get(key)).flat_map(blocks);
    let sources = mounts.filter_map(|block| block.get("source").and_then(Value::as_str));
    // Only the node knows the source of a host volume.
    let destinations = task.volume_mounts.iter().map(|mount| mount.destination.as_str());
    let path = volumes.chain(sources).chain(destinations).find(|path| is_engine_path(path))?;
    Some(format!(
        "it mounts {path:?}, but floe has no Docker API and its tasks are not Docker containers; use log forwarding \
         (client.log_forward) for logs, /v1/metrics for metrics, the service catalog for discovery, and a daemonless builder for images"
    ))
}

fn bridge_use(task: &Task) -> Option<String> {
    let config = task.config.values().find_map(|value| bridge_warning(&value.to_string()));
    let mut texts = task.env.values().chain(task.templates.iter().map(|template| &template.embedded_tmpl));
    config.or_else(|| texts.find_map(|text| bridge_warning(text)))
}

fn bridge_warning(text: &str) -> Option<String> {
    let is_digit = |c: char| c.is_ascii_digit();
    let has_address = text.split(BRIDGE_ADDRESS).skip(1).any(|rest| !rest.starts_with(is_digit));
    let name = has_address.then_some(BRIDGE_ADDRESS).or_else(|| text.contains(BRIDGE_ATTRIBUTE).then_some(BRIDGE_ATTRIBUTE))?;
    if mentions::addresses(text).any(|address| address == (name, NOMAD_API_PORT)) {
        return Some(format!("{name} is the address of Docker's bridge, which floe's nodes lack; {USE_TASK_API}"));
    }
    Some(format!(
        "{name} is the address of Docker's bridge, which floe's nodes lack; remove it as a DNS server, because tasks resolve service \
         names by default, and reach the node at ${{attr.unique.network.ip-address}}"
    ))
}

/// Recognizes the names that Docker and Podman users give to images that are in no registry.
fn local_image(task: &Task) -> Option<String> {
    let image = image_setting(task, "image").filter(|_| image_setting(task, "load").is_none())?;
    let has_registry = image.split_once('/').is_some_and(|(host, _)| host.contains(['.', ':']));
    let is_tagged_local = image.split_once(':').is_some_and(|(_, tag)| tag == "local") && !has_registry;
    (is_tagged_local || image.starts_with("localhost/")).then(|| {
        format!(
            "image {image:?} is pulled from a registry, because floe cannot see images built with \"docker build\" on the node; upload \
             it with floe image push, or save it and name it as docker-archive:PATH or oci:PATH"
        )
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    #[test]
    fn only_uses_of_the_daemon_get_a_warning() {
        for (config, expected) in [
            (json!({"volumes": ["/var/run/docker.sock:/s:ro"]}), 1),
            (json!({"mount": [{"type": "bind", "source": "/run/podman/podman.sock"}]}), 1),
            (json!({"volumes": ["local/docker.sock:/s", "/var/lib/docker/volumes/a:/a"]}), 0),
            (json!({"args": ["--consul=172.17.0.1:8500"]}), 1),
            (json!({"dns_servers": ["${attr.driver.docker.bridge_ip}"]}), 1),
            (json!({"dns_servers": ["172.17.0.10"]}), 0),
            (json!({"image": "shop/api:local"}), 1),
            (json!({"image": "localhost/api"}), 1),
            (json!({"image": "api:local", "load": "api.tar"}), 0),
            (json!({"image": "registry.test/api:local"}), 0),
            (json!({"image": "localhost:5000/api:local"}), 0),
        ] {
            let job = json!({"TaskGroups": [{"Tasks": [{"Driver": "docker", "Config": config}]}]});
            assert_eq!(warnings(&floe_model::wire::from_value(job).unwrap().value).len(), expected, "{config}");
        }
    }
}
