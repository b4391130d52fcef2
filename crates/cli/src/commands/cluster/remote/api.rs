//! Calls the HTTP API by running `curl` on a host over SSH. The API listens on loopback, and the host's local ACL token never leaves the
//! host.

use super::Remote;
use crate::commands::cluster::query;
use anyhow::{Context, anyhow, bail};
use floe_api::{
    problems::{ReceiverResult, SilenceRequest, UpdateReport},
    regions::RegionStatus,
    types::{
        AgentHealth, AgentSelf, AllocationListStub, BackupProbe, HostVolumeStub, JobListStub, NodeListStub, OperatorHealthReply,
        VolumeOverview,
    },
    upgrade::UpgradeStatus,
};
use floe_inventory::{Host, RunningCluster};
use floe_model::{
    Allocation, Deployment, Namespace, Node,
    host_volume::VolumeClaim,
    problem::{Problem, Silence},
    release::Release,
};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    cell::Cell,
    time::{Duration, Instant},
};

/// How long a server must stay unhealthy before a plan treats it so. One late heartbeat is enough for the leader to report it.
const LAG_GRACE: Duration = Duration::from_secs(10);
/// The leader updates its health report this often.
const HEALTH_INTERVAL: Duration = Duration::from_secs(1);

struct Response {
    status: u16,
    body: String,
}

impl Response {
    /// Decodes the body. Also accepts 429 and 500, because health routes report an unhealthy state with an error status and their usual
    /// body.
    fn json<T: DeserializeOwned>(&self) -> anyhow::Result<T> {
        match (self.status, serde_json::from_str(&self.body)) {
            (200 | 429 | 500, Ok(value)) => Ok(value),
            (200, Err(error)) => Err(error).context("decode the agent's response"),
            _ => Err(self.error()),
        }
    }

    /// Decodes a list. It is empty if the server lacks the route or the object.
    fn list<T: DeserializeOwned>(&self) -> anyhow::Result<Vec<T>> {
        if query::UNKNOWN_ROUTE.contains(&self.status) { Ok(Vec::new()) } else { self.json() }
    }

    fn error(&self) -> anyhow::Error {
        if self.status == 0 { anyhow!("the agent does not respond") } else { anyhow!("{}", self.body.trim()) }
    }
}

fn parse(text: &str) -> Vec<Response> {
    let (mut responses, mut body) = (Vec::new(), String::new());
    for line in text.lines() {
        match line.strip_prefix("@@ ").and_then(|status| status.parse().ok()) {
            Some(status) => responses.push(Response { status, body: std::mem::take(&mut body) }),
            None => body.extend([line, "\n"]),
        }
    }
    responses
}

fn get<const N: usize>(host: &Host, paths: [&str; N]) -> anyhow::Result<[Response; N]> {
    let text = Remote(host).run(&[&["request"], paths.as_slice()].concat())?;
    parse(&text).try_into().map_err(|_| anyhow!("{}: curl gave no response: is it installed?", host.name))
}

fn send(host: &Host, method: &str, path: &str, body: &str) -> anyhow::Result<Response> {
    parse(&Remote(host).run(&["request", "--request", method, "--data-raw", body, path])?).pop().context("curl gave no response")
}

impl Remote<'_> {
    /// Starts a DELETE request that continues after this process has exited. Its result is not known.
    pub(crate) fn delete_in_background(self, path: &str) -> anyhow::Result<()> {
        self.login().start(&["request", "--request", "DELETE", path]).map(drop)
    }

    /// Returns the ID of this host's agent, or fails if the agent is unhealthy.
    pub(crate) fn healthy_agent_id(self) -> anyhow::Result<String> {
        let [health, agent] = get(self.0, ["/v1/agent/health", "/v1/agent/self"])?;
        let agent: AgentSelf = agent.json()?;
        let AgentHealth { client, server } = health.json()?;
        if let Some(part) = client.into_iter().chain(server).find(|part| !part.ok) {
            bail!("{}", part.message);
        }
        let id = agent.stats.get("client").and_then(|client| client.get("node_id")).or(agent.member.tags.get("id"));
        id.cloned().context("the agent is not a member yet")
    }
}

/// A point-in-time view of the cluster's servers, nodes, allocations and jobs.
#[derive(Default)]
pub(crate) struct ClusterView {
    pub(crate) health: OperatorHealthReply,
    pub(crate) nodes: Vec<NodeListStub>,
    pub(crate) allocs: Vec<AllocationListStub>,
    pub(crate) jobs: Vec<JobListStub>,
}

impl ClusterView {
    /// The servers, without the nodes.
    pub(crate) fn servers(&self) -> RunningCluster {
        RunningCluster { servers: self.health.servers.iter().cloned().map(query::to_server).collect(), ..RunningCluster::default() }
    }
}

