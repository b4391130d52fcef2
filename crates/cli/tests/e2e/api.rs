//! HTTP API client for tests, with functions that wait for a state.

use crate::{
    http::{Request, Response, TOKEN_HEADER},
    job::Job,
    world::{WAIT_TIMEOUT, hosts::Host},
};
use serde_json::{Value, json};
use std::{io, net::SocketAddr, thread, time::Duration, time::Instant};

/// Wait time of one blocking query.
const WAIT: &str = "2s";
/// Delay before retrying a failed request, for example while the agent is starting.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// API client for one agent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Api {
    address: SocketAddr,
    /// The host that the agent runs on; `None` for the test's main host.
    host: Option<Host>,
    /// The ACL token to send; `None` uses root's local token.
    token: Option<&'static str>,
}

impl Api {
    pub(crate) fn new(address: SocketAddr, host: Option<Host>) -> Self {
        Api { address, host, token: None }
    }

    /// Returns a client that uses a new management token, created through `server`.
    pub(crate) fn with_token_of(self, server: &Api) -> Self {
        let token = server.put("/v1/acl/token", &json!({ "Name": "test", "Type": "management" }));
        Api { token: Some(text(&token["SecretID"]).to_owned().leak()), ..self }
    }

    /// Sends a request to an agent that may be down.
    pub(crate) fn try_send(&self, request: &Request) -> io::Result<Response> {
        let request = self.token.map_or_else(|| request.clone(), |token| request.clone().header(TOKEN_HEADER, token));
        let send = || request.send(self.address);
        self.host.map_or_else(send, |host| host.run(send))
    }

    /// Sends a request. Panics on a connection error, but not on an error status.
    pub(crate) fn send(&self, request: Request) -> Response {
        self.try_send(&request).unwrap_or_else(|e| panic!("{request:?}: {e}"))
    }

    /// Sends a GET request and asserts that it succeeds.
    pub(crate) fn get(&self, path: &str) -> Value {
        let response = self.send(Request::get(path));
        assert_eq!(response.status(), 200, "GET {path}: {}", response.text());
        response.json()
    }

    /// Sends a GET request. Returns `None` if the agent is down or the status is not 200.
    pub(crate) fn try_get(&self, path: &str) -> Option<Value> {
        self.try_send(&Request::get(path)).ok().filter(|r| r.status() == 200).map(|r| r.json())
    }

    /// Sends a PUT request and asserts that it succeeds.
    pub(crate) fn put(&self, path: &str, body: &Value) -> Value {
        let response = self.send(Request::new("PUT", path).body(body.to_string()));
        assert_eq!(response.status(), 200, "PUT {path}: {}", response.text());
        response.json()
    }

    pub(crate) fn delete(&self, path: &str) -> Value {
        let response = self.send(Request::new("DELETE", path));
        assert_eq!(response.status(), 200, "DELETE {path}: {}", response.text());
        response.json()
    }

    /// Runs blocking queries on `path` until `check` returns a value. `check` receives `Null` while the resource does not exist.
    pub(crate) fn wait<T>(&self, what: &str, path: &str, mut check: impl FnMut(&Value) -> Option<T>) -> T {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let separator = if path.contains('?') { '&' } else { '?' };
        let (mut index, mut last) = (0, Value::Null);
        loop {
            match self.try_send(&Request::get(&format!("{path}{separator}index={index}&wait={WAIT}"))) {
                Ok(response) if response.status() == 200 => {
                    assert!(response.index() >= index, "the index of {path} went back");
                    index = response.index();
                    last = response.json();
                }
                Ok(response) if response.status() == 404 => {
                    index = 0;
                    last = Value::Null;
                    thread::sleep(RETRY_DELAY);
                }
                _ => thread::sleep(RETRY_DELAY),
            }
            if let Some(found) = check(&last) {
                return found;
            }
            assert!(Instant::now() < deadline, "timed out after {WAIT_TIMEOUT:?}: {what}; last response of {path}:\n{last:#}");
        }
    }

    /// Waits until the index of `path` is stable for a second and returns it. Panics if it never settles.
    pub(crate) fn wait_quiet(&self, path: &str) -> u64 {
        let mut last = self.send(Request::get(path)).index();
        crate::world::eventually(&format!("{path} stops changing"), || {
            let next = self.send(Request::get(&format!("{path}?index={last}&wait=1s"))).index();
            let quiet = next == last;
            last = next;
            quiet.then_some(last)
        })
    }

    /// Submits a job and returns the evaluation ID.
    pub(crate) fn submit(&self, job: &Job) -> String {
        let response = self.put("/v1/jobs", &json!({ "Job": job.json() }));
        response["EvalID"].as_str().unwrap_or_default().to_owned()
    }

    /// Submits a job, waits until all of its allocations are running (or complete, for a batch job) and returns them.
    pub(crate) fn run(&self, job: &Job) -> Vec<Value> {
        self.evaluate(job);
        let (count, version) = (job.count(), self.get(&job.path(""))["Version"].clone());
        self.wait(&format!("{count} allocations of {} run", job.id()), &job.path("/allocations"), |allocs| {
            let all = allocs.as_array()?;
            let up = |a: &&Value| a["DesiredStatus"] == "run" && ["running", "complete"].contains(&text(&a["ClientStatus"]));
            let up: Vec<Value> = all.iter().filter(|a| a["JobVersion"] == version).filter(up).cloned().collect();
            (up.len() == count).then_some(up)
        })
    }

