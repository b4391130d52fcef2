//! A problem as a check reports it, before the tracker has confirmed it.

use crate::text::one_line;
use floe_model::{
    Job, Nanos, Timestamp,
    problem::{ObjectType, Problem, Severity},
};
use floe_state::State;
use std::fmt::Display;

/// Maximum number of lines in a problem's cause.
const MAX_CAUSES: usize = 6;

macro_rules! kinds {
    ($($variant:ident = $name:literal in $subject:literal,)*) => {
        /// A kind of problem. The manual describes each.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(missing_docs, reason = "each variant is described by its name")]
        pub enum Kind { $($variant,)* }

        impl Kind {
            /// The names of all kinds.
            pub const NAMES: &[&str] = &[$($name,)*];

            /// The kind's name in the API.
            pub fn name(self) -> &'static str {
                match self { $(Kind::$variant => $name,)* }
            }

            /// The last part of a problem's ID. An object has one problem per subject, whose kind may change.
            fn subject(self) -> &'static str {
                match self { $(Kind::$variant => $subject,)* }
            }
        }
    };
}

kinds! {
    ServiceDown = "service-down" in "availability",
    JobDown = "job-down" in "availability",
    JobDegraded = "job-degraded" in "instances",
    StandbyBehind = "standby-behind" in "instances",
    CommitsBlocked = "commits-blocked" in "availability",
    ArchiveStalled = "archive-stalled" in "archive",
    ArchiveShared = "archive-shared" in "archive-writers",
    ArchiveSplit = "archive-split" in "archive-directory",
    ArchiveDamaged = "archive-damaged" in "archive-pages",
    RequestsFailing = "requests-failing" in "requests",
    ErrorsElevated = "errors-elevated" in "errors",
    RequestsSlow = "requests-slow" in "latency",
    InstanceUnreachable = "instance-unreachable" in "ingress",
    CrashLoop = "crash-loop" in "crashes",
    OutOfMemory = "out-of-memory" in "crashes",
    DeploymentFailed = "deployment-failed" in "deployment",
    DeploymentStuck = "deployment-stuck" in "deployment",
    ReleaseFailed = "release-failed" in "app",
    ReleaseStuck = "release-stuck" in "app",
    SiteStopped = "site-stopped" in "availability",
    VolumeBypassed = "volume-bypassed" in "mounts",
    VolumeSplit = "volume-split" in "copies",
    TwoWriters = "two-writers" in "writers",
    ConnectionRefused = "connection-refused" in "callers",
    DeclarationNotApplied = "declaration-not-applied" in "declaration",
    PlacementBlocked = "placement-blocked" in "placement",
    RunFailed = "run-failed" in "runs",
    RunStuck = "run-stuck" in "start",
    RunMissed = "run-missed" in "schedule",
    RunsPilingUp = "runs-piling-up" in "overlap",
    ScalingFailed = "scaling-failed" in "scaling",
    ScaledToZero = "scaled-to-zero" in "count",
    SecretUnusable = "secret-unusable" in "secrets",
    TemplateKeyMissing = "template-key-missing" in "keys",
    TemplateStale = "template-stale" in "inputs",
    RenewalFailed = "renewal-failed" in "inputs",
    NodeDown = "node-down" in "status",
    NodeRevoked = "node-revoked" in "revocation",
    NodeUnhealthy = "node-unhealthy" in "health",
    ControllerFailed = "controller-failed" in "controllers",
    ListenFailed = "listen-failed" in "ports",
    RebootRequired = "reboot-required" in "reboot",
    RaidDegraded = "raid-degraded" in "raid",
    RaidRebuilding = "raid-rebuilding" in "raid",
    UnitFailed = "unit-failed" in "units",
    NixpkgsOutdated = "nixpkgs-outdated" in "nixpkgs",
    DiskLow = "disk-low" in "disk",
    DiskFilling = "disk-filling" in "growth",
    DiskFull = "disk-full" in "disk",
    DiskFailing = "disk-failing" in "writes",
    ClientOutdated = "client-outdated" in "version",
    ClockSkew = "clock-skew" in "clock",
    LogForwardingFailed = "log-forwarding-failed" in "logs",
    ConsulSyncFailed = "consul-sync-failed" in "consul",
    IngressDown = "ingress-down" in "ingress",
    IngressWarning = "ingress-warning" in "proxy",
    FloatingIp = "floating-ip" in "floating-ip",
    CertificateMissing = "certificate-missing" in "certificate",
    CertificateExpiring = "certificate-expiring" in "certificate",
    ServerUnhealthy = "server-unhealthy" in "quorum",
    QuorumMargin = "quorum-margin" in "quorum",
    NoLeader = "no-leader" in "leader",
    ServersOutdated = "servers-outdated" in "version",
    RegionUnreachable = "region-unreachable" in "link",
    AuthoritativeRegionMismatch = "authoritative-region-mismatch" in "authoritative",
    ReplicationStalled = "replication-stalled" in "replication",
    ReplicationConflict = "replication-conflict" in "replication",
    ReplicationOrphan = "replication-orphan" in "replication",
    RootKeyUnavailable = "root-key-unavailable" in "keyring",
    KeyringFull = "keyring-full" in "keyring",
    UploadMissing = "upload-missing" in "uploads",
    SnapshotFailed = "snapshot-failed" in "snapshots",
    SnapshotStale = "snapshot-stale" in "snapshots",
    BackupFailed = "backup-failed" in "backup",
    BackupOverdue = "backup-overdue" in "backup",
    BackupMissing = "backup-missing" in "listing",
    BackupConflict = "backup-conflict" in "blocks",
    DrillFailed = "drill-failed" in "drill",
    VolumeOperationStuck = "volume-operation-stuck" in "operation",
    VolumeDataMissing = "volume-data-missing" in "data",
    VolumeDiverged = "volume-diverged" in "data",
    VolumeReleaseFailed = "volume-release-failed" in "release",
    RepositoryCheckFailed = "repository-check-failed" in "check",
    RepositoryPruneFailed = "repository-prune-failed" in "prune",
    NotificationFailed = "notification-failed" in "notifications",
    TooManyProblems = "too-many-problems" in "problems",
}

