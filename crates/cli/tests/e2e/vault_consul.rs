//! Templates that read Vault and Consul.

use crate::{
    agent::AgentBuilder,
    api::{event, id, text},
    dynamic_templates::{READER, live_template, messages, place, restarts},
    job::{Job, service},
    restart::port,
    stub_server::StubServer,
    traffic::page,
    world::{HOST, World, eventually, world},
};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

const TOKEN: &str = "hvs.the-token-of-this-node";

/// A stub of Vault (a KV engine at `secret`, a database engine at `database`) and Consul, on one address.
pub(crate) struct StubStores {
    service: StubServer,
    shared: Arc<StubState>,
}

#[derive(Default)]
struct StubState {
    /// Stored values by API path.
    values: Mutex<BTreeMap<String, Value>>,
    requests: Mutex<Vec<String>>,
    is_unavailable: AtomicBool,
}

impl StubStores {
    pub(crate) fn start() -> Self {
        let shared = Arc::new(StubState::default());
        let state = shared.clone();
        let service = StubServer::start(move |path, head| {
            let response = state.respond(path, head.contains(TOKEN));
            state.requests.lock().unwrap().push(path.to_owned());
            response
        });
        Self { service, shared }
    }

    /// Writes the secret `secret/data/PATH`, with one item.
    pub(crate) fn put_secret(&self, path: &str, password: &str) {
        let data = json!({ "lease_id": "", "data": { "data": { "password": password }, "metadata": {} } });
        self.shared.values.lock().unwrap().insert(format!("/v1/secret/data/{path}"), data);
    }

    fn put_key(&self, path: &str, value: &str) {
        self.shared.values.lock().unwrap().insert(format!("/v1/kv/{path}?raw"), json!(value));
    }

    fn set_unavailable(&self, is_unavailable: bool) {
        self.shared.is_unavailable.store(is_unavailable, Ordering::Relaxed);
    }

    /// Builds an agent that polls both stores every second.
    pub(crate) fn agent<'w>(&self, world: &'w World, name: &str) -> AgentBuilder<'w> {
        let address = self.service.url();
        world.agent(name).set(|c| {
            c["vault"] = json!({ "enabled": true, "address": address, "token_file": token_file(world), "poll_interval": "1s" });
            c["consul"] = json!({ "address": address, "poll_interval": "1s" });
        })
    }
}

impl StubState {
    fn respond(&self, path: &str, has_token: bool) -> (u16, String) {
        if self.is_unavailable.load(Ordering::Relaxed) {
            return (503, json!({ "errors": ["Vault is sealed"] }).to_string());
        }
        if !path.starts_with("/v1/kv/") && !has_token {
            return (403, json!({ "errors": ["permission denied"] }).to_string());
        }
        let engine = |path: &str, kind: &str| json!({ "data": { "path": path, "type": kind, "options": { "version": "2" } } }).to_string();
        if path.starts_with("/v1/sys/internal/ui/mounts/secret/") {
            return (200, engine("secret/", "kv"));
        }
        if path.starts_with("/v1/sys/internal/ui/mounts/database/") {
            return (200, engine("database/", "database"));
        }
        match self.values.lock().unwrap().get(path) {
            Some(Value::String(text)) => (200, text.clone()),
            Some(value) => (200, value.to_string()),
            None => (404, json!({ "errors": [] }).to_string()),
        }
    }
}

fn token_file(world: &World) -> PathBuf {
    let path = world.file("vault-token", TOKEN);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    path
}

pub(crate) fn secret_template(path: &str) -> String {
    format!("{{{{ with secret \"{path}\" }}}}{{{{ .Data.data.password }}}}{{{{ end }}}}")
}

fn restart_on_change(job: Job, source: &str) -> Job {
    live_template(job, source, "local/conf", |t| t["ChangeMode"] = json!("restart"))
}

