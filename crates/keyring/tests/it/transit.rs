//! Transit keys: the round trip, and each Vault failure mode.

use crate::{
    file_config, inactive, load_error, same_key,
    vault::{Behavior, TOKEN, Vault},
    vector_kek, write,
};
use floe_keyring::{KekConfig, KekError, Keks, Provider, RootKey, Transit};
use std::{fs, path::PathBuf};
use tempfile::TempDir;

/// A fake Vault and the configuration to reach it.
struct Fixture {
    vault: Vault,
    dir: TempDir,
    transit: Transit,
}

impl Fixture {
    async fn new() -> Fixture {
        let (vault, dir) = (Vault::start(false).await, tempfile::tempdir().unwrap());
        let token_file = write(&dir, "token", format!("{TOKEN}\n"), 0o640);
        let transit = Transit {
            address: format!("http://{}", vault.address),
            token_file,
            mount_path: "transit".to_owned(),
            key_name: "floe".to_owned(),
            namespace: None,
            ca_cert: None,
            tls: Default::default(),
        };
        Fixture { vault, dir, transit }
    }

    fn keks(&self) -> Keks {
        Keks::load(vec![config(&self.transit)], None).unwrap()
    }

    /// Wraps a key while Vault follows these behaviors. Returns the error message and whether it is transient.
    async fn wrap_error(&self, behaviors: impl IntoIterator<Item = Behavior>) -> (String, bool) {
        self.vault.take_calls();
        self.vault.script(behaviors);
        let error = self.keks().wrap(&RootKey::generate().unwrap()).await.unwrap_err();
        assert!(matches!(error, KekError::Wrap { .. }));
        let text = error.to_string();
        assert!(!text.contains(TOKEN), "the token is in {text}");
        assert!(text.contains(&self.vault.address.to_string()) && text.contains("transit/floe"), "{text}");
        (text, error.is_transient())
    }
}

fn config(transit: &Transit) -> KekConfig {
    KekConfig { active: true, provider: Provider::Transit(transit.clone()) }
}

fn http_error(status: u16, message: &str) -> Behavior {
    Behavior::Error(status, message.to_owned())
}

fn vector_path(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/vectors").join(name)
}

#[tokio::test]
async fn wrap_round_trips() {
    let fixture = Fixture::new().await;
    let (keks, key) = (fixture.keks(), RootKey::generate().unwrap());
    let wraps = keks.wrap(&key).await.unwrap();
    assert!(wraps.len() == 1 && wraps[0].bytes.starts_with(b"vault:v1:"));
    assert_eq!(keks.ids(), [wraps[0].kek.clone()]);
    assert!(wraps[0].kek.starts_with("transit:transit/floe@") && wraps[0].kek.len() == "transit:transit/floe@".len() + 8);
    assert!(same_key(&key, &keks.unwrap(key.id(), &wraps).await.unwrap()));
    let calls = fixture.vault.take_calls();
    let paths: Vec<&str> = calls.iter().map(|c| c.path.as_str()).collect();
    assert_eq!(paths, ["/v1/transit/encrypt/floe", "/v1/transit/decrypt/floe", "/v1/transit/decrypt/floe"]);
    assert!(calls.iter().all(|c| c.head.contains("x-vault-request: true") && !c.head.contains("x-vault-namespace")));
    let other = RootKey::generate().unwrap();
    let error = keks.unwrap(other.id(), &wraps).await.unwrap_err();
    assert!(error.to_string().contains("it contains another root key") && !error.is_transient(), "{error}");
}

