//! Tests of the agent's configuration.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing)]

use super::{super::reload::RELOADABLE, *};
use floe_control::snapshots::Schedule;
use floe_s3::CredentialFiles;
use floe_server::Target;
use serde_json::Value;
use std::os::unix::fs::PermissionsExt;

pub(super) fn load(files: &[(&str, &str)], edit: impl FnOnce(&mut AgentArgs)) -> anyhow::Result<AgentConfig> {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files {
        std::fs::write(dir.path().join(name), text).unwrap();
    }
    let mut args = AgentArgs::default();
    if !files.is_empty() {
        args.config.push(dir.path().to_owned());
    }
    edit(&mut args);
    AgentConfig::load(&args)
}

#[test]
fn files_are_merged_in_order_and_flags_win() {
    let hcl = "data_dir = \"/a\"\nserver { enabled = true }\nclient {\n enabled = true\n meta { rack = \"1\" }\n }\nplugin \"raw_exec\" {\n config { enabled = true }\n }";
    let json = r#"{"data_dir": "/b", "client": {"meta": {"zone": "x"}}, "server": {"heartbeat_grace": "3s"}}"#;
    let c = load(&[("1.hcl", hcl), ("2.json", json)], |a| a.dc = Some("dc9".to_owned())).unwrap();
    assert_eq!((c.data_dir.as_deref(), c.datacenter.as_str()), (Some(Path::new("/b")), "dc9"));
    assert_eq!(c.file.client.meta.len(), 2);
    assert!(c.raw_exec && c.server && c.client && c.shutdown_mode == ShutdownMode::KeepTasks);
    assert_eq!(c.heartbeat().grace, Nanos::from_secs(3));
}

#[test]
fn dev_mode_is_temporary_without_a_data_dir() {
    assert_eq!(load(&[], |a| a.dev = true).unwrap().shutdown_mode, ShutdownMode::StopTasks);
    let persistent = load(&[], |a| {
        a.dev = true;
        a.data_dir = Some("/x".into());
    })
    .unwrap();
    assert_eq!(persistent.shutdown_mode, ShutdownMode::KeepTasks);
}

#[test]
fn external_drivers_need_a_unique_name_and_a_socket() {
    let load = |client: &str| {
        let hcl = format!("data_dir = \"/a\"\nserver {{ enabled = true }}\nclient {{\n enabled = true\n{client}\n}}");
        load(&[("a.hcl", &hcl)], |_| {}).map(|c| c.external_drivers).map_err(|e| format!("{e:#}"))
    };
    let found = load("driver \"firecracker\" { socket = \"/run/fc.sock\" }").unwrap();
    assert_eq!((found[0].name.as_str(), found[0].socket.as_path()), ("firecracker", Path::new("/run/fc.sock")));
    for (block, expected) in [
        ("driver \"exec\" { socket = \"/a\" }", "this is the name of a built-in driver"),
        ("driver \"a.b\" { socket = \"/a\" }", "letters, digits"),
        ("driver \"a\" {}", "must be the absolute path of the socket"),
        ("driver \"a\" { socket = \"run/a\" }", "must be the absolute path of the socket"),
        ("driver \"a\" { sockte = \"/a\" }", "sockte"),
    ] {
        assert!(load(block).unwrap_err().contains(expected), "{block}");
    }
    let drivers = |n: usize| (0..n).map(|i| format!("driver \"d{i}\" {{ socket = \"/a\" }}\n")).collect::<String>();
    assert_eq!(load(&drivers(drivers::MAX_DRIVERS)).unwrap().len(), drivers::MAX_DRIVERS);
    assert!(load(&drivers(drivers::MAX_DRIVERS + 1)).unwrap_err().contains("at most 16"));
}

