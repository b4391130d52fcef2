//! Chooses where a job's templates read Consul keys, and records the choice as a constraint. The source thus does not depend on the node
//! that a task lands on.

use crate::request::Cluster;
use floe_model::{
    Job, Namespace, Node, Task, VariableKey,
    group::Constraint,
    variable::kv::{self, CONSUL_PATHS_ATTRIBUTE, Source},
};
use floe_state::State;
use floe_template::{Delimiters, Store, keys::literal_calls};
use std::collections::BTreeSet;

/// Maximum number of keys that one warning names.
const MAX_NAMED_KEYS: usize = 5;
const HOW_TO_WRITE: &str = "copy Consul's keys with floe import -consul URL, or write one with floe var put nomad/kv/KEY value=TEXT";

/// What the choice depends on, besides the job.
#[derive(Clone, Copy, Default)]
struct Situation {
    has_consul_node: bool,
    /// Whether the job's namespace has any key in its variables.
    has_keys: bool,
}

/// A stored job keeps its source. It leaves Consul only when no node has Consul and its keys have been copied, or it would silently get the
/// defaults of `keyOrDefault`. It leaves the variables only if they have no keys and a node has Consul.
fn choose(stored: Option<Source>, Situation { has_consul_node, has_keys }: Situation) -> Source {
    match stored {
        Some(Source::Variables) if has_keys => Source::Variables,
        Some(Source::Consul) if !has_keys => Source::Consul,
        _ if has_consul_node => Source::Consul,
        _ => Source::Variables,
    }
}

pub(crate) fn delimited_templates(task: &Task) -> impl Iterator<Item = (&str, Delimiters)> {
    task.templates.iter().map(|t| (t.embedded_tmpl.as_str(), Delimiters { left: t.left_delim.clone(), right: t.right_delim.clone() }))
}

fn reads_keys(task: &Task) -> bool {
    // The previous stage has reported any template that does not parse.
    delimited_templates(task).any(|(text, delimiters)| floe_template::check(text, &delimiters).is_ok_and(|s| s.contains(&Store::Consul)))
}

/// Whether [`choose_source`] depends on the stored job, the nodes and the variables.
pub(crate) fn depends_on_state(job: &Job) -> bool {
    job.task_groups.iter().flat_map(|group| &group.tasks).any(reads_keys)
}

/// Constrains each task that reads keys to its source, unless it names one itself. Returns warnings about keys that it will not get.
pub(crate) fn choose_source(job: &mut Job, cluster: &Cluster<'_>) -> Vec<String> {
    let (state, namespace, id) = (cluster.state, job.namespace.clone(), job.id.to_string());
    let stored_job = cluster.stored(job);
    let of_job = stored_job.and_then(|old| old.task_groups.iter().flat_map(|group| &group.tasks).find_map(Source::of));
    let mut tasks = Vec::new();
    for group in &mut job.task_groups {
        let stored_group = stored_job.and_then(|old| old.group(&group.name));
        for task in group.tasks.iter_mut().filter(|task| reads_keys(task)) {
            tasks.push((stored_group.and_then(|old| old.task(&task.name)), task));
        }
    }
    if tasks.is_empty() {
        return Vec::new();
    }
    let attribute = Source::Consul.attribute();
    let consul_nodes: Vec<&Node> = state.nodes().filter(|node| node.attributes.contains_key(&attribute)).map(|node| &**node).collect();
    let has_keys = state.variables_with_prefix(VariableKey { namespace: namespace.clone(), path: kv::PREFIX.to_owned() }).next().is_some();
    let situation = Situation { has_consul_node: !consul_nodes.is_empty(), has_keys };
    let mut warnings = BTreeSet::new();
    for (stored_task, task) in tasks {
        let stored = stored_task.and_then(Source::of).or(of_job);
        let source = Source::of(task).unwrap_or_else(|| choose(stored, situation));
        if Source::of(task).is_none() {
            let l_target = format!("${{attr.{}}}", source.attribute());
            let constraint = Constraint { l_target, r_target: "true".to_owned(), operand: "=".to_owned() };
            // Older versions added it before other implicit constraints. Keep its place, so that an unchanged file makes no new version.
            let place = stored_task.and_then(|old| old.constraints.iter().position(|other| *other == constraint));
            task.constraints.insert(place.unwrap_or(usize::MAX).min(task.constraints.len()), constraint);
        }
        if (stored, source) == (Some(Source::Consul), Source::Variables) {
            warnings.insert(format!("the job's templates now read their keys from the variables below {} instead of Consul", kv::PREFIX));
        }
        let calls: Vec<_> = delimited_templates(task).flat_map(|(text, delimiters)| literal_calls(text, &delimiters)).collect();
        let problem = match source {
            Source::Variables => variables_problem(&calls, state, &namespace, has_keys),
            Source::Consul => consul_problem(&calls, &consul_nodes, (namespace.as_str(), id.as_str())),
        };
        warnings.extend(problem.map(|problem| format!("task {:?}: {problem}", task.name)));
    }
    warnings.into_iter().collect()
}

