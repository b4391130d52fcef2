//! Acknowledged writes survive any crash.

use crate::{
    agent::Agent,
    api::{id, text},
    cluster::{leader, three_servers_with, wait_voters},
    http::Request,
    job::{Job, service},
    load::WriteLoad,
    world::{eventually, world},
};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant, SystemTime},
};

/// Number of times the agent is killed.
const ROUNDS: usize = 12;
/// Number of concurrent job submitters.
const CLIENTS: usize = 3;
/// One in this many jobs has a task.
const TASK_INTERVAL: usize = 8;

/// Minimum number of leader kills. `FLOE_LEADER_KILLS` overrides it.
fn leader_kills() -> usize {
    std::env::var("FLOE_LEADER_KILLS").map_or(25, |count| count.parse().expect("FLOE_LEADER_KILLS is a number"))
}
/// Minimum duration of the leader-kill loop.
const MIN_KILL_DURATION: Duration = Duration::from_secs(60);

/// The highest acknowledged revision of each job, by job ID. The revision is a counter in the job's `Meta.edition`.
type Acknowledged = Mutex<BTreeMap<String, u64>>;

fn job(number: usize, revision: u64) -> Job {
    let count = usize::from(number.is_multiple_of(TASK_INTERVAL));
    service(&format!("j{number}"), "exec sleep 10000").copies(count).set(|j| j["Meta"] = json!({ "edition": revision.to_string() }))
}

/// Registers new jobs, alternating with in-place updates of earlier jobs.
fn submit(agent: &Agent, next: &AtomicUsize, acknowledged: &Acknowledged, stop: &AtomicBool) {
    let mut sent = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let number = next.fetch_add(1, Ordering::Relaxed);
        sent.push(number);
        let earlier = sent[sent.len() / 2];
        for number in [number, earlier] {
            let revision = acknowledged.lock().unwrap().get(&format!("j{number}")).map_or(0, |e| e + 1);
            let job = job(number, revision);
            let body = json!({ "Job": job.json() }).to_string();
            match Request::new("POST", "/v1/jobs").body(body).send(agent.http()) {
                Ok(response) if response.status() == 200 => {
                    let mut acknowledged = acknowledged.lock().unwrap();
                    let highest = acknowledged.entry(job.id().to_owned()).or_default();
                    *highest = revision.max(*highest);
                }
                Ok(response) => assert!(response.status() >= 500, "{}: {}", response.status(), response.text()),
                // Interrupted by the kill: the write may or may not have been applied.
                Err(_) => return,
            }
        }
    }
}

/// A pseudo-random delay between 2 ms and about 600 ms.
fn random_delay() -> Duration {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    Duration::from_micros(u64::from(now.subsec_nanos()) / 7 % 600_000 + 2_000)
}

#[test]
fn random_kills_lose_no_acknowledged_write() {
    world(|world| {
        let agent = world.start_agent("n1");
        let (next, acknowledged) = (AtomicUsize::new(0), Acknowledged::default());
        for round in 0..ROUNDS {
            let (stop, earlier) = (AtomicBool::new(false), acknowledged.lock().unwrap().len());
            thread::scope(|scope| {
                for _ in 0..CLIENTS {
                    scope.spawn(|| submit(&agent, &next, &acknowledged, &stop));
                }
                // The clients must also be stopped if this fails.
                let is_writing = || (acknowledged.lock().unwrap().len() > earlier).then_some(());
                let has_written = catch_unwind(AssertUnwindSafe(|| eventually("a new job is acknowledged", is_writing))).is_ok();
                // This sleep picks the time of the kill. It does not wait for a condition.
                thread::sleep(random_delay());
                agent.kill();
                stop.store(true, Ordering::Relaxed);
                assert!(has_written, "round {round}: no job was acknowledged");
            });
            agent.start();
            let stored: BTreeMap<String, u64> =
                agent.api().get("/v1/jobs?meta=true").as_array().unwrap().iter().map(id_and_revision).collect();
            for (id, revision) in acknowledged.lock().unwrap().iter() {
                let found = stored.get(id);
                assert!(found.is_some_and(|f| f >= revision), "round {round}: job {id} was acknowledged with {revision}, found {found:?}");
            }
        }
        assert_each_task_runs_once(&agent);
    });
}

fn id_and_revision(job: &serde_json::Value) -> (String, u64) {
    (id(job), text(&job["Meta"]["edition"]).parse().unwrap_or_else(|_| panic!("no edition in {job}")))
}

/// Checks that each job with a task has exactly one running allocation, and that no other task is running.
fn assert_each_task_runs_once(agent: &Agent) {
    let api = agent.api();
    let expected = api
        .get("/v1/jobs")
        .as_array()
        .unwrap()
        .iter()
        .filter(|j| j["ID"].as_str().unwrap()[1..].parse::<usize>().unwrap() % TASK_INTERVAL == 0)
        .count();
    let shims = || -> BTreeSet<String> {
        let entries = std::fs::read_dir(agent.data().join("client/shims")).unwrap();
        entries.flatten().map(|e| e.file_name().into_string().unwrap()).collect()
    };
    // The last status updates may still be in flight, so poll until allocations and shims match.
    let running = || -> BTreeSet<String> {
        let allocs = api.get("/v1/allocations");
        allocs.as_array().unwrap().iter().filter(|a| a["ClientStatus"] == "running").map(|a| format!("{}.t", id(a))).collect()
    };
    let settled = || running().len() == expected && running() == shims();
    let result = catch_unwind(AssertUnwindSafe(|| eventually("one task and one shim for each job", || settled().then_some(()))));
    if result.is_err() {
        for mismatch in shims().symmetric_difference(&running()) {
            eprintln!("{mismatch}: {:#}", api.alloc(mismatch.trim_end_matches(".t")));
        }
        panic!("{expected} jobs need a task, but {} allocations are running and {} have a shim", running().len(), shims().len());
    }
}

mod slow {
    use super::*;

    #[test]
    fn repeated_leader_kills_lose_no_acknowledged_write() {
        world(|world| {
            // Longer election timeouts, so that a busy machine holds an election only when a server is really down.
            let servers = three_servers_with(world, |c| c["server"]["raft_multiplier"] = json!(3));
            let load = WriteLoad::default();
            servers.iter().for_each(|server| load.add(server));
            let (started, mut kills) = (Instant::now(), 0);
            load.during(|| {
                while kills < leader_kills() || started.elapsed() < MIN_KILL_DURATION {
                    load.wait_acked(&format!("after {kills} kills"));
                    let victim = leader(&servers, &servers[kills % servers.len()]);
                    victim.kill();
                    kills += 1;
                    // Every second killed leader restarts only after another server has taken over. In the other rounds it restarts at once and
                    // may be re-elected.
                    if kills.is_multiple_of(2) {
                        load.wait_acked(&format!("without {}", victim.name()));
                    }
                    victim.launch();
                }
                load.wait_acked_by_all("after the last kill");
            });
            eprintln!("the leader was killed {kills} times in {:?}", started.elapsed());
            for server in &servers {
                wait_voters(server, &["s1", "s2", "s3"]);
                load.check(server);
            }
        });
    }
}
