//! One interface of an allocation in a CNI network: its arguments, the plugin calls and their result.

use super::config::{CniNetwork, CniSettings, MAX_BYTES};
use floe_model::{
    StringMap, TaskGroup,
    container::{blocks, config_strings},
    container_network::cni_network_of,
    network::{CniInterface, DnsConfig},
};
use floe_network::PortMap;
use floe_node::subprocess::{self, RunOptions};
use floe_tasks::env::TaskEnv;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::{net::IpAddr, path::PathBuf, time::Duration};

const PLUGIN_TIMEOUT: Duration = Duration::from_secs(60);

/// An allocation's interface in a CNI network. It holds everything that `DEL` needs, because the network's configuration file may change.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CniAttachment {
    name: String,
    netns: PathBuf,
    network: CniNetwork,
    args: StringMap,
    /// Capability arguments (`runtimeConfig`). Each plugin receives the ones whose capability it declares.
    runtime: Map<String, Value>,
    result: Value,
}

impl CniAttachment {
    pub(crate) fn new(
        index: usize,
        netns: PathBuf,
        network: CniNetwork,
        (group, env): (&TaskGroup, &TaskEnv),
        ports: &[PortMap],
    ) -> Result<Self, String> {
        let task_settings = |keys: &[&str]| -> Vec<String> {
            let tasks = group.tasks.iter().filter(|task| cni_network_of(group, task) == Some(network.name.as_str()));
            tasks.flat_map(|task| keys.iter().flat_map(move |key| config_strings(task, key))).map(|text| env.interpolate(text)).collect()
        };
        let blocks = group.networks.iter().filter(|block| block.mode.strip_prefix("cni/") == Some(network.name.as_str()));
        let mut args: StringMap =
            blocks.flat_map(|block| &block.cni).flat_map(|cni| &cni.args).map(|(k, v)| (k.clone(), env.substitute(v))).collect();
        for name in ["NOMAD_ALLOC_ID", "NOMAD_GROUP_NAME", "NOMAD_JOB_ID", "NOMAD_NAMESPACE", "NOMAD_REGION"] {
            args.insert(name.to_owned(), env.lookup(name).unwrap_or_default().replace([';', '='], "_"));
        }
        args.insert("IgnoreUnknown".to_owned(), "true".to_owned());
        let mut runtime_config = Map::new();
        if let Some(mac) = task_settings(&["mac_address", "static_mac"]).pop() {
            runtime_config.insert("mac".to_owned(), json!(mac));
            args.insert("MAC".to_owned(), mac);
        }
        if let Some((key, _)) = args.iter().find(|(_, value)| value.contains(';')) {
            return Err(format!("argument {key} contains ';', which separates arguments"));
        }
        runtime_config.insert("ips".to_owned(), json!(task_settings(&["ipv4_address", "ipv6_address", "static_ips"])));
        runtime_config.insert("aliases".to_owned(), json!({ network.name.as_str(): task_settings(&["network_aliases"]) }));
        let mapping = |port: &PortMap| {
            let host = port.host_ip.map(|ip| ip.to_string()).unwrap_or_default();
            json!({ "hostPort": port.host_port, "containerPort": port.container_port, "protocol": port.protocol, "hostIP": host })
        };
        runtime_config.insert("portMappings".to_owned(), ports.iter().map(mapping).collect());
        runtime_config.retain(|_, value| *value != json!([]));
        Ok(Self { name: format!("eth{index}"), netns, network, args, runtime: runtime_config, result: Value::Null })
    }

    /// Runs `ADD` for each plugin, and checks that fixed addresses were honoured.
    pub(crate) async fn add(&mut self, settings: &CniSettings) -> Result<(), String> {
        for plugin in &self.network.plugins {
            let output = self.call(settings, "ADD", plugin).await?;
            self.result = serde_json::from_str(&output).map_err(|error| format!("a plugin's result is not JSON: {error}"))?;
        }
        let mut requested = self.runtime.get("ips").into_iter().flat_map(blocks).filter_map(Value::as_str);
        if let Some(ip) = requested.find(|ip| !ip.parse().is_ok_and(|ip| self.addresses().contains(&ip))) {
            return Err(format!("its IPAM plugin did not assign {ip}; use one that takes fixed addresses, such as host-local"));
        }
        let has_mac = |mac: &str| {
            self.result_array("/interfaces").filter_map(|i| i.get("mac")?.as_str()).any(|found| found.eq_ignore_ascii_case(mac))
        };
        match self.runtime.get("mac").and_then(Value::as_str).filter(|mac| !has_mac(mac)) {
            Some(mac) => Err(format!("no plugin set the MAC address {mac}; add the tuning plugin to the network")),
            None => Ok(()),
        }
    }

