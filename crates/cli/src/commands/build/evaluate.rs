//! Evaluates a job file with the user's Nix, and builds the store paths that its jobs name.

use super::{
    architecture,
    caches::{self, Caches},
    flake::{self, LockedFlake},
    host::BuildHost,
    nix,
};
use crate::{
    args::Global,
    commands::{block_on, client},
    output,
};
use anyhow::{Context, ensure};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::{collections::BTreeMap, fs, path::Path, process::ExitCode};

/// The Nix code that evaluates job files. It is embedded so that a project needs no floe input.
const LIBRARY: &[(&str, &str)] = &[
    ("default.nix", include_str!("entry.nix")),
    ("jobs/app.nix", include_str!("../../../../../nix/lib/jobs/app.nix")),
    ("jobs/app-keys.nix", include_str!("../../../../../nix/lib/jobs/app-keys.nix")),
    ("jobs/app-options.nix", include_str!("../../../../../nix/lib/jobs/app-options.nix")),
    ("jobs/app-v1.nix", include_str!("../../../../../nix/lib/jobs/app-v1.nix")),
    ("jobs/app-v1-exec.nix", include_str!("../../../../../nix/lib/jobs/app-v1-exec.nix")),
    ("jobs/default.nix", include_str!("../../../../../nix/lib/jobs/default.nix")),
    ("jobs/modular-service.nix", include_str!("../../../../../nix/lib/jobs/modular-service.nix")),
    ("jobs/options.nix", include_str!("../../../../../nix/lib/jobs/options.nix")),
    ("jobs/schema.json", include_str!("../../../../../nix/lib/jobs/schema.json")),
];

/// A job file that needs Nix.
pub(in crate::commands) struct BuildRequest<'a> {
    pub(in crate::commands) file: &'a Path,
    /// The values of the file's variables.
    pub(in crate::commands) args: Map<String, Value>,
    /// Whether a variable that the file does not declare is an error.
    pub(in crate::commands) is_strict: bool,
    pub(in crate::commands) options: BuildOptions<'a>,
}

/// For which system and where to build.
#[derive(Clone, Copy, Default)]
pub(in crate::commands) struct BuildOptions<'a> {
    /// The Nix system to build for; `None` selects that of the cluster's nodes.
    pub(in crate::commands) system: Option<&'a str>,
    /// `None` builds on this machine.
    pub(in crate::commands) host: Option<&'a BuildHost>,
}

/// The result of entry.nix.
#[derive(Deserialize)]
struct Evaluated {
    json: String,
    /// The sources and derivations that `json` refers to.
    context: BTreeMap<String, ContextEntry>,
}

#[derive(Deserialize)]
struct ContextEntry {
    /// The outputs of a derivation; empty for a source.
    #[serde(default)]
    outputs: Vec<String>,
}

/// Returns the file's jobs as the JSON text `{"job": {NAME: ...}}`, after building their store paths. It must not be called from async code.
pub(in crate::commands) fn build(global: &Global, request: &BuildRequest<'_>) -> anyhow::Result<String> {
    let system = request.options.system.map_or_else(|| cluster_system(global), |system| Ok(system.to_owned()))?;
    let name = request.file.display();
    let context = || format!("evaluate {name}");
    let file = request.file.canonicalize().with_context(context)?;
    let flake = file.parent().and_then(flake::find);
    let caches = flake.map(Caches::of).transpose().with_context(context)?.flatten();
    let caches = caches.as_ref().map(|caches| caches.installable.as_str());
    let evaluated = evaluate(request, &file, &system, caches).with_context(context)?;
    let derivations = evaluated.context.iter().filter(|(_, entry)| !entry.outputs.is_empty());
    let targets: Vec<String> = derivations.map(|(path, entry)| format!("{path}^{}", entry.outputs.join(","))).collect();
    if targets.is_empty() {
        return Ok(evaluated.json);
    }
    if let Some(host) = request.options.host {
        host.connect()?;
        flake.map_or(Ok(()), caches::warn_if_build_host_misses_caches)?;
        host.receive(evaluated.context.keys())?;
        host.build(&targets).with_context(|| format!("build {name} for {system} on {}", host.name))?;
    } else {
        let built = nix::run(nix::command(&["build", "--no-link"]).args(caches).args(&targets));
        built.map_err(|error| anyhow::anyhow!("build {name} for {system}: {error:#}{}", builder_advice(&system)))?;
    }
    Ok(evaluated.json)
}

