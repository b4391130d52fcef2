//! Tests of running forwarders: journal outages, reconfiguration and shutdown.

#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use super::*;
use crate::{config::Sink, table::tests::FakeAllocations};
use tokio::net::UnixDatagram;

const TIMEOUT: Duration = Duration::from_secs(60);

fn messages(path: &std::path::Path) -> Vec<String> {
    let text = fs::read_to_string(path).unwrap_or_default();
    let message = |line: &str| serde_json::from_str::<serde_json::Value>(line).unwrap()["message"].as_str().unwrap().to_owned();
    text.lines().map(message).collect()
}

#[tokio::test]
async fn lines_written_during_an_outage_are_delivered_later() {
    let fake = FakeAllocations::new();
    let (socket, checkpoint_dir) = (fake.dir.path().join("journal"), fake.dir.path().join("positions"));
    let forwarders = Forwarders::new(Arc::new(fake.clone()), checkpoint_dir.clone());
    let config = Config { sink: Sink::Journald { socket: socket.clone() }, labels: BTreeMap::new() };
    fake.set("a", false);
    fake.write("a", 0, "first\n");
    forwarders.configure(&[("j".to_owned(), config)].into());
    let mut progress = forwarders.running.lock()["j"].progress.clone();
    tokio::time::timeout(TIMEOUT, progress.wait_for(|p| p.status.problem.is_some())).await.unwrap().unwrap();
    fake.write("a", 0, "second");
    fake.set("a", true);
    assert!(!forwarders.wait_until_sent(&["a".into()], Duration::from_millis(10)).await);
    let journal = UnixDatagram::bind(&socket).unwrap();
    assert!(forwarders.wait_until_sent(&["a".into()], TIMEOUT).await);
    for text in ["first", "second"] {
        let mut buffer = vec![0; 4096];
        let length = journal.recv(&mut buffer).await.unwrap();
        assert!(String::from_utf8_lossy(&buffer[..length]).contains(text), "{text}");
    }
    let status = forwarders.status();
    assert_eq!((status[0].sent_lines, status[0].lost_bytes, &status[0].problem), (2, 0, &None));
    forwarders.stop().await;
    assert!(checkpoint_dir.join("j.json").exists() && forwarders.status().is_empty());
}

#[tokio::test]
async fn reconfiguration_does_not_repeat_lines() {
    let fake = FakeAllocations::new();
    let forwarders = Forwarders::new(Arc::new(fake.clone()), fake.dir.path().join("positions"));
    let path = |name: &str| fake.dir.path().join(name);
    let config =
        |name: &str| Config { sink: Sink::File { path: path(name), max_files: 2, max_file_bytes: 1 << 20 }, labels: BTreeMap::new() };
    fake.set("a", false);
    fake.write("a", 0, "one\n");
    forwarders.configure(&[("f".to_owned(), config("old"))].into());
    let mut progress = forwarders.running.lock()["f"].progress.clone();
    tokio::time::timeout(TIMEOUT, progress.wait_for(|p| p.status.sent_lines == 1)).await.unwrap().unwrap();
    forwarders.configure(&[("f".to_owned(), config("new"))].into());
    fake.write("a", 0, "two\n");
    fake.set("a", true);
    assert!(forwarders.wait_until_sent(&["a".into()], TIMEOUT).await);
    assert_eq!((messages(&path("old")), messages(&path("new"))), (vec!["one".to_owned()], vec!["two".to_owned()]));
    forwarders.configure(&BTreeMap::new());
    assert!(forwarders.status().is_empty() && forwarders.wait_until_sent(&["b".into()], Duration::ZERO).await);
}
