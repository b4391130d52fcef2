//! Tests of `image` tasks: the file system they see and the changes they leave. Needs root, cgroups and overlayfs.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::PathBuf;

use crate::support::Fixture;
use floe_runtime::{DEFAULT_SHM_BYTES, Driver, ExitStatus, ImageRoot, SpawnError, TaskSpec, Tmpfs, Ulimit};

/// A two-layer image: busybox, with a few files on top.
fn image(fixture: &Fixture) -> ImageRoot {
    let (base, top) = (fixture.path("layers/base"), fixture.path("layers/top"));
    for dir in ["bin", "etc", "tmp", "data", "old"] {
        fs::create_dir_all(base.join(dir)).unwrap();
    }
    fs::copy("/usr/bin/busybox", base.join("bin/busybox")).unwrap();
    for applet in ["sh", "cat", "id", "ls", "stat", "touch", "chown", "rm", "mkdir", "df", "env", "pwd", "mount", "mknod", "grep"] {
        symlink("busybox", base.join("bin").join(applet)).unwrap();
    }
    fs::set_permissions(base.join("tmp"), fs::Permissions::from_mode(0o1777)).unwrap();
    fs::write(base.join("etc/passwd"), "root:x:0:0:root:/root:/bin/sh\nweb:x:101:102::/srv:/bin/sh\n").unwrap();
    fs::write(base.join("etc/group"), "root:x:0:\nextra:x:103:web\nfar:x:70000:web\n").unwrap();
    fs::write(base.join("old/hidden"), "hidden").unwrap();
    fs::write(base.join("data/base"), "from the base").unwrap();
    fs::create_dir_all(top.join("data")).unwrap();
    fs::write(top.join("data/top"), "from the top").unwrap();
    let (whiteout, mode) = (top.join("old"), nix::sys::stat::Mode::empty());
    nix::sys::stat::mknod(&whiteout, nix::sys::stat::SFlag::S_IFCHR, mode, 0).unwrap();
    ImageRoot {
        layers: vec![base, top],
        scratch: fixture.path("web/image"),
        read_only: false,
        shm_bytes: DEFAULT_SHM_BYTES,
        tmpfs: Vec::new(),
        sysctls: BTreeMap::new(),
        groups: Vec::new(),
        privileged: false,
        is_init: false,
        volumes: Vec::new(),
    }
}

fn task(fixture: &Fixture, script: &str) -> TaskSpec {
    let mut spec = fixture.spec(Driver::Image, "sh", &["-c", script]);
    spec.env.insert("PATH".to_owned(), "/bin".to_owned());
    spec.image = Some(image(fixture));
    spec
}

fn run(fixture: &Fixture, spec: &TaskSpec) -> (ExitStatus, String) {
    let status = fixture.run(spec);
    (status, fixture.stdout() + &fixture.stderr())
}

fn output(name: &str, script: &str, change: impl FnOnce(&mut TaskSpec)) -> String {
    let fixture = Fixture::new(name);
    let mut spec = task(&fixture, script);
    change(&mut spec);
    let (status, text) = run(&fixture, &spec);
    assert!(status.is_success(), "{status:?}: {text}");
    text
}

/// Returns the error message of a task that fails to start.
fn start_error(name: &str, change: impl FnOnce(&Fixture, &mut TaskSpec)) -> String {
    let fixture = Fixture::new(name);
    let mut spec = task(&fixture, "true");
    change(&fixture, &mut spec);
    match floe_runtime::spawn(&spec, &fixture.shim_dir(), crate::support::zygote()) {
        Err(SpawnError::Task(message)) => message,
        other => panic!("{other:?}"),
    }
}

#[test]
fn layers_are_one_file_system() {
    let text = output("layers", "cat /data/base /data/top; ls / /old 2>&1; stat -c '%u %a %n' /bin /tmp /etc/passwd", |_| {});
    assert!(text.starts_with("from the basefrom the top"), "{text}");
    assert!(!text.contains("\nold\n") && text.contains("No such file"), "{text}");
    assert!(text.contains("0 755 /bin") && text.contains("0 1777 /tmp") && text.contains("0 644 /etc/passwd"), "{text}");
}

