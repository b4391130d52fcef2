//! `floe volume move`: what arrives on the target, and what a failed move leaves there.

use crate::{
    agent::Agent,
    api::{id, text},
    command::run,
    containers::docker,
    images::registry::Registry,
    job::Job,
    volume_backups::fixtures::{assert_contains, dynamic_volume, volume_path, wait_for_start, writer},
    world::{World, eventually, world},
};
use serde_json::{Value, json};
use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

/// Creates one of everything that a file system stores.
const POPULATE: &str = r#"
import os, socket, struct
os.makedirs("tree/deep/empty"); os.chdir("tree")
for name in ["owned", "with space\nand newline", b"\xff"]:
    open(name, "w").write("content")
os.chown("owned", 999, 998); os.chmod("owned", 0o6750); os.link("owned", "deep/link"); os.chmod("deep", 0o1730)
os.setxattr("owned", "user.a", b"\0b"); os.setxattr("deep", "trusted.c", b"d")
os.setxattr("owned", "security.capability", struct.pack("<5I", 0x02000000, 1 << 10, 0, 0, 0))
acl = [(1, 7, -1), (2, 5, 77), (4, 5, -1), (16, 5, -1), (32, 0, -1)]
os.setxattr("deep/empty", "system.posix_acl_default", struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in acl))
os.symlink("../../outside", "escape"); os.symlink("/nowhere", "dangling"); os.lchown("dangling", 5, 6)
os.mkfifo("pipe"); socket.socket(socket.AF_UNIX).bind("socket")
with open("sparse", "w") as file:
    file.seek(32 << 20); file.write("middle"); file.truncate(64 << 20)
"#;

/// Prints everything about each entry that a move must keep.
const DESCRIBE: &str = r#"
import hashlib, os, stat
inodes = {}
for path in sorted(os.path.join(top, name) for top, dirs, files in os.walk(".") for name in dirs + files):
    s = os.lstat(path)
    content = os.readlink(path) if stat.S_ISLNK(s.st_mode) else stat.S_ISREG(s.st_mode) and hashlib.sha1(open(path, "rb").read()).hexdigest()
    attributes = {name: os.getxattr(path, name, follow_symlinks=False) for name in sorted(os.listxattr(path, follow_symlinks=False))}
    print(ascii((path, oct(s.st_mode), s.st_uid, s.st_gid, s.st_mtime_ns, inodes.setdefault(s.st_ino, path), content, attributes)))
"#;

/// Runs when the task is stopped, between the passes. Its changes keep every length and modification time. It also replaces a directory
/// with a link out of the volume, and the reverse.
const LAST_CHANGES: &str = "cd /data/work; for f in small large; do touch -r $f /tmp/time; printf new | dd of=$f conv=notrunc; \
    touch -r /tmp/time $f; done; mv left swap; mv right left; mv swap right; rm -r dir link; ln -s ../../outside dir; mkdir link; \
    echo inside >link/secret; rm twin; echo apart >twin";

fn python(world: &World, dir: &Path, script: &str) -> String {
    let mut command = world.program("python3", &["-c", script]);
    command.current_dir(dir);
    run(command).ok()
}

fn shell(world: &World, dir: &Path, script: &str) {
    let mut command = world.program("sh", &["-ec", script]);
    command.current_dir(dir);
    run(command).ok();
}

fn names(dir: &Path) -> Vec<String> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

fn node_id(agent: &Agent) -> String {
    text(&agent.api().get("/v1/agent/self")["stats"]["client"]["node_id"]).to_owned()
}

/// Runs a [`writer`] on the only node, and waits for its first start.
fn run_writer(server: &Agent, job: &Job) -> Value {
    server.api().run(job);
    wait_for_start(server, job, 1)
}

/// A [`writer`] that runs `script` when it is stopped.
fn writer_with_stop(source: &str, script: &str) -> Job {
    writer("db", source).task(|t| {
        let last = t["Config"]["args"].as_array_mut().unwrap().last_mut().unwrap();
        *last = json!(text(last).replacen("trap '", &format!("trap '{script}; "), 1));
    })
}

fn move_volume(world: &World, volume: &str, node: &str) -> Value {
    let operation = world.floe(&["volume", "move", "-json", volume, node]).json();
    assert_eq!(operation["Status"], "complete", "{operation:#}");
    operation
}

/// A server, and a client `name` with the static volume `data`.
fn start_client(world: &World, server: &Agent, name: &str) -> (Arc<Agent>, PathBuf) {
    let path = world.dir().join(format!("{name}.volume"));
    (world.agent(name).client_of(server).static_volume("data", &path).start(), path)
}

