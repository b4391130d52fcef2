//! Volumes as tasks see them: file ownership, read-only mounts and mount propagation. Needs root and cgroups.

use crate::support::{Fixture, TestMount, eventually};
use floe_runtime::{Driver, TaskSpec, Volume};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

fn volume(source: impl Into<PathBuf>, destination: &str) -> Volume {
    Volume { source: source.into(), destination: destination.into(), read_only: false, follows_node: false }
}

fn with_volumes(mut spec: TaskSpec, volumes: &[Volume]) -> TaskSpec {
    spec.volumes = volumes.to_vec();
    spec
}

fn create_dir(path: PathBuf, owner: u32, mode: u32) -> PathBuf {
    fs::create_dir_all(&path).unwrap();
    chown(&path, Some(owner), Some(owner)).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
    path
}

#[test]
fn volume_ownership_matches_the_disk() {
    let fixture = Fixture::new("volumeids");
    let data = create_dir(fixture.path("data"), 999, 0o700);
    fs::write(data.join("file"), "content\n").unwrap();
    chown(data.join("file"), Some(0), Some(0)).unwrap();
    let mut spec = with_volumes(
        fixture.exec("stat -c %u /srv/data /srv/data/file; cat /srv/data/file; echo new > /srv/data/new && echo written; stat -c %u /local/below/er/new"),
        &[volume(&data, "/srv/data"), Volume { read_only: true, ..volume(&data, "/local/below/er") }],
    );
    spec.user = Some("999:999".to_owned());
    assert!(fixture.run(&spec).is_success(), "{}", fixture.stderr());
    assert_eq!(fixture.stdout(), "999\n0\ncontent\nwritten\n999\n");
    assert_eq!(fs::metadata(data.join("new")).unwrap().uid(), 999);
    // File permissions keep other users out, as on the host.
    let mut other = with_volumes(fixture.exec("cat /srv/data/file || echo closed"), &[volume(&data, "/srv/data")]);
    other.user = Some("998:998".to_owned());
    fixture.run(&other);
    assert!(fixture.stdout().ends_with("closed\n"), "{}", fixture.stdout());
}

#[test]
fn read_only_and_nodev_are_enforced() {
    let fixture = Fixture::new("volumero");
    let data = create_dir(fixture.path("data"), 65_534, 0o777);
    assert!(Command::new("mknod").arg("-m666").arg(data.join("zero")).args(["c", "1", "5"]).status().unwrap().success());
    let script = "echo x > /v/x || echo refused; head -c1 /v/zero || echo no device; mkdir /v/sub || echo refused";
    let spec = with_volumes(fixture.exec(script), &[Volume { read_only: true, ..volume(&data, "/v") }]);
    fixture.run(&spec);
    assert_eq!(fixture.stdout(), "refused\nno device\nrefused\n");
    let spec = with_volumes(fixture.exec("head -c1 /v/zero || echo no device; echo x > /v/x && echo written"), &[volume(&data, "/v")]);
    fixture.run(&spec);
    assert!(fixture.stdout().ends_with("no device\nwritten\n"), "{}", fixture.stdout());
}

#[test]
fn symlinked_source_is_rejected() {
    let fixture = Fixture::new("volumelink");
    // One task can write to `outer` and another mounts `outer/inner`. The first must not be able to redirect the second's volume.
    let outer = create_dir(fixture.path("outer"), 65_534, 0o777);
    create_dir(outer.join("inner"), 65_534, 0o777);
    let secret = create_dir(fixture.path("secret"), 0, 0o777);
    let inner = volume(outer.join("inner"), "/v");
    assert!(
        fixture
            .run(&with_volumes(fixture.exec("rmdir /outer/inner && ln -s ../secret /outer/inner"), &[volume(&outer, "/outer")]))
            .is_success()
    );
    let text = fixture.spawn_error(&with_volumes(fixture.exec("true"), std::slice::from_ref(&inner))).to_string();
    assert!(text.contains("goes through a symbolic link: use the resolved directory"), "{text}");
    // Symlinks in a volume resolve inside the task's file system and cannot escape it.
    symlink(&secret, outer.join("out")).unwrap();
    let status = fixture.run(&with_volumes(fixture.exec("ls /outer/out/ || echo nothing there"), &[volume(&outer, "/outer")]));
    assert!(status.is_success() && fixture.stdout().ends_with("nothing there\n"), "{}", fixture.stdout());
}

