//! Routes: Deployments.

routes! {
    deployments "Deployments";

    /// List deployments.
    Deployments: Get "/v1/deployments", Namespace(Cap::ReadJob), Server,
        () => Vec<model::Deployment>, [list], deployments::list().await;

    /// Read a deployment.
    Deployment(id): Get "/v1/deployment/{id}", Deployment(Cap::ReadJob), Server,
        () => model::Deployment, [blocking], deployments::read(id).await;

    /// List a deployment's allocations.
    DeploymentAllocations(id): Get "/v1/deployment/allocations/{id}", Deployment(Cap::ReadJob), Server,
        () => Vec<types::AllocationListStub>, [list], allocs::of_deployment(id).await;

    /// Promote a deployment's canaries.
    PromoteDeployment(id): Put "/v1/deployment/promote/{id}", Deployment(Cap::PromoteDeployment), Server,
        types::DeploymentPromoteRequest => types::DeploymentUpdateResponse, [idempotent], rollouts::promote(id).await;

    /// Fail a deployment. With `auto_revert`, the job returns to its latest stable version.
    FailDeployment(id): Put "/v1/deployment/fail/{id}", Deployment(Cap::FailDeployment), Server,
        () => types::DeploymentUpdateResponse, [idempotent], rollouts::fail(id).await;

    /// Pause or resume a deployment.
    PauseDeployment(id): Put "/v1/deployment/pause/{id}", Deployment(Cap::PauseDeployment), Server,
        types::DeploymentPauseRequest => types::DeploymentUpdateResponse, [idempotent], rollouts::pause(id).await;

    /// Set the health of a deployment's allocations. An unhealthy one fails the deployment.
    SetAllocationHealth(id): Put "/v1/deployment/allocation-health/{id}", Deployment(Cap::SetAllocHealth), Server,
        types::DeploymentAllocHealthRequest => types::DeploymentUpdateResponse, [idempotent], rollouts::set_health(id).await;

    /// Mark a blocked multiregion deployment as successful in this region.
    UnblockDeployment(id): Put "/v1/deployment/unblock/{id}", Deployment(Cap::UnblockDeployment), Server,
        () => types::DeploymentUpdateResponse, [], rollouts::unblock(id).await;
}
