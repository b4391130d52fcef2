//! An in-process fake registry that serves stored content and can be scripted to misbehave.
#![allow(dead_code, missing_docs, unreachable_pub, clippy::unwrap_used, clippy::indexing_slicing)]

use floe_images::Digest;
use serde_json::{Value, json};
use std::{
    collections::HashMap,
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Condvar, Mutex},
};

/// The parts of a request that tests inspect.
#[derive(Clone, Debug)]
pub struct Request {
    pub path: String,
    pub is_head: bool,
    pub user_agent: Option<String>,
    pub authorization: Option<String>,
    /// Start of the `Range` header.
    pub from: usize,
}

/// An HTTP response.
#[derive(Clone, Default)]
pub struct Response {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
    /// Drops the connection after this many body bytes.
    pub cut: Option<usize>,
    /// Holds back the second half of the body until this gate opens.
    pub gate: Option<Arc<Gate>>,
}

impl Response {
    pub fn status(status: u16) -> Self {
        Self { status, ..Self::default() }
    }
    pub fn header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_owned(), value.into()));
        self
    }
}

/// A latch that blocks responses until it is opened.
#[derive(Default)]
pub struct Gate {
    state: Mutex<(bool, usize)>,
    changed: Condvar,
}

impl Gate {
    pub fn open(&self) {
        self.state.lock().unwrap().0 = true;
        self.changed.notify_all();
    }
    /// Blocks until a response is waiting at the gate.
    pub fn wait_for_waiter(&self) {
        drop(self.changed.wait_while(self.state.lock().unwrap(), |s| s.1 == 0).unwrap());
    }
    fn pass(&self) {
        let mut state = self.state.lock().unwrap();
        state.1 += 1;
        self.changed.notify_all();
        drop(self.changed.wait_while(state, |s| !s.0).unwrap());
    }
}

type Rule = dyn Fn(&Request, usize) -> Option<Response> + Send + Sync;

struct State {
    content: Mutex<HashMap<String, Vec<u8>>>,
    log: Mutex<Vec<Request>>,
    rule: Mutex<Arc<Rule>>,
}

/// The fake registry. It runs until the test process exits.
#[derive(Clone)]
pub struct Registry {
    pub address: SocketAddr,
    state: Arc<State>,
}

impl Registry {
    /// Listens on a loopback port in the current thread's network namespace.
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let state = State { content: Mutex::default(), log: Mutex::default(), rule: Mutex::new(Arc::new(|_, _| None)) };
        let registry = Self { address: listener.local_addr().unwrap(), state: Arc::new(state) };
        let serving = registry.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let registry = serving.clone();
                std::thread::spawn(move || registry.serve(stream));
            }
        });
        registry
    }

    /// The full reference of an image in this registry.
    pub fn name(&self, name: &str) -> String {
        format!("{}/{name}", self.address)
    }

    /// Overrides responses. The rule also receives the number of earlier requests for the same path.
    pub fn rule(&self, rule: impl Fn(&Request, usize) -> Option<Response> + Send + Sync + 'static) {
        *self.state.rule.lock().unwrap() = Arc::new(rule);
    }

    pub fn put(&self, path: &str, content: impl Into<Vec<u8>>) {
        self.state.content.lock().unwrap().insert(path.to_owned(), content.into());
    }

    /// The logged requests whose path contains `pattern`.
    pub fn requests(&self, pattern: &str) -> Vec<Request> {
        self.state.log.lock().unwrap().iter().filter(|r| r.path.contains(pattern)).cloned().collect()
    }

    pub fn clear_log(&self) {
        self.state.log.lock().unwrap().clear();
    }

    /// Stores an image under a tag and returns its manifest digest.
    pub fn push(&self, repository: &str, tag: &str, image: &Image) -> Digest {
        let manifest = image.manifest();
        for blob in image.layers.iter().map(|l| &l.packed).chain([&image.config()]) {
            self.put(&format!("/v2/{repository}/blobs/{}", Digest::of(blob)), blob.clone());
        }
        let digest = Digest::of(&manifest);
        self.put(&format!("/v2/{repository}/manifests/{tag}"), manifest.clone());
        self.put(&format!("/v2/{repository}/manifests/{digest}"), manifest);
        digest
    }

    fn serve(&self, stream: TcpStream) {
        let mut reader = BufReader::new(stream.try_clone().unwrap());
        let mut stream = stream;
        while let Some(request) = read(&mut reader) {
            let attempt = self.requests("").iter().filter(|r| r.path == request.path).count();
            self.state.log.lock().unwrap().push(request.clone());
            let rule = self.state.rule.lock().unwrap().clone();
            let response = rule(&request, attempt).unwrap_or_else(|| self.content(&request));
            let response =
                if request.is_head { Response { headers: response.headers, ..Response::status(response.status) } } else { response };
            if !send(&mut stream, &response) {
                return;
            }
        }
    }

    /// The response of a well-behaved registry.
    pub fn content(&self, request: &Request) -> Response {
        match self.state.content.lock().unwrap().get(request.path.split('?').next().unwrap()) {
            None => Response::status(404),
            Some(body) if request.is_head => Response::status(200).header("docker-content-digest", Digest::of(body).to_string()),
            Some(body) if request.from > 0 => Response { body: body[request.from..].to_vec(), ..Response::status(206) },
            Some(body) => Response { body: body.clone(), ..Response::status(200) },
        }
    }
}