#[test]
fn invalid_volumes_are_explained() {
    let fixture = Fixture::new("volumesaid");
    let refused = |volume: Volume| fixture.spawn_error(&with_volumes(fixture.exec("true"), &[volume])).to_string();
    assert!(refused(volume(fixture.path("missing"), "/v")).contains("missing does not exist: create the directory"));
    let data = create_dir(fixture.path("data"), 0, 0o755);
    assert!(refused(volume(&data, "/proc/x")).contains("volumes"), "/proc is reserved");
    assert!(refused(volume("relative", "/v")).contains("must be an absolute path"));
    let raw = fixture.spec(Driver::RawExec, "/bin/true", &[]);
    assert!(
        with_volumes(raw, &[volume(&data, "/v")])
            .validate()
            .unwrap_err()
            .to_string()
            .contains("volumes is not supported by the raw_exec driver")
    );
    // On a file system without ID mapping, world-readable files can be read, but a writable mount is rejected.
    let unmappable = TestMount::new("ramfs", "mode=0755", fixture.path("odd"));
    fs::write(unmappable.path().join("file"), "for everybody\n").unwrap();
    let text = refused(volume(unmappable.path(), "/v"));
    assert!(text.contains("does not support id-mapped mounts") && text.contains("read_only"), "{text}");
    let reads = with_volumes(fixture.exec("cat /v/file"), &[Volume { read_only: true, ..volume(unmappable.path(), "/v") }]);
    assert!(fixture.run(&reads).is_success() && fixture.stdout() == "for everybody\n", "{}", fixture.stdout());
}

/// Bind-mounts a directory onto itself with the given propagation.
fn mount_on_itself(path: &Path, propagation: &str) {
    let run = |args: &[&str]| assert!(Command::new("mount").args(args).arg(path).status().unwrap().success(), "mount {args:?}");
    run(&["--bind", path.to_str().unwrap()]);
    run(&[propagation]);
}

#[test]
fn later_mounts_propagate_only_when_requested() {
    let fixture = Fixture::new("volumelater");
    let data = create_dir(fixture.path("data"), 65_534, 0o777);
    for inside in ["later", "sooner"] {
        create_dir(data.join(inside), 65_534, 0o777);
    }
    mount_on_itself(&data, "--make-private");
    let propagating = |source: &Path| Volume { follows_node: true, ..volume(source, "/v") };
    let text = fixture.spawn_error(&with_volumes(fixture.exec("true"), &[propagating(&data)])).to_string();
    assert!(text.contains("mounts there are private on this node: make them shared"), "{text}");
    mount_on_itself(&data, "--make-shared");
    let earlier = TestMount::new("tmpfs", "mode=0777", data.join("sooner"));
    fs::write(earlier.path().join("file"), "sooner\n").unwrap();

    let script = "cat /v/sooner/file; echo ready; until cat /v/later/file 2>/dev/null; do sleep 0.1; done; \
                  cat /private/later/file 2>/dev/null || echo not there; echo x > /v/x && echo written; sleep 1000";
    let spec = with_volumes(fixture.exec(script), &[propagating(&data), volume(&data, "/private")]);
    let (handle, process) = fixture.start(&spec);
    fixture.wait_for_output("ready");
    let later = TestMount::new("tmpfs", "mode=0777", data.join("later"));
    fs::write(later.path().join("file"), "later\n").unwrap();
    fixture.wait_for_output("written");
    assert_eq!(fixture.stdout(), "sooner\nready\nlater\nnot there\nwritten\n");
    // The task keeps no host file system busy: a host unmount propagates to it.
    drop(later);
    process.kill_all();
    fixture.finish(&handle);
    drop(earlier);
    for mount in ["the upper mount to be gone", "the lower mount to be gone"] {
        eventually(mount, || Command::new("umount").arg(&data).status().unwrap().success());
    }
}

#[test]
fn volumes_can_be_mounted_in_the_host_view() {
    let fixture = Fixture::new("volumeusr");
    let data = create_dir(fixture.path("data"), 65_534, 0o755);
    let script = "echo x >/usr/share/floe-shop/f; cat /usr/floe-shop/a/b/f; touch /usr/share/g || echo refused; ls /private || echo closed";
    let volumes = ["/usr/share/floe-shop", "/usr/floe-shop/a/b", "/private/v"].map(|at| volume(&data, at));
    let mut spec = with_volumes(fixture.exec(script), &volumes);
    spec.host_view.push(floe_runtime::ViewEntry { host: create_dir(fixture.path("closed"), 0, 0o700), container: "/private".into() });
    fixture.run(&spec);
    assert_eq!(fixture.stdout(), "x\nrefused\nclosed\n", "{}", fixture.stderr());
    assert!(data.join("f").exists() && !Path::new("/usr/share/floe-shop").exists());
}

#[test]
fn a_volume_can_replace_the_shared_memory_directory() {
    let fixture = Fixture::new("volumeshm");
    let data = create_dir(fixture.path("data"), 65_534, 0o755);
    for read_only in [false, true] {
        let spec = fixture.exec("echo x >>/dev/shm/f || echo refused; cat /dev/shm/f");
        fixture.run(&with_volumes(spec, &[Volume { read_only, ..volume(&data, "/dev/shm") }]));
    }
    assert_eq!(fixture.stdout(), "x\nrefused\nx\n", "{}", fixture.stderr());
    assert_eq!(fs::metadata(data.join("f")).unwrap().uid(), 65_534);
}
