//! Problems that the servers report, the silences that suppress their notifications, and queued notifications.

use crate::{AllocId, JobId, Namespace, Timestamp};

string_enum! {
    /// How urgent a problem is. `critical` means that something is down or data is at risk.
    pub enum Severity { Warning = "warning", Critical = "critical" }
    /// The type of object that has a problem.
    pub enum ObjectType {
        Job = "job", Hostname = "hostname", Node = "node", Server = "server", Cluster = "cluster", Receiver = "receiver", Volume = "volume",
    }
    /// What a notification announces.
    pub enum NotificationStatus { Firing = "firing", Resolved = "resolved", Test = "test" }
    /// The state of a batch job, or of one run of a periodic or parameterized job.
    pub enum RunStatus { Pending = "pending", Running = "running", Succeeded = "succeeded", Failed = "failed", Stopped = "stopped" }
}

wire! {
    /// Something that needs an operator's attention.
    pub struct Problem {
        /// Starts with the object type and a slash. It stays the same while the problem lasts, even if the kind changes.
        "ID" id: String,
        /// Such as `service-down`. Later versions may add kinds.
        "Kind" kind: String,
        "Severity" severity: Severity,
        "ObjectType" object_type: ObjectType,
        /// Empty for objects outside namespaces.
        "Namespace" namespace: Namespace,
        "ObjectID" object_id: String,
        "ObjectName" object_name: String,
        /// The job that has the problem, or that declares the host name.
        "JobID" job_id: JobId,
        /// The machine that has the problem or, by being down or drained, causes it.
        "NodeName" node_name: String,
        "Summary" summary: String,
        "Cause" cause: Vec<String>,
        "NextStep" next_step: String,
        /// A shell command for the next step, if there is one.
        "Command" command: String,
        /// The start of a failing check's output.
        "CheckOutput" check_output: String,
        /// The allocation and task whose logs explain the problem.
        "AllocID" alloc_id: AllocId,
        "Task" task: String,
        "StartTime" start_time: Timestamp,
        /// Null while the problem is open.
        "EndTime" end_time: Option<Timestamp>,
        /// Why the problem ended, if not by recovery.
        "Resolution" resolution: String,
        "Silenced" silenced: bool,
        /// Null until a notification covers the problem.
        "Notified" notified: Option<Notified>,
        "ModifyIndex" modify_index: u64,
    }

    /// The notification that covers a problem.
    pub struct Notified {
        "Time" time: Timestamp,
        "Severity" severity: Severity,
        /// Problems of one incident share their recovery message.
        "Incident" incident: String,
    }

    /// Suppresses the notifications of the problems that match all of its non-empty selectors.
    pub struct Silence {
        "ID" id: String,
        "Namespace" namespace: Namespace,
        "JobID" job_id: JobId,
        "NodeName" node_name: String,
        "Kind" kind: String,
        "Comment" comment: String,
        /// The name of the token that created it.
        "CreatedBy" created_by: String,
        "EndTime" end_time: Timestamp,
        "ModifyIndex" modify_index: u64,
    }

    /// A message that waits for delivery to one receiver.
    pub struct Notification {
        "ID" id: String,
        "Receiver" receiver: String,
        /// The position in the receiver's queue.
        "Sequence" sequence: u64,
        "Status" status: NotificationStatus,
        "Time" time: Timestamp,
        /// A recovery also lists the problems of its incident that are still open.
        "Problems" problems: Vec<Problem>,
        /// How many more problems the message stands for.
        "Omitted" omitted: u64,
        /// How many earlier messages were dropped from the full queue.
        "Dropped" dropped: u64,
        /// The addresses that lack the message, once others have it. Until then it is empty.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "Pending" pending: Vec<String>,
        "ModifyIndex" modify_index: u64,
    }

    /// One run of a periodic or parameterized job.
    pub struct Run {
        "JobID" job_id: JobId,
        "Status" status: RunStatus,
        "StartTime" start_time: Timestamp,
        "EndTime" end_time: Option<Timestamp>,
    }

    /// A host name that a job declares for ingress.
    pub struct Hostname {
        "Hostname" hostname: String,
        "Namespace" namespace: Namespace,
        "JobID" job_id: JobId,
        "Service" service: String,
        /// Null if the cluster has no usable certificate.
        "Certificate" certificate: Option<HostnameCertificate>,
        /// Why a stored certificate is unusable.
        "Error" error: String,
    }

    /// The TLS certificate of a host name.
    pub struct HostnameCertificate {
        "NotBefore" not_before: Timestamp,
        "NotAfter" not_after: Timestamp,
        /// Whether an ingress node obtained it and renews it, as opposed to an operator.
        "Automatic" automatic: bool,
    }
}

impl Problem {
    /// Whether the problem has not ended.
    pub fn is_open(&self) -> bool {
        self.end_time.is_none()
    }

    /// Whether a whole machine has stopped working, which other problems follow from.
    pub fn is_machine_failure(&self) -> bool {
        ["node-down", "disk-failing"].contains(&self.kind.as_str())
    }
}

/// Each problem that follows from no other, with its effects. Failed machines come first; otherwise the order stays.
///
/// The effects of a failed machine are the problems that name it, and the other problems of their jobs. The UI has the same rule.
pub fn by_cause(problems: &[Problem]) -> Vec<(&Problem, Vec<&Problem>)> {
    let (causes, mut rest): (Vec<_>, Vec<_>) = problems.iter().partition(|problem| problem.is_machine_failure());
    let mut all = Vec::new();
    for cause in causes {
        let names_it = |problem: &Problem| !cause.node_name.is_empty() && problem.node_name == cause.node_name;
        let is_hit = |problem: &Problem| {
            let is_same_job = |other: &Problem| (&other.namespace, &other.job_id) == (&problem.namespace, &problem.job_id);
            problem.node_name.is_empty() && !problem.job_id.is_empty() && problems.iter().any(|other| names_it(other) && is_same_job(other))
        };
        all.push((cause, rest.extract_if(.., |problem| names_it(problem) || is_hit(problem)).collect()));
    }
    all.extend(rest.into_iter().map(|problem| (problem, Vec::new())));
    all
}

impl Silence {
    /// Whether the silence applies to `problem` at `now`.
    pub fn covers(&self, problem: &Problem, now: Timestamp) -> bool {
        let selectors = [
            (self.namespace.as_str(), problem.namespace.as_str()),
            (self.job_id.as_str(), problem.job_id.as_str()),
            (&self.node_name, &problem.node_name),
            (&self.kind, &problem.kind),
        ];
        now < self.end_time && selectors.iter().all(|(wanted, actual)| wanted.is_empty() || wanted == actual)
    }
}
