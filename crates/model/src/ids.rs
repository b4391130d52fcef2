//! Identifiers. Each kind has its own type, so that an allocation ID cannot be passed as a node ID.

id! {
    /// A job ID: chosen by the user, unique within its namespace. May contain slashes.
    pub struct JobId;
    /// A namespace name: the scope of job IDs and ACL permissions.
    pub struct Namespace;
    /// A node ID: a UUID that the client generates on first start.
    pub struct NodeId;
    /// An allocation ID: a UUID assigned by the leader.
    pub struct AllocId;
    /// An evaluation ID: a UUID assigned by the leader.
    pub struct EvalId;
    /// A deployment ID: a UUID assigned by the leader.
    pub struct DeploymentId;
    /// A dynamic host volume ID: a UUID assigned by the leader.
    pub struct VolumeId;
}

/// The default namespace.
pub const DEFAULT_NAMESPACE: &str = "default";
/// The default region.
pub const DEFAULT_REGION: &str = "global";
/// The default node pool of nodes and jobs.
pub const DEFAULT_NODE_POOL: &str = "default";
/// The built-in pool that holds every node.
pub const ALL_NODE_POOL: &str = "all";

/// The unique key of a job: its namespace and ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct JobKey {
    /// The job's namespace.
    pub namespace: Namespace,
    /// The job's ID within the namespace.
    pub id: JobId,
}

impl JobKey {
    /// The key of `id` in `namespace`.
    pub fn new(namespace: impl Into<Namespace>, id: impl Into<JobId>) -> Self {
        Self { namespace: namespace.into(), id: id.into() }
    }
}

impl std::fmt::Display for JobKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}@{}", self.id, self.namespace)
    }
}

impl AllocId {
    /// The short ID: the first eight characters.
    pub fn short(&self) -> &str {
        short(self.as_str())
    }
}

/// The first eight characters of an id (or all of it when shorter).
pub fn short(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}

/// The name of an allocation: `job.group[index]`.
pub fn alloc_name(job: &JobId, group: &str, index: u32) -> String {
    format!("{job}.{group}[{index}]")
}

/// The index in an allocation's name, `None` when the name has none.
pub fn alloc_index(name: &str) -> Option<u32> {
    name.strip_suffix(']')?.rsplit_once('[')?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn alloc_names_carry_their_index() {
        let name = alloc_name(&JobId::new("web[1]/x"), "g", 12);
        assert_eq!(name, "web[1]/x.g[12]");
        assert_eq!(alloc_index(&name), Some(12));
        assert_eq!(alloc_index("web.g"), None);
        assert_eq!(alloc_index("web.g[x]"), None);
    }

    #[test]
    fn short_ids_never_split_a_character() {
        assert_eq!(short("0123456789"), "01234567");
        assert_eq!(short("abc"), "abc");
        assert_eq!(short("aaaaaaaé"), "aaaaaaaé");
    }
}
