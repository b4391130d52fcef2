//! Jobs written for Consul, on a cluster without Consul.

use super::{checked_web, page_path, wait_health};
use crate::{
    dynamic_templates::live_template,
    http::Request,
    job::service,
    world::{HOST, eventually, world},
};
use serde_json::json;
use std::fs;

#[test]
fn templates_and_consul_endpoints_reflect_instance_health() {
    world(|world| {
        let agent = world.agent("n1").set(|c| c["datacenter"] = json!("fsn1")).start();
        let api = agent.api();
        let alloc = api.run_one(&checked_web("web").group(|g| g["Services"][0]["Provider"] = json!("consul")));
        let port = wait_health(&agent, "web", "passing")["Port"].clone();
        let source =
            "{{ range services }}{{ .Name }}{{ end }}:{{ range service `blue.web` }} {{ .Node }} {{ .Address }}:{{ .Port }}{{ end }}";
        let reader =
            api.run_one(&live_template(service("reader", "exec sleep 10000"), source, "local/out", |t| t["ChangeMode"] = json!("noop")));
        let rendered = || fs::read_to_string(agent.data().join(format!("alloc/{reader}/t/local/out"))).unwrap();
        assert_eq!(rendered(), format!("web: n1 {HOST}:{port}"));

        assert_eq!(api.get("/v1/catalog/services"), json!({ "web": ["blue"] }));
        assert_eq!(api.get("/v1/catalog/service/web?tag=blue&dc=dc1&stale=")[0]["ServicePort"], port);
        for query in ["tag=blue&tag=green", "ns=other"] {
            assert_eq!(api.get(&format!("/v1/catalog/service/web?{query}")), json!([]), "{query}");
        }
        assert_eq!(api.get("/v1/catalog/services?dc=fsn1"), json!({ "web": ["blue"] }));
        let unknown = api.send(Request::get("/v1/catalog/services?dc=dc2"));
        assert!(unknown.status() == 500 && unknown.text().contains("No path to datacenter"), "{}", unknown.text());
        assert_eq!(api.send(Request::get("/v1/catalog/services?node-meta=a:b")).status(), 400);
        let passing = api.send(Request::get("/v1/health/service/web?passing"));
        assert_eq!(passing.json()[0]["Service"]["Meta"], json!({ "job": "web" }));

        fs::remove_file(page_path(&agent, &alloc)).unwrap();
        let index = passing.header("x-consul-index").unwrap();
        assert_eq!(api.get(&format!("/v1/health/service/web?passing=1&index={index}&wait=60000ms")), json!([]));
        assert_eq!(api.get("/v1/health/state/any")[0]["Status"], "critical");
        eventually("the template drops the instance", || (rendered() == "web:").then_some(()));
    });
}
