//! What replaces Consul itself: keys in variables, the catalog on Consul's port, and the agents as services.

use super::checked_web;
use crate::{
    agent::Agent,
    dynamic_templates::live_template,
    files::floe,
    http::Request,
    job::{Job, service},
    keyring::kek,
    world::{HOST, eventually, world},
};
use serde_json::json;
use std::{
    fs,
    net::{SocketAddr, TcpStream},
    time::Duration,
};

const SLEEP: &str = "exec sleep 10000";

fn in_team(job: &Job) -> serde_json::Value {
    json!({ "Job": job.clone().set(|j| j["Namespace"] = json!("team")).json() })
}

/// Waits until a file of the job's only allocation has this content.
fn wait_file(server: &Agent, node: &Agent, (job, namespace): (&str, &str), expected: &str) {
    let path = format!("/v1/job/{job}/allocations?namespace={namespace}");
    let alloc = server.api().wait("the job is placed", &path, |all| all[0]["ID"].as_str().map(str::to_owned));
    let file = node.data().join(format!("alloc/{alloc}/t/local/out"));
    eventually(&format!("{} has {expected:?}", file.display()), || fs::read_to_string(&file).ok().filter(|text| text == expected));
}

#[test]
fn templates_read_the_keys_of_their_namespace_from_variables() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["client"]["options"] = json!({ "driver.allowlist": "exec" }));
        let key = kek(world, "a.kek");
        let agent = agent.set(|c| c["keyring"] = json!({ "file": { "path": key } })).start();
        let api = agent.api();
        let put = |path: &str, item: &str| floe(world, &agent, &["var", "put", "-force", path, item]);
        let reader = |id: &str, source: &str| live_template(service(id, SLEEP), source, "local/out", |t| t["ChangeMode"] = json!("noop"));
        let listing = "{{ keyOrDefault `shop/greeting` `none` }}{{ range tree `shop` }} {{ .Key }}={{ .Value }}{{ end }}";

        let job = reader("shop", &format!("{{{{ key `shop/app.yml` }}}} {listing}"));
        let warnings = api.put("/v1/jobs", &json!({ "Job": job.json() }))["Warnings"].to_string();
        assert!(warnings.contains("lacks nomad/kv/shop/app~2Eyml") && warnings.contains("floe import -consul"), "{warnings}");
        put("nomad/kv/shop/app.yml", "value=1").fails(1, &["write nomad/kv/shop/app~2Eyml"]);
        put("nomad/kv/shop/app~2Eyml", "text=1").fails(1, &["the single item value"]);
        put("nomad/kv/shop/app~2Eyml", "value=1").ok();
        wait_file(&agent, &agent, ("shop", "default"), "1 none app.yml=1");
        put("nomad/kv/shop/greeting", "base64=aGk=").ok();
        wait_file(&agent, &agent, ("shop", "default"), "1 hi app.yml=1 greeting=hi");

        api.put("/v1/namespace/team", &json!({}));
        api.put("/v1/jobs", &in_team(&reader("other", listing)));
        wait_file(&agent, &agent, ("other", "team"), "none");

        let scraper = service("scraper", "curl localhost:8500");
        let plan = api.put(&scraper.path("/plan"), &json!({ "Job": scraper.json() }));
        assert!(plan["Warnings"].to_string().contains("set client.consul_api.enabled"), "{plan:#}");

        let eval = api.evaluate(&service("raw", SLEEP).driver("raw_exec"));
        assert_eq!(eval["FailedTGAllocs"]["g"]["NodesFiltered"], 1, "the allowlist hides raw_exec: {eval:#}");
    });
}

