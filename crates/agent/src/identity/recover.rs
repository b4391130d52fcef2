//! Creates the identity of the first server of a cluster that is recovered with its existing CA. The server gets a new key and a regular
//! server certificate.

use super::{AgentConfig, IdentityFile, Record, name, now};
use anyhow::Context;
use floe_pki::{AgentId, Ca, Keypair, Request, Role};
use floe_server::rpc::CERTIFICATE_LIFETIME;
use std::{path::Path, sync::Arc};

/// The new identity of the recovered cluster's first server. Not on disk until it is saved.
pub struct RecoveredIdentity {
    file: IdentityFile,
    record: Record,
    id: AgentId,
}

impl RecoveredIdentity {
    /// Creates a server identity that trusts `cas` and holds their keys. The first CA signs the certificate.
    ///
    /// # Errors
    /// If there is no CA, the CA has expired, or the configured name is not valid in a certificate.
    pub fn new(config: &AgentConfig, data_dir: &Path, cas: Vec<Ca>) -> anyhow::Result<Self> {
        let key = Keypair::generate();
        let signer = cas.first().context("there is no CA")?;
        let request = Request::verify(&key.request(&name(config)?)).context("issue this server's certificate")?;
        let certificate = signer.issue(&request, Role::Server, now(), CERTIFICATE_LIFETIME).context("issue this server's certificate")?;
        let mut record = Record {
            key: key.pkcs8().to_vec(),
            certificate: certificate.to_vec(),
            authorities: cas.iter().map(|ca| ca.certificate().to_vec()).collect(),
            is_founder: true,
            // The Raft log is written before the identity, and the server must not start without it.
            was_member: true,
            ..Record::default()
        };
        record.set_ca_keys(&cas.into_iter().map(Arc::new).collect::<Vec<_>>());
        Ok(Self { file: IdentityFile::at(data_dir), record, id: key.id() })
    }

    /// The new server's ID.
    pub fn id(&self) -> AgentId {
        self.id
    }

    /// Writes the identity file.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn save(&self) -> anyhow::Result<()> {
        self.file.save(&self.record)
    }
}
