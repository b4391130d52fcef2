//! Compares the desired allocations with the known ones, and decides what to do about each. It has no side effects.

use floe_api::rpc::Desired;
use floe_model::{AllocDesiredStatus, AllocId, Allocation, Nanos, Timestamp};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The node's view of an allocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KnownAlloc {
    /// The `alloc_modify_index` of the node's copy.
    pub(crate) alloc_modify_index: u64,
    /// Its runner has finished.
    pub(crate) is_finished: bool,
}

/// An operation on one allocation.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum AllocOp {
    /// Run a new allocation.
    Run(Arc<Allocation>),
    /// Update a running allocation in place.
    Update(Arc<Allocation>),
    /// Stop an allocation, with the reason.
    Stop(Arc<Allocation>, String),
    /// Report an allocation that the node does not have as complete, so that the servers stop waiting for it.
    ReportMissing(Arc<Allocation>),
    /// Record that the servers keep a finished allocation only for its logs.
    Retain(Arc<Allocation>),
    /// Remove an allocation that the servers have purged, with its directories.
    Purge(AllocId),
}

/// Returns the operations needed to reach `desired`. Stops and purges come first, so that resources are freed before they are reused.
pub(crate) fn reconcile(known: &BTreeMap<AllocId, KnownAlloc>, desired: Desired) -> Vec<AllocOp> {
    let mut stops = Vec::new();
    let mut runs = Vec::new();
    for alloc in desired.changed {
        let alloc = Arc::new(alloc);
        let unwanted = alloc.desired_status != AllocDesiredStatus::Run;
        // A terminal status means that the servers marked the allocation lost while this node was disconnected. Any of its tasks that still
        // run must stop.
        let is_terminal = alloc.client_status.is_terminal();
        match known.get(&alloc.id) {
            None if unwanted && !is_terminal => stops.push(AllocOp::ReportMissing(alloc)),
            None if unwanted || is_terminal => {}
            None => runs.push(AllocOp::Run(alloc)),
            Some(k) if k.is_finished && alloc.is_retained() => stops.push(AllocOp::Retain(alloc)),
            Some(k) if k.is_finished => {}
            Some(_) if unwanted || is_terminal => {
                let reason = if unwanted {
                    alloc.desired_description.clone()
                } else {
                    "the servers marked it lost while this node was disconnected".to_owned()
                };
                stops.push(AllocOp::Stop(alloc, reason));
            }
            // Restoring a snapshot can bring back an older index. The servers' current version wins.
            Some(k) if k.alloc_modify_index != alloc.alloc_modify_index => runs.push(AllocOp::Update(alloc)),
            Some(_) => {}
        }
    }
    // A lagging server omits an allocation that it has not heard of yet. Once purged, it would run again when that server lists it.
    let is_stale = |k: &KnownAlloc| k.is_finished && desired.index < k.alloc_modify_index;
    let purged = known.iter().filter(|(id, k)| !desired.allocs.contains_key(*id) && !is_stale(k)).map(|(id, _)| AllocOp::Purge(id.clone()));
    stops.into_iter().chain(purged).chain(runs).collect()
}

