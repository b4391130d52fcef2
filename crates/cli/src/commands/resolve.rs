//! Resolves unique ID prefixes and names to objects.

use crate::output;
use anyhow::{Context, bail};
use floe_api::{
    ApiClient, Rows,
    types::{AllocationListStub, JobListStub, NodeListStub},
};
use floe_model::role::MemberRole;
use floe_model::{AllocClientStatus, Nanos, ids::DEFAULT_NAMESPACE};

/// Maximum number of candidates listed in an error.
const MAX_CANDIDATES: usize = 10;
/// Longer than a database's lease.
const ELECTION_WAIT: Nanos = Nanos::from_secs(30);
/// The length of the IDs that commands print.
const SHORT_ID_CHARS: usize = 8;

/// Resolves a job ID or ID prefix.
pub(super) async fn job(client: &ApiClient, prefix: &str) -> anyhow::Result<String> {
    job_among(client, prefix, &client.jobs(Rows::with_prefix(prefix)).await?)
}

/// Picks the job that matches `prefix`. If the client's namespace is the wildcard, switches it to that job's namespace. A parent job takes
/// precedence over its children.
pub(super) fn job_among(client: &ApiClient, prefix: &str, jobs: &[JobListStub]) -> anyhow::Result<String> {
    let candidates = jobs.iter().filter(|job| job.parent_id.is_empty() || !job.parent_id.starts_with(prefix));
    let ids: std::collections::BTreeSet<String> = candidates.map(|job| job.id.to_string()).collect();
    let id = unique_id("job", prefix, ids.into_iter().collect())?;
    let namespaces: Vec<String> = jobs.iter().filter(|job| job.id == *id).map(|job| job.namespace.to_string()).collect();
    let [namespace] = namespaces.as_slice() else {
        bail!("job {id:?} exists in several namespaces; choose one with -namespace:\n  {}", format_candidates(namespaces))
    };
    client.narrow_namespace(namespace);
    Ok(id)
}

/// Resolves an allocation ID or ID prefix.
pub(super) async fn alloc(client: &ApiClient, prefix: &str) -> anyhow::Result<AllocationListStub> {
    alloc_among(client, prefix, client.allocations(Rows::with_prefix(prefix)).await?)
}

fn alloc_among(client: &ApiClient, prefix: &str, found: Vec<AllocationListStub>) -> anyhow::Result<AllocationListStub> {
    let id = unique_id("allocation", prefix, found.iter().map(|a| a.id.to_string()).collect())?;
    found
        .into_iter()
        .find(|a| a.id == *id)
        .inspect(|a| client.narrow_namespace(a.namespace.as_str()))
        .ok_or_else(|| anyhow::anyhow!("no allocation with id {prefix:?} found"))
}

/// The hint for an allocation that the servers do not know.
const MAYBE_COLLECTED: &str =
    "if it has ended, it may have been garbage-collected with its logs (server.eval_gc_threshold, server.failed_alloc_gc_threshold)";

/// What an argument of `logs` or `exec` names.
pub(super) enum Target {
    Alloc(Box<AllocationListStub>),
    Job(String),
}

/// Resolves an allocation ID prefix, or else a job. A job with exactly this name wins over a prefix that is shorter than a short ID, because
/// names such as `db` match some allocation by chance. `job_flag` is the command's flag that selects the job.
pub(super) async fn alloc_or_job(client: &ApiClient, name: &str, job_flag: &str) -> anyhow::Result<Target> {
    let allocs = client.allocations(Rows::with_prefix(name)).await?;
    let jobs = match client.jobs(Rows::with_prefix(name)).await {
        Err(error @ floe_api::ApiError::Refused { status: 403, .. }) if allocs.is_empty() => {
            return Err(not_found("allocation", name, &format!(", and jobs cannot be listed: {error}")));
        }
        // A token may read allocations without being allowed to list jobs.
        Err(floe_api::ApiError::Refused { status: 403, .. }) => Vec::new(),
        jobs => jobs?,
    };
    let is_job = jobs.iter().any(|job| job.id == *name);
    match allocs.as_slice() {
        [] if is_job => return job_among(client, name, &jobs).map(Target::Job),
        [] if jobs.is_empty() => {
            let namespace = client.namespace().unwrap_or(DEFAULT_NAMESPACE);
            return Err(not_found("allocation", name, &format!(", and no such job in namespace {namespace:?}; {MAYBE_COLLECTED}")));
        }
        // A prefix would run a command meant for a deleted `db` in `db-prod`.
        [] => {
            let similar = format_candidates(jobs.iter().map(|job| job.id.to_string()).collect());
            bail!("no allocation with id {name:?} found, and no such job; give the whole name of one of these:\n  {similar}")
        }
        _ if is_job && (allocs.len() > 1 || name.len() < SHORT_ID_CHARS) => return job_among(client, name, &jobs).map(Target::Job),
        [alloc] if is_job => output::warning(&format!(
            "using allocation {} of job {:?}, whose ID starts with {name:?}; for the job {name:?}, add {job_flag}",
            output::id(&alloc.id, false),
            alloc.job_id.as_str()
        )),
        _ => {}
    }
    alloc_among(client, name, allocs).map(|alloc| Target::Alloc(Box::new(alloc)))
}

