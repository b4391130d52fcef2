//! Routes: Scaling.

routes! {
    scaling "Scaling";

    /// Read task group counts and scaling events.
    JobScaling(id): Get "/v1/job/{id*}/scale", Namespace(Cap::ReadJobScaling), Server,
        () => types::JobScaleStatus, [blocking], scaling::status(id).await;

    /// Change a task group's count.
    ScaleJob(id): Put "/v1/job/{id*}/scale", Namespace(Cap::ScaleJob), Server,
        types::JobScaleRequest => types::JobRegisterResponse, [idempotent], scaling::scale(id).await;

    /// List scaling policies.
    ScalingPolicies: Get "/v1/scaling/policies", Namespace(Cap::ListScalingPolicies), Server,
        () => Vec<types::ScalingPolicyListStub>, [list, query("job type")], scaling::policies().await;

    /// Read a scaling policy. Permissions are checked in the policy's namespace.
    ScalingPolicy(id): Get "/v1/scaling/policy/{id}", Handler, Server,
        () => model::job::ScalingPolicy, [blocking], scaling::policy(id).await;

    /// List the machines and scaling events of autoscaled node pools.
    ScalingPools: Get "/v1/scaling/pools", Area(Area::Node, Level::Read), Server,
        () => Vec<model::scaling::PoolScaling>, [blocking], scaling::pools().await;
}
