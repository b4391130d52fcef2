//! Dynamic host volumes, which are created or registered through the API, and their validation.
//!
//! Static host volumes from a node's configuration have no state row and no ID: the node just reports them.

use crate::{
    AllocId, Allocation, Job, JobId, JobKey, Namespace, NodeId, StringMap, VolumeId,
    group::Constraint,
    ids::DEFAULT_NAMESPACE,
    support::PREFIX,
    validate::{MAX_NAME_BYTES, node_constraints},
    volume::{HOST_VOLUME, VolumeRequest},
};

/// The built-in plugin, which creates a directory.
pub const MKDIR: &str = "mkdir";
/// Maximum number of constraints per volume.
pub const MAX_CONSTRAINTS: usize = 64;
/// Maximum total size of a volume's parameter names and values, in bytes. They are passed in the plugin's environment.
pub const MAX_PARAMETER_BYTES: usize = 32 << 10;
/// Maximum length of a host path, in bytes.
const MAX_PATH_BYTES: usize = 4_096;
/// Maximum length of a plugin name, in bytes.
const MAX_PLUGIN_BYTES: usize = 64;

string_enum! {
    /// The state of a host volume.
    pub enum HostVolumeState { Pending = "pending", Ready = "ready", Unavailable = "unavailable" }
    /// How a volume may be shared.
    pub enum AccessMode {
        Writer = "single-node-writer",
        Reader = "single-node-reader-only",
        SingleWriter = "single-node-single-writer",
        MultiWriter = "single-node-multi-writer",
    }
    /// How a volume is presented to tasks.
    pub enum AttachmentMode { FileSystem = "file-system", BlockDevice = "block-device" }
}

wire! {
    /// A dynamic host volume: a directory on a node, tracked by ID.
    pub struct HostVolume {
        "Namespace" namespace: Namespace,
        "ID" id: VolumeId,
        /// The name that jobs request; unique per node.
        "Name" name: String,
        /// The plugin that created the volume; empty for a registered volume.
        "PluginID" plugin_id: String,
        "NodePool" node_pool: String,
        "NodeID" node_id: NodeId,
        /// Restricts the nodes on which the volume may be created.
        "Constraints" constraints: Vec<Constraint>,
        "RequestedCapacityMinBytes" min_bytes: i64,
        "RequestedCapacityMaxBytes" max_bytes: i64,
        /// The size that the plugin reports; zero if it reports none.
        "CapacityBytes" capacity_bytes: i64,
        "RequestedCapabilities" capabilities: Vec<Capability>,
        "Parameters" parameters: StringMap,
        /// The volume's path on its node.
        "HostPath" host_path: String,
        "State" state: HostVolumeState,
        "CreateIndex" create_index: u64,
        "CreateTime" create_time: i64,
        "ModifyIndex" modify_index: u64,
        "ModifyTime" modify_time: i64,
    }

    /// An access mode and attachment mode with which a volume may be used.
    pub struct Capability {
        "AttachmentMode" attachment_mode: AttachmentMode,
        "AccessMode" access_mode: AccessMode,
    }

    /// Binds an allocation and its replacements to a volume.
    pub struct VolumeClaim {
        "ID" id: String,
        "Namespace" namespace: Namespace,
        "JobID" job_id: JobId,
        "TaskGroupName" task_group: String,
        /// The most recent allocation with this claim.
        "AllocID" alloc_id: AllocId,
        /// floe extension: the allocation name, which replacements share.
        "AllocName" alloc_name: String,
        /// Empty for a static or named volume.
        "VolumeID" volume_id: VolumeId,
        "VolumeName" volume_name: String,
        /// Whether the claim is for a container's named volume.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        "NamedVolume" named_volume: bool,
        /// The node that has the data.
        #[serde(default, skip_serializing_if = "NodeId::is_empty")]
        "NodeID" node_id: NodeId,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        "NodeName" node_name: String,
        /// Set when the claim was deleted or its job was purged. A released claim is not listed; its only effect is that replacements
        /// prefer the node.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        "Released" released: bool,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }
}

/// The operation requested for a host volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeOperation {
    /// Create the volume with a plugin.
    Create,
    /// Register an existing directory.
    Register,
}

impl HostVolume {
    /// Fills in defaults.
    pub fn canonicalize(&mut self, operation: VolumeOperation) {
        if self.namespace.is_empty() {
            self.namespace = DEFAULT_NAMESPACE.into();
        }
        if self.plugin_id.is_empty() && operation == VolumeOperation::Create {
            MKDIR.clone_into(&mut self.plugin_id);
        }
        if self.capabilities.is_empty() {
            self.capabilities.push(Capability::default());
        }
        if !self.id.is_empty() && operation == VolumeOperation::Create {
            // Clear the fields that the plugin sets, because an update may send back the whole volume as read from the API.
            (self.host_path, self.capacity_bytes) = (String::new(), 0);
        }
    }

