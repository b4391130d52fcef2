//! Networks, services and checks.

use super::{assert_valid, problems};
use crate::generate::job_with;
use floe_admission::rules::validate;
use serde_json::{Value, json};

#[test]
fn validates_networks() {
    let n = "group \"front\" -> network";
    let check = |pointer: &str, value: Value, want: String| assert_eq!(problems(&job_with(&[(pointer, value)])), [want], "{pointer}");
    check("/TaskGroups/0/Networks/1", json!({}), "group \"front\": with several networks, the first must be \"bridge\" or \"cni/<name>\" and the others \"cni/<name>\"; change their modes".into());
    check(
        "/TaskGroups/0/Networks/0/Mode",
        json!("brigde"),
        format!("{n}: mode \"brigde\" is unknown; use one of: bridge, host, none, cni/<name>"),
    );
    check("/TaskGroups/0/Networks/0/Mode", json!("cni/"), format!("{n}: mode \"cni/\" names no configuration; write \"cni/<name>\""));
    check(
        "/TaskGroups/0/Networks/0/Hostname",
        json!("a_b"),
        format!("{n}: hostname \"a_b\" is not a host name (letters, digits, dashes and dots); rename it"),
    );
    check(
        "/TaskGroups/0/Networks/0/DNS",
        json!({"Servers": ["ns1"]}),
        format!("{n} -> dns: server \"ns1\" is not an IP address; write for example \"192.0.2.53\""),
    );
    check("/TaskGroups/0/Networks/0/DNS", json!({"Searches": ["a b"]}), format!("{n} -> dns: \"a b\" must be one word; split it"));
    check(
        "/TaskGroups/0/Networks/0/ReservedPorts/0/Value",
        json!(0),
        format!("{n} -> port \"admin\": static must be at least 1 (it is 0)"),
    );
    check(
        "/TaskGroups/0/Networks/0/ReservedPorts/0/Value",
        json!(65_536),
        format!("{n} -> port \"admin\": static must be at most 65535 (it is 65536)"),
    );
    check(
        "/TaskGroups/0/Networks/0/DynamicPorts/0/Value",
        json!(80),
        format!("{n} -> port \"http\": a dynamic port has no number (it is 80); set static instead"),
    );
    check(
        "/TaskGroups/0/Networks/0/DynamicPorts/0/To",
        json!(65_536),
        format!("{n} -> port \"http\": to must be at most 65535 (it is 65536)"),
    );
    check("/TaskGroups/0/Networks/0/DynamicPorts/0/To", json!(-2), format!("{n} -> port \"http\": to must be at least -1 (it is -2)"));
    check(
        "/TaskGroups/0/Networks/0/DynamicPorts/1",
        json!({"Label": "http"}),
        "group \"front\": port \"http\" is defined more than once; use unique names".into(),
    );
    check(
        "/TaskGroups/0/Networks/0/ReservedPorts/1",
        json!({"Label": "b", "Value": 9000}),
        format!("{n} -> port \"b\": static port 9000 is also port \"admin\"; choose another"),
    );
    assert_valid(&[
        ("/TaskGroups/0/Networks/0/ReservedPorts/0/Value", json!(1)),
        ("/TaskGroups/0/Networks/0/ReservedPorts/0", json!({"Label": "admin", "Value": 65_535, "To": -1})),
        ("/TaskGroups/0/Networks/0/ReservedPorts/1", json!({"Label": "b", "Value": 9000, "HostNetwork": "lan"})),
        ("/TaskGroups/0/Networks/0/ReservedPorts/1", json!({"Label": "b", "Value": 9000, "IgnoreCollision": true})),
        ("/TaskGroups/0/Networks/0/Hostname", json!("web-${NOMAD_ALLOC_INDEX}")),
        ("/TaskGroups/0/Networks/0/DNS", json!({"Servers": ["192.0.2.1", "::1"], "Searches": ["a.b"], "Options": ["ndots:2"]})),
    ]);
    let warnings = validate(&job_with(&[("/TaskGroups/0/Networks/0/MBits", json!(10))])).unwrap();
    assert_eq!(warnings.0, ["group \"front\" -> network: mbits has no effect; remove it"]);
}

