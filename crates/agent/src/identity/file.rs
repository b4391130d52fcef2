//! The identity file. Everything is in one file so that updates are atomic.

use anyhow::{Context, bail};
use floe_errors::IfExists;
use floe_pki::{Ca, CertificateDer, Clock, Credentials, Keypair, Role, Trust};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};
use zeroize::Zeroizing;

/// The file name in the data directory.
const FILE_NAME: &str = "identity";
/// Far larger than any valid record.
const MAX_BYTES: usize = 64 << 10;

/// The contents of the identity file.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Record {
    pub(super) key: Vec<u8>,
    /// Empty while this machine is joining. The key is already persisted by then, because a used join token can be retried only with the
    /// same key.
    pub(super) certificate: Vec<u8>,
    pub(super) authorities: Vec<Vec<u8>>,
    /// The private key of the first CA; empty on clients.
    pub(super) authority_key: Vec<u8>,
    /// Certificate and key of each additional CA that this server holds during a CA rotation.
    pub(super) other_keys: Vec<(Vec<u8>, Vec<u8>)>,
    /// The revision of the cluster's set of trusted CAs that this machine has adopted.
    pub(super) authorities_round: u64,
    pub(super) is_founder: bool,
    /// The server that this one has voted for to bootstrap the cluster. Empty if none, and unused after joining.
    pub(super) supports: String,
    /// The initial servers, kept until they are recorded in the cluster state.
    pub(super) founders: Vec<String>,
    /// Whether this server has been a Raft member. If so, it must not return under the same ID without its log.
    pub(super) was_member: bool,
}

impl Record {
    pub(super) fn trust(&self) -> anyhow::Result<Trust> {
        Ok(Trust::new(self.authorities.iter().map(|der| CertificateDer::from(der.clone())).collect())?)
    }

    pub(super) fn credentials(&self, clock: Clock) -> anyhow::Result<Credentials> {
        let key = Keypair::from_pkcs8(&self.key)?;
        Ok(Credentials::new(key, CertificateDer::from(self.certificate.clone()), self.trust()?, clock)?)
    }

    /// The CAs whose keys this server holds, the signing CA first. Empty on clients.
    pub(super) fn ca_keys(&self) -> anyhow::Result<Vec<Ca>> {
        let first =
            self.authorities.first().filter(|_| !self.authority_key.is_empty()).map(|certificate| (certificate, &self.authority_key));
        let others = self.other_keys.iter().map(|(certificate, key)| (certificate, key));
        Ok(first.into_iter().chain(others).map(|(certificate, key)| Ca::from_parts(certificate, key)).collect::<Result<_, _>>()?)
    }

    /// Replaces the stored CA keys.
    pub(super) fn set_ca_keys(&mut self, ca_keys: &[Arc<Ca>]) {
        self.authority_key.clear();
        self.other_keys.clear();
        for key in ca_keys {
            let (certificate, key) = (key.certificate().to_vec(), key.key().to_vec());
            if self.authorities.first() == Some(&certificate) {
                self.authority_key = key;
            } else {
                self.other_keys.push((certificate, key));
            }
        }
    }

    pub(super) fn role(&self) -> anyhow::Result<Role> {
        Ok(if self.authority_key.is_empty() { Role::Client } else { Role::Server })
    }
}

/// A handle to the identity file, which only root may read.
#[derive(Clone, Debug)]
pub(crate) struct IdentityFile {
    path: PathBuf,
    /// Serializes edits.
    edit_lock: Arc<Mutex<()>>,
}

impl IdentityFile {
    pub(crate) fn at(data_dir: &Path) -> Self {
        Self { path: data_dir.join(FILE_NAME), edit_lock: Arc::default() }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the file; `None` if it does not exist.
    pub(super) fn load(&self) -> anyhow::Result<Option<Record>> {
        let context = || format!("identity file {}", self.path.display());
        let Some(metadata) = std::fs::symlink_metadata(&self.path).if_exists().with_context(context)? else { return Ok(None) };
        if metadata.mode() & 0o077 != 0 {
            bail!("{} is readable by other users: chmod 0600 it, and check whether the key was exposed", context());
        }
        let bytes = Zeroizing::new(crate::files::read_bounded(&self.path, MAX_BYTES).with_context(context)?);
        let damaged = || {
            format!(
                "{} is damaged: restore it, or stop the agent and run `floe operator reset -data-dir DIR` to join the cluster again",
                context()
            )
        };
        floe_model::msgpack::from_slice(&bytes).map(Some).with_context(damaged)
    }

    /// Replaces the file atomically, so a crash leaves either the old or the new contents.
    pub(super) fn save(&self, record: &Record) -> anyhow::Result<()> {
        let context = || format!("write identity file {}", self.path.display());
        let bytes = Zeroizing::new(rmp_serde::to_vec_named(record).with_context(context)?);
        floe_os::write_atomic(&self.path, &bytes, 0o600, floe_os::Durability::SyncFileAndDir).with_context(context)
    }

    /// Reads, modifies and saves the record.
    pub(super) fn edit(&self, change: impl FnOnce(&mut Record)) -> anyhow::Result<()> {
        let _guard = self.edit_lock.lock();
        let mut record = self.load()?.with_context(|| format!("identity file {} is missing", self.path.display()))?;
        change(&mut record);
        self.save(&record)
    }

    /// Records that this server is a Raft member.
    pub(crate) fn record_membership(&self) -> anyhow::Result<()> {
        if self.was_member()? {
            return Ok(());
        }
        self.edit(|record| record.was_member = true)
    }

    /// Lets this server rejoin under its ID without a log. For a server whose Raft membership ended with its old cluster.
    pub(crate) fn clear_membership(&self) -> anyhow::Result<()> {
        self.edit(|record| (record.was_member, record.is_founder) = (false, false))
    }

    /// Whether this server has been a Raft member.
    pub(crate) fn was_member(&self) -> anyhow::Result<bool> {
        Ok(self.load()?.is_some_and(|r| r.was_member))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn record_round_trips_and_is_private() {
        let dir = tempfile::tempdir().unwrap();
        let file = IdentityFile::at(dir.path());
        assert!(file.load().unwrap().is_none());
        std::fs::write(dir.path().join("identity.new"), "left by a crash").unwrap();
        file.save(&Record { key: vec![1, 2], ..Record::default() }).unwrap();
        assert_eq!(std::fs::metadata(file.path()).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(!file.was_member().unwrap());
        file.record_membership().unwrap();
        let loaded = file.load().unwrap().unwrap();
        assert_eq!((loaded.key, loaded.was_member), (vec![1, 2], true));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn exposed_or_corrupt_file_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let file = IdentityFile::at(dir.path());
        file.save(&Record::default()).unwrap();
        std::fs::set_permissions(file.path(), std::fs::Permissions::from_mode(0o640)).unwrap();
        assert!(file.load().err().unwrap().to_string().contains("chmod 0600"));
        std::fs::set_permissions(file.path(), std::fs::Permissions::from_mode(0o600)).unwrap();
        std::fs::write(file.path(), "nonsense").unwrap();
        assert!(file.load().err().unwrap().to_string().contains("join the cluster again"));
    }
}
