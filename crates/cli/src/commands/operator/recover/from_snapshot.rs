//! Recovery when no server is left: rebuilds the initial server of a cluster from a snapshot.
//!
//! A snapshot holds the CA key, encrypted with a root key that the configured key-encryption keys decrypt. Clients therefore accept the new
//! server as part of the old cluster: they reconnect automatically, and their tasks are unaffected. All state is restored before the agent
//! starts, because clients would stop their tasks if they found a server without their jobs. As after any recovery, the Raft cluster is a
//! new one, and the old cluster's servers are refused.
//!
//! The Raft log is written first and the identity last. An interrupted run therefore leaves a log without an identity, which both the agent
//! and the next run refuse.

use crate::{
    agent::{AgentConfig, RecoveredIdentity},
    args::{AgentArgs, RecoverArgs},
    commands::operator::snapshot::decode_verified,
    files::read_bounded,
    output,
};
use anyhow::{Context, bail};
use floe_consensus::{Config, Consensus, DataDir, ServerAddress, ServerId};
use floe_keyring::Keks;
use floe_pki::{Ca, Fingerprint};
use floe_state::{
    Command, Outcome, State,
    archive::{Archive, MAX_ARCHIVE_BYTES},
    keyring::{EncryptedCa, ca_key_context},
};
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::ExitCode,
};

const NO_CA_KEY: &str = "it does not hold the CA key, because the cluster had no keyring. Start a new cluster (on a server that was reset, first run \
    `floe operator reset -data-dir DIR -new-cluster -confirm`), run `floe operator snapshot restore FILE`, and revoke the old nodes. Then reset the \
    other machines and let them join";

pub(super) async fn command(args: &RecoverArgs, file: &Path) -> anyhow::Result<ExitCode> {
    let config = AgentConfig::load(&AgentArgs { config: args.config.clone(), ..AgentArgs::default() })?;
    let data_dir = empty_data_dir(&config)?;
    let bytes = read_bounded(file, MAX_ARCHIVE_BYTES).with_context(|| format!("read {}", file.display()))?;
    let archive = decode_verified(&bytes).with_context(|| file.display().to_string())?;
    let cas = ca_keys(&config, &data_dir, &archive).await.context("recover from the snapshot")?;
    show(&archive, &cas, &data_dir);
    let now = floe_model::Timestamp(output::now_nanos());
    if let Some(tokens) = floe_server::restored_tokens_warning(&State::default(), &archive.state, now) {
        output::warning(&tokens);
    }
    if !args.confirm {
        output::line("Nothing was changed. To do it, run the same command with -confirm.");
        return Ok(ExitCode::SUCCESS);
    }
    let identity = RecoveredIdentity::new(&config, &data_dir, cas)?;
    let recovery = async {
        create_log(&config, &data_dir, &identity, bytes, &refused_ids(&archive)).await?;
        identity.save()
    };
    recovery
        .await
        .with_context(|| format!("recovery failed; run `floe operator reset -data-dir {} -confirm` and try again", data_dir.display()))?;
    output::line(format!(
        "Done: this is server {} now, the only one. Start its agent; clients find it at the addresses that they have in client.servers. Then let \
         other servers join, with tokens (floe server token -server).",
        identity.id()
    ));
    Ok(ExitCode::SUCCESS)
}

/// Returns the configured data directory, and fails if it holds agent state. It may hold host volumes.
fn empty_data_dir(config: &AgentConfig) -> anyhow::Result<PathBuf> {
    if !config.server || !config.tls {
        bail!(
            "the configuration is not that of a server with TLS: enable the server part (server {{ enabled = true }}), and leave out tls.rpc = false"
        );
    }
    let data_dir = config.data_dir.clone().context("the configuration names no data_dir")?;
    let is_used = ["identity", "server", "client/state.redb"].iter().any(|name| data_dir.join(name).exists());
    if is_used {
        bail!(
            "the data directory {} is not empty. If its Raft log is intact, recover from that instead, with `floe operator recover -data-dir DIR`. \
             Otherwise run `floe operator reset -data-dir {}` first",
            data_dir.display(),
            data_dir.display()
        );
    }
    Ok(data_dir)
}

