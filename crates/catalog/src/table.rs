//! The instances of all services, by name.

use floe_model::{
    Namespace, ServiceRegistration,
    service::feed::{CatalogFrame, CatalogVersion, Instance, InstanceKey},
};
use std::collections::BTreeMap;

/// How many instances a frame of [`Catalog::snapshot`] holds.
const SNAPSHOT_FRAME_INSTANCES: usize = 1_000;

/// A node's copy of the catalog. Applying a change costs a few map operations.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Catalog {
    /// By lower-case name and namespace, then by ID.
    services: BTreeMap<(String, Namespace), BTreeMap<String, Instance>>,
    for_consul: BTreeMap<String, ServiceRegistration>,
    version: Option<CatalogVersion>,
}

impl Catalog {
    /// `None` until the first update.
    pub fn version(&self) -> Option<CatalogVersion> {
        self.version
    }

    /// Applies the frames of one complete update.
    pub fn apply(&mut self, update: impl IntoIterator<Item = CatalogFrame>) {
        for frame in update {
            if frame.reset {
                *self = Self::default();
            }
            frame.removed.iter().for_each(|key| self.remove(key));
            frame.put.into_iter().for_each(|instance| self.put(instance));
            self.version = frame.version;
        }
    }

    /// The update that reproduces this catalog.
    pub fn snapshot(&self) -> Vec<CatalogFrame> {
        let all: Vec<_> = self.services.values().flat_map(BTreeMap::values).collect();
        let chunk = |some: &[&Instance]| CatalogFrame { put: some.iter().copied().cloned().collect(), ..CatalogFrame::default() };
        let first = CatalogFrame { reset: true, ..CatalogFrame::default() };
        let last = CatalogFrame { version: self.version, ..CatalogFrame::default() };
        [first].into_iter().chain(all.chunks(SNAPSHOT_FRAME_INSTANCES).map(chunk)).chain([last]).collect()
    }

    /// The instances of a service, whatever their status. `name` is in lower case.
    pub fn instances(&self, name: &str, namespace: &Namespace) -> impl Iterator<Item = &Instance> + use<'_> {
        self.services.get(&(name.to_owned(), namespace.clone())).into_iter().flat_map(BTreeMap::values)
    }

    /// The namespace with this service that a DNS label names. The one in lower case wins over others that differ only in case.
    pub(crate) fn namespace_named(&self, name: &str, label: &str) -> Option<&Namespace> {
        let of_name = self.services.range((name.to_owned(), Namespace::default())..).take_while(|((own, _), _)| own == name);
        of_name.map(|((_, namespace), _)| namespace).filter(|namespace| namespace.as_str().eq_ignore_ascii_case(label)).last()
    }

    /// This node's instances with provider `consul`, by ID.
    pub fn for_consul(&self) -> &BTreeMap<String, ServiceRegistration> {
        &self.for_consul
    }

    fn put(&mut self, instance: Instance) {
        let id = instance.key.id.clone();
        match &instance.for_consul {
            Some(registration) => self.for_consul.insert(id.clone(), (**registration).clone()),
            None => self.for_consul.remove(&id),
        };
        self.services.entry(service_of(&instance.key)).or_default().insert(id, instance);
    }

    fn remove(&mut self, key: &InstanceKey) {
        self.for_consul.remove(&key.id);
        let service = service_of(key);
        let Some(instances) = self.services.get_mut(&service) else { return };
        instances.remove(&key.id);
        if instances.is_empty() {
            self.services.remove(&service);
        }
    }
}

fn service_of(key: &InstanceKey) -> (String, Namespace) {
    (key.name.to_ascii_lowercase(), key.namespace.clone())
}
