//! A task's permissions: the policies attached to the task, plus implicit read access to the task's own variables.

use super::{Permissions, Policy, check_text_length};
use crate::{Allocation, JobId, Namespace, VariableKey, variable::task_variable_paths};

wire! {
    /// Selects the tasks that a policy is attached to. An empty job, group or task selects all.
    pub struct JobAcl {
        "Namespace" namespace: String,
        "JobID" job_id: String,
        "Group" group: String,
        "Task" task: String,
    }
}

impl JobAcl {
    /// Validates the selector: a task requires a group, a group requires a job, and a job requires a namespace.
    ///
    /// # Errors
    /// If a required field is missing, a field is too long, or the namespace is `*`.
    pub fn check(&self) -> Result<(), String> {
        let levels = [("namespace", &self.namespace), ("job", &self.job_id), ("group", &self.group), ("task", &self.task)];
        for ((outer, outer_name), (inner, inner_name)) in levels.iter().zip(levels.iter().skip(1)) {
            if outer_name.is_empty() && !inner_name.is_empty() {
                return Err(format!("JobACL: a policy for a {inner} also needs the {outer}"));
            }
        }
        if self.namespace == "*" {
            return Err("JobACL: name one namespace, not *".to_owned());
        }
        levels.iter().try_for_each(|(level, name)| check_text_length(level, name))
    }

    fn selects(&self, workload: &Workload) -> bool {
        let names = [(&self.job_id, workload.job.as_str()), (&self.group, workload.group.as_str()), (&self.task, workload.task.as_str())];
        self.namespace == workload.namespace.as_str() && names.iter().all(|(wanted, name)| wanted.is_empty() || wanted.as_str() == *name)
    }
}

/// The identity of a task in ACL checks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Workload {
    /// The job's namespace.
    pub namespace: Namespace,
    /// The job, or the parent of a periodic or dispatched job.
    pub job: JobId,
    /// The group.
    pub group: String,
    /// The task.
    pub task: String,
}

impl Workload {
    /// The workload identity of `task` in `alloc`.
    pub fn of(alloc: &Allocation, task: &str) -> Self {
        Self { namespace: alloc.namespace.clone(), job: alloc.submitted_job_id(), group: alloc.task_group.clone(), task: task.to_owned() }
    }

    /// The variable paths that the task may read without a policy.
    pub fn own_variables(&self) -> Vec<String> {
        task_variable_paths(self.job.as_str(), &self.group, &self.task)
    }

    /// The message for a variable that the task may not read.
    pub fn denial(&self, key: &VariableKey) -> String {
        if let Some(app) = key.path.strip_prefix(crate::release::APP_VARIABLE_PREFIX).filter(|_| key.namespace == self.namespace) {
            return format!("the task may not read the variable {:?} unless its job belongs to that app: floe deploy -app {app}", key.path);
        }
        format!(
            "the task may not read the variable {:?} in namespace {:?}; by default it may read {}: put it there, or attach a policy to the job \
             (floe acl policy apply -namespace NAME -job ID)",
            key.path,
            key.namespace.as_str(),
            self.own_variables().join(", ")
        )
    }

    /// Whether the policy is attached to this task.
    pub fn has_policy(&self, policy: &Policy) -> bool {
        policy.job_acl.as_ref().is_some_and(|acl| acl.selects(self))
    }

