//! The list of controllers.

use crate::{
    Server, autopilot,
    autoscaler::{self, AutoscalerConfig},
    backup,
    controller::driver::{each, one},
    csi::attacher::Attacher,
    federation,
    floating_ip::{self, FloatingIpConfig},
    http::Agent,
    keyring, leader, problems, rotation,
    term::Term,
    uploads, volume_operations as volumes,
};
use std::sync::Arc;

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
    pub fn start_controllers(&self, agent: Agent, scaling: Option<AutoscalerConfig>, floating_ip: Option<FloatingIpConfig>) {
        let term = &Term { server: self.clone(), agent };
        each(term, Attacher::volumes, |_, key| Attacher(key));
        each(term, volumes::driver::Driver::operations, volumes::driver::Driver::new);
        each(term, volumes::marks::Order::all, |_, order| order);
        one(term, |_| volumes::schedule::BackupSchedule);
        one(term, |_| volumes::sizes::Sizes::default());
        one(term, |_| volumes::sizes::Release);
        one(term, volumes::repository::Maintainer::new);
        one(term, |_| volumes::repository::Comparison::default());
        one(term, |_| uploads::Sweeper::default());
        one(term, |_| uploads::Collector::default());
        one(term, federation::maintenance::Links::new);
        one(term, |_| federation::replication::Replication::default());
        one(term, |_| federation::multiregion::Rollouts::default());
        one(term, |_| problems::Checker::default());
        one(term, |_| problems::probe::Probe);
        each(term, problems::deliver::Queue::receivers, problems::deliver::Queue::new);
        each(term, problems::deliver::Heartbeat::configured, |_, heartbeat| heartbeat);
        if let Some(config) = scaling.map(Arc::new) {
            for (policy, config) in config.pools.iter().map(|policy| (policy.clone(), config.clone())) {
                one(term, move |term| autoscaler::pools::PoolAutoscaler::new(term, &config, &policy));
            }
            one(term, move |term| autoscaler::GroupAutoscaler::new(term, &config));
        }
        if let Some([probed, checked, assigned]) = floating_ip.map(floating_ip::Shared::new).map(|ip| [ip.clone(), ip.clone(), ip]) {
            one(term, move |_| floating_ip::Probe(probed.clone()));
            one(term, move |_| floating_ip::Preflight(checked.clone()));
            one(term, move |term| floating_ip::Assigner::new(term, &assigned));
        }
    }
}
