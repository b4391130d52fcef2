//! The [`World`] test fixture: a single server in a temporary directory with fake nodes, called through its HTTP router without a socket.

use axum::{
    Router,
    body::Body,
    http::{HeaderMap, Request, StatusCode},
};
use bytes::Bytes;
use floe_api::{
    NodeApi,
    node::{
        ActError, ActRequest, AllocFileInfo, AllocResourceUsage, DiskError, ExecData, ExecInput, ExecOutput, ExecRequest, FileEvent,
        FilePath, FilePiece, FileRead, HostStats, LogError, LogPiece, LogRequest, MadeHostVolume, NodeError, NodeMetadata, PackageFile,
        Sample, TaskAction,
    },
    types::PartHealth,
};
use floe_consensus::{Config, Consensus, DataDir, ServerAddress};
use floe_keyring::Keks;
use floe_model::{
    AllocClientStatus, AllocId, HostVolume, Job, Node, NodeId, TaskState, alloc::AllocDeploymentStatus, alloc::TaskPhase, node::DriverInfo,
};
use floe_rpc::{Channels, Security, Servers};
use floe_server::{
    Reloads, Server, ServerConfig,
    http::{self, AccessControl, Agent},
};
use floe_state::{
    Command, Outcome,
    command::{AllocUpdate, RegisterJob},
};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream, stream::BoxStream};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tempfile::TempDir;
use tower::ServiceExt;

/// The wait time of blocking queries. Only a failing test waits this long.
const WAIT: &str = "20s";

pub struct World {
    pub server: Server,
    pub router: Router,
    _dir: TempDir,
}

impl World {
    pub async fn new() -> World {
        Self::start(None, AccessControl::off()).await
    }

    /// A server with a key-encryption key.
    pub async fn with_keyring() -> World {
        Self::start(Some(Arc::new(Keks::ephemeral().unwrap())), AccessControl::off()).await
    }

    /// A server with ACLs and a key-encryption key.
    pub async fn with_acl(operator: &str) -> World {
        Self::start(Some(Arc::new(Keks::ephemeral().unwrap())), AccessControl::with_operator(operator)).await
    }

    pub async fn start(keks: Option<Arc<Keks>>, access: AccessControl) -> World {
        let dir = tempfile::tempdir().unwrap();
        let address = ServerAddress::new("one".to_owned(), "127.0.0.1:4647".to_owned());
        let consensus =
            Consensus::open(Config::single("one".to_owned().into(), DataDir::open(dir.path()).unwrap(), address)).await.unwrap();
        let server = Server::start(ServerConfig { workers: 1, keks, ..ServerConfig::default() }, consensus, None);
        let router = http::user_router(
            Agent {
                server: Some(server.clone()),
                node: Arc::new(OnceLock::from(Arc::new(FakeNode) as Arc<dyn NodeApi>)),
                servers: Servers::new(Channels::new(Security::Plain), Vec::new()),
                security: Security::Plain,
                config: Arc::new(json!({"Region": "global"}).into()),
                reloads: Reloads::default(),
                access,
                version: "1.2.3",
            },
            true,
        );
        World { server, router, _dir: dir }
    }

    /// A server with two nodes and three jobs: `web` (a service job with two running allocations and the service `www`), `batch/one` in the
    /// same namespace, and `web` in another namespace.
    pub async fn populated() -> World {
        let world = World::new().await;
        world.add_node("n1").await;
        world.add_node("n2").await;
        world.run_job(&web()).await;
        world.run_job(&job("batch/one", "batch", 1)).await;
        world.run_job_in("other", job("web", "service", 1)).await;
        world
    }

    pub async fn add_node(&self, id: &str) {
        let mut node = Node { id: id.into(), name: format!("node-{id}"), datacenter: "dc1".to_owned(), ..Node::default() };
        node.node_pool = "default".to_owned();
        node.http_addr = "10.0.0.1:4646".to_owned();
        node.node_resources.cpu.cpu_shares = 4000;
        node.node_resources.memory.memory_mb = 8000;
        node.node_resources.disk.disk_mb = 100_000;
        for (key, value) in [("unique.network.ip-address", "10.0.0.1"), ("kernel.name", "linux"), ("os.name", "nixos")] {
            node.attributes.insert(key.to_owned(), value.to_owned());
        }
        node.attributes.insert(floe_model::identity::NODE_ATTRIBUTE.to_owned(), "true".to_owned());
        node.drivers.insert("exec".to_owned(), DriverInfo { detected: true, healthy: true, ..DriverInfo::default() });
        self.server.propose(Command::RegisterNode { node: Box::new(node) }).await.unwrap();
    }

