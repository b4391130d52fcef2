//! Volume backups, restores and moves.

routes! {
    volume_backups "Volume backups and moves";

    /// List static, dynamic and named volumes, with their size, last backup and hold. Parameters: `name`, `node_id`, and `csi`, which
    /// adds the CSI volumes that have a `backup` block or a backup.
    VolumeOverviews: Get "/v1/volumes/overview", Namespace(Cap::HostVolumeRead), Server,
        () => Vec<types::VolumeOverview>, [blocking, query("name node_id csi:bool")], volume_backups::overview().await;

    /// Start a backup. Also needs `alloc-lifecycle` to stop tasks or run commands, and `mount-readwrite` for a static volume.
    BackUpVolume: Put "/v1/volumes/backup", Namespace(Cap::HostVolumeCreate), Server,
        types::VolumeBackupRequest => types::VolumeOperationDetails, [restricted, idempotent], volume_backups::start::backup().await;

    /// Start a restore. Also needs `submit-job` and, for a host volume, `mount-readwrite`. Overwriting a volume needs `host-volume-delete`.
    /// With `ignore_errors`, the load of a dump goes on after an error. With `strict`, it fails unless the app can use the result.
    RestoreVolume: Put "/v1/volumes/restore", Namespace(Cap::HostVolumeCreate), Server,
        types::VolumeRestoreRequest => types::VolumeOperationDetails, [restricted, slow, idempotent, query("ignore_errors:bool strict:bool")],
        volume_backups::restore::start().await;

    /// Start a [drill](../reference/databases.md#drills). Also needs `submit-job` and, for a host volume, `mount-readonly`.
    DrillVolume: Put "/v1/volumes/drill", Namespace(Cap::HostVolumeCreate), Server,
        types::VolumeRestorePart => types::VolumeOperationDetails, [restricted, slow, idempotent], volume_backups::databases::drill().await;

    /// Download the dump with the ID `backup`, or the volume's latest. It needs the same permissions as a drill.
    VolumeDump: Get "/v1/volumes/dump", Namespace(Cap::HostVolumeCreate), Server,
        () => Raw, [restricted, slow, query("name kind node backup")], volume_backups::databases::dump().await;

    /// Store the uploaded blob `digest` as a dump of the volume, which is restored only by its ID. It needs the permissions for a restore.
    ImportVolumeDump: Put "/v1/volumes/dump/import", Namespace(Cap::HostVolumeCreate), Server,
        types::VolumeSelector => types::VolumeBackup, [restricted, slow, query("digest")], volume_backups::import::dump().await;

    /// Start a dump for a [major upgrade](../reference/databases.md#a-major-upgrade). Also needs `register-job`, and what a backup needs.
    DumpVolumeForUpgrade: Put "/v1/volumes/dump/upgrade", Namespace(Cap::HostVolumeCreate), Server,
        types::VolumeUpgradeDumpRequest => types::VolumeOperationDetails, [restricted, idempotent],
        volume_backups::databases::dump_for_upgrade().await;

    /// Look in the running tasks of the namespace, or of `job`, for what would keep their backups from holding the data.
    ProbeBackups: Put "/v1/volumes/probe", Namespace(Cap::SubmitJob), Server,
        () => types::BackupProbe, [slow, query("job")], volume_backups::probe::backups().await;

    /// Start a move. Also needs `submit-job` and, for a host volume, `mount-readwrite`.
    MoveVolume: Put "/v1/volumes/move", Namespace(Cap::HostVolumeCreate), Server,
        types::VolumeMoveRequest => types::VolumeOperationDetails, [restricted, slow, idempotent], volume_backups::start::relocate().await;

    /// Delete the old copy of a moved volume, or an unused named volume, with its data. `force` drops the record if the node is gone.
    /// `unlisted` is for a named volume that jobs only read, which is not listed once they have stopped.
    PurgeVolume: Put "/v1/volumes/purge", Namespace(Cap::HostVolumeDelete), Server,
        types::VolumePurgeRequest => types::VolumeLocation, [restricted, slow, query("force:bool unlisted:bool")], volume_backups::start::purge().await;

    /// Use a volume as it is, although its data is missing or superseded. Also needs `submit-job` and, for a host volume, `mount-readwrite`.
    AcceptVolume: Put "/v1/volumes/accept", Namespace(Cap::HostVolumeDelete), Server,
        types::VolumeAcceptRequest => types::VolumeAcceptResponse, [restricted, slow], volume_backups::accept::accept().await;

    /// List running and recent operations, oldest first, without progress. Parameter: `name`.
    VolumeOperations: Get "/v1/volumes/operations", Namespace(Cap::HostVolumeRead), Server,
        () => Vec<types::VolumeOperationDetails>, [list, query("name")], volume_backups::operations().await;

    /// Read an operation with its progress. Progress does not change the index, so poll for it.
    VolumeOperation(id): Get "/v1/volumes/operation/{id}", Namespace(Cap::HostVolumeRead), Server,
        () => types::VolumeOperationDetails, [blocking], volume_backups::operation(id).await;

    /// Cancel an operation. It undoes its work, and then has the status `canceled`.
    CancelVolumeOperation(id): Put "/v1/volumes/operation/{id}/cancel", Namespace(Cap::HostVolumeCreate), Server,
        () => types::VolumeOperationDetails, [restricted], volume_backups::cancel(id).await;

    /// List the backups in the repository, oldest first, including those of deleted volumes. Parameters: `name`, `kind`, and
    /// `all`, which adds the dumps that are restored only by their ID.
    VolumeBackups: Get "/v1/volumes/backups", Namespace(Cap::HostVolumeRead), Server,
        () => Vec<types::VolumeBackup>, [slow, query("name kind all:bool")], volume_backups::backups().await;

    /// Read the status of the backup repository.
    BackupRepository: Get "/v1/volumes/repository", Area(Area::Operator, Level::Read), Server,
        () => types::BackupRepositoryStatus, [slow], volume_backups::repository().await;

    /// Queue a check of the repository. It has ended when `Activity` is empty. `full` reads all data instead of a part.
    CheckBackupRepository: Put "/v1/volumes/repository/check", Area(Area::Operator, Level::Write), Server,
        () => types::BackupRepositoryStatus, [slow, query("full:bool")], volume_backups::check().await;

    /// Queue the removal of expired backups. It has ended when `Activity` is empty.
    PruneBackupRepository: Put "/v1/volumes/repository/prune", Area(Area::Operator, Level::Write), Server,
        () => types::BackupRepositoryStatus, [slow], volume_backups::prune().await;
}
