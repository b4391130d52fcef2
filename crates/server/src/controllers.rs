//! The list of controllers.

use crate::{
    Server, autopilot, backup,
    controller::driver::{each, one},
    csi::attacher::Attacher,
    http::Agent,
    keyring, leader, rotation,
    term::Term,
    volume_operations as volumes,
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

impl Server {
    /// Starts the other controllers, once the server is configured. They reach other machines through `agent`.
    pub fn start_controllers(&self, agent: Agent) {
        let term = &Term { server: self.clone(), agent };
        each(term, Attacher::volumes, |_, key| Attacher(key));
        each(term, volumes::driver::Driver::operations, volumes::driver::Driver::new);
        each(term, volumes::marks::Order::all, |_, order| order);
        one(term, |_| volumes::schedule::BackupSchedule);
        one(term, |_| volumes::sizes::Sizes::default());
        one(term, |_| volumes::sizes::Release);
        one(term, volumes::repository::Maintainer::new);
        one(term, |_| volumes::repository::Comparison::default());
    }
}