    /// Validates a canonicalized request.
    ///
    /// # Errors
    /// Returns the first problem found, with advice on fixing it.
    pub fn check(&self, operation: VolumeOperation) -> Result<(), String> {
        if self.name.is_empty() || self.name.len() > MAX_NAME_BYTES || self.name.chars().any(char::is_control) {
            return Err(format!("name {:?}: use a name of 1 to {MAX_NAME_BYTES} bytes, without control characters", self.name));
        }
        if self.capabilities.iter().any(|c| c.attachment_mode == AttachmentMode::BlockDevice) {
            return Err(format!("{PREFIX}attachment_mode \"block-device\": tasks see volumes as directories; use \"file-system\""));
        }
        if self.capabilities.len() > AccessMode::ALL.len() {
            return Err("capability: there are more blocks than access modes; list each mode once".to_owned());
        }
        if self.min_bytes < 0 || self.max_bytes < 0 || self.capacity_bytes < 0 || (self.max_bytes > 0 && self.max_bytes < self.min_bytes) {
            return Err(format!("capacity_min {} exceeds capacity_max {}: swap or correct them", self.min_bytes, self.max_bytes));
        }
        let bytes = self.parameters.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
        if bytes > MAX_PARAMETER_BYTES {
            return Err(format!("parameters: they have {bytes} bytes, and at most {MAX_PARAMETER_BYTES} are allowed"));
        }
        self.check_constraints()?;
        match operation {
            VolumeOperation::Create => self.check_creation(),
            VolumeOperation::Register => self.check_registration(),
        }
    }

    fn check_constraints(&self) -> Result<(), String> {
        if self.constraints.len() > MAX_CONSTRAINTS {
            return Err(format!("constraint: there are {}, and at most {MAX_CONSTRAINTS} are allowed", self.constraints.len()));
        }
        node_constraints(&self.constraints).into_iter().next().map_or(Ok(()), Err)
    }

    fn check_creation(&self) -> Result<(), String> {
        if !is_plugin_name(&self.plugin_id) {
            return Err(format!(
                "plugin_id {:?} is not a valid plugin name: use a file name of letters, digits, \".\", \"-\" and \"_\"",
                self.plugin_id
            ));
        }
        if self.capacity_bytes != 0 {
            return Err("capacity: the plugin reports the volume's size; request one with capacity_min and capacity_max".to_owned());
        }
        if !self.host_path.is_empty() {
            return Err("host_path: the plugin chooses the directory of a created volume; remove it, or register the volume".to_owned());
        }
        Ok(())
    }

    fn check_registration(&self) -> Result<(), String> {
        if !self.plugin_id.is_empty() {
            return Err(format!("{PREFIX}plugin_id of a registered volume: no plugin creates or deletes it; remove plugin_id"));
        }
        if self.node_id.is_empty() {
            return Err("node_id is missing: name the node that has the directory".to_owned());
        }
        let is_normalized = self.host_path.split('/').skip(1).all(|part| !matches!(part, "" | "." | ".."));
        if !self.host_path.starts_with('/') || !is_normalized || self.host_path.len() > MAX_PATH_BYTES || self.host_path.contains('\0') {
            return Err(format!(
                "host_path {:?}: name the directory by its absolute path, without \"..\" and with single slashes",
                self.host_path
            ));
        }
        Ok(())
    }

    /// Whether the volume may be used in this mode. Read-only access is always allowed.
    pub fn allows(&self, mode: AccessMode) -> bool {
        mode == AccessMode::Reader || self.capabilities.iter().any(|c| c.access_mode == mode)
    }
}

impl VolumeClaim {
    /// The key of the claiming job.
    pub fn job_key(&self) -> JobKey {
        JobKey { namespace: self.namespace.clone(), id: self.job_id.clone() }
    }
}

impl AccessMode {
    /// The access mode of a volume request: the explicit one, or else derived from `read_only`.
    pub fn of(request: &VolumeRequest) -> Self {
        match request.access_mode.parse() {
            Ok(mode) if !request.access_mode.is_empty() => mode,
            _ if request.read_only => AccessMode::Reader,
            _ => AccessMode::Writer,
        }
    }

    /// Whether two allocations cannot use one volume in these modes at the same time.
    pub fn conflicts_with(self, other: AccessMode) -> bool {
        let both_write = self != AccessMode::Reader && other != AccessMode::Reader;
        both_write && (self == AccessMode::SingleWriter || other == AccessMode::SingleWriter)
    }
}

/// The host volumes that an allocation of `job` uses, by name, with their access modes.
pub fn used_by(job: &Job, alloc: &Allocation) -> Vec<(String, AccessMode)> {
    let requests = job.group(&alloc.task_group).into_iter().flat_map(|group| group.volumes.values());
    requests.filter(|v| v.volume_type == HOST_VOLUME).map(|v| (v.source_of(alloc.index()), AccessMode::of(v))).collect()
}

