//! The mistakes that the check finds, and the correct declarations that it must not refuse.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use super::*;
use serde_json::{Value, json};

fn host(name: &str, mut client: Value) -> Host {
    client["enabled"] = json!(true);
    client["host_network"] = json!({ "public": {} });
    let configuration = json!({ "datacenter": "fsn1", "client": client });
    Host { name: name.to_owned(), system: "x86_64-linux".to_owned(), configuration, ..Host::default() }
}

fn cluster(jobs: Vec<Job>) -> Declaration {
    let hosts = vec![
        host("db-1", json!({ "host_volume": { "pgdata": {} }, "memory_total_mb": 2048, "meta": { "rack": "r1" } })),
        host("gpu-1", json!({ "node_class": "gpu" })),
        host("web-1", json!({ "reserved": { "reserved_ports": "22" } })),
    ];
    Declaration { region: "global".to_owned(), hosts, jobs, ..Declaration::default() }
}

/// A job with further fields of the job, its group and its task.
fn job(id: &str, fields: [Value; 3]) -> Job {
    let [job, group, task] = fields;
    let merge = |mut base: Value, more: Value| {
        base.as_object_mut().unwrap().extend(more.as_object().cloned().unwrap_or_default());
        base
    };
    let task =
        merge(json!({ "Name": "t", "Driver": "nix", "Config": { "command": format!("/nix/store/{}-a/bin/a", "0".repeat(32)) } }), task);
    let job = merge(json!({ "ID": id, "TaskGroups": [merge(json!({ "Name": "g", "Tasks": [task] }), group)] }), job);
    let decoded = floe_model::wire::from_value(job).unwrap();
    assert_eq!(decoded.unknown, [""; 0]);
    decoded.value
}

fn of_job(fields: Value) -> Job {
    job("a", [fields, Value::Null, Value::Null])
}

fn of_group(fields: Value) -> Job {
    job("a", [Value::Null, fields, Value::Null])
}

fn of_task(fields: Value) -> Job {
    job("a", [Value::Null, Value::Null, fields])
}

fn on(target: &str, value: &str) -> Value {
    json!({ "Constraints": [{ "LTarget": format!("${{{target}}}"), "RTarget": value, "Operand": "=" }] })
}

fn port(number: u16, count: u32) -> Value {
    json!({ "Count": count, "Networks": [{ "ReservedPorts": [{ "Label": "http", "Value": number }] }] })
}

fn volume(source: &str) -> Value {
    json!({ "Volumes": { "v": { "Type": "host", "Source": source } } })
}

fn site() -> Job {
    let mut fields = port(8000, 1);
    fields["Services"] = json!([{ "Name": "a", "PortLabel": "http", "Provider": "nomad", "Hostnames": ["a.example.com"] }]);
    of_group(fields)
}

fn with_secret(key: &str) -> Job {
    let secrets = json!([{ "Name": "own", "Provider": "nomad", "Path": "nomad/jobs/a" }]);
    of_task(json!({ "Secrets": secrets, "Env": { "A": format!("${{secret.own.{key}}}") } }))
}

fn gpu(name: &str) -> Job {
    of_task(json!({ "Resources": { "Devices": [{ "Name": name, "Count": 2 }] } }))
}

fn findings(declared: &Declaration) -> String {
    let found = check(declared, Timestamp(1_700_000_000_000_000_000)).unwrap();
    found.iter().map(|(key, reasons)| format!("{}: {}\n", key.id, reasons.join("\n"))).collect()
}

