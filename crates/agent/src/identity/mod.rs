//! This machine's cluster identity: its key, certificate and trusted CAs. Created or requested on the first start, and renewed before
//! expiry.
//!
//! A machine has one identity, whether it runs a server, a client or both. The first server creates the cluster CA; all other machines join
//! with a token or a host secret. Servers that bootstrap a cluster together first agree on which of them is the first.

mod bootstrap;
mod enroll;
mod file;
mod join;
mod recover;
mod renew;
pub mod reset;

use super::{config::AgentConfig, waiting::PendingJoin};
use anyhow::{Context, bail};
pub(super) use file::IdentityFile;
use file::Record;
use floe_model::Timestamp;
use floe_pki::{AgentId, Ca, Clock, ClusterId, Credentials, Keypair, Name, Request, Role};
use floe_server::{
    Server, Signers,
    rpc::{CA_LIFETIME, CERTIFICATE_LIFETIME},
};
pub use recover::RecoveredIdentity;
pub(super) use renew::{run_ca_sync, run_renewal};
use std::path::Path;

/// This machine's identity.
pub(super) struct Identity {
    pub(super) credentials: Credentials,
    /// The CA keys with which a server admits other machines. `None` on clients.
    pub(super) signers: Option<Signers>,
    /// Held while the certificate or the trusted CAs are replaced.
    update_lock: tokio::sync::Mutex<()>,
    pub(super) file: IdentityFile,
    /// Whether this machine bootstrapped the cluster.
    pub(super) is_first_server: bool,
    /// Server addresses from the join response.
    pub(super) servers: Vec<String>,
}

/// The current wall-clock time.
pub(super) fn now() -> Timestamp {
    Timestamp(floe_os::unix_nanos())
}

/// Loads this machine's identity, or creates one. Joining waits until a server is reachable.
pub(super) async fn open(config: &AgentConfig, data_dir: &Path, pending: &PendingJoin<'_>) -> anyhow::Result<Identity> {
    let file = IdentityFile::at(data_dir);
    let stored = file.load()?;
    let is_new = stored.as_ref().is_none_or(|record| record.certificate.is_empty());
    let (record, servers) = match stored {
        Some(record) if !is_new => (record, Vec::new()),
        partial => {
            // Checked before a join token is spent.
            if config.server {
                reject_foreign_log(&file)?;
            }
            let (record, servers) = create(config, &file, partial, pending).await?;
            file.save(&record)?;
            (record, servers)
        }
    };
    // Remove the rejoin marker, which has no effect once there is an identity.
    let _ = std::fs::remove_file(data_dir.join(reset::REJOIN_MARKER));
    if config.server && record.role()? == Role::Client {
        bail!(
            "this machine is a client of the cluster and cannot run a server with that identity: stop the agent, run \
             `floe operator reset -data-dir DIR`, and join with a token for a server (floe server token -server)"
        );
    }
    let context = || format!("identity file {}", file.path().display());
    let credentials = record.credentials(Clock::new(now)).with_context(context)?;
    let keys = record.ca_keys().with_context(context)?;
    let signers = (!keys.is_empty()).then(|| signers(keys, &file));
    if is_new && record.is_founder {
        tracing::info!(cluster = %credentials.me().cluster, server = %credentials.me().id, "bootstrapping a new cluster");
    }
    Ok(Identity { credentials, signers, update_lock: tokio::sync::Mutex::default(), is_first_server: record.is_founder, servers, file })
}

/// Wraps the CA keys so that each new key is persisted in the identity file before it is used.
fn signers(keys: Vec<Ca>, file: &IdentityFile) -> Signers {
    let file = file.clone();
    Signers::new(keys, move |ca| {
        let other = (ca.certificate().to_vec(), ca.key().to_vec());
        file.edit(|record| record.other_keys.push(other)).map_err(|e| format!("{e:#}"))
    })
}

