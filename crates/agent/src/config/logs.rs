//! `client.log_forward`: task log destinations (journald, files, Loki and OpenTelemetry).

use super::{LogForwardBlock, artifacts::size_limit, check};
use anyhow::{Context, bail};
use floe_client::{LogCredentials, LogForwarder, LogServer, LogSink, MAX_LINE_BYTES, RESERVED_LABELS};
use floe_model::Nanos;
use std::{collections::BTreeMap, net::IpAddr};

/// Maximum number of forwarders. Each reads all logs independently.
pub(super) const MAX_FORWARDERS: usize = 8;
/// Maximum labels per forwarder.
pub(super) const MAX_LABELS: usize = 16;
/// The allowed range of `batch_size`.
const BATCH_BYTES: std::ops::RangeInclusive<usize> = 2 * MAX_LINE_BYTES..=16 << 20;
/// Maximum time that a line waits for its batch to fill.
const MAX_BATCH_WAIT: Nanos = Nanos::from_secs(60);
/// journald's socket.
const JOURNAL_SOCKET: &str = "/run/systemd/journal/socket";

const FILE_KEYS: &[&str] = &["path", "max_files", "max_file_size"];
const SERVER_KEYS: &[&str] = &["address", "headers", "token_file", "username", "password_file", "ca_cert", "batch_size", "batch_wait"];

/// Builds the configured forwarders.
pub(super) fn forwarders(blocks: &BTreeMap<String, LogForwardBlock>) -> anyhow::Result<BTreeMap<String, LogForwarder>> {
    if blocks.len() > MAX_FORWARDERS {
        bail!("client.log_forward: there are {} forwarders, and at most {MAX_FORWARDERS} are allowed", blocks.len());
    }
    let parse = |(name, block): (&String, &LogForwardBlock)| {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        if name.is_empty() || name.len() > 64 || !name.chars().all(is_plain) {
            bail!("client.log_forward {name:?}: use a name of 1 to 64 letters, digits, - and _");
        }
        Ok((name.clone(), forwarder(block).with_context(|| format!("client.log_forward {name:?}"))?))
    };
    blocks.iter().map(parse).collect()
}

fn forwarder(block: &LogForwardBlock) -> anyhow::Result<LogForwarder> {
    let (keys, sink): (&[&str], _) = match block.kind.as_str() {
        "journald" => (&[], Ok(LogSink::Journald { socket: JOURNAL_SOCKET.into() })),
        "file" => (FILE_KEYS, file(block)),
        "loki" => (SERVER_KEYS, server(block, "/loki/api/v1/push").map(LogSink::Loki)),
        "otlp" => (SERVER_KEYS, server(block, "/v1/logs").map(LogSink::Otlp)),
        "" => bail!("type is missing: use journald, file, loki or otlp"),
        other => bail!("not supported yet: type {other:?}; use journald, file, loki or otlp"),
    };
    reject_inapplicable_keys(block, keys)?;
    Ok(LogForwarder { sink: sink?, labels: labels(&block.labels)? })
}

/// Rejects keys that do not apply to the forwarder's type.
fn reject_inapplicable_keys(block: &LogForwardBlock, keys: &[&str]) -> anyhow::Result<()> {
    let (given, default) = (serde_json::to_value(block)?, serde_json::to_value(LogForwardBlock::default())?);
    let is_inapplicable = |key: &&String| given.get(*key) != default.get(*key) && !keys.contains(&key.as_str());
    let is_type_specific = |key: &&String| !["type", "labels"].contains(&key.as_str());
    match given.as_object().and_then(|given| given.keys().filter(is_type_specific).find(is_inapplicable)) {
        Some(key) => bail!("{key} does not apply to type {:?}: remove it", block.kind),
        None => Ok(()),
    }
}

fn file(block: &LogForwardBlock) -> anyhow::Result<LogSink> {
    let (files, size) = (block.max_files.unwrap_or(5), block.max_file_size.unwrap_or(100));
    if !(1..=1_000).contains(&files) {
        bail!("max_files is {files}: use 1 to 1000");
    }
    if !(1..=1 << 20).contains(&size) {
        bail!("max_file_size is {size}: use 1 or more megabytes");
    }
    let path = check::path("path", &block.path)?.context("path is missing: set the output file")?;
    Ok(LogSink::File { path, max_files: files, max_file_bytes: size << 20 })
}