#[test]
fn client_serves_each_task_its_namespace_and_the_agents_on_consuls_port() {
    world(|world| {
        let server = world.agent("s1").server_only().start();
        let node = world.agent("n1").client_of(&server).set(|c| c["client"]["consul_api"] = json!({ "enabled": true })).start();
        let api = server.api();
        api.run_one(&checked_web("web"));
        let get = |path: &str| Request::get(path).header("X-Consul-Token", "meant-for-consul").send(([127, 0, 0, 1], 8500).into()).unwrap();
        let names = || get("/v1/catalog/services").json().as_object().unwrap().keys().cloned().collect::<Vec<_>>();
        eventually("the host sees the default namespace", || (names() == ["nomad", "nomad-client", "web"]).then_some(()));
        assert_eq!(api.get("/v1/catalog/services"), json!({ "web": ["blue"] }), "the API lists no agents unasked");
        assert_eq!(get("/v1/agent/self").json()["Config"]["Datacenter"], "dc1");
        assert_eq!(get("/v1/health/service/nomad?tag=http&passing").json()[0]["Service"]["Port"], server.http().port());
        assert_eq!(get("/v1/catalog/service/nomad-client").json()[0]["ServicePort"], node.http().port());
        assert_eq!(["/v1/catalog/services?ns=*", "/v1/jobs", "/v1/kv/a"].map(|path| get(path).status()), [403, 501, 501]);
        assert_eq!(get("/v1/catalog/services?x=%26namespace%3D*").json(), get("/v1/catalog/services").json());
        let count = |tags: &str| get(&format!("/v1/catalog/service/web?{tags}")).json().as_array().unwrap().len();
        assert_eq!([count("tag=blue"), count("tag=blue&tag=green")], [1, 0]);
        for address in [SocketAddr::from((HOST, 8500)), SocketAddr::from(([172, 26, 80, 1], 8500))] {
            assert_eq!(Request::get("/v1/catalog/services").send(address).unwrap().status(), 200, "{address}");
        }
        let connect = || TcpStream::connect_timeout(&SocketAddr::from((HOST, 8500)), Duration::from_millis(300));
        assert!(world.outside(connect).is_err(), "another machine cannot connect");

        let script = "until curl -sf http://consul.service.consul:8500/v1/catalog/services >/local/seen; do sleep 0.2; done
            { cat /local/agents; grep -o '\"web\"\\|\"nomad-client\"' /local/seen; getent hosts nomad-client.service.consul | cut -d' ' -f1; } >/local/out
            exec sleep 10000";
        let source = "{{ range service `rpc.nomad` }}{{ .Node }}{{ end }} {{ range service `nomad-client` }}{{ .Node }}{{ end }} {{ len (nomadService `nomad`) }}\n";
        api.put("/v1/namespace/team", &json!({}));
        let on_host = service("proxy", script).template(source, "local/agents");
        assert!(api.put("/v1/job/proxy/plan", &in_team(&on_host))["Warnings"].to_string().contains("use bridge mode"));
        assert!(!api.put("/v1/jobs", &in_team(&on_host.network("bridge")))["Warnings"].to_string().contains("8500"));
        wait_file(&server, &node, ("proxy", "team"), &format!("s1 n1 0\n\"nomad-client\"\n{HOST}\n"));
    });
}

/// With the real `traefik`, `prometheus` and `consul`, which must be on PATH.
mod slow {
    use super::*;
    use crate::integrations::programs::{isolated, retry, serve};

