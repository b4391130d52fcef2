//! Operator settings for registries and images.

use crate::{gc::Retention, reference::is_host};
use floe_https::secret_file::{self, Readers};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, net::IpAddr, path::PathBuf, time::Duration};

/// A username and a password or token. `Debug` output omits the password.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// The username.
    pub username: String,
    /// The password.
    pub password: String,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("username", &self.username).finish_non_exhaustive()
    }
}

/// Settings for one registry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegistrySettings {
    /// Mirror URLs (`https://host[:port][/prefix]`), tried in order before the registry.
    pub mirrors: Vec<String>,
    /// Whether to use plain HTTP. By default, only loopback registries do.
    pub plain_http: Option<bool>,
    /// A PEM file of CA certificates to trust instead of the system's.
    pub ca_cert: Option<PathBuf>,
    /// The node's credentials for this registry.
    pub credentials: Option<Credentials>,
    /// The file that the password in `credentials` came from. It is read again for every pull, because some passwords last only hours.
    pub password_file: Option<PathBuf>,
}

/// Largest password file in bytes.
const MAX_PASSWORD_BYTES: usize = 16 << 10;

impl RegistrySettings {
    fn current_credentials(&self) -> Option<Credentials> {
        let mut credentials = self.credentials.clone()?;
        let Some(path) = &self.password_file else { return Some(credentials) };
        match secret_file::read(path, Readers::Group, MAX_PASSWORD_BYTES) {
            Ok(bytes) => credentials.password = String::from_utf8_lossy(&bytes).trim_end_matches(['\r', '\n']).to_owned(),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "failed to read password_file; using the password read at startup")
            }
        }
        Some(credentials)
    }
}

/// A node's image settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Registry settings, keyed by `host` or `host:port` as in image references.
    pub registries: BTreeMap<String, RegistrySettings>,
    /// Local directories that images may be loaded from.
    pub sources: Vec<PathBuf>,
    /// Retention policy for unused images.
    pub retention: Retention,
    /// Further sources of credentials.
    pub docker_auth: crate::DockerAuth,
    /// Whether files keep their setuid and setgid bits. Images and layers are cached separately for each value.
    pub keep_setuid: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            registries: BTreeMap::new(),
            docker_auth: crate::DockerAuth::default(),
            keep_setuid: false,
            sources: vec![PathBuf::from("/nix/store")],
            retention: Retention { delay: Duration::from_secs(3600), max_bytes: 20 << 30 },
        }
    }
}

/// A server that handles requests for a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    /// `https://host:port`.
    pub(crate) base: String,
    /// The prefix that a mirror adds to repository names, with a trailing slash; usually empty.
    pub(crate) prefix: String,
    pub(crate) ca_cert: Option<PathBuf>,
    pub(crate) credentials: Option<Credentials>,
}

impl Endpoint {
    /// The host and port, for messages.
    pub(crate) fn host(&self) -> &str {
        self.base.split_once("://").map_or(self.base.as_str(), |(_, host)| host)
    }
}

impl Settings {
    /// Validates the settings.
    ///
    /// # Errors
    /// A message that names the invalid key.
    pub fn validate(&self) -> Result<(), String> {
        for (name, registry) in &self.registries {
            if !is_host(name) {
                return Err(format!("registry {name:?}: use host or host:port, as in image references"));
            }
            for mirror in &registry.mirrors {
                let Some((scheme, host, _)) = split_mirror(mirror) else {
                    return Err(format!("registry {name:?}: mirror {mirror:?} must be https://host[:port][/prefix]"));
                };
                if scheme == "http" && !self.uses_plain_http(host) {
                    return Err(format!(
                        "registry {name:?}: mirror {mirror:?} is not encrypted: use https, or set registry {host:?} {{ insecure = true }}"
                    ));
                }
            }
        }
        match self.sources.iter().find(|s| !s.is_absolute()) {
            Some(dir) => Err(format!("sources: {} is not an absolute path", dir.display())),
            None => Ok(()),
        }
    }

    /// Whether to connect to `host` without TLS: as configured, and by default only on loopback.
    pub(crate) fn uses_plain_http(&self, host: &str) -> bool {
        self.registries.get(host).and_then(|r| r.plain_http).unwrap_or_else(|| is_loopback(host))
    }

