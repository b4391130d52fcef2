//! Tasks, drivers and templates.

use super::{assert_valid, problems};
use crate::generate::job_with;
use floe_admission::rules::validate;
use floe_model::validate::{MAX_AMOUNT, SIGNALS};
use serde_json::{Value, json};

#[test]
fn validates_tasks() {
    let t = "group \"front\" -> task \"server\"";
    let check = |pointer: &'static str, value: Value, want: String| {
        let found = problems(&job_with(&[(pointer, value)]));
        assert_eq!(found, [want], "{pointer}");
    };
    check(
        "/TaskGroups/0/Tasks/0/Name",
        json!("alloc"),
        "group \"front\" -> task \"alloc\": name \"alloc\" is taken by a directory of the allocation; choose another".into(),
    );
    check(
        "/TaskGroups/0/Tasks/0/Name",
        json!("a/b"),
        "group \"front\" -> task \"a/b\": name \"a/b\" must not contain / or \\: it names a directory; write - instead".into(),
    );
    check("/TaskGroups/0/Tasks/0/Name", json!(""), "group \"front\" -> task 1: name is missing; give it a name".into());
    check("/TaskGroups/0/Tasks/0/KillTimeout", json!("-1s"), format!("{t}: kill_timeout must be at least 0s (it is -1s)"));
    check(
        "/TaskGroups/0/Tasks/0/KillTimeout",
        json!("11m"),
        format!("{t}: kill_timeout (11m0s) must be at most the progress_deadline of the group's update (10m0s); raise that"),
    );
    check(
        "/TaskGroups/0/Tasks/0/KillSignal",
        json!("SIGTREM"),
        format!("{t}: kill_signal \"SIGTREM\" is not a Linux signal; did you mean \"SIGTERM\"?"),
    );
    check(
        "/TaskGroups/0/Tasks/0/KillSignal",
        json!("hup"),
        format!("{t}: kill_signal \"HUP\" is not a Linux signal; did you mean \"SIGHUP\"?"),
    );
    check("/TaskGroups/0/Tasks/0/Env", json!({"A=B": "x"}), format!("{t}: env \"A=B\" must not contain NUL, or = in its name; remove it"));
    check(
        "/TaskGroups/0/Tasks/0/LogConfig",
        json!({"MaxFiles": 30}),
        format!(
            "{t} -> logs: max_files times max_file_size (300 MB) must be less than the group's ephemeral_disk (300 MB); raise its size"
        ),
    );
    check("/TaskGroups/0/Tasks/0/LogConfig", json!({"MaxFiles": 0}), format!("{t} -> logs: max_files must be at least 1 (it is 0)"));
    check(
        "/TaskGroups/0/Tasks/0/LogConfig",
        json!({"Enabled": true, "Disabled": true}),
        format!("{t} -> logs: enabled and disabled contradict each other; remove enabled"),
    );
    check("/TaskGroups/0/Tasks/0/Resources/CPU", json!(0), format!("{t} -> resources: cpu must be at least 1 MHz (it is 0)"));
    check("/TaskGroups/0/Tasks/0/Resources/MemoryMB", json!(9), format!("{t} -> resources: memory must be at least 10 MB (it is 9)"));
    check(
        "/TaskGroups/0/Tasks/0/Resources/MemoryMB",
        json!(MAX_AMOUNT + 1),
        format!("{t} -> resources: memory must be at most {MAX_AMOUNT} MB (it is {})", MAX_AMOUNT + 1),
    );
    check(
        "/TaskGroups/0/Tasks/0/Resources/MemoryMaxMB",
        json!(63),
        format!("{t} -> resources: memory_max (63 MB) must be at least memory (64 MB); raise it or remove it"),
    );
    check(
        "/TaskGroups/0/Tasks/0/Resources/MemoryMaxMB",
        json!(-2),
        format!("{t} -> resources: memory_max must be at least -1 MB (it is -2)"),
    );
    check(
        "/TaskGroups/0/Tasks/0/Resources",
        json!({"CPU": 100, "Cores": 1}),
        format!("{t} -> resources: cpu (100 MHz) and cores (1) are mutually exclusive; keep one of them"),
    );
    check(
        "/TaskGroups/0/Tasks/0/Resources",
        json!({"NUMA": {"Affinity": "prefer"}}),
        format!("{t} -> resources -> numa: numa needs whole cores; set cores, or set affinity to \"none\""),
    );
    check(
        "/TaskGroups/0/Tasks/0/VolumeMounts",
        json!([{"Volume": "v", "Destination": "/v"}]),
        format!("{t} -> volume_mount \"v\": the group has no volume \"v\"; add a volume block with this label"),
    );
    let volume = ("/TaskGroups/0/Volumes", json!({"v": {"Type": "host", "Source": "s"}}));
    let mount = |destination: &str| json!({"Volume": "v", "Destination": destination});
    let mounts = |mounts: Value| problems(&job_with(&[volume.clone(), ("/TaskGroups/0/Tasks/0/VolumeMounts", mounts)]));
    let at = format!("{t} -> volume_mount \"v\": destination");
    assert_eq!(mounts(json!([mount("/a"), mount("b"), mount("${meta.x}/../..")])), Vec::<String>::new());
    assert_eq!(mounts(json!([mount("")])), [format!("{at} is missing; set the mount path inside the task")]);
    assert_eq!(mounts(json!([mount("/proc/x")])), [format!("{at} \"/proc/x\" is a kernel file system; choose another")]);
    assert_eq!(mounts(json!([mount("/a"), mount("a/")])), [format!("{at} \"a/\" has a volume already; choose another")]);
    let misspelled = json!([{"Volume": "v", "Destination": "/v", "PropagationMode": "privat"}]);
    let message = "propagation_mode \"privat\" is unknown; did you mean \"private\"? use one of: private, host-to-task, bidirectional";
    assert_eq!(mounts(misspelled), [format!("{t} -> volume_mount \"v\": {message}")]);
    assert_valid(&[
        ("/TaskGroups/0/Tasks/0/KillTimeout", json!("10m")),
        ("/TaskGroups/0/Tasks/0/LogConfig", json!({"MaxFiles": 30, "Disabled": true})),
        ("/TaskGroups/0/Tasks/0/Resources", json!({"CPU": 1, "MemoryMB": 10, "MemoryMaxMB": 10})),
        ("/TaskGroups/0/Tasks/0/Resources", json!({"Cores": 1, "MemoryMB": MAX_AMOUNT, "MemoryMaxMB": -1})),
    ]);
    for signal in SIGNALS {
        assert_valid(&[("/TaskGroups/0/Tasks/0/KillSignal", json!(signal.to_ascii_lowercase()))]);
    }
}

