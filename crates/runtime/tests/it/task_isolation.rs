//! Isolation and resource limits of `exec` tasks, probed from inside. Needs root and cgroups.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::process::Command;

use crate::support::{Fixture, TestMount, eventually};
use floe_runtime::{Bind, CpuQuota, Driver, HostNamespaces, SpawnError, Ulimit};

/// Runs a script and returns its standard output.
fn run_script(fixture: &Fixture, script: &str) -> String {
    let status = fixture.run(&fixture.exec(script));
    assert!(status.is_success(), "{status:?}: {} {}", fixture.stdout(), fixture.stderr());
    fixture.stdout()
}

#[test]
fn task_has_no_privileges() {
    let fixture = Fixture::new("status");
    let status = run_script(&fixture, "cat /proc/self/status; cat /proc/self/uid_map /proc/self/gid_map; id -u; id -g; id -G");
    let field = |name: &str| {
        status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_else(|| panic!("{name} in {status}")).trim().to_owned()
    };
    for set in ["CapInh:", "CapPrm:", "CapEff:", "CapBnd:", "CapAmb:"] {
        assert_eq!(field(set), "0000000000000000", "{set}");
    }
    assert_eq!((field("NoNewPrivs:").as_str(), field("Seccomp:").as_str()), ("1", "2"));
    let lines: Vec<Vec<&str>> = status.lines().rev().take(7).map(|line| line.split_whitespace().collect()).collect();
    for map in [&lines[3..5], &lines[5..7]] {
        assert_eq!(map, [["65536", "2147549184", "2147418111"], ["0", "100000", "65536"]]);
    }
    assert_eq!((lines[2].clone(), lines[1].clone(), lines[0].clone()), (vec!["65534"], vec!["65534"], vec!["65534"]));
}

#[test]
fn store_symlink_does_not_expose_host_files() {
    let fixture = Fixture::new("store");
    // The fake store is not below /tmp, which the task's own /tmp would hide.
    let store = tempfile::tempdir_in("/run").unwrap();
    let [package, other, inside, outside] = ["package", "other", "inside", "outside"].map(|name| store.path().join(name));
    for dir in [&package, &other] {
        fs::create_dir(dir).unwrap();
        fs::write(dir.join("file"), "content\n").unwrap();
    }
    fs::write(fixture.path("secret"), "secret\n").unwrap();
    symlink("package/file", &inside).unwrap();
    symlink(fixture.path("secret"), &outside).unwrap();
    let mut spec = fixture.exec("cd $0; ls; cat inside; cat outside || echo nothing there; touch package/x || echo refused");
    spec.args.push(store.path().display().to_string());
    spec.store_paths = vec![outside, inside, package];
    fixture.run(&spec);
    assert_eq!(fixture.stdout(), "inside\noutside\npackage\ncontent\nnothing there\nrefused\n");
    spec.store_paths = vec![store.path().join("missing")];
    let text = fixture.spawn_error(&spec).to_string();
    assert!(text.contains("missing, which the task needs from the Nix store"), "{text}");
}

#[test]
fn task_ids_map_into_its_host_range() {
    let fixture = Fixture::new("hostuid");
    let mut spec = fixture.exec("sleep 1000");
    spec.id_range_start = 500_000;
    spec.user = Some("1234:5678".to_owned());
    let (handle, process) = fixture.start(&spec);
    let pid = process.started().unwrap().task.pid;
    let metadata = fs::metadata(format!("/proc/{pid}")).unwrap();
    assert_eq!((metadata.uid(), metadata.gid()), (501_234, 505_678));
    process.kill_all();
    fixture.finish(&handle);
}

#[test]
fn all_namespaces_but_network_are_private() {
    let fixture = Fixture::new("ns");
    let inside = run_script(&fixture, "for n in mnt pid ipc uts cgroup user net; do echo $n $(readlink /proc/self/ns/$n); done");
    for line in inside.lines() {
        let (name, link) = line.split_once(' ').unwrap();
        let host = fs::read_link(format!("/proc/self/ns/{name}")).unwrap();
        assert_eq!(host.to_str() == Some(link), name == "net", "{line}");
    }
}

/// A named network namespace that is deleted when the test ends, even on failure.
struct NetworkNamespace(String);