    /// Runs `DEL` for every plugin in reverse order, and returns the first failure.
    pub(crate) async fn delete(&self, settings: &CniSettings) -> Result<(), String> {
        let mut outcome = Ok(());
        for plugin in self.network.plugins.iter().rev() {
            outcome = outcome.and(self.call(settings, "DEL", plugin).await.map(drop));
        }
        outcome
    }

    fn input(&self, plugin: &Map<String, Value>) -> Value {
        let mut input = plugin.clone();
        input.insert("name".to_owned(), json!(self.network.name));
        input.insert("cniVersion".to_owned(), json!(self.network.cni_version));
        // Pass fixed addresses to every plugin with IPAM, even if it does not declare the `ips` capability: configurations that replace
        // Docker networks rarely declare it.
        let runtime_config =
            self.runtime.clone().into_iter().filter(|(name, _)| declares(plugin, name) || (name == "ips" && plugin.contains_key("ipam")));
        input.insert("runtimeConfig".to_owned(), Value::Object(runtime_config.collect()));
        if !self.result.is_null() {
            input.insert("prevResult".to_owned(), self.result.clone());
        }
        input.into()
    }

    async fn call(&self, settings: &CniSettings, verb: &str, plugin: &Map<String, Value>) -> Result<String, String> {
        let path = settings.executable(plugin)?;
        let failed = |reason: &str| format!("plugin {} {verb}: {reason:.1000}", path.display());
        let args: Vec<_> = self.args.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let mut command = tokio::process::Command::new(&path);
        command.env("CNI_COMMAND", verb).env("CNI_IFNAME", &self.name).env("CNI_PATH", &settings.path).env("CNI_ARGS", args.join(";"));
        command.env("CNI_CONTAINERID", self.netns.file_name().unwrap_or_default()).env("CNI_NETNS", &self.netns);
        let options = RunOptions { max_stdout_bytes: MAX_BYTES, kill_signal: nix::sys::signal::Signal::SIGKILL };
        let input = self.input(plugin).to_string();
        let finished =
            tokio::time::timeout(PLUGIN_TIMEOUT, subprocess::run_with_input(command, Some(input.as_bytes()), options, |_| {})).await;
        let finished =
            finished.map_err(|_| failed(&format!("no result within {PLUGIN_TIMEOUT:?}")))?.map_err(|e| failed(&e.to_string()))?;
        let output = finished.stdout.ok_or_else(|| failed("its output is too large"))?;
        if finished.success {
            return Ok(output);
        }
        let error: Value = serde_json::from_str(&output).unwrap_or_default();
        Err(failed(error.get("msg").and_then(Value::as_str).unwrap_or(finished.stderr.trim())))
    }

    fn result_array(&self, pointer: &str) -> impl Iterator<Item = &Value> {
        self.result.pointer(pointer).into_iter().flat_map(blocks)
    }

    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        self.result_array("/ips").filter_map(|ip| ip.get("address")?.as_str()?.split('/').next()?.parse().ok()).collect()
    }

    pub(crate) fn dns(&self) -> Option<DnsConfig> {
        let strings_at = |pointer| self.result_array(pointer).filter_map(Value::as_str).map(str::to_owned).collect();
        let dns =
            DnsConfig { servers: strings_at("/dns/nameservers"), searches: strings_at("/dns/search"), options: strings_at("/dns/options") };
        Some(dns).filter(|dns| *dns != DnsConfig::default())
    }

    pub(crate) fn status(&self) -> CniInterface {
        CniInterface {
            name: self.name.clone(),
            network: self.network.name.clone(),
            addresses: self.addresses().iter().map(ToString::to_string).collect(),
            maps_ports: self.runtime.contains_key("portMappings")
                && self.network.plugins.iter().any(|plugin| declares(plugin, "portMappings")),
        }
    }
}

fn declares(plugin: &Map<String, Value>, capability: &str) -> bool {
    plugin.get("capabilities").and_then(|all| all.get(capability)) == Some(&Value::Bool(true))
}
