//! The allowed dependencies between crates: the table in ARCHITECTURE.md as data, and a check of the manifests against it.
//!
//! The check rejects a pure crate that depends on an I/O crate, server code that depends on the container runtime, and use of a restricted
//! third-party library outside its owning crate (each has one owner, so replacing it touches one crate).

use std::collections::BTreeSet;

use crate::metadata::{DepKind, Dependency, Graph, Package};

/// A crate's category, which determines what it may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// No I/O, no clock, no threads, no randomness: the same input gives the same output.
    Pure,
    /// API requests, responses and the API client.
    Contract,
    /// Does I/O: uses a disk, the network, the kernel, or other processes.
    Io,
    /// The binary: it may use every crate.
    Binary,
    /// Contains only tests. No other crate may use it.
    Test,
}

/// One crate's row in the layer table.
struct Layer {
    name: &'static str,
    kind: Kind,
    /// The floe crates it may depend on, without `floe-`.
    may_use: &'static [&'static str],
}

const LAYERS: &[Layer] = &[
    // Every crate may use this one.
    Layer { name: "errors", kind: Kind::Pure, may_use: &[] },
    Layer { name: "model", kind: Kind::Pure, may_use: &[] },
    Layer { name: "nixlang", kind: Kind::Pure, may_use: &[] },
    Layer { name: "inventory", kind: Kind::Pure, may_use: &["model", "nixlang"] },
    Layer { name: "jobspec", kind: Kind::Pure, may_use: &["model", "nixlang"] },
    Layer { name: "compose", kind: Kind::Pure, may_use: &["model", "jobspec"] },
    Layer { name: "template", kind: Kind::Pure, may_use: &["model"] },
    Layer { name: "cdi", kind: Kind::Pure, may_use: &[] },
    Layer { name: "catalog", kind: Kind::Pure, may_use: &["model"] },
    Layer { name: "state", kind: Kind::Pure, may_use: &["model"] },
    Layer { name: "scheduler", kind: Kind::Pure, may_use: &["model", "state"] },
    Layer { name: "control", kind: Kind::Pure, may_use: &["model", "state", "scheduler"] },
    Layer { name: "admission", kind: Kind::Pure, may_use: &["model", "state", "control", "scheduler", "template"] },
    Layer { name: "tasks", kind: Kind::Pure, may_use: &["model"] },
    Layer { name: "problems", kind: Kind::Pure, may_use: &["model", "state", "control", "scheduler", "tasks"] },
    Layer { name: "history", kind: Kind::Pure, may_use: &[] },
    Layer { name: "api", kind: Kind::Contract, may_use: &["model"] },
    // Every crate that is not pure may use this one.
    Layer { name: "os", kind: Kind::Io, may_use: &[] },
    Layer { name: "store", kind: Kind::Io, may_use: &["model", "state"] },
    Layer { name: "consensus", kind: Kind::Io, may_use: &["model", "state", "store"] },
    Layer {
        name: "sim",
        kind: Kind::Test,
        may_use: &[
            "model",
            "state",
            "store",
            "consensus",
            "control",
            "history",
            "api",
            "server",
            "keyring",
            "notify",
            "problems",
            "restic",
        ],
    },
    Layer { name: "pki", kind: Kind::Io, may_use: &["model"] },
    Layer { name: "files", kind: Kind::Io, may_use: &["jobspec"] },
    Layer { name: "https", kind: Kind::Io, may_use: &[] },
    Layer { name: "keyring", kind: Kind::Io, may_use: &["model", "https"] },
    Layer { name: "rpc", kind: Kind::Io, may_use: &["pki"] },
    Layer { name: "notify", kind: Kind::Io, may_use: &["model", "problems", "https"] },
    Layer { name: "s3", kind: Kind::Io, may_use: &["https"] },
    Layer { name: "restic", kind: Kind::Io, may_use: &["model", "https"] },
    Layer {
        name: "server",
        kind: Kind::Io,
        may_use: &[
            "model",
            "state",
            "api",
            "consensus",
            "control",
            "admission",
            "problems",
            "notify",
            "scheduler",
            "jobspec",
            "template",
            "pki",
            "keyring",
            "restic",
            "rpc",
            "s3",
            "https",
        ],
    },
    Layer { name: "forward", kind: Kind::Io, may_use: &["model", "https"] },
    Layer { name: "images", kind: Kind::Io, may_use: &["https"] },
    Layer { name: "artifacts", kind: Kind::Io, may_use: &["model", "https", "images", "s3"] },
    Layer { name: "runtime", kind: Kind::Io, may_use: &["model"] },
    Layer { name: "network", kind: Kind::Io, may_use: &["model"] },
    Layer { name: "copy", kind: Kind::Io, may_use: &["runtime"] },
    Layer { name: "node", kind: Kind::Io, may_use: &["model", "api", "rpc"] },
    Layer { name: "inputs", kind: Kind::Io, may_use: &["model", "api", "https", "node", "template"] },
    Layer {
        name: "services",
        kind: Kind::Io,
        may_use: &["model", "api", "catalog", "https", "inputs", "network", "node", "pki", "rpc", "runtime"],
    },
    Layer { name: "storage", kind: Kind::Io, may_use: &["model", "api", "copy", "https", "images", "node", "restic", "runtime", "tasks"] },
    Layer {
        name: "client",
        kind: Kind::Io,
        may_use: &[
            "model",
            "api",
            "store",
            "tasks",
            "artifacts",
            "images",
            "forward",
            "https",
            "runtime",
            "network",
            "template",
            "cdi",
            "catalog",
            "rpc",
            "node",
            "inputs",
            "restic",
            "services",
            "storage",
        ],
    },
    Layer {
        name: "agent",
        kind: Kind::Io,
        may_use: &[
            "api",
            "client",
            "consensus",
            "control",
            "files",
            "https",
            "jobspec",
            "keyring",
            "model",
            "network",
            "notify",
            "problems",
            "pki",
            "restic",
            "rpc",
            "runtime",
            "s3",
            "server",
            "state",
        ],
    },
    Layer {
        name: "cli",
        kind: Kind::Binary,
        may_use: &[
            "agent",
            "admission",
            "model",
            "nixlang",
            "compose",
            "copy",
            "inventory",
            "jobspec",
            "template",
            "state",
            "scheduler",
            "control",
            "tasks",
            "api",
            "store",
            "consensus",
            "pki",
            "files",
            "https",
            "keyring",
            "rpc",
            "s3",
            "artifacts",
            "server",
            "images",
            "runtime",
            "network",
            "node",
            "client",
            "history",
        ],
    },
];

