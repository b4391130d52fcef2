//! Keys in files and systemd credentials: validation and error messages.

use crate::{file_config, inactive, load_error, same_key, unwrap_failures, vector_kek, write};
use floe_keyring::{KekConfig, KekError, Keks, KeyId, Provider, RootKey, Wrapped};
use std::{fs, os::unix::fs::symlink, path::Path};

fn credential(name: &str, directory: Option<&Path>) -> KekConfig {
    KekConfig { active: true, provider: Provider::Credential { name: name.to_owned(), directory: directory.map(Path::to_owned) } }
}

#[test]
fn insecure_file_mode_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    for mode in [0o400, 0o600, 0o700] {
        Keks::load(vec![file_config(&write(&dir, "kek", vector_kek(), mode))], None).unwrap();
    }
    for mode in [0o640, 0o604, 0o620, 0o602, 0o610, 0o601, 0o644, 0o666] {
        let path = write(&dir, "kek", vector_kek(), mode);
        let message = load_error(file_config(&path));
        assert!(
            message.contains(&format!("mode {mode:04o}")) && message.contains("chmod 0600") && message.matches("/kek").count() == 1,
            "{message}"
        );
    }
}

#[test]
fn file_owned_by_another_user_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let path = write(&dir, "kek", vector_kek(), 0o600);
    // Only root can chown a file to another user, so other users skip this check. CI runs as root.
    if std::os::unix::fs::chown(&path, Some(12345), None).is_ok() {
        let message = load_error(file_config(&path));
        assert!(message.contains("belongs to user 12345") && message.contains("chown"), "{message}");
    }
}

#[test]
fn invalid_key_is_rejected_without_being_quoted() {
    let dir = tempfile::tempdir().unwrap();
    let missing = dir.path().join("nowhere");
    assert!(load_error(file_config(&missing)).contains("nowhere"));
    assert!(load_error(file_config(dir.path())).contains("is not a plain file"));
    let pipe = dir.path().join("pipe");
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::from_bits_truncate(0o600)).unwrap();
    assert!(load_error(file_config(&pipe)).contains("is not a plain file"), "opening a FIFO must not block");
    for text in ["hunter2", "hunter2hunter2hunter2hunter2hunter2hunter2"] {
        let message = load_error(file_config(&write(&dir, "kek", text, 0o600)));
        assert!(
            message.contains("is not a key") && message.contains("floe server keyring-key") && !message.contains("hunter2"),
            "{message}"
        );
    }
    assert!(load_error(file_config(&write(&dir, "kek", [0; 32], 0o600))).contains("is not random"));
    assert!(load_error(file_config(&write(&dir, "kek", vec![7; 257], 0o600))).contains("larger than 256 bytes"));
}

#[test]
fn key_inside_data_dir_is_rejected_via_any_path() {
    let (data, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    fs::create_dir(data.path().join("sub")).unwrap();
    let inside = write(&data, "sub/kek", vector_kek(), 0o600);
    let load = |config: KekConfig, data_dir: &Path| Keks::load(vec![config], Some(data_dir)).map(|_| ()).map_err(|e| e.to_string());
    let is_rejected = |path: &Path, data_dir: &Path| load(file_config(path), data_dir).unwrap_err().contains("is inside data_dir");
    assert!(is_rejected(&inside, data.path()));
    symlink(&inside, outside.path().join("link")).unwrap();
    assert!(is_rejected(&outside.path().join("link"), data.path()));
    assert!(is_rejected(&outside.path().join("..").join(inside.strip_prefix("/tmp").unwrap_or(&inside)), data.path()));
    symlink(data.path(), outside.path().join("data")).unwrap();
    assert!(is_rejected(&inside, &outside.path().join("data")));
    let good = write(&outside, "kek", vector_kek(), 0o600);
    assert_eq!(load(file_config(&good), data.path()), Ok(()));
    assert_eq!(load(file_config(&good), Path::new("/nowhere/yet")), Ok(()));
    let identity = write(&data, "identity", crate::IDENTITY, 0o600);
    assert!(load(crate::age_config(&[], Some(&identity)), data.path()).unwrap_err().contains("is inside data_dir"));
}

#[test]
fn duplicate_key_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (one, copy) = (write(&dir, "kek", vector_kek(), 0o600), write(&dir, "copy", vector_kek(), 0o600));
    let error = Keks::load(vec![file_config(&one), inactive(file_config(&copy))], None).unwrap_err();
    assert!(matches!(error, KekError::Duplicate { .. }));
    let message = error.to_string();
    assert!(message.contains("/copy: the same key-encryption key as keyring \"file\"") && message.contains("/kek"), "{message}");
}

