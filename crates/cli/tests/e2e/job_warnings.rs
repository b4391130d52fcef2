//! Jobs written for Nomad with settings that floe ignores, or that need something which the nodes lack.

use crate::{
    api::text,
    containers::{docker, output},
    images::registry::Registry,
    job::{Job, batch},
    world::world,
};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt};

#[test]
fn submission_names_what_is_ignored_or_missing() {
    world(|world| {
        let agent = world.start_agent("n1");
        let warnings = |job: &Job| text(&agent.api().put(&job.path("/plan"), &json!({ "Job": job.json() }))["Warnings"]).to_owned();
        let job = || batch("j", "true");
        let container = |key: &str, value: Value| {
            job().driver("docker").task(|t| t["Config"]["image"] = json!("busybox")).task(|t| t["Config"][key] = value)
        };
        let network = |network: Value| job().group(|g| g["Networks"] = json!([network]));
        let service = |key: &str, value: Value| {
            let service = json!({ "Name": "api", "PortLabel": "8080", (key): value });
            network(json!({ "Mode": "bridge" })).group(|g| g["Services"] = json!([service]))
        };
        let constraint =
            |target: &str, operator: &str| job().set(|j| j["Constraints"] = json!([{ "LTarget": target, "Operand": operator }]));
        let read_only = job()
            .group(|g| g["Volumes"] = json!({ "v": { "Type": "host", "Source": "certs", "ReadOnly": true } }))
            .task(|t| t["VolumeMounts"] = json!([{ "Volume": "v", "Destination": "/certs", "PropagationMode": "host-to-task" }]));
        for (job, expected) in [
            (job().task(|t| t["Resources"]["DiskMB"] = json!(50)), "disk has no effect"),
            (network(json!({ "Mode": "bridge", "CNI": { "Args": { "OWNER": "me" } } })), "cni has no effect"),
            (service("Connect", json!({ "SidecarService": {}, "SidecarTask": { "Resources": { "CPU": 25 } } })), "there is no sidecar"),
            (service("Connect", json!({ "SidecarService": { "Proxy": { "Config": { "protocol": "http" } } } })), "without Envoy"),
            (service("Checks", json!([{ "Type": "tcp", "Protocol": "ftp", "Interval": "9s", "Timeout": "2s" }])), "protocol has no effect"),
            (read_only, "no effect on a read-only mount"),
            (container("volumes", json!(["local/a:/a:ro,rshared"])), "shared propagation has no effect on \"local/a\""),
            (
                container(
                    "mount",
                    json!([{ "type": "bind", "source": "local/a", "target": "/a", "bind_options": [{ "propagation": "rshared" }] }]),
                ),
                "shared propagation has no effect on \"local/a\"",
            ),
            (container("volumes", json!(["/var/run/docker.sock:/var/run/docker.sock"])), "no Docker API"),
            (network(json!({ "Mode": "bridge", "DNS": { "Servers": ["172.17.0.1"] } })), "address of Docker's bridge"),
            (container("image", json!("shop/api:local")), "docker-archive:PATH or oci:PATH"),
            (batch("j", "curl ${attr.nomad.advertise.address}"), "gets no value"),
            (container("network_mode", json!("lan")), "a node with a CNI network named \"lan\""),
            (job().task(|t| t["Resources"]["Devices"] = json!([{ "Name": "1234/usb/5678" }])), "no device plugins"),
            (job().template(r#"{{ secret "a/b" }}"#, "local/a"), "add a vault block"),
            (constraint("${attr.driver.docker.version}", "is_set"), "the attribute \"driver.docker.version\""),
        ] {
            let found = warnings(&job);
            assert!(found.contains(expected), "{expected:?} is not in {found:?}");
        }
        for job in [constraint("${attr.kernel.name}", "is_set"), constraint("${attr.absent}", "is_not_set")] {
            assert_eq!(warnings(&job), "");
        }
    });
}

#[test]
fn api_on_loopback_is_not_offered_to_other_networks() {
    world(|world| {
        let agent = world.start_agent("n1");
        let (api, port) = (agent.api(), agent.http().port());
        let lookup = "until getent hosts nomad.service.consul >/local/a; do sleep 0.1; done; cut -d' ' -f1 /local/a";
        assert_eq!(output(&agent, &batch("host", lookup)), "127.0.0.1\n");
        let stub = api.get("/v1/nodes")[0].clone();
        assert_eq!(output(&agent, &batch("bridged", lookup).network("bridge")).trim(), text(&stub["Address"]));
        let node = world.floe(&["operator", "api", &format!("/v1/node/{}", text(&stub["ID"]))]).ok();
        assert!(node.contains(r#""HTTPAddr":"""#), "{node}");
        let job = batch("j", &format!("curl nomad-client.service.consul:{port}"));
        let validated = api.put("/v1/validate/job", &json!({ "Job": job.json() }));
        assert!(text(&validated["Warnings"]).contains("set addresses.http"), "{validated}");
    });
}

#[test]
fn such_jobs_run_and_leave_nothing_on_the_node() {
    world(|world| {
        let (registry, dir) = (Registry::start(), world.dir().join("node"));
        fs::create_dir(&dir).unwrap();
        // A CNI plugin that only reports its arguments, by failing.
        fs::write(dir.join("probe"), "#!/bin/sh\ncat >/dev/null\n[ $CNI_COMMAND != ADD ] || { echo \"$CNI_ARGS\" >$0.args; exit 1; }\n")
            .unwrap();
        fs::set_permissions(dir.join("probe"), fs::Permissions::from_mode(0o755)).unwrap();
        let network = json!({ "cniVersion": "1.0.0", "name": "probe", "plugins": [{ "type": "probe" }] });
        fs::write(dir.join("probe.conflist"), network.to_string()).unwrap();
        let agent = world
            .agent("n1")
            .set(|c| {
                c["client"]["images"] = json!({ "host_paths": true });
                c["client"]["cni_config_dir"] = json!(dir);
                c["client"]["cni_path"] = json!(dir);
            })
            .start();

        let socket = dir.join("docker.sock");
        let source =
            r#"{{ scratch.Set "n" 1 }}{{ scratch.Get "n" }} {{ "abcdef" | sprig_trunc 3 }} {{ sockaddr `GetInterfaceIP "^lo$"` }}"#;
        let job = docker(world, &registry, "shipper", json!({}), "test -d /docker.sock && cat /local/out")
            .task(|t| t["Config"]["volumes"] = json!([format!("{}:/docker.sock:ro", socket.display())]))
            .task(|t| t["Resources"]["DiskMB"] = json!(50))
            .template(&format!(r#"{source} {{{{ gt (timestamp "2006") "2020" }}}}"#), "local/out");
        assert_eq!(output(&agent, &job), "1 abc 127.0.0.1 true");
        assert!(!socket.exists());

        let source =
            "{{ with $own := node }}{{ range nodes }}{{ .Node }} {{ eq .Address $own.Node.Address }}{{ end }}{{ end }} {{ datacenters }}";
        assert_eq!(output(&agent, &batch("nodes", "cat /local/out").template(source, "local/out")), "n1 true [dc1]");

        // Two tasks with one label in their legacy networks.
        let legacy = |port: u16| json!([{ "ReservedPorts": [{ "Label": "http", "Value": port }] }]);
        let job = batch("labels", "echo $NOMAD_PORT_http $A $NOMAD_PORT_other_one_http $NOMAD_PORT_other_one_db")
            .task(|t| t["Resources"]["Networks"] = legacy(8001))
            .task(|t| t["Env"] = json!({ "A": "${NOMAD_PORT_http}" }))
            .group(|g| {
                let ports = json!([{ "Label": "http", "Value": 8002 }, { "Label": "db", "Value": 8003 }]);
                let other = json!({
                    "Name": "other-one", "Driver": "exec", "Config": { "command": "/bin/true" }, "LogConfig": { "MaxFiles": 1, "MaxFileSizeMB": 1 },
                    "Resources": { "Networks": [{ "ReservedPorts": ports }] }, "Services": [{ "Name": "other", "PortLabel": "http" }],
                });
                g["Tasks"].as_array_mut().unwrap().push(other);
            });
        assert_eq!(output(&agent, &job), "8001 8001 8002 8003\n");

        registry.put("/tool", "x");
        let artifact = |to: &str| json!({ "GetterSource": format!("http://{}/tool", registry.address), "RelativeDest": to });
        let mut file = artifact("one");
        file["GetterMode"] = json!("file");
        let artifacts = json!([file, artifact("/tmp/"), artifact("/app/latest")]);
        assert_eq!(output(&agent, &batch("root", "cat one /tmp/tool /app/latest/tool").task(|t| t["Artifacts"] = artifacts)), "xxx");

        let network = json!({ "Mode": "cni/probe", "CNI": { "Args": { "Where": "${NOMAD_ALLOC_DIR}/note" } } });
        let job = batch("cni", "true").group(|g| g["Networks"] = json!([network]));
        agent.api().submit(&job);
        let failed = |all: &Value| all.as_array()?.iter().find(|alloc| alloc["ClientStatus"] == "failed").map(crate::api::id);
        let alloc = agent.api().wait("the plugin has failed", &job.path("/allocations"), failed);
        let args = fs::read_to_string(dir.join("probe.args")).unwrap();
        assert!(args.contains(&format!("Where={}/", agent.data().display())) && args.contains(&format!("/{alloc}/note")), "{args}");
    });
}