#[test]
fn dynamic_and_named_volumes_move_under_a_writing_task() {
    world(|world| {
        let (registry, server) = (Registry::start(), world.start_agent("n1"));
        let api = server.api();
        let from = dynamic_volume(world, "data", &node_id(&server));
        // Each line has its own number, so a lost or repeated write shows.
        let count = "trap 'exit 0' TERM INT; : >>/data/n; n=$(busybox wc -l </data/n); echo from $n.; \
                     while :; do n=$((n + 1)); echo $n >>/data/n; echo $n >/data/f$n; busybox rm -f /data/f$((n - 3)); sleep 0.02; done";
        let dynamic = writer("dynamic", "data").script(&count.replace("busybox ", ""));
        let mount = json!({ "source": "state", "target": "/data" });
        let named = docker(world, &registry, "named", json!({}), count).kind("service").task(|t| t["Config"]["mount"] = mount);
        for job in [&dynamic, &named] {
            api.wait_output(&api.run_one(job), "t", "from 0.");
        }
        let target = world.agent("n2").client_of(&server).start();

        let named_dir = |agent: &Agent| agent.data().join("named_volumes/default/state");
        for (job, volume) in [(&dynamic, "data"), (&named, "state")] {
            move_volume(world, volume, "n2");
            let (from, to) =
                if volume == "data" { (from.clone(), volume_path(&target, "data")) } else { (named_dir(&server), named_dir(&target)) };
            let is_new = |alloc: &Value| alloc["NodeName"] == "n2" && alloc["ClientStatus"] == "running";
            let alloc = eventually("the job runs on the target", || api.allocs(job).into_iter().find(is_new));
            let written = fs::read_to_string(from.join("n")).unwrap();
            api.wait_output(&id(&alloc), "t", &format!("from {}.", written.lines().count()));
            assert!(fs::read_to_string(to.join("n")).unwrap().starts_with(&written));
            let root = |dir: &Path| dir.metadata().map(|found| (found.uid(), found.mode())).unwrap();
            assert_eq!(root(&to), root(&from));
        }

        world.floe(&["volume", "delete", "-node", "n2", "state"]).fails(1, &["is used by named."]);
        world.floe(&["volume", "delete", "-node", "n1", "state"]).ok();
        world.floe(&["volume", "delete", "-node", "n1", "data"]).ok();
        assert!(!named_dir(&server).exists() && !from.exists());
        assert!(named_dir(&target).join("n").exists() && volume_path(&target, "data").join("n").exists());
    });
}

mod slow {
    use super::*;

    #[test]
    fn a_static_volume_arrives_whole_and_its_source_never_starts_again() {
        world(|world| {
            let from = world.dir().join("n1.volume");
            let server = world.agent("n1").static_volume("data", &from).start();
            python(world, &from, POPULATE);
            let work = "mkdir -p work/left work/right work/dir ../outside; echo outside >../outside/secret; cd work; echo old >small; \
                    head -c 4M /dev/urandom >large; echo l >left/f; echo r >right/f; touch -r left/f right/f; echo own >dir/secret; \
                    ln -s ../../outside link; head -c 1M /dev/urandom >first; ln first twin; chown -hR 65534:65534 .";
            shell(world, &from, work);
            let job = writer_with_stop("data", LAST_CHANGES);
            run_writer(&server, &job);
            let (target, to) = start_client(world, &server, "n2");
            // Only files that have not changed for a while are trusted to be the same in the final pass.
            let age = || from.join("work").metadata().unwrap().modified().unwrap().elapsed().unwrap();
            eventually("the files have settled", || (age().as_secs() > 3).then_some(()));

            move_volume(world, "data", "n2");
            assert_eq!(text(&wait_for_start(&server, &job, 2)["NodeID"]), node_id(&target));
            assert_eq!(fs::read_to_string(to.join("stops")).unwrap(), "stop\n");
            assert_eq!(
                ["small", "left/f", "twin"].map(|name| fs::read_to_string(to.join("work").join(name)).unwrap()),
                ["new\n", "r\n", "apart\n"]
            );
            for (dir, expected) in [("tree", "security.capability"), ("work", "./link/secret")] {
                let original = python(world, &from.join(dir), DESCRIBE);
                assert_contains(&original, &[expected]);
                assert_eq!(python(world, &to.join(dir), DESCRIBE), original);
            }
            assert!(to.join("tree/sparse").metadata().unwrap().blocks() < 1000);
            assert_eq!(fs::read_to_string(world.dir().join("outside/secret")).unwrap(), "outside\n");
            assert!(names(&to).iter().all(|name| !name.starts_with('.')), "{:?}", names(&to));
            assert_eq!(names(&target.data().join("volume_moves")), [""; 0]);

            // Neither the job without its claim nor another job gets the old copy.
            world.floe(&["job", "stop", "-purge", "db"]).ok();
            let pinned = writer("other", "data")
                .set(|j| j["Constraints"] = json!([{ "LTarget": "${node.unique.name}", "Operand": "=", "RTarget": "n1" }]));
            assert_contains(&server.api().evaluate(&pinned)["FailedTGAllocs"].to_string(), &["stale copy"]);
            assert_eq!(fs::read_to_string(from.join("starts")).unwrap(), "start\n");
        });
    }

