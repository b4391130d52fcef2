//! Keeps the meaning of port labels in the deprecated `resources.network` block when its ports move to the group's network.
//!
//! Such a label belongs to its task: two tasks may use the same one, and other tasks name it as `NOMAD_ADDR_<task>_<label>`. A label that
//! several tasks use becomes `<task>_<label>`, and the variables under the old names are added to the tasks' `env`.

use floe_model::{
    Job, StringMap, Task, TaskGroup, Value,
    network::{NetworkResource, Port},
    validate::{MAX_LIST, MAX_TASKS},
};
use std::collections::{BTreeMap, BTreeSet};

/// Rewrites the labels, and returns a warning for each task with a renamed one.
pub(crate) fn qualify(job: &mut Job) -> Vec<String> {
    job.task_groups.iter_mut().flat_map(qualify_group).take(crate::request::MAX_WARNINGS).collect()
}

fn labels(task: &Task) -> BTreeSet<String> {
    task.resources.iter().flat_map(|resources| &resources.networks).flat_map(NetworkResource::ports).map(|p| p.label.clone()).collect()
}

fn qualify_group(group: &mut TaskGroup) -> Vec<String> {
    let mut users: BTreeMap<String, usize> = BTreeMap::new();
    group.tasks.iter().flat_map(labels).for_each(|label| *users.entry(label).or_default() += 1);
    // Validation has not run yet, and refuses an oversized group.
    if users.is_empty() || users.values().sum::<usize>() > MAX_LIST || group.tasks.len() > MAX_TASKS {
        return Vec::new();
    }
    let (mut warnings, mut qualified_variables) = (Vec::new(), StringMap::new());
    let mut own_variables = Vec::new();
    for task in &mut group.tasks {
        let (mut renames, mut variables) = (StringMap::new(), StringMap::new());
        for label in labels(task) {
            let qualified = format!("{}_{label}", task.name);
            let is_shared = users.get(&label).is_some_and(|count| *count > 1);
            let current = if is_shared { &qualified } else { &label };
            // Other tasks get the host's side of the port.
            let for_others = [("ADDR", "ADDR"), ("IP", "IP"), ("PORT", "HOST_PORT")];
            qualified_variables.extend(for_others.map(|(kind, source)| (variable(kind, &qualified), variable(source, current))));
            if is_shared {
                variables.extend(["ADDR", "IP", "PORT", "HOST_PORT"].map(|kind| (variable(kind, &label), variable(kind, &qualified))));
                renames.insert(label, qualified);
            }
        }
        if let Some((label, qualified)) = renames.first_key_value() {
            warnings.push(format!(
                "group {:?} -> task {:?}: port labels that another task also uses get the task's name ({label:?} is now {qualified:?}); \
                 its services and NOMAD_PORT_ variables follow",
                group.name, task.name
            ));
            rename(task, &renames);
        }
        own_variables.push(variables);
    }
    // A group's port of the same name keeps its variables.
    for port in group.networks.iter().flat_map(NetworkResource::ports) {
        ["ADDR", "IP", "PORT"].iter().for_each(|kind| drop(qualified_variables.remove(&variable(kind, &port.label))));
    }
    for (task, mut variables) in group.tasks.iter_mut().zip(own_variables) {
        // Add only the variables that the task names, because a changed `env` would replace the allocations of a registered job.
        let named = named_variables(task);
        variables.extend(qualified_variables.iter().filter(|(name, _)| named.contains(*name)).map(|(a, b)| (a.clone(), b.clone())));
        variables.retain(|name, source| name != source && !task.env.contains_key(name));
        add_variables(task, &variables);
    }
    warnings
}

fn sanitize(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

fn variable(kind: &str, label: &str) -> String {
    sanitize(&format!("NOMAD_{kind}_{label}"))
}

/// The `NOMAD_` variables in the task's configuration, environment, templates and service tags.
fn named_variables(task: &Task) -> BTreeSet<String> {
    let config: Vec<String> = task.config.values().map(Value::to_string).collect();
    let templates = task.templates.iter().map(|template| &template.embedded_tmpl);
    let texts = config.iter().chain(task.env.values()).chain(templates).chain(task.services.iter().flat_map(|service| &service.tags));
    let words = texts.flat_map(|text| text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != '-'));
    words.filter(|word| word.starts_with("NOMAD_")).map(sanitize).collect()
}

