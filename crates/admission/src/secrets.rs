//! Checks that tasks may read the secrets that they name, and that variables have the keys which `${secret.NAME.KEY}` uses. Nodes check
//! again, including what only they can know: computed paths and Vault's contents.

use crate::{
    backups::database_volumes,
    keys::{covers, delimited_templates},
    request::{Cluster, MAX_WARNINGS, VariableAccess},
};
use floe_model::{
    AllocClientStatus, Job, Namespace, Task, TaskGroup, Value, VariableKey,
    acl::{VariableCapability, Workload},
    backup_policy::Database,
    data_volume::DataVolume,
    node::store_attribute,
    phrase::Phrase,
    secret::{References, UNUSABLE, VAULT_PATHS_ATTRIBUTE, references_in},
    task::Secret,
};
use floe_state::State;
use floe_template::{Store, keys::literal_calls_of, kv2_paths};
use std::collections::{BTreeMap, BTreeSet};

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    /// The task cannot start.
    Fatal(String),
    Warning(String),
}

/// Whether the checks depend on variables and policies.
pub(crate) fn depends_on_state(job: &Job) -> bool {
    let mut tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
    tasks.any(|task| !task.secrets.is_empty() || !variable_names(task).is_empty())
}

/// Refuses a job that would start a task with a missing key. Returns warnings.
pub(crate) fn check(job: &Job, cluster: &Cluster<'_>) -> Result<Vec<String>, String> {
    let (mut errors, mut warnings) = (Vec::new(), Vec::new());
    for group in &job.task_groups {
        for task in &group.tasks {
            let locate = |message: String| located(group, task, &message);
            for fault in (TaskCheck { job, group, task, state: cluster.state, variables: cluster.variables }).faults() {
                match fault {
                    Fault::Fatal(message) if !job.stop && group.count() > 0 => errors.push(locate(message)),
                    Fault::Fatal(message) | Fault::Warning(message) => warnings.push(locate(message)),
                }
            }
        }
    }
    let is_refused = !errors.is_empty();
    let lines: Vec<String> = errors.into_iter().chain(warnings).take(MAX_WARNINGS).collect();
    if is_refused { Err(lines.join("\n")) } else { Ok(lines) }
}

/// Everything that is wrong with a canonical job's secrets, as warnings: a plan or a validation may come before the secrets are written.
pub(crate) fn warnings(job: &Job, cluster: &Cluster<'_>) -> Vec<String> {
    check(job, cluster).unwrap_or_else(|errors| errors.lines().map(str::to_owned).collect())
}

/// Warnings about the secrets that a stage's job reads from where production may read them too.
pub(crate) fn outside_stage(stage: &str, job: &Job, cluster: &Cluster<'_>) -> Vec<String> {
    let mut shared = BTreeSet::new();
    for group in &job.task_groups {
        for task in &group.tasks {
            let check = TaskCheck { job, group, task, state: cluster.state, variables: cluster.variables };
            let of_templates = variable_names(task).into_iter().map(|name| check.key_of(name));
            let variables = task.secrets.iter().filter_map(|secret| check.variable_of(secret)).chain(of_templates);
            shared.extend(variables.filter(|key| key.namespace != job.namespace).map(|key| format!("variable {key}")));
            let blocks = task.secrets.iter().filter(|secret| secret.provider == "vault").filter_map(|secret| check.expand(&secret.path));
            let paths = blocks.chain(literal_paths(task, &["secret"]).into_iter().map(str::to_owned));
            shared.extend(paths.filter(|path| !path.contains(stage)).map(|path| format!("Vault secret {path}")));
        }
    }
    shared.into_iter().take(MAX_WARNINGS).map(|secret| format!("the {secret} is not the stage's own, so it may be production's")).collect()
}

