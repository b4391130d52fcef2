//! Routes: Jobs.

routes! {
    jobs "Jobs";

    /// List jobs. `meta` includes their metadata.
    Jobs: Get "/v1/jobs", Namespace(Cap::ListJobs), Server,
        () => Vec<types::JobListStub>, [list, query("meta:bool")], jobs::list().await;

    /// Register or update the job in the body's `Job` field.
    RegisterJob: Put "/v1/jobs", Namespace(Cap::RegisterJob), Server,
        types::JobRegisterRequest => types::JobRegisterResponse,
        [idempotent, max_body(crate::MAX_JOB_BODY_BYTES)],
        jobs::register(None).await;

    /// Convert the job file in `JobHCL` to JSON.
    ParseJob: Put "/v1/jobs/parse", Namespace(Cap::ParseJob), Server,
        types::JobsParseRequest => model::Job, [max_body(crate::MAX_JOB_BODY_BYTES)], jobs::parse();

    /// Validate a job without registering it. `app` names the app that would release it, whose variable it may then read.
    ValidateJob: Put "/v1/validate/job", Namespace(Cap::ParseJob), Server,
        types::JobValidateRequest => types::JobValidateResponse, [max_body(crate::MAX_JOB_BODY_BYTES), query("app")], jobs::validate();

    /// Read a job. `waiting` prefers a version that a release has yet to register, whose `JobModifyIndex` is 0.
    Job(id): Get "/v1/job/{id*}", Namespace(Cap::ReadJob), Server,
        () => model::Job, [blocking, query("waiting:bool")], jobs::read(id).await;

    /// Register or update this job.
    UpdateJob(id): Put "/v1/job/{id*}", Namespace(Cap::RegisterJob), Server,
        types::JobRegisterRequest => types::JobRegisterResponse,
        [idempotent, max_body(crate::MAX_JOB_BODY_BYTES)],
        jobs::register(Some(id)).await;

    /// Stop a job. Parameters: `purge`, `no_shutdown_delay`, `eval_priority`, and `global` for all regions of a multiregion job.
    DeleteJob(id): Delete "/v1/job/{id*}", Namespace(Cap::DeregisterJob), Server,
        () => types::JobDeregisterResponse,
        [idempotent, query("purge:bool no_shutdown_delay:bool eval_priority:int global:bool")],
        jobs::stop(id).await;

    /// Preview the changes and placements of a job update.
    PlanJob(id): Put "/v1/job/{id*}/plan", Namespace(Cap::PlanJob), Server,
        types::JobPlanRequest => types::JobPlanResponse, [max_body(crate::MAX_JOB_BODY_BYTES)], plan::plan(id).await;

    /// Create a new evaluation of a job.
    EvaluateJob(id): Put "/v1/job/{id*}/evaluate", Namespace(Cap::EvaluateJob), Server,
        types::JobEvaluateRequest => types::JobDeregisterResponse, [idempotent], jobs::evaluate(id).await;

    /// Read allocation counts by task group and status.
    JobSummary(id): Get "/v1/job/{id*}/summary", Namespace(Cap::ReadJob), Server,
        () => model::job::JobSummary, [blocking], jobs::summary(id).await;

    /// Read the role and lag of each instance in the groups with roles, and the state of the archives.
    JobFailover(id): Get "/v1/failover/{id*}", Namespace(Cap::ReadJob), Server,
        () => Vec<model::managed_database::ReplicatedGroup>, [], failover::status(id).await;

    /// Ask a database's primary to hand over, copy a standby again, or force a member to become the primary. The last two also need
    /// `host-volume-delete`.
    ChangeFailover(id): Put "/v1/failover/{id*}", Namespace(Cap::AllocLifecycle), Server,
        types::FailoverRequest => Vec<model::managed_database::ReplicatedGroup>, [], failover::act(id).await;

    /// Read the version history. `diffs` adds the changes between versions, or from `diff_version` or `diff_tag`.
    JobVersions(id): Get "/v1/job/{id*}/versions", Namespace(Cap::ReadJob), Server,
        () => types::JobVersionsResponse, [blocking, query("diffs:bool diff_version:int diff_tag")], jobs::versions(id).await;

    /// Read the source file of the job version given by `version`.
    JobSubmission(id): Get "/v1/job/{id*}/submission", Namespace(Cap::ReadJob), Server,
        () => model::job::JobSubmission, [blocking, query("version:int")], jobs::submission(id).await;

    /// List a job's allocations. `all` includes earlier jobs with the same ID.
    JobAllocations(id): Get "/v1/job/{id*}/allocations", Namespace(Cap::ReadJob), Server,
        () => Vec<types::AllocationListStub>, [list, query("all:bool")], allocs::of_job(id).await;

    /// List a job's evaluations.
    JobEvaluations(id): Get "/v1/job/{id*}/evaluations", Namespace(Cap::ReadJob), Server,
        () => Vec<model::Evaluation>, [list], evals::of_job(id).await;

    /// List a job's deployments. `all` includes earlier jobs with the same ID.
    JobDeployments(id): Get "/v1/job/{id*}/deployments", Namespace(Cap::ReadJob), Server,
        () => Vec<model::Deployment>, [list, query("all:bool")], deployments::of_job(id).await;

    /// Read a job's latest deployment.
    JobDeployment(id): Get "/v1/job/{id*}/deployment", Namespace(Cap::ReadJob), Server,
        () => Option<model::Deployment>, [blocking], deployments::latest_of_job(id).await;

    /// List a job's service registrations.
    JobServices(id): Get "/v1/job/{id*}/services", Namespace(Cap::ReadJob), Server,
        () => Vec<model::ServiceRegistration>, [list], services::of_job(id).await;

    /// List a job's actions.
    JobActions(id): Get "/v1/job/{id*}/actions", Namespace(Cap::ReadJob), Server,
        () => Vec<types::JobAction>, [blocking], actions::list(id).await;

    /// Run the action named by `action` over a WebSocket.
    RunAction(id): Get "/v1/job/{id*}/action", Namespace(Cap::AllocExec), Server,
        node::ExecInput => node::ExecOutput,
        [restricted, websocket, query("action allocID group task tty:bool ws_handshake:bool")],
        websocket_only(id);
}
