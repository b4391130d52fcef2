//! A mock of Hetzner Cloud's API for servers and one floating IP, on loopback. Its servers boot as real clients, each in a network namespace.

use crate::{agent::Agent, world::World};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    io::{self, BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard},
    thread,
    time::{Duration, Instant},
};

pub(crate) const TOKEN: &str = "a-token-of-the-mock";
pub(crate) const FLOATING_ID: u64 = 42;
pub(crate) const FLOATING_ADDRESS: &str = "203.0.113.80";
/// Smaller than the page size that any client requests, to exercise pagination.
const PAGE_SIZE: usize = 2;

/// A fault to inject into a create request.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Fault {
    RateLimit,
    /// The server is created, and the connection closes without a response.
    LostResponse,
    /// The request is accepted, and its action fails.
    FailedAction,
    /// The server is created, and the action that starts it fails.
    FailedStart,
}

#[derive(Default)]
pub(crate) struct Project {
    pub(super) servers: BTreeMap<u64, Value>,
    /// The accepted create requests, by server ID.
    pub(super) requests: BTreeMap<u64, Value>,
    /// When each create request arrived.
    pub(super) create_times: Vec<Instant>,
    pub(super) deleted: Vec<u64>,
    pub(super) peak_servers: usize,
    pub(super) sold_out: Vec<&'static str>,
    /// Server types that are refused, each with the status, code and message.
    pub(super) refused: Vec<(&'static str, u16, &'static str, &'static str)>,
    /// The server that the floating IP is assigned to.
    pub(crate) floating_holder: Option<u64>,
    /// The servers that the floating IP has been assigned to, in order.
    pub(super) assignments: Vec<u64>,
    /// Faults to inject into the next create requests, in order.
    pub(super) faults: Vec<Fault>,
    /// Create requests take effect, but get no response while this is set.
    pub(super) stalls: bool,
    /// Whether the token may only read.
    pub(super) is_read_only: bool,
    actions: Vec<Value>,
    last_id: u64,
    is_shut_down: bool,
}

pub(crate) struct Cloud {
    pub(crate) url: String,
    project: Arc<Mutex<Project>>,
    machines: Mutex<BTreeMap<u64, Arc<Agent>>>,
}

fn error(status: u16, code: &str, message: &str) -> (u16, Value) {
    (status, json!({ "error": { "code": code, "message": message, "details": null } }))
}

impl Project {
    pub(crate) fn add(&mut self, name: &str, labels: Value) -> u64 {
        self.last_id += 1;
        let id = self.last_id;
        let server = json!({ "id": id, "name": name, "status": "running", "created": "2026-01-01T00:00:00+00:00", "labels": labels });
        self.servers.insert(id, server);
        self.peak_servers = self.peak_servers.max(self.servers.len());
        id
    }

    /// Records an action and returns it as running. Later reads show it as finished: failed with `error`, or successful if `error` is null.
    fn action(&mut self, command: &str, server: u64, error: Value) -> Value {
        let mut action = json!({
            "id": self.actions.len() + 1, "command": command, "status": "running", "progress": 0, "started": "2026-01-01T00:00:00+00:00",
            "finished": null, "resources": [{ "id": server, "type": "server" }], "error": null,
        });
        let running = action.clone();
        (action["status"], action["progress"]) = (json!(if error.is_null() { "success" } else { "error" }), json!(100));
        action["error"] = error;
        self.actions.push(action);
        running
    }

    fn list(&self, query: &str) -> Value {
        let get = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        let selector = get("label_selector").map(|text| text.split_once("%3D").unwrap());
        let all: Vec<_> = self.servers.values().filter(|s| selector.is_none_or(|(key, value)| s["labels"][key] == value)).collect();
        let (page, last) = (get("page").map_or(1, |page| page.parse().unwrap()), all.len().div_ceil(PAGE_SIZE).max(1));
        let pagination = json!({
            "page": page, "per_page": PAGE_SIZE, "previous_page": (page > 1).then(|| page - 1), "next_page": (page < last).then_some(page + 1),
            "last_page": last, "total_entries": all.len(),
        });
        json!({ "servers": all.chunks(PAGE_SIZE).nth(page - 1).unwrap_or_default(), "meta": { "pagination": pagination } })
    }

