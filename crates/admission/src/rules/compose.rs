//! Catches `volumes` and `ports` entries that are written as in a Docker Compose file, but mean something else in a job.

use super::runs_images;
use floe_model::{
    Task, TaskGroup,
    bind_mount::BindMount,
    container::{config_strings, image_setting, is_valid_name},
    container_network::maps_all_ports,
    report::{Report, quoted},
    task_path::unmounted_entry,
};
use std::path::{Component, Path, PathBuf};

pub(super) fn config(report: &mut Report, group: &TaskGroup, task: &Task) {
    if !runs_images(&task.driver) {
        return;
    }
    report.within("config", |r| {
        let is_declared = |label: &str| group.networks.iter().flat_map(|network| network.ports()).any(|port| port.label == label);
        config_strings(task, "ports").into_iter().filter(|label| !is_declared(label)).for_each(|text| undeclared_port(r, group, text));
        config_strings(task, "volumes")
            .into_iter()
            .filter_map(|text| BindMount::parse(text).ok())
            .for_each(|mount| volume(r, task, &mount));
    });
}

fn undeclared_port(report: &mut Report, group: &TaskGroup, text: &str) {
    let mut numbers = text.split('/').next().unwrap_or_default().rsplit(':').map(|part| part.parse::<u16>().ok());
    let (container_port, host_port) = (numbers.next().flatten(), numbers.next().flatten());
    if container_port.is_some() || (text.contains(':') && !text.contains("${")) {
        let static_setting = host_port.map(|port| format!("static = {port}, ")).unwrap_or_default();
        report.error(format_args!(
            "ports: {} is not a port label; in the group's network block, add port \"http\" {{ {static_setting}to = {} }} with each setting on its \
             own line, and write ports = [\"http\"]",
            quoted(text),
            container_port.unwrap_or(80)
        ));
    } else if !text.contains("${") {
        let missing = format!("ports: the group's network has no port {}", quoted(text));
        if maps_all_ports(group) || group.count() == 0 {
            report.warn(format_args!("{missing}, so nothing is mapped for it; add a port block, or remove the label"));
        } else {
            report.error(format_args!("{missing}, so the task cannot start; add a port block, or remove the label"));
        }
    }
}

/// Warns about a relative source that no template or artifact populates, because it would be an empty directory in the allocation.
fn volume(report: &mut Report, task: &Task, mount: &BindMount) {
    let source = mount.source.as_str();
    let is_named = image_setting(task, "volume_driver").is_some() && is_valid_name(source);
    if is_named || source.starts_with(['/', '$']) || source.starts_with("..") || unmounted_entry(source).is_none() {
        return;
    }
    let path = relative(source);
    let mut files =
        task.templates.iter().map(|t| &t.dest_path).chain(task.artifacts.iter().map(|a| &a.relative_dest)).map(|to| relative(to));
    if path.as_os_str().is_empty() || files.any(|file| file.starts_with(&path) || path.starts_with(&file)) {
        return;
    }
    let advice = if mount.read_only || !is_valid_name(source) {
        "For data, use a host volume or mount { type = \"volume\" }; for a file of your own, a template or an artifact"
    } else {
        "To keep the data, set volume_driver = \"local\", which makes it a named volume, or use a host volume"
    };
    report.warn(format_args!(
        "volumes: {} is a directory of the allocation, and starts empty after every update or reschedule. {advice}. For scratch space, use \
         a path below local/",
        quoted(source)
    ));
}

fn relative(path: &str) -> PathBuf {
    Path::new(path).components().filter(|part| matches!(part, Component::Normal(_))).collect()
}
