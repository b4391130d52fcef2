//! Device edits as seen from inside a task: nodes, mounts, groups and hooks. Needs root and cgroups.

use std::fs;
use std::path::Path;

use crate::support::Fixture;
use floe_runtime::{DeviceMount, DeviceNode, Driver, Hook, SpawnError};

/// Entries in every container's `/dev`.
const STANDARD_ENTRIES: &[&str] = &[
    "core", "fd", "full", "kcore", "mqueue", "null", "ptmx", "pts", "random", "shm", "stderr", "stdin", "stdout", "tty", "urandom", "zero",
];

fn node(path: &str, host_path: &str) -> DeviceNode {
    let (node_type, numbers, mode, uid, gid) = (None, None, None, None, None);
    DeviceNode { path: path.into(), host_path: host_path.into(), node_type, numbers, mode, uid, gid, read: true, write: true }
}

fn mount(source: &Path, destination: &str) -> DeviceMount {
    DeviceMount { source: source.to_owned(), destination: destination.into(), read_only: true, no_exec: false }
}

fn hook(script: &str, timeout_s: Option<u64>) -> Hook {
    let args = ["sh", "-c", script].map(str::to_owned).to_vec();
    Hook { path: "/bin/sh".into(), args, env: vec!["WHO=hook".to_owned(), "PATH=/usr/bin:/bin".to_owned()], timeout_s }
}

#[test]
fn a_task_has_the_devices_it_was_given_and_no_others() {
    let fixture = Fixture::new("nodes");
    let mut spec = fixture.exec(
        "set -e; echo x > /dev/given; cat /dev/sub/only-read; \
         if (echo x > /dev/sub/only-read) 2> /dev/null; then echo wrote; fi; if chmod 666 /dev/sub/only-read 2> /dev/null; then echo changed; fi; \
         stat -c '%t:%T %a %u' /dev/given /dev/owned /dev/sub/only-read; ls /dev /dev/sub; id -G; \
         if mknod /tmp/own c 1 3 2> /dev/null; then echo made; fi",
    );
    spec.user = Some("1000:1000".to_owned());
    spec.devices.nodes = vec![
        node("/dev/given", "/dev/zero"),
        DeviceNode { write: false, ..node("/dev/sub/only-read", "/dev/null") },
        DeviceNode { uid: Some(1000), mode: Some(0o640), ..node("/dev/owned", "/dev/full") },
        node("/dev/urandom", "/dev/urandom"),
    ];
    spec.devices.groups = vec![44];
    let status = fixture.run(&spec);
    let (out, err) = (fixture.stdout(), fixture.stderr());
    assert!(status.is_success(), "{status:?}: {out} {err}");
    let lines: Vec<&str> = out.lines().collect();
    assert_eq!(lines[..3], ["1:5 666 65534", "1:7 640 1000", "1:3 444 65534"], "{out}");
    let mut others: Vec<&str> =
        lines[3..lines.len() - 1].iter().copied().filter(|l| !l.is_empty() && !STANDARD_ENTRIES.contains(l)).collect();
    others.sort_unstable();
    assert_eq!(others, ["/dev/sub:", "/dev:", "given", "only-read", "owned", "sub"], "{out}");
    assert_eq!(lines.last().copied(), Some("1000 44"), "{out}");
}

#[test]
fn directory_expands_to_its_devices() {
    let (fixture, dir) = (Fixture::new("folder"), tempfile::tempdir_in("/dev").unwrap());
    for (name, minor) in [("card0", 5), ("sub/render", 7)] {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let (kind, mode) = (nix::sys::stat::SFlag::S_IFCHR, nix::sys::stat::Mode::from_bits_truncate(0o666));
        nix::sys::stat::mknod(&path, kind, mode, nix::sys::stat::makedev(1, minor)).unwrap();
    }
    let mut spec = fixture.exec("stat -c '%n %t:%T' /dev/gpu/card0 /dev/gpu/sub/render");
    spec.devices.nodes = vec![node("/dev/gpu", dir.path().to_str().unwrap())];
    fixture.run(&spec);
    assert_eq!(fixture.stdout(), "/dev/gpu/card0 1:5\n/dev/gpu/sub/render 1:7\n", "{}", fixture.stderr());
}

