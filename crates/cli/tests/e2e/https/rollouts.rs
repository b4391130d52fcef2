//! Host names while jobs change: claims, canaries, renamed services and open connections.

use super::echo;
use crate::{api::Api, http::Request, job::Job, world::world};
use serde_json::{Value, json};

fn with_canary(job: Job) -> Job {
    job.set(|j| {
        j["Update"]["Canary"] = json!(1);
        j["Update"]["AutoRevert"] = json!(true);
    })
}

/// Submits the job and waits until the new version's deployment satisfies `predicate`. Returns the deployment ID.
fn deploy(api: &Api, job: &Job, predicate: impl Fn(&Value) -> bool) -> String {
    api.evaluate(job);
    let version = api.get(&job.path(""))["Version"].clone();
    let check = |found: &Value| (found["JobVersion"] == version && predicate(found)).then(|| crate::api::id(found));
    api.wait("the deployment reaches the expected state", &job.path("/deployment"), check)
}

fn is_successful(deployment: &Value) -> bool {
    deployment["Status"] == "successful"
}

fn has_healthy_canary(deployment: &Value) -> bool {
    deployment["TaskGroups"]["g"]["HealthyAllocs"] == 1
}

#[test]
fn a_host_name_stays_claimed_while_it_is_served_or_may_be_reverted_to() {
    world(|world| {
        let api = world.start_agent("n1").api();
        api.put("/v1/namespace/beta", &json!({ "Name": "beta" }));
        let app = |label: &str, host: &str| with_canary(echo("app", label, json!({ "Hostnames": [host] })));
        let submit_conflicting = || {
            let job = echo("rival", "rival", json!({ "Hostnames": ["app.localhost"] })).copies(0).set(|j| j["Namespace"] = json!("beta"));
            api.send(Request::new("PUT", "/v1/jobs").body(json!({ "Job": job.json() }).to_string()))
        };
        deploy(&api, &app("v0", "app.localhost"), is_successful);
        let old = crate::api::id(&api.allocs(&app("v0", "app.localhost"))[0]);
        let deployment = deploy(&api, &app("v1", "typo.localhost"), has_healthy_canary);
        let served: Vec<_> =
            api.get("/v1/service/app").as_array().unwrap().iter().filter_map(|instance| instance.get("Hostnames").cloned()).collect();
        assert_eq!(served, [json!(["app.localhost"])], "the canary has no host name");
        assert!(
            submit_conflicting().text().contains("version 0 of job \"app\" in namespace \"default\", which still runs"),
            "{}",
            submit_conflicting().text()
        );

        // With the deployment paused and the old allocation stopped, the host name stays claimed only because `auto_revert` may need it.
        api.put(&format!("/v1/deployment/pause/{deployment}"), &json!({ "DeploymentID": deployment, "Pause": true }));
        let node = crate::api::id(&api.get("/v1/nodes")[0]);
        let eligibility = |value: &str| api.put(&format!("/v1/node/{node}/eligibility"), &json!({ "NodeID": node, "Eligibility": value }));
        eligibility("ineligible");
        api.put(&format!("/v1/allocation/{old}/stop"), &json!({}));
        api.wait_status(&old, "complete");
        assert!(submit_conflicting().text().contains("to which auto_revert may return"), "{}", submit_conflicting().text());
        assert_eq!(api.put(&format!("/v1/deployment/fail/{deployment}"), &json!({}))["RevertedJobVersion"], 0);

        api.stop(&app("v0", "app.localhost"));
        assert_eq!(submit_conflicting().status(), 200);
    });
}

mod slow {
    use super::{super::IngressNode, deploy, echo, has_healthy_canary, is_successful, with_canary};
    use crate::{command::Running, job::seconds, world::world};
    use serde_json::json;

    #[test]
    fn canaries_receive_only_the_configured_traffic() {
        world(|world| {
            let node = IngressNode::start(world, "n1", None, &json!({}));
            let _caddy = node.start_caddy();
            let app = |label, ingress| with_canary(echo("app", label, json!({ "Hostnames": ["app.internal"], "Ingress": ingress })));
            let count = |label: &str| node.get("https://app.internal/[1-40]", &[]).matches(label).count();
            deploy(&node.api, &app("v0", json!(null)), is_successful);
            node.wait_for("https://app.internal/", "from v0");

            let deployment = deploy(&node.api, &app("v1", json!({ "CanaryHostnames": ["next.internal"] })), has_healthy_canary);
            node.wait_for("https://next.internal/", "from v1");
            assert_eq!([count("from v0"), node.get("https://next.internal/[1-20]", &[]).matches("from v1").count()], [40, 20]);
            node.api.put(&format!("/v1/deployment/promote/{deployment}"), &json!({ "DeploymentID": deployment, "All": true }));
            node.wait_for("https://app.internal/", "from v1");
            node.api.wait("the deployment succeeds", &format!("/v1/deployment/{deployment}"), |found| is_successful(found).then_some(()));

            deploy(&node.api, &app("v2", json!({ "CanaryTraffic": true })), has_healthy_canary);
            ["from v2", "from v1"].into_iter().for_each(|label| drop(node.wait_for("https://app.internal/", label)));
        });
    }

