//! Waits for the other initial servers, until this server either bootstraps the cluster or is admitted by a member.
//!
//! [`floe_control::bootstrap`] makes the decisions. This module polls the peers and responds to them on the RPC port.

use super::{AgentConfig, CERTIFICATE_LIFETIME, IdentityFile, PendingJoin, Record, name, now};
use anyhow::{Context, bail};
use bytes::Bytes;
use floe_api::rpc::{BOOTSTRAP, Standing};
use floe_control::{
    autopilot::even_voters_warning,
    bootstrap::{PeerStatus, Step, WaitReason, WaitingServer},
};
use floe_errors::Backoff;
use floe_pki::{
    AgentId, BootstrapSecret, Ca, Clock, ClusterId, Credentials, HostSecret, Keypair, Request, Role, Trust, unpinned_client_config,
};
use floe_rpc::{Acceptor, CallError, Channels, Security, read_body};
use floe_server::{
    Serving,
    rpc::{decrypt_response, encrypt_request, waiting_router},
    serve,
};
use http_body_util::Full;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::{sync::watch, time::Instant};

/// Delay between polling rounds.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a peer may take to respond.
const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// The initial and maximum interval between repeats of the same log message.
const LOG_BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(60));

/// The result of waiting.
pub(super) enum Outcome {
    /// This server bootstraps the cluster with these servers, including itself.
    Bootstrap(BTreeSet<AgentId>),
    /// `server` admits this server with `token`.
    Admitted { token: String, server: String },
    /// The cluster exists already, and this server joins it with its host secret.
    Enroll(HostSecret),
}

/// The state of a server that is waiting to bootstrap.
struct Bootstrapper<'a> {
    file: &'a IdentityFile,
    secret: BootstrapSecret,
    host_secret: Option<HostSecret>,
    state: watch::Sender<WaitingServer<AgentId>>,
    peers: Vec<String>,
    channels: Channels,
    reporter: StatusReporter<'a>,
}

/// Waits until this server may bootstrap a cluster or join one.
pub(super) async fn wait(
    config: &AgentConfig,
    file: &IdentityFile,
    key: &Keypair,
    record: &Record,
    pending: &PendingJoin<'_>,
) -> anyhow::Result<Outcome> {
    let expect = config.bootstrap_expect;
    let secret = config.bootstrap_secret.clone().with_context(|| {
        let file = Some(&config.file.server.bootstrap_secret_file).filter(|file| !file.is_empty());
        let found = file.map_or_else(String::new, |file| format!(" ({file} is missing or empty)"));
        format!(
            "bootstrap_expect is more than 1, but there is no bootstrap secret{found}: generate one (floe server bootstrap-secret) and \
             copy it to every initial server in a file of mode 0600 (server.bootstrap_secret_file); to join an existing cluster, use a \
             token (join_token_file)"
        )
    })?;
    let own_address = config.advertised(pending.rpc.address);
    let peers: Vec<String> = config.retry_join.iter().filter(|address| **address != own_address).cloned().collect();
    if peers.is_empty() {
        bail!("bootstrap_expect is {expect}, but server.retry_join names no other server: list all initial servers on each of them");
    }
    let supports = (!record.supports.is_empty()).then(|| record.supports.parse()).transpose().context("identity file")?;
    let (state, state_rx) = watch::channel(WaitingServer { id: key.id(), expect, supports });
    let serving = serve_while_waiting(config, key, pending, (secret.clone(), state_rx))?;
    // Report readiness now, because the other servers may only be started after this one.
    pending.wait_for(&format!("waiting to bootstrap a cluster of {expect} servers"))?;
    tracing::info!(server = %key.id(), servers = peers.join(", "), "waiting to bootstrap a cluster of {expect} servers");
    if let Some(warning) = even_voters_warning(usize::from(expect)) {
        tracing::warn!("bootstrap_expect: {warning}");
    }
    let channels = Channels::with_config(unpinned_client_config(&Clock::new(now)));
    let bootstrapper = Bootstrapper {
        file,
        secret,
        host_secret: config.host_secret.clone(),
        state,
        peers,
        channels,
        reporter: StatusReporter::new(pending),
    };
    let outcome = bootstrapper.run().await;
    serving.stop().await;
    outcome
}

/// Serves the RPC port while waiting. The certificate comes from a throwaway CA; it authenticates nothing and does not need to.
fn serve_while_waiting(
    config: &AgentConfig,
    key: &Keypair,
    pending: &PendingJoin<'_>,
    (secret, state_rx): (BootstrapSecret, watch::Receiver<WaitingServer<AgentId>>),
) -> anyhow::Result<Serving> {
    let ca = Ca::create(ClusterId::generate(), now(), CERTIFICATE_LIFETIME).context("issue a temporary certificate")?;
    let request = Request::verify(&key.request(&name(config)?)).context("issue a temporary certificate")?;
    let certificate = ca.issue(&request, Role::Server, now(), CERTIFICATE_LIFETIME).context("issue a temporary certificate")?;
    let trust = Trust::new(vec![ca.certificate().clone()])?;
    let credentials = Credentials::new(key.clone(), certificate, trust, Clock::new(now))?;
    let rpc = pending.rpc.share().context("share the RPC port")?;
    Ok(serve(rpc, waiting_router(secret, state_rx), Acceptor::new(Security::Tls(credentials))))
}