#[test]
fn validates_driver_configs() {
    let at = "group \"front\" -> task \"server\" -> config: ";
    let check = |driver: &str, config: Value, want: &str| {
        let found = problems(&job_with(&[("/TaskGroups/0/Tasks/0/Driver", json!(driver)), ("/TaskGroups/0/Tasks/0/Config", config)]));
        assert_eq!(found, [format!("{at}{want}")]);
    };
    for driver in ["exec", "raw_exec", "nix"] {
        check(driver, json!({}), "command is missing; name the program to run, for example \"/bin/sleep\"");
        check(driver, json!({"command": null}), "command is missing; name the program to run, for example \"/bin/sleep\"");
        check(driver, json!({"command": ""}), "command is empty; name the program to run, for example \"/bin/sleep\"");
        check(driver, json!({"command": [7]}), "command must be text (it is a list); rewrite it");
        check(driver, json!({"command": "x", "args": "y"}), "args must be a list of strings (it is text); rewrite it");
        check(driver, json!({"command": "x", "args": ["y", [8080]]}), "args: item 2 must be text (it is a list); put it in quotes");
        check(driver, json!({"command": "x", "args": ["a\u{0}"]}), "args: \"a\\0\" must not contain NUL; remove it");
        check(driver, json!({"command": "x", "agrs": []}), &format!("\"agrs\" is unknown to driver \"{driver}\"; did you mean \"args\"?"));
    }
    check(
        "exec",
        json!({"command": "x", "image": "y"}),
        "\"image\" is unknown to driver \"exec\"; use one of: command, args, work_dir, pid_mode, ipc_mode, ulimit, cpu_hard_limit, \
         cpu_cfs_period, oom_score_adj, cap_add, cap_drop",
    );
    check(
        "exec",
        json!({"command": "x", "oom_score_adj": -1}),
        "oom_score_adj (-1) must be 0 to 1000; the node's own processes come first",
    );
    check(
        "exec",
        json!({"command": "x", "pid_mode": "hots"}),
        "pid_mode \"hots\" is unknown; did you mean \"host\"? use one of: private, host",
    );
    check("raw_exec", json!({"command": "x", "oom_score_adj": 1.5}), "oom_score_adj must be a whole number (it is a number); rewrite it");
    check(
        "raw_exec",
        json!({"command": "x", "cgroup_v1_override": {"cpu": [1]}}),
        "cgroup_v1_override: \"cpu\" must be text (it is a list); put it in quotes",
    );
    for package in ["hello", "#hello", "./flake#hello", "-f#x", ""] {
        let want = "must be a store path, or a flake with one of its packages, for example \"nixpkgs#hello\"";
        check("nix", json!({"command": "x", "packages": [package]}), &format!("packages: {package:?} {want}"));
    }
    for package in ["nixpkgs#hello", "github:org/repo", "git+https://example.com/x?ref=main#y", "/nix/store/x-hello", "${meta.package}"] {
        let config = ("/TaskGroups/0/Tasks/0/Config", json!({"command": "x", "packages": [package]}));
        assert_eq!(problems(&job_with(&[("/TaskGroups/0/Tasks/0/Driver", json!("nix")), config])), Vec::<String>::new());
    }
    for driver in ["docker", "podman", "oci"] {
        check(driver, json!({}), "image is missing; name one, for example \"docker.io/library/nginx:1.29\"");
        check(driver, json!({"image": ""}), "image is empty; name one, for example \"docker.io/library/nginx:1.29\"");
        check(driver, json!({"image": "x", "imgae": "y"}), &format!("\"imgae\" is unknown to driver {driver:?}; did you mean \"image\"?"));
        check(driver, json!({"image": "x", "force_pull": "yes"}), "force_pull must be true or false (it is text); rewrite it");
        check(
            driver,
            json!({"image": "x", "shm_size": -1}),
            "shm_size must be a number of bytes, or a string such as \"64m\" (it is a number); rewrite it",
        );
        check(driver, json!({"image": "x", "auth": ["y"]}), "auth must be a block, or at most 1000 of them (it is a list); rewrite it");
        check(driver, json!({"image": "x", "sysctl": [{"a": [1]}]}), "sysctl: \"a\" must be text (it is a list); put it in quotes");
    }
    let any = job_with(&[("/TaskGroups/0/Tasks/0/Driver", json!("firecracker")), ("/TaskGroups/0/Tasks/0/Config", json!({"kernel": "x"}))]);
    assert_eq!(problems(&any), Vec::<String>::new(), "an external driver validates its own config");
}

