//! The top level of a job file and the `job` block. JSON keys that start with `~` are temporary and not part of the API.

use floe_model::JobType;
use serde_json::{Value as Json, json};

use super::{
    Cardinality, Child, EMPTY, INT, Kind, Label, Schema, attr, check_enum,
    group::{GROUP, inherit, take_inherited},
    many, named, one,
    policy::{AFFINITY, CONSTRAINT, DEPENDS_ON, MIGRATE, RESCHEDULE, SPREAD, UPDATE},
    task::{SECRET, TASK, VAULT},
};
use crate::convert::{FinishContext, Output};

/// The app that a file or a job names.
pub(crate) const APP_KEY: &str = "~app";
/// The temporary JSON keys of `stages`, `upgrade_from` and `generate`, which the CLI carries out.
pub(crate) const STAGES_KEY: &str = "~stages";
pub(crate) const UPGRADE_KEY: &str = "~upgrade_from";
pub(crate) const GENERATE_KEY: &str = "~generate";

/// A whole job file.
pub(crate) static JOB_FILE: Schema =
    Schema { attrs: &[attr("app", APP_KEY, Kind::Text)], children: &[named("job", "Jobs", "ID", &JOB)], ..EMPTY };

static JOB: Schema = Schema {
    attrs: &[
        attr("region", "Region", Kind::Text),
        attr("namespace", "Namespace", Kind::Text),
        attr("app", APP_KEY, Kind::Text),
        attr("upgrade_from", UPGRADE_KEY, Kind::Text),
        attr("id", "ID", Kind::Text),
        attr("name", "Name", Kind::Text),
        attr("type", "Type", Kind::Enum(check_enum::<JobType>)),
        attr("priority", "Priority", INT),
        attr("all_at_once", "AllAtOnce", Kind::Bool),
        attr("datacenters", "Datacenters", Kind::TextList),
        attr("node_pool", "NodePool", Kind::Text),
        attr("meta", "Meta", Kind::TextMap),
        attr("consul_namespace", "ConsulNamespace", Kind::Text),
        attr("vault_namespace", "VaultNamespace", Kind::Text),
        attr("consul_token", "", Kind::Unsupported("tokens are not allowed in job files; use workload identity")),
        attr("vault_token", "", Kind::Unsupported("tokens are not allowed in job files; use workload identity")),
    ],
    children: CHILDREN,
    required: &[],
    finish,
};

const CHILDREN: &[Child] = &[
    many("constraint", "Constraints", &CONSTRAINT),
    many("affinity", "Affinities", &AFFINITY),
    many("spread", "Spreads", &SPREAD),
    named("group", "TaskGroups", "Name", &GROUP),
    named("task", "~tasks", "Name", &TASK),
    many("depends_on", "~depends_on", &DEPENDS_ON),
    one("update", "Update", &UPDATE),
    one("migrate", "Migrate", &MIGRATE),
    one("reschedule", "Reschedule", &RESCHEDULE),
    one("periodic", "Periodic", &PERIODIC),
    one("parameterized", "ParameterizedJob", &PARAMETERIZED),
    one("multiregion", "Multiregion", &MULTIREGION),
    one("stages", STAGES_KEY, &STAGES),
    one("ui", "UI", &UI),
    one("vault", "~vault", &VAULT),
    Child { name: "secret", wire: "~secrets", cardinality: Cardinality::Many, label: Label::Unique("Name"), schema: &SECRET },
];

static STAGES: Schema = Schema {
    attrs: &[
        attr("env", "Env", Kind::TextMap),
        attr("secrets", "Secrets", Kind::TextMap),
        attr("public", "Public", Kind::Bool),
        attr("crons", "Crons", Kind::Bool),
        attr("copy_redis", "CopyRedis", Kind::Bool),
    ],
    ..EMPTY
};

static PERIODIC: Schema = Schema {
    attrs: &[
        attr("enabled", "Enabled", Kind::Bool),
        attr("cron", "Spec", Kind::Text),
        attr("crons", "Specs", Kind::TextList),
        attr("prohibit_overlap", "ProhibitOverlap", Kind::Bool),
        attr("time_zone", "TimeZone", Kind::Text),
    ],
    finish: |out, finish| match (out.contains_key("Spec"), out.contains_key("Specs")) {
        (true, true) => finish.error("cron and crons are mutually exclusive: put all into crons"),
        (false, false) => finish.error("cron is missing: write for example cron = \"0 3 * * *\""),
        _ => {
            out.insert("SpecType".into(), "cron".into());
        }
    },
    ..EMPTY
};

static PARAMETERIZED: Schema = Schema {
    attrs: &[
        attr("payload", "Payload", Kind::Text),
        attr("meta_required", "MetaRequired", Kind::TextList),
        attr("meta_optional", "MetaOptional", Kind::TextList),
    ],
    ..EMPTY
};

static MULTIREGION: Schema =
    Schema { children: &[one("strategy", "Strategy", &STRATEGY), named("region", "Regions", "Name", &REGION)], ..EMPTY };

static STRATEGY: Schema =
    Schema { attrs: &[attr("max_parallel", "MaxParallel", INT), attr("on_failure", "OnFailure", Kind::Text)], ..EMPTY };

static REGION: Schema = Schema {
    attrs: &[
        attr("count", "Count", INT),
        attr("datacenters", "Datacenters", Kind::TextList),
        attr("node_pool", "NodePool", Kind::Text),
        attr("meta", "Meta", Kind::TextMap),
    ],
    ..EMPTY
};

static UI: Schema = Schema { attrs: &[attr("description", "Description", Kind::Text)], children: &[many("link", "Links", &LINK)], ..EMPTY };

static LINK: Schema = Schema { attrs: &[attr("label", "Label", Kind::Text), attr("url", "URL", Kind::Text)], ..EMPTY };

/// Defaults the name to the ID, wraps each job-level task in a group, and propagates `depends_on` to groups and `vault` and `secret` to
/// tasks.
fn finish(out: &mut Output, finish: &mut FinishContext<'_>) {
    if let Some(id) = out.get("ID").cloned() {
        out.entry("Name").or_insert(id);
    }
    if let Some(Json::Array(tasks)) = out.remove("~tasks") {
        let groups = out.entry("TaskGroups").or_insert_with(|| json!([]));
        if let Json::Array(groups) = groups {
            for task in tasks {
                let name = task.get("Name").cloned().unwrap_or_default();
                if groups.iter().any(|group| group.get("Name") == Some(&name)) {
                    finish.error(&format!("the task {name} becomes a group of the same name, which already exists: put the task into it"));
                }
                groups.push(json!({ "Name": name, "Count": 1, "Tasks": [task] }));
            }
        }
    }
    let inherited = take_inherited(out);
    let dependencies = out.remove("~depends_on");
    if let Some(Json::Array(groups)) = out.get_mut("TaskGroups") {
        for group in groups.iter_mut().filter_map(Json::as_object_mut) {
            if let Some(Json::Array(shared)) = &dependencies
                && let Json::Array(own) = group.entry("DependsOn").or_insert_with(|| json!([]))
            {
                own.extend(shared.iter().cloned());
            }
            if let Some(Json::Array(tasks)) = group.get_mut("Tasks") {
                inherit(tasks, &inherited);
            }
        }
    }
}
