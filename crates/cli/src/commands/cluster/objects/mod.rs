//! Converges the objects that a flake declares beside its jobs. `floe_control::declared_objects` chooses the steps.
//!
//! Everything is read and compared before the first write, so a missing secret or an object of another owner changes nothing.

mod api;
mod declaration;
mod marks;
mod secret;

pub(super) use declaration::{Object, ObjectsFile};

use crate::{
    args::JobReconcileArgs,
    commands::{
        reconcile::{Outcome, declared_jobs},
        tenancy::namespace_or_default,
        var_lock::while_holding,
    },
    output,
};
use anyhow::{Context, ensure};
use declaration::{Entries, digest};
use floe_api::ApiClient;
use floe_control::declared_objects::{Case, Declared, Kind, Mark, ObjectKey, Step, Stored};
use floe_model::{Namespace, StringMap, Timestamp, declared::Owner, ids::DEFAULT_NAMESPACE, variable};
use marks::Ownership;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

/// All servers converge at about the same time, and two of them would each create a binding rule.
const LOCK_PATH: &str = "floe/declared-objects-lock";
const MAX_FILE_BYTES: usize = 16 << 20;

/// A value, and when it reached this server.
type Secret = (Zeroizing<String>, Option<Timestamp>);

/// The declared objects of one owner.
pub(super) struct Objects {
    client: ApiClient,
    owner: Owner,
    entries: Entries,
    /// Empty on a workstation.
    secrets: BTreeMap<ObjectKey, Secret>,
    job_directory: PathBuf,
}

/// One object, and its step.
struct Planned {
    key: ObjectKey,
    step: Step,
    declared: Declared,
    id: String,
}

/// An object that is not as declared.
pub(super) struct Difference {
    pub(super) key: ObjectKey,
    pub(super) outcome: Outcome,
    pub(super) detail: String,
}

impl Difference {
    pub(super) fn print(&self) {
        let separator = if self.detail.is_empty() { "" } else { ": " };
        output::line(format!("{:<9}  {}{separator}{}", self.outcome.as_str(), self.key, self.detail));
    }
}

/// An error that no retry would end.
#[derive(Debug)]
pub(super) struct Refusal(String);

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Refusal {}

pub(super) fn read_file(path: &Path) -> anyhow::Result<ObjectsFile> {
    let read = || anyhow::Ok(serde_json::from_slice(&crate::files::read_bounded(path, MAX_FILE_BYTES)?)?);
    read().with_context(|| format!("read {}", path.display()))
}

impl Objects {
    /// For comparisons without the secrets. A key then counts as declared if it has the value that was written last.
    pub(super) fn new(client: &ApiClient, jobs: &JobReconcileArgs, file: &ObjectsFile) -> anyhow::Result<Self> {
        let (client, owner) = (client.in_namespace(DEFAULT_NAMESPACE), Owner::new(&jobs.owner)?);
        Ok(Self { client, owner, entries: file.entries()?, secrets: BTreeMap::new(), job_directory: jobs.folder.clone() })
    }

    /// Reads this server's secret files. The error has a line for each that cannot be used.
    pub(super) fn with_secrets(self, file: &ObjectsFile, deploy_time: Option<Timestamp>) -> anyhow::Result<Self> {
        let (mut secrets, mut errors) = (BTreeMap::new(), Vec::new());
        for (key, path) in self.entries.iter().filter_map(|(key, entry)| Some((key, entry.secret_file.as_ref()?))) {
            match secret::read(path, &file.credentials) {
                Ok(value) => drop(secrets.insert(key.clone(), (value, secret::arrival(path, deploy_time)))),
                Err(error) => errors.push(format!("{key}: {error:#}")),
            }
        }
        let objects = Self { secrets, ..self };
        for ((_, path), items) in objects.items(objects.entries.keys()) {
            errors.extend(variable::check_items(&items).err().map(|error| format!("variable {path}: {error}")));
        }
        ensure!(errors.is_empty(), "{}", errors.join("\n"));
        Ok(objects)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    fn value(&self, key: &ObjectKey) -> &str {
        self.secrets.get(key).map_or("", |(value, _)| value)
    }

    /// The values of those objects that are keys, by variable.
    fn items<'k>(&self, keys: impl Iterator<Item = &'k ObjectKey>) -> BTreeMap<(Namespace, String), StringMap> {
        let mut variables: BTreeMap<_, StringMap> = BTreeMap::new();
        for object in keys {
            if let Some(Object::Key { path, key }) = self.entries.get(object).map(|entry| &entry.object) {
                variables.entry((object.namespace.clone(), path.clone())).or_default().insert(key.clone(), self.value(object).to_owned());
            }
        }
        variables
    }

