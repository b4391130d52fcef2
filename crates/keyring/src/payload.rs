//! The plaintext of a wrapped root key. It includes the key's ID, so that swapped wrapped keys are detected with any provider.

use crate::{RootKey, cipher::KEY_BYTES};
use floe_model::keyring::KeyId;
use uuid::Uuid;
use zeroize::Zeroizing;

/// Identifies the payload to an operator who unwraps it by hand.
const MAGIC: [u8; 16] = *b"floe root key 1\0";
const ID_BYTES: usize = 16;
/// Payload size: magic, ID and key.
pub(crate) const PAYLOAD_BYTES: usize = MAGIC.len() + ID_BYTES + KEY_BYTES;

/// The unwrapped payload is not the requested root key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PayloadError {
    #[error("it does not contain a root key")]
    Malformed,
    #[error("it contains another root key: wrapped keys were swapped")]
    WrongKey,
}

/// Encodes the payload of `key`. Returns `None` if its ID is not a canonical UUID, which never happens for generated keys.
pub(crate) fn encode(key: &RootKey) -> Option<Zeroizing<Vec<u8>>> {
    let mut payload = Zeroizing::new(Vec::with_capacity(PAYLOAD_BYTES));
    payload.extend_from_slice(&MAGIC);
    payload.extend_from_slice(id_bytes(key.id())?.as_bytes());
    payload.extend_from_slice(key.key().as_slice());
    Some(payload)
}

/// Decodes root key `id` from an unwrapped payload.
pub(crate) fn decode(id: &KeyId, payload: &[u8]) -> Result<RootKey, PayloadError> {
    let rest = payload.strip_prefix(&MAGIC).ok_or(PayloadError::Malformed)?;
    let (stored_id, key) = rest.split_first_chunk::<ID_BYTES>().ok_or(PayloadError::Malformed)?;
    let key = key.try_into().map_err(|_| PayloadError::Malformed)?;
    if id_bytes(id) != Some(Uuid::from_bytes(*stored_id)) {
        return Err(PayloadError::WrongKey);
    }
    Ok(RootKey::from_parts(id.clone(), Zeroizing::new(key)))
}

fn id_bytes(id: &KeyId) -> Option<Uuid> {
    Uuid::parse_str(id.as_str()).ok().filter(|uuid| uuid.hyphenated().to_string() == id.as_str())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn decode_requires_exact_length_and_matching_id() {
        let (key, other) = (RootKey::generate().unwrap(), RootKey::generate().unwrap());
        let payload = encode(&key).unwrap();
        assert_eq!(payload.len(), PAYLOAD_BYTES);
        assert_eq!(decode(key.id(), &payload).unwrap().key(), key.key());
        assert_eq!(decode(other.id(), &payload).unwrap_err(), PayloadError::WrongKey);
        assert_eq!(decode(&KeyId::new(key.id().as_str().to_uppercase()), &payload).unwrap_err(), PayloadError::WrongKey);
        for length in 0..PAYLOAD_BYTES {
            assert_eq!(decode(key.id(), payload.get(..length).unwrap()).unwrap_err(), PayloadError::Malformed);
        }
        assert_eq!(decode(key.id(), &[payload.as_slice(), b"x"].concat()).unwrap_err(), PayloadError::Malformed);
    }
}
