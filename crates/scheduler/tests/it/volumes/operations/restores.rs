//! Which backup a restore reads, and what it replaces.

use super::{data_node, named, named_database, running, settle};
use crate::support::World;
use floe_control::volumes::restore::{self, Wish};
use floe_control::volumes::select::Selector;
use floe_model::{
    NodeStatus, Timestamp,
    volume_backup::{BackupState, RESTIC_ATTRIBUTE, SavedVolume, VolumeLabels},
    volume_operation::VolumeSet,
};

fn backup(id: &str, name: &str, node: usize) -> SavedVolume {
    let at = named(node);
    let labels = VolumeLabels {
        namespace: "default".to_owned(),
        is_named: true,
        name: name.to_owned(),
        node_name: at.node_name,
        node_id: at.node_id.to_string(),
        ..VolumeLabels::default()
    };
    SavedVolume { id: id.to_owned(), time: Timestamp(1), state: BackupState::Complete, labels }
}

fn in_set(mut backup: SavedVolume, set: &str) -> SavedVolume {
    backup.labels.set = Some(VolumeSet { id: set.to_owned(), size: 2 });
    backup
}

/// The named volume `data` is on `n1`, and both nodes can restore.
fn world() -> World {
    let mut w = running(&named_database());
    for number in [1, 2] {
        let mut node = data_node(number);
        node.attributes.insert(RESTIC_ATTRIBUTE.to_owned(), "0.18".to_owned());
        w.add_node(node);
    }
    settle(&mut w);
    w
}

fn wish(change: impl FnOnce(&mut Wish)) -> Wish {
    let mut wish = Wish { volume: Selector { name: "data".to_owned(), ..Selector::default() }, ..Wish::default() };
    change(&mut wish);
    wish
}

/// As in `b2 in place data@n1`, for each volume of the restore.
fn plan(w: &World, wish: Wish, backups: &[SavedVolume]) -> Result<String, String> {
    let namespace = "default".into();
    let named = restore::choose_parts(&w.state, &namespace, vec![wish], backups, w.now).map_err(|error| error.to_string())?;
    let unnamed = restore::unnamed_parts(&named, backups).map_err(|error| error.to_string())?;
    let mut lines = Vec::new();
    for part in named.iter().chain(&unnamed) {
        let restore::Planned { operation, target, .. } = restore::plan(&w.state, &namespace, part).map_err(|error| error.to_string())?;
        let effect = match (operation.takes_over, operation.is_in_place()) {
            (true, _) => "takes over",
            (_, true) if restore::may_overwrite(&w.state, &part.0, &operation) => "overwrites",
            (_, true) => "needs empty",
            _ => "copies to",
        };
        lines.push(format!("{} {effect} {}@{}", operation.snapshot_id, target.name, target.node_id));
    }
    Ok(lines.join(", "))
}

#[track_caller]
fn assert_plans(w: &World, table: Vec<(Wish, Vec<SavedVolume>, Result<&str, &str>)>) {
    for (wish, backups, expected) in table {
        match (plan(w, wish.clone(), &backups), expected) {
            (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{wish:?}"),
            (Err(found), Err(part)) => assert!(found.contains(part), "{wish:?}: {found}"),
            (found, _) => panic!("{wish:?}: {found:?}, expected {expected:?}"),
        }
    }
}

#[test]
fn each_request_has_its_backup_and_its_effect() {
    let two = || vec![backup("b1", "data", 1), backup("b2", "data", 1)];
    let in_place = || wish(|wish| wish.in_place = true);
    let later = |state| [two(), vec![SavedVolume { state, ..backup("b3", "data", 1) }]].concat();
    let future = [two(), vec![SavedVolume { time: Timestamp(i64::MAX), ..backup("b3", "data", 1) }]].concat();
    let set = || vec![in_set(backup("b1", "data", 1), "s"), in_set(backup("f1", "files", 1), "s"), in_set(backup("b2", "data", 1), "t")];
    let with = |base: Wish, id: &str, name: &str, node: &str| Wish {
        snapshot_id: id.into(),
        target_name: name.into(),
        target_node: node.into(),
        ..base
    };
    let table = vec![
        (in_place(), two(), Ok("b2 overwrites data@n1")),
        (wish(|_| {}), two(), Ok("b2 needs empty data@n1")),
        (with(in_place(), "b1", "", ""), two(), Ok("b1 overwrites data@n1")),
        (with(in_place(), "b", "", ""), two(), Err("matches several backups")),
        (with(in_place(), "c", "", ""), two(), Err("no backup")),
        (with(wish(|_| {}), "", "copy", ""), two(), Ok("b2 copies to copy@n1")),
        (with(wish(|_| {}), "", "a/b", ""), two(), Err("not a valid name")),
        (with(wish(|_| {}), "", "", "node-2"), two(), Ok("b2 copies to data@n2")),
        (with(in_place(), "", "", "node-2"), two(), Ok("b2 takes over data@n2")),
        (with(in_place(), "", "", "node-3"), two(), Err("not found")),
        (in_place(), later(BackupState::OnRequest), Ok("b2 overwrites data@n1")),
        (with(in_place(), "b3", "", ""), later(BackupState::OnRequest), Ok("b3 overwrites data@n1")),
        (in_place(), future, Ok("b2 overwrites data@n1")),
        (in_place(), vec![backup("b1", "data", 1), backup("b2", "data", 2)], Err("has backups from nodes")),
        (in_place(), vec![backup("b2", "data", 2)], Err("is another copy")),
        (in_place(), set(), Ok("b1 overwrites data@n1, f1 copies to files@n1")),
        (Wish { only: true, ..in_place() }, set(), Ok("b1 overwrites data@n1")),
        (with(in_place(), "b2", "", ""), set(), Err("is incomplete")),
    ];
    assert_plans(&world(), table);
}

#[test]
fn a_lost_nodes_volume_is_taken_over_only_on_a_named_node() {
    let mut w = world();
    w.set_node_status("n1", NodeStatus::Down);
    let one = || vec![backup("b1", "data", 1)];
    let table = vec![
        (wish(|_| {}), one(), Err("give the target node")),
        (wish(|wish| wish.target_node = "node-2".into()), one(), Ok("b1 takes over data@n2")),
        (wish(|wish| (wish.target_node, wish.target_name) = ("node-2".into(), "copy".into())), one(), Ok("b1 copies to copy@n2")),
    ];
    assert_plans(&w, table);
}

#[test]
fn the_last_backup_of_a_volume_outranks_those_of_a_deleted_one() {
    let mut w = world();
    let id = super::start(&mut w, super::backup(named(1))).unwrap();
    super::finish(&mut w, &id, None);
    let backups = vec![backup("old", "data", 2), backup("abc", "data", 1)];
    assert_plans(&w, vec![(wish(|wish| wish.in_place = true), backups, Ok("abc overwrites data@n1"))]);
}