#[test]
fn validates_services() {
    let s = "group \"front\" -> service \"front\"";
    let check = |pointer: &str, value: Value, want: String| assert_eq!(problems(&job_with(&[(pointer, value)])), [want], "{pointer}");
    check(
        "/TaskGroups/0/Services/0/Name",
        json!("a_b"),
        "group \"front\" -> service \"a_b\": name \"a_b\" must be letters, digits and inner dashes, at most 63 (it names a host in DNS); rename it".into(),
    );
    check(
        "/TaskGroups/0/Services/0/PortLabel",
        json!("htpp"),
        format!("{s}: port \"htpp\" is not a port of the group; did you mean \"http\"? add it to the group's network"),
    );
    check("/TaskGroups/0/Services/0/PortLabel", json!("0"), format!("{s}: port must be at least 1 (it is 0)"));
    check("/TaskGroups/0/Services/0/Provider", json!("etcd"), format!("{s}: provider \"etcd\" is unknown; use one of: nomad, consul"));
    check(
        "/TaskGroups/0/Services/0/AddressMode",
        json!("hots"),
        format!("{s}: address_mode \"hots\" is unknown; did you mean \"host\"? use one of: auto, alloc, alloc_ipv6, driver, host"),
    );
    check("/TaskGroups/0/Services/0/TaskName", json!("ghost"), format!("{s}: task \"ghost\" is not in the group; name one of its tasks"));
    check(
        "/TaskGroups/0/Services/0/OnUpdate",
        json!("wait"),
        format!("{s}: on_update \"wait\" is unknown; use one of: require_healthy, ignore_warnings, ignore"),
    );
    check("/TaskGroups/0/Services/0/Connect", json!({}), format!("{s}: connect is empty; add sidecar_service"));
    let upstream = |fields| json!({"SidecarService": {"Proxy": {"Upstreams": [fields]}}});
    check(
        "/TaskGroups/0/Services/0/Connect",
        upstream(json!({"DestinationName": "db", "LocalBindPort": 1, "LocalBindAddress": "0.0.0.0"})),
        format!("{s} -> upstreams \"db\": local_bind_port must be 1 to 65535, and local_bind_address an IPv4 loopback address"),
    );
    check(
        "/TaskGroups/0/Services/0/Hostnames",
        json!(["*.test"]),
        format!(
            "{s}: host name \"*.test\" must be a DNS name such as shop.example.com or *.example.com, of at most 115 characters, without a scheme, port or path"
        ),
    );
    check(
        "/TaskGroups/0/Services/1",
        json!({"Name": "front", "PortLabel": "http"}),
        format!("{s}: it is defined more than once with port \"http\"; rename or remove one"),
    );
    check(
        "/TaskGroups/0/Services/0/Checks",
        json!([{"Name": "c", "Type": "http", "Interval": "10s", "Timeout": "1s"}]),
        format!("{s} -> check \"c\": path is missing; write for example \"/health\""),
    );
    check(
        "/TaskGroups/0/Services/0/Checks",
        json!([{"Name": "c", "Type": "docker", "Interval": "10s", "Timeout": "1s"}]),
        format!("{s} -> check \"c\": type \"docker\" is unknown; use one of: http, tcp, grpc, script"),
    );
    check(
        "/TaskGroups/0/Services/0/Checks",
        json!([{"Name": "c", "Type": "tcp", "Interval": "10s", "Timeout": "999ms"}]),
        format!("{s} -> check \"c\": timeout must be at least 1s (it is 999ms)"),
    );
    let address =
        job_with(&[("/TaskGroups/0/Services/0/Address", json!("192.0.2.1")), ("/TaskGroups/0/Services/0/AddressMode", json!("host"))]);
    assert_eq!(problems(&address), [format!("{s}: address \"192.0.2.1\" needs address_mode \"auto\" (it is \"host\"); remove one")]);
    assert_valid(&[
        ("/TaskGroups/0/Services/0/Name", json!("a-${NOMAD_ALLOC_INDEX}")),
        ("/TaskGroups/0/Services/0/PortLabel", json!("65535")),
        ("/TaskGroups/0/Services/0/PortLabel", json!("")),
        ("/TaskGroups/0/Services/0/TaskName", json!("server")),
        ("/TaskGroups/0/Services/1", json!({"Name": "front", "PortLabel": "admin"})),
        ("/TaskGroups/0/Services/0/Checks", json!([{"Type": "tcp", "Interval": "1s", "Timeout": "1s"}])),
        ("/TaskGroups/0/Tasks/0/Services", json!([{"PortLabel": "http", "TaskName": "server"}])),
    ]);
}

