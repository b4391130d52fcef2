//! The release that stops an app.

use crate::{
    commands::{monitor::wait_until_stopped, origin},
    output::Progress,
};
use anyhow::ensure;
use floe_api::{ApiClient, route::endpoint};
use floe_model::release::{Release, ReleaseStatus};

/// Returns once no task of the app runs.
pub(in crate::commands) async fn stop_app(client: &ApiClient, name: &str) -> anyhow::Result<Release> {
    let mut removal = client.call(endpoint::RemoveApp(name.to_owned()), &[("person", origin::person())], &()).await?.value.release;
    while removal.is_running() {
        let query = [("number", removal.number.to_string()), ("index", removal.modify_index.to_string()), ("wait", "2s".to_owned())];
        removal = client.call(endpoint::Release(name.to_owned()), &query, &()).await?.value;
    }
    ensure!(removal.status == ReleaseStatus::Successful, "the removal ended as {}: {}", removal.status, removal.description);
    let mut progress = Progress::new();
    for job in &removal.jobs {
        wait_until_stopped(client, job.id.as_str(), &mut progress).await?;
    }
    Ok(removal)
}
