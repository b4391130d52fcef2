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
struct Fake {
    answers: Arc<Mutex<BTreeMap<String, (u16, String)>>>,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Fake {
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
                let (status, body) = self.answers.lock().unwrap().get(&path).cloned().unwrap_or((404, r#"{"errors":[]}"#.to_owned()));
                let text = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len());
                let _ = stream.write_all(text.as_bytes()).await;
            }
        });
        address
    }

    fn says(&self, path: &str, status: u16, body: &str) {
        self.answers.lock().unwrap().insert(path.to_owned(), (status, body.to_owned()));
    }

    /// Reports a secrets engine mounted at `secret/` for this path.
    fn mounts(&self, path: &str, kind: &str, version: &str) {
        let body = format!(r#"{{"data":{{"path":"secret/","type":"{kind}","options":{{"version":"{version}"}}}}}}"#);
        self.says(&format!("/v1/sys/internal/ui/mounts/{path}"), 200, &body);
    }

    /// Returns and clears the paths requested so far.
    fn paths(&self) -> Vec<String> {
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
async fn look(looker: &mut Looker, dependency: Dependency) -> Result<Found, Failure> {
    looker.read_all(vec![((Scope::Namespace("default".into()), dependency), false)]).await.remove(0).1
}

fn secret(path: &str) -> Dependency {
    Dependency::Secret(path.to_owned())
}

#[tokio::test]
async fn secrets_are_those_of_the_engines_for_keys_and_values() {
    let (fake, dir) = (Fake::default(), tempfile::tempdir().unwrap());
    let token = dir.path().join("token");
    let address = fake.clone().start().await;
    let mut vault = Looker::new(Store::Vault, settings(&address, Some(&token)));
    let why = |read: Result<Found, Failure>| format!("{:?}", read.unwrap_err());
    assert!(why(look(&mut vault, secret("secret/data/a")).await).contains("token_file"));
    fs::write(&token, "hvs.first\n").unwrap();
    fs::set_permissions(&token, fs::Permissions::from_mode(0o600)).unwrap();
    fake.mounts("secret/data/a%20b", "kv", "2");
    fake.says("/v1/secret/data/a%20b", 200, r#"{"lease_id":"","data":{"data":{"x":"1"}}}"#);
    let found = look(&mut vault, secret("secret/data/a b")).await.unwrap();
    assert_eq!(found, Found::Secret(Arc::new(serde_json::json!({"data": {"x": "1"}})), 0));
    let head = fake.requests.lock().unwrap()[0].to_ascii_lowercase();
    assert!(head.contains("x-vault-token: hvs.first\r\n") && head.contains("x-vault-namespace: team\r\n"), "{head}");
    fs::write(&token, "hvs.second").unwrap();
    fake.mounts("secret/a", "kv", "1");
    fake.paths();
    assert_eq!(look(&mut vault, secret("secret/a")).await.unwrap(), Found::Absent);
    assert!(fake.requests.lock().unwrap()[1].contains("hvs.second"), "the token is read at every call");
    assert!(why(look(&mut vault, secret("secret/none")).await).contains("is this the address of a Vault?"));
    // Reading from another engine would generate a secret, so it is not read.
    fake.mounts("secret/creds/a", "database", "");
    fake.paths();
    let dynamic = look(&mut vault, secret("secret/creds/a")).await;
    assert!(
        matches!(&dynamic, Err(Failure::Refused(why)) if why.contains("not supported yet") && why.contains("\"database\"")),
        "{dynamic:?}"
    );
    assert_eq!(fake.paths(), ["/v1/sys/internal/ui/mounts/secret/creds/a"]);
    for (path, read) in [("secret/b", "/v1/secret/data/b"), ("secret/metadata/b", "/v1/secret/metadata/b")] {
        fake.mounts(path, "kv", "2");
        look(&mut vault, secret(path)).await.unwrap();
        vault.read_all(vec![((Scope::Namespace("default".into()), secret(path)), true)]).await;
        assert_eq!(fake.paths()[1..], [read, read]);
    }
    fake.says("/v1/secret/a", 200, r#"{"lease_id":"x/y","data":{"password":"hunter2"}}"#);
    assert!(why(look(&mut vault, secret("secret/a")).await).contains("has a lease"));
    fake.says("/v1/secret/a", 403, r#"{"errors":["permission denied for hvs.second"]}"#);
    let denied = why(look(&mut vault, secret("secret/a")).await);
    assert!(denied.contains("403: permission denied for ***") && denied.contains("\\\"read\\\" on secret/a"), "{denied}");
    fake.says("/v1/secret/a", 200, r#"{"data":"hunter2"#);
    let nonsense = why(look(&mut vault, secret("secret/a")).await);
    assert!(nonsense.contains("not a Vault response") && !nonsense.contains("hunter2"), "{nonsense}");
}

#[tokio::test]
async fn keys_of_consul_are_texts_and_folders_end_where_they_end() {
    let fake = Fake::default();
    let mut consul = Looker::new(Store::Consul, settings(&fake.clone().start().await, None));
    fake.says("/v1/kv/app/a?raw", 200, "one\n");
    assert_eq!(look(&mut consul, Dependency::Key("app/a".to_owned())).await.unwrap(), Found::Key("one\n".as_bytes().into()));
    assert!(!fake.requests.lock().unwrap()[0].to_ascii_lowercase().contains("token"));
    assert_eq!(look(&mut consul, Dependency::Key("app/b".to_owned())).await.unwrap(), Found::Absent);
    let pairs =
        r#"[{"Key":"app/","Value":null},{"Key":"app/a","Value":"b25l"},{"Key":"app/c/","Value":null},{"Key":"app/c/d","Value":null}]"#;
    fake.says("/v1/kv/app/?recurse", 200, pairs);
    let below = [("a", "one"), ("c/d", "")].map(|(k, v)| (k.to_owned(), Vec::from(v))).into();
    assert_eq!(look(&mut consul, Dependency::Tree("app".to_owned())).await.unwrap(), Found::Tree(Arc::new(below)));
    assert_eq!(look(&mut consul, Dependency::Tree("none".to_owned())).await.unwrap(), Found::Tree(Arc::default()));
    fake.says("/v1/kv/app/a?raw", 403, "Permission denied: it lacks 'key:read'");
    let denied = look(&mut consul, Dependency::Key("app/a".to_owned())).await;
    assert!(matches!(&denied, Err(Failure::Trouble(why)) if why.contains("lacks 'key:read'")), "{denied:?}");
    fake.says("/v1/kv/app/a?raw", 200, &"x".repeat(MAX_ANSWER_BYTES));
    assert!(look(&mut consul, Dependency::Key("app/a".to_owned())).await.is_ok());
    fake.says("/v1/kv/app/a?raw", 200, &"x".repeat(MAX_ANSWER_BYTES + 1));
    assert!(
        matches!(look(&mut consul, Dependency::Key("app/a".to_owned())).await, Err(Failure::Trouble(why)) if why.contains("more than 16384 KiB"))
    );
}

#[tokio::test]
async fn a_store_that_is_away_is_not_asked_for_each_value() {
    let fake = Fake::default();
    let mut consul = Looker::new(Store::Consul, settings(&fake.clone().start().await, None));
    let keys: Vec<String> = (0..3 * MAX_CALLS).map(|n| format!("k{n}")).collect();
    keys.iter().for_each(|key| fake.says(&format!("/v1/kv/{key}?raw"), 500, "No cluster leader"));
    let due = keys.into_iter().map(|key| ((Scope::Namespace("default".into()), Dependency::Key(key)), false)).collect();
    let read = consul.read_all(due).await;
    assert!(
        read.len() == 3 * MAX_CALLS
            && read.iter().all(|(_, read)| matches!(read, Err(Failure::Away(why)) if why.contains("No cluster leader")))
    );
    assert_eq!(fake.paths().len(), MAX_CALLS);
}

#[test]
fn what_is_not_well_is_looked_for_sooner_and_sooner_or_later_all() {
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    let mut pace = Pace::new(Duration::from_secs(10), start);
    assert_eq!((pace.round(start), pace.next()), (Round::New, at(10)));
    pace.after(Round::New, false, start);
    let mut seen = Vec::new();
    for _ in 0..7 {
        let now = pace.next();
        let round = pace.round(now);
        pace.after(round, false, now);
        seen.push(((now - start).as_secs(), round));
    }
    use Round::{All, NotWell};
    assert_eq!(seen, [(1, NotWell), (3, NotWell), (7, NotWell), (10, All), (20, All), (30, All), (40, All)]);
    pace.after(Round::New, false, at(41));
    assert_eq!(pace.next(), at(42), "what is new is looked for soon again");
    pace.after(Round::NotWell, true, at(42));
    assert_eq!(pace.next(), at(50));
}

#[test]
fn what_is_known_outlives_trouble_which_is_told_when_it_lasts() {
    let (values, key) = (Values::default(), |name: &str| (Scope::Namespace("default".into()), Dependency::Key(name.to_owned())));
    let mut table = values.lock();
    let id = table.new_id();
    let reader = Reader::of(&floe_model::Allocation { namespace: "default".into(), ..Default::default() }, "t");
    let wants: BTreeSet<Dependency> = ["x", "y"].map(|name| key(name).1).into();
    table.want(id, &reader, &wants).unwrap();
    assert!(table.question().is_none(), "servers know nothing of it");
    let due = |table: &super::super::table::Table, round| {
        table.of_store(Store::Consul, round).iter().map(|(k, _)| k.1.to_string()).collect::<Vec<_>>()
    };
    assert_eq!((due(&table, Round::New).len(), table.of_store(Store::Vault, Round::All).len()), (2, 0));
    let away = || Err(Failure::Away("away".to_owned()));
    let (start, value) = (Instant::now(), |text: &str| Ok(Found::Key(text.as_bytes().into())));
    let at = |seconds| start + Duration::from_secs(seconds);
    assert!(table.take_read(&key("x"), value("1"), start));
    assert!(!table.take_read(&key("x"), value("1"), start), "the same is no news");
    assert!(table.take_read(&key("y"), away(), start), "nothing is known, so it is told at once");
    assert_eq!((due(&table, Round::New), due(&table, Round::NotWell)), (vec![], vec!["key y".to_owned()]));
    assert!(!table.take_read(&key("x"), away(), start) && !table.take_read(&key("x"), away(), at(14)), "it may be back in a moment");
    assert!(!table.is_well(Store::Consul) && due(&table, Round::NotWell).len() == 2);
    assert!(table.take_read(&key("x"), away(), at(15)));
    assert_eq!(table.stale(&reader, &key("x").1, false), Some(Why::Trouble("away".to_owned())));
    assert_eq!(table.found(&reader, &wants), [(key("x").1, Found::Key("1".as_bytes().into()))].into(), "the last good value stays");
    assert!(table.take_read(&key("x"), value("1"), at(16)), "it is well again");
    assert!(!table.take_read(&key("x"), away(), at(17)), "and what fails now began now");
    assert!(!table.take_read(&key("x"), value("1"), at(18)));
    assert!(table.take_read(&key("y"), value("2"), at(18)) && table.is_well(Store::Consul));
    table.give_up(id);
    assert!(!table.take_read(&key("x"), value("2"), at(19)), "nobody wants it any more");
}

#[tokio::test]
async fn what_changes_in_a_store_reaches_who_reads_it() {
    let (fake, values, stop) = (Fake::default(), Values::default(), CancellationToken::new());
    fake.says("/v1/kv/a?raw", 200, "one");
    let looker = tokio::spawn(values.clone().look_into(Store::Consul, settings(&fake.clone().start().await, None), stop.clone()));
    let alloc = floe_model::Allocation { id: "a".into(), namespace: "default".into(), ..Default::default() };
    let (mut reading, key) = (values.reading(&alloc, "t"), Dependency::Key("a".to_owned()));
    reading.want([key.clone()].into()).unwrap();
    for wanted in ["one", "two"] {
        fake.says("/v1/kv/a?raw", 200, wanted);
        while reading.found().get(&key) != Some(&Found::Key(wanted.as_bytes().into())) {
            tokio::time::timeout(Duration::from_secs(60), reading.changed()).await.unwrap();
        }
    }
    stop.cancel();
    looker.await.unwrap();
}

proptest! {
    /// Whatever its name, a job can read only under its own prefix.
    #[test]
    fn no_job_reads_the_folder_of_another(job in "[a-c./{}]{0,4}", path in "[a-c./]{0,6}") {
        let paths = vec!["kv/data/{{namespace}}/{{job}}".to_owned()];
        let folders = StoreSettings { paths, ..settings("", None) }.folders_of(&"default".into(), &job.as_str().into());
        let values = floe_template::Values { stores: [(Store::Vault, folders)].into(), ..floe_template::Values::default() };
        let source = format!("{{{{ secret \"kv/data/default/{path}\" }}}}");
        if let Ok(rendered) = floe_template::render(&source, &floe_template::Style::default(), &values) {
            let read: Vec<String> = rendered.reads.iter().map(ToString::to_string).collect();
            let own = format!("secret kv/data/default/{job}");
            prop_assert!(!job.contains('/') && read.iter().all(|r| *r == own || r.starts_with(&format!("{own}/"))), "{job:?} reads {read:?}");
        }
    }
}
