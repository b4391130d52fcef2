//! The RPC with which a node fetches and watches the variables and services that its tasks' templates use.
//!
//! Messages are plain maps, and each side ignores unknown fields. A kind of value that the server does not support yields an error for that
//! value only.

use floe_model::{AllocId, Namespace, NodeId, ServiceRegistration, StringMap};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A node fetches template values, or waits for changes to the values that it already has.
pub const VALUES: &str = "/rpc/v1/node/values";
/// Maximum number of values in one request.
pub const MAX_WANTS: usize = 4_096;
/// Maximum time that a server waits for a change, in milliseconds.
pub const MAX_WAIT_MS: u64 = 30_000;

/// The [`Want::kind`] that reads a variable. The name is `PATH` or `PATH@NAMESPACE`.
pub const VARIABLE: &str = "variable";
/// The [`Want::kind`] that lists the variables visible to the task. The name is `PREFIX` or `PREFIX@NAMESPACE`.
pub const VARIABLES: &str = "variables";
/// The [`Want::kind`] that reads all variables below a prefix that the task may read, with their items. The name is the prefix.
pub const VARIABLE_TREE: &str = "variable-tree";
/// The [`Want::kind`] that lists a service's instances. The name is the service name.
pub const SERVICE: &str = "service";
/// The [`Want::kind`] that lists all service names. It takes no name.
pub const SERVICES: &str = "services";

/// A request for values; see [`VALUES`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AskValues {
    /// The node.
    pub node_id: NodeId,
    /// The minimum state index to respond from, so that a lagging server neither returns stale values nor rejects an allocation that it has
    /// not seen yet.
    pub index: u64,
    /// The requested values, at most [`MAX_WANTS`].
    pub wants: Vec<Want>,
    /// How long to wait for a change, in milliseconds; at most [`MAX_WAIT_MS`].
    pub wait_ms: u64,
}

/// A query for one value, on behalf of a task on the node, in its job's namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Want {
    /// The task's allocation.
    pub alloc: AllocId,
    /// The task, which must have permission to read a requested variable.
    pub task: String,
    /// [`VARIABLE`], [`VARIABLES`], [`VARIABLE_TREE`], [`SERVICE`] or [`SERVICES`].
    pub kind: String,
    /// The path of a variable, or the name of a service.
    pub name: String,
    /// The version that the node already has; zero for none.
    pub known: u64,
}

/// The response to [`AskValues`]; see [`VALUES`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Values {
    /// The state index that the values reflect.
    pub index: u64,
    /// Values that are new to the node. May be incomplete, and is empty if the wait timed out.
    pub values: Vec<Value>,
}

/// The result of one [`Want`]. If no result field is set, the object does not exist.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Value {
    /// The position of the [`Want`] in the request.
    pub want: u64,
    /// The value's version, which differs whenever the value does. Never zero.
    pub version: u64,
    /// The error message; empty on success.
    pub trouble: String,
    /// Whether the error is a permission denial.
    pub denied: bool,
    /// Listed variables by path. They have items only for [`VARIABLE_TREE`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub variables: Option<std::collections::BTreeMap<String, VariableValue>>,
    /// The variable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub variable: Option<VariableValue>,
    /// The instances of the service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<Vec<ServiceRegistration>>,
    /// The names of services.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub services: Option<Vec<ServiceTags>>,
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Value")
            .field("want", &self.want)
            .field("version", &self.version)
            .field("trouble", &self.trouble)
            .finish_non_exhaustive()
    }
}

/// A variable with its items, which are never printed.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VariableValue {
    /// The namespace.
    pub namespace: Namespace,
    /// The create index.
    pub create_index: u64,
    /// The modify index.
    pub modify_index: u64,
    /// The key-value pairs.
    pub items: StringMap,
}

impl fmt::Debug for VariableValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VariableValue").field("modify_index", &self.modify_index).finish_non_exhaustive()
    }
}

/// A service's name and tags.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceTags {
    /// The name.
    pub name: String,
    /// The tags of all of its instances.
    pub tags: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_omits_variable_items() {
        let items = [("password".to_owned(), "hunter2".to_owned())].into();
        let value = Value { variable: Some(VariableValue { items, ..VariableValue::default() }), ..Value::default() };
        let printed = format!("{value:?} {:?}", value.variable);
        assert!(!printed.contains("hunter") && !printed.contains("password"), "{printed}");
    }
}