/// Returns the allocations to stop now because no server is reachable, and the next deadline. The node counts as disconnected from
/// `lease_expiry`; `limits` holds how long each allocation may keep running after that.
pub(crate) fn due_after_disconnect(
    limits: &BTreeMap<AllocId, Nanos>,
    lease_expiry: Timestamp,
    now: Timestamp,
) -> (BTreeSet<AllocId>, Option<Timestamp>) {
    let due = limits.iter().filter(|(_, after)| lease_expiry.plus(**after) <= now).map(|(id, _)| id.clone()).collect();
    (due, limits.values().map(|after| lease_expiry.plus(*after)).filter(|at| *at > now).min())
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_model::AllocClientStatus;

    fn alloc(id: &str, index: u64, edit: impl FnOnce(&mut Allocation)) -> Allocation {
        let mut a = Allocation { id: id.into(), alloc_modify_index: index, ..Allocation::default() };
        edit(&mut a);
        a
    }
    fn desired(changed: Vec<Allocation>) -> Desired {
        Desired { index: 9, allocs: changed.iter().map(|a| (a.id.clone(), a.alloc_modify_index)).collect(), changed }
    }
    fn known(is_finished: bool) -> BTreeMap<AllocId, KnownAlloc> {
        BTreeMap::from([("a".into(), KnownAlloc { alloc_modify_index: 5, is_finished })])
    }
    fn kinds(known: &BTreeMap<AllocId, KnownAlloc>, changed: Vec<Allocation>) -> Vec<&'static str> {
        let kind = |a: AllocOp| match a {
            AllocOp::Run(_) => "run",
            AllocOp::Update(_) => "update",
            AllocOp::Stop(..) => "stop",
            AllocOp::ReportMissing(_) => "gone",
            AllocOp::Retain(_) => "retain",
            AllocOp::Purge(_) => "forget",
        };
        reconcile(known, desired(changed)).into_iter().map(kind).collect()
    }
    fn stopped(a: &mut Allocation) {
        a.desired_status = AllocDesiredStatus::Stop;
    }
    fn lost(a: &mut Allocation) {
        a.client_status = AllocClientStatus::Lost;
    }

    #[test]
    fn operation_depends_on_desired_and_known_state() {
        let none = BTreeMap::new();
        assert_eq!(kinds(&none, vec![alloc("a", 5, |_| {})]), ["run"]);
        assert_eq!(kinds(&none, vec![alloc("a", 5, stopped)]), ["gone"]);
        assert_eq!(kinds(&none, vec![alloc("a", 5, lost)]), Vec::<&str>::new());
        assert_eq!(kinds(&known(false), vec![alloc("a", 6, |_| {})]), ["update"]);
        assert_eq!(kinds(&known(false), vec![alloc("a", 5, |_| {})]), Vec::<&str>::new());
        assert_eq!(kinds(&known(false), vec![alloc("a", 4, |_| {})]), ["update"], "a snapshot restore brought back an older index");
        assert_eq!(kinds(&known(false), vec![alloc("a", 6, stopped)]), ["stop"]);
        assert_eq!(kinds(&known(false), vec![alloc("a", 6, lost)]), ["stop"]);
        assert_eq!(kinds(&known(true), vec![alloc("a", 6, stopped)]), Vec::<&str>::new());
        assert_eq!(kinds(&known(true), vec![alloc("a", 6, |a| a.desired_transition.retain = true)]), ["retain"]);
        assert_eq!(kinds(&known(true), vec![]), ["forget"]);
    }

    #[test]
    fn a_lagging_server_does_not_purge_a_finished_allocation() {
        let ops = |index| reconcile(&known(true), Desired { index, ..Desired::default() });
        assert_eq!((ops(4), ops(5)), (vec![], vec![AllocOp::Purge("a".into())]));
    }

    #[test]
    fn stops_come_before_runs() {
        let order = kinds(&known(false), vec![alloc("b", 6, |_| {}), alloc("a", 6, stopped)]);
        assert_eq!(order, ["stop", "run"]);
    }

    #[test]
    fn allocations_are_due_after_their_disconnect_limit() {
        let at = |s| Timestamp(1).plus(Nanos::from_secs(s));
        let limits = BTreeMap::from([("a".into(), Nanos::from_secs(10)), ("b".into(), Nanos::from_secs(30))]);
        let ids = |ids: &[&str]| ids.iter().map(|id| AllocId::from(*id)).collect::<BTreeSet<_>>();
        assert_eq!(due_after_disconnect(&limits, at(0), at(9)), (ids(&[]), Some(at(10))));
        assert_eq!(due_after_disconnect(&limits, at(0), at(10)), (ids(&["a"]), Some(at(30))));
        assert_eq!(due_after_disconnect(&limits, at(0), at(31)), (ids(&["a", "b"]), None));
        assert_eq!(due_after_disconnect(&limits, at(25), at(31)), (ids(&[]), Some(at(35))), "a server was reached meanwhile");
        assert_eq!(due_after_disconnect(&BTreeMap::new(), at(0), at(9)), (ids(&[]), None));
    }
}