#[test]
fn writes_go_to_scratch_and_are_discarded_on_restart() {
    let fixture = Fixture::new("scratch");
    let script = "cat /data/base; echo changed >/data/base; echo x >/new; mkdir /dir; chown 101:102 /new; rm /data/top; stat -c '%u %g' /new; ls /data";
    let spec = task(&fixture, script);
    let capabilities = ["CHOWN", "DAC_OVERRIDE", "FOWNER"].map(str::to_owned).to_vec();
    let spec = TaskSpec { capabilities, ..spec };
    for _ in 0..2 {
        let (status, text) = run(&fixture, &spec);
        assert!(status.is_success(), "{status:?}: {text}");
        assert!(text.ends_with("from the base101 102\nbase\n"), "{text}");
    }
    let layer = &spec.image.as_ref().unwrap().layers;
    assert_eq!(fs::read_to_string(layer[0].join("data/base")).unwrap(), "from the base");
    assert!(layer[1].join("data/top").is_file());
    // On the host, the file is owned by an ID in the task's range.
    let new = fs::metadata(fixture.path("web/image/upper/new")).unwrap();
    assert_eq!((new.uid(), new.gid()), (100_101, 100_102));
}

#[test]
fn users_come_from_the_image() {
    let probe =
        |user: Option<&str>| output("users", "id -u; id -g; id -G; echo $HOME; echo $HOSTNAME", |s| s.user = user.map(str::to_owned));
    assert!(probe(None).starts_with("0\n0\n0\n/root\n"), "{}", probe(None));
    assert!(probe(Some("web")).starts_with("101\n102\n102 103 70000\n/srv\n"), "{}", probe(Some("web")));
    assert!(probe(Some("9:9")).starts_with("9\n9\n9\n/\n"));
    let names = |groups: &[&str]| groups.iter().map(|group| (*group).to_owned()).collect::<Vec<_>>();
    let added = output("groups", "id -G", |spec| spec.image.as_mut().unwrap().groups = names(&["extra", "44"]));
    assert_eq!(added, "0 44 103\n");
    for (group, expected) in [("none", "group \"none\" does not exist in the image"), ("2147483647", "2147483647 is above 2147483646")] {
        let message = start_error("nogroup", |_, spec| spec.image.as_mut().unwrap().groups = names(&[group]));
        assert!(message.contains(expected), "{message}");
    }
    let message = start_error("nouser", |_, spec| spec.user = Some("nobody-here".to_owned()));
    assert!(message.contains("does not exist in the image"), "{message}");
}

#[test]
fn only_root_gets_the_granted_capabilities() {
    let probe = |user: &str| {
        output("caps", "cat /proc/self/status", |s| {
            s.user = Some(user.to_owned());
            s.capabilities = vec!["CAP_CHOWN".to_owned(), "kill".to_owned()];
        })
    };
    let root = probe("0");
    for line in ["CapEff:\t0000000000000021", "CapBnd:\t0000000000000021", "CapAmb:\t0000000000000000", "NoNewPrivs:\t1", "Seccomp:\t2"] {
        assert!(root.contains(line), "{line}: {root}");
    }
    assert!(probe("101").contains("CapEff:\t0000000000000000"));
}

#[test]
fn read_only_root_keeps_task_dirs_writable() {
    let script = "touch /x 2>&1; touch /data/x 2>&1; touch /local/x /alloc/data/x /scratch/x && echo fine; touch /etc/hosts 2>&1; true";
    let text = output("readonly", script, |s| {
        let image = s.image.as_mut().unwrap();
        image.read_only = true;
        image.tmpfs.push(Tmpfs { destination: "/scratch".into(), bytes: Some(1 << 20), mode: 0o1777 });
    });
    assert_eq!(text.matches("Read-only file system").count(), 3, "{text}");
    assert!(text.contains("fine"), "{text}");
}

#[test]
fn declared_volumes_keep_content_and_mode_and_are_writable_in_a_read_only_root() {
    let text =
        output("volumes", "set -e; touch /data/x /tmp/x /new/dir/x; cat /data/base; stat -c ' %a' /tmp; ! touch /x 2>/dev/null", |s| {
            let image = s.image.as_mut().unwrap();
            symlink("/", image.layers[0].join("up")).unwrap();
            symlink("/nowhere", image.layers[0].join("dangling")).unwrap();
            image.read_only = true;
            image.volumes = ["/", "/dangling", "/data", "/etc", "/new/dir", "/sys/fs/cgroup", "/tmp", "/up"].map(PathBuf::from).to_vec();
        });
    assert_eq!(text, "from the base 1777\n");
}

