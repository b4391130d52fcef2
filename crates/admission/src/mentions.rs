//! Finds the hosts and services that a task's text refers to. The results are guesses, so they may only lead to warnings.

use crate::request::{MAX_WARNINGS, key_of};
use floe_model::{Job, Node, NodeStatus, Task, TaskGroup, Value, variable::kv::Source};
use floe_state::State;
use std::cell::LazyCell;

/// The problems that `find` reports, at most one for each task, with the task's path.
pub(crate) fn per_task(job: &Job, find: impl Fn(&TaskGroup, &Task) -> Option<String>) -> Vec<String> {
    let tasks = job.task_groups.iter().flat_map(|group| group.tasks.iter().map(move |task| (group, task)));
    let found = tasks.filter_map(|(group, task)| Some(format!("group {:?} -> task {:?}: {}", group.name, task.name, find(group, task)?)));
    found.take(MAX_WARNINGS).collect()
}

/// The nodes in the job's datacenters and node pool that are not down.
pub(crate) fn nodes<'a>(job: &'a Job, state: &'a State) -> impl Iterator<Item = &'a Node> {
    state.nodes().map(|node| &**node).filter(|node| node.status != NodeStatus::Down && floe_scheduler::is_in_datacenter_and_pool(job, node))
}

/// Whether the constraints of a canonical job allow one of its nodes that has a `consul` block.
pub(crate) fn has_consul(job: &Job, state: &State) -> bool {
    let attribute = Source::Consul.attribute();
    let is_allowed = LazyCell::new(|| floe_scheduler::constraint_filter(job));
    nodes(job, state).any(|node| node.attributes.contains_key(&attribute) && (*is_allowed)(node))
}

/// Whether a group of a canonical job has nodes that its constraints allow, and all of them have a `consul` block.
pub(crate) fn always_has_consul(job: &Job, group: &TaskGroup, state: &State) -> bool {
    let alone = Job { constraints: job.constraints.clone(), task_groups: vec![group.clone()], ..Job::default() };
    let (attribute, is_allowed) = (Source::Consul.attribute(), floe_scheduler::constraint_filter(&alone));
    let mut allowed = nodes(job, state).filter(|node| is_allowed(node)).peekable();
    allowed.peek().is_some() && allowed.all(|node| node.attributes.contains_key(&attribute))
}

/// Whether a job in this job's namespace has registered the service.
pub(crate) fn is_registered(job: &Job, state: &State, service: &str) -> bool {
    state.service(&key_of(job).namespace, service).next().is_some()
}

/// The strings in the task's `env` and `config`.
pub(crate) fn settings(task: &Task) -> Vec<&str> {
    let mut found: Vec<&str> = task.env.values().map(String::as_str).collect();
    let mut pending: Vec<&Value> = task.config.values().collect();
    while let Some(value) = pending.pop() {
        match value {
            Value::String(text) => found.push(text),
            Value::Array(items) => pending.extend(items),
            Value::Object(fields) => pending.extend(fields.values()),
            _ => {}
        }
    }
    found
}

/// The lines of the task's settings and inline templates, without comment lines.
pub(crate) fn lines(task: &Task) -> impl Iterator<Item = &str> {
    let texts = settings(task).into_iter().chain(task.templates.iter().map(|template| template.embedded_tmpl.as_str()));
    texts.flat_map(str::lines).filter(|line| !line.trim_start().starts_with('#'))
}

pub(crate) fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_')
}

/// The words of a line that could be host names.
pub(crate) fn names(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c| !is_name_char(c)).map(|word| word.trim_end_matches('.')).filter(|word| !word.is_empty())
}

/// The host and port of each `HOST:PORT` in a line. If the host is interpolated, it is the last word in the braces.
pub(crate) fn addresses(line: &str) -> impl Iterator<Item = (&str, u16)> {
    line.split(':').zip(line.split(':').skip(1)).filter_map(|(before, after)| {
        let port = after.split(|c: char| !c.is_ascii_alphanumeric()).next()?.parse().ok()?;
        let before = if before.ends_with('}') { before.trim_end_matches(['}', '-', ' ', '"', '`']) } else { before };
        Some((before.rsplit(|c| !is_name_char(c)).next()?.trim_end_matches('.'), port))
    })
}

/// Those of a line's [`addresses`] that follow `http://`.
pub(crate) fn plain_http_addresses(line: &str) -> impl Iterator<Item = (&str, u16)> {
    let authorities = line.split("http://").skip(1).filter_map(|rest| rest.split(['/', ',']).next());
    // A template action may contain spaces.
    authorities.filter_map(|text| addresses(if text.starts_with("{{") { text } else { text.split(' ').next()? }).next())
}

/// Splits `[TAG.]NAME.service.DOMAIN` into the name and the domain.
pub(crate) fn service_and_domain(host: &str) -> Option<(&str, &str)> {
    let (service, domain) = host.split_once(".service.")?;
    Some((service.rsplit('.').next()?, domain))
}

/// Whether the nodes' DNS servers serve the domain.
pub(crate) fn is_served(domain: &str) -> bool {
    matches!(domain.rsplit('.').next(), Some("consul" | "floe"))
}

/// The `[TAG.]NAME` that the task's templates pass to `function`, where `port` follows before the next such call.
pub(crate) fn lookups<'a>(task: &'a Task, function: &str, port: &str) -> Vec<&'a str> {
    let (call, mut found) = (format!("{function} "), Vec::new());
    for template in &task.templates {
        let calls = template.embedded_tmpl.split(call.as_str()).skip(1).filter(|rest| rest.contains(port));
        found.extend(calls.filter_map(|rest| rest.strip_prefix(['"', '`'])?.split(|c| !is_name_char(c)).next()));
    }
    found
}
