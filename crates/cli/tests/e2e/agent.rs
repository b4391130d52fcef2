//! Agent processes under test: configuring, starting, killing and restarting them.

use crate::{
    api::Api,
    command::{FLOE, isolate_env},
    world::{World, eventually, hosts::Host},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use std::{
    env,
    fs::{self, OpenOptions},
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::{Arc, Mutex, PoisonError},
};

/// HTTP port of the first agent. Each agent takes two consecutive ports: HTTP, then RPC.
const FIRST_PORT: u16 = 4646;

/// Builds an agent's configuration file and process settings.
pub(crate) struct AgentBuilder<'w> {
    world: &'w World,
    name: String,
    number: u16,
    host: Option<Host>,
    /// The agent's umask; `None` inherits the test's.
    umask: Option<&'static str>,
    executable: PathBuf,
    env: Vec<(&'static str, String)>,
    config: Value,
}

/// Handle to an agent. It lives as long as its [`World`] (the test's isolated environment), across restarts of the process.
pub(crate) struct Agent {
    name: String,
    config: PathBuf,
    data: PathBuf,
    log: PathBuf,
    http: SocketAddr,
    /// The host that the agent runs on; `None` for the world's main host.
    host: Option<Host>,
    /// The agent's umask; `None` inherits the test's.
    umask: Option<&'static str>,
    executable: Mutex<PathBuf>,
    env: Vec<(&'static str, String)>,
    bridge: String,
    server: bool,
    /// RPC address from the current configuration.
    rpc: Mutex<SocketAddr>,
    tag: String,
    tmp: PathBuf,
    child: Mutex<Option<Child>>,
    /// Crash point for the next start: a named place in the code at which the agent aborts.
    crash_point: Mutex<Option<String>>,
}

impl World {
    /// Returns a builder for a combined server and client, with names, ports and a subnet that are unique in this world.
    pub(crate) fn agent(&self, name: &str) -> AgentBuilder<'_> {
        let number = u16::try_from(self.count_agents()).unwrap();
        let port = FIRST_PORT + 2 * number;
        let config = json!({
            "name": name,
            "data_dir": self.dir().join(format!("{name}.data")),
            "ports": { "http": port, "rpc": port + 1 },
            "server": { "enabled": true },
            "client": {
                "enabled": true,
                "raw_exec": true,
                "cgroup_parent": format!("{}.{name}.slice", self.tag()),
                "bridge_network_name": format!("e2e-{name}"),
                "bridge_network_subnet": format!("172.26.{}.0/20", 64 + 16 * number),
                "netns_dir": format!("/run/{name}/netns"),
            },
        });
        AgentBuilder {
            world: self,
            name: name.to_owned(),
            number,
            host: None,
            umask: None,
            executable: FLOE.into(),
            env: Vec::new(),
            config,
        }
    }

    /// Starts an agent with the defaults of [`World::agent`] and waits until it is ready.
    pub(crate) fn start_agent(&self, name: &str) -> Arc<Agent> {
        self.agent(name).start()
    }
}

/// The RPC address in a configuration.
fn rpc_address(config: &Value) -> SocketAddr {
    let ip = config["bind_addr"].as_str().map_or(Ipv4Addr::LOCALHOST.into(), |ip| ip.parse().unwrap());
    SocketAddr::new(ip, config["ports"]["rpc"].as_u64().unwrap().try_into().unwrap())
}

impl AgentBuilder<'_> {
    /// Edits the configuration.
    pub(crate) fn set(mut self, change: impl FnOnce(&mut Value)) -> Self {
        change(&mut self.config);
        self
    }

    /// Runs the agent on a separate host.
    pub(crate) fn on(mut self, host: Host) -> Self {
        self.host = Some(host);
        self.set(|c| c["bind_addr"] = json!(host.ip()))
    }

    /// Runs the agent with this umask.
    pub(crate) fn umask(self, umask: &'static str) -> Self {
        Self { umask: Some(umask), ..self }
    }

    /// Sets additional environment variables.
    pub(crate) fn env(self, env: &[(&'static str, String)]) -> Self {
        Self { env: env.to_vec(), ..self }
    }

    /// Runs the older build that `./dev upgrade` upgrades from. Other test runs use the current build for both sides of the upgrade.
    pub(crate) fn older_build(self) -> Self {
        Self { executable: env::var_os("FLOE_OLDER_BUILD").map_or_else(|| FLOE.into(), PathBuf::from), ..self }
    }

    /// Starts the agent through a wrapper executable that execs it.
    pub(crate) fn wrapper(self, executable: PathBuf) -> Self {
        Self { executable, ..self }
    }

    /// Disables the client.
    pub(crate) fn server_only(self) -> Self {
        self.set(|c| c["client"]["enabled"] = json!(false))
    }

    /// Makes the agent a client only, which joins through the running `server`.
    pub(crate) fn client_of(self, server: &Agent) -> Self {
        let token = self.token(server, "client");
        self.set(|c| {
            c["join_token_file"] = json!(token);
            c["server"]["enabled"] = json!(false);
            c["client"]["servers"] = json!([server.rpc()]);
        })
    }

    /// Makes the agent a server only, which joins the cluster of the running `server`.
    pub(crate) fn joins(self, server: &Agent) -> Self {
        let token = self.token(server, "server");
        self.server_only().set(|c| {
            c["join_token_file"] = json!(token);
            c["server"]["retry_join"] = json!([server.rpc()]);
        })
    }

    /// Creates a join token on `server` and writes it to a file.
    fn token(&self, server: &Agent, role: &str) -> PathBuf {
        let response = server.api().put("/v1/operator/join-token", &json!({ "Role": role }));
        self.world.file(&format!("{}.token", self.name), response["Token"].as_str().unwrap())
    }

    /// Writes the configuration without starting the agent.
    pub(crate) fn build(self) -> Arc<Agent> {
        let (world, name) = (self.world, self.name);
        let agent = Arc::new(Agent {
            config: world.file(&format!("{name}.json"), self.config.to_string()),
            data: self.config["data_dir"].as_str().unwrap().into(),
            log: world.dir().join(format!("{name}.log")),
            http: SocketAddr::new(Ipv4Addr::LOCALHOST.into(), FIRST_PORT + 2 * self.number),
            host: self.host,
            umask: self.umask,
            executable: Mutex::new(self.executable),
            env: self.env,
            bridge: self.config["client"]["bridge_network_name"].as_str().unwrap().to_owned(),
            server: self.config["server"]["enabled"] == true,
            rpc: Mutex::new(rpc_address(&self.config)),
            tag: world.tag().to_owned(),
            tmp: world.tmp(),
            child: Mutex::new(None),
            crash_point: Mutex::new(None),
            name,
        });
        world.register(agent.clone());
        agent
    }

    /// Starts the agent and waits until it responds and its node is ready.
    pub(crate) fn start(self) -> Arc<Agent> {
        let agent = self.build();
        agent.start();
        agent
    }
}

impl Agent {
    pub(crate) fn name(&self) -> &str {
        &self.name
    }
    pub(crate) fn bridge(&self) -> &str {
        &self.bridge
    }
    pub(crate) fn is_server(&self) -> bool {
        self.server
    }
    /// The data directory.
    pub(crate) fn data(&self) -> &Path {
        &self.data
    }
    /// The configuration file.
    pub(crate) fn config(&self) -> &Path {
        &self.config
    }
    /// The HTTP API address.
    pub(crate) fn http(&self) -> SocketAddr {
        self.http
    }
    /// The RPC address.
    pub(crate) fn rpc(&self) -> String {
        self.rpc.lock().unwrap().to_string()
    }
    /// Edits the configuration file, effective at the next start.
    pub(crate) fn reconfigure(&self, change: impl FnOnce(&mut Value)) {
        let mut config: Value = serde_json::from_slice(&fs::read(&self.config).unwrap()).unwrap();
        change(&mut config);
        *self.rpc.lock().unwrap() = rpc_address(&config);
        fs::write(&self.config, config.to_string()).unwrap();
    }
    /// Switches to the current build, effective at the next start.
    pub(crate) fn upgrade(&self) {
        *self.executable.lock().unwrap() = FLOE.into();
    }
    /// Switches back to the build of [`Builder::older_build`], effective at the next start.
    pub(crate) fn roll_back(&self) {
        *self.executable.lock().unwrap() = crate::data_dirs::files::older_floe().into();
    }
    /// Sets or clears the crash point, effective at the next start.
    pub(crate) fn crash_at(&self, point: Option<&str>) {
        *self.crash_point.lock().unwrap() = point.map(str::to_owned);
    }
    /// The agent's standard error, across all restarts.
    pub(crate) fn log(&self) -> String {
        fs::read(&self.log).map(|b| String::from_utf8_lossy(&b).into_owned()).unwrap_or_default()
    }
    /// An API client for this agent.
    pub(crate) fn api(&self) -> Api {
        Api::new(self.http, self.host)
    }

    /// The agent's command without output redirection, for tests that expect it to exit by itself.
    pub(crate) fn base_command(&self) -> Command {
        let executable = self.executable.lock().unwrap();
        let mut command = match self.umask {
            None => Command::new(&*executable),
            // The shell execs the agent, so the PID stays the same.
            Some(umask) => {
                let mut shell = Command::new("/bin/sh");
                shell.args(["-c", "umask \"$0\" && exec \"$@\"", umask]).arg(&*executable);
                shell
            }
        };
        command.args(["agent", "-config"]).arg(&self.config).stdin(Stdio::null());
        isolate_env(&mut command, &self.tag, &self.tmp);
        command.envs(self.env.iter().map(|(key, value)| (key, value)));
        command.envs(self.crash_point.lock().unwrap().iter().map(|point| ("FLOE_CRASH_AT", point)));
        command
    }

    fn command(&self) -> Command {
        let log = OpenOptions::new().create(true).append(true).open(&self.log).unwrap();
        let mut command = self.base_command();
        command.stdout(Stdio::null()).stderr(log);
        command
    }

    /// Spawns the process without waiting for readiness.
    pub(crate) fn launch(&self) {
        let mut child = self.lock();
        assert!(child.is_none(), "agent {} is already running", self.name);
        let spawn = || self.command().spawn().expect("start floe");
        *child = Some(self.host.map_or_else(spawn, |host| host.run(spawn)));
    }

    /// Starts the agent and waits until it responds and its node is ready.
    pub(crate) fn start(&self) {
        self.launch();
        self.wait_ready();
    }

    /// Waits until the agent responds and its node, if any, is ready.
    pub(crate) fn wait_ready(&self) {
        eventually(&format!("agent {} is healthy", self.name), || {
            if let Some(status) = self.try_wait() {
                panic!("agent {} ended with {status}:\n{}", self.name, self.log());
            }
            self.api().try_get("/v1/agent/health").filter(|h| ["server", "client"].iter().all(|part| h[part]["ok"] != false))
        });
    }

    /// Waits for the process to exit.
    pub(crate) fn wait(&self) -> ExitStatus {
        eventually(&format!("agent {} exits", self.name), || self.exit_status())
    }

    /// The exit status, if the process has exited.
    pub(crate) fn exit_status(&self) -> Option<ExitStatus> {
        let status = self.try_wait()?;
        *self.lock() = None;
        Some(status)
    }

    fn try_wait(&self) -> Option<ExitStatus> {
        self.lock().as_mut().expect("the agent was started").try_wait().unwrap()
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub(crate) fn terminate(&self) -> ExitStatus {
        self.signal(Signal::SIGTERM);
        self.wait()
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub(crate) fn kill(&self) {
        self.signal(Signal::SIGKILL);
        self.wait();
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill(self.pid(), signal).expect("signal the agent");
    }

    pub(crate) fn pid(&self) -> Pid {
        let id = self.lock().as_ref().expect("the agent is running").id();
        Pid::from_raw(i32::try_from(id).unwrap())
    }

    pub(crate) fn is_running(&self) -> bool {
        self.lock().is_some()
    }

    pub(crate) fn kill_if_running(&self) {
        if let Some(mut child) = self.lock().take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Waits for the PID that the task's shim records. A task runs, and may print, before its shim has written the record.
    pub(crate) fn task_pid(&self, alloc: &str, task: &str) -> i32 {
        eventually(&format!("task {task} of {alloc} has started"), || self.try_task_pid(alloc, task))
    }

    /// Like [`Agent::task_pid`], but returns `None` if there is no record yet.
    pub(crate) fn try_task_pid(&self, alloc: &str, task: &str) -> Option<i32> {
        self.recorded_pid(alloc, task, "task")
    }

    /// Like [`Agent::task_pid`], for the shim itself.
    pub(crate) fn shim_pid(&self, alloc: &str, task: &str) -> Pid {
        Pid::from_raw(eventually(&format!("task {task} of {alloc} has started"), || self.recorded_pid(alloc, task, "shim")))
    }

    fn recorded_pid(&self, alloc: &str, task: &str, process: &str) -> Option<i32> {
        let text = fs::read_to_string(self.data.join(format!("client/shims/{alloc}.{task}/started.json"))).ok()?;
        let started: Value = serde_json::from_str(&text).ok()?;
        started[process]["pid"].as_i64().and_then(|p| i32::try_from(p).ok())
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Option<Child>> {
        self.child.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