impl NetworkNamespace {
    fn new() -> Self {
        let name = format!("floetest{}", std::process::id());
        assert!(Command::new("ip").args(["netns", "add", &name]).status().unwrap().success(), "install iproute2");
        Self(name)
    }
}

impl Drop for NetworkNamespace {
    fn drop(&mut self) {
        let deleted = Command::new("ip").args(["netns", "del", &self.0]).status();
        assert!(std::thread::panicking() || deleted.is_ok_and(|status| status.success()));
    }
}

#[test]
fn host_namespaces_can_be_shared() {
    let fixture = Fixture::new("node-namespaces");
    let kinds = ["pid", "ipc", "uts", "user", "mnt"];
    let file = tempfile::NamedTempFile::new_in("/dev/shm").unwrap();
    let shared = file.path().display().to_string();
    let mut spec = fixture.exec(&format!(
        "for n in {}; do readlink /proc/self/ns/$n; done; hostname; cat /etc/hostname; cat /proc/{}/comm; ls {shared}; cat /proc/kcore",
        kinds.join(" "),
        std::process::id()
    ));
    spec.host_namespaces = HostNamespaces { user: false, pid: true, ipc: true, uts: true };
    spec.ulimits.push(Ulimit { name: "nofile".to_owned(), soft: 100, hard: 200 });
    fixture.run(&spec);
    let (text, name) = (fixture.stdout(), nix::unistd::gethostname().unwrap().into_string().unwrap());
    let lines: Vec<&str> = text.lines().collect();
    let host_namespace = |kind: &str| fs::read_link(format!("/proc/self/ns/{kind}")).unwrap().display().to_string();
    let is_shared: Vec<bool> = kinds.iter().zip(&lines).map(|(kind, line)| host_namespace(kind) == *line).collect();
    assert_eq!(is_shared, [true, true, true, false, false], "{text}");
    let comm = fs::read_to_string("/proc/self/comm").unwrap();
    assert_eq!(lines[5..], [&name, &name, comm.trim(), &shared], "masked kernel files stay masked: {}", fixture.stderr());
    spec.hostname = Some("other".to_owned());
    assert!(fixture.spawn_error(&spec).to_string().contains("hostname"));
}

#[test]
fn the_network_namespace_is_joined_by_path() {
    let fixture = Fixture::new("netns");
    let namespace = NetworkNamespace::new();
    for driver in [Driver::Exec, Driver::RawExec] {
        let mut spec = fixture.spec(driver, "/bin/sh", &["-c", "readlink /proc/self/ns/net; ls /sys/class/net; wc -l < /proc/net/dev"]);
        spec.netns = Some(format!("/run/netns/{}", namespace.0).into());
        let status = fixture.run(&spec);
        assert!(status.is_success(), "{status:?}");
    }
    let host = fs::read_link("/proc/self/ns/net").unwrap();
    let out = fixture.stdout();
    let lines: Vec<&str> = out.lines().collect();
    assert_ne!(lines[0], host.to_str().unwrap());
    // Two header lines and the loopback device, and sysfs agrees.
    assert!(lines[2] == "3" && lines[1] == "lo", "{out}");

    let mut spec = fixture.exec("true");
    spec.netns = Some("/run/netns/no-such-namespace".into());
    assert!(fixture.spawn_error(&spec).to_string().contains("no-such-namespace"));
}

#[test]
fn host_processes_are_hidden() {
    let fixture = Fixture::new("procs");
    let out = run_script(
        &fixture,
        "ls /proc | grep -c '^[0-9]'; cat /proc/1/environ; readlink /proc/1/exe; grep / /proc/1/maps | grep -vc memfd; ls /proc/1/fd | wc -l",
    );
    let visible: u32 = out.lines().next().unwrap().parse().unwrap();
    assert!(visible <= 6, "{out}");
    // PID 1 has no environment, maps no file of the host, and holds only the standard streams and its socket.
    assert_eq!(out.split_once('\n').unwrap().1, "/memfd:task-init (deleted)\n0\n4\n");
}

#[test]
fn hostname_is_private() {
    let fixture = Fixture::new("hostname");
    let mut spec = fixture.exec("hostname; cat /etc/hostname; cat /etc/hosts /etc/resolv.conf");
    spec.hostname = Some("web-1".to_owned());
    spec.hosts = Some("192.0.2.1 db\n".to_owned());
    spec.resolv_conf = Some("nameserver 192.0.2.53\n".to_owned());
    assert!(fixture.run(&spec).is_success());
    assert_eq!(fixture.stdout(), "web-1\nweb-1\n192.0.2.1 db\nnameserver 192.0.2.53\n");
    assert_ne!(fs::read_to_string("/proc/sys/kernel/hostname").unwrap().trim(), "web-1");
}

