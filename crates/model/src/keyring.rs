//! The stored form of the keyring: wrapped root keys, and data encrypted with them. No type here holds a plaintext key, or a secret that
//! could decrypt a key.

use serde::{Deserialize, Serialize};

id! {
    /// A root key ID: a random UUID generated with the key. Not secret.
    pub struct KeyId;
}

/// Data encrypted with a root key. It decrypts only with that key, and only in the context that it was encrypted for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealed {
    /// The ID of the root key that decrypts the data.
    pub key: KeyId,
    /// A random nonce, generated for this ciphertext.
    #[serde(with = "bytes")]
    pub nonce: Vec<u8>,
    /// The ciphertext with its tag.
    #[serde(with = "bytes")]
    pub bytes: Vec<u8>,
}

/// A root key, wrapped by one key-encryption key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wrapped {
    /// Identifies the key-encryption key: its kind and a stable public name, such as `key:3f9a0c51d2e47b86` or `age:age1...`.
    pub kek: String,
    /// The wrapped key, cryptographically bound to the root key's ID.
    #[serde(with = "bytes")]
    pub bytes: Vec<u8>,
}

string_enum! {
    /// The JOSE algorithm that signs workload identities.
    pub enum SigningAlgorithm { Es256 = "ES256", Rs256 = "RS256" }
}

impl SigningAlgorithm {
    /// Whether this is ES256, which every cluster version supports.
    pub fn is_default(&self) -> bool {
        *self == Self::Es256
    }
}

/// The key pair that signs workload identities while its root key is active.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SigningKey {
    /// The algorithm of both keys.
    #[serde(default, skip_serializing_if = "SigningAlgorithm::is_default")]
    pub algorithm: SigningAlgorithm,
    /// For ES256, the P-256 public key as an uncompressed point. For RS256, the big-endian modulus; the exponent is 65537.
    #[serde(with = "bytes")]
    pub public: Vec<u8>,
    /// The private key (PKCS#8), encrypted with the root key.
    pub private: Sealed,
}

/// Serializes bytes as a byte string where the format has one. Also deserializes a list of numbers.
mod bytes {
    use serde::{Deserializer, Serializer, de};
    use std::fmt;

    /// Caps the capacity that is preallocated from a size hint.
    const MAX_HINT: usize = 4096;

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], s: S) -> Result<S::Ok, S::Error> {
        s.serialize_bytes(bytes)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<u8>, D::Error> {
        struct Bytes;
        impl<'de> de::Visitor<'de> for Bytes {
            type Value = Vec<u8>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }
            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
                Ok(bytes.to_vec())
            }
            fn visit_byte_buf<E>(self, bytes: Vec<u8>) -> Result<Vec<u8>, E> {
                Ok(bytes)
            }
            fn visit_seq<A: de::SeqAccess<'de>>(self, mut list: A) -> Result<Vec<u8>, A::Error> {
                let mut bytes = Vec::with_capacity(list.size_hint().unwrap_or(0).min(MAX_HINT));
                while let Some(byte) = list.next_element()? {
                    bytes.push(byte);
                }
                Ok(bytes)
            }
        }
        d.deserialize_byte_buf(Bytes)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn round_trip_through_msgpack_and_json() {
        let ciphertext = Sealed { key: "k".into(), nonce: vec![1, 255], bytes: vec![] };
        let packed = rmp_serde::to_vec_named(&ciphertext).unwrap();
        assert_eq!(rmp_serde::from_slice::<Sealed>(&packed).unwrap(), ciphertext);
        assert_eq!(serde_json::from_slice::<Sealed>(&serde_json::to_vec(&ciphertext).unwrap()).unwrap(), ciphertext);
        let wrapped = Wrapped { kek: "key:00".to_owned(), bytes: vec![200; 300] };
        let packed = rmp_serde::to_vec_named(&wrapped).unwrap();
        assert_eq!(rmp_serde::from_slice::<Wrapped>(&packed).unwrap(), wrapped);
        assert!(packed.len() < 340, "bytes are encoded as a byte string");
    }
}
