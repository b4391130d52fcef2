//! Plans the rollback of each failed release.

use floe_api::{ApiClient, ApiError, releases::RepeatRequest, route::endpoint};
use floe_model::release::{Release, ReleaseStatus};

pub(crate) async fn run(client: &ApiClient) -> Result<(), ApiError> {
    for Release { app, status, .. } in client.call(endpoint::Releases, &[], &()).await?.value {
        if status == ReleaseStatus::Failed {
            let request = RepeatRequest { dry_run: true, ..Default::default() };
            println!("{}", client.call(endpoint::RollBack(app), &[], &request).await?.value.release.restores);
        }
    }
    Ok(())
}
