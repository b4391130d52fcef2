//! Breaks `examples/stack` in every way that the servers watch for, and counts the messages.

use super::{
    receivers::{MailServer, Webhook, certificate},
    wait_message,
};
use crate::{
    agent::Agent,
    api::{id, text},
    cluster::{leader, three_servers_with},
    command::run,
    full_disk::{SmallDisk, clock::clock_ahead},
    job::service,
    keyring::{kek, wait_keys_settled},
    stack::slow::prepare_example,
    world::{World, eventually, unmount, world},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use std::{cell::Cell, fs, sync::Arc};

const NIGHTLY: &str = r#"job "nightly" {
  type = "batch"
  periodic {
    crons            = ["CRON"]
    prohibit_overlap = true
  }
  group "dump" {
    restart { attempts = 0 }
    reschedule { attempts = 0 }
    task "dump" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "SCRIPT"]
      }
    }
  }
}"#;

struct Stack<'w> {
    world: &'w World,
    directory: &'static str,
    webhook: Webhook,
    mail: MailServer,
    /// The number of messages that have been accounted for.
    seen: Cell<usize>,
}

impl Stack<'_> {
    fn floe(&self, arguments: &[&str]) -> String {
        let mut command = self.world.command(arguments);
        command.current_dir(self.directory);
        run(command).ok()
    }

    /// Submits the app with each text replaced.
    fn submit_app(&self, changes: &[(&str, &str)]) {
        let mut source = fs::read_to_string(format!("{}/2-app.hcl", self.directory)).unwrap();
        for (from, to) in changes {
            assert!(source.contains(from), "{from}");
            source = source.replace(from, to);
        }
        self.world.file("app.py", fs::read(format!("{}/app.py", self.directory)).unwrap());
        self.floe(&["job", "run", "-detach", self.world.file("app.hcl", source).to_str().unwrap()]);
    }

    fn submit_nightly(&self, cron: &str, script: &str) {
        let file = self.world.file("nightly.hcl", NIGHTLY.replace("CRON", cron).replace("SCRIPT", script));
        self.floe(&["job", "run", "-detach", file.to_str().unwrap()]);
    }

    /// Waits for the next message. Any extra message takes the place of an expected one, and fails the test there.
    fn expect(&self, status: &str, kind: &str) -> Value {
        let position = self.seen.replace(self.seen.get() + 1);
        let message = eventually(&format!("{kind} is {status}"), || self.webhook.messages("/all").get(position).cloned());
        let has_kind = message["Problems"].as_array().unwrap().iter().any(|problem| text(&problem["Kind"]).starts_with(kind));
        assert!(
            message["Status"] == status && has_kind,
            "expected {kind} to be {status}, got {}\n{}",
            message["Title"],
            text(&message["Text"])
        );
        let mail = eventually("the same by e-mail", || self.mail.messages().get(position).cloned());
        assert_eq!((&mail["Subject"], &mail["Body"]), (&message["Title"], &message["Text"]));
        eprintln!("{}\n{}\n", text(&message["Title"]), text(&message["Text"]));
        message
    }

    /// Breaks the stack and repairs it. Returns the message about the problem.
    fn check(&self, kind: &str, break_it: impl FnOnce(), repair: impl FnOnce()) -> Value {
        break_it();
        let message = self.expect("firing", kind);
        repair();
        let recovery = self.expect("resolved", kind);
        assert!(text(&recovery["Title"]).contains("Resolved") && !text(&recovery["Text"]).contains("Still open"), "{recovery}");
        message
    }

    fn break_jobs(&self, client: &Agent, server: &Agent) {
        let postgres = Pid::from_raw(client.task_pid(&id(&server.api().get("/v1/job/db/allocations")[0]), "postgres"));
        self.check("service-down", || kill(postgres, Signal::SIGSTOP).unwrap(), || kill(postgres, Signal::SIGCONT).unwrap());
        let restart = ("count = 2", "count = 2\nrestart {\nattempts = 100\ndelay = \"1s\"\n}");
        let deadlines = ("min_healthy_time = \"2s\"", "min_healthy_time = \"1s\"\nhealthy_deadline = \"3s\"\nprogress_deadline = \"6s\"");
        for (kind, changes) in [
            ("crash-loop", &[restart, ("\"/local/app.py\"]", "\"-c\", \"import missing\"]")][..]),
            ("out-of-memory", &[restart, ("\"/local/app.py\"]", "\"-c\", \"b'x' * 300_000_000\"]")]),
            ("deployment-failed", &[deadlines, ("\"/local/app.py\"]", "\"-c\", \"import time; time.sleep(999)\"]")]),
            ("placement-blocked", &[("memory = 96", "memory = 9000000")]),
        ] {
            self.check(kind, || self.submit_app(changes), || self.submit_app(&[]));
        }
        let run_nightly = |script: &str| {
            self.submit_nightly("0 0 1 1 *", script);
            self.floe(&["job", "periodic", "force", "-detach", "nightly"]);
        };
        self.check("run-failed", || run_nightly("exit 1"), || run_nightly("true"));
        let stop_hanging_run = || {
            self.submit_nightly("0 0 1 1 *", "true");
            self.floe(&["job", "stop", text(&server.api().get("/v1/job/nightly/periodic/runs")[0]["JobID"])]);
        };
        self.check("run-missed", || self.submit_nightly("* * * * * * *", "exec sleep 999"), stop_hanging_run);
    }

    fn break_ingress(&self) {
        self.check("ingress-down", || drop(self.floe(&["job", "stop", "ingress"])), || drop(self.floe(&["job", "run", "0-ingress.hcl"])));
        let store = |days: &str| {
            let [chain, key] = certificate(self.world, "shop", "DNS:shop.example.test", days);
            self.floe(&[
                "var",
                "put",
                "-force",
                "floe/ingress/shop~example~test",
                &format!("certificate=@{chain}"),
                &format!("key=@{key}"),
            ]);
        };
        store("90");
        let shop = fs::read_to_string(format!("{}/2-app.hcl", self.directory)).unwrap().replace("count = 2", "count = 0");
        let shop =
            shop.replace("job \"app\"", "job \"shop\"").replace("app.localhost", "shop.example.test").replace("= \"app\"", "= \"shop\"");
        self.floe(&["job", "run", "-detach", self.world.file("shop.hcl", shop).to_str().unwrap()]);
        self.check("certificate-expiring", || store("0"), || store("90"));
    }

    fn break_machines(&self, servers: &[Arc<Agent>]) -> (Arc<Agent>, SmallDisk) {
        let disk = SmallDisk::with_options(self.world, "spare.data", "size=256m");
        let (env, flag) = clock_ahead(self.world);
        let spare = self.world.agent("spare").client_of(&servers[0]).set(|c| c["client"]["node_pool"] = json!("spare")).env(&env).start();
        for name in ["a", "b", "c"] {
            servers[0].api().run(&service(name, "exec sleep 9999").set(|job| job["NodePool"] = json!("spare")));
        }
        let message = self.check("node-down", || spare.kill(), || spare.start());
        assert!(text(&message["Title"]).contains("Node spare is down, and 6 more problems"), "{message}");
        self.check("disk-", || disk.leave_free(20 << 20), || disk.clear());
        self.check("clock-skew", || fs::write(&flag, "").unwrap(), || fs::remove_file(&flag).unwrap());

        let follower = servers.iter().rfind(|server| server.name() != leader(servers, &servers[0]).name()).unwrap();
        self.check("quorum-margin", || follower.kill(), || follower.start());
        let (snapshots, moved) = (self.world.dir().join("snapshots"), self.world.dir().join("moved"));
        let block = || fs::rename(&snapshots, &moved).and_then(|()| fs::write(&snapshots, "")).unwrap();
        self.check("snapshot-stale", block, || fs::remove_file(&snapshots).unwrap());
        (spare, disk)
    }
}

