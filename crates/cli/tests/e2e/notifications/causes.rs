//! Messages that name what has changed.

use super::*;

#[test]
fn a_crash_after_var_set_names_the_key() {
    world(|world| {
        let webhook = Webhook::start();
        let agent = world.agent("n1").set(|c| {
            c["keyring"] = json!({ "file": { "path": kek(world, "a.kek") } });
            c["notifications"] = json!({ "delay": "1s", "webhook": { "all": { "url": webhook.url("/all") } } });
        });
        let agent = agent.start();
        wait_keys_settled(&agent);
        world.floe(&["var", "put", "nomad/jobs/web", "DB_PASSWORD=accepted"]).ok();
        agent.api().run_one(&service("web", "[ $P = accepted ] && exec sleep 10000").group(|g| {
            g["Tasks"][0]["Secrets"] = json!([{ "Name": "s", "Provider": "nomad", "Path": "nomad/jobs/web" }]);
            g["Tasks"][0]["Env"]["P"] = json!("${secret.s.DB_PASSWORD}");
        }));
        world.floe(&["var", "set", "-detach", "nomad/jobs/web", "DB_PASSWORD=mistyped", "UNUSED=1"]).ok();
        let message = wait_message(&webhook, "/all", "  DB_PASSWORD in variable nomad/jobs/web changed at ").to_string();
        assert!(message.contains("A rollback keeps variables") && !message.contains("mistyped"), "{message}");
    });
}

#[test]
fn a_new_key_has_no_earlier_value_to_go_back_to() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["keyring"] = json!({ "file": { "path": kek(world, "a.kek") } })).start();
        wait_keys_settled(&agent);
        agent.api().submit(&service("web", "exec sleep 10000").group(|g| {
            g["Tasks"][0]["Secrets"] = json!([{ "Name": "s", "Provider": "nomad", "Path": "nomad/jobs/web" }]);
            g["Tasks"][0]["Env"]["P"] = json!("${secret.s.KEY}");
        }));
        let is_suspect = |value: &str| {
            world.floe(&["var", "set", "-detach", "nomad/jobs/web", &format!("KEY={value}")]).ok();
            !agent.api().get("/v1/job/web")["SecretChange"].is_null()
        };
        assert_eq!(["first", "second"].map(is_suspect), [false, true]);
    });
}

#[test]
fn the_result_of_an_update_reaches_the_clusters_own_receivers() {
    world(|world| {
        let webhook = Webhook::start();
        let receivers = json!({
            "all": { "url": webhook.url("/all") },
            "team": { "url": webhook.url("/team"), "namespaces": ["team"] },
            "phone": { "url": webhook.url("/phone"), "min_severity": "critical" },
        });
        let agent = world.agent("n1").set(|c| c["notifications"] = json!({ "webhook": receivers })).start();
        let send = |body: Value| agent.api().send(Request::new("PUT", "/v1/notifications/update").body(body.to_string())).status();
        assert_eq!(send(json!({ "Failed": true, "Text": "one\n\u{1b}two" })), 200);
        assert!(text(&wait_message(&webhook, "/all", "one\n\\u{1b}two")["Title"]).ends_with("] Unattended update failed"));
        assert!(webhook.messages("/team").is_empty() && webhook.messages("/phone").is_empty());
        assert_eq!(send(json!({ "Fail": true, "Text": "x" })), 400);
    });
}
