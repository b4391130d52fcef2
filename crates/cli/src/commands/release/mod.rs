//! `floe releases` and `floe rollback`, and what `floe deploy` shares with them.

mod cause;
mod follow;
mod recovery;
mod removal;
mod sites;
mod steps;
mod summary;

pub(super) use follow::{Detail, follow};
pub(super) use removal::stop_app;
pub(super) use steps::{Report, await_data, await_deletion, way_back};
pub(super) use summary::changed_places;
pub(super) use summary::{summarize, target};

use super::{
    client,
    origin::{self, person},
    project::{self, Selected},
    rollout::confirm,
    scope,
    volume::namespace_flag,
};
use crate::{
    args::{
        Global,
        release::{ReleasesArgs, ReleasesCommand, RollbackArgs},
    },
    output::{self, View, or_dash, pairs, row, table},
};
use anyhow::ensure;
use floe_api::{ApiClient, releases::RepeatRequest, route::endpoint};
use floe_model::release::{Release, ReleaseJob, StepStatus};
use std::{collections::BTreeSet, process::ExitCode};

/// Whether no release in `all` follows this one in its app.
pub(super) fn is_latest(release: &Release, all: &[Release]) -> bool {
    !all.iter().any(|other| other.namespace == release.namespace && other.app == release.app && other.number > release.number)
}

/// A command for the release's app, as in `floe rollback shop`.
pub(super) fn hint(client: &ApiClient, command: &str, release: &Release) -> String {
    format!("floe {command}{} {}{}", output::region_flag(client.region()), namespace_flag(client, &release.namespace), release.app)
}

pub(super) async fn command(global: &Global, args: &ReleasesArgs) -> anyhow::Result<View> {
    let Some(command) = &args.command else {
        let selected = project::find(global, &args.app).await?;
        let client = &selected.as_ref().map_or_else(|| client(global), |app| Ok(app.client.clone()))?;
        let mut releases = project::releases(client).await?;
        match selected.map(|app| app.name) {
            Some(app) => releases.retain(|release| release.app == app),
            None => {
                let mut seen = BTreeSet::new();
                releases.retain(|release| seen.insert((release.namespace.clone(), release.app.clone())));
            }
        }
        return View::json_or(args.json, &releases, |releases| list(client, releases));
    };
    ensure!(args.app.app.is_none() && !args.json, "put the app and -json after the subcommand");
    let (ReleasesCommand::Status { app, .. } | ReleasesCommand::Cancel(app) | ReleasesCommand::Retry { app, .. }) = command;
    let Selected { ref client, name } = project::require(global, app).await?;
    match command {
        ReleasesCommand::Status { number, monitor, json, .. } => {
            let query = Vec::from_iter(number.map(|number| ("number", number.to_string())));
            let release = client.call(endpoint::Release(name), &query, &()).await?.value;
            if *monitor {
                Ok(View::default().exit(follow(client, release, Detail::Brief, &[], Report::default()).await?))
            } else {
                View::json_or(*json, &release, describe)
            }
        }
        ReleasesCommand::Cancel(_) => {
            let release = client.call(endpoint::CancelRelease(name), &[], &()).await?.value.release;
            let cancelled = View::line(format!("Cancelled release {} of app {:?}.", release.number, release.app));
            Ok(cancelled.then(follow::aftermath(client, &release).await))
        }
        ReleasesCommand::Retry { consent, .. } => {
            output::line(format!("Deploying to {}", target(global, client)?));
            let request = RepeatRequest { person: person(), ..RepeatRequest::default() };
            let started = client.call(endpoint::RetryRelease(name), &scope::consent(consent), &request).await?.value;
            started.warnings.iter().for_each(|warning| output::warning(warning));
            Ok(View::default().exit(follow(client, started.release, Detail::Brief, &[], Report::default()).await?))
        }
    }
}

