//! `floe cluster init`, `secrets` and `jobs`, and the checks that `apply` runs before it contacts a host. nixos-tests covers the rest of
//! `apply`.

use crate::{
    command::{Outcome, run},
    world::{World, world},
};
use serde_json::json;
use std::{fs, os::unix::fs::PermissionsExt, path::Path};

const KEY: &str = r#"ssh-ed25519 AAAAC3Nza me "${x}"@home"#;

/// Runs `floe cluster` in the test's directory, which is also the home directory.
fn cluster(world: &World, args: &[&str]) -> Outcome {
    let mut command = world.command(&[&["cluster"], args].concat());
    command.current_dir(world.dir()).env("HOME", world.dir());
    run(command)
}

fn init(world: &World, args: &[&str]) -> Outcome {
    cluster(world, &[&["init", "-floe", "git+file:///src/floe"], args].concat())
}

fn read(world: &World, path: &str) -> String {
    fs::read_to_string(world.dir().join(path)).unwrap()
}

fn file_names(dir: &Path) -> Vec<String> {
    let mut file_names: Vec<String> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    file_names.sort();
    file_names
}

/// The scenario `install` covers `add` and `apply`, which need machines. Here they only have to accept their arguments.
#[test]
fn install_guide_creates_a_flake_with_backups() {
    const GUIDE: &str = include_str!("../../../../docs/guide/install.md");
    world(|world| {
        world.file(".ssh/id_ed25519.pub", KEY);
        let page = GUIDE.replace("~/", "").replace("\"git+file://$PWD\"", "git+file:///src/floe");
        for line in page.lines().filter_map(|line| line.strip_prefix("    floe cluster ")) {
            let mut args: Vec<&str> = line.split(' ').collect();
            if args[0] != "init" {
                args.push("-help");
            }
            cluster(world, &args).ok();
        }
        let backup = GUIDE.lines().find(|line| line.starts_with("backup.repository")).unwrap();
        let inventory = read(world, "cluster/hosts.nix").replace("cluster = {", &format!("cluster = {{ {backup}"));
        world.file("cluster/hosts.nix", inventory);
        world.file(".floe-secrets/cluster/backup-credentials", "AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\n");
        cluster(world, &["secrets", "cluster"]).ok();
        assert!(world.dir().join(".floe-secrets/cluster/backup-password").exists());
    });
}

