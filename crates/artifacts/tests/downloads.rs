//! Downloads from servers that redirect, drop the connection or return unexpected content.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

#[path = "../../images/tests/support/registry.rs"]
mod registry;

use floe_artifacts::{Artifact, FetchMode, FetchRequest, Outcome, fetch};
use registry::{Registry, Response};
use std::{fs, path::Path, process::Command};

async fn fetch_one(source: String, mode: FetchMode) -> (tempfile::TempDir, Outcome) {
    let dir = tempfile::tempdir().unwrap();
    let headers = [("Authorization".to_owned(), "Bearer hush".to_owned())].into();
    let request =
        FetchRequest { artifacts: vec![Artifact { source, shape: mode, headers, ..Artifact::default() }], ..FetchRequest::default() };
    let outcome = fetch(&request, dir.path()).await;
    (dir, outcome)
}

async fn fetch_error(source: String, mode: FetchMode) -> String {
    fetch_one(source, mode).await.1.failure.unwrap().1
}

#[tokio::test]
async fn redirects_are_followed_without_leaking_credentials() {
    let (first, second) = (Registry::start(), Registry::start());
    second.put("/there", "content");
    let target = format!("http://{}/there", second.address);
    first.rule(move |request, _| {
        let to = match request.path.as_str() {
            "/a" => "/b",
            "/b" => &target,
            _ => "/loop",
        };
        Some(Response::status(302).header("location", to))
    });
    let (dir, outcome) = fetch_one(format!("http://{}/a", first.address), FetchMode::Any).await;
    assert_eq!(outcome, Outcome { fetched: vec![0], failure: None });
    // The file is named after the original URL.
    assert_eq!(fs::read_to_string(dir.path().join("0/a")).unwrap(), "content");
    assert_eq!(first.requests("/b")[0].authorization.as_deref(), Some("Bearer hush"));
    assert_eq!(second.requests("/there")[0].authorization, None);
    assert!(fetch_error(format!("http://{}/loop", first.address), FetchMode::Any).await.contains("more than 10 times"));
    assert_eq!(first.requests("/loop").len(), 11);
}

#[tokio::test]
async fn truncated_download_fails() {
    let server = Registry::start();
    server.rule(|_, _| Some(Response { body: vec![0; 1000], cut: Some(500), ..Response::status(200) }));
    let error = fetch_error(format!("http://u:hush@{}/a?token=hush", server.address), FetchMode::Any).await;
    assert!(error.contains("the connection broke") && !error.contains("hush"), "{error}");
}

#[tokio::test]
async fn files_and_archives_follow_the_requested_mode() {
    let server = Registry::start();
    let dir = tempfile::tempdir().unwrap();
    let script = "echo one >one && echo two >two && tar czf one.tgz one && tar czf both.tgz one two && gzip -k one";
    assert!(Command::new("sh").args(["-ec", script]).current_dir(dir.path()).status().unwrap().success());
    for name in ["one", "one.tgz", "both.tgz", "one.gz"] {
        server.put(&format!("/{name}"), fs::read(dir.path().join(name)).unwrap());
    }
    let url = |name: &str| format!("http://{}/{name}", server.address);
    let text = |dir: &Path, path: &str| fs::read_to_string(dir.join(path)).unwrap_or_default();
    for (name, mode, path) in [
        ("one", FetchMode::Any, "0/one"),
        ("one?filename=uno", FetchMode::Any, "0/uno"),
        ("one", FetchMode::File, "0"),
        ("one.gz", FetchMode::Any, "0/one"),
        ("one.tgz", FetchMode::File, "0"),
        ("both.tgz", FetchMode::Folder, "0/one"),
    ] {
        let (dir, outcome) = fetch_one(url(name), mode).await;
        assert_eq!((outcome.failure, text(dir.path(), path).as_str()), (None, "one\n"), "{name} {mode:?}");
    }
    for (name, mode, expected) in [
        ("one", FetchMode::Folder, "requires an archive"),
        ("both.tgz", FetchMode::File, "exactly one file"),
        ("both.tgz//none", FetchMode::Any, "no directory \"none\""),
        ("one//none", FetchMode::Any, "no directory \"none\""),
    ] {
        let error = fetch_error(url(name), mode).await;
        assert!(error.contains(expected), "{name} {mode:?}: {error}");
    }
    server.put("/", "index");
    assert!(fetch_error(url(""), FetchMode::Any).await.contains("set the option filename"));
}
