//! Tests of the secrets tmpfs, each in its own mount namespace. Needs root.

use floe_runtime::{give_up_mount, mount_secrets, own_mount, unmount_secrets};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Runs a test on a thread with its own mount namespace, in which mounts are shared as under systemd.
fn alone(test: impl FnOnce(&Path) + Send) {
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
fn mounts_below(folder: &Path) -> Vec<String> {
    let all = fs::read_to_string("/proc/thread-self/mountinfo").unwrap();
    let points = all.lines().map(|line| line.split(' ').nth(4).unwrap().to_owned());
    points.filter(|point| Path::new(point).starts_with(folder)).collect()
}

#[test]
fn secrets_have_a_bound_and_are_gone_with_their_mount() {
    alone(|dir| {
        let secrets = dir.join("secrets");
        assert!(mount_secrets(&secrets, 1 << 20).unwrap_err().is_not_found());
        unmount_secrets(&secrets).unwrap();
        fs::create_dir(&secrets).unwrap();
        assert!(mount_secrets(&secrets, 1 << 20).unwrap());
        fs::write(secrets.join("key"), "secret").unwrap();
        assert!(!mount_secrets(&secrets, 1 << 20).unwrap(), "it is there, with what is in it");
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
fn what_is_mounted_below_stays_in_its_namespace_and_goes_at_once() {
    alone(|dir| {
        let allocs = dir.join("with space");
        fs::create_dir_all(allocs.join("a/secrets")).unwrap();
        fs::create_dir_all(allocs.join("b/secrets")).unwrap();
        give_up_mount(&allocs).unwrap();
        own_mount(&allocs).unwrap();
        own_mount(&allocs).unwrap();
        assert_eq!(mounts_below(dir).len(), 1, "once is enough");
        // An observer whose namespace is a slave of this one.
        std::thread::scope(|scope| {
            let (ask, asked) = std::sync::mpsc::channel::<()>();
            let (told, answer) = std::sync::mpsc::channel();
            let (ready, began) = std::sync::mpsc::channel();
            scope.spawn(move || {
                let none: Option<&str> = None;
                unshare(CloneFlags::CLONE_NEWNS).unwrap();
                mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SLAVE, none).unwrap();
                ready.send(()).unwrap();
                asked.recv().unwrap();
                told.send(mounts_below(dir).len()).unwrap();
            });
            began.recv().unwrap();
            mount_secrets(&allocs.join("a/secrets"), 1 << 20).unwrap();
            mount_secrets(&allocs.join("b/secrets"), 1 << 20).unwrap();
            ask.send(()).unwrap();
            assert_eq!(answer.recv().unwrap(), 1);
        });
        assert_eq!(mounts_below(dir).len(), 3);
        // Directories can be renamed within the mount.
        fs::create_dir(allocs.join("a/local")).unwrap();
        fs::rename(allocs.join("a/local"), allocs.join("b/local")).unwrap();
        give_up_mount(&allocs).unwrap();
        assert_eq!(mounts_below(dir).len(), 0);
        assert!(allocs.join("b/local").is_dir());
    });
}

#[test]
fn a_disk_that_an_operator_mounted_there_is_left_alone() {
    alone(|dir| {
        let allocs = dir.join("alloc");
        fs::create_dir(&allocs).unwrap();
        mount(Some("disk"), &allocs, Some("tmpfs"), MsFlags::empty(), None::<&str>).unwrap();
        give_up_mount(&allocs).unwrap();
        assert_eq!(mounts_below(dir).len(), 1);
        own_mount(&allocs).unwrap();
        own_mount(&allocs).unwrap();
        assert_eq!(mounts_below(dir).len(), 2);
        give_up_mount(&allocs).unwrap();
        give_up_mount(&allocs).unwrap();
        assert_eq!(mounts_below(dir).len(), 1);
        nix::mount::umount(&allocs).unwrap();
    });
}
