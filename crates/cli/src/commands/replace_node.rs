//! `floe node replace`. It derives its work from the cluster's state, so it can be repeated after a failure.

use super::{job::replace_job, resolve, rollout::confirm, volume};
use crate::{
    args::VolumeWaitArgs,
    output::{self, View, row, table},
};
use anyhow::{Context, bail, ensure};
use floe_api::{
    ApiClient, Rows,
    route::endpoint,
    types::{VolumeOverview, VolumeRestoreRequest, VolumeSelector},
};
use floe_model::{
    AllocClientStatus, Job, JobType, Nanos, Node, NodeId,
    app::{is_pin, pinned_node},
    data_volume::DataVolume,
    health::Asker,
    node::STORAGE_FAULT,
};
use std::{
    collections::BTreeSet,
    process::ExitCode,
    time::{Duration, Instant},
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// A dead node, and what depends on it.
struct Loss {
    id: NodeId,
    name: String,
    volumes: Vec<VolumeOverview>,
    /// The jobs that use those, name the node, or ran on it.
    jobs: Vec<Job>,
}

pub(super) async fn command(client: &ApiClient, dead: &str, with: &str, is_confirmed: bool) -> anyhow::Result<View> {
    let target = client.node(resolve::node(client, with).await?.id.as_str()).await?;
    ensure!(target.is_schedulable(), "node {} takes no allocations", target.name);
    let loss = Loss::of(client, dead).await?;
    let (restores, unsaved) = plan(client, &loss, &target).await?;
    let question =
        format!("Revoke node {} for good, and go on from these backups on node {}? Later writes are lost.", loss.name, target.name);
    ensure!(is_confirmed || confirm(&question)?, "cancelled");
    fence(client, loss.id.as_str()).await.context("fence the node")?;
    output::line(format!("Node {} is revoked. Make sure that its machine is off.", loss.name));
    for mut job in loss.jobs.iter().filter(|job| pinned_node(job) == Some(&loss.name) && loss.name != target.name).cloned() {
        output::line(format!("Moving job {:?}; if its file names the node, change it there too", job.id));
        job.constraints.iter_mut().filter(|constraint| is_pin(constraint)).for_each(|pin| pin.r_target.clone_from(&target.name));
        job.node_pool.clone_from(&target.node_pool);
        replace_job(&client.in_namespace(job.namespace.as_str()), job).await?;
    }
    // All start at once, because one job may wait for another's data.
    let mut started = Vec::new();
    for (client, request) in &restores {
        started.push(client.call(endpoint::RestoreVolume, &[], request).await.context("repeat the command once this is fixed")?.value);
    }
    let code = volume::started(client, &started, VolumeWaitArgs { detach: false, json: false }).await?;
    ensure!(code == ExitCode::SUCCESS, "not all volumes are restored and in use: remove the cause, and repeat the command");
    ensure!(
        unsaved.is_empty(),
        "jobs still wait for these volumes; floe job status says how to start without one, and floe stage remove \
         lets you recreate a stage:\n  {}",
        unsaved.join("\n  ")
    );
    for job in loss.jobs.iter().filter(|job| job.job_type == JobType::Service) {
        await_start(&client.in_namespace(job.namespace.as_str()), job, &loss.id).await?;
    }
    Ok(View::line(format!("Node {} has replaced node {}", target.name, loss.name)))
}

impl Loss {
    async fn of(client: &ApiClient, dead: &str) -> anyhow::Result<Self> {
        let everywhere = client.in_namespace("*");
        let mut volumes = everywhere.call(endpoint::VolumeOverviews, &[], &()).await?.value;
        let nodes = client.nodes(Rows::default()).await?;
        // A node that was garbage-collected is still known by its volumes.
        let mut known: BTreeSet<_> = volumes.iter().map(|found| (found.volume.node_id.clone(), found.volume.node_name.clone())).collect();
        known.extend(nodes.iter().map(|node| (node.id.clone(), node.name.clone())));
        let is_name = known.iter().any(|(_, name)| name == dead);
        known.retain(|(id, name)| if is_name { name == dead } else { dead.len() > 1 && id.as_str().starts_with(dead) });
        ensure!(!known.is_empty(), "there is no node {dead:?}");
        for node in nodes.iter().filter(|node| !node.status.is_unreachable() && known.iter().any(|(id, _)| *id == node.id)) {
            // A drain would need that disk. Its tasks may go on if it recovers, so only a machine that is off can be replaced safely.
            if let Some(fault) = client.node(node.id.as_str()).await?.attributes.get(STORAGE_FAULT) {
                bail!("node {dead} is up, but {fault}: power the machine off, and repeat this once the node is down");
            }
        }
        known.retain(|(id, _)| nodes.iter().all(|node| node.id != *id || node.status.is_unreachable()));
        let (id, name) = known.pop_first().with_context(|| format!("node {dead} is up: floe node drain -move-volumes loses no write"))?;
        ensure!(known.is_empty(), "{dead:?} matches several nodes: give the ID");
        volumes.retain(|found| found.volume.node_id == id && !found.moved && !(found.jobs.is_empty() && found.last_backup_time.is_never()));
        let mut displaced = everywhere.allocations(Rows::default()).await?;
        displaced
            .retain(|alloc| alloc.node_id == id && !matches!(alloc.client_status, AllocClientStatus::Complete | AllocClientStatus::Failed));
        let mut jobs = Vec::new();
        for stub in everywhere.jobs(Rows::default()).await?.into_iter().filter(|stub| !stub.stop && stub.parent_id.is_empty()) {
            let job = client.in_namespace(stub.namespace.as_str()).job(stub.id.as_str()).await?;
            let has_volume = volumes.iter().any(|found| found.namespace == job.namespace && found.jobs.contains(&job.id));
            let is_displaced = displaced.iter().any(|alloc| alloc.namespace == job.namespace && alloc.job_id == job.id);
            // A migration would run again if it were changed.
            if !job.runs_once() && !job.job_type.is_system() && (has_volume || is_displaced || pinned_node(&job) == Some(&name)) {
                jobs.push(job);
            }
        }
        Ok(Self { id, name, volumes, jobs })
    }
}

/// Prints the volumes. Returns one restore for each set, and the volumes in use that cannot be restored, with the reason.
async fn plan(client: &ApiClient, loss: &Loss, target: &Node) -> anyhow::Result<(Vec<(ApiClient, VolumeRestoreRequest)>, Vec<String>)> {
    let mut restores = Vec::new();
    let mut unsaved = Vec::new();
    let mut covered = BTreeSet::new();
    let mut rows = Vec::new();
    for VolumeOverview { namespace, volume, jobs, .. } in &loss.volumes {
        let client = client.in_namespace(namespace.as_str());
        let selector = VolumeSelector { name: volume.name.clone(), kind: volume.kind.clone(), node: loss.id.to_string() };
        let request = VolumeRestoreRequest { volume: selector, target_node: target.id.to_string(), dry_run: true, ..Default::default() };
        let backup = match client.call(endpoint::RestoreVolume, &[], &request).await {
            Ok(planned) => {
                let planned = planned.value;
                if covered.insert(planned.snapshot_id.clone()) {
                    restores.push((client, VolumeRestoreRequest { snapshot_id: planned.snapshot_id, dry_run: false, ..request }));
                }
                covered.extend(planned.together.into_iter().map(|other| other.snapshot_id));
                output::age(planned.snapshot_time.0)
            }
            Err(floe_api::ApiError::Refused { status: 400 | 404, message, .. }) => {
                let is_needed =
                    loss.jobs.iter().any(|job| job.namespace == *namespace && jobs.contains(&job.id) && writes(job, &volume.name));
                unsaved.extend(is_needed.then(|| format!("{namespace}/{}: {message}", volume.name)));
                format!("NOT RESTORED: {message}")
            }
            Err(error) => return Err(error).with_context(|| format!("nothing was changed: plan the restore of volume {:?}", volume.name)),
        };
        rows.push(row![namespace, volume.name, jobs.iter().map(ToString::to_string).collect::<Vec<_>>().join(","), backup]);
    }
    table(["Namespace", "Volume", "Jobs", "Backup"], rows, |row| row).or("The node has no volume to restore").print();
    Ok((restores, unsaved))
}

/// A job keeps its claim on a volume that it has left.
fn writes(job: &Job, volume: &str) -> bool {
    let instances = job.task_groups.iter().flat_map(|group| (0..group.count()).map(move |index| (group, format!("[{index}]"))));
    instances.flat_map(|(group, name)| DataVolume::of_group(group, &name)).any(|data| data.name == volume)
}

/// Removing a server from Raft also revokes it.
async fn fence(client: &ApiClient, id: &str) -> anyhow::Result<()> {
    if client.call(endpoint::RaftConfiguration, &[], &()).await?.value.servers.iter().any(|server| server.id == id) {
        client.call(endpoint::RaftRemovePeer, &[("id", id.to_owned())], &()).await?;
    }
    client.put::<serde_json::Value>(&format!("/v1/operator/node/{id}/revoke"), &[], &()).await?;
    Ok(())
}

async fn await_start(client: &ApiClient, job: &Job, dead: &NodeId) -> anyhow::Result<()> {
    let wanted: u32 = job.task_groups.iter().map(floe_model::TaskGroup::count).sum();
    let started = Instant::now();
    loop {
        let allocs = client.job_allocations(job.id.as_str(), 0, Nanos::ZERO).await?.value;
        if allocs.iter().filter(|alloc| Asker::NodeReplace.accepts(alloc.instance().assess().condition) && alloc.node_id != *dead).count()
            >= wanted as usize
        {
            return Ok(());
        }
        ensure!(started.elapsed() < START_TIMEOUT, "the data is restored, but job {:?} does not run: see floe job status", job.id);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
