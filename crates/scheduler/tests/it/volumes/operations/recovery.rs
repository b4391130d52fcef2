//! Volumes after the loss of their node, and after the restore of a cluster snapshot.

use super::{
    assert_refused, backup, change, data, data_node, database, finish, hold, moving, named, named_database, restore, run_to_end, running,
    settle, start,
};
use crate::{support::World, volumes::volume_job};
use floe_model::{
    Node, NodeStatus,
    volume_operation::{HoldReason, VolumeRef},
};
use floe_state::{
    Command, Digest, Outcome,
    archive::{self, Origin},
    host_volumes::HostVolumeChange,
    restore::{Restore, StageRestore},
    volume_operations::DataChange,
};

pub(super) fn snapshot(w: &World) -> Vec<u8> {
    archive::encode(&w.state, Origin::default()).unwrap()
}

pub(super) fn restore_snapshot(w: &mut World, bytes: &[u8]) {
    let id = format!("restore {}", w.state.index());
    w.run(Command::StageRestore(StageRestore { id: id.clone(), total: bytes.len() as u64, at: 0, bytes: bytes.into() }));
    let restore =
        Restore { id, cluster_id: String::new(), cluster_version: 1, digest: Digest::default(), force: true, keeps_tokens: false };
    assert!(matches!(w.run(Command::Restore(restore)), Outcome::Restored(_)));
}

/// Lets `n9` join under the name of `n1`, which is down.
fn reinstall(w: &mut World) {
    w.set_node_status("n1", NodeStatus::Down);
    w.add_node(Node { name: "node-1".to_owned(), ..data_node(9) });
}

fn revoke(w: &mut World) {
    w.run(Command::RefuseClient { id: "n1".to_owned() });
}

fn on_new_node(volume: VolumeRef) -> VolumeRef {
    VolumeRef { node_id: "n9".into(), ..volume }
}

#[test]
fn a_job_with_backups_waits_for_its_data_on_a_node_of_the_same_name() {
    let by_restore: fn(&mut World, VolumeRef) = |w, volume| run_to_end(w, restore(volume.clone(), volume));
    let by_release: fn(&mut World, VolumeRef) = |w, volume| drop(change(w, DataChange::Release(volume)).unwrap());
    let by_giving_up: fn(&mut World, VolumeRef) = |w, _| {
        let id = w.state.volume_claims().next().unwrap().id.clone();
        w.run(Command::HostVolume(Box::new(HostVolumeChange::DeleteClaim { id })));
    };
    for (job, volume) in [(database(), on_new_node(data(1))), (named_database(), on_new_node(named(1)))] {
        for end_wait in [by_restore, by_release, by_giving_up] {
            let mut w = running(&job);
            reinstall(&mut w);
            revoke(&mut w);
            assert_eq!(settle(&mut w), "");
            assert!(w.log.contains("waits for its data"), "{}", w.log);
            assert_refused(start(&mut w, backup(volume.clone())), "waits for its data");
            let failing = start(&mut w, restore(volume.clone(), volume.clone())).unwrap();
            finish(&mut w, &failing, Some("wrong password"));
            assert_eq!(settle(&mut w), "");
            end_wait(&mut w, volume.clone());
            assert_eq!(settle(&mut w), "n9", "{}", w.log);
        }
    }
}

#[test]
fn without_a_policy_only_a_volume_with_a_backup_waits() {
    for (has_backup, expected) in [(false, "n9"), (true, "")] {
        let mut w = running(&volume_job(1, false));
        if has_backup {
            let id = start(&mut w, backup(data(1))).unwrap();
            finish(&mut w, &id, None);
        }
        reinstall(&mut w);
        revoke(&mut w);
        assert_eq!(settle(&mut w), expected);
    }
}

#[test]
fn a_restore_takes_the_claims_of_a_lost_node() {
    for is_purged in [false, true] {
        let mut w = running(&database());
        reinstall(&mut w);
        assert_eq!(settle(&mut w), "");
        if is_purged {
            assert_eq!(w.run(Command::DeleteNodes { ids: vec!["n1".into()] }), Outcome::Evals(Vec::new()));
        }
        run_to_end(&mut w, restore(data(1), on_new_node(data(1))));
        assert_eq!(settle(&mut w), "n9");
        assert_refused(start(&mut w, restore(data(1), data(2))), "is a stale copy");
        // The old node's hold must not pass to the node that has the live data.
        revoke(&mut w);
        assert_eq!((settle(&mut w).as_str(), w.state.volume_holds().count()), ("n9", 0));
    }
}

#[test]
fn a_stale_copy_stays_held_when_its_node_is_reset() {
    let mut w = running(&database());
    run_to_end(&mut w, moving(data(1), data(2)));
    reinstall(&mut w);
    revoke(&mut w);
    assert_eq!(hold(&w, &on_new_node(data(1))), Some(HoldReason::Moved));
}

#[test]
fn a_snapshot_from_before_a_move_does_not_start_the_job_on_the_source() {
    for is_deleted in [false, true] {
        let mut w = running(&database());
        let before_move = snapshot(&w);
        run_to_end(&mut w, moving(data(1), data(2)));
        assert_eq!(settle(&mut w), "n2");
        if is_deleted {
            change(&mut w, DataChange::Deleted(data(1))).unwrap();
        }
        restore_snapshot(&mut w, &before_move);
        assert!(w.live_allocs("web").is_empty(), "the entry that restores the allocation also stops it");
        assert_eq!((settle(&mut w).as_str(), hold(&w, &data(1))), ("n2", (!is_deleted).then_some(HoldReason::Moved)));
    }
}

#[test]
fn a_snapshot_has_the_lasting_holds_and_no_operation() {
    let mut w = running(&database());
    let id = start(&mut w, moving(data(1), data(2))).unwrap();
    let during_move = snapshot(&w);
    super::complete(&mut w, &id);
    let after_move = snapshot(&w);
    for (bytes, node, source_hold) in [(&during_move, "n1", None), (&after_move, "n2", Some(HoldReason::Moved))] {
        let mut new = World::default().seeded(1).upgraded();
        restore_snapshot(&mut new, bytes);
        assert_eq!((settle(&mut new).as_str(), hold(&new, &data(1)), hold(&new, &data(2))), (node, source_hold, None));
        assert_eq!(new.state.data_operations().count(), 0);
    }

    // In the same cluster, a hold that has ended since stays ended.
    change(&mut w, DataChange::Deleted(data(1))).unwrap();
    run_to_end(&mut w, moving(data(2), data(1)));
    restore_snapshot(&mut w, &after_move);
    assert_eq!((settle(&mut w).as_str(), hold(&w, &data(1)), hold(&w, &data(2))), ("n1", None, Some(HoldReason::Moved)));
}
