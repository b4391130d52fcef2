//! The contexts file, `$XDG_CONFIG_HOME/floe/contexts.json`. It holds tokens, so only its owner can read it.

use crate::files;
use anyhow::{Context as _, anyhow};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fs::File, path::PathBuf};

/// The name that selects no context.
pub(in crate::commands) const NO_CONTEXT: &str = "none";
const MAX_FILE_BYTES: usize = 16 << 20;

/// How to reach one cluster.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::commands) struct Context {
    pub(in crate::commands) addresses: Vec<String>,
    /// Arguments for ssh, from the cluster's flake.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(in crate::commands) ssh_options: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::commands) token: Option<String>,
    /// CA certificates, in PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::commands) ca: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::commands) namespace: Option<String>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::commands) struct Contexts {
    pub(in crate::commands) current: Option<String>,
    pub(in crate::commands) contexts: BTreeMap<String, Context>,
}

impl Contexts {
    /// Reads the file. There are no contexts if it is missing, or inside another user's home directory, as after `su`.
    pub(in crate::commands) fn load() -> anyhow::Result<Self> {
        let Some(path) = path().filter(|path| path.exists()) else { return Ok(Self::default()) };
        let text = files::read_text(&path, MAX_FILE_BYTES).with_context(|| format!("read {}", path.display()))?;
        serde_json::from_str(&text).map_err(|error| anyhow!("read {}: {error}; correct or delete the file", path.display()))
    }

    /// Changes the file, under a lock that keeps concurrent changes apart.
    pub(in crate::commands) fn edit<T>(change: impl FnOnce(&mut Self) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let path = path().context("there is no place for contexts: set HOME or XDG_CONFIG_HOME")?;
        let directory = path.parent().unwrap_or(&path);
        let lock = files::create_private_dir(directory).and_then(|()| File::open(directory));
        let lock = lock.with_context(|| format!("open {}", directory.display()))?;
        rustix::fs::flock(&lock, rustix::fs::FlockOperation::LockExclusive).with_context(|| format!("lock {}", directory.display()))?;
        let mut contexts = Self::load()?;
        let result = change(&mut contexts)?;
        files::write_atomic(&path, (serde_json::to_string_pretty(&contexts)? + "\n").as_bytes(), true)?;
        Ok(result)
    }

    pub(in crate::commands) fn get(&self, name: &str) -> anyhow::Result<&Context> {
        self.contexts.get(name).with_context(|| match Vec::from_iter(self.contexts.keys().map(String::as_str)).join(", ") {
            names if names.is_empty() => format!("no context {name:?}: create it with floe context add"),
            names => format!("no context {name:?}; the contexts are: {names}"),
        })
    }
}

fn path() -> Option<PathBuf> {
    let directory = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    Some(directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")))?.join("floe/contexts.json"))
}
