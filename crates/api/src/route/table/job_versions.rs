//! Routes: job versions and dependencies.

routes! {
    job_versions "Jobs";

    /// Register an earlier version of a job as a new version.
    RevertJob(id): Put "/v1/job/{id*}/revert", Namespace(Cap::RevertJob), Server,
        types::JobRevertRequest => types::JobRegisterResponse, [idempotent], job_versions::revert(id).await;

    /// Set whether a job version is stable, and so a target of `auto_revert`.
    SetJobStability(id): Put "/v1/job/{id*}/stable", Namespace(Cap::StableJob), Server,
        types::JobStabilityRequest => types::JobVersionUpdateResponse, [idempotent], job_versions::set_stable(id).await;

    /// Tag a job version, which exempts it from garbage collection.
    TagJobVersion(id, name): Put "/v1/job/{id*}/versions/{name}/tag", Namespace(Cap::TagJobVersion), Server,
        types::TagVersionRequest => types::JobVersionUpdateResponse, [idempotent], job_versions::tag(id, name).await;

    /// Remove a tag.
    UntagJobVersion(id, name): Delete "/v1/job/{id*}/versions/{name}/tag", Namespace(Cap::TagJobVersion), Server,
        () => types::JobVersionUpdateResponse, [idempotent], job_versions::untag(id, name).await;

    /// List a job's `depends_on` blocks and whether they are met.
    JobDependencies(id): Get "/v1/job/{id*}/depends-on", Namespace(Cap::ReadJob), Server,
        () => Vec<model::dependency::DependencyStatus>, [blocking], dependencies::of_job(id).await;
}
