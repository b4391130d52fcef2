//! Ingress with the real Caddy: certificates, host names and routes.
//!
//! The `caddy` in `PATH` must be a supported version. Each node runs on its own host, from which the only reachable CA is the test's.

mod certificates;
mod outage;
mod repeats;
mod rollouts;
mod routes;
mod visitors;

use crate::{
    agent::Agent,
    api::{Api, text},
    command::{Outcome, Running, run},
    job::{Job, service},
    world::{World, eventually, hosts::Host},
};
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

/// An HTTP server script that responds with its first argument, the request headers and the request body. After an upgrade request, it
/// streams numbered lines.
const ECHO: &str = r#"
length=0
while read -r line && line=${line%?} && [ -n "$line" ]; do
  head="$head$line
"
  case $line in Content-Length:*) length=${line#* } ;; Upgrade:*) upgrade=1 ;; esac
done
if [ -n "$upgrade" ]; then
  printf 'HTTP/1.1 101 OK\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n'
  while n=$((n + 1)) && echo "tick $n"; do sleep 0.2; done
fi
body=$(head -c "$length")
printf 'HTTP/1.1 200 OK\r\nConnection: close\r\nX-Powered-By: sh\r\n\r\nfrom %s\n%s%s' "$1" "$head" "$body"
"#;

/// A job that runs [`ECHO`] as a service named `id`, with `fields` merged into the service. Its responses start with `from LABEL`.
fn echo(id: &str, label: &str, fields: Value) -> Job {
    let job = service(id, &format!("exec busybox nc -ll -p 8080 -e /bin/sh /local/echo {label}")).template(ECHO, "local/echo");
    let job = job.network("bridge").dynamic_port("http", 8080).with_service(id, &[]);
    job.group(|g| g["Services"][0].as_object_mut().unwrap().extend(fields.as_object().unwrap().clone()))
}

/// An ingress node and its Caddy directory.
struct IngressNode<'a> {
    world: &'a World,
    host: Host,
    agent: Arc<Agent>,
    /// The API of the cluster's server.
    api: Api,
    directory: PathBuf,
}

impl<'a> IngressNode<'a> {
    /// Starts an agent that joins `server` as a client, or is the server itself if `server` is `None`. `settings` are merged into
    /// `client.ingress`.
    fn start(world: &'a World, name: &str, server: Option<&Agent>, settings: &Value) -> Self {
        let (host, directory) = (world.host(), world.dir().join(format!("{name}.caddy")));
        fs::create_dir_all(&directory).unwrap();
        let builder = world.agent(name).on(host).set(|c| {
            c["client"]["advertise_ip"] = json!(host.ip());
            c["client"]["ingress"] = json!({ "directory": directory, "acme_directory": "https://127.0.0.1:14000/dir" });
            c["client"]["ingress"].as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
        });
        let agent = match server {
            Some(server) => builder.client_of(server).start(),
            None => {
                let builder = builder.set(|c| c["server"]["ingress_nodes"] = json!(["n1", "n2"]));
                builder.set(|c| c["keyring"] = json!({ "file": { "path": crate::keyring::kek(world, "a.kek") } })).start()
            }
        };
        Self { world, host, api: server.unwrap_or(&agent).api(), agent, directory }
    }

    fn start_caddy(&self) -> Running {
        self.start_caddy_with("caddy")
    }

    /// Starts Caddy, and waits until the agent has configured it.
    fn start_caddy_with(&self, program: &str) -> Running {
        let config = self.world.file("caddy.json", json!({ "admin": { "listen": "unix/admin.sock", "origins": ["floe"] } }).to_string());
        let mut command = self.world.program(program, &["run", "--resume", "--config", config.to_str().unwrap()]);
        command.current_dir(&self.directory).envs([("XDG_CONFIG_HOME", &self.directory), ("XDG_DATA_HOME", &self.directory)]);
        let caddy = self.host.run(|| Running::start(command));
        eventually("Caddy is configured", || self.admin("/config/apps", &[]).contains("load_pem").then_some(()));
        caddy
    }

    fn admin(&self, path: &str, arguments: &[&str]) -> String {
        let (socket, url) = (self.directory.join("admin.sock"), format!("http://floe{path}"));
        run(self.world.program("curl", &[&["--silent", "--unix-socket", socket.to_str().unwrap(), &url], arguments].concat())).stdout
    }

    fn id(&self) -> String {
        let all = self.api.get("/v1/nodes");
        text(&all.as_array().unwrap().iter().find(|node| node["Name"] == self.agent.name()).unwrap()["ID"]).to_owned()
    }

    /// The attribute `unique.ingress.NAME`; empty if it is not set.
    fn attribute(&self, name: &str) -> String {
        let node = self.api.get(&format!("/v1/node/{}", self.id()));
        node["Attributes"][format!("unique.ingress.{name}")].as_str().unwrap_or_default().to_owned()
    }

    fn wait_attribute(&self, name: &str, expected: &str) {
        let matches = |text: String| if expected.is_empty() { text.is_empty() } else { text.contains(expected) };
        eventually(&format!("{name} of {} is {expected:?}", self.agent.name()), || matches(self.attribute(name)).then_some(()));
    }

    /// Builds a curl command that connects to this node, regardless of the URL's host.
    fn request(&self, arguments: &[&str]) -> std::process::Command {
        let connect_to = format!("::{}:", self.host.ip());
        self.world.program("curl", &[&["--silent", "--show-error", "--connect-to", &connect_to], arguments].concat())
    }

    fn curl(&self, from: Host, arguments: &[&str]) -> Outcome {
        from.run(|| run(self.request(&[&["--max-time", "60"], arguments].concat())))
    }

    /// Returns the response headers and body, without verifying the certificate.
    fn get(&self, url: &str, arguments: &[&str]) -> String {
        self.curl(self.host, &[&["--insecure", "--include", "--path-as-is", url], arguments].concat()).stdout
    }

    fn wait_for(&self, url: &str, expected: &str) -> String {
        eventually(&format!("{url} has {expected:?}"), || Some(self.get(url, &[])).filter(|response| response.contains(expected)))
    }

    fn floe(&self, arguments: &[&str]) -> Outcome {
        self.host.run(|| self.world.floe(&[arguments, &["-address", &format!("http://{}", self.agent.http())]].concat()))
    }
}

/// Creates a self-signed certificate. Returns the certificate and key paths.
fn self_signed(world: &World, name: &str, alternative_name: &str) -> [PathBuf; 2] {
    let files = ["crt", "key"].map(|extension| world.dir().join(format!("{name}.{extension}")));
    let [certificate, key] = files.each_ref().map(|file| file.display());
    let request = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -addext subjectAltName={alternative_name} -keyout {key} -out {certificate}"
    );
    run(world.program("openssl", &request.split(' ').collect::<Vec<_>>())).ok();
    files
}

fn store_certificate(api: &Api, name: &str, certificate: &Path, key: &Path) {
    let [certificate, key] = [certificate, key].map(|file| fs::read_to_string(file).unwrap());
    api.put(&format!("/v1/var/floe/ingress/{name}"), &json!({ "Items": { "certificate": certificate, "key": key } }));
}
