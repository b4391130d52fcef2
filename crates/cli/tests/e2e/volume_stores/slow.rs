//! Each store, both ends of the supported versions of restic, full disks, and backups and restores that are interrupted.

use super::{FILL, assert_no_staging, check_fidelity, describe, round_trip, set_backup};
use crate::{
    command::Running,
    full_disk::SmallDisk,
    integrations::programs::{isolated, retry, secret, serve, shell},
    sshd::Sshd,
    volume_backups::fixtures::Repository,
    world::{HOST, eventually, world},
};
use serde_json::json;
use std::{fs, os::unix::fs::PermissionsExt};

#[test]
fn restore_keeps_owners_modes_links_attributes_and_holes() {
    world(|world| drop(check_fidelity(world, world.agent("n1").with_debian_restic())));
}

#[test]
fn current_restic_keeps_the_same() {
    world(|world| {
        let version = check_fidelity(world, world.agent("n1"));
        assert!(version.as_str() >= "0.18", "this test needs restic 0.18 on PATH, not {version}");
    });
}

#[test]
fn minio_holds_backups_and_its_errors_show_no_secret() {
    isolated(|world| {
        shell(world, "mkdir certs; cp cert.pem certs/public.crt; cp key.pem certs/private.key");
        let server = serve(world, 9000, "MINIO_UPDATE=off MINIO_BROWSER=off minio server --certs-dir certs objects");
        retry(world, &format!("curl -fsS --cacert cert.pem https://{HOST}:9000/minio/health/cluster"));
        let keys = |key: &str| secret(world, "keys", &format!("AWS_ACCESS_KEY_ID=minioadmin\nAWS_SECRET_ACCESS_KEY={key}\n"));
        let block = json!({
            "repository": format!("s3:https://{HOST}:9000/backups/floe"),
            "password_file": Repository::uninitialized(world).password_file,
            "environment_file": keys("minioadmin"),
            "ca_file": world.dir().join("cert.pem"),
        });
        let agent = world.agent("n1").static_volume("data", &world.dir().join("data")).set(|c| c["backup"] = block).start();
        round_trip(world);
        assert!(world.dir().join("objects/backups/floe/config").exists());

        keys("incorrect-zebra");
        let error = world.floe(&["volume", "backup", "data"]).fails(1, &["is denied"]);
        assert!(!error.contains("zebra") && !agent.log().contains("zebra"), "{error}");
        keys("minioadmin");
        drop(server);
        world.floe(&["volume", "backup", "data"]).fails(1, &["is unreachable"]);
    });
}

#[test]
fn restore_continues_after_a_kill_at_each_phase() {
    world(|world| {
        let (repository, data) = (Repository::uninitialized(world), world.dir().join("data"));
        let server = world.agent("s").server_only().backs_up_to(&repository).start();
        let node = world.agent("a").client_of(&server).backs_up_to(&repository).static_volume("data", &data).start();
        shell(world, FILL);
        let original = describe(world, &data);
        world.floe(&["volume", "backup", "data"]).ok();
        shell(world, "cd data; echo changed >table; : >later; chmod 777 .");
        let restart = |point| {
            node.crash_at(point);
            node.launch();
        };
        node.terminate();
        restart(Some("restore: downloaded"));
        node.wait_ready();
        let restore = Running::start(world.command(&["volume", "restore", "-yes", "data"]));
        for next in [Some("restore: emptying"), Some("restore: filling"), Some("restore: swapped"), None] {
            assert_eq!(node.wait().code(), None, "the agent is killed");
            restart(next);
        }
        assert!(restore.wait().success(), "{}", restore.stdout());
        assert_eq!(describe(world, &data), original);
        assert_no_staging(world, &node);
    });
}

#[test]
fn backup_that_lacks_files_fails_and_is_never_restored() {
    world(|world| {
        let (repository, data) = (Repository::uninitialized(world), world.dir().join("data"));
        world.agent("n1").backs_up_to(&repository).static_volume("data", &data).start();
        let table = world.file("data/table", "complete");
        world.floe(&["volume", "backup", "data"]).ok();
        // Not even root can open a path of more than 4096 bytes.
        fs::write(&table, "incomplete").unwrap();
        shell(world, "cd data; mkdir -p $(for _ in $(seq 20); do printf '%0250d/' 0; done)");
        world.floe(&["volume", "backup", "data"]).fails(1, &["is incomplete", "file name too long"]);
        assert_eq!(world.floe(&["volume", "backups", "-json", "data"]).json().as_array().unwrap().len(), 1);
        world.floe(&["volume", "restore", "-yes", "data"]).ok();
        assert_eq!(shell(world, "ls data; cat data/table"), "table\ncomplete");
    });
}

