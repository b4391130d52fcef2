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

    /// Stream this agent's log at `log_level`, whatever its own level. `log_json` and `plain` select the format.
    Monitor: Get "/v1/agent/monitor", Area(Area::Agent, Level::Read), Agent,
        () => Lines<types::MonitorFrame>, [restricted, query("log_level log_json:bool plain:bool node_id server_id")], monitor::stream();

    /// List this server's scheduler workers.
    SchedulerWorkers: Get "/v1/agent/schedulers", Area(Area::Agent, Level::Read), Agent,
        () => types::Workers, [], workers::list();

    /// Read the size and job types of this server's worker pool.
    SchedulerWorkerConfig: Get "/v1/agent/schedulers/config", Area(Area::Agent, Level::Read), Agent,
        () => types::WorkerConfig, [], workers::config();

    /// Change this server's worker pool until the agent restarts.
    SetSchedulerWorkerConfig: Put "/v1/agent/schedulers/config", Area(Area::Agent, Level::Write), Agent,
        types::WorkerConfig => types::WorkerConfig, [restricted], workers::configure();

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
