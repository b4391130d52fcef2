//! Names of volumes and commands, as messages show them.

use crate::output::{self, quote};
use floe_api::{ApiClient, types::VolumeLocation};
use floe_model::{Namespace, Timestamp, volume_operation::DrillStatus, volume_operation::VolumeKind};

pub(super) fn node_name(volume: &VolumeLocation) -> String {
    if volume.node_name.is_empty() { output::id(&volume.node_id, false) } else { volume.node_name.clone() }
}

pub(super) fn describe(volume: &VolumeLocation) -> String {
    if volume.kind == VolumeKind::Csi.as_str() {
        return format!("CSI volume {:?}", volume.name);
    }
    let kind = if volume.kind == VolumeKind::Named.as_str() { "named" } else { "host" };
    format!("{kind} volume {:?} on node {}", volume.name, node_name(volume))
}

/// The flag and a trailing space, for a suggested command. Empty if the user chose no namespace.
pub(in crate::commands) fn namespace_flag(client: &ApiClient, namespace: &Namespace) -> String {
    let is_implied = namespace.is_empty() || client.namespace().is_none() && namespace.as_str() == floe_model::ids::DEFAULT_NAMESPACE;
    if is_implied { String::new() } else { format!("-namespace {} ", quote(namespace.as_str())) }
}

/// The arguments that select exactly this copy of a volume.
pub(super) fn selection(volume: &VolumeLocation) -> String {
    // A reinstalled node may have a new volume under the same names.
    let name = if volume.volume_id.is_empty() { volume.name.clone() } else { output::id(&volume.volume_id, false) };
    let separator = if name.starts_with('-') { "-- " } else { "" };
    format!("-type {} -node {} {separator}{}", volume.kind, quote(&node_name(volume)), quote(&name))
}

/// Formats a capacity, which is unknown unless it is positive.
pub(super) fn capacity(bytes: i64) -> String {
    u64::try_from(bytes).ok().filter(|bytes| *bytes > 0).map_or_else(|| "-".to_owned(), output::bytes)
}

pub(super) fn ago(time: Timestamp) -> String {
    output::age(time.0)
}

/// A time and its age.
pub(super) fn time_and_age(time: Timestamp) -> String {
    if time.is_never() { "never".to_owned() } else { format!("{} ({})", output::timestamp(time.0), ago(time)) }
}

/// When a drill last worked, how long it took, and whether one has failed since.
pub(in crate::commands) fn last_drill(drill: Option<&DrillStatus>) -> String {
    let worked = drill.filter(|drill| !drill.last_success.is_never());
    let worked = worked.map(|drill| format!("worked {} in {:.0} s", ago(drill.last_success), drill.duration.to_std().as_secs_f64().ceil()));
    let failed = drill.filter(|drill| !drill.error.is_empty()).map(|_| output::status("failed"));
    worked.into_iter().chain(failed).collect::<Vec<_>>().join(", then ")
}
