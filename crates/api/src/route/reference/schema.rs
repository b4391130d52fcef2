//! JSON Schemas, traced from the serde implementations of the types.

use super::probe::{Probe, Shape, Step};
use crate::route::{Lines, Raw};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A body type of the route table.
pub(crate) trait Body {
    /// Returns the type's OpenAPI `content` object.
    fn content(schemas: &mut Schemas) -> Value;
}

pub(crate) type Content = fn(&mut Schemas) -> Value;

impl<T: Serialize + DeserializeOwned> Body for T {
    fn content(schemas: &mut Schemas) -> Value {
        json!({"application/json": {"schema": schemas.of::<T>()}})
    }
}

impl<T: Serialize + DeserializeOwned> Body for Lines<T> {
    fn content(schemas: &mut Schemas) -> Value {
        json!({"application/json": {"schema": schemas.of::<T>(), "x-stream": "one value per line"}})
    }
}

impl Body for Raw {
    fn content(_: &mut Schemas) -> Value {
        json!({"*/*": {}})
    }
}

/// The named schemas found so far.
#[derive(Default)]
pub(crate) struct Schemas {
    pub(super) by_name: BTreeMap<String, Value>,
    names: BTreeMap<&'static str, String>,
}

/// The type that a trace starts from.
struct Root {
    shape: fn(&[Step]) -> Shape,
    round_trip: fn(Value) -> Option<Value>,
}

impl Root {
    /// Returns the default JSON of the struct at `path`, by deserializing it from `{}` and serializing it again.
    fn defaults(&self, path: &[Step]) -> Value {
        let minimal = path.iter().rev().fold(json!({}), |inner, step| match *step {
            Step::Key(key) => json!({key: inner}),
            Step::Element => json!([inner]),
            Step::Present => inner,
        });
        path.iter().fold((self.round_trip)(minimal).unwrap_or_default(), |outer, step| match *step {
            Step::Key(key) => outer[key].clone(),
            Step::Element => outer[0].clone(),
            Step::Present => outer,
        })
    }
}

impl Schemas {
    /// Adds the extra fields that `NodeDetails` serializes to the node schemas.
    pub(super) fn add_node_details(&mut self) {
        self.by_name.get_mut("Node").unwrap()["properties"]["SecretID"] = json!({"type": "string"});
        let resources = &mut self.by_name.get_mut("NodeResources").unwrap()["properties"];
        (resources["NodeNetworks"], resources["Processors"]) = (json!({"type": "array", "items": {}}), json!({}));
    }

    /// Adds the extra field of `NotificationTestDetails`.
    pub(super) fn add_notification_test_details(&mut self) {
        self.by_name.get_mut("NotificationTest").unwrap()["properties"]["Warnings"] =
            json!({"default": [], "items": {"type": "string"}, "type": "array"});
    }

    fn of<T: Serialize + DeserializeOwned>(&mut self) -> Value {
        let root = Root {
            shape: |path| T::deserialize(Probe(path)).err().unwrap(),
            round_trip: |value| serde_json::to_value(T::deserialize(value).ok()?).ok(),
        };
        self.trace(&root, &[])
    }

    fn trace(&mut self, root: &Root, path: &[Step]) -> Value {
        let mut inner = |step| self.trace(root, &[path, &[step]].concat());
        match (root.shape)(path) {
            Shape::Scalar(kind) => json!({"type": kind}),
            Shape::Enum(values) => json!({"type": "string", "enum": values}),
            Shape::Optional => json!({"anyOf": [inner(Step::Present), {"type": "null"}]}),
            Shape::List => json!({"type": "array", "items": inner(Step::Element)}),
            Shape::Map(name) if name.contains("Map<") => json!({"type": "object", "additionalProperties": inner(Step::Key(""))}),
            Shape::Struct(name, fields) => json!({"$ref": format!("#/components/schemas/{}", self.declare(root, path, name, fields))}),
            Shape::Map(name) | Shape::Any(name) => self.manual_schema(name),
            Shape::Rejected(message) => panic!("cannot trace {path:?}: {message}"),
        }
    }

    /// Returns the hand-written schema of a type that cannot be traced, because it accepts several forms or has flattened fields.
    fn manual_schema(&mut self, name: &str) -> Value {
        match name.rsplit("::").next().unwrap() {
            "Value" => json!({}),
            "Nanos" => json!({"type": "integer", "description": "Nanoseconds"}),
            "Timestamp" => json!({"type": "string", "format": "date-time"}),
            "HostVolumeDetails" => json!({"allOf": [
                self.of::<floe_model::HostVolume>(),
                {"type": "object", "properties": {"Allocations": self.of::<Vec<crate::types::AllocationListStub>>()}},
            ]}),
            "CsiVolumeDetails" => json!({"allOf": [self.of::<floe_model::csi::CsiVolume>(), self.of::<crate::types::CsiVolumeStatus>()]}),
            "AllocationDetails" => json!({"allOf": [
                self.of::<floe_model::Allocation>(),
                {"type": "object", "properties": {
                    "Resources": self.of::<floe_model::resources::Resources>(),
                    "TaskResources": self.of::<BTreeMap<String, floe_model::resources::Resources>>(),
                    "SharedResources": self.of::<floe_model::resources::Resources>(),
                }},
            ]}),
            _ => panic!("add the schema of {name} here"),
        }
    }

    /// Adds a struct's schema and returns its name. A field has a `default` if and only if responses always include it.
    fn declare(&mut self, root: &Root, path: &[Step], rust_name: &'static str, fields: &[&'static str]) -> String {
        if let Some(name) = self.names.get(rust_name) {
            return name.clone();
        }
        let short = rust_name.rsplit("::").next().unwrap();
        let name = if self.names.values().any(|taken| taken == short) { rust_name.replace("::", ".") } else { short.to_owned() };
        self.names.insert(rust_name, name.clone());
        let (defaults, mut properties) = (root.defaults(path), BTreeMap::new());
        for field in fields {
            let mut schema = self.trace(root, &[path, &[Step::Key(field)]].concat());
            if crate::route::NULL_ON_SUCCESS.contains(field) {
                schema = json!({"anyOf": [schema, {"type": "null"}]});
            }
            if let Some(default) = defaults.get(field) {
                schema["default"] = if default.is_object() { json!({}) } else { default.clone() };
            }
            properties.insert(field, schema);
        }
        self.by_name.insert(name.clone(), json!({"type": "object", "properties": properties}));
        name
    }
}
