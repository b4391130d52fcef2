//! Child jobs: the runs of periodic and parameterized jobs.

use crate::{Allocation, Job, JobId, JobKey, StringMap, declared::OWNER_KEY, job::ParameterizedJobConfig, report::quoted};

/// The text that follows the parent's ID in the ID of a dispatched job.
pub const DISPATCH_INFIX: &str = "/dispatch-";
/// The text that follows the parent's ID in the ID of a periodic child job.
pub const PERIODIC_INFIX: &str = "/periodic-";
/// Node attribute set by clients that can write dispatch payloads and give a child job access to its parent's variables.
pub const CHILD_JOBS_ATTRIBUTE: &str = "floe.child_jobs";
/// Maximum size of a dispatch payload.
pub const MAX_PAYLOAD_BYTES: usize = 16 << 10;
/// Maximum total size of the metadata values in a dispatch request.
pub const MAX_DISPATCH_META_BYTES: usize = 64 << 10;

impl Job {
    /// The key of the job that launched this one.
    pub fn parent_key(&self) -> Option<JobKey> {
        (!self.parent_id.is_empty()).then(|| JobKey::new(self.namespace.clone(), self.parent_id.as_str()))
    }

    /// The ID of the job that a user submitted: this job's own ID or, for a child job, its ancestor's. Access to secrets is based on this
    /// ID.
    pub fn submitted_id(&self) -> &str {
        if self.parent_id.is_empty() {
            return self.id.as_str();
        }
        let is_launch = self.id.as_str().strip_prefix(&self.parent_id).is_some_and(|rest| rest.starts_with(PERIODIC_INFIX));
        match self.parent_id.rsplit_once(DISPATCH_INFIX) {
            Some((grandparent, _)) if is_launch && self.dispatched => grandparent,
            _ => &self.parent_id,
        }
    }

    /// Whether the job can be dispatched.
    pub fn is_parameterized(&self) -> bool {
        self.parameterized_job.is_some() && !self.dispatched
    }

    /// Whether the job's periodic schedule is active. A parameterized job's schedule applies only to its dispatched children.
    pub fn is_scheduled(&self) -> bool {
        !self.stop && !self.is_parameterized() && self.periodic.as_ref().is_some_and(|periodic| periodic.enabled != Some(false))
    }

    /// Creates a child job: a copy of this job with `suffix` appended to the ID.
    #[must_use]
    pub fn child(&self, suffix: &str) -> Job {
        let id = format!("{}{suffix}", self.id);
        let mut child = Job { id: id.as_str().into(), name: id, parent_id: self.id.to_string(), ..self.clone() };
        crate::change::clear_server_fields(&mut child);
        child.release.clone_from(&self.release);
        child.dispatch_idempotency_token.clear();
        child.meta.remove(OWNER_KEY);
        child
    }
}

impl Allocation {
    /// [`Job::submitted_id`] of the allocation's job.
    pub fn submitted_job_id(&self) -> JobId {
        self.job.as_deref().filter(|job| !job.parent_id.is_empty()).map_or_else(|| self.job_id.clone(), |job| job.submitted_id().into())
    }
}

impl ParameterizedJobConfig {
    /// Validates the payload and metadata of a dispatch request.
    ///
    /// # Errors
    /// Names the first argument that is missing or not allowed.
    pub fn check(&self, has_payload: bool, meta: &StringMap) -> Result<(), String> {
        match (self.payload.as_str(), has_payload) {
            ("required", false) => return Err("the job requires a payload".to_owned()),
            ("forbidden", true) => return Err("the job forbids a payload".to_owned()),
            _ => {}
        }
        if let Some(key) = meta.keys().find(|key| !self.meta_required.contains(key) && !self.meta_optional.contains(key)) {
            return Err(format!("metadata key {} is not in the job's meta_required or meta_optional", quoted(key)));
        }
        let missing: Vec<_> = self.meta_required.iter().filter(|key| !meta.contains_key(*key)).map(|key| quoted(key)).collect();
        if missing.is_empty() { Ok(()) } else { Err(format!("required metadata is missing: {}", missing.join(", "))) }
    }
}
