//! Tests for the `config` of image tasks.
#![allow(clippy::unwrap_used)]

use super::*;
use serde_json::json;

fn config(value: Value) -> Result<Config, String> {
    let fields = value.as_object().unwrap().iter().map(|(k, v)| (k.clone(), v.clone())).collect();
    Config::read(&fields, &TaskEnv::default())
}

#[test]
fn fields_are_read() {
    let parsed = config(json!({
        "image": "x", "command": "", "args": ["a"], "entrypoint": ["e"], "work_dir": "w", "readonly_rootfs": true, "shm_size": "1g",
        "ulimit": [{ "nofile": "1:2" }], "sysctl": { "net.core.somaxconn": "5" }, "auth": [{ "username": "u", "password": "p" }],
        "image_pull_timeout": "90s", "force_pull": true, "tmpfs": null,
    }))
    .unwrap();
    assert_eq!(
        (parsed.overrides.command, parsed.overrides.args, parsed.overrides.entrypoint),
        (None, Some(vec!["a".to_owned()]), Some(vec!["e".to_owned()]))
    );
    assert_eq!((parsed.shm_bytes, parsed.pull_timeout, parsed.force_pull), (Some(1 << 30), Some(Duration::from_secs(90)), true));
    assert_eq!(parsed.credentials, Some(Credentials { username: "u".to_owned(), password: "p".to_owned() }));
    assert_eq!(parsed.confinement.ulimits.len(), 1);
    for (bad, expected) in [
        (json!({ "shm_size": "64x" }), "config: shm_size: it must be"),
        (json!({ "image_pull_timeout": "soon" }), "config: image_pull_timeout: "),
        (json!({ "auth": { "token": "x" } }), "not supported yet: token"),
        (json!({ "socket": "x" }), "config: socket: not supported yet"),
    ] {
        assert!(config(bad).unwrap_err().contains(expected), "{expected}");
    }
    assert_eq!(config(json!({ "auth": [] })).unwrap().credentials, None);
    let pull_from = |server: &str| {
        let parsed = config(json!({ "image": "example.com/x", "auth": { "server_address": server } })).unwrap();
        parsed.pull_request(&"a".into(), "t").map(|pull| pull.source.to_string())
    };
    assert!(pull_from("example.com").is_ok() && pull_from("https://example.com/v1/").is_ok());
    assert!(pull_from("other.com").unwrap_err().contains("the image's registry is \"example.com\""));
}

#[test]
fn sizes_use_binary_units() {
    let parse = |text: &str| size(&json!(text));
    assert_eq!(
        (parse("5"), parse("5b"), parse("5k"), parse("5 M"), parse("5gb"), size(&json!(7))),
        (Some(5), Some(5), Some(5 << 10), None, Some(5 << 30), Some(7))
    );
    assert_eq!((parse(""), parse("m"), parse("5mm"), parse("99999999999g"), size(&json!(-1))), (None, None, None, None, None));
}

#[test]
fn path_comes_from_the_image_unless_the_job_sets_it() {
    let image = ImageConfig {
        env: [("PATH", "/image"), ("A", "image")].map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
        ..ImageConfig::default()
    };
    let task = |path: &str| {
        let mut env = TaskEnv::default();
        env.extend([("PATH", path), ("A", "task")].map(|(k, v)| (k.to_owned(), v.to_owned())));
        env
    };
    let path = |env: BTreeMap<String, String>| (env.get("PATH").cloned().unwrap(), env.get("A").cloned().unwrap());
    assert_eq!(path(environment(&image, &task(spec::EXEC_PATH), false)), ("/image".to_owned(), "task".to_owned()));
    assert_eq!(path(environment(&image, &task(spec::EXEC_PATH), true)).0, spec::EXEC_PATH);
    assert_eq!(path(environment(&image, &task("/own"), false)).0, "/own");
    assert_eq!(path(environment(&ImageConfig::default(), &task(spec::EXEC_PATH), false)).0, spec::EXEC_PATH);
}

