//! Routes: namespaces, node pools and the scheduler's settings.

routes! {
    tenancy "Namespaces, node pools and scheduling";

    /// List the namespaces in which the token has any capability.
    Namespaces: Get "/v1/namespaces", Handler, Server,
        () => Vec<model::tenancy::NamespaceSpec>, [list], tenancy::namespaces().await;

    /// Read a namespace. Needs any capability in it.
    ReadNamespace(name): Get "/v1/namespace/{name}", Handler, Server,
        () => model::tenancy::NamespaceSpec, [blocking], tenancy::namespace(name).await;

    /// Create or replace the namespace in the body.
    PutNamespace: Put "/v1/namespace", Management, Server,
        model::tenancy::NamespaceSpec => Value, [idempotent], tenancy::put_namespace(String::new()).await;

    /// Create or replace a namespace.
    UpdateNamespace(name): Put "/v1/namespace/{name}", Management, Server,
        model::tenancy::NamespaceSpec => Value, [idempotent], tenancy::put_namespace(name).await;

    /// Delete an unused namespace and its dead jobs.
    DeleteNamespace(name): Delete "/v1/namespace/{name}", Management, Server,
        () => Value, [idempotent], tenancy::delete_namespace(name).await;

    /// List the node pools that the token may read.
    NodePools: Get "/v1/node/pools", Handler, Server,
        () => Vec<model::tenancy::NodePool>, [list], tenancy::pools().await;

    /// Read a node pool. Needs `read` on the pool.
    NodePool(name): Get "/v1/node/pool/{name}", Handler, Server,
        () => model::tenancy::NodePool, [blocking], tenancy::pool(name).await;

    /// Create or replace the node pool in the body. Needs `write` on the pool.
    PutNodePool: Put "/v1/node/pools", Handler, Server,
        model::tenancy::NodePool => Value, [idempotent], tenancy::put_pool(String::new()).await;

    /// Create or replace a node pool. Needs `write` on the pool.
    UpdateNodePool(name): Put "/v1/node/pool/{name}", Handler, Server,
        model::tenancy::NodePool => Value, [idempotent], tenancy::put_pool(name).await;

    /// Delete an unused node pool. Needs `delete` on the pool.
    DeleteNodePool(name): Delete "/v1/node/pool/{name}", Handler, Server,
        () => Value, [idempotent], tenancy::delete_pool(name).await;

    /// List the nodes of a pool. Needs `node:read`, and `read` on the pool.
    NodePoolNodes(name): Get "/v1/node/pool/{name}/nodes", Handler, Server,
        () => Vec<types::NodeListStub>, [list], tenancy::pool_nodes(name).await;

    /// List the jobs of a pool that the token may list. Needs `read` on the pool.
    NodePoolJobs(name): Get "/v1/node/pool/{name}/jobs", Handler, Server,
        () => Vec<types::JobListStub>, [list], tenancy::pool_jobs(name).await;

    /// Read the scheduler's settings.
    SchedulerConfig: Get "/v1/operator/scheduler/configuration", Area(Area::Operator, Level::Read), Server,
        () => types::SchedulerConfigResponse, [blocking], scheduler_config::read().await;

    /// Replace the scheduler's settings. With `cas`, only if their modify index matches.
    SetSchedulerConfig: Put "/v1/operator/scheduler/configuration", Area(Area::Operator, Level::Write), Server,
        model::scheduler_config::SchedulerConfig => types::SchedulerUpdateResponse, [query("cas:int")], scheduler_config::update().await;
}
