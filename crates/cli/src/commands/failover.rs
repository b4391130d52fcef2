//! `floe failover`, and the roles and archives in other commands' status.

use super::{outage::patiently, resolve, rollout::confirm};
use crate::{
    args::failover::{FailoverCommand, MemberArgs},
    output::{self, View, or_dash, row, table},
};
use anyhow::ensure;
use floe_api::{
    ApiClient,
    route::endpoint,
    types::{FailoverAction, FailoverRequest},
};
use floe_model::{
    Job,
    managed_database::{ArchiveStatus, GroupMember, ReplicatedGroup},
    role::MemberRole,
};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const SWITCHOVER_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) async fn command(client: &ApiClient, command: &FailoverCommand) -> anyhow::Result<View> {
    match command {
        FailoverCommand::Status { job, json } => {
            let groups = read(client, &resolve::job(client, job).await?).await?;
            if *json {
                return output::json(&groups).map(|()| View::default());
            }
            ensure!(!groups.is_empty(), "job {job:?} has no group with failover, role checks or an archive");
            Ok(sections(&groups))
        }
        FailoverCommand::Switchover(database) => {
            let node = switch_over(client, &resolve::job(client, &database.job).await?, database.group.as_deref()).await?;
            Ok(View::line(format!("The primary is now on node {node}")))
        }
        FailoverCommand::Rebuild(member) => {
            let question = format!("Delete the database's copy on node {}, and copy it from the primary?", member.node);
            change_member(client, member, FailoverAction::Rebuild, &question).await
        }
        FailoverCommand::Force(member) => {
            let question =
                format!("Go on from the copy on node {}? The other copies are deleted, with the commits that only they have.", member.node);
            change_member(client, member, FailoverAction::Force, &question).await
        }
    }
}

async fn read(client: &ApiClient, job: &str) -> anyhow::Result<Vec<ReplicatedGroup>> {
    Ok(client.call(endpoint::JobFailover(job.to_owned()), &[], &()).await?.value)
}

fn request(group: Option<&str>, action: FailoverAction) -> FailoverRequest {
    let mut request = FailoverRequest::default();
    (request.action, request.task_group) = (action.as_str().to_owned(), group.unwrap_or_default().to_owned());
    request
}

async fn change_member(client: &ApiClient, member: &MemberArgs, action: FailoverAction, question: &str) -> anyhow::Result<View> {
    let job = resolve::job(client, &member.database.job).await?;
    let members: Vec<_> = read(client, &job).await?.into_iter().flat_map(|group| group.members).collect();
    if !member.yes && members.iter().all(|own| own.node_name != member.node) {
        // The servers also take a node's ID, and a node whose member is not running.
        resolve::node(client, &member.node).await?;
    }
    ensure!(member.yes || confirm(question)?, "cancelled");
    let mut request = request(member.database.group.as_deref(), action);
    request.node.clone_from(&member.node);
    client.call(endpoint::ChangeFailover(job.clone()), &[], &request).await?;
    Ok(View::line(format!("The member on node {} starts again; floe failover status {job} shows its progress", member.node)))
}

/// Returns the name of the new primary's node.
pub(super) async fn switch_over(client: &ApiClient, job: &str, group_name: Option<&str>) -> anyhow::Result<String> {
    let primary = |groups: &[ReplicatedGroup]| {
        let is_asked = |group: &&ReplicatedGroup| !group.volume.is_empty() && group_name.is_none_or(|name| name == group.task_group);
        groups.iter().filter(is_asked).flat_map(|group| &group.members).find(|member| member.role == MemberRole::Primary).cloned()
    };
    let asked = client.call(endpoint::ChangeFailover(job.to_owned()), &[], &request(group_name, FailoverAction::Switchover)).await?.value;
    let (former, started) = (primary(&asked).map(|member| member.index), Instant::now());
    loop {
        let status = async || client.call(endpoint::JobFailover(job.to_owned()), &[], &()).await;
        let groups = patiently(status, |error| output::note(&format!("Waiting for the cluster: {error}"))).await?.value;
        if let Some(new) = primary(&groups).filter(|member| Some(member.index) != former) {
            return Ok(new.node_name);
        }
        ensure!(started.elapsed() < SWITCHOVER_TIMEOUT, "the primary has not handed over; floe logs {job} shows what Patroni says");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The [`sections`] of a job. Servers are asked only if it has such a group, so older ones never are.
pub(super) async fn of_job(client: &ApiClient, job: &Job) -> anyhow::Result<View> {
    let is_replicated = job.task_groups.iter().any(|group| group.has_roles() || group.has_archive());
    Ok(if is_replicated { sections(&read(client, job.id.as_str()).await?) } else { View::default() })
}

/// For a command that does not wait for a member, because that may have no node until a machine is replaced.
pub(super) async fn warn_of_missing_members(client: &ApiClient, job: &Job) -> anyhow::Result<()> {
    for group in read(client, job.id.as_str()).await? {
        let (all, behind) = (group.members.len(), group.members.iter().filter(|member| member.role == MemberRole::Behind).count());
        if behind > 0 {
            let (ready, id, namespace) = (all - behind, &job.id, &job.namespace);
            output::warning(&format!(
                "job {id:?} has only {ready} of its {all} members, and each needs a node of its own: see floe failover status -namespace {namespace} {id}"
            ));
        }
    }
    Ok(())
}

/// The tables of members and of archives.
pub(super) fn sections(groups: &[ReplicatedGroup]) -> View {
    let members = groups.iter().flat_map(|group| group.members.iter().map(move |member| (group, member)));
    let members = table(["Job", "Member", "Node", "Role", "Lag", "Note"], members, |(group, member)| {
        let name = format!("{}[{}]", group.task_group, member.index);
        row![group.job_id, name, or_dash(&member.node_name), member.role.to_string(), lag(member), note(member)]
    });
    let archives = groups.iter().filter_map(|group| Some((group, group.archive.as_ref()?)));
    let archives =
        table(["Volume", "Can Be Restored", "Error"], archives, |(group, archive)| row![group.volume, range(archive), trouble(archive)]);
    members.titled_if_any("Members").then(archives.titled_if_any("Archives"))
}

fn lag(member: &GroupMember) -> String {
    member.lag_bytes.map_or_else(|| "-".to_owned(), output::bytes)
}

fn note(member: &GroupMember) -> String {
    match member.pending_settings.as_slice() {
        pending @ [_, ..] if member.reason.is_empty() => format!("waiting for a restart: {}", pending.join(", ")),
        _ => member.reason.clone(),
    }
}

fn trouble(archive: &ArchiveStatus) -> String {
    match archive.damaged_files.as_slice() {
        files @ [_, ..] if archive.error.is_empty() => format!("the latest base backup has damaged pages in {}", files.join(", ")),
        _ => archive.error.clone(),
    }
}

/// The times that an archive can restore, in the form that `-at` takes.
pub(super) fn range(archive: &ArchiveStatus) -> String {
    let spans =
        archive.spans().into_iter().map(|span| format!("{} to {}", output::timestamp(span.from.0), output::timestamp(span.until.0)));
    match spans.collect::<Vec<_>>() {
        none if none.is_empty() => "not before the first base backup has ended".to_owned(),
        spans => spans.join(", "),
    }
}
