//! What the CLI does itself where no release has [data steps](floe_model::data_step): in clusters below that version, and for jobs that
//! cannot form a release. These scripts end when the command is killed. They are frozen, and get no new features.

mod removal;
mod upgrade;
mod volumes;

pub(super) use removal::{contents, delete_app, delete_stage};

use super::{scope, source};
use crate::args::{Global, deploy::DeployArgs};
use floe_api::{ApiClient, releases::ReleaseRequest, route::endpoint};

/// Carries out `-upgrade` and `-from`, and creates a stage's volumes.
pub(super) async fn provide_volumes(
    global: &Global,
    client: &ApiClient,
    request: &ReleaseRequest,
    sources: &mut [source::Source],
    query: &scope::Query,
    args: &DeployArgs,
) -> anyhow::Result<Option<upgrade::Upgraded>> {
    let mut upgraded = None;
    if let Some(volume) = &args.upgrade {
        upgraded = upgrade::run(client, request, query, volume, args).await?;
    }
    anyhow::ensure!(args.at.is_none(), "-at needs a deploy that the servers run as one release");
    if args.dry_run {
        return Ok(None);
    }
    let namespace = client.namespace().unwrap_or_default();
    let mut app = request.app.clone();
    // Only the load of a dump needs the name, for the app's secrets.
    if app.is_empty() && args.from.is_some() && sources.iter().any(|source| source.job.uses_database_features()) {
        app = client.call(endpoint::PlanRelease, query, request).await?.value.release.app;
    }
    let load = volumes::Load { app: &app, ignores_errors: args.ignore_errors };
    match (&global.stage, args.from.as_deref()) {
        (Some(_), from) => volumes::provide(client, namespace, sources, from, load, global.named_app.is_some()).await?,
        (None, Some(from)) => volumes::bring_along(client, namespace, sources, from, load).await?,
        (None, None) => {}
    }
    Ok(upgraded)
}