    /// The task's permissions, given all policies of the cluster.
    pub fn permissions<'p>(&self, policies: impl Iterator<Item = &'p Policy>) -> Permissions {
        self.permissions_in_app(None, policies)
    }

    /// Like [`Self::permissions`], for a task that also reads the variable of its job's app.
    pub fn permissions_in_app<'p>(&self, app: Option<&str>, policies: impl Iterator<Item = &'p Policy>) -> Permissions {
        let mut own = self.own_variables();
        own.extend(app.map(|app| format!("{}{app}", crate::release::APP_VARIABLE_PREFIX)));
        let attached = policies.filter(|policy| self.has_policy(policy)).map(|policy| &policy.rules);
        Permissions::from_rules(attached).with_own_variables(self.namespace.as_str(), own)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::acl::VariableCapability::{List, Read, Write};
    use serde_json::json;

    fn acl([namespace, job_id, group, task]: [&str; 4]) -> JobAcl {
        JobAcl { namespace: namespace.into(), job_id: job_id.into(), group: group.into(), task: task.into() }
    }

    fn web() -> Workload {
        Workload { namespace: "prod".into(), job: "web".into(), group: "g".into(), task: "t".into() }
    }

    #[test]
    fn a_policy_selects_a_namespace_job_group_or_task() {
        for names in [["prod", "", "", ""], ["prod", "web", "", ""], ["prod", "web", "g", ""], ["prod", "web", "g", "t"]] {
            assert!(acl(names).check().is_ok() && acl(names).selects(&web()), "{names:?}");
        }
        for names in [["dev", "web", "", ""], ["prod", "we", "", ""], ["prod", "web", "h", ""], ["prod", "web", "g", "u"]] {
            assert!(!acl(names).selects(&web()), "{names:?}");
        }
        for names in [["", "web", "", ""], ["prod", "", "g", ""], ["prod", "web", "", "t"], ["*", "", "", ""]] {
            assert!(acl(names).check().is_err(), "{names:?}");
        }
    }

    #[test]
    fn a_task_reads_the_keys_of_its_namespace_unless_a_rule_names_them() {
        let paths = json!({ "*": { "Capabilities": ["deny"] }, "nomad/kv/bank/*": { "Capabilities": ["deny"] } });
        let rules = crate::wire::from_value(json!({ "Namespaces": { "prod": { "Variables": { "Paths": paths } } } })).unwrap().value;
        let attached = Policy { rules, job_acl: Some(acl(["prod", "", "", ""])), ..Policy::default() };
        let (plain, limited) = (web().permissions([].into_iter()), web().permissions([&attached].into_iter()));
        for permissions in [&plain, &limited] {
            assert!(permissions.allows_variable("prod", "nomad/kv/shop/a", Read));
            assert!(!permissions.allows_variable("prod", "nomad/kv/shop/a", Write));
            assert!(!permissions.allows_variable("dev", "nomad/kv/shop/a", Read));
        }
        assert!(plain.allows_variable("prod", "nomad/kv/bank/a", Read) && !limited.allows_variable("prod", "nomad/kv/bank/a", Read));
        assert!(!Permissions::default().allows_variable("prod", "nomad/kv/shop/a", Read));
    }

    #[test]
    fn only_a_rule_for_the_exact_path_overrides_a_tasks_own_variables() {
        let paths = json!({ "*": { "Capabilities": ["deny"] }, "nomad/jobs": { "Capabilities": ["deny"] }, "shared/*": { "Capabilities": ["read"] } });
        let rules = crate::wire::from_value(json!({ "Namespaces": { "prod": { "Variables": { "Paths": paths } } } })).unwrap().value;
        let attached = Policy { rules, job_acl: Some(acl(["prod", "web", "", ""])), ..Policy::default() };
        let permissions = web().permissions([&attached].into_iter());
        let allows = |path, required| permissions.allows_variable("prod", path, required);
        assert!(allows("nomad/jobs/web", Read) && allows("nomad/jobs/web/g/t", List) && allows("shared/db", Read));
        assert!(!allows("nomad/jobs", Read) && !allows("nomad/jobs/web", Write) && !allows("nomad/jobs/api", Read));
        assert!(!permissions.allows_variable("dev", "nomad/jobs/web", Read));
        let permissions = web().permissions([&Policy { job_acl: None, ..attached }].into_iter());
        assert!(permissions.allows_variable("prod", "nomad/jobs", Read) && !permissions.allows_variable("prod", "shared/db", Read));
    }
}
