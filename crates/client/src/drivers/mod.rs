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

mod executable;
pub(crate) mod external;
pub(crate) mod filter;
pub(crate) mod java;
pub(crate) mod qemu;
pub(crate) mod spin;
pub(crate) mod wasm;
pub(crate) mod wasm_error;
mod wasm_file;

use executable::Executable;
use floe_model::{Node, StringMap, Timestamp, Value, node::DriverInfo};
use floe_node::clock;
use floe_runtime::{ExternalDriver, clean_up_external_tasks};
use floe_tasks::env::TaskEnv;
use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};
use tokio::{process::Command, sync::watch};
use tokio_util::sync::CancellationToken;

/// The interval between driver scans.
const SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// How long an executable may take to print its version. A JVM starts slowly on a small machine.
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);

/// Locates a driver's executable, or explains why it is unavailable.
type FindFn = fn() -> Result<Executable, String>;

/// The fingerprint of one driver.
#[derive(Clone, Debug, PartialEq)]
struct DriverStatus {
    /// Why the driver is unavailable, if it is.
    problem: Option<String>,
    /// The attributes, without the `driver.<name>.` prefix.
    attributes: StringMap,
    /// The executable that reported the attributes. It is queried again only when it changes.
    executable: Option<Executable>,
}

impl DriverStatus {
    fn unavailable(problem: String) -> Self {
        DriverStatus { problem: Some(problem), attributes: StringMap::new(), executable: None }
    }
}

/// The fingerprints of all drivers, by name.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Fingerprint(BTreeMap<String, DriverStatus>);

impl Fingerprint {
    /// Updates the node with the drivers that changed since `known`.
    fn write_into(&self, known: &Fingerprint, node: &mut Node, now: Timestamp) {
        for (name, status) in self.0.iter().filter(|(name, status)| known.0.get(*name) != Some(status)) {
            let driver_prefix = format!("driver.{name}");
            let is_below = |key: &str, prefix: &str| key.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
            let spin = format!("driver.{}", spin::NAME);
            node.attributes.retain(|key, _| !is_below(key, &driver_prefix) || (name == wasm::NAME && is_below(key, &spin)));
            if status.problem.is_none() {
                node.attributes.insert(driver_prefix.clone(), "1".to_owned());
                node.attributes.extend(status.attributes.iter().map(|(key, value)| (format!("{driver_prefix}.{key}"), value.clone())));
            }
            let info = DriverInfo {
                detected: status.problem.is_none(),
                healthy: status.problem.is_none(),
                health_description: status.problem.clone().unwrap_or_else(|| "Healthy".to_owned()),
                update_time: now,
                ..DriverInfo::default()
            };
            node.drivers.insert(name.clone(), info);
        }
    }

    /// Whether a driver has become healthy since `known`.
    fn has_recovered(&self, known: &Fingerprint, driver: &str) -> bool {
        let is_healthy = |fingerprint: &Fingerprint| fingerprint.0.get(driver).is_some_and(|status| status.problem.is_none());
        is_healthy(self) && !is_healthy(known)
    }

    fn log(&self, known: &Fingerprint) {
        for (driver, status) in self.0.iter().filter(|(name, status)| known.0.get(*name) != Some(status)) {
            let version = status.attributes.get("version").map_or("", String::as_str);
            match &status.problem {
                None => tracing::info!(%driver, %version, "driver detected"),
                Some(problem) => tracing::info!(%driver, %problem, "driver unavailable"),
            }
        }
    }
}

/// Records the missing drivers before the node registers. Versions are queried later, so that startup never waits for a JVM.
pub(crate) async fn initial_scan(node: &mut Node) -> Fingerprint {
    let missing = || {
        let all: [(&str, FindFn); 4] =
            [(java::NAME, java::find), (qemu::NAME, qemu::find), (wasm::NAME, wasm::find), (spin::NAME, spin::find)];
        Fingerprint(all.into_iter().filter_map(|(name, find)| Some((name.to_owned(), DriverStatus::unavailable(find().err()?)))).collect())
    };
    let found = floe_node::spawn_blocking(missing).await.unwrap_or_default();
    found.write_into(&Fingerprint::default(), node, clock::now());
    found
}

/// Scans immediately and then periodically, and publishes the node whenever its drivers change. When an external driver recovers, retries
/// the cleanup of its tasks, whose records are in the `shims` directory.
pub(crate) async fn monitor(
    (external, filter, shims): (Vec<ExternalDriver>, filter::DriverFilter, PathBuf),
    mut known: Fingerprint,
    node: watch::Sender<Arc<Node>>,
    stop: CancellationToken,
) {
    while let Some(found) = stop.run_until_cancelled(scan(&external, &known)).await {
        if found != known {
            found.log(&known);
            let has_recovered = external.iter().any(|driver| found.has_recovered(&known, &driver.name));
            node.send_modify(|node| {
                let mut changed = (**node).clone();
                found.write_into(&known, &mut changed, clock::now());
                filter.apply(&mut changed);
                *node = Arc::new(changed);
            });
            known = found;
            if has_recovered {
                let shims = shims.clone();
                // The cleanup logs its own failures.
                drop(floe_node::spawn_blocking(move || clean_up_external_tasks(&shims)).await);
            }
        }
        stop.run_until_cancelled(tokio::time::sleep(floe_os::until_tick(SCAN_INTERVAL))).await;
    }
}

