//! The parts of `cargo metadata` that the checks need.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde_json::Value;

/// The platform whose dependency graph is checked; floe runs on Linux only, and packages for other systems are never built.
const PLATFORM: &str = "x86_64-unknown-linux-gnu";

/// How a package depends on another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DepKind {
    Normal,
    Build,
    Dev,
}

/// One dependency of a package, as its manifest declares it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Dependency {
    pub(crate) name: String,
    pub(crate) kind: DepKind,
}

/// A package of the resolved graph.
#[derive(Clone, Debug, Default)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) version: String,
    /// The directory of its manifest.
    pub(crate) directory: PathBuf,
    pub(crate) is_member: bool,
    pub(crate) declared: Vec<Dependency>,
    /// The resolved dependencies, as package ID and dependency kind.
    pub(crate) resolved: Vec<(String, DepKind)>,
}

/// All packages by id.
#[derive(Debug, Default)]
pub(crate) struct Graph {
    pub(crate) packages: BTreeMap<String, Package>,
}

impl Graph {
    /// Runs cargo to load the graph of the workspace at `root`.
    pub(crate) fn load(root: &Path) -> Result<Self> {
        let metadata = cargo(root, &["metadata", "--format-version", "1", "--locked", "--filter-platform", PLATFORM])?;
        let mut graph = Self::parse(&serde_json::from_str(&metadata).context("parse the output of cargo metadata")?)?;
        // The metadata also lists packages that only disabled features pull in. `cargo tree` lists those that are built.
        let tree = cargo(
            root,
            &["tree", "--workspace", "--locked", "--target", PLATFORM, "--edges", "all", "--prefix", "none", "--format", "{p}"],
        )?;
        let built: BTreeSet<(String, String)> = tree.lines().filter_map(parse_tree_line).collect();
        graph.packages.retain(|_, package| built.contains(&(package.name.clone(), package.version.clone())));
        Ok(graph)
    }

    /// Reads the JSON of `cargo metadata`.
    pub(crate) fn parse(value: &Value) -> Result<Self> {
        let members: Vec<&str> = array_field(value, "workspace_members").iter().filter_map(Value::as_str).collect();
        let mut packages = BTreeMap::new();
        for package in array_field(value, "packages") {
            let id = string_field(package, "id").context("cargo metadata: a package has no id")?;
            packages.insert(id.clone(), parse_package(package, members.contains(&id.as_str()))?);
        }
        for node in value.get("resolve").map(|resolve| array_field(resolve, "nodes")).unwrap_or_default() {
            let id = string_field(node, "id").context("cargo metadata: a node has no id")?;
            if let Some(package) = packages.get_mut(&id) {
                package.resolved = parse_resolved(node);
            }
        }
        // Drop unreachable packages: the metadata also lists those that only other platforms use.
        let mut graph = Self { packages };
        let reachable = graph.closure(graph.member_ids(), &[DepKind::Normal, DepKind::Build, DepKind::Dev]);
        graph.packages.retain(|id, _| reachable.contains(id));
        Ok(graph)
    }

    /// The packages of this workspace.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Package> {
        self.packages.values().filter(|package| package.is_member)
    }

    /// The declared dependencies of `package` on other crates of floe.
    pub(crate) fn floe_edges<'a>(&self, package: &'a Package) -> impl Iterator<Item = &'a Dependency> {
        package.declared.iter().filter(|dependency| dependency.name.starts_with("floe-"))
    }

    /// The IDs in `starts` and all packages reachable over edges of these kinds. Dev-dependencies count only for the starting packages,
    /// because cargo does not build those of dependencies.
    pub(crate) fn closure(&self, starts: Vec<String>, kinds: &[DepKind]) -> BTreeSet<String> {
        let mut seen: BTreeSet<String> = starts.iter().cloned().collect();
        let mut pending: Vec<(String, bool)> = starts.into_iter().map(|id| (id, true)).collect();
        while let Some((id, is_start)) = pending.pop() {
            let Some(package) = self.packages.get(&id) else { continue };
            for (target, kind) in &package.resolved {
                let follow = kinds.contains(kind) && (is_start || *kind != DepKind::Dev);
                if follow && seen.insert(target.clone()) {
                    pending.push((target.clone(), false));
                }
            }
        }
        seen
    }

    /// The id of the member called `name`.
    pub(crate) fn member_id(&self, name: &str) -> Option<String> {
        self.packages.iter().find(|(_, package)| package.is_member && package.name == name).map(|(id, _)| id.clone())
    }

    fn member_ids(&self) -> Vec<String> {
        self.packages.iter().filter(|(_, package)| package.is_member).map(|(id, _)| id.clone()).collect()
    }
}

