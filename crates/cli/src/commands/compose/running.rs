//! What the cluster already has of a Compose project, and of its neighbours.

use anyhow::{Context, bail, ensure};
use floe_api::{ApiClient, ApiError, Rows, route::endpoint, types::VolumeLocation};
use floe_model::{
    Job, JobStatus, container::compose::is_private, data_volume::mounted_named_volumes, ids::alloc_name, secret::references_in,
    stage::written_volumes, volume_operation::VolumeKind,
};
use std::collections::BTreeSet;

pub(super) struct Running {
    pub(super) app: String,
    /// The app's jobs, including stopped ones.
    pub(super) jobs: Vec<Job>,
    /// Other jobs whose IDs start with the app's name, and that are not stopped.
    namesakes: Vec<Job>,
    pub(super) volumes: Vec<VolumeLocation>,
}

pub(in crate::commands) async fn named_volumes(client: &ApiClient) -> Result<Vec<VolumeLocation>, ApiError> {
    let all = client.call(endpoint::VolumeOverviews, &[], &()).await?.value;
    Ok(all.into_iter().filter(|found| found.volume.kind == VolumeKind::Named.as_str() && !found.moved).map(|found| found.volume).collect())
}

/// The named volumes of all the job's replicas.
pub(super) fn mounted_volumes(job: &Job) -> Vec<String> {
    let mut all = Vec::new();
    for group in &job.task_groups {
        for name in (0..group.count().max(1)).map(|index| alloc_name(&job.id, &group.name, index)) {
            all.extend(group.tasks.iter().flat_map(|task| mounted_named_volumes(task, &name)));
        }
    }
    all
}

pub(super) async fn jobs_with_prefix(client: &ApiClient, prefix: &str) -> Result<Vec<Job>, ApiError> {
    let mut jobs = Vec::new();
    for stub in client.jobs(Rows::with_prefix(prefix)).await?.iter().filter(|job| job.parent_id.is_empty()) {
        match client.job(stub.id.as_str()).await {
            Err(error) if error.is_not_found() => {}
            job => jobs.push(job?),
        }
    }
    Ok(jobs)
}

impl Running {
    pub(super) async fn read(client: &ApiClient, app: &str) -> anyhow::Result<Self> {
        let is_own = |job: &Job| job.app() == Some(app) && job.id != app;
        let (jobs, mut namesakes): (_, Vec<_>) =
            jobs_with_prefix(client, app).await.context("list the jobs")?.into_iter().partition(is_own);
        namesakes.retain(|job| !job.stop && job.status != JobStatus::Dead);
        Ok(Self { app: app.to_owned(), jobs, namesakes, volumes: named_volumes(client).await.context("list the volumes")? })
    }

    /// See [`floe_compose::Facts::open_files`].
    pub(super) fn open_files(&self) -> BTreeSet<(String, String)> {
        let mut all = BTreeSet::new();
        for job in self.jobs.iter().filter(|job| !job.stop) {
            let open = super::tasks(job).flat_map(|task| &task.templates).filter(|template| !is_private(template));
            all.extend(open.map(|template| (job.id.to_string(), floe_compose::template_name(&template.dest_path).to_owned())));
        }
        all
    }

    /// See [`floe_compose::Facts::stop_first`].
    pub(super) fn stop_first(&self) -> BTreeSet<String> {
        let order = |job: &Job| job.task_groups.first()?.update.as_ref()?.order;
        let jobs = self.jobs.iter().filter(|job| !job.stop && order(job) == Some(floe_model::rollout::UpdateOrder::StopFirst));
        jobs.map(|job| job.id.to_string()).collect()
    }

    /// Refusals of the secrets that turn empty in `new`, as one that a CI system lacks does.
    pub(super) fn emptied_secrets(&self, new: &[Job]) -> Vec<String> {
        let mut refusals = Vec::new();
        for (job, task) in new.iter().flat_map(|job| super::tasks(job).map(move |task| (job, task))) {
            let Some(old) = self.jobs.iter().filter(|old| old.id == job.id).flat_map(super::tasks).find(|old| old.name == task.name) else {
                continue;
            };
            // An empty value never counts as a secret, so it is in the job itself.
            for (name, _) in task.env.iter().filter(|(_, value)| value.is_empty()) {
                if old.env.get(name).is_some_and(|value| references_in(value).next().is_some()) {
                    refusals.push(format!(
                        "{}: the secret {name} had a value, and is now empty; check .env and your environment, {}",
                        task.name,
                        super::secrets::TO_EMPTY
                    ));
                }
            }
        }
        refusals
    }

    /// With those of the namespace `from`, which a stage restores under the same names.
    pub(super) async fn volume_names(&self, client: &ApiClient, from: Option<&str>) -> anyhow::Result<BTreeSet<String>> {
        let mut all = self.volumes.clone();
        if let Some(from) = from {
            all.extend(named_volumes(&client.in_namespace(from)).await.context("-from")?);
        }
        Ok(all.into_iter().map(|volume| volume.name).chain(self.jobs.iter().filter(|job| !job.stop).flat_map(mounted_volumes)).collect())
    }

    /// Refuses to take the place, or the data, of something else.
    pub(super) async fn check(&self, client: &ApiClient, new: &[Job], may_replace: bool) -> anyhow::Result<()> {
        let (app, has) = (&self.app, |id: &floe_model::JobId| new.iter().any(|job| job.id == *id));
        let writes_own_volume = |job: &Job| written_volumes([job]).iter().any(|volume| volume.name.starts_with(&format!("{app}_")));
        if let Some(other) = self.namesakes.iter().find(|other| has(&other.id) || (other.id == **app && writes_own_volume(other))) {
            bail!(
                "the job {:?} has this project's name or volumes; stop it first, which keeps its data, or name the project with -app",
                other.id
            );
        }
        let (mounted, mut operations) = (BTreeSet::from_iter(new.iter().flat_map(mounted_volumes)), BTreeSet::new());
        for found in client.call(endpoint::VolumeOverviews, &[], &()).await?.value.into_iter().filter(|found| !found.moved) {
            // Only an operation between nodes has two copies.
            let is_moving =
                mounted.contains(&found.volume.name) && !found.operation_id.is_empty() && !operations.insert(found.operation_id);
            ensure!(!is_moving, "the volume {} is on its way to another node; deploy when it has arrived", found.volume.name);
        }
        let last = match client.call(endpoint::Release(app.clone()), &[], &()).await {
            Err(error) if error.is_not_found() => return Ok(()),
            last => last?.value,
        };
        // Two projects get one name if both are in a directory such as `docker`.
        let mut live = last.jobs.iter().filter(|job| job.action != floe_model::release::ReleaseAction::Stop && job.id != **app).peekable();
        let is_same = if live.peek().is_some() { live.any(|job| has(&job.id)) } else { self.namesakes.iter().all(|job| job.id != **app) };
        ensure!(may_replace || is_same, "app {app:?} has none of these services; -prune replaces it, and -app names another");
        Ok(())
    }
}
