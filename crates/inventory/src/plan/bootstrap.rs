//! The plan for bootstrapping a new cluster.

use super::{Action, Plan, Step, text};
use crate::declared::DeclaredCluster;

/// Plans a bootstrap: distribute the shared secrets, start the servers together, then join each client with its own token.
pub fn bootstrap_plan(declared: &DeclaredCluster) -> Plan {
    let servers: Vec<_> = declared.servers().collect();
    let names: Vec<String> = servers.iter().map(|h| h.name.clone()).collect();
    let mut steps = Vec::new();
    let mut push = |action, text: text::StepText, voters: usize, may_fail| {
        let text::StepText { title, reason, commands, wait } = text;
        steps.push(Step { action, title, why: reason, commands, wait, voters, may_fail });
    };
    let secrets = text::secrets(declared, &servers);
    if !secrets.commands.is_empty() {
        push(Action::Secrets { hosts: names.clone() }, secrets, 0, 0);
    }
    let (voters, may_fail) = (servers.len(), declared.failure_tolerance());
    push(Action::Begin { hosts: names.clone() }, text::bootstrap(&servers), voters, may_fail);
    for host in declared.clients() {
        let action = Action::Join { host: host.name.clone(), role: host.role, old_ids: Vec::new() };
        push(action, text::join_client(declared, host, false), voters, may_fail);
    }
    Plan { voters: Vec::new(), leader: None, servers: names, steps }
}
