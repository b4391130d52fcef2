//! Workload identities in real tasks: tokens, the task API, shared variables and `secret` blocks.

use crate::{
    agent::{Agent, AgentBuilder},
    api::{events, id, text},
    dynamic_templates::live_template,
    job::{Job, service},
    keyring::kek,
    world::{World, eventually, world},
};
use serde_json::{Value, json};
use std::{fs, sync::Arc};

/// Defines the shell function `api PATH [TOKEN]`, which calls the task API and prints the response body and status.
const API: &str =
    r#"api() { curl -s -m 10 --unix-socket /secrets/api.sock -H "Authorization: Bearer $2" -w ' %{http_code}\n' "http://localhost$1"; }"#;

pub(crate) fn signing_agent<'w>(world: &'w World, name: &str) -> AgentBuilder<'w> {
    world.agent(name).set(|c| c["keyring"] = json!({ "file": { "path": kek(world, "a.kek") } }))
}

/// Reads a file in the directory of task `t`. Returns an empty string if the file does not exist.
pub(crate) fn file(agent: &Agent, alloc: &str, path: &str) -> String {
    fs::read_to_string(agent.data().join(format!("alloc/{alloc}/t/{path}"))).unwrap_or_default()
}

fn with_token(job: Job) -> Job {
    job.task(|t| t["Identity"] = json!({ "Env": true, "File": true }))
}

/// Starts a server, and a client that runs the tasks.
fn server_and_client(world: &World, has_acls: bool) -> (Arc<Agent>, Arc<Agent>) {
    let acl = |c: &mut Value| c["acl"] = json!({ "enabled": has_acls });
    let server = signing_agent(world, "s1").server_only().set(acl).set(|c| c["server"]["oidc_issuer"] = json!("https://floe.test")).start();
    let node = world.agent("n1").client_of(&server).set(acl).start();
    for path in ["nomad/jobs/s", "shared/db"] {
        server.api().put(&format!("/v1/var/{path}"), &json!({ "Items": { "k": format!("in-{path}") } }));
    }
    (server, node)
}

#[test]
fn task_api_socket_works_before_and_after_an_agent_restart() {
    world(|world| {
        let (server, node) = server_and_client(world, true);
        let script = format!(
            "{API}; echo $NOMAD_UNIX_ADDR; api /v1/status/leader; api /v1/status/leader wrong; api /v1/var/shared/db $NOMAD_TOKEN; \
             api /v1/var/nomad/jobs/s $(cat /secrets/nomad_token); echo done; \
             until api /v1/var/shared/db $NOMAD_TOKEN | grep in-shared; do sleep 0.2; done; exec sleep 10000"
        );
        let alloc = server.api().run_one(&with_token(service("s", &script)).network("bridge"));
        let output = server.api().wait_output(&alloc, "t", "done");
        let statuses: Vec<&str> = output.lines().filter_map(|line| line.rsplit(' ').next()).collect();
        assert_eq!(statuses, ["unix:///secrets/api.sock", "401", "403", "403", "200", "done"], "{output}");
        assert!(output.contains("in-nomad/jobs/s"), "{output}");
        assert_eq!(node.api().get("/.well-known/openid-configuration")["jwks_uri"], "https://floe.test/.well-known/jwks.json");

        let token = file(&node, &alloc, "secrets/nomad_token");
        node.kill();
        node.start();
        let policy = world.file("p.hcl", "namespace \"default\" {\n variables {\n path \"shared/*\" { capabilities = [\"read\"] }\n }\n}");
        let address = format!("http://{}", server.http());
        let acl = |args: &[&str]| world.floe(&[&["acl", "policy"], args, &["-address", &address]].concat());
        let policy = policy.to_str().unwrap();
        acl(&["apply", "-job", "s", "shared", policy]).fails(1, &["-namespace"]);
        assert!(acl(&["apply", "-namespace", "default", "unattached", policy]).ok().contains("attached to no task"));
        acl(&["apply", "-namespace", "default", "-job", "s", "-group", "g", "-task", "t", "shared", policy]).ok();
        server.api().wait_output(&alloc, "t", "in-shared/db");
        assert!(acl(&["info", "shared"]).ok().contains("job \"s\", group \"g\", task \"t\""));
        assert_eq!(acl(&["self", "-json", "-token", &token]).json().as_array().unwrap().len(), 1);
        assert_eq!(file(&node, &alloc, "secrets/nomad_token"), token);
        assert!(!(server.log() + &node.log()).contains(&token));
    });
}

