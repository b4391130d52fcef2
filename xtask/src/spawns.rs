//! Checks that the agent's tasks and threads are supervised, so that a panic cannot end one unnoticed.

/// Crates that are not part of a running agent.
const OUTSIDE_AGENT: [&str; 4] = ["cli", "copy", "runtime", "sim"];
/// What may precede `spawn(`: helpers that supervise, and those that start a process.
const EXEMPT: [&str; 7] = ["floe_node::", "supervisor.", "self.", "floe_runtime::", "processes.", "Process::", "fn "];

/// The number of bare spawns in a file. Each ends with one request or connection, or has an owner that sees its panic.
const BARE: &[(&str, usize)] = &[
    ("agent/src/notify.rs", 1),
    ("agent/src/run.rs", 1),
    ("client/src/steps/network_volumes.rs", 1),
    ("consensus/src/consensus/mod.rs", 1),
    ("consensus/src/executor.rs", 3),
    ("consensus/src/raft_call.rs", 1),
    ("images/src/pull.rs", 1),
    ("images/src/pull_task.rs", 1),
    ("images/src/unpack.rs", 2),
    ("network/src/inventory.rs", 1),
    ("restic/src/process.rs", 2),
    ("rpc/src/channels.rs", 4),
    ("rpc/src/pipes.rs", 2),
    ("rpc/src/pipes/serve.rs", 2),
    ("server/src/client_runtime.rs", 1),
    ("server/src/controllers/autopilot.rs", 1),
    ("server/src/controllers/driver.rs", 3),
    ("server/src/core/supervisor.rs", 1),
    ("server/src/core/uploads/copy.rs", 1),
    ("server/src/http/consul_api.rs", 1),
    ("server/src/http/page.rs", 1),
    ("server/src/http/region_links.rs", 1),
    ("server/src/http/regions/listener.rs", 1),
    ("server/src/http/socket.rs", 1),
    ("server/src/http/volumes.rs", 1),
    ("server/src/rpc/pace.rs", 1),
    ("server/src/serve.rs", 1),
];

/// Compares a file's bare spawns with [`BARE`]. `path` is relative to the workspace.
pub(crate) fn check(path: &str, text: &str) -> Option<String> {
    let file = path.strip_prefix("crates/")?;
    let (package, _) = file.split_once("/src/")?;
    if OUTSIDE_AGENT.contains(&package) || file.contains("/tests/") || file.ends_with("tests.rs") {
        return None;
    }
    let product = text.split("mod tests {").next()?;
    let is_bare = |(before, call): &(&str, &str)| {
        let arguments = call.trim_start_matches("spawn(");
        let task = arguments.trim_start_matches("move").trim_start_matches(['|', '{', ' ', '\n']);
        !EXEMPT.iter().any(|helper| before.ends_with(helper))
            && ![")", "Work::", "floe_os::Work::", "work.supervise("].iter().any(|start| task.starts_with(start))
    };
    let found = product.match_indices("spawn(").map(|(at, _)| product.split_at(at)).filter(is_bare).count();
    let allowed = BARE.iter().find(|(name, _)| *name == file).map_or(0, |(_, count)| *count);
    (found != allowed).then(|| {
        format!("{path}: {found} bare spawns, not {allowed}: supervise lasting work with floe_os::Work, or count it in xtask/src/spawns.rs")
    })
}

#[cfg(test)]
mod tests {
    use super::check;

    #[test]
    fn only_bare_spawns_are_reported() {
        for text in ["tokio::spawn(run());", "tasks.spawn(async {});", "builder\n    .spawn(move || run())"] {
            assert!(check("crates/agent/src/new.rs", text).is_some(), "{text}");
        }
        for text in ["tokio::spawn(\n Work::Reported(\"a\").supervise(run()));", "floe_node::spawn(run());", "command.spawn()"] {
            assert_eq!(check("crates/agent/src/new.rs", text), None, "{text}");
        }
        assert!(check("crates/server/src/serve.rs", "").is_some());
    }
}
