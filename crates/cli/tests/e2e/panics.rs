//! Planted panics in the agent's lasting tasks and threads.

use crate::{job::service, world::world};

#[test]
fn essential_work_ends_the_agent_and_spares_its_tasks() {
    world(|world| {
        world.expect_errors(&["a panic ended"]);
        let agent = world.start_agent("n1");
        let alloc = agent.api().run_one(&service("web", "exec sleep 10000"));
        let pid = agent.task_pid(&alloc, "t");
        agent.terminate();
        for name in ["certificate renewal", "heartbeats", "allocation table", "DNS over UDP", "catalog", "log compaction", "listener"] {
            agent.crash_at(Some(&format!("panic: {name}")));
            agent.launch();
            assert_eq!(agent.wait().code(), Some(1), "{name}");
            assert!(agent.log().contains(&format!("a panic ended its work on {name}")), "{name}");
        }
        agent.crash_at(None);
        agent.start();
        assert_eq!(agent.task_pid(&alloc, "t"), pid);
    });
}

#[test]
fn other_work_is_a_problem_until_a_restart() {
    world(|world| {
        world.expect_errors(&["a panic ended"]);
        let server = world.agent("s1").server_only().build();
        server.crash_at(Some("panic: membership record"));
        server.start();
        let client = world.agent("n1").client_of(&server).build();
        client.crash_at(Some("panic: disk limits,crates/client/src/runner/mod.rs"));
        client.start();
        let job = service("web", "exec sleep 10000");
        server.api().submit(&job);
        for name in ["membership record", "disk limits", "runner/mod.rs"] {
            server.api().wait_problem_text("controller-failed", Some(name));
        }
        for agent in [&client, &server] {
            agent.terminate();
            agent.crash_at(None);
            agent.start();
        }
        server.api().wait_problem_text("controller-failed", None);
        server.api().run_one(&job);
    });
}
