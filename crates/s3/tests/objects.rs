//! Object operations against a fake store that verifies every signature and injects faults.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod support;

use bytes::Bytes;
use floe_s3::{Config, CredentialFiles, Endpoint, Store, Tuning};
use std::{fs, net::IpAddr, os::unix::fs::PermissionsExt, path::Path, time::Duration};
use support::{BUCKET, CA_CERT, Fake, Fault, KEY_ID, REGION, SECRET};

const SLOW_DOWN: Fault = Fault::Reject(503, "SlowDown");

struct Fixture {
    store: Store,
    fake: Fake,
    _dir: tempfile::TempDir,
}

fn config(fake: &Fake, dir: &Path) -> Config {
    let keys = dir.join("keys");
    fs::write(&keys, format!("[default]\naws_access_key_id = {KEY_ID}\naws_secret_access_key = {SECRET}\n")).unwrap();
    fs::set_permissions(&keys, fs::Permissions::from_mode(0o600)).unwrap();
    let backoff = Duration::from_millis(1);
    let tuning =
        Tuning { multipart_threshold: 1000, part_bytes: 400, max_attempts: 3, backoff, timeout: Duration::from_secs(20), page_size: 500 };
    Config {
        bucket: BUCKET.to_owned(),
        region: REGION.to_owned(),
        endpoint: Endpoint::parse(&fake.endpoint()).unwrap(),
        path_style: true,
        key_prefix: "floe/".to_owned(),
        ca_cert: None,
        credentials: CredentialFiles::Combined(keys),
        sse_customer_key_file: None,
        tuning,
    }
}

fn new_fixture() -> Fixture {
    fixture_with(|_| {})
}

fn fixture_with(edit: impl FnOnce(&mut Config)) -> Fixture {
    let (fake, dir) = (Fake::start(), tempfile::tempdir().unwrap());
    let mut config = config(&fake, dir.path());
    // Use the test CA, so that the system trust store is not needed.
    let ca = dir.path().join("ca.pem");
    fs::write(&ca, CA_CERT).unwrap();
    config.ca_cert = Some(ca);
    edit(&mut config);
    Fixture { store: Store::open(config).unwrap(), fake, _dir: dir }
}

fn bytes(length: usize) -> Bytes {
    (0..=250).cycle().take(length).collect()
}

impl Fixture {
    /// The stored content of an object.
    fn stored(&self, name: &str) -> Option<Bytes> {
        self.fake.state().objects.get(&format!("floe/{name}")).map(|stored| stored.bytes.clone())
    }
    async fn put_error(&self, length: usize) -> String {
        self.store.put("a", bytes(length)).await.unwrap_err().to_string()
    }
    fn count(&self, operation: &str) -> usize {
        self.fake.state().log.iter().filter(|o| **o == operation).count()
    }
}

#[tokio::test]
async fn put_paginated_list_and_remove() {
    let fixture = new_fixture();
    let names = ["a-1", "a-2 + ä&=", "a-3", "a-4", "a-5", "b-1"];
    for name in names {
        fixture.store.put(name, bytes(10)).await.unwrap();
    }
    assert_eq!(fixture.stored("a-2 + ä&=").unwrap(), bytes(10));
    fixture.fake.state().objects.insert("a-elsewhere".to_owned(), support::Stored::default());
    let found = fixture.store.list("a-").await.unwrap();
    assert_eq!(
        found.iter().map(|o| (o.name.as_str(), o.bytes)).collect::<Vec<_>>(),
        names[..5].iter().map(|n| (*n, 10)).collect::<Vec<_>>()
    );
    assert_eq!(fixture.count("list"), 3, "pages of two");
    fixture.store.remove("a-3").await.unwrap();
    fixture.store.remove("a-3").await.unwrap();
    assert_eq!(fixture.store.list("a-").await.unwrap().len(), 4);
    assert_eq!(fixture.store.list("c-").await.unwrap(), []);
}

#[tokio::test]
async fn large_object_uses_multipart_upload() {
    let fixture = new_fixture();
    for (length, parts) in [(1000, 0), (1001, 3), (1200, 3), (1201, 4)] {
        fixture.fake.state().log.clear();
        fixture.store.put("a", bytes(length)).await.unwrap();
        assert_eq!((fixture.stored("a").unwrap(), fixture.count("part")), (bytes(length), parts));
    }
    assert!(fixture.fake.state().uploads.is_empty());
}