/// Returns the CA keys from the snapshot. A cluster without a keyring stores them only in its servers' identity files, so they are then
/// read from the identity that `floe operator reset` moved aside.
async fn ca_keys(config: &AgentConfig, data_dir: &Path, archive: &Archive) -> anyhow::Result<Vec<Ca>> {
    if archive.metadata.redacted {
        bail!("it is redacted and holds no keys; use the original snapshot");
    }
    if archive.state.encrypted_cas().next().is_none() {
        return crate::agent::reset::former_ca_keys(data_dir, &archive.metadata.servers).context(NO_CA_KEY);
    }
    let keks = config.open_keks(data_dir)?.context(
        "the configuration has no keyring block: add the key-encryption keys that decrypt the snapshot's root keys \
         (floe operator snapshot inspect lists them)",
    )?;
    decrypt_cas(archive, &keks).await
}

/// Decrypts the CAs in the snapshot, signing CA first.
async fn decrypt_cas(archive: &Archive, keks: &Keks) -> anyhow::Result<Vec<Ca>> {
    let mut cas = Vec::new();
    for encrypted in encrypted_cas(&archive.state)? {
        cas.push(decrypt_ca(&archive.state, &encrypted, keks).await?);
    }
    Ok(cas)
}

/// Returns the encrypted CAs, signing CA first. Omits a CA whose key is not encrypted yet, but fails if that is the signing CA.
fn encrypted_cas(state: &State) -> anyhow::Result<Vec<EncryptedCa>> {
    let found: Vec<EncryptedCa> = match state.ca_state() {
        None => state.encrypted_cas().map(|encrypted| (**encrypted).clone()).collect(),
        Some(known) => {
            let trusted = known.trusted();
            let missing = |der: &&&[u8]| state.encrypted_ca(der).is_none();
            if let Some(signer) = trusted.first().filter(missing) {
                bail!("it does not hold the key of CA {}, which signs; take a later one", Fingerprint::of(signer));
            }
            trusted.into_iter().filter_map(|der| state.encrypted_ca(der)).map(|encrypted| (**encrypted).clone()).collect()
        }
    };
    if found.is_empty() {
        bail!(NO_CA_KEY);
    }
    Ok(found)
}

async fn decrypt_ca(state: &State, encrypted: &EncryptedCa, keks: &Keks) -> anyhow::Result<Ca> {
    let id = &encrypted.key.key;
    let row = state.root_key(id).with_context(|| format!("root key {id}, which encrypts the CA key, is not in it"))?;
    let root = keks.unwrap(id, &row.wraps).await?;
    let key = root.decrypt(&ca_key_context(&encrypted.certificate), &encrypted.key).context("decrypt the CA key")?;
    Ok(Ca::from_parts(&encrypted.certificate, &key)?)
}

fn show(archive: &Archive, cas: &[Ca], data_dir: &Path) {
    let m = &archive.metadata;
    let fingerprints = cas.iter().map(|ca| ca.fingerprint().to_string()).collect::<Vec<_>>().join(", ");
    output::line(format!(
        "The snapshot is of cluster {}, from {}, index {}. The key of CA {fingerprints} is available.\n\n{} becomes the data directory of the only \
         server of the recovered cluster. Changes made after the snapshot are lost. Clients reconnect by themselves if this server has an address \
         that they know (client.servers), and stop allocations that are not in the snapshot.\n",
        m.cluster_id,
        output::timestamp(m.created.0),
        m.index,
        data_dir.display()
    ));
    if !m.servers.is_empty() {
        output::line(format!(
            "Removed permanently: the old servers {}, and all that joined after the snapshot was made. Make sure that they are stopped, and run \
             `floe operator reset -data-dir DIR` on each before it starts again: otherwise clients could connect to them.\n",
            m.servers.join(", ")
        ));
    }
}

