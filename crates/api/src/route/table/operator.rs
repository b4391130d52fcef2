//! Routes: CA, root keys and snapshots.

routes! {
    operator "CA, root keys and snapshots";

    /// Read the CAs and the progress of a rotation.
    Authority: Get "/v1/operator/ca", Area(Area::Operator, Level::Read), Server,
        () => types::AuthorityReply, [], authority::status().await;

    /// Start a CA rotation. `force` skips pending agents; `cancel` aborts the first step.
    RotateAuthority: Put "/v1/operator/ca/rotate", Area(Area::Operator, Level::Write), Server,
        () => (), [query("force:bool cancel:bool")], authority::rotate().await;

    /// List root keys, without key material.
    RootKeys: Get "/v1/operator/keyring/keys", Area(Area::Operator, Level::Read), Server,
        () => Vec<types::RootKeyMeta>, [blocking], keyring::list().await;

    /// Create a root key. `full` re-encrypts all data; `publish_time` delays activation; `signing_algorithm` is `ES256` or `RS256`.
    RotateRootKey: Put "/v1/operator/keyring/rotate", Area(Area::Operator, Level::Write), Server,
        () => types::KeyringRotateResponse, [query("full:bool publish_time:int signing_algorithm")], keyring::rotate().await;

    /// Remove an inactive root key. `force` removes one that is in use.
    RemoveRootKey(id): Delete "/v1/operator/keyring/key/{id}", Area(Area::Operator, Level::Write), Server,
        () => (), [query("force:bool")], keyring::remove(id).await;

    /// Download a snapshot of the cluster state.
    SaveSnapshot: Get "/v1/operator/snapshot", Management, Server,
        () => Raw, [query("stale:bool")], snapshot::save().await;

    /// Read the time of the newest scheduled snapshot, and the last error, for each storage target.
    SnapshotStatus: Get "/v1/operator/snapshot/status", Area(Area::Operator, Level::Read), Server,
        () => Vec<crate::snapshot_status::SnapshotTargetStatus>, [], snapshot::status().await;

    /// Restore the snapshot in the body. `force` allows a redacted or foreign one. The present ACL tokens stay, unless the
    /// snapshot is foreign or `revive_tokens` is set. `Warnings` lists those that it brings back.
    RestoreSnapshot: Put "/v1/operator/snapshot", Management, Server,
        Raw => types::SnapshotRestoreResponse, [max_body(crate::MAX_SNAPSHOT_BODY_BYTES), query("force:bool revive_tokens:bool")],
        snapshot::restore().await;

    /// Read whether this is an empty cluster that should be recovered from its backup repository before it gets jobs.
    RecoveryStatus: Get "/v1/operator/recovery", Area(Area::Operator, Level::Read), Server,
        () => crate::recovery::RecoveryStatus, [slow], snapshot::recovery_status().await;

    /// Restore a lost cluster's state and uploads from the backup repository, and list the volumes to restore. Nodes become ineligible.
    Recover: Put "/v1/operator/recovery", Management, Server,
        crate::recovery::RecoveryRequest => crate::recovery::RecoveryPlan, [slow], snapshot::recover().await;
}
