//! The binary caches in a flake's `nixConfig`.
//!
//! Nix applies them only to a command that names an output of the flake, and a job's derivations are none. So the commands also name the
//! output of a stub flake with the same settings. Passing them as options would bypass Nix's check that the user trusts them.

use super::nix;
use crate::output;
use anyhow::Context;
use serde_json::{Map, Value};
use std::{fs, path::Path};
use tempfile::TempDir;

/// Selects the settings about binary caches from a flake.nix.
const SELECT: &str = r#"{ nixConfig ? { }, ... }: removeAttrs nixConfig (builtins.filter
  (name: builtins.match ".*(substituters|binary-caches|public-keys|netrc-file|require-sigs)" name == null) (builtins.attrNames nixConfig))"#;

/// A stub flake with another flake's cache settings.
pub(super) struct Caches {
    /// Its only output, an empty file.
    pub(super) installable: String,
    _dir: TempDir,
}

impl Caches {
    /// Returns `None` if the flake in the directory `flake` has no such settings.
    pub(super) fn of(flake: &Path) -> anyhow::Result<Option<Self>> {
        let settings: Vec<_> = settings(flake)?.iter().map(|(name, value)| format!("{} = {};", nix::quote(name), literal(value))).collect();
        if settings.is_empty() {
            return Ok(None);
        }
        let dir = tempfile::tempdir().context("create a temporary directory")?;
        let path = dir.path().canonicalize()?;
        let text = format!(r#"{{ nixConfig = {{ {} }}; outputs = _: {{ empty = builtins.toFile "empty" ""; }}; }}"#, settings.join(" "));
        fs::write(path.join("flake.nix"), text).with_context(|| format!("write flake.nix in {}", path.display()))?;
        let segments: Vec<_> = path.to_string_lossy().split('/').map(floe_api::client::escape).collect();
        Ok(Some(Self { installable: format!("path:{}#empty", segments.join("/")), _dir: dir }))
    }
}

/// Warns if the flake names caches, because Nix sends no settings to a store that it reaches over SSH.
pub(in crate::commands) fn warn_if_build_host_misses_caches(flake: &Path) -> anyhow::Result<()> {
    if !settings(flake)?.is_empty() {
        output::warning("a build host ignores the binary caches in the flake's nixConfig; add them to its nix.settings, if it lacks them");
    }
    Ok(())
}

fn settings(flake: &Path) -> anyhow::Result<Map<String, Value>> {
    let file = flake.join("flake.nix");
    let read = || {
        if !String::from_utf8_lossy(&fs::read(&file)?).contains("nixConfig") {
            return Ok(Map::new());
        }
        anyhow::Ok(serde_json::from_str(&nix::run(nix::command(&["eval", "--json", "--apply", SELECT, "--file"]).arg(&file))?)?)
    };
    read().with_context(|| format!("read the nixConfig of {}", file.display()))
}

/// Nix accepts only literals in `nixConfig`.
fn literal(value: &Value) -> String {
    match value {
        Value::String(text) => nix::quote(text),
        Value::Array(items) => format!("[ {} ]", items.iter().map(literal).collect::<Vec<_>>().join(" ")),
        other => other.to_string(),
    }
}
