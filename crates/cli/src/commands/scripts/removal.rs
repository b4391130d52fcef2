//! What an app or a stage has, and its deletion. Each step can be repeated after an interruption.

use crate::{
    commands::{monitor::wait_until_stopped, project},
    output::Progress,
};
use anyhow::Context;
use floe_api::{
    ApiClient, ApiError, Rows,
    apps::{AppContents, AppStatus},
    route::endpoint,
    types::{VolumeLocation, VolumeOverview, VolumePurgeRequest, VolumeSelector},
};
use floe_model::{JobId, release::APP_VARIABLE_PREFIX, tenancy::NamespaceSpec, volume_operation::VolumeKind};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

/// After this time, the deletion of a busy volume fails and names the operation.
const OPERATION_WAIT: Duration = Duration::from_secs(600);

struct Contents {
    /// `None` for a whole namespace.
    app: Option<String>,
    jobs: BTreeSet<JobId>,
    volumes: Vec<VolumeOverview>,
    /// The volumes that belong to a node, or that others use too.
    shared: Vec<VolumeOverview>,
    variables: Vec<String>,
}

fn has_volume(app: &AppStatus, found: &VolumeOverview) -> bool {
    let is_named = found.volume.kind == VolumeKind::Named.as_str();
    app.volumes.iter().any(|own| own.name == found.volume.name && own.is_named == is_named)
        || app.jobs.iter().any(|job| found.jobs.contains(&job.id))
}

/// What deleting an app deletes; without a name, what deleting the namespace of `client` does.
pub(in crate::commands) async fn contents(client: &ApiClient, app: Option<&str>) -> anyhow::Result<AppContents> {
    let found = Contents::read(client, app).await?;
    let name = |found: &VolumeOverview| found.volume.name.clone();
    let mut listed = AppContents::default();
    listed.volumes = found.volumes.iter().map(name).collect();
    listed.shared_volumes = found.shared.iter().map(name).collect();
    listed.saved_volumes = found.volumes.iter().chain(&found.shared).filter(|own| !own.last_backup_time.is_never()).map(name).collect();
    (listed.jobs, listed.variables) = (found.jobs.into_iter().collect(), found.variables);
    Ok(listed)
}

/// Deletes an app, or a stage of a named one, with its data.
pub(in crate::commands) async fn delete_app(client: &ApiClient, app: &str, stops_first: bool) -> anyhow::Result<()> {
    let contents = Contents::read(client, Some(app)).await?;
    client.call(endpoint::DeleteApp(app.to_owned()), &[("dry_run", "true".to_owned())], &()).await.context("nothing was removed")?;
    if stops_first {
        crate::commands::release::stop_app(client, app).await?;
    }
    contents.delete(client).await?;
    client.call(endpoint::DeleteApp(app.to_owned()), &[], &()).await.context("delete the emptied app")?;
    Ok(())
}

/// Deletes a stage of unnamed apps, with its namespace.
pub(in crate::commands) async fn delete_stage(client: &ApiClient, namespace: &NamespaceSpec) -> anyhow::Result<()> {
    let contents = Contents::read(client, None).await?;
    // Writing the namespace needs the same permission as the last step, so a token without it removes nothing.
    client.call(endpoint::PutNamespace, &[], namespace).await.context("nothing was removed")?;
    contents.delete(client).await?;
    client.call(endpoint::DeleteNamespace(namespace.name.to_string()), &[], &()).await.context("delete the emptied namespace")?;
    Ok(())
}

impl Contents {
    async fn read(client: &ApiClient, app: Option<&str>) -> anyhow::Result<Self> {
        match app {
            Some(name) => Self::of_app(client, &client.call(endpoint::App(name.to_owned()), &[], &()).await?.value).await,
            None => Self::of_namespace(client).await,
        }
    }

    async fn of_namespace(client: &ApiClient) -> anyhow::Result<Self> {
        let mut volumes = client.call(endpoint::VolumeOverviews, &[], &()).await?.value;
        let of_nodes = volumes.extract_if(.., |found| found.volume.kind == VolumeKind::Static.as_str());
        let shared = of_nodes.filter(|found| !found.jobs.is_empty()).collect();
        let jobs = client.jobs(Rows::default()).await?.into_iter().filter(|job| job.parent_id.is_empty()).map(|job| job.id).collect();
        let variables = client.variables(Rows::default()).await?.into_iter().map(|variable| variable.path).collect();
        Ok(Self { app: None, jobs, volumes, shared, variables })
    }

