//! Sets up the namespace of a named app or a stage, once the servers have no objection to its jobs.

use super::{
    generated::Secrets,
    origin,
    source::{Source, job_client},
};
use crate::{
    args::{Global, app::ConsentArgs},
    output,
};
use anyhow::{Context, ensure};
use floe_api::{
    ApiClient, ApiError,
    apps::NEEDS_CONSENT,
    releases::{ReleaseRequest, ReleaseResponse},
    route::endpoint,
};
use floe_model::{
    Job,
    stage::{STAGE_KEY, TEMPORARY_BACKUPS_KEY, written_volumes},
    tenancy::NamespaceSpec,
};
use std::path::Path;

pub(super) type Query = Vec<(&'static str, String)>;

/// What the flags allow a release.
pub(super) fn consent(args: &ConsentArgs) -> Query {
    let leave = args.leave.iter().map(|name| ("leave", name.clone()));
    leave.chain(args.take_over.iter().map(|name| ("take_over", name.clone()))).collect()
}

/// The query of a deploy's requests.
pub(super) fn deploy_query(global: &Global, file: &Path, args: &ConsentArgs) -> Query {
    [consent(args), origin::source(file), vec![("named", global.named_app.is_some().to_string())]].concat()
}

/// The volume that a job's `upgrade_from` names, while the registered job still writes it.
pub(super) async fn due_upgrade(client: &ApiClient, sources: impl IntoIterator<Item = &Source>) -> Result<Option<String>, ApiError> {
    for source in sources {
        let Some(name) = &source.directives.upgrade_from else { continue };
        let writes = |job: &Job| written_volumes([job]).iter().any(|volume| volume.name == *name);
        match job_client(client, &source.job).job(source.job.id.as_str()).await {
            Ok(stored) if writes(&stored) && !writes(&source.job) => return Ok(Some(name.clone())),
            Err(error) if !error.is_not_found() => return Err(error),
            _ => {}
        }
    }
    Ok(None)
}

pub(super) fn needs_consent(error: &ApiError) -> bool {
    matches!(error, ApiError::Refused { status: NEEDS_CONSENT, .. })
}

/// Fails if the release would take something, or leave data behind. Its own plan reports any other error.
async fn review(global: &Global, client: &ApiClient, request: &ReleaseRequest, query: &Query) -> anyhow::Result<ReleaseResponse> {
    let mut query = query.clone();
    query.push(("review", "true".to_owned()));
    query.extend(global.stage.clone().map(|stage| ("stage", stage)));
    match client.call(endpoint::PlanRelease, &query, request).await {
        Err(error) if needs_consent(&error) => Err(error.into()),
        reviewed => Ok(reviewed.map(|response| response.value).unwrap_or_default()),
    }
}

/// Warns once of each variable that the jobs would wait for, before their images are built. Returns the paths.
pub(super) async fn name_missing_variables(
    global: &Global,
    client: &ApiClient,
    request: &ReleaseRequest,
    query: &Query,
    secrets: &Secrets,
) -> Vec<String> {
    let mut tasks = request.jobs.iter().flat_map(|job| &job.task_groups).flat_map(|group| &group.tasks);
    if tasks.all(|task| task.secrets.is_empty()) {
        return Vec::new();
    }
    // The deploy's own review reports a refusal, once the jobs are complete.
    let mut missing = review(global, client, request, query).await.unwrap_or_default().missing_variables;
    missing.retain(|path, keys| {
        let used = keys.len();
        keys.retain(|key| !secrets.covers(path, key));
        used == 0 || !keys.is_empty()
    });
    let place = match &global.stage {
        Some(stage) => format!(" -stage {stage}"),
        None => client.namespace().map(|name| format!(" -namespace {name}")).unwrap_or_default(),
    };
    for (path, keys) in &missing {
        let items: String = keys.iter().map(|key| format!(" {}=...", output::quote(key))).collect();
        output::warning(&format!(
            "the variable {path} does not exist, so tasks wait until you run: floe var set{place} {}{items}",
            output::quote(path)
        ));
    }
    missing.into_keys().collect()
}

/// Whether the stage of `client` exists. Fails for an ordinary namespace, which may hold production.
pub(super) async fn stage_exists(client: &ApiClient) -> anyhow::Result<bool> {
    let name = client.namespace().unwrap_or_default();
    let namespace = match client.call(endpoint::ReadNamespace(name.to_owned()), &[], &()).await {
        Err(error) if error.is_not_found() => return Ok(false),
        found => found?.value,
    };
    ensure!(namespace.meta.contains_key(STAGE_KEY), "the namespace {name:?} is not a stage: use -namespace, or choose another name");
    Ok(true)
}

pub(super) async fn require_stage(client: &ApiClient, name: &str) -> anyhow::Result<()> {
    ensure!(stage_exists(client).await?, "there is no stage {name:?}: run floe stage create {name}");
    Ok(())
}

/// Creates the named app in the namespace of `client`, unless it exists.
pub(super) async fn create_app(client: &ApiClient, name: &str, query: &Query) -> anyhow::Result<()> {
    client.call(endpoint::CreateApp(name.to_owned()), query, &()).await.map(drop).with_context(|| format!("create app {name:?}"))
}

/// Creates the named app or the stage that `global` selects, unless it exists.
pub(super) async fn create(global: &Global, client: &ApiClient, query: &Query) -> anyhow::Result<()> {
    let new_stage = match &global.stage {
        Some(name) if !stage_exists(client).await? => Some(name),
        _ => None,
    };
    if let Some(app) = &global.named_app {
        create_app(client, app, query).await?;
    } else if let Some(name) = new_stage {
        let meta = [STAGE_KEY, TEMPORARY_BACKUPS_KEY].map(|key| (key.to_owned(), "true".to_owned())).into();
        let namespace = NamespaceSpec { name: name.as_str().into(), meta, ..NamespaceSpec::default() };
        client
            .call(endpoint::PutNamespace, &[], &namespace)
            .await
            .with_context(|| format!("create the stage (floe stage create {name})"))?;
    }
    new_stage.into_iter().for_each(|name| output::line(format!("Created stage {name:?}")));
    Ok(())
}

/// Reviews a deploy, and then creates its app or stage.
pub(super) async fn prepare(
    global: &Global,
    client: &ApiClient,
    request: &ReleaseRequest,
    query: &Query,
    is_dry_run: bool,
) -> anyhow::Result<()> {
    review(global, client, request, query).await?;
    if !is_dry_run {
        return create(global, client, query).await;
    }
    if let Some(stage) = &global.stage {
        let is_ready = stage_exists(client).await? || global.named_app.is_some();
        ensure!(is_ready, "a plan needs the stage's namespace: floe stage create {stage}");
    }
    Ok(())
}

pub(super) async fn namespace_exists(client: &ApiClient) -> Result<bool, ApiError> {
    match client.call(endpoint::ReadNamespace(client.namespace().unwrap_or_default().to_owned()), &[], &()).await {
        Err(error) if error.is_not_found() => Ok(false),
        found => found.map(|_| true),
    }
}

/// Prepares `floe job run`, which makes no release, but must not get around the review of a named app.
pub(super) async fn before_run(global: &Global, client: &ApiClient, sources: &[Source], file: &Path) -> anyhow::Result<()> {
    if let Some(stage) = &global.stage {
        require_stage(client, stage).await?;
    }
    let Some(app) = &global.named_app else { return Ok(()) };
    let query = deploy_query(global, file, &ConsentArgs::default());
    let request =
        ReleaseRequest { app: app.clone(), jobs: sources.iter().map(|source| source.job.clone()).collect(), ..Default::default() };
    review(global, client, &request, &query).await.context("this needs floe deploy")?;
    create_app(client, app, &query).await
}