fn server(block: &LogForwardBlock, api_path: &str) -> anyhow::Result<LogServer> {
    let batch = match block.batch_size.as_str() {
        "" => 1 << 20,
        text => size_limit(text)
            .and_then(|bytes| usize::try_from(bytes).ok())
            .with_context(|| format!("batch_size {text:?} must be a size such as \"1MiB\""))?,
    };
    if !BATCH_BYTES.contains(&batch) {
        bail!("batch_size {:?}: use 64KiB to 16MiB", block.batch_size);
    }
    let wait = block.batch_wait.unwrap_or(Nanos::from_secs(1));
    if !(Nanos::ZERO..=MAX_BATCH_WAIT).contains(&wait) {
        bail!("batch_wait {wait}: use at most {MAX_BATCH_WAIT}");
    }
    let credentials = credentials(block)?;
    for (name, value) in &block.headers {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        if name.is_empty() || !name.chars().all(is_plain) || !value.chars().all(|c| c == ' ' || c.is_ascii_graphic()) {
            bail!("headers: {name:?} = {value:?} is not a valid HTTP header");
        }
        if name.eq_ignore_ascii_case("authorization") {
            bail!("headers: secrets are not allowed in the configuration: write the token to a file and set token_file");
        }
    }
    Ok(LogServer {
        url: url(&block.address, api_path, credentials.is_some())?,
        ca_cert: check::path("ca_cert", &block.ca_cert)?,
        headers: block.headers.clone(),
        credentials,
        batch_bytes: batch,
        batch_wait: wait.to_std(),
    })
}

fn credentials(block: &LogForwardBlock) -> anyhow::Result<Option<LogCredentials>> {
    match (check::path("token_file", &block.token_file)?, block.username.as_str(), check::path("password_file", &block.password_file)?) {
        (None, "", None) => Ok(None),
        (Some(token), "", None) => Ok(Some(LogCredentials::Token(token))),
        (None, username, Some(file)) if !username.is_empty() => Ok(Some(LogCredentials::Password { username: username.to_owned(), file })),
        _ => bail!("set token_file, or both username and password_file, or none of them"),
    }
}

/// Builds the full API URL. Log lines may be sent in plaintext over a private network, but credentials may not.
fn url(address: &str, api_path: &str, has_secret: bool) -> anyhow::Result<String> {
    let example = "write https://HOST:PORT";
    if address.is_empty() {
        bail!("address is missing: {example}");
    }
    // Checked first, because later errors quote the address.
    if address.contains('@') {
        bail!("address contains a username or password: use username and password_file instead");
    }
    let address = address.trim_end_matches('/').trim_end_matches(api_path);
    let rest = address.strip_prefix("https://").or_else(|| address.strip_prefix("http://"));
    let is_plain = |c: char| c.is_ascii_graphic() && !"?#\"<>\\^`{|}".contains(c);
    let Some(host) =
        rest.map(|rest| rest.split('/').next().unwrap_or(rest)).filter(|host| !host.is_empty() && address.chars().all(is_plain))
    else {
        bail!("address {address:?} is invalid: {example}");
    };
    let host_name = host.rsplit_once(':').map_or(host, |(name, port)| if port.parse::<u16>().is_ok() { name } else { host });
    let is_local = host_name == "localhost" || host_name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    if has_secret && !address.starts_with("https://") && !is_local {
        bail!("address {address:?} is not encrypted: credentials would be sent in plaintext; use https://, or remove them");
    }
    Ok(format!("{address}{api_path}"))
}