#[test]
fn kernel_interfaces_are_denied_even_to_root() {
    let fixture = Fixture::new("closed");
    let script = "try() { \"$@\" >/dev/null 2>&1 && echo \"OPEN: $*\"; }
        try mount -t tmpfs x /tmp; try mount -o remount,rw /; try mount --bind /tmp /usr; try umount /proc; try umount /usr
        try unshare -U true; try unshare -m true; try chroot / true; try nsenter -t 1 -m true
        try touch /usr/x; try touch /x; try touch /etc/x; try touch /etc/passwd; try touch /sys/x; try touch /run/x
        try sh -c 'echo 1 > /proc/sys/kernel/panic'; try sh -c 'echo h > /proc/sysrq-trigger'; try grep -q . /proc/kcore; try grep -q . /proc/keys
        try mknod /tmp/null c 1 3; try mknod /tmp/vda b 254 0; try dmesg; try hostname other; try date -s 2020-01-01; try swapoff -a; try ls /sys/firmware/acpi
        try sh -c 'echo 0 > /sys/fs/cgroup/memory/memory.limit_in_bytes'; try mkdir /sys/fs/cgroup/memory/x; try mkdir /sys/fs/cgroup/x
        try renice -n -5 $$; try cat /etc/shadow; try ls /root; try ls /home; cp /bin/sh /secrets/sh$(id -u); try /secrets/sh$(id -u) -c true; try rm -rf /alloc/logs/x /alloc/logs
        echo done";
    for user in [None, Some("root".to_owned())] {
        let mut spec = fixture.exec(script);
        spec.user = user;
        assert!(fixture.run(&spec).is_success());
    }
    assert_eq!(fixture.stdout(), "done\n".repeat(2));
    assert!(fs::metadata("/etc/passwd").unwrap().is_file());
}

#[test]
fn system_calls_outside_of_the_profile_fail_with_eperm() {
    let fixture = Fixture::new("seccomp");
    // System call numbers on x86_64: mount, ptrace, keyctl, bpf, perf_event_open, kexec_load, init_module, swapon, reboot, setns, unshare,
    // open_by_handle_at, userfaultfd, io_uring_setup, pivot_root, clock_settime, process_vm_readv, add_key; then clone3, which fails with
    // ENOSYS.
    let script = "import ctypes, errno
libc = ctypes.CDLL(None, use_errno=True)
for n in (165, 101, 250, 321, 298, 246, 175, 167, 169, 308, 272, 304, 323, 425, 155, 227, 310, 248, 435):
    ctypes.set_errno(0)
    r = libc.syscall(n, 0, 0, 0, 0, 0, 0)
    print(n, errno.errorcode.get(ctypes.get_errno(), 'OK'))
# clone with CLONE_NEWUSER | SIGCHLD
ctypes.set_errno(0)
print('newuser', libc.syscall(56, 0x10000000 | 17, 0, 0, 0, 0), errno.errorcode.get(ctypes.get_errno(), 'OK'))
import socket, os, threading
try:
    socket.socket(40, socket.SOCK_STREAM); print('vsock OK')
except OSError as e: print('vsock', errno.errorcode[e.errno])
try:
    socket.socket(38, socket.SOCK_SEQPACKET); print('alg OK')
except OSError as e: print('alg', errno.errorcode[e.errno])
assert libc.adjtimex(ctypes.create_string_buffer(512)) >= 0
socket.socket(socket.AF_INET, socket.SOCK_STREAM).close()
t = threading.Thread(target=lambda: None); t.start(); t.join()
os.waitpid(os.posix_spawn('/bin/true', ['true'], {}), 0)
print('ordinary work OK')
";
    let path = fixture.path("web/local/probe.py");
    fs::write(&path, script).unwrap();
    let mut spec = fixture.spec(Driver::Exec, "python3", &["/local/probe.py"]);
    spec.user = Some("root".to_owned());
    let status = fixture.run(&spec);
    assert!(status.is_success(), "install python3 to run this test: {status:?} {}", fixture.stderr());
    let out = fixture.stdout();
    let (numbers, rest) = out.split_at(out.find("newuser").unwrap());
    for line in numbers.lines() {
        let expected = if line.starts_with("435 ") { "ENOSYS" } else { "EPERM" };
        assert!(line.ends_with(expected), "{line}");
    }
    assert_eq!(rest, "newuser -1 EPERM\nvsock EPERM\nalg EPERM\nordinary work OK\n");
}

