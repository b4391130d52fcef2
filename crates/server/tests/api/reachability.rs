//! Addresses and names that lead nowhere: the warnings about jobs that use them, and the address that a node advertises.

use crate::world::{World, job};
use floe_model::Node;
use floe_state::Command;
use serde_json::{Value, json};

/// Registers the node `n1`, which is at 10.0.0.1, with its API on loopback and with these attributes.
async fn set_node(world: &World, attributes: &[(&str, &str)]) {
    world.add_node("n1").await;
    let mut node = Node::clone(world.server.view().node(&"n1".into()).unwrap());
    node.http_addr = "127.0.0.1:4646".to_owned();
    node.attributes.extend(attributes.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
    world.server.propose(Command::RegisterNode { node: Box::new(node) }).await.unwrap();
}

const CLOSED: (&str, &str) = ("unique.floe.http_address", "127.0.0.1:4646");
const OPEN: (&str, &str) = ("unique.floe.http_address", "10.0.0.1:4646");
const CONSUL: (&str, &str) = ("consul.configured", "true");
const CATALOG: (&str, &str) = ("floe.consul_api_port", "8500");

fn with(group: Value, task: Value) -> Value {
    let mut job = job("j", "service", 1);
    job["TaskGroups"][0].as_object_mut().unwrap().extend(group.as_object().unwrap().clone());
    job["TaskGroups"][0]["Tasks"][0].as_object_mut().unwrap().extend(task.as_object().unwrap().clone());
    job
}

fn network(mode: &str) -> Value {
    json!({"Networks": [{"Mode": mode}]})
}

/// Task fields with the text in a template if it has an action, and otherwise in the environment.
fn using(text: &str) -> Value {
    if text.contains("{{") { json!({"Templates": [{"EmbeddedTmpl": text, "DestPath": "local/a"}]}) } else { json!({"Env": {"A": text}}) }
}

/// Asserts that validation, planning and registration each give a warning with this text, or none if it is empty.
async fn assert_warning(world: &World, job: &Value, expected: &str) {
    for path in ["/v1/validate/job", "/v1/job/j/plan", "/v1/jobs"] {
        let response = world.put(path, &json!({"Job": job})).await.ok();
        let found = response["Warnings"].as_str().unwrap();
        assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{path}: {expected:?}, but {found:?} for {job}");
    }
    world.delete("/v1/job/j?purge=true").await.ok();
}

#[tokio::test]
async fn loopback_api_is_not_advertised() {
    let world = World::new().await;
    set_node(&world, &[]).await;
    world.add_node("n2").await;
    assert_eq!(world.get("/v1/node/n1").await.ok()["HTTPAddr"], "127.0.0.1:4646", "the first CLIs send no User-Agent");
    for (caller, node, expected) in [
        ("floe-api", "n1", "127.0.0.1:4646"),
        ("Go-http-client/1.1", "n1", ""),
        ("a-named-tool", "n1", ""),
        ("Go-http-client/1.1", "n2", "10.0.0.1:4646"),
    ] {
        let request = axum::http::Request::get(format!("/v1/node/{node}")).header("user-agent", caller);
        assert_eq!(world.send(request.body(axum::body::Body::empty()).unwrap()).await.ok()["HTTPAddr"], expected, "{caller}");
    }
    assert_eq!(world.get("/v1/nodes").await.column("Address"), ["10.0.0.1"; 2]);
    world.stop().await;
}

#[tokio::test]
async fn calls_to_the_api_warn_only_where_it_does_not_listen() {
    let world = World::new().await;
    let own = "https://${attr.unique.network.ip-address}:4646";
    let clients = "{{ range service `nomad-client` }}{{ .Address }}:{{ .Port }}{{ end }}";
    let scrape = "consul_sd_configs:\n- services: ['nomad-client']\nmetrics_path: /v1/metrics";
    for (node, mode, text, expected) in [
        (CLOSED, "bridge", "http://nomad.service.consul:4646/v1/status/leader", "addresses.http on the servers"),
        (CLOSED, "host", "http://nomad.service.consul:4646", ""),
        (CONSUL, "bridge", "http://nomad.service.consul:4646", "addresses.http on the servers"),
        (CONSUL, "bridge", "{{ range service `nomad` }}{{ .Address }}:4646{{ end }}", ""),
        (OPEN, "bridge", "http://${attr.unique.network.ip-address}:4646", "refuses http://"),
        (OPEN, "bridge", "http://10.0.0.1:4646/v1/jobs", "refuses http://"),
        (OPEN, "bridge", "http://other.test https://10.0.0.1:4646", ""),
        (CLOSED, "bridge", "http://node-n1:4646", "at node-n1"),
        (("floe.dns_address", "172.26.64.1"), "bridge", "http://172.26.64.1:4646", "the bridge's gateway"),
        (CLOSED, "bridge", "http://172.17.0.1:4646", "lack; use the task API"),
        (OPEN, "bridge", "{{ range service `http.nomad` }}{{ .Address }}:4646{{ end }}", "the loopback address of the service"),
        (OPEN, "bridge", "http://localhost:4646", "api.sock"),
        (CLOSED, "host", "http://localhost:4646", ""),
        (CLOSED, "bridge", "curl --unix-socket secrets/api.sock localhost:4646", ""),
        (CLOSED, "bridge", "# localhost:4646\nlocalhost:46460 other.test:4646 10.0.0.2:4646 nomad-client.service.consul:9100", ""),
        (CLOSED, "host", own, "its node's address"),
        (CLOSED, "host", "{{ env \"NOMAD_IP_http\" }}:4646", "its node's address"),
        (OPEN, "host", own, ""),
        // An older client.
        (CATALOG, "host", own, ""),
        (CLOSED, "host", "10.0.0.1:4646", "at 10.0.0.1"),
        (CLOSED, "host", clients, "addresses.http on all nodes"),
        (OPEN, "host", clients, ""),
        (CLOSED, "host", "{{ range service `nomad-client` }}{{ .Address }}:9100{{ end }}", ""),
        (CLOSED, "host", scrape, "nomad-client"),
        (OPEN, "host", scrape, ""),
    ] {
        set_node(&world, &[node, CATALOG]).await;
        assert_warning(&world, &with(network(mode), using(text)), expected).await;
    }
    world.stop().await;
}

#[tokio::test]
async fn users_of_a_closed_connect_port_get_a_warning() {
    let world = World::new().await;
    let group = |tag: &str, port: &str, other: Option<Value>| {
        let wiki = json!({"Name": "wiki", "PortLabel": port, "Tags": [tag], "Connect": {"SidecarService": {}}});
        let services: Vec<_> = other.into_iter().chain([wiki]).collect();
        json!({"Networks": [{"Mode": "bridge", "DynamicPorts": [{"Label": "web", "To": 8080}]}], "Services": services})
    };
    let public = || Some(json!({"Name": "public", "PortLabel": "web"}));
    let lookup = "{{ range nomadService `wiki` }}{{ .Address }}:{{ .Port }}{{ end }}";
    for (group, text, expected) in [
        (group("traefik.enable=true", "web", None), "", "it has the tag"),
        (group("urlprefix-/wiki", "8080", None), "", "it has the tag"),
        (group("traefik.enable=false", "web", None), "", "as an upstream yet"),
        (group("traefik.enable=true", "web", public()), lookup, ""),
        (group("blue", "web", None), "", "as an upstream yet"),
        (group("blue", "web", None), lookup, "it looks up the service"),
        (group("blue", "web", None), "http://wiki.service.floe:8080", "it looks up the service"),
    ] {
        assert_warning(&world, &with(group, using(text)), expected).await;
    }
    let mut caller = with(group("blue", "web", None), json!({}));
    caller["ID"] = json!("caller");
    let service = &mut caller["TaskGroups"][0]["Services"][0];
    service["Name"] = json!("caller");
    service["Connect"]["SidecarService"] = json!({"Proxy": {"Upstreams": [{"DestinationName": "wiki", "LocalBindPort": 9000}]}});
    for is_stopped in [false, true] {
        caller["Stop"] = json!(is_stopped);
        world.put("/v1/jobs", &json!({"Job": caller})).await.ok();
        assert_warning(&world, &with(group("blue", "web", None), json!({})), "").await;
    }
    world.stop().await;
}

#[tokio::test]
async fn names_and_attributes_without_a_value_get_a_warning() {
    let world = World::new().await;
    for (node, text, expected) in [
        (CLOSED, "${node.unique.name}.node.consul", "node.consul do not resolve"),
        (CLOSED, "http://a.node.dc1.consul.:80", "node.consul do not resolve"),
        (CONSUL, "a.node.consul", ""),
        (CLOSED, "a.node.service.consul db.service.dc1.consul:1 db.service.floe:1 db.service.d x.service.example.com:1", ""),
        (CLOSED, "db.service.home:5432", "write db.service.consul"),
        (CLOSED, "http://${attr.nomad.advertise.address}", "api.sock"),
        (CLOSED, "{{ env `attr.unique.advertise.address` }}", "api.sock"),
        (CLOSED, "${attr.absent}", "${attr.absent} gets no value"),
        (CLOSED, "${meta.rack}", "client.meta"),
        (CLOSED, "{{ with secret \"a/b\" }}{{ end }}", "needs a node with Vault"),
        (CLOSED, "${attr.kernel.name} ${HOME} ${meta.a + 1}", ""),
        (CLOSED, "{{ or (env `meta.rack`) `none` }}", ""),
    ] {
        set_node(&world, &[node]).await;
        assert_warning(&world, &with(json!({"Services": [{"Name": "db", "Provider": "nomad"}]}), using(text)), expected).await;
    }
    world.stop().await;
}

#[tokio::test]
async fn defaults_that_differ_from_nomads_get_a_warning() {
    let world = World::new().await;
    let container = || json!({"Driver": "docker", "Config": {"image": "busybox"}});
    let service = |provider: &str| json!({"Services": [{"Name": "db", "Provider": provider}]});
    let compose = json!({"Networks": [{"Mode": "host", "DNS": {"Searches": ["shop.service.consul"]}}], "Services": [{"Name": "shop"}]});
    for (node, group, task, expected) in [
        (CLOSED, network("host"), container(), "listens on the node's addresses"),
        (CLOSED, network("host"), json!({"Driver": "docker", "Config": {"image": "busybox", "network_mode": "host"}}), ""),
        (CLOSED, json!({"Networks": [{"Mode": "host", "DynamicPorts": [{"Label": "a"}]}]}), container(), ""),
        (CONSUL, service(""), json!({}), "provider = \"consul\""),
        (CONSUL, json!({}), service(""), "provider = \"consul\""),
        (CONSUL, service("nomad"), json!({}), ""),
        (CONSUL, service("consul"), json!({}), ""),
        (CLOSED, service(""), json!({}), ""),
        (CONSUL, compose, container(), ""),
    ] {
        set_node(&world, &[node]).await;
        assert_warning(&world, &with(group, task), expected).await;
    }
    world.stop().await;
}

#[tokio::test]
async fn validation_reveals_the_cluster_only_to_submitters() {
    let world = World::with_acl("operator").await;
    set_node(&world, &[]).await;
    let put = async |path: &str, token: &str, body: Value| {
        let request = axum::http::Request::put(path).header(floe_api::TOKEN_HEADER, token);
        world.send(request.body(body.to_string().into()).unwrap()).await.ok()
    };
    for (policy, is_warned) in [("read", false), ("write", true)] {
        let rules = format!("namespace \"default\" {{ policy = \"{policy}\" }}");
        put(&format!("/v1/acl/policy/{policy}"), "operator", json!({"Name": policy, "Rules": rules})).await;
        let token = put("/v1/acl/token", "operator", json!({"Type": "client", "Policies": [policy]})).await;
        let body = json!({"Job": with(json!({}), using("${meta.rack}"))});
        let response = put("/v1/validate/job", token["SecretID"].as_str().unwrap(), body).await;
        assert_eq!(response["Warnings"] != "", is_warned, "{response}");
    }
    world.stop().await;
}

#[tokio::test]
async fn consul_counts_only_where_the_job_can_run() {
    let world = World::new().await;
    set_node(&world, &[CONSUL]).await;
    world.add_node("n2").await;
    for (node, text, expected) in
        [("node-n1", "", "without a provider"), ("node-n2", "", ""), ("node-n2", "a.node.consul", "do not resolve")]
    {
        let constraint = json!({"LTarget": "${node.unique.name}", "Operand": "=", "RTarget": node});
        let group = json!({"Constraints": [constraint], "Services": [{"Name": "db"}]});
        assert_warning(&world, &with(group, using(text)), expected).await;
    }
    world.stop().await;
}

#[tokio::test]
async fn filled_in_provider_counts_as_unstated() {
    let world = World::new().await;
    set_node(&world, &[CONSUL]).await;
    for (line, is_warned) in [("", true), ("provider = \"nomad\"", false)] {
        let task = "task \"t\" {\n driver = \"exec\"\n config { command = \"/bin/true\" }\n}";
        let hcl = format!("job \"j\" {{\n group \"g\" {{\n service {{\n name = \"db\"\n{line}\n}}\n{task}\n}}\n}}");
        let job = world.put("/v1/jobs/parse", &json!({"JobHCL": hcl, "Canonicalize": true})).await.ok();
        assert_eq!(job["TaskGroups"][0]["Services"][0]["Provider"], "nomad");
        let response = world.put("/v1/jobs", &json!({"Job": job})).await.ok();
        assert_eq!(response["Warnings"].as_str().unwrap().contains("without a provider"), is_warned, "{response}");
    }
    world.stop().await;
}

#[tokio::test]
async fn consul_names_need_consul_on_every_node_of_the_group() {
    let world = World::new().await;
    set_node(&world, &[CONSUL]).await;
    world.add_node("n2").await;
    assert_warning(&world, &with(json!({}), using("a.node.consul")), "do not resolve").await;
    let constraint = json!({"LTarget": "${node.unique.name}", "Operand": "=", "RTarget": "node-n1"});
    let mut pinned = with(json!({"Constraints": [constraint]}), using("a.node.consul"));
    let other = with(json!({"Name": "anywhere"}), json!({}))["TaskGroups"][0].clone();
    pinned["TaskGroups"].as_array_mut().unwrap().push(other);
    assert_warning(&world, &pinned, "").await;
    world.stop().await;
}
