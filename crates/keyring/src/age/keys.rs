//! X25519 recipients (`age1...`) and identities (`AGE-SECRET-KEY-1...`) in age's encoding: 32 bytes in Bech32.

use super::MAX_KEYS;
use bech32::{Bech32, Hrp, primitives::decode::CheckedHrpstring};
use std::{fmt, str::FromStr};
use zeroize::Zeroizing;

const RECIPIENT_HRP: &str = "age";
const IDENTITY_HRP: &str = "age-secret-key-";
const KEY_BYTES: usize = 32;

/// A key parse error. No message quotes a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum KeysError {
    #[error("is not a recipient: it must start with age1, as printed by age-keygen; check that it was copied completely")]
    Recipient,
    #[error(
        "is an identity, which is secret: use the public recipient (age-keygen -y); treat this identity as exposed if the file is public"
    )]
    SecretRecipient,
    #[error("not supported yet: SSH, plugin and post-quantum recipients; generate an X25519 key with age-keygen")]
    UnsupportedRecipient,
    #[error("it contains no identity: a line with one begins with AGE-SECRET-KEY-1, as age-keygen writes it")]
    NoIdentity,
    #[error("line {0} is not an identity: it must start with AGE-SECRET-KEY-1; check that it was copied completely")]
    Identity(usize),
    #[error(
        "not supported yet: line {0} is not an X25519 identity (encrypted files, SSH, plugins, post-quantum); generate one with age-keygen"
    )]
    UnsupportedIdentity(usize),
    #[error("it has more than {MAX_KEYS} identities")]
    TooMany,
}

/// A public key to encrypt to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Recipient(pub(super) [u8; KEY_BYTES]);

/// The private key of a recipient.
pub(crate) struct Identity {
    pub(super) secret: Zeroizing<[u8; KEY_BYTES]>,
    recipient: Recipient,
}

impl Identity {
    pub(super) fn new(secret: Zeroizing<[u8; KEY_BYTES]>) -> Self {
        let recipient = Recipient(crate::x25519_public_key(&secret));
        Self { secret, recipient }
    }

    pub(super) fn recipient(&self) -> &Recipient {
        &self.recipient
    }
}

impl FromStr for Recipient {
    type Err = KeysError;

    fn from_str(text: &str) -> Result<Self, KeysError> {
        if text.to_ascii_lowercase().starts_with(IDENTITY_HRP) {
            return Err(KeysError::SecretRecipient);
        }
        if text.starts_with("ssh-") || text.starts_with("age1pq1") || text.starts_with("age1tag1") || is_plugin_recipient(text) {
            return Err(KeysError::UnsupportedRecipient);
        }
        // Only the lowercase spelling is accepted; otherwise one recipient would have two IDs.
        let is_weak = |key: &[u8; KEY_BYTES]| x25519_dalek::x25519([1; KEY_BYTES], *key) == [0; KEY_BYTES];
        let is_lowercase = !text.chars().any(|c| c.is_ascii_uppercase());
        decode_key(text, RECIPIENT_HRP).filter(|key| is_lowercase && !is_weak(key)).map(|bytes| Self(*bytes)).ok_or(KeysError::Recipient)
    }
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = Hrp::parse(RECIPIENT_HRP).map_err(|_| fmt::Error)?;
        bech32::encode_to_fmt::<Bech32, _>(f, prefix, &self.0).map_err(|_| fmt::Error)
    }
}

/// Parses an identity file: one identity per line, skipping empty lines and lines that start with `#`.
pub(super) fn parse_identities(file: &[u8]) -> Result<Vec<Identity>, KeysError> {
    let mut identities = Vec::new();
    for (number, line) in (1..).zip(file.split(|byte| *byte == b'\n')) {
        let line = line.trim_ascii();
        if line.is_empty() || line.starts_with(b"#") {
            continue;
        }
        if identities.len() == MAX_KEYS {
            return Err(KeysError::TooMany);
        }
        identities.push(parse_identity(line, number)?);
    }
    if identities.is_empty() { Err(KeysError::NoIdentity) } else { Ok(identities) }
}

