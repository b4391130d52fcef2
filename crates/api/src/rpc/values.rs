//! What a node asks for the templates of its tasks: variables and services, and whatever becomes of them.
//!
//! The messages are plain maps, in which either side leaves out what it does not know: a kind of value that a server does not have is answered as
//! trouble with that one value, and the others are answered all the same.

use floe_model::{AllocId, Namespace, NodeId, ServiceRegistration, StringMap};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A node asks for values, and waits for those to change that it knows.
pub const VALUES: &str = "/rpc/v1/node/values";
/// The most values that one call asks for.
pub const MAX_WANTS: usize = 4_096;
/// The longest time that a server waits for a change, in milliseconds.
pub const MAX_WAIT_MS: u64 = 30_000;

/// The [`Want::kind`] of a variable, by `PATH` or `PATH@NAMESPACE`.
pub const VARIABLE: &str = "variable";
/// The [`Want::kind`] of the variables that the task may list, by `PREFIX` or `PREFIX@NAMESPACE`.
pub const VARIABLES: &str = "variables";
/// The [`Want::kind`] of the instances of a service, by its name.
pub const SERVICE: &str = "service";
/// The [`Want::kind`] of the names of all services; it has no name.
pub const SERVICES: &str = "services";

/// See [`VALUES`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AskValues {
    /// The node.
    pub node_id: NodeId,
    /// The least index of the state to answer from: no server may tell of the past, nor deny an allocation that it has not heard of.
    pub index: u64,
    /// What is wanted, at most [`MAX_WANTS`].
    pub wants: Vec<Want>,
    /// How long to wait for something that the node does not know, in milliseconds; at most [`MAX_WAIT_MS`].
    pub wait_ms: u64,
}

/// One value, for a task that runs on the node, in the namespace of its job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Want {
    /// The allocation of the task.
    pub alloc: AllocId,
    /// The task, for which a variable must be one that it may read.
    pub task: String,
    /// [`VARIABLE`], [`SERVICE`] or [`SERVICES`].
    pub kind: String,
    /// The path of a variable, or the name of a service.
    pub name: String,
    /// The version of what the node knows of it; zero when that is nothing.
    pub known: u64,
}

/// See [`VALUES`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Values {
    /// The index of the state that they are from.
    pub index: u64,
    /// What the node did not know yet; maybe not all of it, and nothing when the wait was over first.
    pub values: Vec<Value>,
}

/// What became of one [`Want`]. Where nothing is set, there is no such thing.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Value {
    /// The place of the [`Want`] in the question.
    pub want: u64,
    /// Which version it is: another one than that of any other value of it, and never zero.
    pub version: u64,
    /// Why the server cannot say; empty when it can.
    pub trouble: String,
    /// The trouble is that the task lacks the permission.
    pub denied: bool,
    /// Listed variables by path, without their items.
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

/// A variable with what it holds, which is never printed.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VariableValue {
    /// Its namespace.
    pub namespace: Namespace,
    /// When it was made.
    pub create_index: u64,
    /// When it changed last.
    pub modify_index: u64,
    /// What it holds.
    pub items: StringMap,
}

impl fmt::Debug for VariableValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VariableValue").field("modify_index", &self.modify_index).finish_non_exhaustive()
    }
}

/// A service by its name.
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
    fn what_a_variable_holds_is_not_printed() {
        let items = [("password".to_owned(), "hunter2".to_owned())].into();
        let value = Value { variable: Some(VariableValue { items, ..VariableValue::default() }), ..Value::default() };
        let printed = format!("{value:?} {:?}", value.variable);
        assert!(!printed.contains("hunter") && !printed.contains("password"), "{printed}");
    }
}
