//! Exec sessions and streams close when their token is revoked, including those that go through a client agent or the task API.

use crate::{
    api::text,
    command::Running,
    job::service,
    workload_identity::{file, signing_agent},
    world::{eventually, world},
};
use serde_json::json;
use std::fs;

const RULES: &str = r#"namespace "default" { capabilities = ["read-job", "read-logs", "read-fs", "alloc-exec"] }"#;

#[test]
fn sessions_and_streams_close_when_their_permission_is_revoked() {
    world(|world| {
        let server = signing_agent(world, "s1").server_only().start();
        let (node, api) = (world.agent("n1").client_of(&server).start(), server.api());
        api.put("/v1/acl/policy/dev", &json!({ "Rules": RULES }));
        api.put("/v1/acl/policy/task", &json!({ "Rules": RULES, "JobACL": { "Namespace": "default", "JobID": "s" } }));
        let token = api.put("/v1/acl/token", &json!({ "Type": "client", "Policies": ["dev"] }));
        let job = service("s", "while :; do echo tick | tee -a /local/ticks; sleep 0.1; done").task(|t| {
            (t["Identity"], t["User"]) = (json!({ "File": true }), json!("nobody"));
        });
        let alloc = api.run_one(&job);
        api.wait_output(&alloc, "t", "tick");
        let token_file =
            world.floe(&["alloc", "exec", &alloc, "sh", "-c", "stat -c %a:%u /secrets/nomad_token; test -r /secrets/nomad_token"]);
        assert_eq!(token_file.ok(), "600:65534\n");

        let start = |agent: &crate::agent::Agent, arguments: &[&str]| {
            let address = format!("http://{}", agent.http());
            let running = Running::start(world.command(&[&["-address", &address, "-token", text(&token["SecretID"])], arguments].concat()));
            running.wait_for("tick");
            running
        };
        let shell = start(&server, &["alloc", "exec", &alloc, "sh", "-c", "echo tick; exec sleep 10007"]);
        let files = start(&server, &["alloc", "fs", "-f", &alloc, "t/local/ticks"]);
        let logs = [&server, &node].map(|agent| start(agent, &["alloc", "logs", "-f", &alloc]));
        let (bearer, url) = (
            format!("Authorization: Bearer {}", file(&node, &alloc, "secrets/nomad_token")),
            format!("http://localhost/v1/client/fs/logs/{alloc}?task=t&follow=true&plain=true"),
        );
        let mut curl = world.program("curl", &["-sSN", "--unix-socket", "api.sock", "-H", &bearer, &url]);
        curl.current_dir(node.data().join(format!("alloc/{alloc}/t/secrets")));
        let task_stream = Running::start(curl);
        task_stream.wait_for("tick");
        let is_shell = |entry: fs::DirEntry| fs::read(entry.path().join("cmdline")).is_ok_and(|line| line == b"sleep\x0010007\0");
        let shell_runs = || fs::read_dir("/proc").unwrap().flatten().any(is_shell);
        eventually("the command runs", || shell_runs().then_some(()));

        api.put("/v1/acl/policy/dev", &json!({ "Rules": RULES.replace(r#", "read-fs", "alloc-exec""#, "") }));
        assert!(!shell.wait().success() && !files.wait().success());
        eventually("the command is terminated", || (!shell_runs()).then_some(()));
        // Streams that are still permitted continue.
        for stream in logs.iter().chain([&task_stream]) {
            let length = stream.stdout().len();
            eventually("the log stream continues", || (stream.stdout().len() > length).then_some(()));
        }
        api.delete(&format!("/v1/acl/token/{}", text(&token["AccessorID"])));
        api.delete("/v1/acl/policy/task");
        assert!(logs.iter().chain([&task_stream]).all(|stream| !stream.wait().success()));
        api.stop_all_jobs();
    });
}