/// Containers do not get `/dev/kmsg` by default, so this exercises the device controller rule, on hosts that have that controller.
#[test]
fn device_controller_allows_assigned_devices() {
    let fixture = Fixture::new("rule");
    let script = "if true 2> /dev/null > /dev/log-of-kernel; then echo opened; else echo refused; fi";
    let mut spec = fixture.exec(script);
    spec.devices.nodes = vec![DeviceNode { read: false, ..node("/dev/log-of-kernel", "/dev/kmsg") }];
    assert!(fixture.run(&spec).is_success());
    assert_eq!(fixture.stdout(), "opened\n");
    // The same host file with other numbers, for which no driver exists.
    let fixture = Fixture::new("norule");
    let mut spec = fixture.exec("true > /dev/nothing");
    spec.devices.nodes = vec![DeviceNode { numbers: Some((4_000, 7)), ..node("/dev/nothing", "/dev/null") }];
    assert!(!fixture.run(&spec).is_success());
}

#[test]
fn missing_device_is_reported() {
    let fixture = Fixture::new("nodevice");
    let mut spec = fixture.exec("true");
    spec.devices.nodes = vec![node("/dev/nvidia0", "/dev/floe-has-no-such-device")];
    let error = fixture.spawn_error(&spec);
    let SpawnError::Task(message) = &error else { panic!("{error:?}") };
    assert!(message.contains("stat the device /dev/floe-has-no-such-device (is its driver loaded?)"), "{message}");
}

