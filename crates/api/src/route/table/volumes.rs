//! Routes: Host volumes.

routes! {
    volumes "Host volumes";

    /// List dynamic host volumes. Parameters: `type`, `node_id`, `node_pool`, `plugin_id`.
    Volumes: Get "/v1/volumes", Namespace(Cap::HostVolumeRead), Server,
        () => Vec<types::HostVolumeStub>, [list, query("type node_id node_pool plugin_id")], volumes::list().await;

    /// Create or update a volume.
    CreateHostVolume: Put "/v1/volume/host/create", Namespace(Cap::HostVolumeCreate), Server,
        types::HostVolumeRequest => types::HostVolumeResponse, [], volumes::put(VolumeOperation::Create).await;

    /// Register an existing directory as a volume.
    RegisterHostVolume: Put "/v1/volume/host/register", Namespace(Cap::HostVolumeRegister), Server,
        types::HostVolumeRequest => types::HostVolumeResponse, [], volumes::put(VolumeOperation::Register).await;

    /// Read a volume and its allocations.
    HostVolume(id): Get "/v1/volume/host/{id}", Namespace(Cap::HostVolumeRead), Server,
        () => types::HostVolumeDetails, [blocking], volumes::read(id).await;

    /// Delete a volume and, unless it was registered, its data. `force` drops the record even if the node is gone.
    DeleteHostVolume(id): Delete "/v1/volume/host/{id}", Namespace(Cap::HostVolumeDelete), Server,
        () => Value, [query("force:bool"), aliases(&[(Method::Delete, "/v1/volume/host/{id}/delete")])], volumes::delete(id).await;

    /// List volume claims. Parameters: `job_id`, `task_group`, `volume_name`.
    VolumeClaims: Get "/v1/volumes/claims", Namespace(Cap::HostVolumeRead), Server,
        () => Vec<model::host_volume::VolumeClaim>, [list, query("job_id task_group volume_name")], volumes::claims().await;

    /// Delete a claim, so that a replacement may start on another node.
    DeleteVolumeClaim(id): Delete "/v1/volumes/claim/{id}", Namespace(Cap::HostVolumeDelete), Server,
        () => Value, [], volumes::delete_claim(id).await;
}