#[test]
fn validates_java_wasm_and_qemu_configs() {
    let at = "group \"front\" -> task \"server\" -> config: ";
    let found = |driver: &str, config: Value| {
        problems(&job_with(&[("/TaskGroups/0/Tasks/0/Driver", json!(driver)), ("/TaskGroups/0/Tasks/0/Config", config)]))
    };
    let check = |driver: &str, config: Value, want: &str| assert_eq!(found(driver, config), [format!("{at}{want}")]);
    check("java", json!({}), "jar_path is missing; name a jar, for example \"local/app.jar\", or a class and its class_path");
    check("java", json!({"jar_path": "x", "jvm_options": "-Xmx1g"}), "jvm_options must be a list of strings (it is text); rewrite it");
    check("java", json!({"class": "x", "clas_path": "y"}), "\"clas_path\" is unknown to driver \"java\"; did you mean \"class_path\"?");
    check("java", json!({"class": "x", "ipc_mode": "own"}), "ipc_mode \"own\" is unknown; use one of: private, host");
    check("wasm", json!({}), "module is missing; name a module or component, for example \"local/app.wasm\", or an image of one");
    check("wasm", json!({ "module": "a", "image": "b" }), "module and image are mutually exclusive; remove one of them");
    check("wasm", json!({"module": "x", "arg": []}), "\"arg\" is unknown to driver \"wasm\"; did you mean \"args\"?");
    check("qemu", json!({}), "image_path is missing; name the image of a disk, for example \"local/disk.qcow2\"");
    check("qemu", json!({"image_path": "x", "accelerator": "xen"}), "accelerator \"xen\" is unknown; use one of: tcg, kvm");
    for name in ["/usr/bin/qemu-system-x86_64", "qemu-system-", "qemu-img", "qemu-system-x/../sh"] {
        let want = format!("emulator {name:?} must be one of qemu's programs, for example \"qemu-system-x86_64\"");
        check("qemu", json!({"image_path": "x", "emulator": name}), &want);
    }
    for (port, kind) in [(json!(0), "a number"), (json!(65_536), "a number"), (json!("http"), "text"), (json!(true), "true or false")] {
        let want = format!("port_map: \"ssh\" must be a port number, 1 to 65535 (it is {kind}); rewrite it");
        check("qemu", json!({"image_path": "x", "port_map": [{"ssh": port}]}), &want);
    }
    let machine = json!({"image_path": "x", "emulator": "qemu-system-aarch64", "drive_interface": "virtio", "port_map": {"ssh": "22", "web": 65_535}});
    assert_eq!(found("qemu", machine), Vec::<String>::new());
}

