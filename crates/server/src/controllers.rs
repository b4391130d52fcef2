//! The list of controllers.

use crate::{
    Server, autopilot, backup,
    controller::driver::{each, one},
    keyring, leader, rotation,
};

/// Starts the controllers that need only the server.
pub(crate) fn start(server: &Server) {
    one(server, leader::ControlLoop::new);
    one(server, |_| leader::GarbageCollector::default());
    one(server, autopilot::Membership::new);
    one(server, |_| rotation::Rotation);
    one(server, |_| keyring::Decrypter);
    one(server, |_| keyring::Maintainer);
    each(server, backup::SnapshotAgent::targets, backup::SnapshotAgent::new);
}
