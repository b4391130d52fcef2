//! Background writers that keep going through server failures and track which writes were acknowledged.
//!
//! Each writer repeatedly registers its own jobs, incrementing a revision counter in the job's `Meta.edition`. After a write with an
//! unknown outcome, the writer abandons that job and uses a new one. So each job has either one known revision or one of two, and the Raft
//! index of its last acknowledged write is known.

use crate::{
    agent::Agent,
    api::{Api, id, text},
    http::Request,
    job::service,
    world::eventually,
};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    io,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

/// Number of concurrent writers.
const WRITERS: usize = 4;
/// Number of jobs that each writer cycles through.
const JOBS_PER_WRITER: usize = 12;
/// Number of additional acknowledged writes that count as progress.
const PROGRESS_WRITES: usize = 4;
/// Delay after each write, to keep the load moderate.
const WRITE_DELAY: Duration = Duration::from_millis(10);

/// The expected state of a job.
#[derive(Clone, Copy, Debug, Default)]
struct Expected {
    /// The last acknowledged revision and the index of that write. Revisions start at 1.
    acknowledged: Option<(u64, u64)>,
    /// Whether the next revision was sent with an unknown outcome.
    in_doubt: bool,
}

/// The outcome of a write.
enum Outcome {
    /// Committed at this index.
    Committed(u64),
    Refused,
    Unknown,
}

/// The writers' target servers and the record of their writes.
#[derive(Default)]
pub(crate) struct WriteLoad {
    servers: Mutex<Vec<(String, Api)>>,
    expected: Mutex<BTreeMap<String, Expected>>,
    /// Number of acknowledged writes by server name.
    acked: Mutex<BTreeMap<String, usize>>,
    refused: AtomicUsize,
    /// The message of the last rejection.
    reason: Mutex<String>,
    stop: AtomicBool,
}

/// Stops the writers on drop, even if the test panics.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl WriteLoad {
    /// Adds a target server.
    pub(crate) fn add(&self, server: &Agent) {
        self.servers.lock().unwrap().push((server.name().to_owned(), server.api()));
    }

    /// Removes a target server.
    pub(crate) fn remove(&self, server: &Agent) {
        self.servers.lock().unwrap().retain(|(name, _)| name != server.name());
    }

    /// Runs `scenario` while the writers are active, then prints statistics. Use [`WriteLoad::check`] to verify the writes.
    pub(crate) fn during(&self, scenario: impl FnOnce()) {
        thread::scope(|scope| {
            for writer in 0..WRITERS {
                scope.spawn(move || self.write(writer));
            }
            let _stop = StopOnDrop(&self.stop);
            scenario();
        });
        let acked: usize = self.acked.lock().unwrap().values().sum();
        let expected = self.expected.lock().unwrap();
        let in_doubt = expected.values().filter(|k| k.in_doubt).count();
        eprintln!(
            "{acked} writes of {} jobs acknowledged, {} refused, {in_doubt} in doubt; by server: {:?}; last refusal: {}",
            expected.len(),
            self.refused.load(Ordering::Relaxed),
            self.acked.lock().unwrap(),
            self.reason.lock().unwrap(),
        );
    }

    /// Waits until every target server has acknowledged several more writes.
    pub(crate) fn wait_acked_by_all(&self, when: &str) {
        let servers: Vec<String> = self.servers.lock().unwrap().iter().map(|(name, _)| name.clone()).collect();
        let acked = |name: &String| self.acked.lock().unwrap().get(name).copied().unwrap_or_default();
        let before: Vec<usize> = servers.iter().map(acked).collect();
        eventually(&format!("{servers:?} accept writes {when}; last refusal: {}", self.reason.lock().unwrap()), || {
            servers.iter().zip(&before).all(|(name, before)| acked(name) >= before + PROGRESS_WRITES).then_some(())
        });
    }

    /// Waits until several more writes have been acknowledged by any server.
    pub(crate) fn wait_acked(&self, when: &str) {
        let acked = || self.acked.lock().unwrap().values().sum::<usize>();
        let before = acked();
        eventually(&format!("writes are acknowledged {when}"), || (acked() >= before + PROGRESS_WRITES).then_some(()));
    }

    /// Asserts that `server` has every write acknowledged so far. The writers may still be running.
    pub(crate) fn check_so_far(&self, server: &Agent) {
        let expected = self.expected.lock().unwrap().clone();
        let found = revisions(server);
        for (job, (revision, index)) in expected.iter().filter_map(|(job, expected)| Some((job, expected.acknowledged?))) {
            let is_present = found.get(job).is_some_and(|(e, i)| *e >= revision && *i >= index);
            assert!(
                is_present,
                "{}: revision {revision} of job {job} was written at {index}, but found {:?}",
                server.name(),
                found.get(job)
            );
        }
    }

    /// Asserts that each job on `server` matches its acknowledged or in-doubt write. The writers must have stopped.
    pub(crate) fn check(&self, server: &Agent) {
        let found = revisions(server);
        let expected = self.expected.lock().unwrap();
        assert!(expected.len() >= JOBS_PER_WRITER, "too few writes for a test: {} jobs", expected.len());
        for (job, expected) in expected.iter() {
            let found = found.get(job).copied();
            let next = expected.acknowledged.map_or(0, |(revision, _)| revision) + 1;
            let is_next = expected.in_doubt && found.is_some_and(|(revision, _)| revision == next);
            let name = server.name();
            assert!(
                found == expected.acknowledged || is_next,
                "{name}: job {job} is {found:?} (revision, index), but expected {expected:?}"
            );
        }
    }

    fn write(&self, writer: usize) {
        let mut generations = [0; JOBS_PER_WRITER];
        for step in (writer..).take_while(|_| !self.stop.load(Ordering::Relaxed)) {
            let slot = step % JOBS_PER_WRITER;
            let Some((name, api)) = self.server(step) else {
                thread::sleep(WRITE_DELAY);
                continue;
            };
            let job = format!("w{writer}-{slot}-{}", generations[slot]);
            let expected = self.expected.lock().unwrap().get(&job).copied().unwrap_or_default();
            let revision = expected.acknowledged.map_or(0, |(revision, _)| revision) + 1;
            let expected = match send(api, &job, revision) {
                Ok(Outcome::Committed(index)) => {
                    *self.acked.lock().unwrap().entry(name).or_default() += 1;
                    Expected { acknowledged: Some((revision, index)), in_doubt: false }
                }
                Ok(Outcome::Refused) => self.record_refusal(&format!("{name} is not listening"), expected),
                Ok(Outcome::Unknown) => {
                    generations[slot] += 1;
                    Expected { in_doubt: true, ..expected }
                }
                Err(refused) => self.record_refusal(&format!("{name}: {refused}"), expected),
            };
            self.expected.lock().unwrap().insert(job, expected);
            thread::sleep(WRITE_DELAY);
        }
    }

    /// Picks a pseudo-random target server for this step.
    fn server(&self, step: usize) -> Option<(String, Api)> {
        let servers = self.servers.lock().unwrap();
        let hash = step.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        servers.get(hash.checked_rem(servers.len())?).cloned()
    }

    fn record_refusal(&self, message: &str, expected: Expected) -> Expected {
        self.refused.fetch_add(1, Ordering::Relaxed);
        message.clone_into(&mut self.reason.lock().unwrap());
        expected
    }
}