#[test]
fn artifact_settings_are_validated() {
    let load = |artifact: &str| {
        let hcl = format!("data_dir = \"/a\"\nserver {{ enabled = true }}\nclient {{\n enabled = true\n artifact {{\n{artifact}\n}}\n}}");
        load(&[("a.hcl", &hcl)], |_| {}).map(|c| c.artifacts).map_err(|e| format!("{e:#}"))
    };
    assert_eq!(load("").unwrap(), floe_client::ArtifactSettings::default());
    let found =
        load("http_max_size = \"5MB\"\ngit_timeout = \"5m\"\ndecompression_file_count_limit = 0\nfile_folders = [\"/srv//a/\"]").unwrap();
    assert_eq!((found.limits.http_max_size, found.limits.git_timeout.as_secs()), (5_000_000, 300));
    assert_eq!((found.limits.decompression_file_count_limit, found.file_dirs), (u64::MAX, vec!["/srv/a".into()]));
    assert!(load("http_max_size = \"much\"").unwrap_err().contains("such as \"100GB\""));
    assert!(load("http_read_timeout = \"0s\"").unwrap_err().contains("greater than zero"));
    assert!(load("file_folders = [\"srv\"]").unwrap_err().contains("absolute path"));
    let dirs = |count: usize| load(&format!("file_folders = {:?}", vec!["/srv"; count]));
    assert!(dirs(64).is_ok() && dirs(65).unwrap_err().contains("at most 64"));
}

#[test]
fn drain_on_shutdown_is_opt_in_with_a_bounded_deadline() {
    let load = |client: &str| {
        let hcl = format!("data_dir = \"/a\"\nserver {{ enabled = true }}\nclient {{\n enabled = true\n{client}\n}}");
        load(&[("a.hcl", &hcl)], |_| {}).map(|c| c.drain_on_shutdown()).map_err(|e| format!("{e:#}"))
    };
    let spec = |deadline, ignore_system_jobs| Some(DrainSpec { deadline, ignore_system_jobs });
    assert_eq!(load("").unwrap(), None);
    assert_eq!(load("drain_on_shutdown {}").unwrap(), spec(Nanos::from_mins(10), false));
    assert_eq!(load("drain_on_shutdown {\ndeadline = \"25m\"\nignore_system_jobs = true\n}").unwrap(), spec(Nanos::from_mins(25), true));
    assert_eq!(load("drain_on_shutdown {\nforce = true\n}").unwrap(), spec(Nanos(-1), false), "a forced drain does not wait");
    for invalid in ["0s", "-1s", "25m1s"] {
        let error = load(&format!("drain_on_shutdown {{\ndeadline = \"{invalid}\"\n}}")).unwrap_err();
        assert!(error.contains("at most 25m"), "{error}");
    }
}

#[test]
fn autopilot_settings_are_applied() {
    let load = |block: &str| {
        let hcl = format!("data_dir = \"/a\"\nserver {{ enabled = true }}\nautopilot {{\n{block}\n}}");
        load(&[("a.hcl", &hcl)], |_| {}).unwrap().autopilot()
    };
    let default = autopilot::Config::default();
    assert_eq!(load(""), default);
    let actual = load(
        "cleanup_dead_servers = false\nmin_quorum = 5\nmax_trailing_logs = 7\nlast_contact_threshold = \"2s\"\n\
         server_stabilization_time = \"3s\"\ndead_server_timeout = \"4m\"",
    );
    let expected = autopilot::Config {
        cleanup_dead_servers: false,
        min_quorum: 5,
        max_trailing_logs: 7,
        last_contact_threshold: Nanos::from_secs(2),
        server_stabilization_time: Nanos::from_secs(3),
        dead_after: Nanos::from_mins(4),
    };
    assert!(default.cleanup_dead_servers);
    assert_eq!(actual, expected);
}

