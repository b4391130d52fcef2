//! Scratch tasks. One is a [console](crate::console) that runs its program, without a network, on the staging directory of a restore or
//! drill. It mounts no volume that its job writes, so it has no claim, and no hold applies to it.

use crate::{Job, Nanos, Task, console::CONSOLE_INFIX, validate::runs_images};

/// What follows [`CONSOLE_INFIX`] in the job's ID, before the operation's short ID.
pub const SCRATCH_INFIX: &str = "scratch-";
/// The metadata key of its [`ScratchSetup`], in JSON.
pub const SETUP_KEY: &str = "floe_scratch";

wire! {
    /// What a restore or drill does with a scratch task.
    #[non_exhaustive]
    pub struct Scratch {
        /// It still has the ID of its parent.
        "Job" job: Job,
        "Setup" setup: ScratchSetup,
        /// Empty if the backup has files.
        "Load" load: Vec<String>,
        /// Empty in a restore.
        "Check" check: Vec<String>,
        "Timeout" timeout: Nanos,
    }

    /// What the node has to know.
    #[non_exhaustive]
    pub struct ScratchSetup {
        /// The task that takes the commands.
        "Task" task: String,
        /// Whether its program is not started.
        "Idle" is_idle: bool,
        "Volumes" volumes: Vec<ScratchVolume>,
        /// What the task recovers from an archive, in place of running its program.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Archive" archive: Option<crate::managed_database::ArchivePoint>,
    }

    /// A directory in the place of a volume.
    #[non_exhaustive]
    pub struct ScratchVolume {
        /// The name of the volume whose staging directory this is; empty for a temporary directory.
        "Staged" staged: String,
        "Named" is_named: bool,
        /// The operation that has the staging directory.
        "Operation" operation: String,
        /// For a host volume, its paths in each task.
        "Destinations" destinations: std::collections::BTreeMap<String, Vec<String>>,
    }
}

impl ScratchSetup {
    /// `None` unless this is the allocation of a scratch job.
    pub fn of(alloc: &crate::Allocation) -> Option<Self> {
        serde_json::from_str(alloc.job.as_ref().filter(|job| job.scratch_operation().is_some())?.meta.get(SETUP_KEY)?).ok()
    }
}

impl ScratchSetup {
    /// The value of [`SETUP_KEY`].
    pub fn to_json(&self) -> String {
        serde_json::json!(self).to_string()
    }
}

impl crate::Node {
    /// An ineligible node takes them too, because a recovery keeps jobs away until their data is back.
    pub fn takes_scratch_tasks(&self) -> bool {
        self.status == crate::NodeStatus::Ready && self.status_description.is_empty() && !self.drain
    }
}

impl Job {
    /// For a scratch job, the short ID of its operation.
    pub fn scratch_operation(&self) -> Option<&str> {
        let suffix = self.id.as_str().strip_prefix(&self.parent_id).filter(|_| !self.parent_id.is_empty())?;
        suffix.strip_prefix(CONSOLE_INFIX)?.strip_prefix(SCRATCH_INFIX)
    }
}

/// The named volume that stands for the entry at `position` of [`ScratchSetup::volumes`].
pub fn volume_name(alloc: &str, position: usize) -> String {
    format!("floe-scratch-{alloc}-{position}")
}

/// Checks that a copy of the task can be kept from the live data.
///
/// # Errors
/// If its driver has no mounts.
pub fn check_task(task: &Task) -> Result<(), String> {
    if runs_images(&task.driver) || ["exec", "nix", "java"].contains(&task.driver.as_str()) {
        return Ok(());
    }
    Err(format!("the driver {:?} cannot run a copy of task {:?} on other data, which dumps and drills need", task.driver, task.name))
}
