//! Store polling against fake Vault and Consul servers.

#![allow(clippy::unwrap_used, clippy::indexing_slicing)]
use super::*;
use crate::values::{Reader, table::Scope};
use proptest::prelude::*;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::PermissionsExt,
    path::Path,
    sync::Mutex,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

/// A fake store with canned responses by path. Any other path returns 404.
#[derive(Clone, Default)]
struct FakeStore {
    responses: Arc<Mutex<BTreeMap<String, (u16, String)>>>,
    requests: Arc<Mutex<Vec<String>>>,
}

impl FakeStore {
    async fn start(self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") && stream.read_buf(&mut request).await.unwrap() > 0 {}
                let request = String::from_utf8(request).unwrap();
                let path = request.split(' ').nth(1).unwrap_or_default().to_owned();
                self.requests.lock().unwrap().push(request);
                let (status, body) = self.responses.lock().unwrap().get(&path).cloned().unwrap_or((404, r#"{"errors":[]}"#.to_owned()));
                let text = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len());
                let _ = stream.write_all(text.as_bytes()).await;
            }
        });
        address
    }

    fn respond(&self, path: &str, status: u16, body: &str) {
        self.responses.lock().unwrap().insert(path.to_owned(), (status, body.to_owned()));
    }

    /// Reports a secrets engine mounted at `secret/` for this path.
    fn mount(&self, path: &str, kind: &str, version: &str) {
        let body = format!(r#"{{"data":{{"path":"secret/","type":"{kind}","options":{{"version":"{version}"}}}}}}"#);
        self.respond(&format!("/v1/sys/internal/ui/mounts/{path}"), 200, &body);
    }

    /// Returns and clears the paths requested so far.
    fn take_paths(&self) -> Vec<String> {
        let requests = std::mem::take(&mut *self.requests.lock().unwrap());
        requests.iter().map(|r| r.split(' ').nth(1).unwrap().to_owned()).collect()
    }
}

fn settings(address: &str, token_file: Option<&Path>) -> StoreSettings {
    StoreSettings {
        address: address.to_owned(),
        token_file: token_file.map(Path::to_owned),
        namespace: Some("team".to_owned()),
        ca_file: None,
        tls: Default::default(),
        paths: Vec::new(),
        poll_interval: Duration::from_millis(50),
    }
}

/// Polls one dependency once.
async fn poll_once(poller: &mut Poller, dependency: Dependency) -> Result<Found, Failure> {
    poller.read_all(vec![((Scope::Namespace("default".into()), dependency), false)]).await.remove(0).1
}

fn secret(path: &str) -> Dependency {
    Dependency::Secret(path.to_owned())
}

