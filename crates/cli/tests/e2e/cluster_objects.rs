//! `floe cluster jobs -objects`, as the NixOS module runs it. The scenario `objects` has the cases that need generations.

use crate::{
    agent::Agent,
    command::{Outcome, Running},
    job::service,
    keyring::kek,
    volume_backups::fixtures::assert_contains,
    world::{World, world},
};
use serde_json::{Value, json};
use std::{process::Command, sync::Arc, time::SystemTime};

struct Flake<'w> {
    world: &'w World,
    agent: Arc<Agent>,
}

impl<'w> Flake<'w> {
    fn start(world: &'w World) -> Self {
        let key = kek(world, "a.kek");
        let agent = world.agent("n1").set(|c| c["keyring"] = json!({ "file": { "path": key } })).start();
        std::fs::create_dir_all(world.dir().join("jobs")).unwrap();
        Self { world, agent }
    }

    fn command(&self, owner: &str, objects: &Value, flags: &[&str]) -> Command {
        let file = self.world.file("objects.json", objects.to_string());
        let mut command = self.world.command(&["cluster", "jobs", "-owner", owner, "-prune"]);
        command.args(flags).arg("-objects").arg(file).arg(self.world.dir().join("jobs"));
        command
    }

    fn run(&self, objects: &Value, flags: &[&str]) -> Outcome {
        crate::command::run(self.command("cluster.test", objects, flags))
    }

    fn secret(&self, name: &str, text: &str) -> Value {
        json!({ "file": self.world.file(name, text) })
    }

    fn names(&self, path: &str, field: &str) -> Vec<String> {
        self.agent.api().get(path).as_array().unwrap().iter().map(|row| row[field].as_str().unwrap().to_owned()).collect()
    }

    fn items(&self, path: &str) -> Value {
        self.agent.api().get(&format!("/v1/var/{path}"))["Items"].clone()
    }

    fn everything(&self) -> Value {
        let config =
            json!({ "OIDCDiscoveryURL": "https://id.example.com", "OIDCClientID": "floe", "ListClaimMappings": { "groups": "groups" } });
        let secret = self.world.file("oidc", "client-secret\n");
        json!({
            "nodePools": { "edge": { "description": "Public" } },
            "namespaces": { "team": { "description": "Team" }, "empty": {} },
            "policies": {
                "read": { "rules": "namespace \"*\" { policy = \"read\" }" },
                "mail": { "rules": { "namespace": { "team": { "policy": "read" } } }, "attach": { "namespace": "team", "job": "web" } },
            },
            "roles": { "staff": { "policies": ["read", "mail"] } },
            "authMethods": { "sso": { "type": "OIDC", "maxTokenTtl": "1h", "config": config, "clientSecretFile": secret } },
            "bindingRules": { "staff": { "authMethod": "sso", "selector": "staff in list.groups", "bindType": "role", "bindName": "staff" } },
            "volumes": { "data@team": { "host": "n1" } },
            "variables": { "shared/mail@team": { "TOKEN": self.secret("token", "s3cret\n") } },
        })
    }
}

