//! Assembly of packages that are already in the store. Fetching is tested with a real Nix in crates/cli/tests/e2e/packages.rs.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use super::*;

struct Store(tempfile::TempDir);

impl Store {
    fn new() -> Self {
        let store = Self(tempfile::tempdir().unwrap());
        fs::create_dir(store.folder()).unwrap();
        store
    }
    fn folder(&self) -> PathBuf {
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
    fn put_together(&self, packages: &[String]) -> Closure {
        drop(fs::remove_dir_all(self.folder()));
        fs::create_dir(self.folder()).unwrap();
        put_together(&self.folder(), packages, &wanted(packages), packages.iter().cloned().collect()).unwrap()
    }
}

fn wanted(packages: &[String]) -> Wanted {
    Wanted { user: "a.t".to_owned(), packages: packages.to_vec(), named: BTreeSet::new(), deadline: Duration::ZERO, submit_time: 0 }
}

#[test]
fn the_first_package_with_a_program_wins() {
    let store = Store::new();
    let packages =
        [store.package("one", &["bin/a", "bin/both"]), store.package("two", &["bin/both", "bin/b"]), store.package("three", &["lib/c"])];
    let closure = store.put_together(&packages);
    let of = |name: &str| fs::read_to_string(closure.programs.join(name)).unwrap();
    assert_eq!((of("a"), of("both"), of("b")), ("one".to_owned(), "one".to_owned(), "two".to_owned()));
    assert_eq!((closure.paths.len(), closure.certificates), (3, None));
}

#[test]
fn links_of_a_package_show_nothing_of_the_node() {
    let store = Store::new();
    let outside = store.0.path().join("outside");
    fs::create_dir_all(&outside).unwrap();
    fs::write(outside.join("secret"), "").unwrap();
    let odd = store.package("odd", &["etc/ssl/certs/x"]);
    symlink(&outside, Path::new(&odd).join("bin")).unwrap();
    symlink(outside.join("secret"), Path::new(&odd).join(CERTIFICATES)).unwrap();
    let closure = store.put_together(std::slice::from_ref(&odd));
    assert_eq!((fs::read_dir(&closure.programs).unwrap().count(), closure.certificates), (0, None));
    // Symlinks to other packages are followed.
    let cacert = store.package("cacert", &[CERTIFICATES, "bin/c"]);
    let both = store.package("both", &["x"]);
    symlink(Path::new(&cacert).join("bin"), Path::new(&both).join("bin")).unwrap();
    let closure = store.put_together(&[both, cacert.clone()]);
    assert!(closure.programs.join("c").exists());
    assert_eq!(closure.certificates, Some(Path::new(&cacert).join(CERTIFICATES)));
}

#[test]
fn a_task_has_what_it_had_unless_it_wants_something_else_or_it_is_gone() {
    let store = Store::new();
    let packages = [store.package("one", &["bin/a"])];
    assert_eq!(recorded(&store.folder(), &wanted(&packages)), None);
    let closure = store.put_together(&packages);
    assert_eq!(recorded(&store.folder(), &wanted(&packages)), Some(closure));
    assert_eq!(recorded(&store.folder(), &wanted(&[])), None);
    fs::write(store.folder().join("record"), "damaged").unwrap();
    assert_eq!(recorded(&store.folder(), &wanted(&packages)), None);
    store.put_together(&packages);
    fs::remove_dir_all(&packages[0]).unwrap();
    assert_eq!(recorded(&store.folder(), &wanted(&packages)), None);
}

#[test]
fn what_belongs_to_nobody_goes() {
    let store = Store::new();
    let folder = store.0.path().join("nix");
    for user in ["stays", "goes"] {
        fs::create_dir_all(folder.join(user).join("bin")).unwrap();
    }
    keep_only(&folder, &BTreeSet::from(["stays".to_owned()]));
    assert!(folder.join("stays/bin").exists() && !folder.join("goes").exists());
    keep_only(&folder.join("missing"), &BTreeSet::new());
}

#[tokio::test]
async fn what_takes_too_long_is_given_up() {
    let store = Store::new();
    let programs = store.0.path().join("programs");
    fs::create_dir(&programs).unwrap();
    fs::write(programs.join("nix-store"), "#!/bin/sh\nexec sleep 1000\n").unwrap();
    fs::set_permissions(programs.join("nix-store"), fs::Permissions::from_mode(0o755)).unwrap();
    let nix = Packages {
        programs,
        version: String::new(),
        store: String::new(),
        folder: store.0.path().join("nix"),
        others: String::new(),
        archives: Arc::new(Semaphore::new(1)),
        lookups: Semaphore::new(1),
        cache: Arc::new(Cache::open(store.0.path())),
        turns: Semaphore::new(1),
    };
    let wanted = Wanted { deadline: Duration::from_millis(50), ..wanted(&["/nix/store/x".to_owned()]) };
    let error = nix.bring(&wanted, &watch::channel(None).0).await.unwrap_err();
    assert!(!error.is_fatal() && error.to_string().contains("set fetch_timeout to wait longer"), "{error}");
}
