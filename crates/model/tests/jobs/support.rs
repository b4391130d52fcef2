//! Rejection of unsupported fields.

use crate::generate::{self, canonical, job_with, set};
use floe_model::{
    JobType,
    canonical::canonicalize,
    support::{ignored, unsupported},
};
use proptest::prelude::*;
use serde_json::{Value, json};

fn unsupported_fields(changes: &[(&str, Value)]) -> Vec<String> {
    unsupported(&job_with(changes)).into_iter().map(|l| l.strip_prefix("not supported yet: ").unwrap().to_owned()).collect()
}

/// A test case: a JSON pointer, the value to set there, and the expected location and start of the single error line.
type UnsupportedCase<'a> = (&'a str, Value, &'a str, &'a str);

fn assert_unsupported(table: &[UnsupportedCase<'_>]) {
    for (pointer, value, location, want) in table {
        let lines = unsupported_fields(&[(pointer, value.clone())]);
        let [line] = lines.as_slice() else { panic!("{pointer}: {lines:#?}") };
        let rest = line.strip_prefix(location).unwrap_or_else(|| panic!("{pointer}: {line}"));
        // If the expected text ends with a colon, a reason must follow it; otherwise the line must end there.
        let is_match = if want.ends_with(": ") { rest.len() > want.len() && rest.starts_with(want) } else { rest == *want };
        assert!(is_match, "{pointer}: {line}");
    }
}

#[test]
fn unsupported_fields_are_refused_by_name() {
    let g = "group \"front\" -> ";
    let t = "group \"front\" -> task \"server\" -> ";
    let s = "group \"front\" -> service \"front\" -> ";
    let table: &[UnsupportedCase<'_>] = &[
        ("/Payload", json!("eA=="), "", "payload: "),
        ("/ParentID", json!("x"), "", "parent_id: "),
        ("/Dispatched", json!(true), "", "dispatched: "),
        ("/DispatchIdempotencyToken", json!("x"), "", "dispatch_idempotency_token: "),
        ("/ConsulNamespace", json!("x"), "", "consul_namespace"),
        ("/VaultNamespace", json!("x"), "", "vault_namespace"),
        ("/TaskGroups/0/Consul", json!({"Cluster": "x"}), g, "consul: "),
        ("/TaskGroups/0/Networks/0/Device", json!("eth0"), g, "network -> device: "),
        ("/TaskGroups/0/Networks/0/CIDR", json!("x"), g, "network -> cidr: "),
        ("/TaskGroups/0/Networks/0/IP", json!("x"), g, "network -> ip: "),
        ("/TaskGroups/0/Networks/0/DynamicPorts/0/IgnoreCollision", json!(true), g, "network -> port \"http\" -> ignore_collision: "),
        ("/TaskGroups/0/Services/0/Connect", json!({"Native": true}), s, "connect -> native: "),
        ("/TaskGroups/0/Services/0/Kind", json!("x"), s, "kind: "),
        ("/TaskGroups/0/Services/0/Cluster", json!("x"), s, "cluster: "),
        ("/TaskGroups/0/Tasks/0/Services", json!([{"Name": "x", "Kind": "y"}]), t, "service \"x\" -> kind: "),
        (
            "/TaskGroups/0/Tasks/0/Artifacts",
            json!([{"GetterSource": "hg::https://x/r"}]),
            t,
            "artifact \"hg::https://x/r\" -> source hg::: ",
        ),
        (
            "/TaskGroups/0/Tasks/0/Artifacts",
            json!([{"GetterSource": "https://x/a", "GetterInsecure": true}]),
            t,
            "artifact \"https://x/a\" -> insecure: ",
        ),
        ("/TaskGroups/0/Tasks/0/Vault", json!({"Env": false, "DisableFile": true, "Cluster": "x"}), t, "vault -> cluster: "),
        ("/TaskGroups/0/Tasks/0/Consul", json!({"Namespace": "x"}), t, "consul: "),
        ("/TaskGroups/0/Tasks/0/Kind", json!("x"), t, "kind"),
        ("/TaskGroups/0/Tasks/0/Secrets", json!([{"Name": "s", "Provider": "aws"}]), t, "secret \"s\" -> provider plugins: "),
        ("/TaskGroups/0/Tasks/0/Identity", json!({"ServiceName": "x"}), t, "identity \"default\" -> service_name: "),
        ("/TaskGroups/0/Tasks/0/Identities", json!([{"Name": "i", "ExtraClaims": ["x"]}]), t, "identity \"i\" -> extra_claims: "),
        ("/TaskGroups/0/Tasks/0/Schedule", json!({}), t, "schedule"),
        ("/TaskGroups/0/Tasks/0/Resources/Networks", json!([{}]), t, "resources -> network: "),
        ("/TaskGroups/0/Tasks/0/Resources/NUMA", json!({}), t, "resources -> numa"),
        ("/TaskGroups/0/Tasks/0/LogConfig", json!({"Enabled": true, "Disabled": false}), t, "logs -> enabled: "),
    ];
    assert_unsupported(table);
}

#[test]
fn harmless_fields_get_a_warning() {
    assert_eq!(ignored(&job_with(&[])), Vec::<String>::new());
    let proxy = |proxy: Value| json!({"SidecarService": {"Proxy": proxy}});
    for (pointer, value, field) in [
        ("Networks/0/CNI", json!({"Args": {"a": "b"}}), "network: cni"),
        ("Services/0/Connect", json!({"SidecarTask": {}}), "connect: sidecar_task"),
        ("Services/0/Connect", json!({"SidecarService": {"Tags": ["a"]}}), "sidecar_service: tags"),
        ("Services/0/Connect", proxy(json!({"Config": {"protocol": "http"}})), "proxy: config"),
        ("Services/0/Connect", proxy(json!({"Upstreams": [{"Config": {"connect_timeout_ms": 1}}]})), "upstreams 1: config"),
        ("Services/0/Connect", proxy(json!({"Expose": {"Paths": [{"ListenerPort": "metrics"}]}})), "proxy: expose"),
        ("Services/0/Checks", json!([{"Name": "c", "Expose": true}]), "check \"c\": expose"),
        ("Services/0/EnableTagOverride", json!(true), "enable_tag_override"),
        ("Services/0/Identity", json!({}), "identity"),
        ("Tasks/0/Resources/DiskMB", json!(1), "resources: disk"),
        ("Tasks/0/ScalingPolicies", json!([{}]), "scaling"),
        ("Tasks/0/Resources/IOPS", json!(1), "resources: iops"),
        ("Tasks/0/Templates/0/VaultGrace", json!("1s"), "vault_grace"),
    ] {
        let job = job_with(&[(&format!("/TaskGroups/0/{pointer}"), value)]);
        assert_eq!(unsupported(&job), Vec::<String>::new());
        let [warning] = ignored(&job).try_into().unwrap();
        assert!(warning.contains(&format!("{field} has no effect: ")), "{warning}");
    }
}

#[test]
fn proxy_settings_that_a_job_depends_on_are_refused() {
    let check = ("/TaskGroups/0/Services/0/Checks", json!([{"Type": "tcp", "PortLabel": "health"}]));
    for (proxy, field) in [
        (json!({"Config": {"envoy_public_listener_json": "{}"}}), "config -> envoy_public_listener_json: "),
        (json!({"Expose": {"Paths": [{"ListenerPort": "health"}]}}), "expose: "),
        (json!({"TransparentProxy": {}}), "transparent_proxy: "),
    ] {
        let connect = ("/TaskGroups/0/Services/0/Connect", json!({"SidecarService": {"Proxy": proxy}}));
        let [line] = unsupported_fields(&[check.clone(), connect]).try_into().unwrap();
        assert!(line.contains(&format!("proxy -> {field}")), "{line}");
    }
}

#[test]
fn a_vault_block_is_supported() {
    let vault = json!({"Role": "web", "Namespace": "team", "ChangeMode": "noop"});
    assert_eq!(unsupported_fields(&[("/TaskGroups/0/Tasks/0/Vault", vault)]), Vec::<String>::new());
}

#[test]
fn checks_are_accepted_except_for_proxy_settings() {
    let refused = |edit: serde_json::Value| {
        let mut check = json!({"Name": "c", "Type": "http", "Path": "/", "Interval": "5s", "Timeout": "1s", "Method": "HEAD", "Body": "x"});
        check.as_object_mut().unwrap().extend(edit.as_object().unwrap().clone());
        unsupported_fields(&[("/TaskGroups/0/Services/0/Checks", json!([check]))])
    };
    let limit = json!({"Limit": 3, "Grace": "5s"});
    for accepted in [
        json!({}),
        json!({"Type": "tcp", "AddressMode": "alloc", "PortLabel": "http", "Notes": "x"}),
        json!({"Header": {"Host": ["x"]}, "Protocol": "http", "OnUpdate": "require_healthy"}),
        json!({"CheckRestart": limit, "TaskName": "server"}),
        json!({"CheckRestart": {"Limit": 1, "IgnoreWarnings": true}}),
        json!({"Type": "script", "Command": "x", "Args": ["x"]}),
        json!({"Type": "grpc", "GRPCService": "x", "GRPCUseTLS": true, "AddressMode": "driver"}),
        json!({"Protocol": "https", "TLSServerName": "x", "TLSSkipVerify": true, "OnUpdate": "ignore"}),
        json!({"InitialStatus": "passing", "SuccessBeforePassing": 2, "FailuresBeforeCritical": 2, "FailuresBeforeWarning": 2}),
    ] {
        assert_eq!(refused(accepted), Vec::<String>::new());
    }
    let [line] = refused(json!({"Advertise": "x"})).try_into().unwrap();
    assert!(line.contains("check \"c\" -> advertise: "), "{line}");
    let check = json!([{"Type": "tcp", "Interval": "5s", "Timeout": "1s"}]);
    let service_fields = [
        ("/TaskGroups/0/Services/0/CheckRestart", limit),
        ("/TaskGroups/0/Services/0/TaskName", json!("server")),
        ("/TaskGroups/0/Services/0/Checks", check),
    ];
    assert_eq!(unsupported_fields(&service_fields), Vec::<String>::new());
    let [alone] = unsupported_fields(&service_fields[..2]).try_into().unwrap();
    assert!(alone.ends_with("-> check_restart without a check: add a check, or remove it"), "{alone}");
}

#[test]
fn raw_exec_config_keys_are_checked() {
    let raw = ("/TaskGroups/0/Tasks/0/Driver", json!("raw_exec"));
    for key in ["cgroup_v2_override", "cgroup_v1_override"] {
        let lines = unsupported_fields(&[raw.clone(), (&format!("/TaskGroups/0/Tasks/0/Config/{key}"), json!(1))]);
        assert_eq!(lines, [format!("group \"front\" -> task \"server\" -> config -> {key}: remove it")]);
    }
    for (key, value) in [("work_dir", json!("/srv")), ("oom_score_adj", json!(500))] {
        assert_eq!(unsupported_fields(&[raw.clone(), (&format!("/TaskGroups/0/Tasks/0/Config/{key}"), value)]), Vec::<String>::new());
    }
    let lines = unsupported_fields(&[raw.clone(), ("/TaskGroups/0/Tasks/0/VolumeMounts", json!([{"Volume": "v", "Destination": "/v"}]))]);
    let want = "group \"front\" -> task \"server\" -> volume_mount \"v\" -> driver raw_exec: it uses the host file system directly; use \
        exec, or the host path";
    assert_eq!(lines, [want]);
    let lines = unsupported_fields(&[raw, ("/TaskGroups/0/Tasks/0/Resources/Devices", json!([{"Name": "gpu"}]))]);
    let want = "group \"front\" -> task \"server\" -> resources -> device \"gpu\": driver raw_exec sees all devices of the node; use exec";
    assert_eq!(lines, [want]);
}

#[test]
fn unsupported_volume_fields_are_refused_by_name() {
    let g = "group \"front\" -> ";
    let t = "group \"front\" -> task \"server\" -> ";
    assert_unsupported(&[
        (
            "/TaskGroups/0/Volumes",
            json!({"data": {"AttachmentMode": "block-device"}}),
            g,
            "volume \"data\" -> attachment_mode \"block-device\": ",
        ),
        ("/TaskGroups/0/Volumes", json!({"data": {"MountOptions": {}}}), g, "volume \"data\" -> mount_options: "),
        ("/TaskGroups/0/Tasks/0/VolumeMounts", json!([{"SELinuxLabel": "z"}]), t, "volume_mount 1 -> selinux_label: "),
        (
            "/TaskGroups/0/Tasks/0/VolumeMounts",
            json!([{"Volume": "v", "PropagationMode": "bidirectional", "ReadOnly": true}]),
            t,
            "volume_mount \"v\" -> propagation_mode \"bidirectional\": ",
        ),
        (
            "/TaskGroups/0/Tasks/0/VolumeMounts",
            json!([{"Volume": "v", "PropagationMode": "host-to-task", "ReadOnly": true}]),
            t,
            "volume_mount \"v\" -> propagation_mode \"host-to-task\": ",
        ),
    ]);
}

#[test]
fn host_volumes_are_supported() {
    let volumes = json!({
        "data": {"Type": "host", "Source": "data", "ReadOnly": true},
        "own": {"Type": "host", "Source": "own", "PerAlloc": true},
        "kept": {"Type": "host", "Source": "kept", "Sticky": true, "AccessMode": "single-node-writer", "AttachmentMode": "file-system"},
    });
    let mounts = json!([
        {"Volume": "data", "Destination": "/data"},
        {"Volume": "own", "Destination": "own", "ReadOnly": true, "PropagationMode": "private"},
        {"Volume": "own", "Destination": "/later", "PropagationMode": "host-to-task"},
    ]);
    let set = |mounts: &Value| {
        unsupported_fields(&[("/TaskGroups/0/Volumes", volumes.clone()), ("/TaskGroups/0/Tasks/0/VolumeMounts", mounts.clone())])
    };
    assert_eq!(set(&mounts), Vec::<String>::new());
    let inherited = set(&json!([{"Volume": "data", "Destination": "/x", "PropagationMode": "host-to-task"}]));
    assert!(inherited.len() == 1 && inherited[0].contains("remove read_only"), "{inherited:?}");
}

#[test]
fn nix_config_keys_are_checked() {
    let lines = |config: serde_json::Value| {
        unsupported_fields(&[("/TaskGroups/0/Tasks/0/Driver", json!("nix")), ("/TaskGroups/0/Tasks/0/Config", config)])
    };
    let accepted = json!({ "packages": ["nixpkgs#hello"], "command": "hello", "args": ["x"], "work_dir": "/local", "fetch_timeout": "10m",
                           "pid_mode": "host", "cap_add": ["chown", "CAP_KILL"], "cap_drop": ["all"], "ulimit": { "nofile": "1:2" },
                           "cpu_hard_limit": true, "cpu_cfs_period": 5_000, "oom_score_adj": 5 });
    assert_eq!(lines(accepted), Vec::<String>::new());
    for (key, value) in [("nixpkgs", json!("x")), ("bind", json!({})), ("bind_read_only", json!({}))] {
        let found = lines(json!({ "command": "x", (key): value }));
        let at = format!("group \"front\" -> task \"server\" -> config -> {key}: ");
        assert!(found.len() == 1 && found[0].starts_with(&at), "{found:?}");
    }
}

#[test]
fn only_built_in_drivers_support_devices_and_cores() {
    let resources = ("/TaskGroups/0/Tasks/0/Resources", json!({"Devices": [{"Name": "gpu"}], "Cores": 1}));
    let lines = |driver: &str| unsupported_fields(&[("/TaskGroups/0/Tasks/0/Driver", json!(driver)), resources.clone()]);
    let found = lines("firecracker");
    let wanted = [
        "cores: only built-in drivers pin a task to cores; use cpu",
        "device \"gpu\": only built-in drivers receive devices; list them in config",
    ];
    assert!(found.len() == 2 && wanted.iter().all(|message| found.iter().any(|line| line.ends_with(message))), "{found:?}");
    assert_eq!(lines("exec"), Vec::<String>::new());
}

#[test]
fn java_qemu_and_wasm_config_keys_are_accepted() {
    let lines = |driver: &str, config: serde_json::Value| {
        unsupported_fields(&[("/TaskGroups/0/Tasks/0/Driver", json!(driver)), ("/TaskGroups/0/Tasks/0/Config", config)])
    };
    let java =
        json!({ "jar_path": "x", "class": "y", "class_path": "z", "jvm_options": [], "args": [], "work_dir": "/", "pid_mode": "private" });
    let qemu = json!({ "image_path": "x", "accelerator": "kvm", "drive_interface": "ide", "machine_type": "pc", "args": [], "port_map": {},
                       "emulator": "qemu-system-arm", "graceful_shutdown": true, "guest_agent": true });
    let wasm = json!({ "module": "x", "args": [], "options": ["-S", "http"] });
    assert_eq!([lines("java", java), lines("qemu", qemu), lines("wasm", wasm)], [const { Vec::<String>::new() }; 3]);
}

#[test]
fn container_config_keys_are_checked() {
    let lines = |driver: &str, config: serde_json::Value| {
        unsupported_fields(&[("/TaskGroups/0/Tasks/0/Driver", json!(driver)), ("/TaskGroups/0/Tasks/0/Config", config)])
    };
    let at = "group \"front\" -> task \"server\" -> config -> ";
    let accepted = json!({
        "image": "x", "command": "y", "args": ["z"], "entrypoint": [], "hostname": "h", "readonly_rootfs": true, "cap_add": ["chown"],
        "cap_drop": ["all"], "ulimit": { "nofile": "1:2" }, "shm_size": 1, "sysctl": {}, "tmpfs": ["/x"], "volumes": ["local/a:/a"],
        "dns_servers": [], "dns_search_domains": [], "dns_options": [], "extra_hosts": [], "ports": ["http"], "auth": { "username": "u" },
        "image_pull_timeout": "5m", "force_pull": true, "privileged": true, "labels": { "a.b/c": "d" }, "init": true, "tty": false, "pids_limit": 50, "cpu_hard_limit": true,
        "cpu_cfs_period": 50_000, "ipc_mode": "private", "healthchecks": [{ "disable": true }], "devices": [{ "host_path": "/dev/fuse" }],
        "mounts": [
            { "type": "bind", "source": "local/a", "target": "/b", "readonly": true, "bind_options": { "propagation": "rprivate" } },
            { "type": "tmpfs", "target": "/c", "tmpfs_options": [{ "size": 1 }] },
        ],
    });
    for driver in ["docker", "podman", "oci"] {
        let additional = json!({
            "image": "x", "memory_hard_limit": 512, "group_add": ["video", "44"], "security_opt": ["no-new-privileges"],
            "auth_soft_fail": true, "devices": ["/dev/dri:/dev/dri:rw"], "pid_mode": "host", "uts_mode": "host", "userns": "auto", "userns_mode": "host", "oom_score_adj": 1000,
        });
        for config in [&accepted, &additional] {
            assert_eq!(lines(driver, config.clone()), Vec::<String>::new());
        }
        for key in ["runtime", "port_map", "security_opt", "storage_opt", "ipc_mode"] {
            let found = lines(driver, json!({ "image": "x", (key): 1 }));
            assert!(found.len() == 1 && found[0].starts_with(&format!("{at}{key}: ")), "{driver}: {found:?}");
        }
        for (key, value, refused) in [
            ("mount", json!({ "source": "../x", "target": "/x" }), "mount -> source: "),
            ("logging", json!({ "type": "gelf" }), "logging: type \"gelf\""),
            ("mount", json!({ "type": "npipe" }), "mount -> type \"npipe\": "),
            ("mount", json!({ "type": "bind", "volume_options": {} }), "mount -> volume_options: "),
            ("mount", json!({ "type": "bind", "bind_options": { "propagation": "rshared" } }), "mount -> propagation: use rprivate"),
            ("mount", json!({ "type": "bind", "bind_options": { "x": 1 } }), "mount -> bind_options -> x: "),
            ("mount", json!({ "type": "tmpfs", "readonly": true }), "mount -> readonly: a read-only tmpfs would always be empty"),
            ("devices", json!([{ "host_path": "/dev/a" }, { "path": "/dev/b" }]), "devices -> path: "),
            ("healthchecks", json!({ "disable": false }), "healthchecks: "),
            ("userns", json!("keep-id"), "userns: each task has its own user namespace"),
            ("cgroupns", json!("other"), "cgroupns: "),
            ("devices", json!([{ "host_path": "/dev/a", "x": 1 }]), "devices -> x: "),
        ] {
            let found = lines(driver, json!({ "image": "x", (key): value }));
            assert!(found.len() == 1 && found[0].starts_with(&format!("{at}{refused}")), "{driver}: {found:?}");
        }
    }
    let with_net_admin = |users: &str| lines("docker", json!({ "image": "x", "cap_add": ["NET_ADMIN"], "userns_mode": users }));
    assert!(with_net_admin("private").is_empty() && with_net_admin("host").is_empty());
    assert_eq!(lines("docker", json!({ "image": "x", "working_dir": "/" })), [format!("{at}working_dir: driver docker calls it work_dir")]);
    assert_eq!(lines("docker", json!({ "image": "x", "dns": [] })), [format!("{at}dns: driver docker calls it dns_servers")]);
    assert_eq!(lines("podman", json!({ "image": "x", "dns": [] })), Vec::<String>::new());
    assert_eq!(lines("podman", json!({ "image": "x", "work_dir": "/" })), [format!("{at}work_dir: driver podman calls it working_dir")]);
}

#[test]
fn supported_fields_are_accepted() {
    let table = [
        ("/Datacenters", json!(["fsn*"])),
        ("/NodePool", json!("gpu")),
        ("/AllAtOnce", json!(true)),
        ("/UI", json!({"Description": "x"})),
        ("/Stop", json!(true)),
        (
            "/Update",
            json!({"MaxParallel": 2, "HealthCheck": "task_states", "MinHealthyTime": "1s", "HealthyDeadline": "1m", "ProgressDeadline": "2m"}),
        ),
        ("/Update", json!({"MaxParallel": 0})),
        ("/Migrate", json!({"MaxParallel": 1})),
        ("/TaskGroups/0/EphemeralDisk", json!({"SizeMB": 500})),
        ("/TaskGroups/0/ShutdownDelay", json!("1s")),
        ("/TaskGroups/0/Disconnect", json!({"StopOnClientAfter": "1m"})),
        ("/TaskGroups/0/RestartPolicy", json!({"RenderTemplates": true})),
        ("/TaskGroups/0/Tasks/0/RestartPolicy", json!({"Mode": "delay", "RenderTemplates": true})),
        ("/TaskGroups/0/MaxRunDuration", json!("1s")),
        ("/TaskGroups/0/Tasks/0/Lifecycle", json!({"Hook": "prestart", "Sidecar": true})),
        ("/TaskGroups/0/Tasks/0/After", json!([{"Task": "db", "State": "started"}])),
        ("/TaskGroups/0/Tasks/0/Leader", json!(true)),
        ("/TaskGroups/0/Tasks/0/ShutdownDelay", json!("1s")),
        // Values sent by clients that fill in defaults themselves.
        ("/TaskGroups/0/Consul", json!({})),
        ("/TaskGroups/0/Consul", json!({"Namespace": "default", "Partition": "default"})),
        ("/TaskGroups/0/Tasks/0/Consul", json!({"Cluster": "default"})),
        ("/TaskGroups/0/PreventRescheduleOnLost", json!(false)),
        ("/TaskGroups/0/StopAfterClientDisconnect", json!(0)),
        ("/TaskGroups/0/Tasks/0/Resources", json!({"Cores": 2, "MemoryMB": 10})),
        ("/TaskGroups/0/Tasks/0/Resources", json!({"Cores": 0, "DiskMB": 0, "IOPS": 0, "SecretsMB": 5, "Devices": null})),
        ("/TaskGroups/0/Networks/0/MBits", json!(10)),
        ("/TaskGroups/0/Networks/0/DNS", json!({"Servers": ["192.0.2.1"]})),
        ("/TaskGroups/0/Networks/0/Hostname", json!("front")),
        ("/TaskGroups/0/Networks/0/Mode", json!("host")),
        ("/TaskGroups/0/Networks", json!([{"Mode": "none", "Hostname": "h", "DNS": {}}])),
        ("/TaskGroups/0/Services/0/AddressMode", json!("alloc")),
        ("/TaskGroups/0/Services/0/TaskName", json!("server")),
        ("/TaskGroups/0/Tasks/0/Resources", json!({"CPU": 1, "MemoryMB": 10, "MemoryMaxMB": -1})),
        ("/TaskGroups/0/Tasks/0/Resources/Devices", json!([{"Name": "nvidia/gpu", "Count": 2}])),
        ("/TaskGroups/0/Tasks/0/LogConfig", json!({"Disabled": true})),
        ("/TaskGroups/0/Tasks/0/Config/pid_mode", json!("host")),
        ("/TaskGroups/0/Tasks/0/Templates/0/ChangeMode", json!("signal")),
        ("/TaskGroups/0/Tasks/0/Templates/0/Wait", json!({"Min": "1s", "Max": "2s"})),
        ("/TaskGroups/0/Tasks/0/Templates/0/Envvars", json!(true)),
        ("/TaskGroups/0/Tasks/0/Templates/0/Uid", json!(1000)),
        ("/TaskGroups/0/Tasks/0/Driver", json!("docker")),
    ];
    for (pointer, value) in table {
        assert_eq!(unsupported_fields(&[(pointer, value)]), Vec::<String>::new(), "{pointer}");
    }
}

#[test]
fn network_fields_are_refused_depending_on_mode() {
    let host = ("/TaskGroups/0/Networks/0/Mode", json!("host"));
    let line = |lines: Vec<String>| lines.into_iter().map(|l| l.split(": ").next().unwrap().to_owned()).collect::<Vec<_>>();
    let raw = ("/TaskGroups/0/Tasks/0/Driver", json!("raw_exec"));
    let dns = unsupported_fields(&[raw.clone(), host.clone(), ("/TaskGroups/0/Networks/0/DNS", json!({}))]);
    assert_eq!(line(dns), ["group \"front\" -> network -> dns in host mode"]);
    let hostname = unsupported_fields(&[raw, host, ("/TaskGroups/0/Networks/0/Hostname", json!("h"))]);
    assert_eq!(line(hostname), ["group \"front\" -> network -> hostname in host mode"]);
    let ports = unsupported_fields(&[("/TaskGroups/0/Networks", json!([{"Mode": "none", "DynamicPorts": [{"Label": "http"}]}]))]);
    assert_eq!(line(ports), ["group \"front\" -> network -> port \"http\" -> ports in mode \"none\""]);
}

#[test]
fn a_system_job_takes_an_update_block_with_canaries() {
    let mut job = generate::basic(JobType::System);
    assert_eq!(unsupported(&canonical(job.clone())), Vec::<String>::new());
    set(&mut job, "/Update", json!({"MaxParallel": 2}));
    assert_eq!(unsupported(&canonical(job.clone())), Vec::<String>::new());
    set(&mut job, "/Update", json!({"MaxParallel": 2, "Canary": 50}));
    assert_eq!(unsupported(&canonical(job)), Vec::<String>::new());
}

#[test]
fn full_job_reports_many_unsupported_fields() {
    let lines = unsupported(&canonical(generate::full()));
    assert!(lines.len() > 30, "{} lines", lines.len());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn arbitrary_jobs_never_panic(job in generate::job()) {
        let lines = unsupported(&job);
        let mut job = job;
        canonicalize(&mut job);
        for line in lines.into_iter().chain(unsupported(&job)) {
            prop_assert!(line.starts_with("not supported yet: ") || line.starts_with("and "), "{}", line);
            prop_assert!(!line.contains(char::is_control), "{:?}", line);
        }
    }
}

#[test]
fn a_csi_plugin_needs_a_driver_with_mounts() {
    let plugin = ("/TaskGroups/0/Tasks/0/CSIPluginConfig", json!({"ID": "p", "Type": "node"}));
    let refused = |driver: &str| format!("{:?}", unsupported_fields(&[plugin.clone(), ("/TaskGroups/0/Tasks/0/Driver", json!(driver))]));
    assert!(refused("raw_exec").contains("csi_plugin") && !refused("exec").contains("csi_plugin"));
}
