//! Checks that every command in docs/guide/troubleshooting.md works.

use crate::{
    files::floe,
    job::service,
    world::{eventually, world},
};

#[test]
fn debugging_guide_commands_work() {
    let guide = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/guide/troubleshooting.md")).unwrap();
    let commands: Vec<Vec<&str>> = guide
        .lines()
        .filter_map(|line| line.strip_prefix("    floe "))
        .map(|line| line.split('#').next().unwrap_or_default().split_whitespace().collect())
        .collect();
    assert!(commands.len() >= 20, "{commands:?}");
    world(|world| {
        let agent = world.start_agent("n1");
        let alloc = agent.api().run_one(&service("shop", "echo data >/local/data; echo said; exec sleep 10000"));
        agent.api().wait_output(&alloc, "t", "said");
        for command in commands {
            let args: Vec<&str> = command.iter().map(|arg| if *arg == "5c8a" { alloc.as_str() } else { arg }).collect();
            let outcome = floe(world, &agent, &args);
            // These exit with 2 if they find something, such as missing snapshots or the test machine's full disk.
            let has_findings = matches!(args[0], "doctor" | "problems") && outcome.code == Some(2);
            let output = if has_findings { outcome.stdout } else { outcome.ok() };
            assert!(!output.is_empty(), "{command:?}");
        }
        eventually("no exec process is left", || {
            let stats = agent.api().get(&format!("/v1/client/allocation/{alloc}/stats"));
            (stats["ResourceUsage"]["PidCount"].as_u64()? <= 2).then_some(())
        });
    });
}