#[test]
fn files_that_hooks_create_belong_to_the_containers_root() {
    let text = output("hookowner", "cat /etc/vendor/profile; stat -c %u /etc/vendor", |s| {
        let args = ["sh", "-c", "cd ../rootfs && umask 077 && mkdir etc/vendor && echo set >etc/vendor/profile && rm data/top"];
        let (args, env) = (args.map(str::to_owned).to_vec(), vec!["PATH=/usr/bin:/bin".to_owned()]);
        s.devices.hooks.push(floe_runtime::Hook { path: "/bin/sh".into(), args, env, timeout_s: None });
    });
    assert_eq!(text, "set\n0\n");
}

#[test]
fn etc_files_work_dir_and_limits_follow_the_spec() {
    let text = output(
        "names",
        "cat /etc/hosts /etc/resolv.conf /etc/hostname; pwd; ulimit -n; df -k /dev/shm; mknod /x c 1 3 2>&1; mount -t tmpfs x /tmp 2>&1; true",
        |s| {
            s.hosts = Some("10.0.0.1 db\n".to_owned());
            s.resolv_conf = Some("nameserver 10.0.0.2\n".to_owned());
            s.hostname = Some("web-1".to_owned());
            s.work_dir = Some("/made/for/it".into());
            s.image.as_mut().unwrap().shm_bytes = 8 << 20;
            s.ulimits.push(Ulimit { name: "nofile".to_owned(), soft: 100, hard: 200 });
        },
    );
    assert!(text.starts_with("10.0.0.1 db\nnameserver 10.0.0.2\nweb-1\n/made/for/it\n100\n"), "{text}");
    assert!(
        text.contains(" 8192 ") && text.matches("Operation not permitted").count() + text.matches("permission denied").count() == 2,
        "{text}"
    );
}

#[test]
fn host_user_ids_grant_no_extra_privileges() {
    let probe =
        |user| output("own-users", "cat /proc/self/uid_map /proc/self/status; touch /x; ls -n /x", |s| s.host_namespaces.user = user);
    let (remapped, host) = (probe(false), probe(true));
    assert!(remapped.contains(" 100000 ") && host.contains(" 4294967295\n"), "{remapped}{host}");
    for text in [remapped, host] {
        assert!(text.contains("CapBnd:\t0000000000000000") && text.contains("NoNewPrivs:\t1") && text.contains("Seccomp:\t2"), "{text}");
        assert!(text.contains(" 0        0 "), "{text}");
    }
}

#[test]
fn image_symlinks_cannot_escape() {
    for name in ["proc", "sys", "dev"] {
        let message = start_error("oddroot", |fixture, spec| {
            let layer = fixture.path("layers/odd");
            fs::create_dir_all(&layer).unwrap();
            symlink("/etc", layer.join(name)).unwrap();
            spec.image.as_mut().unwrap().layers.push(layer);
        });
        assert!(message.contains(&format!("/{name} is not a directory")), "{message}");
    }
    // Symlinks at the mount destinations must not affect host files.
    let fixture = Fixture::new("links");
    let victim = fixture.path("victim");
    fs::write(&victim, "untouched").unwrap();
    let mut spec = task(&fixture, "cat /etc/hosts; ls -ld /local /alloc /secrets");
    let layer = fixture.path("layers/links");
    fs::create_dir_all(layer.join("etc")).unwrap();
    for name in ["etc/hosts", "etc/resolv.conf", "etc/hostname"] {
        symlink(&victim, layer.join(name)).unwrap();
    }
    symlink("/../../../../../../tmp", layer.join("alloc")).unwrap();
    spec.image.as_mut().unwrap().layers.push(layer);
    spec.hosts = Some("10.0.0.1 db\n".to_owned());
    let (status, text) = run(&fixture, &spec);
    assert!(status.is_success() && text.starts_with("10.0.0.1 db\n"), "{status:?} {text}");
    assert_eq!(fs::read_to_string(&victim).unwrap(), "untouched");
    // Commands are resolved only in the image.
    assert!(start_error("host-program", |_, spec| spec.command = "/usr/bin/env".to_owned()).contains("was not found"));
}

#[test]
fn many_layers_fit() {
    let text = output("many", "cat /deep", |s| {
        let image = s.image.as_mut().unwrap();
        let dir: PathBuf = image.scratch.parent().unwrap().join("many");
        while image.layers.len() < floe_runtime::MAX_IMAGE_LAYERS {
            let layer = dir.join(image.layers.len().to_string());
            fs::create_dir_all(&layer).unwrap();
            fs::write(layer.join("deep"), format!("layer {}", image.layers.len())).unwrap();
            image.layers.push(layer);
        }
    });
    assert_eq!(text, "layer 126");
}

