//! Builds API clients from the global flags, the environment and the contexts.
//!
//! The first of these selects the cluster: `-address`, `-context`, `FLOE_ADDR`, `NOMAD_ADDR`, `FLOE_CONTEXT`, the current context, the local
//! agent. A token goes only to the addresses that it was configured with.

mod address;
mod failover;
mod ssh;
mod store;

pub(super) use address::is_name;
pub(super) use store::{Context, Contexts, NO_CONTEXT};

use crate::args::Global;
use address::SshAddress;
use anyhow::{Context as _, anyhow, bail, ensure};
use failover::Failover;
use floe_api::{
    ApiClient,
    client::{Connection, Connector},
};
use parking_lot::Mutex;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

/// Maximum size of a token file.
const MAX_TOKEN_BYTES: usize = 4_096;

/// The connector that all clients of this process share, so that a command logs in once.
static SHARED: Mutex<Option<Arc<Failover>>> = Mutex::new(None);

/// Which environment variables configure a client.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum EnvVars {
    Floe,
    FloeAndNomad,
}

impl EnvVars {
    /// Reads `FLOE_SUFFIX`, or else `NOMAD_SUFFIX`.
    fn get(self, suffix: &str) -> Option<String> {
        let nomad = || std::env::var(format!("NOMAD_{suffix}")).ok().filter(|_| self == Self::FloeAndNomad);
        std::env::var(format!("FLOE_{suffix}")).ok().or_else(nomad).filter(|value| !value.is_empty())
    }
}

/// The CAs that HTTPS servers are verified with.
#[derive(Clone, PartialEq)]
enum Trust {
    System,
    File(PathBuf),
    Pem(String),
}

/// A cluster's addresses, and what it takes to connect to them.
#[derive(Clone, PartialEq)]
struct Servers {
    addresses: Vec<String>,
    ssh_options: Vec<String>,
    trust: Trust,
    /// Whether the caller has a token, so that the operator token stays on the server.
    has_token: bool,
}

impl Servers {
    fn of(context: &Context) -> Self {
        Self {
            addresses: context.addresses.clone(),
            ssh_options: context.ssh_options.clone(),
            trust: context.ca.clone().map_or(Trust::System, Trust::Pem),
            has_token: context.token.is_some(),
        }
    }

    /// Prepares a connection without SSH.
    fn direct(&self, address: &str) -> anyhow::Result<Connection> {
        let tls = match &self.trust {
            _ if !address.starts_with("https://") => None,
            Trust::System => Some(floe_https::client_config(None)?),
            Trust::File(path) => Some(floe_https::client_config(Some(path))?),
            Trust::Pem(pem) => Some(floe_https::client_config_from_pem(pem.as_bytes()).map_err(|error| anyhow!("the CA file {error}"))?),
        };
        Connection::new(address, tls).map_err(|error| anyhow!(error))
    }

    /// Checks the addresses, and returns a client that connects at its first request.
    fn client(self, identity: (Option<String>, Option<String>), failover: fn(Self) -> Arc<Failover>) -> anyhow::Result<ApiClient> {
        ensure!(!self.addresses.is_empty(), "the context has no address: set one with floe context update");
        for address in &self.addresses {
            if SshAddress::parse(address)?.is_none() {
                let connection = self.direct(address)?;
                if self.addresses.len() == 1 {
                    return Ok(ApiClient::with_connector(connection.address().to_owned(), identity, Arc::new(connection)));
                }
            }
        }
        Ok(ApiClient::with_connector(self.addresses.join(", "), identity, failover(self)))
    }
}

fn shared_failover(servers: Servers) -> Arc<Failover> {
    let mut shared = SHARED.lock();
    let existing = shared.take().filter(|failover| failover.servers == servers);
    shared.insert(existing.unwrap_or_else(|| Arc::new(Failover::new(servers)))).clone()
}

/// Builds an API client from the global flags, the environment and the context in use.
pub(super) fn client(global: &Global) -> anyhow::Result<ApiClient> {
    client_from(global, EnvVars::FloeAndNomad)
}

