//! The `group` block. JSON keys that start with `~` are temporary and not part of the API.

use serde_json::{Value as Json, json};

use super::{
    COUNT, Child, EMPTY, INT, Kind, Schema, U32, attr, by_label, check_enum, many, named,
    network::NETWORK,
    one,
    policy::{AFFINITY, CONSTRAINT, DEPENDS_ON, DISCONNECT, MIGRATE, RESCHEDULE, RESTART, SCALING, SPREAD, UPDATE},
    service::SERVICE,
    task::{SECRET, TASK, VAULT},
    volume::VOLUME,
};
use crate::convert::Output;
use floe_model::backup_policy::{Consistency, Database};

pub(super) static GROUP: Schema = Schema {
    attrs: &[
        attr("count", "Count", COUNT),
        attr("meta", "Meta", Kind::TextMap),
        attr("shutdown_delay", "ShutdownDelay", Kind::Duration),
        attr("max_run_duration", "MaxRunDuration", Kind::Duration),
        attr("stop_after_client_disconnect", "StopAfterClientDisconnect", Kind::Duration),
        attr("max_client_disconnect", "MaxClientDisconnect", Kind::Duration),
        attr("prevent_reschedule_on_lost", "PreventRescheduleOnLost", Kind::Bool),
    ],
    children: CHILDREN,
    required: &[],
    finish: |out, _| {
        let inherited = take_inherited(out);
        if let Some(Json::Array(tasks)) = out.get_mut("Tasks") {
            inherit(tasks, &inherited);
        }
        if let Some(Json::Object(scaling)) = out.get_mut("Scaling") {
            scaling.entry("Type").or_insert_with(|| "horizontal".into());
        }
    },
};

const CHILDREN: &[Child] = &[
    many("constraint", "Constraints", &CONSTRAINT),
    many("affinity", "Affinities", &AFFINITY),
    many("spread", "Spreads", &SPREAD),
    named("task", "Tasks", "Name", &TASK),
    by_label("volume", "Volumes", "Name", &VOLUME),
    one("restart", "RestartPolicy", &RESTART),
    one("disconnect", "Disconnect", &DISCONNECT),
    one("reschedule", "ReschedulePolicy", &RESCHEDULE),
    one("ephemeral_disk", "EphemeralDisk", &EPHEMERAL_DISK),
    many("depends_on", "DependsOn", &DEPENDS_ON),
    one("backup", "Backup", &BACKUP),
    one("failover", "Failover", &FAILOVER),
    one("update", "Update", &UPDATE),
    one("migrate", "Migrate", &MIGRATE),
    many("network", "Networks", &NETWORK),
    many("service", "Services", &SERVICE),
    one("scaling", "Scaling", &SCALING),
    one("consul", "Consul", &CONSUL),
    one("vault", "~vault", &VAULT),
    named("secret", "~secrets", "Name", &SECRET),
];

static EPHEMERAL_DISK: Schema =
    Schema { attrs: &[attr("sticky", "Sticky", Kind::Bool), attr("migrate", "Migrate", Kind::Bool), attr("size", "SizeMB", INT)], ..EMPTY };

static FAILOVER: Schema = Schema {
    attrs: &[
        attr("database", "Database", Kind::Enum(check_enum::<Database>)),
        attr("task", "Task", Kind::Text),
        attr("handover", "Handover", Kind::TextList),
    ],
    children: &[named("slot", "Slots", "Name", &SLOT)],
    ..EMPTY
};

static SLOT: Schema = Schema { attrs: &[attr("database", "Database", Kind::Text), attr("plugin", "Plugin", Kind::Text)], ..EMPTY };

static BACKUP: Schema = Schema {
    attrs: &[
        attr("schedule", "Schedule", Kind::Text),
        attr("time_zone", "TimeZone", Kind::Text),
        attr("volumes", "Volumes", Kind::TextList),
        attr("keep", "Keep", Kind::Text),
        attr("keep_last", "KeepLast", U32),
        attr("keep_hourly", "KeepHourly", U32),
        attr("keep_daily", "KeepDaily", U32),
        attr("keep_weekly", "KeepWeekly", U32),
        attr("keep_monthly", "KeepMonthly", U32),
        attr("keep_yearly", "KeepYearly", U32),
        attr("consistency", "Consistency", Kind::Enum(check_enum::<Consistency>)),
        attr("task", "Task", Kind::Text),
        attr("before", "Before", Kind::TextList),
        attr("after", "After", Kind::TextList),
        attr("database", "Database", Kind::Enum(check_enum::<Database>)),
        attr("dump", "Dump", Kind::TextList),
        attr("load", "Load", Kind::TextList),
        attr("dump_volume", "DumpVolume", Kind::Text),
        attr("check", "Check", Kind::TextList),
        attr("drill", "Drill", Kind::Text),
        attr("archive", "Archive", Kind::Bool),
        attr("timeout", "Timeout", Kind::Duration),
    ],
    ..EMPTY
};

pub(super) static CONSUL: Schema = Schema {
    attrs: &[
        attr("namespace", "Namespace", Kind::Text),
        attr("cluster", "Cluster", Kind::Text),
        attr("partition", "Partition", Kind::Text),
    ],
    ..EMPTY
};

/// The blocks that tasks inherit from their job or group.
pub(super) struct Inherited {
    vault: Option<Json>,
    secrets: Vec<Json>,
}

/// Removes `vault` and `secret` from a job or group, because the API has them only on tasks.
pub(super) fn take_inherited(out: &mut Output) -> Inherited {
    let secrets = match out.remove("~secrets") {
        Some(Json::Array(secrets)) => secrets,
        _ => Vec::new(),
    };
    Inherited { vault: out.remove("~vault"), secrets }
}

/// Adds the inherited blocks that a task does not define itself. Secrets are matched by name.
pub(super) fn inherit(tasks: &mut [Json], from: &Inherited) {
    for task in tasks.iter_mut().filter_map(Json::as_object_mut) {
        if let Some(vault) = &from.vault {
            task.entry("Vault").or_insert_with(|| vault.clone());
        }
        if from.secrets.is_empty() {
            continue;
        }
        if let Json::Array(own) = task.entry("Secrets").or_insert_with(|| json!([])) {
            for secret in &from.secrets {
                if !own.iter().any(|o| o.get("Name") == secret.get("Name")) {
                    own.push(secret.clone());
                }
            }
        }
    }
}