#[test]
fn restic_follows_no_link_and_ends_with_its_agent() {
    world(|world| {
        let (repository, data) = (Repository::uninitialized(world), world.dir().join("data"));
        let server = world.agent("s").server_only().backs_up_to(&repository).start();
        let node = world.agent("a").client_of(&server).backs_up_to(&repository).static_volume("data", &data).start();
        // Reading this takes restic minutes.
        shell(world, "truncate -s 200G data/sparse; mkdir outside; ln -s \"$HOME/outside\" data/link");
        let _backup = Running::start(world.command(&["volume", "backup", "data"]));
        let reads_the_volume = |pid: &&str| {
            let open = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
            open.filter_map(|fd| fs::read_link(fd.path()).ok()).any(|path| path.ends_with("volume/sparse"))
        };
        let children = format!("pgrep -P {} || true", node.pid());
        let pid = eventually("restic reads the volume", || shell(world, &children).lines().find(reads_the_volume).map(str::to_owned));
        let error = fs::metadata(format!("/proc/{pid}/cwd/volume/link/.")).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(nix::errno::Errno::ELOOP as i32));

        node.kill();
        eventually("restic exits", || fs::read_link(format!("/proc/{pid}/cwd")).is_err().then_some(()));
        let locks = repository.path.join("locks");
        eventually("no lock is left", || fs::read_dir(&locks).unwrap().next().is_none().then_some(()));
    });
}

#[test]
fn sftp_needs_the_right_keys_and_password() {
    world(|world| {
        let sshd = Sshd::start_with(world, "box", "Subsystem sftp internal-sftp");
        let (repository, ssh) = (Repository::uninitialized(world), world.dir().join("ssh"));
        let block = json!({
            "repository": format!("sftp://root@{HOST}:{}/{}", sshd.port(), repository.path.display()),
            "password_file": repository.password_file,
            "ssh_key_file": ssh.join("user"),
            "known_hosts_file": ssh.join("known_hosts"),
        });
        let agent = world.agent("n1").static_volume("data", &world.dir().join("data")).set(|c| c["backup"] = block).start();
        round_trip(world);
        assert!(sshd.logins() > 0 && repository.path.join("config").exists());

        let backup = || world.floe(&["volume", "backup", "data"]);
        fs::write(&repository.password_file, "incorrect zebra").unwrap();
        assert!(!backup().fails(1, &["wrong password", "backup.password_file"]).contains("zebra"));
        fs::set_permissions(&repository.password_file, fs::Permissions::from_mode(0o644)).unwrap();
        backup().fails(1, &["backup.password_file", "chmod 0640"]);
        secret(world, "restic.password", "correct horse\n");
        set_backup(world, &agent, "known_hosts_file", json!(world.file("no_hosts", "")));
        backup().fails(1, &["is denied", "Host key verification failed"]);
        drop(sshd);
        backup().fails(1, &["is unreachable", "Connection refused"]);
    });
}

#[test]
fn full_repository_and_full_target_are_named_and_lose_nothing() {
    world(|world| {
        let [store, disk] = ["store", "disk"].map(|name| SmallDisk::with_options(world, name, "size=16m"));
        let repository = Repository { path: store.0.join("repository"), ..Repository::uninitialized(world) };
        let agent = world.agent("n1").backs_up_to(&repository).static_volume("data", &disk.0.join("data")).start();
        let write = || shell(world, "head -c 3M /dev/urandom >disk/data/table; cksum disk/data/table");
        let saved = write();
        world.floe(&["volume", "backup", "data"]).ok();
        let current = write();
        store.leave_free(1 << 20);
        world.floe(&["volume", "backup", "data"]).fails(1, &["the backup repository", "is full"]);

        disk.leave_free(1 << 20);
        world.floe(&["volume", "restore", "-yes", "data"]).fails(1, &["the target disk is full", "needs 3 MiB"]);
        assert_eq!(shell(world, "cksum disk/data/table"), current);
        disk.clear();
        store.leave_free(0);
        world.floe(&["volume", "restore", "-yes", "data"]).ok();
        assert_eq!(shell(world, "cksum disk/data/table"), saved);
        assert_no_staging(world, &agent);
        agent.terminate();
        shell(world, "umount -l store disk");
    });
}

#[test]
fn file_is_restored_and_a_missing_or_empty_directory_is_not_backed_up() {
    world(|world| {
        let (repository, data, file) = (Repository::uninitialized(world), world.dir().join("data"), world.file("single", "rows"));
        let builder = world.agent("n1").backs_up_to(&repository).static_volume("data", &data);
        let agent = builder.set(|c| c["client"]["host_volume"]["single"] = json!({ "path": file })).start();
        world.floe(&["volume", "backup", "data"]).fails(1, &["is empty", "check that its disk is mounted"]);
        world.floe(&["volume", "backup", "-consistency", "snapshot", "single"]).fails(1, &["is not on btrfs or ZFS"]);
        shell(world, "chown 5:6 single; chmod 640 single");
        world.floe(&["volume", "backup", "single"]).ok();
        world.floe(&["volume", "restore", "-yes", "-to", "data", "single"]).fails(1, &["the backup is of a file"]);
        shell(world, "echo changed >single; chmod 666 single");
        world.floe(&["volume", "restore", "-yes", "single"]).ok();
        assert_eq!(shell(world, "stat -c '%u:%g %a' single; cat single"), "5:6 640\nrows");
        assert_no_staging(world, &agent);
        fs::remove_dir(&data).unwrap();
        world.floe(&["volume", "backup", "data"]).fails(1, &["\"data\""]);
        assert_eq!(
            repository.restic(world, &["snapshots", "--json", "--no-lock", "--tag", "floe-volume"]).json().as_array().unwrap().len(),
            1
        );
    });
}
