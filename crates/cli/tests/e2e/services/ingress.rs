//! Ownership of ingress host names, paths and ports. The tests that run Caddy are in the `https` module.

use super::checked_web;
use crate::{
    http::Request,
    job::{Job, web},
    world::world,
};
use serde_json::{Value, json};

fn web_with_hostname(name: &str, host: &str) -> Job {
    checked_web(name).group(|g| g["Services"][0]["Hostnames"] = json!([host]))
}

#[test]
fn a_host_name_belongs_to_one_service() {
    world(|world| {
        let api = world.agent("s1").server_only().start().api();
        let submit = |job: Job| api.send(Request::new("PUT", "/v1/jobs").body(json!({ "Job": job.json() }).to_string()));
        assert!(submit(web_with_hostname("shop", "Shop.example.com")).text().contains("no node serves shop.example.com"));
        api.put("/v1/namespace/beta", &json!({ "Name": "beta" }));
        let with = |block: Value, job: Job| job.group(|g| g["Services"][0]["Ingress"] = block);
        let at_api = |name, host| with(json!({ "Paths": ["/api"] }), web_with_hostname(name, host));
        let in_beta = |job: Job| job.set(|j| j["Namespace"] = json!("beta"));
        assert_eq!(submit(at_api("api", "shop.example.com")).status(), 200);
        let restricted =
            with(json!({ "Allow": ["192.0.2.1"] }), web_with_hostname("shop", "shop.example.com")).set(|j| j["ID"] = json!("green"));
        for (job, message) in [
            (at_api("other", "shop.example.com"), "\"shop.example.com/api\" belongs to another service, in job \"api\""),
            (in_beta(with(json!({ "Paths": ["/free"] }), web_with_hostname("other", "shop.example.com"))), "belongs to another service"),
            (in_beta(web_with_hostname("other", "*.example.com")), "\"shop.example.com\" belongs to another service"),
            (restricted, "job \"shop\" also declares \"shop.example.com\", with another ingress block"),
            (web_with_hostname("other", "shop.example.com"), "belongs to another service, in job \"shop\""),
            (web_with_hostname("other", "a.example.com {\n respond 200\n}"), "must be a DNS name"),
            (web_with_hostname("other", "a.example.com").group(|g| g["Services"][0]["Address"] = json!("127.0.0.1")), "and no address"),
        ] {
            let response = submit(job);
            assert!(response.status() == 400 && response.text().contains(message), "{}", response.text());
        }
        let same_service = web_with_hostname("shop", "shop.example.com").set(|j| j["ID"] = json!("green"));
        assert_eq!(submit(same_service).status(), 200);
        for job in ["shop", "green"] {
            api.delete(&format!("/v1/job/{job}"));
        }
        assert_eq!(submit(web_with_hostname("other", "shop.example.com")).status(), 200);
    });
}

#[test]
fn the_ingress_ports_are_reserved_unless_caddy_is_a_job() {
    world(|world| {
        let directory = world.dir().join("caddy");
        std::fs::create_dir(&directory).unwrap();
        let agent = world.agent("n1").set(|c| c["client"]["ingress"] = json!({ "directory": directory })).start();
        let job = |port| web("squatter").static_port("fixed", port, 8081);
        for port in [80, 443] {
            let failure = agent.api().evaluate(&job(port))["FailedTGAllocs"].to_string();
            assert!(failure.contains(&format!("ports: {port} (fixed) in use")), "{port}: {failure}");
        }
        agent.terminate();
        agent.reconfigure(|c| c["client"]["host_volume"] = json!({ "caddy": { "path": directory } }));
        agent.start();
        agent.api().run_one(&job(443));
    });
}