/// The IDs to refuse after recovery: the old servers listed in the snapshot, and the old Raft cluster ID, which covers servers that joined
/// after the snapshot.
fn refused_ids(archive: &Archive) -> Vec<String> {
    let metadata = &archive.metadata;
    metadata.servers.iter().chain(std::iter::once(&metadata.cluster_id)).cloned().collect()
}

/// Creates the Raft log of a single-server cluster with the restored state, without opening a port.
async fn create_log(
    config: &AgentConfig,
    data_dir: &Path,
    identity: &RecoveredIdentity,
    bytes: Vec<u8>,
    refused_ids: &[String],
) -> anyhow::Result<()> {
    let dir = DataDir::open(data_dir)?;
    let rpc = config.advertised(SocketAddr::new(config.bind, config.rpc_port));
    let address = ServerAddress::new(config.name.clone(), rpc);
    let consensus = Consensus::open(Config::single(ServerId::from(identity.id().to_string()), dir, address)).await?;
    let result = restore(&consensus, bytes, refused_ids).await;
    consensus.shutdown().await;
    result
}

async fn restore(consensus: &Consensus, bytes: Vec<u8>, refused_ids: &[String]) -> anyhow::Result<()> {
    // This state is new, so only the snapshot has tokens.
    floe_server::restore(consensus, bytes.into(), floe_server::RestoreOptions { force: false, revives_tokens: true }).await?;
    for id in refused_ids {
        let outcome = consensus.propose(Command::RefuseAgent { id: id.clone() }).await?.outcome;
        if let Outcome::Refused(reason) = outcome {
            bail!("refuse {id} of the old cluster: {reason}");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::keyring::{KeyId, Sealed, Wrapped};
    use floe_state::{
        Entry, Stamp,
        keyring::{Activation, KeyringChange, NewKey},
    };

    fn apply(state: &mut State, command: Command) {
        let applied = state.apply(state.log_index() + 1, &Entry { stamp: Stamp::default(), command });
        assert_eq!(applied.outcome, Outcome::Done);
    }

    fn change(state: &mut State, change: KeyringChange) {
        apply(state, Command::Keyring(Box::new(change)));
    }

    fn store_encrypted_ca(state: &mut State, certificate: &[u8]) {
        let key = Sealed { key: KeyId::from("k"), nonce: vec![1], bytes: vec![1] };
        change(state, KeyringChange::SealAuthority(EncryptedCa { certificate: certificate.to_vec(), key }));
    }

    fn certificates(state: &State) -> Vec<Vec<u8>> {
        encrypted_cas(state).unwrap().into_iter().map(|encrypted| encrypted.certificate).collect()
    }

    #[test]
    fn signing_ca_is_first_in_every_rotation_step() {
        let mut state = State::default();
        let wraps = vec![Wrapped { kek: "a".to_owned(), bytes: vec![1] }];
        change(&mut state, KeyringChange::Put(NewKey { id: KeyId::from("k"), wraps, after: None, activation: Activation::Now }));
        assert!(encrypted_cas(&state).unwrap_err().to_string().contains("does not hold the CA key"));
        store_encrypted_ca(&mut state, b"old");
        assert_eq!(certificates(&state), [b"old".to_vec()]);
        apply(&mut state, Command::BeginRotation { present: b"old".to_vec(), next: b"new".to_vec() });
        assert_eq!(certificates(&state), [b"old".to_vec()], "the next CA is not encrypted yet, and does not sign");
        let mut without_new_key = state.clone();
        store_encrypted_ca(&mut state, b"new");
        assert_eq!(certificates(&state), [b"old".to_vec(), b"new".to_vec()]);
        for state in [&mut state, &mut without_new_key] {
            let round = state.ca_state().unwrap().round;
            apply(state, Command::AdvanceRotation { round });
        }
        assert_eq!(certificates(&state), [b"new".to_vec(), b"old".to_vec()]);
        assert!(encrypted_cas(&without_new_key).unwrap_err().to_string().contains("which signs; take a later one"));
    }
}