/// Libraries that only one crate may use directly, with that owner. deny.toml enforces the same for the whole graph.
const LIBRARY_OWNERS: &[(&str, &str)] = &[
    ("redb", "store"),
    ("openraft", "consensus"),
    ("rcgen", "pki"),
    ("x509-parser", "pki"),
    ("rustls-webpki", "pki"),
    ("x25519-dalek", "keyring"),
    ("rsa", "keyring"),
    ("bech32", "keyring"),
    ("hyper-rustls", "https"),
    ("rustls-native-certs", "https"),
    ("aws-sigv4", "s3"),
    ("aws-credential-types", "s3"),
    ("roxmltree", "s3"),
    ("lettre", "notify"),
    ("tar", "images"),
    ("ruzstd", "images"),
    ("zip", "artifacts"),
    ("lzma-rust2", "artifacts"),
    ("libcontainer", "runtime"),
    ("libcgroups", "runtime"),
    ("nvml-wrapper", "client"),
    ("hickory-proto", "catalog"),
    ("rtnetlink", "network"),
    ("netlink-sys", "network"),
    ("netlink-proto", "network"),
    ("netlink-packet-core", "network"),
    ("netlink-packet-utils", "network"),
    ("netlink-packet-route", "network"),
    ("netlink-packet-netfilter", "network"),
];

/// Libraries that a pure crate may not depend on directly: they do I/O, read a clock, or generate random numbers.
const IMPURE_DIRECT: &[&str] = &[
    "libc",
    "nix",
    "rustix",
    "rand",
    "rand_core",
    "getrandom",
    "fastrand",
    "uuid",
    "tracing-subscriber",
    "chrono",
    "time",
    "rayon",
    "crossbeam",
];