/// Validates labels, which become field and column names at the destination.
fn labels(labels: &BTreeMap<String, String>) -> anyhow::Result<BTreeMap<String, String>> {
    if labels.len() > MAX_LABELS {
        bail!("labels: there are {}, and at most {MAX_LABELS} are allowed", labels.len());
    }
    for (name, value) in labels {
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
        if !name.starts_with(|c: char| c.is_ascii_lowercase()) || name.len() > 50 || !name.chars().all(is_plain) {
            bail!("labels: {name:?} must be a lower-case letter followed by up to 49 lower-case letters, digits or _");
        }
        if RESERVED_LABELS.contains(&name.as_str()) {
            bail!("labels: {name:?} is a built-in label: use another name");
        }
        if value.is_empty() || value.len() > 256 {
            bail!("labels: {name:?} needs a value of 1 to 256 bytes");
        }
    }
    Ok(labels.clone())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::{super::tests::load, *};
    use serde_json::Value;

    fn client(text: &str) -> Result<BTreeMap<String, LogForwarder>, String> {
        let hcl = format!("data_dir = \"/a\"\nserver {{ enabled = true }}\nclient {{\n enabled = true\n{text}\n}}");
        load(&[("a.hcl", &hcl)], |_| {}).map(|config| config.log_forwarders).map_err(|error| format!("{error:#}"))
    }

    fn load_forwarder(text: &str) -> Result<LogForwarder, String> {
        client(&format!("log_forward \"x\" {{\n{text}\n}}")).map(|mut found| found.remove("x").unwrap())
    }

    #[test]
    fn each_type_has_its_keys() {
        assert!(client("").unwrap().is_empty());
        let journal = load_forwarder("type = \"journald\"\nlabels { site = \"a\" }").unwrap();
        assert_eq!((journal.sink, journal.labels["site"].as_str()), (LogSink::Journald { socket: JOURNAL_SOCKET.into() }, "a"));
        let file = load_forwarder("type = \"file\"\npath = \"/x\"\nmax_files = 2").unwrap().sink;
        assert_eq!(file, LogSink::File { path: "/x".into(), max_files: 2, max_file_bytes: 100 << 20 });
        let LogSink::Loki(loki) = load_forwarder("type = \"loki\"\naddress = \"http://10.0.0.9:3100/\"").unwrap().sink else {
            unreachable!()
        };
        assert_eq!((loki.url.as_str(), loki.batch_bytes), ("http://10.0.0.9:3100/loki/api/v1/push", 1 << 20));
        let full = "type = \"otlp\"\naddress = \"https://otel.example/x/v1/logs\"\ntoken_file = \"/t\"\nbatch_size = \"64KiB\"\nbatch_wait = \"5s\"";
        let LogSink::Otlp(otlp) = load_forwarder(full).unwrap().sink else { unreachable!() };
        assert_eq!((otlp.url.as_str(), otlp.batch_wait.as_secs()), ("https://otel.example/x/v1/logs", 5));
        assert_eq!(otlp.credentials, Some(LogCredentials::Token("/t".into())));
    }

    #[test]
    fn errors_suggest_a_fix() {
        for (text, expected) in [
            ("", "client.log_forward \"x\": type is missing: use journald"),
            ("type = \"syslog\"", "not supported yet: type \"syslog\""),
            ("type = \"journald\"\npath = \"/x\"", "path does not apply to type \"journald\""),
            ("type = \"file\"", "path is missing"),
            ("type = \"file\"\npath = \"x\"", "start it with /"),
            ("type = \"file\"\npath = \"/x\"\nmax_files = 0", "use 1 to 1000"),
            ("type = \"file\"\npath = \"/x\"\nmax_file_size = 0", "1 or more megabytes"),
            ("type = \"loki\"", "address is missing"),
            ("type = \"loki\"\naddress = \"loki:3100\"", "write https://HOST:PORT"),
            ("type = \"loki\"\naddress = \"https://me:hunter2@x\"", "username and password_file"),
            ("type = \"loki\"\naddress = \"http://x\"\ntoken_file = \"/t\"", "is not encrypted"),
            ("type = \"loki\"\naddress = \"https://x\"\nusername = \"me\"", "both username and password_file"),
            ("type = \"loki\"\naddress = \"https://x\"\nheaders { Authorization = \"Bearer x\" }", "token_file"),
            ("type = \"loki\"\naddress = \"https://x\"\nbatch_size = \"1KiB\"", "use 64KiB to 16MiB"),
            ("type = \"loki\"\naddress = \"https://x\"\nbatch_wait = \"61s\"", "at most 1m0s"),
            ("type = \"journald\"\nlabels { job = \"a\" }", "use another name"),
            ("type = \"journald\"\nlabels { Site = \"a\" }", "lower-case"),
            ("type = \"journald\"\nlabel = 1", "client.log_forward"),
        ] {
            let error = load_forwarder(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
        }
        let forwarder_blocks =
            |count: usize| (0..count).map(|i| format!("log_forward \"x{i}\" {{ type = \"journald\" }}\n")).collect::<String>();
        assert!(
            client(&forwarder_blocks(MAX_FORWARDERS)).is_ok()
                && client(&forwarder_blocks(MAX_FORWARDERS + 1)).unwrap_err().contains("at most 8")
        );
        let labels = |count: usize| (0..count).map(|i| format!("l{i} = \"x\"\n")).collect::<String>();
        let with_labels = |count: usize| load_forwarder(&format!("type = \"journald\"\nlabels {{\n{}\n}}", labels(count)));
        assert!(with_labels(MAX_LABELS).is_ok() && with_labels(MAX_LABELS + 1).unwrap_err().contains("at most 16"));
        assert!(client("log_forward \"a/b\" { type = \"journald\" }").unwrap_err().contains("1 to 64 letters"));
    }

    #[test]
    fn the_example_has_every_option() {
        const EXAMPLE: &str = include_str!("../../../../examples/agent.hcl");
        let Value::Object(block) = serde_json::to_value(LogForwardBlock::default()).unwrap() else { unreachable!() };
        for key in block.keys() {
            assert!(EXAMPLE.lines().any(|l| l.trim_start_matches(['#', ' ']).starts_with(key)), "examples/agent.hcl does not have {key}");
        }
    }
}
