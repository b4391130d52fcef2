//! The schema of ACL policies. JSON keys that start with `~` are temporary and not part of the API.

use super::{EMPTY, Kind, Schema, attr, by_label, check_enum, one};
use floe_model::acl::Level;

const LEVEL: Kind = Kind::Enum(check_enum::<Level>);

/// An ACL policy file.
pub(crate) static ACL_POLICY_FILE: Schema = Schema {
    children: &[
        by_label("namespace", "Namespaces", "~name", &NAMESPACE),
        by_label("host_volume", "HostVolumes", "~name", &HOST_VOLUME),
        by_label("node_pool", "NodePools", "~name", &HOST_VOLUME),
        one("agent", "Agent", &POLICY_ONLY_RULE),
        one("node", "Node", &POLICY_ONLY_RULE),
        one("operator", "Operator", &POLICY_ONLY_RULE),
        one("plugin", "Plugin", &POLICY_ONLY_RULE),
        one("quota", "Quota", &POLICY_ONLY_RULE),
    ],
    ..EMPTY
};

static NAMESPACE: Schema = Schema {
    attrs: &[attr("policy", "Policy", LEVEL), attr("capabilities", "Capabilities", Kind::TextList)],
    children: &[one("variables", "Variables", &VARIABLES)],
    ..EMPTY
};

static VARIABLES: Schema = Schema { children: &[by_label("path", "Paths", "~path", &PATH)], ..EMPTY };

static PATH: Schema = Schema { attrs: &[attr("capabilities", "Capabilities", Kind::TextList)], ..EMPTY };

static HOST_VOLUME: Schema =
    Schema { attrs: &[attr("policy", "Policy", LEVEL), attr("capabilities", "Capabilities", Kind::TextList)], ..EMPTY };

static POLICY_ONLY_RULE: Schema = Schema {
    attrs: &[
        attr("policy", "Policy", LEVEL),
        attr(
            "capabilities",
            "Capabilities",
            Kind::Unsupported("not supported yet: capabilities here: write policy = \"read\" or \"write\""),
        ),
    ],
    ..EMPTY
};