    /// Registers a job, waits until it is placed, and marks its allocations as running. Returns the evaluation ID.
    pub async fn run_job(&self, job: &Value) -> String {
        let response = self.put("/v1/jobs", &json!({"Job": job})).await.ok();
        let eval = response["EvalID"].as_str().unwrap().to_owned();
        self.start_allocs(&eval).await;
        eval
    }

    /// Like [`World::run_job`], but creates `namespace` and registers the job there directly, bypassing the HTTP API.
    pub async fn run_job_in(&self, namespace: &str, job: Value) {
        let spec = floe_model::tenancy::NamespaceSpec { name: namespace.into(), ..Default::default() };
        self.server.propose(Command::Tenancy(Box::new(floe_state::tenancy::TenancyChange::PutNamespace(spec)))).await.unwrap();
        let mut job: Job = floe_model::wire::from_value(job).unwrap().value;
        job.namespace = namespace.into();
        floe_model::canonical::canonicalize(&mut job);
        let command = RegisterJob { job: Box::new(job), submission: None, enforce_index: None, eval_priority: None };
        let (_, outcome) = self.server.propose(Command::RegisterJob(command)).await.unwrap();
        let Outcome::Job { eval_id, .. } = outcome else { panic!("{outcome:?}") };
        self.start_allocs(eval_id.as_str()).await;
    }

    async fn start_allocs(&self, eval: &str) {
        self.wait(&format!("/v1/evaluation/{eval}"), |e| e["Status"] == "complete").await;
        let allocs: Vec<_> = self.server.view().allocs().filter(|a| a.eval_id == *eval).cloned().collect();
        let updates = allocs.iter().map(|a| AllocUpdate {
            id: a.id.clone(),
            node_id: a.node_id.clone(),
            client_status: AllocClientStatus::Running,
            task_states: [("task".to_owned(), TaskState { state: TaskPhase::Running, ..TaskState::default() })].into(),
            deployment_status: Some(AllocDeploymentStatus { healthy: Some(true), ..AllocDeploymentStatus::default() }),
            ..AllocUpdate::default()
        });
        self.server.propose(Command::UpdateAllocs { updates: updates.collect() }).await.unwrap();
    }

    /// Repeats a blocking query on `path` until the response satisfies `predicate`.
    pub async fn wait(&self, path: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        let mut index = 0;
        let separator = if path.contains('?') { '&' } else { '?' };
        loop {
            let response = self.get(&format!("{path}{separator}index={index}&wait={WAIT}")).await;
            assert!(response.index() > index, "{path} did not change within {WAIT}; last: {}", response.text());
            index = response.index();
            let value = response.ok();
            if predicate(&value) {
                return value;
            }
        }
    }

    pub async fn get(&self, path: &str) -> TestResponse {
        self.send(Request::get(path).body(Body::empty()).unwrap()).await
    }

    pub async fn put(&self, path: &str, body: &Value) -> TestResponse {
        self.send(Request::put(path).body(Body::from(body.to_string())).unwrap()).await
    }

    pub async fn put_bytes(&self, path: &str, body: Vec<u8>) -> TestResponse {
        self.send(Request::put(path).body(Body::from(body)).unwrap()).await
    }

    pub async fn delete(&self, path: &str) -> TestResponse {
        self.send(Request::delete(path).body(Body::empty()).unwrap()).await
    }

    pub async fn send(&self, request: Request<Body>) -> TestResponse {
        let request_line = format!("{} {}", request.method(), request.uri());
        let response = self.router.clone().oneshot(request).await.unwrap();
        let (parts, body) = response.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        TestResponse { request_line, status: parts.status, headers: parts.headers, body }
    }

    pub async fn stop(self) {
        tokio::time::timeout(Duration::from_secs(20), self.server.stop()).await.expect("the server stops");
    }
}