    fn create(&mut self, request: Value) -> Option<(u16, Value)> {
        self.create_times.push(Instant::now());
        let name = request["name"].as_str().unwrap_or_default();
        let is_host_name = (1..=63).contains(&name.len()) && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
        if !is_host_name || request["image"].is_null() || request["server_type"].is_null() {
            return Some(error(400, "invalid_input", "invalid input in fields 'name', 'image' or 'server_type'"));
        }
        if self.servers.values().any(|server| server["name"] == name) {
            return Some(error(409, "uniqueness_error", "server name is already used"));
        }
        if self.sold_out.iter().any(|kind| request["server_type"] == *kind) {
            return Some(error(412, "resource_unavailable", "error during placement"));
        }
        if let Some((_, status, code, message)) = self.refused.iter().find(|(kind, ..)| request["server_type"] == *kind) {
            return Some(error(*status, code, message));
        }
        let fault = (!self.faults.is_empty()).then(|| self.faults.remove(0));
        if fault == Some(Fault::RateLimit) {
            return Some(error(429, "rate_limit_exceeded", "limit of 3600 requests per hour reached"));
        }
        let id = self.add(name, request["labels"].clone());
        let failure = (fault == Some(Fault::FailedAction)).then(|| json!({ "code": "action_failed", "message": "the host is broken" }));
        let start_failure = (fault == Some(Fault::FailedStart)).then(|| json!({ "code": "action_failed", "message": "it did not start" }));
        if failure.is_none() && start_failure.is_none() {
            self.requests.insert(id, request);
        }
        let action = self.action("create_server", id, json!(failure));
        let start = self.action("start_server", id, json!(start_failure));
        let body = json!({ "server": self.servers[&id], "action": action, "next_actions": [start], "root_password": null });
        (fault != Some(Fault::LostResponse)).then_some((201, body))
    }

    fn floating_ip(&self) -> Value {
        let home = json!({ "id": 1, "name": "fsn1", "network_zone": "eu-central" });
        json!({
            "id": FLOATING_ID, "name": "ingress", "description": null, "ip": FLOATING_ADDRESS, "type": "ipv4", "server": self.floating_holder,
            "dns_ptr": [], "home_location": home, "blocked": false, "protection": { "delete": false }, "labels": {},
            "created": "2026-01-01T00:00:00+00:00",
        })
    }

    fn assign(&mut self, request: &Value) -> (u16, Value) {
        let Some(server) = request["server"].as_u64().filter(|id| self.servers.contains_key(id)) else {
            return error(404, "not_found", "server not found");
        };
        self.floating_holder = Some(server);
        self.assignments.push(server);
        (201, json!({ "action": self.action("assign_floating_ip", server, Value::Null) }))
    }

    fn respond(&mut self, method: &str, target: &str, body: &[u8]) -> Option<(u16, Value)> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let id = |prefix: &str| path.strip_prefix(prefix)?.parse::<u64>().ok();
        let server = id("/v1/servers/").filter(|id| self.servers.contains_key(id));
        let action = id("/v1/actions/").and_then(|id| self.actions.iter().find(|action| action["id"] == id)).cloned();
        Some(match (method, path, server, action) {
            _ if self.is_read_only && method != "GET" => error(403, "token_readonly", "the token is read-only"),
            ("PUT", "/v1/floating_ips/42", ..) if body == b"{}" => (200, json!({ "floating_ip": self.floating_ip() })),
            ("GET", "/v1/servers", ..) => (200, self.list(query)),
            ("POST", "/v1/servers", ..) => return self.create(serde_json::from_slice(body).unwrap()),
            ("GET", "/v1/floating_ips/42", ..) => (200, json!({ "floating_ip": self.floating_ip() })),
            ("POST", "/v1/floating_ips/42/actions/assign", ..) => self.assign(&serde_json::from_slice(body).unwrap()),
            ("GET", _, Some(id), _) => (200, json!({ "server": self.servers[&id] })),
            ("DELETE", _, Some(id), _) => {
                self.servers.remove(&id);
                self.deleted.push(id);
                (200, json!({ "action": self.action("delete_server", id, Value::Null) }))
            }
            ("GET", _, _, Some(action)) => (200, json!({ "action": action })),
            _ => error(404, "not_found", "not found"),
        })
    }
}

