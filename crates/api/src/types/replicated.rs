//! The rows of lists whose objects can replicate between regions.

use serde::{Deserialize, Deserializer, Serialize, de, de::DeserializeOwned};

/// A policy, role, auth method, binding rule, token, namespace or node pool in a list. Its JSON is the object's, plus `ReplicatedFrom` if
/// the object is a replica.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Listed<T> {
    /// The object.
    #[serde(flatten)]
    pub object: T,
    /// The authoritative region, if it controls the object.
    #[serde(rename = "ReplicatedFrom", skip_serializing_if = "Option::is_none")]
    pub replicated_from: Option<String>,
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Listed<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = floe_model::Value::deserialize(deserializer)?;
        let replicated_from = value.get("ReplicatedFrom").and_then(|region| region.as_str()).map(str::to_owned);
        Ok(Self { object: floe_model::wire::from_value(value).map_err(de::Error::custom)?.value, replicated_from })
    }
}
