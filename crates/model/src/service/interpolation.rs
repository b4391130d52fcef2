//! Interpolation of runtime variables in services and checks.
//!
//! Only the client knows a task's environment, but registrations are derived from the replicated state. So the client reports the expanded
//! value of each field that contains `${...}`, and the state machine looks up those values. Check fields are never reported, because their
//! headers may hold credentials.

use super::{Service, ServiceCheck};
use crate::StringMap;
use std::collections::BTreeMap;

/// Maps each uninterpolated service field to its interpolated value, by task name (empty for the group).
pub type ServiceValues = BTreeMap<String, StringMap>;

/// Replaces each field that refers to a variable.
fn replace<'a>(fields: impl IntoIterator<Item = &'a mut String>, expand: &mut impl FnMut(&str) -> String) {
    for field in fields.into_iter().filter(|field| field.contains("${")) {
        *field = expand(field);
    }
}

impl Service {
    /// Expands the registered fields that refer to variables. Checks are left as they are.
    pub fn interpolate(&mut self, mut expand: impl FnMut(&str) -> String) {
        replace([&mut self.name, &mut self.port_label, &mut self.address].into_iter().chain(&mut self.tags), &mut expand);
        replace(&mut self.canary_tags, &mut expand);
        for map in [&mut self.meta, &mut self.canary_meta, &mut self.tagged_addresses] {
            for (mut key, mut value) in std::mem::take(map) {
                replace([&mut key, &mut value], &mut expand);
                map.insert(key, value);
            }
        }
    }

    /// Whether the service or one of its checks refers to a variable.
    pub fn has_variables(&self) -> bool {
        let mut blanked = self.clone();
        blanked.interpolate(|_| String::new());
        blanked.checks.iter_mut().for_each(|check| check.interpolate(|_| String::new()));
        blanked != *self
    }
}

impl ServiceCheck {
    /// Expands the fields that refer to variables. As in Nomad, `body` is sent as written.
    pub fn interpolate(&mut self, mut expand: impl FnMut(&str) -> String) {
        replace([&mut self.name, &mut self.path, &mut self.port_label, &mut self.method, &mut self.notes], &mut expand);
        replace([&mut self.command, &mut self.grpc_service, &mut self.tls_server_name].into_iter().chain(&mut self.args), &mut expand);
        for (mut name, mut values) in std::mem::take(&mut self.header) {
            replace(values.iter_mut().chain([&mut name]), &mut expand);
            self.header.entry(name).or_default().extend(values);
        }
    }
}
