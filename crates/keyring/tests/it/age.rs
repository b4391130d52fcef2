//! Wrapping for age recipients, tested in both directions against the real `age` binary (Debian package `age`).

use crate::{
    IDENTITY, RECIPIENT, VECTOR_CONTEXT, VECTOR_ID, VECTOR_PLAINTEXT, age_config, file_config, hex, inactive, load_error, same_key,
    unwrap_failures, vector_kek, write,
};
use floe_keyring::{Keks, KeyId, RootKey, Wrapped};
use std::process::{Command, Output};

fn kek_id() -> String {
    format!("age:{RECIPIENT}")
}

fn run(program: &str, args: &[&std::ffi::OsStr]) -> Output {
    let output = Command::new(program).args(args).output();
    output.unwrap_or_else(|e| panic!("run {program}: {e}; install Debian's package age (./dev test does)"))
}

#[tokio::test]
async fn identity_recovers_from_lost_key_file() {
    let dir = tempfile::tempdir().unwrap();
    let key = RootKey::generate().unwrap();
    let server_keks =
        Keks::load(vec![file_config(&write(&dir, "kek", vector_kek(), 0o600)), age_config(&[RECIPIENT], None)], None).unwrap();
    let wraps = server_keks.wrap(&key).await.unwrap();
    assert_eq!(server_keks.ids(), ["key:e683cb0b67ab4d0b".to_owned(), kek_id()]);
    let identity = write(&dir, "identity", IDENTITY, 0o600);
    let recovery_keks = Keks::load(vec![inactive(age_config(&[], Some(&identity)))], None).unwrap();
    assert!(same_key(&key, &recovery_keks.unwrap(key.id(), &wraps).await.unwrap()));
    let no_identity = Keks::load(vec![age_config(&[RECIPIENT], None)], None).unwrap();
    let errors = unwrap_failures(&no_identity, key.id(), &wraps[1..]).await;
    assert!(errors.len() == 1 && errors[0].1.contains("there is no identity_file for it here"), "{errors:?}");
}

