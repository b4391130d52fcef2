//! Background writers that keep going through server failures and track which writes were acknowledged.
//!
//! Each writer repeatedly registers its own jobs, each time with the next edition in the job's metadata. After a write with an unknown
//! outcome, it abandons that job and uses a new one. So each job has either one known edition or one of two, and the index of its
//! acknowledged write is known.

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
const SLOTS: usize = 12;
/// Number of acknowledged writes that shows progress.
const ENOUGH: usize = 4;
/// Delay after each write, to keep the load moderate.
const PAUSE: Duration = Duration::from_millis(10);

/// The expected state of a job.
#[derive(Clone, Copy, Debug, Default)]
struct Known {
    /// The last acknowledged edition and the index of that write. Editions start at 1.
    acknowledged: Option<(u64, u64)>,
    /// Whether the next edition was sent with an unknown outcome.
    in_doubt: bool,
}

/// The outcome of a write.
enum End {
    /// Committed at this index.
    Done(u64),
    Refused,
    Unknown,
}

/// The writers' target servers and the record of their writes.
#[derive(Default)]
pub(crate) struct Load {
    servers: Mutex<Vec<(String, Api)>>,
    known: Mutex<BTreeMap<String, Known>>,
    /// Number of acknowledged writes by server name.
    taken: Mutex<BTreeMap<String, usize>>,
    refused: AtomicUsize,
    /// The message of the last rejection.
    reason: Mutex<String>,
    is_over: AtomicBool,
}

/// Stops the writers on drop, even if the test panics.
struct OverAtEnd<'a>(&'a AtomicBool);

impl Drop for OverAtEnd<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Load {
    /// Adds a target server.
    pub(crate) fn add(&self, server: &Agent) {
        self.servers.lock().unwrap().push((server.name().to_owned(), server.api()));
    }

    /// Removes a target server.
    pub(crate) fn remove(&self, server: &Agent) {
        self.servers.lock().unwrap().retain(|(name, _)| name != server.name());
    }

    /// Runs `scenario` while the writers are active, then prints statistics. Use [`Load::check`] to verify the writes.
    pub(crate) fn during(&self, scenario: impl FnOnce()) {
        thread::scope(|scope| {
            for writer in 0..WRITERS {
                scope.spawn(move || self.write(writer));
            }
            let _end = OverAtEnd(&self.is_over);
            scenario();
        });
        let taken: usize = self.taken.lock().unwrap().values().sum();
        let known = self.known.lock().unwrap();
        let in_doubt = known.values().filter(|k| k.in_doubt).count();
        eprintln!(
            "{taken} writes of {} jobs acknowledged, {} refused, {in_doubt} in doubt; by server: {:?}; last refusal: {}",
            known.len(),
            self.refused.load(Ordering::Relaxed),
            self.taken.lock().unwrap(),
            self.reason.lock().unwrap(),
        );
    }

    /// Waits until every target server has acknowledged several more writes.
    pub(crate) fn wait_taken(&self, when: &str) {
        let servers: Vec<String> = self.servers.lock().unwrap().iter().map(|(name, _)| name.clone()).collect();
        let taken = |name: &String| self.taken.lock().unwrap().get(name).copied().unwrap_or_default();
        let before: Vec<usize> = servers.iter().map(taken).collect();
        eventually(&format!("{servers:?} take writes {when}; last refusal: {}", self.reason.lock().unwrap()), || {
            servers.iter().zip(&before).all(|(name, before)| taken(name) >= before + ENOUGH).then_some(())
        });
    }

    /// Waits until several more writes have been acknowledged by any server.
    pub(crate) fn wait_written(&self, when: &str) {
        let taken = || self.taken.lock().unwrap().values().sum::<usize>();
        let before = taken();
        eventually(&format!("writes are taken {when}"), || (taken() >= before + ENOUGH).then_some(()));
    }

    /// Asserts that `server` has every write acknowledged so far. The writers may still be running.
    pub(crate) fn check_so_far(&self, server: &Agent) {
        let known = self.known.lock().unwrap().clone();
        let found = editions(server);
        for (job, (edition, index)) in known.iter().filter_map(|(job, known)| Some((job, known.acknowledged?))) {
            let is_there = found.get(job).is_some_and(|(e, i)| *e >= edition && *i >= index);
            assert!(
                is_there,
                "{}: edition {edition} of job {job} was written at {index}, but found is {:?}",
                server.name(),
                found.get(job)
            );
        }
    }

