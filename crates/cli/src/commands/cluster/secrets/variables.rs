//! The secret files of `cluster.variables`, and of the objects that have a secret.

use super::{SecretKind, SecretStore, encrypt};
use crate::commands::cluster::project::Project;
use anyhow::Context;
use floe_pki::Fingerprint;
use std::path::PathBuf;
use zeroize::Zeroizing;

impl SecretStore {
    /// Creates the generated values that exist nowhere, as [`Self::create_for_backup`] does. Returns the paths of the new files.
    pub(in crate::commands::cluster) fn create_for_variables(
        &self,
        project: &Project,
        is_on_a_host: impl Fn(&str) -> bool,
    ) -> anyhow::Result<Vec<PathBuf>> {
        let mut created = Vec::new();
        for (name, secret) in project.declared.cluster.variable_secrets.iter().filter(|(_, secret)| secret.generate) {
            let kind = SecretKind::Variable { name, is_generated: true };
            if self.dir.is_dir() && !self.path(kind, "").exists() && !is_on_a_host(&secret.path) && !encrypt::has(project, kind) {
                // Hexadecimal, so that the value needs no escaping in a URL.
                let random = floe_keyring::generate_key_file().context("generate random numbers")?;
                self.write(kind, "", &Zeroizing::new(Fingerprint::of(random.as_bytes()).to_string()))?;
                created.push(self.path(kind, ""));
            }
        }
        Ok(created)
    }

    /// A digest of a value that the operator supplies, by which an edited file is noticed and encrypted again. It covers the keyring key,
    /// so that the flake does not help to guess a weak password. `None` for other secrets, and if this machine lacks the file.
    pub(super) fn digest_of_value(&self, kind: SecretKind<'_>) -> anyhow::Result<Option<String>> {
        if !matches!(kind, SecretKind::Variable { is_generated: false, .. }) {
            return Ok(None);
        }
        let Some(value) = self.read(kind, "")? else { return Ok(None) };
        let key = self.require(SecretKind::Keyring, &format!("the encryption of {}", kind.name()))?;
        Ok(Some(format!("{}\n", Fingerprint::of(&Zeroizing::new([key.as_slice(), &value].concat())))))
    }
}
