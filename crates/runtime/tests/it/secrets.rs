//! Tests of the secrets tmpfs, each in its own mount namespace. Needs root.

use floe_runtime::{make_private_mount, mount_secrets, remove_private_mount, unmount_secrets};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Runs a test on a thread with its own mount namespace, in which mounts are shared as under systemd.
fn in_mount_namespace(test: impl FnOnce(&Path) + Send) {
    std::thread::scope(|scope| {
        let run = || {
            let none: Option<&str> = None;
            unshare(CloneFlags::CLONE_NEWNS).unwrap();
            mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none).unwrap();
            mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SHARED, none).unwrap();
            let dir = tempfile::tempdir().unwrap();
            test(&dir.path().canonicalize().unwrap());
            assert_eq!(mounts_below(dir.path()), Vec::<String>::new());
        };
        scope.spawn(run).join().unwrap();
    });
}

/// The mount points at and below `dir`.
fn mounts_below(dir: &Path) -> Vec<String> {
    let all = fs::read_to_string("/proc/thread-self/mountinfo").unwrap();
    let points = all.lines().map(|line| line.split(' ').nth(4).unwrap().to_owned());
    points.filter(|point| Path::new(point).starts_with(dir)).collect()
}

#[test]
fn secrets_are_size_limited_and_vanish_on_unmount() {
    in_mount_namespace(|dir| {
        let secrets = dir.join("secrets");
        assert!(mount_secrets(&secrets, 1 << 20).unwrap_err().is_not_found());
        unmount_secrets(&secrets).unwrap();
        fs::create_dir(&secrets).unwrap();
        assert!(mount_secrets(&secrets, 1 << 20).unwrap());
        fs::write(secrets.join("key"), "secret").unwrap();
        assert!(!mount_secrets(&secrets, 1 << 20).unwrap(), "the existing mount is kept");
        assert_eq!(fs::read_to_string(secrets.join("key")).unwrap(), "secret");
        assert_eq!(fs::metadata(&secrets).unwrap().permissions().mode() & 0o7777, 0o700);

        fs::write(secrets.join("large"), vec![0; (1 << 20) - (1 << 12)]).unwrap();
        let full = fs::write(secrets.join("more"), vec![0; 1 << 13]).unwrap_err();
        assert_eq!(full.raw_os_error(), Some(28), "{full}");
        let many = (0..2_000).map(|i| fs::File::create(secrets.join(format!("f{i}")))).find_map(Result::err).unwrap();
        assert_eq!(many.raw_os_error(), Some(28), "{many}");

        // An open file does not prevent the unmount.
        let open = fs::File::open(secrets.join("key")).unwrap();
        unmount_secrets(&secrets).unwrap();
        unmount_secrets(&secrets).unwrap();
        assert_eq!(fs::read_dir(&secrets).unwrap().count(), 0);
        drop(open);
    });
}

#[test]
fn submounts_do_not_propagate_and_unmount_together() {
    in_mount_namespace(|dir| {
        let allocs = dir.join("with space");
        fs::create_dir_all(allocs.join("a/secrets")).unwrap();
        fs::create_dir_all(allocs.join("b/secrets")).unwrap();
        remove_private_mount(&allocs).unwrap();
        make_private_mount(&allocs).unwrap();
        make_private_mount(&allocs).unwrap();
        assert_eq!(mounts_below(dir).len(), 1, "the second call adds no mount");
        // An observer whose namespace is a slave of this one.
        std::thread::scope(|scope| {
            let (request_tx, request_rx) = std::sync::mpsc::channel::<()>();
            let (reply_tx, reply_rx) = std::sync::mpsc::channel();
            let (ready_tx, ready_rx) = std::sync::mpsc::channel();
            scope.spawn(move || {
                let none: Option<&str> = None;
                unshare(CloneFlags::CLONE_NEWNS).unwrap();
                mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SLAVE, none).unwrap();
                ready_tx.send(()).unwrap();
                request_rx.recv().unwrap();
                reply_tx.send(mounts_below(dir).len()).unwrap();
            });
            ready_rx.recv().unwrap();
            mount_secrets(&allocs.join("a/secrets"), 1 << 20).unwrap();
            mount_secrets(&allocs.join("b/secrets"), 1 << 20).unwrap();
            request_tx.send(()).unwrap();
            assert_eq!(reply_rx.recv().unwrap(), 1);
        });
        assert_eq!(mounts_below(dir).len(), 3);
        // Directories can be renamed within the mount.
        fs::create_dir(allocs.join("a/local")).unwrap();
        fs::rename(allocs.join("a/local"), allocs.join("b/local")).unwrap();
        remove_private_mount(&allocs).unwrap();
        assert_eq!(mounts_below(dir).len(), 0);
        assert!(allocs.join("b/local").is_dir());
    });
}

#[test]
fn a_disk_that_an_operator_mounted_there_is_left_alone() {
    in_mount_namespace(|dir| {
        let allocs = dir.join("alloc");
        fs::create_dir(&allocs).unwrap();
        mount(Some("disk"), &allocs, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
        remove_private_mount(&allocs).unwrap();
        assert_eq!(mounts_below(dir).len(), 1);
        make_private_mount(&allocs).unwrap();
        make_private_mount(&allocs).unwrap();
        assert_eq!(mounts_below(dir).len(), 2);
        remove_private_mount(&allocs).unwrap();
        remove_private_mount(&allocs).unwrap();
        assert_eq!(mounts_below(dir).len(), 1);
        // A process that another test has just forked holds this test's files until it calls exec.
        nix::mount::umount2(&allocs, nix::mount::MntFlags::MNT_DETACH).unwrap();
    });
}
