//! The `vault` and `consul` blocks: the external stores that templates read, and the paths that each job may read. Token files are not read
//! here.

use super::{ConsulBlock, VaultBlock, check};
use anyhow::{Context, bail};
use floe_client::{JOB_PLACEHOLDER, NAMESPACE_PLACEHOLDER, Store, StoreSettings, store_address};
use floe_model::Nanos;
use std::collections::BTreeMap;

/// By default, a job may read only the paths under its own namespace and name.
const DEFAULT_PATHS: [(Store, &str); 2] = [(Store::Vault, "secret/data/{{namespace}}/{{job}}"), (Store::Consul, "{{namespace}}/{{job}}")];
/// The address of the local Consul agent.
const DEFAULT_CONSUL_ADDRESS: &str = "http://127.0.0.1:8500";
/// How often values are polled by default.
const DEFAULT_POLL_INTERVAL: Nanos = Nanos::from_secs(30);
/// The allowed range of `poll_interval`.
const POLL_INTERVAL_RANGE: std::ops::RangeInclusive<Nanos> = Nanos::from_secs(1)..=Nanos::from_mins(60);
/// Maximum entries in a store's `paths`.
const MAX_PATHS: usize = 64;

/// Builds the settings of the configured stores.
pub(super) fn configured(
    vault: Option<&VaultBlock>,
    consul: Option<&ConsulBlock>,
    is_client: bool,
) -> anyhow::Result<BTreeMap<Store, StoreSettings>> {
    let vault = vault.filter(|block| block.enabled != Some(false)).map(|block| (Store::Vault, vault_settings(block)));
    let consul = consul.map(|block| (Store::Consul, consul_settings(block)));
    let mut stores = BTreeMap::new();
    for (store, settings) in vault.into_iter().chain(consul).filter(|_| is_client) {
        let block = store.block();
        stores.insert(store, settings.with_context(|| block.to_owned())?);
    }
    Ok(stores)
}

fn vault_settings(block: &VaultBlock) -> anyhow::Result<StoreSettings> {
    let VaultBlock { enabled: _, address, namespace, token_file, ca_file, paths, poll_interval, .. } = block;
    if address.is_empty() {
        bail!("address is missing: write https://HOST:PORT");
    }
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-/".contains(c);
    if !namespace.chars().all(is_plain) {
        bail!("namespace {namespace:?} is invalid: use letters, digits, ., _, - and /");
    }
    Ok(StoreSettings {
        address: store_address(address).map_err(anyhow::Error::msg)?,
        token_file: check::path("token_file", token_file)?,
        namespace: Some(namespace.trim_matches('/').to_owned()).filter(|n| !n.is_empty()),
        ca_file: check::path("ca_file", ca_file)?,
        paths: allowed_paths(Store::Vault, paths.as_deref())?,
        tls: floe_https::TlsOptions::new(address, [&block.cert_file, &block.key_file, &block.tls_server_name])
            .map_err(anyhow::Error::msg)?,
        poll_interval: interval(*poll_interval)?,
    })
}

fn consul_settings(block: &ConsulBlock) -> anyhow::Result<StoreSettings> {
    let ConsulBlock { address, token_file, ca_file, paths, poll_interval, .. } = block;
    let address = match address.as_str() {
        "" => DEFAULT_CONSUL_ADDRESS.to_owned(),
        // Consul's own tools omit the scheme.
        bare if !bare.contains("://") => format!("http://{bare}"),
        url => url.to_owned(),
    };
    // Without a token there is no credential to leak, so plain HTTP gets only a warning. The address must be valid either way.
    let origin = match address.strip_prefix("http://").filter(|_| token_file.is_empty()) {
        Some(rest) => store_address(&format!("https://{rest}")).and_then(|_| floe_https::service::base_url(&address, None)),
        None => store_address(&address),
    };
    Ok(StoreSettings {
        address: origin.map_err(anyhow::Error::msg)?,
        token_file: check::path("token_file", token_file)?,
        namespace: None,
        ca_file: check::path("ca_file", ca_file)?,
        paths: allowed_paths(Store::Consul, paths.as_deref())?,
        tls: floe_https::TlsOptions::new(&address, [&block.cert_file, &block.key_file, &block.tls_server_name])
            .map_err(anyhow::Error::msg)?,
        poll_interval: interval(*poll_interval)?,
    })
}

