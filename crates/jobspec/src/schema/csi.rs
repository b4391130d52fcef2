//! The schema of CSI volume specifications. JSON keys that start with `~` are temporary and not part of the API.

use super::{
    EMPTY, Kind, Schema, attr, check_enum, many, one,
    volume::{MOUNT_OPTIONS, sizes_to_bytes},
};
use crate::convert::{FinishContext, Output};
use floe_model::{
    csi::{CSI, CsiAccessMode},
    host_volume::AttachmentMode,
};
use serde_json::{Value, json};

const ACCESS_MODE: super::Attr = attr("access_mode", "AccessMode", Kind::Enum(check_enum::<CsiAccessMode>));
const ATTACHMENT_MODE: super::Attr = attr("attachment_mode", "AttachmentMode", Kind::Enum(check_enum::<AttachmentMode>));

pub(crate) static CSI_VOLUME_FILE: Schema = Schema {
    attrs: &[
        attr("id", "ID", Kind::Text),
        attr("name", "Name", Kind::Text),
        attr("namespace", "Namespace", Kind::Text),
        attr("type", "~type", Kind::Text),
        attr("plugin_id", "PluginID", Kind::Text),
        attr("external_id", "ExternalID", Kind::Text),
        attr("clone_id", "CloneID", Kind::Text),
        attr("snapshot_id", "SnapshotID", Kind::Text),
        attr("capacity_min", "RequestedCapacityMin", Kind::Text),
        attr("capacity_max", "RequestedCapacityMax", Kind::Text),
        attr("secrets", "Secrets", Kind::TextMap),
        attr("parameters", "Parameters", Kind::TextMap),
        attr("context", "Context", Kind::TextMap),
        ACCESS_MODE,
        ATTACHMENT_MODE,
    ],
    children: &[
        many("capability", "RequestedCapabilities", &CAPABILITY),
        one("mount_options", "MountOptions", &MOUNT_OPTIONS),
        one("topology_request", "RequestedTopologies", &TOPOLOGY_REQUEST),
    ],
    required: &["type", "plugin_id"],
    finish: finish_volume,
};

static CAPABILITY: Schema = Schema { attrs: &[ACCESS_MODE, ATTACHMENT_MODE], required: &["access_mode", "attachment_mode"], ..EMPTY };

static TOPOLOGY_REQUEST: Schema = Schema {
    children: &[one("required", "Required", &TOPOLOGIES), one("preferred", "Preferred", &TOPOLOGIES)],
    finish: |out, _| out.values_mut().for_each(|list| *list = list.get("Topology").cloned().unwrap_or_default()),
    ..EMPTY
};

static TOPOLOGIES: Schema = Schema { children: &[many("topology", "Topology", &TOPOLOGY)], ..EMPTY };

static TOPOLOGY: Schema = Schema { attrs: &[attr("segments", "Segments", Kind::TextMap)], ..EMPTY };

fn finish_volume(out: &mut Output, finish: &mut FinishContext<'_>) {
    if let Some(other) = out.remove("~type").filter(|kind| kind != CSI) {
        finish.error(&format!("type {other} is unknown: use \"host\" or \"csi\""));
    }
    sizes_to_bytes(out, finish, &[("capacity_min", "RequestedCapacityMin"), ("capacity_max", "RequestedCapacityMax")]);
    // Legacy specifications set `access_mode` and `attachment_mode` at the top level. Convert them to a capability.
    let modes: Output = ["AccessMode", "AttachmentMode"].into_iter().filter_map(|key| out.remove_entry(key)).collect();
    if let Value::Array(capabilities) = out.entry("RequestedCapabilities").or_insert_with(|| json!([]))
        && !modes.is_empty()
    {
        capabilities.push(Value::Object(modes));
    }
}