/// Defines each variable as a copy of its source. Values of `env` get the source itself, because they do not see later entries.
fn add_variables(task: &mut Task, sources: &StringMap) {
    let redirect = |part: &str| {
        let (name, rest) = part.split_once('}')?;
        Some(format!("${{{}}}{rest}", sources.get(&sanitize(name))?))
    };
    for value in task.env.values_mut() {
        let mut parts = value.split("${");
        let start = parts.next().unwrap_or_default().to_owned();
        *value = parts.fold(start, |text, part| text + redirect(part).unwrap_or_else(|| format!("${{{part}")).as_str());
    }
    task.env.extend(sources.iter().map(|(name, source)| (name.clone(), format!("${{{source}}}"))));
}

fn rename(task: &mut Task, renames: &StringMap) {
    let apply = |label: &mut String| {
        if let Some(new) = renames.get(label.as_str()) {
            label.clone_from(new);
        }
    };
    for network in task.resources.iter_mut().flat_map(|resources| &mut resources.networks) {
        network.reserved_ports.iter_mut().chain(&mut network.dynamic_ports).for_each(|port: &mut Port| apply(&mut port.label));
    }
    for service in &mut task.services {
        apply(&mut service.port_label);
        service.checks.iter_mut().for_each(|check| apply(&mut check.port_label));
    }
    let settings = task.config.iter_mut().filter(|(key, _)| matches!(key.as_str(), "port_map" | "ports" | "http_port"));
    settings.for_each(|(_, value)| rename_in_config(value, &apply));
}

/// Renames the labels in a setting that is a label, a map with labels as keys, or a list of either.
fn rename_in_config(value: &mut Value, apply: &dyn Fn(&mut String)) {
    match value {
        Value::String(label) => apply(label),
        Value::Array(items) => items.iter_mut().for_each(|item| rename_in_config(item, apply)),
        Value::Object(entries) => {
            for (mut label, number) in std::mem::take(entries) {
                apply(&mut label);
                entries.insert(label, number);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use floe_model::{Job, TaskGroup, Value};
    use serde_json::json;

    fn admit(tasks: &[Value]) -> TaskGroup {
        let job = json!({"ID": "j", "TaskGroups": [{"Name": "g", "Tasks": tasks}]});
        let mut job: Job = floe_model::wire::from_value(job).unwrap().value;
        crate::validate(&mut job, &[]).unwrap();
        job.task_groups.remove(0)
    }

    #[test]
    fn a_shared_label_gets_the_name_of_each_task() {
        let task = |name: &str, to: u16| {
            json!({
                "Name": name, "Driver": "docker", "Config": {"image": "x", "port_map": [{"http": to}]},
                "Env": {"A": "${NOMAD_PORT_http} ${other}"}, "Services": [{"Name": name, "PortLabel": "http"}],
                "Resources": {"Networks": [{"DynamicPorts": [{"Label": "http"}]}]},
            })
        };
        let group = admit(&[task("a", 80), task("b", 81)]);
        let ports: Vec<_> = group.networks[0].ports().map(|port| (port.label.as_str(), port.to)).collect();
        assert_eq!(ports, [("a_http", 80), ("b_http", 81)]);
        let b = &group.tasks[1];
        assert_eq!(b.services[0].port_label, "b_http");
        assert_eq!([&b.env["A"], &b.env["NOMAD_PORT_http"]], ["${NOMAD_PORT_b_http} ${other}", "${NOMAD_PORT_b_http}"]);
    }

    #[test]
    fn a_container_joins_the_network_of_the_task_that_it_names() {
        let task = |name: &str, mode: &str| json!({"Name": name, "Driver": "docker", "Config": {"image": "x", "network_mode": mode}});
        let group = admit(&[task("vpn", "lan"), task("app", "container:vpn-${NOMAD_ALLOC_ID}")]);
        assert_eq!(group.tasks[1].config["network_mode"], "lan");
    }
}
