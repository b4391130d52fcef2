//! `floe node replace`. It derives its work from the cluster's state, so it can be repeated after a failure.

mod plan;
mod visitors;

use super::{job::replace_job, resolve, rollout::confirm, volume};
use crate::{
    args::ReplaceNodeArgs,
    output::{self, View, row, table},
};
use anyhow::{Context, bail, ensure};
use floe_api::{
    ApiClient, Rows,
    route::endpoint,
    types::{VolumeOperationDetails, VolumeOverview},
};
use floe_model::{
    AllocClientStatus, Job, JobType, Nanos, NodeId, TaskGroup,
    app::{is_pin, pinned_node},
    health::{Asker, Health},
    node::STORAGE_FAULT,
    volume_operation::OperationKind,
};
use plan::Plan;
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the command waits without a word, and how long for the checks of apps that have just started.
const QUIET_TIME: Duration = Duration::from_secs(10);
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// A dead node, and what depends on it.
struct Loss {
    id: NodeId,
    name: String,
    volumes: Vec<VolumeOverview>,
    /// The copies that earlier moves have left, on any node.
    stale_copies: Vec<VolumeOverview>,
    /// The nodes that are up.
    live_nodes: BTreeSet<NodeId>,
    /// The jobs that use its volumes, name the node, or ran on it.
    jobs: Vec<Job>,
}

pub(super) async fn command(client: &ApiClient, args: &ReplaceNodeArgs) -> anyhow::Result<View> {
    let (dead, with, is_confirmed) = (args.node.as_str(), args.with.as_str(), args.yes);
    // A machine that was reset has its name twice, until its revoked node is collected.
    let ready = client.nodes(Rows::default()).await?.into_iter().filter(|node| node.name == with && !node.status.is_unreachable());
    let target = match ready.collect::<Vec<_>>().as_slice() {
        [only] => only.id.clone(),
        _ => resolve::node(client, with).await?.id,
    };
    let target = client.node(target.as_str()).await?;
    ensure!(target.is_schedulable(), "node {} takes no allocations", target.name);
    let mut loss = Loss::of(client, dead).await?;
    let running = loss.running_restores(client).await?;
    if !running.is_empty() {
        output::line("Waiting for the restores that are under way.");
        // One that fails is planned again.
        volume::await_restores(client, &running).await?;
        loss = Loss::of(client, dead).await?;
    }
    let mut plan = Plan::of(client, &loss, &target, args.overwrite_copies).await?;
    std::mem::take(&mut plan.table).print();
    if let Some(address) = visitors::served_at(client, &loss.id).await? {
        let risk = format!("node {} still serves visitors at {address}, and what they write there will be lost", loss.name);
        ensure!(args.while_serving, "nothing was changed, because {risk}: power its machine off first, or add -while-serving");
        output::warning(&risk);
    }
    let question =
        format!("Revoke node {} for good, and go on from these backups on node {}? Later writes are lost.", loss.name, target.name);
    ensure!(is_confirmed || confirm(&question)?, "cancelled");
    let names = plan.without_backup.iter().map(|lost| format!("{}/{}", lost.namespace, lost.volume.name)).collect::<Vec<_>>().join(", ");
    let starts_empty = args.start_empty
        || (!is_confirmed && !names.is_empty() && confirm(&format!("Start these without their data, which has no backup: {names}?"))?);
    if !plan.stale_copies.is_empty() {
        plan.delete_stale_copies(client).await?;
        let deleted: Vec<VolumeOverview> = plan.stale_copies.into_iter().cloned().collect();
        loss.stale_copies.retain(|copy| !deleted.contains(copy));
        plan = Plan::of(client, &loss, &target, args.overwrite_copies).await?;
    }
    let Plan { restores, mut unsaved, without_backup, misfits, .. } = plan;
    fence(client, loss.id.as_str()).await.context("fence the node")?;
    output::line(format!("Node {} is revoked. Make sure that its machine is off.", loss.name));
    for mut job in loss.jobs.iter().filter(|job| loss.moves_to(job, &target.name, &misfits)).cloned() {
        output::line(format!("Moving job {:?}; if its file names the node, change it there too", job.id));
        job.constraints.iter_mut().filter(|constraint| is_pin(constraint)).for_each(|pin| pin.r_target.clone_from(&target.name));
        let inner = job
            .task_groups
            .iter_mut()
            .flat_map(|group| group.tasks.iter_mut().flat_map(|task| &mut task.constraints).chain(&mut group.constraints));
        inner.filter(|pin| is_pin(pin) && pin.r_target == loss.name).for_each(|pin| pin.r_target.clone_from(&target.name));
        job.node_pool.clone_from(&target.node_pool);
        replace_job(&client.in_namespace(job.namespace.as_str()), job).await?;
    }
    for lost in without_backup {
        if starts_empty {
            give_up(client, lost).await.context("repeat the command once this is fixed")?;
        } else {
            unsaved
                .push(format!("{}/{}: it has no backup; -start-empty starts its jobs without the data", lost.namespace, lost.volume.name));
        }
    }
    // All start at once, because one job may wait for another's data.
    let mut started = Vec::new();
    for (client, request) in &restores {
        started.push(client.call(endpoint::RestoreVolume, &[], request).await.context("repeat the command once this is fixed")?.value);
    }
    let are_restored = volume::await_restores(client, &started).await?;
    ensure!(are_restored, "not all volumes are restored and in use: remove the cause, and repeat the command");
    let elsewhere = if misfits.is_empty() { "" } else { "another node for -with may take a backup; " };
    ensure!(
        unsaved.is_empty(),
        "jobs still wait for these volumes; {elsewhere}floe job status says how to start without one, and floe stage remove \
         lets you recreate a stage:\n  {}",
        unsaved.join("\n  ")
    );
    for job in loss.jobs.iter().filter(|job| job.job_type == JobType::Service) {
        await_start(&client.in_namespace(job.namespace.as_str()), job, &loss.id).await?;
    }
    for job in loss.jobs.iter().filter(|job| job.task_groups.iter().any(TaskGroup::is_replicated_database)) {
        super::failover::warn_of_missing_members(&client.in_namespace(job.namespace.as_str()), job).await?;
    }
    let result = match loss.volumes.is_empty() && loss.stale_copies.iter().any(|copy| copy.volume.node_id == loss.id) {
        true => format!("Node {} is replaced. Its data had left it before; floe volume status shows where that is.", loss.name),
        false => format!("Node {} has replaced node {}", target.name, loss.name),
    };
    Ok(apps(client, &loss).await?.then(View::line(result)))
}

