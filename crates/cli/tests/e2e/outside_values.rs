//! Templates that read Vault and Consul.

use crate::{
    agent::AgentBuilder,
    api::{event, id, text},
    following::{READER, following, messages, placed, restarts},
    job::{Job, service},
    outsider::Outsider,
    restart::port,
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
struct Stores {
    service: Outsider,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// Stored values by API path.
    values: Mutex<BTreeMap<String, Value>>,
    asked: Mutex<Vec<String>>,
    is_away: AtomicBool,
}

impl Stores {
    fn start() -> Self {
        let shared = Arc::new(Shared::default());
        let own = shared.clone();
        let service = Outsider::start(move |path, head| {
            let said = own.say(path, head.contains(TOKEN));
            own.asked.lock().unwrap().push(path.to_owned());
            said
        });
        Self { service, shared }
    }

    /// Writes the secret `secret/data/PATH`, with one item.
    fn secret(&self, path: &str, password: &str) {
        let data = json!({ "lease_id": "", "data": { "data": { "password": password }, "metadata": {} } });
        self.shared.values.lock().unwrap().insert(format!("/v1/secret/data/{path}"), data);
    }

    fn key(&self, path: &str, value: &str) {
        self.shared.values.lock().unwrap().insert(format!("/v1/kv/{path}?raw"), json!(value));
    }

    fn is_away(&self, is_away: bool) {
        self.shared.is_away.store(is_away, Ordering::Relaxed);
    }

    /// Builds an agent that polls both stores every second.
    fn agent<'w>(&self, world: &'w World, name: &str) -> AgentBuilder<'w> {
        let address = self.service.url();
        world.agent(name).set(|c| {
            c["vault"] = json!({ "enabled": true, "address": address, "token_file": token(world), "poll_interval": "1s" });
            c["consul"] = json!({ "address": address, "poll_interval": "1s" });
        })
    }
}

impl Shared {
    fn say(&self, path: &str, has_token: bool) -> (u16, String) {
        if self.is_away.load(Ordering::Relaxed) {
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

fn token(world: &World) -> PathBuf {
    let path = world.file("vault-token", TOKEN);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    path
}

fn reads(path: &str) -> String {
    format!("{{{{ with secret \"{path}\" }}}}{{{{ .Data.data.password }}}}{{{{ end }}}}")
}

fn on_restart(job: Job, source: &str) -> Job {
    following(job, source, "local/conf", |t| t["ChangeMode"] = json!("restart"))
}

#[test]
fn a_secret_is_waited_for_and_followed_and_outlives_its_vault() {
    world(|world| {
        let stores = Stores::start();
        let agent = stores.agent(world, "n1").start();
        let job = on_restart(service("s", READER), &reads("secret/data/default/s"));
        let alloc = placed(&agent, &job);
        let waiting = agent.api().wait_alloc(&alloc, "says what it waits for", |a| !messages(a, "Template").is_empty());
        let said = messages(&waiting, "Template").concat();
        assert!(
            said.contains("Missing: secret secret/data/default/s (it does not exist)") && waiting["ClientStatus"] == "pending",
            "{said}"
        );
        stores.secret("default/s", "hunter-one");
        agent.api().wait_output(&alloc, "t", "begin:hunter-one");
        stores.secret("default/s", "hunter-two");
        agent.api().wait_output(&alloc, "t", "begin:hunter-two");
        stores.is_away(true);
        let away =
            agent.api().wait_alloc(&alloc, "says that its Vault is away", |a| messages(a, "Template").concat().contains("Vault is sealed"));
        assert!(messages(&away, "Template").concat().contains("the rendered files are unchanged"), "{away:#}");
        assert_eq!((&away["ClientStatus"], restarts(&agent, &alloc)), (&json!("running"), json!(1)), "nothing is restarted for that");
        stores.secret("default/s", "hunter-three");
        stores.is_away(false);
        agent.api().wait_output(&alloc, "t", "begin:hunter-three");
        let state = agent.api().alloc(&alloc);
        for secret in ["hunter", TOKEN] {
            assert!(!state.to_string().contains(secret) && !agent.log().contains(secret), "{secret} is told");
        }
    });
}

#[test]
fn a_job_reads_what_is_its_own_and_no_secrets_with_leases() {
    world(|world| {
        let stores = Stores::start();
        stores.secret("default/other", "hunter2");
        let open = json!(["secret/data/{{namespace}}/{{job}}", "database/creds"]);
        let agent = stores.agent(world, "n1").set(|c| c["vault"]["paths"] = open).start();
        let fails = |name: &str, source: &str| {
            let job = service(name, "exec sleep 10000").template(source, "local/x");
            agent.api().submit(&job);
            let failed = |all: &Value| all.as_array()?.iter().find(|a| a["ClientStatus"] == "failed").map(id);
            let failed = agent.api().wait("it failed", &job.path("/allocations"), failed);
            text(&event(&agent.api().alloc(&failed), "t", "Driver Failure")["DisplayMessage"]).to_owned()
        };
        let other = fails("s", &reads("secret/data/default/other"));
        assert!(other.contains("may not read") && other.contains("secret/data/default/s") && other.contains("vault.paths"), "{other}");
        let leased = fails("leased", &reads("database/creds/app"));
        assert!(leased.contains("not supported yet") && leased.contains("\"database\""), "{leased}");
        let mut asked = stores.shared.asked.lock().unwrap().clone();
        // The node looks for its stale registrations in Consul.
        asked.retain(|path| path != "/v1/agent/services");
        assert!(asked.iter().all(|path| path.starts_with("/v1/sys/internal/ui/mounts/database/")) && !asked.is_empty(), "{asked:?}");
    });
}

#[test]
fn a_job_that_reads_a_store_is_for_nodes_that_do() {
    world(|world| {
        let agent = world.start_agent("n1");
        let job = service("s", READER).template(&reads("secret/data/default/s"), "local/conf");
        let eval = agent.api().evaluate(&job);
        assert_eq!(eval["FailedTGAllocs"]["g"]["ConstraintFiltered"]["${attr.vault.configured} = true"], 1, "{eval:#}");
        let stores = Stores::start();
        stores.secret("default/s", "one");
        stores.agent(world, "n2").client_of(&agent).start();
        let running = |all: &Value| all.as_array()?.iter().find(|a| a["ClientStatus"] == "running").cloned();
        let alloc = agent.api().wait("it runs", &job.path("/allocations"), running);
        assert_eq!(alloc["NodeName"], "n2");
    });
}

#[test]
fn the_example_runs_as_the_guide_says() {
    world(|world| {
        let stores = Stores::start();
        stores.key("default/shop/greeting", "hello");
        stores.secret("default/shop", "hunter2");
        let agent = stores.agent(world, "n1").start();
        let example = format!("{}/../../examples/vault.hcl", env!("CARGO_MANIFEST_DIR"));
        world.floe(&["job", "run", &example, "-address", &format!("http://{}", agent.http())]).ok();
        let alloc = agent.api().get("/v1/job/shop/allocations").as_array().unwrap().first().map(id).unwrap();
        let port = port(&agent.api().alloc(&alloc), "http");
        let shows = |words: &str| eventually(words, || page(HOST, port).filter(|page| page.contains(words)));
        shows("hello, stranger");
        let pid = agent.try_task_pid(&alloc, "web").unwrap();
        let environment = || String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/environ")).unwrap()).into_owned();
        assert!(environment().contains("PASSWORD=hunter2"));
        stores.key("default/shop/name", "friend");
        shows("hello, friend");
        assert!(environment().contains("PASSWORD=hunter2"), "the same process has it");
    });
}