#[test]
fn template_awaits_and_tracks_a_secret_and_survives_a_vault_outage() {
    world(|world| {
        let stores = StubStores::start();
        let agent = stores.agent(world, "n1").start();
        let job = restart_on_change(service("s", READER), &secret_template("secret/data/default/s"));
        let alloc = place(&agent, &job);
        let waiting = agent.api().wait_alloc(&alloc, "reports the missing secret", |a| !messages(a, "Template").is_empty());
        let message = messages(&waiting, "Template").concat();
        assert!(
            message.contains("Missing: secret secret/data/default/s (it does not exist)") && waiting["ClientStatus"] == "pending",
            "{message}"
        );
        stores.put_secret("default/s", "hunter-one");
        agent.api().wait_output(&alloc, "t", "begin:hunter-one");
        stores.put_secret("default/s", "hunter-two");
        agent.api().wait_output(&alloc, "t", "begin:hunter-two");
        stores.set_unavailable(true);
        let degraded = agent
            .api()
            .wait_alloc(&alloc, "reports that Vault is unavailable", |a| messages(a, "Template").concat().contains("Vault is sealed"));
        assert!(messages(&degraded, "Template").concat().contains("the rendered files are unchanged"), "{degraded:#}");
        assert_eq!((&degraded["ClientStatus"], restarts(&agent, &alloc)), (&json!("running"), json!(1)), "the outage causes no restart");
        stores.put_secret("default/s", "hunter-three");
        stores.set_unavailable(false);
        agent.api().wait_output(&alloc, "t", "begin:hunter-three");
        let state = agent.api().alloc(&alloc);
        for secret in ["hunter", TOKEN] {
            assert!(!state.to_string().contains(secret) && !agent.log().contains(secret), "{secret} was leaked");
        }
    });
}

#[test]
fn job_cannot_read_foreign_or_leased_secrets() {
    world(|world| {
        let stores = StubStores::start();
        stores.put_secret("default/other", "hunter2");
        let allowed_paths = json!(["secret/data/{{namespace}}/{{job}}", "database/creds"]);
        let agent = stores.agent(world, "n1").set(|c| c["vault"]["paths"] = allowed_paths).start();
        let failure_message = |name: &str, source: &str| {
            let job = service(name, "exec sleep 10000").template(source, "local/x");
            agent.api().submit(&job);
            let failed = |all: &Value| all.as_array()?.iter().find(|a| a["ClientStatus"] == "failed").map(id);
            let failed = agent.api().wait("the allocation fails", &job.path("/allocations"), failed);
            text(&event(&agent.api().alloc(&failed), "t", "Driver Failure")["DisplayMessage"]).to_owned()
        };
        let other = failure_message("s", &secret_template("secret/data/default/other"));
        assert!(other.contains("may not read") && other.contains("secret/data/default/s") && other.contains("vault.paths"), "{other}");
        let leased = failure_message("leased", &secret_template("database/creds/app"));
        assert!(leased.contains("not supported yet") && leased.contains("\"database\""), "{leased}");
        let mut requests = stores.shared.requests.lock().unwrap().clone();
        // Ignore the node's Consul requests, which look for stale service registrations.
        requests.retain(|path| path != "/v1/agent/services");
        assert!(
            requests.iter().all(|path| path.starts_with("/v1/sys/internal/ui/mounts/database/")) && !requests.is_empty(),
            "{requests:?}"
        );
    });
}

#[test]
fn job_that_reads_vault_is_placed_on_nodes_with_vault() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = service("s", READER).template(&secret_template("secret/data/default/s"), "local/conf");
        let eval = agent.api().evaluate(&job);
        assert_eq!(eval["FailedTGAllocs"]["g"]["ConstraintFiltered"]["${attr.vault.configured} = true"], 1, "{eval:#}");
        let stores = StubStores::start();
        stores.put_secret("default/s", "one");
        stores.agent(world, "n2").client_of(&agent).start();
        let running = |all: &Value| all.as_array()?.iter().find(|a| a["ClientStatus"] == "running").cloned();
        let alloc = agent.api().wait("the allocation runs", &job.path("/allocations"), running);
        assert_eq!(alloc["NodeName"], "n2");
    });
}

#[test]
fn vault_example_works_as_documented() {
    world(|world| {
        let stores = StubStores::start();
        stores.put_key("default/shop/greeting", "hello");
        stores.put_secret("default/shop", "hunter2");
        let agent = stores.agent(world, "n1").start();
        let example = format!("{}/../../examples/vault.hcl", env!("CARGO_MANIFEST_DIR"));
        world.floe(&["job", "run", &example, "-address", &format!("http://{}", agent.http())]).ok();
        let alloc = agent.api().get("/v1/job/shop/allocations").as_array().unwrap().first().map(id).unwrap();
        let port = port(&agent.api().alloc(&alloc), "http");
        let wait_for_text = |expected: &str| eventually(expected, || page(HOST, port).filter(|page| page.contains(expected)));
        wait_for_text("hello, stranger");
        let pid = agent.try_task_pid(&alloc, "web").unwrap();
        let environment = || String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/environ")).unwrap()).into_owned();
        assert!(environment().contains("PASSWORD=hunter2"));
        stores.put_key("default/shop/name", "friend");
        wait_for_text("hello, friend");
        assert!(environment().contains("PASSWORD=hunter2"), "the task was not restarted");
    });
}
