//! Under any sequence of faults, the newest listed snapshot is complete and unrelated objects are untouched.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

#[path = "../../../../../s3/tests/support/mod.rs"]
mod support;

use super::*;
use crate::core::backup::target::Target;
use bytes::Bytes;
use floe_control::snapshots::Schedule;
use floe_model::Nanos;
use floe_s3::{Config, CredentialFiles, Endpoint, Tuning};
use proptest::prelude::*;
use std::{fs, os::unix::fs::PermissionsExt, time::Duration};
use support::{BUCKET, CA_CERT, Fake, Fault, KEY_ID, REGION, SECRET, Stored};

const CLUSTER: &str = "0123456789abcdef";
const RETAIN: usize = 2;

struct Fixture {
    target: Target,
    fake: Fake,
    scope: BackupScope,
    _dir: tempfile::TempDir,
}

fn fixture() -> Fixture {
    let (fake, dir) = (Fake::start(), tempfile::tempdir().unwrap());
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        path
    };
    let tuning =
        Tuning { multipart_threshold: 1000, part_bytes: 400, max_attempts: 2, backoff: Duration::from_millis(1), ..Tuning::default() };
    let config = Config {
        bucket: BUCKET.to_owned(),
        region: REGION.to_owned(),
        endpoint: Endpoint::parse(&fake.endpoint()).unwrap(),
        path_style: true,
        key_prefix: "floe/".to_owned(),
        ca_cert: Some(file("ca", CA_CERT)),
        sse_customer_key_file: None,
        credentials: CredentialFiles::Separate { access_key_id: file("id", KEY_ID), secret_access_key: file("secret", SECRET) },
        tuning,
    };
    let scope = BackupScope { schedule: Schedule { retain: RETAIN, ..Schedule::default() }, cluster: CLUSTER.to_owned() };
    Fixture { target: Target::Bucket(Box::new(config)), fake, scope, _dir: dir }
}

fn round_time(round: usize) -> Timestamp {
    Timestamp(1_700_000_000_000_000_000).plus(Nanos::from_secs(i64::try_from(round).unwrap() * 3600))
}

impl Fixture {
    fn name(&self, round: usize) -> String {
        self.scope.schedule.name(CLUSTER, round_time(round), 7)
    }

    /// The backup content for a round. Every second one is large enough for a multipart upload.
    fn content(round: usize) -> Bytes {
        let byte = u8::try_from(round).unwrap();
        Bytes::from(vec![byte; if round.is_multiple_of(2) { 900 } else { 2100 }])
    }

    /// Runs the agent's steps for each round, checking every listing.
    async fn run_rounds(&self, rounds: std::ops::Range<usize>) {
        for round in rounds {
            let Ok(backups) = self.target.list(&self.scope).await else { continue };
            self.assert_newest_complete(&backups);
            if self.target.store(&self.name(round), Self::content(round).into()).await.is_ok()
                && let Ok(backups) = self.target.prune(&self.scope, round_time(round)).await
            {
                self.assert_newest_complete(&backups);
                assert_eq!(backups.last().map(|k| &k.name), Some(&self.name(round)));
            }
        }
    }

    #[track_caller]
    fn assert_newest_complete(&self, backups: &[Backup]) {
        let Some(newest) = backups.last() else { return };
        let round = (0..100).find(|round| self.name(*round) == newest.name).unwrap();
        let key = format!("floe/{}", newest.name);
        assert!(self.fake.state().objects[&key].bytes == Self::content(round), "{} is incomplete", newest.name);
    }
}

/// Keys of unrelated objects, one for each way of mistaking an object for this cluster's backup.
fn foreign_keys(scope: &BackupScope) -> Vec<String> {
    let other = scope.schedule.name("ffffffffffffffff", round_time(0), 1);
    let stem = scope.schedule.stem(CLUSTER);
    vec![other.clone(), format!("floe/{other}"), format!("floe/{stem}notes.txt"), scope.schedule.name(CLUSTER, round_time(0), 1)]
}

fn fault() -> impl Strategy<Value = (&'static str, Fault)> {
    let operations = ["list", "put", "head", "delete", "begin", "part", "complete", "abort", "uploads", "*"];
    let faults = [
        Fault::Reject(403, "AccessDenied"),
        Fault::Reject(503, "SlowDown"),
        Fault::DisconnectBefore,
        Fault::DisconnectAfter,
        Fault::PartialResponse,
        Fault::Truncate,
        Fault::LateError,
    ];
    (prop::sample::select(operations.to_vec()), prop::sample::select(faults.to_vec())).prop_map(|(o, f)| (o, f))
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 32, ..ProptestConfig::default() })]
    #[test]
    fn newest_listed_snapshot_is_complete(faults in prop::collection::vec(fault(), 0..25)) {
        let fixture = fixture();
        for key in foreign_keys(&fixture.scope) {
            fixture.fake.state().objects.insert(key, Stored::default());
        }
        fixture.fake.state().faults.extend(faults);
        runtime().block_on(async {
            fixture.run_rounds(0..12).await;
            fixture.fake.state().faults.clear();
            // With the faults cleared, the bucket must converge to exactly the expected objects.
            fixture.run_rounds(12..15).await;
        });
        let mut expected = foreign_keys(&fixture.scope);
        expected.extend([13, 14].map(|round| format!("floe/{}", fixture.name(round))));
        expected.sort();
        assert_eq!(fixture.fake.keys(), expected);
        assert!(fixture.fake.state().uploads.is_empty());
    }
}

#[test]
fn an_upload_of_another_cluster_is_left_alone() {
    let fixture = fixture();
    let (ours, theirs) = (fixture.name(0), fixture.scope.schedule.name("ffffffffffffffff", round_time(0), 1));
    for (id, name) in [("1", &ours), ("2", &theirs)] {
        let upload = support::MultipartUpload { key: format!("floe/{name}"), ..support::MultipartUpload::default() };
        fixture.fake.state().uploads.insert(id.to_owned(), upload);
    }
    runtime().block_on(fixture.target.prune(&fixture.scope, round_time(1))).unwrap();
    assert_eq!(fixture.fake.state().uploads.keys().collect::<Vec<_>>(), ["2"]);
}

#[test]
fn error_names_bucket_and_reason_but_no_credentials() {
    let fixture = fixture();
    fixture.fake.fail("list", Fault::Reject(403, "AccessDenied"));
    let error = runtime().block_on(fixture.target.list(&fixture.scope)).unwrap_err().to_string();
    assert!(error.contains("bucket backups at http://127.0.0.1:") && error.contains("403 AccessDenied"), "{error}");
    assert!(!error.contains(SECRET) && !error.contains(KEY_ID), "{error}");
}

#[test]
fn a_protected_snapshot_is_reported_and_keeps_no_other() {
    let fixture = fixture();
    let key = |round| format!("floe/{}", fixture.name(round));
    fixture.fake.state().objects.extend((0..5).map(|round| (key(round), Stored::default())));
    fixture.fake.fail("delete", Fault::Reject(403, "AccessDenied"));
    let error = runtime().block_on(fixture.target.prune(&fixture.scope, round_time(5))).unwrap_err().to_string();
    assert!(error.contains(&key(0)), "{error}");
    assert_eq!(fixture.fake.keys(), [0, 3, 4].map(key));
}