#[test]
fn objects_are_created_once_and_pruning_keeps_data_and_what_was_there() {
    world(|world| {
        let flake = Flake::start(world);
        let all = flake.everything();
        world.floe(&["namespace", "apply", "empty"]).ok();
        flake.run(&all, &["-dry-run"]).fails(1, &[]);
        let commands = [(); 3].map(|()| flake.command("cluster.test", &all, &["-wait", "1m"]));
        assert!(commands.map(Running::start).into_iter().all(|server| server.wait().success()));
        assert_eq!(flake.names("/v1/acl/binding-rules", "BindName"), ["staff"]);
        assert_eq!(flake.names("/v1/volumes?type=host&namespace=team", "State"), ["ready"]);
        assert_eq!(flake.items("shared/mail?namespace=team"), json!({ "TOKEN": "s3cret" }));
        assert_eq!(flake.agent.api().get("/v1/acl/policy/mail")["JobACL"]["JobID"], "web");
        for flags in [&["-dry-run"], &["-force"]] {
            assert_eq!(flake.run(&all, flags).ok().lines().count(), 1, "{flags:?}");
        }

        let mut changed = all.clone();
        changed["authMethods"]["sso"]["default"] = json!(true);
        flake.run(&changed, &[]).ok();
        changed["authMethods"]["new"] = changed["authMethods"]["sso"].clone();
        flake.run(&changed, &[]).fails(1, &["only one auth method"]);
        flake.run(&changed, &["-dry-run"]).fails(255, &["only one auth method"]);
        changed["authMethods"]["sso"]["default"] = json!(false);
        flake.run(&changed, &[]).ok();
        changed["authMethods"]["renamed"] = changed["authMethods"].as_object_mut().unwrap().remove("new").unwrap();
        assert_contains(&flake.run(&changed, &[]).ok(), &["created    auth-method renamed", "pruned     auth-method new"]);
        let mut broken = changed.clone();
        broken["authMethods"].as_object_mut().unwrap().remove("renamed");
        broken["authMethods"]["broken"] =
            json!({ "type": "JWT", "maxTokenTtl": "1h", "default": true, "config": { "JWTValidationPubKeys": ["junk"] } });
        flake.run(&broken, &[]).fails(1, &["auth-method broken"]);
        assert_eq!(flake.agent.api().get("/v1/acl/auth-method/renamed")["Default"], true);
        let mut named = changed.clone();
        named["namespaces"]["team"] = json!({ "node_pool_config": { "default": "edge" } });
        named["policies"]["mail"]["attach"]["namespace"] = json!("team");
        for (kind, name, error) in [
            ("roles", "staff", "the role staff"),
            ("nodePools", "edge", "the node-pool edge"),
            ("namespaces", "team", "the namespace team"),
        ] {
            let mut dangling = named.clone();
            dangling[kind].as_object_mut().unwrap().remove(name);
            flake.run(&dangling, &[]).fails(1, &[&format!("{error} is no longer declared")]);
        }
        let mut dangling = changed.clone();
        dangling["policies"].as_object_mut().unwrap().remove("read");
        flake.run(&dangling, &["-dry-run"]).fails(255, &[]);
        flake.run(&dangling, &[]).fails(1, &["role staff: the policy read is no longer declared"]);
        changed["bindingRules"]["staff"]["selector"] = json!("ops in list.groups");
        changed["roles"]["staff"]["policies"] = json!(["read"]);
        changed["volumes"]["data@team"]["parameters"] = json!({ "mode": "0750" });
        world.file("oidc", "next-secret");
        let lines = ["changed    role staff", "changed    auth-method sso", "changed    binding-rule staff", "changed    volume data"];
        assert_contains(&flake.run(&changed, &[]).ok(), &lines);
        assert_eq!(flake.names("/v1/acl/binding-rules", "Selector"), ["ops in list.groups"]);
        assert_eq!(flake.names("/v1/volumes?type=host&namespace=team", "Name"), ["data"]);

        assert_contains(
            &flake.run(&json!({}), &[]).ok(),
            &["pruned     node-pool edge", "kept       namespace team: it is no longer declared, but"],
        );
        for list in ["policies", "roles", "auth-methods", "binding-rules"] {
            assert_eq!(flake.agent.api().get(&format!("/v1/acl/{list}")), json!([]), "{list}");
        }
        assert_eq!(flake.names("/v1/namespaces", "Name"), ["default", "empty", "team"]);
        assert_eq!(flake.names("/v1/volumes?type=host&namespace=team", "Name"), ["data"]);
        assert_eq!(flake.items("shared/mail?namespace=team"), json!({ "TOKEN": "s3cret" }));
        flake.run(&json!({}), &["-dry-run"]).ok();
        world.floe(&["var", "purge", "-namespace", "team", "shared/mail"]).ok();
        world.floe(&["volume", "delete", "-namespace", "team", "data"]).ok();
        assert_contains(&flake.run(&json!({}), &[]).ok(), &["pruned     namespace team"]);
    });
}

#[test]
fn bad_input_is_named_and_changes_nothing() {
    world(|world| {
        let flake = Flake::start(world);
        crate::command::run(flake.command("cluster.other", &json!({ "namespaces": { "theirs": {} } }), &[])).ok();
        world.floe(&["namespace", "apply", "-description", "By hand", "manual"]).ok();
        let key = |source: Value| json!({ "a": { "KEY": source } });
        let half = "x".repeat(40_000);
        world.floe(&["var", "set", "full", &format!("A={half}")]).ok();
        let table = [
            ("variables", key(json!({ "file": "/nonexistent" })), "variable a:KEY: the secret file /nonexistent"),
            ("variables", key(flake.secret("empty", "\n")), "empty: it is missing or empty"),
            ("variables", key(flake.secret("large", &half.repeat(2))), "large"),
            ("variables", json!({ "a": { "A": flake.secret("half", &half), "B": flake.secret("half", &half) } }), "variable a: "),
            ("variables", json!({ "a@nowhere": { "KEY": flake.secret("fine", "x") } }), "the namespace does not exist"),
            ("policies", json!({ "p": { "rules": "namespace {" } }), "policy p: "),
            ("policies", json!({ "p": { "rules": "node { policy = \"read\" }", "job": "web" } }), "unknown field `job`"),
            ("variables", json!({ "full": { "B": flake.secret("half", &half) } }), "variable full, with its other keys"),
            ("roles", json!({ "r": { "policies": ["nope"] } }), "role r: the policy nope does not exist"),
            ("bindingRules", json!({ "b": { "authMethod": "nope", "selector": "", "bindType": "management" } }), "auth-method nope"),
            ("volumes", json!({ "data": { "host": "gone" } }), "its host gone is no ready node"),
            ("namespaces", json!({ "theirs": {} }), "namespace theirs: it belongs to cluster.other"),
            ("namespaces", json!({ "manual": {} }), "namespace manual: it was made by hand"),
        ];
        for (kind, objects, text) in table {
            flake.run(&json!({ "nodePools": { "edge": {} }, kind: objects }), &["-force"]).fails(1, &[text]);
            assert_eq!(flake.names("/v1/node/pools", "Name"), ["all", "default"], "{text}");
        }
    });
}