/// Libraries that a pure crate may not depend on, even transitively.
const IMPURE_TRANSITIVE: &[&str] =
    &["tokio", "mio", "async-std", "smol", "hyper", "reqwest", "axum", "socket2", "redb", "openraft", "libcontainer", "rtnetlink"];

/// The package and layer name of the binary. Every other package is called floe-NAME.
const BINARY: (&str, &str) = ("floe", "cli");

/// The kind of crate that `package` is, or `None` if it is not in the layer table.
pub(crate) fn kind_of(package: &str) -> Option<Kind> {
    find_layer(package).map(|layer| layer.kind)
}

/// Reports every dependency in the workspace that the layer table does not allow.
pub(crate) fn check(graph: &Graph) -> Vec<String> {
    let mut violations = Vec::new();
    for package in graph.members().filter(|package| package.name != "xtask") {
        let Some(layer) = find_layer(&package.name) else {
            violations.push(format!("{}: no row in xtask/src/layers.rs; add one here and in ARCHITECTURE.md", package.name));
            continue;
        };
        for dependency in &package.declared {
            violations.extend(check_edge(layer, package, dependency));
        }
        if layer.kind == Kind::Pure {
            violations.extend(check_transitive(graph, package));
        }
    }
    violations
}

fn check_edge(layer: &Layer, package: &Package, dependency: &Dependency) -> Option<String> {
    let (from, to) = (&package.name, &dependency.name);
    let scope = if dependency.kind == DepKind::Dev { "in tests " } else { "" };
    if let Some(short_name) = to.strip_prefix("floe-") {
        // Tests may additionally use any pure crate. A pure crate's tests stay pure, so they run in milliseconds and in the simulation.
        let allowed = short_name == "errors" || (short_name == "os" && layer.kind != Kind::Pure) || layer.may_use.contains(&short_name);
        let pure_test = dependency.kind == DepKind::Dev && kind_of(to) == Some(Kind::Pure);
        return (!allowed && !pure_test).then(|| format!("{from} -> {to}: {} may not {scope}use {short_name}", layer.name));
    }
    if let Some((_, owner)) = LIBRARY_OWNERS.iter().find(|(library, owner)| library == to && *owner != layer.name) {
        return Some(format!("{from} -> {to}: only {owner} may use it; ask for what you need there"));
    }
    let impure = layer.kind == Kind::Pure && (IMPURE_DIRECT.contains(&to.as_str()) || IMPURE_TRANSITIVE.contains(&to.as_str()));
    impure.then(|| format!("{from} -> {to}: {} is pure and may not {scope}use it", layer.name))
}

/// Reports impure libraries that a pure crate reaches transitively. Dev-dependencies are exempt: proptest and insta write files.
fn check_transitive(graph: &Graph, package: &Package) -> Vec<String> {
    let direct: BTreeSet<&str> = package.declared.iter().map(|dependency| dependency.name.as_str()).collect();
    let Some(id) = graph.member_id(&package.name) else { return Vec::new() };
    graph
        .closure(vec![id], &[DepKind::Normal])
        .iter()
        .filter_map(|reached| graph.packages.get(reached))
        .filter(|reached| IMPURE_TRANSITIVE.contains(&reached.name.as_str()) && !direct.contains(reached.name.as_str()))
        .map(|reached| {
            format!(
                "{} ~> {}: a pure crate reaches it through its dependencies (cargo tree -i {})",
                package.name, reached.name, reached.name
            )
        })
        .collect()
}

