//! Volume backups, restores and moves with other namespaces, a faulty repository, and agents that are killed at each phase.

use crate::{
    api::{Api, id, text},
    http::{Request, Response},
    volume_backups::fixtures::{Repository, assert_contains, wait_for_start, writer},
    world::world,
};
use serde_json::{Value, json};
use std::fs;

fn of_data() -> Value {
    json!({ "Volume": { "Name": "data" } })
}

fn start(api: &Api, kind: &str, body: &Value) -> String {
    id(&api.put(&format!("/v1/volumes/{kind}"), body))
}

fn ended(api: &Api, operation: &str) -> Value {
    let path = format!("/v1/volumes/operation/{operation}");
    api.wait("the operation ends", &path, |op| op["Status"].as_str().is_some_and(|status| status != "running").then(|| op.clone()))
}

fn complete(api: &Api, kind: &str, body: &Value) -> Value {
    let operation = ended(api, &start(api, kind, body));
    assert_eq!(operation["Status"], "complete", "{operation:#}");
    operation
}

fn assert_refused(response: &Response, status: u16, message: &str) {
    assert_eq!(response.status(), status, "{}", response.text());
    assert_contains(&response.text(), &[message]);
}

#[test]
fn a_token_reaches_only_the_backups_of_its_namespace() {
    world(|world| {
        let (repository, path) = (Repository::new(world), world.dir().join("data"));
        let agent = world.agent("n1").backs_up_to(&repository).static_volume("data", &path).start();
        let (api, job) = (agent.api(), writer("db", "data"));
        api.run(&job);
        wait_for_start(&agent, &job, 1);
        let backup = complete(&api, "backup", &of_data());
        api.put("/v1/namespace/other", &json!({ "Name": "other" }));

        let holder = |name: &str, rules: &str| {
            api.put(&format!("/v1/acl/policy/{name}"), &json!({ "Name": name, "Rules": rules }));
            let secret = text(&api.put("/v1/acl/token", &json!({ "Type": "client", "Policies": [name] }))["SecretID"]).to_owned();
            let address = agent.http();
            move |method: &str, path: &str, body: &Value| {
                let request = Request::new(method, &format!("/v1/volumes/{path}")).header("X-Nomad-Token", &secret);
                if method == "GET" { request } else { request.body(body.to_string()) }.send(address).unwrap()
            }
        };
        let mounts = "host_volume \"*\" { policy = \"write\" }\n";
        let other =
            holder("other", &format!("{mounts}namespace \"other\" {{\n policy = \"write\"\n capabilities = [\"host-volume-delete\"]\n}}"));
        for list in ["backups", "operations", "overview"] {
            assert_eq!(api.get(&format!("/v1/volumes/{list}")).as_array().unwrap().len(), 1, "{list}");
            assert_eq!(other("GET", &format!("{list}?namespace=*"), &Value::Null).json(), json!([]), "{list}");
        }
        let by_id = json!({ "SnapshotID": backup["SnapshotID"], "TargetName": "copy" });
        assert_refused(&other("PUT", "restore?namespace=other", &by_id), 404, "no backup");
        assert_refused(&other("PUT", "restore?namespace=*", &by_id), 400, "name one namespace");
        assert_refused(&other("PUT", "restore?namespace=default", &by_id), 403, "in namespace \"default\"");
        assert_refused(&other("PUT", "backup?namespace=other", &of_data()), 404, "not found");
        let operation = format!("operation/{}", id(&backup));
        assert_refused(&other("GET", &format!("{operation}?namespace=other"), &Value::Null), 403, "in namespace \"default\"");
        assert_refused(&other("PUT", &format!("{operation}/cancel?namespace=other"), &json!({})), 403, "in namespace \"default\"");

        let without_mounts = holder("unmounted", "namespace \"default\" { policy = \"write\" }");
        assert_refused(&without_mounts("PUT", "restore", &by_id), 403, "on the host volume \"data\"");
        let owner = holder("owner", &format!("{mounts}namespace \"default\" {{ policy = \"write\" }}"));
        assert_refused(&owner("PUT", "restore", &json!({ "Volume": { "Name": "data" }, "InPlace": true })), 403, "host-volume-delete");
        assert_refused(&owner("PUT", "restore", &of_data()), 400, "in use or not empty");
        // A repeated request returns the first operation.
        let [first, second] = [0; 2].map(|_| id(&owner("PUT", "restore?idempotency_token=once", &by_id).json()));
        assert_eq!((&first, text(&ended(&api, &first)["Status"])), (&second, "complete"));
        let copy = crate::volume_backups::fixtures::volume_path(&agent, "copy");
        assert_eq!(fs::read_to_string(copy.join("starts")).unwrap(), "start\n");
    });
}