/// The revisions of all jobs, and the indexes at which they were written.
fn revisions(server: &Agent) -> BTreeMap<String, (u64, u64)> {
    server.api().get("/v1/jobs?meta=true").as_array().unwrap().iter().map(|job| (id(job), revision(job))).collect()
}

/// The revision of a job, and the index of its last change.
fn revision(job: &Value) -> (u64, u64) {
    let revision = text(&job["Meta"]["edition"]).parse().unwrap_or_default();
    (revision, job["JobModifyIndex"].as_u64().unwrap())
}

/// Registers a revision of a job without allocations. An error is the server's rejection message.
fn send(api: Api, job: &str, revision: u64) -> Result<Outcome, String> {
    let job = service(job, "true").copies(0).set(|j| j["Meta"] = json!({ "edition": revision.to_string() }));
    let response = match api.try_send(&Request::new("PUT", "/v1/jobs").body(json!({ "Job": job.json() }).to_string())) {
        Ok(response) => response,
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => return Ok(Outcome::Refused),
        Err(_) => return Ok(Outcome::Unknown),
    };
    let body = response.text();
    match response.status() {
        200 => Ok(Outcome::Committed(response.json()["JobModifyIndex"].as_u64().unwrap())),
        // The token was read while the server was restarting, and the server now has a new one.
        403 if body.contains("ACL token not found") => Ok(Outcome::Refused),
        // A removed server reports its removal to every caller.
        status if status >= 500 || body.contains("was removed") => match response.header("x-floe-reason") {
            Some("in-doubt") => Ok(Outcome::Unknown),
            // A lagging server's error for a committed write has no reason in the earlier releases.
            _ if std::env::var_os("FLOE_OLDER_BUILD").is_some() && body.contains("it was committed as entry") => Ok(Outcome::Unknown),
            _ => Err(body),
        },
        status => panic!("{status}: {body}"),
    }
}
