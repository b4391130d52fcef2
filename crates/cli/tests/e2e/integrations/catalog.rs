//! The service catalog, tested with the real `traefik`, `prometheus` and `consul`, which must be on PATH.

mod slow {
    use super::super::programs::{isolated, retry, serve, shell};
    use crate::{
        dynamic_templates::live_template,
        job::service,
        services::{checked_web, page_path},
        world::eventually,
    };
    use serde_json::json;
    use std::fs;

    #[test]
    fn traefik_and_prometheus_discover_services_with_a_token() {
        isolated(|world| {
            let agent = world.start_agent("n1");
            let api = agent.api();
            let alloc =
                api.run_one(&checked_web("web").group(|g| g["Services"][0]["Tags"] = json!(["traefik.http.routers.web.rule=Path(`/`)"])));
            api.put("/v1/acl/policy/read", &json!({ "Rules": "namespace \"default\" { policy = \"read\" }" }));
            let token = api.put("/v1/acl/token", &json!({ "Type": "client", "Policies": ["read"] }))["SecretID"].clone();
            let catalog = json!({ "watch": true, "endpoint": { "address": agent.http(), "token": token } });
            let traefik = json!({
                "global": { "checkNewVersion": false, "sendAnonymousUsage": false },
                "entryPoints": { "web": { "address": "127.0.0.1:8000" } },
                "providers": { "consulCatalog": catalog },
            });
            world.file("traefik.yml", traefik.to_string());
            let discovery = json!({ "server": agent.http(), "datacenter": "dc1", "token": token });
            world.file("prometheus.yml", json!({ "scrape_configs": [{ "job_name": "a", "consul_sd_configs": [discovery] }] }).to_string());
            let _servers = (serve(world, 8000, "traefik --configFile=traefik.yml"), serve(world, 9090, "prometheus"));
            retry(world, &format!("curl -s 127.0.0.1:8000 | grep -q {alloc}"));
            retry(world, r#"curl -s 127.0.0.1:9090/api/v1/targets | grep -q '"__meta_consul_service_metadata_job":"web"'"#);
            fs::remove_file(page_path(&agent, &alloc)).unwrap();
            retry(world, "curl -s 127.0.0.1:8000 | grep -q '404 page not found'");
        });
    }

    #[test]
    fn services_are_registered_in_the_nodes_consul_and_read_from_it() {
        isolated(|world| {
            let agent = world.agent("n1").set(|c| c["consul"] = json!({ "poll_interval": "1s" })).start();
            let api = agent.api();
            let job = checked_web("web").group(|g| g["Services"][0]["Provider"] = json!("consul"));
            let alloc = api.run_one(&job);
            api.wait_alloc(&alloc, "reports that Consul is unreachable", |a| {
                a["TaskStates"].to_string().contains("Failed to register service")
            });

            world.file("consul.json", json!({ "disable_update_check": true }).to_string());
            let _consul = serve(world, 8500, "consul agent -dev -config-file consul.json");
            let listed = |query: &str| {
                let text = shell(world, &format!("curl -s '127.0.0.1:8500/v1/health/service/web{query}'"));
                serde_json::from_str::<serde_json::Value>(&text).unwrap_or_default()
            };
            let entry = eventually("Consul lists the service", || listed("?passing").get(0).cloned())["Service"].clone();
            assert_eq!(
                json!([entry["Address"], entry["Tags"], entry["Meta"]["job"], entry["Weights"]["Passing"]]),
                json!([api.get("/v1/service/web")[0]["Address"], ["blue"], "web", 7])
            );

            retry(world, "consul services register -name=vm -address=10.1.2.3 -port=1");
            let source = "{{ len (service `web`) }} {{ range service `vm` }}{{ .Address }}{{ end }}";
            let script = "until getent hosts vm.service.consul; do sleep 0.2; done; exec sleep 10000";
            let reader = api.run_one(&live_template(service("reader", script), source, "local/out", |t| t["ChangeMode"] = json!("noop")));
            api.wait_output(&reader, "t", "10.1.2.3");
            let rendered = || fs::read_to_string(agent.data().join(format!("alloc/{reader}/t/local/out"))).unwrap();
            eventually("the template shows both services", || (rendered() == "1 10.1.2.3").then_some(()));

            fs::remove_file(page_path(&agent, &alloc)).unwrap();
            eventually("the service is critical", || (listed("?passing") == json!([]) && listed("") != json!([])).then_some(()));
            api.stop(&job);
            eventually("the service is deregistered", || (listed("") == json!([])).then_some(()));
            assert_eq!(shell(world, "consul catalog services"), "consul\nvm\n");
        });
    }
}