/// The Nix system of most nodes.
fn cluster_system(global: &Global) -> anyhow::Result<String> {
    let (client, mut architectures) = (client(global)?, Vec::new());
    let _success = block_on(async {
        architectures = architecture::of_nodes(&client).await?;
        Ok(ExitCode::SUCCESS)
    })?;
    let system = architecture::nix_system(architecture::preferred(&architectures));
    if architectures.is_empty() {
        output::note(&format!("Building for {system}, because the architecture of the cluster's nodes is unknown"));
    }
    Ok(system)
}

fn builder_advice(system: &str) -> String {
    let local = architecture::local_nix_system();
    if system == local {
        return String::new();
    }
    format!(
        "\nThis machine is {local}. If Nix lacks a builder for {system}, build on a host of that system, such as a node: \
         floe deploy -build-host USER@HOST"
    )
}

/// `file` is the canonical path of the request's file. `caches` serves the derivations that it imports.
fn evaluate(request: &BuildRequest<'_>, file: &Path, system: &str, caches: Option<&str>) -> anyhow::Result<Evaluated> {
    ensure!(file.is_file(), "it is not a file");
    let flake = file.parent().and_then(flake::find).map(LockedFlake::lock).transpose()?;
    let file = flake.as_ref().map_or_else(|| Ok(file.to_owned()), |flake| flake.locate(file))?;
    let file = file.to_str().context("the path is not valid UTF-8")?;
    let arguments = json!({
        "file": file,
        "flake": flake.as_ref().map(LockedFlake::to_argument),
        "system": system,
        "args": request.args,
        "isStrict": request.is_strict,
    });

    let directory = tempfile::tempdir().context("create a temporary directory")?;
    let library = write_library(&directory.path().canonicalize()?)?;
    let expression = format!("import ({library}) (builtins.fromJSON {})", nix::quote(&arguments.to_string()));
    let mut eval = match caches {
        Some(installable) => nix::command(&["eval", "--json", installable, "--apply", &format!("_: {expression}")]),
        None => nix::command(&["eval", "--json", "--expr", &expression]),
    };
    if flake.is_none() {
        // Nothing locks the file or <nixpkgs>.
        eval.arg("--impure");
    }
    serde_json::from_str(&nix::run(&mut eval)?).context("read the output of nix eval")
}

/// Writes [`LIBRARY`] into `dir`. Returns an expression for the directory that pure evaluation accepts.
fn write_library(dir: &Path) -> anyhow::Result<String> {
    for (name, text) in LIBRARY {
        let path = dir.join(name);
        let written = fs::create_dir_all(path.parent().unwrap_or(dir)).and_then(|()| fs::write(&path, text));
        written.with_context(|| format!("write {}", path.display()))?;
    }
    let dir = dir.to_str().context("the path of the temporary directory is not valid UTF-8")?;
    let hash = nix::run(&mut nix::command(&["hash", "path", dir]))?;
    Ok(format!("builtins.fetchTree {{ type = \"path\"; path = {}; narHash = {}; }}", nix::quote(dir), nix::quote(hash.trim())))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn every_file_of_the_job_library_is_embedded() {
        for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../nix/lib/jobs")).unwrap() {
            let name = format!("jobs/{}", entry.unwrap().file_name().to_str().unwrap());
            assert!(LIBRARY.iter().any(|(embedded, _)| *embedded == name), "add {name} to LIBRARY");
        }
    }
}