    fn declared(&self, key: &ObjectKey, mark: Option<&Mark>) -> Option<Declared> {
        let entry = self.entries.get(key)?;
        let (secret, time) = match self.secrets.get(key) {
            Some((value, time)) => (digest(value.as_bytes()), *time),
            None if entry.secret_file.is_some() => (mark.map_or_else(|| "unknown".to_owned(), |mark| mark.secret.clone()), None),
            None => (String::new(), None),
        };
        Some(Declared { spec: entry.spec.clone(), secret, time, is_generated: entry.is_generated })
    }

    async fn plan(&self, is_forced: bool) -> anyhow::Result<(Vec<Planned>, Ownership)> {
        let ownership = Ownership::read(&self.client, &self.owner).await.context("read the owners of declared objects")?;
        let mut plan = Vec::new();
        for key in self.entries.keys().chain(ownership.own.keys()).collect::<BTreeSet<_>>() {
            let mark = ownership.own.get(key);
            let declared = self.declared(key, mark);
            let (secret, id) = (declared.as_ref().map_or("", |declared| &declared.secret), mark.map_or("", |mark| &mark.id));
            let object = self.entries.get(key).map(|entry| &entry.object);
            let api::Found { stored, id } = api::find(&self.client, key, object, secret, id).await.with_context(|| key.to_string())?;
            let has_other_owner = ownership.others.contains_key(key);
            let case = Case { kind: key.kind, declared: declared.as_ref(), mark, has_other_owner, stored, is_forced, now: now() };
            plan.push(Planned { key: key.clone(), step: case.step(), declared: declared.unwrap_or_default(), id });
        }
        Ok((plan, ownership))
    }

    /// What `floe cluster apply` would change, and what it would leave as it is.
    pub(super) async fn compare(&self) -> anyhow::Result<Vec<Difference>> {
        let (plan, ownership) = self.plan(true).await?;
        self.differences(&plan, &ownership).await
    }

    /// Creates and updates the declared objects.
    pub(super) async fn write(&self, is_forced: bool) -> anyhow::Result<()> {
        let (plan, ownership) = self.plan(is_forced).await?;
        // Only the lock's holder may refuse: a volume that another server is creating has no owner yet, and looks hand-made.
        let may_refuse = self.differences(&plan, &ownership).await?.iter().any(|difference| difference.outcome.is_error());
        let kept = plan.iter().filter(|planned| planned.step.keeps()).filter_map(|planned| planned.difference(&ownership));
        kept.for_each(|difference| difference.print());
        if !may_refuse && plan.iter().all(|planned| !planned.step.writes()) {
            return Ok(());
        }
        while_holding(&self.client, LOCK_PATH, async {
            let (mut plan, mut ownership) = self.plan(is_forced).await?;
            ensure_none_refused(self.differences(&plan, &ownership).await?)?;
            plan.retain(|planned| planned.step.writes());
            let written = self.write_planned(&plan, &mut ownership).await;
            let saved = ownership.save(&self.client).await.context("record the declared objects");
            written.and(saved)
        })
        .await
    }

    async fn write_planned(&self, plan: &[Planned], ownership: &mut Ownership) -> anyhow::Result<()> {
        let namespaces = self.missing_namespaces(plan).await?;
        self.check_writable(plan).await?;
        // If this run is killed, the next one must know that the owner created these.
        for planned in plan.iter().filter(|planned| planned.step == Step::Create && !planned.key.kind.holds_data()) {
            ownership.own.insert(planned.key.clone(), Mark { is_created: true, ..Mark::default() });
        }
        ownership.save(&self.client).await.context("record the declared objects")?;
        for namespace in namespaces {
            self.client.put_namespace(&namespace_or_default(&self.client, namespace.as_str()).await?).await?;
        }
        let (keys, others): (Vec<_>, Vec<_>) = plan.iter().partition(|planned| planned.key.kind == Kind::Key);
        for planned in others {
            let object = self.entries.get(&planned.key).map(|entry| &entry.object).filter(|_| planned.step != Step::Adopt);
            let id = match object {
                Some(object) => api::write(&self.client, object, self.value(&planned.key), &planned.id).await,
                None => Ok(planned.id.clone()),
            };
            planned.finish(id.with_context(|| planned.key.to_string())?, ownership);
        }
        let changed = keys.iter().filter(|planned| planned.step != Step::Adopt).map(|planned| &planned.key);
        for ((namespace, path), items) in self.items(changed) {
            let readers = api::set_keys(&self.client.in_namespace(namespace.as_str()), &path, items).await;
            for reader in readers.with_context(|| format!("variable {path}"))?.iter().filter(|reader| reader.is_held) {
                output::warning(&format!("job {:?} keeps the old values of {path}, because its last deployment failed", reader.job_id));
            }
        }
        keys.iter().for_each(|planned| planned.finish(String::new(), ownership));
        Ok(())
    }

