//! Linearizability of client operations while servers are killed, paused and partitioned.
//!
//! `FLOE_HISTORIES=50` runs 50 histories in a row, and `FLOE_HISTORIES_FIRST=7` starts at seed 7. The default is one history, with seed 0.
//! The seed determines the order of the faults and the clients' requests, but not process and network timing.

use crate::{
    agent::Agent,
    api::{Api, text},
    http::Request,
    job::service,
    keyring::kek,
    world::{
        World, eventually,
        hosts::{Host, heal, partition},
        world,
    },
};
use floe_history::{Completion, DEFAULT_STEPS, History, Operation, Register, RegisterInput, RegisterOutput, Verdict, check, check_each};
use nix::sys::signal::Signal;
use serde_json::json;
use std::{
    collections::BTreeMap,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

/// Number of concurrent clients.
const CLIENTS: u64 = 8;
/// Number of registers (keys that the clients read and write). They alternate between jobs and variables.
const REGISTERS: u64 = 6;
/// Prefix of the job names.
const JOB_PREFIX: &str = "job";
/// Duration of a fault: longer than an election.
const FAULT_DURATION: Duration = Duration::from_millis(1500);
/// Number of operations that must complete after a fault before the next is injected.
const OPS_AFTER_FAULT: usize = 150;
/// Minimum number of completed operations in a history.
const MIN_OPERATIONS: usize = 2_000;

/// Delay after a refused connection.
const RETRY_DELAY: Duration = Duration::from_millis(20);

type Input = RegisterInput<u64>;
type Output = RegisterOutput<u64>;
type SharedHistory = Mutex<History<(String, Input), Output>>;

/// A register as last read: its value, and the modify index that a compare-and-swap must pass.
#[derive(Clone, Copy, Default)]
struct Observed {
    value: Option<u64>,
    index: u64,
}

/// The outcome of an operation.
enum Outcome {
    Completed(Output),
    /// The operation definitely had no effect.
    Refused,
    Unknown,
}

/// A client, with its API connections and its last view of each register.
struct Client<'a> {
    number: u64,
    seed: u64,
    apis: Vec<Api>,
    history: &'a SharedHistory,
    /// Source of unique values to write.
    next: &'a AtomicU64,
    seen: BTreeMap<String, Observed>,
    step: u64,
}

impl Client<'_> {
    fn run(&mut self, stop: &AtomicBool) {
        while !stop.load(Ordering::Relaxed) {
            self.step += 1;
            // Each client picks registers, servers and operations in its own order.
            let random = mix(self.seed.wrapping_mul(CLIENTS).wrapping_add(self.number), self.step);
            let key = key(random % REGISTERS);
            // Mostly stick to one server, so that the clients do not all end up waiting on a partitioned one.
            let offset = if (random / 8).is_multiple_of(16) { random / 128 } else { 0 };
            let api = self.apis[usize::try_from(self.number + offset).unwrap() % self.apis.len()];
            let value = self.next.fetch_add(1, Ordering::Relaxed);
            // Occasionally delete a variable.
            let new = (is_job(&key) || !(random / 4096).is_multiple_of(4)).then_some(value);
            let input = match random / 1024 % 4 {
                0 => RegisterInput::Write(new),
                1 => RegisterInput::Swap { expected: self.seen.get(&key).copied().unwrap_or_default().value, new },
                _ => RegisterInput::Read,
            };
            self.execute(api, &key, input);
        }
    }

    fn execute(&mut self, api: Api, key: &str, input: Input) {
        let call = self.history.lock().unwrap().call(self.number, (key.to_owned(), input.clone()));
        let outcome = match &input {
            RegisterInput::Read => self.read(api, key),
            RegisterInput::Write(value) => send(api, &request(key, *value, None), &RegisterOutput::Written),
            RegisterInput::Swap { new, .. } => {
                let index = self.seen.get(key).copied().unwrap_or_default().index;
                send(api, &request(key, *new, Some(index)), &RegisterOutput::Swapped(true))
            }
        };
        let mut history = self.history.lock().unwrap();
        match outcome {
            Outcome::Completed(output) => history.complete(call, output),
            Outcome::Refused => history.discard(call),
            Outcome::Unknown => {}
        }
    }

    fn read(&mut self, api: Api, key: &str) -> Outcome {
        let path = if is_job(key) { format!("/v1/job/{key}") } else { format!("/v1/var/{key}") };
        let response = match api.try_send(&Request::get(&path)) {
            Ok(response) => response,
            Err(error) => return classify_error(&error),
        };
        let seen = match response.status() {
            200 => {
                let found = response.json();
                let (value, index) = if is_job(key) {
                    (&found["Meta"]["value"], &found["JobModifyIndex"])
                } else {
                    (&found["Items"]["value"], &found["ModifyIndex"])
                };
                Observed { value: Some(text(value).parse().unwrap()), index: index.as_u64().unwrap() }
            }
            404 => Observed::default(),
            _ => return Outcome::Unknown,
        };
        self.seen.insert(key.to_owned(), seen);
        Outcome::Completed(RegisterOutput::Read(seen.value))
    }
}