/// Runs cargo and returns its standard output.
fn cargo(root: &Path, arguments: &[&str]) -> Result<String> {
    let program = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let subcommand = arguments.first().copied().unwrap_or_default();
    let output = Command::new(program).args(arguments).current_dir(root).output().with_context(|| format!("run cargo {subcommand}"))?;
    if !output.status.success() {
        bail!("cargo {subcommand} failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    String::from_utf8(output.stdout).with_context(|| format!("read the output of cargo {subcommand}"))
}

/// Extracts the name and version from a `cargo tree` line, such as `serde v1.0.229 (*)`.
fn parse_tree_line(line: &str) -> Option<(String, String)> {
    let mut words = line.split_whitespace();
    let (name, version) = (words.next()?, words.next()?);
    Some((name.to_owned(), version.strip_prefix('v')?.to_owned()))
}

fn parse_package(package: &Value, is_member: bool) -> Result<Package> {
    let manifest = PathBuf::from(string_field(package, "manifest_path").context("cargo metadata: a package has no manifest_path")?);
    Ok(Package {
        name: string_field(package, "name").context("cargo metadata: a package has no name")?,
        version: string_field(package, "version").unwrap_or_default(),
        directory: manifest.parent().unwrap_or(&manifest).to_path_buf(),
        is_member,
        declared: array_field(package, "dependencies")
            .iter()
            .filter_map(|dependency| Some(Dependency { name: string_field(dependency, "name")?, kind: parse_kind(dependency) }))
            .collect(),
        resolved: Vec::new(),
    })
}

fn parse_resolved(node: &Value) -> Vec<(String, DepKind)> {
    let mut resolved = Vec::new();
    for dependency in array_field(node, "deps") {
        if let Some(id) = string_field(dependency, "pkg") {
            resolved.extend(array_field(dependency, "dep_kinds").iter().map(|entry| (id.clone(), parse_kind(entry))));
        }
    }
    resolved
}

fn parse_kind(dependency: &Value) -> DepKind {
    match dependency.get("kind").and_then(Value::as_str) {
        Some("dev") => DepKind::Dev,
        Some("build") => DepKind::Build,
        _ => DepKind::Normal,
    }
}

fn array_field<'a>(value: &'a Value, key: &str) -> &'a [Value] {
    value.get(key).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

fn string_field(value: &Value, key: &str) -> Option<String> {
    value.get(key).and_then(Value::as_str).map(str::to_owned)
}

#[cfg(test)]
pub(crate) mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use serde_json::json;

    /// Builds a graph from declared edges. Names other than `floe` and `floe-*` become third-party packages.
    pub(crate) fn graph(edges: &[(&str, &str, DepKind)]) -> Graph {
        let mut graph = Graph::default();
        for (from, to, kind) in edges {
            for name in [from, to] {
                graph.packages.entry((*name).to_owned()).or_insert_with(|| package(name));
            }
            let package = graph.packages.get_mut(*from).unwrap();
            package.declared.push(Dependency { name: (*to).to_owned(), kind: *kind });
            package.resolved.push(((*to).to_owned(), *kind));
        }
        graph
    }

    fn package(name: &str) -> Package {
        let is_member = name == "floe" || name.starts_with("floe-");
        Package { name: name.to_owned(), version: "1.0.0".to_owned(), is_member, ..Package::default() }
    }

    #[test]
    fn parses_members_and_edges_and_drops_unreachable_packages() {
        let value = json!({
            "workspace_members": ["a-id"],
            "packages": [
                {"id": "a-id", "name": "a", "version": "0.1.0", "license": null, "source": null, "manifest_path": "/w/a/Cargo.toml",
                 "dependencies": [{"name": "b", "kind": null}, {"name": "c", "kind": "dev"}]},
                {"id": "b-id", "name": "b", "version": "1.0.0", "license": "MIT", "source": "registry+x", "manifest_path": "/r/b/Cargo.toml", "dependencies": []},
                {"id": "w-id", "name": "winapi", "version": "1.0.0", "license": "MIT", "source": "registry+x", "manifest_path": "/r/w/Cargo.toml", "dependencies": []},
            ],
            "resolve": {"nodes": [{"id": "a-id", "deps": [{"pkg": "b-id", "dep_kinds": [{"kind": null}]}]}, {"id": "b-id", "deps": []}]},
        });
        let graph = Graph::parse(&value).unwrap();
        assert_eq!(graph.packages.keys().collect::<Vec<_>>(), ["a-id", "b-id"]);
        let a = graph.packages.get("a-id").unwrap();
        assert!(a.is_member);
        assert_eq!(a.directory, Path::new("/w/a"));
        assert_eq!(a.declared.get(1).unwrap(), &Dependency { name: "c".to_owned(), kind: DepKind::Dev });
        assert_eq!(a.resolved, [("b-id".to_owned(), DepKind::Normal)]);
    }

    #[test]
    fn parses_cargo_tree_lines() {
        let package = |name: &str, version: &str| Some((name.to_owned(), version.to_owned()));
        assert_eq!(parse_tree_line("serde v1.0.229 (*)"), package("serde", "1.0.229"));
        assert_eq!(parse_tree_line("floe v0.1.0 (/w/crates/cli)"), package("floe", "0.1.0"));
        assert_eq!(parse_tree_line(""), None);
        assert_eq!(parse_tree_line("[build-dependencies]"), None);
    }

    #[test]
    fn closure_follows_dev_edges_only_from_start() {
        let graph = graph(&[("floe-a", "x", DepKind::Dev), ("x", "y", DepKind::Normal), ("x", "z", DepKind::Dev)]);
        let reached = graph.closure(vec!["floe-a".to_owned()], &[DepKind::Normal, DepKind::Dev]);
        assert_eq!(reached.into_iter().collect::<Vec<_>>(), ["floe-a", "x", "y"]);
    }
}
