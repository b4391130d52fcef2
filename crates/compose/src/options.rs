//! What a conversion does, by what its jobs are for. No other module knows the modes.

/// The choices in which a release and the kinds of job files differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Routes, shared networks and Compose's restart default are carried over. They can change groups and variable paths.
    pub(crate) all_keys: bool,
    /// The cluster runs the `compose` block and loopback ports.
    pub(crate) compose_block: bool,
    /// Otherwise one job has a group for each service, and each one-shot service is a batch job.
    pub(crate) job_per_service: bool,
    /// Otherwise Compose builds them.
    pub(crate) builds_images: bool,
    /// Images are looked up, and named by digest.
    pub(crate) pins_images: bool,
    /// Mounted paths are pushed. Otherwise they become templates or empty volumes.
    pub(crate) copies_files: bool,
    /// Secrets are read, and get numbered keys for rollbacks.
    pub(crate) stores_secrets: bool,
    /// The caller chooses the node and checks its settings.
    pub(crate) checks_node: bool,
    /// Nobody reviews the jobs, so what may be a mistake is refused or named.
    pub(crate) is_strict: bool,
}

impl Options {
    /// For `floe deploy`.
    pub const RELEASE: Self = Self {
        all_keys: true,
        compose_block: true,
        job_per_service: true,
        builds_images: true,
        pins_images: true,
        copies_files: true,
        stores_secrets: true,
        checks_node: true,
        is_strict: true,
    };

    /// For the files of `floe job convert`, with or without `-full`. `is_upgraded` says that the cluster is known to run the `compose` block.
    pub fn job_files(is_full: bool, is_upgraded: bool) -> Self {
        Self { all_keys: is_full, compose_block: is_upgraded, ..Self::default() }
    }
}