    /// The declared objects that name one which is missing or about to be pruned, or that would take another's place as the default.
    async fn conflicts(&self, plan: &[Planned]) -> anyhow::Result<Vec<Difference>> {
        let is_pruned = |key: &ObjectKey| plan.iter().any(|planned| planned.key == *key && planned.step == Step::Prune);
        let mut found = Vec::new();
        for (key, entry) in &self.entries {
            let mut refuse = |detail| found.push(Difference { key: key.clone(), outcome: Outcome::Refused, detail });
            for other in api::references(&entry.object).iter().filter(|other| !self.entries.contains_key(other)) {
                if is_pruned(other) {
                    refuse(format!("the {other} is no longer declared: declare it"));
                } else if matches!(other.kind, Kind::NodePool | Kind::Namespace) {
                    // A node creates its pool when it joins, and a named app its namespace.
                } else if api::find(&self.client, other, None, "", "").await?.stored == Stored::Absent {
                    refuse(format!("the {other} does not exist: declare it"));
                }
            }
            if matches!(&entry.object, Object::AuthMethod(method) if method.is_default)
                && let Some(other) = api::default_method(&self.client).await?.map(|name| ObjectKey::global(Kind::AuthMethod, &name))
                && !self.entries.contains_key(&other)
                && !is_pruned(&other)
            {
                refuse(format!("the {other} is the default, and is not declared: change that first"));
            }
        }
        Ok(found)
    }

    async fn differences(&self, plan: &[Planned], ownership: &Ownership) -> anyhow::Result<Vec<Difference>> {
        Ok(plan.iter().filter_map(|planned| planned.difference(ownership)).chain(self.conflicts(plan).await?).collect())
    }

    /// Finds what would fail a later write of the plan, before the first.
    async fn check_writable(&self, plan: &[Planned]) -> anyhow::Result<()> {
        for Planned { key, step, .. } in plan {
            let Some(entry) = self.entries.get(key) else { continue };
            if let (Object::Volume(_, host), Step::Create) = (&entry.object, step) {
                api::ready_node(&self.client, host).await.with_context(|| key.to_string())?;
            }
        }
        for ((namespace, path), declared) in self.items(plan.iter().map(|planned| &planned.key)) {
            let mut items = api::items(&self.client.in_namespace(namespace.as_str()), &path).await?;
            items.extend(declared);
            variable::check_items(&items).map_err(|error| Refusal(format!("variable {path}, with its other keys: {error}")))?;
        }
        Ok(())
    }