#[tokio::test]
async fn key_moved_from_file_to_credential_still_unwraps() {
    let dir = tempfile::tempdir().unwrap();
    let path = write(&dir, "floe-kek", vector_kek(), 0o600);
    let key = RootKey::generate().unwrap();
    let wraps = Keks::load(vec![file_config(&path)], None).unwrap().wrap(&key).await.unwrap();
    // systemd grants the service user access through an ACL, which shows up in the group mode bits.
    write(&dir, "floe-kek", vector_kek(), 0o440);
    let keks = Keks::load(vec![credential("floe-kek", Some(dir.path()))], None).unwrap();
    assert!(same_key(&key, &keks.unwrap(key.id(), &wraps).await.unwrap()));
    assert_eq!(keks.ids(), [wraps[0].kek.clone()]);
    write(&dir, "floe-kek", vector_kek(), 0o444);
    assert!(load_error(credential("floe-kek", Some(dir.path()))).contains("is readable or writable by other users"));
}

#[test]
fn missing_credential_error_suggests_unit_settings() {
    let dir = tempfile::tempdir().unwrap();
    let message = load_error(credential("floe-kek", None));
    assert!(message.contains("CREDENTIALS_DIRECTORY is not set") && message.contains("LoadCredentialEncrypted=floe-kek:"), "{message}");
    let message = load_error(credential("floe-kek", Some(dir.path())));
    assert!(message.contains("no such credential") && message.contains("LoadCredential=floe-kek:PATH"), "{message}");
    for name in ["", "../floe-kek", "a/b", ".."] {
        assert!(load_error(credential(name, Some(dir.path()))).contains("is not a valid credential name"), "{name}");
    }
}

#[tokio::test]
async fn inactive_key_unwraps_but_does_not_wrap() {
    let dir = tempfile::tempdir().unwrap();
    let (old, new) = (write(&dir, "old", vector_kek(), 0o600), write(&dir, "new", [[1; 16], [2; 16]].concat(), 0o600));
    let key = RootKey::generate().unwrap();
    let old_wraps = Keks::load(vec![file_config(&old)], None).unwrap().wrap(&key).await.unwrap();
    let both = Keks::load(vec![inactive(file_config(&old)), file_config(&new)], None).unwrap();
    let unwrapped = both.unwrap(key.id(), &old_wraps).await.unwrap();
    let new_wraps = both.wrap(&unwrapped).await.unwrap();
    assert_eq!(new_wraps.iter().map(|w| &w.kek).collect::<Vec<_>>(), both.ids().iter().collect::<Vec<_>>());
    assert!(new_wraps.len() == 1 && new_wraps[0].kek != old_wraps[0].kek);
    assert!(same_key(&key, &Keks::load(vec![file_config(&new)], None).unwrap().unwrap(key.id(), &new_wraps).await.unwrap()));
    let inactive_only = Keks::load(vec![inactive(file_config(&old))], None).unwrap();
    assert!(matches!(inactive_only.wrap(&key).await, Err(KekError::NoneActive)) && inactive_only.ids().is_empty());
    assert!(matches!(Keks::load(vec![], None).unwrap().wrap(&key).await, Err(KekError::NoneActive)));
}

#[tokio::test]
async fn unwrap_error_says_what_to_configure() {
    let dir = tempfile::tempdir().unwrap();
    let keks = Keks::load(vec![file_config(&write(&dir, "kek", vector_kek(), 0o600))], None).unwrap();
    let id = KeyId::new(crate::VECTOR_ID);
    let wrap = |kek: &str| Wrapped { kek: kek.to_owned(), bytes: vec![1; 113] };
    let kinds = [keks.ids()[0].clone(), "key:00".into(), "age:age1x".into(), "transit:transit/floe@00".into(), "hsm:1".into()];
    let wraps: Vec<Wrapped> = kinds.iter().map(|kek| wrap(kek)).collect();
    let errors = unwrap_failures(&keks, &id, &wraps).await;
    assert_eq!(errors.iter().map(|(kek, ..)| kek.clone()).collect::<Vec<_>>(), kinds);
    for ((_, message, transient), expected) in
        errors.iter().zip(["was modified", "keyring \"file\" or \"credential\"", "identity_file", "keyring \"transit\"", "does not know"])
    {
        assert!(message.contains(expected) && !transient, "{message}");
    }
    let error = keks.unwrap(&id, &wraps).await.unwrap_err();
    let text = error.to_string();
    assert!(!error.is_transient() && kinds.iter().all(|kek| text.contains(kek.as_str())) && text.contains(id.as_str()), "{text}");
    let no_copies_error = keks.unwrap(&id, &[]).await.unwrap_err().to_string();
    assert!(no_copies_error.contains("has no wrapped copy") && no_copies_error.contains("restore a snapshot"), "{no_copies_error}");
}
