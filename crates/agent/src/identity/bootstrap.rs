//! Waits for the other initial servers, until this server either bootstraps the cluster or is admitted by a member.
//!
//! [`floe_control::bootstrap`] makes the decisions. This module polls the peers and responds to them on the RPC port.

use super::{AgentConfig, CERTIFICATE_LIFETIME, IdentityFile, Meanwhile, Record, name, now};
use anyhow::{Context, bail};
use bytes::Bytes;
use floe_api::rpc::{BOOTSTRAP, Standing};
use floe_control::{
    autopilot::warn_of_even,
    bootstrap::{Founder, Obstacle, Seen, Step},
};
use floe_pki::{
    AgentId, Authority, BootstrapSecret, Clock, ClusterId, Credentials, HostSecret, Keypair, Request, Role, Trust, unpinned_client_config,
};
use floe_rpc::{Acceptor, CallError, Channels, Security, read_body};
use floe_server::{
    Serving,
    rpc::{open_answer, seal_question, waiting_router},
    serve,
};
use http_body_util::Full;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::{sync::watch, time::Instant};

/// Delay between polling rounds.
const PAUSE: Duration = Duration::from_millis(500);
/// How long a peer may take to respond.
const ANSWER: Duration = Duration::from_secs(5);
const MAX_ANSWER_BYTES: usize = 64 << 10;
/// The initial and maximum interval between repeats of the same log message.
const SAY_AGAIN: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(60));

/// The result of waiting.
pub(super) enum Outcome {
    /// This server bootstraps the cluster with these servers, including itself.
    First(BTreeSet<AgentId>),
    /// `server` admits this server with `token`.
    LetIn { token: String, server: String },
    /// The cluster exists already, and this server joins it with its host secret.
    Enroll(HostSecret),
}

/// The state of a server that is waiting to bootstrap.
struct Waiting<'a> {
    file: &'a IdentityFile,
    secret: BootstrapSecret,
    host_secret: Option<HostSecret>,
    own: watch::Sender<Founder<AgentId>>,
    others: Vec<String>,
    channels: Channels,
    notice: Notice<'a>,
}

/// Waits until this server may bootstrap a cluster or join one.
pub(super) async fn wait(
    config: &AgentConfig,
    file: &IdentityFile,
    key: &Keypair,
    record: &Record,
    meanwhile: &Meanwhile<'_>,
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
    let own_address = config.advertised(meanwhile.rpc.address);
    let others: Vec<String> = config.retry_join.iter().filter(|address| **address != own_address).cloned().collect();
    if others.is_empty() {
        bail!("bootstrap_expect is {expect}, but server.retry_join names no other server: list all initial servers on each of them");
    }
    let supports = (!record.supports.is_empty()).then(|| record.supports.parse()).transpose().context("identity file")?;
    let (own, told) = watch::channel(Founder { id: key.id(), expect, supports });
    let serving = serve_meanwhile(config, key, meanwhile, (secret.clone(), told))?;
    // Report readiness now, because the other servers may only be started after this one.
    meanwhile.wait_for(&format!("waiting to bootstrap a cluster of {expect} servers"))?;
    tracing::info!(server = %key.id(), servers = others.join(", "), "waiting to bootstrap a cluster of {expect} servers");
    if let Some(warning) = warn_of_even(usize::from(expect)) {
        tracing::warn!("bootstrap_expect: {warning}");
    }
    let channels = Channels::with_config(unpinned_client_config(&Clock::new(now)));
    let waiting = Waiting { file, secret, host_secret: config.host_secret.clone(), own, others, channels, notice: Notice::new(meanwhile) };
    let outcome = waiting.run().await;
    serving.stop().await;
    outcome
}

/// Serves the RPC port while waiting. The certificate comes from a throwaway CA; it authenticates nothing and does not need to.
fn serve_meanwhile(
    config: &AgentConfig,
    key: &Keypair,
    meanwhile: &Meanwhile<'_>,
    (secret, told): (BootstrapSecret, watch::Receiver<Founder<AgentId>>),
) -> anyhow::Result<Serving> {
    let authority = Authority::create(ClusterId::draw(), now(), CERTIFICATE_LIFETIME).context("issue a temporary certificate")?;
    let request = Request::verify(&key.request(&name(config)?)).context("issue a temporary certificate")?;
    let certificate = authority.issue(&request, Role::Server, now(), CERTIFICATE_LIFETIME).context("issue a temporary certificate")?;
    let trust = Trust::new(vec![authority.certificate().clone()])?;
    let credentials = Credentials::new(key.clone(), certificate, trust, Clock::new(now))?;
    let rpc = meanwhile.rpc.share().context("share the RPC port")?;
    Ok(serve(rpc, waiting_router(secret, told), Acceptor::new(Security::Tls(credentials))))
}

