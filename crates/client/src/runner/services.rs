//! Interpolates an allocation's services and checks, for the checks that run here and the registrations that the servers derive.

use super::Runner;
use crate::task::{dirs::Dirs, spec};
use floe_model::{
    StringMap, Task,
    service::{Service, ServiceValues},
};
use floe_tasks::env::{Paths, Source, TaskEnv};
use std::collections::BTreeMap;

/// How many bytes interpolation may add to an allocation's registrations, which are part of every status report. Fields that would exceed
/// the limit are left uninterpolated.
const MAX_GROWTH_BYTES: usize = 64 << 10;

/// The variables of an allocation's services.
#[derive(Default)]
pub(super) struct ServiceEnv {
    /// The variables from each task's `env = true` templates as of the task's start, by task name.
    from_templates: BTreeMap<String, StringMap>,
    /// The interpolated service fields that are reported to the servers.
    pub(super) values: ServiceValues,
}

impl Runner {
    /// Interpolates services and checks again. Returns whether the servers need a new report.
    pub(super) fn interpolate_services(&mut self) -> bool {
        let alloc = self.alloc_with_network();
        let Some((job, group)) = alloc.job.as_deref().and_then(|job| Some((job, job.group(&alloc.task_group)?))) else { return false };
        let has_variables = |services: &[Service]| services.iter().any(Service::has_variables);
        if !has_variables(&group.services) && !group.tasks.iter().any(|task| has_variables(&task.services)) {
            return !std::mem::take(&mut self.services.values).is_empty();
        }
        let (node, region) = (self.components.host.node(), &self.components.host.config.region);
        let (mut expanded, mut budget) = (group.clone(), MAX_GROWTH_BYTES);
        let env =
            TaskEnv::new(Source { node: &node, alloc: &alloc, job, group, task: &Task::default(), region, path: "" }, &Paths::default());
        let mut values = ServiceValues::from([(String::new(), interpolate(&mut expanded.services, &env, &mut budget))]);
        for task in expanded.tasks.iter_mut().filter(|task| has_variables(&task.services)) {
            // Skip a task that cannot be resolved: it will fail to start, and report the error then.
            let Ok(spec::ResolvedTask { mut env, task_view, .. }) = spec::resolve(&self.components.host, &alloc, &task.name) else {
                continue;
            };
            if self.tasks.running.contains_key(&task.name) {
                let paths = self.components.host.paths.alloc(&alloc.id);
                let dirs = Dirs { task_dir: paths.task(&task.name), root: paths.root, task_view };
                let vars = self.services.from_templates.entry(task.name.clone()).or_insert_with(|| read_env_files(task, &env, &dirs));
                env.extend(vars.clone());
            }
            values.insert(task.name.clone(), interpolate(&mut task.services, &env, &mut budget));
        }
        values.retain(|_, fields| !fields.is_empty());
        self.machine.set_checks(&expanded);
        std::mem::replace(&mut self.services.values, values) != self.services.values
    }

    /// Reloads a task's template variables after it has started a new process, because they may have changed.
    pub(super) fn reload_service_env(&mut self, task: &str) {
        self.services.from_templates.remove(task);
        self.interpolate_services();
    }
}

/// Reads a task's variables from its rendered env templates. Using the files gives a restarted agent the same values even while the servers
/// are unreachable.
fn read_env_files(task: &Task, env: &TaskEnv, dirs: &Dirs) -> StringMap {
    let mut vars = StringMap::new();
    for template in task.templates.iter().filter(|template| template.envvars == Some(true)) {
        let text = dirs.read(&env.substitute(&template.dest_path), floe_template::MAX_FILE_BYTES).ok().flatten();
        match text.and_then(|text| floe_template::parse_env_file(&text).ok()) {
            Some(parsed) => vars.extend(parsed),
            None => {
                tracing::warn!(task = %task.name, file = %template.dest_path, "failed to read an env template; services lack its variables")
            }
        }
    }
    vars
}

/// Expands the services in place, and returns the values of their registered fields.
fn interpolate(services: &mut [Service], env: &TaskEnv, budget: &mut usize) -> StringMap {
    let mut values = StringMap::new();
    for service in services {
        service.checks.iter_mut().for_each(|check| check.interpolate(|field| env.substitute(field)));
        service.interpolate(|field| {
            let mut value = env.substitute(field);
            if let Some(left) = budget.checked_sub(value.len().saturating_sub(field.len())) {
                *budget = left;
            } else {
                tracing::warn!(field, "service field not interpolated: variables may add {MAX_GROWTH_BYTES} bytes per allocation");
                field.clone_into(&mut value);
            }
            values.insert(field.to_owned(), value.clone());
            value
        });
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_model::service::ServiceCheck;

    #[test]
    fn reported_values_are_bounded_and_exclude_check_fields() {
        let mut env = TaskEnv::default();
        env.extend([("A", "a"), ("TOKEN", "secret"), ("BIG", "far more than the budget")].map(|(k, v)| (k.to_owned(), v.to_owned())));
        let check = |name: &str, value: &str| ServiceCheck {
            header: [(name.to_owned(), vec![value.to_owned()])].into(),
            ..ServiceCheck::default()
        };
        let tags = ["${BIG}", "${A}", "plain"].map(str::to_owned).to_vec();
        let mut services = [Service { tags, checks: vec![check("X-${A}", "${TOKEN}")], ..Service::default() }];
        let values = interpolate(&mut services, &env, &mut 8);
        assert_eq!(values.values().collect::<Vec<_>>(), ["a", "${BIG}"]);
        assert_eq!(services[0].checks, [check("X-a", "secret")]);
    }
}