#[tokio::test]
async fn interoperates_with_age_binary() {
    let dir = tempfile::tempdir().unwrap();
    let identity = write(&dir, "identity", IDENTITY, 0o600);
    let keks = Keks::load(vec![age_config(&[RECIPIENT], Some(&identity))], None).unwrap();
    let key = RootKey::generate().unwrap();
    let wraps = keks.wrap(&key).await.unwrap();
    let wrapped = write(&dir, "wrap.age", &wraps[0].bytes, 0o600);
    let output = run("age", &["-d".as_ref(), "-i".as_ref(), identity.as_ref(), wrapped.as_ref()]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let id = hex(&key.id().as_str().replace('-', ""));
    assert_eq!((output.stdout.len(), &output.stdout[..16], &output.stdout[16..32]), (64, &b"floe root key 1\0"[..], &id[..]));
    // The other direction: floe unwraps what age encrypted.
    let plaintext = write(&dir, "plain", &output.stdout, 0o600);
    let output = run("age", &["-r".as_ref(), RECIPIENT.as_ref(), plaintext.as_ref()]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let wrap = Wrapped { kek: kek_id(), bytes: output.stdout };
    assert!(same_key(&key, &keks.unwrap(key.id(), &[wrap]).await.unwrap()));
}

/// The vector was generated with age 1.1.1.
#[tokio::test]
async fn age_test_vector_unwraps() {
    let dir = tempfile::tempdir().unwrap();
    let keks = Keks::load(vec![age_config(&[], Some(&write(&dir, "identity", IDENTITY, 0o600)))].into_iter().map(inactive).collect(), None);
    let wrap = Wrapped { kek: kek_id(), bytes: hex(include_str!("../vectors/wrap.age.hex")) };
    let key = keks.unwrap().unwrap(&KeyId::new(VECTOR_ID), &[wrap]).await.unwrap();
    assert_eq!(key.decrypt(VECTOR_CONTEXT, &crate::encryption::vector_ciphertext()).unwrap().as_slice(), VECTOR_PLAINTEXT);
}

#[tokio::test]
async fn tampering_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let identity = write(&dir, "identity", IDENTITY, 0o600);
    let keks = Keks::load(vec![age_config(&[RECIPIENT], Some(&identity))], None).unwrap();
    let key = RootKey::generate().unwrap();
    let wrap = keks.wrap(&key).await.unwrap().remove(0);
    for bit in 0..wrap.bytes.len() * 8 {
        let mut changed = wrap.clone();
        changed.bytes[bit / 8] ^= 1 << (bit % 8);
        let errors = unwrap_failures(&keks, key.id(), &[changed]).await;
        assert!(errors[0].1.contains("is not an age file") || errors[0].1.contains("was modified"), "bit {bit}: {errors:?}");
    }
    for length in 0..wrap.bytes.len() {
        let changed = Wrapped { bytes: wrap.bytes[..length].to_vec(), ..wrap.clone() };
        assert!(keks.unwrap(key.id(), &[changed]).await.is_err(), "length {length}");
    }
    let other = RootKey::generate().unwrap();
    let errors = unwrap_failures(&keks, other.id(), &[wrap]).await;
    assert!(errors[0].1.contains("it contains another root key"), "{errors:?}");
}

#[tokio::test]
async fn each_wrapped_copy_needs_its_own_identity() {
    let dir = tempfile::tempdir().unwrap();
    let output = run("age-keygen", &[]);
    let other = String::from_utf8(output.stdout).unwrap();
    let recipient = other.lines().find_map(|l| l.strip_prefix("# public key: ")).unwrap().to_owned();
    let identity = write(&dir, "identity", &other, 0o600);
    let keks = Keks::load(vec![age_config(&[RECIPIENT, &recipient], Some(&identity))], None).unwrap();
    let key = RootKey::generate().unwrap();
    let wraps = keks.wrap(&key).await.unwrap();
    assert_eq!(wraps.iter().map(|w| w.kek.clone()).collect::<Vec<_>>(), [kek_id(), format!("age:{recipient}")]);
    assert!(same_key(&key, &keks.unwrap(key.id(), &wraps).await.unwrap()));
    let errors = unwrap_failures(&keks, key.id(), &wraps[..1]).await;
    assert!(errors[0].1.contains("contains no identity for it"), "{errors:?}");
    // The first recipient's wrapped key, labeled with the second recipient's ID.
    let renamed = Wrapped { kek: wraps[1].kek.clone(), ..wraps[0].clone() };
    let errors = unwrap_failures(&keks, key.id(), &[renamed]).await;
    assert!(errors[0].1.contains("for another recipient"), "{errors:?}");
}

#[test]
fn config_errors_are_explained() {
    let dir = tempfile::tempdir().unwrap();
    let identity = |text: &str, mode: u32| write(&dir, "identity", text, mode);
    assert!(load_error(age_config(&["age1nothing"], None)).contains("\"age1nothing\" is not a recipient"));
    assert!(load_error(age_config(&["ssh-ed25519 AAAA"], None)).contains("not supported yet: SSH"));
    let error = load_error(age_config(&[IDENTITY.lines().last().unwrap()], None));
    assert!(error.contains("number 1 is an identity, which is secret") && !error.contains("AGE-SECRET-KEY-1M"), "{error}");
    assert!(load_error(age_config(&[], Some(&identity("nothing", 0o600)))).contains("line 1 is not an identity"));
    assert!(load_error(age_config(&[RECIPIENT], Some(&identity(IDENTITY, 0o640)))).contains("chmod 0600"));
    assert!(load_error(age_config(&[], Some(&identity(IDENTITY, 0o600)))).contains("recipients is missing"));
    assert!(load_error(inactive(age_config(&[RECIPIENT], None))).contains("identity_file is missing"));
    assert!(load_error(age_config(&[RECIPIENT; 17], None)).contains("at most 16"));
    let duplicate_error = Keks::load(vec![age_config(&[RECIPIENT], None), age_config(&[RECIPIENT], None)], None).unwrap_err();
    assert!(duplicate_error.to_string().contains("the same key-encryption key as"));
}