fn find_layer(package: &str) -> Option<&'static Layer> {
    let short_name = if package == BINARY.0 { BINARY.1 } else { package.strip_prefix("floe-")? };
    LAYERS.iter().find(|layer| layer.name == short_name)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::metadata::tests::graph;

    fn violations(edges: &[(&str, &str, DepKind)]) -> Vec<String> {
        check(&graph(edges))
    }

    /// All layers that `name` can reach according to the table.
    fn reachable(name: &str) -> BTreeSet<&'static str> {
        let mut seen = BTreeSet::new();
        let mut pending = vec![name.to_owned()];
        while let Some(next) = pending.pop() {
            for target in LAYERS.iter().find(|layer| layer.name == next).unwrap().may_use {
                if seen.insert(*target) {
                    pending.push((*target).to_owned());
                }
            }
        }
        seen
    }

    #[test]
    fn layer_table_is_acyclic_and_ordered() {
        for layer in LAYERS {
            let reached = reachable(layer.name);
            assert!(!reached.contains(layer.name), "{} reaches itself", layer.name);
            if layer.kind == Kind::Pure {
                assert!(reached.iter().all(|name| kind_of(&format!("floe-{name}")) == Some(Kind::Pure)), "{} is not pure", layer.name);
            }
        }
        assert!(!reachable("server").contains("runtime"), "the server must not depend on the container runtime");
        for io_crate in ["runtime", "network"] {
            assert!(!reachable(io_crate).contains("server"), "{io_crate} must not depend on the server");
        }
        assert!(!reachable("scheduler").contains("store"));
    }

    #[test]
    fn allowed_edges_pass() {
        let edges = [
            ("floe-server", "floe-consensus", DepKind::Normal),
            ("floe-server", "floe-jobspec", DepKind::Normal),
            ("floe-consensus", "openraft", DepKind::Normal),
            ("floe-client", "floe-template", DepKind::Normal),
            ("floe-client", "tokio", DepKind::Normal),
            ("floe", "floe-network", DepKind::Normal),
            ("floe-tasks", "floe-state", DepKind::Dev),
            ("floe-tasks", "proptest", DepKind::Dev),
        ];
        assert_eq!(violations(&edges), Vec::<String>::new());
    }

    #[test]
    fn forbidden_edges_are_reported() {
        for (from, to, kind) in [
            ("floe-server", "floe-runtime", DepKind::Normal),
            ("floe-runtime", "floe-server", DepKind::Normal),
            ("floe-model", "floe-os", DepKind::Normal),
            ("floe-model", "floe-state", DepKind::Normal),
            ("floe-scheduler", "floe-store", DepKind::Dev),
            ("floe-server", "floe-runtime", DepKind::Dev),
            ("floe-server", "redb", DepKind::Normal),
            ("floe-store", "openraft", DepKind::Normal),
            ("floe-client", "libcontainer", DepKind::Normal),
            ("floe-api", "floe-pki", DepKind::Normal),
            ("floe-server", "rcgen", DepKind::Dev),
            ("floe-client", "libcgroups", DepKind::Build),
            ("floe-client", "netlink-packet-route", DepKind::Dev),
            ("floe-state", "tokio", DepKind::Normal),
            ("floe-state", "rand", DepKind::Dev),
            ("floe-state", "uuid", DepKind::Normal),
            ("floe-network", "rtnetlink", DepKind::Normal),
        ] {
            let found = violations(&[(from, to, kind)]);
            let expected = usize::from(from != "floe-network");
            assert_eq!(found.len(), expected, "{from} -> {to} {kind:?}: {found:?}");
            assert!(found.iter().all(|text| text.starts_with(&format!("{from} -> {to}: "))), "{found:?}");
        }
    }

    #[test]
    fn a_crate_without_a_row_is_a_violation() {
        let found = violations(&[("floe-mesh", "serde", DepKind::Normal)]);
        assert_eq!(found, ["floe-mesh: no row in xtask/src/layers.rs; add one here and in ARCHITECTURE.md"]);
    }

    #[test]
    fn a_pure_crate_may_not_reach_an_io_crate_through_another() {
        let found = violations(&[("floe-state", "helper", DepKind::Normal), ("helper", "tokio", DepKind::Normal)]);
        assert_eq!(found.len(), 1);
        assert!(found.iter().all(|text| text.starts_with("floe-state ~> tokio: ")), "{found:?}");
        let in_tests = violations(&[("floe-state", "helper", DepKind::Dev), ("helper", "tokio", DepKind::Normal)]);
        assert_eq!(in_tests, Vec::<String>::new());
    }
}