#[tokio::test]
async fn tls_trusts_only_configured_ca() {
    let (vault, fixture) = (Vault::start(true).await, Fixture::new().await);
    let transit = Transit {
        address: format!("https://localhost:{}/", vault.address.port()),
        ca_cert: Some(vector_path("tls/ca.pem")),
        ..fixture.transit
    };
    let keks = Keks::load(vec![config(&transit)], None).unwrap();
    let key = RootKey::generate().unwrap();
    let wraps = keks.wrap(&key).await.unwrap();
    assert!(same_key(&key, &keks.unwrap(key.id(), &wraps).await.unwrap()));
    vault.take_calls();
    let wrong_ca = Keks::load(vec![config(&Transit { ca_cert: Some(vector_path("tls/other.pem")), ..transit.clone() })], None).unwrap();
    let error = wrong_ca.wrap(&key).await.unwrap_err();
    assert!(error.to_string().contains("UnknownIssuer") && error.to_string().contains("ca_cert") && error.is_transient(), "{error}");
    assert!(vault.take_calls().is_empty(), "no request may reach an untrusted server");
    let empty = write(&fixture.dir, "empty.pem", "", 0o600);
    assert!(load_error(config(&Transit { ca_cert: Some(empty), ..transit.clone() })).contains("holds no certificate"));
    assert!(load_error(config(&Transit { ca_cert: Some("/nowhere.pem".into()), ..transit })).contains("ca_cert /nowhere.pem"));
}

#[tokio::test]
async fn transient_failures_are_retried() {
    let fixture = Fixture::new().await;
    let (keks, key) = (fixture.keks(), RootKey::generate().unwrap());
    for behaviors in [
        vec![http_error(503, "Vault is sealed"), http_error(500, "internal error"), Behavior::Normal],
        vec![http_error(429, "slow down"), Behavior::Truncate, Behavior::Normal, Behavior::Truncate, http_error(502, "")],
    ] {
        fixture.vault.script(behaviors);
        let wraps = keks.wrap(&key).await.unwrap();
        assert!(same_key(&key, &keks.unwrap(key.id(), &wraps).await.unwrap()));
    }
}

#[tokio::test]
async fn retries_and_response_size_are_bounded() {
    let fixture = Fixture::new().await;
    let (text, transient) = fixture.wrap_error(vec![http_error(503, "Vault is sealed"); 9]).await;
    assert!(text.contains("503: Vault is sealed (a sealed Vault must be unsealed)") && transient, "{text}");
    assert_eq!(fixture.vault.take_calls().len(), 3);
    let (text, transient) = fixture.wrap_error(vec![Behavior::Truncate; 9]).await;
    assert!(text.contains("cannot be reached") && transient, "{text}");
    assert_eq!(fixture.vault.take_calls().len(), 3);
    let (text, transient) = fixture.wrap_error(vec![Behavior::Endless; 9]).await;
    assert!(text.contains("more than 64 KiB") && !transient, "{text}");
    assert_eq!(fixture.vault.take_calls().len(), 1);
    // The bound allows for socket buffers.
    assert!(fixture.vault.bytes_streamed() < 32 << 20, "{} bytes were streamed", fixture.vault.bytes_streamed());
}

/// Uses the paused clock, which auto-advances when the runtime is idle.
#[tokio::test(start_paused = true)]
async fn unresponsive_vault_times_out() {
    let fixture = Fixture::new().await;
    let (text, transient) = fixture.wrap_error(vec![Behavior::Hang; 9]).await;
    assert!(text.contains("no response within 8 s") && transient, "{text}");
}

#[tokio::test]
async fn connection_refused_is_reported() {
    let fixture = Fixture::new().await;
    let closed_address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let keks = Keks::load(vec![config(&Transit { address: format!("http://{closed_address}"), ..fixture.transit.clone() })], None).unwrap();
    let error = keks.wrap(&RootKey::generate().unwrap()).await.unwrap_err();
    assert!(error.to_string().contains("cannot be reached") && error.to_string().contains("refused") && error.is_transient(), "{error}");
}