fn serve(mut stream: TcpStream, project: &Mutex<Project>) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    let mut reader = BufReader::new(stream.try_clone()?);
    let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let header = |name: &str| head.iter().filter_map(|line| line.split_once(": ")).find(|(key, _)| key.eq_ignore_ascii_case(name));
    let mut body = vec![0; header("content-length").map_or(0, |(_, length)| length.parse().unwrap())];
    reader.read_exact(&mut body)?;
    let Some([method, target, _]) = head.first().and_then(|line| <[&str; 3]>::try_from(line.split(' ').collect::<Vec<_>>()).ok()) else {
        return Ok(());
    };
    let response = match header("authorization") {
        Some((_, value)) if value.strip_prefix("Bearer ") == Some(TOKEN) => project.lock().unwrap().respond(method, target, &body),
        _ => Some(error(401, "unauthorized", "unable to authenticate")),
    };
    while method == "POST" && project.lock().is_ok_and(|project| project.stalls && !project.is_shut_down) {
        thread::sleep(Duration::from_millis(10));
    }
    let Some((status, body)) = response.map(|(status, body)| (status, body.to_string())) else { return Ok(()) };
    write!(
        stream,
        "HTTP/1.1 {status} X\r\ncontent-type: application/json\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        body.len()
    )
}

impl Cloud {
    /// Listens on the loopback address of the calling thread's network namespace.
    pub(crate) fn start() -> Self {
        let (listener, project) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::<Mutex<Project>>::default());
        let (url, shared) = (format!("http://{}/v1", listener.local_addr().unwrap()), project.clone());
        listener.set_nonblocking(true).unwrap();
        thread::spawn(move || {
            while !shared.lock().unwrap().is_shut_down {
                let project = shared.clone();
                match listener.accept() {
                    Ok((stream, _)) => drop(thread::spawn(move || serve(stream, &project))),
                    Err(_) => thread::sleep(Duration::from_millis(2)),
                }
            }
        });
        Self { url, project, machines: Mutex::default() }
    }

    pub(crate) fn project(&self) -> MutexGuard<'_, Project> {
        self.project.lock().unwrap()
    }

    /// Boots the new servers from their user data, and shuts down the deleted ones.
    pub(super) fn run_machines(&self, world: &World) {
        let mut machines = self.machines.lock().unwrap();
        let requests = self.project().requests.clone();
        for (id, request) in requests {
            let exists = self.project().servers.contains_key(&id);
            match machines.get(&id) {
                None if exists => {
                    let data = serde_json::from_str(request["user_data"].as_str().unwrap()).unwrap();
                    machines.insert(id, boot(world, &format!("m{id}"), &data));
                }
                Some(agent) if !exists && agent.is_running() && agent.exit_status().is_none() => drop(agent.terminate()),
                _ => {}
            }
        }
    }
}

/// Starts a client with 1,000 MiB of memory on a new host.
pub(super) fn boot(world: &World, name: &str, data: &Value) -> Arc<Agent> {
    let token = world.file(&format!("{name}.token"), data["join_token"].as_str().unwrap());
    let agent = world.agent(name).on(world.host()).set(|c| {
        (c["name"], c["join_token_file"], c["server"]["enabled"]) = (data["name"].clone(), json!(token), json!(false));
        c["client"]["servers"] = data["servers"].clone();
        c["client"]["node_pool"] = data["node_pool"].clone();
        c["client"]["memory_total_mb"] = json!(1000);
        c["client"]["images"]["sources"] = json!([world.dir()]);
    });
    agent.start()
}

impl Drop for Cloud {
    fn drop(&mut self) {
        if let Ok(mut project) = self.project.lock() {
            project.is_shut_down = true;
        }
    }
}