async fn scan(external: &[ExternalDriver], known: &Fingerprint) -> Fingerprint {
    let (external, java, qemu, wasm, spin) = tokio::join!(
        external::scan(external),
        probe(known.0.get(java::NAME), java::find, java::VERSION_ARG, java::attributes),
        probe(known.0.get(qemu::NAME), qemu::find, qemu::VERSION_ARG, qemu::attributes),
        probe(known.0.get(wasm::NAME), wasm::find, wasm::VERSION_ARG, wasm::attributes),
        probe(known.0.get(spin::NAME), spin::find, spin::VERSION_ARG, spin::attributes),
    );
    let executables = [(java::NAME, java), (qemu::NAME, qemu), (wasm::NAME, wasm), (spin::NAME, spin)];
    Fingerprint(external.into_iter().chain(executables.map(|(name, status)| (name.to_owned(), status))).collect())
}

/// Queries an executable's version, unless the result for this exact file is already known.
async fn probe(known: Option<&DriverStatus>, find: FindFn, version_arg: &str, parse: fn(&str) -> Option<StringMap>) -> DriverStatus {
    let executable = match floe_node::spawn_blocking(find).await {
        Ok(Ok(executable)) => executable,
        Ok(Err(problem)) => return DriverStatus::unavailable(problem),
        Err(error) => return DriverStatus::unavailable(error.to_string()),
    };
    if let Some(cached) = known.filter(|status| status.executable.as_ref() == Some(&executable)) {
        return cached.clone();
    }
    let path = executable.host.display().to_string();
    let mut command = Command::new(&executable.host);
    command.arg(version_arg);
    match executable::output(command, VERSION_TIMEOUT).await {
        Ok(output) => match parse(&output) {
            Some(attributes) => DriverStatus { problem: None, attributes, executable: Some(executable) },
            None => DriverStatus::unavailable(format!("{path} {version_arg} printed {output:?} instead of a version")),
        },
        Err(reason) => DriverStatus::unavailable(format!("{path} does not work: {reason}")),
    }
}

/// An interpolated string from a task's `config`; `None` if it is unset or empty.
fn config_string(config: &BTreeMap<String, Value>, key: &str, env: &TaskEnv) -> Option<String> {
    config.get(key).and_then(Value::as_str).map(|value| env.interpolate(value)).filter(|value| !value.is_empty())
}

/// An interpolated string list from a task's `config`.
fn config_strings(config: &BTreeMap<String, Value>, key: &str, env: &TaskEnv) -> Vec<String> {
    let items = config.get(key).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
    items.iter().filter_map(Value::as_str).map(|value| env.interpolate(value)).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;

    fn fingerprint(problem: Option<&str>, attributes: &[(&str, &str)]) -> Fingerprint {
        let attributes = attributes.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        Fingerprint([("java".to_owned(), DriverStatus { problem: problem.map(str::to_owned), attributes, executable: None })].into())
    }

    #[test]
    fn losing_wasmtime_keeps_the_attributes_of_spin() {
        let status =
            |problem: Option<&str>| DriverStatus { problem: problem.map(str::to_owned), attributes: StringMap::new(), executable: None };
        let with_wasm_problem =
            |problem| Fingerprint([(wasm::NAME.to_owned(), status(problem)), (spin::NAME.to_owned(), status(None))].into());
        let mut node = Node::default();
        with_wasm_problem(None).write_into(&Fingerprint::default(), &mut node, Timestamp(1));
        with_wasm_problem(Some("gone")).write_into(&with_wasm_problem(None), &mut node, Timestamp(2));
        assert_eq!(node.attributes.keys().collect::<Vec<_>>(), ["driver.wasm.spin"]);
    }

    #[test]
    fn attributes_are_added_and_removed_with_the_driver() {
        let (mut node, none) = (Node::default(), Fingerprint::default());
        node.attributes.insert("driver.javascript".to_owned(), "1".to_owned());
        let (old, new, gone) = (
            fingerprint(None, &[("version", "8"), ("vm", "x")]),
            fingerprint(None, &[("version", "17")]),
            fingerprint(Some("no java"), &[]),
        );
        old.write_into(&none, &mut node, Timestamp(1));
        assert_eq!((node.attributes["driver.java"].as_str(), node.attributes["driver.java.version"].as_str()), ("1", "8"));
        old.write_into(&old, &mut node, Timestamp(2));
        assert_eq!(node.drivers["java"].update_time, Timestamp(1), "nothing changed");
        new.write_into(&old, &mut node, Timestamp(3));
        assert_eq!((node.attributes["driver.java.version"].as_str(), node.attributes.get("driver.java.vm")), ("17", None));
        gone.write_into(&new, &mut node, Timestamp(4));
        assert_eq!(node.attributes.keys().collect::<Vec<_>>(), ["driver.javascript"]);
        assert_eq!((node.drivers["java"].detected, node.drivers["java"].health_description.as_str()), (false, "no java"));
    }
}