#[tokio::test]
async fn rejection_is_explained_and_not_retried() {
    let fixture = Fixture::new().await;
    let (text, _) = fixture.wrap_error([http_error(403, &format!("permission denied for {TOKEN}\nand a second line"))]).await;
    assert!(text.contains("403: permission denied for *** and a second line"), "{text}");
    assert!(text.contains("\"update\" on transit/encrypt/floe and transit/decrypt/floe"), "{text}");
    assert_eq!(fixture.vault.take_calls().len(), 1);
    // A token that can encrypt but not decrypt is detected before anything depends on it.
    let (text, _) = fixture.wrap_error([Behavior::Normal, http_error(403, "permission denied")]).await;
    assert!(text.contains("403"), "{text}");
    let (text, transient) = fixture.wrap_error([http_error(400, &"long ".repeat(200))]).await;
    assert!(text.len() < 700 && !transient, "{text}");
    let (text, _) = fixture.wrap_error([Behavior::Redirect("https://elsewhere/v1".to_owned())]).await;
    assert!(text.contains("redirects to https://elsewhere/v1: configure the final address"), "{text}");
    for body in ["", "<html>", "{}", "{\"data\":{\"ciphertext\":7}}", "{\"data\":{\"ciphertext\":\"hunter2\"}}"] {
        let (text, transient) = fixture.wrap_error([Behavior::Body(body.to_owned())]).await;
        assert!(text.contains("is this the address of a Vault?") && !transient && !text.contains("hunter2"), "{text}");
    }
    let other = "{\"data\":{\"plaintext\":\"aHVudGVyMg==\"}}";
    let (text, transient) = fixture.wrap_error([Behavior::Normal, Behavior::Body(other.to_owned())]).await;
    assert!(text.contains("it does not contain a root key") && !transient, "{text}");
}

#[tokio::test]
async fn mounts_keys_and_vaults_are_distinguished() {
    let fixture = Fixture::new().await;
    let key = RootKey::generate().unwrap();
    let wraps = fixture.keks().wrap(&key).await.unwrap();
    let wrap_error = |transit: Transit| async move {
        let error = Keks::load(vec![config(&transit)], None).unwrap().wrap(&RootKey::generate().unwrap()).await.unwrap_err();
        error.to_string()
    };
    let text = wrap_error(Transit { mount_path: "/kv/".to_owned(), ..fixture.transit.clone() }).await;
    assert!(text.contains("404: no handler for route (is a transit engine mounted at kv"), "{text}");
    let text = wrap_error(Transit { key_name: "flow".to_owned(), ..fixture.transit.clone() }).await;
    assert!(text.contains("400: encryption key not found"), "{text}");
    // Another Vault with the same names holds a different key.
    let other = Vault::start(false).await;
    let keks =
        Keks::load(vec![config(&Transit { address: format!("http://{}", other.address), ..fixture.transit.clone() })], None).unwrap();
    assert_ne!(keks.ids(), fixture.keks().ids());
    let error = keks.unwrap(key.id(), &wraps).await.unwrap_err();
    assert!(error.to_string().contains("400: invalid ciphertext") && !error.is_transient(), "{error}");
    // The same Vault at another address still unwraps its keys.
    let address = format!("http://localhost:{}", fixture.vault.address.port());
    let keks = Keks::load(vec![config(&Transit { address, ..fixture.transit.clone() })], None).unwrap();
    assert_ne!(keks.ids(), fixture.keks().ids());
    assert!(same_key(&key, &keks.unwrap(key.id(), &wraps).await.unwrap()));
}

#[tokio::test]
async fn the_token_is_read_at_every_call() {
    let fixture = Fixture::new().await;
    let (keks, key) = (fixture.keks(), RootKey::generate().unwrap());
    write(&fixture.dir, "token", "hvs.old", 0o600);
    assert!(keks.wrap(&key).await.unwrap_err().to_string().contains("403"));
    write(&fixture.dir, "token", TOKEN, 0o600);
    keks.wrap(&key).await.unwrap();
    for (text, mode, expected) in [("", 0o600, "contains no token"), ("a\tb", 0o600, "contains no token"), (TOKEN, 0o644, "chmod 0640")] {
        write(&fixture.dir, "token", text, mode);
        let error = keks.wrap(&key).await.unwrap_err();
        assert!(error.to_string().contains(expected) && error.is_transient(), "{error}");
    }
    fs::remove_file(&fixture.transit.token_file).unwrap();
    let error = keks.wrap(&key).await.unwrap_err();
    assert!(error.to_string().contains("/token") && error.is_transient(), "Vault Agent may write the token later: {error}");
}

