//! Lists the jobs that are down, and the volumes in use whose last drill failed.

use floe_api::{
    ApiClient, ApiError,
    apps::{AppStatus, AppVolume},
    route::endpoint,
};

pub(crate) async fn run(client: &ApiClient) -> Result<(), ApiError> {
    for AppStatus { name, jobs, volumes, .. } in client.call(endpoint::Apps, &[], &()).await?.value {
        for job in jobs.iter().filter(|job| job.is_down()) {
            println!("{name}: job {} is down", job.id);
        }
        for AppVolume { name: volume, drill, .. } in volumes.into_iter().filter(|volume| volume.is_in_use) {
            if let Some(drill) = drill.filter(|drill| !drill.error.is_empty()) {
                println!("{name}: the drill of volume {volume} failed: {}", drill.error);
            }
        }
    }
    Ok(())
}