fn variables_problem(calls: &[(&str, &str)], state: &State, namespace: &Namespace, has_keys: bool) -> Option<String> {
    let required = calls.iter().filter(|(function, _)| *function == "key").map(|(_, key)| kv::path_of(key));
    let missing = required.filter(|path| state.variable(&VariableKey { namespace: namespace.clone(), path: path.clone() }).is_none());
    let lack = match list(missing) {
        Some(paths) => format!("lacks {paths}"),
        None if has_keys => return None,
        None => format!("has none below {}", kv::PREFIX),
    };
    Some(format!("its templates read Consul keys from variables, and namespace {:?} {lack}; {HOW_TO_WRITE}", namespace.as_str()))
}

fn consul_problem(calls: &[(&str, &str)], nodes: &[&Node], names: (&str, &str)) -> Option<String> {
    if nodes.is_empty() {
        return Some(format!(
            "its templates read keys from Consul, and no node has a consul block; to read variables instead, {HOW_TO_WRITE}, and submit \
             the job again once all servers are upgraded"
        ));
    }
    // An older node does not report its paths.
    let allows = |node: &Node, key: &str| node.attributes.get(CONSUL_PATHS_ATTRIBUTE).is_none_or(|paths| covers(paths, key, names));
    let denied = list(calls.iter().filter(|(_, key)| !nodes.iter().any(|node| allows(node, key))).map(|(_, key)| format!("{key:?}")))?;
    Some(format!("no node lets this job read {denied} from Consul; add it to consul.paths on the clients, where \"/\" allows every key"))
}

/// Whether a node's `consul.paths` or `vault.paths` may cover the key. The node has the last word.
pub(crate) fn covers(paths: &str, key: &str, (namespace, job): (&str, &str)) -> bool {
    let mut prefixes = paths.split(',').map(|path| path.replace("{{namespace}}", namespace).replace("{{job}}", job));
    prefixes.any(|prefix| prefix == "/" || format!("{key}/").starts_with(&format!("{prefix}/")))
}

/// Joins the first few distinct names; `None` if there are none.
fn list(names: impl Iterator<Item = String>) -> Option<String> {
    let names: BTreeSet<String> = names.collect();
    let more = if names.len() > MAX_NAMED_KEYS { " and others" } else { "" };
    (!names.is_empty()).then(|| format!("{}{more}", names.into_iter().take(MAX_NAMED_KEYS).collect::<Vec<_>>().join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use Source::{Consul, Variables};

    #[test]
    fn stored_job_leaves_consul_only_after_the_keys_are_copied() {
        let choices = |has_consul_node, has_keys| {
            [None, Some(Consul), Some(Variables)].map(|old| choose(old, Situation { has_consul_node, has_keys }))
        };
        assert_eq!(choices(true, true), [Consul, Consul, Variables]);
        assert_eq!(choices(false, false), [Variables, Consul, Variables]);
        assert_eq!(choices(false, true), [Variables; 3]);
        assert_eq!(choices(true, false), [Consul; 3]);
    }

    #[test]
    fn paths_cover_whole_segments() {
        let covered = |paths, key| covers(paths, key, ("default", "web"));
        assert!(covered("{{namespace}}/{{job}}", "default/web/a") && covered("a,/", "shop") && covered("a,shop", "shop"));
        assert!(!covered("{{namespace}}/{{job}}", "default/webs") && !covered("", "shop"));
    }
}
