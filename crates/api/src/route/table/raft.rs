//! Routes: Raft and membership.

routes! {
    raft "Raft and membership";

    /// List the Raft peers.
    RaftConfiguration: Get "/v1/operator/raft/configuration", Area(Area::Operator, Level::Read), Server,
        () => types::RaftConfiguration, [], operator::configuration();

    /// Add a removed server back, given its `id` and `address`.
    RaftAddPeer: Put "/v1/operator/raft/peer", Area(Area::Operator, Level::Write), Server,
        () => (), [query("id address")], operator::add().await;

    /// Remove a server by `id` or `address`.
    RaftRemovePeer: Delete "/v1/operator/raft/peer", Area(Area::Operator, Level::Write), Server,
        () => (), [query("id address")], operator::remove().await;

    /// Transfer leadership, optionally to `id` or `address`.
    RaftTransfer: Put "/v1/operator/raft/transfer-leadership", Area(Area::Operator, Level::Write), Server,
        () => types::LeadershipTransferResponse, [query("id address")], operator::transfer().await;

    /// Read server health and failure tolerance.
    AutopilotHealth: Get "/v1/operator/autopilot/health", Area(Area::Operator, Level::Read), Server,
        () => types::OperatorHealthReply, [], operator::health().await;

    /// Read this server's autopilot settings.
    AutopilotConfiguration: Get "/v1/operator/autopilot/configuration", Area(Area::Operator, Level::Read), Server,
        () => types::AutopilotConfig, [], operator::autopilot_config();

    /// Create a single-use join token. Body: `Role` (`server` or `client`) and `TTL`.
    JoinToken: Put "/v1/operator/join-token", Management, Server,
        types::JoinTokenRequest => types::JoinTokenResponse, [], operator::join_token().await;

    /// Revoke a client's certificate permanently.
    RevokeNode(id): Put "/v1/operator/node/{id}/revoke", Area(Area::Operator, Level::Write), Server,
        () => (), [], operator::revoke(id).await;

    /// Read the cluster version, whether an upgrade can be finalized, and the outdated clients.
    UpgradeStatus: Get "/v1/operator/upgrade", Area(Area::Operator, Level::Read), Server,
        () => crate::upgrade::UpgradeStatus, [], upgrade::status().await;

    /// Raise the cluster version to that of the upgraded servers. They cannot be rolled back afterwards.
    FinalizeUpgrade: Put "/v1/operator/upgrade/finalize", Area(Area::Operator, Level::Write), Server,
        () => crate::upgrade::UpgradeStatus, [], upgrade::finalize().await;
}