/// Whether `name` is a valid plugin name. It is used as a file name and in an attribute name.
pub fn is_plugin_name(name: &str) -> bool {
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    !name.is_empty() && name.len() <= MAX_PLUGIN_BYTES && !name.starts_with('.') && name.bytes().all(is_allowed)
}

/// The node attribute that holds the version of an installed plugin.
pub fn plugin_attribute(plugin: &str) -> String {
    format!("plugins.host_volume.{plugin}.version")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn test_volume(edit: impl FnOnce(&mut HostVolume)) -> HostVolume {
        let mut volume = HostVolume { name: "data".to_owned(), ..HostVolume::default() };
        edit(&mut volume);
        volume
    }

    fn check_error(operation: VolumeOperation, edit: impl FnOnce(&mut HostVolume)) -> String {
        let mut volume = test_volume(edit);
        volume.canonicalize(operation);
        volume.check(operation).unwrap_err()
    }

    #[test]
    fn create_needs_only_a_name() {
        let mut volume = test_volume(|_| {});
        volume.canonicalize(VolumeOperation::Create);
        assert_eq!((volume.plugin_id.as_str(), volume.namespace.as_str(), volume.capabilities.len()), (MKDIR, "default", 1));
        volume.check(VolumeOperation::Create).unwrap();
        assert!(volume.allows(AccessMode::Writer) && volume.allows(AccessMode::Reader) && !volume.allows(AccessMode::SingleWriter));
    }

    #[test]
    fn single_writer_coexists_only_with_readers() {
        use AccessMode::{MultiWriter, Reader, SingleWriter, Writer};
        for (a, b, conflict) in
            [(SingleWriter, SingleWriter, true), (SingleWriter, Writer, true), (Reader, SingleWriter, false), (MultiWriter, Writer, false)]
        {
            assert_eq!([a.conflicts_with(b), b.conflicts_with(a)], [conflict; 2], "{a} {b}");
        }
        let requested = |access_mode: &str, read_only| {
            AccessMode::of(&VolumeRequest { access_mode: access_mode.to_owned(), read_only, ..VolumeRequest::default() })
        };
        assert_eq!(
            [requested("", false), requested("", true), requested("single-node-single-writer", false)],
            [Writer, Reader, SingleWriter]
        );
    }

    #[test]
    fn invalid_requests_are_rejected_with_advice() {
        let create = |edit: fn(&mut HostVolume)| check_error(VolumeOperation::Create, edit);
        assert!(create(|v| v.name.clear()).contains("1 to 128 bytes"));
        assert!(create(|v| v.name = "x".repeat(129)).contains("1 to 128 bytes"));
        assert!(create(|v| v.plugin_id = "../sh".to_owned()).contains("not a valid plugin name"));
        assert!(create(|v| v.host_path = "/srv".to_owned()).contains("register the volume"));
        assert!(create(|v| (v.min_bytes, v.max_bytes) = (2, 1)).contains("exceeds capacity_max"));
        assert!(create(|v| _ = v.parameters.insert("a".to_owned(), "x".repeat(MAX_PARAMETER_BYTES))).contains("at most 32768"));
        let block = Capability { attachment_mode: AttachmentMode::BlockDevice, ..Capability::default() };
        assert!(check_error(VolumeOperation::Create, |v| v.capabilities.push(block)).starts_with("not supported yet: attachment_mode"));
        let constraint = |operand: &str| Constraint { operand: operand.to_owned(), ..Constraint::default() };
        assert!(
            check_error(VolumeOperation::Create, |v| v.constraints.push(constraint("distinct_hosts")))
                .contains("only applies to task groups")
        );
        assert!(check_error(VolumeOperation::Create, |v| v.constraints.push(constraint("~"))).contains("unknown"));
        assert!(
            check_error(VolumeOperation::Create, |v| v.constraints = vec![constraint("=="); MAX_CONSTRAINTS + 1]).contains("at most 64")
        );
        let register = |edit: fn(&mut HostVolume)| {
            check_error(VolumeOperation::Register, |v| {
                (v.node_id, v.host_path) = ("n".into(), "/srv/data".to_owned());
                edit(v);
            })
        };
        assert!(register(|v| v.node_id = NodeId::default()).contains("node_id is missing"));
        assert!(register(|v| v.plugin_id = MKDIR.to_owned()).starts_with("not supported yet: plugin_id"));
        for path in ["", "srv", "/srv/../etc", "/srv//a", "/", "/srv/"] {
            let error = check_error(VolumeOperation::Register, |v| (v.node_id, v.host_path) = ("n".into(), path.to_owned()));
            assert!(error.contains("host_path"), "{path} {error}");
        }
    }
}
