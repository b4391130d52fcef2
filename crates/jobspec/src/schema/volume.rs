//! The `volume`, `volume_mount` and `csi_plugin` blocks, and the schema of host volume specifications. JSON keys that start with `~` are
//! temporary and not part of the API.

use super::{EMPTY, Kind, Schema, attr, check_enum, many, one, policy::CONSTRAINT};
use crate::convert::{FinishContext, Output};
use floe_model::{
    host_volume::{AccessMode, AttachmentMode},
    resources::parse_bytes,
    volume::HOST_VOLUME,
};

pub(super) static VOLUME: Schema = Schema {
    attrs: &[
        attr("type", "Type", Kind::Text),
        attr("source", "Source", Kind::Text),
        attr("read_only", "ReadOnly", Kind::Bool),
        attr("sticky", "Sticky", Kind::Bool),
        attr("per_alloc", "PerAlloc", Kind::Bool),
        attr("access_mode", "AccessMode", Kind::Text),
        attr("attachment_mode", "AttachmentMode", Kind::Text),
    ],
    children: &[one("mount_options", "MountOptions", &MOUNT_OPTIONS)],
    ..EMPTY
};

pub(super) static MOUNT_OPTIONS: Schema =
    Schema { attrs: &[attr("fs_type", "FSType", Kind::Text), attr("mount_flags", "MountFlags", Kind::TextList)], ..EMPTY };

pub(super) static VOLUME_MOUNT: Schema = Schema {
    attrs: &[
        attr("volume", "Volume", Kind::Text),
        attr("destination", "Destination", Kind::Text),
        attr("read_only", "ReadOnly", Kind::Bool),
        attr("propagation_mode", "PropagationMode", Kind::Text),
        attr("selinux_label", "SELinuxLabel", Kind::Text),
    ],
    ..EMPTY
};

pub(super) static CSI_PLUGIN: Schema = Schema {
    attrs: &[
        attr("id", "ID", Kind::Text),
        attr("type", "Type", Kind::Text),
        attr("mount_dir", "MountDir", Kind::Text),
        attr("stage_publish_base_dir", "StagePublishBaseDir", Kind::Text),
        attr("health_timeout", "HealthTimeout", Kind::Duration),
    ],
    ..EMPTY
};

/// A host volume specification file.
pub(crate) static HOST_VOLUME_FILE: Schema = Schema {
    attrs: &[
        attr("id", "ID", Kind::Text),
        attr("name", "Name", Kind::Text),
        attr("namespace", "Namespace", Kind::Text),
        attr("type", "~type", Kind::Text),
        attr("plugin_id", "PluginID", Kind::Text),
        attr("node_id", "NodeID", Kind::Text),
        attr("node_pool", "NodePool", Kind::Text),
        attr("host_path", "HostPath", Kind::Text),
        attr("capacity", "CapacityBytes", Kind::Text),
        attr("capacity_min", "RequestedCapacityMinBytes", Kind::Text),
        attr("capacity_max", "RequestedCapacityMaxBytes", Kind::Text),
        attr("parameters", "Parameters", Kind::TextMap),
    ],
    children: &[many("capability", "RequestedCapabilities", &CAPABILITY), many("constraint", "Constraints", &CONSTRAINT)],
    required: &["name"],
    finish: finish_host_volume,
};

static CAPABILITY: Schema = Schema {
    attrs: &[
        attr("access_mode", "AccessMode", Kind::Enum(check_enum::<AccessMode>)),
        attr("attachment_mode", "AttachmentMode", Kind::Enum(check_enum::<AttachmentMode>)),
    ],
    ..EMPTY
};

/// Checks that the type is `host` and converts sizes to bytes.
fn finish_host_volume(out: &mut Output, finish: &mut FinishContext<'_>) {
    if let Some(other) = out.remove("~type").filter(|kind| kind != HOST_VOLUME) {
        finish.error(&format!("type {other} is not a host volume: set it to \"host\""));
    }
    let sizes =
        [("capacity", "CapacityBytes"), ("capacity_min", "RequestedCapacityMinBytes"), ("capacity_max", "RequestedCapacityMaxBytes")];
    sizes_to_bytes(out, finish, &sizes);
}

/// Converts sizes such as `"10GiB"` to byte counts. `sizes` lists the name and JSON key of each size attribute.
pub(super) fn sizes_to_bytes(out: &mut Output, finish: &mut FinishContext<'_>, sizes: &[(&str, &str)]) {
    for &(name, wire) in sizes {
        let Some(size) = out.get_mut(wire) else { continue };
        match size.as_str().and_then(parse_bytes).and_then(|bytes| i64::try_from(bytes).ok()) {
            Some(bytes) => *size = bytes.into(),
            None => finish.error(&format!("{name} {size} is not a size: write for example \"10GiB\"")),
        }
    }
}
