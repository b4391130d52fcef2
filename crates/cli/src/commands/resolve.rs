//! Resolves unique ID prefixes and names to objects.

use anyhow::bail;
use floe_api::{
    ApiClient, Rows,
    types::{AllocationListStub, NodeListStub},
};

/// Maximum number of candidates listed in an error.
const NAMED: usize = 10;

/// Resolves a job ID or ID prefix.
pub(super) async fn job(client: &ApiClient, prefix: &str) -> anyhow::Result<String> {
    job_among(client, prefix, &client.jobs(Rows::with_prefix(prefix)).await?)
}

/// Picks the job that matches `prefix`, and narrows a wildcard namespace to that job's. A parent takes precedence over its children.
pub(super) fn job_among(client: &ApiClient, prefix: &str, jobs: &[floe_api::types::JobListStub]) -> anyhow::Result<String> {
    let own = jobs.iter().filter(|job| job.parent_id.is_empty() || !job.parent_id.starts_with(prefix));
    let ids: std::collections::BTreeSet<String> = own.map(|job| job.id.to_string()).collect();
    let id = one("job", prefix, ids.into_iter().collect())?;
    let namespaces: Vec<String> = jobs.iter().filter(|job| job.id == *id).map(|job| job.namespace.to_string()).collect();
    let [namespace] = namespaces.as_slice() else {
        bail!("job {id:?} exists in several namespaces; choose one with -namespace:\n  {}", listed(namespaces))
    };
    client.narrow_namespace(namespace);
    Ok(id)
}

/// Resolves an allocation ID or ID prefix.
pub(super) async fn alloc(client: &ApiClient, prefix: &str) -> anyhow::Result<AllocationListStub> {
    let found = client.allocations(Rows::with_prefix(prefix)).await?;
    let id = one("allocation", prefix, found.iter().map(|a| a.id.to_string()).collect())?;
    found
        .into_iter()
        .find(|a| a.id == *id)
        .inspect(|a| client.narrow_namespace(a.namespace.as_str()))
        .ok_or_else(|| anyhow::anyhow!("no allocation with id {prefix:?} found"))
}

/// Resolves a node by full ID, then by name, then by ID prefix.
pub(super) async fn node(client: &ApiClient, named: &str) -> anyhow::Result<NodeListStub> {
    let all = client.nodes(Rows::default()).await?;
    let id = one_node(named, &all)?;
    all.into_iter().find(|n| n.id == *id).ok_or_else(|| anyhow::anyhow!("no node with id {named:?} found"))
}

/// Resolves a host volume to its ID: by full ID, then by name, then by ID prefix.
pub(super) async fn volume(client: &ApiClient, named: &str) -> anyhow::Result<String> {
    let all = client.host_volumes(Rows::default(), &[]).await?;
    let called: Vec<String> = all.iter().filter(|v| v.name == named).map(|v| v.id.to_string()).collect();
    match called.as_slice() {
        [id] if all.iter().all(|v| v.id != *named) => Ok(id.clone()),
        [_, _, ..] => bail!("{named:?} is the name of {} volumes; use the ID:\n  {}", called.len(), listed(called)),
        _ => one("volume", named, all.iter().filter(|v| v.id.as_str().starts_with(named)).map(|v| v.id.to_string()).collect()),
    }
}

/// Picks the matching node's ID. A name takes precedence over an ID prefix, because names are chosen and IDs are random.
fn one_node(named: &str, all: &[NodeListStub]) -> anyhow::Result<String> {
    if all.iter().any(|n| n.id == *named) {
        return Ok(named.to_owned());
    }
    let called: Vec<&NodeListStub> = all.iter().filter(|n| n.name == named).collect();
    match called.as_slice() {
        [] => one("node", named, all.iter().filter(|n| n.id.as_str().starts_with(named)).map(|n| n.id.to_string()).collect()),
        [node] => Ok(node.id.to_string()),
        many => {
            let nodes = many.iter().map(|n| format!("{} ({})", n.id, n.status)).collect();
            bail!("{named:?} is the name of {} nodes; use the ID:\n  {}", many.len(), listed(nodes))
        }
    }
}

/// Picks the exact match or else the only ID in `ids`; fails if there is none or the prefix is ambiguous.
pub(super) fn one(what: &str, prefix: &str, ids: Vec<String>) -> anyhow::Result<String> {
    if let Some(exact) = ids.iter().find(|id| *id == prefix) {
        return Ok(exact.clone());
    }
    match ids.as_slice() {
        [] => bail!("no {what} with id {prefix:?} found"),
        [id] => Ok(id.clone()),
        many => bail!("prefix {prefix:?} matches {} {what}s; use a longer ID prefix:\n  {}", many.len(), listed(many.to_vec())),
    }
}

/// Formats candidates one per line, followed by the number omitted.
fn listed(mut candidates: Vec<String>) -> String {
    let more = candidates.len().saturating_sub(NAMED);
    candidates.truncate(NAMED);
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
    fn a_node_is_found_by_id_then_by_name_then_by_the_beginning_of_its_id() {
        let all = [node("c1aa", "web"), node("c1bb", "c1"), node("db01", "twin"), node("db02", "twin"), node("ffff", "db01")];
        assert_eq!(one_node("c1", &all).unwrap(), "c1bb", "the exact name, though two ids begin so");
        assert_eq!(one_node("db01", &all).unwrap(), "db01", "a whole id counts more than a name");
        assert_eq!(one_node("c1a", &all).unwrap(), "c1aa");
        let twins = one_node("twin", &all).unwrap_err().to_string();
        assert!(twins.contains("the name of 2 nodes") && twins.contains("db01") && twins.contains("db02"), "{twins}");
        let begins = one_node("db0", &all).unwrap_err().to_string();
        assert!(begins.contains("matches 2 nodes") && begins.contains("db01") && begins.contains("db02"), "{begins}");
        assert_eq!(one_node("x", &all).unwrap_err().to_string(), "no node with id \"x\" found");
        let many: Vec<NodeListStub> = (0..NAMED + 2).map(|n| node(&format!("a{n}"), "n")).collect();
        assert!(one_node("a", &many).unwrap_err().to_string().ends_with("and 2 more"));
    }

    #[test]
    fn a_beginning_is_enough_when_it_is_unique() {
        let ids = || vec!["web".to_owned(), "web-2".to_owned(), "db".to_owned()];
        assert_eq!(one("job", "d", vec!["db".to_owned()]).unwrap(), "db");
        assert_eq!(one("job", "web", ids()).unwrap(), "web", "exactly that one");
        assert!(one("job", "we", ids()).unwrap_err().to_string().contains("use a longer ID prefix"));
        assert_eq!(one("job", "x", vec![]).unwrap_err().to_string(), "no job with id \"x\" found");
    }
}
