//! A fake Vault: an in-process transit engine with real encryption and scripted failures.

use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use ring::aead;
use serde_json::{Value, json};
use std::{
    collections::VecDeque,
    io,
    net::SocketAddr,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpListener,
};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        ServerConfig,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    },
};

/// The token that the engine accepts.
pub(crate) const TOKEN: &str = "hvs.the-token-of-these-tests";

/// How the fake handles one call.
#[derive(Clone, Debug)]
pub(crate) enum Behavior {
    Normal,
    /// Responds with this status and a Vault-style error body.
    Error(u16, String),
    /// Closes the connection in the middle of the response.
    Truncate,
    /// Streams a response that never ends.
    Endless,
    /// Never responds.
    Hang,
    /// Redirects to this location.
    Redirect(String),
    /// Responds with status 200 and this body.
    Body(String),
}

/// A recorded request.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) path: String,
    pub(crate) head: String,
}

struct Inner {
    behaviors: Mutex<VecDeque<Behavior>>,
    calls: Mutex<Vec<Call>>,
    key: aead::LessSafeKey,
    /// Bytes written for endless responses.
    bytes_streamed: AtomicUsize,
}

/// A running fake Vault.
#[derive(Clone)]
pub(crate) struct Vault {
    pub(crate) address: SocketAddr,
    inner: Arc<Inner>,
}

impl Vault {
    /// Starts a Vault with an engine mounted at `transit` that has the key `floe`.
    pub(crate) async fn start(tls: bool) -> Vault {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut key = [0; 32];
        getrandom::fill(&mut key).unwrap();
        let key = aead::LessSafeKey::new(aead::UnboundKey::new(&aead::CHACHA20_POLY1305, &key).unwrap());
        let inner = Arc::new(Inner { behaviors: Mutex::default(), calls: Mutex::default(), key, bytes_streamed: AtomicUsize::default() });
        let vault = Vault { address: listener.local_addr().unwrap(), inner };
        let (acceptor, server) = (tls.then(acceptor), vault.clone());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (vault, acceptor) = (server.clone(), acceptor.clone());
                tokio::spawn(async move {
                    match acceptor {
                        Some(acceptor) => vault.serve(acceptor.accept(stream).await?).await,
                        None => vault.serve(stream).await,
                    }
                });
            }
        });
        vault
    }

    /// Scripts the next calls. Later calls are handled normally.
    pub(crate) fn script(&self, behaviors: impl IntoIterator<Item = Behavior>) {
        *self.inner.behaviors.lock().unwrap() = behaviors.into_iter().collect();
    }

    /// Returns and clears the recorded calls.
    pub(crate) fn take_calls(&self) -> Vec<Call> {
        std::mem::take(&mut self.inner.calls.lock().unwrap())
    }

    /// Bytes written for endless responses.
    pub(crate) fn bytes_streamed(&self) -> usize {
        self.inner.bytes_streamed.load(Ordering::Relaxed)
    }

    async fn serve(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
        let (call, body) = read_call(&mut stream).await?;
        self.inner.calls.lock().unwrap().push(call.clone());
        let behavior = self.inner.behaviors.lock().unwrap().pop_front().unwrap_or(Behavior::Normal);
        let (status, body) = match behavior {
            Behavior::Normal => self.respond(&call, &body),
            Behavior::Error(status, message) => (status, json!({ "errors": [message] }).to_string()),
            Behavior::Body(text) => (200, text),
            Behavior::Truncate => return stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\n{\"data\":").await,
            Behavior::Hang => return std::future::pending().await,
            Behavior::Endless => {
                stream.write_all(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n").await?;
                loop {
                    stream.write_all(b"1000\r\n").await?;
                    stream.write_all(&[b' '; 4096]).await?;
                    stream.write_all(b"\r\n").await?;
                    self.inner.bytes_streamed.fetch_add(4096, Ordering::Relaxed);
                }
            }
            Behavior::Redirect(location) => {
                return stream.write_all(format!("HTTP/1.1 307 See\r\nlocation: {location}\r\ncontent-length: 0\r\n\r\n").as_bytes()).await;
            }
        };
        let head = format!("HTTP/1.1 {status} X\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.as_bytes(), body.as_bytes()].concat()).await?;
        stream.shutdown().await
    }

    /// The response of a healthy Vault.
    fn respond(&self, call: &Call, body: &str) -> (u16, String) {
        let error = |status: u16, message: &str| (status, json!({ "errors": [message] }).to_string());
        if !call.head.contains(&format!("x-vault-token: {TOKEN}\r\n")) {
            return error(403, "permission denied");
        }
        let body: Value = serde_json::from_str(body).unwrap();
        match call.path.as_str() {
            "/v1/transit/encrypt/floe" => {
                let plaintext = BASE64.decode(body["plaintext"].as_str().unwrap()).unwrap();
                (200, json!({ "data": { "ciphertext": self.encrypt(plaintext), "key_version": 1 } }).to_string())
            }
            "/v1/transit/decrypt/floe" => match self.decrypt(body["ciphertext"].as_str().unwrap()) {
                Some(plaintext) => (200, json!({ "data": { "plaintext": BASE64.encode(plaintext) } }).to_string()),
                None => error(400, "invalid ciphertext: unable to decrypt"),
            },
            path if path.starts_with("/v1/transit/") => error(400, "encryption key not found"),
            _ => error(404, "no handler for route"),
        }
    }

    fn encrypt(&self, mut bytes: Vec<u8>) -> String {
        let mut nonce = [0; aead::NONCE_LEN];
        getrandom::fill(&mut nonce).unwrap();
        self.inner.key.seal_in_place_append_tag(aead::Nonce::assume_unique_for_key(nonce), aead::Aad::empty(), &mut bytes).unwrap();
        format!("vault:v1:{}", BASE64.encode([&nonce, bytes.as_slice()].concat()))
    }

    fn decrypt(&self, text: &str) -> Option<Vec<u8>> {
        let bytes = BASE64.decode(text.strip_prefix("vault:v1:")?).ok()?;
        let (nonce, ciphertext) = bytes.split_at_checked(aead::NONCE_LEN)?;
        let nonce = aead::Nonce::try_assume_unique_for_key(nonce).ok()?;
        self.inner.key.open_in_place(nonce, aead::Aad::empty(), &mut ciphertext.to_vec()).ok().map(|plaintext| plaintext.to_vec())
    }
}

async fn read_call(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<(Call, String)> {
    let mut bytes = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let head = format!("{}\r\n", head.to_ascii_lowercase().replace(&TOKEN.to_ascii_lowercase(), TOKEN));
            let length = head.lines().find_map(|l| l.strip_prefix("content-length: ")).map_or(0, |l| l.parse().unwrap());
            if body.len() >= length {
                let path = text.split(' ').nth(1).unwrap_or_default().to_owned();
                return Ok((Call { path, head }, body.to_owned()));
            }
        }
        if stream.read_buf(&mut bytes).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

/// A TLS acceptor with the certificate in `tests/vectors/tls`, valid for localhost and 127.0.0.1.
fn acceptor() -> TlsAcceptor {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/vectors/tls");
    let certificate = CertificateDer::from_pem_file(dir.join("server.pem")).unwrap();
    let key = PrivateKeyDer::from_pem_file(dir.join("server.key")).unwrap();
    #[expect(deprecated, reason = "the provider of floe-pki")]
    let provider = Arc::new(tokio_rustls::rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    TlsAcceptor::from(Arc::new(config.with_no_client_auth().with_single_cert(vec![certificate], key).unwrap()))
}
