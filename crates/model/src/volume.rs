//! Volume requests of groups, and volume mounts of tasks.

use crate::time::Nanos;

/// The volume type of host directories.
pub const HOST_VOLUME: &str = "host";
/// The propagation mode in which later host submounts of a volume appear in the task.
pub const HOST_TO_TASK: &str = "host-to-task";

wire! {
    /// A volume that a group requests.
    pub struct VolumeRequest {
        "Name" name: String,
        /// `host` or `csi`.
        "Type" volume_type: String,
        "Source" source: String,
        "ReadOnly" read_only: bool,
        "Sticky" sticky: bool,
        "AccessMode" access_mode: String,
        "AttachmentMode" attachment_mode: String,
        "MountOptions" mount_options: Option<CsiMountOptions>,
        "PerAlloc" per_alloc: bool,
    }

    /// How a CSI volume is mounted.
    pub struct CsiMountOptions {
        "FSType" fs_type: String,
        "MountFlags" mount_flags: Vec<String>,
    }

    /// A task's mount of one of its group's volumes.
    pub struct VolumeMount {
        "Volume" volume: String,
        "Destination" destination: String,
        "ReadOnly" read_only: Option<bool>,
        "PropagationMode" propagation_mode: String,
        "SELinuxLabel" selinux_label: String,
    }

    /// Makes a task a CSI plugin.
    pub struct TaskCsiPluginConfig {
        "ID" id: String,
        "Type" plugin_type: String,
        "MountDir" mount_dir: String,
        "StagePublishBaseDir" stage_publish_base_dir: String,
        "HealthTimeout" health_timeout: Nanos,
    }
}

impl VolumeRequest {
    /// The source volume name for the allocation with this index. With `per_alloc`, a missing index counts as 0.
    pub fn source_of(&self, index: Option<u32>) -> String {
        if self.per_alloc { format!("{}[{}]", self.source, index.unwrap_or(0)) } else { self.source.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn per_alloc_appends_the_index_to_the_source() {
        let request = |per_alloc| VolumeRequest { source: "data".to_owned(), per_alloc, ..VolumeRequest::default() };
        assert_eq!(request(false).source_of(Some(3)), "data");
        assert_eq!([request(true).source_of(Some(3)), request(true).source_of(None)], ["data[3]", "data[0]"]);
    }
}