#[test]
fn with_acls_off_templates_read_any_variable_and_the_socket_still_needs_a_token() {
    world(|world| {
        let (server, _node) = server_and_client(world, false);
        let script = format!(
            "{API}; cat /local/out; api /v1/jobs; api /v1/jobs a.b.c; api /v1/var/shared/db $NOMAD_TOKEN; echo done; exec sleep 10000"
        );
        let source = "{{ range nomadVarList `shared` }}{{ (nomadVar .Path).k }}{{ end }}\n";
        let alloc = server.api().run_one(&with_token(service("s", &script)).template(source, "local/out"));
        let output = server.api().wait_output(&alloc, "t", "done");
        let last_words: Vec<&str> = output.lines().filter_map(|line| line.rsplit(' ').next()).collect();
        assert_eq!(last_words, ["in-shared/db", "401", "403", "200", "done"], "{output}");
    });
}

#[test]
fn a_named_identity_is_renewed_and_its_change_mode_applied() {
    world(|world| {
        let agent = signing_agent(world, "n1").start();
        let api = agent.api();
        let identity = json!({ "Name": "aws", "Audience": ["sts"], "TTL": "3s", "File": true, "Filepath": "local/jwt", "ChangeMode": "signal", "ChangeSignal": "SIGWINCH" });
        let script = "trap 'echo signal:$(cat /local/jwt)' WINCH; echo start:$(cat /local/jwt); while :; do sleep 10000 & wait $!; done";
        let alloc = api.run_one(&service("signal", script).task(|t| t["Identities"] = json!([identity])));
        let output = api.wait_output(&alloc, "t", "signal:ey");
        let tokens: Vec<&str> = output.lines().filter_map(|line| Some(line.split_once(':')?.1)).collect();
        assert!(tokens[0].starts_with("ey") && tokens[0] != tokens[1], "{output}");
        assert!(!events(&api.alloc(&alloc), "t").contains(&"Restarting".to_owned()));

        let identity = json!({ "Name": "aws", "Audience": ["sts"], "TTL": "4s", "Env": true, "ChangeMode": "restart" });
        let alloc =
            api.run_one(&service("restart", "echo $NOMAD_TOKEN_aws; exec sleep 10000").task(|t| t["Identities"] = json!([identity])));
        let output = eventually("the task restarts", || Some(api.logs(&alloc, "t", "stdout")).filter(|output| output.lines().count() > 1));
        assert!(output.lines().all(|line| line.starts_with("ey")) && output.lines().next() != output.lines().nth(1), "{output}");
    });
}

#[test]
fn a_secret_block_waits_for_its_variable_and_needs_the_permission() {
    world(|world| {
        let agent = signing_agent(world, "n1").start();
        let api = agent.api();
        let hcl = r#"job "s" {
          secret "db" {
            provider = "nomad"
            path     = "nomad/jobs/${NOMAD_JOB_ID}"
          }
          task "t" {
            driver = "exec"
            env { URL = "db://${secret.db.password}" }
            config {
              command = "/bin/sh"
              args    = ["-c", "echo $URL ${secret.db.password}; exec sleep 10000"]
            }
          }
        }"#;
        world.floe(&["job", "run", "-detach", world.file("s.hcl", hcl).to_str().unwrap()]).ok();
        let alloc_with = |needle: &'static str| move |all: &Value| all.as_array()?.iter().find(|a| a.to_string().contains(needle)).map(id);
        let alloc = api.wait("the task waits for the variable", "/v1/job/s/allocations", alloc_with("Missing: variable nomad/jobs/s"));
        api.put("/v1/var/nomad/jobs/s", &json!({ "Items": { "password": "hunter2" } }));
        assert_eq!(api.wait_output(&alloc, "t", "\n"), "db://hunter2 hunter2\n");
        assert!(!api.alloc(&alloc).to_string().contains("hunter2"));

        let other = service("other", "exec sleep 10000").task(|t| t["Secrets"] = json!([{ "Name": "db", "Path": "nomad/jobs/s" }]));
        api.submit(&other);
        api.wait_status(&api.wait("the read is denied", &other.path("/allocations"), alloc_with("may not read")), "failed");

        // The node has already fetched the value for job "s", and must not share it with another job.
        let source = "{{ (nomadVar `nomad/jobs/s`).password }}";
        let reader = |name| live_template(service(name, "exec sleep 10000"), source, "local/out", |_| {});
        let own = api.run(&reader("s").set(|j| j["Meta"] = json!({ "v": "2" })));
        assert_eq!(file(&agent, text(&own[0]["ID"]), "local/out"), "hunter2");
        api.submit(&reader("thief"));
        let thief = api.wait("the read is denied", "/v1/job/thief/allocations", alloc_with("may not read"));
        assert_eq!(file(&agent, &thief, "local/out"), "");
    });
}