#[test]
fn only_standard_devices_exist() {
    let fixture = Fixture::new("dev");
    let out = run_script(
        &fixture,
        "ls /dev; head -c 3 /dev/zero | wc -c; echo x > /dev/null; head -c 8 /dev/urandom | wc -c; echo ok > /dev/shm/x; cat /dev/shm/x",
    );
    for device in [
        "null", "zero", "full", "random", "urandom", "tty", "shm", "pts", "fd", "stdin", "stdout", "stderr", "ptmx", "mqueue", "3", "8",
        "ok",
    ] {
        assert!(out.lines().any(|line| line == device), "{device} in {out}");
    }
    assert!(!out.contains("vda") && !out.contains("mem\n") && out.lines().count() <= 19, "{out}");
}

#[test]
fn task_owns_its_dirs_and_shares_the_alloc_dir_with_other_users() {
    let fixture = Fixture::new("dirs");
    fs::write(fixture.path("web/local/from-agent"), "x").unwrap();
    let script = "set -e; for d in /alloc /alloc/data /alloc/tmp /local /secrets /tmp /var/tmp; do echo hello > $d/f$(id -u); done
        stat -c '%u %a' /local /secrets /tmp; stat -c %u /local/from-agent /alloc/data/f$(id -u); stat -c %u /usr/bin";
    assert_eq!(run_script(&fixture, script), "65534 755\n65534 755\n65534 755\n0\n65534\n65534\n");
    // Files are stored with the IDs that the task sees, so volumes can move between nodes and ID ranges.
    assert_eq!(fs::metadata(fixture.path("alloc/data/f65534")).unwrap().uid(), 65_534);
    assert!(fixture.path("web/tmp/f65534").exists());

    let mut other = fixture.exec("set -e; echo more > /alloc/data/second; cat /alloc/data/f65534; ls /alloc/logs | grep -c web");
    other.user = Some("1000:1000".to_owned());
    other.id = format!("{}-other", fixture.id);
    let status = fixture.run(&other);
    assert!(status.is_success(), "{}", fixture.stderr());
    assert_eq!(fs::metadata(fixture.path("alloc/data/second")).unwrap().uid(), 1000);
}

#[test]
fn unmappable_file_system_is_chowned_instead() {
    // ramfs does not support ID-mapped mounts; tmpfs does since Linux 6.3.
    for kind in ["ramfs", "tmpfs"] {
        let fixture = Fixture::new("noidmap");
        let secrets = TestMount::new(kind, "mode=0700", fixture.path("web/secrets"));
        assert_eq!(
            run_script(&fixture, "echo hidden > /secrets/file && cat /secrets/file && stat -c %u /secrets /secrets/file"),
            "hidden\n65534\n65534\n"
        );
        let shift = if kind == "ramfs" { floe_runtime::DEFAULT_ID_RANGE_START } else { 0 };
        assert_eq!(fs::metadata(secrets.path().join("file")).unwrap().uid(), 65_534 + shift);
    }
}

#[test]
fn volumes_keep_their_owners_and_read_only_is_read_only() {
    let fixture = Fixture::new("volumes");
    for name in ["rw", "ro"] {
        fs::create_dir(fixture.path(name)).unwrap();
        fs::write(fixture.path(name).join("file"), "content\n").unwrap();
        std::os::unix::fs::chown(fixture.path(name), Some(999), Some(999)).unwrap();
        fs::set_permissions(fixture.path(name), fs::Permissions::from_mode(0o700)).unwrap();
    }
    let mut spec = fixture.exec("cat /srv/data/file; cat /local/deep/er/ro/file; echo new > /srv/data/new && echo written; echo new > /local/deep/er/ro/new || echo refused; cat /etc/one");
    spec.user = Some("999:999".to_owned());
    fs::write(fixture.path("one"), "one file\n").unwrap();
    let bind = |source: &str, destination: &str, read_only| Bind {
        source: fixture.path(source),
        destination: destination.into(),
        read_only,
        ..Bind::default()
    };
    spec.binds = vec![bind("rw", "/srv/data", false), bind("ro", "/local/deep/er/ro", true), bind("one", "/etc/one", true)];
    fixture.run(&spec);
    assert_eq!(fixture.stdout(), "content\ncontent\nwritten\nrefused\none file\n");
    assert_eq!(fs::metadata(fixture.path("rw/new")).unwrap().uid(), 999);

    spec.binds = vec![bind("ro", "/srv", true), bind("rw", "/srv/no/such/place", false)];
    match fixture.spawn_error(&spec) {
        SpawnError::Task(text) => assert!(text.contains("/srv/no/such/place") && text.contains("choose a destination"), "{text}"),
        other => panic!("{other:?}"),
    }
    spec.binds = vec![bind("missing", "/srv/x", false)];
    let text = fixture.spawn_error(&spec).to_string();
    assert!(text.contains("missing"), "{text}");
}

