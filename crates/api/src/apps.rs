//! The responses of the routes for apps.

use floe_model::{JobId, Namespace, Node, Timestamp, release::ReleaseStatus, wire};

/// The status of a release that would take from another app or source, or leave data behind.
pub const NEEDS_CONSENT: u16 = 422;

wire! {
    /// What decides the jobs of a Compose project, for a caller that may register jobs but not read nodes.
    #[non_exhaustive]
    pub struct ComposeNodes {
        "ClusterVersion" cluster_version: u32,
        /// The names of the nodes that serve ingress, in any pool.
        "IngressNodes" ingress_nodes: Vec<String>,
        /// Each has only its name, pool, status, eligibility, attributes, networks and reserved resources.
        "Nodes" nodes: Vec<Node>,
        /// The names of the nodes, in the order in which the new data of the request's `app` should try them.
        "Preferred" preferred: Vec<String>,
        /// The memory that no allocation has reserved, by node name.
        "FreeMemoryMB" free_memory_mb: std::collections::BTreeMap<String, i64>,
        /// The node that a running release of `app` has chosen; empty if there is none.
        "Planned" planned: String,
    }

    /// What the deletion of an app or a stage deletes, and what it keeps.
    #[non_exhaustive]
    pub struct AppContents {
        "Jobs" jobs: Vec<JobId>,
        /// The names of the volumes that are deleted.
        "Volumes" volumes: Vec<String>,
        /// Those that belong to a node, or that others use too.
        "SharedVolumes" shared_volumes: Vec<String>,
        /// Those of both lists that have backups, which stay.
        "SavedVolumes" saved_volumes: Vec<String>,
        /// Those that have archives, which stay too.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "ArchivedVolumes" archived_volumes: Vec<String>,
        /// The paths of the variables that the caller may list.
        "Variables" variables: Vec<String>,
    }

    /// How the caller's repository relates to the source of an app.
    #[non_exhaustive]
    pub struct SourceComparison {
        /// The app's repository or inventory; empty if it is unknown.
        "Source" source: String,
        /// Whether that is another repository, or a mirror of the caller's.
        "Other" is_other: bool,
        /// Whether it is probably a mirror.
        "Mirror" is_mirror: bool,
        /// Whether it is an inventory. A repository does not tell which inventories import its jobs.
        "Declared" is_declared: bool,
        /// Whether a command that takes the app from its directory must leave the app's keys as they are.
        "ProtectsKeys" protects_keys: bool,
    }

    /// An app, or one of its stages.
    #[non_exhaustive]
    pub struct AppStatus {
        "Namespace" namespace: Namespace,
        "Name" name: String,
        /// Empty for the original.
        "Stage" stage: String,
        /// Whether its file names it, so that it has the namespace to itself.
        "Named" is_named: bool,
        /// The repository or inventory; empty if it is unknown.
        "Source" source: String,
        /// `healthy`, `degraded`, `down`, `deploying`, `stopped`, `removed` or `new`.
        "Health" health: String,
        "Removed" is_removed: bool,
        "URLs" urls: Vec<String>,
        /// The number of the latest release; 0 if there is none.
        "Release" release: u64,
        "ReleaseStatus" release_status: Option<ReleaseStatus>,
        /// The release that a rollback would restore; 0 if there is none. Lists leave it out.
        "RollbackTarget" rollback_target: u64,
        /// Of the volumes in use that have a backup, the one that has gone longest without.
        "LastBackupTime" last_backup_time: Timestamp,
        "Jobs" jobs: Vec<AppJob>,
        /// The jobs with host names that a person has stopped, although the latest release has them.
        "StoppedSites" stopped_sites: Vec<JobId>,
        "Volumes" volumes: Vec<AppVolume>,
    }

    /// A registered job of an app.
    #[non_exhaustive]
    pub struct AppJob {
        "ID" id: JobId,
        /// `healthy`, `degraded`, `down` or `stopped`. For a batch job: `scheduled`, `suspended`, `running`, `complete`, `failed`, or
        /// `due` for a migration that a restore has undone.
        "Health" health: String,
        /// The instances that run and pass their checks.
        "Up" up: u64,
        "Wanted" wanted: u64,
        /// It also tells a job that is starting from one that is down, and gives the reason.
        "Verdict" verdict: floe_model::health::Verdict,
        /// Its groups with roles or an archive.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "Replicated" replicated: Vec<floe_model::managed_database::ReplicatedGroup>,
    }

    /// A volume that a job of the app has written.
    #[non_exhaustive]
    pub struct AppVolume {
        "Name" name: String,
        /// Whether it is a container's named volume.
        "Named" is_named: bool,
        "JobID" job_id: JobId,
        "Path" path: String,
        "Nodes" nodes: Vec<String>,
        /// The first and the last release in which the job ran on it.
        "FirstRelease" first_release: u64,
        "LastRelease" last_release: u64,
        "InUse" is_in_use: bool,
        /// The results of its drills.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Drill" drill: Option<floe_model::volume_operation::DrillStatus>,
        "LastBackupTime" last_backup_time: Timestamp,
    }
}

impl AppJob {
    /// Whether the job should have instances, and has none that works, or is a database that cannot commit.
    pub fn is_down(&self) -> bool {
        self.wanted > 0 && (self.up == 0 || self.verdict.health == floe_model::health::Health::Down)
    }
}