#[test]
fn tmpfs_hosts_and_stop_signal_follow_docker_syntax() {
    assert_eq!(tmpfs("/x").unwrap(), Tmpfs { destination: "/x".into(), bytes: None, mode: 0o1777 });
    assert_eq!(tmpfs("/x:size=2m,mode=700").unwrap(), Tmpfs { destination: "/x".into(), bytes: Some(2 << 20), mode: 0o700 });
    assert!(tmpfs("/x:suid").unwrap_err().contains("\"suid\"") && tmpfs("/x:size=0").is_err() && tmpfs("/x:mode=7777").is_err());
    let hosts = |extra: &[&str]| hosts(&extra.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>(), "192.0.2.7");
    assert_eq!(hosts(&["db:10.0.0.1", "six:[::1]", "up:host-gateway"]).unwrap().unwrap(), "10.0.0.1 db\n::1 six\n192.0.2.7 up\n");
    assert!(hosts(&["db"]).is_err() && hosts(&["a b:10.0.0.1"]).is_err());
    assert_eq!(hosts(&[]).unwrap(), None);
    let image = |signal: &str| ImageConfig { stop_signal: signal.to_owned(), ..ImageConfig::default() };
    let named = |name: &str| name.parse::<Signal>().unwrap();
    assert_eq!(stop_signal("SIGUSR1", &image("SIGQUIT")), named("SIGUSR1"));
    assert_eq!(stop_signal("", &image("SIGQUIT")), named("SIGQUIT"));
    assert_eq!(stop_signal("", &image("SIGODD")), named("SIGTERM"));
}

#[test]
fn volumes_stay_inside_the_task_directories() {
    let paths = NodePaths::new(Path::new("/d"));
    let alloc = Allocation { id: "a".to_owned().into(), ..Allocation::default() };
    let volume = |text: &str, host_paths| {
        let config = Config { volumes: vec![text.to_owned()], ..Config::default() };
        config.binds(&paths, &alloc, "t", host_paths).map(|mut b| b.remove(0))
    };
    let local = volume("local/x/y:/in:ro", false).unwrap();
    assert_eq!((local.source.clone(), local.below.clone(), local.read_only), ("x/y".into(), Some("/d/alloc/a/t/local".into()), true));
    assert_eq!(volume("local/x/y:/in:Z,ro", false).unwrap(), local);
    assert_eq!(volume("./alloc/data:/in", false).unwrap().below, Some("/d/alloc/a/alloc".into()));
    assert_eq!(volume("/srv:/in", true).unwrap().below, None);
    assert!(volume("/srv:/in", false).unwrap_err().contains("client.images.host_paths"));
    let mount_block = |source: &str, host_paths| {
        let mount = BindMount::parse(&format!("{source}:/in:ro")).unwrap();
        let config = Config { mounts: vec![MountBlock::Bind(mount)], ..Config::default() };
        config.binds(&paths, &alloc, "t", host_paths).map(|mut b| b.remove(0))
    };
    assert_eq!(mount_block("local/x/y", false).unwrap(), local, "the same bind as a mount block");
    assert!(mount_block("/srv", false).unwrap_err().starts_with("config: mount: /srv is a path of the host"));
    assert_eq!(volume("./conf/x:/in", false).unwrap().below, Some("/d/alloc/a/t".into()));
    let host = volume("/srv:/in:ro,rslave,noexec", true).unwrap();
    assert!(host.read_only && host.follows_node && host.no_exec && host.create && !mount_block("/srv", true).unwrap().create);
    for bad in
        ["../x:/in", "x/../private:/in", "./image:/in", ":/in", "x:/in:rshared", "local", "local/x:in", "local/x:/in:q", "private/x:/in"]
    {
        assert!(volume(bad, true).is_err(), "{bad}");
    }
}
