//! Lets a container that mounts the node's D-Bus socket use it.
//!
//! A D-Bus client states its user ID, and the bus compares that with the ID that the kernel reports. They differ in a user namespace.

use super::step::{Launch, Step, TaskHook};
use crate::events::{Event, send};
use floe_model::{container::image_setting, disconnect::group_of};
use std::path::Path;

/// The directories of the system bus's socket. A mount of a parent, such as a monitoring agent's `/`, does not count.
const BUS_DIRS: [&str; 2] = ["/run/dbus", "/var/run/dbus"];

pub(super) struct SystemBus {
    /// Whether containers may join the host's user namespace.
    pub(super) host_namespaces: bool,
}

impl Step for SystemBus {
    fn prepare_task<'a>(&'a self, launch: &'a mut Launch) -> TaskHook<'a> {
        Box::pin(async move {
            let Launch { alloc, draft, events, .. } = launch;
            let spec = &mut draft.spec;
            let is_bus = |source: &Path| BUS_DIRS.iter().any(|dir| source.starts_with(dir));
            let mounts_bus = spec.binds.iter().any(|bind| bind.below.is_none() && is_bus(&bind.source))
                || spec.volumes.iter().any(|volume| is_bus(&volume.source));
            if !mounts_bus || spec.image.is_none() || !spec.has_user_namespace() {
                return Ok(());
            }
            let has_chosen = ["userns", "userns_mode"].iter().any(|key| image_setting(&draft.task, key).is_some());
            spec.host_namespaces.user = self.host_namespaces && !has_chosen && group_of(alloc).is_some_and(|group| group.nomad_defaults);
            let message = match (spec.host_namespaces.user, self.host_namespaces) {
                (true, _) => "Running with the node's user IDs, so that the node's D-Bus accepts the task",
                (false, true) => "The node's D-Bus will refuse the task, whose user IDs are not the node's; set userns_mode = \"host\"",
                (false, false) => {
                    "The node's D-Bus will refuse the task, whose user IDs are not the node's; set client.host_namespaces = true on the \
                     node, and userns_mode = \"host\" in the task"
                }
            };
            send(events, Event::DriverMessage(draft.task.name.clone(), message.to_owned())).await;
            Ok(())
        })
    }
}
