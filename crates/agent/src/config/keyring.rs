//! The `keyring` blocks, which locate the key-encryption keys that wrap the cluster's root keys. The keys themselves are read by
//! `floe_keyring::Keks`.

use super::check;
use anyhow::{Context, bail};
use floe_keyring::{KekConfig, Provider, Transit};
use floe_model::wire;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::{collections::BTreeMap, path::PathBuf};

/// The environment variable that names a systemd unit's credentials directory.
const CREDENTIALS_DIRECTORY: &str = "CREDENTIALS_DIRECTORY";
/// The providers in the order in which they are tried: local before remote.
const KINDS: [&str; 4] = ["file", "credential", "age", "transit"];

wire! {
    /// `keyring "file"`.
    pub(super) struct FileBlock {
        "active" active: Option<bool>,
        "path" path: String,
    }

    /// `keyring "credential"`.
    pub(super) struct CredentialBlock {
        "active" active: Option<bool>,
        "name" name: String,
    }

    /// `keyring "age"`.
    pub(super) struct AgeBlock {
        "active" active: Option<bool>,
        "recipients" recipients: Vec<String>,
        "identity_file" identity_file: String,
    }

    /// `keyring "transit"`.
    pub(super) struct TransitBlock {
        "active" active: Option<bool>,
        "address" address: String,
        "key_name" key_name: String,
        "mount_path" mount_path: String,
        "token_file" token_file: String,
        "namespace" namespace: String,
        "ca_cert" ca_cert: String,
        "cert_file" cert_file: String,
        "key_file" key_file: String,
        "tls_server_name" tls_server_name: String,
    }
}

/// Returns the configured key-encryption keys, in the order in which they are tried.
pub(super) fn configs(blocks: &BTreeMap<String, Value>, is_server: bool) -> anyhow::Result<Vec<KekConfig>> {
    if let Some(other) = blocks.keys().find(|kind| !KINDS.contains(&kind.as_str())) {
        bail!("{}", unsupported_message(other));
    }
    if !blocks.is_empty() && !is_server {
        bail!("keyring is for servers: enable the server (server {{ enabled = true }}), or remove it");
    }
    let credentials = std::env::var_os(CREDENTIALS_DIRECTORY).map(PathBuf::from);
    let mut found = Vec::new();
    for kind in KINDS {
        let kind_blocks = blocks.get(kind).map(instances).unwrap_or_default();
        for block in kind_blocks {
            let context = || format!("keyring {kind:?}");
            let config = match kind {
                "file" => file(&decode(kind, block)?),
                "credential" => credential(&decode(kind, block)?, credentials.clone()),
                "age" => age(&decode(kind, block)?),
                _ => transit(&decode(kind, block)?),
            };
            found.push(config.with_context(context)?);
        }
    }
    Ok(found)
}

/// Treats a single block and a list of repeated blocks alike.
fn instances(value: &Value) -> Vec<&Value> {
    match value {
        Value::Array(several) => several.iter().collect(),
        one => vec![one],
    }
}

fn decode<T: DeserializeOwned>(kind: &str, block: &Value) -> anyhow::Result<T> {
    let decoded = wire::from_value::<T>(block.clone()).with_context(|| format!("agent configuration: keyring {kind:?}"))?;
    let unknown: Vec<String> = decoded.unknown.iter().map(|key| format!("keyring.{kind}.{key}")).collect();
    anyhow::ensure!(unknown.is_empty(), "unknown key {}", unknown.join(", "));
    Ok(decoded.value)
}

fn file(block: &FileBlock) -> anyhow::Result<KekConfig> {
    Ok(KekConfig { active: active(block.active), provider: Provider::File { path: path("path", &block.path)? } })
}

fn credential(block: &CredentialBlock, directory: Option<PathBuf>) -> anyhow::Result<KekConfig> {
    let name = required("name", &block.name)?;
    Ok(KekConfig { active: active(block.active), provider: Provider::Credential { name, directory } })
}

fn age(block: &AgeBlock) -> anyhow::Result<KekConfig> {
    if block.recipients.is_empty() && block.identity_file.is_empty() {
        bail!("recipients is missing: list the public keys (age1...) to encrypt to");
    }
    let identity_file = check::path("identity_file", &block.identity_file)?;
    Ok(KekConfig { active: active(block.active), provider: Provider::Age { recipients: block.recipients.clone(), identity_file } })
}

fn transit(block: &TransitBlock) -> anyhow::Result<KekConfig> {
    let mount_path = if block.mount_path.is_empty() { "transit".to_owned() } else { block.mount_path.clone() };
    let transit = Transit {
        address: required("address", &block.address)?,
        token_file: path("token_file", &block.token_file)?,
        mount_path,
        key_name: required("key_name", &block.key_name)?,
        namespace: Some(block.namespace.clone()).filter(|n| !n.is_empty()),
        ca_cert: check::path("ca_cert", &block.ca_cert)?,
        tls: floe_https::TlsOptions::new(&block.address, [&block.cert_file, &block.key_file, &block.tls_server_name])
            .map_err(anyhow::Error::msg)?,
    };
    Ok(KekConfig { active: active(block.active), provider: Provider::Transit(transit) })
}

fn active(option: Option<bool>) -> bool {
    option.unwrap_or(true)
}

