//! Kills the CLI or the leader in the middle of a command.

use super::project::{Cluster, Project};
use crate::{cluster::leader, command::Running, world::eventually};
use nix::sys::signal::Signal;
use std::{thread, time::Duration};

/// Written as `cli@300` or `leader@1200`, with the milliseconds after the command's start. `retry@300` kills the CLI too, and leaves
/// no time before the command is repeated.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fault {
    kills_leader: bool,
    pub(super) is_hasty: bool,
    delay: Duration,
}

impl Fault {
    pub(super) fn parse(text: &str) -> Self {
        let (victim, delay) = text.split_once('@').unwrap();
        assert!(["cli", "leader", "retry"].contains(&victim), "unknown fault {text:?}");
        Self { kills_leader: victim == "leader", is_hasty: victim == "retry", delay: Duration::from_millis(delay.parse().unwrap()) }
    }

    /// Runs `floe ARGUMENTS` with the fault. Unless that is hasty, returns once the servers have nothing left to do.
    pub(super) fn strike(self, cluster: &Cluster<'_>, project: &Project, arguments: &str) {
        cluster.sh(project, "true").ok();
        let command = Running::start(cluster.script(project, &format!("exec $FLOE {arguments}")));
        thread::sleep(self.delay);
        if self.kills_leader {
            let leader = leader(&cluster.servers, &cluster.agent);
            leader.kill();
            leader.start();
        } else {
            command.signal(Signal::SIGKILL);
        }
        command.wait();
        if self.is_hasty {
            return;
        }
        // A request that the command has sent may still arrive.
        thread::sleep(Duration::from_millis(500));
        eventually("no release or volume operation is under way", || is_idle(cluster).filter(|is_idle| *is_idle));
    }
}

fn is_idle(cluster: &Cluster<'_>) -> Option<bool> {
    let list = |path: &str| cluster.agent.api().try_get(&format!("{path}?namespace=*"))?.as_array().cloned();
    let is_undoing =
        |release: &serde_json::Value| release["Steps"].as_array().into_iter().flatten().any(|step| step["Status"] == "undoing");
    let mut all = list("/v1/releases")?.into_iter().chain(list("/v1/volumes/operations")?);
    Some(all.all(|row| row["Status"] != "running" && !is_undoing(&row)))
}
