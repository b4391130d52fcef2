//! Problems in the CLI and the API, and their delivery to webhooks.

mod causes;
mod host_health;
mod leaks;
pub(crate) mod receivers;
mod refusals;
mod slow;

use crate::{
    api::text,
    command::Running,
    http::Request,
    job::{batch, service},
    keyring::{kek, wait_keys_settled},
    world::{eventually, world},
};
use receivers::{HANG, Webhook, secret_file};
use serde_json::{Value, json};

/// Waits for a message at `path` whose text contains `fragment`.
fn wait_message(webhook: &Webhook, path: &str, fragment: &str) -> Value {
    let has_fragment = |message: &Value| text(&message["Text"]).contains(fragment);
    eventually(&format!("{path} gets {fragment:?}"), || webhook.messages(path).into_iter().find(has_fragment))
}

#[test]
fn a_crash_reaches_each_receiver_without_secrets_and_each_team_sees_its_own() {
    world(|world| {
        let webhook = Webhook::start();
        let (chat_url, token) =
            (secret_file(world, "chat.url", &(webhook.url("/chat") + "\r\n")), secret_file(world, "token", "\u{feff}tk\n"));
        let agent = world.agent("n1").set(|c| {
            (c["keyring"], c["server"]["cluster_name"]) = (json!({ "file": { "path": kek(world, "a.kek") } }), json!("prod"));
            c["notifications"] = json!({ "delay": "2s", "ui_url": "https://floe.test/ui/", "heartbeat": { "url": webhook.url("/ping"), "interval": "1s" }, "webhook": {
                "plain": { "url": webhook.url("/plain") },
                "verbose": { "url": webhook.url("/verbose"), "include_output": true },
                "team": { "url": webhook.url("/team"), "namespaces": ["team"] },
                "chat": { "url_file": chat_url, "format": "slack" },
                "phone": { "url": webhook.url("/phone"), "format": "ntfy", "token_file": token, "min_severity": "critical" },
            }});
        });
        let agent = agent.start();
        let api = agent.api();
        wait_keys_settled(&agent);
        assert!(world.floe(&["notify", "test"]).stdout.contains("namespace \"team\" does not exist"));
        assert_eq!(webhook.messages("/team")[0]["Title"], "[prod] Test notification");
        api.put("/v1/namespace/team", &json!({ "Name": "team" }));
        world.floe(&["notify", "test", "plain"]).ok();
        world.floe(&["var", "put", "nomad/jobs", "password=hunter2-secret"]).ok();
        let events = Running::start(world.command(&["events", "-topic", "Problem", "-index", "0"]));

        let script = r"echo starting; printf 'Traceback: \033[2J hunter2-secret\n' >&2; exit 3";
        api.submit(&service("<!here>é", script));
        let plain = wait_message(&webhook, "/plain", "Exit Code: 3");
        assert!(text(&plain["Title"]).starts_with("[prod] Critical: Group \"g\" of job \"<!here>é\""), "{plain}");
        assert_eq!(plain["URL"], "https://floe.test/ui/jobs/%3C!here%3E%C3%A9@default");
        assert!(text(&plain["Text"]).starts_with(text(&plain["URL"])));
        assert!(!plain.to_string().contains("Traceback"), "{plain}");
        assert!(text(&wait_message(&webhook, "/verbose", r"| Traceback: \u{1b}[2J [redacted]")["Text"]).contains("| starting"));
        let last = |path: &str| eventually(path, || webhook.requests(path).into_iter().find(|request| request.body.contains("here")));
        assert!(last("/chat").body.contains("&lt;!here&gt;"));
        let phone = last("/phone").head;
        assert!(["authorization: Bearer tk\r", "priority: high", "title: =?UTF-8?B?"].iter().all(|part| phone.contains(part)), "{phone}");
        events.wait_for("ProblemOpened");
        for command in [&["status"][..], &["job", "status", "<!here>é"]] {
            assert!(world.floe(command).ok().contains("has crashed"));
        }
        for command in ["problems", "doctor"] {
            let outcome = world.floe(&[command]);
            assert!(outcome.stdout.contains("has crashed"), "{}", outcome.stdout);
            outcome.fails(2, &[]);
        }
        let metrics = world.floe(&["operator", "metrics", "-format", "prometheus"]).ok();
        assert!(
            metrics.contains(r#"floe_problem{kind="crash-loop",severity="warning",namespace="default",object="<!here>é""#),
            "{metrics}"
        );

        // A second team sees, silences and is told only its own problems.
        api.put("/v1/acl/policy/team", &json!({ "Name": "team", "Rules": "namespace \"team\" { policy = \"write\" }" }));
        let token = api.put("/v1/acl/token", &json!({ "Name": "alice", "Type": "client", "Policies": ["team"] }));
        let as_team = |arguments: &[&str]| world.floe(&[arguments, &["-token", text(&token["SecretID"]), "-namespace", "team"]].concat());
        let silence = as_team(&["silence", "add", "-all-jobs", "-json"]).json();
        as_team(&["silence", "add", "-cluster"]).fails(1, &["operator:write"]);
        as_team(&["silence", "add", "-job", "typo"]).fails(1, &["does not exist"]);
        api.put("/v1/jobs?namespace=team", &json!({ "Job": batch("dump", "exit 1").set(|j| j["Namespace"] = json!("team")).json() }));
        let seen = eventually("the team's problem", || {
            let request = Request::new("GET", "/v1/problems?namespace=*").header("X-Nomad-Token", text(&token["SecretID"]));
            Some(api.send(request).json()).filter(|seen| *seen != json!([]))
        });
        assert_eq!((seen.as_array().unwrap().len(), &seen[0]["Kind"], &seen[0]["Silenced"]), (1, &json!("run-failed"), &json!(true)));
        assert_eq!(webhook.messages("/team").len(), 1, "only the test message");
        as_team(&["silence", "remove", &text(&silence["ID"])[..8]]).ok();
        assert_eq!(wait_message(&webhook, "/team", "dump")["Problems"].as_array().unwrap().len(), 1);
        assert!(webhook.requests("/ping").len() > 1);
        world.floe(&["job", "stop", "-purge", "<!here>é"]).ok();
    });
}

#[test]
fn a_failing_receiver_delays_no_other_and_is_a_problem() {
    world(|world| {
        let webhook = Webhook::start();
        let faults = [
            ("hangs", HANG, "no response within 10 s"),
            ("moved", "307 Moved\r\nlocation: /elsewhere", "redirects are not followed"),
            ("busy", "429 Busy\r\nretry-after: 4", "429"),
        ];
        let server = world.agent("s").server_only().set(|c| {
            c["notifications"] = json!({ "delay": "1s", "webhook": { "good": { "url": webhook.url("/good") } } });
            for (name, response, _) in faults {
                c["notifications"]["webhook"][name] = json!({ "url": webhook.url(&format!("/{name}")) });
                webhook.fail(&format!("/{name}"), Some(response));
            }
        });
        server.start().api().submit(&service("web", "true"));
        wait_message(&webhook, "/good", "cannot be placed");
        let started = std::time::Instant::now();
        for (name, _, cause) in faults {
            let message = wait_message(&webhook, "/good", cause);
            assert!(text(&message["Text"]).contains(name) && !message.to_string().contains(&webhook.url(&format!("/{name}"))), "{message}");
        }
        assert!(webhook.requests("/elsewhere").is_empty());
        assert!(webhook.requests("/busy").len() as u64 <= 2 + started.elapsed().as_secs() / 4, "Retry-After is honoured");
        world.floe(&["notify", "test", "busy"]).fails(1, &[]);
        webhook.fail("/busy", None);
        wait_message(&webhook, "/busy", "cannot be placed");
    });
}