fn read(reader: &mut BufReader<TcpStream>) -> Option<Request> {
    let mut line = String::new();
    reader.read_line(&mut line).ok()?;
    let mut request = Request {
        path: line.split(' ').nth(1)?.to_owned(),
        is_head: line.starts_with("HEAD "),
        user_agent: None,
        authorization: None,
        from: 0,
    };
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok()?;
        let Some((name, value)) = line.trim_end().split_once(": ") else { return Some(request) };
        match name.to_ascii_lowercase().as_str() {
            "authorization" => request.authorization = Some(value.to_owned()),
            "user-agent" => request.user_agent = Some(value.to_owned()),
            "range" => request.from = value.trim_start_matches("bytes=").trim_end_matches('-').parse().unwrap(),
            _ => {}
        }
    }
}

/// Writes a response and returns whether the connection stays open.
fn send(stream: &mut TcpStream, response: &Response) -> bool {
    let mut head = format!("HTTP/1.1 {} X\r\ncontent-length: {}\r\n", response.status, response.body.len());
    for (name, value) in &response.headers {
        head += &format!("{name}: {value}\r\n");
    }
    head += "\r\n";
    let half = response.gate.as_ref().map_or(0, |_| response.body.len() / 2);
    let end = response.cut.unwrap_or(response.body.len());
    let mut sent = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(&response.body[..half]));
    if let Some(gate) = &response.gate {
        sent = sent.and_then(|()| stream.flush());
        gate.pass();
    }
    sent.and_then(|()| stream.write_all(&response.body[half..end])).is_ok() && response.cut.is_none()
}

/// A layer: the tar `archive`, and the `packed` blob as it is transferred.
#[derive(Clone)]
pub struct Layer {
    pub archive: Vec<u8>,
    pub packed: Vec<u8>,
    pub kind: &'static str,
}

impl Layer {
    pub fn plain(archive: Vec<u8>) -> Self {
        Self { packed: archive.clone(), archive, kind: "application/vnd.oci.image.layer.v1.tar" }
    }
}

/// An image to serve.
#[derive(Clone)]
pub struct Image {
    pub layers: Vec<Layer>,
    pub architecture: &'static str,
    pub run: Value,
}

impl Image {
    pub fn new(layers: Vec<Layer>) -> Self {
        let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        Self { layers, architecture, run: json!({}) }
    }

    pub fn config(&self) -> Vec<u8> {
        let ids: Vec<Digest> = self.layers.iter().map(|l| Digest::of(&l.archive)).collect();
        let root = json!({ "type": "layers", "diff_ids": ids });
        json!({ "architecture": self.architecture, "os": "linux", "config": self.run, "rootfs": root }).to_string().into_bytes()
    }

    pub fn manifest(&self) -> Vec<u8> {
        let blob = |kind: &str, content: &[u8]| json!({ "mediaType": kind, "digest": Digest::of(content), "size": content.len() });
        let layers: Vec<Value> = self.layers.iter().map(|l| blob(l.kind, &l.packed)).collect();
        let config = blob("application/vnd.oci.image.config.v1+json", &self.config());
        json!({ "schemaVersion": 2, "config": config, "layers": layers }).to_string().into_bytes()
    }

    /// Writes the image as an OCI layout, under a tag.
    pub fn write_layout(&self, dir: &std::path::Path, tag: &str) {
        let blobs = dir.join("blobs/sha256");
        std::fs::create_dir_all(&blobs).unwrap();
        let manifest = self.manifest();
        for content in self.layers.iter().map(|l| &l.packed).chain([&self.config(), &manifest]) {
            std::fs::write(blobs.join(Digest::of(content).hex()), content).unwrap();
        }
        let kind = "application/vnd.oci.image.manifest.v1+json";
        let entry = json!({ "mediaType": kind, "digest": Digest::of(&manifest), "size": manifest.len(), "annotations": { "org.opencontainers.image.ref.name": tag } });
        std::fs::write(dir.join("index.json"), json!({ "schemaVersion": 2, "manifests": [entry] }).to_string()).unwrap();
        std::fs::write(dir.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#).unwrap();
    }
}
