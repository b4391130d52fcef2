//! Variables in templates, from the API to the task's environment and files.

use crate::{job::service, keyring::kek, world::world};
use serde_json::json;
use std::fs;

#[test]
fn variable_idioms_and_binary_files_reach_the_task() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["keyring"] = json!({ "file": { "path": kek(world, "a.kek") } })).start();
        agent.api().put("/v1/var/nomad/jobs", &json!({ "Items": { "a": "1", "store": "/u3+\n7Q==\n" } }));
        let env = "{{ with nomadVar `nomad/jobs` }}{{ range .Tuples }}{{ .K }}={{ toJSON .V }}\n{{ end }}c={{ .c }}{{ end }}";
        let job = service("s", "echo \"[$a][$c] done\"; exec sleep 10000")
            .template(env, "secrets/env")
            .template("{{ (nomadVar `nomad/jobs`).store.Value | base64Decode }}", "local/keystore")
            .task(|t| t["Templates"][0]["Envvars"] = json!(true));
        let alloc = agent.api().run_one(&job);
        assert_eq!(agent.api().wait_output(&alloc, "t", "done").trim(), "[1][] done");
        assert_eq!(fs::read(agent.data().join(format!("alloc/{alloc}/t/local/keystore"))).unwrap(), b"\xfe\xed\xfe\xed");
    });
}
