//! Which app a command is for: the one that it names, or that of the working directory.

use super::{block_on, build, client, compose, connect::stated_namespace, other_source, scope, source};
use crate::args::{
    Command, Global, JobCommand, VarCommand, VolumeCommand,
    app::AppCommand,
    image::ImageCommand,
    problems::SilenceCommand,
    release::{AppArg, ReleasesCommand},
};
use anyhow::{Context, bail};
use floe_api::{ApiClient, ApiError, route::endpoint};
use floe_model::{
    JobId,
    app::membership::{self, Evidence, Known},
    release::{Release, ReleaseAction},
};
use std::collections::BTreeSet;

/// The app that the nearest job file or Compose project names. The search goes up only inside a repository or a flake.
fn named_app() -> Option<String> {
    let current = std::env::current_dir().ok()?;
    let depth = current.ancestors().position(|dir| dir.join(".git").exists() || dir.join("flake.nix").is_file()).unwrap_or(0);
    for dir in current.ancestors().take(depth + 1) {
        // A file that cannot be read names no app, and most commands have nothing to do with it.
        if let Some(file) = build::DEFAULT_FILES.iter().map(|name| dir.join(name)).find(|file| file.is_file()) {
            return source::app_name(&file).ok()?;
        }
        if compose::is_project(dir) {
            return compose::app_in(dir);
        }
    }
    None
}

/// Whether the command acts on one namespace, and takes it from no file of its own. Overviews show all namespaces.
fn follows_directory(global: &Global, command: &Command) -> bool {
    match command {
        Command::App(AppCommand::Init(_)) => false,
        Command::Job { command } => !matches!(
            command,
            JobCommand::Run(_) | JobCommand::Plan(_) | JobCommand::Validate(_) | JobCommand::Reconcile(_) | JobCommand::Convert(_)
        ),
        Command::Problems(args) if args.job.is_some() => true,
        Command::Top(args) if args.job.is_some() => true,
        Command::Silence(SilenceCommand::Add(args)) if args.job.is_some() => true,
        Command::Apps(_) | Command::Problems(_) | Command::Top(_) | Command::Silence(_) => global.stage.is_some(),
        Command::Alloc { .. } | Command::Deployment(_) | Command::Eval(_) | Command::Service { .. } | Command::Scaling { .. } => true,
        Command::Var { .. } | Command::Volume { .. } | Command::Image(_) | Command::Proxy(_) | Command::Console(_) => true,
        Command::App(_) | Command::Stage(_) | Command::Releases(_) | Command::Rollback(_) => true,
        Command::Status(_) | Command::Events(_) | Command::Ui(_) | Command::Failover(_) => true,
        _ => false,
    }
}

/// Whether the command gets only the warning about the directory's app, `own`, having another source. Those that can replace keys check
/// for themselves, and the others here name another app, or need no cluster.
fn is_warned_of_source(command: &Command, own: &str) -> bool {
    let is_own = |arg: &AppArg| arg.app.as_ref().is_none_or(|name| name == own);
    match command {
        Command::Var { command } => matches!(command, VarCommand::Get(_) | VarCommand::List { .. } | VarCommand::Lock(_)),
        Command::App(AppCommand::Remove(_)) | Command::Job { command: JobCommand::Init(_) } => false,
        Command::Volume { command: VolumeCommand::Init { .. } } => false,
        Command::App(AppCommand::Status { app, .. } | AppCommand::Token { app, .. }) => is_own(app),
        Command::Rollback(args) => is_own(&args.app),
        Command::Releases(args) => match &args.command {
            Some(ReleasesCommand::Status { app, .. } | ReleasesCommand::Cancel(app) | ReleasesCommand::Retry { app, .. }) => is_own(app),
            None => is_own(&args.app),
        },
        _ => true,
    }
}

/// Selects the directory's app. Refuses `-stage` where it would be ignored, or would write to something other than a stage.
pub(super) fn select(global: &mut Global, command: &Command) -> anyhow::Result<()> {
    if follows_directory(global, command) {
        let stated = stated_namespace(global);
        global.named_app = named_app().filter(|app| matches!(command, Command::Stage(_)) || stated.is_none_or(|stated| stated == *app));
    }
    // A command that cannot make its client says so itself, with its own exit code.
    if global.named_app.as_ref().is_some_and(|own| is_warned_of_source(command, own))
        && let Ok(client) = client(global)
    {
        let _success = block_on(async {
            other_source::warn(global, &client).await;
            Ok(())
        })?;
    }
    match (&global.stage, &global.named_app, command) {
        (
            Some(_),
            _,
            Command::Up(_)
            | Command::Import(_)
            | Command::Context(_)
            | Command::Cluster { .. }
            | Command::Job { command: JobCommand::Reconcile(_) },
        ) => bail!("this command does not take -stage"),
        (Some(stage), _, Command::Var { .. } | Command::Image(_)) => block_on(scope::require_stage(&client(global)?, stage)).map(drop),
        // Secrets and images come before the first deploy.
        (
            None,
            Some(app),
            Command::Var { command: VarCommand::Put(_) | VarCommand::Set { .. } } | Command::Image(ImageCommand::Push(_)),
        ) => block_on(create_if_missing(&client(global)?, app)).map(drop),
        _ => Ok(()),
    }
}