#[test]
fn image_settings_are_validated() {
    let load = |images: &str| {
        let hcl = format!("data_dir = \"/a\"\nserver {{ enabled = true }}\nclient {{\n enabled = true\n images {{\n{images}\n}}\n}}");
        load(&[("a.hcl", &hcl)], |_| {}).map(|c| c.images).map_err(|e| format!("{e:#}"))
    };
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("password");
    std::fs::write(&file, "secret\n").unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
    let registry = |extra: &str| format!("registry \"example.com\" {{\n username = \"me\"\n password_file = {file:?}\n{extra}\n}}");
    let found = load(&format!(
        "gc_delay = \"5m\"\nmax_mb = 7\nhost_paths = true\nprivileged = true\nsources = []\n{}",
        registry("insecure = true")
    ))
    .unwrap();
    assert_eq!(
        (found.pulls.retention.delay.as_secs(), found.pulls.retention.max_bytes, found.host_paths, found.privileged),
        (300, 7 << 20, true, true)
    );
    let parsed = &found.pulls.registries["example.com"];
    assert_eq!(parsed.credentials.as_ref().map(|c| (c.username.as_str(), c.password.as_str())), Some(("me", "secret")));
    assert!(found.pulls.sources.is_empty() && parsed.plain_http == Some(true));
    assert!(load(&registry("mirrors = [\"ftp://x\"]")).unwrap_err().contains("mirror \"ftp://x\""));
    assert!(load("sources = [\"x\"]").unwrap_err().contains("absolute"));
    assert!(load("registry \"x.y\" { username = \"me\" }").unwrap_err().contains("both username and password_file"));
    assert!(load("registri = 1").unwrap_err().contains("registry"));
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o644)).unwrap();
    assert!(load(&registry("")).unwrap_err().contains("chmod 0600"));
}