    #[test]
    fn traefik_and_prometheus_find_the_catalog_with_their_defaults() {
        isolated(|world| {
            let agent = world.agent("n1").set(|c| c["client"]["consul_api"] = json!({ "enabled": true })).start();
            let job = checked_web("web").group(|g| g["Services"][0]["Tags"] = json!(["traefik.http.routers.web.rule=Path(`/`)"]));
            let alloc = agent.api().run_one(&job);
            let traefik = json!({
                "global": { "checkNewVersion": false, "sendAnonymousUsage": false },
                "entryPoints": { "web": { "address": "127.0.0.1:8000" } },
                "providers": { "consulCatalog": { "watch": true } },
            });
            world.file("traefik.yml", traefik.to_string());
            let discovery = json!({ "server": "localhost:8500", "services": ["web", "nomad-client"] });
            world.file("prometheus.yml", json!({ "scrape_configs": [{ "job_name": "a", "consul_sd_configs": [discovery] }] }).to_string());
            let _servers = (serve(world, 8000, "traefik --configFile=traefik.yml"), serve(world, 9090, "prometheus"));
            retry(world, &format!("curl -s 127.0.0.1:8000 | grep -q {alloc}"));
            retry(world, "curl -s -H 'Host: nomad' 127.0.0.1:8000/v1/status/leader | grep -q '404 page not found'");
            for name in ["web", "nomad-client"] {
                retry(world, &format!(r#"curl -s 127.0.0.1:9090/api/v1/targets | grep -q '"__meta_consul_service":"{name}"'"#));
            }
        });
    }

    #[test]
    fn all_namespaces_lists_every_service_unless_one_is_selected() {
        world(|world| {
            let agent = world.agent("n1").set(|c| c["client"]["consul_api"] = json!({ "enabled": true, "all_namespaces": true })).start();
            let api = agent.api();
            api.put("/v1/namespace/team", &json!({}));
            api.put("/v1/jobs", &in_team(&checked_web("shop")));
            let get = |path: &str| Request::get(path).send(([127, 0, 0, 1], 8500).into()).unwrap().json();
            let lists_shop = |query: &str| get(&format!("/v1/catalog/services{query}")).get("shop").is_some();
            eventually("the host sees the other namespace", || lists_shop("").then_some(()));
            assert_eq!([lists_shop("?ns=team"), lists_shop("?ns=default")], [true, false]);
            assert_eq!(get("/v1/health/service/shop")[0]["Service"]["Meta"]["job"], "shop");
            api.delete("/v1/job/shop?namespace=team");
            api.wait("the job stops", "/v1/job/shop/allocations?namespace=team", |all| {
                (all[0]["ClientStatus"] == "complete").then_some(())
            });
        });
    }

    #[test]
    fn imported_keys_render_as_they_do_from_consul() {
        isolated(|world| {
            world.file("consul.json", json!({ "disable_update_check": true }).to_string());
            world.file("binary", b"\xfe\xed\0a");
            world.file("large", vec![b'x'; 70_000]);
            let _consul = serve(world, 8500, "consul agent -dev -config-file consul.json");
            for pair in ["shop/app.yml a", "shop/empty", "shop/dir/", "'shop/example.com/a b' b", "shop/store @binary", "large @large"] {
                retry(world, &format!("consul kv put {pair}"));
            }
            let key = kek(world, "a.kek");
            let agent = world.agent("n1").set(|c| {
                c["keyring"] = json!({ "file": { "path": key } });
                c["consul"] = json!({ "paths": ["shop"] });
            });
            let agent = agent.start();
            let api = agent.api();
            let import = |flags: &[&str]| floe(world, &agent, &[&["import", "-consul", "127.0.0.1:8500"], flags].concat());
            assert!(import(&["-consul-prefix", "shop/", "-dry-run"]).ok().contains("would be copied to nomad/kv/shop/app~2Eyml"));
            assert_eq!(api.get("/v1/vars"), json!([]));
            import(&[]).fails(2, &["1 objects were not copied"]);
            assert!(import(&["-consul-prefix", "shop/"]).ok().contains("kept, because floe already has"));

            let outside = service("outside", SLEEP).template("{{ key `large` }}", "local/out");
            let plan = api.put(&outside.path("/plan"), &json!({ "Job": outside.json() }));
            assert!(plan["Warnings"].to_string().contains("consul.paths"), "{plan:#}");
            let rendered = |id: &str, constraints: serde_json::Value| {
                let source = "{{ range tree `shop` }}{{ .Path }} {{ .Key }}={{ .Value }};{{ end }}{{ key `shop/store` }}";
                let alloc = api.run_one(&service(id, SLEEP).template(source, "local/out").task(|t| t["Constraints"] = constraints));
                fs::read(agent.data().join(format!("alloc/{alloc}/t/local/out"))).unwrap()
            };
            let from_consul = rendered("old", json!([]));
            assert!(from_consul.starts_with(b"shop/app.yml app.yml=a;") && from_consul.ends_with(b";\xfe\xed\0a"));
            retry(world, "consul kv put shop/only-in-consul 1");
            assert_eq!(rendered("new", json!([{ "LTarget": "${attr.floe.kv}", "Operand": "=", "RTarget": "true" }])), from_consul);
        });
    }
}
