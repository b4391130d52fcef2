//! The service catalog: health, Consul compatibility, DNS, service addresses, connect and ingress.

mod address;
mod connect;
mod consul;
mod dns;
mod health;
mod ingress;
mod no_consul;
mod proxy;

use crate::{
    agent::Agent,
    job::{Job, seconds, web},
    world::{World, hosts::Host},
};
use serde_json::{Value, json};
use std::{path::PathBuf, sync::Arc};

/// Builds a health check that runs every second.
fn check(name: &str, mut fields: Value) -> Value {
    fields["Name"] = json!(name);
    fields["Interval"] = json!(seconds(1));
    fields["Timeout"] = fields.get("Timeout").cloned().unwrap_or(json!(seconds(5)));
    fields
}

/// Builds a web job with a service of the same name, whose check passes while [`page_path`] exists.
pub(crate) fn checked_web(name: &str) -> Job {
    web(name).with_service(name, &["blue"]).group(|g| {
        g["Services"][0]["Checks"] = json!([check("page", json!({ "Type": "http", "Path": "/index.html" }))]);
        g["Services"][0]["Meta"] = json!({ "job": "${NOMAD_JOB_NAME}" });
        g["Services"][0]["Weights"] = json!({ "Passing": 7 });
    })
}

pub(crate) fn page_path(agent: &Agent, alloc: &str) -> PathBuf {
    agent.data().join(format!("alloc/{alloc}/t/local/www/index.html"))
}

/// Waits until the only instance of a service has this status.
fn wait_health(agent: &Agent, service: &str, status: &str) -> Value {
    let what = format!("{service} is {status}");
    agent.api().wait(&what, &format!("/v1/service/{service}"), |all| (all[0]["Status"] == status).then(|| all[0].clone()))
}

/// Starts a combined server and client, and a client-only agent, each on its own host.
fn two_nodes(world: &World, set: impl Fn(usize, &mut Value)) -> [(Host, Arc<Agent>); 2] {
    let hosts = [world.host(), world.host()];
    let builder = |name, n: usize| {
        world.agent(name).on(hosts[n]).set(|c| {
            c["client"]["advertise_ip"] = json!(hosts[n].ip());
            c["client"]["bridge_network_subnet"] = json!("172.26.64.0/20");
            set(n, c);
        })
    };
    let first = builder("n1", 0).start();
    let second = builder("n2", 1).client_of(&first).start();
    [(hosts[0], first), (hosts[1], second)]
}

fn on_node(node: &str, job: Job) -> Job {
    job.set(|j| j["Constraints"] = json!([{ "LTarget": "${node.unique.name}", "Operand": "=", "RTarget": node }]))
}
