//! The attributes that follow from a client's build and settings alone. The agent registers them, and the placement check of a flake predicts
//! them with the same function.

use crate::{
    StringMap, child_job, console,
    container::{compose, moved_ports, requirements},
    failover, identity, image_files,
    node::{self, host_paths_attribute, privileged_attribute},
    secret,
    variable::kv,
};

/// The names of the container image driver.
pub const IMAGE_DRIVERS: [&str; 3] = ["docker", "podman", "oci"];

/// What every client of this build supports. Stored jobs have constraints on some of these, and servers of 0.5.0 look for the others.
const CAPABILITIES: [&str; 12] = [
    child_job::CHILD_JOBS_ATTRIBUTE,
    compose::COMPOSE_ATTRIBUTE,
    console::CONSOLE_ATTRIBUTE,
    failover::ARCHIVE_HISTORY_ATTRIBUTE,
    failover::FAILOVER_ATTRIBUTE,
    identity::NODE_ATTRIBUTE,
    image_files::IMAGE_FILES_ATTRIBUTE,
    kv::NODE_ATTRIBUTE,
    moved_ports::NODE_ATTRIBUTE,
    requirements::EXTENDED_CONFIG,
    requirements::OWNED_VOLUMES,
    secret::CHECK_ATTRIBUTE,
];

/// The settings of a client that decide which tasks it takes.
#[derive(Clone, Debug, Default)]
pub struct NodeFeatures {
    /// `client.host_namespaces`.
    pub host_namespaces: bool,
    /// `client.images.privileged`.
    pub privileged: bool,
    /// `client.images.host_paths`.
    pub host_paths: bool,
    /// `client.images.allow_unconfined`.
    pub unconfined: bool,
    /// Whether `client.images.allow_runtimes` has `nvidia`.
    pub nvidia_runtime: bool,
    /// `client.images.allow_network_volumes`.
    pub network_volumes: bool,
    /// The capabilities that image tasks may have, in upper case without `CAP_`; `None` for the default.
    pub image_caps: Option<Vec<String>>,
    /// Like `image_caps`, for `exec`, `java` and `nix` tasks.
    pub exec_caps: Option<Vec<String>>,
    /// Whether `backup.archive` is set.
    pub has_archive: bool,
}

impl NodeFeatures {
    /// The node's attributes, apart from those that only its machine can tell.
    pub fn attributes(&self) -> StringMap {
        let mut flags = vec![
            (node::HOST_NAMESPACES.to_owned(), self.host_namespaces),
            (requirements::UNCONFINED.to_owned(), self.unconfined),
            (requirements::NVIDIA_RUNTIME.to_owned(), self.nvidia_runtime),
            (requirements::NETWORK_VOLUMES.to_owned(), self.network_volumes),
        ];
        flags.extend(
            CAPABILITIES.into_iter().chain(self.has_archive.then_some(failover::ARCHIVE_ATTRIBUTE)).map(|name| (name.to_owned(), true)),
        );
        for driver in IMAGE_DRIVERS {
            flags.extend([(privileged_attribute(driver), self.privileged), (host_paths_attribute(driver), self.host_paths)]);
        }
        let mut all: StringMap = flags.into_iter().map(|(name, value)| (name, value.to_string())).collect();
        let levels =
            [(node::PREFETCH_ATTRIBUTE, node::PREFETCH_WITH_ARTIFACTS), (node::CHANGE_SCRIPT_ATTRIBUTE, node::SCRIPT_ON_FIRST_RENDER)];
        all.extend(levels.map(|(name, level)| (name.to_owned(), level.to_owned())));
        for (driver, list) in [("docker", &self.image_caps), ("exec", &self.exec_caps)] {
            all.extend(list.as_ref().map(|list| (requirements::allow_caps(driver).0.to_owned(), list.join(","))));
        }
        all
    }
}
