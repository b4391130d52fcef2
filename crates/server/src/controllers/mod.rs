//! The list of controllers.

mod autopilot;
pub(crate) mod autoscaler;
mod backup_schedule;
mod consoles;
mod control_loop;
mod controller;
mod csi;
mod databases;
mod drill_schedule;
mod driver;
pub mod floating_ip;
mod gc;
mod hcloud;
mod key_decryption;
mod keyring;
mod multiregion;
mod problems;
mod region_links;
mod release_errands;
mod releases;
mod replication;
mod repository_comparison;
mod repository_maintenance;
mod rotation;
mod snapshots;
mod spread;
#[cfg(test)]
mod tests;
mod traffic;
mod upload_gc;
mod uploads;
mod volume_marks;
mod volume_operations;
mod volume_readers;
mod volume_release;
mod volume_sizes;

use crate::core::{Environment, Server, ServerConfig, join::JoinHandler, uploads::maintenance::Sweeper};
use autoscaler::AutoscalerConfig;
use controller::{Context, Controller, DAY, HOUR, NEVER, Next, Pass, Term, blocking, idle_unless};
use driver::{each, one};
use floating_ip::FloatingIpConfig;
use floe_consensus::Consensus;
use std::sync::Arc;

impl Server {
    /// Starts the server's tasks on the current runtime, with the controllers that need only the server.
    ///
    /// `join_handler` admits other machines. Without one, the server runs without TLS, on loopback.
    pub fn start(config: ServerConfig, consensus: Consensus, join_handler: Option<JoinHandler>) -> Self {
        let server = &Self::new(config, consensus, join_handler);
        one(server, control_loop::ControlLoop::new);
        one(server, |_| gc::GarbageCollector::default());
        one(server, autopilot::Membership::new);
        one(server, |_| rotation::Rotation);
        one(server, |_| databases::Databases::default());
        one(server, |_| key_decryption::Decrypter);
        one(server, |_| keyring::Maintainer);
        each(server, snapshots::SnapshotAgent::targets, snapshots::SnapshotAgent::new);
        server.clone()
    }

    /// Starts the other controllers, once the server is configured. They reach other machines through `env`.
    pub fn start_controllers(&self, env: Arc<dyn Environment>, scaling: Option<AutoscalerConfig>, floating_ip: Option<FloatingIpConfig>) {
        let term = &Term { server: self.clone(), env };
        each(term, csi::Attacher::volumes, |_, key| csi::Attacher(key));
        each(term, volume_operations::Driver::operations, volume_operations::Driver::new);
        each(term, volume_marks::Order::all, |_, order| order);
        one(term, |_| backup_schedule::BackupSchedule);
        one(term, |_| drill_schedule::DrillSchedule);
        one(term, |_| volume_sizes::Sizes::default());
        one(term, |_| volume_release::Release);
        one(term, repository_maintenance::Maintainer::new);
        one(term, |_| repository_comparison::Comparison::default());
        one(term, |_| Sweeper::default());
        one(term, |_| upload_gc::Collector::default());
        one(term, region_links::Links::new);
        one(term, |_| replication::Replication::default());
        one(term, |_| multiregion::Rollouts::default());
        one(term, |_| releases::Releases::default());
        each(term, release_errands::Errands::apps, release_errands::Errands::new);
        one(term, |_| consoles::Consoles);
        one(term, |_| spread::Spreader::default());
        one(term, |_| volume_readers::Readers);
        one(term, |_| problems::Checker::default());
        one(term, |_| problems::probe::Probe);
        one(term, |_| traffic::Watcher::default());
        each(term, problems::deliver::Queue::receivers, problems::deliver::Queue::new);
        each(term, problems::heartbeat::Heartbeat::configured, |_, heartbeat| heartbeat);
        if let Some(config) = scaling.map(Arc::new) {
            for (policy, config) in config.pools.iter().map(|policy| (policy.clone(), config.clone())) {
                one(term, move |term| autoscaler::pools::PoolAutoscaler::new(term, &config, &policy));
            }
            one(term, move |term| autoscaler::GroupAutoscaler::new(term, &config));
        }
        self.observed().floating_ip.lock().holders = floating_ip.iter().flat_map(|config| config.servers.keys().cloned()).collect();
        if let Some([probed, checked, assigned]) = floating_ip.map(floating_ip::Shared::new).map(|ip| [ip.clone(), ip.clone(), ip]) {
            one(term, move |_| floating_ip::Probe(probed.clone()));
            one(term, move |_| floating_ip::Preflight(checked.clone()));
            one(term, move |term| floating_ip::Assigner::new(term, &assigned));
        }
    }
}
