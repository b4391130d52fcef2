//! Unsupported features of volumes and volume mounts.

use crate::{
    csi::CSI,
    host_volume::AttachmentMode,
    report::Report,
    volume::{VolumeMount, VolumeRequest},
};

pub(super) fn request(r: &mut Report, request: &VolumeRequest) {
    let VolumeRequest {
        // Supported.
        name: _,
        source: _,
        read_only: _,
        per_alloc: _,
        sticky: _,
        access_mode: _,
        // Checked below.
        volume_type,
        attachment_mode,
        mount_options,
    } = request;
    if volume_type == CSI {
        return;
    }
    let is_block = attachment_mode == AttachmentMode::BlockDevice.as_str();
    r.refuse_if(is_block, "attachment_mode \"block-device\"", "host volumes are directories; use \"file-system\"");
    r.refuse_if(mount_options.is_some(), "mount_options", "the node has mounted it; remove it");
}

/// Checks a volume mount. `read_only` is whether the group requests the volume read-only.
pub(super) fn mount(r: &mut Report, driver: &str, read_only: bool, mount: &VolumeMount) {
    let VolumeMount { volume: _, destination: _, read_only: mount_read_only, propagation_mode, selinux_label } = mount;
    r.refuse_if(driver == "raw_exec", "driver raw_exec", "it uses the host file system directly; use exec, or the host path");
    match propagation_mode.as_str() {
        // Reject propagation into a read-only mount: later submounts keep the host's flags, so they would be writable.
        "host-to-task" if read_only || *mount_read_only == Some(true) => {
            r.refuse_if(
                true,
                "propagation_mode \"host-to-task\"",
                "later submounts would be writable; use \"private\", or remove read_only",
            );
        }
        "bidirectional" => r.refuse_if(
            read_only || *mount_read_only == Some(true),
            "propagation_mode \"bidirectional\"",
            "later submounts would be writable; use \"private\", or remove read_only",
        ),
        _ => {}
    }
    r.refuse_if(!selinux_label.is_empty(), "selinux_label", "label the directory on the node; remove it");
}
