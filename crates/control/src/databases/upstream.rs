//! What a standby may do about its primary: vote for the end of its session, or ask to be copied from it again.

use super::patroni;
use floe_model::{
    Allocation, Nanos, RECOVERY_SINCE, Timestamp,
    disconnect::group_of,
    failover::PATRONI_PORT,
    managed_database::{Upstream, VOTES_PREFIX},
    role::MemberRole,
};
use floe_state::{
    State,
    databases::{DatabaseChange, DatabaseRow},
};

/// Patroni renews its session in at least every second of its loops.
const OVERDUE_AFTER: Nanos = Nanos::from_millis(4_500);

/// The primary that a member should follow; `None` if there is none, or it is that member.
pub fn upstream(state: &State, row: &DatabaseRow, alloc: &Allocation, now: Timestamp) -> Option<Upstream> {
    let mut found = last_renewal(row).filter(|primary| Some(primary.index) != alloc.index())?;
    let primary = state.alloc(&row.members.get(&found.index)?.alloc)?;
    let port = |label: &str| primary.allocated_resources.shared.ports.iter().find(|port| port.label == label);
    let (sql, api) = (port(&group_of(primary)?.database_port()?.label)?, port(PATRONI_PORT)?);
    (found.host, found.sql_port, found.api_port) = (sql.host_ip.clone(), sql.value.try_into().ok()?, api.value.try_into().ok()?);
    found.is_overdue = may_be_deposed(state, row) && now.since(found.renewed) >= OVERDUE_AFTER;
    found.may_copy = !found.is_overdue && state.role_of(primary) == Some(MemberRole::Primary) && may_copy(row, found.index, alloc.index()?);
    Some(found)
}

fn last_renewal(row: &DatabaseRow) -> Option<Upstream> {
    let mut primary = Upstream::default();
    (primary.index, primary.renewed) = (row.leader()?, row.leader_renewed()?);
    Some(primary)
}

/// Until commits wait for a standby, the standbys cannot keep the primary from acknowledging them.
fn may_be_deposed(state: &State, row: &DatabaseRow) -> bool {
    state.cluster_version() >= RECOVERY_SINCE && patroni::is_strict(row)
}

/// The primary has every acknowledged commit, once it has been promoted. One member is emptied at a time, so that the loss of the primary
/// during a copy still leaves one with data. Patroni may be rewinding or copying a member in any other state.
fn may_copy(row: &DatabaseRow, primary: u32, index: u32) -> bool {
    let is_promoted = patroni::progress(row, primary).is_some_and(|own| own.is_primary && own.state == "running");
    let is_stuck = patroni::progress(row, index).is_some_and(|own| !own.is_streaming && ["running", "starting"].contains(&&*own.state));
    let is_copied = |other: &u32| {
        let was_empty = row.members.get(other).is_some_and(|joined| !joined.report.has_data());
        patroni::progress(row, *other).map_or(was_empty, |own| own.state == "creating replica")
    };
    is_promoted && is_stuck && row.rebuilds.is_empty() && !row.members.keys().any(is_copied)
}

/// Ends the primary's session once a majority of the members say that its machine is silent. Each has stopped taking the primary's log
/// before it voted, so the rest cannot acknowledge a commit, even if the machine returns in the middle of Patroni's election.
pub(super) fn depose(state: &State, row: &DatabaseRow) -> Option<DatabaseChange> {
    let (vote, count) = (last_renewal(row)?.vote(), state.job(&row.key.job)?.group(&row.key.group)?.count() as usize);
    let votes = row.store.read(VOTES_PREFIX, true).0.into_values().filter(|entry| entry.value == vote).count();
    // A member that a lower count removes may still acknowledge commits.
    let is_majority = votes > count.max(patroni::members(row).len()) / 2;
    (is_majority && may_be_deposed(state, row)).then(|| DatabaseChange::Depose(row.key.clone(), row.modify_index))
}