#[test]
fn a_link_planted_by_a_task_cannot_redirect_a_mount() {
    let fixture = Fixture::new("planted");
    fs::create_dir(fixture.path("volume")).unwrap();
    let outside = fixture.path("outside");
    fs::create_dir(&outside).unwrap();
    std::os::unix::fs::symlink(&outside, fixture.path("web/local/data")).unwrap();
    let mut spec = fixture.exec("true");
    spec.binds = vec![Bind { source: fixture.path("volume"), destination: "/local/data/below".into(), ..Bind::default() }];
    // Inside the task's root the symlink is dangling. Whatever the result, nothing may be created outside.
    drop(floe_runtime::spawn(&spec, &fixture.shim_dir(), crate::support::zygote()));
    assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    if let Ok(Some(handle)) = floe_runtime::TaskHandle::load(&fixture.shim_dir()) {
        eventually("the task to exit", || !matches!(floe_runtime::reattach(&handle).unwrap(), floe_runtime::Attached::Running(_)));
    }
}

#[test]
fn capabilities_are_granted_individually() {
    let fixture = Fixture::new("caps");
    let mut spec = fixture.exec("grep CapEff /proc/self/status");
    spec.capabilities = vec!["net_bind_service".to_owned()];
    assert!(fixture.run(&spec).is_success());
    assert_eq!(fixture.stdout(), "CapEff:\t0000000000000400\n");
}

#[test]
fn oom_kill_is_recorded() {
    let fixture = Fixture::new("oom");
    let mut spec = fixture.exec("x=a; while :; do x=$x$x; done");
    spec.resources.memory_bytes = 32 << 20;
    let status = fixture.run(&spec);
    assert!(status.oom_killed && status.signal == libc::SIGKILL, "{status:?}");
    // An ordinary SIGKILL is not mistaken for an OOM kill.
    let (handle, process) = fixture.start(&fixture.exec("sleep 1000"));
    process.kill_all();
    let status = fixture.finish(&handle);
    assert!(!status.oom_killed && status.signal == libc::SIGKILL, "{status:?}");
}

#[test]
fn memory_between_reservation_and_maximum_is_allowed() {
    let fixture = Fixture::new("memmax");
    let mut spec = fixture.exec("x=$(head -c 40000000 /dev/zero | tr '\\0' x); echo ${#x}");
    spec.resources.memory_bytes = 10 << 20;
    spec.resources.memory_max_bytes = Some(128 << 20);
    assert!(fixture.run(&spec).is_success());
    // Only cgroup v2 protects reserved memory (`memory.low`), and only up to the parent cgroup's `memory.low`.
    if let floe_runtime::Layout::V2 { root } = fixture.cgroup().layout() {
        let protected = || fs::read_to_string(root.join(&spec.cgroup_parent).join("memory.low")).unwrap();
        let (handle, process) = fixture.start(&floe_runtime::TaskSpec { resources: spec.resources.clone(), ..fixture.exec("sleep 1000") });
        assert_eq!(protected(), "10485760\n");
        process.kill_all();
        fixture.finish(&handle);
        assert_eq!(protected(), "0\n");
    }
    spec.resources.memory_max_bytes = None;
    let status = fixture.run(&spec);
    assert!(status.oom_killed, "{status:?}");
}

