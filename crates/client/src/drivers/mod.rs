//! Drivers that depend on something outside floe: host executables (`java`, `qemu`, `wasm`) and external drivers that the operator runs.
//!
//! | module | input | output |
//! |---|---|---|
//! | [`executable`] | the agent's PATH | an executable's location, and whether tasks can see it |
//! | [`java`], [`qemu`], [`wasm`], [`spin`] | a task's `config` | the command that the `exec` driver runs for it |
//! | [`external`] | the configured sockets | the state that each external driver reports |
//! | this file | periodic scans | the driver fingerprints reported to the servers |
//!
//! Executables are looked up on every use, because an update may change their path.

pub(crate) mod external;
pub(crate) mod java;
mod program;
pub(crate) mod qemu;
pub(crate) mod spin;
pub(crate) mod wasm;
pub(crate) mod wasm_error;
mod wasm_file;

use crate::clock;
use floe_model::{Node, StringMap, Timestamp, Value, node::DriverInfo};
use floe_runtime::{ExternalDriver, clear_leftovers};
use floe_tasks::env::TaskEnv;
use program::Program;
use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};
use tokio::{process::Command, sync::watch};
use tokio_util::sync::CancellationToken;

/// The interval between driver scans.
const PERIOD: Duration = Duration::from_secs(10);
/// How long an executable may take to print its version. A JVM starts slowly on a small machine.
const ANSWERS_WITHIN: Duration = Duration::from_secs(30);

/// Locates a driver's executable, or explains why it is unavailable.
type Find = fn() -> Result<Program, String>;

/// The fingerprint of one driver.
#[derive(Clone, Debug, PartialEq)]
struct Seen {
    /// Why the driver is unavailable, if it is.
    problem: Option<String>,
    /// The attributes, without the `driver.<name>.` prefix.
    attributes: StringMap,
    /// The executable that reported the attributes. It is queried again only when it changes.
    told_by: Option<Program>,
}

impl Seen {
    fn without(problem: String) -> Self {
        Seen { problem: Some(problem), attributes: StringMap::new(), told_by: None }
    }
}

/// The fingerprints of all drivers, by name.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Fingerprint(BTreeMap<String, Seen>);

impl Fingerprint {
    /// Updates the node with the drivers that changed since `known`.
    fn describe(&self, known: &Fingerprint, node: &mut Node, now: Timestamp) {
        for (name, seen) in self.0.iter().filter(|(name, seen)| known.0.get(*name) != Some(seen)) {
            let own = format!("driver.{name}");
            let is_below = |key: &str, prefix: &str| key.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
            let spin = format!("driver.{}", spin::NAME);
            node.attributes.retain(|key, _| !is_below(key, &own) || (name == wasm::NAME && is_below(key, &spin)));
            if seen.problem.is_none() {
                node.attributes.insert(own.clone(), "1".to_owned());
                node.attributes.extend(seen.attributes.iter().map(|(key, value)| (format!("{own}.{key}"), value.clone())));
            }
            let info = DriverInfo {
                detected: seen.problem.is_none(),
                healthy: seen.problem.is_none(),
                health_description: seen.problem.clone().unwrap_or_else(|| "Healthy".to_owned()),
                update_time: now,
                ..DriverInfo::default()
            };
            node.drivers.insert(name.clone(), info);
        }
    }

    /// Whether a driver has become healthy since `known`.
    fn is_back(&self, known: &Fingerprint, driver: &str) -> bool {
        let is_well = |all: &Fingerprint| all.0.get(driver).is_some_and(|seen| seen.problem.is_none());
        is_well(self) && !is_well(known)
    }

    fn log(&self, known: &Fingerprint) {
        for (driver, seen) in self.0.iter().filter(|(name, seen)| known.0.get(*name) != Some(seen)) {
            let version = seen.attributes.get("version").map_or("", String::as_str);
            match &seen.problem {
                None => tracing::info!(%driver, %version, "driver detected"),
                Some(problem) => tracing::info!(%driver, %problem, "driver unavailable"),
            }
        }
    }
}

/// Records the missing drivers before the node registers. Versions are queried later, so that startup never waits for a JVM.
pub(crate) async fn first_look(node: &mut Node) -> Fingerprint {
    let lacks = || {
        let all: [(&str, Find); 4] =
            [(java::NAME, java::find), (qemu::NAME, qemu::find), (wasm::NAME, wasm::find), (spin::NAME, spin::find)];
        Fingerprint(all.into_iter().filter_map(|(name, find)| Some((name.to_owned(), Seen::without(find().err()?)))).collect())
    };
    let found = tokio::task::spawn_blocking(lacks).await.unwrap_or_default();
    found.describe(&Fingerprint::default(), node, clock::now());
    found
}

