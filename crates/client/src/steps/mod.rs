//! The steps that set up an allocation and its tasks, and undo that.
//!
//! Each allocation has its own instance of each step. A step holds its state and handles to the components that it needs, and implements
//! the hooks of [`Step`] that concern it. To add one, write its file and put it into [`Steps::new`].

mod artifacts;
mod command;
mod console;
mod container;
mod csi;
mod database;
mod devices;
mod dirs;
mod disk_quota;
mod dns_client;
mod dns_files;
mod gc_roots;
mod host_volumes;
mod images;
mod network;
mod network_volumes;
mod packages;
mod payload;
mod sandbox;
mod scratch;
mod secrets;
mod secrets_marker;
mod service_names;
mod shims;
mod step;
mod sticky_disk;
mod system_bus;
mod task_api;
mod templates;
mod upstreams;
mod volume_access;
mod volume_data;
mod volume_files;

pub(crate) use images::{inspect_image, kept as image_files, remove_scratch, stray::check_restart as check_database_restart};
pub(crate) use network_volumes::unmount_orphaned_shares;
pub(crate) use step::{Cleanup, Launch, Preparation, Restoration, Step};

use crate::components::Components;
use std::sync::Arc;

/// The steps of one allocation. Clones share them.
#[derive(Clone)]
pub(crate) struct Steps(Arc<[Box<dyn Step>]>);

impl Steps {
    /// Each hook runs through the whole list from top to bottom, and cleanup from bottom to top. So the allocation is prepared before any
    /// task is, wherever its steps stand.
    pub(crate) fn new(components: &Components) -> Steps {
        let Components { host, db, link, services, values, processes, images, packages, host_volumes, csi, dirs_lock, .. } = components;
        let steps: Vec<Box<dyn Step>> = vec![
            // For each task.
            Box::new(secrets::Secrets { host: host.clone() }),
            Box::new(host_volumes::HostVolumes { offered: host_volumes.subscribe() }),
            Box::new(task_api::TaskApi { agent: host.config.task_api.clone() }),
            Box::new(artifacts::Artifacts::new(host.clone(), processes.clone())),
            Box::new(templates::Templates::new(host.clone(), db.clone(), link.clone(), values.clone())),
            Box::new(service_names::ServiceNames { host: host.clone() }),
            Box::new(packages::NixPackages::new(components)),
            Box::new(images::ContainerImages { host: host.clone(), link: link.clone(), images: images.clone() }),
            Box::new(command::Command),
            Box::new(dns_files::DnsFiles { host: host.clone(), dns: services.dns.clone() }),
            Box::new(container::Container { host: host.clone() }),
            Box::new(network_volumes::NetworkVolumes::new(host.clone())),
            Box::new(csi::CsiVolumes { csi: csi.clone() }),
            Box::new(secrets_marker::SecretsMarker),
            Box::new(devices::Devices { host: host.clone() }),
            Box::new(system_bus::SystemBus { host_namespaces: host.config.host_namespaces }),
            Box::new(volume_data::VolumeData { ledger: components.ledger.clone(), writers: components.writers.clone() }),
            Box::new(volume_files::VolumeFiles {
                has_pulled: false.into(),
                host: host.clone(),
                link: link.clone(),
                images: images.clone(),
            }),
            Box::new(scratch::Scratch { host: host.clone(), temporary: Default::default() }),
            Box::new(database::Database {
                host: host.clone(),
                link: link.clone(),
                store: components.archive.subscribe(),
                alloc: Default::default(),
            }),
            Box::new(volume_access::VolumeAccess { host_namespaces: host.config.host_namespaces }),
            Box::new(sandbox::Sandbox { host: host.clone() }),
            Box::new(console::Console),
            Box::new(gc_roots::GcRoots { packages: packages.clone() }),
            Box::new(shims::Shims { host: host.clone(), db: db.clone() }),
            // For the allocation. These come last so that its ports and addresses are released first, before any slow disk work.
            Box::new(dirs::Dirs { host: host.clone() }),
            Box::new(network::Network { host: host.clone(), db: db.clone(), filter: processes.filter.clone(), dns: services.dns.clone() }),
            Box::new(dns_client::DnsRegistration::new(services.dns.clone())),
            Box::new(upstreams::Upstreams::new(services.connect.clone())),
            Box::new(sticky_disk::StickyDisk { host: host.clone(), link: link.clone(), dirs_lock: dirs_lock.clone() }),
            Box::new(payload::Payload { host: host.clone() }),
            Box::new(disk_quota::DiskQuota { host: host.clone() }),
        ];
        Steps(steps.into())
    }

    pub(crate) fn iter(&self) -> std::slice::Iter<'_, Box<dyn Step>> {
        self.0.iter()
    }
}