    #[test]
    fn a_failed_move_names_the_cause_and_leaves_the_target_as_it_was() {
        world(|world| {
            let from = world.dir().join("n1.volume");
            let share = world.dir().join("share");
            fs::create_dir(&share).unwrap();
            let shared =
                |c: &mut serde_json::Value| c["client"]["host_volume"]["share"] = serde_json::json!({ "path": share, "shared": true });
            let server = world.agent("n1").static_volume("data", &from).set(shared).start();
            // It fits on the target until the task stops.
            let job = writer_with_stop("data", "head -c 9M /dev/urandom >/data/large");
            let first = run_writer(&server, &job);
            let (to, programs) = (world.dir().join("n2.volume"), world.dir().join("programs"));
            shell(world, world.dir(), "mkdir programs n2.volume; mount -t tmpfs -o size=4m none n2.volume");
            let target = world
                .agent("n2")
                .client_of(&server)
                .static_volume("data", &to)
                .set(shared)
                .env(&[("PATH", programs.display().to_string())])
                .start();
            let fails = |expected: &[&str]| drop(world.floe(&["volume", "move", "data", "n2"]).fails(1, expected));
            let original = to.metadata().unwrap().mode();

            world.floe(&["volume", "move", "-node", "n1", "share", "n2"]).fails(1, &["is shared storage, also on node n2"]);
            fs::write(to.join("precious"), "").unwrap();
            fails(&["not empty"]);
            fs::remove_file(to.join("precious")).unwrap();
            fails(&["rsync is not on the agent's PATH", "on the target"]);
            shell(world, &programs, "ln -s $(command -v rsync) .");
            shell(world, &from, "head -c 9M /dev/urandom >large");
            fails(&["not enough space on the target's disk", "4 MiB are free"]);
            assert_eq!(server.api().alloc(&id(&first))["ClientStatus"], "running", "no failure so far stops the task");
            assert_eq!(names(&to), [""; 0]);

            fs::remove_file(from.join("large")).unwrap();
            fails(&["not enough space on the target's disk", "No space left on device"]);
            assert_eq!(wait_for_start(&server, &job, 2)["NodeID"], first["NodeID"]);
            assert_eq!((names(&to), to.metadata().unwrap().mode()), (Vec::new(), original));
            assert_eq!(names(&target.data().join("volume_moves")), [""; 0]);
            shell(world, world.dir(), "umount --lazy n2.volume");
        });
    }

    /// The source's rsync is a script that runs `hook` before the verification.
    #[test]
    fn volumes_of_a_group_move_together_or_not_at_all() {
        world(|world| {
            let (dir, server) = (world.dir(), world.agent("s1").server_only().start());
            let node = |name: &str| {
                let path = |volume: &str| dir.join(format!("{name}.volumes/{volume}"));
                world.agent(name).client_of(&server).static_volume("data", &path("data")).static_volume("wal", &path("wal"))
            };
            node("n1").env(&[("PATH", dir.join("programs").display().to_string())]).start();
            let job = writer("db", "data")
                .group(|g| g["Volumes"]["wal"] = json!({ "Type": "host", "Source": "wal" }))
                .task(|t| t["VolumeMounts"].as_array_mut().unwrap().push(json!({ "Volume": "wal", "Destination": "/wal" })));
            let api = server.api();
            api.submit(&job);
            wait_for_start(&server, &job, 1);
            world.file("n1.volumes/wal/log", "records");
            node("n2").start();
            let both = ["volume", "move", "data", "wal", "n2"];
            let assert_undone = |start: usize| {
                eventually("the moves end", || (!api.get("/v1/volumes/operations").to_string().contains("\"running\"")).then_some(()));
                assert_eq!(wait_for_start(&server, &job, start)["NodeName"], "n1");
                assert_eq!(["data", "wal"].map(|volume| names(&dir.join("n2.volumes").join(volume)).len()), [0, 0]);
            };

            world.floe(&["volume", "move", "data", "n2"]).fails(1, &["\"wal\"", "move both volumes together"]);
            world.floe(&both).fails(1, &["on node n1", "rsync is not on the agent's PATH"]);
            assert_undone(1);

            let script = format!(
                "#!/bin/sh\nPATH=/usr/bin:/bin\ncase $* in *' -n '*) (cd {}; . ./hook) ;; esac\nexec rsync \"$@\"\n",
                dir.display()
            );
            fs::set_permissions(world.file("programs/rsync", script), fs::Permissions::from_mode(0o755)).unwrap();
            world.file("hook", "echo stray >>n1.volumes/wal/log");
            world.floe(&both).fails(1, &["the copy differs from the source", "log", "must move with it"]);
            assert_undone(2);

            // One verification hangs, and the other move waits for it.
            world.file("hook", "if mkdir first 2>/dev/null; then sleep 100; fi");
            world.floe(&["volume", "move", "-detach", "data", "wal", "n2"]).ok();
            let hanging = api.wait("one move is verified", "/v1/volumes/operations", |all| {
                let in_phase = |phase: &str| all.as_array().unwrap().iter().find(|operation| operation["Phase"] == phase);
                in_phase("commit").and(in_phase("final-copy")).map(id)
            });
            world.floe(&["volume", "operation", "cancel", &hanging]).ok();
            assert_undone(3);
            assert_eq!(api.get(&format!("/v1/volumes/operation/{hanging}"))["Status"], "canceled");

            dynamic_volume(world, "spare", "n1");
            let drained = world.floe(&["node", "drain", "-enable", "-move-volumes", "n2", "n1"]);
            assert_contains(&drained.stderr, &["they stay on node n1", "dynamic volume \"spare\""]);
            drained.ok();
            assert_eq!(wait_for_start(&server, &job, 4)["NodeName"], "n2");
            shell(world, dir, "cmp n1.volumes/wal/log n2.volumes/wal/log");
        });
    }

