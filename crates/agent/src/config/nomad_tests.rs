//! Tests with configurations written for Nomad.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use super::*;

/// Validates `text` as a configuration file without a file extension.
fn read(text: &str) -> Result<AgentConfig, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let args =
        AgentArgs { config: vec![file.path().to_owned()], server: true, client: true, data_dir: Some("/a".into()), ..AgentArgs::default() };
    AgentConfig::read(&args, &Machine::Other).map_err(|error| format!("{error:#}"))
}

const HCL1: &str = r#"
bind_addr = "0.0.0.0"
ports { http = "5646", serf = 4648 }
client {
  network_interface = "eth1"
  options { "driver.raw_exec.enable" = "1" docker.caps.whitelist = "CHOWN, NET_ADMIN" }
  meta { "disk.kind" = "ssd" fast = true }
  server_join { retry_join = ["b",] }
}
client { servers = ["a"] host_volume "a.b" { path = "/srv" read_only = "true" } }
plugin "docker" { config { allow_privileged = true volumes { enabled = true } } }
"#;

#[test]
fn nomad_keys_take_effect() {
    let config = read(HCL1).unwrap();
    assert!(config.raw_exec && config.images.privileged && config.images.host_paths && config.host_volumes["a.b"].read_only);
    assert_eq!((config.http_port, config.advertise_rpc.as_deref(), config.api), (5646, Some("192.0.2.1"), None));
    assert_eq!(config.warnings, ["ignoring ports.serf: floe has no gossip protocol"]);
    let client = config.file.client;
    assert_eq!(client.servers, ["a:4647", "b:4647"]);
    assert_eq!(client.images.allow_caps.unwrap(), ["CHOWN", "NET_ADMIN"]);
    assert_eq!([&client.meta["disk.kind"], &client.meta["fast"], &client.advertise_ip], ["ssd", "true", "192.0.2.1"]);
}

#[test]
fn truncated_file_is_rejected() {
    for truncated in
        (0..HCL1.len()).map(|end| &HCL1[..end]).filter(|truncated| truncated.matches('{').count() > truncated.matches('}').count())
    {
        assert!(read(truncated).is_err(), "{truncated}");
    }
    assert!(read(&"\"a\" {".repeat(10_000)).unwrap_err().contains("deeper"));
}

#[test]
fn json_may_wrap_blocks_in_lists_and_floes_own_key_wins() {
    let config =
        read(r#"{"plugin": [{"docker": [{"config": [{"allow_privileged": true}]}]}], "client": {"images": {"privileged": false}}}"#)
            .unwrap();
    assert!(!config.images.privileged && config.warnings[0].contains("client.images.privileged is already false"));
}

#[test]
fn nomad_certificate_is_used_only_for_remote_https() {
    let api = |extra: &str| {
        read(&format!(r#"bind_addr = "10.0.0.1" tls {{ ca_file = "/ca" cert_file = "/c" key_file = "/k" }} {extra}"#)).unwrap().api
    };
    assert_eq!(api("tls { http = true }").unwrap().tls, ApiTls::Files { certificate: "/c".into(), key: "/k".into() });
    assert_eq!((api(""), api("tls { http = true } addresses { http = \"127.0.0.1\" }")), (None, None));
}

#[test]
fn all_problems_are_reported_and_restrictions_are_never_ignored() {
    let text = r#"nme = "a" ports { http = "x" } server { num_schedulers = 0 } consul { token = "hunter2" }
        client { memory_total_mb = 0 disable_remote_exec = true options { "user.denylist" = "root" } }"#;
    let error = read(text).unwrap_err();
    assert!(error.starts_with("7 problems") && !error.contains("hunter2"), "{error}");
    let many: String = (0..500).map(|n| format!("key{n} = 1\n")).collect();
    assert!(read(&many).unwrap_err().contains("the rest was not checked"));
}

#[test]
fn driver_lists_and_go_style_numbers_are_read() {
    let text =
        r#"ports { http = 0x1a2B, rpc = 017777 } client { options { "driver.allowlist" = "docker, exec" driver.blacklist = "exec" } }"#;
    let config = read(text).unwrap();
    assert_eq!((config.http_port, config.rpc_port), (0x1a2b, 0o17777));
    assert_eq!(config.file.client.allow_drivers, ["docker", "exec"]);
    assert_eq!(config.file.client.deny_drivers, ["exec"]);
}

#[test]
fn consul_on_the_network_may_use_plain_http_without_a_token() {
    assert!(read(r#"consul { address = "192.0.2.5:8500" }"#).unwrap().warnings.concat().contains("consul.address is not encrypted"));
    assert!(read("consul {}").unwrap().warnings.is_empty());
}