async fn create(
    config: &AgentConfig,
    file: &IdentityFile,
    partial: Option<Record>,
    pending: &PendingJoin<'_>,
) -> anyhow::Result<(Record, Vec<String>)> {
    let load_key = || PartialIdentity::new(file, partial.clone());
    match &config.join_token {
        Some(token) => join::join(config, token, &load_key()?.key, &[], pending).await,
        None if config.server && config.bootstrap_expect > 1 => {
            let PartialIdentity { key, record } = load_key()?;
            match bootstrap::wait(config, file, &key, &record, pending).await? {
                bootstrap::Outcome::Bootstrap(initial_servers) => {
                    let initial_servers = initial_servers.iter().map(AgentId::to_string).collect();
                    Ok((Record { founders: initial_servers, ..create_cluster(config, &key)? }, Vec::new()))
                }
                bootstrap::Outcome::Admitted { token, server } => join::join(config, &token, &key, &[server], pending).await,
                bootstrap::Outcome::Enroll(secret) => enroll::join(config, &secret, &key, pending).await,
            }
        }
        None if !config.file.host_secret_file.is_empty() && (!config.server || !config.retry_join.is_empty()) => {
            let secret = config.host_secret.as_ref().with_context(|| {
                format!(
                    "this machine has not joined a cluster yet, and the host secret file {} is missing or empty: install its secret \
                     (floe cluster apply, or floe cluster secrets), or a join token",
                    config.file.host_secret_file
                )
            })?;
            enroll::join(config, secret, &load_key()?.key, pending).await
        }
        None if let Some(path) = &config.join_token_file => bail!(
            "this machine has not joined a cluster yet, and the join token file {} is missing or empty: create a token on a server (floe \
             server token{}) and put it there; to bootstrap a new cluster instead, remove join_token_file",
            path.display(),
            if config.server { " -server" } else { "" }
        ),
        None if config.server && config.retry_join.is_empty() => {
            reset::check_bootstrap_allowed(file)?;
            Ok((create_cluster(config, &Keypair::generate())?, Vec::new()))
        }
        None if config.server => bail!(
            "server.retry_join names servers to join, but there is no token: create one on one of them (floe server token) and set it here \
             (join_token_file, or -join-token-file); to bootstrap a new cluster, omit retry_join on the first start, or bootstrap all \
             servers together (bootstrap_expect)"
        ),
        None => bail!(
            "this machine has not joined a cluster yet: create a token on a server (floe server token -client) and set it here \
             (join_token_file, or -join-token-file)"
        ),
    }
}

/// The identity of a machine that has not joined yet. Its key is persisted before any other machine learns its ID.
struct PartialIdentity {
    key: Keypair,
    record: Record,
}

impl PartialIdentity {
    fn new(file: &IdentityFile, partial: Option<Record>) -> anyhow::Result<Self> {
        if let Some(record) = partial {
            let key = Keypair::from_pkcs8(&record.key).with_context(|| format!("identity file {}", file.path().display()))?;
            return Ok(Self { key, record });
        }
        let key = Keypair::generate();
        let record = Record { key: key.pkcs8().to_vec(), ..Record::default() };
        file.save(&record)?;
        Ok(Self { key, record })
    }
}

/// Rejects a Raft log without an identity, because it belongs to another server.
fn reject_foreign_log(file: &IdentityFile) -> anyhow::Result<()> {
    if file.path().with_file_name("server").join("raft.redb").exists() {
        bail!(
            "this data directory has a Raft log but no matching identity: restore the file {}; if the log was created with TLS off, start \
             with tls.rpc = false; otherwise stop the agent and run `floe operator reset -data-dir DIR`",
            file.path().display()
        );
    }
    Ok(())
}

/// Creates a new cluster CA and this machine's identity as its first server.
fn create_cluster(config: &AgentConfig, key: &Keypair) -> anyhow::Result<Record> {
    let ca = Ca::create(ClusterId::generate(), now(), CA_LIFETIME).context("create the cluster CA")?;
    let request = Request::verify(&key.request(&name(config)?)).context("issue this server's certificate")?;
    let certificate = ca.issue(&request, Role::Server, now(), CERTIFICATE_LIFETIME).context("issue this server's certificate")?;
    Ok(Record {
        key: key.pkcs8().to_vec(),
        certificate: certificate.to_vec(),
        authorities: vec![ca.certificate().to_vec()],
        authority_key: ca.key().to_vec(),
        is_founder: true,
        ..Record::default()
    })
}

impl Identity {
    /// Records the initial servers in the cluster state, if this server bootstrapped the cluster with others and has not done so yet.
    pub(super) async fn record_initial_servers(&self, server: &Server) -> anyhow::Result<()> {
        let initial_servers = self.file.load()?.map(|record| record.founders).unwrap_or_default();
        if initial_servers.is_empty() {
            return Ok(());
        }
        let context = "record the initial servers";
        server.begin_bootstrap(initial_servers).await.context(context)?;
        self.file.edit(|record| record.founders.clear()).context(context)
    }
}

fn name(config: &AgentConfig) -> anyhow::Result<Name> {
    config.name.parse().with_context(|| format!("name {:?} of this machine", config.name))
}

/// The validity period of the certificate in `data_dir`; `None` if the machine has not joined a cluster.
///
/// # Errors
/// When the identity file cannot be read.
pub fn certificate_validity(data_dir: &Path) -> anyhow::Result<Option<floe_pki::Validity>> {
    let record = IdentityFile::at(data_dir).load()?.filter(|record| !record.certificate.is_empty());
    record.map(|record| Ok(record.credentials(Clock::new(now))?.validity())).transpose()
}
