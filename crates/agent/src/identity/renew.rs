//! Keeps the identity current: renews the certificate daily, and tracks the cluster's CAs.

use super::{Identity, Record, now};
use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use floe_api::rpc::{self, AskAuthorities, AskAuthorityKey, Authorities, AuthorityKey, Renew, Renewed};
use floe_model::{Nanos, Timestamp};
use floe_pki::{Ca, CertificateDer, Clock, Credentials, Fingerprint, Request, Trust};
use floe_rpc::{Channels, Servers, read_body};
use floe_server::{Server, rpc::CERTIFICATE_LIFETIME};
use http_body_util::Full;
use serde::{Serialize, de::DeserializeOwned};
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

/// How often the renewal time is checked. This bounds how late a clock jump or a suspend is noticed.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum time between renewals. To a client whose clock is ahead, even a new certificate looks due.
const MIN_RENEWAL_INTERVAL: Nanos = Nanos::from_hours(1);
/// Delay before a failed CA sync is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long a server may take to respond.
const TIMEOUT: Duration = Duration::from_secs(15);
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// Renews the certificate whenever it is due, until `stop` is cancelled.
pub(crate) async fn run_renewal(identity: Arc<Identity>, servers: Servers, stop: CancellationToken) {
    let mut renewed_at = None::<Timestamp>;
    loop {
        let validity = identity.credentials.validity();
        // A server that renewed while its clock was ahead has a certificate that its peers do not accept yet.
        let is_due = now() >= validity.renew_early_at() || (identity.signers.is_some() && now() < validity.not_before);
        if is_due && renewed_at.is_none_or(|at| !(0..MIN_RENEWAL_INTERVAL.0).contains(&now().since(at).0)) {
            match renew(&identity, &servers).await {
                Ok(()) => {
                    renewed_at = Some(now());
                    tracing::info!(until = %identity.credentials.validity().not_after, "this machine's certificate is renewed");
                }
                Err(error) => tracing::warn!(error = format!("{error:#}"), "failed to renew this machine's certificate; retrying"),
            }
        }
        if stop.run_until_cancelled(tokio::time::sleep(floe_os::until_tick(CHECK_INTERVAL))).await.is_none() {
            return;
        }
    }
}

async fn renew(identity: &Identity, servers: &Servers) -> anyhow::Result<()> {
    let _guard = identity.update_lock.lock().await;
    let trusted: Vec<Vec<u8>> = identity.credentials.trust().certificates().iter().map(|der| der.to_vec()).collect();
    let certificate = next_certificate(identity, servers, &trusted).await?;
    install(identity, certificate, &trusted, |_| {})
}

/// Tracks the CAs that the servers announce, until `stop` is cancelled. `server` is the local server, if any, which also needs the CA keys.
pub(crate) async fn run_ca_sync(identity: Arc<Identity>, servers: Servers, server: Option<Server>, stop: CancellationToken) {
    let mut last_error = String::new();
    loop {
        let delay = match stop.run_until_cancelled(sync_cas(&identity, &servers, server.as_ref())).await {
            None => return,
            Some(Ok(delay)) => delay,
            Some(Err(error)) => {
                let text = format!("{error:#}");
                if text != last_error {
                    tracing::warn!(error = text, "failed to ask the servers for CA changes; retrying");
                }
                last_error = text;
                RETRY_INTERVAL
            }
        };
        if stop.run_until_cancelled(tokio::time::sleep(delay)).await.is_none() {
            return;
        }
    }
}

/// Reports the CAs that this agent trusts and adopts those in the response. Returns the delay until the next sync.
async fn sync_cas(identity: &Identity, servers: &Servers, server: Option<&Server>) -> anyhow::Result<Duration> {
    let credentials = &identity.credentials;
    let trusts = credentials.trust().certificates().iter().map(|der| Fingerprint::of(der).to_string()).collect();
    let request = AskAuthorities { trusts, signer: credentials.issuer().to_string() };
    let response: Authorities = call(servers, rpc::AUTHORITIES, &request).await?;
    let _guard = identity.update_lock.lock().await;
    let adopted_round = identity.file.load()?.map_or(0, |record| record.authorities_round);
    if response.round > 0 && response.round >= adopted_round {
        adopt(identity, servers, server, &response).await?;
    }
    Ok(Duration::from_millis(response.again_ms.max(100)))
}

