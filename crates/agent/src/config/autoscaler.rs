//! The `autoscaler` block: whether the servers evaluate scaling policies, and which services they may call. Token files are not read here.

use super::{AutoscalerBlock, check, pool_scaling};
use anyhow::{Context, bail};
use floe_server::{AutoscalerConfig, PrometheusConfig};

/// Builds the autoscaler's settings; `None` if it is disabled in favour of an external one.
pub(super) fn configured(block: Option<&AutoscalerBlock>, is_server: bool) -> anyhow::Result<Option<AutoscalerConfig>> {
    let Some(AutoscalerBlock { enabled, prometheus, hcloud, scaling }) = block else { return Ok(Some(AutoscalerConfig::default())) };
    if !is_server {
        bail!("autoscaler is for servers: enable the server (server {{ enabled = true }}), or remove it");
    }
    let prometheus = prometheus.as_ref().map(|block| {
        if block.address.is_empty() {
            bail!("address is missing: write https://HOST:PORT");
        }
        let token_file = check::path("token_file", &block.token_file)?;
        let basic_auth = match (block.username.as_str(), check::path("password_file", &block.password_file)?) {
            ("", None) => None,
            ("", _) | (_, None) => bail!("set both username and password_file, or neither"),
            _ if token_file.is_some() => bail!("set either token_file, or username and password_file"),
            (name, _) if name.contains(':') => bail!("username must not contain a colon"),
            (name, Some(file)) => Some((name.to_owned(), file)),
        };
        let secrets = (token_file.is_some() || basic_auth.is_some()).then_some("credentials");
        Ok(PrometheusConfig {
            address: floe_https::service::base_url(&block.address, secrets).map_err(anyhow::Error::msg)?,
            token_file,
            basic_auth,
            tls: floe_https::TlsOptions::new(&block.address, [&block.cert_file, &block.key_file, &block.tls_server_name])
                .map_err(anyhow::Error::msg)?,
            ca_file: check::path("ca_file", &block.ca_file)?,
        })
    });
    let prometheus = prometheus.transpose().context("autoscaler.prometheus")?;
    let hcloud = hcloud.as_ref().map(pool_scaling::hcloud).transpose().context("autoscaler.hcloud")?;
    let pools = pool_scaling::policies(scaling, hcloud.is_some())?;
    Ok((*enabled != Some(false)).then_some(AutoscalerConfig { prometheus, pools, hcloud }))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{super::tests::load, *};

    fn configured(text: &str) -> Result<Option<AutoscalerConfig>, String> {
        let text = format!("data_dir = \"/a\"\nserver {{\n enabled = true\n}}\n{text}");
        load(&[("a.hcl", &text)], |_| {}).map(|config| config.autoscaler).map_err(|e| format!("{e:#}"))
    }

    #[test]
    fn autoscaler_is_on_by_default_and_validated() {
        assert_eq!(configured("").unwrap(), Some(AutoscalerConfig::default()));
        assert_eq!(configured("autoscaler {\n enabled = false\n}").unwrap(), None);
        let result =
            configured("autoscaler {\n prometheus {\n address = \"http://127.0.0.1:9090\"\n token_file = \"/run/t\"\n}\n}").unwrap();
        let prometheus = PrometheusConfig {
            address: "http://127.0.0.1:9090".to_owned(),
            token_file: Some("/run/t".into()),
            ca_file: None,
            tls: Default::default(),
            basic_auth: None,
        };
        assert_eq!(result, Some(AutoscalerConfig { prometheus: Some(prometheus), ..Default::default() }));
        let plain = configured("autoscaler {\n prometheus {\n address = \"http://a:9009/prometheus/\"\n}\n}").unwrap();
        assert_eq!(plain.unwrap().prometheus.unwrap().address, "http://a:9009/prometheus");
        for (text, expected) in [
            ("autoscaler {\n prometheus {\n address = \"http://a\"\n token_file = \"/t\"\n}\n}", "is not encrypted"),
            ("autoscaler {\n prometheus {\n address = \"http://a\"\n username = \"u\"\n password_file = \"/p\"\n}\n}", "is not encrypted"),
            ("autoscaler {\n prometheus {\n address = \"https://a\"\n username = \"u\"\n}\n}", "set both username and password_file"),
            ("autoscaler {\n prometheus {}\n}", "autoscaler.prometheus: address is missing"),
            ("autoscaler {\n prometheus {\n address = \"https://a\"\n ca_file = \"x\"\n}\n}", "ca_file \"x\" must be absolute"),
        ] {
            let result = configured(text).unwrap_err();
            assert!(result.contains(expected), "{result}");
        }
        let client = load(&[("a.hcl", "data_dir = \"/a\"\nclient {\n enabled = true\n servers = [\"a\"]\n}\nautoscaler {}")], |_| {});
        assert!(format!("{:#}", client.unwrap_err()).contains("autoscaler is for servers"));
    }
}
