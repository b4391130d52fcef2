//! Routes: child jobs.

routes! {
    children "Jobs";

    /// Dispatch a parameterized job. A repeated `idempotency_token` returns the existing child.
    DispatchJob(id): Put "/v1/job/{id*}/dispatch", Namespace(Cap::DispatchJob), Server,
        types::JobDispatchRequest => types::JobDispatchResponse, [idempotent], children::dispatch(id).await;

    /// Dispatch a parameterized job with the request body as its payload.
    DispatchPayload(id): Put "/v1/job/{id*}/dispatch/payload", Namespace(Cap::DispatchJob), Server,
        Raw => types::JobDispatchResponse, [idempotent], children::dispatch_payload(id).await;

    /// Read when a periodic job is next launched.
    NextPeriodicLaunch(id): Get "/v1/job/{id*}/periodic/next", Namespace(Cap::ReadJob), Server,
        () => types::PeriodicStatus, [blocking], children::next_launch(id).await;

    /// List the newest 25 runs of a periodic or parameterized job with their outcomes, newest first. `all` lists every run.
    JobRuns(id): Get "/v1/job/{id*}/periodic/runs", Namespace(Cap::ReadJob), Server,
        () => Vec<model::problem::Run>, [blocking, query("all:bool")], children::runs(id).await;

    /// Launch a periodic job now.
    ForcePeriodicJob(id): Put "/v1/job/{id*}/periodic/force", Namespace(Cap::ForcePeriodicJob), Server,
        () => types::JobDispatchResponse, [idempotent], children::force(id).await;
}