mod slow {
    use super::*;
    use crate::{
        agent::Agent,
        cluster::{leader, three_servers_from, wait_voters},
        job::Job,
        world::{World, eventually},
    };
    use std::{net::TcpListener, path::PathBuf, process::Stdio, sync::Arc};

    /// All phases, in the order in which the operations of these tests pass through them.
    const PHASES: [&str; 11] = ["prepare", "before", "copy", "stop", "final-copy", "swap", "undo", "resume", "after", "cleanup", "done"];
    const MOVE: [&str; 5] = ["prepare", "copy", "stop", "final-copy", "cleanup"];
    const BACKUP: [&str; 5] = ["before", "copy", "stop", "final-copy", "after"];
    const RESTORE: [&str; 4] = ["copy", "stop", "swap", "cleanup"];

    fn failure(api: &Api) -> String {
        let operation = ended(api, &start(api, "backup", &of_data()));
        assert_eq!(operation["Status"], "failed", "{operation:#}");
        text(&operation["Error"]).to_owned()
    }

    /// Requests `check` or `prune`, and returns the repository's status afterwards.
    fn maintain(api: &Api, work: &str) -> Value {
        api.put(&format!("/v1/volumes/repository/{work}"), &json!({}));
        eventually("the maintenance ends", || Some(api.get("/v1/volumes/repository")).filter(|status| status["Activity"] == ""))
    }

    fn backup_ids(api: &Api) -> Vec<String> {
        api.get("/v1/volumes/backups").as_array().unwrap().iter().map(|backup| id(backup)[..8].to_owned()).collect()
    }

    #[test]
    fn repository_faults_are_named_and_backups_succeed_afterwards() {
        world(|world| {
            let (repository, path) = (Repository::new(world), world.dir().join("data"));
            let agent = world.agent("n1").backs_up_to(&repository).static_volume("data", &path).start();
            let lock = |command: &str| json!(["/bin/sh", "-c", format!("echo {command} >>/data/commands")]);
            let block = json!({ "Schedule": "manual", "Consistency": "stop", "Before": lock("before"), "After": lock("after") });
            let (api, job) = (agent.api(), writer("db", "data").group(|g| g["Backup"] = block));
            api.run(&job);
            wait_for_start(&agent, &job, 1);
            complete(&api, "backup", &of_data());
            let config = fs::read(repository.path.join("config")).unwrap();

            let password = fs::read(&repository.password_file).unwrap();
            fs::write(&repository.password_file, "wrong\n").unwrap();
            // The node finds out during the first backup, and the server before the second.
            for _ in 0..2 {
                assert_contains(&failure(&api), &["wrong password"]);
            }
            assert_eq!(fs::read_to_string(path.join("commands")).unwrap(), "before\nafter\nbefore\nafter\n");
            assert_eq!(fs::read(repository.path.join("config")).unwrap(), config);
            assert_contains(text(&api.get("/v1/volumes/overview")[0]["LastError"]), &["wrong password"]);
            fs::write(&repository.password_file, password).unwrap();

            let away = repository.path.with_extension("away");
            fs::rename(&repository.path, &away).unwrap();
            assert_contains(&failure(&api), &["there is no repository at", "although volumes were backed up"]);
            assert!(!repository.path.exists());
            fs::rename(&away, &repository.path).unwrap();

            let closed = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
            let relocate = |location: Value| {
                agent.terminate();
                agent.reconfigure(|c| c["backup"]["repository"] = location);
                agent.start();
            };
            relocate(json!(format!("rest:http://{closed}/")));
            assert_contains(&failure(&agent.api()), &["is unreachable"]);
            relocate(json!(repository.path));

            let api = agent.api();
            complete(&api, "backup", &of_data());
            wait_for_start(&agent, &job, 3);
            assert_eq!(api.get("/v1/volumes/overview")[0]["LastError"], "");
        });
    }