#[test]
fn privileged_task_has_host_root_privileges() {
    // Safe for the host: the script writes only to the task's own directories.
    let script = "id -u; cat /proc/self/uid_map; grep -E 'CapEff|NoNewPrivs|Seccomp:' /proc/self/status; touch /sys/kernel/x 2>&1; \
                  mkdir /local/m && mount -t tmpfs none /local/m && touch /local/m/x && stat -c %u /local/m/x; ls /dev; echo own > /new";
    let fixture = Fixture::new("privileged");
    let mut spec = task(&fixture, script);
    spec.image.as_mut().unwrap().privileged = true;
    spec.no_new_privs = false;
    let (status, text) = run(&fixture, &spec);
    assert!(status.is_success(), "{status:?}: {text}");
    let own = fs::read_to_string("/proc/self/status").unwrap();
    let all = own.lines().find(|l| l.starts_with("CapBnd")).unwrap().split_whitespace().last().unwrap();
    for expected in [&format!("CapEff:\t{all}"), "NoNewPrivs:\t0", "Seccomp:\t0", "4294967295"] {
        assert!(text.contains(expected), "{expected:?} is missing in {text}");
    }
    assert!(!text.contains("Read-only file system"), "{text}");
    for device in fs::read_dir("/dev").unwrap().map(|e| e.unwrap()) {
        let name = device.file_name().into_string().unwrap();
        let is_own = ["console", "ptmx"].contains(&name.as_str());
        if !is_own && std::os::unix::fs::FileTypeExt::is_char_device(&device.file_type().unwrap()) {
            assert!(text.lines().any(|line| line == name), "/dev/{name} is missing in {text}");
        }
    }
    let written = fixture.path("web/image/upper/new");
    assert_eq!(fs::metadata(&written).unwrap().uid(), 0, "the container's root is host root");
}

#[test]
fn symlink_cannot_redirect_a_mount_onto_the_root() {
    let message =
        start_error("overroot", |_, spec| std::os::unix::fs::symlink("/", spec.image.as_ref().unwrap().layers[0].join("local")).unwrap());
    assert!(message.contains("mount at /local: it leads to the root"), "{message}");
}

#[test]
fn terminal_output_reaches_the_log_and_the_journal() {
    let fixture = Fixture::new("terminal");
    let socket = fixture.path("journal");
    let journal = std::os::unix::net::UnixDatagram::bind(&socket).unwrap();
    let mut spec = task(&fixture, "test -t 0 && echo hi >/dev/tty");
    spec.user = Some("web".to_owned());
    spec.options.terminal = true;
    spec.options.journal = Some(floe_runtime::JournalSpec { socket, fields: [("a.b".to_owned(), "c".to_owned())].into() });
    assert_eq!(run(&fixture, &spec).1, "hi\r\n");
    let mut entry = [0; 256];
    journal.set_nonblocking(true).unwrap();
    let length = journal.recv(&mut entry).unwrap();
    assert_eq!(String::from_utf8_lossy(&entry[..length]).replace('\0', ""), "A_B\n\x01c\nPRIORITY\n\x016\nMESSAGE\n\x02hi\n");
}

#[test]
fn a_named_volume_starts_with_the_images_files() {
    let fixture = Fixture::new("named");
    let source = fixture.path("volumes/state");
    let mut spec = task(&fixture, "echo ! >>/data/top && test -d /sys/fs/cgroup");
    spec.options.host_cgroups = true;
    spec.options.named_volumes.insert(source.clone(), Some("/data".into()));
    spec.binds.push(floe_runtime::Bind { source: source.clone(), destination: "/data".into(), ..Default::default() });
    assert!(run(&fixture, &spec).0.is_success());
    assert_eq!(fs::read_to_string(source.join("top")).unwrap(), "from the top!\n");
}

#[test]
fn a_task_with_the_hosts_root_cannot_inspect_a_fork_of_the_shim() {
    let text = output("host-init", "readlink /proc/1/exe || exit 0; exit 1", |spec| {
        spec.host_namespaces.user = true;
        spec.image.iter_mut().for_each(|image| image.is_init = false);
        // Under this limit the init executable cannot be written to its memfd.
        spec.ulimits.push(floe_runtime::Ulimit { name: "fsize".to_owned(), soft: 0, hard: 0 });
    });
    assert_eq!(text, "");
}