#[test]
fn each_mistake_is_found_with_its_reason() {
    let misspelt_network = json!({ "Networks": [{ "DynamicPorts": [{ "Label": "http", "HostNetwork": "pubilc" }] }] });
    let mut backed_up = volume("pgdata");
    backed_up["Backup"] = json!({ "Schedule": "@daily" });
    let table = [
        (of_job(json!({ "Datacenters": ["fsn2"] })), "no datacenter \"fsn2\"; did you mean \"fsn1\"?"),
        (of_job(json!({ "Datacenters": ["dc1"], "Type": "system" })), "no datacenter \"dc1\"; the inventory has: fsn1"),
        (of_job(json!({ "NodePool": "gpu" })), "no host in the node pool \"gpu\""),
        (of_job(json!({ "Namespace": "shop" })), "there is no namespace \"shop\""),
        (of_job(on("node.class", "gpus")), "no node class \"gpus\"; did you mean \"gpu\"?"),
        (of_job(on("node.unique.name", "db1")), "did you mean \"db-1\"?"),
        (of_job(on("meta.rack", "r2")), "no host whose rack is \"r2\"; did you mean \"r1\"?"),
        (of_job(on("attr.cpu.arch", "arm64")), "3 nodes excluded"),
        (of_group(volume("pg-data")), "no volume \"pg-data\"; did you mean \"pgdata\"?"),
        (job("a", [on("node.class", "gpu"), volume("pgdata"), Value::Null]), "missing host volume \"pgdata\": 1 node"),
        (job("a", [json!({ "Type": "batch", "Periodic": { "Spec": "@daily" } }), volume("x"), Value::Null]), "missing host volume"),
        (of_group(misspelt_network), "no host network \"pubilc\"; did you mean \"public\"?"),
        (of_group(port(9001, 4)), "has room for only 3"),
        (of_group(port(22, 3)), "has room for only 2"),
        (of_group(json!({ "DependsOn": [{ "Job": "migration" }] })), "depends_on: there is no job \"migration\""),
        (of_group(backed_up), "there is no repository"),
        (of_task(json!({ "Driver": "nixx" })), "no host with the driver \"nixx\"; did you mean \"nix\"?"),
        (of_task(json!({ "Driver": "raw_exec" })), "no host with the driver \"raw_exec\""),
        (of_task(json!({ "Driver": "docker", "Config": { "image": "a", "privileged": true } })), "client.images.privileged"),
        (job("a", [Value::Null, volume("pgdata"), json!({ "Resources": { "MemoryMB": 4096 } })]), "\"memory\" exhausted"),
        (gpu("nvidia/gpu"), "set gpu = true"),
        (site(), "no host serves a.example.com"),
        (with_secret("PASSWORD"), "there is no declared key \"PASSWORD\""),
    ];
    let missed: Vec<_> =
        table.map(|(job, text)| (findings(&cluster(vec![job])), text)).into_iter().filter(|(found, text)| !found.contains(text)).collect();
    assert_eq!(missed, []);
}

#[test]
fn jobs_are_placed_together_and_the_most_restricted_first() {
    let pinned = |id| job(id, [on("node.class", "gpu"), port(9000, 1), Value::Null]);
    assert_eq!(findings(&cluster(vec![of_group(port(9000, 2)), pinned("first")])), "");
    let found = findings(&cluster(vec![pinned("first"), pinned("second")]));
    assert!(found.starts_with("second: ") && found.contains("9000") && !found.contains("first"), "{found}");
}

#[test]
fn what_the_inventory_cannot_know_is_assumed() {
    let jobs = [
        of_task(json!({ "Resources": { "MemoryMB": 500_000, "Cores": 96 } })),
        of_job(on("attr.kernel.version", "6.1")),
        of_job(on("attr.cpu.arch", "amd64")),
        of_job(json!({ "Type": "system" })),
        of_job(json!({ "Datacenters": ["nowhere"], "Stop": true })),
        job("a", [json!({ "Type": "batch" }), port(9000, 100), Value::Null]),
        of_task(json!({ "Driver": "docker", "Config": { "image": "a" } })),
        of_group(
            json!({ "Volumes": { "v": { "Type": "csi", "Source": "x", "AccessMode": "single-node-writer", "AttachmentMode": "file-system" } } }),
        ),
    ];
    for job in jobs {
        assert_eq!(findings(&cluster(vec![job.clone()])), "", "{job:?}");
    }
}

