//! Checks of the workspace itself, run as `cargo run -p xtask -- NAME`.
//!
//! | name | checks that |
//! |---|---|
//! | `layers` | crates depend on each other only as ARCHITECTURE.md allows, pure crates stay pure, shared helpers are used, tasks are supervised, and the client's modules have no import cycles |
//! | `formats [ROOT]` | every change to a stored type is recorded in formats/, with a version gate |
//!
//! Every check is a function from its input (`cargo metadata` or source text) to a list of violations. All reading and printing
//! happens here; the checks have no side effects and are tested with injected violations.
#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)]

mod cycles;
mod formats;
mod headers;
mod layers;
mod metadata;
mod phrases;
mod purity;
mod scan;
mod schema;
mod shared;
mod spawns;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail};

use crate::layers::Kind;
use crate::metadata::Graph;

const USAGE: &str = "usage: cargo run -p xtask -- layers | formats [ROOT]";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match run(&args.iter().map(String::as_str).collect::<Vec<_>>()) {
        Ok(violations) if violations.is_empty() => ExitCode::SUCCESS,
        Ok(violations) => {
            for violation in &violations {
                println!("{violation}");
            }
            println!("{} violations", violations.len());
            ExitCode::FAILURE
        }
        Err(error) => {
            println!("xtask: {error:#}");
            ExitCode::from(2)
        }
    }
}

fn run(args: &[&str]) -> Result<Vec<String>> {
    let root = workspace_root()?;
    match args {
        ["layers"] => check_layers(&root),
        ["formats"] => check_formats(&root),
        ["formats", root] => check_formats(Path::new(root)),
        ["-h" | "--help" | "help"] => {
            println!("{USAGE}");
            Ok(Vec::new())
        }
        _ => bail!("{USAGE}"),
    }
}

fn check_layers(root: &Path) -> Result<Vec<String>> {
    let graph = Graph::load(root)?;
    let mut violations = layers::check(&graph);
    let (mut sources, mut crates, mut edges) = (0, 0, 0);
    for package in graph.members() {
        crates += 1;
        edges += graph.floe_edges(package).count();
        for path in rust_files(&package.directory)? {
            let text = std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
            let relative = path.strip_prefix(root).unwrap_or(&path).display().to_string();
            violations.extend(headers::check(&relative, &text));
            violations.extend(shared::check(&relative, &text));
            violations.extend(spawns::check(&relative, &text));
            violations.extend(phrases::check(&relative, &text));
            sources += 1;
        }
        let is_cli = package.name == "floe";
        if is_cli || cycles::PACKAGES.contains(&package.name.as_str()) {
            let sources = read_sources(&package.directory.join("src"))?;
            let below_src = sources.iter().filter_map(|(path, text)| Some((path.strip_prefix("src").ok()?.to_str()?, text.as_str())));
            violations.extend(if is_cli { cycles::check_deploy_path(below_src)? } else { cycles::check(&package.name, below_src)? });
        }
        if layers::kind_of(&package.name) == Some(Kind::Pure) {
            violations.extend(purity::check(package, &read_sources(&package.directory.join("src"))?));
        }
    }
    println!("layers: {crates} crates, {edges} edges between them, {sources} source files");
    Ok(violations)
}

fn check_formats(root: &Path) -> Result<Vec<String>> {
    let sources = read_sources(&root.join("crates"))?.into_iter();
    let sources = sources.map(|(path, text)| (path.strip_prefix("crates").unwrap_or(&path).display().to_string(), text)).collect();
    let mut records = BTreeMap::new();
    for entry in std::fs::read_dir(root.join("formats")).context("list formats")? {
        let entry = entry?;
        if let Some(version) = entry.file_name().to_string_lossy().strip_suffix(".schema") {
            let version = version.parse().with_context(|| format!("formats/{version}.schema is not named after a cluster version"))?;
            records.insert(version, std::fs::read_to_string(entry.path())?);
        }
    }
    Ok(formats::check(&formats::SourceSchema::read(&sources)?, &records))
}

/// The root of the workspace that this binary was built in, regardless of the working directory.
fn workspace_root() -> Result<PathBuf> {
    let manifest_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    Ok(manifest_dir.parent().context("find the workspace: xtask has no parent folder")?.to_path_buf())
}

/// Rust files below `directory`, sorted, so that reports do not depend on the file system.
fn rust_files(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let mut pending = vec![directory.to_path_buf()];
    while let Some(dir) = pending.pop() {
        for entry in std::fs::read_dir(&dir).with_context(|| format!("list {}", dir.display()))? {
            let path = entry?.path();
            if path.is_dir() && path.file_name() != Some("target".as_ref()) {
                pending.push(path);
            } else if path.extension() == Some("rs".as_ref()) {
                found.push(path);
            }
        }
    }
    found.sort();
    Ok(found)
}

/// Reads the Rust files below `directory`. Paths are relative to its parent, such as `src/lib.rs`.
fn read_sources(directory: &Path) -> Result<Vec<(PathBuf, String)>> {
    let base = directory.parent().unwrap_or(directory);
    rust_files(directory)?
        .into_iter()
        .map(|path| {
            let text = std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
            Ok((path.strip_prefix(base).unwrap_or(&path).to_path_buf(), text))
        })
        .collect()
}