async fn create_if_missing(client: &ApiClient, app: &str) -> anyhow::Result<()> {
    if scope::namespace_exists(client).await? { Ok(()) } else { scope::create_app(client, app, &Vec::new()).await }
}

/// An app, and a client for its namespace.
pub(super) struct Selected {
    pub(super) client: ApiClient,
    pub(super) name: String,
}

/// The releases of the namespace, newest first.
pub(super) async fn releases(client: &ApiClient) -> anyhow::Result<Vec<Release>> {
    Ok(client.call(endpoint::Releases, &[], &()).await?.value)
}

/// The app of the argument, which may also be one of its jobs, or else that of the directory.
pub(super) async fn find(global: &Global, arg: &AppArg) -> anyhow::Result<Option<Selected>> {
    let client = client(global)?;
    if let Some(own) = global.named_app.as_ref().filter(|own| arg.app.as_ref().is_none_or(|name| name == *own)) {
        return Ok(Some(Selected { client, name: own.clone() }));
    }
    let Some(name) = &arg.app else {
        return Ok(of_unnamed_project(&releases(&client).await?)?.map(|name| Selected { client, name }));
    };
    let plain = super::client(&Global { named_app: None, ..global.clone() })?;
    let own = stated_namespace(global)
        .map_or_else(|| super::client(&Global { named_app: Some(name.clone()), ..global.clone() }), |_| Ok(plain.clone()))?;
    let mut found = Vec::new();
    for (candidate, must_be_named) in [(plain, false), (own, true)] {
        match candidate.call(endpoint::App(name.clone()), &[], &()).await {
            Ok(app) if app.value.is_named || !must_be_named => found.push((app.value.is_removed, candidate)),
            // The releases tell below what is wrong.
            Ok(_) | Err(ApiError::Refused { status: ..500, .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    if let Some((_, client)) = found.into_iter().min_by_key(|(is_removed, _)| *is_removed) {
        return Ok(Some(Selected { client, name: name.clone() }));
    }
    let all = releases(&client).await?;
    let release = all.iter().find(|release| release.app == *name).or_else(|| all.iter().find(|release| release.job(name).is_some()));
    let release = release.with_context(|| format!("{name:?} has no release in this namespace{}", choices(&all)))?;
    Ok(Some(Selected { client, name: release.app.clone() }))
}

pub(super) async fn require(global: &Global, arg: &AppArg) -> anyhow::Result<Selected> {
    match find(global, arg).await? {
        Some(selected) => Ok(selected),
        None => bail!("name the app{}", choices(&releases(&client(global)?).await?)),
    }
}

/// The released app that a deploy of the directory would change.
fn of_unnamed_project(releases: &[Release]) -> anyhow::Result<Option<String>> {
    let evidence = match build::default_file() {
        Ok(file) => match source::plain_jobs(&file)? {
            Some(jobs) => Evidence::of(&jobs),
            None => of_text(&source::read_file(&file)?, releases),
        },
        Err(_) => return Ok(compose::current_app().filter(|app| releases.iter().any(|release| release.app == *app))),
    };
    let owner = |id: &JobId| {
        let release = releases.iter().find(|release| release.job(id.as_str()).is_some_and(|job| job.action != ReleaseAction::Stop))?;
        let jobs = release.jobs.iter().filter(|job| job.action != ReleaseAction::Stop).map(|job| job.id.clone());
        Some(Known::new(&release.app, jobs.collect(), release.hosts().map(str::to_owned).collect()))
    };
    Ok(membership::app_of(&evidence, owner).filter(|app| releases.iter().any(|release| release.app == *app)))
}

/// What the text of a file that is broken, or needs Nix, tells.
fn of_text(text: &str, releases: &[Release]) -> Evidence {
    let released: BTreeSet<_> = releases.iter().flat_map(|release| &release.jobs).map(|job| &job.id).collect();
    let mut evidence = Evidence::default();
    evidence.jobs = released.into_iter().filter(|id| floe_jobspec::names_job(text, id.as_str())).cloned().collect();
    // Jobs that the file had lost, or that `-job` left out.
    let kept =
        releases.iter().flat_map(|release| release.jobs.iter().filter(|job| job.action == ReleaseAction::Keep && job.id != *release.app));
    evidence.kept = kept.map(|job| job.id.clone()).collect();
    evidence
}

fn choices(releases: &[Release]) -> String {
    let apps: BTreeSet<&str> = releases.iter().map(|release| release.app.as_str()).collect();
    if apps.is_empty() {
        "; floe apps lists those of all namespaces".to_owned()
    } else {
        format!("; the apps are: {} (floe apps lists those of all namespaces)", Vec::from_iter(apps).join(", "))
    }
}
