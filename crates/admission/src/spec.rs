//! Job defaults and checks that need no cluster state.

use floe_model::{Job, Task, canonical, change, group::Constraint, node::store_attribute, support};
use floe_template::{Delimiters, Store, TemplateError};
use std::collections::BTreeSet;

/// Makes the job canonical and validates it. Returns warnings, or every problem found.
pub(crate) fn canonicalize_and_check(job: &mut Job, unknown: &[String]) -> Result<Vec<String>, Vec<String>> {
    // Server-owned fields are never taken from the client.
    change::clear_server_fields(job);
    canonical::mark_default_disks(job);
    canonical::canonicalize(job);
    let mut problems = Vec::new();
    let mut warnings: Vec<String> = unknown.iter().map(|path| format!("unknown field {path} was ignored")).collect();
    match crate::rules::validate(job) {
        Ok(found) => warnings.extend(found.0),
        Err(found) => problems.extend(found.0),
    }
    problems.extend(support::unsupported(job));
    problems.extend(crate::scope::schedule_problem(job));
    problems.extend(crate::backups::schedule_problems(job));
    problems.extend(crate::mount_targets::problems(job));
    problems.extend(template_problems(job));
    problems.extend(scaling_schedule_problems(job));
    if problems.is_empty() { Ok(warnings) } else { Err(problems) }
}

fn scaling_schedule_problems(job: &Job) -> impl Iterator<Item = String> {
    job.task_groups.iter().filter_map(|group| {
        let policy = floe_model::scaling::Policy::parse(&group.scaling.as_ref()?.policy).ok()??;
        let reason = floe_control::autoscaler::schedule::validation_error(&policy)?;
        Some(format!("group {:?} -> scaling: policy -> {reason}", group.name))
    })
}

/// Validates the templates. A task that reads an external store gets a constraint for nodes that have the store configured.
fn template_problems(job: &mut Job) -> Vec<String> {
    let mut problems = Vec::new();
    for group in &mut job.task_groups {
        for task in &mut group.tasks {
            let mut stores: BTreeSet<Store> = task.vault.iter().map(|_| Store::Vault).collect();
            for template in task.templates.iter().filter(|t| !t.embedded_tmpl.is_empty()) {
                let delimiters = Delimiters { left: template.left_delim.clone(), right: template.right_delim.clone() };
                match floe_template::check(&template.embedded_tmpl, &delimiters) {
                    Ok(reads) => stores.extend(reads),
                    Err(error) => problems.push(format_template_error(&group.name, &task.name, &template.dest_path, &error)),
                }
            }
            // Whether keys come from Consul depends on the cluster; see `keys`.
            stores.remove(&Store::Consul);
            stores.into_iter().for_each(|store| require_attribute(task, &store_attribute(store.block())));
            // Exclude older clients, which would run the Wasm component as a command.
            if task.driver == "wasm" && task.config.get("http_port").is_some_and(|port| !port.is_null()) {
                require_attribute(task, "driver.wasm.serve");
            }
            // Exclude older clients, which would start the task without its credentials.
            if task.needs_credentials() {
                require_attribute(task, floe_model::identity::NODE_ATTRIBUTE);
            }
        }
    }
    problems
}

fn format_template_error(group: &str, task: &str, template: &str, error: &TemplateError) -> String {
    format!("group {group:?} -> task {task:?} -> template {template:?}: {error}")
}

fn require_attribute(task: &mut Task, attribute: &str) {
    let l_target = format!("${{attr.{attribute}}}");
    let constraint = Constraint { l_target, r_target: "true".to_owned(), operand: "=".to_owned() };
    // A job that was read from the API and resubmitted already has the constraint.
    if !task.constraints.contains(&constraint) {
        task.constraints.push(constraint);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use serde_json::json;

    fn job(edit: impl FnOnce(&mut serde_json::Value)) -> Job {
        let mut v = json!({"ID": "web", "TaskGroups": [{"Name": "g", "Tasks": [{"Name": "t", "Driver": "exec", "Config": {"command": "/bin/true"}}]}]});
        edit(&mut v);
        floe_model::wire::from_value(v).unwrap().value
    }

    #[test]
    fn minimal_job_is_admitted_with_defaults() {
        let mut j = job(|_| {});
        assert_eq!(crate::validate(&mut j, &[]), Ok(vec![]));
        assert_eq!((j.region.as_str(), j.priority), ("global", Some(50)));
    }

    #[test]
    fn all_problems_are_reported_together() {
        let mut j = job(|v| {
            v["Priority"] = json!(1000);
            v["TaskGroups"][0]["Tasks"][0]["Kind"] = json!("x");
            v["TaskGroups"][0]["Tasks"][0]["Templates"] = json!([{"EmbeddedTmpl": "{{ plugin \"x\" }}", "DestPath": "local/x"}]);
        });
        let text = crate::validate(&mut j, &[]).unwrap_err().to_string();
        for part in ["priority", "not supported yet: ", "kind", "template function \"plugin\""] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }

    #[test]
    fn server_owned_fields_are_cleared() {
        let mut j = job(|v| {
            v["Version"] = json!(9);
            v["Status"] = json!("dead");
            v["ModifyIndex"] = json!(7);
        });
        crate::validate(&mut j, &[]).unwrap();
        assert_eq!((j.version, j.status, j.modify_index), (0, floe_model::JobStatus::Pending, 0));
    }

    #[test]
    fn reading_a_store_adds_a_node_constraint() {
        let reads = |source: &str| {
            let mut j = job(|v| v["TaskGroups"][0]["Tasks"][0]["Templates"] = json!([{"EmbeddedTmpl": source, "DestPath": "local/x"}]));
            crate::validate(&mut j, &[]).unwrap();
            let once = j.clone();
            crate::validate(&mut j, &[]).unwrap();
            assert_eq!(j, once, "admission is idempotent");
            j.task_groups[0].tasks[0].constraints.iter().map(|c| format!("{} {} {}", c.l_target, c.operand, c.r_target)).collect::<Vec<_>>()
        };
        assert_eq!(reads("{{ with secret \"a\" }}{{ end }}"), ["${attr.vault.configured} = true"]);
        assert_eq!(reads("{{ key \"a\" }}{{ ls \"b\" }}"), Vec::<String>::new());
        assert_eq!(reads("secret {{ env \"key\" }}"), Vec::<String>::new());
        let block = json!({"Env": false, "DisableFile": true});
        let mut j = job(|v| v["TaskGroups"][0]["Tasks"][0]["Vault"] = block);
        crate::validate(&mut j, &[]).unwrap();
        assert_eq!(j.task_groups[0].tasks[0].constraints.len(), 1);
    }

    #[test]
    fn unknown_fields_produce_warnings() {
        assert_eq!(crate::validate(&mut job(|_| {}), &["Foo".to_owned()]), Ok(vec!["unknown field Foo was ignored".to_owned()]));
    }
}