/// Derives the result of [`check`] from a server's [`warnings`], as if the server had the `pending` variables.
pub(crate) fn revise(job: &Job, pending: &BTreeMap<VariableKey, BTreeSet<String>>, warnings: &mut Vec<String>) -> Result<(), String> {
    let (state, mut errors) = (State::default(), Vec::new());
    for group in &job.task_groups {
        for task in group.tasks.iter().filter(|task| !task.secrets.is_empty()) {
            let check = TaskCheck { job, group, task, state: &state, variables: VariableAccess::default() };
            let (references, locate) = (References::of(job, group, task), |message: String| located(group, task, &message));
            for secret in &task.secrets {
                let Some((key, keys)) = check.variable_of(secret).and_then(|key| pending.get_key_value(&key)) else { continue };
                let (absent, unusable) = (locate(absence(key)), locate(format!("{UNUSABLE} {:?}:", secret.name)));
                if !warnings.contains(&locate(check.workload().denial(key))) {
                    warnings.retain(|warning| *warning != absent && !warning.starts_with(&unusable));
                    warnings.extend(missing_keys(&references, secret, key, keys).map(locate));
                }
            }
            if !job.stop && group.count() > 0 {
                let fatal = located(group, task, UNUSABLE);
                errors.extend(warnings.iter().filter(|warning| warning.starts_with(&fatal)).cloned());
            }
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
}

fn located(group: &TaskGroup, task: &Task, message: &str) -> String {
    format!("group {:?} -> task {:?}: {message}", group.name, task.name)
}

fn absence(key: &VariableKey) -> String {
    format!("the variable {key} does not exist; {}", Phrase::AwaitsVariable)
}

fn missing_keys(references: &References, secret: &Secret, variable: &VariableKey, keys: &BTreeSet<String>) -> Option<String> {
    references.missing(&secret.name, &format!("variable {}", variable.path), |key| keys.contains(key))
}

/// Why `secret` blocks would prevent the next start of a stored job's running tasks, or its next periodic or dispatched run.
pub fn unusable_secrets(job: &Job, state: &State, variables: VariableAccess<'_>) -> BTreeSet<String> {
    let mut causes = BTreeSet::new();
    let mut tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
    if job.stop || !job.parent_id.is_empty() || tasks.all(|task| task.secrets.is_empty()) {
        return causes;
    }
    let mut groups: Vec<_> =
        job.task_groups.iter().filter(|group| job.is_template() && group.count() > 0).map(|group| (job, group)).collect();
    let (key, mut seen) = (job.key(), BTreeSet::new());
    for alloc in state.allocs_of_job(&key) {
        if alloc.client_status == AllocClientStatus::Running && seen.insert((alloc.job_version(), &alloc.task_group)) {
            groups.extend(alloc.job.as_deref().zip(floe_model::disconnect::group_of(alloc)));
        }
    }
    for (job, group) in groups {
        for task in group.tasks.iter().filter(|task| !task.secrets.is_empty()) {
            let (check, references) = (TaskCheck { job, group, task, state, variables }, References::of(job, group, task));
            let faults = task.secrets.iter().filter_map(|secret| match check.block_fault(secret, &references)? {
                // The variable of a run or of a lifecycle task may be written just before it starts.
                Fault::Warning(_) if job.job_type.is_batch() || task.lifecycle.is_some() => None,
                Fault::Fatal(message) | Fault::Warning(message) => Some(message),
            });
            causes.extend(faults.chain(references.undeclared(task)).map(|message| format!("Task {:?}: {message}", task.name)));
        }
    }
    causes
}

/// How a group reads a variable.
#[derive(Debug, Default)]
pub struct VariableUse {
    /// The keys that its `secret` blocks use.
    pub secret_keys: BTreeSet<String>,
    /// The keys that occur in the templates which name the variable; `None` without such a template.
    pub template_keys: Option<BTreeSet<String>>,
}

/// Finds how a group reads a variable that has `keys`. Paths that only the node can compute are missed.
pub fn variable_use(state: &State, (job, group): (&Job, &TaskGroup), variable: &VariableKey, keys: &BTreeSet<String>) -> VariableUse {
    let mut found = VariableUse::default();
    for task in &group.tasks {
        let check = TaskCheck { job, group, task, state, variables: VariableAccess::default() };
        for secret in task.secrets.iter().filter(|secret| check.variable_of(secret).as_ref() == Some(variable)) {
            found.secret_keys.extend(References::of(job, group, task).keys_of(&secret.name).cloned());
        }
        if variable_names(task).into_iter().any(|name| check.key_of(name) == *variable) {
            let words = task.templates.iter().flat_map(|t| t.embedded_tmpl.split(|c: char| !c.is_alphanumeric() && !"_-".contains(c)));
            found.template_keys.get_or_insert_default().extend(words.filter(|word| keys.contains(*word)).map(str::to_owned));
        }
    }
    found
}

/// Those of a variable's `keys` that a database server of the job reads, each with that server's volumes.
pub fn database_passwords(job: &Job, variable: &VariableKey, keys: &BTreeSet<String>) -> Vec<(String, Vec<DataVolume>)> {
    let mut found = Vec::new();
    for group in job.task_groups.iter().filter(|group| has_database_server(group)) {
        let used = variable_use(&State::default(), (job, group), variable, keys);
        let names = used.secret_keys.into_iter().chain(used.template_keys.into_iter().flatten()).filter(|name| keys.contains(name));
        found.extend(names.map(|name| (name, DataVolume::of_group(group, "[0]"))));
    }
    found
}

/// Whether the group has a preset for a server, the image of a well-known one, or the variable by which such an image sets its password.
fn has_database_server(group: &TaskGroup) -> bool {
    const PASSWORDS: [&str; 3] = ["POSTGRES_PASSWORD", "MARIADB_ROOT_PASSWORD", "MYSQL_ROOT_PASSWORD"];
    let preset = group.backup.as_ref().and_then(|backup| backup.database);
    // An app may get the same variable, beside the host that it connects to.
    let is_client = |task: &Task| task.env.keys().any(|name| name.ends_with("_HOST") || name.ends_with("_URL"));
    let is_named_like_one = |task: &Task| PASSWORDS.iter().any(|name| task.env.contains_key(*name)) && !is_client(task);
    preset.is_some_and(|kind| kind != Database::Sqlite)
        || group.is_replicated_database()
        || !database_volumes(group).is_empty()
        || group.tasks.iter().any(is_named_like_one)
}

/// The keys that a job's `secret` blocks use, by variable. Paths that only the node can compute are missed.
pub fn used_keys(job: &Job, state: &State) -> BTreeMap<VariableKey, BTreeSet<String>> {
    let mut used: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (group, task) in job.task_groups.iter().flat_map(|group| group.tasks.iter().map(move |task| (group, task))) {
        let check = TaskCheck { job, group, task, state, variables: VariableAccess::default() };
        for (secret, variable) in task.secrets.iter().filter_map(|secret| Some((secret, check.variable_of(secret)?))) {
            used.entry(variable).or_default().extend(References::of(job, group, task).keys_of(&secret.name).cloned());
        }
    }
    used
}

fn literal_paths<'t>(task: &'t Task, functions: &[&str]) -> BTreeSet<&'t str> {
    delimited_templates(task).flat_map(|(text, delimiters)| literal_calls_of(functions, text, &delimiters)).map(|(_, path)| path).collect()
}

