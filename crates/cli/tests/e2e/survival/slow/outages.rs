//! What each fault of each of three machines costs the visitors of a site with PostgreSQL, and whether floe predicted it.
//!
//! With `--nocapture`, each case prints a row of the table in SPECIFICATION.md. The times are never asserted.

use crate::{
    api::text,
    cluster::leader,
    command::run,
    databases::slow::build_images,
    survival::machines::Machines,
    world::{World, eventually, hosts::Host, world},
};
use std::{
    collections::BTreeSet,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

const ROLES: [&str; 3] = ["leader, floating IP, an instance", "an instance", "the database"];
const INTERVAL: Duration = Duration::from_millis(250);
/// A write that takes longer counts as failed.
const PATIENCE_SECONDS: &str = "2";
/// A fault lasts at least this long, and until its message has come.
const FAULT_TIME: Duration = Duration::from_secs(45);
const REBOOT_TIME: Duration = Duration::from_secs(10);

/// Inserts the number in the path, with a connection for each request, and logs the request.
const WEB: &str = r#"
import http.server, socket, struct

def insert(number):
    with socket.create_connection(("db.service.floe", 5432), timeout=2) as db:
        start = b"\0\3\0\0user\0shop\0\0"
        query = b"INSERT INTO t VALUES (%d) ON CONFLICT DO NOTHING\0" % number
        db.sendall(struct.pack("!i", len(start) + 4) + start + b"Q" + struct.pack("!i", len(query) + 4) + query + b"X\0\0\0\4")
        response = db.makefile("rb").read()
        return b"INSERT 0 " in response and response.endswith(b"Z\0\0\0\5I")

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()

    def do_PUT(self):
        self.send_response(200 if insert(int(self.path[1:])) else 500)
        self.end_headers()

http.server.ThreadingHTTPServer(("", 8000), Handler).serve_forever()
"#;

const JOBS: &str = r#"let on = operator: { attribute = "\${node.unique.name}"; inherit operator; value = "n3"; }; in {
  app = "shop";
  job.db.constraint = on "=";
  job.web.constraint = on "!=";
  job.db.group.db = {
    network = { mode = "bridge"; port.db.to = 5432; };
    service = { name = "db"; port = "db"; check = { type = "tcp"; interval = "2s"; timeout = "2s"; }; };
    task.db = {
      driver = "docker"; resources.memory = 256;
      config = { image = "docker-archive:/var/cache/floe-stack/db-postgres15.tar"; volume_driver = "local"; volumes = [ "db:/var/lib/postgresql/data" ]; };
      env = { POSTGRES_USER = "shop"; POSTGRES_PASSWORD = "unused";
        INIT_SQL = "CREATE TABLE t (n int PRIMARY KEY); COPY (VALUES ('local all all trust'), ('host all all all trust')) TO '/var/lib/postgresql/data/pg_hba.conf'"; };
    };
  };
  job.web.group.web = {
    count = 2;
    network = { mode = "bridge"; port.http.to = 8000; };
    service = { name = "web"; port = "http"; hostnames = [ "shop.localhost" ]; check = { type = "http"; path = "/"; interval = "5s"; timeout = "2s"; }; };
    task.web = {
      driver = "exec"; resources.memory = 128;
      config = { command = "/usr/bin/python3"; args = [ "/local/web.py" ]; };
      template = { data = builtins.readFile ./web.py; destination = "local/web.py"; };
    };
  };
}"#;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    PowerCut,
    Partition,
    HungDisk,
    Reboot,
}

struct Write {
    number: u32,
    sent: Instant,
    is_acknowledged: bool,
}

fn write(world: &World, (visitor, ingress): (Host, Host), number: u32) -> Write {
    let (to, url, sent) = (format!("::{}:", ingress.ip()), format!("https://shop.localhost/{number}"), Instant::now());
    let arguments = ["--silent", "--fail", "--insecure", "--max-time", PATIENCE_SECONDS, "--connect-to", &to, "--request", "PUT", &url];
    Write { number, sent, is_acknowledged: visitor.run(|| run(world.program("curl", &arguments))).code == Some(0) }
}