impl Loss {
    /// The restores of the node's volumes that an interrupted run has started.
    async fn running_restores(&self, client: &ApiClient) -> anyhow::Result<Vec<VolumeOperationDetails>> {
        let mut all = client.in_namespace("*").call(endpoint::VolumeOperations, &[], &()).await?.value;
        let own = || self.volumes.iter().chain(&self.stale_copies).filter(|found| found.volume.node_id == self.id);
        all.retain(|found| found.operation_type == OperationKind::Restore.as_str() && own().any(|volume| volume.operation_id == found.id));
        Ok(all)
    }

    /// Whether a job that names a node is to name `target`. The jobs of an app whose backup cannot go there stay with the dead node, so that
    /// a run with another target still finds them.
    fn moves_to(&self, job: &Job, target: &str, misfits: &[&VolumeOverview]) -> bool {
        let uses = |job: &Job, found: &VolumeOverview| found.namespace == job.namespace && found.jobs.contains(&job.id);
        let is_sibling =
            |other: &&Job| other.id == job.id || (other.namespace == job.namespace && job.app().is_some() && other.app() == job.app());
        let is_stuck = self.jobs.iter().filter(is_sibling).any(|other| misfits.iter().any(|found| uses(other, found)));
        let follows = |node: &str| node == self.name || self.volumes.iter().any(|found| uses(job, found));
        !is_stuck
            && (pinned_node(job).is_some_and(|node| node != target && follows(node))
                || (self.name != target && names_node(job, &self.name)))
    }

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
        // A machine that was reset has its name twice, and its volumes have passed to the later node.
        let newest = nodes.iter().filter(|node| is_name && known.iter().any(|(id, _)| *id == node.id)).max_by_key(|node| node.create_index);
        if let Some(newest) =
            newest.filter(|newest| volumes.iter().all(|found| found.volume.node_name != dead || found.volume.node_id == newest.id))
        {
            known.retain(|(id, _)| *id == newest.id);
        }
        let (id, name) = known.pop_first().with_context(|| format!("node {dead} is up: floe node drain -move-volumes loses no write"))?;
        ensure!(known.is_empty(), "{dead:?} matches several nodes: give the ID, from floe node status");
        let stale_copies = volumes.iter().filter(|found| found.moved).cloned().collect();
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
            if !job.runs_once() && !job.job_type.is_system() && (has_volume || is_displaced || names_node(&job, &name)) {
                jobs.push(job);
            }
        }
        let live_nodes = nodes.into_iter().filter(|node| !node.status.is_unreachable()).map(|node| node.id).collect();
        Ok(Self { id, name, volumes, stale_copies, live_nodes, jobs })
    }
}

