//! Sends `kill -9` to real processes at random times. Acknowledged writes must survive, and the state must match a replay of the log.

use crate::support::*;
use floe_consensus::{Config, Consensus};
use floe_store::fake_disk::SeededRng;
use std::{
    io::{BufRead, BufReader, Write},
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

const ROUNDS: u64 = 20;
const PROPOSERS: u64 = 8;
/// Exclusive upper bound of the random number of acknowledgements before the kill.
const MAX_ACKS: u64 = 80;
/// A child that is not killed exits by itself after this time.
const MAX_LIFETIME: Duration = Duration::from_secs(60);
const DIR_VAR: &str = "FLOE_KILL_TEST_FOLDER";
const ROUND_VAR: &str = "FLOE_KILL_TEST_ROUND";

/// Snapshots often, so that some kills interrupt one, but keeps the whole log for replay.
fn kill_config(dir: &Path) -> Config {
    Config { snapshot_entries: 30, log_entries_kept: 1 << 40, ..config(dir) }
}

/// The child process that gets killed. Not a standalone test: [`acknowledged_writes_survive_kill_9`] runs it.
#[test]
#[ignore = "played by another test: acknowledged_writes_survive_kill_9"]
fn child() {
    let dir = std::env::var(DIR_VAR).expect("only acknowledged_writes_survive_kill_9 runs this");
    let round = std::env::var(ROUND_VAR).unwrap();
    // Do not leak this process if the parent dies or hangs.
    std::thread::spawn(|| {
        std::thread::sleep(MAX_LIFETIME);
        std::process::exit(1);
    });
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let server = Consensus::open(kill_config(Path::new(&dir))).await.unwrap();
        let proposers = (0..PROPOSERS).map(|proposer| {
            let (server, round) = (server.clone(), round.clone());
            tokio::spawn(async move {
                for n in 0..u64::MAX {
                    let id = format!("{round}.{proposer}.{n}");
                    let done = server.propose(register_node(&id)).await.unwrap();
                    let line = format!("ack {} {id}\n", done.index);
                    std::io::stdout().lock().write_all(line.as_bytes()).unwrap();
                }
            })
        });
        futures::future::join_all(proposers).await;
    });
}

/// Runs a child, kills it after `kill_after` acknowledgements and returns all acknowledgements as (index, node ID) pairs.
fn run_and_kill(dir: &Path, round: u64, kill_after: u64) -> Vec<(u64, String)> {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["kill::child", "--exact", "--ignored", "--nocapture", "--test-threads=1"])
        .env(DIR_VAR, dir)
        .env(ROUND_VAR, round.to_string())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut acknowledged = Vec::new();
    let mut is_killed = false;
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        let line = line.unwrap();
        // Skip a line that the kill truncated. A complete line ends in a three-part ID.
        let mut fields = line.split_once("ack ").map_or("", |(_, rest)| rest).split(' ');
        if let (Some(Ok(index)), Some(id)) = (fields.next().map(str::parse), fields.next())
            && id.split('.').count() == 3
        {
            acknowledged.push((index, id.to_owned()));
        }
        if !is_killed && acknowledged.len() as u64 >= kill_after {
            child.kill().unwrap();
            is_killed = true;
        }
    }
    let status = child.wait().unwrap();
    assert!(is_killed && !status.success(), "the child exited before it was killed: {status}");
    // Drop the last acknowledgement, whose line may have lost trailing digits.
    acknowledged.pop();
    acknowledged
}

#[test]
fn acknowledged_writes_survive_kill_9() {
    let dir = tempfile::tempdir().unwrap();
    let mut rng = SeededRng::new(20_261_122);
    let mut all = Vec::new();
    let mut snapshots = 0;
    for round in 0..ROUNDS {
        let kill_after = 2 + rng.below(MAX_ACKS);
        all.extend(run_and_kill(dir.path(), round, kill_after));
        snapshots += verify_after_kill(dir.path(), &all, round);
    }
    assert!(all.len() as u64 > ROUNDS * 10, "only {} writes were acknowledged", all.len());
    assert!(snapshots > 0, "no round started from a snapshot");
}

/// Reopens and verifies the killed process's data. Returns 1 if there was a snapshot, otherwise 0.
fn verify_after_kill(dir: &Path, acknowledged: &[(u64, String)], round: u64) -> u64 {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let (view, snapshot) = runtime.block_on(async {
        let server = Consensus::open(kill_config(dir)).await.unwrap();
        let found = (server.view(), server.status().snapshot.is_some());
        server.shutdown().await;
        found
    });
    for (index, id) in acknowledged {
        let node = view.node(&id.as_str().into()).unwrap_or_else(|| panic!("round {round}: {id}, acknowledged at {index}, is lost"));
        assert_eq!(node.create_index, *index, "round {round}: {id}");
    }
    drop(runtime);
    let records: Vec<_> = read_log(dir).into_iter().filter(|r| r.index() <= view.index()).collect();
    assert_eq!(hash(&replay(&records)), hash(&view), "round {round}: the state differs from a replay of the log");
    u64::from(snapshot)
}