#[test]
fn device_mounts_work_inside_the_host_view() {
    let fixture = Fixture::new("devmounts");
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("tool"), "#!/bin/sh\necho from the driver\n").unwrap();
    fs::set_permissions(dir.path().join("tool"), std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    fs::set_permissions(dir.path(), std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let mut spec = fixture.exec(
        "set -e; /usr/bin/floe-driver-tool; cat /run/driver/lib/tool | head -1; ls /usr/bin/env; \
         if (echo x > /run/driver/lib/tool) 2> /dev/null; then echo wrote; fi; if (echo x > /usr/bin/new) 2> /dev/null; then echo made; fi",
    );
    spec.devices.mounts = vec![
        mount(&dir.path().join("tool"), "/usr/bin/floe-driver-tool"),
        mount(dir.path(), "/run/driver/lib"),
        mount(dir.path(), "/usr/lib/floe-driver"),
    ];
    let status = fixture.run(&spec);
    assert!(status.is_success(), "{status:?}: {} {}", fixture.stdout(), fixture.stderr());
    assert_eq!(fixture.stdout(), "from the driver\n#!/bin/sh\n/usr/bin/env\n");
    assert!(!Path::new("/usr/bin/floe-driver-tool").exists() && !Path::new("/usr/lib/floe-driver").exists(), "the host is unchanged");

    let fixture = Fixture::new("nomount");
    let mut spec = fixture.exec("true");
    spec.devices.mounts = vec![mount(Path::new("/srv/floe-no-such"), "/run/x")];
    let error = fixture.spawn_error(&spec).to_string();
    assert!(error.contains("find /srv/floe-no-such of a device to mount it at /run/x"), "{error}");
}

#[test]
fn hooks_modify_the_rootfs_before_the_task_starts() {
    let fixture = Fixture::new("hooks");
    let mut spec = fixture.exec("cat /etc/hooked; cat /etc/second");
    let root = "$(sed 's/.*\"root\":{\"path\":\"\\([^\"]*\\)\".*/\\1/' config.json)";
    spec.devices.hooks = vec![
        hook(&format!("cat > {root}/etc/hooked; echo >> {root}/etc/hooked; echo $WHO $# >> {root}/etc/hooked"), Some(30)),
        hook(&format!("test ! -e {root}/proc/1 && mount -t tmpfs over {root}/proc/driver"), None),
        // This hook does not read its standard input.
        hook("echo second > /run/floe/shim/rootfs/etc/second", None),
    ];
    let status = fixture.run(&spec);
    let out = fixture.stdout();
    assert!(status.is_success(), "{status:?}: {out} {}", fixture.stderr());
    let lines: Vec<&str> = out.lines().collect();
    assert!(lines[0].contains("\"status\":\"creating\"") && lines[0].contains(&format!("\"id\":\"{}\"", spec.id)), "{out}");
    assert_eq!(lines[1..], ["hook 0", "second"]);
}

#[test]
fn nvidia_style_hooks_work() {
    let fixture = Fixture::new("nvhooks");
    let mut spec =
        fixture.exec("readlink /usr/lib/libfloe.so.0; stat -c %u /dev/dri/by-path /dev/dri/card0; head -c 3 /dev/dri/by-path/card | wc -c");
    spec.devices.nodes = vec![node("/dev/dri/card0", "/dev/zero")];
    let steps = [
        "unshare -m busybox pivot_root . .",
        "ln -s libfloe.so.1 usr/lib/libfloe.so.0",
        "find dev/dri -type c | grep card0 && mkdir dev/dri/by-path && ln -s ../card0 dev/dri/by-path/card",
        "cmp etc/ld.so.conf /etc/ld.so.conf",
    ];
    spec.devices.hooks = steps.map(|step| hook(&format!("cd ../rootfs && {step}"), None)).to_vec();
    fixture.run(&spec);
    assert_eq!(fixture.stdout(), "libfloe.so.1\n0\n65534\n3\n", "{}", fixture.stderr());
    assert!(!Path::new("/usr/lib/libfloe.so.0").is_symlink(), "the host is unchanged");
}

#[test]
fn a_later_mount_in_an_outer_directory_hides_no_earlier_one() {
    let fixture = Fixture::new("nested");
    fs::write(fixture.path("tool"), "tool\n").unwrap();
    let mut spec = fixture.exec("cat /usr/bin/floe-smi /usr/floe/lib; touch /usr/bin/floe-new /usr/floe-new 2>&1 | grep -c Read-only");
    spec.devices.mounts = ["/usr/bin/floe-smi", "/usr/floe/lib"].map(|at| mount(&fixture.path("tool"), at)).to_vec();
    fixture.run(&spec);
    assert_eq!(fixture.stdout(), "tool\ntool\n2\n", "{}", fixture.stderr());
}

#[test]
fn a_device_without_permissions_exists_but_cannot_be_opened() {
    let fixture = Fixture::new("noperm");
    let mut spec = fixture.exec("test -c /dev/closed && ! head -c 1 /dev/closed");
    spec.devices.nodes = vec![DeviceNode { read: false, write: false, ..node("/dev/closed", "/dev/zero") }];
    assert!(fixture.run(&spec).is_success());
}

#[test]
fn failed_or_hung_hook_is_reported_with_its_stderr() {
    for (script, timeout, expected) in [
        ("echo no driver >&2; exit 3", None, "exit status: 3: no driver"),
        ("echo waits >&2; sleep 1000 & wait", Some(1), "it took longer than 1 s: waits"),
    ] {
        let fixture = Fixture::new("badhook");
        let mut spec = fixture.exec("true");
        spec.devices.hooks = vec![hook(script, timeout)];
        let error = fixture.spawn_error(&spec);
        let SpawnError::Task(message) = &error else { panic!("{error:?}") };
        assert!(message.contains("run the device's hook /bin/sh") && message.contains(expected), "{message}");
    }
}

#[test]
fn raw_exec_rejects_devices() {
    let fixture = Fixture::new("rawdev");
    let mut spec = fixture.exec("true");
    spec.driver = Driver::RawExec;
    spec.devices.groups = vec![44];
    let error = fixture.spawn_error(&spec).to_string();
    assert!(error.contains("devices is not supported by the raw_exec driver"), "{error}");
}
