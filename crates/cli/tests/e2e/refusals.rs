//! External services that refuse a request permanently, or serve only part of it.

use crate::{
    api::id,
    files::floe,
    services::checked_web,
    stub_server::StubServer,
    world::{eventually, world},
};
use serde_json::json;
use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    sync::{Arc, Mutex},
};

#[test]
fn a_refused_consul_deregistration_is_a_problem_and_blocks_no_other_service() {
    world(|world| {
        let (listed, paths) = (Arc::new(Mutex::new(json!({}))), Arc::new(Mutex::new(String::new())));
        let (services, log) = (listed.clone(), paths.clone());
        let consul = StubServer::start(move |path, _| {
            log.lock().unwrap().push_str(path);
            if path.ends_with("/deregister/old") {
                (403, "Permission denied".to_owned())
            } else {
                (200, services.lock().unwrap().to_string())
            }
        });
        let api = world.agent("n1").set(|c| c["consul"] = json!({ "address": consul.url() })).start().api();
        let node = api.wait("the node registers", "/v1/nodes", |nodes| nodes.get(0).map(id));
        *listed.lock().unwrap() = json!({ "old": { "ID": "old", "Service": "old", "Meta": { "floe-node": node } } });
        let job = checked_web("web").group(|g| g["Services"][0]["Provider"] = json!("consul"));
        api.run_one(&job);
        eventually("the service is registered", || paths.lock().unwrap().contains("/service/register").then_some(()));
        api.wait_problem_text("consul-sync-failed", Some("403: Permission denied"));

        *listed.lock().unwrap() = json!({});
        api.stop(&job);
        api.wait("the node recovers", &format!("/v1/node/{node}"), |node| {
            node["Attributes"]["unique.consul.problem"].is_null().then_some(())
        });
    });
}

#[test]
fn an_import_warns_about_what_consul_and_nomad_hide() {
    world(|world| {
        let (agent, consul) = (world.agent("s").server_only().start(), TcpListener::bind("127.0.0.1:0").unwrap());
        let address = consul.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            let (mut stream, _) = consul.accept().unwrap();
            assert!(BufReader::new(&stream).lines().any(|line| line.unwrap().is_empty()));
            let keys = json!([{ "Key": "a", "Value": "Yg==" }]);
            write!(stream, "HTTP/1.1 200 OK\r\nX-Consul-Results-Filtered-By-ACLs: true\r\nconnection: close\r\n\r\n{keys}").unwrap();
        });
        let outcome = floe(world, &agent, &["import", "-consul", &address, "-dry-run"]);
        assert!(outcome.stderr.contains("some keys are not copied"), "{outcome:#?}");
        assert!(outcome.ok().contains("would be copied"));

        for (kind, accessor, warns) in [("client", "a", true), ("management", "a", false), ("client", "acls-disabled", false)] {
            let token = json!({ "Type": kind, "AccessorID": accessor });
            let nomad = StubServer::start(move |path, _| (200, if path.contains("/token/self") { token.to_string() } else { "[]".into() }));
            let outcome = floe(world, &agent, &["import", "-from", &nomad.url()]);
            assert_eq!((outcome.code, outcome.stderr.contains("not a management token")), (Some(0), warns), "{outcome:#?}");
        }
    });
}

mod slow {
    use super::*;
    use crate::job::service;
    use std::fs;

    #[test]
    fn autoscaling_failures_are_problems_while_they_last() {
        world(|world| {
            world.expect_errors(&["failed to apply a group's scaling policy"]);
            let value = |count: &str| json!({ "status": "success", "data": { "resultType": "scalar", "result": [1, count] } });
            let response = Arc::new(Mutex::new(value("1")));
            response.lock().unwrap()["warnings"] = json!(["a store is down"]);
            let served = response.clone();
            let prometheus = StubServer::start(move |_, _| (200, served.lock().unwrap().to_string()));
            let check = json!({ "source": "prometheus", "query": "load", "query_window": "1s", "strategy": { "pass-through": {} } });
            let policy = json!({ "cooldown": "0s", "evaluation_interval": "1s", "check": { "load": check } });
            let script = world.file("target", "echo token expired >&2; exit 1");
            let mut pool = json!({ "min": 0, "max": 1, "policy": policy });
            pool["policy"]["target"] = json!({ "exec": { "command": "/bin/sh", "args": [script] } });
            let config = json!({ "prometheus": { "address": prometheus.url() }, "scaling": { "workers": pool } });
            let api = world.agent("s").server_only().set(|c| c["autoscaler"] = config).start().api();
            let job = service("web", "").copies(3).group(|g| {
                g["Scaling"] = json!({ "Min": 1, "Max": 5, "Enabled": true, "Policy": policy });
                g["Update"] = json!({ "MaxParallel": 0 });
            });
            api.submit(&job);
            let group = api.wait("the policy is evaluated", &job.path("/scale"), |status| {
                Some(status["TaskGroups"]["g"].clone()).filter(|group| !group["Events"][0].is_null())
            });
            assert_eq!(group["Desired"], 3, "a partial result must not scale in");
            api.wait_problem_text("scaling-failed", Some("a store is down"));
            api.wait_problem_text("scaling-failed", Some("token expired"));

            fs::write(&script, "[ $1 != create ] || { echo no quota >&2; exit 1; }").unwrap();
            *response.lock().unwrap() = value("1");
            api.wait_problem_text("scaling-failed", Some("no quota"));
            // The refusal ends without a successful request, once no machine is needed.
            *response.lock().unwrap() = value("0");
            api.wait_problem_text("scaling-failed", None);
        });
    }
}