fn variable_names(task: &Task) -> BTreeSet<&str> {
    literal_paths(task, &["nomadVar", "nomadVarExists"])
}

struct TaskCheck<'a> {
    job: &'a Job,
    group: &'a TaskGroup,
    task: &'a Task,
    state: &'a State,
    variables: VariableAccess<'a>,
}

impl TaskCheck<'_> {
    fn faults(&self) -> BTreeSet<Fault> {
        let (task, references) = (self.task, References::of(self.job, self.group, self.task));
        let mut faults: BTreeSet<Fault> = task.secrets.iter().filter_map(|secret| self.block_fault(secret, &references)).collect();
        // The reference itself would be the password. Without any block, it may also be a placeholder of the task's own program.
        let advice =
            if task.secrets.is_empty() { "; add one, or set a placeholder of your program in a template with env = true" } else { "" };
        faults.extend(references.undeclared(task).map(|error| Fault::Fatal(format!("{error}{advice}"))));
        faults.extend(self.service_reference().into_iter().chain(floe_model::stage::undefined_url(task)).map(Fault::Fatal));
        let denials = variable_names(task).into_iter().filter_map(|name| self.denial(&self.key_of(name)));
        let vault_denials = literal_paths(task, &["secret"]).into_iter().filter_map(|path| self.vault_denial(path));
        faults.extend(denials.chain(vault_denials).map(Fault::Warning));
        faults
    }

    /// The variable that a block reads; `None` if it reads Vault, or if only the node knows the path.
    fn variable_of(&self, secret: &Secret) -> Option<VariableKey> {
        if secret.provider == "vault" {
            return None;
        }
        let namespace = secret.config.get("namespace").and_then(Value::as_str).unwrap_or_default();
        Some(self.key_of(&self.expand(&format!("{}@{namespace}", secret.path))?))
    }

    fn block_fault(&self, secret: &Secret, references: &References) -> Option<Fault> {
        let key = self.variable_of(secret)?;
        if let Some(denial) = self.denial(&key) {
            // A release would find out only after its migration.
            let is_fatal = self.variables.app.is_some() && key.path.starts_with(floe_model::release::APP_VARIABLE_PREFIX);
            return Some(if is_fatal { Fault::Fatal(denial) } else { Fault::Warning(denial) });
        }
        let list_keys = self.variables.keys?;
        let Some(variable) = self.state.variable(&key) else {
            return Some(Fault::Warning(absence(&key)));
        };
        let keys = list_keys(variable)?;
        missing_keys(references, secret, &key, &keys).map(Fault::Fatal)
    }

    /// Interpolates a path; `None` if it needs a value that only the node has.
    fn expand(&self, path: &str) -> Option<String> {
        let job = self.job;
        let child_id = format!("{}/{}-ID", job.id, if job.parameterized_job.is_some() { "dispatch" } else { "periodic" });
        let of_job = match job.is_template() {
            true => [("JOB_ID", child_id.as_str()), ("JOB_PARENT_ID", job.id.as_str())],
            false => [("JOB_ID", job.id.as_str()), ("JOB_NAME", job.name.as_str())],
        };
        let common =
            [("NAMESPACE", job.namespace.as_str()), ("GROUP_NAME", self.group.name.as_str()), ("TASK_NAME", self.task.name.as_str())];
        let known = of_job.into_iter().chain(common).filter(|(name, _)| !self.task.env.contains_key(&format!("NOMAD_{name}")));
        let path = known.fold(path.to_owned(), |path, (name, value)| path.replace(&format!("${{NOMAD_{name}}}"), value));
        (!path.contains("${")).then_some(path)
    }

    /// Splits `PATH` or `PATH@NAMESPACE`.
    fn key_of(&self, name: &str) -> VariableKey {
        let name = name.trim_end_matches('@');
        let (path, namespace) = name.split_once('@').unwrap_or((name, self.job.namespace.as_str()));
        VariableKey { namespace: Namespace::new(namespace), path: path.trim_matches('/').to_owned() }
    }

    fn workload(&self) -> Workload {
        let (group, task) = (self.group.name.clone(), self.task.name.clone());
        Workload { namespace: self.job.namespace.clone(), job: self.job.id.clone(), group, task }
    }

    fn denial(&self, key: &VariableKey) -> Option<String> {
        let workload = self.workload();
        let permissions = self.variables.has_acls.then(|| match self.variables.app {
            Some(app) => workload.permissions_in_app(Some(app), self.state.policies().map(|policy| &**policy)),
            None => self.state.workload_permissions(&workload),
        })?;
        (!permissions.allows_variable(key.namespace.as_str(), &key.path, VariableCapability::Read)).then(|| workload.denial(key))
    }

    /// Checks a path that is read with the node's token. An older node does not report its paths.
    fn vault_denial(&self, path: &str) -> Option<String> {
        let (attribute, names) = (store_attribute(Store::Vault.block()), (self.job.namespace.as_str(), self.job.id.as_str()));
        let allows = |paths: &String| covers(paths, path, names) || kv2_paths(path).any(|path| covers(paths, &path, names));
        let mut nodes = self.state.nodes().filter(|node| node.attributes.contains_key(&attribute)).peekable();
        let is_denied = self.task.vault_login().is_none()
            && nodes.peek().is_some()
            && !nodes.any(|node| node.attributes.get(VAULT_PATHS_ATTRIBUTE).is_none_or(allows));
        is_denied
            .then(|| format!("no node lets this job read {path:?} from Vault; add it to vault.paths on the clients, or add vault {{}}"))
    }

    fn service_reference(&self) -> Option<String> {
        let mut keys = BTreeSet::new();
        let mut scan = |field: &str| {
            keys.extend(references_in(field).map(|reference| reference.key));
            String::new()
        };
        for mut service in self.task.services.iter().chain(&self.group.services).cloned() {
            service.interpolate(&mut scan);
            service.checks.iter_mut().for_each(|check| check.interpolate(&mut scan));
        }
        keys.first()
            .map(|key| format!("services and checks get no secrets, so their reference to the key {key:?} would stay as text: remove it"))
    }
}
