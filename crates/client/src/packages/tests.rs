//! Assembly of packages that are already in the store. Fetching is tested with a real Nix in crates/cli/tests/e2e/packages.rs.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use super::*;

struct Store(tempfile::TempDir);

impl Store {
    fn new() -> Self {
        let store = Self(tempfile::tempdir().unwrap());
        fs::create_dir(store.task_dir()).unwrap();
        store
    }
    fn task_dir(&self) -> PathBuf {
        self.0.path().join("task")
    }
    fn package(&self, name: &str, files: &[&str]) -> String {
        let package = self.0.path().join("store").join(name);
        for file in files {
            fs::create_dir_all(package.join(file).parent().unwrap()).unwrap();
            fs::write(package.join(file), name).unwrap();
        }
        package.to_str().unwrap().to_owned()
    }
    fn assemble(&self, packages: &[String]) -> Closure {
        drop(fs::remove_dir_all(self.task_dir()));
        fs::create_dir(self.task_dir()).unwrap();
        assemble(&self.task_dir(), packages, &request(packages), packages.iter().cloned().collect()).unwrap()
    }
}

fn request(packages: &[String]) -> PackageRequest {
    PackageRequest {
        links_closure: false,
        owner: "a.t".to_owned(),
        packages: packages.to_vec(),
        named: BTreeSet::new(),
        uploaded: Sources::new(),
        timeout: Duration::ZERO,
        submit_time: 0,
    }
}

#[test]
fn first_package_with_an_executable_wins() {
    let store = Store::new();
    let packages =
        [store.package("one", &["bin/a", "bin/both"]), store.package("two", &["bin/both", "bin/b"]), store.package("three", &["lib/c"])];
    let closure = store.assemble(&packages);
    let provider = |name: &str| fs::read_to_string(closure.programs.join(name)).unwrap();
    assert_eq!((provider("a"), provider("both"), provider("b")), ("one".to_owned(), "one".to_owned(), "two".to_owned()));
    assert_eq!((closure.paths.len(), closure.certificates), (3, None));
}

#[test]
fn package_symlinks_do_not_expose_host_files() {
    let store = Store::new();
    let outside = store.0.path().join("outside");
    fs::create_dir_all(&outside).unwrap();
    fs::write(outside.join("secret"), "").unwrap();
    let escaping = store.package("odd", &["etc/ssl/certs/x"]);
    symlink(&outside, Path::new(&escaping).join("bin")).unwrap();
    symlink(outside.join("secret"), Path::new(&escaping).join(CA_BUNDLE)).unwrap();
    let closure = store.assemble(std::slice::from_ref(&escaping));
    assert_eq!((fs::read_dir(&closure.programs).unwrap().count(), closure.certificates), (0, None));
    // Symlinks to other packages are followed.
    let cacert = store.package("cacert", &[CA_BUNDLE, "bin/c"]);
    let both = store.package("both", &["x"]);
    symlink(Path::new(&cacert).join("bin"), Path::new(&both).join("bin")).unwrap();
    let closure = store.assemble(&[both, cacert.clone()]);
    assert!(closure.programs.join("c").exists());
    assert_eq!(closure.certificates, Some(Path::new(&cacert).join(CA_BUNDLE)));
}

#[test]
fn record_is_reused_only_if_it_matches_and_paths_exist() {
    let store = Store::new();
    let packages = [store.package("one", &["bin/a"])];
    assert_eq!(recorded_closure(&store.task_dir(), &request(&packages)), None);
    let closure = store.assemble(&packages);
    assert_eq!(recorded_closure(&store.task_dir(), &request(&packages)), Some(closure));
    assert_eq!(recorded_closure(&store.task_dir(), &request(&[])), None);
    fs::write(store.task_dir().join("record"), "damaged").unwrap();
    assert_eq!(recorded_closure(&store.task_dir(), &request(&packages)), None);
    store.assemble(&packages);
    fs::remove_dir_all(&packages[0]).unwrap();
    assert_eq!(recorded_closure(&store.task_dir(), &request(&packages)), None);
}

#[test]
fn stale_task_dirs_are_removed() {
    let store = Store::new();
    let dir = store.0.path().join("nix");
    for owner in ["stays", "goes"] {
        fs::create_dir_all(dir.join(owner).join("bin")).unwrap();
    }
    remove_stale(&dir, &BTreeSet::from(["stays".to_owned()]));
    assert!(dir.join("stays/bin").exists() && !dir.join("goes").exists());
    remove_stale(&dir.join("missing"), &BTreeSet::new());
}

#[tokio::test]
async fn slow_fetch_times_out() {
    let store = Store::new();
    let bin_dir = store.0.path().join("programs");
    fs::create_dir(&bin_dir).unwrap();
    fs::write(bin_dir.join("nix-store"), "#!/bin/sh\nexec sleep 1000\n").unwrap();
    fs::set_permissions(bin_dir.join("nix-store"), fs::Permissions::from_mode(0o755)).unwrap();
    let nix = Packages {
        bin_dir,
        version: String::new(),
        store: String::new(),
        dir: store.0.path().join("nix"),
        peer_cache: String::new(),
        archive_permits: Arc::new(Semaphore::new(1)),
        lookup_permits: Semaphore::new(1),
        cache: Arc::new(Cache::open(store.0.path())),
        evaluation_permits: Semaphore::new(1),
    };
    let request = PackageRequest { timeout: Duration::from_millis(50), ..request(&["/nix/store/x".to_owned()]) };
    let error = nix.prepare(&request, &watch::channel(None).0).await.unwrap_err();
    assert!(!error.is_fatal() && error.to_string().contains("set fetch_timeout to wait longer"), "{error}");
}