impl Waiting<'_> {
    async fn run(mut self) -> anyhow::Result<Outcome> {
        loop {
            let own = self.own.borrow().clone();
            let answers = futures::future::join_all(self.others.iter().map(|other| self.ask(other, own.id))).await;
            let is_too_late = answers.iter().any(|answer| matches!(answer, Ok((_, Standing::Refused { .. }))));
            if let Some(secret) = self.host_secret.take_if(|_| is_too_late) {
                return Ok(Outcome::Enroll(secret));
            }
            let mut tokens = BTreeMap::new();
            let mut seen = BTreeMap::new();
            for (address, answer) in self.others.iter().zip(answers) {
                seen.insert(address.clone(), interpret(address, answer, &mut tokens)?);
            }
            match own.step(&seen) {
                Step::Wait(obstacles) => self.notice.tell(&obstacles),
                Step::Support(first) => {
                    self.file.edit(|record| record.supports = first.to_string())?;
                    self.own.send_modify(|own| own.supports = Some(first));
                    continue;
                }
                Step::Begin(founders) => return Ok(Outcome::First(founders)),
                Step::Join(server) => {
                    let token = tokens.remove(&server).context("invariant: whoever is joined gave a token")?;
                    return Ok(Outcome::LetIn { token, server });
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Queries a peer's bootstrap status.
    async fn ask(&self, address: &str, own: AgentId) -> Result<(AgentId, Standing), String> {
        let (question, message) = seal_question(&self.secret, own)?;
        let request = hyper::Request::post(self.channels.uri(address, BOOTSTRAP)).body(Full::new(Bytes::from(message)));
        let request = request.map_err(|e| format!("invalid address: {e}"))?;
        let response = self.channels.call(address, request, ANSWER).await.map_err(|error| match error {
            CallError::Connect { source, .. } => source.to_string(),
            other => other.to_string(),
        })?;
        let status = response.status();
        let body = read_body(response.into_body(), MAX_ANSWER_BYTES, ANSWER).await.map_err(|e| e.to_string())?;
        if !status.is_success() {
            return Err(String::from_utf8_lossy(&body).into_owned());
        }
        open_answer(&self.secret, &question, &body)
    }
}

/// Converts a peer's response into an observation. A rejection is permanent, so it is an error.
fn interpret(
    address: &str,
    answer: Result<(AgentId, Standing), String>,
    tokens: &mut BTreeMap<String, String>,
) -> anyhow::Result<Seen<AgentId>> {
    Ok(match answer {
        Err(why) => Seen::Nothing(why),
        Ok((id, Standing::Waiting { expect, supports })) => match Some(supports).filter(|s| !s.is_empty()).map(|s| s.parse()).transpose() {
            Ok(supports) => Seen::Waiting(Founder { id, expect, supports }),
            Err(error) => Seen::Nothing(error.to_string()),
        },
        Ok((_, Standing::Member { token })) => {
            tokens.insert(address.to_owned(), token);
            Seen::Member
        }
        Ok((_, Standing::NotNow { why })) => Seen::Nothing(format!("it is in a cluster and cannot admit this server right now: {why}")),
        Ok((_, Standing::Refused { why })) => bail!("server {address} is in a cluster and rejected the join request: {why}"),
    })
}

/// Reports what the server is waiting for: in the log on each change and then with exponential backoff, and to API callers at any time.
struct Notice<'a> {
    meanwhile: &'a Meanwhile<'a>,
    last: String,
    pause: Duration,
    next: Instant,
}

impl<'a> Notice<'a> {
    fn new(meanwhile: &'a Meanwhile<'a>) -> Self {
        Self { meanwhile, last: String::new(), pause: SAY_AGAIN.0, next: Instant::now() }
    }

    fn tell(&mut self, obstacles: &[Obstacle<AgentId>]) {
        let text = words(obstacles);
        if text != self.last {
            self.pause = SAY_AGAIN.0;
            self.meanwhile.say(format!("this server has not joined a cluster yet: {text}"));
        } else if Instant::now() < self.next {
            return;
        }
        let is_patient = obstacles.iter().all(|o| matches!(o, Obstacle::Silent { .. } | Obstacle::First { .. }));
        if is_patient {
            tracing::info!("{text}");
        } else {
            tracing::warn!("{text}");
        }
        self.last = text;
        self.next = Instant::now() + self.pause;
        self.pause = (self.pause * 2).min(SAY_AGAIN.1);
    }
}

fn words(obstacles: &[Obstacle<AgentId>]) -> String {
    let silent = obstacles.iter().filter(|o| matches!(o, Obstacle::Silent { .. })).count();
    let list = obstacles.iter().map(Obstacle::to_string).collect::<Vec<_>>().join("; ");
    match silent {
        0 => format!("waiting: {list}"),
        1 => format!("waiting for 1 more server: {list}"),
        n => format!("waiting for {n} more servers: {list}"),
    }
}