impl Bootstrapper<'_> {
    async fn run(mut self) -> anyhow::Result<Outcome> {
        loop {
            let state = self.state.borrow().clone();
            let responses = futures::future::join_all(self.peers.iter().map(|peer| self.query(peer, state.id))).await;
            let was_refused = responses.iter().any(|response| matches!(response, Ok((_, Standing::Refused { .. }))));
            if let Some(secret) = self.host_secret.take_if(|_| was_refused) {
                return Ok(Outcome::Enroll(secret));
            }
            let mut tokens = BTreeMap::new();
            let mut statuses = BTreeMap::new();
            for (address, response) in self.peers.iter().zip(responses) {
                statuses.insert(address.clone(), peer_status(address, response, &mut tokens)?);
            }
            match state.step(&statuses) {
                Step::Wait(reasons) => self.reporter.report(&reasons),
                Step::Support(first) => {
                    self.file.edit(|record| record.supports = first.to_string())?;
                    self.state.send_modify(|state| state.supports = Some(first));
                    continue;
                }
                Step::Bootstrap(initial_servers) => return Ok(Outcome::Bootstrap(initial_servers)),
                Step::Join(server) => {
                    let token = tokens.remove(&server).context("invariant: whoever is joined gave a token")?;
                    return Ok(Outcome::Admitted { token, server });
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Queries a peer's bootstrap status.
    async fn query(&self, address: &str, own_id: AgentId) -> Result<(AgentId, Standing), String> {
        let (challenge, message) = encrypt_request(&self.secret, own_id)?;
        let request = hyper::Request::post(self.channels.uri(address, BOOTSTRAP)).body(Full::new(Bytes::from(message)));
        let request = request.map_err(|e| format!("invalid address: {e}"))?;
        let response = self.channels.call(address, request, TIMEOUT).await.map_err(|error| match error {
            CallError::Connect { source, .. } => source.to_string(),
            other_error => other_error.to_string(),
        })?;
        let status = response.status();
        let body = read_body(response.into_body(), MAX_RESPONSE_BYTES, TIMEOUT).await.map_err(|e| e.to_string())?;
        if !status.is_success() {
            return Err(String::from_utf8_lossy(&body).into_owned());
        }
        decrypt_response(&self.secret, &challenge, &body)
    }
}

/// Converts a peer's response into a [`PeerStatus`], and stores any join token in `tokens`. A rejection is permanent, so it is an error.
fn peer_status(
    address: &str,
    response: Result<(AgentId, Standing), String>,
    tokens: &mut BTreeMap<String, String>,
) -> anyhow::Result<PeerStatus<AgentId>> {
    Ok(match response {
        Err(reason) => PeerStatus::Unreachable(reason),
        Ok((id, Standing::Waiting { expect, supports })) => match Some(supports).filter(|s| !s.is_empty()).map(|s| s.parse()).transpose() {
            Ok(supports) => PeerStatus::Waiting(WaitingServer { id, expect, supports }),
            Err(error) => PeerStatus::Unreachable(error.to_string()),
        },
        Ok((_, Standing::Member { token })) => {
            tokens.insert(address.to_owned(), token);
            PeerStatus::Member
        }
        Ok((_, Standing::NotNow { why: reason })) => {
            PeerStatus::Unreachable(format!("it is in a cluster and cannot admit this server right now: {reason}"))
        }
        Ok((_, Standing::Refused { why: reason })) => bail!("server {address} is in a cluster and rejected the join request: {reason}"),
    })
}

/// Reports what the server is waiting for: in the log on each change and then with exponential backoff, and to API callers at any time.
struct StatusReporter<'a> {
    pending: &'a PendingJoin<'a>,
    last: String,
    backoff: Backoff,
    next: Instant,
}

impl<'a> StatusReporter<'a> {
    fn new(pending: &'a PendingJoin<'a>) -> Self {
        Self { pending, last: String::new(), backoff: LOG_BACKOFF, next: Instant::now() }
    }

    fn report(&mut self, reasons: &[WaitReason<AgentId>]) {
        let text = describe(reasons);
        if text != self.last {
            self.backoff.reset();
            self.pending.report(format!("this server has not joined a cluster yet: {text}"));
        } else if Instant::now() < self.next {
            return;
        }
        let is_expected = reasons.iter().all(|o| matches!(o, WaitReason::Unreachable { .. } | WaitReason::Imminent { .. }));
        if is_expected {
            tracing::info!("{text}");
        } else {
            tracing::warn!("{text}");
        }
        self.last = text;
        self.next = Instant::now() + self.backoff.advance();
    }
}

fn describe(reasons: &[WaitReason<AgentId>]) -> String {
    let unreachable = reasons.iter().filter(|o| matches!(o, WaitReason::Unreachable { .. })).count();
    let list = reasons.iter().map(WaitReason::to_string).collect::<Vec<_>>().join("; ");
    match unreachable {
        0 => format!("waiting: {list}"),
        1 => format!("waiting for 1 more server: {list}"),
        n => format!("waiting for {n} more servers: {list}"),
    }
}