#[test]
fn what_another_server_is_writing_is_not_refused() {
    world(|world| {
        let flake = Flake::start(world);
        let script = r#""$0" namespace apply -description half shop; echo written; sleep 3; "$0" namespace delete shop"#;
        let other = crate::command::Running::start(world.command(&[
            "var",
            "lock",
            "-shell=false",
            "floe/declared-objects-lock",
            "sh",
            "-ec",
            script,
            crate::command::FLOE,
        ]));
        other.wait_for("written");
        flake.run(&json!({ "namespaces": { "shop": {} } }), &[]).ok();
        assert_eq!(flake.names("/v1/namespaces", "Description").last().unwrap(), "");
    });
}

#[test]
fn a_changed_file_rolls_its_job_and_nothing_else_replaces_a_value() {
    world(|world| {
        let flake = Flake::start(world);
        let job = service("site", "exec sleep 10000").task(|task| {
            task["Secrets"] = json!([{ "Name": "own", "Provider": "nomad", "Path": "nomad/jobs/site" }]);
            task["Env"] = json!({ "TOKEN": "${secret.own.TOKEN}" });
        });
        world.file("jobs/site.json", json!({ "Job": job.json() }).to_string());
        world.floe(&["var", "set", "nomad/jobs/site", "OTHER=mine", "PASSWORD=typed", "TOKEN=typed"]).ok();
        let generated = json!({ "file": world.file("random", "random"), "generate": true });
        let objects = json!({ "variables": { "nomad/jobs/site": { "TOKEN": flake.secret("token", "\u{feff}first-value\r\n"), "PASSWORD": generated } } });
        let converge = |flags: &[&str], token: &str, version: u64| {
            let outcome = flake.run(&objects, flags);
            assert!(!format!("{outcome:?}").contains("-value"), "{outcome:?}");
            assert_eq!(flake.items("nomad/jobs/site"), json!({ "OTHER": "mine", "PASSWORD": "typed", "TOKEN": token }), "{outcome:?}");
            assert_eq!(flake.agent.api().get("/v1/job/site")["Version"], version);
            outcome.ok()
        };
        assert_contains(&converge(&["-force"], "first-value", 0), &["a generated one never replaces"]);
        world.file("token", "second-value");
        converge(&[], "second-value", 1);
        converge(&[], "second-value", 1);

        let stale = std::fs::File::options().write(true).open(world.file("token", "first-value")).unwrap();
        stale.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_contains(&converge(&[], "second-value", 1), &["the cluster has a newer secret"]);
        world.file("token", "second-value");
        world.floe(&["var", "set", "-detach", "nomad/jobs/site", "TOKEN=manual"]).ok();
        assert_contains(&converge(&[], "manual", 2), &["changed or deleted by hand"]);
        converge(&["-force"], "second-value", 3);
    });
}

#[test]
fn a_named_app_gets_its_secret_before_its_first_release() {
    world(|world| {
        let flake = Flake::start(world);
        let task = json!({ "driver": "docker", "config": { "image": "a" } });
        world.file(
            "jobs/shop.json",
            json!({ "job": { "web": { "app": "shop", "group": { "g": { "count": 0, "task": { "t": task } } } } } }).to_string(),
        );
        flake.run(&json!({ "variables": { "nomad/apps/shop@shop": { "KEY": flake.secret("key", "a") } } }), &[]).ok();
        assert_eq!(flake.items("nomad/apps/shop?namespace=shop"), json!({ "KEY": "a" }));
        assert_eq!(flake.agent.api().get("/v1/app/shop?namespace=shop")["Named"], true);
    });
}