/// A buffered HTTP response.
#[derive(Debug)]
pub struct TestResponse {
    pub request_line: String,
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl TestResponse {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|v| v.to_str().unwrap())
    }
    /// `X-Nomad-Index`; zero when it is missing.
    pub fn index(&self) -> u64 {
        self.header("x-nomad-index").map_or(0, |v| v.parse().unwrap())
    }
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|e| panic!("{}: {e}: {}", self.request_line, self.text()))
    }
    /// Asserts a successful JSON response and returns its body.
    #[track_caller]
    pub fn ok(&self) -> Value {
        assert_eq!(self.status, 200, "{}: {}", self.request_line, self.text());
        assert_eq!(self.header("content-type"), Some("application/json"), "{}", self.request_line);
        self.json()
    }
    /// Returns one field of each row of a list response.
    #[track_caller]
    pub fn column(&self, field: &str) -> Vec<String> {
        let value = self.ok();
        let rows = value.as_array().unwrap_or_else(|| panic!("{} did not return a list: {value}", self.request_line));
        rows.iter().map(|r| r[field].as_str().unwrap_or_else(|| panic!("{}: {field} in {r}", self.request_line)).to_owned()).collect()
    }
    /// Asserts a plain-text error with this status and message.
    #[track_caller]
    pub fn fails(&self, status: u16, text: &str) {
        assert_eq!((self.status.as_u16(), self.text().as_str()), (status, text), "{}", self.request_line);
        assert_eq!(self.header("content-type"), Some("text/plain; charset=utf-8"), "{}", self.request_line);
    }
    /// Asserts a plain-text error with this status whose message contains `part`.
    #[track_caller]
    pub fn fails_with(&self, status: u16, part: &str) {
        assert!(self.text().contains(part), "{}: {part:?} is not in {:?}", self.request_line, self.text());
        self.fails(status, &self.text());
    }
}

/// A job with one group `g` of one task `task`.
pub fn job(id: &str, job_type: &str, count: u64) -> Value {
    json!({
        "ID": id, "Name": id, "Type": job_type, "Datacenters": ["dc1"],
        "TaskGroups": [{"Name": "g", "Count": count, "Tasks": [{"Name": "task", "Driver": "exec", "Config": {"command": "/bin/true"}}]}],
    })
}

/// A service job with two allocations, each an instance of `www`.
pub fn web() -> Value {
    let mut web = job("web", "service", 2);
    web["Meta"] = json!({"owner": "team-a", "a.b": "dotted"});
    web["TaskGroups"][0]["Services"] =
        json!([{"Name": "www", "Provider": "nomad", "PortLabel": "8080", "Tags": ["traefik.enable=true", "blue"]}]);
    web
}

/// Encodes a query value the way Go and Python do.
pub fn escape(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string().replace("%20", "+")
}

/// A fake local node with one task, which has written ten bytes.
struct FakeNode;