/// Whether requests to the store cross the network without TLS.
pub(super) fn is_plaintext(settings: &StoreSettings) -> bool {
    let host = settings.address.strip_prefix("http://").and_then(|rest| rest.rsplit_once(':'));
    host.is_some_and(|(host, _)| !floe_https::is_loopback(host))
}

fn allowed_paths(store: Store, paths: Option<&[String]>) -> anyhow::Result<Vec<String>> {
    let Some(paths) = paths else {
        return Ok(DEFAULT_PATHS.iter().filter(|(kind, _)| *kind == store).map(|(_, path)| (*path).to_owned()).collect());
    };
    if paths.len() > MAX_PATHS {
        bail!("paths: there are {}, and at most {MAX_PATHS} are allowed", paths.len());
    }
    paths.iter().map(|path| parse_path(path)).collect()
}

fn parse_path(text: &str) -> anyhow::Result<String> {
    if text == "/" {
        return Ok(String::new());
    }
    let path = text.trim_matches('/');
    if path.contains('*') {
        bail!("paths: {text:?}: remove the *; a path matches itself and everything below it, and \"/\" matches everything");
    }
    for part in path.split('/') {
        if matches!(part, "" | "." | "..") || part.contains(char::is_control) {
            bail!("paths: {text:?} is not a valid path; use one such as \"secret/data/{NAMESPACE_PLACEHOLDER}/{JOB_PLACEHOLDER}\"");
        }
        if part.contains(['{', '}']) && ![NAMESPACE_PLACEHOLDER, JOB_PLACEHOLDER].contains(&part) {
            bail!(
                "paths: {text:?}: {part:?} is not a placeholder; use {NAMESPACE_PLACEHOLDER} or {JOB_PLACEHOLDER} as a whole path segment"
            );
        }
    }
    Ok(path.to_owned())
}

fn interval(value: Option<Nanos>) -> anyhow::Result<std::time::Duration> {
    let value = value.unwrap_or(DEFAULT_POLL_INTERVAL);
    if !POLL_INTERVAL_RANGE.contains(&value) {
        bail!("poll_interval {value}: use {} to {}", POLL_INTERVAL_RANGE.start(), POLL_INTERVAL_RANGE.end());
    }
    Ok(value.to_std())
}