fn parse_identity(line: &[u8], number: usize) -> Result<Identity, KeysError> {
    let unsupported: [&[u8]; 5] = [b"age-encryption.org/", b"-----BEGIN", b"AGE-PLUGIN-", b"AGE-SECRET-KEY-PQ-", b"ssh-"];
    if unsupported.iter().any(|other| line.starts_with(other)) {
        return Err(KeysError::UnsupportedIdentity(number));
    }
    let text = std::str::from_utf8(line).ok().filter(|text| text.starts_with("AGE-SECRET-KEY-1"));
    text.and_then(|text| decode_key(text, IDENTITY_HRP)).map(Identity::new).ok_or(KeysError::Identity(number))
}

/// A plugin recipient has the plugin name between `age1` and a second `1`, a character that Bech32 data never contains.
fn is_plugin_recipient(text: &str) -> bool {
    text.strip_prefix("age1").is_some_and(|rest| rest.contains('1'))
}

fn decode_key(text: &str, prefix: &str) -> Option<Zeroizing<[u8; KEY_BYTES]>> {
    let checked = CheckedHrpstring::new::<Bech32>(text).ok()?;
    if checked.hrp().to_string().to_ascii_lowercase() != prefix {
        return None;
    }
    let mut key = Zeroizing::new([0; KEY_BYTES]);
    let mut decoded = checked.byte_iter();
    for byte in key.iter_mut() {
        *byte = decoded.next()?;
    }
    decoded.next().is_none().then_some(key)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Generated with age-keygen 1.1.1.
    const FILE: &str = include_str!("../../tests/vectors/identity.txt");
    const PUBLIC: &str = "age1q4vxl269648qlxghwe30z4ehkh4xtz8wtccvdthh9nvudt7mrcds4rjae0";

    #[test]
    fn parses_age_keygen_output() {
        let identities = parse_identities(FILE.as_bytes()).unwrap();
        assert_eq!(identities.iter().map(|i| i.recipient().to_string()).collect::<Vec<_>>(), [PUBLIC]);
        assert_eq!(PUBLIC.parse::<Recipient>().unwrap(), *identities.first().unwrap().recipient());
    }

    #[test]
    fn invalid_recipients_are_rejected() {
        let secret = FILE.lines().last().unwrap();
        let changed = PUBLIC.replace(PUBLIC.get(10..11).unwrap(), if PUBLIC.get(10..11) == Some("q") { "p" } else { "q" });
        for (text, expected) in [
            ("", KeysError::Recipient),
            // A low-order point: anyone could decrypt keys wrapped for it.
            (&Recipient([0; KEY_BYTES]).to_string(), KeysError::Recipient),
            ("age1", KeysError::Recipient),
            (changed.as_str(), KeysError::Recipient),
            (PUBLIC.get(..61).unwrap(), KeysError::Recipient),
            (&PUBLIC.to_uppercase(), KeysError::Recipient),
            (secret, KeysError::SecretRecipient),
            ("ssh-ed25519 AAAA", KeysError::UnsupportedRecipient),
            ("age1yubikey1qqqq", KeysError::UnsupportedRecipient),
            ("age1pq1qqqq", KeysError::UnsupportedRecipient),
        ] {
            assert_eq!(text.parse::<Recipient>(), Err(expected), "{text}");
        }
    }

    #[test]
    fn invalid_identity_files_are_rejected() {
        let secret = FILE.lines().last().unwrap();
        for (file, expected) in [
            (String::new(), KeysError::NoIdentity),
            ("# nothing\n\n".to_owned(), KeysError::NoIdentity),
            (format!("\n{PUBLIC}\n"), KeysError::Identity(2)),
            (secret.get(..70).unwrap().to_owned(), KeysError::Identity(1)),
            (secret.to_lowercase(), KeysError::Identity(1)),
            ("age-encryption.org/v1\n".to_owned(), KeysError::UnsupportedIdentity(1)),
            ("-----BEGIN OPENSSH PRIVATE KEY-----".to_owned(), KeysError::UnsupportedIdentity(1)),
            ("AGE-PLUGIN-YUBIKEY-1QQQ".to_owned(), KeysError::UnsupportedIdentity(1)),
            (format!("{secret}\n").repeat(17), KeysError::TooMany),
        ] {
            let error = parse_identities(file.as_bytes()).err().unwrap();
            assert_eq!(error, expected);
            assert!(!error.to_string().contains(secret.get(20..30).unwrap()), "the error quotes the secret");
        }
    }
}
