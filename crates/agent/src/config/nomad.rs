//! Translates Nomad's configuration keys to floe's.

use super::document::{get, set, take};
use serde_json::Value;

/// Each floe key with its Nomad aliases, in order of precedence. The floe key overrides all aliases.
const ALIASES: &[(&str, &[&str])] = &[
    ("plugin.raw_exec.config.enabled", &["client.options.driver.raw_exec.enable"]),
    ("client.allow_caps", &["plugin.exec.config.allow_caps", "plugin.java.config.allow_caps"]),
    ("client.images.privileged", &["plugin.docker.config.allow_privileged", "client.options.docker.privileged.enabled"]),
    (
        "client.images.host_paths",
        &[
            "plugin.docker.config.volumes.enabled",
            "client.options.docker.volumes.enabled",
            "plugin.nomad-driver-podman.config.volumes.enabled",
            "plugin.podman.config.volumes.enabled",
        ],
    ),
    (
        "client.images.allow_caps",
        &["plugin.docker.config.allow_caps", "client.options.docker.caps.allowlist", "client.options.docker.caps.whitelist"],
    ),
    ("client.images.allow_runtimes", &["plugin.docker.config.allow_runtimes"]),
    ("client.images.auth_config", &["plugin.docker.config.auth.config", "client.options.docker.auth.config"]),
    ("client.images.auth_helper", &["plugin.docker.config.auth.helper", "client.options.docker.auth.helper"]),
    ("client.images.gc_delay", &["plugin.docker.config.gc.image_delay", "client.options.docker.cleanup.image.delay"]),
    ("client.allow_drivers", &["client.options.driver.allowlist", "client.options.driver.whitelist"]),
    ("client.deny_drivers", &["client.options.driver.denylist", "client.options.driver.blacklist"]),
    ("client.advertise_ip", &[INTERFACE_KEY]),
];
const INTERFACE_KEY: &str = "client.network_interface";

/// Pairs of a floe address list and a Nomad address list that is appended to it.
const JOIN_LISTS: [(&str, &str); 3] = [
    ("client.servers", "client.server_join.retry_join"),
    ("server.retry_join", "server.start_join"),
    ("server.retry_join", "server.server_join.start_join"),
];

/// Rewrites the document's Nomad keys to floe's, and returns warnings.
pub(super) fn translate(document: &mut Value) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(Value::String(name)) = get(document, INTERFACE_KEY).filter(|name| **name != "") {
        *name = if name.contains("{{") {
            name.replace("attr \"name\"", "attr \"address\"")
        } else {
            format!("{{{{ GetInterfaceIP {name:?} }}}}")
        };
    }
    for (key, alias) in ALIASES.iter().flat_map(|(key, aliases)| aliases.iter().map(move |alias| (key, alias))) {
        match (take(document, alias), get(document, key).cloned()) {
            (Some(value), None | Some(Value::Null)) => set(document, key, value),
            (Some(value), Some(kept)) if value != kept => warnings.push(format!("ignoring {alias}: {key} is already {kept}")),
            _ => {}
        }
    }
    for (key, extra) in JOIN_LISTS {
        if let Some(extra) = take(document, extra) {
            let lists = take(document, key).into_iter().chain([extra]);
            set(document, key, lists.flat_map(|list| list.as_array().cloned().unwrap_or_else(|| vec![list])).collect());
        }
    }
    if let Some(Value::Object(meta)) = get(document, "client.meta") {
        meta.values_mut().filter(|value| value.is_boolean() || value.is_number()).for_each(|value| *value = value.to_string().into());
    }
    if take(document, "consul.ssl").is_some_and(|ssl| is_true(&ssl)) {
        let address = get_string(document, "consul.address").unwrap_or_else(|| "127.0.0.1:8500".to_owned());
        set(document, "consul.address", format!("https://{}", address.rsplit("://").next().unwrap_or_default()).into());
    }
    warnings.extend(translate_listeners(document));
    warnings
}

fn is_true(value: &Value) -> bool {
    *value == true || value == "true" || value == "1"
}

fn get_string(document: &mut Value, path: &str) -> Option<String> {
    get(document, path)?.as_str().map(str::to_owned)
}

fn is_loopback(address: &str) -> bool {
    address == "localhost" || address.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Translates the listener and TLS settings, and returns a warning if the certificate is ignored. In Nomad, `bind_addr` and `tls` cover all
/// ports. In floe, `bind_addr` applies only to RPC, and the certificate only to remote API callers.
fn translate_listeners(document: &mut Value) -> Option<String> {
    let has_own_ca = get(document, "tls.ca_file").is_some();
    let serves_https = get(document, "tls.http").is_some_and(|http| is_true(http));
    let http = get_string(document, "addresses.http").or_else(|| get_string(document, "bind_addr").filter(|_| has_own_ca && serves_https));
    // Drop loopback addresses, because the API always listens on loopback.
    let remote = http.map(|list| list.split(' ').filter(|address| !is_loopback(address)).collect::<Vec<_>>().join(" "));
    if let Some(remote) = &remote {
        set(document, "addresses.http", remote.as_str().into());
    }
    if let Some(rpc) = take(document, "addresses.rpc") {
        set(document, "bind_addr", rpc);
    }
    let is_used = serves_https && remote.is_some_and(|remote| !remote.is_empty());
    (has_own_ca && !is_used).then(|| {
        for key in ["tls.cert_file", "tls.key_file"].into_iter().chain(serves_https.then_some("tls.http")) {
            take(document, key);
        }
        "ignoring tls.cert_file, tls.key_file: they apply only with tls.http = true and a remote addresses.http".to_owned()
    })
}

/// Whether a Nomad key that floe does not support is rejected or ignored, and why.
#[derive(Clone, Copy)]
pub(super) struct Rule {
    pub(super) key: &'static str,
    pub(super) is_refused: bool,
    pub(super) reason: &'static str,
}

pub(super) fn rules() -> impl Iterator<Item = Rule> {
    let paragraphs = include_str!("nomad_keys.txt").split("\n\n").skip(1).filter_map(|paragraph| paragraph.split_once('\n'));
    paragraphs.flat_map(|(head, keys)| {
        let (action, reason) = head.split_once(": ").unwrap_or_default();
        keys.split_whitespace().map(move |key| Rule { key, is_refused: action != "ignore", reason })
    })
}

/// The most specific rule for a dotted key.
pub(super) fn rule_for(key: &str) -> Option<Rule> {
    let key = key.to_ascii_lowercase();
    let covers = |rule: &Rule| key.strip_prefix(rule.key).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    rules().filter(covers).max_by_key(|rule| rule.key.len())
}
