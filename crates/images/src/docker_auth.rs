//! Registry credentials from Docker's `config.json` and from credential helpers. Both are consulted at each pull, since tokens expire.

use crate::Credentials;
use base64::{Engine, engine::general_purpose::STANDARD};
use floe_https::secret_file::{self, Readers};
use serde::Deserialize;
use std::{collections::BTreeMap, io, path::PathBuf, process::Stdio, time::Duration};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Maximum size of the configuration file or of a helper's output.
const MAX_BYTES: usize = 1 << 20;
const HELPER_TIMEOUT: Duration = Duration::from_secs(30);

/// Fallback credential sources, used when neither the job nor a `registry` block has credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DockerAuth {
    /// The path of a `config.json` file, as written by `docker login`.
    pub config: Option<PathBuf>,
    /// The suffix of a `docker-credential-` program on `PATH`, or an absolute path.
    pub helper: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ConfigFile {
    auths: BTreeMap<String, Entry>,
    cred_helpers: BTreeMap<String, String>,
    creds_store: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    auth: String,
    #[serde(alias = "Username")]
    username: String,
    #[serde(alias = "Secret")]
    password: String,
}

impl Entry {
    fn credentials(&self) -> Result<Option<Credentials>, String> {
        if self.auth.is_empty() {
            return Ok(
                (!self.password.is_empty()).then(|| Credentials { username: self.username.clone(), password: self.password.clone() })
            );
        }
        let text = STANDARD.decode(&self.auth).ok().and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
        let (username, password) = text.split_once(':').ok_or("auth_config: \"auth\" must be user:password in base64")?;
        Ok(Some(Credentials { username: username.to_owned(), password: password.to_owned() }))
    }
}

impl DockerAuth {
    /// The credentials for a registry. Errors never quote secrets.
    pub(crate) async fn credentials(&self, registry: &str) -> Result<Option<Credentials>, String> {
        let file = match self.config.clone() {
            Some(path) => tokio::task::spawn_blocking(move || read(&path)).await.map_err(|e| e.to_string())??,
            None => ConfigFile::default(),
        };
        let registry_helper = lookup(&file.cred_helpers, registry);
        if registry_helper.is_none()
            && let Some(found) = lookup(&file.auths, registry).map(Entry::credentials).transpose()?.flatten()
        {
            return Ok(Some(found));
        }
        let Some(name) = registry_helper.into_iter().chain(&file.creds_store).chain(&self.helper).find(|name| !name.is_empty()) else {
            return Ok(None);
        };
        let program = if name.starts_with('/') { name.clone() } else { format!("docker-credential-{name}") };
        let server = if registry == "docker.io" { "https://index.docker.io/v1/" } else { registry };
        let entry = tokio::time::timeout(HELPER_TIMEOUT, run_helper(&program, server)).await.map_err(io::Error::from).flatten();
        entry.map_err(|error| format!("credential helper {program}: {error}"))?.credentials()
    }
}

fn read(path: &std::path::Path) -> Result<ConfigFile, String> {
    let bytes = secret_file::read(path, Readers::Group, MAX_BYTES).map_err(|error| format!("auth_config {}: {error}", path.display()))?;
    serde_json::from_slice(&bytes)
        .map_err(|error| format!("auth_config {}: line {} is not valid Docker configuration", path.display(), error.line()))
}

/// Finds a registry's entry in a map whose keys are host names or URLs.
fn lookup<'a, T>(map: &'a BTreeMap<String, T>, registry: &str) -> Option<&'a T> {
    let matches = |key: &str| match key.split_once("://").map_or(key, |(_, rest)| rest).split('/').next() {
        Some("index.docker.io" | "registry-1.docker.io") => registry == "docker.io",
        host => host == Some(registry),
    };
    map.iter().find(|(key, _)| matches(key)).map(|(_, value)| value)
}

async fn run_helper(program: &str, server: &str) -> io::Result<Entry> {
    let mut child =
        tokio::process::Command::new(program).arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // Ignore write errors: a helper may exit without reading its input.
        drop(stdin.write_all(server.as_bytes()).await);
    }
    let mut output = String::new();
    if let Some(stdout) = child.stdout.take() {
        stdout.take(MAX_BYTES as u64).read_to_string(&mut output).await?;
    }
    match child.wait().await? {
        status if status.success() => serde_json::from_str(&output).map_err(|_| io::Error::other("its output is not a JSON credential")),
        _ if output.contains("credentials not found") => Ok(Entry::default()),
        status => Err(io::Error::other(status.to_string())),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn credentials_go_only_to_their_registry_and_errors_hide_them() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let auth = DockerAuth { config: Some(file.path().to_owned()), helper: None };
        std::fs::write(&file, r#"{"auths": {"https://index.docker.io/v1/": {"auth": "dTpwOnE="}}, "credHelpers": {"a.test": "absent"}}"#)
            .unwrap();
        assert_eq!(auth.credentials("docker.io").await.unwrap().unwrap().password, "p:q");
        assert_eq!(auth.credentials("docker.io.test").await, Ok(None));
        assert!(auth.credentials("a.test").await.unwrap_err().contains("docker-credential-absent"));
        std::fs::write(&file, r#"{"auths": "hunter2"}"#).unwrap();
        assert!(auth.credentials("a.test").await.unwrap_err().ends_with("line 1 is not valid Docker configuration"));
    }
}
