//! Runs real third-party servers for tests, in a network with only loopback.

use crate::{
    command::{Running, run},
    world::{HOST, World, eventually, world},
};
use serde_json::{Value, json};
use std::{fs, net::TcpStream, os::unix::fs::PermissionsExt, path::PathBuf, process::Command};

/// Runs `test` in a [`World`] whose only interface is `lo`, which also has the address [`HOST`]. The test directory contains `cert.pem`,
/// self-signed for [`HOST`] and `service.test`, and its key `key.pem`.
pub(crate) fn isolated(test: impl FnOnce(&World) + Send) {
    world(|world| {
        shell(world, &format!("ip link del up0; ip addr add {HOST}/32 dev lo"));
        let names = format!("-subj /CN=test -addext subjectAltName=IP:{HOST},DNS:service.test");
        shell(
            world,
            &format!("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem {names}"),
        );
        test(world);
    });
}

/// Builds a shell command with a minimal environment, so that the developer's proxy settings and credentials cannot reach it.
fn command(world: &World, script: &str) -> Command {
    let (path, home) = (format!("PATH={}", std::env::var("PATH").unwrap()), format!("HOME={}", world.dir().display()));
    let mut command = world.program("env", &["-i", &path, &home, &format!("FLOE_E2E={}", world.tag()), "sh", "-ec", script]);
    command.current_dir(world.dir());
    command
}

/// Runs a script in the test directory and returns its output.
pub(crate) fn shell(world: &World, script: &str) -> String {
    run(command(world, script)).ok()
}

/// Retries a script until it succeeds, for example while the server that it calls is starting.
pub(crate) fn retry(world: &World, script: &str) {
    shell(world, &format!("for _ in $(seq 240); do {script} && exit; sleep 0.5; done; exit 1"));
}

/// Starts a server, and waits until it listens on `port`.
pub(crate) fn serve(world: &World, port: u16, line: &str) -> Running {
    shell(world, &format!("type {} >&2", line.split(' ').find(|word| !word.contains('=')).unwrap()));
    let server = Running::start(command(world, &format!("exec env {line} 2>&1")));
    eventually(line, || TcpStream::connect(("127.0.0.1", port)).ok());
    server
}

pub(crate) fn secret(world: &World, name: &str, content: &str) -> PathBuf {
    let path = world.file(name, content);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    path
}

/// Adds mutual TLS settings to a configuration block. `tls_server_name` is needed because the server's certificate does not cover
/// 127.0.0.1.
pub(super) fn mutual_tls(world: &World, address: &str, mut block: Value) -> Value {
    block["address"] = json!(format!("https://127.0.0.1:{address}"));
    block["tls_server_name"] = json!("service.test");
    block["cert_file"] = json!(world.dir().join("cert.pem"));
    block["key_file"] = json!(world.dir().join("key.pem"));
    block
}
