//! Receivers that refuse a message or an address, and tests that arrive where problems would not.

use super::{
    receivers::{MailServer, Webhook, certificate, self_signed_ca},
    wait_message,
};
use crate::{
    api::text,
    cluster::leader,
    job::service,
    world::{World, eventually, world},
};
use serde_json::{Value, json};

/// Asserts that `floe notify test` fails, and prints each fragment.
fn assert_test_fails(world: &World, arguments: &[&str], fragments: &[&str]) {
    let outcome = world.floe(&[&["notify", "test"], arguments].concat());
    assert!(fragments.iter().all(|fragment| outcome.stdout.contains(fragment)), "{fragments:?}: {outcome:#?}");
    outcome.fails(1, &[]);
}

#[test]
fn a_refused_message_is_shortened_and_blocks_no_later_one() {
    world(|world| {
        let webhook = Webhook::start();
        webhook.respond_with(|path, body| match path {
            "/discord" if text(&serde_json::from_str::<Value>(body).unwrap()["text"]).chars().count() > 2_000 => Some(("400 Long", "")),
            "/ntfy" if body.contains("Next:") => Some(("413 Large", "")),
            "/filter" if body.contains("shop") => Some(("403 Blocked", "")),
            _ => None,
        });
        webhook.fail("/broken", Some("400 Bad"));
        let server = world.agent("s").server_only().set(|c| {
            c["notifications"] = json!({ "delay": "1s" });
            for (name, format) in [("discord", "slack"), ("ntfy", "ntfy"), ("filter", "json"), ("broken", "json")] {
                c["notifications"]["webhook"][name] = json!({ "url": webhook.url(&format!("/{name}")), "format": format });
            }
        });
        let api = server.start().api();
        // Escaping makes each of these characters five.
        api.submit(&service(&format!("shop{}", "&".repeat(120)), "true"));
        let wait = |path: &str, fragment: &str| {
            let arrived = || webhook.requests(path).iter().any(|r| r.was_accepted && format!("{}{}", r.head, r.body).contains(fragment));
            eventually(&format!("{path} gets {fragment:?}"), || arrived().then_some(()));
        };
        wait("/discord", "... see floe problems");
        wait("/ntfy", "shop&");
        assert_eq!(wait_message(&webhook, "/filter", "refused the full message")["Status"], "firing");
        api.submit(&service("later", "true"));
        ["/discord", "/ntfy", "/filter"].iter().for_each(|path| wait(path, "later"));
        assert!(webhook.requests("/discord").iter().all(|request| request.was_accepted));

        // A receiver that refuses everything loses nothing.
        let first: Value = serde_json::from_str(&eventually("an attempt", || webhook.requests("/broken").first().cloned()).body).unwrap();
        webhook.fail("/broken", None);
        wait("/broken", "later");
        assert_eq!(webhook.messages("/broken")[0]["ID"], first["ID"]);
    });
}

#[test]
fn a_refused_address_stops_no_other_and_a_restart_repeats_nothing() {
    world(|world| {
        let (mail, refused) = (MailServer::start(world), world.file("smtp.refused", "gone@example.test"));
        let server = world.agent("s").server_only().set(|c| {
            c["notifications"] = json!({ "delay": "1s", "email": { "ops": mail.receiver() } });
            c["notifications"]["email"]["ops"]["to"] = json!(["Gone <gone@example.test>", "ops@example.test"]);
        });
        let server = server.start();
        let count = |to: &str, fragment: &str| {
            let matches = |m: &&Value| m["To"].as_array().unwrap().contains(&json!(to)) && text(&m["Body"]).contains(fragment);
            mail.messages().iter().filter(matches).count()
        };
        let wait = |to: &str, fragment: &str| eventually(&format!("{to} gets {fragment:?}"), || (count(to, fragment) > 0).then_some(()));
        assert_test_fails(world, &[], &["gone@example.test", "550", "the other recipients got it"]);
        // The server's content filter refuses the details of this job.
        server.api().submit(&service("spam", "true"));
        wait("ops@example.test", "refused the full message");
        wait("ops@example.test", "\"ops/gone@example.test\" are not delivered");

        server.kill();
        std::fs::remove_file(refused).unwrap();
        server.start();
        wait("gone@example.test", "are not delivered");
        assert_eq!(["ops@example.test", "gone@example.test"].map(|to| count(to, "refused the full message")), [1, 1]);
    });
}

#[test]
fn a_mail_server_may_use_the_ca_certificate_itself_but_no_other() {
    world(|world| {
        let mail = MailServer::with_certificate(world, self_signed_ca(world));
        let [other, _] = certificate(world, "other", "DNS:localhost", "1");
        let server = world.agent("s").server_only().set(|c| {
            for (name, changes) in [
                ("starttls", json!({})),
                ("implicit", json!({ "tls": "implicit", "port": 2465 })),
                ("other-ca", json!({ "ca_file": other })),
                ("other-ca-implicit", json!({ "ca_file": other, "tls": "implicit", "port": 2465 })),
                ("other-name", json!({ "host": "127.0.0.1" })),
                ("system-ca", json!({ "ca_file": "" })),
            ] {
                let mut receiver = mail.receiver();
                receiver.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
                c["notifications"]["email"][name] = receiver;
            }
        });
        server.start();
        for name in ["other-ca", "other-ca-implicit", "other-name", "system-ca"] {
            assert_test_fails(world, &[name], &["invalid peer certificate"]);
        }
        for name in ["starttls", "implicit"] {
            world.floe(&["notify", "test", name]).ok();
        }
        eventually("both messages", || (mail.messages().len() == 2).then_some(()));
        assert_eq!(mail.logins(), 2, "only a verified server gets the password");
    });
}

#[test]
fn a_heartbeat_that_the_monitor_does_not_know_fails_and_is_no_receiver() {
    world(|world| {
        let webhook = Webhook::start();
        webhook.respond_with(|_, _| Some(("200 OK", "OK (not found)")));
        world.agent("s").server_only().set(|c| c["notifications"] = json!({ "heartbeat": { "url": webhook.url("/ping") } })).start();
        assert_test_fails(world, &["heartbeat"], &["does not know this check"]);
        webhook.respond_with(|_, _| Some(("200 OK", "OK")));
        world.floe(&["notify", "test", "heartbeat"]).ok();
        assert_test_fails(world, &[], &["no receiver is configured"]);
    });
}

#[test]
fn a_test_from_a_follower_fails_where_the_leader_differs() {
    world(|world| {
        let webhook = Webhook::start();
        let [a, b] = ["/a", "/b"].map(|path| json!({ "url": webhook.url(path) }));
        let receivers = json!({ "same": a, "moved": b, "secret": { "url_file": world.dir().join("missing") } });
        let first = world.agent("s1").server_only().set(|c| c["notifications"]["webhook"] = receivers).start();
        let receivers = json!({ "same": a, "moved": a, "secret": a, "new": a });
        let second = world.agent("s2").joins(&first).set(|c| c["notifications"]["webhook"] = receivers).start();
        assert_eq!(leader(&[first.clone(), second.clone()], &first).name(), "s1");
        let test = eventually("the leader's settings are compared", || {
            let test = second.api().put("/v1/notifications/test", &Value::Null);
            (!test.to_string().contains("not compared") && test["Results"][2]["Error"] == "").then_some(test)
        });
        for (position, expected) in [(0, "s1 has another destination"), (1, "s1 lacks \"new\""), (3, "s1 cannot use the files")] {
            assert!(text(&test["Results"][position]["Error"]).contains(expected), "{test}");
        }
    });
}