#[test]
fn both_ca_bundles_of_nixos_resolve() {
    let fixture = Fixture::new("bundles");
    let mut spec = fixture.exec("cat /etc/ssl/certs/ca-bundle.crt /etc/pki/tls/certs/ca-bundle.crt");
    for dir in ["ssl/certs", "pki/tls/certs"] {
        let (etc, store) = (fixture.path("etc").join(dir), fixture.path("etc/static").join(dir));
        fs::create_dir_all(&etc).and_then(|()| fs::create_dir_all(&store)).unwrap();
        fs::write(store.join("ca-bundle.crt"), "bundle\n").unwrap();
        symlink(format!("/etc/static/{dir}/ca-bundle.crt"), etc.join("ca-bundle.crt")).unwrap();
    }
    for entry in spec.host_view.iter_mut().filter(|entry| entry.host.starts_with("/etc")) {
        entry.host = fixture.root.path().join(entry.host.strip_prefix("/").unwrap());
    }
    fixture.run(&spec);
    assert_eq!(fixture.stdout(), "bundle\nbundle\n", "{}", fixture.stderr());
}

#[test]
fn only_a_slave_bind_shows_later_host_mounts() {
    let fixture = Fixture::new("rslave");
    let outer = TestMount::new("tmpfs", "mode=0755", fixture.path("outer"));
    assert!(Command::new("mount").arg("--make-shared").arg(outer.path()).status().unwrap().success());
    let mut spec = fixture.exec("until [ -e /local/go ]; do sleep 0.02; done; echo /srv/*/later/file");
    let bind = |at: &str, follows_node| Bind { source: outer.path().into(), destination: at.into(), follows_node, ..Bind::default() };
    spec.binds = vec![bind("/srv/slave", true), bind("/srv/private", false)];
    let (handle, _process) = fixture.start(&spec);
    let later = TestMount::new("tmpfs", "mode=0755", outer.path().join("later"));
    fs::write(later.path().join("file"), "").and_then(|()| fs::write(fixture.path("web/local/go"), "")).unwrap();
    fixture.finish(&handle);
    assert_eq!(fixture.stdout(), "/srv/slave/later/file\n");
}

#[test]
fn a_fork_bomb_is_bounded_and_can_be_killed() {
    let fixture = Fixture::new("bomb");
    let mut spec = fixture.exec("echo ready; bomb() { bomb | bomb & }; bomb; sleep 1000");
    spec.resources.pids = 40;
    let (handle, process) = fixture.start(&spec);
    fixture.wait_for_output("ready");
    eventually("the PID limit to be reached", || fixture.stderr().contains("fork"));
    assert!(process.stats().pids <= 40);
    process.kill_all();
    fixture.finish(&handle);
}

#[test]
fn usage_is_counted() {
    for driver in [Driver::Exec, Driver::RawExec] {
        let fixture = Fixture::new("stats");
        let (handle, process) = fixture.start(&fixture.spec(
            driver,
            "/bin/sh",
            &["-c", "sleep 1000 & i=0; while [ $i -lt 100000 ]; do i=$((i+1)); done; echo ready; wait"],
        ));
        fixture.wait_for_output("ready");
        let stats = process.stats();
        assert!(
            stats.cpu_ns > 1_000_000 && stats.memory_bytes > 0 && stats.memory_peak_bytes >= stats.memory_bytes && stats.pids >= 2,
            "{stats:?}"
        );
        assert_eq!(stats.oom_kills, 0);
        process.kill_all();
        fixture.finish(&handle);
        assert_eq!(process.stats(), floe_runtime::TaskStats::default());
    }
}

#[test]
fn cpu_quota_throttles_the_task() {
    let fixture = Fixture::new("quota");
    let mut spec = fixture.exec("while :; do :; done");
    spec.resources.cpu_quota = Some(CpuQuota { quota_us: 5_000, period_us: 50_000 });
    let (handle, process) = fixture.start(&spec);
    eventually("throttling", || process.stats().throttled_periods > 2);
    process.kill_all();
    fixture.finish(&handle);
}

#[test]
fn limits_can_be_read_inside() {
    let fixture = Fixture::new("view");
    let out = run_script(
        &fixture,
        "cat /sys/fs/cgroup/memory/memory.limit_in_bytes /sys/fs/cgroup/memory.max 2>/dev/null; cat /proc/self/cgroup",
    );
    assert_eq!(out.lines().next().unwrap(), (64u64 << 20).to_string());
    assert!(!out.contains(&fixture.id), "{out}");
}
