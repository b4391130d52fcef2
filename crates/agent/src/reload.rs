//! Configuration reloads. Reloadable options are applied, options that need a restart are reported, and an invalid configuration changes
//! nothing.

use super::{
    config::{AgentConfig, ConfigFile},
    logging::LogLevel,
    run::Agent,
    waiting::Lifecycle,
};
use crate::args::AgentArgs;
use anyhow::Context;
use floe_api::types::AgentReloaded;
use floe_server::ReloadRequest;
use serde_json::Value;
use std::{collections::BTreeSet, os::unix::process::CommandExt, process::Command};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::mpsc,
};

/// The options that apply without a restart, including everything nested in them. The NixOS modules have the same list.
pub(super) const RELOADABLE: &[&str] = &[
    "backup",
    "client.drain_on_shutdown",
    "client.gc_max_allocs",
    "client.host_volume",
    "client.log_forward",
    "client.meta",
    "client.node_class",
    "client.servers",
    "keyring",
    "log_level",
    "notifications",
    "server.cluster_name",
    "server.federation",
    "server.hosts",
    "server.ingress_nodes",
    "server.retry_join",
    "server.server_join",
    "snapshot",
];

/// The sources of reload requests: SIGHUP and the API.
pub(super) struct ReloadRequests {
    hangup: Option<Signal>,
    api: mpsc::Receiver<ReloadRequest>,
}

impl ReloadRequests {
    /// Installs the SIGHUP handler, unless the agent has no configuration file: such an agent exits on SIGHUP, when its terminal closes. A
    /// signal that arrives during startup is handled afterwards.
    pub(super) fn listen(args: &AgentArgs, api: mpsc::Receiver<ReloadRequest>) -> anyhow::Result<Self> {
        let hangup = (!args.config.is_empty()).then(|| signal(SignalKind::hangup())).transpose().context("install the SIGHUP handler")?;
        Ok(Self { hangup, api })
    }

    /// Waits for the next request. Returns `None` for a signal, which needs no reply.
    pub(super) async fn next(&mut self) -> Option<ReloadRequest> {
        let hangup = async {
            match &mut self.hangup {
                Some(signal) => signal.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = hangup => None,
            Some(request) = self.api.recv() => Some(request),
        }
    }
}

/// The active configuration and the arguments that it was loaded from.
pub(super) struct Reloader<'a> {
    args: &'a AgentArgs,
    /// The options currently in effect.
    current: Value,
    log_level: LogLevel,
}

impl<'a> Reloader<'a> {
    pub(super) fn new(args: &'a AgentArgs, config: &AgentConfig, log_level: LogLevel) -> anyhow::Result<Self> {
        Ok(Self { args, current: options(config)?, log_level })
    }

    /// Reloads the configuration, applies the reloadable options, and reports the result to the log, systemd and the caller.
    pub(super) async fn handle(&mut self, agent: &Agent, lifecycle: &Lifecycle, request: Option<ReloadRequest>) {
        lifecycle.supervisor.reloading();
        let result = self.reload(agent).await.map_err(|error| format!("{error:#}"));
        match &result {
            Ok(reloaded) => tracing::info!("{}", reloaded.summary()),
            Err(error) => tracing::error!(error, "the configuration is rejected; the agent keeps its previous configuration"),
        }
        // Notify systemd before the caller, because systemd waits for this message to finish the reload.
        lifecycle.supervisor.reloaded(&match &result {
            Ok(reloaded) if reloaded.need_restart.is_empty() => agent.status(),
            Ok(reloaded) => format!("{}; {}", agent.status(), reloaded.summary()),
            Err(error) => format!("{}; its new configuration is rejected: {error}", agent.status()),
        });
        if let Some(request) = request {
            request.respond(result);
        }
    }

    async fn reload(&mut self, agent: &Agent) -> anyhow::Result<AgentReloaded> {
        let config = AgentConfig::load(self.args)?;
        config.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        let options = options(&config)?;
        let diff = changed_options(&self.current, &options);
        let (changed, need_restart) = diff.into_iter().partition(|option| RELOADABLE.contains(&option.as_str()));
        // The last fallible step: after it, the whole reload is applied.
        agent.reconfigure(&config).await?;
        self.log_level.set(&config.log_level);
        RELOADABLE.iter().for_each(|option| copy_option(&mut self.current, &options, option));
        Ok(AgentReloaded { changed, need_restart })
    }
}