    #[test]
    fn maintenance_removes_a_stale_lock_applies_retention_and_finds_damage() {
        world(|world| {
            let (repository, path) = (Repository::new(world), world.dir().join("data"));
            let agent = world.agent("n1").with_debian_restic().backs_up_to(&repository).static_volume("data", &path).start();
            let job = writer("db", "data").group(|g| g["Backup"] = json!({ "Schedule": "manual", "KeepLast": 2 }));
            let api = agent.api();
            api.run(&job);
            wait_for_start(&agent, &job, 1);
            let made = [0; 3].map(|_| text(&complete(&api, "backup", &of_data())["SnapshotID"])[..8].to_owned());

            let mut restic = world.program("restic", &["--no-cache", "backup", "--stdin"]);
            restic.env("RESTIC_REPOSITORY", &repository.path).env("RESTIC_PASSWORD_FILE", &repository.password_file);
            let mut restic = restic.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
            let locks =
                || fs::read_dir(repository.path.join("locks")).unwrap().filter(|l| l.as_ref().unwrap().file_name().len() == 64).count();
            // restic reads its input only once it has a lock. A lock file alone may be that of the cluster's snapshot.
            std::io::Write::write_all(restic.stdin.as_mut().unwrap(), &vec![0; 1 << 20]).unwrap();
            assert_contains(text(&maintain(&api, "prune")["PruneError"]), &["is locked"]);
            restic.kill().unwrap();
            restic.wait().unwrap();
            assert_eq!(locks(), 1);
            assert_eq!(maintain(&api, "prune")["PruneError"], "");
            assert_eq!(backup_ids(&api), made[1..]);

            // Newer snapshots that the cluster did not make cannot displace the last one that it did.
            let data = world.floe(&["volume", "backups", "-json"]).json()[0]["DataID"].clone();
            let tags = &format!("--tag=floe-volume,namespace=default,kind=static,volume=data,job=db,data={}", text(&data));
            for _ in 0..2 {
                repository.restic(world, &["backup", "--host=n1", tags, path.to_str().unwrap()]).ok();
            }
            assert_eq!(maintain(&api, "prune")["PruneError"], "");
            let kept = backup_ids(&api);
            assert_eq!((kept.len(), &kept[0]), (3, &made[2]));

            // Without a `backup` block, nothing expires.
            api.delete("/v1/job/db?purge=true");
            complete(&api, "backup", &of_data());
            assert_eq!(maintain(&api, "prune")["PruneError"], "");
            assert_eq!(backup_ids(&api).len(), 4);

            assert_eq!(maintain(&api, "check")["CheckError"], "");
            let directories = fs::read_dir(repository.path.join("data")).unwrap().map(|entry| entry.unwrap().path());
            let pack = directories.flat_map(|directory| fs::read_dir(directory).unwrap()).next().unwrap().unwrap().path();
            let mut bytes = fs::read(&pack).unwrap();
            bytes[20] ^= 1;
            fs::write(&pack, bytes).unwrap();
            assert_contains(text(&maintain(&api, "check?full=true")["CheckError"]), &["damage found"]);
        });
    }

    #[derive(Clone, Copy)]
    enum Victim {
        Leader,
        /// The node that has the data.
        Source,
        /// The other node.
        Target,
    }

    /// Three servers, and two nodes with a static volume. A job writes to one of them.
    struct Cluster {
        servers: Vec<Arc<Agent>>,
        nodes: [(Arc<Agent>, PathBuf); 2],
        job: Job,
        /// The index of the node that has the data.
        current: usize,
    }

    impl Cluster {
        fn start(world: &World) -> Self {
            let repository = Repository::new(world);
            let servers = three_servers_from(world, |server| server.backs_up_to(&repository));
            let nodes = ["a", "b"].map(|name| {
                let path = world.dir().join(format!("{name}.volume"));
                (world.agent(name).client_of(&servers[0]).backs_up_to(&repository).static_volume("data", &path).start(), path)
            });
            let slowly = |command: &str| json!(["/bin/sh", "-c", format!("sleep 0.3; echo {command} >/data/command")]);
            let block = json!({ "Schedule": "manual", "Consistency": "stop", "Before": slowly("before"), "After": slowly("after") });
            let job = writer("db", "data").group(|g| g["Backup"] = block).task(|t| t["ShutdownDelay"] = json!(300_000_000));
            servers[0].api().run(&job);
            let current = usize::from(wait_for_start(&servers[0], &job, 1)["NodeName"] == "b");
            fs::write(nodes[current].1.join("rows"), "rows".repeat(1 << 20)).unwrap();
            Self { servers, nodes, job, current }
        }

        fn file(&self, name: &str) -> PathBuf {
            self.nodes[self.current].1.join(name)
        }

