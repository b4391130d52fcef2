//! The configuration of Vault and Consul, and the paths that a job may read there.

use floe_model::{JobId, Namespace};
use floe_template::Store;
use std::{path::PathBuf, time::Duration};

/// Settings for an external store (Vault or Consul).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreSettings {
    /// `scheme://host:port`; see [`crate::values::stores::address`].
    pub address: String,
    /// The file with the token to authenticate with, if any.
    pub token_file: Option<PathBuf>,
    /// The Vault namespace, if any.
    pub namespace: Option<String>,
    /// The trusted CA certificates in PEM format. Defaults to the system's.
    pub ca_file: Option<PathBuf>,
    /// The client certificate and the server name to verify.
    pub tls: floe_https::TlsOptions,
    /// The path prefixes that jobs may read, without leading or trailing slashes. The segments [`NAMESPACE_PLACEHOLDER`] and
    /// [`JOB_PLACEHOLDER`] are replaced per job. An empty prefix allows everything.
    pub paths: Vec<String>,
    /// How often the store is polled for changes.
    pub poll_interval: Duration,
}

/// The placeholder for the job's namespace in [`StoreSettings::paths`].
pub const NAMESPACE_PLACEHOLDER: &str = "{{namespace}}";

/// The placeholder for the job's ID in [`StoreSettings::paths`].
pub const JOB_PLACEHOLDER: &str = "{{job}}";

impl StoreSettings {
    /// The prefixes of `store` that a job may read. For Vault, drops a prefix whose placeholder would expand to a KV v2 API endpoint: with
    /// `secret/{{job}}`, a job named `data` would otherwise get the whole mount.
    pub fn readable_prefixes(&self, store: Store, namespace: &Namespace, job: &JobId) -> Vec<String> {
        let is_endpoint = |name: &str| floe_template::is_kv2_api_path(&format!("{name}/"));
        let supplies_endpoint = |path: &str| {
            let mut leading = path.split('/').skip(1).take_while(|part| !is_endpoint(part));
            leading.any(|part| {
                (part == JOB_PLACEHOLDER && is_endpoint(job.as_str())) || (part == NAMESPACE_PLACEHOLDER && is_endpoint(namespace.as_str()))
            })
        };
        let paths = self.paths.iter().filter(|path| store != Store::Vault || !supplies_endpoint(path)).cloned().collect();
        Self { paths, ..self.clone() }.expand_prefixes(namespace, job)
    }

    /// Expands the placeholders for a job. A name that is not a single path segment could address another job's prefix, so prefixes that
    /// need it are dropped.
    pub(crate) fn expand_prefixes(&self, namespace: &Namespace, job: &JobId) -> Vec<String> {
        let as_segment = |name: &str| Some(name.to_owned()).filter(|n| !n.contains('/') && !matches!(n.as_str(), "" | "." | ".."));
        let part = |part: &str| match part {
            NAMESPACE_PLACEHOLDER => as_segment(namespace.as_str()),
            JOB_PLACEHOLDER => as_segment(job.as_str()),
            other => Some(other.to_owned()),
        };
        let expand = |path: &String| path.split('/').map(part).collect::<Option<Vec<_>>>().map(|parts| parts.join("/"));
        // Outside the default namespace, drop per-job paths that lack the namespace placeholder. They would be open to every job of that
        // name.
        let is_allowed = |path: &&String| {
            *namespace == floe_model::ids::DEFAULT_NAMESPACE || path.contains(NAMESPACE_PLACEHOLDER) || !path.contains(JOB_PLACEHOLDER)
        };
        self.paths.iter().filter(is_allowed).filter_map(expand).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_read_only_their_own_prefixes() {
        let paths = ["kv/data/{{namespace}}/{{job}}", "shared", ""].map(str::to_owned).to_vec();
        let (address, poll_interval) = (String::new(), Duration::ZERO);
        let settings =
            StoreSettings { address, token_file: None, namespace: None, ca_file: None, tls: Default::default(), paths, poll_interval };
        let prefixes = |job: &str| settings.expand_prefixes(&"default".into(), &job.into());
        assert_eq!(prefixes("web"), ["kv/data/default/web", "shared", ""]);
        for job in ["web/api", "..", ".", "", "/"] {
            assert_eq!(prefixes(job), ["shared", ""], "{job:?}");
        }
        let short = StoreSettings { paths: vec!["kv/{{job}}".into(), "kv/data/{{job}}".into()], ..settings.clone() };
        let prefixes = |store, job: &str| short.readable_prefixes(store, &"default".into(), &job.into());
        assert_eq!(prefixes(Store::Vault, "web"), ["kv/web", "kv/data/web"]);
        assert_eq!(prefixes(Store::Vault, "data"), ["kv/data/data"]);
        assert_eq!(prefixes(Store::Consul, "data"), ["kv/data", "kv/data/data"]);
    }
}
