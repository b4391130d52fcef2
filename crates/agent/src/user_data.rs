//! `floe config user-data`: turns the user data of an autoscaled machine into agent configuration. Error messages never include the join
//! token.

use crate::files;
use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use floe_https::service::{Service, ServiceOptions, base_url};
use floe_pki::{JoinToken, Name};
use hyper::Method;
use serde_json::{Map, Value, json};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

/// Hetzner's limit on the size of user data.
const MAX_USER_DATA_BYTES: usize = 32 << 10;
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const FIELDS: [&str; 4] = ["name", "node_pool", "join_token", "servers"];

/// The arguments of `floe config user-data`.
#[derive(Clone, Debug, clap::Args)]
pub struct UserDataArgs {
    /// HTTP URL or absolute path of a JSON object with name, node_pool, join_token and servers
    #[arg(value_name = "SOURCE")]
    pub source: String,
    /// Directory for agent.json and join-token; files of an earlier run stay in use if the source fails
    #[arg(long, value_name = "DIR")]
    pub out: PathBuf,
    /// Also set the machine's host name, until the next boot
    #[arg(long)]
    pub set_hostname: bool,
}

/// Writes `agent.json` and `join-token`, and returns the machine's name.
///
/// # Errors
/// When the user data is missing or malformed and no earlier run left its files, or when they cannot be written.
pub async fn install_user_data(args: &UserDataArgs) -> anyhow::Result<String> {
    let directory = std::path::absolute(&args.out).with_context(|| format!("resolve {}", args.out.display()))?;
    let (config_file, token_file) = (directory.join("agent.json"), directory.join("join-token"));
    let data = read(&args.source).await.and_then(|bytes| parse(&bytes)).with_context(|| format!("user data at {}", args.source));
    let name = match data {
        Ok(UserData { name, node_pool, join_token, servers }) => {
            files::create_private_dir(&directory).with_context(|| format!("create {}", directory.display()))?;
            let config = json!({ "name": name, "join_token_file": token_file, "client": { "node_pool": node_pool, "servers": servers } });
            write_if_changed(&token_file, &join_token)?;
            write_if_changed(&config_file, &config.to_string())?;
            name
        }
        // Fall back to the stored configuration, so that a node that has joined can restart while the metadata service is unreachable.
        Err(error) => {
            let Some(name) = stored_name(&config_file) else { return Err(error).inspect_err(crate::report_failure) };
            crate::print_warning(&format!("{error:#}; keeping {}", config_file.display()));
            name
        }
    };
    if args.set_hostname {
        nix::unistd::sethostname(&name).with_context(|| format!("set the host name to {name}"))?;
    }
    Ok(name)
}

fn stored_name(config_file: &Path) -> Option<String> {
    let config: Value = serde_json::from_slice(&std::fs::read(config_file).ok()?).ok()?;
    Some(config.get("name")?.as_str()?.to_owned())
}

/// Writes the file only if its content differs, so that the agent can restart on a full disk.
fn write_if_changed(path: &Path, text: &str) -> anyhow::Result<()> {
    if std::fs::read(path).is_ok_and(|old| old == text.as_bytes()) { Ok(()) } else { files::write_atomic(path, text.as_bytes(), true) }
}

async fn read(source: &str) -> anyhow::Result<Vec<u8>> {
    if source.starts_with('/') {
        return Ok(files::read_bounded(Path::new(source), MAX_USER_DATA_BYTES)?);
    }
    let options = ServiceOptions {
        token_header: "authorization",
        token_file: None,
        headers: Vec::new(),
        connect_timeout: FETCH_TIMEOUT,
        timeout: FETCH_TIMEOUT,
        max_response_bytes: MAX_USER_DATA_BYTES,
        keep_alive: false,
    };
    let url = base_url(source, None).map_err(|_| anyhow!("use an absolute path, or an HTTP URL without a query or password"))?;
    let response = Service::new(url, None, &Default::default(), options)?.call(Method::GET, "", Bytes::new()).await?;
    ensure!((200..300).contains(&response.status), "the server responded with status {}", response.status);
    Ok(response.body.to_vec())
}

struct UserData {
    name: String,
    node_pool: String,
    join_token: String,
    servers: Vec<String>,
}

fn parse(bytes: &[u8]) -> anyhow::Result<UserData> {
    let expected = format!("expected a JSON object with {}", FIELDS.join(", "));
    ensure!(!bytes.trim_ascii().is_empty(), "it is empty; {expected}");
    // Decode as untyped JSON, because errors from typed decoding would quote values, such as the join token.
    let fields: Map<String, Value> = match serde_json::from_slice(bytes) {
        Ok(Value::Object(fields)) => fields,
        Ok(_) => bail!("{expected}"),
        Err(error) => bail!("invalid JSON at line {}, column {}; {expected}", error.line(), error.column()),
    };
    if let Some(unknown) = fields.keys().find(|key| !FIELDS.contains(&key.as_str())) {
        bail!("unknown field {:?}; {expected}", unknown.chars().take(24).collect::<String>());
    }
    let as_printable =
        |value: &Value| value.as_str().filter(|text| !text.is_empty() && text.bytes().all(|b| b.is_ascii_graphic())).map(str::to_owned);
    let text =
        |name: &str| fields.get(name).and_then(as_printable).with_context(|| format!("{name} is missing, or is not text without spaces"));
    let servers: Option<Vec<String>> =
        fields.get("servers").and_then(Value::as_array).and_then(|list| list.iter().map(as_printable).collect());
    let data = UserData {
        name: text("name")?,
        node_pool: text("node_pool")?,
        join_token: text("join_token")?,
        servers: servers.filter(|list| !list.is_empty()).context("servers is missing, or is not a list of addresses")?,
    };
    data.name.parse::<Name>().context("name")?;
    data.join_token.parse::<JoinToken>().context("join_token")?;
    Ok(data)
}