        /// Kills and restarts the victim as soon as the operation reaches `phase`. If that makes the operation fail, it must name a cause
        /// and succeed the next time.
        fn interrupt(&self, kind: &str, body: &Value, victim: Victim, phase: &str) -> Value {
            let leader = leader(&self.servers, &self.servers[0]);
            let api = self.servers.iter().find(|server| server.name() != leader.name()).unwrap().api();
            let victim = match victim {
                Victim::Leader => leader,
                Victim::Source => &self.nodes[self.current].0,
                Victim::Target => &self.nodes[1 - self.current].0,
            };
            let operation = start(&api, kind, body);
            let position = |phase: &str| PHASES.iter().position(|known| *known == phase);
            let reached = |op: &Value| (position(text(&op["Phase"])) >= position(phase)).then(|| op["Phase"].clone());
            let seen = api.wait("the phase is reached", &format!("/v1/volumes/operation/{operation}"), reached);
            victim.kill();
            victim.start();
            wait_voters(&self.servers[0], &["s1", "s2", "s3"]);
            let result = ended(&api, &operation);
            eprintln!("{kind}: killed {} in phase {seen}: {} {} {}", victim.name(), result["Status"], result["Error"], result["Warning"]);
            if result["Status"] == "complete" {
                return result;
            }
            assert_ne!(result["Error"], "", "{result:#}");
            self.assert_runs_on_the_only_writable_copy();
            complete(&api, kind, body)
        }

        fn assert_runs_on_the_only_writable_copy(&self) {
            let (api, node) = (self.servers[0].api(), self.nodes[self.current].0.name());
            eventually("the job runs with its data", || {
                let running: Vec<_> = api.allocs(&self.job).into_iter().filter(|alloc| alloc["ClientStatus"] == "running").collect();
                let is_up = matches!(running.as_slice(), [alloc] if alloc["NodeName"] == node && alloc["DesiredStatus"] == "run");
                (is_up && self.file("running").exists()).then_some(())
            });
            assert!(fs::read_to_string(self.file("rows")).unwrap() == "rows".repeat(1 << 20));
            for row in api.get("/v1/volumes/overview").as_array().unwrap() {
                let other = &self.nodes[1 - self.current].1;
                if row["Volume"]["NodeName"] == node {
                    assert_eq!(row["Hold"], "", "{row:#}");
                } else {
                    assert!(row["Moved"] == true || fs::read_dir(other).unwrap().next().is_none(), "{row:#}");
                    assert!(!other.join("running").exists());
                }
            }
        }

        fn interrupt_moves(&mut self, victim: Victim) {
            for phase in MOVE {
                let (source, target) = (self.nodes[self.current].0.name().to_owned(), self.nodes[1 - self.current].0.name());
                self.interrupt("move", &json!({ "Volume": { "Name": "data" }, "TargetNode": target }), victim, phase);
                let stops = fs::read(self.file("stops")).unwrap();
                self.current = 1 - self.current;
                self.assert_runs_on_the_only_writable_copy();
                // What the task wrote while it stopped has moved too.
                assert_eq!(fs::read(self.file("stops")).unwrap(), stops);
                self.servers[0].api().put("/v1/volumes/purge", &json!({ "Volume": { "Name": "data", "Node": source } }));
            }
        }

        fn interrupt_backups_and_restores(&self, victim: Victim) {
            for phase in BACKUP {
                self.interrupt("backup", &of_data(), victim, phase);
                self.assert_runs_on_the_only_writable_copy();
                assert_eq!(fs::read_to_string(self.file("command")).unwrap(), "after\n");
            }
            for phase in RESTORE {
                fs::write(self.file("later"), "written after the backup").unwrap();
                self.interrupt("restore", &json!({ "Volume": { "Name": "data" }, "InPlace": true }), victim, phase);
                self.assert_runs_on_the_only_writable_copy();
                assert!(!self.file("later").exists());
            }
        }
    }

    #[test]
    fn moves_survive_a_kill_of_the_leader() {
        world(|world| Cluster::start(world).interrupt_moves(Victim::Leader));
    }

    #[test]
    fn moves_survive_a_kill_of_either_agent() {
        world(|world| {
            let mut cluster = Cluster::start(world);
            cluster.interrupt_moves(Victim::Source);
            cluster.interrupt_moves(Victim::Target);
        });
    }

    #[test]
    fn backups_and_restores_survive_a_kill_of_the_leader() {
        world(|world| Cluster::start(world).interrupt_backups_and_restores(Victim::Leader));
    }

    #[test]
    fn backups_and_restores_survive_a_kill_of_the_agent() {
        world(|world| Cluster::start(world).interrupt_backups_and_restores(Victim::Source));
    }
}
