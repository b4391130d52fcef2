//! The schemas of namespace and node pool specifications.

use super::{EMPTY, Kind, Schema, attr, named, one};

pub(crate) static NAMESPACE_FILE: Schema = Schema {
    attrs: &[
        attr("name", "Name", Kind::Text),
        attr("description", "Description", Kind::Text),
        attr("meta", "Meta", Kind::TextMap),
        attr("quota", "Quota", Kind::Unsupported("not supported yet: resource quotas; remove it")),
    ],
    children: &[one("capabilities", "Capabilities", &CAPABILITIES), one("node_pool_config", "NodePoolConfiguration", &POOL_CONFIG)],
    required: &["name"],
    ..EMPTY
};

static CAPABILITIES: Schema = Schema {
    attrs: &[
        attr("enabled_task_drivers", "EnabledTaskDrivers", Kind::TextList),
        attr("disabled_task_drivers", "DisabledTaskDrivers", Kind::TextList),
        attr("enabled_network_modes", "EnabledNetworkModes", Kind::TextList),
        attr("disabled_network_modes", "DisabledNetworkModes", Kind::TextList),
    ],
    ..EMPTY
};

static POOL_CONFIG: Schema = Schema {
    attrs: &[attr("default", "Default", Kind::Text), attr("allowed", "Allowed", Kind::TextList), attr("denied", "Denied", Kind::TextList)],
    ..EMPTY
};

pub(crate) static NODE_POOL_FILE: Schema = Schema { children: &[named("node_pool", "NodePools", "Name", &NODE_POOL)], ..EMPTY };

static NODE_POOL: Schema = Schema {
    attrs: &[
        attr("description", "Description", Kind::Text),
        attr("meta", "Meta", Kind::TextMap),
        attr("node_identity_ttl", "NodeIdentityTTL", Kind::Unsupported("nodes identify themselves by certificate; remove it")),
    ],
    children: &[one("scheduler_config", "SchedulerConfiguration", &SCHEDULER)],
    ..EMPTY
};

static SCHEDULER: Schema = Schema {
    attrs: &[
        attr("scheduler_algorithm", "SchedulerAlgorithm", Kind::Text),
        attr("memory_oversubscription_enabled", "MemoryOversubscriptionEnabled", Kind::Bool),
    ],
    ..EMPTY
};
