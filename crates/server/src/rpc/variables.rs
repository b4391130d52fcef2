//! Variable access for a task's templates and `secret` blocks. They may read the same variables as the task's workload identity, or all
//! variables if ACLs are off.

use crate::http::AccessControl;
use floe_api::rpc::VariableValue;
use floe_model::{
    Allocation, Namespace, Variable, VariableKey,
    acl::{Permissions, VariableCapability, Workload},
};
use floe_state::State;
use std::collections::BTreeMap;

/// Splits `PATH` or `PATH@NAMESPACE`.
pub(super) fn key_of(alloc: &Allocation, name: &str) -> VariableKey {
    match name.split_once('@') {
        Some((path, namespace)) => VariableKey { namespace: Namespace::new(namespace), path: path.to_owned() },
        None => VariableKey { namespace: alloc.namespace.clone(), path: name.to_owned() },
    }
}

/// A task's view of the variables.
pub(super) struct TaskView<'a> {
    state: &'a State,
    workload: Workload,
    /// `None` with ACLs off.
    permissions: Option<Permissions>,
}

impl<'a> TaskView<'a> {
    pub(super) fn new(state: &'a State, access: &AccessControl, workload: Workload) -> Self {
        Self { state, permissions: access.is_enabled().then(|| state.workload_permissions(&workload)), workload }
    }

    fn allows(&self, key: &VariableKey, capability: VariableCapability) -> bool {
        self.permissions.as_ref().is_none_or(|permissions| permissions.allows_variable(key.namespace.as_str(), &key.path, capability))
    }

    /// Returns the variable, or the reason why the task may not read it.
    pub(super) fn read(&self, key: &VariableKey) -> Result<Option<&'a Variable>, String> {
        if self.allows(key, VariableCapability::Read) {
            return Ok(self.state.variable(key).map(|row| &**row));
        }
        Err(self.workload.denial(key))
    }

    /// The variables whose paths start with `prefix` and that the task may read.
    pub(super) fn readable(&self, prefix: &VariableKey) -> Vec<&'a Variable> {
        let matching = self.state.variables_with_prefix(prefix.clone());
        matching.filter(|row| self.allows(&row.key, VariableCapability::Read)).map(|row| &**row).collect()
    }

    /// The variables whose paths start with `prefix`, without their items.
    pub(super) fn list(&self, prefix: &VariableKey) -> BTreeMap<String, VariableValue> {
        let matching = self.state.variables_with_prefix(prefix.clone());
        let listed = matching.filter(|row| self.allows(&row.key, VariableCapability::List)).map(|row| {
            let (namespace, create_index, modify_index) = (row.key.namespace.clone(), row.create_index, row.modify_index);
            (row.key.path.clone(), VariableValue { namespace, create_index, modify_index, ..VariableValue::default() })
        });
        listed.collect()
    }
}
