//! Requests and responses of prefix and fuzzy search. Results are keyed by context, such as `jobs`.

use floe_model::wire;
use std::collections::BTreeMap;

wire! {
    /// A search by ID prefix.
    pub struct SearchRequest {
        "Prefix" prefix: String,
        "Context" context: String,
    }

    /// The IDs that match a prefix.
    pub struct SearchResponse {
        "Matches" matches: BTreeMap<String, Vec<String>>,
        "Truncations" truncations: BTreeMap<String, bool>,
    }

    /// A search for text anywhere in a name.
    pub struct FuzzySearchRequest {
        "Text" text: String,
        "Context" context: String,
    }

    /// The names that contain the text, best first.
    pub struct FuzzySearchResponse {
        "Matches" matches: BTreeMap<String, Vec<FuzzyMatch>>,
        "Truncations" truncations: BTreeMap<String, bool>,
    }

    /// A matching name. `Scope` lists the IDs needed to locate the matched object.
    pub struct FuzzyMatch {
        "ID" id: String,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "Scope" scope: Vec<String>,
    }
}