    /// Like [`Api::run`], for a job with one allocation. Returns the allocation ID.
    pub(crate) fn run_one(&self, job: &Job) -> String {
        let allocs = self.run(job);
        assert_eq!(allocs.len(), 1);
        id(&allocs[0])
    }

    /// Submits a job, waits until the scheduler has processed it and returns the evaluation.
    pub(crate) fn evaluate(&self, job: &Job) -> Value {
        let eval = self.submit(job);
        self.wait("the evaluation is processed", &format!("/v1/evaluation/{eval}"), |e| {
            (!["", "pending"].contains(&text(&e["Status"]))).then(|| e.clone())
        })
    }

    /// The job's allocations, oldest first.
    pub(crate) fn allocs(&self, job: &Job) -> Vec<Value> {
        let mut allocs = self.get(&job.path("/allocations")).as_array().unwrap().clone();
        allocs.sort_by_key(|a| a["CreateIndex"].as_u64());
        allocs
    }

    pub(crate) fn alloc(&self, id: &str) -> Value {
        self.get(&format!("/v1/allocation/{id}"))
    }

    /// Waits until an allocation satisfies `predicate` and returns it.
    pub(crate) fn wait_alloc(&self, id: &str, what: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        self.wait(&format!("allocation {id}: {what}"), &format!("/v1/allocation/{id}"), |a| predicate(a).then(|| a.clone()))
    }

    /// Waits until an allocation has this client status.
    pub(crate) fn wait_status(&self, id: &str, status: &str) -> Value {
        self.wait_alloc(id, status, |a| a["ClientStatus"] == status)
    }

    /// Stops a job and waits until all of its allocations are terminal.
    pub(crate) fn stop(&self, job: &Job) {
        self.delete(&job.path(""));
        self.wait_stopped(&job.path("/allocations"));
    }

    /// Stops all jobs in all namespaces and waits until all allocations are terminal.
    pub(crate) fn stop_all_jobs(&self) {
        // The servers may be holding an election.
        for job in crate::world::eventually("the jobs are listed", || self.try_get("/v1/jobs?namespace=*")).as_array().unwrap() {
            let id = text(&job["ID"]).replace('/', "%2F");
            let stop = Request::new("DELETE", &format!("/v1/job/{id}?namespace={}", text(&job["Namespace"])));
            crate::world::eventually(&format!("job {id} is stopped"), || (self.send(stop.clone()).status() == 200).then_some(()));
        }
        self.wait_stopped("/v1/allocations?namespace=*");
    }

    fn wait_stopped(&self, path: &str) {
        let is_terminal = |a: &Value| ["complete", "failed", "lost"].contains(&text(&a["ClientStatus"]));
        self.wait("all allocations are terminal", path, |allocs| allocs.as_array()?.iter().all(is_terminal).then_some(()));
    }

    /// A task's output so far.
    pub(crate) fn logs(&self, alloc: &str, task: &str, stream: &str) -> String {
        let path = format!("/v1/client/fs/logs/{alloc}?task={task}&type={stream}&plain=true");
        let response = self.send(Request::get(&path));
        if response.status() == 200 { response.text() } else { String::new() }
    }

    /// Waits until a task's standard output contains `expected`, and returns the output.
    pub(crate) fn wait_output(&self, alloc: &str, task: &str, expected: &str) -> String {
        let mut output = String::new();
        crate::world::eventually(&format!("task {task} prints {expected:?}"), || {
            output = self.logs(alloc, task, "stdout");
            output.contains(expected).then(|| output.clone())
        })
    }

    /// Waits until a problem of this kind contains `expected`, or with `None`, until there is no such problem.
    pub(crate) fn wait_problem_text(&self, kind: &str, expected: Option<&str>) {
        self.wait(&format!("the problem {kind} is {expected:?}"), "/v1/problems", |open| {
            let found: String = open.as_array()?.iter().filter(|problem| problem["Kind"] == kind).map(Value::to_string).collect();
            expected.map_or(found.is_empty(), |expected| found.contains(expected)).then_some(())
        });
    }
}

/// The value as a string; empty if it is not a JSON string.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The `ID` field of an API object.
pub(crate) fn id(value: &Value) -> String {
    text(&value["ID"]).to_owned()
}

/// The types of a task's events, oldest first.
pub(crate) fn events(alloc: &Value, task: &str) -> Vec<String> {
    let events = alloc["TaskStates"][task]["Events"].as_array().cloned().unwrap_or_default();
    events.iter().map(|e| text(&e["Type"]).to_owned()).collect()
}

/// A task's most recent event of the given type.
pub(crate) fn event(alloc: &Value, task: &str, kind: &str) -> Value {
    let events = alloc["TaskStates"][task]["Events"].as_array().cloned().unwrap_or_default();
    events.iter().rev().find(|e| e["Type"] == kind).cloned().unwrap_or_else(|| panic!("no event {kind:?} in {events:#?}"))
}