/// Causes the fault and ends it. Returns when it ended, and how long the message that names its cause took.
fn cause(machines: &Machines<'_>, fault: Fault, victim: usize, visitor: Host) -> (Instant, Option<Duration>) {
    let (machine, other, started) = (&machines.all[victim], (victim + 1) % 3, Instant::now());
    let name = machine.agent.name();
    let await_message = |fragment: String| {
        let names_it = |message: &serde_json::Value| text(&message["Title"]).contains(&fragment);
        eventually(&format!("a message's title has {fragment:?}"), || {
            machines.webhook.messages("/chat").iter().any(names_it).then_some(())
        });
        let taken = started.elapsed();
        thread::sleep(FAULT_TIME.saturating_sub(taken));
        (Instant::now(), Some(taken))
    };
    let outcome;
    match fault {
        Fault::PowerCut => {
            machines.power_off(victim, &[visitor]);
            outcome = await_message(format!("Node {name} is"));
            machines.boot(victim);
        }
        Fault::Partition => {
            machines.isolate(Some(victim));
            outcome = await_message(format!("Node {name} is"));
            machines.isolate(None);
        }
        Fault::HungDisk => {
            machine.disk.as_ref().unwrap().hang();
            outcome = await_message(format!("The disk of {name}"));
            machine.disk.as_ref().unwrap().recover();
        }
        Fault::Reboot => {
            // The database cannot move, and stops at the deadline.
            machines.sh(other, "", &format!("floe node drain -enable -yes -deadline 20s {name}")).ok();
            assert!(machine.agent.terminate().success());
            machines.power_off(victim, &[visitor]);
            thread::sleep(REBOOT_TIME);
            outcome = (Instant::now(), None);
            machines.boot(victim);
            machines.sh(other, "", &format!("floe node eligibility -enable {name}")).ok();
        }
    }
    outcome
}

fn measure(world: &World, fault: Fault, victim: usize) {
    world.expect_errors(&[""]);
    let machines = Machines::start(world, (fault == Fault::HungDisk).then_some(victim));
    let (visitor, agents) = (world.host(), Vec::from_iter(machines.all.iter().map(|machine| machine.agent.clone())));
    for (name, content) in [("shop/jobs.nix", JOBS), ("shop/web.py", WEB)] {
        world.file(name, content);
    }
    machines.sh(0, "shop", "floe deploy").ok();
    let holder = || machines.all[usize::try_from(machines.cloud.project().floating_holder.unwrap()).unwrap() - 1].host;
    for machine in &machines.all {
        eventually("the site takes writes", || write(world, (visitor, machine.host), 0).is_acknowledged.then_some(()));
    }
    // Unpacking the database's image can cause an election on a small machine.
    eventually("n1 leads", || {
        let id = agents[0].api().try_get("/v1/agent/self")?["stats"]["client"]["node_id"].clone();
        let leads = leader(&agents, &agents[0]).name() == "n1";
        if !leads {
            machines.sh(0, "", &format!("floe operator raft transfer-leadership -peer-id {}", text(&id)));
        }
        leads.then_some(())
    });
    machines.cloud.project().floating_holder = Some(1);
    let loss = agents[0].api().get("/v1/operator/losses")[victim].clone();
    let predicted = loss["Sites"][0]["Effect"]["Outage"].as_str().unwrap_or(text(&loss["Ingress"]["Outage"])).to_owned();

    let (writes, is_over) = (Mutex::new(Vec::new()), AtomicBool::new(false));
    let (ended, message) = thread::scope(|scope| {
        let (writes, is_over, holder) = (&writes, &is_over, &holder);
        scope.spawn(move || {
            for number in (1..2_000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                scope.spawn(move || {
                    let done = write(world, (visitor, holder()), number);
                    writes.lock().unwrap().push(done);
                });
                thread::sleep(INTERVAL);
            }
        });
        let outcome = cause(&machines, fault, victim, visitor);
        eventually("the site takes writes again", || write(world, (visitor, holder()), 0).is_acknowledged.then_some(()));
        // The return of the machine must cost nothing either.
        thread::sleep(REBOOT_TIME);
        is_over.store(true, Ordering::Relaxed);
        outcome
    });

    let writes = writes.into_inner().unwrap();
    let rows = machines.sh(0, "shop", "floe exec -job db psql -U shop -qAt -c 'SELECT n FROM t' </dev/null").ok();
    let rows: BTreeSet<u32> = rows.lines().map(|line| line.parse().unwrap()).collect();
    let lost = writes.iter().filter(|write| write.is_acknowledged && !rows.contains(&write.number)).count();
    let outage = INTERVAL * u32::try_from(writes.iter().filter(|write| !write.is_acknowledged).count()).unwrap();
    let message = message.map_or_else(|| "none".to_owned(), |time| format!("{:.0} s", time.as_secs_f64()));
    eprintln!("| {fault:?} | {} | {predicted} | {:.1} s | {lost} of {} | {message} |", ROLES[victim], outage.as_secs_f64(), writes.len());
    assert_eq!(lost, 0);
    let is_late = |write: &&Write| (3..8).contains(&ended.saturating_duration_since(write.sent).as_secs());
    let has_recovered = writes.iter().filter(is_late).any(|write| write.is_acknowledged);
    assert_eq!(has_recovered, predicted != "indefinite", "{loss}");
    machines.stop();
}

fn each_machine(fault: Fault) {
    build_images(&["postgres15"]);
    (0..ROLES.len()).for_each(|victim| world(|world| measure(world, fault, victim)));
}

#[test]
fn power_cut() {
    each_machine(Fault::PowerCut);
}

#[test]
fn partition() {
    each_machine(Fault::Partition);
}

#[test]
fn hung_disk() {
    each_machine(Fault::HungDisk);
}

#[test]
fn planned_reboot() {
    each_machine(Fault::Reboot);
}
