//! Routes: CSI.

routes! {
    csi "CSI";

    /// List CSI volumes; also served as `/v1/volumes?type=csi`. Parameters: `node_id`, `plugin_id`.
    CsiVolumes: Get "/v1/volumes/csi", Namespace(Cap::CsiListVolume), Server,
        () => Vec<types::CsiVolumeDetails>, [list, query("type node_id plugin_id")], csi::list().await;

    /// Read a volume and its claims.
    CsiVolume(id): Get "/v1/volume/csi/{id}", Namespace(Cap::CsiReadVolume), Server,
        () => types::CsiVolumeDetails, [blocking], csi::read(id).await;

    /// Register a volume that exists at the provider, or update or expand it.
    RegisterCsiVolume(id): Put "/v1/volume/csi/{id}", Namespace(Cap::CsiWriteVolume), Server,
        types::CsiVolumes => types::CsiVolumes, [slow], csi::put(id, VolumeOperation::Register).await;

    /// Create a volume at the provider, or update or expand it.
    CreateCsiVolume(id): Put "/v1/volume/csi/{id}/create", Namespace(Cap::CsiWriteVolume), Server,
        types::CsiVolumes => types::CsiVolumes, [slow], csi::put(id, VolumeOperation::Create).await;

    /// Remove a volume from the cluster and keep its data. `force` drops the claims of terminal allocations without detaching.
    DeregisterCsiVolume(id): Delete "/v1/volume/csi/{id}", Namespace(Cap::CsiWriteVolume), Server,
        () => Value, [query("force:bool")], csi::deregister(id).await;

    /// Delete a volume and its data.
    DeleteCsiVolume(id): Delete "/v1/volume/csi/{id}/delete", Namespace(Cap::CsiWriteVolume), Server,
        () => Value, [slow], csi::delete(id).await;

    /// Drop the claims of terminal allocations on `node`, and begin to detach the volume from it.
    DetachCsiVolume(id): Delete "/v1/volume/csi/{id}/detach", Namespace(Cap::CsiWriteVolume), Server,
        () => Value, [query("node")], csi::detach(id).await;

    /// Create a snapshot of a volume.
    CreateCsiSnapshot: Put "/v1/volumes/snapshot", Namespace(Cap::CsiWriteVolume), Server,
        types::CsiSnapshots => types::CsiSnapshots, [slow], csi::create_snapshot().await;

    /// List a plugin's snapshots, of all namespaces. Also needs `plugin:read`.
    CsiSnapshots: Get "/v1/volumes/snapshot", Namespace(Cap::CsiListVolume), Server,
        () => types::CsiSnapshots, [slow, query("plugin_id per_page next_token")], csi::snapshots().await;

    /// Delete a snapshot. Also needs `plugin:read`.
    DeleteCsiSnapshot: Delete "/v1/volumes/snapshot", Namespace(Cap::CsiWriteVolume), Server,
        () => Value, [slow, query("plugin_id snapshot_id")], csi::delete_snapshot().await;

    /// List plugins.
    CsiPlugins: Get "/v1/plugins", Area(Area::Plugin, Level::List), Server,
        () => Vec<types::CsiPlugin>, [list, query("type")], csi::plugins().await;

    /// Read a plugin.
    CsiPlugin(id): Get "/v1/plugin/csi/{id}", Area(Area::Plugin, Level::Read), Server,
        () => types::CsiPlugin, [blocking], csi::plugin(id).await;
}