impl NodeApi for FakeNode {
    fn node_id(&self) -> NodeId {
        "n1".into()
    }
    fn health(&self) -> PartHealth {
        PartHealth { ok: true, message: "ok".to_owned() }
    }
    fn samples(&self) -> Vec<Sample> {
        let labels = vec![("node_id", "n1".to_owned())];
        vec![Sample { name: "nomad_client_uptime", help: "seconds since the agent started", labels, value: 7.0 }]
    }
    fn act(&self, request: ActRequest) -> BoxFuture<'static, Result<(), ActError>> {
        async move {
            match (request.task.as_deref(), request.action) {
                (None | Some("task"), TaskAction::Restart) | (_, TaskAction::RestartAll) => Ok(()),
                (_, TaskAction::Signal(signal)) if signal == "SIGHUP" => Ok(()),
                (_, TaskAction::Signal(signal)) => Err(ActError::InvalidSignal(signal)),
                (Some(task), TaskAction::Restart) => Err(ActError::NotRunning(format!("task {task:?} is not running"))),
            }
        }
        .boxed()
    }
    fn disk(&self, alloc: AllocId) -> BoxFuture<'static, Result<BoxStream<'static, std::io::Result<Bytes>>, DiskError>> {
        async move { Err(DiskError::UnknownAlloc(alloc)) }.boxed()
    }
    fn package(&self, file: PackageFile) -> BoxFuture<'static, Result<BoxStream<'static, std::io::Result<Bytes>>, NodeError>> {
        async move {
            match file {
                PackageFile::About(hash) if hash == "none" => Err(NodeError::NotFound("no such path".to_owned())),
                file => Ok(stream::iter([Ok(Bytes::from(format!("{file:?}")))]).boxed()),
            }
        }
        .boxed()
    }
    fn logs(&self, request: LogRequest) -> BoxFuture<'static, Result<BoxStream<'static, Result<LogPiece, LogError>>, LogError>> {
        async move {
            if request.task != "task" {
                return Err(LogError::UnknownTask { alloc: request.alloc, task: request.task, tasks: "task".to_owned() });
            }
            let text = format!("{} {} {}", request.kind.as_str(), request.offset, request.from_end);
            let chunk = LogPiece { file: "task.stdout.0".to_owned(), offset: 10, data: Bytes::from(text) };
            Ok(stream::iter([Ok(chunk)]).boxed())
        }
        .boxed()
    }
    fn list_files(&self, dir: FilePath) -> BoxFuture<'static, Result<Vec<AllocFileInfo>, NodeError>> {
        let entry = AllocFileInfo { name: format!("in {}", dir.path), size: 10, ..AllocFileInfo::default() };
        async move { Ok(vec![entry]) }.boxed()
    }
    fn file_info(&self, file: FilePath) -> BoxFuture<'static, Result<AllocFileInfo, NodeError>> {
        async move {
            match file.path.as_str() {
                "task/secrets" => Err(NodeError::Forbidden("prohibited".to_owned())),
                path => Ok(AllocFileInfo { name: path.to_owned(), ..AllocFileInfo::default() }),
            }
        }
        .boxed()
    }
    fn read_file(&self, read: FileRead) -> BoxFuture<'static, Result<BoxStream<'static, Result<FilePiece, NodeError>>, NodeError>> {
        let text = format!("{} {} {} {:?} {}", read.file.path, read.offset, read.from_end, read.limit, read.follow);
        let chunk = FilePiece { offset: 10, data: Bytes::from(text), event: None };
        let deleted = FilePiece { offset: 10, data: Bytes::new(), event: Some(FileEvent::Deleted) };
        async move { Ok(stream::iter([Ok(chunk), Ok(deleted)]).boxed()) }.boxed()
    }
    fn alloc_usage(&self, _: AllocId) -> BoxFuture<'static, Result<AllocResourceUsage, NodeError>> {
        async { Ok(AllocResourceUsage { timestamp: 7, ..AllocResourceUsage::default() }) }.boxed()
    }
    fn metadata(&self, dynamic: BTreeMap<String, Option<String>>) -> BoxFuture<'static, Result<NodeMetadata, NodeError>> {
        async { Ok(NodeMetadata { dynamic, ..NodeMetadata::default() }) }.boxed()
    }
    fn host_usage(&self) -> BoxFuture<'static, Result<HostStats, NodeError>> {
        async { Ok(HostStats { uptime: 7, ..HostStats::default() }) }.boxed()
    }
    fn exec(
        &self,
        request: ExecRequest,
        input: BoxStream<'static, ExecInput>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, ExecOutput>, NodeError>> {
        async move {
            if request.task.is_some() {
                return Err(NodeError::Invalid("task \"x\" is not running".to_owned()));
            }
            let stdout = format!("{} {} {}", request.command.join(" "), request.terminal, request.asked_by);
            let stdout = ExecData { data: Bytes::from(stdout), close: false };
            let first = stream::iter([ExecOutput { stdout: Some(stdout), ..ExecOutput::default() }]);
            let echo = input.take_while(|frame| std::future::ready(*frame != ExecInput::end()));
            let echo = echo.map(|frame| ExecOutput { stderr: frame.stdin, ..ExecOutput::default() });
            Ok(first.chain(echo).chain(stream::iter([ExecOutput::exited(3)])).boxed())
        }
        .boxed()
    }
    fn make_volume(&self, volume: HostVolume) -> BoxFuture<'static, Result<MadeHostVolume, NodeError>> {
        async move {
            match volume.parameters.get("refuse") {
                Some(reason) => Err(NodeError::Failed(reason.clone())),
                None => Ok(MadeHostVolume { host_path: format!("/volumes/{}", volume.id), capacity_bytes: 7 }),
            }
        }
        .boxed()
    }
    fn remove_volume(&self, volume: HostVolume) -> BoxFuture<'static, Result<(), NodeError>> {
        async move { volume.parameters.get("keep").map_or(Ok(()), |reason| Err(NodeError::Failed(reason.clone()))) }.boxed()
    }
    fn collect_folders(&self, only: Option<AllocId>) -> BoxFuture<'static, Result<usize, NodeError>> {
        let running = NodeError::Invalid("has not ended".to_owned());
        async move { only.map_or(Ok(1), |_| Err(running)) }.boxed()
    }
}