pub(super) fn client_from(global: &Global, env_vars: EnvVars) -> anyhow::Result<ApiClient> {
    let selected = selected_context(global, env_vars)?;
    // Variables that are set together with an address belong to that address, not to the context that a flag selects.
    let is_env_used = selected.is_none() || env_vars.get("ADDR").is_none();
    let env = |suffix| env_vars.get(suffix).filter(|_| is_env_used);
    let mut context = selected.map(|(_, context)| context).unwrap_or_else(|| {
        let address = global.address.clone().or_else(|| env("ADDR"));
        Context { addresses: vec![address.unwrap_or_else(|| format!("http://127.0.0.1:{}", floe_api::HTTP_PORT))], ..Context::default() }
    });
    let token_file = std::env::var_os("FLOE_TOKEN_FILE").filter(|file| is_env_used && !file.is_empty());
    context.token = match (token_from_flags(global)?.or_else(|| env("TOKEN")), token_file) {
        (Some(token), _) => Some(token),
        (None, Some(file)) => Some(read_token(Path::new(&file))?),
        (None, None) => context.token.take(),
    };
    let mut servers = Servers::of(&context);
    if let Some(file) = global.ca_cert.clone().or_else(|| env("CACERT").map(PathBuf::from)) {
        servers.trust = Trust::File(file);
    }
    ensure!(global.stage.is_none() || global.namespace.is_none(), "-stage and -namespace exclude each other: give one");
    let of_app = floe_model::app::namespace_of(global.named_app.as_deref(), global.stage.as_deref());
    let namespace = of_app.or_else(|| global.namespace.clone()).or_else(|| env("NAMESPACE")).or(context.namespace);
    let client = servers.client((namespace, context.token), shared_failover)?.stale(global.stale);
    crate::output::choose_region(global.region.as_deref());
    let region = global.region.clone().or_else(|| EnvVars::Floe.get("REGION").filter(|_| is_env_used));
    Ok(match (region, env("REGION")) {
        // Every task has NOMAD_REGION, and may use a cluster that is not linked to its own.
        (None, Some(region)) => client.in_region_if_federated(region, warn_of_ignored_region),
        (region, _) => client.in_region(region),
    })
}

/// The namespace that a flag or the environment selects, unless `-stage` overrides it.
pub(super) fn stated_namespace(global: &Global) -> Option<String> {
    if global.stage.is_some() { None } else { global.namespace.clone().or_else(|| EnvVars::FloeAndNomad.get("NAMESPACE")) }
}

/// The flags for a file that may name its app. A stated namespace must not lead to production unnoticed.
pub(super) fn for_app(global: &Global, app: Option<&str>) -> anyhow::Result<Global> {
    if let Some((app, stated)) = app.zip(stated_namespace(global)) {
        ensure!(stated == app || stated == "*", "app {app:?} has its own namespace, not {stated:?}: use -stage for a copy of it");
    }
    Ok(Global { named_app: app.map(str::to_owned), ..global.clone() })
}

/// The title of the Namespace column, which only a table that spans all namespaces has.
pub(super) fn namespace_column(client: &ApiClient) -> crate::output::Text {
    crate::output::when(client.namespace() == Some("*"), "Namespace")
}

fn warn_of_ignored_region(requested: &str, own: &str) {
    // A task whose job was stored without a region has the default name.
    if requested != floe_model::ids::DEFAULT_REGION {
        crate::output::warning(&format!("ignoring NOMAD_REGION={requested}: this cluster is region {own:?}, and is linked to no other"));
    }
}

/// Builds a client for exactly this context. Its SSH connection ends when it is dropped.
pub(super) fn client_of(context: &Context) -> anyhow::Result<ApiClient> {
    Servers::of(context).client((context.namespace.clone(), context.token.clone()), |servers| Arc::new(Failover::new(servers)))
}

/// The context that commands use, with its name; `None` if they use an address.
pub(super) fn selected_context(global: &Global, env_vars: EnvVars) -> anyhow::Result<Option<(String, Context)>> {
    if global.address.is_some() {
        ensure!(global.context.as_deref().is_none_or(|name| name == NO_CONTEXT), "-address and -context exclude each other: give one");
        return Ok(None);
    }
    let name = match (global.context.clone(), EnvVars::Floe.get("CONTEXT"), env_vars.get("ADDR")) {
        (Some(name), _, _) | (None, Some(name), None) => Some(name),
        (None, Some(name), Some(address)) if name != NO_CONTEXT => {
            bail!("FLOE_CONTEXT selects {name:?}, but FLOE_ADDR or NOMAD_ADDR selects {address}: unset one, or give -context")
        }
        (None, _, Some(_)) => return Ok(None),
        (None, None, None) => None,
    };
    if name.as_deref() == Some(NO_CONTEXT) {
        return Ok(None);
    }
    let contexts = Contexts::load()?;
    let Some(name) = name.or_else(|| contexts.current.clone()) else { return Ok(None) };
    let context = contexts.get(&name)?.clone();
    Ok(Some((name, context)))
}

/// The token of `-token` or `-token-file`.
pub(super) fn token_from_flags(global: &Global) -> anyhow::Result<Option<String>> {
    global.token.clone().map(Ok).or_else(|| global.token_file.as_deref().map(read_token)).transpose()
}

/// Reads an ACL token from a file.
fn read_token(file: &Path) -> anyhow::Result<String> {
    let text = crate::files::read_text(file, MAX_TOKEN_BYTES).with_context(|| format!("read the token in {}", file.display()))?;
    Ok(text.trim().to_owned())
}

/// Called when a command has failed. If its SSH connection is lost, waits for ssh's message, which a broken stream's error lacks.
pub(super) async fn report_lost_connection() {
    let shared = SHARED.lock().clone();
    if let Some(failover) = shared {
        // A background task of the command may still be connecting.
        let _ = tokio::time::timeout(std::time::Duration::from_secs(3), failover.refresh_token()).await;
    }
}