    #[test]
    fn job_restart_fails_no_request_and_stops_at_an_unhealthy_allocation() {
        world(|world| {
            let node = IngressNode::start(world, "n1", None, &json!({}));
            let _caddy = node.start_caddy();
            let check = json!({ "Type": "tcp", "Interval": seconds(1), "Timeout": seconds(5) });
            // A start takes longer than a request waits for an instance. The third start in an allocation fails.
            let script = "echo >>/local/starts; sleep 7; [ $(wc -l </local/starts) -lt 3 ] && exec busybox nc -ll -p 8080 -e /bin/sh /local/echo app";
            let job = echo("app", "app", json!({ "Hostnames": ["app.internal"], "Checks": [check] })).script(script).copies(2);
            deploy(&node.api, &job, is_successful);
            node.wait_for("https://app.internal/", "from app");
            node.wait_attribute("without_certificate", "");
            let restart = |flags: &[&str]| {
                std::thread::scope(|scope| {
                    let command = scope.spawn(|| node.floe(&[&["job", "restart", "app"], flags].concat()));
                    loop {
                        let is_last = command.is_finished();
                        let response = node.get("https://app.internal/", &["--data", "a=1"]);
                        assert!(response.ends_with("a=1"), "{flags:?}: {response}");
                        if is_last {
                            return command.join().unwrap();
                        }
                    }
                })
            };
            restart(&["-reschedule"]).ok();
            restart(&[]).ok();
            restart(&["-on-error=fail"]).fails(1, &["it is failed", "allocations left alone: 1"]);
            node.floe(&["job", "restart", "app", "-no-health-wait"]).ok();
        });
    }

    #[test]
    fn requests_and_websockets_survive_service_renames_restarts_and_new_host_names() {
        world(|world| {
            let node = IngressNode::start(world, "n1", None, &json!({}));
            let _caddy = node.start_caddy();
            node.api.run_one(&echo("chat", "chat", json!({ "Hostnames": ["chat.internal"] })));
            node.wait_for("https://chat.internal/", "from chat");
            let upgrade = ["-kN", "--http1.1", "-HConnection: Upgrade", "-HUpgrade: websocket", "https://chat.internal/"];
            let socket = node.host.run(|| Running::start(node.request(&upgrade)));
            socket.wait_for("tick 1\n");

            // The new version starts slowly. Until then, only the old version passes its health check.
            let wiki = |name: &str| {
                let check = json!({ "Type": "tcp", "Interval": seconds(1), "Timeout": seconds(5) });
                let job = echo("wiki", name, json!({ "Name": name, "Hostnames": ["wiki.internal"], "Checks": [check] }));
                job.script(&format!("sleep 7; exec busybox nc -ll -p 8080 -e /bin/sh /local/echo {name}"))
                    .set(|j| j["Update"]["Order"] = json!("start_first"))
            };
            deploy(&node.api, &wiki("old"), is_successful);
            node.wait_for("https://wiki.internal/", "from old");
            node.api.submit(&wiki("new"));
            crate::world::eventually("the renamed service responds", || {
                let response = node.get("https://wiki.internal/", &["--data", "a=1"]);
                assert!(response.ends_with("a=1"), "{response}");
                response.contains("from new").then_some(())
            });

            // A POST request waits for an instance to become available, and is retried after a refused connection.
            let form = echo("form", "form", json!({ "Hostnames": ["form.internal"] }));
            let alloc = node.api.run_one(&form.script("sleep 2; exec busybox nc -ll -p 8080 -e /bin/sh /local/echo form"));
            node.wait_for("https://form.internal/", "from form");
            node.api.put(&format!("/v1/client/allocation/{alloc}/restart"), &json!({}));
            node.api.wait("the instance is withdrawn", "/v1/service/form", |all| all.as_array()?.is_empty().then_some(()));
            let response = node.get("https://form.internal/", &["--data", "a=1"]);
            assert!(response.ends_with("a=1"), "{response}");

            // A restarted agent leaves Caddy's configuration unchanged.
            node.wait_attribute("without_certificate", "");
            let saved = || node.directory.join("caddy/autosave.json").metadata().unwrap().modified().unwrap();
            let before = saved();
            node.agent.terminate();
            node.agent.start();
            socket.wait_for(&format!("tick {}\n", socket.stdout().lines().count() + 30));
            assert_eq!((saved(), node.attribute("problem")), (before, String::new()));
        });
    }
}