/// Lists the runs of a periodic or parameterized job, oldest first. Returns `None` for any other job.
pub(super) async fn runs(client: &ApiClient, job: &str) -> anyhow::Result<Option<Vec<JobListStub>>> {
    let mut jobs = client.jobs(Rows::with_prefix(job)).await?;
    let is_parent = jobs.iter().any(|j| j.id == *job && j.parent_id.is_empty() && (j.periodic || j.parameterized_job));
    jobs.retain(|j| j.parent_id == job && !floe_model::console::is_console(j.id.as_str(), job));
    jobs.sort_by_key(|j| j.create_index);
    Ok(is_parent.then_some(jobs))
}

/// Returns the newest run of a periodic or parameterized job. Any other job is its own run.
pub(super) async fn latest_run(client: &ApiClient, job: &str) -> anyhow::Result<String> {
    let Some(runs) = runs(client, job).await? else { return Ok(job.to_owned()) };
    let latest =
        runs.last().with_context(|| format!("job {job:?} has no runs: it has not been launched, or its runs were garbage-collected"))?;
    output::note(&format!("The latest run is {:?}", latest.id.as_str()));
    Ok(latest.id.to_string())
}

/// Picks an allocation of a job or of its latest run. Prefers one that has `task`, then a running one, then a primary, then the newest.
pub(super) async fn newest_alloc(client: &ApiClient, job: &str, task: Option<&str>) -> anyhow::Result<AllocationListStub> {
    let mut allocs = client.job_allocations(job, 0, Nanos::ZERO).await?.value;
    if allocs.is_empty() {
        allocs = client.job_allocations(&latest_run(client, job).await?, 0, Nanos::ZERO).await?.value;
    }
    let has_task = |alloc: &AllocationListStub| task.is_some_and(|task| alloc.task_states.contains_key(task));
    // On a dead node, a former primary's checks stay as they were. Its successor is reachable, or else has changed later.
    let as_primary = |alloc: &AllocationListStub| {
        let is_primary = MemberRole::of(&alloc.checks) == Some(MemberRole::Primary);
        (is_primary && alloc.client_status == AllocClientStatus::Running).then_some(alloc.modify_index)
    };
    let is_reachable = |alloc: &AllocationListStub| !matches!(alloc.client_status, AllocClientStatus::Unknown | AllocClientStatus::Lost);
    let runs = |alloc: &AllocationListStub| super::monitor::is_running(alloc).then(|| is_reachable(alloc));
    let newest = allocs.into_iter().max_by_key(|alloc| (has_task(alloc), runs(alloc), as_primary(alloc), alloc.create_index));
    newest.with_context(|| format!("job {job:?} has no allocation"))
}

/// Like [`newest_alloc`], but waits for an election among instances with roles. A script would otherwise write to a standby.
pub(super) async fn serving_alloc(client: &ApiClient, job: &str, task: Option<&str>) -> anyhow::Result<AllocationListStub> {
    let started = std::time::Instant::now();
    loop {
        let alloc = newest_alloc(client, job, task).await?;
        if !super::monitor::is_running(&alloc) || MemberRole::of(&alloc.checks).is_none_or(|role| role == MemberRole::Primary) {
            return Ok(alloc);
        }
        if started.elapsed() >= ELECTION_WAIT.to_std() {
            output::warning(&format!("job {job:?} has no primary, so this runs in {}, on node {}", alloc.name, alloc.node_name));
            return Ok(alloc);
        }
        tokio::time::sleep(std::time::Duration::from_millis(250)).await;
    }
}

/// Resolves a node by full ID, then by name, then by ID prefix.
pub(super) async fn node(client: &ApiClient, query: &str) -> anyhow::Result<NodeListStub> {
    let all = client.nodes(Rows::default()).await?;
    let id = unique_node_id(query, &all)?;
    all.into_iter().find(|n| n.id == *id).ok_or_else(|| anyhow::anyhow!("no node with id {query:?} found"))
}

/// Resolves a host volume to its ID: by full ID, then by name, then by ID prefix.
pub(super) async fn volume(client: &ApiClient, query: &str) -> anyhow::Result<String> {
    let all = client.host_volumes(Rows::default(), &[]).await?;
    let by_name: Vec<String> = all.iter().filter(|v| v.name == query).map(|v| v.id.to_string()).collect();
    match by_name.as_slice() {
        [id] if all.iter().all(|v| v.id != *query) => Ok(id.clone()),
        [_, _, ..] => bail!("{query:?} is the name of {} volumes; use the ID:\n  {}", by_name.len(), format_candidates(by_name)),
        _ => unique_id("volume", query, all.iter().filter(|v| v.id.as_str().starts_with(query)).map(|v| v.id.to_string()).collect()),
    }
}