#[tokio::test]
async fn transient_failures_are_retried() {
    for fault in [SLOW_DOWN, Fault::Reject(500, "InternalError"), Fault::DisconnectBefore, Fault::DisconnectAfter] {
        let fixture = new_fixture();
        for operation in ["put", "head", "begin", "part", "complete", "list"] {
            fixture.fake.fail_times(2, operation, fault);
        }
        fixture.store.put("small", bytes(10)).await.unwrap();
        fixture.store.put("large", bytes(2000)).await.unwrap_or_else(|e| panic!("{fault:?}: {e}"));
        assert_eq!(fixture.store.list("").await.unwrap().len(), 2, "{fault:?}");
        assert_eq!(fixture.stored("large").unwrap(), bytes(2000), "{fault:?}");
        assert!(fixture.fake.state().faults.is_empty(), "{fault:?}");
    }
    let fixture = new_fixture();
    fixture.fake.fail("complete", Fault::LateError);
    fixture.fake.fail("part", Fault::Reject(400, "RequestTimeout"));
    fixture.fake.fail("list", Fault::PartialResponse);
    fixture.store.put("large", bytes(2000)).await.unwrap();
    assert_eq!(fixture.store.list("").await.unwrap().len(), 1);
}

#[tokio::test]
async fn failed_put_is_reported_and_leaves_nothing() {
    let fixture = new_fixture();
    fixture.fake.fail("put", Fault::Reject(403, "AccessDenied"));
    let error = fixture.put_error(10).await;
    for part in ["put floe/a in bucket backups at http://127.0.0.1:", "403 AccessDenied", "let the key list, read, write and delete"] {
        assert!(error.contains(part), "{part}: {error}");
    }
    assert_eq!(fixture.count("put"), 1);
    for operation in ["begin", "part", "complete"] {
        fixture.fake.fail_times(3, operation, SLOW_DOWN);
        let error = fixture.put_error(2000).await;
        assert!(error.contains("503 SlowDown"), "{error}");
    }
    assert!(fixture.fake.keys().is_empty() && fixture.fake.state().uploads.is_empty(), "failed uploads are aborted");
}

#[tokio::test]
async fn partial_object_is_removed() {
    for (operation, length) in [("put", 10), ("part", 2000), ("complete", 2000)] {
        let fixture = new_fixture();
        fixture.fake.fail(operation, Fault::Truncate);
        let error = fixture.put_error(length).await;
        assert!(error.contains("stored object differs from the upload"), "{error}");
        assert_eq!(fixture.fake.keys(), Vec::<String>::new(), "{operation}");
        // If removal fails too, a later check removes the object.
        fixture.fake.fail(operation, Fault::Truncate);
        fixture.fake.fail_times(3, "delete", SLOW_DOWN);
        fixture.put_error(length).await;
        assert_eq!(fixture.fake.keys().len(), 1);
        assert!(fixture.store.remove_if_partial("a").await.unwrap());
        assert_eq!(fixture.fake.keys(), Vec::<String>::new());
    }
}

#[tokio::test]
async fn complete_and_foreign_objects_are_kept() {
    let fixture = new_fixture();
    fixture.store.put("a", bytes(10)).await.unwrap();
    fixture.fake.state().objects.insert("floe/theirs".to_owned(), support::Stored { bytes: bytes(3), ..support::Stored::default() });
    for name in ["a", "theirs"] {
        assert!(!fixture.store.remove_if_partial(name).await.unwrap());
    }
    assert!(fixture.store.remove_if_partial("gone").await.unwrap());
    assert_eq!(fixture.fake.keys().len(), 2);
}