/// Handles a reload while the agent is waiting to join. Nothing is running yet, so the agent restarts, unless the new configuration is
/// invalid.
pub(super) fn handle_while_joining(args: &AgentArgs, lifecycle: &Lifecycle, request: Option<ReloadRequest>) {
    let result = AgentConfig::load(args).map(|_| AgentReloaded::default()).map_err(|error| format!("{error:#}"));
    match &result {
        Ok(_) => {
            tracing::info!("restarting with the current configuration");
            lifecycle.supervisor.reloading();
            lifecycle.restart.cancel();
        }
        Err(error) => tracing::error!(error, "the configuration is rejected; the agent keeps waiting with its previous configuration"),
    }
    if let Some(request) = request {
        request.respond(result);
    }
}

/// Re-executes the agent under the same process ID. Returns only on failure.
pub(super) fn reexec() -> anyhow::Error {
    let mut args = std::env::args_os();
    let error = Command::new("/proc/self/exe").arg0(args.next().unwrap_or_else(|| "floe".into())).args(args).exec();
    anyhow::Error::new(error).context("restart the agent")
}

/// Serializes a configuration's options. Options that can come from a flag or from the machine get their resolved values.
fn options(config: &AgentConfig) -> anyhow::Result<Value> {
    let options = ConfigFile {
        region: config.region.clone(),
        datacenter: config.datacenter.clone(),
        name: config.name.clone(),
        bind_addr: config.bind.to_string(),
        log_level: config.log_level.clone(),
        ..config.file.clone()
    };
    serde_json::to_value(options).context("compare configurations")
}

/// Lists the options that differ. A difference nested in a reloadable option is reported under that option's name.
fn changed_options(old: &Value, new: &Value) -> Vec<String> {
    let mut found = Vec::new();
    let mut stack = vec![(String::new(), Some(old), Some(new))];
    while let Some((name, old, new)) = stack.pop() {
        match (old.and_then(Value::as_object), new.and_then(Value::as_object)) {
            _ if old == new => {}
            (Some(old), Some(new)) if !RELOADABLE.contains(&name.as_str()) => {
                let child = |key: &String| if name.is_empty() { key.clone() } else { format!("{name}.{key}") };
                let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
                stack.extend(keys.into_iter().map(|key| (child(key), old.get(key), new.get(key))));
            }
            _ => found.push(name),
        }
    }
    found.sort();
    found
}

/// Copies one option, including everything nested in it.
pub(super) fn copy_option(into: &mut Value, from: &Value, option: &str) {
    let pointer = format!("/{}", option.replace('.', "/"));
    if let (Some(old), Some(new)) = (into.pointer_mut(&pointer), from.pointer(&pointer)) {
        old.clone_from(new);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use serde_json::json;

    #[test]
    fn changes_are_reported_by_option_name() {
        let old = json!({ "log_level": "info", "client": { "meta": { "a": "1" }, "reserved": { "cpu": 1, "disk": 2 } }, "name": "x" });
        let mut new = old.clone();
        assert!(changed_options(&old, &new).is_empty());
        new["client"]["meta"]["b"] = json!("2");
        new["client"]["reserved"]["cpu"] = json!(3);
        new["client"]["images"] = json!({ "max_mb": 1 });
        assert_eq!(changed_options(&old, &new), ["client.images", "client.meta", "client.reserved.cpu"]);
        let mut current = old.clone();
        RELOADABLE.iter().for_each(|option| copy_option(&mut current, &new, option));
        assert_eq!(changed_options(&current, &new), ["client.images", "client.reserved.cpu"], "they are reported until the agent restarts");
    }

    #[test]
    fn every_reloadable_option_exists() {
        let all = serde_json::to_value(ConfigFile::default()).unwrap();
        for option in RELOADABLE {
            assert!(all.pointer(&format!("/{}", option.replace('.', "/"))).is_some(), "{option}");
        }
    }

    #[test]
    fn summary_lists_options_that_need_a_restart() {
        let summarize = |changed: &[&str], need_restart: &[&str]| {
            let owned = |list: &[&str]| list.iter().map(ToString::to_string).collect();
            AgentReloaded { changed: owned(changed), need_restart: owned(need_restart) }.summary()
        };
        assert_eq!(summarize(&[], &[]), "configuration reloaded");
        assert_eq!(summarize(&["a", "b"], &["c"]), "configuration reloaded: a, b changed; a restart is needed for c");
    }
}
