//! The nodes of a row, each on its own host. n1 is the server, and the node to which data moves.

use super::{
    axes::{Action, Data, Driver, Route, Row},
    programs::{Programs, Store},
};
use crate::{
    agent::Agent,
    api::Api,
    command::run,
    keyring::wait_keys_settled,
    volume_backups::fixtures::Repository,
    workload_identity::signing_agent,
    world::{World, hosts::Host},
};
use serde_json::json;
use std::sync::Arc;

pub(crate) struct Node {
    pub(super) host: Host,
    pub(crate) agent: Arc<Agent>,
}

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    _store: Option<Store>,
}

impl Row {
    /// Whether the data begins on other nodes than n1.
    pub(super) fn has_spare_node(self) -> bool {
        match self.action {
            Action::Replace => true,
            // A drain does not move a Compose project, or a member of a replicated database.
            Action::Drain => self.route != Route::Compose && self.data != Data::Replicated,
            _ => false,
        }
    }
}

impl Cluster {
    pub(super) fn start(world: &World, row: Row, programs: &Programs, binary: &str) -> Self {
        let store = (row.driver == Driver::Nix).then(|| Store::mount(world));
        let env = store.as_ref().map(|store| store.env(programs)).unwrap_or_default();
        let count = usize::from(row.has_spare_node()) + if row.data == Data::Replicated { 3 } else { 1 };
        let repository = Repository::new(world);
        let mut nodes = Vec::<Node>::new();
        for name in (1..=count).map(|number| format!("n{number}")) {
            let host = world.host();
            let builder = match nodes.first() {
                None => signing_agent(world, &name),
                Some(server) => world.agent(&name).client_of(&server.agent),
            };
            let builder = builder.on(host).wrapper(binary.into()).env(&env).backs_up_to(&repository).set(|c| {
                // The leak check passes over this directory, in which a dead node leaves the records of its tasks.
                c["data_dir"] = json!(world.dir().join("nodes").join(&name));
                c["client"]["advertise_ip"] = json!(host.ip());
                c["client"]["images"]["sources"] = json!(["/var/cache/floe-stack"]);
            });
            nodes.push(Node { host, agent: builder.start() });
        }
        wait_keys_settled(&nodes[0].agent);
        Self { nodes, _store: store }
    }

    pub(crate) fn api(&self) -> Api {
        self.nodes[0].agent.api()
    }

    pub(super) fn node(&self, name: &str) -> &Node {
        self.nodes.iter().find(|node| node.agent.name() == name).unwrap()
    }

    pub(super) fn power_off(&self, world: &World, name: &str) {
        let Node { host, agent } = self.node(name);
        host.drop_all_from(&Vec::from_iter(self.nodes.iter().map(|node| node.host).filter(|other| other != host)));
        world.power_off(*host, agent);
        let namespaces = format!("for file in /run/{name}/netns/*-*; do umount $file; rm $file; done");
        run(world.program("sh", &["-ec", &namespaces])).ok();
    }
}