    /// Asserts that each job on `server` matches its acknowledged or in-doubt write. The writers must have stopped.
    pub(crate) fn check(&self, server: &Agent) {
        let found = editions(server);
        let known = self.known.lock().unwrap();
        assert!(known.len() >= SLOTS, "too few writes for a test: {} jobs", known.len());
        for (job, known) in known.iter() {
            let found = found.get(job).copied();
            let next = known.acknowledged.map_or(0, |(edition, _)| edition) + 1;
            let is_next = known.in_doubt && found.is_some_and(|(edition, _)| edition == next);
            let who = server.name();
            assert!(
                found == known.acknowledged || is_next,
                "{who}: job {job} is {found:?} (edition, index), but what was written: {known:?}"
            );
        }
    }

    fn write(&self, writer: usize) {
        let mut generations = [0; SLOTS];
        for turn in (writer..).take_while(|_| !self.is_over.load(Ordering::Relaxed)) {
            let slot = turn % SLOTS;
            let Some((name, api)) = self.server(turn) else {
                thread::sleep(PAUSE);
                continue;
            };
            let job = format!("w{writer}-{slot}-{}", generations[slot]);
            let known = self.known.lock().unwrap().get(&job).copied().unwrap_or_default();
            let edition = known.acknowledged.map_or(0, |(edition, _)| edition) + 1;
            let known = match send(api, &job, edition) {
                Ok(End::Done(index)) => {
                    *self.taken.lock().unwrap().entry(name).or_default() += 1;
                    Known { acknowledged: Some((edition, index)), in_doubt: false }
                }
                Ok(End::Refused) => self.refused(&format!("{name} does not listen"), known),
                Ok(End::Unknown) => {
                    generations[slot] += 1;
                    Known { in_doubt: true, ..known }
                }
                Err(refused) => self.refused(&format!("{name}: {refused}"), known),
            };
            self.known.lock().unwrap().insert(job, known);
            thread::sleep(PAUSE);
        }
    }

    /// Picks a pseudo-random target server for this step.
    fn server(&self, turn: usize) -> Option<(String, Api)> {
        let servers = self.servers.lock().unwrap();
        let mixed = turn.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        servers.get(mixed.checked_rem(servers.len())?).cloned()
    }

    fn refused(&self, words: &str, known: Known) -> Known {
        self.refused.fetch_add(1, Ordering::Relaxed);
        words.clone_into(&mut self.reason.lock().unwrap());
        known
    }
}

/// The editions of all jobs, and the indexes at which they were written.
fn editions(server: &Agent) -> BTreeMap<String, (u64, u64)> {
    server.api().get("/v1/jobs?meta=true").as_array().unwrap().iter().map(|job| (id(job), edition(job))).collect()
}

/// The edition of a job, and the index of its last change.
fn edition(job: &Value) -> (u64, u64) {
    let edition = text(&job["Meta"]["edition"]).parse().unwrap_or_default();
    (edition, job["JobModifyIndex"].as_u64().unwrap())
}

/// Registers an edition of a job without allocations. An error is the server's rejection message.
fn send(api: Api, job: &str, edition: u64) -> Result<End, String> {
    let job = service(job, "true").copies(0).set(|j| j["Meta"] = json!({ "edition": edition.to_string() }));
    let response = match api.try_send(&Request::new("PUT", "/v1/jobs").body(json!({ "Job": job.json() }).to_string())) {
        Ok(response) => response,
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => return Ok(End::Refused),
        Err(_) => return Ok(End::Unknown),
    };
    let said = response.text();
    match response.status() {
        200 => Ok(End::Done(response.json()["JobModifyIndex"].as_u64().unwrap())),
        // The token was read while the server was restarting, and the server now has a new one.
        403 if said.contains("ACL token not found") => Ok(End::Refused),
        // A removed server reports its removal to every caller.
        status if status >= 500 || said.contains("was removed") => match response.header("x-floe-reason") {
            Some("in-doubt") => Ok(End::Unknown),
            _ => Err(said),
        },
        status => panic!("{status}: {said}"),
    }
}
