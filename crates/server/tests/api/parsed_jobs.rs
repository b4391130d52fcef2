//! Jobs that a caller has the server parse, and then submits.

use crate::world::World;
use axum::{body::Body, http::Request};
use serde_json::{Value, json};

const GO: &str = "Go-http-client/1.1";
const CALLERS: [&str; 4] = [GO, "curl/8", "my-go-tool/1.0", "floe-api"];

/// Parses a job with the given lines in itself and in its group, and drops the field that Nomad's clients do not know.
async fn parse(world: &World, [job_lines, lines]: [&str; 2], canonicalize: bool) -> Value {
    let task = "task \"t\" {\n driver = \"docker\"\n config { image = \"busybox\" }\n}";
    let hcl = format!("job \"shop\" {{\n{job_lines}\n group \"g\" {{\n{lines}\n{task}\n}}\n}}");
    let mut job = world.put("/v1/jobs/parse", &json!({"JobHCL": hcl, "Canonicalize": canonicalize})).await.ok();
    if let Some(disk) = job["TaskGroups"][0]["EphemeralDisk"].as_object_mut() {
        disk.remove("SizeIsDefault");
    }
    job
}

async fn warnings(world: &World, caller: &str, path: &str, job: &Value) -> String {
    let request = Request::put(path).header("user-agent", caller).body(Body::from(json!({"Job": job}).to_string()));
    world.send(request.unwrap()).await.ok()["Warnings"].as_str().unwrap().to_owned()
}

/// Reads and purges the job.
async fn take(world: &World, namespace: &str) -> Value {
    let job = world.get(&format!("/v1/job/shop?namespace={namespace}")).await.ok();
    world.delete(&format!("/v1/job/shop?namespace={namespace}&purge=true")).await.ok();
    job
}

#[tokio::test]
async fn job_goes_to_the_requests_namespace_unless_it_names_another() {
    let world = World::new().await;
    world.put("/v1/node/pool/edge", &json!({"Name": "edge"})).await.ok();
    world.put("/v1/namespace/staging", &json!({"Name": "staging", "NodePoolConfiguration": {"Default": "edge"}})).await.ok();
    let paths = ["/v1/job/shop/plan?namespace=staging", "/v1/jobs?namespace=staging"];
    for caller in CALLERS {
        let job = parse(&world, ["", ""], true).await;
        assert_eq!(job["Namespace"], "default", "as in Nomad");
        for path in paths {
            assert!(!warnings(&world, caller, path, &job).await.contains("overrides namespace"), "{caller}: {path}");
        }
        assert_eq!(take(&world, "staging").await["NodePool"], "edge", "{caller}");

        let mut edited = job;
        edited["Namespace"] = json!("staging");
        warnings(&world, caller, "/v1/jobs", &edited).await;
        assert_eq!(take(&world, "staging").await["StatusDescription"], "");

        let job = parse(&world, ["namespace = \"default\"", ""], true).await;
        let (chosen, ignored) = if caller == GO { ("staging", "default") } else { ("default", "staging") };
        for path in paths {
            let warnings = warnings(&world, caller, path, &job).await;
            assert!(warnings.contains(&format!("{chosen:?} overrides namespace {ignored:?}")), "{caller}: {path}: {warnings}");
        }
        assert_eq!(take(&world, chosen).await["Namespace"], chosen);
    }
    world.stop().await;
}

#[tokio::test]
async fn canonicalize_does_not_change_the_stored_job() {
    let world = World::new().await;
    for (lines, has_limit) in [
        ("", false),
        ("network {\n port \"http\" {}\n}", false),
        ("ephemeral_disk { size = 300 }", true),
        ("ephemeral_disk {\n size = 300\n sticky = true\n migrate = true\n}", true),
    ] {
        let mut groups = Vec::new();
        for canonicalize in [false, true] {
            world.put("/v1/jobs", &json!({"Job": parse(&world, ["", lines], canonicalize).await})).await.ok();
            groups.push(take(&world, "default").await["TaskGroups"][0].take());
        }
        assert_eq!(groups[0], groups[1], "{lines}");
        assert_eq!(groups[0]["EphemeralDisk"]["SizeIsDefault"].is_null(), has_limit, "{lines}");
    }
    world.stop().await;
}
