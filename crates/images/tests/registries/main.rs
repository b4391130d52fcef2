//! Pulls from well-behaved and faulty registries into the store. Needs root, like everything that unpacks layers.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod hosted;
#[path = "../support"]
mod support {
    pub(crate) mod registry;
}

use floe_images::{Credentials, Digest, Image as Pulled, ImageError, Images, PullRequest, RegistrySettings, Retention, Settings};
use std::{
    fs,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use support::registry::{Gate, Image, Layer, Registry, Response};

fn layer(files: &[(&str, &str)]) -> Layer {
    let mut builder = tar::Builder::new(Vec::new());
    for (path, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        builder.append_data(&mut header, path, content.as_bytes()).unwrap();
    }
    Layer::plain(builder.into_inner().unwrap())
}

fn image() -> Image {
    Image::new(vec![layer(&[("a", "below"), ("b", "below")]), layer(&[("a", "above"), (".wh.b", "")])])
}

struct Node {
    dir: tempfile::TempDir,
    images: Images,
}

impl Node {
    fn new(settings: Settings) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let images = Images::open(dir.path(), settings).unwrap();
        Self { dir, images }
    }

    async fn pull(&self, name: &str, holder_id: &str) -> Result<Pulled, ImageError> {
        self.images.acquire(&pull(name, holder_id), |_| {}).await
    }

    async fn pull_error(&self, name: &str) -> ImageError {
        self.pull(name, "nobody").await.unwrap_err()
    }

    fn count(&self, dir: &str) -> usize {
        fs::read_dir(self.dir.path().join(dir)).unwrap().count()
    }
}

fn pull(name: &str, holder_id: &str) -> PullRequest {
    PullRequest {
        source: name.parse().unwrap(),
        credentials: None,
        uploads: None,
        force: false,
        timeout: None,
        holder_id: holder_id.to_owned(),
    }
}

fn test_credentials() -> Option<Credentials> {
    Some(Credentials { username: "me".to_owned(), password: "secret".to_owned() })
}

fn read(image: &Pulled, layer: usize, file: &str) -> String {
    fs::read_to_string(image.layers[layer].join(file)).unwrap()
}

/// The Basic authentication header for "me:secret".
const BASIC: &str = "Basic bWU6c2VjcmV0";

