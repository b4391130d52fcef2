//! Federated regions, and the support that their tests share.

mod forward;
mod link;
mod multiregion;
mod replication;
mod surface;

use crate::{
    agent::{Agent, AgentBuilder},
    api::{Api, text},
    command::Outcome,
    world::{World, eventually},
};
use serde_json::{Value, json};
use std::{
    io::Write as _,
    process::{Command, Stdio},
    sync::Arc,
};

/// An agent's federation port is its HTTP port plus this. The default, 4648, is the second agent's HTTP port.
const FEDERATION_PORT_OFFSET: u16 = 1000;

/// A region of one server, which has the region's name.
pub(crate) struct Region<'w> {
    world: &'w World,
    pub(crate) server: Arc<Agent>,
}

/// Returns a builder for a combined server and client of `region`, with a federation port of its own.
pub(crate) fn agent_in<'w>(world: &'w World, region: &str, name: &str) -> AgentBuilder<'w> {
    world.agent(name).set(|c| {
        c["region"] = json!(region);
        c["ports"]["federation"] = json!(c["ports"]["http"].as_u64().unwrap() + u64::from(FEDERATION_PORT_OFFSET));
    })
}

/// The federation port of an agent from [`agent_in`].
pub(crate) fn federation_port(agent: &Agent) -> u16 {
    agent.http().port() + FEDERATION_PORT_OFFSET
}

impl<'w> Region<'w> {
    /// Starts a region whose server also runs tasks.
    pub(crate) fn start(world: &'w World, name: &str, authoritative_region: Option<&str>) -> Self {
        Self::start_with(world, name, |builder| match authoritative_region {
            Some(region) => builder.set(|c| c["server"]["authoritative_region"] = json!(region)),
            None => builder,
        })
    }

    /// Starts a region with other settings, such as [`AgentBuilder::server_only`].
    pub(crate) fn start_with(world: &'w World, name: &str, configure: impl FnOnce(AgentBuilder<'w>) -> AgentBuilder<'w>) -> Self {
        Self { world, server: configure(agent_in(world, name, name)).start() }
    }

    pub(crate) fn name(&self) -> &str {
        self.server.name()
    }

    /// An API client that acts as root on the region's server.
    pub(crate) fn api(&self) -> Api {
        self.server.api()
    }

    /// The server's address, for `-address` or `FLOE_ADDR`.
    pub(crate) fn address(&self) -> String {
        format!("http://{}", self.server.http())
    }

    /// Runs the CLI as root on the region's server.
    pub(crate) fn floe(&self, arguments: &[&str]) -> Outcome {
        let mut command = self.world.command(arguments);
        command.env("FLOE_ADDR", self.address());
        crate::command::run(command)
    }

    /// Creates a federation token.
    pub(crate) fn token(&self) -> String {
        text(&self.api().put("/v1/operator/regions/token", &json!({}))["Token"]).to_owned()
    }

    /// Links this region with `other`, and waits until each reaches the other.
    pub(crate) fn join(&self, other: &Region<'_>) {
        self.api().put("/v1/operator/regions/join", &json!({ "Token": other.token() }));
        self.wait_reachable(other);
        other.wait_reachable(self);
    }

    /// This region's entry for `region` in `floe region list`.
    pub(crate) fn status_of(&self, region: &str) -> Option<Value> {
        self.api().try_get("/v1/operator/regions")?.as_array()?.iter().find(|status| status["Name"] == region).cloned()
    }

    pub(crate) fn wait_reachable(&self, other: &Region<'_>) {
        let what = format!("{} reaches {}", self.name(), other.name());
        eventually(&what, || self.status_of(other.name()).filter(|status| status["Reachable"] == true));
    }

    /// Waits until requests to `other` fail at once, and returns the reason.
    pub(crate) fn wait_unreachable(&self, other: &Region<'_>) -> String {
        let what = format!("{} reports {} as unreachable", self.name(), other.name());
        let status = eventually(&what, || self.status_of(other.name()).filter(|status| status["Error"] != ""));
        text(&status["Error"]).to_owned()
    }
}

/// A network partition, which heals when it is dropped.
#[must_use]
pub(crate) struct Partition(());

/// Drops all packets to and from the federation ports of `regions`. Pass both ends to cut a link; no third region reaches them either.
pub(crate) fn cut(regions: &[&Region<'_>]) -> Partition {
    let ports = regions.iter().map(|region| federation_port(&region.server).to_string()).collect::<Vec<_>>().join(", ");
    let chain = format!("type filter hook input priority 0;\ntcp dport {{ {ports} }} drop\ntcp sport {{ {ports} }} drop");
    nft(&format!("table inet regions {{\nchain input {{\n{chain}\n}}\n}}\n"));
    Partition(())
}

impl Partition {
    pub(crate) fn heal(self) {
        drop(self);
    }
}

impl Drop for Partition {
    fn drop(&mut self) {
        nft("delete table inet regions\n");
    }
}

fn nft(rules: &str) {
    let mut nft = Command::new("nft").args(["-f", "-"]).stdin(Stdio::piped()).spawn().expect("run nft");
    nft.stdin.take().unwrap().write_all(rules.as_bytes()).unwrap();
    assert!(nft.wait().unwrap().success(), "nft failed to apply:\n{rules}");
}