impl Kind {
    /// The kinds whose objects can belong to a namespace.
    pub const NAMESPACED: &[Self] = &[
        Self::ServiceDown,
        Self::JobDown,
        Self::JobDegraded,
        Self::StandbyBehind,
        Self::CommitsBlocked,
        Self::ArchiveStalled,
        Self::ArchiveShared,
        Self::ArchiveSplit,
        Self::ArchiveDamaged,
        Self::RequestsFailing,
        Self::ErrorsElevated,
        Self::RequestsSlow,
        Self::InstanceUnreachable,
        Self::CrashLoop,
        Self::OutOfMemory,
        Self::DeploymentFailed,
        Self::DeploymentStuck,
        Self::ReleaseFailed,
        Self::ReleaseStuck,
        Self::SiteStopped,
        Self::VolumeBypassed,
        Self::VolumeSplit,
        Self::TwoWriters,
        Self::ConnectionRefused,
        Self::DeclarationNotApplied,
        Self::PlacementBlocked,
        Self::RunFailed,
        Self::RunStuck,
        Self::RunMissed,
        Self::RunsPilingUp,
        Self::SecretUnusable,
        Self::TemplateKeyMissing,
        Self::TemplateStale,
        Self::RenewalFailed,
        Self::ScalingFailed,
        Self::ScaledToZero,
        Self::CertificateMissing,
        Self::CertificateExpiring,
        Self::BackupFailed,
        Self::BackupOverdue,
        Self::BackupMissing,
        Self::BackupConflict,
        Self::DrillFailed,
        Self::VolumeOperationStuck,
        Self::VolumeDataMissing,
        Self::VolumeDiverged,
        Self::VolumeReleaseFailed,
    ];
}

/// The object of a problem.
#[derive(Clone, Copy)]
pub(crate) struct Object<'a> {
    pub(crate) object_type: ObjectType,
    pub(crate) namespace: &'a str,
    pub(crate) id: &'a str,
    pub(crate) name: &'a str,
}

impl<'a> Object<'a> {
    pub(crate) fn job(job: &'a Job) -> Self {
        Self { namespace: job.namespace.as_str(), ..Self::named(ObjectType::Job, job.id.as_str()) }
    }

    pub(crate) fn named(object_type: ObjectType, name: &'a str) -> Self {
        Self { object_type, namespace: "", id: name, name }
    }

    pub(crate) fn problem_id(self, kind: Kind) -> String {
        let parts = [self.object_type.as_str(), self.namespace, self.id, kind.subject()];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
    }

    /// The stored problem on the subject of `kind`, if it is open.
    pub(crate) fn open_problem(self, state: &State, kind: Kind) -> Option<&Problem> {
        state.problem(&self.problem_id(kind)).map(|problem| &**problem).filter(|problem| problem.is_open())
    }
}

/// A problem that exists at one moment.
#[derive(Clone, Debug, PartialEq)]
pub struct Finding {
    /// The problem, without its times and notification state.
    pub problem: Problem,
    /// How long the problem must last before it is notified, if that is longer than the configured delay.
    pub grace: Nanos,
    /// When the job was rolled back, if that is what the problem reports.
    pub rollback_time: Option<Timestamp>,
}

impl Finding {
    pub(crate) fn new(object: Object<'_>, kind: Kind, severity: Severity, summary: &str) -> Self {
        let name_if = |types: &[ObjectType]| if types.contains(&object.object_type) { object.name } else { "" };
        let problem = Problem {
            id: object.problem_id(kind),
            kind: kind.name().to_owned(),
            severity,
            object_type: object.object_type,
            namespace: object.namespace.into(),
            object_id: object.id.to_owned(),
            object_name: object.name.to_owned(),
            job_id: name_if(&[ObjectType::Job]).into(),
            node_name: name_if(&[ObjectType::Node, ObjectType::Server]).to_owned(),
            summary: one_line(summary),
            ..Problem::default()
        };
        Self { problem, grace: Nanos::ZERO, rollback_time: None }
    }

    /// Repeats an open problem whose evidence has been garbage-collected.
    pub(crate) fn repeat(problem: &Problem) -> Self {
        Self { problem: problem.clone(), grace: Nanos::ZERO, rollback_time: None }
    }

    pub(crate) fn cause(mut self, line: impl Display) -> Self {
        let line = one_line(&line.to_string());
        if !line.is_empty() && self.problem.cause.len() < MAX_CAUSES && !self.problem.cause.contains(&line) {
            self.problem.cause.push(line);
        }
        self
    }

    pub(crate) fn causes(self, lines: impl IntoIterator<Item: Display>) -> Self {
        lines.into_iter().fold(self, Self::cause)
    }

    pub(crate) fn next(mut self, step: &str, command: impl Into<String>) -> Self {
        (self.problem.next_step, self.problem.command) = (one_line(step), crate::text::escape(&command.into()));
        self
    }

    pub(crate) fn grace(self, grace: Nanos) -> Self {
        Self { grace, ..self }
    }
}
