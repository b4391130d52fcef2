//! Recovery when no server is left: rebuilds the initial server of a cluster from a snapshot.
//!
//! A snapshot holds the CA key, encrypted with a root key that the configured key-encryption keys decrypt. Clients therefore accept the new
//! server as part of the old cluster: they reconnect automatically, and their tasks are unaffected. All state is restored before the agent
//! starts, because clients would stop their tasks if they found a server without their jobs. As after any recovery, the Raft cluster is a
//! new one, and the old cluster's servers are refused.
//!
//! The log is written first and the identity last, so both the agent and the next run refuse what an interrupted run leaves behind.

use crate::{
    agent::{AgentConfig, Heir},
    args::{AgentArgs, RecoverArgs},
    commands::operator::snapshot::whole,
    files::read_bounded,
    output,
};
use anyhow::{Context, bail};
use floe_consensus::{Config, Consensus, DataFolder, ServerAddress, ServerId};
use floe_keyring::Keks;
use floe_pki::{Authority, Fingerprint};
use floe_state::{
    Command, Outcome, State,
    archive::{Archive, MAX_ARCHIVE_BYTES},
    keyring::{SealedAuthority, authority_context},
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
    let data = empty_folder(&config)?;
    let bytes = read_bounded(file, MAX_ARCHIVE_BYTES).with_context(|| format!("read {}", file.display()))?;
    let archive = whole(&bytes).with_context(|| file.display().to_string())?;
    let authorities = ca_keys(&config, &data, &archive).await.context("recover from the snapshot")?;
    show(&archive, &authorities, &data);
    let now = floe_model::Timestamp(output::now_nanos());
    if let Some(tokens) = floe_server::restored_tokens_warning(&State::default(), &archive.state, now) {
        output::warning(&tokens);
    }
    if !args.confirm {
        output::line("Nothing was changed. To do it, run the same command with -confirm.");
        return Ok(ExitCode::SUCCESS);
    }
    let heir = Heir::new(&config, &data, authorities)?;
    let made = async {
        fill(&config, &data, &heir, bytes, &given_up(&archive)).await?;
        heir.save()
    };
    made.await
        .with_context(|| format!("recovery failed; run `floe operator reset -data-dir {} -confirm` and try again", data.display()))?;
    output::line(format!(
        "Done: this is server {} now, the only one. Start its agent; clients find it at the addresses that they have in client.servers. Then let \
         other servers join, with tokens (floe server token -server).",
        heir.id()
    ));
    Ok(ExitCode::SUCCESS)
}

/// The configured data directory. It may hold host volumes, but no agent state.
fn empty_folder(config: &AgentConfig) -> anyhow::Result<PathBuf> {
    if !config.server || !config.tls {
        bail!(
            "the configuration is not that of a server with TLS: enable the server part (server {{ enabled = true }}), and leave out tls.rpc = false"
        );
    }
    let data = config.data_dir.clone().context("the configuration names no data_dir")?;
    let is_used = ["identity", "server", "client/state.redb"].iter().any(|name| data.join(name).exists());
    if is_used {
        bail!(
            "the data directory {} is not empty. If its Raft log is intact, recover from that instead, with `floe operator recover -data-dir DIR`. \
             Otherwise run `floe operator reset -data-dir {}` first",
            data.display(),
            data.display()
        );
    }
    Ok(data)
}

/// The CA keys from the snapshot. A cluster without a keyring has them only in its servers' identity files.
async fn ca_keys(config: &AgentConfig, data: &Path, archive: &Archive) -> anyhow::Result<Vec<Authority>> {
    if archive.metadata.redacted {
        bail!("it is redacted and holds no keys; use the original snapshot");
    }
    if archive.state.sealed_authorities().next().is_none() {
        return crate::agent::reset::former_ca_keys(data, &archive.metadata.servers).context(NO_CA_KEY);
    }
    let keks = config.open_keks(data)?.context(
        "the configuration has no keyring block: add the key-encryption keys that decrypt the snapshot's root keys \
         (floe operator snapshot inspect lists them)",
    )?;
    open(archive, &keks).await
}

/// Decrypts the CAs in the snapshot, signing CA first.
async fn open(archive: &Archive, keks: &Keks) -> anyhow::Result<Vec<Authority>> {
    let mut authorities = Vec::new();
    for sealed in in_order(&archive.state)? {
        authorities.push(open_authority(&archive.state, &sealed, keks).await?);
    }
    Ok(authorities)
}

/// The encrypted CAs, signing CA first. A CA whose key is not encrypted yet is omitted, unless it is the signing CA, which is an error.
fn in_order(state: &State) -> anyhow::Result<Vec<SealedAuthority>> {
    let found: Vec<SealedAuthority> = match state.authorities() {
        None => state.sealed_authorities().map(|sealed| (**sealed).clone()).collect(),
        Some(known) => {
            let trusted = known.trusted();
            let missing = |der: &&&[u8]| state.sealed_authority(der).is_none();
            if let Some(signer) = trusted.first().filter(missing) {
                bail!("it does not hold the key of CA {}, which signs; take a later one", Fingerprint::of(signer));
            }
            trusted.into_iter().filter_map(|der| state.sealed_authority(der)).map(|sealed| (**sealed).clone()).collect()
        }
    };
    if found.is_empty() {
        bail!(NO_CA_KEY);
    }
    Ok(found)
}

