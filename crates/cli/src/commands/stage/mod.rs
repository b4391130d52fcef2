//! `floe stage`, and what `floe deploy -stage` sets up. Each step can be repeated after an interruption.

mod volumes;

use super::{client, monitor::wait_until_stopped, release, rollout::confirm, source::Source};
use crate::{
    args::{Command, Global, JobCommand, deploy::DeployArgs, stage::StageCommand},
    output::{self, Progress, View},
};
use anyhow::{Context, ensure};
use floe_api::{ApiClient, Rows, route::endpoint};
use floe_model::{stage::STAGE_KEY, tenancy::NamespaceSpec};

pub(super) async fn command(global: &Global, command: &StageCommand) -> anyhow::Result<View> {
    let client = client(global)?;
    match command {
        StageCommand::Create { name } if exists(&client, name).await? => Ok(View::line(format!("Stage {name:?} already exists"))),
        StageCommand::Create { name } => create(&client, name).await,
        StageCommand::List => {
            let all = client.call(endpoint::Namespaces, &[], &()).await?.value;
            Ok(all.iter().filter(|namespace| namespace.meta.contains_key(STAGE_KEY)).map(|stage| View::line(&stage.name)).collect())
        }
        StageCommand::Remove { name, .. } if !exists(&client, name).await? => Ok(View::line(format!("There is no stage {name:?}"))),
        StageCommand::Remove { name, yes } => remove(global, &client.in_namespace(name), name, *yes).await,
    }
}

/// Refuses `-stage` where it would be ignored, or would write to something other than a stage.
pub(super) fn check_flag(global: &Global, command: &Command) -> anyhow::Result<()> {
    let Some(name) = &global.stage else { return Ok(()) };
    match command {
        Command::Up(_)
        | Command::Import(_)
        | Command::Context(_)
        | Command::Cluster { .. }
        | Command::Job { command: JobCommand::Reconcile(_) } => {
            anyhow::bail!("this command does not take -stage")
        }
        Command::Job { command: JobCommand::Run(args) } if args.output => Ok(()),
        Command::Job { command: JobCommand::Run(_) } | Command::Var { .. } | Command::Image(_) | Command::Rollback(_) => {
            let client = client(global)?;
            let checked = super::block_on(async {
                ensure!(exists(&client, name).await?, "there is no stage {name:?}: run floe stage create {name}");
                Ok(())
            });
            checked.map(drop)
        }
        _ => Ok(()),
    }
}

/// Fails for an ordinary namespace, which may hold production.
async fn exists(client: &ApiClient, name: &str) -> anyhow::Result<bool> {
    let namespace = match client.call(endpoint::ReadNamespace(name.to_owned()), &[], &()).await {
        Err(error) if error.is_not_found() => return Ok(false),
        found => found?.value,
    };
    ensure!(namespace.meta.contains_key(STAGE_KEY), "the namespace {name:?} is not a stage: use -namespace, or choose another name");
    Ok(true)
}

async fn create(client: &ApiClient, name: &str) -> anyhow::Result<View> {
    let namespace =
        NamespaceSpec { name: name.into(), meta: [(STAGE_KEY.to_owned(), "true".to_owned())].into(), ..NamespaceSpec::default() };
    client.call(endpoint::PutNamespace, &[], &namespace).await.with_context(|| format!("create the stage (floe stage create {name})"))?;
    Ok(View::line(format!("Created stage {name:?}")))
}

/// Creates the stage, and the volumes that its jobs lack.
pub(super) async fn prepare(client: &ApiClient, stage: &str, sources: &mut [Source], args: &DeployArgs) -> anyhow::Result<()> {
    create_if_missing(client, stage, args).await?;
    if args.dry_run { Ok(()) } else { volumes::provide(client, stage, sources, args.from.as_deref()).await }
}

pub(super) async fn create_if_missing(client: &ApiClient, stage: &str, args: &DeployArgs) -> anyhow::Result<()> {
    if !exists(client, stage).await? {
        ensure!(!args.dry_run, "a plan needs the stage's namespace: floe stage create {stage}");
        create(client, stage).await?.print();
    }
    Ok(())
}

async fn remove(global: &Global, client: &ApiClient, name: &str, is_confirmed: bool) -> anyhow::Result<View> {
    let all = || Rows::with_prefix("");
    let (jobs, variables, volumes) = (client.jobs(all()).await?, client.variables(all()).await?, volumes::list(client).await?);
    output::line(format!("Removing stage {name:?} in {}", release::target(global, client)?));
    let contents: [(&str, Vec<&str>); 3] = [
        ("jobs", jobs.iter().filter(|job| job.parent_id.is_empty()).map(|job| job.id.as_str()).collect()),
        ("volumes, with their data", volumes.iter().map(|found| found.volume.name.as_str()).collect()),
        ("variables", variables.iter().map(|variable| variable.path.as_str()).collect()),
    ];
    contents
        .iter()
        .filter(|(_, names)| !names.is_empty())
        .for_each(|(kind, names)| output::line(format!("  {kind}: {}", names.join(", "))));
    ensure!(is_confirmed || confirm(&format!("Delete stage {name:?}?"))?, "cancelled");
    // Writing the namespace needs the same permission as the last step, so a token without it removes nothing.
    let namespace = client.call(endpoint::ReadNamespace(name.to_owned()), &[], &()).await?.value;
    client.call(endpoint::PutNamespace, &[], &namespace).await.context("nothing was removed")?;
    for running in client.call(endpoint::Releases, &[], &()).await?.value.into_iter().filter(|release| release.is_running()) {
        client.call(endpoint::CancelRelease(running.app), &[], &()).await?;
    }
    for job in client.jobs(all()).await? {
        client.stop_job(job.id.as_str(), &[("purge", "true".to_owned())]).await?;
    }
    let mut progress = Progress::new();
    for alloc in client.allocations(all()).await?.iter().filter(|alloc| !alloc.client_status.is_terminal()) {
        wait_until_stopped(client, alloc.job_id.as_str(), &mut progress).await?;
    }
    for found in &volumes {
        volumes::delete(client, &found.volume).await.with_context(|| format!("delete volume {:?}", found.volume.name))?;
    }
    for variable in &variables {
        client.delete_variable(&variable.path, None).await?;
    }
    client.call(endpoint::DeleteNamespace(name.to_owned()), &[], &()).await.context("delete the emptied namespace")?;
    Ok(View::line(format!("Removed stage {name:?}")))
}