/// Hashes a seed and a step to a pseudo-random number.
pub(crate) fn mix(seed: u64, step: u64) -> u64 {
    let mut x = seed.wrapping_mul(0xd1b5_4a32_d192_ed03).wrapping_add(step.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (x ^ (x >> 31)) >> 16
}

/// Classifies a request that got no response. Backs off if the connection was refused.
fn classify_error(error: &io::Error) -> Outcome {
    if error.kind() == io::ErrorKind::ConnectionRefused {
        thread::sleep(RETRY_DELAY);
        return Outcome::Refused;
    }
    Outcome::Unknown
}

/// Stops the clients on drop, even if the test panics.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The name of a register.
fn key(number: u64) -> String {
    format!("{}-{number}", if number.is_multiple_of(2) { JOB_PREFIX } else { "variable" })
}

fn is_job(key: &str) -> bool {
    key.starts_with(JOB_PREFIX)
}

/// Builds a write request for a register: a job's metadata or a variable. A `value` of `None` deletes the variable. With `cas_index`, the
/// write applies only if the register still has that modify index.
fn request(key: &str, value: Option<u64>, cas_index: Option<u64>) -> Request {
    let cas = cas_index.map_or(String::new(), |index| format!("?cas={index}"));
    let Some(value) = value.map(|value| value.to_string()) else {
        return Request::new("DELETE", &format!("/v1/var/{key}{cas}"));
    };
    if is_job(key) {
        let job = service(key, "true").copies(0).set(|j| j["Meta"] = json!({ "value": value })).json().clone();
        let body = json!({ "Job": job, "EnforceIndex": cas_index.is_some(), "JobModifyIndex": cas_index.unwrap_or(0) });
        return Request::new("PUT", "/v1/jobs").body(body.to_string());
    }
    Request::new("PUT", &format!("/v1/var/{key}{cas}")).body(json!({ "Items": { "value": value } }).to_string())
}

fn send(api: Api, request: &Request, success: &Output) -> Outcome {
    let response = match api.try_send(request) {
        Ok(response) => response,
        Err(error) => return classify_error(&error),
    };
    let text = response.text();
    match response.status() {
        200 | 204 => Outcome::Completed(success.clone()),
        409 => Outcome::Completed(RegisterOutput::Swapped(false)),
        _ if text.contains("Enforcing job modify index") => Outcome::Completed(RegisterOutput::Swapped(false)),
        _ if text.contains("no cluster leader") => Outcome::Refused,
        // A restarted agent replaces its local token just after it has bound its port.
        403 if text == "ACL token not found" => Outcome::Refused,
        status => {
            assert!(status >= 500, "{status}: {text}");
            Outcome::Unknown
        }
    }
}

/// Starts three voters, each on its own host.
fn start_servers(world: &World) -> (Vec<Arc<Agent>>, Vec<Host>) {
    let hosts: Vec<Host> = (0..3).map(|_| world.host()).collect();
    let autopilot = json!({ "server_stabilization_time": "1s", "last_contact_threshold": "1s" });
    let keyring = json!({ "file": { "path": kek(world, "servers.kek") } });
    let mut servers: Vec<Arc<Agent>> = Vec::new();
    for host in &hosts {
        let builder = world.agent(&format!("s{}", servers.len() + 1)).on(*host).set(|c| {
            c["autopilot"] = autopilot.clone();
            c["keyring"] = keyring.clone();
        });
        let builder = if let Some(first) = servers.first() { builder.joins(first) } else { builder.server_only() };
        servers.push(builder.start());
    }
    eventually("there are three voters", || {
        let all = servers[0].api().try_get("/v1/operator/raft/configuration")?;
        (all["Servers"].as_array()?.iter().filter(|m| m["Voter"] == true).count() == 3).then_some(())
    });
    // Variable writes are rejected until a root key is active.
    eventually("there is a root key", || {
        let keys = servers[0].api().try_get("/v1/operator/keyring/keys")?;
        keys.as_array()?.iter().any(|key| key["State"] == "active" && key["Closed"] == "").then_some(())
    });
    (servers, hosts)
}

fn leader(servers: &[Arc<Agent>]) -> usize {
    let find = |server: &Agent| -> Option<usize> {
        let all = server.api().try_get("/v1/operator/raft/configuration?stale")?;
        let found = all["Servers"].as_array()?.iter().find(|m| m["Leader"] == true)?.clone();
        servers.iter().position(|s| s.name() == text(&found["Node"]))
    };
    eventually("there is a leader", || servers.iter().find_map(|s| find(s)))
}

/// A fault to inject into the servers.
#[derive(Clone, Copy, Debug)]
enum Fault {
    KillLeader,
    KillFollower,
    PauseLeader,
    PauseFollower,
    IsolateLeader,
    IsolateFollower,
    /// The leader can send but not receive.
    DropLeaderInbound,
    /// The leader can receive but not send.
    DropLeaderOutbound,
    /// The leader and one follower cannot reach each other. The third server reaches both.
    Bridge,
    KillAll,
}

const FAULTS: [Fault; 10] = [
    Fault::IsolateLeader,
    Fault::KillLeader,
    Fault::PauseLeader,
    Fault::DropLeaderInbound,
    Fault::Bridge,
    Fault::KillFollower,
    Fault::DropLeaderOutbound,
    Fault::IsolateFollower,
    Fault::PauseFollower,
    Fault::KillAll,
];

/// Injects a fault, waits, and heals it.
fn inject(fault: Fault, servers: &[Arc<Agent>], hosts: &[Host]) {
    let leader_index = leader(servers);
    let (follower, third) = ((leader_index + 1) % 3, (leader_index + 2) % 3);
    let links = |target: usize| (0..3).filter(|other| *other != target).map(|other| (hosts[target], hosts[other])).collect::<Vec<_>>();
    // These sleeps set the duration of the fault. They do not wait for a condition.
    let kill = |target: &[usize]| {
        target.iter().for_each(|n| servers[*n].kill());
        thread::sleep(FAULT_DURATION);
        target.iter().for_each(|n| servers[*n].launch());
    };
    let pause = |target: usize| {
        servers[target].signal(Signal::SIGSTOP);
        thread::sleep(FAULT_DURATION);
        servers[target].signal(Signal::SIGCONT);
    };
    let partition = |links: &[(Host, Host)]| {
        partition(hosts, links);
        thread::sleep(FAULT_DURATION);
    };
    match fault {
        Fault::KillLeader => kill(&[leader_index]),
        Fault::KillFollower => kill(&[follower]),
        Fault::KillAll => kill(&[0, 1, 2]),
        Fault::PauseLeader => pause(leader_index),
        Fault::PauseFollower => pause(follower),
        Fault::IsolateLeader => partition(&links(leader_index)),
        Fault::IsolateFollower => partition(&links(follower)),
        Fault::Bridge => partition(&[(hosts[leader_index], hosts[follower])]),
        Fault::DropLeaderInbound => {
            hosts[leader_index].drop_from(&[hosts[follower], hosts[third]]);
            thread::sleep(FAULT_DURATION);
        }
        Fault::DropLeaderOutbound => {
            [follower, third].iter().for_each(|n| hosts[*n].drop_from(&[hosts[leader_index]]));
            thread::sleep(FAULT_DURATION);
        }
    }
    heal(hosts);
}

/// All faults, shuffled by `seed`.
fn faults(seed: u64) -> Vec<Fault> {
    let mut order: Vec<(u64, usize)> = (0..FAULTS.len()).map(|n| (mix(seed, n as u64), n)).collect();
    order.sort_unstable();
    order.into_iter().map(|(_, n)| FAULTS[n]).collect()
}

/// Runs and checks one history. Returns the total number of operations and the number that got a response.
fn run_history(world: &World, seed: u64) -> (usize, usize) {
    let (servers, hosts) = start_servers(world);
    let (history, next, stop) = (SharedHistory::default(), AtomicU64::new(0), AtomicBool::new(false));
    let completed = || history.lock().unwrap().completed();
    let mut counts = Vec::new();
    thread::scope(|scope| {
        for number in 0..CLIENTS {
            let apis = servers.iter().map(|s| s.api()).collect();
            let mut client = Client { number, seed, apis, history: &history, next: &next, seen: BTreeMap::new(), step: 0 };
            let stop = &stop;
            scope.spawn(move || client.run(stop));
        }
        let _stop = StopOnDrop(&stop);
        for fault in faults(seed) {
            inject(fault, &servers, &hosts);
            let before = completed();
            eventually(&format!("the cluster recovers after {fault:?}"), || (completed() > before + OPS_AFTER_FAULT).then_some(()));
            counts.push((fault, completed()));
        }
        eventually("enough operations have completed", || (completed() >= MIN_OPERATIONS).then_some(()));
    });
    let history = history.into_inner().unwrap();
    let (all, completed) = (history.operations().len(), history.completed());
    eprintln!("seed {seed}: {all} operations, {completed} completed: {counts:?}");
    if !passes_fast_check(&history)
        && let Err(error) = check_each(&Register::default(), &history, DEFAULT_STEPS)
    {
        panic!("seed {seed}: {error}");
    }
    (all, completed)
}

/// The value that an operation writes. Values are unique.
fn written_value(input: &Input) -> Option<u64> {
    match input {
        RegisterInput::Write(value) | RegisterInput::Swap { new: value, .. } => *value,
        RegisterInput::Read => None,
    }
}

/// The value that an operation observed.
fn observed_value(operation: &Operation<Input, Output>) -> Option<u64> {
    match (&operation.input, operation.output()?) {
        (_, RegisterOutput::Read(value)) => *value,
        (RegisterInput::Swap { expected, .. }, RegisterOutput::Swapped(true)) => *expected,
        _ => None,
    }
}

/// Resolves operations with unknown outcomes. A write whose value was observed counts as completed when the first observer got its
/// response. All others may not have happened and are dropped. A linearization of the result is also one of the full history, and is much
/// faster to find.
fn resolve_unknown(operations: Vec<Operation<Input, Output>>) -> Vec<Operation<Input, Output>> {
    let mut seen: BTreeMap<u64, u64> = BTreeMap::new();
    for operation in &operations {
        if let (Some(value), Completion::Returned { at, .. }) = (observed_value(operation), &operation.completion) {
            let first = seen.entry(value).or_insert(*at);
            *first = (*first).min(*at);
        }
    }
    let resolve = |operation: Operation<Input, Output>| {
        if operation.output().is_some() {
            return Some(operation);
        }
        let at = *seen.get(&written_value(&operation.input)?)?;
        let output = match operation.input {
            RegisterInput::Swap { .. } => RegisterOutput::Swapped(true),
            _ => RegisterOutput::Written,
        };
        Some(Operation { completion: Completion::Returned { at, output }, ..operation })
    };
    operations.into_iter().filter_map(resolve).collect()
}

/// Fast check on the history with unknown outcomes resolved. `false` is inconclusive: the full history must then be checked.
fn passes_fast_check(history: &History<(String, Input), Output>) -> bool {
    let mut keys: BTreeMap<String, Vec<Operation<Input, Output>>> = BTreeMap::new();
    for operation in history.operations() {
        let (key, input) = operation.input.clone();
        let unkeyed = Operation { client: operation.client, input, called: operation.called, completion: operation.completion.clone() };
        keys.entry(key).or_default().push(unkeyed);
    }
    keys.into_values().all(|operations| {
        let operations = resolve_unknown(operations);
        matches!(check(&Register::default(), &operations.iter().collect::<Vec<_>>(), DEFAULT_STEPS), Verdict::Linearizable(_))
    })
}

#[test]
fn observed_writes_count_as_completed_and_unobserved_are_dropped() {
    let unknown = |called, input| Operation { client: 0, input, called, completion: Completion::Unknown };
    let completed = |called, at, input, output| Operation { client: 1, input, called, completion: Completion::Returned { at, output } };
    let read = |called, at, value| completed(called, at, RegisterInput::Read, RegisterOutput::Read(value));
    let swap = RegisterInput::Swap { expected: Some(1), new: Some(3) };
    let all = vec![
        unknown(1, RegisterInput::Write(Some(1))),
        unknown(2, RegisterInput::Write(Some(2))),
        unknown(3, swap.clone()),
        read(4, 9, Some(3)),
    ];
    let found = resolve_unknown(all);
    assert_eq!(found.len(), 2, "{found:?}");
    assert_eq!((&found[0].input, &found[0].completion), (&swap, &Completion::Returned { at: 9, output: RegisterOutput::Swapped(true) }));
    // A swap observes its expected value only if it is known to have completed. The fast check does not infer that, and leaves it to the
    // full check.
    let verdict =
        |operations: &[Operation<Input, Output>]| check(&Register::default(), &operations.iter().collect::<Vec<_>>(), DEFAULT_STEPS);
    assert!(matches!(verdict(&found), Verdict::Violation(_)));
    let found =
        resolve_unknown(vec![unknown(1, RegisterInput::Write(Some(1))), read(2, 3, None), read(4, 5, Some(1)), read(6, 7, Some(1))]);
    assert_eq!(found[0].completion, Completion::Returned { at: 5, output: RegisterOutput::Written });
    assert!(matches!(verdict(&found), Verdict::Linearizable(_)));
    // An observed value that then disappears is still a violation.
    let found = resolve_unknown(vec![unknown(1, RegisterInput::Write(Some(1))), read(2, 3, Some(1)), read(4, 5, None)]);
    assert!(matches!(verdict(&found), Verdict::Violation(_)));
}

/// Parses an environment variable as a number.
pub(crate) fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|e| panic!("{name}={text}: {e}")))
}

#[test]
fn histories_are_linearizable_under_all_faults() {
    let (first, count) = (env_number("FLOE_HISTORIES_FIRST").unwrap_or(0), env_number("FLOE_HISTORIES").unwrap_or(1));
    let (started, mut totals, mut failed) = (Instant::now(), (0, 0), Vec::new());
    for seed in first..first + count {
        let mut found = None;
        // The panic message is already printed, so continue with the other seeds.
        match catch_unwind(AssertUnwindSafe(|| world(|world| found = Some(run_history(world, seed))))) {
            Ok(()) => {
                let (all, completed) = found.unwrap();
                totals = (totals.0 + all, totals.1 + completed);
            }
            Err(_) => failed.push(seed),
        }
    }
    let (seconds, (all, completed)) = (started.elapsed().as_secs(), totals);
    eprintln!("{count} histories from seed {first} in {seconds} s: {all} operations, {completed} completed; failed: {failed:?}");
    assert!(count > 0 && failed.is_empty(), "failed seeds out of {count} histories: {failed:?}");
}