#[test]
fn memory_hard_limit_must_cover_reserved_memory() {
    let found = |limit: i64| {
        let config = json!({ "image": "x", "memory_hard_limit": limit });
        let resources = ("/TaskGroups/0/Tasks/0/Resources", json!({ "MemoryMB": 256 }));
        problems(&job_with(&[("/TaskGroups/0/Tasks/0/Driver", json!("docker")), ("/TaskGroups/0/Tasks/0/Config", config), resources]))
    };
    for limit in [0, 256, 257] {
        assert_eq!(found(limit), Vec::<String>::new(), "{limit}");
    }
    for limit in [255, -1] {
        let want = format!("config: memory_hard_limit ({limit} MB) must be at least memory (256 MB); raise it or remove it");
        assert!(found(limit).len() == 1 && found(limit)[0].ends_with(&want), "{:?}", found(limit));
    }
}

#[test]
fn misspelled_built_in_driver_gets_a_warning() {
    let warnings = |driver: &str| validate(&job_with(&[("/TaskGroups/0/Tasks/0/Driver", json!(driver))])).unwrap().0;
    let found = warnings("dokcer");
    assert!(found.len() == 1 && found[0].contains("driver \"dokcer\" is not built in; did you mean \"docker\"?"), "{found:?}");
    for driver in ["firecracker", "x", "lxc"] {
        assert_eq!(warnings(driver), Vec::<String>::new(), "{driver}");
    }
}

#[test]
fn validates_artifacts() {
    let with = |field: &str, value: Value| {
        let mut artifact = json!({"GetterSource": "https://x/a.tgz"});
        artifact[field] = value;
        problems(&job_with(&[("/TaskGroups/0/Tasks/0/Artifacts", json!([artifact]))])).join("\n")
    };
    for (field, value, want) in [
        ("GetterSource", json!(""), "source is missing"),
        ("GetterSource", json!("x"), "no known scheme"),
        ("GetterOptions", json!({"checksum": "md5:x"}), "hexadecimal digits"),
        ("GetterMode", json!("folder"), "mode"),
        ("GetterHeaders", json!({"a b": "x"}), "a valid header name"),
        ("GetterHeaders", json!({"a": "x\ny"}), "single-line value"),
        ("RelativeDest", json!("local/../../x"), "escapes the task's directory"),
        ("RelativeDest", json!("dev/"), "write for example \"local/dev\""),
        ("RelativeDest", json!("/proc/x"), "not in a directory visible to the task"),
        ("RelativeDest", json!("private/x"), "not in a directory visible to the task"),
        ("RelativeDest", json!("local/a/../b"), "not in a directory visible to the task"),
    ] {
        let found = with(field, value.clone());
        assert!(found.contains(want), "{field} = {value}: {found}");
    }
    for (field, value) in [
        ("GetterSource", json!("${meta.mirror}/a.tgz")),
        ("GetterOptions", json!({"checksum": "${NOMAD_META_sum}"})),
        ("RelativeDest", json!("${NOMAD_SECRETS_DIR}")),
        ("RelativeDest", json!("alloc/data/a..b")),
        ("RelativeDest", json!("/app/latest")),
        ("RelativeDest", json!("/tmp/")),
    ] {
        assert_eq!(with(field, value.clone()), "", "{field} = {value}");
    }
}

