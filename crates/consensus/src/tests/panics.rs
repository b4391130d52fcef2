//! An entry that panics has no visible effects, blocks all later entries, and is reported as the stop reason.

use super::register_node;
use crate::{
    StopReason, codec,
    divergence::{DIGEST_CHECK_INTERVAL, DigestCheck},
    encoded_command::{EncodedCommand, PreparedCommand},
    machine::{LoadedSnapshot, Machine},
    publish,
    raft_types::{Entry, Payload, RaftSnapshotBuilder, RaftStateMachine, log_id},
    stop::StopCell,
};
use floe_state::{Stamp, State};
use floe_store::{
    LogRecord, Position, SnapshotStore,
    fake_disk::{Dir, Fault},
};
use futures::stream;
use std::sync::Arc;

fn entry(index: u64, id: &str) -> Entry {
    let command = EncodedCommand::new(Stamp::default(), &PreparedCommand::new(register_node(id)).unwrap()).unwrap();
    Entry { log_id: log_id(Position { term: 1, index }), payload: Payload::Normal(command) }
}

#[tokio::test]
async fn panic_in_apply_stops_the_server_and_publishes_nothing() {
    let snapshots = SnapshotStore::open_in(Arc::new(Dir::new(Fault::None))).unwrap();
    let stop = StopCell::new();
    let (publisher, published) = publish::channel(State::default());
    let mut machine = Machine::new(
        LoadedSnapshot::load(&snapshots).unwrap(),
        snapshots,
        publisher,
        stop.clone(),
        DigestCheck::new("one".to_owned().into(), DIGEST_CHECK_INTERVAL),
    );
    machine.apply = |state, index, command| {
        let applied = state.apply(index, command);
        assert!(index != 3, "three is too many");
        applied
    };
    let batch = |entries: Vec<Entry>| stream::iter(entries.into_iter().map(|e| Ok((e, None))));
    machine.apply(batch(vec![entry(1, "a")])).await.unwrap();
    let error = machine.apply(batch(vec![entry(2, "b"), entry(3, "c"), entry(4, "d")])).await.unwrap_err();
    assert!(error.to_string().contains("three is too many"), "{error}");
    let Some(StopReason::Failed(reason)) = stop.get() else { panic!("the server did not stop") };
    assert!(reason.contains("entry 3") && reason.contains("register-node"), "{reason}");
    machine.apply(batch(vec![entry(4, "d")])).await.unwrap_err();
    let view = published.view();
    assert_eq!((view.log_index(), view.nodes().count()), (1, 1), "the view stays before the batch");
    assert!(machine.get_snapshot_builder().await.build_snapshot().await.is_err(), "a partially updated state is never snapshotted");
}

#[test]
fn entry_from_newer_build_is_reported_as_such() {
    let record = |payload: Vec<u8>| LogRecord { position: Position { term: 1, index: 7 }, payload: payload.into() };
    let assert_newer = |text: String| assert!(text.contains("entry 7") && text.contains("newer version"), "{text}");
    for payload in [vec![9], vec![2, 0xc1]] {
        assert_newer(codec::decode_entry(&record(payload)).unwrap_err().to_string());
    }
    let Payload::Normal(command) = codec::decode_entry(&record(vec![1, 0x81, 0xa1, b'x', 1])).unwrap().payload else {
        panic!("no command")
    };
    assert_newer(command.decode(7).unwrap_err().to_string());
    let good = codec::encode_entry(&entry(7, "n")).unwrap();
    assert_eq!(codec::decode_entry(&good).unwrap(), entry(7, "n"));
}