/// The error message if the unknown key is an inline token, which Nomad allows, otherwise `None`.
pub(super) fn inline_secret_error(unknown: &str) -> Option<String> {
    let key = unknown.split(' ').next()?;
    match key {
        "vault.token" | "consul.token" => {
            Some(format!("secrets are not allowed in the configuration: write the token to a file and set {key}_file"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::{super::tests::load, *};
    use std::time::Duration;

    fn stores(text: &str) -> Result<BTreeMap<Store, StoreSettings>, String> {
        let text = format!("data_dir = \"/a\"\nserver {{\n enabled = true\n}}\nclient {{\n enabled = true\n}}\n{text}");
        load(&[("a.hcl", &text)], |_| {}).map(|config| config.stores).map_err(|e| format!("{e:#}"))
    }

    #[test]
    fn blocks_set_address_and_allowed_paths() {
        assert!(stores("").unwrap().is_empty());
        assert!(stores("vault {\n enabled = false\n}").unwrap().is_empty());
        let found = stores("vault {\n enabled = true\n address = \"https://Vault.example\"\n token_file = \"/run/t\"\n namespace = \"team/\"\n}\nconsul {}").unwrap();
        let vault = StoreSettings {
            address: "https://vault.example:443".to_owned(),
            token_file: Some("/run/t".into()),
            namespace: Some("team".to_owned()),
            ca_file: None,
            tls: Default::default(),
            paths: vec!["secret/data/{{namespace}}/{{job}}".to_owned()],
            poll_interval: Duration::from_secs(30),
        };
        assert_eq!(found[&Store::Vault], vault);
        assert_eq!(
            (found[&Store::Consul].address.as_str(), found[&Store::Consul].paths.as_slice()),
            (DEFAULT_CONSUL_ADDRESS, ["{{namespace}}/{{job}}".to_owned()].as_slice())
        );
        let custom = stores(
            "consul {\n address = \"127.0.0.1:8501\"\n paths = [\"/app/{{job}}/\", \"/\"]\n poll_interval = \"1s\"\n ca_file = \"/ca\"\n}",
        )
        .unwrap();
        let custom = &custom[&Store::Consul];
        assert_eq!(
            (custom.address.as_str(), custom.paths.as_slice()),
            ("http://127.0.0.1:8501", ["app/{{job}}".to_owned(), String::new()].as_slice())
        );
        assert_eq!((custom.poll_interval, custom.ca_file.clone()), (Duration::from_secs(1), Some("/ca".into())));
    }

    #[test]
    fn the_example_has_every_option_and_its_defaults() {
        const EXAMPLE: &str = include_str!("../../../../examples/agent.hcl");
        for (name, block) in
            [("vault", serde_json::to_value(VaultBlock::default())), ("consul", serde_json::to_value(ConsulBlock::default()))]
        {
            let text: Vec<&str> = EXAMPLE.lines().skip_while(|l| *l != format!("# {name} {{")).take_while(|l| *l != "# }").collect();
            for key in super::super::tests::keys(&block.unwrap()) {
                assert!(
                    text.iter().any(|l| l.trim_start_matches(['#', ' ']).starts_with(&key)),
                    "examples/agent.hcl does not have {name}.{key}"
                );
            }
            let text = text.iter().map(|l| l.trim_start_matches("# ")).collect::<Vec<_>>().join("\n");
            let (example, minimal) =
                (stores(&format!("{text}\n}}")).unwrap(), stores(&format!("{name} {{ address = \"https://vault:8200\" }}")).unwrap());
            let defaults =
                |stores: &BTreeMap<Store, StoreSettings>| stores.values().map(|s| (s.paths.clone(), s.poll_interval)).collect::<Vec<_>>();
            assert_eq!(defaults(&example), defaults(&minimal));
        }
    }

    #[test]
    fn errors_name_the_option() {
        for (text, expected) in [
            ("vault {}", "vault: address is missing"),
            ("vault { address = \"http://vault:8200\" }", "is not encrypted: secrets would be sent in plaintext"),
            ("vault { address = \"https://me:hunter2@vault\" }", "a username or password"),
            ("vault { token = \"hunter2\" }", "set vault.token_file"),
            ("vault { tls_skip_verify = true }", "not supported yet: vault.tls_skip_verify"),
            ("vault { adress = \"x\" }", "did you mean address"),
            ("consul {\n address = \"consul:8500\"\n token_file = \"/t\"\n}", "is not encrypted"),
            ("consul { address = \"consul:8500/v1\" }", "has a path"),
            ("consul { cert_file = \"/c\" }", "set both cert_file and key_file"),
            ("consul { tls_server_name = \"a b\" }", "is not a DNS name"),
            ("consul { tls_server_name = \"a\" }", "starts with https://"),
            ("consul { token = \"x\" }", "set consul.token_file"),
            ("consul { auth = \"x\" }", "not supported yet: consul.auth"),
            ("consul { token_file = \"t\" }", "consul: token_file \"t\" must be absolute"),
            ("consul { poll_interval = \"999ms\" }", "use 1s to 1h"),
            ("consul { poll_interval = \"61m\" }", "use 1s to 1h"),
            ("consul { paths = [\"a/*\"] }", "remove the *"),
            ("consul { paths = [\"a/../b\"] }", "is not a valid path"),
            ("consul { paths = [\"\"] }", "is not a valid path"),
            ("consul { paths = [\"a/x-{{job}}\"] }", "is not a placeholder"),
            ("consul { paths = [\"{{group}}\"] }", "is not a placeholder"),
        ] {
            let error = stores(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
        }
        let paths = |count: usize| stores(&format!("consul {{ paths = {:?} }}", vec!["a"; count]));
        assert!(paths(MAX_PATHS).is_ok() && paths(MAX_PATHS + 1).unwrap_err().contains("at most 64"));
        let server = load(&[("a.hcl", "data_dir = \"/a\"\nserver {\n enabled = true\n}\nconsul {}")], |_| {}).unwrap();
        assert!(server.stores.is_empty() && server.warnings.concat().contains("only clients"));
    }
}