#[test]
fn validates_templates() {
    let t = "/TaskGroups/0/Tasks/0/Templates/0";
    let task = "group \"front\" -> task \"server\"";
    let check = |field: &str, value: Value, want: &str| {
        let found = problems(&job_with(&[(&format!("{t}/{field}"), value)]));
        let found: Vec<&str> = found.iter().map(|l| l.strip_prefix(task).unwrap()).collect();
        assert_eq!(found, [want], "{field}");
    };
    check("DestPath", json!(""), " -> template 1: destination is missing; write for example \"local/app.conf\"");
    check(
        "DestPath",
        json!("local/../../a"),
        " -> template \"local/../../a\": destination \"local/../../a\" escapes the task's directory; remove the ..",
    );
    check(
        "DestPath",
        json!("${NOMAD_TASK_DIR}/../../a"),
        " -> template \"${NOMAD_TASK_DIR}/../../a\": destination \"${NOMAD_TASK_DIR}/../../a\" escapes the task's directory; remove the ..",
    );
    check("DestPath", json!("local/"), " -> template \"local/\": destination \"local/\" is not a file; add the file's name");
    check("EmbeddedTmpl", json!(""), " -> template \"local/a.conf\": the text is missing; set data or source");
    check("SourcePath", json!("local/x"), " -> template \"local/a.conf\": source and data are both set; keep one of them");
    let source = |path: &str, want: &str| {
        let both = [(format!("{t}/SourcePath"), json!(path)), (format!("{t}/EmbeddedTmpl"), json!(""))];
        let found = problems(&job_with(&both.each_ref().map(|(pointer, value)| (pointer.as_str(), value.clone()))));
        assert_eq!(found, [format!("{task} -> template \"local/a.conf\": source {want}")], "{path}");
    };
    source("/etc/x", "\"/etc/x\" must be relative to the task's directory; a task that runs before this one can write it to alloc/");
    source("local/../../x", "\"local/../../x\" escapes the task's directory; remove the ..");
    check("Perms", json!("0999"), " -> template \"local/a.conf\": perms \"0999\" is not octal permissions; write for example \"0644\"");
    check("Perms", json!("10000"), " -> template \"local/a.conf\": perms \"10000\" is not octal permissions; write for example \"0644\"");
    check(
        "ChangeSignal",
        json!("SIGHUPP"),
        " -> template \"local/a.conf\": change_signal \"SIGHUPP\" is not a Linux signal; did you mean \"SIGHUP\"?",
    );
    check("ChangeMode", json!("script"), " -> template \"local/a.conf\": change_script is missing; add it, or choose another change_mode");
    check(
        "ChangeScript",
        json!({"Command": "/bin/true"}),
        " -> template \"local/a.conf\": change_script requires change_mode \"script\"; set that, or remove the block",
    );
    check("Splay", json!("-1s"), " -> template \"local/a.conf\": splay must be at least 0s (it is -1s)");
    check("Uid", json!(-2), " -> template \"local/a.conf\": uid must be at least 0 (it is -2)");
    check("Gid", json!(u32::MAX), " -> template \"local/a.conf\": gid must be at most 4294967294 (it is 4294967295)");
    check(
        "Wait",
        json!({"Min": "2s", "Max": "1s"}),
        " -> template \"local/a.conf\": wait min (2s) must be at most wait max (1s); raise max",
    );
    let signal = job_with(&[(&format!("{t}/Envvars"), json!(true)), (&format!("{t}/ChangeMode"), json!("signal"))]);
    assert_eq!(
        problems(&signal),
        [format!(
            "{task} -> template \"local/a.conf\": env = true with change_mode \"signal\" or \"script\" cannot work: a running task keeps its environment; use \"restart\""
        )]
    );
    let twice = job_with(&[("/TaskGroups/0/Tasks/0/Templates/1", json!({"DestPath": "./local//a.conf", "EmbeddedTmpl": "y"}))]);
    assert_eq!(problems(&twice), [format!("{task}: template destination \"local/a.conf\" is defined more than once; use unique names")]);
    for (field, value) in [
        ("DestPath", json!("${NOMAD_SECRETS_DIR}/a")),
        ("DestPath", json!("secrets/../local/a")),
        ("Perms", json!("7777")),
        ("Uid", json!(u32::MAX - 1)),
    ] {
        assert_valid(&[(&format!("{t}/{field}"), value)]);
    }
}
