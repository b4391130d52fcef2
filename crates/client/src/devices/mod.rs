//! Device support. Discovers devices from Container Device Interface (CDI) files, reports them to the servers and assigns them to
//! containers.
//!
//! | module | input | output |
//! |---|---|---|
//! | [`spec_dirs`] | CDI specification directories | a `floe_cdi::Registry` |
//! | [`nvidia`] | NVIDIA's driver library | GPU models, attributes, health and statistics |
//! | [`groups`] | the registry and the host's device nodes | the device groups reported to the servers |
//! | [`assign`] | an allocation's devices | container edits |
//!
//! The files are re-read on every use: a driver update rewrites them with different paths, and a task must get the current ones.

mod assign;
mod groups;
mod nvidia;
mod spec_dirs;
mod visible;

use floe_model::{Node, node::NodeDeviceResource};
use floe_node::clock;
use std::{path::PathBuf, sync::Arc, time::Duration};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub(crate) use assign::assign;
pub(crate) use nvidia::Nvidia;
pub(crate) use visible::visible_gpus;

/// Default CDI specification directories. The later one takes precedence.
pub const DEFAULT_CDI_DIRS: &[&str] = &["/etc/cdi", "/var/run/cdi"];
/// How often the directories are scanned.
pub(crate) const SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// The node attribute that lists problems with files or devices. It is `unique.`, so it does not affect the computed node class.
const PROBLEMS_ATTRIBUTE: &str = "unique.devices.problems";
/// Maximum length of that attribute in bytes.
const MAX_PROBLEMS_BYTES: usize = 4_096;

/// The result of a device scan.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Fingerprint {
    groups: Vec<NodeDeviceResource>,
    problems: String,
}

impl Fingerprint {
    /// Scans the specification directories and the host's device nodes.
    pub(crate) fn read(dirs: &[PathBuf], nvidia: &Nvidia) -> Fingerprint {
        let registry = spec_dirs::load(dirs);
        let (groups, group_problems) = groups::build(&registry, nvidia);
        let mut problems = registry.problems.into_iter().chain(group_problems).collect::<Vec<_>>().join("; ");
        if problems.len() > MAX_PROBLEMS_BYTES {
            let end = (0..=MAX_PROBLEMS_BYTES).rev().find(|i| problems.is_char_boundary(*i)).unwrap_or(0);
            problems.truncate(end);
        }
        Fingerprint { groups, problems }
    }

    /// Writes the devices and problems into the node.
    pub(crate) fn apply_to(&self, node: &mut Node) {
        node.node_resources.devices.clone_from(&self.groups);
        node.attributes.remove(PROBLEMS_ATTRIBUTE);
        if !self.problems.is_empty() {
            node.attributes.insert(PROBLEMS_ATTRIBUTE.to_owned(), self.problems.clone());
        }
    }

    fn log(&self) {
        if !self.problems.is_empty() {
            tracing::warn!(problems = %self.problems, "some devices are unavailable to tasks");
        }
        let ids = |g: &NodeDeviceResource| g.instances.iter().map(|i| i.id.clone()).collect::<Vec<_>>().join(",");
        for group in &self.groups {
            tracing::info!(device = %format!("{}/{}/{}", group.vendor, group.device_type, group.name), ids = %ids(group), "detected \
                devices");
        }
    }
}

/// Fingerprints the devices before the node registers. Returns the baseline for [`monitor`].
pub(crate) async fn initial_scan(dirs: &[PathBuf], nvidia: &Nvidia, node: &mut Node) -> Fingerprint {
    let found = scan(dirs, nvidia).await.unwrap_or_default();
    found.apply_to(node);
    found.log();
    found
}

/// Rescans periodically, and publishes the updated node whenever its devices change.
pub(crate) async fn monitor(
    (dirs, nvidia): (Vec<PathBuf>, Nvidia),
    mut known: Fingerprint,
    interval: Duration,
    node: watch::Sender<Arc<Node>>,
    stop: CancellationToken,
) {
    while stop.run_until_cancelled(tokio::time::sleep(floe_os::until_tick(interval))).await.is_some() {
        let Some(found) = scan(&dirs, &nvidia).await.filter(|found| *found != known) else { continue };
        tracing::info!(at = %clock::now(), "the devices of this node have changed");
        found.log();
        node.send_modify(|node| found.apply_to(Arc::make_mut(node)));
        known = found;
    }
}

/// Returns `None` if the scan itself failed, which says nothing about the devices.
async fn scan(dirs: &[PathBuf], nvidia: &Nvidia) -> Option<Fingerprint> {
    let (dirs, nvidia) = (dirs.to_vec(), nvidia.clone());
    let result = floe_node::spawn_blocking(move || Fingerprint::read(&dirs, &nvidia)).await;
    result.inspect_err(|error| tracing::error!(error = %floe_errors::chain(error), "failed to scan devices")).ok()
}

#[cfg(test)]
mod tests;