    async fn of_app(client: &ApiClient, app: &AppStatus) -> anyhow::Result<Self> {
        let mut all = Self::of_namespace(client).await?;
        if app.is_named {
            return Ok(all);
        }
        // The app's earlier jobs count too, unless they are registered outside it.
        let (own, foreign): (Vec<_>, Vec<_>) = project::releases(client).await?.into_iter().partition(|release| release.app == app.name);
        let is_free = |id: &JobId| !all.jobs.contains(id) && foreign.iter().all(|release| release.job(id.as_str()).is_none());
        let earlier = own.into_iter().flat_map(|release| release.jobs).map(|job| job.id).filter(is_free);
        let jobs: BTreeSet<_> = earlier.chain(app.jobs.iter().map(|job| job.id.clone())).collect();
        let mut others = client.call(endpoint::Apps, &[], &()).await?.value;
        others.retain(|other| other.name != app.name);
        all.volumes.retain(|found| has_volume(app, found));
        all.shared.retain(|found| has_volume(app, found));
        let is_shared = |found: &mut VolumeOverview| {
            found.jobs.iter().any(|id| !jobs.contains(id)) || others.iter().any(|other| has_volume(other, found))
        };
        all.shared.extend(all.volumes.extract_if(.., is_shared));
        all.variables.retain(|path| {
            let job = path.strip_prefix("nomad/jobs/").and_then(|rest| rest.split('/').next());
            path.strip_prefix(APP_VARIABLE_PREFIX) == Some(&app.name) || job.is_some_and(|id| jobs.contains(&JobId::new(id)))
        });
        Ok(Self { app: Some(app.name.clone()), jobs, ..all })
    }

    fn has_job(&self, id: &str) -> bool {
        self.app.is_none() || self.jobs.contains(&JobId::new(id))
    }

    async fn delete(&self, client: &ApiClient) -> anyhow::Result<()> {
        for release in project::releases(client).await? {
            if release.is_running() && self.app.as_ref().is_none_or(|app| *app == release.app) {
                client.call(endpoint::CancelRelease(release.app), &[], &()).await?;
            }
        }
        let mut jobs = client.jobs(Rows::default()).await?;
        jobs.retain(|job| self.has_job(job.id.as_str()) || self.has_job(&job.parent_id));
        for job in &jobs {
            client.stop_job(job.id.as_str(), &[("purge", "true".to_owned())]).await?;
        }
        let mut progress = Progress::new();
        for alloc in client.allocations(Rows::default()).await?.iter().filter(|alloc| !alloc.client_status.is_terminal()) {
            if self.has_job(alloc.job_id.as_str()) || jobs.iter().any(|job| job.id == alloc.job_id) {
                wait_until_stopped(client, alloc.job_id.as_str(), &mut progress).await?;
            }
        }
        self.wait_for_operations(client, &mut progress).await?;
        // A job that was garbage-collected still has its claims.
        for claim in
            client.call(endpoint::VolumeClaims, &[], &()).await?.value.into_iter().filter(|claim| self.has_job(claim.job_id.as_str()))
        {
            client.call(endpoint::DeleteVolumeClaim(claim.id), &[], &()).await?;
        }
        for found in &self.volumes {
            delete_volume(client, &found.volume).await.with_context(|| format!("delete volume {:?}", found.volume.name))?;
        }
        for path in &self.variables {
            client.delete_variable(path, None).await?;
        }
        Ok(())
    }

    /// A scheduled backup may be running. No other starts once the jobs are gone.
    async fn wait_for_operations(&self, client: &ApiClient, progress: &mut Progress) -> Result<(), ApiError> {
        let started = Instant::now();
        while !self.volumes.is_empty() && started.elapsed() < OPERATION_WAIT {
            let all = client.call(endpoint::VolumeOverviews, &[], &()).await?.value;
            let is_own = |found: &VolumeOverview| self.volumes.iter().any(|own| own.volume == found.volume);
            let Some(busy) = all.iter().find(|found| !found.operation_id.is_empty() && is_own(found)) else { break };
            progress.waiting(format!("waiting for an operation on volume {:?}", busy.volume.name));
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        Ok(())
    }
}

async fn delete_volume(client: &ApiClient, volume: &VolumeLocation) -> Result<(), ApiError> {
    if !volume.volume_id.is_empty() {
        return client.call(endpoint::DeleteHostVolume(volume.volume_id.to_string()), &[], &()).await.map(drop);
    }
    let volume = VolumeSelector { name: volume.name.clone(), kind: volume.kind.clone(), node: volume.node_id.to_string() };
    client.call(endpoint::PurgeVolume, &[("unlisted", "true".to_owned())], &VolumePurgeRequest { volume }).await.map(drop)
}