fn required(option: &str, text: &str) -> anyhow::Result<String> {
    if text.is_empty() {
        bail!("{option} is missing");
    }
    Ok(text.to_owned())
}

fn path(option: &str, text: &str) -> anyhow::Result<PathBuf> {
    check::path(option, text)?.with_context(|| format!("{option} is missing"))
}

/// The error message for an unsupported provider, with an alternative.
fn unsupported_message(kind: &str) -> String {
    match kind {
        "aead" => "keyring \"aead\" would store the key next to the data it encrypts, which protects nothing: use keyring \"file\" (floe \
            server keyring-key)"
            .to_owned(),
        "awskms" | "azurekeyvault" | "gcpckms" => format!(
            "not supported yet: keyring {kind:?}; use keyring \"transit\", or keyring \"credential\" with a key that the machine's TPM seals (systemd-creds)"
        ),
        _ => format!("keyring {kind:?} is not a known provider: use one of {}", KINDS.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::tests::load;
    use super::*;

    fn keyring(text: &str) -> anyhow::Result<Vec<KekConfig>> {
        let text = format!("data_dir = \"/a\"\nserver {{\n enabled = true\n}}\n{text}");
        load(&[("a.hcl", &text)], |_| {}).map(|config| config.keks)
    }

    #[test]
    fn local_providers_come_before_remote_ones() {
        let text = "keyring \"transit\" {\n address = \"https://vault\"\n key_name = \"floe\"\n token_file = \"/run/token\"\n namespace = \"a/b\"\n}
            keyring \"age\" {\n recipients = [\"age1x\"]\n}
            keyring \"age\" {\n active = false\n identity_file = \"/run/age\"\n}
            keyring \"file\" {\n path = \"/run/kek\"\n}";
        let found = keyring(text).unwrap();
        let age = |recipients: &[&str], identity_file: Option<&str>| Provider::Age {
            recipients: recipients.iter().map(ToString::to_string).collect(),
            identity_file: identity_file.map(PathBuf::from),
        };
        let transit = Provider::Transit(Transit {
            address: "https://vault".to_owned(),
            token_file: "/run/token".into(),
            mount_path: "transit".to_owned(),
            key_name: "floe".to_owned(),
            namespace: Some("a/b".to_owned()),
            ca_cert: None,
            tls: Default::default(),
        });
        let expected = [
            (true, Provider::File { path: "/run/kek".into() }),
            (true, age(&["age1x"], None)),
            (false, age(&[], Some("/run/age"))),
            (true, transit),
        ];
        assert_eq!(found, expected.map(|(active, provider)| KekConfig { active, provider }));
    }

    #[test]
    fn errors_name_the_option() {
        let error = |text: &str| format!("{:#}", keyring(text).unwrap_err());
        for (block, expected) in [
            ("keyring \"file\" {}", "keyring \"file\": path is missing"),
            ("keyring \"file\" {\n path = \"kek\"\n}", "path \"kek\" must be absolute"),
            ("keyring \"file\" {\n path = \"/k\"\n mode = \"x\"\n}", "unknown key keyring.file.mode"),
            ("keyring \"file\" {\n path = 1\n}", "path"),
            ("keyring \"credential\" {}", "keyring \"credential\": name is missing"),
            ("keyring \"age\" {}", "keyring \"age\": recipients is missing"),
            ("keyring \"transit\" {}", "keyring \"transit\": address is missing"),
            ("keyring \"transit\" {\n address = \"https://v\"\n}", "token_file is missing"),
            ("keyring \"transit\" {\n address = \"https://v\"\n token_file = \"/t\"\n}", "key_name is missing"),
            ("keyring \"aead\" {}", "use keyring \"file\""),
            ("keyring \"awskms\" {\n kms_key_id = \"x\"\n}", "not supported yet: keyring \"awskms\"; use keyring \"transit\""),
            ("keyring \"azurekeyvault\" {}", "not supported yet"),
            ("keyring \"gcpckms\" {}", "not supported yet"),
            ("keyring \"vault\" {}", "use one of file, credential, age, transit"),
            ("keyring {\n path = \"/k\"\n}", "\"path\" is not a known provider"),
        ] {
            assert!(error(block).contains(expected), "{block}: {}", error(block));
        }
        let client = "data_dir = \"/a\"\nclient {\n enabled = true\n servers = [\"a\"]\n}\nkeyring \"file\" {\n path = \"/k\"\n}";
        assert!(format!("{:#}", load(&[("a.hcl", client)], |_| {}).unwrap_err()).contains("keyring is for servers"));
    }

    #[test]
    fn the_example_has_every_option() {
        const EXAMPLE: &str = include_str!("../../../../examples/agent.hcl");
        let blocks = [
            serde_json::to_value(FileBlock::default()),
            serde_json::to_value(CredentialBlock::default()),
            serde_json::to_value(AgeBlock::default()),
            serde_json::to_value(TransitBlock::default()),
        ];
        for key in blocks.into_iter().flat_map(|block| super::super::tests::keys(&block.unwrap())) {
            assert!(EXAMPLE.lines().any(|l| l.trim_start_matches(['#', ' ']).starts_with(&key)), "examples/agent.hcl does not have {key}");
        }
        assert!(KINDS.iter().all(|kind| EXAMPLE.contains(&format!("keyring {kind:?}"))));
    }
}
