//! A webhook that records its requests, and a real SMTP server.

use crate::{
    command::{Running, run},
    world::World,
};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

/// A response head that makes the webhook keep the connection open without responding.
pub(crate) const HANG: &str = "hang";

#[derive(Clone, Debug)]
pub(crate) struct Received {
    pub(crate) path: String,
    pub(crate) head: String,
    pub(crate) body: String,
    pub(crate) was_accepted: bool,
}

/// Maps a request's path and body to a status line and a body, unless the request is accepted.
type Responder = fn(&str, &str) -> Option<(&'static str, &'static str)>;

#[derive(Default)]
struct Shared {
    received: Mutex<Vec<Received>>,
    faults: Mutex<BTreeMap<String, &'static str>>,
    responder: Mutex<Option<Responder>>,
    is_stopped: AtomicBool,
}

pub(crate) struct Webhook(SocketAddr, Arc<Shared>);

impl Webhook {
    pub(crate) fn start() -> Self {
        let (listener, shared) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::<Shared>::default());
        let webhook = Self(listener.local_addr().unwrap(), shared.clone());
        thread::spawn(move || {
            let mut hanging = Vec::new();
            for stream in listener.incoming().take_while(|_| !shared.is_stopped.load(Ordering::Relaxed)) {
                // An error means that the agent cancelled the request.
                hanging.extend(serve(stream.unwrap(), &shared).ok().flatten());
            }
        });
        webhook
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.0)
    }

    /// Makes `path` respond with this status line and headers, or normally again.
    pub(crate) fn fail(&self, path: &str, response: Option<&'static str>) {
        let mut faults = self.1.faults.lock().unwrap();
        faults.remove(path);
        faults.extend(response.map(|response| (path.to_owned(), response)));
    }

    pub(crate) fn respond_with(&self, responder: Responder) {
        *self.1.responder.lock().unwrap() = Some(responder);
    }

    pub(crate) fn requests(&self, path: &str) -> Vec<Received> {
        self.1.received.lock().unwrap().iter().filter(|request| request.path == path).cloned().collect()
    }

    /// The JSON bodies that `path` has accepted.
    pub(crate) fn messages(&self, path: &str) -> Vec<Value> {
        self.requests(path).iter().filter(|request| request.was_accepted).map(|r| serde_json::from_str(&r.body).unwrap()).collect()
    }
}

impl Drop for Webhook {
    fn drop(&mut self) {
        self.1.is_stopped.store(true, Ordering::Relaxed);
        let _ = TcpStream::connect(self.0);
    }
}

/// Returns the connection if it is to hang.
fn serve(mut stream: TcpStream, shared: &Shared) -> std::io::Result<Option<TcpStream>> {
    let (mut reader, mut head) = (BufReader::new(stream.try_clone()?), String::new());
    while reader.read_line(&mut head)? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let path = head.split(' ').nth(1).unwrap_or_default().to_owned();
    let body = String::from_utf8(body).unwrap();
    let (status, reply) = shared.responder.lock().unwrap().and_then(|respond| respond(&path, &body)).unzip();
    let (fault, reply) = (shared.faults.lock().unwrap().get(&path).copied().or(status), reply.unwrap_or_default());
    shared.received.lock().unwrap().push(Received { path, head, body, was_accepted: fault.is_none() });
    if fault == Some(HANG) {
        return Ok(Some(stream));
    }
    write!(stream, "HTTP/1.1 {}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{reply}", fault.unwrap_or("200 OK"), reply.len())
        .map(|()| None)
}

/// Writes a self-signed certificate for `subject_alt_name` that is valid for `days`. Returns its path and that of its key.
pub(crate) fn certificate(world: &World, name: &str, subject_alt_name: &str, days: &str) -> [String; 2] {
    let [certificate, key, request] = ["pem", "key", "csr"].map(|end| world.dir().join(format!("{name}.{end}")).display().to_string());
    let extension = format!("subjectAltName={subject_alt_name}");
    let new_key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", &key];
    run(world.program("openssl", &[&["req", "-new", "-subj", "/CN=test", "-addext", &extension, "-out", &request], &new_key[..]].concat()))
        .ok();
    let sign = ["x509", "-req", "-in", &request, "-signkey", &key, "-copy_extensions", "copy", "-days", days, "-out", &certificate];
    run(world.program("openssl", &sign)).ok();
    [certificate, key]
}

/// Like [`certificate`] for `localhost`, but marked as a CA, as `openssl req -x509` does by default.
pub(crate) fn self_signed_ca(world: &World) -> [String; 2] {
    let [certificate, key] = certificate(world, "ca", "DNS:localhost", "1");
    let request = ["req", "-x509", "-config", "/dev/null", "-subj", "/CN=localhost", "-key", &key, "-out", &certificate];
    let extensions = ["-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=critical,CA:TRUE"];
    run(world.program("openssl", &[&request[..], &extensions].concat())).ok();
    [certificate, key]
}

/// aiosmtpd, which requires TLS and a password. It refuses the addresses in the world's file `smtp.refused`.
pub(crate) struct MailServer {
    process: Running,
    certificate: String,
    password_file: PathBuf,
}

impl MailServer {
    pub(crate) fn start(world: &World) -> Self {
        Self::with_certificate(world, certificate(world, "smtp", "DNS:localhost", "1"))
    }

    pub(crate) fn with_certificate(world: &World, [certificate, key]: [String; 2]) -> Self {
        let refused = world.dir().join("smtp.refused").display().to_string();
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/notifications/smtp_server.py");
        let process = Running::start(world.program("/usr/bin/python3", &[script, &certificate, &key, &refused]));
        process.wait_for("ready");
        Self { process, certificate, password_file: secret_file(world, "smtp.password", "pass word\n") }
    }

    /// The `email` block for this server.
    pub(crate) fn receiver(&self) -> Value {
        json!({
            "host": "localhost", "port": 2587, "ca_file": self.certificate, "username": "floe", "password_file": self.password_file,
            "from": "floe <floe@example.test>", "to": ["ops@example.test"],
        })
    }

    pub(crate) fn logins(&self) -> usize {
        self.process.stdout().lines().filter(|line| *line == "login").count()
    }

    /// The decoded `Subject` and `Body` of each message.
    pub(crate) fn messages(&self) -> Vec<Value> {
        self.process.stdout().lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }
}

pub(crate) fn secret_file(world: &World, name: &str, content: &str) -> PathBuf {
    let path = world.file(name, content);
    std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    path
}