#[test]
fn errors_describe_the_problem() {
    let error = |files: &[(&str, &str)]| format!("{:#}", load(files, |_| {}).unwrap_err());
    assert!(error(&[]).contains("neither server nor client is enabled"));
    assert!(error(&[("a.hcl", "server { enabled = true }")]).contains("data_dir is missing"));
    let base = "data_dir = \"/a\"\nserver { enabled = true }\n";
    assert!(error(&[("a.hcl", &format!("{base}tls {{ verify_https_client = true }}"))]).contains("not supported yet: tls"));
    assert!(error(&[("a.hcl", &format!("{base}datacentre = \"x\""))]).contains("did you mean datacenter"));
    assert!(error(&[("a.hcl", "server {")]).contains("a.hcl"));
    assert!(error(&[("a.hcl", &format!("{base}client {{ bridge_network_subnet = \"x\" }}"))]).contains("bridge_network_subnet"));
    assert!(error(&[("a.json", r#"{"server": {"enabled": "yes"}}"#)]).contains("server.enabled"));
}

#[test]
fn invalid_settings_are_rejected() {
    let error = |client: &str| {
        let text = format!("data_dir = \"/a\"\nserver {{ enabled = true }}\nclient {{\n{client}\n}}");
        format!("{:#}", load(&[("a.hcl", &text)], |_| {}).unwrap_err())
    };
    assert!(error("advertise_ip = \"here\"").contains("client.advertise_ip \"here\": is not an IP address"));
    assert!(error("reserved { reserved_ports = \"22,x\" }").contains("\"x\" is not a port"));
    assert!(error("memory_total_mb = 0").contains("memory_total_mb must be more than 0"));
    assert!(error("min_dynamic_port = 32001").contains("are not a valid range"));
    assert!(error("gc_disk_usage_threshold = 101").contains("use 0 to 100 percent"));
    assert!(error("max_kill_timeout = \"0s\"").contains("use more than 0s"));
    assert!(error("chroot_env = { \"/etc\" = \"/etc/\" }").contains("contains the machine's keys"));
    assert!(error("chroot_env = { \"/srv\" = \"/tmp\" }").contains("has its own \"/tmp\""));
    assert!(error("chroot_env = { \"usr\" = \"/usr\" }").contains("\"usr\" must be an absolute path"));
    assert!(error("cdi_spec_dirs = [\"cdi\"]").contains("\"cdi\" must be an absolute path"));
    assert!(error(&format!("cdi_spec_dirs = {:?}", vec!["/a"; check::MAX_CDI_DIRS + 1])).contains("names more than 8 directories"));
    let at_limit =
        format!("data_dir = \"/a\"\nserver {{ enabled = true }}\nclient {{\ncdi_spec_dirs = {:?}\n}}", vec!["/a"; check::MAX_CDI_DIRS]);
    load(&[("a.hcl", &at_limit)], |_| {}).unwrap();
    assert!(error("host_volume \"a\" {}").contains("\"a\": path is missing"));
    for path in ["data", "/", "/srv/../etc"] {
        assert!(error(&format!("host_volume \"a\" {{ path = {path:?} }}")).contains("must be an absolute path"), "{path}");
    }
    assert!(error(&format!("host_volume \"{}\" {{ path = \"/a\" }}", "x".repeat(129))).contains("1 to 128 bytes"));
    assert!(error("host_volume \"a\" {\n path = \"/a\"\n readonly = true\n }").contains("readonly"));
    assert!(error("host_volumes_dir = \"volumes\"").contains("client.host_volumes_dir \"volumes\" must be an absolute path"));
    assert!(error("host_volume_plugin_dir = \"/\"").contains("client.host_volume_plugin_dir \"/\" must be an absolute path"));
    assert!(error("host_volumes_dir = \"/a/client\"").contains("is reserved for the agent: use a directory outside data_dir"));
    let volumes = |n: usize| (0..n).map(|i| format!("host_volume \"v{i}\" {{ path = \"/a\" }}\n")).collect::<String>();
    assert!(error(&volumes(volumes::MAX_HOST_VOLUMES + 1)).contains("at most 1024"));
    let at_limit = format!("data_dir = \"/a\"\nserver {{ enabled = true }}\nclient {{\n{}\n}}", volumes(volumes::MAX_HOST_VOLUMES));
    assert_eq!(load(&[("a.hcl", &at_limit)], |_| {}).unwrap().host_volumes.len(), volumes::MAX_HOST_VOLUMES);
    let top_level_error = |text: &str| {
        let text = format!("data_dir = \"/a\"\nclient {{\n enabled = true\n servers = [\"a\"]\n}}\n{text}");
        format!("{:#}", load(&[("a.hcl", &text)], |_| {}).unwrap_err())
    };
    assert!(top_level_error("server { num_schedulers = 0 }").contains("nothing would be scheduled"));
    assert!(top_level_error("server { root_key_rotation_threshold = \"59m\" }").contains("too short: use at least 1h"));
    assert!(top_level_error("server { root_key_gc_threshold = \"-1s\" }").contains("root_key_gc_threshold"));
    assert!(top_level_error("server { raft_multiplier = 0 }").contains("use 1"));
    assert!(top_level_error("server { raft_multiplier = 11 }").contains("up to 10"));
    assert!(
        top_level_error("autopilot { last_contact_threshold = \"100ms\" }").contains("it must exceed the Raft heartbeat interval of 100ms")
    );
    assert!(
        top_level_error("server { raft_multiplier = 5 }\nautopilot { last_contact_threshold = \"200ms\" }").contains("interval of 500ms")
    );
    assert!(top_level_error("snapshot { retain = 3 }").contains("snapshot is for servers"));
    let snapshot = |text: &str| top_level_error(&format!("server {{ enabled = true }}\nsnapshot {{\n{text}\n}}"));
    assert!(snapshot("retain = 3").contains("snapshot.local_storage.path is missing"));
    let local = |text: &str| snapshot(&format!("local_storage {{ path = \"/x\" }}\n{text}"));
    assert!(local("retain = 0").contains("nothing would be kept"));
    assert!(local("interval = \"999ms\"").contains("too short"));
    assert!(local("prefix = \"a/b\"").contains("is not a valid file name prefix"));
    assert!(local("google_storage { bucket = \"x\" }").contains("not supported yet: snapshot.google_storage"));
    assert!(snapshot("local_storage { path = \"x\" }").contains("must be absolute"));
}

fn with_bucket(text: &str) -> anyhow::Result<AgentConfig> {
    let text = format!("data_dir = \"/a\"\nserver {{ enabled = true }}\nsnapshot {{\n aws_storage {{\n{text}\n}}\n}}");
    load(&[("a.hcl", &text)], |_| {})
}

#[test]
fn bucket_settings_are_applied() {
    let bucket = |text: &str| match with_bucket(text).unwrap().snapshots().unwrap().targets.remove(0) {
        Target::Bucket(bucket) => *bucket,
        other @ Target::Dir(_) => panic!("{other:?}"),
    };
    let amazon = bucket("s3_bucket = \"backups\"\ns3_region = \"eu-central-1\"\ncredentials_file = \"/k\"\ns3_key_prefix = \"floe\"");
    assert_eq!((amazon.endpoint.to_string().as_str(), amazon.path_style), ("https://s3.eu-central-1.amazonaws.com", false));
    assert_eq!((amazon.key_prefix.as_str(), amazon.credentials), ("floe/", CredentialFiles::Combined("/k".into())));
    let other = bucket(
        "s3_bucket = \"backups\"\ns3_region = \"fsn1\"\ns3_endpoint = \"https://fsn1.your-objectstorage.com\"\naccess_key_id_file = \"/i\"\n\
         secret_access_key_file = \"/s\"",
    );
    assert_eq!((other.endpoint.to_string().as_str(), other.path_style), ("https://fsn1.your-objectstorage.com", true));
    assert_eq!(other.credentials, CredentialFiles::Separate { access_key_id: "/i".into(), secret_access_key: "/s".into() });
}

#[test]
fn invalid_bucket_settings_are_rejected() {
    let good = [("s3_bucket", "backups"), ("s3_region", "fsn1"), ("credentials_file", "/k")];
    let error = |edit: &[(&str, &str)]| {
        let mut all: BTreeMap<&str, &str> = good.into();
        all.extend(edit.iter().copied());
        let text: String =
            all.iter().filter(|(_, value)| **value != "absent").map(|(key, value)| format!("{key} = \"{value}\"\n")).collect();
        format!("{:#}", with_bucket(&text).unwrap_err())
    };
    assert!(error(&[("s3_bucket", "absent")]).contains("s3_bucket is missing"));
    assert!(error(&[("s3_region", "absent")]).contains("s3_region is missing"));
    assert!(error(&[("s3_bucket", "A")]).contains("snapshot.aws_storage: \"A\" is not a valid bucket name"));
    assert!(error(&[("s3_endpoint", "http://10.0.0.1")]).contains("s3_endpoint: \"http://10.0.0.1\" is without TLS"));
    assert!(error(&[("credentials_file", "absent")]).contains("set either credentials_file"));
    assert!(error(&[("access_key_id_file", "/i")]).contains("set either credentials_file"));
    assert!(error(&[("credentials_file", "a/b")]).contains("start it with /"));
    assert!(error(&[("credentials_file", "s3")]).contains("LoadCredential=s3:FILE"));
    assert!(error(&[("ca_cert", "ca.pem")]).contains("ca_cert \"ca.pem\" must be absolute"));
    let inline = error(&[("secret_access_key", "hunter2")]);
    assert!(inline.contains("snapshot.aws_storage.secret_access_key_file") && !inline.contains("hunter2"), "{inline}");
    assert!(error(&[("access_key_id", "AKID")]).contains("snapshot.aws_storage.access_key_id_file"));
    assert!(error(&[("s3_kms_key", "x")]).contains("not supported yet: snapshot.aws_storage.s3_kms_key"));
}

#[test]
fn bootstrap_settings_are_validated() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("secret");
    let write = |text: &str, mode: u32| {
        std::fs::write(&file, text).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).unwrap();
    };
    let load = |expect: u16| {
        let text = format!(
            "data_dir = \"/a\"\nserver {{\n enabled = true\n bootstrap_expect = {expect}\n bootstrap_secret_file = \"{}\"\n}}",
            file.display()
        );
        load(&[("a.hcl", &text)], |_| {})
    };
    let error = |expect: u16| format!("{:#}", load(expect).unwrap_err());
    assert!(load(3).unwrap().bootstrap_secret.is_none(), "a server with an identity no longer needs the secret");
    write(&floe_pki::BootstrapSecret::generate().text(), 0o600);
    let (good, at_limit) = (load(2).unwrap(), load(7).unwrap());
    assert!(good.bootstrap_secret.is_some() && (good.bootstrap_expect, at_limit.bootstrap_expect) == (2, 7));
    assert!(error(0).contains("server.bootstrap_expect is 0: use 1 to 7"));
    assert!(error(8).contains("at most 7 servers"));
    assert!(error(1).contains("bootstrap_secret_file") && error(1).contains("bootstrap_expect to 2 or more"));
    let plain = "data_dir = \"/a\"\nserver {\n enabled = true\n bootstrap_expect = 2\n}\ntls {\n rpc = false\n}";
    assert!(super::tests::load(&[("a.hcl", plain)], |_| {}).unwrap_err().to_string().contains("needs TLS"));
    write("\n", 0o600);
    assert!(load(3).unwrap().bootstrap_secret.is_none(), "a systemd credential is empty if its source is gone");
    write("hunter2", 0o600);
    assert!(error(3).contains("this is not a bootstrap secret"), "{}", error(3));
    write(&floe_pki::BootstrapSecret::generate().text(), 0o640);
    assert!(error(3).contains("chmod 0600"));
}

#[test]
fn example_lists_every_setting_with_its_default() {
    const EXAMPLE: &str = include_str!("../../../../examples/agent.hcl");
    for key in keys(&serde_json::to_value(ConfigFile::default()).unwrap()) {
        assert!(EXAMPLE.lines().any(|l| l.trim_start_matches(['#', ' ']).starts_with(&key)), "examples/agent.hcl does not have {key}");
    }
    load(&[("agent.hcl", EXAMPLE)], |_| {}).unwrap();
    let is_setting = |l: &str| l.starts_with(|c: char| c.is_ascii_lowercase()) && (l.contains(" = ") || l.ends_with('{')) || l == "}";
    let uncommented: Vec<&str> = EXAMPLE.lines().map(|l| l.trim_start_matches(['#', ' '])).filter(|l| is_setting(l)).collect();
    let uncommented = load(&[("agent.hcl", &uncommented.join("\n").replace("\"the host's name\"", "\"\""))], |_| {}).unwrap();
    assert_eq!((uncommented.heartbeat(), uncommented.gc_thresholds()), (Timing::default(), Thresholds::default()));
    assert_eq!(uncommented.snapshots().map(|s| s.schedule), Some(Schedule::default()));
    assert_eq!((uncommented.network, uncommented.raw_exec), (NetworkConfig::default(), false));
    assert_eq!(
        (uncommented.images.pulls.retention, uncommented.images.host_paths, uncommented.images.privileged),
        (floe_client::PullSettings::default().retention, false, false)
    );
    assert_eq!(uncommented.images.pulls.sources, floe_client::PullSettings::default().sources);
    assert_eq!((uncommented.http_port, uncommented.rpc_port), (floe_api::HTTP_PORT, floe_api::RPC_PORT));
}

#[test]
fn explicit_gc_thresholds_turn_off_the_default_retention_of_failures() {
    let period = |keys: &str| {
        let text = format!("data_dir = \"/var/lib/floe\"\nserver {{\nenabled = true\n{keys}\n}}");
        load(&[("agent.hcl", &text)], |_| {}).unwrap().gc_thresholds().failed_allocs
    };
    assert_eq!(period("node_gc_threshold = \"1h\""), Nanos::from_hours(168));
    assert_eq!(period("failed_alloc_gc_threshold = \"0s\""), Nanos::ZERO);
    for key in ["eval", "batch_eval", "job"] {
        assert_eq!(period(&format!("{key}_gc_threshold = \"1h\"")), Nanos::ZERO);
        assert_eq!(period(&format!("{key}_gc_threshold = \"1h\"\nfailed_alloc_gc_threshold = \"2h\"")), Nanos::from_hours(2));
    }
}

/// The NixOS modules keep a copy of the agent's keys, so that they reject at evaluation time what the agent would reject on the machine.
#[test]
fn the_nixos_modules_know_the_same_keys() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../modules/keys.json");
    let list: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let known = serde_json::to_value(ConfigFile::default()).unwrap();
    let mut known: Vec<&String> = known.as_object().unwrap().keys().collect();
    known.sort();
    let keys = |is_refused| {
        nomad::rules().filter(|rule| rule.is_refused == is_refused).map(|rule| rule.key).collect::<std::collections::BTreeSet<_>>()
    };
    let current = serde_json::json!({ "known": known, "ignored": keys(false), "notYet": keys(true), "reloadable": RELOADABLE });
    if std::env::var_os("ACCEPT").is_some() {
        return std::fs::write(path, format!("{current:#}\n")).unwrap();
    }
    assert_eq!(list, current, "modules/keys.json is stale: run this test with ACCEPT=1");
}

/// Returns every key of a document, recursively.
pub(super) fn keys(value: &Value) -> Vec<String> {
    let Value::Object(map) = value else { return Vec::new() };
    map.iter().flat_map(|(key, value)| std::iter::once(key.clone()).chain(keys(value))).collect()
}