#[test]
fn validates_checks() {
    let at = "group \"front\" -> service \"front\" -> check \"c\"";
    let check = |provider: &str, port: &str, mut check: Value| {
        for (key, value) in [("Name", json!("c")), ("Interval", json!("10s")), ("Timeout", json!("1s"))] {
            check[key] = value;
        }
        problems(&job_with(&[
            ("/TaskGroups/0/Services/0/Provider", json!(provider)),
            ("/TaskGroups/0/Services/0/PortLabel", json!(port)),
            ("/TaskGroups/0/Services/0/Checks", json!([check])),
        ]))
    };
    let none: [String; 0] = [];
    assert_eq!(check("consul", "", json!({"Type": "script", "Command": "/bin/true"})), none);
    assert_eq!(check("consul", "http", json!({"Type": "grpc"})), none);
    assert_eq!(check("consul", "http", json!({"Type": "script"})), [format!("{at}: command is missing; set the command to run")]);
    assert_eq!(check("nomad", "", json!({"Type": "tcp"})), [format!("{at}: port is missing; set it here or in the service")]);
    assert_eq!(check("nomad", "", json!({"Type": "tcp", "PortLabel": "http"})), none);
    assert_eq!(check("nomad", "http", json!({})), [format!("{at}: type is missing; set it to \"http\", \"tcp\", \"grpc\" or \"script\"")]);
    for (fields, message) in [
        (json!({"Type": "tcp", "FailuresBeforeWarning": 3, "FailuresBeforeCritical": 2}), "must not be greater than"),
        (json!({"Type": "tcp", "OnUpdate": "ignore", "CheckRestart": {"Limit": 1}}), "cannot be combined with check_restart"),
        (json!({"Type": "tcp", "OnUpdate": "ignore_warnings", "CheckRestart": {"Limit": 1}}), "needs ignore_warnings"),
        (json!({"Type": "grpc", "Protocol": "https"}), "set grpc_use_tls"),
        (json!({"Type": "script", "Command": "x", "TaskName": "ghost"}), "is not in the group"),
    ] {
        let problems = check("nomad", "http", fields);
        assert!(problems.len() == 1 && problems[0].contains(message), "{problems:?}");
    }
    let weight = |passing: u32| problems(&job_with(&[("/TaskGroups/0/Services/0/Weights", json!({"Passing": passing}))])).len();
    assert_eq!((weight(65_535), weight(65_536)), (0, 1));
    let limit = json!({"Type": "tcp", "CheckRestart": {"Limit": -1}});
    assert_eq!(check("nomad", "http", limit), [format!("{at}: check_restart limit must be at least 0 (it is -1)")]);
}

#[test]
fn validates_ingress_blocks() {
    let service = "/TaskGroups/0/Services/0";
    let with = |block: &Value| {
        problems(&job_with(&[
            (&format!("{service}/Hostnames"), json!(["a.test", "*.a.test"])),
            (&format!("{service}/Ingress"), block.clone()),
        ]))
    };
    let hash = |cost: u8| json!({"BasicAuth": {"a": format!("$2y${cost:02}${}", "a".repeat(53))}});
    let paths = |count: usize| json!({"Paths": (0..count).map(|n| format!("/{n}")).collect::<Vec<_>>()});
    let header = |bytes: usize| json!({"RequestHeaders": {"X": "a".repeat(bytes)}});
    let redirect = |fields: Value| json!({"Redirects": [fields]});
    for good in [
        json!({"Paths": ["/", "/.well-known/Matrix/"], "StripPath": true, "Allow": ["10.0.0.0/8", "fd00::1"]}),
        json!({"ResponseHeaders": {"Report-To": "{\"a\": 1}", "Server": ""}}),
        redirect(json!({"Exact": true, "To": "/app"})),
        redirect(json!({"Host": "*.a.test", "To": "https://a.test"})),
        hash(14),
        paths(500),
        header(524_000),
    ] {
        assert_eq!(with(&good), [""; 0]);
    }
    for (bad, message) in [
        (json!({"Paths": ["/api/*"]}), "must be a prefix"),
        (json!({"Paths": ["/{env.HOME}"]}), "must be a prefix"),
        (json!({"Paths": ["/a/../b"]}), "must be a prefix"),
        (json!({"Paths": ["api"]}), "must be a prefix"),
        (json!({"StripPath": true}), "needs paths"),
        (json!({"Protocol": "h3"}), "is unknown"),
        (json!({"Allow": ["10.0.0.0/33"]}), "must be an IP address"),
        (json!({"Allow": ["10.0.0.0/08"]}), "must be an IP address"),
        (json!({"BasicAuth": {"a": "password"}}), "must be a bcrypt hash"),
        (hash(15), "must be a bcrypt hash"),
        (json!({"RequestHeaders": {"X-*": ""}}), "header name"),
        (json!({"RequestHeaders": {"X": "a\r\nY: b"}}), "line breaks"),
        (json!({"RequestHeaders": {"X": "a", "x": "b"}}), "set twice"),
        (json!({"ResponseHeaders": {"Content-Length": "1"}}), "managed by the proxy"),
        (json!({"CanaryHostnames": ["a.test"]}), "also in canary_hostnames"),
        (json!({"CanaryHostnames": ["{a}.test"]}), "must be a DNS name"),
        (redirect(json!({"To": "/app"})), "its own target"),
        (redirect(json!({"To": "https://a.test"})), "its own target"),
        (redirect(json!({"Path": "/a", "To": "//b.test"})), "must be a URL or a path"),
        (redirect(json!({"Path": "/a", "To": "/b", "Status": 200})), "status must be"),
        (redirect(json!({"Host": "b.test", "To": "https://c.test"})), "not a host name of the service"),
        (json!({"Paths": ["/a"], "Redirects": [{"Path": "/b", "To": "/c"}]}), "outside the service's paths"),
        (paths(501), "at most 1000 routes"),
        (header(524_288), "at most 1048576 bytes"),
    ] {
        let found = with(&bad);
        assert!(found.len() == 1 && found[0].contains(message), "{message}: {found:?}");
    }
    assert!(problems(&job_with(&[(&format!("{service}/Ingress"), json!({}))]))[0].contains("has no host name"));
}