async fn open_authority(state: &State, sealed: &SealedAuthority, keks: &Keks) -> anyhow::Result<Authority> {
    let id = &sealed.key.key;
    let row = state.root_key(id).with_context(|| format!("root key {id}, which encrypts the CA key, is not in it"))?;
    let root = keks.unwrap(id, &row.wraps).await?;
    let key = root.open(&authority_context(&sealed.certificate), &sealed.key).context("decrypt the CA key")?;
    Ok(Authority::from_parts(&sealed.certificate, &key)?)
}

fn show(archive: &Archive, authorities: &[Authority], data: &Path) {
    let m = &archive.metadata;
    let all = authorities.iter().map(|authority| authority.fingerprint().to_string()).collect::<Vec<_>>().join(", ");
    output::line(format!(
        "The snapshot is of cluster {}, from {}, index {}. The key of CA {all} is available.\n\n{} becomes the data directory of the only \
         server of the recovered cluster. Changes made after the snapshot are lost. Clients reconnect by themselves if this server has an address \
         that they know (client.servers), and stop allocations that are not in the snapshot.\n",
        m.cluster_id,
        output::moment(m.created.0),
        m.index,
        data.display()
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
fn given_up(archive: &Archive) -> Vec<String> {
    let metadata = &archive.metadata;
    metadata.servers.iter().chain(std::iter::once(&metadata.cluster_id)).cloned().collect()
}

/// Creates the Raft log of a single-server cluster with the restored state, without opening a port.
async fn fill(config: &AgentConfig, data: &Path, heir: &Heir, bytes: Vec<u8>, given_up: &[String]) -> anyhow::Result<()> {
    let folder = DataFolder::open(data)?;
    let rpc = config.advertised(SocketAddr::new(config.bind, config.rpc_port));
    let address = ServerAddress::new(config.name.clone(), rpc);
    let consensus = Consensus::open(Config::single(ServerId::from(heir.id().to_string()), folder, address)).await?;
    let filled = restore(&consensus, bytes, given_up).await;
    consensus.shutdown().await;
    filled
}

async fn restore(consensus: &Consensus, bytes: Vec<u8>, given_up: &[String]) -> anyhow::Result<()> {
    floe_server::restore(consensus, bytes.into(), false).await?;
    for id in given_up {
        let outcome = consensus.propose(Command::RefuseAgent { id: id.clone() }).await?.outcome;
        if let Outcome::Refused(why) = outcome {
            bail!("refuse {id} of the old cluster: {why}");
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

    fn run(state: &mut State, command: Command) {
        let applied = state.apply(state.log_index() + 1, &Entry { stamp: Stamp::default(), command });
        assert_eq!(applied.outcome, Outcome::Done);
    }

    fn change(state: &mut State, change: KeyringChange) {
        run(state, Command::Keyring(Box::new(change)));
    }

    fn seal(state: &mut State, certificate: &[u8]) {
        let key = Sealed { key: KeyId::from("k"), nonce: vec![1], bytes: vec![1] };
        change(state, KeyringChange::SealAuthority(SealedAuthority { certificate: certificate.to_vec(), key }));
    }

    fn certificates(state: &State) -> Vec<Vec<u8>> {
        in_order(state).unwrap().into_iter().map(|sealed| sealed.certificate).collect()
    }

    #[test]
    fn the_authority_that_signs_is_the_first_in_every_step_of_its_replacement() {
        let mut state = State::default();
        let wraps = vec![Wrapped { kek: "a".to_owned(), bytes: vec![1] }];
        change(&mut state, KeyringChange::Put(NewKey { id: KeyId::from("k"), wraps, after: None, activation: Activation::Now }));
        assert!(in_order(&state).unwrap_err().to_string().contains("does not hold the CA key"));
        seal(&mut state, b"old");
        assert_eq!(certificates(&state), [b"old".to_vec()]);
        run(&mut state, Command::BeginRotation { present: b"old".to_vec(), next: b"new".to_vec() });
        assert_eq!(certificates(&state), [b"old".to_vec()], "the next one is not sealed yet, and does not sign");
        let mut early = state.clone();
        seal(&mut state, b"new");
        assert_eq!(certificates(&state), [b"old".to_vec(), b"new".to_vec()]);
        for state in [&mut state, &mut early] {
            let round = state.authorities().unwrap().round;
            run(state, Command::AdvanceRotation { round });
        }
        assert_eq!(certificates(&state), [b"new".to_vec(), b"old".to_vec()]);
        assert!(in_order(&early).unwrap_err().to_string().contains("which signs; take a later one"));
    }
}