#[test]
fn declarations_and_assumptions_end_their_findings() {
    type Change<'a> = &'a dyn Fn(&mut Declaration);
    let variable = VariableKey { namespace: "default".into(), path: "nomad/jobs/a".to_owned() };
    let mut dynamic = HostVolume { name: "uploads".to_owned(), ..HostVolume::default() };
    dynamic.canonicalize(floe_model::host_volume::VolumeOperation::Create);
    let table: [(Job, Change<'_>); 9] = [
        (of_group(volume("uploads")), &|all| all.volumes.push((dynamic.clone(), "web-1".to_owned()))),
        (of_group(volume("uploads")), &|all| all.hosts[0].volumes.push("uploads".to_owned())),
        (of_job(on("meta.ssd", "yes")), &|all| drop(all.hosts[0].meta.insert("ssd".to_owned(), "yes".to_owned()))),
        (gpu("nvidia/gpu/A100"), &|all| all.hosts[1].devices.push("nvidia/gpu".to_owned())),
        (site(), &|all| all.hosts[2].configuration["client"]["ingress"] = json!({})),
        (with_secret("KEY"), &|all| drop(all.keys.insert(variable.clone(), ["KEY".to_owned()].into()))),
        (with_secret("KEY"), &|all| _ = all.assumed_variables.insert(variable.clone())),
        (of_group(json!({ "DependsOn": [{ "Job": "db" }] })), &|all| _ = all.assumed_jobs.insert(JobKey::new("default", "db"))),
        (of_job(json!({ "Namespace": "shop" })), &|all| all.has_foreign_namespaces = true),
    ];
    for (job, declare) in table {
        let mut declared = cluster(vec![job]);
        assert_ne!(findings(&declared), "");
        declare(&mut declared);
        assert_eq!(findings(&declared), "");
    }
    let mut elsewhere = cluster(vec![job("a", [json!({ "Namespace": "shop" }), volume("uploads"), Value::Null])]);
    elsewhere.namespaces.push(NamespaceSpec { name: "shop".into(), ..NamespaceSpec::default() });
    elsewhere.volumes.push((dynamic, "web-1".to_owned()));
    assert!(findings(&elsewhere).contains("namespace"), "{}", findings(&elsewhere));
}

#[test]
fn a_named_site_must_survive_the_loss_of_any_host() {
    let mut declared = cluster(vec![site()]);
    declared.jobs[0].task_groups[0].count = Some(2);
    declared.surviving.insert(key_of(&site()));
    let floating_ip = json!({ "servers": { "db-1": 1, "web-1": 2 } });
    for host in &mut declared.hosts {
        (host.configuration["server"], host.configuration["floating_ip"]) = (json!({ "enabled": true }), floating_ip.clone());
        host.configuration["client"]["ingress"] = json!({});
    }
    let without_floating_ip = |all: &mut Declaration, ingress: Value| {
        for host in &mut all.hosts {
            (host.configuration["floating_ip"], host.configuration["client"]["ingress"]) = (Value::Null, ingress.clone());
        }
    };
    let add_database = |all: &mut Declaration| {
        let mut fields = volume("pgdata");
        fields["Services"] = json!([{ "Name": "db", "Provider": "nomad" }]);
        all.jobs.push(job("db", [Value::Null, fields, Value::Null]));
    };
    type Change<'a> = &'a dyn Fn(&mut Declaration);
    let table: [(Change<'_>, &str); 9] = [
        (&|_| {}, ""),
        (&|all| all.jobs[0].task_groups[0].count = Some(1), "has its only instance there"),
        (&|all| all.hosts[1].configuration["server"] = Value::Null, "no leader is left to move that"),
        (&|all| without_floating_ip(all, json!({})), "DNS records with its address"),
        (&|all| without_floating_ip(all, json!({ "proxy_protocol": ["10.0.0.2"] })), ""),
        (&|all| all.hosts[..2].iter_mut().for_each(|host| host.configuration["client"]["ingress"] = Value::Null), "the only ingress node"),
        (&add_database, ""),
        (
            &|all| {
                add_database(all);
                all.apps = all.jobs.iter().map(|job| (key_of(job), "shop".to_owned())).collect();
            },
            "if db-1 dies, because job \"db\" has its host volume \"pgdata\" there",
        ),
        (
            &|all| {
                add_database(all);
                all.jobs[0].task_groups[0].depends_on =
                    of_group(json!({ "DependsOn": [{ "Job": "db" }] })).task_groups[0].depends_on.clone();
            },
            "if db-1 dies",
        ),
    ];
    for (change, expected) in table {
        let mut changed = declared.clone();
        change(&mut changed);
        let found = findings(&changed);
        assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{expected}: {found}");
    }
}
