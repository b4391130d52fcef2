//! Validates `csi_plugin` blocks and CSI volume requests.

use super::{mount_place, names};
use crate::{
    Nanos,
    csi::CsiAccessMode,
    report::{Report, quoted},
    volume::{TaskCsiPluginConfig, VolumeRequest},
};

pub(super) fn plugin(report: &mut Report, plugin: &TaskCsiPluginConfig) {
    let TaskCsiPluginConfig { id, plugin_type, mount_dir, stage_publish_base_dir, health_timeout } = plugin;
    names::name(report, "id", id);
    report.required("type", plugin_type, "set it to \"node\", \"controller\" or \"monolith\"");
    report.word("type", plugin_type, &["node", "controller", "monolith"]);
    report.span("health_timeout", Some(*health_timeout), Nanos::ZERO);
    match (mount_place(mount_dir), mount_place(stage_publish_base_dir)) {
        (Err(why), _) => report.say(format_args!("mount_dir {} {why}", quoted(mount_dir))),
        (_, Err(why)) => report.say(format_args!("stage_publish_base_dir {} {why}", quoted(stage_publish_base_dir))),
        (Ok(socket), Ok(mounts)) if socket.starts_with(&mounts) => {
            report.say("mount_dir must not be inside stage_publish_base_dir; change one");
        }
        _ => {}
    }
}

pub(super) fn request(report: &mut Report, request: &VolumeRequest) {
    report.word("access_mode", &request.access_mode, CsiAccessMode::WORDS);
    if request.sticky {
        report.say("sticky is only for host volumes; remove it");
    }
    if request.is_block_device() && request.mount_options.is_some() {
        report.say("a block device is not mounted; remove mount_options");
    }
}