#[tokio::test]
async fn unwrap_falls_back_when_vault_is_unavailable() {
    let fixture = Fixture::new().await;
    let kek = write(&fixture.dir, "kek", vector_kek(), 0o600);
    let keks = Keks::load(vec![config(&fixture.transit), file_config(&kek)], None).unwrap();
    let key = RootKey::generate().unwrap();
    let wraps = keks.wrap(&key).await.unwrap();
    fixture.vault.script(vec![http_error(503, "Vault is sealed"); 3]);
    assert!(same_key(&key, &keks.unwrap(key.id(), &wraps).await.unwrap()));
    fixture.vault.script(vec![http_error(503, "Vault is sealed"); 3]);
    let error = keks.unwrap(key.id(), &wraps[..1]).await.unwrap_err();
    assert!(error.is_transient(), "{error}");
    // Wrapping fails unless every active key succeeds: otherwise losing a single KEK could lose the root key.
    fixture.vault.script(vec![http_error(503, "Vault is sealed"); 3]);
    assert!(keks.wrap(&key).await.is_err());
    let inactive_transit = Keks::load(vec![inactive(config(&fixture.transit)), file_config(&kek)], None).unwrap();
    fixture.vault.script(vec![http_error(503, "Vault is sealed"); 3]);
    assert_eq!(inactive_transit.wrap(&key).await.unwrap().len(), 1);
}

#[tokio::test]
async fn the_namespace_is_sent() {
    let fixture = Fixture::new().await;
    let transit = Transit { namespace: Some("team/a/".to_owned()), ..fixture.transit.clone() };
    let keks = Keks::load(vec![config(&transit)], None).unwrap();
    keks.wrap(&RootKey::generate().unwrap()).await.unwrap();
    assert!(fixture.vault.take_calls().iter().all(|call| call.head.contains("x-vault-namespace: team/a\r\n")));
    assert_ne!(keks.ids(), fixture.keks().ids());
}

#[tokio::test]
async fn config_errors_are_explained() {
    let fixture = Fixture::new().await;
    let error_after = |edit: &dyn Fn(&mut Transit)| {
        let mut transit = fixture.transit.clone();
        edit(&mut transit);
        load_error(config(&transit))
    };
    let address = |address: &str| error_after(&|t| t.address = address.to_owned());
    assert!(address("http://vault:8200").contains("is not encrypted"));
    assert!(address("http://192.0.2.1").contains("is not encrypted"));
    assert!(address("https://vault/v1").contains("has a path"));
    assert!(address("vault:8200").contains("write https://HOST:PORT"));
    assert!(address("ftp://vault").contains("has an unsupported scheme"));
    let message = address("https://root:hunter2@vault");
    assert!(message.contains("a username or password") && !message.contains("hunter2"), "{message}");
    for name in ["", "a/b", "..", "a b", "a?b"] {
        assert!(error_after(&|t| t.key_name = name.to_owned()).contains("key_name"), "{name}");
    }
    for name in ["", "a/../b", "a//b"] {
        assert!(error_after(&|t| t.mount_path = name.to_owned()).contains("mount_path"), "{name}");
    }
    assert!(error_after(&|t| t.namespace = Some("a\r\nb".to_owned())).contains("namespace"));
    let error = Keks::load(vec![config(&fixture.transit)], Some(fixture.dir.path())).unwrap_err();
    assert!(error.to_string().contains("is inside data_dir"), "{error}");
}
