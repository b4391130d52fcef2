//! Checks that every command in docs/guide/debugging.md works.

use crate::{
    files::floe,
    job::service,
    world::{eventually, world},
};

#[test]
fn what_the_guide_says_about_debugging_works() {
    let guide = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/guide/debugging.md")).unwrap();
    let commands: Vec<Vec<&str>> = guide
        .lines()
        .filter_map(|line| line.strip_prefix("    floe "))
        .map(|line| line.split('#').next().unwrap_or_default().split_whitespace().collect())
        .collect();
    assert!(commands.len() >= 14, "{commands:?}");
    world(|world| {
        let agent = world.start_agent("n1");
        let alloc = agent.api().run_one(&service("s", "echo data >/local/data; echo said; exec sleep 10000"));
        agent.api().wait_output(&alloc, "t", "said");
        for command in commands {
            let words: Vec<&str> = command.iter().map(|word| if *word == "5c8a" { alloc.as_str() } else { word }).collect();
            let told = floe(world, &agent, &words).ok();
            assert!(!told.is_empty(), "{command:?}");
        }
        eventually("no command is left", || {
            let stats = agent.api().get(&format!("/v1/client/allocation/{alloc}/stats"));
            (stats["ResourceUsage"]["PidCount"].as_u64()? <= 2).then_some(())
        });
    });
}
