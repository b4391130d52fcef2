//! Runs one attempt of a check, within its timeout.

use super::{grpc, http};
use crate::exec;
use floe_https::probe::ProbeTls;
use floe_model::{
    phrase::Phrase,
    service::{CheckStatus, ServiceCheck},
};
use floe_node::clock;
use floe_runtime::TaskProcess;
use floe_tasks::{Check, CheckResult, env::host_and_port};
use std::{path::PathBuf, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::Instant,
};

/// The output of a passing TCP check. Nomad's clients match this string.
const TCP_OK: &str = "nomad: tcp ok";

/// The target of a check.
#[derive(Clone)]
pub(super) enum Target {
    Address {
        host: String,
        port: u16,
    },
    /// A port on the loopback of the allocation's network.
    Loopback {
        netns: PathBuf,
        port: u16,
    },
    Task {
        process: Arc<TaskProcess>,
        exe: PathBuf,
    },
}

/// A check result without its timestamp.
pub(super) struct Outcome {
    pub(super) status: CheckStatus,
    pub(super) status_code: u16,
    pub(super) output: String,
}

impl Outcome {
    pub(super) fn new(status: CheckStatus, output: String) -> Self {
        Self { status, status_code: 0, output }
    }
}

/// A plain or encrypted connection.
pub(super) trait Connection: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Connection for T {}

pub(super) struct Probe {
    check: Arc<Check>,
    target: Result<Target, String>,
    timeout: Duration,
    tls: Option<ProbeTls>,
}

impl Probe {
    pub(super) fn new(check: Arc<Check>, target: Result<Target, String>, timeout: Duration) -> Self {
        Self { check, target, timeout, tls: None }
    }

    pub(super) async fn run(&mut self) -> CheckResult {
        let timeout = self.timeout;
        let outcome = match self.target.clone() {
            Ok(Target::Address { host, port }) => self.request(&host, port, None).await,
            Ok(Target::Loopback { netns, port }) => self.request("127.0.0.1", port, Some(netns)).await,
            Ok(Target::Task { process, exe }) => run_script(&self.check.check, process, exe, timeout).await,
            Err(reason) => Err(reason),
        };
        let Outcome { status, status_code, output } = outcome.unwrap_or_else(|reason| Outcome::new(CheckStatus::Critical, reason));
        CheckResult { status, output, status_code, at: clock::now() }
    }

    async fn request(&mut self, host: &str, port: u16, netns: Option<PathBuf>) -> Result<Outcome, String> {
        let (timeout, check, address) = (self.timeout, self.check.clone(), host_and_port(host, port.into()));
        let (check, deadline) = (&check.check, Instant::now() + timeout);
        let outcome = async {
            let mut request = http::CheckRequest::new(check, &address);
            for _ in 0..http::MAX_REQUESTS {
                let stream = match &netns {
                    Some(netns) => floe_services::connect::dial_in_netns(netns.clone(), port).await?,
                    None => TcpStream::connect(&address).await.map_err(|e| e.to_string())?,
                };
                let stream = match check.check_type.as_str() {
                    "http" if check.protocol == "https" => self.tls_connect(stream, host, "http/1.1").await?,
                    "http" => Box::new(stream),
                    "grpc" if check.grpc_use_tls => return grpc::call(self.tls_connect(stream, host, "h2").await?, check, &address).await,
                    "grpc" => return grpc::call(Box::new(stream), check, &address).await,
                    _ => return Ok(Outcome::new(CheckStatus::Passing, TCP_OK.to_owned())),
                };
                match request.send(stream, deadline).await? {
                    http::RequestOutcome::Done(outcome) => return Ok(outcome),
                    http::RequestOutcome::Redirect(next) => request = next,
                }
            }
            Err(format!("still redirected after {} requests", http::MAX_REQUESTS))
        };
        let outcome = tokio::time::timeout_at(deadline, outcome).await.map_err(|_| format!("{} {timeout:?}", Phrase::NoResponse))?;
        outcome.map_err(|reason| format!("{address}: {reason}"))
    }

    async fn tls_connect(&mut self, stream: TcpStream, host: &str, protocol: &'static str) -> Result<Box<dyn Connection>, String> {
        let (check, skip_verify) = (&self.check.check, self.check.check.tls_skip_verify);
        let tls = match self.tls.clone() {
            Some(tls) => tls,
            None => {
                let loaded = floe_node::spawn_blocking(move || ProbeTls::new(protocol, skip_verify)).await.map_err(|e| e.to_string())?;
                self.tls.insert(loaded.map_err(|e| e.to_string())?).clone()
            }
        };
        let name = if check.tls_server_name.is_empty() { host } else { &check.tls_server_name };
        match tls.connect(name, stream).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) if !skip_verify && error.to_string().contains("invalid peer certificate") => {
                Err(format!("{error}; set tls_server_name, or tls_skip_verify to accept any certificate"))
            }
            Err(error)
                if ["HandshakeFailure", "ProtocolVersion", "peer is incompatible"]
                    .iter()
                    .any(|reason| error.to_string().contains(reason)) =>
            {
                Err(format!(
                    "TLS handshake: {error}; the server must offer TLS 1.3, or TLS 1.2 with ECDHE and GCM or ChaCha20, not only CBC"
                ))
            }
            Err(error) => Err(format!("TLS handshake: {error}")),
        }
    }
}

/// Runs a script check. Exit code 0 passes, 1 is a warning, and anything else is critical.
async fn run_script(check: &ServiceCheck, process: Arc<TaskProcess>, exe: PathBuf, timeout: Duration) -> Result<Outcome, String> {
    let command = [std::slice::from_ref(&check.command), &check.args].concat();
    // Spawn the command as a separate async task, so that the helper process is reaped even if the check is cancelled.
    let result = floe_node::spawn(exec::run_with_timeout(process, command, exe, timeout)).await.map_err(|e| e.to_string())?;
    let (code, output) = result?;
    let code = code.ok_or_else(|| format!("killed after the timeout of {timeout:?}{output}"))?;
    let status = match code {
        0 => CheckStatus::Passing,
        1 => CheckStatus::Warning,
        _ => CheckStatus::Critical,
    };
    Ok(Outcome::new(status, format!("exit code {code}{output}")))
}