#[tokio::test]
async fn only_kv_engine_secrets_are_read() {
    let (fake, dir) = (FakeStore::default(), tempfile::tempdir().unwrap());
    let token = dir.path().join("token");
    let address = fake.clone().start().await;
    let mut vault = Poller::new(Store::Vault, settings(&address, Some(&token)));
    let message = |read: Result<Found, Failure>| format!("{:?}", read.unwrap_err());
    assert!(message(poll_once(&mut vault, secret("secret/data/a")).await).contains("token_file"));
    fs::write(&token, "hvs.first\n").unwrap();
    fs::set_permissions(&token, fs::Permissions::from_mode(0o600)).unwrap();
    fake.mount("secret/data/a%20b", "kv", "2");
    fake.respond("/v1/secret/data/a%20b", 200, r#"{"lease_id":"","data":{"data":{"x":"1"}}}"#);
    let found = poll_once(&mut vault, secret("secret/data/a b")).await.unwrap();
    assert_eq!(found, Found::Secret(Arc::new(serde_json::json!({"data": {"x": "1"}})), 0));
    let head = fake.requests.lock().unwrap()[0].to_ascii_lowercase();
    assert!(head.contains("x-vault-token: hvs.first\r\n") && head.contains("x-vault-namespace: team\r\n"), "{head}");
    fs::write(&token, "hvs.second").unwrap();
    fake.mount("secret/a", "kv", "1");
    fake.take_paths();
    assert_eq!(poll_once(&mut vault, secret("secret/a")).await.unwrap(), Found::Absent);
    assert!(fake.requests.lock().unwrap()[1].contains("hvs.second"), "the token is read at every call");
    assert!(message(poll_once(&mut vault, secret("secret/none")).await).contains("is this the address of a Vault?"));
    // Reading from another engine would generate a secret, so it is not read.
    fake.mount("secret/creds/a", "database", "");
    fake.take_paths();
    let dynamic = poll_once(&mut vault, secret("secret/creds/a")).await;
    assert!(
        matches!(&dynamic, Err(Failure::Refused(message)) if message.contains("not supported yet") && message.contains("\"database\"")),
        "{dynamic:?}"
    );
    assert_eq!(fake.take_paths(), ["/v1/sys/internal/ui/mounts/secret/creds/a"]);
    for (path, read) in [("secret/b", "/v1/secret/data/b"), ("secret/metadata/b", "/v1/secret/metadata/b")] {
        fake.mount(path, "kv", "2");
        poll_once(&mut vault, secret(path)).await.unwrap();
        vault.read_all(vec![((Scope::Namespace("default".into()), secret(path)), true)]).await;
        assert_eq!(fake.take_paths()[1..], [read, read]);
    }
    fake.respond("/v1/secret/a", 200, r#"{"lease_id":"x/y","data":{"password":"hunter2"}}"#);
    assert!(message(poll_once(&mut vault, secret("secret/a")).await).contains("has a lease"));
    fake.respond("/v1/secret/a", 403, r#"{"errors":["permission denied for hvs.second"]}"#);
    let denied = message(poll_once(&mut vault, secret("secret/a")).await);
    assert!(denied.contains("403: permission denied for ***") && denied.contains("\\\"read\\\" on secret/a"), "{denied}");
    fake.respond("/v1/secret/a", 200, r#"{"data":"hunter2"#);
    let malformed = message(poll_once(&mut vault, secret("secret/a")).await);
    assert!(malformed.contains("not a Vault response") && !malformed.contains("hunter2"), "{malformed}");
}

#[tokio::test]
async fn consul_keys_and_trees_are_read() {
    let fake = FakeStore::default();
    let mut consul = Poller::new(Store::Consul, settings(&fake.clone().start().await, None));
    fake.respond("/v1/kv/app/a?raw", 200, "one\n");
    assert_eq!(poll_once(&mut consul, Dependency::Key("app/a".to_owned())).await.unwrap(), Found::Key("one\n".as_bytes().into()));
    assert!(!fake.requests.lock().unwrap()[0].to_ascii_lowercase().contains("token"));
    assert_eq!(poll_once(&mut consul, Dependency::Key("app/b".to_owned())).await.unwrap(), Found::Absent);
    let pairs =
        r#"[{"Key":"app/","Value":null},{"Key":"app/a","Value":"b25l"},{"Key":"app/c/","Value":null},{"Key":"app/c/d","Value":null}]"#;
    fake.respond("/v1/kv/app/?recurse", 200, pairs);
    let entries = [("a", "one"), ("c/d", "")].map(|(k, v)| (k.to_owned(), Vec::from(v))).into();
    assert_eq!(poll_once(&mut consul, Dependency::Tree("app".to_owned())).await.unwrap(), Found::Tree(Arc::new(entries)));
    assert_eq!(poll_once(&mut consul, Dependency::Tree("none".to_owned())).await.unwrap(), Found::Tree(Arc::default()));
    fake.respond("/v1/kv/app/a?raw", 403, "Permission denied: it lacks 'key:read'");
    let denied = poll_once(&mut consul, Dependency::Key("app/a".to_owned())).await;
    assert!(matches!(&denied, Err(Failure::Transient(message)) if message.contains("lacks 'key:read'")), "{denied:?}");
    fake.respond("/v1/kv/app/a?raw", 200, &"x".repeat(MAX_RESPONSE_BYTES));
    assert!(poll_once(&mut consul, Dependency::Key("app/a".to_owned())).await.is_ok());
    fake.respond("/v1/kv/app/a?raw", 200, &"x".repeat(MAX_RESPONSE_BYTES + 1));
    assert!(
        matches!(poll_once(&mut consul, Dependency::Key("app/a".to_owned())).await, Err(Failure::Transient(message)) if message.contains("more than 16384 KiB"))
    );
}

#[tokio::test]
async fn unavailable_store_is_not_queried_for_each_value() {
    let fake = FakeStore::default();
    let mut consul = Poller::new(Store::Consul, settings(&fake.clone().start().await, None));
    let keys: Vec<String> = (0..3 * MAX_CALLS).map(|n| format!("k{n}")).collect();
    keys.iter().for_each(|key| fake.respond(&format!("/v1/kv/{key}?raw"), 500, "No cluster leader"));
    let due = keys.into_iter().map(|key| ((Scope::Namespace("default".into()), Dependency::Key(key)), false)).collect();
    let read = consul.read_all(due).await;
    assert!(
        read.len() == 3 * MAX_CALLS
            && read.iter().all(|(_, read)| matches!(read, Err(Failure::Unavailable(message)) if message.contains("No cluster leader")))
    );
    assert_eq!(fake.take_paths().len(), MAX_CALLS);
}

#[test]
fn failing_values_are_retried_with_backoff_between_full_polls() {
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    let mut schedule = Schedule::new(Duration::from_secs(10), start);
    assert_eq!((schedule.round(start), schedule.next()), (Round::New, at(10)));
    schedule.finish_round(Round::New, false, start);
    let mut seen = Vec::new();
    for _ in 0..7 {
        let now = schedule.next();
        let round = schedule.round(now);
        schedule.finish_round(round, false, now);
        seen.push(((now - start).as_secs(), round));
    }
    use Round::{All, Unhealthy};
    assert_eq!(seen, [(1, Unhealthy), (3, Unhealthy), (7, Unhealthy), (10, All), (20, All), (30, All), (40, All)]);
    schedule.finish_round(Round::New, false, at(41));
    assert_eq!(schedule.next(), at(42), "a new value resets the backoff");
    schedule.finish_round(Round::Unhealthy, true, at(42));
    assert_eq!(schedule.next(), at(50));
}

#[test]
fn cached_values_survive_failures_and_long_outages_are_reported() {
    let (values, key) = (Values::default(), |name: &str| (Scope::Namespace("default".into()), Dependency::Key(name.to_owned())));
    let mut table = values.lock();
    let id = table.new_id();
    let reader = Reader::of(&floe_model::Allocation { namespace: "default".into(), ..Default::default() }, "t");
    let wants: BTreeSet<Dependency> = ["x", "y"].map(|name| key(name).1).into();
    table.subscribe(id, &reader, &wants).unwrap();
    assert!(table.query().is_none(), "store values are not requested from the servers");
    let due = |table: &super::super::table::Table, round| {
        table.due_in_store(Store::Consul, round).iter().map(|(k, _)| k.1.to_string()).collect::<Vec<_>>()
    };
    assert_eq!((due(&table, Round::New).len(), table.due_in_store(Store::Vault, Round::All).len()), (2, 0));
    let outage = || Err(Failure::Unavailable("away".to_owned()));
    let (start, value) = (Instant::now(), |text: &str| Ok(Found::Key(text.as_bytes().into())));
    let at = |seconds| start + Duration::from_secs(seconds);
    assert!(table.apply_read(&key("x"), value("1"), start));
    assert!(!table.apply_read(&key("x"), value("1"), start), "an unchanged value is not an update");
    assert!(table.apply_read(&key("y"), outage(), start), "without a cached value, a failure is reported immediately");
    assert_eq!((due(&table, Round::New), due(&table, Round::Unhealthy)), (vec![], vec!["key y".to_owned()]));
    assert!(
        !table.apply_read(&key("x"), outage(), start) && !table.apply_read(&key("x"), outage(), at(14)),
        "a short outage is not reported"
    );
    assert!(!table.is_healthy(Store::Consul) && due(&table, Round::Unhealthy).len() == 2);
    assert!(table.apply_read(&key("x"), outage(), at(15)));
    assert_eq!(table.stale_reason(&reader, &key("x").1, false), Some(MissingReason::Failed("away".to_owned())));
    assert_eq!(table.found(&reader, &wants), [(key("x").1, Found::Key("1".as_bytes().into()))].into(), "the last good value stays");
    assert!(table.apply_read(&key("x"), value("1"), at(16)), "the recovery is reported");
    assert!(!table.apply_read(&key("x"), outage(), at(17)), "a new failure restarts the grace period");
    assert!(!table.apply_read(&key("x"), value("1"), at(18)));
    assert!(table.apply_read(&key("y"), value("2"), at(18)) && table.is_healthy(Store::Consul));
    table.unsubscribe(id);
    assert!(!table.apply_read(&key("x"), value("2"), at(19)), "the value has no subscribers");
}

#[tokio::test]
async fn store_changes_reach_subscribers() {
    let (fake, values, stop) = (FakeStore::default(), Values::default(), CancellationToken::new());
    fake.respond("/v1/kv/a?raw", 200, "one");
    let poller = tokio::spawn(values.clone().poll_store(Store::Consul, settings(&fake.clone().start().await, None), stop.clone()));
    let alloc = floe_model::Allocation { id: "a".into(), namespace: "default".into(), ..Default::default() };
    let (mut subscription, key) = (values.subscribe(&alloc, "t"), Dependency::Key("a".to_owned()));
    subscription.set_dependencies([key.clone()].into()).unwrap();
    for expected in ["one", "two"] {
        fake.respond("/v1/kv/a?raw", 200, expected);
        while subscription.current_values().get(&key) != Some(&Found::Key(expected.as_bytes().into())) {
            tokio::time::timeout(Duration::from_secs(60), subscription.changed()).await.unwrap();
        }
    }
    stop.cancel();
    poller.await.unwrap();
}

proptest! {
    /// Whatever its name, a job can read only under its own prefix.
    #[test]
    fn no_job_reads_the_prefix_of_another(job in "[a-c./{}]{0,4}", path in "[a-c./]{0,6}") {
        let paths = vec!["kv/data/{{namespace}}/{{job}}".to_owned()];
        let prefixes = StoreSettings { paths, ..settings("", None) }.expand_prefixes(&"default".into(), &job.as_str().into());
        let values = floe_template::Values { stores: [(Store::Vault, prefixes)].into(), ..floe_template::Values::default() };
        let source = format!("{{{{ secret \"kv/data/default/{path}\" }}}}");
        if let Ok(rendered) = floe_template::render(&source, &floe_template::RenderOptions::default(), &values) {
            let read: Vec<String> = rendered.reads.iter().map(ToString::to_string).collect();
            let own = format!("secret kv/data/default/{job}");
            prop_assert!(!job.contains('/') && read.iter().all(|r| *r == own || r.starts_with(&format!("{own}/"))), "{job:?} reads {read:?}");
        }
    }
}
