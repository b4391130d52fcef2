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
}