/// Picks the matching node's ID. A name takes precedence over an ID prefix, because names are chosen and IDs are random.
fn unique_node_id(query: &str, all: &[NodeListStub]) -> anyhow::Result<String> {
    if all.iter().any(|n| n.id == *query) {
        return Ok(query.to_owned());
    }
    let by_name: Vec<&NodeListStub> = all.iter().filter(|n| n.name == query).collect();
    match by_name.as_slice() {
        [] => unique_id("node", query, all.iter().filter(|n| n.id.as_str().starts_with(query)).map(|n| n.id.to_string()).collect()),
        [node] => Ok(node.id.to_string()),
        many => {
            let nodes = many.iter().map(|n| format!("{} ({})", n.id, n.status)).collect();
            bail!("{query:?} is the name of {} nodes; use the ID:\n  {}", many.len(), format_candidates(nodes))
        }
    }
}

/// Picks the exact match or else the only ID in `ids`; fails if there is none or the prefix is ambiguous.
pub(super) fn unique_id(kind: &str, prefix: &str, ids: Vec<String>) -> anyhow::Result<String> {
    if let Some(exact) = ids.iter().find(|id| *id == prefix) {
        return Ok(exact.clone());
    }
    match ids.as_slice() {
        [] if kind == "allocation" => Err(not_found(kind, prefix, &format!("; {MAYBE_COLLECTED}"))),
        [] => Err(not_found(kind, prefix, "")),
        [id] => Ok(id.clone()),
        many => bail!("prefix {prefix:?} matches {} {kind}s; use a longer ID prefix:\n  {}", many.len(), format_candidates(many.to_vec())),
    }
}

/// The error for an unknown object. Scripts written for Nomad recognize it by its text, so they get no hint.
fn not_found(kind: &str, prefix: &str, hint: &str) -> anyhow::Error {
    let nomad = match kind {
        "job" => format!("No job(s) with prefix or ID {prefix:?} found"),
        "node" => format!("No node(s) with prefix {prefix:?} found"),
        "node pool" => format!("No node pool with prefix {prefix:?} found"),
        _ => format!("No {kind}(s) with prefix or id {prefix:?} found"),
    };
    output::either_error(anyhow::anyhow!("no {kind} with id {prefix:?} found{hint}"), &nomad)
}

/// Formats candidates one per line, followed by the number omitted.
fn format_candidates(mut candidates: Vec<String>) -> String {
    let more = candidates.len().saturating_sub(MAX_CANDIDATES);
    candidates.truncate(MAX_CANDIDATES);
    if more > 0 {
        candidates.push(format!("and {more} more"));
    }
    candidates.join("\n  ")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn node(id: &str, name: &str) -> NodeListStub {
        NodeListStub { id: id.into(), name: name.to_owned(), ..NodeListStub::default() }
    }

    #[test]
    fn node_resolves_by_id_then_name_then_prefix() {
        let all = [node("c1aa", "web"), node("c1bb", "c1"), node("db01", "twin"), node("db02", "twin"), node("ffff", "db01")];
        assert_eq!(unique_node_id("c1", &all).unwrap(), "c1bb", "an exact name wins over two ID prefixes");
        assert_eq!(unique_node_id("db01", &all).unwrap(), "db01", "a full ID wins over a name");
        assert_eq!(unique_node_id("c1a", &all).unwrap(), "c1aa");
        let duplicates = unique_node_id("twin", &all).unwrap_err().to_string();
        assert!(duplicates.contains("the name of 2 nodes") && duplicates.contains("db01") && duplicates.contains("db02"), "{duplicates}");
        let ambiguous = unique_node_id("db0", &all).unwrap_err().to_string();
        assert!(ambiguous.contains("matches 2 nodes") && ambiguous.contains("db01") && ambiguous.contains("db02"), "{ambiguous}");
        assert_eq!(unique_node_id("x", &all).unwrap_err().to_string(), "no node with id \"x\" found");
        let many: Vec<NodeListStub> = (0..MAX_CANDIDATES + 2).map(|n| node(&format!("a{n}"), "n")).collect();
        assert!(unique_node_id("a", &many).unwrap_err().to_string().ends_with("and 2 more"));
    }

    #[test]
    fn unique_prefix_resolves() {
        let ids = || vec!["web".to_owned(), "web-2".to_owned(), "db".to_owned()];
        assert_eq!(unique_id("job", "d", vec!["db".to_owned()]).unwrap(), "db");
        assert_eq!(unique_id("job", "web", ids()).unwrap(), "web", "an exact match wins");
        assert!(unique_id("job", "we", ids()).unwrap_err().to_string().contains("use a longer ID prefix"));
        assert_eq!(unique_id("job", "x", vec![]).unwrap_err().to_string(), "no job with id \"x\" found");
    }
}