    /// The endpoints to try for a registry: its mirrors, then the registry itself. A mirror only gets the credentials configured for its
    /// own host, never those of the upstream registry.
    pub(crate) fn endpoints(&self, registry: &str, credentials: Option<&Credentials>) -> Vec<Endpoint> {
        let settings = self.registries.get(registry);
        let mirrors =
            settings.into_iter().flat_map(|s| &s.mirrors).filter_map(|mirror| split_mirror(mirror)).map(|(scheme, host, prefix)| {
                let own = self.registries.get(host);
                Endpoint {
                    base: format!("{scheme}://{host}"),
                    prefix,
                    ca_cert: own.and_then(|s| s.ca_cert.clone()),
                    credentials: own.and_then(RegistrySettings::current_credentials),
                }
            });
        // Docker Hub's API host differs from the name in image references.
        let host = if registry == "docker.io" { "registry-1.docker.io" } else { registry };
        let scheme = if self.uses_plain_http(registry) { "http" } else { "https" };
        let own = Endpoint {
            base: format!("{scheme}://{host}"),
            prefix: String::new(),
            ca_cert: settings.and_then(|s| s.ca_cert.clone()),
            credentials: credentials.cloned().or_else(|| settings.and_then(RegistrySettings::current_credentials)),
        };
        mirrors.chain([own]).collect()
    }
}

/// Splits a mirror URL into scheme, host and repository prefix. A leading `/v2`, as used in containerd's configuration, is dropped from the
/// prefix.
fn split_mirror(mirror: &str) -> Option<(&str, &str, String)> {
    let (scheme, rest) = mirror.split_once("://").filter(|(scheme, _)| matches!(*scheme, "https" | "http"))?;
    let mut parts = rest.trim_end_matches('/').split('/').peekable();
    let host = parts.next().filter(|host| is_host(host))?;
    parts.next_if_eq(&"v2");
    let is_name =
        |part: &str| part.starts_with(char::is_alphanumeric) && part.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b));
    Some((scheme, host, parts.map(|part| is_name(part).then(|| format!("{part}/"))).collect::<Option<_>>()?))
}

fn is_loopback(host: &str) -> bool {
    let name = match host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, _)) => address,
        None => host.split(':').next().unwrap_or(host),
    };
    name == "localhost" || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(name: &str, registry: RegistrySettings) -> Settings {
        Settings { registries: [(name.to_owned(), registry)].into(), ..Settings::default() }
    }

    #[test]
    fn plain_http_only_for_loopback_and_configured_hosts() {
        let defaults = Settings::default();
        for host in ["localhost", "localhost:5000", "127.0.0.1:5000", "127.8.8.8", "[::1]:5000"] {
            assert!(defaults.uses_plain_http(host), "{host}");
        }
        for host in ["localhost.evil.example", "127.0.0.1.evil.example", "example.com:5000", "10.0.0.1", "[::2]:5000"] {
            assert!(!defaults.uses_plain_http(host), "{host}");
        }
        let named = |plain_http| RegistrySettings { plain_http: Some(plain_http), ..RegistrySettings::default() };
        assert!(settings("10.0.0.1:5000", named(true)).uses_plain_http("10.0.0.1:5000"));
        assert!(!settings("localhost:5000", named(false)).uses_plain_http("localhost:5000"));
    }

    #[test]
    fn mirrors_come_first_and_get_no_upstream_credentials() {
        let own = Credentials { username: "me".to_owned(), password: "secret".to_owned() };
        let registry =
            RegistrySettings { mirrors: vec!["https://mirror.example".to_owned()], credentials: Some(own.clone()), ..Default::default() };
        let both = settings("docker.io", registry).endpoints("docker.io", None);
        assert_eq!(both.iter().map(|e| e.base.as_str()).collect::<Vec<_>>(), ["https://mirror.example", "https://registry-1.docker.io"]);
        assert_eq!(both.iter().map(|e| e.credentials.clone()).collect::<Vec<_>>(), [None, Some(own)]);
        assert!(!format!("{both:?}").contains("secret"));
    }

    #[test]
    fn invalid_settings_are_refused() {
        let with = |mirror: &str| settings("example.com", RegistrySettings { mirrors: vec![mirror.to_owned()], ..Default::default() });
        assert_eq!(with("https://mirror.example:5000").validate(), Ok(()));
        assert_eq!(with("http://localhost:5000").validate(), Ok(()));
        assert!(with("http://mirror.example").validate().is_err_and(|e| e.contains("not encrypted")));
        for bad in ["mirror.example", "ftp://x", "https://x/../y", "https://x/y?z", "https://user@x"] {
            assert!(with(bad).validate().is_err(), "{bad}");
        }
        assert!(settings("a/b", RegistrySettings::default()).validate().is_err());
        assert!(Settings { sources: vec!["x".into()], ..Settings::default() }.validate().is_err());
    }
}