/// Trusts exactly the given CAs, and ensures that the certificate is issued by the first.
async fn adopt(identity: &Identity, servers: &Servers, server: Option<&Server>, cas: &Authorities) -> anyhow::Result<()> {
    let credentials = &identity.credentials;
    let signer = cas.certificates.first().context("the servers returned no CA")?;
    if let Some(server) = server {
        for certificate in &cas.certificates {
            fetch_key(identity, servers.channels(), server, certificate).await?;
        }
    }
    let is_signed = credentials.issuer() == Fingerprint::of(signer);
    let trusted: Vec<Vec<u8>> = credentials.trust().certificates().iter().map(|der| der.to_vec()).collect();
    if is_signed && trusted == cas.certificates {
        return Ok(());
    }
    let certificate = match is_signed {
        true => CertificateDer::from(identity.file.load()?.context("the identity file is missing")?.certificate),
        false => next_certificate(identity, servers, &cas.certificates).await?,
    };
    if let Some(signers) = &identity.signers {
        signers.retire(&trusted, &cas.certificates);
    }
    install(identity, certificate, &cas.certificates, |record| record.authorities_round = cas.round)?;
    tracing::info!(signer = %credentials.issuer(), trusted = cas.certificates.len(), "updated this machine to the cluster's current \
        CAs");
    Ok(())
}

/// Gets a new certificate. A server issues its own with the first CA in `trusted`; a client requests one from a server.
async fn next_certificate(identity: &Identity, servers: &Servers, trusted: &[Vec<u8>]) -> anyhow::Result<CertificateDer<'static>> {
    let credentials = &identity.credentials;
    let me = credentials.me();
    let request = credentials.keypair().request(&me.name);
    let Some(signers) = &identity.signers else {
        let renewed: Renewed = call(servers, rpc::RENEW, &Renew { request }).await?;
        return Ok(CertificateDer::from(renewed.certificate));
    };
    let ca = trusted.first().and_then(|der| signers.find(der)).context("this server does not have the CA key")?;
    Ok(ca.issue(&Request::verify(&request)?, me.role, now(), CERTIFICATE_LIFETIME)?)
}

/// Replaces the certificate and the trusted CAs if they are consistent, first on disk and then in memory.
fn install(
    identity: &Identity,
    certificate: CertificateDer<'static>,
    trusted: &[Vec<u8>],
    edit: impl FnOnce(&mut Record),
) -> anyhow::Result<()> {
    let credentials = &identity.credentials;
    let trust = || Trust::new(trusted.iter().map(|der| CertificateDer::from(der.clone())).collect());
    // Validate first, so that an inconsistent identity never reaches the disk.
    Credentials::new(credentials.keypair().clone(), certificate.clone(), trust()?, Clock::new(now))?;
    identity.file.edit(|record| {
        record.certificate = certificate.to_vec();
        record.authorities = trusted.to_vec();
        if let Some(signers) = &identity.signers {
            record.set_ca_keys(&signers.all());
        }
        edit(record);
    })?;
    Ok(credentials.replace(certificate, trust()?)?)
}

/// Fetches a CA key from another server, unless this server already has it.
async fn fetch_key(identity: &Identity, channels: &Channels, server: &Server, certificate: &[u8]) -> anyhow::Result<()> {
    let Some(signers) = identity.signers.as_ref().filter(|signers| signers.find(certificate).is_none()) else { return Ok(()) };
    let consensus = server.consensus();
    let mut reason = "there is no other server".to_owned();
    for other in consensus.members().into_iter().filter(|member| member.id != *consensus.id()) {
        let request = AskAuthorityKey { certificate: certificate.to_vec() };
        match post::<_, AuthorityKey>(channels, &other.address.rpc, rpc::AUTHORITY_KEY, &request).await {
            Ok(response) => return signers.add(Ca::from_parts(certificate, &response.key)?).map_err(anyhow::Error::msg),
            Err(error) => reason = format!("{error:#}"),
        }
    }
    bail!("no server provided the key of CA {}: {reason}", Fingerprint::of(certificate))
}

/// Calls the preferred server, and marks it as failed on error.
async fn call<A: DeserializeOwned>(servers: &Servers, path: &str, payload: &impl Serialize) -> anyhow::Result<A> {
    let server = servers.first().context("this agent has no known servers")?;
    post(servers.channels(), &server, path, payload).await.inspect_err(|_| servers.mark_failed(&server))
}

async fn post<Q: Serialize, A: DeserializeOwned>(channels: &Channels, server: &str, path: &str, payload: &Q) -> anyhow::Result<A> {
    let body = Bytes::from(rmp_serde::to_vec_named(payload)?);
    let request = hyper::Request::post(channels.uri(server, path)).body(Full::new(body))?;
    let response = channels.call(server, request, TIMEOUT).await.map_err(|e| anyhow!("{e}"))?;
    let status = response.status();
    let body = read_body(response.into_body(), MAX_RESPONSE_BYTES, TIMEOUT).await?;
    if !status.is_success() {
        bail!("server {server} refused: {}", String::from_utf8_lossy(&body));
    }
    Ok(floe_model::msgpack::from_slice(&body)?)
}
