//! Routes: Nodes.

routes! {
    nodes "Nodes";

    /// List nodes. Parameters: `resources`, `os`.
    Nodes: Get "/v1/nodes", Area(Area::Node, Level::Read), Server,
        () => Vec<types::NodeListStub>, [list, query("resources:bool os:bool")], nodes::list().await;

    /// Read a node.
    Node(id): Get "/v1/node/{id}", Area(Area::Node, Level::Read), Server,
        () => types::NodeDetails, [blocking], nodes::read(id).await;

    /// List a node's allocations.
    NodeAllocations(id): Get "/v1/node/{id}/allocations", Area(Area::Node, Level::Read), Server,
        () => Vec<types::AllocationDetails>, [list], allocs::of_node(id).await;

    /// Start, update or cancel a drain.
    DrainNode(id): Put "/v1/node/{id}/drain", Area(Area::Node, Level::Write), Server,
        types::NodeDrainRequest => types::NodeUpdateResponse, [idempotent], nodes::drain(id).await;

    /// Set a node's scheduling eligibility.
    NodeEligibility(id): Put "/v1/node/{id}/eligibility", Area(Area::Node, Level::Write), Server,
        types::NodeEligibilityRequest => types::NodeUpdateResponse, [idempotent], nodes::eligibility(id).await;

    /// Evaluate all system jobs, and the jobs that have allocations on a node.
    EvaluateNode(id): Put "/v1/node/{id}/evaluate", Area(Area::Node, Level::Write), Server,
        () => types::NodeUpdateResponse, [], nodes::evaluate(id).await;

    /// Delete a node and replace its allocations. An agent that is still running registers again.
    PurgeNode(id): Put "/v1/node/{id}/purge", Area(Area::Node, Level::Write), Server,
        () => types::NodeUpdateResponse, [restricted], nodes::purge(id).await;

    /// Read the resource usage of this host, or of `node_id`.
    ClientStats: Get "/v1/client/stats", Area(Area::Node, Level::Read), Node,
        () => node::HostStats, [query("node_id")], usage::of_host().await;

    /// Read the metadata of this node, or of `node_id`.
    ClientMetadata: Get "/v1/client/metadata", Area(Area::Node, Level::Read), Node,
        () => node::NodeMetadata, [query("node_id")], metadata::read().await;

    /// Set or unset dynamic node metadata.
    SetClientMetadata: Put "/v1/client/metadata", Area(Area::Node, Level::Write), Node,
        node::NodeMetadataRequest => node::NodeMetadata, [restricted, query("node_id")], metadata::change().await;

    /// Delete the directories of terminal allocations on this node, or on `node_id`. `GET` also works.
    ClientGc: Put "/v1/client/gc", Area(Area::Node, Level::Write), Node,
        () => Value, [restricted, query("node_id"), aliases(&[(Method::Get, "/v1/client/gc")])], gc::all().await;

    /// Delete the cached images that no task uses on this node, or on `node_id`.
    ClientImageGc: Put "/v1/client/images/gc", Area(Area::Node, Level::Write), Node,
        () => Value, [restricted, query("node_id")], gc::images().await;

    /// Read a file of the Nix binary cache that the nodes' stores form.
    ClientPackages(file): Get "/v1/client/nix/{file*}", LocalOrMember, Owner,
        () => Raw, [], packages::read(file).await;

    /// List the nodes that could run one of the jobs, but can get one of its store paths only by a NixOS switch.
    MissingPackages: Put "/v1/nodes/missing-packages", Management, Server,
        crate::packages::MissingPackagesRequest => Vec<crate::packages::MissingPackage>, [slow], missing_packages::list().await;

    /// Predict [what the loss of each machine would cost](../guide/three-machines.md#ask-what-a-loss-would-cost). It lists the sites and
    /// volumes of the namespaces with `read-job`, for the servers and the 20 nodes with the most allocations.
    MachineLosses: Get "/v1/operator/losses", Area(Area::Node, Level::Read), Server,
        () => Vec<floe_model::survival::MachineLoss>, [], survival::losses().await;
}
