//! The schema of ACL policies.

use super::{EMPTY, Kind, Schema, attr, by_label, one, word};
use floe_model::acl::Level;

const LEVEL: Kind = Kind::Word(word::<Level>);

/// An ACL policy file.
pub(crate) static ACL_POLICY_FILE: Schema = Schema {
    children: &[
        by_label("namespace", "Namespaces", "~name", &NAMESPACE),
        by_label("host_volume", "HostVolumes", "~name", &HOST_VOLUME),
        by_label("node_pool", "NodePools", "~name", &HOST_VOLUME),
        one("agent", "Agent", &AREA),
        one("node", "Node", &AREA),
        one("operator", "Operator", &AREA),
        one("plugin", "Plugin", &AREA),
        one("quota", "Quota", &AREA),
    ],
    ..EMPTY
};

static NAMESPACE: Schema = Schema {
    attrs: &[attr("policy", "Policy", LEVEL), attr("capabilities", "Capabilities", Kind::Texts)],
    children: &[one("variables", "Variables", &VARIABLES)],
    ..EMPTY
};

static VARIABLES: Schema = Schema { children: &[by_label("path", "Paths", "~path", &PATH)], ..EMPTY };

static PATH: Schema = Schema { attrs: &[attr("capabilities", "Capabilities", Kind::Texts)], ..EMPTY };

static HOST_VOLUME: Schema =
    Schema { attrs: &[attr("policy", "Policy", LEVEL), attr("capabilities", "Capabilities", Kind::Texts)], ..EMPTY };

static AREA: Schema = Schema {
    attrs: &[
        attr("policy", "Policy", LEVEL),
        attr("capabilities", "Capabilities", Kind::Refused("not supported yet: capabilities here: write policy = \"read\" or \"write\"")),
    ],
    ..EMPTY
};