#[test]
fn init_writes_the_whole_template_and_keeps_the_secrets_outside() {
    world(|world| {
        init(world, &["default"]).fails(1, &["found no SSH public key"]);
        let private = world.file(".ssh/id_ed25519", "-----BEGIN OPENSSH PRIVATE KEY-----\n");
        init(world, &["default", "-ssh-key", private.to_str().unwrap()]).fails(1, &["is not an SSH public key"]);
        world.file(".ssh/id_ed25519.pub", KEY);
        init(world, &["My Cluster"]).fails(1, &["is not a cluster name"]);
        init(world, &["default", "-secrets-dir", "other/../default/secrets"]).fails(1, &["is inside the flake"]);
        assert!(!world.dir().join("default").exists());
        for template in ["default", "hetzner"] {
            init(world, &[template, "-template", template]).ok();
            assert_eq!(
                file_names(&world.dir().join(template)),
                file_names(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../templates").join(template))
            );
            assert!(cluster(world, &["check", template]).ok().contains(&format!("cluster {template}")));
            assert!(read(world, &format!("{template}/flake.nix")).contains(r#"floe.url = "git+file:///src/floe";"#));
        }
        assert!(read(world, "default/hosts.nix").contains(r#""ssh-ed25519 AAAAC3Nza me \"\${x}\"@home""#));
        let secrets = world.dir().join(".floe-secrets/default");
        assert_eq!(file_names(&secrets), ["bootstrap-secret", "keyring-key", "one.host-secret", "three.host-secret", "two.host-secret"]);
        assert_eq!(
            [&secrets, &secrets.join("keyring-key")].map(|path| fs::metadata(path).unwrap().permissions().mode() & 0o777),
            [0o700, 0o600]
        );
        let example = read(world, "default/hosts.nix").replace("# notifications", "notifications").replace("# backup =", "backup =");
        let example = example.replace("# variables", "variables").replace("#   ", "").replace("# };", "};");
        world.file("default/hosts.nix", &example);
        cluster(world, &["check", "default"]).ok();
        cluster(world, &["secrets", "default"])
            .fails(1, &["backup-ssh-key.pub to the authorized keys", "example-token, which does not exist"]);
        for (text, error) in [("\n".to_owned(), "which is empty"), ("x".repeat(70_000), "example-token")] {
            world.file(".floe-secrets/default/example-token", text);
            cluster(world, &["secrets", "default"]).fails(1, &[error]);
        }
        world.file(".floe-secrets/default/example-token", "a token");
        assert!(read(world, ".floe-secrets/default/backup-ssh-key.pub").starts_with("ssh-ed25519 "));
        let password = read(world, ".floe-secrets/default/backup-password");
        assert!(password.len() > 40 && cluster(world, &["secrets", "default"]).ok().contains("All secrets exist"));
        let leak = world.file("default/notes", &password);
        cluster(world, &["secrets", "default"]).fails(1, &["notes contains an unencrypted secret"]);
        fs::remove_file(leak).unwrap();
        world.file("default/hosts.nix", example.replace("\"slack\"", "\"teams\""));
        cluster(world, &["check", "default"]).fails(1, &["cluster.notifications.webhook.chat.format: must be one of json, slack, ntfy"]);
        init(world, &["default"]).fails(1, &["flake.nix already exists"]);
        init(world, &["second", "-name", "default"]).fails(1, &["has the secrets of another cluster"]);
    });
}

#[test]
fn apply_rejects_a_plaintext_secret_before_running_nix_or_ssh() {
    world(|world| {
        world.file(".ssh/id_ed25519.pub", KEY);
        init(world, &["site"]).ok();
        let assert_apply_fails = |args: &[&str], message: &str| {
            let mut command = world.command(&[&["cluster", "apply", "site"], args].concat());
            command.current_dir(world.dir()).env("HOME", world.dir()).env("PATH", "/nonexistent");
            run(command).fails(1, &[message]);
        };
        for name in ["keyring-key", "bootstrap-secret", "one.host-secret"] {
            let copy =
                world.file("site/notes/x.nix", format!("{{ a = \"{}\"; }}", read(world, &format!(".floe-secrets/site/{name}")).trim()));
            assert_apply_fails(&[], "notes/x.nix contains an unencrypted secret");
            fs::remove_file(copy).unwrap();
        }
        assert_apply_fails(&["-secrets-dir", "site/secrets"], "is inside the flake");
        assert_apply_fails(&["-skip", "four"], "-skip four: the inventory has no such host");
        assert_apply_fails(&["-timeout", "5s"], "-timeout must be longer than -min-healthy-time");
        world.file("site/hosts.nix", include_str!("../../../../templates/default/hosts.nix"));
        assert_apply_fails(&[], "would lock you out");
    });
}

#[test]
fn each_host_can_decrypt_only_its_own_secrets() {
    world(|world| {
        world.file(".ssh/id_ed25519.pub", KEY);
        init(world, &["site", "-secrets", "agenix"]).ok();
        assert!(read(world, "site/flake.nix").contains("agenix.nixosModules.default ./common.nix"));
        cluster(world, &["secrets", "site"]).fails(1, &["hosts.one.recipient: is missing"]);
        let key = |name: &str| world.dir().join(name).to_str().unwrap().to_owned();
        let host = |name: &str, role: &str, number: u8| {
            run(world.program("age-keygen", &["-o", &key(name)])).ok();
            let recipient = run(world.program("age-keygen", &["-y", &key(name)])).ok();
            format!("{name} = {{ role = \"{role}\"; address = \"10.0.0.{number}\"; recipient = \"{}\"; }};", recipient.trim())
        };
        let hosts = host("s", "server", 1) + &host("w", "client", 2);
        world.file("site/hosts.nix", format!("{{ cluster = {{ name = \"site\"; secrets = \"agenix\"; }}; hosts = {{ {hosts} }}; }}"));
        cluster(world, &["secrets", "site"]).ok();
        let decrypt =
            |host: &str, file: &str| run(world.program("age", &["-d", "-i", &key(host), &key(&format!("site/secrets/{file}.age"))]));
        assert_eq!(file_names(&world.dir().join("site/secrets/w")), ["encrypted-for", "host-secret.age"]);
        assert_eq!(decrypt("s", "s/keyring-key").ok(), read(world, ".floe-secrets/site/keyring-key"));
        decrypt("w", "s/keyring-key").fails(1, &["no identity matched"]);
        let first = decrypt("w", "w/host-secret").ok();
        assert!(cluster(world, &["secrets", "site"]).ok().contains("All secrets exist"));
        cluster(world, &["secrets", "site", "-renew", "w"]).ok();
        assert_ne!(decrypt("w", "w/host-secret").ok(), first);

        let pool = r#"pools.p = { max = 1; serverTypes = [ "cx33" ]; locations = [ "fsn1" ]; network = 1; image = 2; }; hosts ="#;
        world.file("site/hosts.nix", read(world, "site/hosts.nix").replace("hosts =", pool));
        cluster(world, &["secrets", "site"]).fails(1, &["hcloud-token, which does not exist: put a Hetzner Cloud API token"]);
        world.file(".floe-secrets/site/hcloud-token", "a-token");
        cluster(world, &["secrets", "site"]).ok();
        assert_eq!(decrypt("s", "s/hcloud-token").ok(), "a-token");
        assert_eq!(file_names(&world.dir().join("site/secrets/w")), ["encrypted-for", "host-secret.age"]);

        let notifications = r#"notifications = { webhook.chat.urlFile = "chat-url"; heartbeat.urlFile = "/run/keys/own"; }; secrets ="#;
        world.file("site/hosts.nix", read(world, "site/hosts.nix").replace("secrets =", notifications));
        cluster(world, &["secrets", "site"]).fails(1, &["chat-url, which does not exist: put the URL, token or password"]);
        world.file(".floe-secrets/site/chat-url", "a-url");
        cluster(world, &["secrets", "site"]).ok();
        assert_eq!(decrypt("s", "s/notify-chat-url").ok(), "a-url");
        assert_eq!(file_names(&world.dir().join("site/secrets/w")), ["encrypted-for", "host-secret.age"]);

        let backup = r#"backup = { repository = "rest:https://backup.example.com/"; clientCredentials = true; }; secrets ="#;
        world.file("site/hosts.nix", read(world, "site/hosts.nix").replace("secrets =", backup));
        cluster(world, &["secrets", "site"]).fails(1, &["backup-credentials, which does not exist: put NAME=value lines there"]);
        world.file(".floe-secrets/site/backup-credentials", "of servers");
        world.file(".floe-secrets/site/backup-client-credentials", "of clients");
        cluster(world, &["secrets", "site"]).ok();
        let of_client = ["backup-client-credentials.age", "backup-password.age", "encrypted-for", "host-secret.age"];
        assert_eq!(file_names(&world.dir().join("site/secrets/w")), of_client);
        assert_eq!(decrypt("s", "s/backup-credentials").ok(), "of servers");
        assert_eq!(decrypt("w", "w/backup-password").ok(), read(world, ".floe-secrets/site/backup-password"));

        world.file("site/hosts.nix", read(world, "site/hosts.nix").replace("w = {", r#"w = { extraSecrets = [ "own" ];"#));
        cluster(world, &["secrets", "site"]).fails(1, &["own, which does not exist: put the secret there"]);
        world.file(".floe-secrets/site/own", "a secret of the operator");
        cluster(world, &["secrets", "site"]).ok();
        assert_eq!(decrypt("w", "w/extra-own").ok(), "a secret of the operator");
        assert!(!world.dir().join("site/secrets/s/extra-own.age").exists());

        let variables = r#"variables.a = { P.generate = true; M.file = "mail"; }; secrets ="#;
        world.file("site/hosts.nix", read(world, "site/hosts.nix").replacen("secrets =", variables, 1));
        world.file(".floe-secrets/site/mail", "first");
        cluster(world, &["secrets", "site"]).ok();
        let generated = read(world, ".floe-secrets/site/default.a.P");
        // A second operator's directory may lack the generated value.
        fs::remove_file(world.dir().join(".floe-secrets/site/default.a.P")).unwrap();
        world.file(".floe-secrets/site/mail", "second");
        assert_eq!(cluster(world, &["secrets", "site"]).ok().lines().count(), 1);
        assert_eq!(["mail", "default.a.P"].map(|name| decrypt("s", &format!("s/variable-{name}")).ok()), ["second", &generated]);
        assert!(file_names(&world.dir().join("site/secrets/w")).iter().all(|name| !name.starts_with("variable")));
        assert!(cluster(world, &["secrets", "site"]).ok().contains("All secrets exist"));

        let leak = world.file("site/notes", "a secret of the operator");
        cluster(world, &["secrets", "site"]).fails(1, &["notes contains an unencrypted secret"]);
        fs::remove_file(leak).unwrap();

        fs::remove_file(world.dir().join(".floe-secrets/site/backup-password")).unwrap();
        cluster(world, &["secrets", "site", "-renew", "w"]).fails(1, &["backup-password, which does not exist: restore it"]);
        fs::remove_dir_all(world.dir().join(".floe-secrets")).unwrap();
        cluster(world, &["secrets", "site"]).fails(1, &["bootstrap-secret, which does not exist"]);
    });
}

#[test]
fn regions_of_one_flake_share_a_secret_and_are_applied_in_order() {
    world(|world| {
        let example = include_str!("../../../../hosts/regions/hosts.nix");
        world.file("site/flake.nix", "{ }");
        world.file("site/hosts.nix", example);
        assert!(cluster(world, &["check", "site"]).ok().contains("Region hel, federated with fsn"));
        let plans = cluster(world, &["plan", "-fresh", "-json", "site"]).json();
        assert_eq!([&plans["Regions"][0]["Region"], &plans["Regions"][1]["Servers"]], [&json!("fsn"), &json!(["hel-1"])]);
        assert!(!cluster(world, &["plan", "-fresh", "-region", "hel", "site"]).ok().contains("fsn-1"));

        cluster(world, &["secrets", "site", "-secrets-dir", "keys"]).ok();
        let secret = read(world, "keys/shop-fsn/federation.fsn.hel");
        assert!(secret.len() > 40 && secret == read(world, "keys/shop-hel/federation.fsn.hel"));
        assert_ne!(read(world, "keys/shop-fsn/bootstrap-secret"), read(world, "keys/shop-hel/bootstrap-secret"));
        let leak = world.file("site/notes", &secret);
        cluster(world, &["secrets", "site", "-secrets-dir", "keys"]).fails(1, &["notes contains an unencrypted secret"]);
        fs::remove_file(leak).unwrap();
        world.file("keys/shop-hel/federation.fsn.hel", "another secret, which is not in the flake");
        cluster(world, &["secrets", "site", "-secrets-dir", "keys"]).fails(1, &["region fsn", "the link to hel needs one secret"]);

        // Without ssh on PATH, the first region fails before any host is contacted.
        let assert_apply_fails = |args: &[&str], message: &str| {
            let mut command = world.command(&[&["cluster", "apply", "site"], args].concat());
            command.current_dir(world.dir()).env("HOME", world.dir()).env("PATH", "/nonexistent");
            run(command).fails(1, &[message]);
        };
        assert_apply_fails(&["-region", "ash"], "-region ash: the inventory has no such region, only fsn, hel");
        assert_apply_fails(&["-region", "hel", "-skip", "fsn-1"], "-skip fsn-1: region hel has no such host");
        assert_apply_fails(&["-skip", "hel-2"], "region fsn (stopped before hel)");
        world.file("site/hosts.nix", example.replace("authoritativeRegion = \"fsn\"", "authoritativeRegion = \"hel\""));
        assert_apply_fails(&[], "region hel (stopped before fsn)");

        // A link to another flake's region needs a secret from the operator, which only servers receive.
        let key = world.dir().join("age-key").to_str().unwrap().to_owned();
        run(world.program("age-keygen", &["-o", &key])).ok();
        let recipient = run(world.program("age-keygen", &["-y", &key])).ok();
        let host =
            |role: &str, n: u8| format!(r#"{role} = {{ role = "{role}"; address = "10.0.0.{n}"; recipient = "{}"; }};"#, recipient.trim());
        let settings = r#"name = "own"; region = "ash"; secrets = "agenix"; federation.peers.fsn.addresses = [ "192.0.2.1" ];"#;
        world.file(
            "site/hosts.nix",
            format!("{{ cluster = {{ {settings} }}; hosts = {{ {} {} }}; }}", host("server", 1), host("client", 2)),
        );
        cluster(world, &["secrets", "site"]).fails(1, &["federation.ash.fsn, which does not exist: copy it from the other region"]);
        world.file(".floe-secrets/own/federation.ash.fsn", &secret);
        cluster(world, &["secrets", "site"]).ok();
        let encrypted = world.dir().join("site/secrets/server/federation.ash.fsn.age");
        assert_eq!(run(world.program("age", &["-d", "-i", &key, encrypted.to_str().unwrap()])).ok(), secret);
        assert_eq!(file_names(&world.dir().join("site/secrets/client")), ["encrypted-for", "host-secret.age"]);
    });
}

#[test]
fn older_jobs_do_not_replace_newer_ones_and_doctor_reports_problems() {
    world(|world| {
        let key = world.dir().join("kek");
        world.floe(&["server", "keyring-key", "-out", key.to_str().unwrap()]).ok();
        let doctor = || world.floe(&["doctor"]);
        assert!(doctor().code == Some(2) && doctor().stdout.contains("Fix: see systemctl status floe"));
        let agent = world.agent("n1").server_only().set(|c| c["keyring"] = json!({ "file": { "path": key } })).start();
        let submit = |priority: u64, flags: &[&str]| {
            let group = json!({ "g": { "count": 0, "task": { "t": { "driver": "exec", "config": { "command": "true" } } } } });
            world.file("jobs/a.json", json!({ "job": { "a": { "priority": priority, "group": group } } }).to_string());
            cluster(world, &[&["jobs", "-owner", "cluster.site", "-wait", "1m", "jobs"], flags].concat()).ok();
            agent.api().get("/v1/job/a")["Priority"].as_u64().unwrap()
        };
        assert_eq!([submit(10, &[]), submit(20, &[]), submit(10, &[]), submit(10, &["-force"]), submit(20, &[])], [10, 20, 20, 10, 10]);
        let found = doctor();
        assert!(found.code == Some(2) && found.stdout.contains("snapshots: no snapshots are scheduled"), "{found:#?}");
        assert!(!found.stdout.contains("skipped") && !found.stdout.contains("agent:"), "{found:#?}");
    });
}
