//! Prints the problems, and plans the restore of each backup.

use floe_api::{ApiClient, ApiError, route::endpoint, types::VolumeRestoreRequest};
use floe_model::problem::Problem;

pub(crate) async fn run(client: &ApiClient) -> Result<(), ApiError> {
    for Problem { kind, severity, .. } in client.call(endpoint::Problems, &[], &()).await?.value {
        println!("{severity} {kind}");
    }
    for backup in client.call(endpoint::VolumeBackups, &[], &()).await?.value {
        let request = VolumeRestoreRequest { snapshot_id: backup.id, in_place: true, dry_run: true, ..Default::default() };
        println!("{}", client.call(endpoint::RestoreVolume, &[], &request).await?.value.snapshot_id);
    }
    Ok(())
}