#[test]
fn each_fault_of_the_stack_sends_one_message_and_one_recovery() {
    let directory = prepare_example();
    world(|world| {
        let stack = Stack { world, directory, webhook: Webhook::start(), mail: MailServer::start(world), seen: Cell::new(0) };
        let key = kek(world, "a.kek");
        let servers = three_servers_with(world, |c| {
            (c["keyring"], c["server"]["ingress_nodes"]) = (json!({ "file": { "path": key } }), json!(["c"]));
            c["autopilot"]["last_contact_threshold"] = json!("3s");
            c["snapshot"] = json!({ "interval": "10s", "retain": 2, "local_storage": { "path": world.dir().join("snapshots") } });
            c["notifications"] = json!({ "delay": "10s", "webhook": { "all": { "url": stack.webhook.url("/all") } }, "email": { "ops": stack.mail.receiver() } });
        });
        // Ingress is down until its job runs.
        let setup = id(&world.floe(&["silence", "add", "-cluster", "-json"]).json());
        let ingress = world.dir().join("ingress");
        fs::create_dir(&ingress).unwrap();
        std::os::unix::fs::chown(&ingress, Some(999), Some(999)).unwrap();
        let client = world.agent("c").client_of(&servers[0]).set(|c| {
            c["client"]["images"] = json!({ "sources": ["/var/cache/floe-stack"] });
            c["client"]["ingress"] = json!({ "directory": ingress, "http_port": 8080, "https_port": 8443 });
            c["client"]["host_volume"] = json!({ "ingress": { "path": ingress } });
        });
        let client = client.start();
        wait_keys_settled(&servers[0]);
        stack.floe(&["var", "put", "@password.nv.json"]);
        stack.floe(&["volume", "create", "db.volume.hcl"]);
        for job in ["0-ingress.hcl", "1-db.hcl", "2-app.hcl"] {
            stack.floe(&["job", "run", job]);
        }
        let is_down = |problem: &Value| problem["Kind"] == "ingress-down";
        servers[0].api().wait("ingress works", "/v1/problems", |all| (!all.as_array()?.iter().any(is_down)).then_some(()));
        stack.floe(&["silence", "remove", &setup]);

        // A healthy update sends nothing, or the first fault would get the wrong message.
        stack.floe(&["job", "run", "-var", "greeting=Updated", "2-app.hcl"]);
        stack.break_jobs(&client, &servers[0]);
        stack.break_ingress();
        let (spare, disk) = stack.break_machines(&servers);
        stack.floe(&["notify", "test"]);
        assert_eq!(stack.webhook.messages("/all")[stack.seen.get()]["Status"], "test", "nothing came after the last recovery");
        servers[0].api().stop_all_jobs();
        assert!(spare.terminate().success());
        unmount(&disk.0);
    });
}

