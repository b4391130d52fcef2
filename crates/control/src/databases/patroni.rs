//! The keys that floe writes for Patroni, and those that it reads.

use floe_model::{
    StringMap,
    failover::LogicalSlot,
    managed_database::{StoreWrite, member_index, member_name},
};
use floe_state::{
    State,
    databases::{DatabaseChange, DatabaseRow, GenerationStart},
};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

const CONFIG_KEY: &str = "service/db/config";
const SYNC_KEY: &str = "service/db/sync";
const MEMBERS_KEY: &str = "service/db/members/";
pub(super) const FAILOVER_KEY: &str = "service/db/failover";

/// For how many seconds a silent primary keeps its key.
pub const LEASE_SECONDS: u64 = 20;

fn parse(row: &DatabaseRow, key: &str) -> Option<Value> {
    serde_json::from_str(&row.store.get(key)?.value).ok()
}

/// The settings of the member with data that runs the latest job version.
fn settings(state: &State, row: &DatabaseRow) -> Option<StringMap> {
    let with_data =
        row.members.values().filter(|joined| joined.report.has_data() && Some(joined.report.generation.as_str()) == row.generation());
    let latest = with_data.filter_map(|joined| Some((state.alloc(&joined.alloc)?, joined))).max_by_key(|(alloc, _)| alloc.create_index);
    latest.map(|(_, joined)| joined.report.settings.clone())
}

/// Patroni's dynamic configuration.
fn config(state: &State, row: &DatabaseRow, is_strict: bool, settings: &Value) -> Value {
    let group = state.job(&row.key.job).and_then(|job| job.group(&row.key.group));
    let (count, mut settings) = (group.map_or(0, |group| group.count()), settings.clone());
    let slot = |slot: &LogicalSlot| (slot.name.clone(), json!({ "type": "logical", "database": slot.database, "plugin": slot.plugin }));
    let slots: Map<String, Value> =
        group.and_then(|group| group.failover.as_ref()).iter().flat_map(|block| &block.slots).map(slot).collect();
    if let Some(settings) = settings.as_object_mut().filter(|_| !slots.is_empty()) {
        settings.insert("wal_level".to_owned(), "logical".into());
    }
    json!({
        "slots": slots,
        "ttl": LEASE_SECONDS,
        "loop_wait": 2,
        "retry_timeout": 8,
        "synchronous_mode": "quorum",
        "synchronous_mode_strict": is_strict,
        // A majority has each commit, and a majority can elect a primary.
        "synchronous_node_count": (count / 2).max(1),
        "failsafe_mode": true,
        // The quorum has every acknowledged commit. The default would rule out all standbys after a bulk load.
        "maximum_lag_on_failover": i64::MAX,
        "primary_start_timeout": LEASE_SECONDS,
        // A member that returns finds its log again within `max_slot_wal_keep_size`, and is otherwise copied again.
        "member_slots_ttl": "168h",
        "postgresql": { "parameters": settings },
    })
}

/// The keys with which a generation begins.
pub(super) fn first_keys(state: &State, row: &DatabaseRow, founding: &GenerationStart) -> BTreeMap<String, String> {
    let is_resumed = founding.founders.len() > 1;
    let first = founding.founders.keys().next().and_then(|index| row.members.get(index));
    let settings = json!(first.map(|joined| joined.report.settings.clone()).unwrap_or_default());
    let mut keys = BTreeMap::from([(CONFIG_KEY.to_owned(), config(state, row, is_resumed, &settings).to_string())]);
    if is_resumed {
        // Each founder then needs the vote of all others, so the one with the longest log wins. A leader would need none.
        let voters: Vec<_> = founding.founders.keys().map(|index| member_name(*index)).collect();
        keys.insert(
            SYNC_KEY.to_owned(),
            json!({ "leader": "nobody", "sync_standby": voters.join(","), "quorum": voters.len() - 1 }).to_string(),
        );
    }
    keys
}

/// Brings the configuration up to date.
///
/// Commits wait for a standby from when the first one has caught up. Before, a converted or restored database would be read-only for as
/// long as it takes to copy it.
pub(super) fn configure(state: &State, row: &DatabaseRow) -> Option<DatabaseChange> {
    let generation = row.generation().filter(|_| row.key.is_replicated)?.to_owned();
    // The count of a job that goes back to one instance must not weaken the quorum meanwhile.
    state.declared_database(&row.key.job, &row.key.group).filter(|key| *key == row.key)?;
    let present = parse(row, CONFIG_KEY).unwrap_or_default();
    let has_voter =
        parse(row, SYNC_KEY).is_some_and(|sync| sync.get("sync_standby").and_then(Value::as_str).is_some_and(|names| !names.is_empty()));
    let is_strict = has_voter || is_strict(row);
    let kept = || present.pointer("/postgresql/parameters").cloned();
    let wanted = config(state, row, is_strict, &settings(state, row).map(|own| json!(own)).or_else(kept).unwrap_or_else(|| json!({})));
    let write = StoreWrite::Put { key: CONFIG_KEY.to_owned(), value: wanted.to_string(), cas: None, acquire: None };
    (wanted != present).then(|| DatabaseChange::Direct(row.key.clone(), generation, write))
}

/// Whether every commit waits for a standby.
pub(super) fn is_strict(row: &DatabaseRow) -> bool {
    parse(row, CONFIG_KEY).is_some_and(|config| config.get("synchronous_mode_strict") == Some(&Value::Bool(true)))
}

/// The members whose Patroni has a session.
pub(super) fn members(row: &DatabaseRow) -> Vec<u32> {
    row.store.read(MEMBERS_KEY, true).0.keys().filter_map(|key| member_index(key.strip_prefix(MEMBERS_KEY)?)).collect()
}

/// What a member has last said about itself.
pub(super) struct Progress {
    /// Patroni's word for the state of its server, such as `creating replica`.
    pub(super) state: String,
    /// Whether it receives the primary's log.
    pub(super) is_streaming: bool,
    /// The end of its log.
    pub(super) position: Option<u64>,
    /// Whether its promotion has ended.
    pub(super) is_primary: bool,
    /// The settings whose new values wait for a restart.
    pub(super) pending_settings: Vec<String>,
}

pub(super) fn progress(row: &DatabaseRow, index: u32) -> Option<Progress> {
    let member = parse(row, &format!("{MEMBERS_KEY}{}", member_name(index)))?;
    let text = |name: &str| member.get(name).and_then(Value::as_str).unwrap_or_default();
    let pending = member.get("pending_restart_reason").and_then(Value::as_object).into_iter().flat_map(|settings| settings.keys());
    let is_name = |name: &&String| name.len() < 64 && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"_.".contains(&b));
    Some(Progress {
        is_primary: text("role") == "primary",
        pending_settings: pending.filter(is_name).take(20).cloned().collect(),
        state: text("state").chars().filter(|c| c.is_ascii_lowercase() || *c == ' ').take(40).collect(),
        is_streaming: text("replication_state") == "streaming",
        position: member.get("xlog_location").and_then(Value::as_u64),
    })
}