/// Gives up the dead node's copy of a volume, so that its jobs start on an empty one.
async fn give_up(client: &ApiClient, lost: &VolumeOverview) -> anyhow::Result<()> {
    let client = client.in_namespace(lost.namespace.as_str());
    let claims = client.call(endpoint::VolumeClaims, &[("volume_name", lost.volume.name.clone())], &()).await?.value;
    for claim in claims.iter().filter(|claim| claim.node_id == lost.volume.node_id) {
        client.call(endpoint::DeleteVolumeClaim(claim.id.to_string()), &[], &()).await?;
        // An allocation that waits for its node to return is replaced only when it is stopped.
        let allocs = client.job_allocations(claim.job_id.as_str(), 0, Nanos::ZERO).await?.value;
        for alloc in allocs.iter().filter(|alloc| alloc.id == claim.alloc_id && !alloc.client_status.is_terminal()) {
            client.call(endpoint::StopAllocation(alloc.id.to_string()), &[], &()).await?;
        }
    }
    output::line(format!("Volume {:?} of namespace {} starts empty.", lost.volume.name, lost.namespace));
    Ok(())
}

/// The apps that had something on the node, as they are now.
async fn apps(client: &ApiClient, loss: &Loss) -> anyhow::Result<View> {
    let started = Instant::now();
    let all = loop {
        let mut all = client.in_namespace("*").call(endpoint::Apps, &[], &()).await?.value;
        all.retain(|app| loss.jobs.iter().any(|job| job.namespace == app.namespace && app.jobs.iter().any(|own| own.id == job.id)));
        let is_starting = all.iter().flat_map(|app| &app.jobs).any(|job| matches!(job.verdict.health, Health::Starting | Health::Degraded));
        if !is_starting || started.elapsed() > QUIET_TIME {
            break all;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let rows = table(["App", "Namespace", "Health", "URL"], &all, |app| {
        row![app.name, app.namespace, output::status(&app.health), app.urls.join(" ")]
    });
    Ok(rows.titled_if_any("Apps"))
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
    // The lost member of a replicated database may have no node until its machine is replaced, and the others do without it.
    let wanted: u32 = job.task_groups.iter().map(|group| group.count().saturating_sub(group.is_replicated_database().into())).sum();
    let (started, mut has_said) = (Instant::now(), false);
    loop {
        let allocs = client.job_allocations(job.id.as_str(), 0, Nanos::ZERO).await?.value;
        if allocs.iter().filter(|alloc| Asker::NodeReplace.accepts(alloc.instance().assess().condition) && alloc.node_id != *dead).count()
            >= wanted as usize
        {
            return Ok(());
        }
        if started.elapsed() > QUIET_TIME && !std::mem::replace(&mut has_said, true) {
            output::note(&format!("Waiting for job {0:?}; floe job status -namespace {1} {0} shows why.", job.id, job.namespace));
        }
        ensure!(started.elapsed() < START_TIMEOUT, "the data is restored, but job {:?} does not run: see floe job status", job.id);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether a constraint of the job, a group or a task names the node.
fn names_node(job: &Job, name: &str) -> bool {
    let inner = job.task_groups.iter().flat_map(|group| group.tasks.iter().flat_map(|task| &task.constraints).chain(&group.constraints));
    inner.chain(&job.constraints).any(|pin| is_pin(pin) && pin.r_target == name)
}
