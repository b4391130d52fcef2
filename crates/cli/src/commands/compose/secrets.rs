//! Adds a project's new secret values to its variables. Earlier ones stay, for the running jobs and for rollbacks.

use super::{Project, running::Running};
use anyhow::Context;
use floe_api::{ApiClient, types::Variable};
use floe_compose::{Conversion, Facts, Item, Options, split_version};
use floe_model::{StringMap, variable::MAX_ITEMS_BYTES};

/// How many values of one secret are kept.
const KEPT_VERSIONS: u32 = 10;
/// Ends the refusal of a secret that turns empty.
pub(super) const TO_EMPTY: &str = "or remove it from the service for one deploy";

/// The stored variables, in the conversion's order.
pub(super) async fn read(client: &ApiClient, conversion: &Conversion, facts: &mut Facts) -> anyhow::Result<Vec<Variable>> {
    let mut all = Vec::new();
    for path in conversion.variables.iter().map(|variable| &variable.path) {
        let stored = match client.variable(path).await {
            Err(error) if error.is_not_found() => Variable { path: path.clone(), ..Variable::default() },
            found => found.with_context(|| format!("read the variable {path}"))?,
        };
        facts.variables.insert(path.clone(), stored.items.clone());
        all.push(stored);
    }
    Ok(all)
}

/// The external secrets that have no value.
pub(super) fn missing(client: &ApiClient, conversion: &Conversion, facts: &Facts) -> Vec<String> {
    let flag = client.namespace().map(|name| format!(" -namespace {name}")).unwrap_or_default();
    let items = conversion.variables.iter().flat_map(|variable| variable.items.iter().map(move |(key, item)| (&variable.path, key, item)));
    let absent = items
        .filter(|(path, key, item)| **item == Item::External && facts.variables.get(*path).is_none_or(|stored| !stored.contains_key(*key)));
    absent.map(|(path, key, _)| format!("an external secret or config has no value: floe var set{flag} {path} {key}=@FILE")).collect()
}

/// Warnings about the secrets that a stage still has in common with production: those in the Compose file itself, in the caller's
/// environment, or repeated in the stage's files.
pub(super) fn shared(project: &Project, stage: &str, staged: &Conversion) -> Vec<String> {
    let original = match project.without_stage().and_then(|project| Ok(project.convert(Options::RELEASE, None, &Facts::default())?)) {
        Ok(original) => original,
        Err(error) => return vec![format!("the stage's secrets are not compared with production's: {error:#}")],
    };
    let is_shared =
        |item: &Item| *item != Item::External && original.variables.iter().flat_map(|v| v.items.values()).any(|other| other == item);
    let mut warnings = Vec::new();
    for variable in &staged.variables {
        let keys = variable.items.iter().filter(|(_, item)| is_shared(item));
        let names = keys.map(|(key, _)| split_version(key).map_or(key.as_str(), |(name, _)| name)).collect::<Vec<_>>().join(", ");
        if !names.is_empty() {
            warnings
                .push(format!("{} gets the same {names} as without -stage; override them in .env.{stage} or .env.stages", variable.group));
        }
    }
    warnings
}

/// Whether one of the jobs, given as JSON, reads the key.
fn is_read_by(jobs: &str, key: &str) -> bool {
    [' ', '}'].iter().any(|end| jobs.contains(&format!(".{key}{end}")))
}

/// Refusals of the secret files that had contents in the running jobs, and are now empty.
pub(super) fn emptied(conversion: &Conversion, stored: &[Variable], running: &Running) -> anyhow::Result<Vec<String>> {
    let (jobs, mut refusals) = (serde_json::to_string(&running.jobs)?, Vec::new());
    for (wanted, variable) in conversion.variables.iter().zip(stored) {
        let empty = wanted.items.iter().filter(|(_, item)| matches!(item, Item::Value(value) if value.trim().is_empty()));
        for (name, _) in empty.filter_map(|(key, _)| split_version(key)) {
            let mut versions = variable.items.iter().filter(|(key, _)| split_version(key).is_some_and(|(other, _)| other == name));
            if versions.any(|(key, value)| !value.trim().is_empty() && is_read_by(&jobs, key)) {
                refusals.push(format!(
                    "{}: the secret {name} had a value, and is now empty; check its file or variable, {TO_EMPTY}",
                    wanted.group
                ));
            }
        }
    }
    Ok(refusals)
}

pub(super) async fn store(client: &ApiClient, conversion: &Conversion, stored: Vec<Variable>, running: &Running) -> anyhow::Result<()> {
    let jobs = serde_json::to_string(&running.jobs)?;
    for (wanted, mut variable) in conversion.variables.iter().zip(stored) {
        let before = variable.items.len();
        variable.items.extend(
            wanted
                .items
                .iter()
                .filter_map(|(key, item)| if let Item::Value(value) = item { Some((key.clone(), value.clone())) } else { None }),
        );
        if variable.items.len() > before {
            trim(&mut variable.items, |key| wanted.items.contains_key(key) || is_read_by(&jobs, key));
            client
                .put_variable(&variable, Some(variable.modify_index))
                .await
                .with_context(|| format!("store the secrets of {}", wanted.group))?;
        }
    }
    Ok(())
}

/// Drops the oldest values that are not in use. The newest of each secret stays, so that no number is given twice.
fn trim(items: &mut StringMap, is_used: impl Fn(&str) -> bool) {
    let age = |key: &String| {
        let (name, number) = split_version(key).filter(|_| !is_used(key))?;
        let newest = items.keys().filter_map(|other| split_version(other)).filter(|(other, _)| *other == name).max()?.1;
        (newest > number).then(|| (newest - number, key.clone()))
    };
    for (age, key) in items.keys().filter_map(age).collect::<std::collections::BTreeSet<_>>().into_iter().rev() {
        if age >= KEPT_VERSIONS || items.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_ITEMS_BYTES {
            items.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn old_values_go_unless_a_job_uses_them() {
        let mut items = (1..=13).map(|number| format!("A_v{number}")).chain(["own".to_owned()]).map(|key| (key, String::new())).collect();
        super::trim(&mut items, |key| key == "A_v2");
        assert_eq!(["A_v1", "A_v2", "A_v3", "A_v4", "own"].map(|key| items.contains_key(key)), [false, true, false, true, true]);
    }
}
