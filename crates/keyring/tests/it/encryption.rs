//! Root key encryption and key wrapping: every bit flip is detected, and decryption fails with any other key or context.

use crate::{VECTOR_CONTEXT, VECTOR_ID, VECTOR_PLAINTEXT, file_config, hex, same_key, unwrap_failures, vector_kek, write};
use floe_keyring::{DecryptError, EncryptError, KekError, Keks, KeyId, RootKey, Sealed, Wrapped};
use proptest::prelude::*;
use std::collections::BTreeSet;

proptest! {
    #[test]
    fn decrypt_requires_same_context(
        plaintext in proptest::collection::vec(any::<u8>(), 0..200),
        context in proptest::collection::vec(any::<u8>(), 0..40),
        other in proptest::collection::vec(any::<u8>(), 0..40),
    ) {
        let key = RootKey::generate().unwrap();
        let encrypted = key.encrypt(&context, &plaintext).unwrap();
        prop_assert_eq!(key.decrypt(&context, &encrypted).unwrap().to_vec(), plaintext);
        if other != context {
            prop_assert_eq!(key.decrypt(&other, &encrypted).unwrap_err(), DecryptError::AuthFailed(key.id().clone()));
        }
    }

    #[test]
    fn ciphertext_tampering_is_detected(plaintext in proptest::collection::vec(any::<u8>(), 0..24)) {
        let key = RootKey::generate().unwrap();
        let encrypted = key.encrypt(b"context", &plaintext).unwrap();
        let auth_failed = Err(DecryptError::AuthFailed(key.id().clone()));
        let decrypt = |changed: &Sealed| key.decrypt(b"context", changed).map(|_| ());
        for bit in 0..encrypted.bytes.len() * 8 {
            let mut changed = encrypted.clone();
            changed.bytes[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(decrypt(&changed), auth_failed.clone());
        }
        for bit in 0..encrypted.nonce.len() * 8 {
            let mut changed = encrypted.clone();
            changed.nonce[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(decrypt(&changed), auth_failed.clone());
        }
        for length in 0..encrypted.bytes.len() {
            prop_assert_eq!(decrypt(&Sealed { bytes: encrypted.bytes[..length].to_vec(), ..encrypted.clone() }), auth_failed.clone());
        }
        prop_assert_eq!(decrypt(&Sealed { nonce: Vec::new(), ..encrypted }), auth_failed);
    }
}

#[test]
fn wrong_key_is_distinguished_from_tampering() {
    let (key, other) = (RootKey::generate().unwrap(), RootKey::generate().unwrap());
    let encrypted = key.encrypt(b"", b"x").unwrap();
    let error = other.decrypt(b"", &encrypted).unwrap_err();
    assert_eq!(error, DecryptError::WrongKey { encrypted_with: key.id().clone(), key: other.id().clone() });
    let renamed = Sealed { key: other.id().clone(), ..encrypted };
    assert_eq!(other.decrypt(b"", &renamed).unwrap_err(), DecryptError::AuthFailed(other.id().clone()));
}

#[test]
fn encryption_is_randomized() {
    let key = RootKey::generate().unwrap();
    let encrypted: Vec<Sealed> = (0..200).map(|_| key.encrypt(b"c", b"p").unwrap()).collect();
    assert_eq!(encrypted.iter().map(|s| &s.nonce).collect::<BTreeSet<_>>().len(), 200);
    assert_eq!(encrypted.iter().map(|s| &s.bytes).collect::<BTreeSet<_>>().len(), 200);
}

#[test]
fn debug_shows_only_key_id() {
    let key = RootKey::generate().unwrap();
    assert_eq!(format!("{key:?}"), format!("RootKey {{ id: {:?}, .. }}", key.id().as_str()));
    assert_eq!(key.id().as_str().len(), 36);
}

#[test]
fn oversized_plaintext_is_rejected() {
    let key = RootKey::generate().unwrap();
    let largest = vec![0; floe_keyring::root::MAX_PLAINTEXT_BYTES];
    assert!(key.encrypt(b"", &largest).is_ok());
    assert!(matches!(key.encrypt(b"", &[largest, vec![0]].concat()), Err(EncryptError::TooLarge)));
}

#[tokio::test]
async fn wrapped_key_tampering_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let keks = Keks::load(vec![file_config(&write(&dir, "kek", vector_kek(), 0o600))], None).unwrap();
    let key = RootKey::generate().unwrap();
    let wraps = keks.wrap(&key).await.unwrap();
    assert_eq!(wraps.iter().map(|w| w.kek.clone()).collect::<Vec<_>>(), keks.ids());
    assert!(same_key(&key, &keks.unwrap(key.id(), &wraps).await.unwrap()));
    for bit in 0..wraps[0].bytes.len() * 8 {
        let mut changed = wraps.clone();
        changed[0].bytes[bit / 8] ^= 1 << (bit % 8);
        assert!(matches!(keks.unwrap(key.id(), &changed).await, Err(KekError::Unwrap { .. })), "bit {bit}");
    }
    for length in 0..wraps[0].bytes.len() {
        let changed = [Wrapped { bytes: wraps[0].bytes[..length].to_vec(), ..wraps[0].clone() }];
        assert!(keks.unwrap(key.id(), &changed).await.is_err(), "length {length}");
    }
}

#[tokio::test]
async fn wrapped_keys_cannot_be_swapped() {
    let dir = tempfile::tempdir().unwrap();
    let keks = Keks::load(vec![file_config(&write(&dir, "kek", vector_kek(), 0o600))], None).unwrap();
    let (one, other) = (RootKey::generate().unwrap(), RootKey::generate().unwrap());
    let wraps = keks.wrap(&one).await.unwrap();
    let errors = unwrap_failures(&keks, other.id(), &wraps).await;
    assert!(errors[0].1.contains("belongs to another root key"), "{errors:?}");
}

/// Existing data must stay readable forever. The vectors come from another implementation (Python's `cryptography`).
#[tokio::test]
async fn test_vectors_unwrap_and_decrypt() {
    let dir = tempfile::tempdir().unwrap();
    let keks = Keks::load(vec![file_config(&write(&dir, "kek", vector_kek(), 0o600))], None).unwrap();
    assert_eq!(keks.ids(), ["key:e683cb0b67ab4d0b"]);
    let wrap = Wrapped { kek: "key:e683cb0b67ab4d0b".to_owned(), bytes: hex(include_str!("../vectors/wrap.hex")) };
    let key = keks.unwrap(&KeyId::new(VECTOR_ID), &[wrap]).await.unwrap();
    assert_eq!(key.decrypt(VECTOR_CONTEXT, &vector_ciphertext()).unwrap().as_slice(), VECTOR_PLAINTEXT);
}

pub(crate) fn vector_ciphertext() -> Sealed {
    let mut lines = include_str!("../vectors/sealed.hex").lines();
    let mut next = || hex(lines.next().unwrap());
    Sealed { key: KeyId::new(VECTOR_ID), nonce: next(), bytes: next() }
}
