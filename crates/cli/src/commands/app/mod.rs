//! `floe apps` and `floe app`.

mod contents;
mod init;
mod remove;
mod token;

pub(super) use contents::{Subject, doomed, remains};

use super::{client, connect::stated_namespace, problems, project};
use crate::{
    args::{Global, app::AppCommand},
    output::{self, View, or_dash, pairs, row, table},
};
use anyhow::Context;
use floe_api::{ApiError, apps::AppStatus, route::endpoint};
use floe_model::{Timestamp, release::ReleaseStatus};

pub(super) async fn command(global: &Global, command: &AppCommand) -> anyhow::Result<View> {
    match command {
        AppCommand::Status { app, json } => {
            let selected = project::require(global, app).await?;
            let app = read(&selected).await?;
            let mut open = problems::or_warn(problems::all(&selected.client).await);
            open.retain(|problem| {
                problem.namespace == app.namespace && (app.is_named || app.jobs.iter().any(|job| job.id == problem.job_id))
            });
            View::json_or(*json, &app, |app| describe(app).then(problems::section(&open)))
        }
        AppCommand::Init(args) => init::command(args),
        AppCommand::Remove(args) => remove::command(global, args).await,
        AppCommand::Token { app, ttl, previews, prefix } => {
            token::command(global, app, ttl.unwrap_or_default(), previews.then_some(prefix)).await
        }
    }
}

async fn read(project::Selected { client, name }: &project::Selected) -> anyhow::Result<AppStatus> {
    Ok(client.call(endpoint::App(name.clone()), &[], &()).await.with_context(|| format!("read app {name:?}"))?.value)
}

/// The apps that the token may read, in all namespaces unless one is stated.
async fn all(global: &Global) -> anyhow::Result<Vec<AppStatus>> {
    let namespace = stated_namespace(global).unwrap_or_else(|| "*".to_owned());
    let mut apps = client(global)?.in_namespace(&namespace).call(endpoint::Apps, &[], &()).await?.value;
    apps.retain(|app| global.stage.as_ref().is_none_or(|stage| app.stage == *stage));
    apps.sort_by(|a, b| (&a.name, &a.stage).cmp(&(&b.name, &b.stage)));
    Ok(apps)
}

pub(super) async fn list(global: &Global, json: bool) -> anyhow::Result<View> {
    View::json_or(json, &all(global).await?, |apps| overview(apps).or("No apps; floe deploy makes one"))
}

/// The section of `floe status`. A script that knows no named app gets the output that it knows.
pub(super) async fn section(global: &Global) -> View {
    match all(global).await {
        Ok(apps) => overview(&apps).titled_if_any("Apps").when(output::is_terminal() || apps.iter().any(|app| app.is_named)),
        Err(error) if matches!(error.downcast_ref(), Some(ApiError::Refused { status: 403 | 404, .. })) => View::default(),
        Err(error) => View::default().warnings([format!("cannot list the apps: {error}")]),
    }
}

fn backup(time: Timestamp) -> String {
    if time.is_never() { "none".to_owned() } else { output::age(time.0) }
}

fn release(app: &AppStatus) -> String {
    match app.release_status {
        None => "-".to_owned(),
        Some(ReleaseStatus::Successful) => app.release.to_string(),
        Some(status) => format!("{} ({status})", app.release),
    }
}

fn overview(apps: &[AppStatus]) -> View {
    table(["App", "Namespace", "Health", "Release", "Last Backup", "URL"], apps, |app| {
        let saved = if app.volumes.is_empty() { "-".to_owned() } else { backup(app.last_backup_time) };
        row![
            app.name,
            app.namespace,
            output::status(&app.health),
            release(app),
            saved,
            or_dash(app.urls.first().map_or("", String::as_str))
        ]
    })
}

fn describe(app: &AppStatus) -> View {
    let keys = pairs![
        ("App", app.name),
        ("Stage", app.stage),
        ("Namespace", app.namespace),
        ("Source", app.source),
        ("Health", output::status(&app.health)),
        ("Release", release(app)),
        ("URL", app.urls.join(" "))
    ];
    let jobs = table(["Job", "Health", "Instances", "Note"], &app.jobs, |job| {
        let is_starting = job.verdict.health == floe_model::health::Health::Starting;
        let instances = if job.wanted == 0 { "-".to_owned() } else { format!("{}/{}", job.up, job.wanted) };
        row![job.id, output::status(if is_starting { "starting" } else { &job.health }), instances, job.verdict.reason]
    });
    let volumes = table(["Volume", "Job", "Path", "Node", "Releases", "Last Backup", "Last Drill"], &app.volumes, |volume| {
        let end = if volume.is_in_use { "now".to_owned() } else { volume.last_release.to_string() };
        let releases = format!("{} to {end}", volume.first_release);
        let drill = or_dash(&super::volume::last_drill(volume.drill.as_ref()));
        let nodes = or_dash(&volume.nodes.join(","));
        row![volume.name, volume.job_id, or_dash(&volume.path), nodes, releases, backup(volume.last_backup_time), drill]
    });
    let replicated: Vec<_> = app.jobs.iter().flat_map(|job| job.replicated.clone()).collect();
    keys.without_empty_values()
        .then(jobs.titled_if_any("Jobs"))
        .then(super::failover::sections(&replicated))
        .then(volumes.titled_if_any("Data"))
}