pub(super) async fn rollback(global: &Global, args: &RollbackArgs) -> anyhow::Result<ExitCode> {
    let Selected { ref client, name: app } = project::require(global, &args.app).await?;
    if let Some(stage) = &global.stage {
        scope::require_stage(client, stage).await?;
    }
    let consent = scope::consent(&args.consent);
    output::line(format!("Rolling back app {app:?} in {}", target(global, client)?));
    let request = RepeatRequest { number: args.to.unwrap_or(0), person: person(), dry_run: true };
    let with_earlier = [consent.as_slice(), &[("keep_secrets", false.to_string())]].concat();
    let send = async |request: &RepeatRequest| match args.keep_secrets {
        true => client.call(endpoint::RollBackKeepingSecrets(app.clone()), &consent, request).await.map(|sent| sent.value),
        false => client.call(endpoint::RollBack(app.clone()), &with_earlier, request).await.map(|sent| sent.value),
    };
    let planned = send(&request).await?;
    let number = planned.release.restores;
    summarize(&planned).warnings(&planned.warnings).print();
    output::line("Data is not rolled back: no migration runs, and volumes and the keys of floe var set stay as they are.");
    ensure!(args.yes || confirm(&format!("Restore release {number}{}?", summary::of_commit(&planned.release)))?, "cancelled");
    let release = send(&RepeatRequest { number, dry_run: false, ..request }).await?.release;
    if args.detach { Ok(detached(client, &release).finish()) } else { follow(client, release, Detail::Brief, &[], Report::default()).await }
}

/// What is printed in place of following a release.
pub(super) fn detached(client: &ApiClient, release: &Release) -> View {
    let submitted = release.jobs.iter().filter(|job| job.submit_index > 0).map(|job| {
        let eval = View::line(format!("evaluation id: {}", job.eval_id)).when(!job.eval_id.is_empty());
        View::line(format!("job {:?} submitted", job.id)).then(eval)
    });
    let next = format!("Follow it with: {}", hint(client, "releases status -monitor", release));
    let waiting = release.jobs.iter().filter(|job| job.status == floe_model::release::StepStatus::Waiting);
    let waiting = waiting.map(|job| View::line(format!("job {:?} waits for its turn", job.id)));
    View::line(summary::title(release)).then(submitted.chain(waiting).collect()).then(View::line(next))
}

fn note(release: &Release) -> String {
    if release.is_removal() {
        return ["removal", &release.description].into_iter().filter(|text| !text.is_empty()).collect::<Vec<_>>().join("; ");
    }
    let restores = (release.restores != 0).then(|| format!("rollback to {}", release.restores));
    restores.into_iter().chain(Some(release.description.clone()).filter(|text| !text.is_empty())).collect::<Vec<_>>().join("; ")
}

fn list(client: &ApiClient, releases: &[Release]) -> View {
    let app = |r: &Release| if client.namespace() == Some("*") { format!("{}/{}", r.namespace, r.app) } else { r.app.clone() };
    let rows = table(["App", "Release", "Status", "Commit", "Person", "Started", "Note"], releases, |r| {
        let status = output::status(r.status.as_str());
        row![app(r), r.number, status, or_dash(&origin::short(&r.commit)), or_dash(&r.person), output::age(r.create_time.0), note(r)]
    });
    rows.or("No releases; floe deploy makes one")
}

fn describe(release: &Release) -> View {
    let keys = pairs![
        ("App", release.app),
        ("Namespace", release.namespace),
        ("Release", release.number),
        ("Status", output::status(release.status.as_str())),
        ("Note", note(release)),
        ("Commit", release.commit),
        ("Person", release.person),
        ("Token", release.token),
        ("Started", output::time(release.create_time.0)),
        ("Ended", output::time(release.end_time.0)),
        ("URL", release.urls.join(" "))
    ];
    let status = |job: &ReleaseJob| match job.status {
        StepStatus::Waiting if !release.is_running() => "not started",
        status if status.is_active() && !release.is_running() => "submitted",
        status => status.as_str(),
    };
    let jobs = table(["Job", "Action", "Version", "Status", "Note"], &release.jobs, |job| {
        let version = job.version.map(|version| version.to_string()).unwrap_or_default();
        row![job.id, job.action.as_str(), or_dash(&version), output::status(status(job)), job.description]
    });
    let backups =
        table(["Volume", "Backup"], &release.backups, |b| row![b.volume.to_string(), or_dash(&output::id(&b.snapshot_id, false))]);
    let steps = table(["Step", "Status", "Note"], &release.steps, |step| {
        let is_left_out = step.status == floe_model::data_step::DataStatus::Waiting && !release.is_running();
        row![step.purpose(), output::status(if is_left_out { "not started" } else { step.status.as_str() }), step.description]
    });
    keys.without_empty_values().then(steps.titled_if_any("Data")).then(jobs.titled("Jobs")).then(backups.titled_if_any("Backups"))
}