#[test]
fn a_queued_message_survives_the_leader_and_heartbeats_stop_without_a_quorum() {
    world(|world| {
        let webhook = Webhook::start();
        let servers = three_servers_with(world, |c| {
            c["notifications"] = json!({
                "delay": "2s",
                "webhook": { "team": { "url": webhook.url("/team"), "namespaces": ["default"] } },
                "heartbeat": { "url": webhook.url("/ping"), "interval": "1s" },
            });
        });
        webhook.fail("/team", Some("503 Unavailable"));
        servers[0].api().submit(&service("web", "true"));
        let refused: Value = serde_json::from_str(&eventually("an attempt", || webhook.requests("/team").pop()).body).unwrap();
        leader(&servers, &servers[0]).kill();
        webhook.fail("/team", None);
        assert_eq!(wait_message(&webhook, "/team", "cannot be placed")["ID"], refused["ID"]);

        let survivors: Vec<_> = servers.iter().filter(|server| server.is_running()).collect();
        survivors[0].api().delete("/v1/job/web");
        assert_eq!(wait_message(&webhook, "/team", "The job was stopped")["Status"], "resolved");
        assert_eq!(webhook.messages("/team").len(), 2);

        // The leader hands over as it stops, so the last server wins an election and then has no quorum.
        let stopping = leader(&servers, survivors[0]);
        let last = survivors.iter().find(|server| server.name() != stopping.name()).unwrap();
        assert!(stopping.terminate().success());
        let address = format!("http://{}", last.http());
        eventually("the CLI says so", || world.floe(&["problems", "-address", &address]).stdout.contains("has no leader").then_some(()));
        let count = webhook.requests("/ping").len();
        std::thread::sleep(std::time::Duration::from_secs(4));
        assert!(count > 0 && webhook.requests("/ping").len() == count);
        servers.iter().filter(|server| !server.is_running()).for_each(|server| server.launch());
        eventually("heartbeats resume", || (webhook.requests("/ping").len() > count).then_some(()));
        servers.iter().for_each(|server| server.wait_ready());
    });
}
