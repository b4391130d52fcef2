//! Creates the keys that `secret` blocks list in `generate`. A key that exists is never changed.

use super::source::{Source, job_client};
use crate::output;
use anyhow::{Context, bail, ensure};
use floe_api::{ApiClient, ApiError, route::endpoint, types::Variable};
use floe_model::{VariableKey, canonical::canonicalize, data_volume::DataVolume, ids::DEFAULT_NAMESPACE, phrase::Phrase, secret::UNUSABLE};
use std::collections::{BTreeMap, BTreeSet};

/// How often a variable is read again because another deploy has written it meanwhile.
const MAX_ATTEMPTS: usize = 5;
const VALUE_BYTES: usize = 32;

/// The keys that the jobs of one deploy need.
pub(super) struct Secrets {
    variables: BTreeMap<VariableKey, Wanted>,
    /// The namespace from which the deploy brings the app's volumes along, perhaps as files with their passwords.
    moved_from: Option<String>,
}

/// What the jobs need of one variable.
struct Wanted {
    /// In the variable's region and namespace.
    client: ApiClient,
    generated: BTreeSet<String>,
    /// The values that the file gives some of those in a stage, in place of random ones.
    stated: BTreeMap<String, String>,
    /// The keys that an app in the short form uses.
    required: BTreeSet<String>,
    /// The generated keys that a database reads when it is created, with its volumes.
    passwords: BTreeMap<String, Vec<DataVolume>>,
}