    fn peak_memory_kib(agent: &Agent) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", agent.pid())).unwrap();
        status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB")?.parse().ok()).unwrap()
    }

    /// The worst case for the final pass: one file, in which random pages change after the last live pass. It prints the downtime, which
    /// depends on the machine, and asserts on the bytes sent, which do not.
    #[test]
    fn a_large_file_resumes_and_then_sends_only_its_changes() {
        const MIB: u64 = 1 << 20;
        world(|world| {
            let server = world.agent("s1").server_only().start();
            let (source, from) = start_client(world, &server, "n1");
            let fill = "import os\nwith open('large', 'ab') as file:\n    for _ in range(128): file.write(os.urandom(1 << 20))";
            // In parts, because a busy disk does not take 2 GiB within a command's timeout.
            for _ in 0..16 {
                python(world, &from, fill);
            }
            // The task waits while the test changes the file.
            let job = writer_with_stop("data", ": >/data/stopping; until test -e /data/changed; do sleep 0.02; done")
                .task(|t| t["KillTimeout"] = json!(crate::job::seconds(30)));
            run_writer(&server, &job);
            let (target, to) = start_client(world, &server, "n2");
            let (api, before) = (server.api(), [&server, &source, &target].map(|agent| peak_memory_kib(agent)));

            let operation = id(&world.floe(&["volume", "move", "-detach", "-json", "data", "n2"]).json());
            let (path, partial) = (format!("/v1/volumes/operation/{operation}"), to.join(format!(".floe-move-{operation}/large")));
            let wait_for_bytes = |bytes: u64| eventually("the copy grows", || partial.metadata().ok().filter(|found| found.len() > bytes));
            let inode = wait_for_bytes(200 * MIB).ino();
            eventually("progress is reported", || api.get(&path)["Progress"]["Bytes"].as_u64().filter(|done| *done > 0));
            source.kill();
            source.start();
            for step in 1..=16 {
                wait_for_bytes(step * 128 * MIB - 1);
            }
            eventually("the task is stopping", || from.join("stopping").exists().then_some(()));
            let change = "import os, random\nfile = os.open('large', os.O_WRONLY)\n\
                          for page in random.Random(1).sample(range(262144), 2621): os.pwrite(file, os.urandom(8192), page * 8192)\n\
                          open('changed', 'w')";
            python(world, &from, change);
            let stopped = std::time::Instant::now();
            wait_for_start(&server, &job, 2);
            eprintln!("the task was stopped for {:?}", stopped.elapsed());
            eprintln!("load: {}", fs::read_to_string("/proc/loadavg").unwrap());

            let ended = api.wait("the move ends", &path, |found| (found["Status"] != "running").then(|| found.clone()));
            eprintln!("{ended}");
            assert_eq!((text(&ended["Status"]), to.join("large").metadata().unwrap().ino()), ("complete", inode), "{ended:#}");
            assert!((2048 * MIB..2148 * MIB).contains(&ended["TransferredBytes"].as_u64().unwrap()), "{ended:#}");
            shell(world, &from, &format!("cmp large {}/large", to.display()));
            for (agent, before) in [&server, &source, &target].into_iter().zip(before) {
                let growth = peak_memory_kib(agent).saturating_sub(before);
                eprintln!("{} grew by {growth} KiB", agent.name());
                assert!(growth < 64 << 10, "{} grew by {growth} KiB", agent.name());
            }
        });
    }
}
