//! [`AgeKek`]: wraps root keys for age recipients and unwraps them with an identity file. A recipient whose identity is stored elsewhere
//! serves as a recovery key: `age -d` can decrypt the wrapped keys too.

mod format;
mod keys;

use crate::{payload, root::RootKey};
use floe_https::secret_file::{self, Readers};
use floe_model::keyring::KeyId;
pub(crate) use keys::Recipient;
use keys::{Identity, KeysError};
use std::path::{Path, PathBuf};

/// Prefix of the KEK IDs of age recipients.
pub(crate) const ID_PREFIX: &str = "age:";
/// Maximum number of recipients per `keyring` configuration block, and of identities per file.
pub(crate) const MAX_KEYS: usize = 16;
/// Maximum size of an identity file.
const MAX_FILE_BYTES: usize = 64 << 10;

/// age recipients, with optional identities.
pub(crate) struct AgeKek {
    recipients: Vec<Recipient>,
    identities: Vec<Identity>,
    identity_file: Option<PathBuf>,
}

impl AgeKek {
    /// Parses the recipients and reads the identity file. Errors name the offending option.
    pub(crate) fn load(recipients: &[String], identity_file: Option<&Path>) -> Result<Self, String> {
        if recipients.len() > MAX_KEYS {
            return Err(format!("recipients has {} entries: at most {MAX_KEYS} are allowed", recipients.len()));
        }
        // Do not quote an entry that is a secret key.
        let parse = |(number, text): (usize, &String)| match text.parse::<Recipient>() {
            Err(error @ KeysError::SecretRecipient) => Err(format!("recipients: number {} {error}", number + 1)),
            parsed => parsed.map_err(|error| format!("recipients: {text:?} {error}")),
        };
        let recipients = recipients.iter().enumerate().map(parse).collect::<Result<_, _>>()?;
        let identities = identity_file.map_or(Ok(Vec::new()), read_identities)?;
        Ok(Self { recipients, identities, identity_file: identity_file.map(Path::to_owned) })
    }

    pub(crate) fn recipients(&self) -> &[Recipient] {
        &self.recipients
    }

    pub(crate) fn has_identities(&self) -> bool {
        !self.identities.is_empty()
    }

    /// Whether this KEK is responsible for the KEK ID `kek`, even if it cannot unwrap the key.
    pub(crate) fn handles(&self, kek: &str) -> bool {
        let Some(recipient) = kek.strip_prefix(ID_PREFIX) else { return false };
        self.has_identities() || self.recipients.iter().any(|r| r.to_string() == recipient)
    }

    /// Wraps a root key's payload for `recipient`.
    pub(crate) fn wrap(recipient: &Recipient, payload: &[u8]) -> Result<Vec<u8>, String> {
        format::encrypt(recipient, payload).map_err(|error| error.to_string())
    }

    /// Unwraps root key `id` with the identity that `kek` names.
    pub(crate) fn unwrap(&self, id: &KeyId, kek: &str, wrapped: &[u8]) -> Result<RootKey, String> {
        let Some(file) = &self.identity_file else {
            return Err("there is no identity_file for it here".to_owned());
        };
        let is_match = |identity: &&Identity| kek.strip_prefix(ID_PREFIX) == Some(identity.recipient().to_string().as_str());
        let identity =
            self.identities.iter().find(is_match).ok_or_else(|| format!("identity_file {} contains no identity for it", file.display()))?;
        let plaintext = format::decrypt(identity, wrapped).map_err(|error| error.to_string())?;
        payload::decode(id, &plaintext).map_err(|error| error.to_string())
    }
}

fn read_identities(path: &Path) -> Result<Vec<Identity>, String> {
    let describe = |error: &dyn std::fmt::Display| format!("identity_file {}: {error}", path.display());
    let bytes = secret_file::read(path, Readers::Owner, MAX_FILE_BYTES).map_err(|error| describe(&error))?;
    keys::parse_identities(&bytes).map_err(|error| describe(&error))
}
