//! Sets of operations, and pauses.

use super::{act, advance, backup, change, data, data_node, database, named, restore, running, settle, start};
use crate::support::World;
use floe_model::volume_operation::{OperationPhase, PAUSE_ATTRIBUTE};
use floe_state::versions;
use floe_state::{
    Outcome,
    volume_operations::{Advance, DataChange, HoldAction},
};

#[test]
fn sets_and_pauses_wait_for_their_cluster_version() {
    for (version, is_capable, pauses) in [
        (versions::VOLUME_SETS_SINCE - 1, true, false),
        (versions::VOLUME_SETS_SINCE, false, false),
        (versions::VOLUME_SETS_SINCE, true, true),
    ] {
        let (mut w, mut node) = (World::at(version, 0), data_node(1));
        node.attributes.extend(is_capable.then(|| (PAUSE_ATTRIBUTE.to_owned(), "true".to_owned())));
        w.add_node(node);
        w.register(&database());
        settle(&mut w);
        let id = start(&mut w, backup(data(1))).unwrap();
        act(&mut w, &id, HoldAction::Hold).unwrap();
        let alloc = w.state.running_users(&data(1).key()).next().unwrap();
        assert_eq!((alloc.is_server_terminal(), alloc.desired_transition.pause.is_empty()), (!pauses, !pauses), "{version} {is_capable}");
        act(&mut w, &id, HoldAction::Lift).unwrap();
        assert!(w.state.allocs().all(|alloc| alloc.desired_transition.pause.is_empty()));
    }
}

#[test]
fn a_set_commits_in_one_entry_or_not_at_all() {
    for is_cancelled in [false, true] {
        let mut w = running(&database());
        let set = DataChange::start(vec![restore(data(1), data(1)), restore(named(1), named(1))], false);
        let Ok(Outcome::Id(first)) = change(&mut w, set) else { panic!("the set was refused") };
        let second = w.state.data_operations().find(|operation| operation.is_follower()).unwrap().id.clone();
        [&first, &second].into_iter().for_each(|id| act(&mut w, id, HoldAction::Hold).unwrap());
        settle(&mut w);
        assert!(act(&mut w, &first, HoldAction::Commit).unwrap_err().contains("not in place"));
        advance(&mut w, &second, Advance { to: OperationPhase::Commit, ..Advance::default() }).unwrap();
        if is_cancelled {
            change(&mut w, DataChange::Cancel { id: second }).unwrap();
        }
        assert_eq!(act(&mut w, &first, HoldAction::Commit).is_err(), is_cancelled);
        assert!(w.state.data_operations().all(|op| (op.is_committed, op.is_cancel_requested) == (!is_cancelled, is_cancelled)));
    }
}
