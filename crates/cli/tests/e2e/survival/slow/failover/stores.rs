//! Archives in the real MinIO and on the real OpenSSH.

use super::{
    data::{restorable_time, rfc3339},
    shop::{Shop, with_store},
};
use crate::{
    command::{Running, run},
    world::{World, eventually},
};
use serde_json::json;

/// The address of the third machine, which also runs the store.
const STORE: &str = "10.77.0.3";

fn sh(world: &World, line: &str) -> crate::command::Outcome {
    let mut command = world.program("sh", &["-ec", line]);
    command.current_dir(world.dir());
    run(command)
}

fn goes_back_to_a_time(shop: &Shop<'_>) {
    shop.declare(r#"backup = { database = "postgres"; archive = true; };"#, "patroni17", "db");
    shop.sh("floe deploy").ok();
    shop.sql("", "INSERT INTO t VALUES ('before')");
    let time = restorable_time(shop);
    shop.sql("", "INSERT INTO t VALUES ('after')");
    shop.await_archive(time);
    shop.sh(&format!("floe volume restore -yes -at {} db", rfc3339(shop, time))).ok();
    assert_eq!(Vec::from_iter(shop.rows("")), ["before"]);
}

#[test]
fn an_archive_is_kept_in_s3() {
    let store = |world: &World| {
        let certificate = format!("-nodes -subj /CN=store -addext subjectAltName=IP:{STORE} -keyout tls/private.key -out tls/public.crt");
        sh(world, &format!("mkdir tls; openssl req -x509 -newkey rsa:2048 {certificate}")).ok();
        let keys =
            crate::notifications::receivers::secret_file(world, "s3.env", "AWS_ACCESS_KEY_ID=floe\nAWS_SECRET_ACCESS_KEY=for-tests\n");
        json!({ "repository": format!("s3:https://{STORE}:9000/archives/prod"), "environment_file": keys, "ca_file": world.dir().join("tls/public.crt") })
    };
    with_store(&[], store, |shop| {
        let mut minio =
            shop.world.program("minio", &["server", "--quiet", "--address", &format!("{STORE}:9000"), "--certs-dir", "tls", "archive"]);
        minio.current_dir(shop.world.dir()).envs([
            ("MINIO_ROOT_USER", "floe"),
            ("MINIO_ROOT_PASSWORD", "for-tests"),
            ("MINIO_UPDATE", "off"),
        ]);
        let host = shop.machines.all[2].host;
        let _minio = host.run(|| Running::start(minio));
        let signed = "--cacert tls/public.crt --aws-sigv4 aws:amz:us-east-1:s3 -u floe:for-tests -H x-amz-content-sha256:UNSIGNED-PAYLOAD";
        eventually("the bucket exists", || {
            host.run(|| sh(shop.world, &format!("curl -f {signed} -X PUT https://{STORE}:9000/archives"))).code.filter(|code| *code == 0)
        });
        goes_back_to_a_time(shop);
        sh(shop.world, "test -d archive/archives/prod/shop/db/backup").ok();
    });
}

/// Runs a test with OpenSSH's three kinds of host key, the NixOS module's file of known hosts, and the world's directory as the home.
fn on_sftp(path: impl FnOnce(&World) -> String + Send, test: impl FnOnce(&Shop<'_>) + Send) {
    let store = |world: &World| {
        let keys = "for kind in rsa ecdsa ed25519; do ssh-keygen -q -t $kind -N '' -f $kind; done; ssh-keygen -q -t ed25519 -N '' -f user";
        sh(world, &format!("{keys}; echo \"* $(cut -d' ' -f1,2 ed25519.pub)\" >known")).ok();
        let dir = world.dir();
        json!({ "repository": format!("sftp://root@{STORE}:2222/{}", path(world)), "ssh_key_file": dir.join("user"), "known_hosts_file": dir.join("known") })
    };
    with_store(&[], store, |shop| {
        let dir = shop.world.dir().display();
        let keys = ["rsa", "ecdsa", "ed25519"].map(|kind| format!("HostKey {dir}/{kind}\n")).concat();
        let settings = format!(
            "ListenAddress {STORE}:2222\n{keys}AuthorizedKeysFile {dir}/user.pub\nStrictModes no\nPidFile none\nSubsystem sftp internal-sftp -d {dir}\n"
        );
        let config = shop.world.file("sshd_config", settings);
        sh(shop.world, "mkdir -p /run/sshd").ok();
        let sshd = shop.world.program("/usr/sbin/sshd", &["-D", "-e", "-f", config.to_str().unwrap()]);
        let _sshd = shop.machines.all[2].host.run(|| Running::start(sshd));
        test(shop);
        sh(shop.world, "test -n \"$(ls archive/shop/db/backup)\"").ok();
    });
}

#[test]
fn an_archive_is_kept_on_sftp_below_the_home() {
    on_sftp(|_| "archive".to_owned(), goes_back_to_a_time);
}

#[test]
fn an_archive_on_sftp_stays_at_the_absolute_path_of_the_last_release() {
    let path = |world: &World| {
        sh(world, "mkdir -p archive/shop/db/backup").ok();
        format!("{}/archive", world.dir().strip_prefix("/").unwrap().display())
    };
    on_sftp(path, |shop| {
        shop.declare(super::shop::ARCHIVED, "patroni17", "db");
        shop.sh("floe deploy").ok();
        shop.await_archive(0.0);
        assert!(shop.sh("floe app remove -delete-data -yes shop").ok().contains("until you delete shop/db in the store"));
    });
}
