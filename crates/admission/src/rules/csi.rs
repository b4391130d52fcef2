//! Validates `csi_plugin` blocks and CSI volume requests.

use super::{mount_path, names};
use floe_model::{
    Nanos,
    csi::CsiAccessMode,
    report::{Report, quoted},
    volume::{TaskCsiPluginConfig, VolumeRequest},
};

pub(super) fn plugin(report: &mut Report, plugin: &TaskCsiPluginConfig) {
    let TaskCsiPluginConfig { id, plugin_type, mount_dir, stage_publish_base_dir, health_timeout } = plugin;
    names::name(report, "id", id);
    report.required("type", plugin_type, "set it to \"node\", \"controller\" or \"monolith\"");
    report.one_of("type", plugin_type, &["node", "controller", "monolith"]);
    report.min_duration("health_timeout", Some(*health_timeout), Nanos::ZERO);
    match (mount_path(mount_dir), mount_path(stage_publish_base_dir)) {
        (Err(reason), _) => report.error(format_args!("mount_dir {} {reason}", quoted(mount_dir))),
        (_, Err(reason)) => report.error(format_args!("stage_publish_base_dir {} {reason}", quoted(stage_publish_base_dir))),
        (Ok(socket), Ok(mounts)) if socket.starts_with(&mounts) => {
            report.error("mount_dir must not be inside stage_publish_base_dir; change one");
        }
        _ => {}
    }
}

pub(super) fn request(report: &mut Report, request: &VolumeRequest) {
    report.one_of("access_mode", &request.access_mode, CsiAccessMode::NAMES);
    if request.sticky {
        report.error("sticky is only for host volumes; remove it");
    }
    if request.is_block_device() && request.mount_options.is_some() {
        report.error("a block device is not mounted; remove mount_options");
    }
}