    /// The namespaces that the plan needs, and that only the first release of a named app would create. Fails if it needs any other that does not exist.
    async fn missing_namespaces<'p>(&self, plan: &'p [Planned]) -> anyhow::Result<BTreeSet<&'p Namespace>> {
        let existing = self.client.call(floe_api::route::endpoint::Namespaces, &[], &()).await?.value;
        let mut missing = BTreeSet::new();
        for Planned { key, .. } in plan {
            let own = ObjectKey::global(Kind::Namespace, key.namespace.as_str());
            if existing.iter().all(|found| found.name != key.namespace) && plan.iter().all(|planned| planned.key != own) {
                let jobs = declared_jobs(&self.job_directory, &self.owner)?;
                let is_apps = jobs.iter().any(|(_, source)| source.app.is_some() && source.job.namespace == key.namespace);
                ensure!(is_apps, Refusal(format!("{key}: the namespace does not exist: add it to cluster.objects.namespaces")));
                missing.insert(&key.namespace);
            }
        }
        Ok(missing)
    }

    /// Deletes the objects that are no longer declared. This comes after the jobs, which may have used them.
    pub(super) async fn prune(&self) -> anyhow::Result<()> {
        let is_undeclared = |planned: &Planned| matches!(planned.step, Step::Prune | Step::Release);
        if !self.plan(false).await?.0.iter().any(is_undeclared) {
            return Ok(());
        }
        while_holding(&self.client, LOCK_PATH, async {
            let (plan, mut ownership) = self.plan(false).await?;
            for Planned { key, step, id, .. } in plan.into_iter().rev().filter(is_undeclared) {
                let in_use =
                    if step == Step::Prune { api::delete(&self.client, &key, &id).await.with_context(|| key.to_string())? } else { None };
                let was_written = ownership.own.get(&key).is_some_and(|mark| !mark.spec.is_empty());
                let (outcome, detail) = match (&in_use, step) {
                    (Some(reason), _) => (Outcome::Kept, format!("{UNDECLARED}, but {reason}")),
                    (None, Step::Prune) => (Outcome::Pruned, String::new()),
                    (None, _) => (Outcome::Kept, RELEASED.to_owned()),
                };
                match in_use.zip(ownership.own.get_mut(&key)) {
                    Some((reason, mark)) => mark.in_use = reason,
                    None => drop(ownership.own.remove(&key)),
                }
                // A namespace can be deleted only once the marks in it are gone.
                ownership.save(&self.client).await.context("record the declared objects")?;
                if was_written || step == Step::Prune {
                    Difference { key, outcome, detail }.print();
                }
            }
            Ok(())
        })
        .await
    }
}

const UNDECLARED: &str = "it is no longer declared";
const RELEASED: &str = "it is no longer declared, and is left as it is";

impl Planned {
    fn difference(&self, ownership: &Ownership) -> Option<Difference> {
        let in_use = ownership.own.get(&self.key).map_or("", |mark| &mark.in_use);
        let (outcome, detail) = match self.step {
            Step::Unchanged | Step::Adopt => return None,
            Step::Create => (Outcome::Created, String::new()),
            Step::Update => (Outcome::Changed, String::new()),
            Step::KeepManualChange => (Outcome::Kept, "it was changed or deleted by hand; floe cluster apply undoes that".to_owned()),
            Step::KeepNewerSecret => (Outcome::Kept, "the cluster has a newer secret than this server".to_owned()),
            Step::KeepExistingValue => (Outcome::Kept, "it has another value, which a generated one never replaces".to_owned()),
            Step::Prune if in_use.is_empty() => (Outcome::Pruned, String::new()),
            Step::Prune => (Outcome::Kept, format!("{UNDECLARED}, but {in_use}")),
            Step::Release => (Outcome::Kept, RELEASED.to_owned()),
            Step::RefuseOwned => {
                (Outcome::Refused, format!("it belongs to {}: remove one of the declarations", ownership.others.get(&self.key)?))
            }
            Step::RefuseUnowned => {
                (Outcome::Refused, "it was made by hand, and differs: declare it as it is first, or delete it".to_owned())
            }
        };
        Some(Difference { key: self.key.clone(), outcome, detail })
    }

    /// Marks and reports an object that is now as declared.
    fn finish(&self, id: String, ownership: &mut Ownership) {
        self.difference(ownership).inspect(|difference| difference.print());
        let mark = ownership.own.entry(self.key.clone()).or_default();
        let Declared { spec, secret, time, .. } = self.declared.clone();
        // A forced write of an old file must hold against the other servers' newer ones.
        let time = if secret == mark.secret { mark.time } else { time.filter(|time| *time > mark.time).unwrap_or_else(now) };
        *mark = Mark { spec, secret, time, is_created: mark.is_created, id, in_use: String::new() };
    }
}

fn ensure_none_refused(differences: Vec<Difference>) -> anyhow::Result<()> {
    let refused = differences.into_iter().filter(|difference| difference.outcome.is_error());
    let lines: Vec<_> = refused.map(|Difference { key, detail, .. }| format!("{key}: {detail}")).collect();
    ensure!(lines.is_empty(), Refusal(lines.join("\n")));
    Ok(())
}

fn now() -> Timestamp {
    Timestamp(floe_os::unix_nanos())
}
