//! Agents under systemd: `sd_notify` messages, received on a fake notify socket, and configuration validation.

use crate::{
    agent::Agent,
    command::run,
    world::{World, world},
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;
use std::{
    fs,
    io::ErrorKind,
    os::unix::{fs::PermissionsExt, net::UnixDatagram},
    path::Path,
    process::{Child, Stdio},
    time::Duration,
};

/// An agent started with `NOTIFY_SOCKET`, and the socket that receives its notifications.
struct SupervisedAgent {
    agent: Child,
    socket: UnixDatagram,
}

impl SupervisedAgent {
    fn start(world: &World, agent: &Agent) -> Self {
        // Unix socket paths are limited in length, so the socket is not in the world's directory.
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        let path = dir.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let log = fs::File::create(world.dir().join("supervised.log")).unwrap();
        let mut command = agent.base_command();
        command.env("NOTIFY_SOCKET", &path).env("WATCHDOG_USEC", "400000").stdout(Stdio::null()).stderr(log);
        let started = Self { agent: command.spawn().unwrap(), socket };
        // The agent uses this path for as long as it runs. The directory is removed on drop.
        let _ = dir.keep();
        started
    }

    /// Returns the next notification that matches `predicate`.
    fn wait_for(&mut self, what: &str, predicate: impl Fn(&str) -> bool) -> String {
        let mut bytes = [0; 1024];
        // Watchdog pings arrive constantly, so many messages may be skipped. If the agent has exited, the read times out.
        for _ in 0..10_000 {
            let length = match self.socket.recv(&mut bytes) {
                Ok(length) => length,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => panic!("waiting for {what}: {error}; the agent: {:?}", self.agent.try_wait()),
            };
            let message = String::from_utf8_lossy(&bytes[..length]).into_owned();
            if predicate(&message) {
                return message;
            }
        }
        panic!("waiting for {what}, which never arrived");
    }

    fn stop(mut self) {
        kill(Pid::from_raw(i32::try_from(self.agent.id()).unwrap()), Signal::SIGTERM).unwrap();
        let last = self.wait_for("the stop notification", |m| m.starts_with("STOPPING=1"));
        assert!(last.contains("\nSTATUS=stopping"), "{last}");
        assert!(self.agent.wait().unwrap().success());
    }
}

impl Drop for SupervisedAgent {
    fn drop(&mut self) {
        let _ = self.agent.kill();
        let _ = self.agent.wait();
        if let Some(path) = self.socket.local_addr().ok().and_then(|a| Some(a.as_pathname()?.parent()?.to_owned())) {
            let _ = fs::remove_dir_all(path);
        }
    }
}

fn is_ready(message: &str) -> bool {
    message.starts_with("READY=1\nSTATUS=")
}

#[test]
fn notifies_ready_watchdog_and_stopping() {
    world(|world| {
        let agent = world.agent("s").server_only().build();
        let mut supervised = SupervisedAgent::start(world, &agent);
        let ready = supervised.wait_for("ready", is_ready);
        assert!(ready.contains("STATUS=server at http://127.0.0.1:"), "{ready}");
        // No polling: an agent that has reported ready must already respond.
        assert!(agent.api().try_get("/v1/agent/health").is_some());
        supervised.wait_for("a watchdog ping", |m| m == "WATCHDOG=1");
        supervised.stop();
    });
}

#[test]
fn agent_waiting_to_bootstrap_reports_ready_with_its_status() {
    world(|world| {
        let secret = world.file("secret", world.floe(&["server", "bootstrap-secret"]).ok());
        fs::set_permissions(&secret, fs::Permissions::from_mode(0o600)).unwrap();
        let waiting = world.agent("s").server_only().set(|c| {
            c["server"]["bootstrap_expect"] = json!(2);
            c["server"]["bootstrap_secret_file"] = json!(secret);
            c["server"]["retry_join"] = json!([format!("127.0.0.1:{}", c["ports"]["rpc"]), "127.0.0.1:1"]);
        });
        let mut supervised = SupervisedAgent::start(world, &waiting.build());
        assert!(supervised.wait_for("ready", is_ready).contains("waiting to bootstrap a cluster of 2 servers"));
        supervised.stop();
    });
}

#[test]
fn agent_waiting_to_join_reports_ready_with_its_status() {
    world(|world| {
        let server = world.agent("s").server_only().start();
        let client = world.agent("c").client_of(&server).build();
        server.terminate();
        let mut supervised = SupervisedAgent::start(world, &client);
        assert!(supervised.wait_for("ready", is_ready).contains("waiting to join the cluster through 127.0.0.1:"));
        supervised.stop();
    });
}

#[test]
fn notifies_reloads_and_their_result() {
    world(|world| {
        let agent = world.agent("s").server_only().build();
        let mut supervised = SupervisedAgent::start(world, &agent);
        supervised.wait_for("ready", is_ready);
        let hangup = |agent: &Child| kill(Pid::from_raw(i32::try_from(agent.id()).unwrap()), Signal::SIGHUP).unwrap();
        agent.reconfigure(|c| c["region"] = json!("elsewhere"));
        hangup(&supervised.agent);
        supervised.wait_for("a reload", |m| m.starts_with("RELOADING=1\nMONOTONIC_USEC="));
        assert!(supervised.wait_for("the end of the reload", is_ready).ends_with("; a restart is needed for region"));
        agent.reconfigure(|c| c["regoin"] = json!("elsewhere"));
        hangup(&supervised.agent);
        supervised.wait_for("a reload", |m| m.starts_with("RELOADING=1\n"));
        let refused = supervised.wait_for("the end of the reload", is_ready);
        assert!(refused.contains("its new configuration is rejected: ") && refused.contains("regoin"), "{refused}");
        supervised.stop();
    });
}

#[test]
fn waiting_agent_joins_after_its_configuration_is_fixed() {
    world(|world| {
        let first = world.agent("s").server_only().start();
        let agent = world.agent("t").joins(&first).set(|c| c["server"]["retry_join"] = json!(["127.0.0.1:1"])).build();
        let mut supervised = SupervisedAgent::start(world, &agent);
        assert!(supervised.wait_for("ready", is_ready).contains("waiting to join the cluster through 127.0.0.1:1"));
        let reload = || world.floe(&["config", "reload", "-address", &format!("http://{}", agent.http())]);
        agent.reconfigure(|c| c["server"]["retry_join"] = json!([[1]]));
        reload().fails(1, &["server.retry_join"]);
        agent.reconfigure(|c| c["server"]["retry_join"] = json!([first.rpc()]));
        reload().ok();
        supervised.wait_for("a reload", |m| m.starts_with("RELOADING=1\n"));
        assert!(supervised.wait_for("ready", is_ready).contains("STATUS=server at"));
        supervised.stop();
    });
}

#[test]
fn config_validate_has_no_side_effects() {
    world(|world| {
        let file = |name: &str, text: &str| world.file(name, text).to_str().unwrap().to_owned();
        let good =
            file("good.json", r#"{"data_dir": "/nonexistent", "server": {"enabled": true}, "join_token_file": "/nonexistent/token"}"#);
        let overlay = file("over.hcl", "server {\n bootstrap_expect = 9\n}");
        assert!(world.floe(&["config", "validate", &good]).ok().contains("The configuration is valid"));
        world.floe(&["config", "validate", &good, &overlay]).fails(1, &["at most 7 servers"]);
        world.floe(&["config", "validate", "/nonexistent/agent.hcl"]).fails(1, &["there is no /nonexistent/agent.hcl"]);
        assert!(!Path::new("/nonexistent").exists());
    });
}

#[test]
fn secret_in_the_credentials_directory_may_be_group_readable() {
    world(|world| {
        let dir = world.dir().join("credentials");
        fs::create_dir(&dir).unwrap();
        let (secret, empty) = (dir.join("secret"), dir.join("empty"));
        fs::write(&secret, world.floe(&["server", "bootstrap-secret"]).ok()).unwrap();
        fs::write(&empty, "\n").unwrap();
        let validate = |secret: &Path, credentials: &Path| {
            let server = json!({ "enabled": true, "bootstrap_expect": 3, "bootstrap_secret_file": secret });
            let file = world.file("agent.json", json!({ "data_dir": "/nonexistent", "server": server }).to_string());
            let mut command = world.command(&["config", "validate", file.to_str().unwrap()]);
            command.env("CREDENTIALS_DIRECTORY", credentials);
            run(command)
        };
        let mode = |mode: u32| fs::set_permissions(&secret, fs::Permissions::from_mode(mode)).unwrap();
        mode(0o440);
        fs::set_permissions(&empty, fs::Permissions::from_mode(0o400)).unwrap();
        validate(&secret, &dir).ok();
        validate(&empty, &dir).ok();
        validate(&secret, world.dir()).fails(1, &["is readable by other users"]);
        mode(0o444);
        validate(&secret, &dir).fails(1, &["is readable by other users"]);
    });
}
