//! The `client.consul_api` block: Consul's catalog API on a client.

use super::AgentConfig;
use anyhow::ensure;
use floe_client::Store;
use floe_server::http::ConsulApi;

const CONSUL_PORT: u16 = 8500;

impl AgentConfig {
    /// The settings of the Consul API; `None` if it is disabled.
    pub(crate) fn consul_api(&self) -> Option<ConsulApi> {
        let block = &self.file.client.consul_api;
        (self.client && block.enabled == Some(true)).then(|| ConsulApi {
            port: block.port.unwrap_or(CONSUL_PORT),
            all_namespaces: block.all_namespaces == Some(true),
            node_name: self.name.clone(),
            datacenter: self.datacenter.clone(),
        })
    }
}

/// Refuses a port that the agent needs for something else.
pub(super) fn check(config: AgentConfig) -> anyhow::Result<AgentConfig> {
    let Some(ConsulApi { port, .. }) = config.consul_api() else { return Ok(config) };
    ensure!(![0, config.http_port, config.rpc_port].contains(&port), "client.consul_api.port {port}: use a free port other than 0");
    let consul = config.stores.get(&Store::Consul).and_then(|consul| consul.address.split_once("://")?.1.rsplit_once(':'));
    ensure!(
        !consul.is_some_and(|(host, other)| floe_https::is_loopback(host) && other == port.to_string()),
        "client.consul_api takes port {port}, where the consul block expects a Consul agent: remove the consul block, or set \
         client.consul_api.port"
    );
    Ok(config)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::tests::load;

    #[test]
    fn api_is_off_by_default_and_needs_a_port_of_its_own() {
        let port = |block: &str, rest: &str| {
            let text =
                format!("data_dir = \"/a\"\nclient {{\n enabled = true\n servers = [\"s\"]\n consul_api {{\n{block}\n}}\n}}\n{rest}");
            load(&[("a.hcl", &text)], |_| {}).map(|config| config.consul_api().map(|api| api.port)).map_err(|e| format!("{e:#}"))
        };
        assert_eq!([port("", "consul {}"), port("enabled = true", "")], [Ok(None), Ok(Some(8500))]);
        assert_eq!(port("enabled = true\nport = 8510", "consul {}"), Ok(Some(8510)));
        assert!(port("enabled = true", "consul {}").unwrap_err().contains("remove the consul block"));
        assert!(port("enabled = true\nport = 4646", "").unwrap_err().contains("use a free port"));
    }
}