/// Scans immediately and then periodically, and publishes the node whenever its drivers change. When an external driver recovers, the
/// cleanup that it missed for the tasks in `shims` is retried.
pub(crate) async fn keep_looking(
    (external, shims): (Vec<ExternalDriver>, PathBuf),
    mut known: Fingerprint,
    node: watch::Sender<Arc<Node>>,
    stop: CancellationToken,
) {
    while let Some(found) = stop.run_until_cancelled(look(&external, &known)).await {
        if found != known {
            found.log(&known);
            let is_back = external.iter().any(|driver| found.is_back(&known, &driver.name));
            node.send_modify(|node| {
                let mut changed = (**node).clone();
                found.describe(&known, &mut changed, clock::now());
                *node = Arc::new(changed);
            });
            known = found;
            if is_back {
                let shims = shims.clone();
                // The cleanup logs its own failures.
                drop(tokio::task::spawn_blocking(move || clear_leftovers(&shims)).await);
            }
        }
        stop.run_until_cancelled(tokio::time::sleep(PERIOD)).await;
    }
}

async fn look(external: &[ExternalDriver], known: &Fingerprint) -> Fingerprint {
    let (external, java, qemu, wasm, spin) = tokio::join!(
        external::look(external),
        ask(known.0.get(java::NAME), java::find, java::VERSION, java::attributes),
        ask(known.0.get(qemu::NAME), qemu::find, qemu::VERSION, qemu::attributes),
        ask(known.0.get(wasm::NAME), wasm::find, wasm::VERSION, wasm::attributes),
        ask(known.0.get(spin::NAME), spin::find, spin::VERSION, spin::attributes),
    );
    let programs = [(java::NAME, java), (qemu::NAME, qemu), (wasm::NAME, wasm), (spin::NAME, spin)];
    Fingerprint(external.into_iter().chain(programs.map(|(name, seen)| (name.to_owned(), seen))).collect())
}

/// Queries an executable's version, unless the result for this exact file is already known.
async fn ask(known: Option<&Seen>, find: Find, version: &str, read: fn(&str) -> Option<StringMap>) -> Seen {
    let program = match tokio::task::spawn_blocking(find).await {
        Ok(Ok(program)) => program,
        Ok(Err(problem)) => return Seen::without(problem),
        Err(error) => return Seen::without(error.to_string()),
    };
    if let Some(same) = known.filter(|seen| seen.told_by.as_ref() == Some(&program)) {
        return same.clone();
    }
    let at = program.host.display().to_string();
    let mut command = Command::new(&program.host);
    command.arg(version);
    match program::answer(command, ANSWERS_WITHIN).await {
        Ok(words) => match read(&words) {
            Some(attributes) => Seen { problem: None, attributes, told_by: Some(program) },
            None => Seen::without(format!("{at} {version} printed {words:?} instead of a version")),
        },
        Err(why) => Seen::without(format!("{at} does not work: {why}")),
    }
}

/// An interpolated string from a task's `config`; `None` if it is unset or empty.
fn text(config: &BTreeMap<String, Value>, key: &str, env: &TaskEnv) -> Option<String> {
    config.get(key).and_then(Value::as_str).map(|text| env.interpolate(text)).filter(|text| !text.is_empty())
}

/// An interpolated string list from a task's `config`.
fn texts(config: &BTreeMap<String, Value>, key: &str, env: &TaskEnv) -> Vec<String> {
    let items = config.get(key).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
    items.iter().filter_map(Value::as_str).map(|text| env.interpolate(text)).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;

    fn seen(problem: Option<&str>, attributes: &[(&str, &str)]) -> Fingerprint {
        let attributes = attributes.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        Fingerprint([("java".to_owned(), Seen { problem: problem.map(str::to_owned), attributes, told_by: None })].into())
    }

    #[test]
    fn losing_wasmtime_keeps_the_attributes_of_spin() {
        let found = |problem: Option<&str>| Seen { problem: problem.map(str::to_owned), attributes: StringMap::new(), told_by: None };
        let with = |problem| Fingerprint([(wasm::NAME.to_owned(), found(problem)), (spin::NAME.to_owned(), found(None))].into());
        let mut node = Node::default();
        with(None).describe(&Fingerprint::default(), &mut node, Timestamp(1));
        with(Some("gone")).describe(&with(None), &mut node, Timestamp(2));
        assert_eq!(node.attributes.keys().collect::<Vec<_>>(), ["driver.wasm.spin"]);
    }

    #[test]
    fn a_driver_comes_and_goes_with_all_that_is_said_of_it() {
        let (mut node, none) = (Node::default(), Fingerprint::default());
        node.attributes.insert("driver.javascript".to_owned(), "1".to_owned());
        let (old, new, gone) = (seen(None, &[("version", "8"), ("vm", "x")]), seen(None, &[("version", "17")]), seen(Some("no java"), &[]));
        old.describe(&none, &mut node, Timestamp(1));
        assert_eq!((node.attributes["driver.java"].as_str(), node.attributes["driver.java.version"].as_str()), ("1", "8"));
        old.describe(&old, &mut node, Timestamp(2));
        assert_eq!(node.drivers["java"].update_time, Timestamp(1), "nothing changed");
        new.describe(&old, &mut node, Timestamp(3));
        assert_eq!((node.attributes["driver.java.version"].as_str(), node.attributes.get("driver.java.vm")), ("17", None));
        gone.describe(&new, &mut node, Timestamp(4));
        assert_eq!(node.attributes.keys().collect::<Vec<_>>(), ["driver.javascript"]);
        assert_eq!((node.drivers["java"].detected, node.drivers["java"].health_description.as_str()), (false, "no java"));
    }
}