/// The volumes and claims of all namespaces, and the allocations of one node.
pub(crate) struct NodeVolumes {
    pub(crate) claims: Vec<VolumeClaim>,
    pub(crate) dynamic: Vec<HostVolumeStub>,
    pub(crate) overviews: Vec<VolumeOverview>,
    pub(crate) allocs: Vec<Allocation>,
}

/// An API client that uses whichever declared server responds.
pub(crate) struct RemoteApi<'a> {
    servers: Vec<&'a Host>,
    /// Index of the server that responded last.
    preferred: Cell<usize>,
}

impl<'a> RemoteApi<'a> {
    pub(crate) fn new(servers: Vec<&'a Host>) -> Self {
        Self { servers, preferred: Cell::new(0) }
    }

    /// Tries each server in turn, and returns the first successful result.
    pub(crate) fn try_servers<T>(&self, attempt: impl Fn(&Host) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let mut last = anyhow!("no server is available");
        for (n, host) in self.servers.iter().enumerate().cycle().skip(self.preferred.get()).take(self.servers.len()) {
            match attempt(host) {
                Ok(value) => {
                    self.preferred.set(n);
                    return Ok(value);
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    pub(crate) fn view(&self) -> anyhow::Result<ClusterView> {
        let paths = [
            "/v1/operator/autopilot/health",
            "/v1/nodes",
            "/v1/allocations?namespace=*&task_states=false",
            "/v1/jobs?namespace=*&meta=true",
        ];
        self.try_servers(|host| {
            let [health, nodes, allocs, jobs] = get(host, paths)?;
            Ok(ClusterView { health: health.json()?, nodes: nodes.json()?, allocs: allocs.json()?, jobs: jobs.json()? })
        })
    }

    fn health(&self) -> anyhow::Result<OperatorHealthReply> {
        self.try_servers(|host| get(host, ["/v1/operator/autopilot/health"]).and_then(|[health]| health.json()))
    }

    /// Whether a server responds and knows a leader.
    pub(crate) fn has_leader(&self) -> bool {
        self.health().is_ok_and(|health| health.servers.iter().any(|server| server.leader && server.healthy))
    }

    pub(crate) fn node(&self, id: &str) -> anyhow::Result<Node> {
        self.try_servers(|host| get(host, [format!("/v1/node/{id}").as_str()]).and_then(|[node]| node.json()))
    }

    /// Fetches what is needed to tell which data is on a node.
    pub(crate) fn node_volumes(&self, id: &str) -> anyhow::Result<NodeVolumes> {
        let allocs = format!("/v1/node/{id}/allocations");
        let paths = ["/v1/volumes/claims?namespace=*", "/v1/volumes?namespace=*&type=host", "/v1/volumes/overview?namespace=*", &allocs];
        self.try_servers(|host| {
            let [claims, dynamic, overviews, allocs] = get(host, paths)?;
            Ok(NodeVolumes { claims: claims.list()?, dynamic: dynamic.list()?, overviews: overviews.list()?, allocs: allocs.list()? })
        })
    }

    /// Fetches a node, failing unless a server can reach it now. The status alone stays `ready` for a while after the node is disconnected.
    pub(crate) fn responding_node(&self, id: &str) -> anyhow::Result<Node> {
        let paths = [format!("/v1/node/{id}"), format!("/v1/client/metadata?node_id={id}")];
        let (node, metadata) = self.try_servers(|host| {
            get(host, paths.each_ref().map(String::as_str)).and_then(|[node, metadata]| Ok((node.json()?, metadata)))
        })?;
        anyhow::ensure!(metadata.status == 200, "the servers cannot reach its node: {}", metadata.error());
        Ok(node)
    }

    /// Queries the servers, and the nodes that the autoscaler did not create. Waits up to [`LAG_GRACE`] for unhealthy servers.
    pub(crate) fn running_cluster(&self) -> anyhow::Result<RunningCluster> {
        let mut running = self.sample_cluster()?;
        let started = Instant::now();
        while running.servers.iter().any(|server| !server.is_healthy) && started.elapsed() < LAG_GRACE {
            std::thread::sleep(HEALTH_INTERVAL);
            let earlier = std::mem::replace(&mut running.servers, self.health()?.servers.into_iter().map(query::to_server).collect());
            // Busy servers may lag in turns. Quorum is checked again before a server stops.
            for server in &mut running.servers {
                server.is_healthy |= earlier.iter().any(|old| old.id == server.id && old.is_healthy);
            }
        }
        Ok(running)
    }

    fn sample_cluster(&self) -> anyhow::Result<RunningCluster> {
        self.try_servers(|host| {
            let [health, agent, stubs, pools, allocs] = get(
                host,
                ["/v1/operator/autopilot/health", "/v1/agent/self", "/v1/nodes", query::SCALING_POOLS, "/v1/allocations?namespace=*"],
            )?;
            let primaries = query::nodes_of_primaries(&allocs.list()?);
            let pools: Vec<_> = if query::UNKNOWN_ROUTE.contains(&pools.status) { Vec::new() } else { pools.json()? };
            let view =
                ClusterView { health: health.json()?, nodes: query::without_autoscaled(stubs.json()?, &pools), ..ClusterView::default() };
            let paths: Vec<String> = view.nodes.iter().map(|stub| format!("/v1/node/{}", stub.id)).collect();
            let operation: Vec<&str> = ["request"].into_iter().chain(paths.iter().map(String::as_str)).collect();
            let full = if paths.is_empty() { Vec::new() } else { parse(&Remote(host).run(&operation)?) };
            let node = |(stub, full): (&NodeListStub, &Response)| anyhow::Ok(query::to_node(stub.clone(), &full.json()?));
            anyhow::ensure!(full.len() == view.nodes.len(), "{}: the list of nodes is incomplete", host.name);
            let nodes = view.nodes.iter().zip(&full).map(node).collect::<anyhow::Result<_>>()?;
            Ok(RunningCluster { region: agent.json::<AgentSelf>()?.member.tags.get("region").cloned(), nodes, primaries, ..view.servers() })
        })
    }

    /// The releases, newest first, and the deployments of all namespaces.
    pub(crate) fn rollouts(&self) -> anyhow::Result<(Vec<Release>, Vec<Deployment>)> {
        self.try_servers(|host| {
            let [releases, deployments] = get(host, ["/v1/releases?namespace=*", "/v1/deployments?namespace=*"])?;
            Ok((releases.list()?, deployments.json()?))
        })
    }

    /// Reads a release again.
    pub(crate) fn release(&self, Release { namespace, app, number, .. }: &Release) -> anyhow::Result<Release> {
        let path = format!("/v1/release/{app}?namespace={namespace}&number={number}");
        self.try_servers(|host| get(host, [path.as_str()]).and_then(|[release]| release.json()))
    }

    /// The state of an upgrade.
    pub(crate) fn upgrade_status(&self) -> anyhow::Result<UpgradeStatus> {
        self.try_servers(|host| get(host, ["/v1/operator/upgrade"]).and_then(|[status]| status.json()))
    }

    /// What would keep the backups of a namespace's jobs from holding their data.
    pub(crate) fn probe_backups(&self, namespace: &Namespace) -> anyhow::Result<Vec<String>> {
        let probe = |host: &Host| send(host, "PUT", &format!("/v1/volumes/probe?namespace={namespace}"), "")?.json::<BackupProbe>();
        Ok(self.try_servers(probe)?.warnings)
    }

    /// Lists the linked regions, as one server sees them.
    pub(crate) fn regions(&self) -> anyhow::Result<Vec<RegionStatus>> {
        self.try_servers(|host| get(host, ["/v1/operator/regions"]).and_then(|[regions]| regions.json()))
    }

    /// Sends a write request. It must be idempotent, because it is retried on the next server after an error.
    pub(crate) fn write(&self, method: &str, path: &str, body: &impl Serialize) -> anyhow::Result<()> {
        let body = serde_json::to_string(body)?;
        let attempt = |host: &Host| match send(host, method, path, &body)? {
            response if response.status == 200 => Ok(()),
            response => Err(response.error()),
        };
        self.try_servers(attempt).with_context(|| format!("{method} {path}"))
    }

    /// Adds a silence. A retry on the next server may add it twice.
    pub(crate) fn add_silence(&self, request: &SilenceRequest) -> anyhow::Result<Silence> {
        let body = serde_json::to_string(request)?;
        self.try_servers(|host| send(host, "PUT", "/v1/silences", &body)?.json())
    }

    /// The open problems and the silences of all namespaces.
    pub(crate) fn problems(&self) -> anyhow::Result<(Vec<Problem>, Vec<Silence>)> {
        self.try_servers(|host| {
            let [problems, silences] = get(host, ["/v1/problems?namespace=*", "/v1/silences?namespace=*"])?;
            Ok((problems.json()?, silences.json()?))
        })
    }

    pub(crate) fn report_update(&self, report: &UpdateReport) -> anyhow::Result<Vec<ReceiverResult>> {
        let body = serde_json::to_string(report)?;
        self.try_servers(|host| send(host, "PUT", "/v1/notifications/update", &body)?.json())
    }

    pub(crate) fn silences(&self) -> anyhow::Result<Vec<Silence>> {
        self.try_servers(|host| get(host, ["/v1/silences"]).and_then(|[silences]| silences.json()))
    }
}