#[tokio::test]
async fn incomplete_uploads_are_listed_and_aborted() {
    let fixture = new_fixture();
    for name in ["a-1", "a-2", "a-3", "b-1"] {
        fixture.fake.fail("part", Fault::Reject(403, "AccessDenied"));
        fixture.fake.fail("abort", Fault::Reject(403, "AccessDenied"));
        fixture.store.put(name, bytes(2000)).await.unwrap_err();
    }
    let open = fixture.store.incomplete_uploads("a-").await.unwrap();
    assert_eq!(open.iter().map(|u| u.name.as_str()).collect::<Vec<_>>(), ["a-1", "a-2", "a-3"]);
    for upload in &open {
        fixture.store.abort_upload(upload).await.unwrap();
        fixture.store.abort_upload(upload).await.unwrap();
    }
    assert_eq!(fixture.fake.state().uploads.values().map(|u| u.key.as_str()).collect::<Vec<_>>(), ["floe/b-1"]);
}

#[tokio::test]
async fn clock_skew_is_reported() {
    for (ahead, expected) in [(3600, "behind the store's"), (-3600, "ahead of the store's")] {
        let fixture = new_fixture();
        fixture.fake.state().clock_ahead = ahead;
        let error = fixture.put_error(10).await;
        assert!(error.contains("this machine's clock is 36") || error.contains("this machine's clock is 35"), "{error}");
        assert!(error.contains(expected) && error.contains("RequestTimeTooSkewed"), "{error}");
    }
}

#[tokio::test]
async fn credentials_are_redacted() {
    // The fake quotes the secret in its error message, which no real store should do.
    let fixture = fixture_with(|config| config.region = "elsewhere".to_owned());
    let error = fixture.put_error(10).await;
    assert!(error.contains("InvalidAccessKeyId") && error.contains("check the credential files"), "{error}");
    let fixture = fixture_with(|config| {
        let CredentialFiles::Combined(path) = &config.credentials else { panic!() };
        fs::write(path, format!("aws_access_key_id = {KEY_ID}\naws_secret_access_key = is not\n").replace("is not", "secret")).unwrap();
    });
    let error = fixture.put_error(10).await;
    assert!(error.contains("SignatureDoesNotMatch") && error.contains("the *** is not"), "{error}");
    let debug = format!("{:?}", self::new_fixture().store);
    assert!(!debug.contains(SECRET) && debug.contains("Store"), "{debug}");
}

#[tokio::test]
async fn requests_time_out() {
    // A server that accepts connections and never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap();
    let fixture = fixture_with(|config| {
        config.endpoint = Endpoint::parse(&format!("http://{address}")).unwrap();
        config.tuning.timeout = Duration::from_secs(1);
        config.tuning.max_attempts = 1;
    });
    assert!(fixture.put_error(10).await.contains("no response within 1 s"));
}

#[tokio::test]
async fn only_configured_ca_is_trusted() {
    let fake = Fake::start_tls(IpAddr::from([127, 0, 0, 1]));
    let fixture = fixture_with(|config| config.endpoint = Endpoint::parse(&fake.endpoint()).unwrap());
    fixture.store.put("a", bytes(2000)).await.unwrap();
    assert_eq!(fake.keys(), ["floe/a"]);
    let dir = tempfile::tempdir().unwrap();
    let ca = dir.path().join("none.pem");
    fs::write(&ca, "no certificate").unwrap();
    let no_ca_error = Store::open(Config { ca_cert: Some(ca), ..config(&fake, dir.path()) }).unwrap_err();
    assert!(no_ca_error.to_string().contains("holds no certificate"), "{no_ca_error}");
    // The test CA is in no system trust store.
    match Store::open(Config { ca_cert: None, ..config(&fake, dir.path()) }) {
        Ok(system) => {
            let message = system.list("").await.unwrap_err().to_string();
            assert!(message.contains("invalid peer certificate") && message.contains("no complete response"), "{message}");
        }
        // A machine without a trust store reports an error instead of trusting everything.
        Err(error) => assert!(error.to_string().contains("the system's certificates"), "{error}"),
    }
}

#[tokio::test]
async fn content_that_is_short_or_damaged_is_not_stored() {
    let fixture = new_fixture();
    for length in [10, 2000] {
        for (read, expected) in [(bytes(length - 1), "read the content"), (vec![0; length].into(), "does not match its digest")] {
            let content = floe_s3::Content { reader: Box::new(std::io::Cursor::new(read)), ..bytes(length).into() };
            let error = fixture.store.put("a", content).await.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            assert_eq!(fixture.stored("a"), None);
            assert!(fixture.store.incomplete_uploads("").await.unwrap().is_empty());
        }
    }
}
