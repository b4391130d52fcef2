//! Container permissions and CNI directories of a client.

use super::file::ClientBlock;
use anyhow::bail;
use floe_client::{CniSettings, ContainerPolicy};
use floe_model::{container::capabilities::is_known, task::capability_name};

pub(super) fn policy(client: &ClientBlock) -> anyhow::Result<ContainerPolicy> {
    Ok(ContainerPolicy {
        image_caps: capabilities("client.images.allow_caps", client.images.allow_caps.as_deref())?,
        exec_caps: capabilities("client.allow_caps", client.allow_caps.as_deref())?,
        unconfined: client.images.allow_unconfined.or(client.images.privileged).unwrap_or(false),
        nvidia_runtime: client.images.allow_runtimes.iter().any(|name| name == "nvidia"),
        network_volumes: client.images.allow_network_volumes.unwrap_or(false),
        programs_32_bit: client.allow_32_bit.unwrap_or(false),
        low_ports: client.images.allow_low_ports.unwrap_or(false),
        setuid: client.images.allow_setuid.unwrap_or(false),
    })
}

fn capabilities(key: &str, names: Option<&[String]>) -> anyhow::Result<Option<Vec<String>>> {
    if let Some(name) = names.into_iter().flatten().find(|name| !is_known(name)) {
        bail!("{key}: {name:?} is not a Linux capability; use names such as \"net_admin\", or \"all\"");
    }
    Ok(names.map(|names| names.iter().map(|name| capability_name(name)).collect()))
}

pub(super) fn cni(client: &ClientBlock) -> anyhow::Result<CniSettings> {
    let mut settings = CniSettings::default();
    if !client.cni_path.is_empty() {
        settings.path.clone_from(&client.cni_path);
    }
    if !client.cni_config_dir.is_empty() {
        settings.config_dir = client.cni_config_dir.clone().into();
    }
    if !settings.config_dir.is_absolute() || !settings.path.split(':').all(|dir| dir.starts_with('/')) {
        bail!("client.cni_path and client.cni_config_dir must be absolute paths");
    }
    Ok(settings)
}
