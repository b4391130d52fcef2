//! Routes: Agent and status.

routes! {
    agent "Agent and status";

    /// Read the agent's configuration and statistics.
    AgentSelf: Get "/v1/agent/self", Area(Area::Agent, Level::Read), Agent,
        () => types::AgentSelf, [], agent::about().await;

    /// List the servers.
    AgentMembers: Get "/v1/agent/members", Area(Area::Node, Level::Read), Server,
        () => types::ServerMembers, [], agent::members().await;

    /// List the RPC addresses of the servers that this agent knows.
    AgentServers: Get "/v1/agent/servers", Area(Area::Agent, Level::Read), Agent,
        () => Vec<String>, [], agent::servers();

    /// Read the health of the agent's server and client. `type` selects one.
    AgentHealth: Get "/v1/agent/health", Public, Agent,
        () => types::AgentHealth, [query("type")], agent::health_reply();

    /// Reload the agent's configuration.
    ReloadAgent: Put "/v1/agent/reload", Area(Area::Agent, Level::Write), Agent,
        () => types::AgentReloaded, [restricted], agent::reload().await;

    /// Read [metrics](metrics.md) as JSON, or as text with `format=prometheus`.
    Metrics: Get "/v1/metrics", Public, Agent,
        () => Raw, [query("format")], metrics::read().await;

    /// Read the leader's RPC address.
    StatusLeader: Get "/v1/status/leader", Public, Server,
        () => String, [], agent::leader();

    /// List the RPC addresses of the Raft peers.
    StatusPeers: Get "/v1/status/peers", Public, Server,
        () => Vec<String>, [], agent::peers();

    /// List regions.
    Regions: Get "/v1/regions", Public, Server,
        () => Vec<String>, [], agent::regions();

    /// Run garbage collection now.
    CollectGarbage: Put "/v1/system/gc", Management, Server,
        () => Value, [], gc::everywhere().await;
}