#[tokio::test(flavor = "multi_thread")]
async fn image_is_pulled_once_and_cached() {
    let registry = Registry::start();
    let digest = registry.push("team/web", "v1", &image());
    let node = Node::new(Settings::default());
    let pulled = node.pull(&registry.name("team/web:v1"), "one").await.unwrap();
    assert_eq!((pulled.digest, pulled.name.as_str()), (digest, registry.name("team/web:v1").as_str()));
    assert_eq!((read(&pulled, 0, "b"), read(&pulled, 1, "a")), ("below".to_owned(), "above".to_owned()));
    assert_eq!(node.count("blobs"), 0, "blobs are deleted once unpacked");
    registry.clear_log();
    let cached = node.pull(&registry.name("team/web:v1"), "two").await.unwrap();
    assert_eq!((cached.layers, registry.requests("").len()), (pulled.layers.clone(), 0));
    // A digest reference is a separate cache entry that shares the layers.
    let pinned = node.pull(&format!("{}@{digest}", registry.name("team/web")), "three").await.unwrap();
    assert_eq!((pinned.layers, registry.requests("/blobs/").len()), (pulled.layers, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn latest_is_refreshed_and_falls_back_to_the_cache() {
    let registry = Registry::start();
    let first = registry.push("web", "latest", &image());
    let node = Node::new(Settings::default());
    let name = registry.name("web");
    assert_eq!(node.pull(&name, "one").await.unwrap().digest, first);
    let second = registry.push("web", "latest", &Image::new(vec![layer(&[("new", "new")])]));
    let moved = node.pull(&name, "one").await.unwrap();
    assert_eq!((moved.digest, moved.warning.is_none()), (second, true));
    registry.rule(|_, _| Some(Response::status(500)));
    let kept = node.pull(&name, "one").await.unwrap();
    assert!(kept.digest == second && kept.warning.is_some_and(|w| w.contains("status 500")));
    let forced = PullRequest { force: true, ..pull(&name, "one") };
    assert!(node.images.acquire(&forced, |_| {}).await.is_err(), "a forced pull does not fall back to the cache");
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_go_only_to_their_registry() {
    let (registry, tokens, elsewhere) = (Registry::start(), Registry::start(), Registry::start());
    registry.push("web", "v1", &image());
    elsewhere.push("web", "v1", &image());
    let realm = format!("Bearer realm=\"http://{}/token\",service=\"it\",scope=\"ignored\"", tokens.address);
    let (to, serving) = (elsewhere.address, registry.clone());
    registry.rule(move |request, _| match request.authorization.as_deref() {
        Some("Bearer good") if request.path.contains("/blobs/") => {
            Some(Response::status(307).header("location", format!("http://{to}{}", request.path)))
        }
        Some("Bearer good") => Some(serving.content(request)),
        _ => Some(Response::status(401).header("www-authenticate", realm.clone())),
    });
    tokens.rule(|request, _| {
        let body = if request.authorization.as_deref() == Some(BASIC) { r#"{"token":"good"}"# } else { r#"{"access_token":"bad"}"# };
        Some(Response { body: body.as_bytes().to_vec(), ..Response::status(200) })
    });
    let node = Node::new(Settings::default());
    let name = registry.name("web:v1");
    let authenticated = PullRequest { credentials: test_credentials(), ..pull(&name, "one") };
    node.images.acquire(&authenticated, |_| {}).await.unwrap();
    assert!(tokens.requests("/token")[0].path.contains("service=it&scope=repository:web:pull"), "{:?}", tokens.requests(""));
    assert!(elsewhere.requests("").iter().all(|r| r.authorization.is_none()) && elsewhere.requests("/blobs/").len() == 3);
    // An image pulled with credentials is not served from the cache to a caller without them.
    assert!(matches!(node.pull_error(&name).await.inner(), ImageError::NotFound { .. }));
    let wrong = Some(Credentials { username: "me".to_owned(), password: "wrong".to_owned() });
    let denied = node.images.acquire(&PullRequest { credentials: wrong, ..pull(&name, "two") }, |_| {}).await.unwrap_err();
    assert!(matches!(denied.inner(), ImageError::Denied { status: 401, .. }) && denied.is_fatal(), "{denied}");
}

#[tokio::test(flavor = "multi_thread")]
async fn registry_may_require_basic_auth() {
    let registry = Registry::start();
    registry.push("web", "v1", &image());
    registry.rule(|request, _| match request.authorization.as_deref() {
        Some(BASIC) => None,
        _ => Some(Response::status(401).header("www-authenticate", "Basic realm=\"it\"")),
    });
    let known = RegistrySettings { credentials: test_credentials(), ..RegistrySettings::default() };
    let node = Node::new(Settings { registries: [(registry.address.to_string(), known)].into(), ..Settings::default() });
    node.pull(&registry.name("web:v1"), "one").await.unwrap();
    assert!(matches!(Node::new(Settings::default()).pull_error(&registry.name("web:v1")).await.inner(), ImageError::NotFound { .. }));
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_is_tried_first_with_fallback_to_the_registry() {
    let (registry, mirror) = (Registry::start(), Registry::start());
    registry.push("web", "v1", &image());
    let mirrored = RegistrySettings {
        mirrors: vec![format!("http://{}", mirror.address)],
        credentials: test_credentials(),
        ..RegistrySettings::default()
    };
    let settings = Settings { registries: [(registry.address.to_string(), mirrored)].into(), ..Settings::default() };
    Node::new(settings.clone()).pull(&registry.name("web:v1"), "one").await.unwrap();
    assert_eq!((mirror.requests("").len(), registry.requests("/manifests/").len()), (1, 1));
    mirror.push("web", "v1", &image());
    registry.clear_log();
    Node::new(settings).pull(&registry.name("web:v1"), "one").await.unwrap();
    assert_eq!(registry.requests("").len(), 0);
    assert!(mirror.requests("").iter().all(|r| r.authorization.is_none()));
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_downloads_are_retried_and_resumed() {
    let registry = Registry::start();
    registry.push("web", "v1", &image());
    let serving = registry.clone();
    // The first request for each path gets a 503, and each blob download then breaks off halfway twice.
    registry.rule(move |request, attempt| match attempt {
        0 => Some(Response::status(503)),
        1 | 2 if request.path.contains("/blobs/") => {
            let valid = serving.content(request);
            Some(Response { cut: Some(valid.body.len() / 2), ..valid })
        }
        _ => None,
    });
    let node = Node::new(Settings::default());
    let pulled = node.pull(&registry.name("web:v1"), "one").await.unwrap();
    assert_eq!(read(&pulled, 1, "a"), "above");
    assert!(registry.requests("/blobs/").iter().any(|r| r.from > 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_and_malicious_images_are_refused() {
    let registry = Registry::start();
    let node = Node::new(Settings::default());
    let valid = image();
    registry.push("web", "v1", &valid);
    let top = format!("/v2/web/blobs/{}", Digest::of(&valid.layers[1].packed));
    let name = registry.name("web:v1");
    registry.put(&top, vec![0; valid.layers[1].packed.len()]);
    assert!(matches!(node.pull_error(&name).await.inner(), ImageError::Digest { what, .. } if what.starts_with("layer sha256:")));
    registry.put(&top, [valid.layers[1].packed.clone(), vec![0]].concat());
    assert!(node.pull_error(&name).await.to_string().contains("more than the"));
    assert!(matches!(node.pull_error(&registry.name("none:v1")).await.inner(), ImageError::NotFound { .. }));
    let large = vec![b' '; floe_images::MAX_MANIFEST_BYTES + 1];
    registry.put("/v2/web/manifests/large", large.clone());
    assert!(node.pull_error(&registry.name("web:large")).await.to_string().contains("larger than"));
    registry.put("/v2/web/manifests/bound", &large[1..]);
    assert!(node.pull_error(&registry.name("web:bound")).await.to_string().contains("cannot be read"));
    let pinned = format!("{}@{}", registry.name("web"), Digest::of(b"other"));
    registry.put(&format!("/v2/web/manifests/{}", Digest::of(b"other")), valid.manifest());
    assert!(matches!(node.pull_error(&pinned).await.inner(), ImageError::Digest { .. }));
    // The layers do not match the configuration's diff IDs.
    let mut mismatched = valid.clone();
    mismatched.layers[1].packed = layer(&[("c", "other")]).packed;
    registry.push("liar", "v1", &mismatched);
    assert!(matches!(node.pull_error(&registry.name("liar:v1")).await.inner(), ImageError::Digest { .. }));
    let mut escaping = valid.clone();
    escaping.layers[1] = malicious_layer("../escaped");
    registry.push("climber", "v1", &escaping);
    let refused = node.pull_error(&registry.name("climber:v1")).await;
    assert!(matches!(refused.inner(), ImageError::BadLayer { .. }) && refused.is_fatal(), "{refused}");
    assert_eq!(node.count("images"), 0);
    assert!(fs::read_dir(node.dir.path().join("layers")).unwrap().flatten().all(|e| !e.file_name().to_string_lossy().contains('.')));
}

fn malicious_layer(path: &str) -> Layer {
    let mut header = tar::Header::new_gnu();
    header.as_gnu_mut().unwrap().name[..path.len()].copy_from_slice(path.as_bytes());
    header.set_size(0);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_cksum();
    let mut builder = tar::Builder::new(Vec::new());
    builder.append(&header, &b""[..]).unwrap();
    Layer::plain(builder.into_inner().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn redirects_to_plaintext_hosts_are_refused() {
    let registry = Registry::start();
    for to in ["http://192.0.2.1/x", "ftp://x/y", "http://127.0.0.1@192.0.2.1/x", "//192.0.2.1/x"] {
        registry.rule(move |_, _| Some(Response::status(302).header("location", to)));
        let refused = Node::new(Settings::default()).pull_error(&registry.name("web:v1")).await.to_string();
        assert!(refused.contains("redirects to"), "{to}: {refused}");
    }
    registry.rule(|request, _| Some(Response::status(302).header("location", request.path.clone())));
    assert!(Node::new(Settings::default()).pull_error(&registry.name("web:v1")).await.to_string().contains("more than 5 times"));
}

#[tokio::test(flavor = "multi_thread")]
async fn pull_is_shared_and_cancelled_with_its_last_waiter() {
    let registry = Registry::start();
    registry.push("web", "v1", &image());
    let gate = Arc::new(Gate::default());
    let (held, serving) = (gate.clone(), registry.clone());
    registry.rule(move |request, attempt| {
        let hold = attempt == 0 && request.path.contains("/blobs/");
        hold.then(|| Response { gate: Some(held.clone()), ..serving.content(request) })
    });
    let node = Arc::new(Node::new(Settings::default()));
    let name = registry.name("web:v1");
    let waiting = Arc::new(AtomicUsize::new(0));
    let start = |holder_id: &'static str| {
        let (node, pull, waiting) = (node.clone(), pull(&name, holder_id), waiting.clone());
        tokio::spawn(async move {
            let mut first = true;
            let on_progress = |_| {
                if std::mem::take(&mut first) {
                    waiting.fetch_add(1, Ordering::SeqCst);
                }
            };
            node.images.acquire(&pull, on_progress).await
        })
    };
    let (one, two, three) = (start("one"), start("two"), start("three"));
    tokio::task::spawn_blocking({
        let gate = gate.clone();
        move || gate.wait_for_waiter()
    })
    .await
    .unwrap();
    while waiting.load(Ordering::SeqCst) < 3 {
        tokio::task::yield_now().await;
    }
    three.abort();
    gate.open();
    assert_eq!(one.await.unwrap().unwrap().layers, two.await.unwrap().unwrap().layers);
    assert_eq!((registry.requests("/manifests/").len(), registry.requests("/blobs/").len()), (1, 3));
    // The only waiter times out: the pull is cancelled, and the next call starts a new one.
    registry.push("other", "v1", &Image::new(vec![layer(&[("x", "y")])]));
    let gate = Arc::new(Gate::default());
    let (held, serving) = (gate.clone(), registry.clone());
    registry.rule(move |request, attempt| {
        let hold = attempt == 0 && request.path.contains("/other/manifests/");
        hold.then(|| Response { gate: Some(held.clone()), ..serving.content(request) })
    });
    let other = pull(&registry.name("other:v1"), "one");
    let short = PullRequest { timeout: Some(Duration::from_millis(50)), ..other.clone() };
    let timed_out = node.images.acquire(&short, |_| {}).await.unwrap_err();
    assert!(matches!(timed_out, ImageError::Timeout { .. }) && !timed_out.is_fatal(), "{timed_out}");
    gate.open();
    node.images.acquire(&other, |_| {}).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_pull_keeps_its_finished_downloads() {
    let registry = Registry::start();
    registry.push("web", "v1", &image());
    let [lower, upper] = [0, 1].map(|n| Digest::of(&image().layers[n].packed).to_string());
    let gate = Arc::new(Gate::default());
    let held = gate.clone();
    let serving = registry.clone();
    registry
        .rule(move |request, _| request.path.contains(&lower).then(|| Response { gate: Some(held.clone()), ..serving.content(request) }));
    let node = Node::new(Settings::default());
    let name = registry.name("web:v1");
    let file = node.dir.path().join("blobs").join(upper.trim_start_matches("sha256:"));
    let pause = || tokio::time::sleep(Duration::from_millis(100));
    tokio::select! {
        _ = node.pull(&name, "one") => unreachable!("the lower layer is held"),
        () = async { while !file.exists() { pause().await } } => pause().await,
    }
    registry.clear_log();
    gate.open();
    node.pull(&name, "one").await.unwrap();
    assert_eq!((registry.requests(&upper).len(), file.exists()), (0, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn gc_keeps_only_images_in_use_across_a_restart() {
    let registry = Registry::start();
    registry.push("one", "v1", &image());
    let base = image().layers[0].clone();
    registry.push("two", "v1", &Image::new(vec![base, layer(&[("c", "own")])]));
    let settings = Settings { retention: Retention { delay: Duration::ZERO, max_bytes: u64::MAX }, ..Settings::default() };
    let node = Node::new(settings.clone());
    node.pull(&registry.name("one:v1"), "alpha.t").await.unwrap();
    node.pull(&registry.name("two:v1"), "beta.t").await.unwrap();
    assert_eq!((node.count("layers"), node.count("images")), (3, 2));
    assert!(node.images.collect_garbage().unwrap().is_empty());
    node.images.release("alpha.t");
    assert_eq!(node.images.collect_garbage().unwrap(), [registry.name("one:v1")]);
    assert_eq!((node.count("layers"), node.count("images"), node.count("users")), (2, 1, 1));
    // A restarted agent still knows the leases, and removes unfinished layers.
    fs::create_dir_all(node.dir.path().join("layers/x.new/fs")).unwrap();
    let reopened = Images::open(node.dir.path(), settings.clone()).unwrap();
    assert!(reopened.collect_garbage().unwrap().is_empty() && node.count("layers") == 2);
    reopened.retain_leases(|holder_id| holder_id == "gamma.t");
    assert_eq!(reopened.collect_garbage().unwrap(), [registry.name("two:v1")]);
    assert_eq!((node.count("layers"), node.count("images"), node.count("users")), (0, 0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn layouts_are_read_only_from_allowed_dirs() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().canonicalize().unwrap();
    image().write_layout(&root.join("web"), "v1");
    let settings = Settings { sources: vec![root.clone()], ..Settings::default() };
    let node = Node::new(settings);
    for name in [format!("oci:{}:v1", root.join("web").display()), format!("oci:{}", root.join("web").display())] {
        assert_eq!(read(&node.pull(&name, "one").await.unwrap(), 1, "a"), "above");
    }
    assert!(matches!(node.pull_error("oci:/etc").await.inner(), ImageError::PathNotAllowed { .. }));
    std::os::unix::fs::symlink("/etc", root.join("out")).unwrap();
    assert!(matches!(node.pull_error(&format!("oci:{}", root.join("out").display())).await.inner(), ImageError::PathNotAllowed { .. }));
    assert!(matches!(node.pull_error(&format!("oci:{}", root.join("none").display())).await.inner(), ImageError::NotFound { .. }));
    assert!(matches!(
        node.pull_error(&format!("docker-archive:{}", Path::new("/etc/passwd").display())).await.inner(),
        ImageError::PathNotAllowed { .. }
    ));
    fs::write(root.join("bad.tar"), "no archive").unwrap();
    assert!(matches!(
        node.pull_error(&format!("docker-archive:{}", root.join("bad.tar").display())).await.inner(),
        ImageError::Unusable { .. }
    ));
}