impl Secrets {
    pub(super) fn of<'s>(client: &ApiClient, sources: impl IntoIterator<Item = &'s Source>) -> Self {
        let (mut variables, mut jobs) = (BTreeMap::<_, Wanted>::new(), Vec::new());
        for source in sources.into_iter().filter(|source| !source.job.stop) {
            let (client, mut job) = (job_client(client, &source.job), source.job.clone());
            job.namespace = client.namespace().unwrap_or(DEFAULT_NAMESPACE).into();
            canonicalize(&mut job);
            let new = || Wanted {
                client: client.clone(),
                generated: BTreeSet::new(),
                stated: BTreeMap::new(),
                required: BTreeSet::new(),
                passwords: BTreeMap::new(),
            };
            for (path, keys) in &source.directives.generated {
                let key = VariableKey { namespace: job.namespace.clone(), path: path.clone() };
                variables.entry(key).or_insert_with(new).generated.extend(keys.iter().cloned());
            }
            for (key, names) in
                floe_admission::used_keys(&job, &Default::default()).into_iter().filter(|(key, _)| key.namespace == job.namespace)
            {
                for (name, value) in source.stage_secrets.iter().filter(|(name, _)| names.contains(*name)) {
                    let wanted = variables.entry(key.clone()).or_insert_with(new);
                    wanted.generated.insert(name.clone());
                    wanted.stated.insert(name.clone(), value.clone());
                }
            }
            let used = source.directives.origin.iter().flat_map(|_| floe_admission::used_keys(&job, &Default::default()));
            for (key, keys) in used.filter(|(key, _)| key.namespace == job.namespace) {
                variables.entry(key).or_insert_with(new).required.extend(keys);
            }
            jobs.push(job);
        }
        for (key, wanted) in &mut variables {
            for (name, volumes) in jobs.iter().flat_map(|job| floe_admission::database_passwords(job, key, &wanted.generated)) {
                wanted.passwords.entry(name).or_default().extend(volumes);
            }
        }
        Self { variables, moved_from: None }
    }

    pub(super) fn moved_from(self, namespace: Option<String>) -> Self {
        Self { moved_from: namespace, ..self }
    }

    /// Whether a plan's warning is only about what has yet to be generated, or about a key that [`Secrets::check`] has named.
    pub(super) fn explains(&self, warning: &str) -> bool {
        self.variables.iter().any(|(key, wanted)| {
            let has_key = || wanted.generated.iter().chain(&wanted.required).any(|name| warning.contains(&format!("{name:?}")));
            warning.contains(&key.path) && (Phrase::AwaitsVariable.is_in(warning) || (warning.contains(UNUSABLE) && has_key()))
        })
    }

    /// Whether a key needs no word from the caller: it is generated, or [`Secrets::check`] names it.
    pub(super) fn covers(&self, path: &str, name: &str) -> bool {
        self.variables.iter().any(|(key, wanted)| key.path == path && (wanted.generated.contains(name) || wanted.required.contains(name)))
    }

    /// Fails before anything is built if a password may not be generated, or a value that the user supplies is missing. A dry run only
    /// warns of the latter, and names what a deploy would generate.
    pub(super) async fn check(&self, stage: Option<&str>, is_dry_run: bool) -> anyhow::Result<()> {
        for (key, wanted) in &self.variables {
            let present = match wanted.client.call(endpoint::VariableKeys(key.path.clone()), &[], &()).await {
                Err(error) if error.is_not_found() => Vec::new(),
                // `create` warns of it.
                Err(ApiError::Refused { status: 403, .. }) => continue,
                read => read.with_context(|| format!("read the keys of {}", key.path))?.value.keys,
            };
            let missing: Vec<_> = wanted.generated.iter().filter(|name| !present.contains(name)).cloned().collect();
            self.refuse_new_passwords(key, wanted, &missing).await?;
            if is_dry_run && !missing.is_empty() {
                output::line(format!("A deploy generates {} in {}", missing.join(", "), key.path));
            }
            let unset = wanted.required.difference(&wanted.generated).filter(|name| !present.contains(name));
            match unset_advice(key, &Vec::from_iter(unset), stage) {
                Some(advice) if is_dry_run => output::warning(&advice),
                Some(advice) => bail!(advice),
                None => {}
            }
        }
        Ok(())
    }

    /// A database reads its passwords only on an empty volume, so a new one would lock the app out.
    async fn refuse_new_passwords(&self, key: &VariableKey, wanted: &Wanted, missing: &[String]) -> anyhow::Result<()> {
        let passwords: Vec<_> = wanted.passwords.iter().filter(|(name, _)| missing.contains(name)).collect();
        let Some((first, _)) = passwords.first() else { return Ok(()) };
        let command =
            |name: &str| format!("floe var set -namespace {} {} {}=-", key.namespace, output::quote(&key.path), output::quote(name));
        if let Some(from) = &self.moved_from {
            bail!("{first} is not generated, because the database comes from namespace {from}: store its password with {}", command(first));
        }
        let existing = match wanted.client.call(endpoint::VolumeOverviews, &[], &()).await {
            Err(error) if error.is_not_found() => Vec::new(),
            listed => listed.with_context(|| format!("check that no database exists, before {first} is generated"))?.value,
        };
        for (name, volumes) in passwords {
            // A host volume may have been made for this database, and be empty.
            let has_data = |volume: &&DataVolume| {
                let mut found = existing.iter().filter(|found| found.namespace == key.namespace && found.volume.name == volume.name);
                found.any(|found| volume.is_named || !found.jobs.is_empty())
            };
            if let Some(volume) = volumes.iter().find(has_data) {
                bail!(
                    "{name} is missing from {}, and the database in {volume} exists, so a new password would not open it: store its \
                     password with {}",
                    key.path,
                    command(name)
                );
            }
        }
        Ok(())
    }

    /// Writes the missing keys. Of two deploys at once, one writes and the other keeps its values. Returns a line for each variable.
    pub(super) async fn create(&self) -> anyhow::Result<Vec<String>> {
        let mut lines = Vec::new();
        for (key, wanted) in self.variables.iter().filter(|(_, wanted)| !wanted.generated.is_empty()) {
            let created = self.create_in(key, wanted).await.with_context(|| format!("generate the secrets in {}", key.path))?;
            let verb = if created.iter().any(|name| wanted.stated.contains_key(name)) { "Stored" } else { "Generated" };
            lines.extend((!created.is_empty()).then(|| format!("{verb} {} in {}", created.join(", "), key.path)));
        }
        Ok(lines)
    }

    async fn create_in(&self, key: &VariableKey, wanted: &Wanted) -> anyhow::Result<Vec<String>> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let mut variable = match wanted.client.call(endpoint::Variable(key.path.clone()), &[], &()).await {
                Err(error) if error.is_not_found() => {
                    Variable { namespace: key.namespace.clone(), path: key.path.clone(), ..Variable::default() }
                }
                // A token that only deploys works once another has generated the keys.
                Err(ApiError::Refused { status: 403, .. }) => {
                    output::warning(&format!("the token may not read {}, so no missing key is generated there", key.path));
                    return Ok(Vec::new());
                }
                read => read?.value,
            };
            let missing: Vec<_> = wanted.generated.iter().filter(|name| !variable.items.contains_key(*name)).cloned().collect();
            if missing.is_empty() {
                return Ok(missing);
            }
            self.refuse_new_passwords(key, wanted, &missing).await?;
            for name in &missing {
                variable.items.insert(name.clone(), wanted.stated.get(name).cloned().map_or_else(random_value, Ok)?);
            }
            match wanted.client.put_variable(&variable, Some(variable.modify_index)).await {
                Err(ApiError::Refused { status: 409, .. }) => ensure!(attempts < MAX_ATTEMPTS, "the variable is locked, or keeps changing"),
                written => return Ok(written.map(|_| missing)?),
            }
        }
    }
}

fn unset_advice(key: &VariableKey, names: &[&String], stage: Option<&str>) -> Option<String> {
    names.first()?;
    let flag = stage.map(|stage| format!(" -stage {stage}")).unwrap_or_default();
    let commands = names.iter().map(|name| format!("floe var set{flag} {} {}=-", output::quote(&key.path), output::quote(name)));
    let commands: Vec<_> = stage.map(|stage| format!("floe stage create {stage}")).into_iter().chain(commands).collect();
    let names: Vec<_> = names.iter().map(|name| name.as_str()).collect();
    Some(format!("the app needs a value for {}; in its directory, run:\n  {}", names.join(", "), commands.join("\n  ")))
}

/// Hexadecimal digits need no quoting in a URL, in SQL or in a shell.
pub(super) fn random_value() -> anyhow::Result<String> {
    let mut bytes = [0; VALUE_BYTES];
    getrandom::fill(&mut bytes).context("generate random numbers")?;
    Ok(hex::encode(bytes))
}
