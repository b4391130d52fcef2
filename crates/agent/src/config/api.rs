//! Remote access to the HTTP API: bind address and TLS.

use super::{ConfigFile, address::Machine};
use anyhow::bail;
use std::{net::IpAddr, path::PathBuf};

/// Settings for remote API callers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Api {
    pub(crate) bind: IpAddr,
    pub(crate) tls: ApiTls,
}

/// The source of the API's TLS certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ApiTls {
    /// Issued by the cluster CA.
    Cluster,
    /// Supplied by the operator, with its key.
    Files { certificate: PathBuf, key: PathBuf },
    /// No TLS: anyone on the network path can read and modify the traffic.
    Off,
}

/// Reads the remote API settings; `None` if the API is on loopback only.
pub(super) fn configured(file: &ConfigFile, machine: &Machine, (acl, server): (bool, bool)) -> anyhow::Result<Option<Api>> {
    let (address, tls) = (&file.addresses.http, &file.tls);
    let files = [&tls.cert_file, &tls.key_file].map(|path| (!path.is_empty()).then(|| PathBuf::from(path)));
    if address.is_empty() {
        if tls.http == Some(true) || files != [None, None] {
            bail!("tls.http, tls.cert_file and tls.key_file apply to remote callers, but the API is on loopback only: set addresses.http");
        }
        return Ok(None);
    }
    let bind = machine.address("addresses.http", address)?;
    if bind.is_loopback() {
        bail!(
            "addresses.http {bind}: the API always listens on loopback: remove the setting, or use an address that other machines can \
            reach"
        );
    }
    if !acl {
        bail!("addresses.http {bind} without access control: every caller would have full access; remove acl.enabled = false (and -dev)");
    }
    let tls = match (tls.http, files) {
        (Some(false), [None, None]) => ApiTls::Off,
        (Some(false), _) => bail!("tls.cert_file and tls.key_file have no effect with tls.http = false: remove one or the other"),
        (_, [Some(certificate), Some(key)]) => ApiTls::Files { certificate, key },
        (_, [None, None]) if server => ApiTls::Cluster,
        (_, [None, None]) => {
            bail!("addresses.http {bind}: this agent is not a server and cannot issue certificates: set tls.cert_file and tls.key_file")
        }
        (_, [certificate, _]) => {
            let missing = if certificate.is_none() { "tls.cert_file" } else { "tls.key_file" };
            bail!("{missing} is missing: set both the certificate and its key");
        }
    };
    Ok(Some(Api { bind, tls }))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{super::tests::load, *};

    #[test]
    fn remote_api_is_opt_in_and_defaults_to_tls() {
        let api = |extra: &str| {
            let hcl = format!("data_dir = \"/a\"\nserver {{ enabled = true }}\naddresses {{ http = \"0.0.0.0\" }}\n{extra}");
            load(&[("a.hcl", &hcl)], |_| {}).map(|c| c.api.unwrap().tls).map_err(|e| format!("{e:#}"))
        };
        let files = |certificate: &str, key: &str| api(&format!("tls {{\n cert_file = \"{certificate}\"\n key_file = \"{key}\"\n}}"));
        assert_eq!(api("").unwrap(), ApiTls::Cluster);
        assert_eq!(api("tls { http = false }").unwrap(), ApiTls::Off);
        assert_eq!(files("/c", "/k").unwrap(), ApiTls::Files { certificate: "/c".into(), key: "/k".into() });
        assert!(files("/c", "").unwrap_err().contains("tls.key_file is missing"));
        assert!(api("acl { enabled = false }").unwrap_err().contains("without access control"));
        assert!(api("addresses { http = \"127.0.0.0/8\" }").is_err());
        let local_only = |extra: &str| load(&[("a.hcl", &format!("data_dir = \"/a\"\nserver {{ enabled = true }}\n{extra}"))], |_| {});
        assert!(local_only("").unwrap().api.is_none());
        assert!(format!("{:#}", local_only("tls { http = true }").unwrap_err()).contains("addresses.http"));
    }
}
