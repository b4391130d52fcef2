//! Downloads from servers that redirect, drop the connection or return unexpected content.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

#[path = "../../images/tests/support/registry.rs"]
mod registry;

use floe_artifacts::{Artifact, Order, Outcome, Shape, fetch};
use registry::{Answer, Registry};
use std::{fs, path::Path, process::Command};

async fn fetched(source: String, shape: Shape) -> (tempfile::TempDir, Outcome) {
    let folder = tempfile::tempdir().unwrap();
    let headers = [("Authorization".to_owned(), "Bearer hush".to_owned())].into();
    let order = Order { artifacts: vec![Artifact { source, shape, headers, ..Artifact::default() }], ..Order::default() };
    let outcome = fetch(&order, folder.path()).await;
    (folder, outcome)
}

async fn failure(source: String, shape: Shape) -> String {
    fetched(source, shape).await.1.failure.unwrap().1
}

#[tokio::test]
async fn a_server_may_send_on_but_what_proves_who_asks_stays() {
    let (first, second) = (Registry::start(), Registry::start());
    second.put("/there", "content");
    let there = format!("http://{}/there", second.address);
    first.rule(move |request, _| {
        let to = match request.path.as_str() {
            "/a" => "/b",
            "/b" => &there,
            _ => "/loop",
        };
        Some(Answer::status(302).header("location", to))
    });
    let (folder, outcome) = fetched(format!("http://{}/a", first.address), Shape::Any).await;
    assert_eq!(outcome, Outcome { fetched: vec![0], failure: None });
    // The file is named after the original URL.
    assert_eq!(fs::read_to_string(folder.path().join("0/a")).unwrap(), "content");
    assert_eq!(first.asked("/b")[0].authorization.as_deref(), Some("Bearer hush"));
    assert_eq!(second.asked("/there")[0].authorization, None);
    assert!(failure(format!("http://{}/loop", first.address), Shape::Any).await.contains("more than 10 times"));
    assert_eq!(first.asked("/loop").len(), 11);
}

#[tokio::test]
async fn what_breaks_off_is_no_file() {
    let server = Registry::start();
    server.rule(|_, _| Some(Answer { body: vec![0; 1000], cut: Some(500), ..Answer::status(200) }));
    let why = failure(format!("http://u:hush@{}/a?token=hush", server.address), Shape::Any).await;
    assert!(why.contains("the connection broke") && !why.contains("hush"), "{why}");
}

#[tokio::test]
async fn files_and_archives_take_the_shape_that_is_wanted() {
    let server = Registry::start();
    let folder = tempfile::tempdir().unwrap();
    let script = "echo one >one && echo two >two && tar czf one.tgz one && tar czf both.tgz one two && gzip -k one";
    assert!(Command::new("sh").args(["-ec", script]).current_dir(folder.path()).status().unwrap().success());
    for name in ["one", "one.tgz", "both.tgz", "one.gz"] {
        server.put(&format!("/{name}"), fs::read(folder.path().join(name)).unwrap());
    }
    let at = |name: &str| format!("http://{}/{name}", server.address);
    let text = |folder: &Path, path: &str| fs::read_to_string(folder.join(path)).unwrap_or_default();
    for (name, shape, path) in [
        ("one", Shape::Any, "0/one"),
        ("one?filename=uno", Shape::Any, "0/uno"),
        ("one", Shape::File, "0"),
        ("one.gz", Shape::Any, "0/one"),
        ("one.tgz", Shape::File, "0"),
        ("both.tgz", Shape::Folder, "0/one"),
    ] {
        let (folder, outcome) = fetched(at(name), shape).await;
        assert_eq!((outcome.failure, text(folder.path(), path).as_str()), (None, "one\n"), "{name} {shape:?}");
    }
    for (name, shape, words) in [
        ("one", Shape::Folder, "requires an archive"),
        ("both.tgz", Shape::File, "exactly one file"),
        ("both.tgz//none", Shape::Any, "no directory \"none\""),
        ("one//none", Shape::Any, "no directory \"none\""),
    ] {
        let why = failure(at(name), shape).await;
        assert!(why.contains(words), "{name} {shape:?}: {why}");
    }
    server.put("/", "index");
    assert!(failure(at(""), Shape::Any).await.contains("set the option filename"));
}
